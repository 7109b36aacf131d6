//! Tests of peer requests through hyper's connection pool, which gateways use.

use http::{Method, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;

use super::secret::Cluster as SecretCluster;
use super::tls::Cluster as TlsCluster;
use super::{Bytes, Full, PeerIdentity, PeerRole, Request, serve_peers};
use crate::client::Connector;

#[tokio::test]
async fn every_kind_of_request_is_admitted_as_the_http_library_sends_it() {
    let (signing, certified) = (SecretCluster::new(), TlsCluster::new("c1"));
    for (node, client) in [
        (signing.node("n1"), signing.client(PeerRole::Gateway, "g1")),
        (certified.join("node/n1"), certified.join("gateway/g1")),
    ] {
        let at = serve_peers(&node).await.to_string();
        let connector = Connector {
            wire: client.wire("127.0.0.1", "n1").unwrap(),
            authority: at.clone(),
        };
        let pool = Client::builder(TokioExecutor::new()).build(connector);
        for method in [
            Method::GET,
            Method::HEAD,
            Method::DELETE,
            Method::PUT,
            Method::POST,
        ] {
            for body in ["", "12345"] {
                let request = request(&client, method.clone(), &at, body);
                let answer = pool.request(request).await.unwrap();
                assert_eq!(answer.status(), 200, "{method} {body:?}");
            }
        }
    }
}

fn request(client: &PeerIdentity, method: Method, at: &str, body: &str) -> Request<Full<Bytes>> {
    let uri: Uri = format!("http://{at}/v1/fragments?after=a%2Fb")
        .parse()
        .unwrap();
    let mut request = Request::builder().method(method).uri(uri);
    if !body.is_empty() {
        request = request.header("content-length", body.len());
    }
    let request = request.body(Full::from(body.to_owned())).unwrap();
    let (mut head, body) = request.into_parts();
    client.sign(&mut head, "n1");
    Request::from_parts(head, body)
}
