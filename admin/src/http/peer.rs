//! Requests to the admin listener of another process.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use holdfast_admin_api::api::GetHealth;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_net::client::Connector;
use holdfast_net::{HttpUrl, Wire};
use http::header::TRANSFER_ENCODING;
use http::request::Parts;
use http::uri::Scheme;
use http::{Request, Response, Uri};
use http_body_util::Full;
use hyper_util::client::legacy::Client;

/// The reason why a worker gave no response, worded for the operator.
pub(crate) enum Unanswered {
    /// The request did not reach the worker, so another worker may be tried.
    NotAsked(String),
    /// The request was sent, so the worker may have executed it.
    Asked(String),
}

/// Sends a request over `peer_wire`, or without it over an ordinary client connection.
pub(crate) async fn ask_over(
    peer_wire: Option<Wire>,
    address: &str,
    head: &Parts,
    body: Bytes,
) -> Result<Response<Body>, Unanswered> {
    let not_asked = |error: &dyn std::fmt::Display| Unanswered::NotAsked(error.to_string());
    let url = HttpUrl::parse(address).map_err(|error| not_asked(&error))?;
    let (wire, scheme) = if let Some(wire) = peer_wire {
        (wire, Scheme::HTTPS)
    } else if url.is_tls() {
        let wire = Wire::tls(url.host()).map_err(|error| not_asked(&error))?;
        (wire, Scheme::HTTPS)
    } else {
        (Wire::Plain, Scheme::HTTP)
    };
    let connector = Connector {
        wire,
        authority: format!("{}:{}", bracketed(url.host()), url.port()),
    };
    let uri = |path: &str| {
        let uri = Uri::builder().scheme(scheme.clone());
        let uri = uri.authority(url.authority()).path_and_query(path);
        uri.build().map_err(|error| not_asked(&error))
    };
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = head.method.clone();
    *request.uri_mut() = uri(path)?;
    // Copy `Host` too, because it is signed.
    request.headers_mut().clone_from(&head.headers);
    request.headers_mut().remove(TRANSFER_ENCODING);
    let client: Client<Connector, Full<Bytes>> = holdfast_net::client::pool().build(connector);
    // Check health first, because the kernel accepts connections even for a frozen process.
    let looked = tokio::time::timeout(AWAKE, client.get(uri(GetHealth::PATH)?)).await;
    looked
        .map_err(|_| Unanswered::NotAsked("not responding".to_owned()))?
        .map_err(|error| match std::error::Error::source(&error) {
            // The error itself says only "client error (Connect)".
            Some(cause) => not_asked(&cause),
            None => not_asked(&error),
        })?;
    let answer = tokio::time::timeout(DEADLINE, client.request(request)).await;
    let late = |_| Unanswered::Asked(format!("timed out after {} s", DEADLINE.as_secs()));
    let answer = answer
        .map_err(late)?
        .map_err(|error| match error.is_connect() {
            true => not_asked(&error),
            false => Unanswered::Asked(error.to_string()),
        })?;
    Ok(answer.map(Body::new))
}

fn bracketed(host: &str) -> String {
    if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}

/// Timeout for a worker's health check, which costs it no work.
const AWAKE: Duration = Duration::from_secs(3);

/// A process that has sent no heartbeat for this long is considered stopped.
pub(crate) const LIVES_MS: u64 = 20_000;

/// Timeout of a forwarded request. The slowest admin request is a backup of the metadata.
const DEADLINE: Duration = Duration::from_secs(3600);
