//! Tests of peer requests to a node over real sockets.

mod pooled;
mod secret;
mod tls;

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::{Peer, PeerIdentity, PeerRole};
use crate::server::{HttpService, Limits, Refusal, RequestBody, RequestId, Transport, serve};
use crate::wire::Wire;

/// A service that responds with the authenticated peer's name, or with 403.
struct Greeter(PeerIdentity);

impl HttpService for Greeter {
    type Body = Full<Bytes>;

    async fn call(&self, request: Request<RequestBody>) -> Response<Full<Bytes>> {
        let (head, _body) = request.into_parts();
        match self.0.admit(&head) {
            Ok(peer) => answer(StatusCode::OK, peer.to_string()),
            Err(refused) => answer(StatusCode::FORBIDDEN, refused.to_string()),
        }
    }

    fn refuse(&self, refusal: Refusal, _id: RequestId) -> Response<Full<Bytes>> {
        answer(refusal.status(), refusal.to_string())
    }
}

fn answer(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    let mut answer = Response::new(Full::from(text));
    *answer.status_mut() = status;
    answer
}

/// Serves peers on a loopback port until the test ends.
async fn serve_peers(identity: &PeerIdentity) -> SocketAddr {
    serve_with(identity, identity.server_tls()).await
}

async fn serve_with(identity: &PeerIdentity, tls: Option<crate::server::Tls>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let transport = Transport {
        tls,
        ..Transport::default()
    };
    let service = Arc::new(Greeter(identity.clone()));
    let never = std::future::pending();
    tokio::spawn(serve(
        listener,
        transport,
        service,
        Limits::default(),
        never,
    ));
    address
}

/// A connection to a node.
struct Connection(SendRequest<Full<Bytes>>);

impl Connection {
    async fn open(asker: &PeerIdentity, node: &str, at: SocketAddr) -> std::io::Result<Self> {
        let wire = asker.wire(&at.ip().to_string(), node).unwrap();
        Self::over(&wire, at).await
    }

    async fn over(wire: &Wire, at: SocketAddr) -> std::io::Result<Self> {
        let stream = wire.connect(&at.to_string()).await?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    /// Sends a request, and returns the response's status and body.
    async fn send(&mut self, head: Parts) -> (u16, String) {
        self.0.ready().await.unwrap();
        let body = Full::from("12345");
        let answer = self.0.send_request(Request::from_parts(head, body));
        let answer = answer.await.unwrap();
        let status = answer.status().as_u16();
        let said = answer.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(said.to_vec()).unwrap())
    }
}

/// A request as gateways send them.
fn put() -> Parts {
    let request = Request::put("/v1/fragments/7?sync=yes")
        .header("host", "node")
        .header("content-length", "5")
        .header("holdfast-fence", "12")
        .header("holdfast-blob", "b1");
    request.body(()).unwrap().into_parts().0
}

fn peer(role: PeerRole, name: &str) -> Peer {
    Peer::new(role, name).unwrap()
}

fn refused() -> (u16, String) {
    (403, "not admitted".to_owned())
}

#[tokio::test]
async fn without_proof_only_this_machine_is_served() {
    let identity = PeerIdentity::loopback_only();
    let at = serve_peers(&identity).await;
    let mut connection = Connection::open(&identity, "n1", at).await.unwrap();
    let (status, _) = connection.send(put()).await;
    assert_eq!(status, 200);

    for (client, is_admitted) in [
        ("127.0.0.2:1", true),
        ("[::1]:1", true),
        ("[::ffff:127.0.0.1]:1", true),
        ("192.0.2.1:1", false),
        ("[2001:db8::1]:1", false),
    ] {
        let mut head = put();
        head.extensions
            .insert(client.parse::<SocketAddr>().unwrap());
        assert_eq!(identity.admit(&head).is_ok(), is_admitted, "{client}");
    }
    assert!(identity.admit(&put()).is_err(), "an unknown address");
}

#[test]
fn names_can_stand_in_headers_certificates_and_files() {
    for good in ["gateway/g1", "worker/W.1_b", "node/eu-west-1a.node-01"] {
        assert_eq!(good.parse::<Peer>().unwrap().to_string(), good);
    }
    let long = format!("node/{}", "n".repeat(64));
    for bad in [
        "n1", "node/", "node/..", "node/a/b", "node/a b", "admin/a", "node/é", &long,
    ] {
        assert!(bad.parse::<Peer>().is_err(), "{bad}");
    }
}
