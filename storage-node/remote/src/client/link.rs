//! The link to one node: its address, its connection pools, and its latest status.
//!
//! The node is polled every second. Its *view* is the status that it returned, and its *session* is
//! a random id that it chooses at each start. Each request names the *epoch* of this process's
//! database, an id that changes when the database is restored or replaced. The node can therefore
//! refuse a process with an outdated database.

mod marks;
mod pools;
mod renewal;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_net::client::{Connector, DirectBody};
pub use holdfast_net::node_address::{NodeAddress, NodeAddressError};
use holdfast_net::peers::PeerIdentity;
use holdfast_types::mark::Epoch;
use holdfast_types::release::{CURRENT_RELEASE, OLDEST_PEER, at_least};
use holdfast_types::{DriveId, RoundTrip, StoreError};
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::uri::Scheme;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body::Body as _;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use self::pools::{IDLE_TIMEOUT, Pools};
use super::request_body::OutgoingBody;
use super::round_trips::RoundTrips;
use super::{Member, NodeOffline, RequestError};
use crate::message::{
    ASSESSMENT_QUERY, DELETE_TTL, EXPIRES_AT, Failure, NodeView, PROTOCOL, SENT, io_error,
};
use crate::server::EPOCH;

/// A node gave no response, or an unusable one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("node {node} at {address} {reason}")]
pub struct NodeUnreachable {
    node: String,
    address: String,
    reason: String,
}

/// The connections to one node and its observed state.
pub(super) struct Link {
    member: Member,
    peers: PeerIdentity,
    /// The connections, and the generation of the credentials with which they were opened.
    pool: Mutex<Option<(u64, Arc<Pools>)>>,
    poll_state: Mutex<PollState>,
    /// The epoch of this process's database, which every request names.
    epoch: Mutex<Option<HeaderValue>>,
    /// The count of failed polls. Requests that wait for the node watch it, and fail when the node
    /// stops responding.
    failed_polls: watch::Sender<FailedPolls>,
}

/// A series of consecutive failed polls.
#[derive(Debug, Clone, Copy, Default)]
struct FailedPolls {
    /// Distinguishes this series from earlier ones.
    series: u64,
    count: u32,
}

impl FailedPolls {
    /// Whether enough polls have failed since `before` for the node to count as offline.
    fn is_offline_since(self, before: Self) -> bool {
        let count_before = if self.series == before.series {
            before.count
        } else {
            0
        };
        self.count >= count_before.saturating_add(MAX_FAILED_POLLS)
    }
}

/// The results of the recent polls.
#[derive(Debug, Default)]
struct PollState {
    view: Option<Arc<NodeView>>,
    clock: Option<NodeClock>,
    round_trips: RoundTrips,
    /// Number of failed polls since the last successful one, and the last error.
    failed: u32,
    reason: String,
}

/// A reading of a node's own clock.
#[derive(Debug, Clone, Copy)]
struct NodeClock {
    session: u64,
    running_ms: u64,
    /// The reading was taken between `requested_at` and `received_at`.
    requested_at: Instant,
    received_at: Instant,
}

impl NodeClock {
    fn of(view: &NodeView, started: Instant) -> Self {
        Self {
            session: view.session,
            running_ms: view.running_ms,
            requested_at: started,
            received_at: Instant::now(),
        }
    }

    /// Returns what the node's clock shows at the given time after this reading, as the header
    /// value `SESSION/MS`.
    fn after(self, elapsed: Duration) -> HeaderValue {
        let ms = self.running_ms.saturating_add(elapsed.as_millis() as u64);
        let text = HeaderValue::from_str(&format!("{}/{ms}", self.session));
        text.expect("two numbers can stand in a header")
    }
}

impl Link {
    pub(super) fn new(member: &Member, peers: &PeerIdentity) -> Self {
        Self {
            member: member.clone(),
            peers: peers.clone(),
            pool: Mutex::default(),
            poll_state: Mutex::default(),
            epoch: Mutex::default(),
            failed_polls: watch::Sender::default(),
        }
    }

    /// Returns the connection pools. They are replaced after a change of certificates.
    fn pools(&self) -> Result<Arc<Pools>, NodeUnreachable> {
        let generation = self.peers.generation();
        let mut pool = self.pool.lock();
        if let Some((pool_generation, pool)) = &*pool
            && *pool_generation == generation
        {
            return Ok(Arc::clone(pool));
        }
        let address = &self.member.address;
        let wire = self.peers.wire(&address.host, &self.member.name);
        let wire =
            wire.map_err(|error| self.unreachable_error(format!("is unreachable: {error}")))?;
        let connector = Connector {
            wire,
            authority: address.authority.clone(),
        };
        let pools = Arc::new(Pools::new(&connector));
        Ok(Arc::clone(&pool.insert((generation, pools)).1))
    }

    fn use_epoch(&self, epoch: Epoch) {
        let value = HeaderValue::from_str(&epoch.to_string());
        *self.epoch.lock() = Some(value.expect("an epoch is digits and letters"));
    }

    pub(super) fn name(&self) -> &str {
        &self.member.name
    }

    pub(super) fn is_for_member(&self, member: &Member) -> bool {
        self.member == *member
    }

    /// Polls the node's status.
    pub(super) async fn poll(&self) {
        let pools = self.pools().inspect(|it| it.reads.close_idle(IDLE_TIMEOUT));
        let received_bytes = || pools.as_ref().map_or(0, |it| it.reads.received_bytes());
        let (started, received_before) = (Instant::now(), received_bytes());
        let response = self.request_status().await;
        let mut state = self.poll_state.lock();
        match response {
            Ok(view) => {
                state
                    .round_trips
                    .record(started.elapsed(), received_bytes());
                if let Ok(pools) = &pools
                    && state.round_trips.is_far()
                {
                    pools.reads.keep_ready();
                }
                *state = PollState {
                    round_trips: std::mem::take(&mut state.round_trips),
                    clock: Some(NodeClock::of(&view, started)),
                    view: Some(Arc::new(view)),
                    ..PollState::default()
                };
                self.failed_polls.send_if_modified(|failed_polls| {
                    let had_failed = failed_polls.count > 0;
                    if had_failed {
                        let series = failed_polls.series + 1;
                        *failed_polls = FailedPolls { series, count: 0 };
                    }
                    had_failed
                });
            }
            // The poll timed out, but blocks from the node kept arriving meanwhile. The network is
            // saturated and the node is not offline, so the count of failures is not raised above
            // 1.
            Err(_) if started.elapsed() >= POLL_TIMEOUT && received_bytes() > received_before => {
                state.failed = state.failed.max(1);
            }
            Err(error) => {
                self.failed_polls.send_modify(|failed_polls| {
                    failed_polls.count = failed_polls.count.saturating_add(1)
                });
                state.failed = state.failed.saturating_add(1);
                state.reason = error.to_string();
            }
        }
    }

    /// Adds a delete's send time and expiry time to its headers, on the node's own clock. That
    /// clock is known only to within the round trip of the last poll. The send time therefore uses
    /// the latest possible value, and the expiry is counted from the earliest.
    pub(super) async fn add_deadline_headers(
        &self,
        headers: &mut HeaderMap,
    ) -> Result<(), NodeUnreachable> {
        let last_reading = self.poll_state.lock().clock;
        let clock = match last_reading {
            Some(clock) => clock,
            None => {
                let started = Instant::now();
                NodeClock::of(&self.request_status().await?, started)
            }
        };
        headers.insert(
            SENT,
            clock.after(clock.requested_at.elapsed() + CLOCK_ROUNDING),
        );
        let time_to_live = clock.received_at.elapsed() + DELETE_TTL;
        headers.insert(EXPIRES_AT, clock.after(time_to_live));
        Ok(())
    }

    /// Returns the node's latest status, or the reason why it counts as offline.
    pub(super) fn view(&self) -> Result<Arc<NodeView>, NodeOffline> {
        let state = self.poll_state.lock();
        match &state.view {
            Some(view) if state.failed < MAX_FAILED_POLLS => Ok(Arc::clone(view)),
            _ if state.reason.is_empty() => {
                Err(NodeOffline::NotContacted(self.member.name.clone()))
            }
            _ => Err(NodeOffline::PollsFailed(state.reason.clone())),
        }
    }

    /// Whether the last poll succeeded, so that the state of the node's drives is current.
    pub(super) fn last_poll_succeeded(&self) -> bool {
        self.poll_state.lock().failed == 0
    }

    /// Whether the last poll was answered by the node process with this session id.
    pub(super) fn reaches_session(&self, session: u64) -> bool {
        let state = self.poll_state.lock();
        state.failed == 0 && state.view.as_ref().is_some_and(|it| it.session == session)
    }

    /// Returns the round-trip measurements, or `None` while the node counts as offline.
    pub(super) fn round_trip(&self) -> Option<RoundTrip> {
        let state = self.poll_state.lock();
        let shortest = state.round_trips.shortest()?;
        let NodeClock {
            requested_at: started,
            received_at,
            ..
        } = state.clock?;
        (state.failed < MAX_FAILED_POLLS).then(|| RoundTrip {
            shortest,
            queueing: (received_at - started).saturating_sub(shortest),
            age: started.elapsed(),
        })
    }

    /// Returns the node's latest status, even if it is offline now.
    pub(super) fn last_view(&self) -> Option<Arc<NodeView>> {
        self.poll_state.lock().view.clone()
    }

    pub(super) async fn request_status(&self) -> Result<NodeView, NodeUnreachable> {
        let response = timeout(
            POLL_TIMEOUT,
            self.read_json(&format!("node?{ASSESSMENT_QUERY}")),
        )
        .await;
        let view: NodeView = response.map_err(|_| self.timed_out(POLL_TIMEOUT))??;
        if !at_least(&view.version, OLDEST_PEER) {
            Err(self.unreachable_error(format!(
                "runs release {}, which is older than {OLDEST_PEER}: restart it with release {CURRENT_RELEASE}",
                view.version
            )))
        } else if view.node == self.member.name {
            Ok(view)
        } else {
            Err(self.unreachable_error(format!(
                "identifies itself as a different node, {}",
                view.node
            )))
        }
    }

    /// Sends `GET /v1/{endpoint}` and parses the JSON response.
    pub(super) async fn read_json<T: DeserializeOwned>(
        &self,
        endpoint: &str,
    ) -> Result<T, NodeUnreachable> {
        let path = format!("/v{PROTOCOL}/{endpoint}");
        let response = self
            .send(Method::GET, &path, |_| {}, OutgoingBody::empty())
            .await;
        self.json(response).await
    }

    /// Sends `POST /v1/{endpoint}` with a JSON body and parses the JSON response.
    pub(super) async fn post_json<T: DeserializeOwned>(
        &self,
        endpoint: &str,
        message: &impl Serialize,
    ) -> Result<T, NodeUnreachable> {
        let message = serde_json::to_vec(message).expect("messages are maps with text keys");
        let path = format!("/v{PROTOCOL}/{endpoint}");
        let body = OutgoingBody::Buffered(message.into());
        let response = self.send(Method::POST, &path, |_| {}, body).await;
        self.json(response).await
    }

    /// Lists a page of a drive's fragments.
    pub(super) async fn list_page(
        &self,
        path: &str,
        drive: DriveId,
    ) -> Result<Vec<String>, StoreError> {
        match self
            .send(Method::GET, path, |_| {}, OutgoingBody::empty())
            .await
        {
            Ok(response) => {
                let ids = self.json(Ok(response)).await;
                ids.map_err(|error| io_error(drive, error))
            }
            Err(RequestError::Failed(Failure::Unavailable { state, reason })) => {
                Err(StoreError::Unavailable {
                    drive,
                    state,
                    reason,
                })
            }
            Err(RequestError::Failed(failure)) => Err(io_error(drive, format!("{failure:?}"))),
            Err(RequestError::NodeUnreachable(error)) => Err(StoreError::Unavailable {
                drive,
                state: holdfast_types::DriveState::NotResponding,
                reason: error.to_string(),
            }),
        }
    }

    async fn json<T: DeserializeOwned>(
        &self,
        response: Result<Response<Incoming>, RequestError>,
    ) -> Result<T, NodeUnreachable> {
        let response = response.map_err(|error| match error {
            RequestError::NodeUnreachable(error) => error,
            RequestError::Failed(Failure::Invalid { message }) => {
                self.unreachable_error(format!("says: {message}"))
            }
            RequestError::Failed(failure) => {
                self.unreachable_error(format!("refused the request: {failure:?}"))
            }
        })?;
        let body = self.read_body(response.into_body()).await?;
        let read = serde_json::from_slice(&body);
        read.map_err(|error| self.unreachable_error(format!("sent an invalid response: {error}")))
    }

    /// Sends a request with the standard timeout.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        headers: impl FnOnce(&mut HeaderMap),
        body: OutgoingBody,
    ) -> Result<Response<Incoming>, RequestError> {
        let response = timeout(
            DEADLINE,
            self.send_without_timeout(method, path, headers, body),
        );
        let timeout_error = |_| RequestError::NodeUnreachable(self.timed_out(DEADLINE));
        response.await.map_err(timeout_error)?
    }

    /// Sends a request without a timeout. The caller decides how long to wait.
    pub(super) async fn send_without_timeout(
        &self,
        method: Method,
        path: &str,
        headers: impl FnOnce(&mut HeaderMap),
        body: OutgoingBody,
    ) -> Result<Response<Incoming>, RequestError> {
        let mut head = self.head(method, headers);
        let len = body.size_hint().exact().unwrap_or_default();
        if len > 0 {
            head.headers.insert(CONTENT_LENGTH, len.into());
        }
        let request = Request::from_parts(self.signed(head, path), body);
        let pool = self
            .pools()
            .map_err(RequestError::NodeUnreachable)?
            .for_path(path);
        let response = self.cancel_if_unresponsive(pool.request(request)).await?;
        if response.status().is_success() {
            return Ok(response);
        }
        let status = response.status();
        let body = self.read_body(response.into_body()).await;
        Err(failure(
            status,
            &body.map_err(RequestError::NodeUnreachable)?,
        ))
    }

    /// Call before a read that may be the first of many. If the node is far, this opens connections
    /// for the later reads.
    pub(super) fn expect_more_reads(&self) {
        let is_far = self.poll_state.lock().round_trips.is_far();
        if is_far && let Ok(pools) = self.pools() {
            pools.reads.prepare_growth();
        }
    }

    /// Sends a GET whose body is read without a copy. Returns `None` if the request has to be
    /// repeated with [`Link::send`].
    pub(super) async fn get_direct(
        &self,
        path: &str,
        headers: impl FnOnce(&mut HeaderMap),
    ) -> Result<Option<Response<DirectBody>>, RequestError> {
        let head = self.signed(self.head(Method::GET, headers), path);
        let pool = Arc::clone(&self.pools().map_err(RequestError::NodeUnreachable)?.reads);
        let response = timeout(DEADLINE, self.cancel_if_unresponsive(pool.get(&head))).await;
        match response.map_err(|_| RequestError::NodeUnreachable(self.timed_out(DEADLINE)))?? {
            Some(mut response) if !response.status().is_success() => {
                let mut body = vec![0; response.body().remaining_bytes().min(MAX_JSON_BYTES)];
                self.cancel_if_unresponsive(response.body_mut().read_exact(&mut body))
                    .await?;
                Err(failure(response.status(), &body))
            }
            response => Ok(response),
        }
    }

    /// The head of a request, with this process's epoch.
    pub(super) fn head(&self, method: Method, headers: impl FnOnce(&mut HeaderMap)) -> Parts {
        let (mut head, ()) = Request::new(()).into_parts();
        head.method = method;
        headers(&mut head.headers);
        if let Some(epoch) = self.epoch.lock().clone() {
            head.headers.insert(EPOCH, epoch);
        }
        head
    }

    fn signed(&self, mut head: Parts, path: &str) -> Parts {
        head.uri = Uri::builder()
            .scheme(Scheme::HTTP)
            .authority(self.member.address.authority.as_str())
            .path_and_query(path)
            .build()
            .expect("an address and a path make one");
        self.peers.sign(&mut head, &self.member.name);
        head
    }

    async fn cancel_if_unresponsive<T, E: std::error::Error>(
        &self,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, RequestError> {
        let mut failed_polls = self.failed_polls.subscribe();
        let before = *failed_polls.borrow();
        let response = tokio::select! {
            response = request => response.map_err(|error| self.unreachable_error(describe_cause(&error))),
            _ = failed_polls.wait_for(|now| now.is_offline_since(before)) => {
                Err(self.unreachable_error("has stopped responding"))
            }
        };
        response.map_err(RequestError::NodeUnreachable)
    }

    async fn read_body(&self, body: Incoming) -> Result<Bytes, NodeUnreachable> {
        let body = Limited::new(body, MAX_JSON_BYTES).collect().await;
        let body = body
            .map_err(|error| self.unreachable_error(format!("closed the connection: {error}")))?;
        Ok(body.to_bytes())
    }

    fn timed_out(&self, after: Duration) -> NodeUnreachable {
        self.unreachable_error(format!("did not respond within {} s", after.as_secs()))
    }

    fn unreachable_error(&self, reason: impl ToString) -> NodeUnreachable {
        NodeUnreachable {
            node: self.member.name.clone(),
            address: self.member.address.to_string(),
            reason: reason.to_string(),
        }
    }
}

fn failure(status: StatusCode, body: &[u8]) -> RequestError {
    let failure = serde_json::from_slice(body);
    RequestError::Failed(failure.unwrap_or_else(|_| Failure::invalid(format!("answers {status}"))))
}

/// Describes the innermost cause of an error. The outer errors add no information.
fn describe_cause(error: &dyn std::error::Error) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    format!("is unreachable: {innermost}")
}

/// Number of failed polls after which a node counts as offline and its pending requests fail. A
/// single poll may be lost by chance.
const MAX_FAILED_POLLS: u32 = 2;
/// Timeout for a poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the head of a response. A sleeping disk needs ten seconds to spin up.
const DEADLINE: Duration = Duration::from_secs(60);
/// The maximum rounding error of two clocks with millisecond resolution.
const CLOCK_ROUNDING: Duration = Duration::from_millis(2);
/// Maximum size of a JSON response.
const MAX_JSON_BYTES: usize = 16 << 20;
