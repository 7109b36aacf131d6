//! Copies a replaced HTTPS certificate between gateways and workers, over mutual TLS with their peer certificates.
//!
//! A *peer certificate* is the one with which the processes of a cluster authenticate each other. A
//! *replacement* is a certificate and key that were set through the admin API.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::ProcessHeartbeat;
use holdfast_net::peers::PeerIdentity;
use holdfast_net::server::{Replacement, RequestId, Tls};
use http::{Request, Response};
use tokio::time::{sleep, timeout};

use super::{Https, decode, encode};
use crate::http::auth::MAX_BODY_LEN;
use crate::http::error::AdminError;
use crate::http::listener::AdminService;
use crate::http::origin::FORWARDED;
use crate::http::peer::{ForwardError, send_over};

impl Https {
    /// Lets other processes fetch the replacement from the listener of `service`.
    pub fn with_peer_endpoint(&self, service: Arc<dyn AdminService>) -> Arc<dyn AdminService> {
        // Without a peer certificate, `admit` would accept every local client.
        let peers = self.peers.clone().filter(|_| self.peer_wire().is_some());
        match self.tls().zip(peers) {
            Some((tls, peers)) => Arc::new(CertificateService {
                tls,
                peers,
                service,
            }),
            None => service,
        }
    }

    /// Repeats [`Self::catch_up`] until the future is dropped.
    #[boxed]
    pub async fn follow(self, metadata: Metadata) {
        while self.tls.is_some() {
            sleep(INTERVAL).await;
            self.catch_up(&metadata).await;
        }
    }

    /// Fetches the latest replacement if another process has a newer one. A failure is reported in
    /// the heartbeats.
    #[boxed]
    pub async fn catch_up(&self, metadata: &Metadata) {
        if self.tls.is_none() {
            return;
        }
        let Ok(Ok(mut rows)) = timeout(TIMEOUT, metadata.processes()).await else {
            return;
        };
        let version = |it: &ProcessHeartbeat| it.process.https.as_ref()?.replacement.clone();
        rows.retain(|it| version(it) > self.version());
        rows.sort_by_key(|it| (!it.may_serve(), Reverse(version(it)), it.seen_ms_ago));
        rows.dedup_by_key(|it| it.process.admin_address.clone());
        let mut failure = None;
        for row in rows.iter().take(MAX_SOURCES) {
            let address = &row.process.admin_address;
            failure = match timeout(TIMEOUT, self.fetch(address)).await {
                Ok(Ok(replacement)) => self.save_and_serve(replacement).await.err(),
                Ok(Err(cause)) => Some(format!("{address}: {cause}")),
                Err(_) => Some(format!("{address}: not responding")),
            };
            if failure.is_none() {
                break;
            }
        }
        *self.failure.lock() = failure;
    }

    async fn fetch(&self, address: &str) -> Result<Replacement, String> {
        let wire = self.peer_wire().ok_or("this needs [peers] certs")?;
        let request = Request::get(PATH).body(()).map_err(|it| it.to_string())?;
        let response = send_over(Some(wire), address, &request.into_parts().0, Bytes::new()).await;
        let response =
            response.map_err(|(ForwardError::NotSent(cause) | ForwardError::Sent(cause))| cause)?;
        if !response.status().is_success() {
            return Err(format!("refused with {}", response.status()));
        }
        let body = to_bytes(response.into_body(), MAX_BODY_LEN).await;
        decode(&String::from_utf8_lossy(
            &body.map_err(|it| it.to_string())?,
        ))
    }
}

struct CertificateService {
    tls: Tls,
    peers: PeerIdentity,
    service: Arc<dyn AdminService>,
}

#[boxed]
impl AdminService for CertificateService {
    async fn respond(&self, request: Request<Body>) -> Response<Body> {
        let (head, body) = request.into_parts();
        if head.uri.path() != PATH {
            return self.service.respond(Request::from_parts(head, body)).await;
        }
        // A gateway uses its own peer certificate when it forwards a client's request, so the
        // certificate does not prove that a peer is asking. Forwarded requests always have this
        // header.
        let is_peer = !head.headers.contains_key(FORWARDED) && self.peers.admit(&head).is_ok();
        match self.tls.replacement().filter(|_| is_peer) {
            Some(replacement) => Response::new(Body::from(encode(&replacement))),
            None => {
                let error = AdminError::denied("this path is only for gateways and workers");
                error.response(RequestId::generate()).map(Body::new)
            }
        }
    }
}

const PATH: &str = "/peer/v1/https";
const INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of processes to try, so that unreachable ones don't delay startup for long.
const MAX_SOURCES: usize = 3;
