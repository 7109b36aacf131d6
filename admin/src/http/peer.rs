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
pub(crate) enum ForwardError {
    /// The request did not reach the worker, so another worker may be tried.
    NotSent(String),
    /// The request was sent, so the worker may have executed it.
    Sent(String),
}

/// Sends a request to `address`. `peer_wire` is the TLS configuration between the cluster's own
/// processes. Without it, the request uses ordinary HTTP or HTTPS.
pub(crate) async fn send_over(
    peer_wire: Option<Wire>,
    address: &str,
    head: &Parts,
    body: Bytes,
) -> Result<Response<Body>, ForwardError> {
    let not_sent = |error: &dyn std::fmt::Display| ForwardError::NotSent(error.to_string());
    let url = HttpUrl::parse(address).map_err(|error| not_sent(&error))?;
    let (wire, scheme) = if let Some(wire) = peer_wire {
        (wire, Scheme::HTTPS)
    } else if url.is_tls() {
        let wire = Wire::tls(url.host()).map_err(|error| not_sent(&error))?;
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
        uri.build().map_err(|error| not_sent(&error))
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
    let health = tokio::time::timeout(HEALTH_TIMEOUT, client.get(uri(GetHealth::PATH)?)).await;
    health
        .map_err(|_| ForwardError::NotSent("not responding".to_owned()))?
        .map_err(|error| match std::error::Error::source(&error) {
            // The error itself says only "client error (Connect)".
            Some(cause) => not_sent(&cause),
            None => not_sent(&error),
        })?;
    let response = tokio::time::timeout(DEADLINE, client.request(request)).await;
    let timed_out = |_| ForwardError::Sent(format!("timed out after {} s", DEADLINE.as_secs()));
    let response = response
        .map_err(timed_out)?
        .map_err(|error| match error.is_connect() {
            true => not_sent(&error),
            false => ForwardError::Sent(error.to_string()),
        })?;
    Ok(response.map(Body::new))
}

fn bracketed(host: &str) -> String {
    if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}

/// Timeout for a worker's health check, which costs it no work.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);

/// A process that has sent no heartbeat for this long is considered stopped.
pub(crate) const HEARTBEAT_TIMEOUT_MS: u64 = 20_000;

/// Timeout of a forwarded request. The slowest admin request is a backup of the metadata.
const DEADLINE: Duration = Duration::from_secs(3600);
