//! The HTTP API through which a storage node serves its drives to its cluster's gateways and
//! workers.
//!
//! This file routes the requests, which `docs/internals/protocol.md` specifies. Two checks keep out
//! outdated processes: the *epoch* identifies the database that owns the drives (`marks`), and the
//! *fence* refuses deletes from a former lease holder (`fences`).

mod fences;
mod files;
mod findings;
mod folders;
mod fragments;
mod marks;
mod node;
mod readiness;
mod response_body;
pub(crate) mod spool;

use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_net::peers::PeerIdentity;
use holdfast_net::server::{
    HttpService, Limits, Refusal, RequestBody, RequestId, Transport, serve,
};
use holdfast_storage_node::LocalStore;
use holdfast_types::{DriveId, FragmentId, FragmentStore as _};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use serde::de::DeserializeOwned;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::Level;

use self::marks::Marks;
use self::response_body::ResponseBody;
use crate::message::{Failure, FormatFolders, PROTOCOL, SLOW_WRITE, SLOW_WRITE_PAUSE};

pub use self::findings::BadFragment;
pub(crate) use self::marks::{AdvanceMark, EPOCH};
pub use self::node::{Node, NodeConfig, NodeError};

/// The HTTP service that implements the node protocol.
pub struct NodeApi {
    node: Arc<Node>,
    peers: PeerIdentity,
    marks: Marks,
}

impl NodeApi {
    /// Creates the service of `node` for its cluster's gateways and workers. Other clients can only
    /// check its health.
    pub fn new(node: Arc<Node>, peers: PeerIdentity) -> Self {
        Self {
            node,
            peers,
            marks: Marks::default(),
        }
    }

    /// Serves until `stop`, over HTTPS if the node has a certificate.
    #[boxed]
    pub async fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        limits: Limits,
        stop: CancellationToken,
    ) {
        let transport = Transport {
            tls: self.peers.server_tls(),
            ..Transport::default()
        };
        serve(listener, transport, self, limits, stop.cancelled_owned()).await;
    }

    /// Returns the session id, which identifies this start of the node.
    pub(crate) fn session(&self) -> u64 {
        self.node.fences.clock().0
    }

    /// Checks the epoch and the fence of a read or write, whether it comes from the network or from
    /// this process. Returns the store if the request may proceed.
    pub(crate) async fn admit(
        &self,
        drive: DriveId,
        fragment: Option<&FragmentId>,
        head: &Parts,
    ) -> Result<Arc<LocalStore>, Failure> {
        let store = self.node.opened_store()?;
        self.marks.admit(&store, &head.headers).await?;
        self.node
            .fences
            .admit(&store, drive, fragment, head)
            .await?;
        Ok(store)
    }

    fn health(&self, query: Option<&str>) -> Response<ResponseBody> {
        let asks_intact = query.is_some_and(|it| it.trim_end_matches('=') == "whole");
        if !asks_intact || self.node.readiness.probe() {
            return Response::new(ResponseBody::text("ok\n"));
        }
        let text = "not intact, or not assessed by a worker yet: see this node's log\n";
        let mut response = Response::new(ResponseBody::text(text));
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        response
    }

    async fn handle(
        &self,
        request: Request<RequestBody>,
    ) -> Result<Response<ResponseBody>, Failure> {
        let (head, mut body) = request.into_parts();
        let path = head.uri.path();
        if path == HEALTH {
            return Ok(self.health(head.uri.query()));
        }
        if self.peers.admit(&head).is_err() {
            return Err(Failure::Refused);
        }
        let version = format!("/v{PROTOCOL}/");
        let Some(path) = path.strip_prefix(&version) else {
            return Err(Failure::invalid(format!(
                "this node speaks version {PROTOCOL} of the protocol: paths begin with {version}"
            )));
        };
        let segments: Vec<&str> = path.split('/').collect();
        // Some requests skip the epoch check. A process with an outdated database must be able to
        // read the node's status and the drives' marks (their rollback counters), because that is
        // how it learns that it must stop. Certificate requests skip the check too.
        let skips_epoch_check = matches!(
            (&head.method, &segments[..]),
            (&Method::GET, ["node"] | ["drives", _, "mark"])
                | (&Method::POST, ["marks", "read"])
                | (_, ["certificate"])
        );
        if !skips_epoch_check && let Some(store) = self.node.store() {
            self.marks.admit(&store, &head.headers).await?;
        }
        match (&head.method, &segments[..]) {
            (&Method::GET, ["drives", drive, "mark"]) => {
                let drive = drive.parse().map_err(Failure::invalid)?;
                let store = self.node.opened_store()?;
                Ok(ResponseBody::json(&self.marks.read(&store, drive).await?))
            }
            (&Method::POST, ["drives", drive, "mark"]) => {
                let drive = drive.parse().map_err(Failure::invalid)?;
                let store = self.node.opened_store()?;
                self.marks
                    .advance(&store, drive, read_json(body).await?)
                    .await?;
                Ok(ResponseBody::json(&()))
            }
            (&Method::POST, ["marks", "read"]) => {
                let (store, drives) = (self.node.opened_store()?, read_json(body).await?);
                Ok(ResponseBody::json(
                    &self.marks.read_all(&store, drives).await,
                ))
            }
            (&Method::POST, ["marks", "advance"]) => {
                let (store, changes) = (self.node.opened_store()?, read_json(body).await?);
                Ok(ResponseBody::json(
                    &self.marks.advance_all(&store, changes).await,
                ))
            }
            (&Method::POST, ["drives", drive, "reads"]) => {
                let drive = drive.parse().map_err(Failure::invalid)?;
                let store = self.node.opened_store()?;
                fragments::read_many(&*store, drive, read_json(body).await?).await
            }
            (&Method::POST, ["drives", drive, "file-checks", check]) => {
                let drive = drive.parse().map_err(Failure::invalid)?;
                let check = check.parse().map_err(Failure::invalid)?;
                let store = self.node.opened_store()?;
                let is_finished = store.check_files(drive, check).await?;
                let mut response = ResponseBody::done();
                if !is_finished {
                    *response.status_mut() = StatusCode::ACCEPTED;
                }
                Ok(response)
            }
            (&Method::POST, ["spool"]) => {
                self.node.spool.renew(&read_json(body).await?);
                Ok(ResponseBody::json(&()))
            }
            (&Method::POST, ["spool", blob]) => {
                let blob = blob.parse().map_err(Failure::invalid)?;
                self.node.spool.look_up(blob, read_json(body).await?).await
            }
            (&Method::PUT, ["spool", blob]) => {
                let blob = blob.parse().map_err(Failure::invalid)?;
                self.node.spool.store(blob, body).await
            }
            (&Method::POST, ["assessment"]) => {
                self.node
                    .readiness
                    .record(read_json(body).await?, self.session());
                Ok(ResponseBody::json(&()))
            }
            (&Method::GET, ["node"]) => {
                let mut view = self.node.view();
                if let Some(certificate) = self.peers.certificate_status() {
                    view.certificate_seconds = Some(certificate.seconds_left);
                    view.certificate_lifetime_seconds = Some(certificate.lifetime_seconds);
                    view.wants_renewal = certificate.wants_renewal;
                }
                Ok(ResponseBody::json(&view))
            }
            (&Method::GET, ["certificate"]) => {
                Ok(ResponseBody::json(&self.peers.certificate_chain()))
            }
            (&Method::POST, ["certificate"]) => {
                let chain: String = read_json(body).await?;
                let accepted = self.peers.accept_renewal(&chain);
                accepted.map_err(Failure::invalid)?;
                Ok(ResponseBody::json(&()))
            }
            (&Method::POST, ["drives"]) => {
                let FormatFolders { cluster, folders } = read_json(body).await?;
                let drives = self.node.format_folders(cluster, folders).await;
                Ok(ResponseBody::json(&drives.map_err(Failure::invalid)?))
            }
            (&Method::POST, ["scrub"]) => {
                read_json::<()>(body).await?;
                if let Some(store) = self.node.store() {
                    store.request_scrub();
                }
                Ok(ResponseBody::json(&()))
            }
            (&Method::GET, ["stats"]) => Ok(ResponseBody::json(
                &self.node.opened_store()?.stats_and_scrubs(),
            )),
            (&Method::GET, ["findings"]) => Ok(ResponseBody::json(&self.node.findings.all())),
            (&Method::POST, ["findings", "noted"]) => {
                self.node.findings.acknowledge(read_json(body).await?);
                Ok(ResponseBody::json(&()))
            }
            (&Method::DELETE, ["drives", drive, "fragments", fragment]) => {
                let drive = drive.parse().map_err(Failure::invalid)?;
                let fragment: FragmentId = fragment.parse().map_err(Failure::invalid)?;
                let store = self.node.opened_store()?;
                let fences = &self.node.fences;
                let admitted = fences.admit(&store, drive, Some(&fragment), &head).await?;
                // The disk operation continues if the client disconnects. Hold the fence until it
                // ends, so that no write under a newer lease can start.
                let deleting = tokio::spawn(async move {
                    let _until_done = admitted;
                    store.delete(drive, &fragment).await
                });
                let deleted = deleting.await.map_err(Failure::invalid)?;
                Ok(fragments::deleted(deleted?))
            }
            (_, ["drives", drive, kind @ ("slips" | "journal"), name @ ..]) if name.len() < 2 => {
                let drive = drive.parse().map_err(Failure::invalid)?;
                let store = self.node.opened_store()?;
                files::handle(store, drive, kind, name.first().copied(), &head, body).await
            }
            (_, ["drives", drive, "fragments", fragment @ ..]) if fragment.len() < 2 => {
                let drive = drive.parse().map_err(Failure::invalid)?;
                let fragment = fragment.first().map(|it| it.parse());
                let fragment: Option<FragmentId> =
                    fragment.transpose().map_err(Failure::invalid)?;
                let store = self.admit(drive, fragment.as_ref(), &head).await?;
                if head.headers.contains_key(SLOW_WRITE) {
                    body.allow_pauses(SLOW_WRITE_PAUSE);
                }
                fragments::handle(&store, drive, fragment, &head, body).await
            }
            _ => Err(Failure::invalid(format!(
                "there is no {} {}",
                head.method,
                head.uri.path()
            ))),
        }
    }
}

/// The health check, which needs no authentication.
const HEALTH: &str = "/health";
/// Maximum size of a JSON request body.
const MAX_JSON_BYTES: usize = 4 << 20;

async fn read_json<T: DeserializeOwned>(body: RequestBody) -> Result<T, Failure> {
    let body = Limited::new(body, MAX_JSON_BYTES).collect().await;
    let body = body.map_err(Failure::invalid)?.to_bytes();
    serde_json::from_slice(&body).map_err(Failure::invalid)
}

impl HttpService for NodeApi {
    type Body = ResponseBody;

    /// Requests are logged at debug level, because each process polls every second and each object
    /// takes several requests.
    const LOG_LEVEL: Level = Level::DEBUG;
    const SPLICES: bool = true;

    async fn call(&self, request: Request<RequestBody>) -> Response<ResponseBody> {
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        self.handle(request).await.unwrap_or_else(|failure| {
            tracing::debug!(%method, path, ?failure, "a node request failed");
            ResponseBody::failure(&failure)
        })
    }

    fn refuse(&self, refusal: Refusal, _: RequestId) -> Response<ResponseBody> {
        let mut response = ResponseBody::failure(&Failure::invalid(refusal));
        *response.status_mut() = refusal.status();
        response
    }
}
