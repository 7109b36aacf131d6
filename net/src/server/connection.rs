//! Serves one HTTP connection, from accept to close.
//!
//! The steps are: the PROXY header, a connection slot, the TLS handshake, and then hyper. For each
//! request it takes request slots, validates the *head* (the request line and headers) and calls
//! the service. A *slot* is one unit of a limit in [`Limits`]. A connection that gets no slot is
//! still served briefly, so that its client receives a "slow down" response.

use std::future::Future;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use http::header::{CONNECTION, DATE, EXPECT, HeaderValue};
use http::request::Parts;
use http::{Method, Request, Response, Version};
use http_body::Body;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::net::TcpStream;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, Level, debug, error, info};

use super::abort::AbortReason;
use super::activity::{Activity, TimeoutCheck};
use super::body::request::{BodyState, RequestBody};
use super::body::response::ResponseBody;
use super::body::splice::Splicer;
use super::dates::DateCache;
use super::exchange::{Exchange, RequestSlots};
use super::freezes::ArrivedAt;
use super::head;
use super::limits::counts::{ClientKey, ConnectionSlot, Connections, RequestSlot, Requests};
use super::limits::reserve::{Admission, Reserve};
use super::limits::{
    DRAIN_BYTES, DRAIN_TIMEOUT, H2_CONNECTION_WINDOW_BUFFERS, H2_MAX_LOCAL_RESETS,
    H2_MAX_PENDING_RESETS, H2_MAX_STREAMS, H2_SEND_BUFFER_BYTES, H2_STREAM_WINDOW_BUFFERS, Limits,
    MAX_HEAD_BYTES, MAX_PARSED_HEADERS, REFUSAL_TIMEOUT, SHORT_BODY_BYTES, STOP_GRACE,
};
use super::service::{AcceptedAt, HttpService, Refusal, RequestId};
use super::socket::Socket;
use super::spelling::spell_as_aws;
use super::streams::Streams;
use super::transport::{Peer, Transport, TransportError};
use super::wire::Wire;

/// The state that the connections of a listener share.
pub(super) struct Shared<S> {
    pub(super) service: Arc<S>,
    pub(super) limits: Limits,
    pub(super) transport: Transport,
    pub(super) connections: Arc<Connections>,
    pub(super) requests: Arc<Requests>,
    pub(super) writes: Arc<Requests>,
    pub(super) reserve: Reserve,
    /// Limits the connections that got no slot and are being refused.
    pub(super) refusal_permits: Arc<Semaphore>,
    pub(super) kept_buffers: Arc<Semaphore>,
    pub(super) streams: Arc<Semaphore>,
    pub(super) dates: DateCache,
    /// Tells connections to finish their requests and then close.
    pub(super) stop: CancellationToken,
    /// Whether `stop` is cancelled, for requests to read without its lock.
    pub(super) is_stopping: AtomicBool,
    /// Tells connections to close at once.
    pub(super) abort: CancellationToken,
}

impl<S: HttpService> Shared<S> {
    /// Returns whether connections must close after their current request.
    fn is_draining(&self) -> bool {
        self.limits.is_draining.load(Ordering::Relaxed) || self.is_stopping.load(Ordering::Relaxed)
    }

    /// Returns how long a connection may still take for its TLS handshake once the server is
    /// stopping, and then again for one request. Both together must end well before the shutdown
    /// deadline.
    fn stop_grace(&self) -> Duration {
        STOP_GRACE.min(self.limits.stop_deadline / 4)
    }

    /// Returns whether the connection may stay open after a request body of this length. A long
    /// body enlarges the connection's read buffer for good, so only a limited number of such
    /// connections are kept.
    fn may_keep_buffer(&self, activity: &Activity, body_len: Option<u64>) -> bool {
        body_len.is_some_and(|len| len <= SHORT_BODY_BYTES)
            || activity.kept_buffer.get().is_some()
            || (Arc::clone(&self.kept_buffers).try_acquire_owned())
                .is_ok_and(|permit| activity.kept_buffer.set(permit).is_ok())
    }

    /// Takes the slots for a request. If none is free, the request may still be admitted from the
    /// reserve (a few extra slots beyond the limits), provided that the service uses it.
    fn admit(&self, head: &Parts, client: Option<ClientKey>) -> Result<RequestSlots, AbortReason> {
        let (_slots, admission) = match self.take_slots(head, client) {
            Ok(slots) => (Some(slots), S::RESERVES.then(Admission::default)),
            Err(reason) if S::RESERVES => (None, Some(self.reserve.admit(reason).ok_or(reason)?)),
            Err(reason) => return Err(reason),
        };
        Ok(RequestSlots { _slots, admission })
    }

    fn take_slots(
        &self,
        head: &Parts,
        client: Option<ClientKey>,
    ) -> Result<(RequestSlot, Option<RequestSlot>), AbortReason> {
        let request = self.requests.acquire(client);
        let request = request.ok_or(AbortReason::TooManyRequests)?;
        let write = match head.method {
            Method::GET | Method::HEAD => None,
            _ if self.service.queues_write(head) => None,
            _ => Some(
                self.writes
                    .acquire(client)
                    .ok_or(AbortReason::TooManyWrites)?,
            ),
        };
        Ok((request, write))
    }

    /// Reports that the server closes a connection. Requests in flight report this themselves. If
    /// there are none, the close has cut off an incomplete request or the end of a response.
    fn report_close(&self, activity: &Activity, peer: SocketAddr, reason: AbortReason) {
        activity.set_close_reason(reason);
        if activity.has_requests() {
            return;
        }
        let (client, name) = (peer.ip(), reason.as_str());
        match S::LOG_LEVEL {
            Level::INFO => info!(%client, reason = name, "closed a connection"),
            _ => debug!(%client, reason = name, "closed a connection"),
        }
        self.service.aborted(reason);
    }
}

/// Serves one connection until it ends, for whatever reason.
pub(super) async fn run<S: HttpService>(
    stream: TcpStream,
    peer: SocketAddr,
    shared: Arc<Shared<S>>,
    activity: Arc<Activity>,
) {
    let socket = match Socket::new(stream, Arc::clone(&activity)) {
        Ok(socket) => socket,
        Err(error) => {
            debug!(%peer, %error, "the connection closed before it was set up");
            return;
        }
    };
    serve(socket.clone(), peer, &shared, &activity).await;
    if activity.has_unread_input() {
        socket.linger().await;
    }
}

/// Acquires a connection slot and serves the connection, or refuses it if there is no slot.
async fn serve<S: HttpService>(
    mut socket: Socket,
    peer: SocketAddr,
    shared: &Arc<Shared<S>>,
    activity: &Arc<Activity>,
) {
    let transport = &shared.transport;
    let deadline = Instant::now() + shared.limits.handshake_timeout;
    // Until its PROXY header has named the client, the connection is attributed to the proxy.
    let reported_peer = transport.read_proxy_header(&mut socket, peer);
    let Some(reported_peer) = with_deadline(reported_peer, deadline, peer, shared).await else {
        return;
    };
    let client = reported_peer.address;
    let slot = shared
        .connections
        .acquire(transport.client_key(client), activity);
    let Some(slot) = slot else {
        return refuse_connection(socket, reported_peer, shared, activity).await;
    };
    let serving = async {
        let secured = transport.handshake(socket, reported_peer, activity, &shared.limits);
        let (wire, peer) = with_deadline(secured, deadline, client, shared).await?;
        drive(wire, peer, shared, activity, Some(&slot)).await;
        Some(())
    };
    let evicted_while_idle = async {
        slot.wait_for_eviction().await;
        // Let requests in flight finish. Most evicted connections have none.
        if activity.idle_for().is_none() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        _done = serving => {}
        () = evicted_while_idle => debug!(peer = %client, "closed an idle connection to accept a new one"),
    }
}

/// Sends a "slow down" response on a connection that got no slot, within a short timeout.
async fn refuse_connection<S: HttpService>(
    socket: Socket,
    client: Peer,
    shared: &Arc<Shared<S>>,
    activity: &Arc<Activity>,
) {
    let Ok(_permit) = shared.refusal_permits.try_acquire() else {
        shared.report_close(activity, client.address, AbortReason::TooManyConnections);
        return;
    };
    let refusing = async {
        let secured = shared
            .transport
            .handshake(socket, client, activity, &shared.limits)
            .await;
        if let Ok((wire, peer)) = secured {
            drive(wire, peer, shared, activity, None).await;
        }
    };
    let _too_slow = timeout(REFUSAL_TIMEOUT, refusing).await;
}

/// Runs a step that precedes HTTP (PROXY header or TLS handshake). Returns `None` if it fails,
/// times out, or the server stops.
async fn with_deadline<T, S: HttpService>(
    work: impl Future<Output = Result<T, TransportError>>,
    deadline: Instant,
    peer: SocketAddr,
    shared: &Shared<S>,
) -> Option<T> {
    let stopped = async {
        shared.stop.cancelled().await;
        sleep(shared.stop_grace()).await;
    };
    tokio::select! {
        () = stopped => None,
        done = timeout_at(deadline, work) => match done {
            Ok(Ok(done)) => Some(done),
            Ok(Err(error)) => {
                debug!(%peer, %error, "closed the connection before its first request");
                None
            }
            Err(_) => {
                debug!(%peer, "timed out before the connection's first request");
                None
            }
        },
    }
}

/// Runs hyper on the connection until it closes, and enforces timeouts, eviction and shutdown.
/// Without a `slot`, every request is refused.
async fn drive<S: HttpService>(
    wire: Wire,
    peer: Peer,
    shared: &Arc<Shared<S>>,
    activity: &Arc<Activity>,
    slot: Option<&ConnectionSlot>,
) {
    let has_slot = slot.is_some();
    let evicted = async {
        match slot {
            Some(slot) => slot.wait_for_eviction().await,
            None => std::future::pending().await,
        }
    };
    let mut evicted = pin!(evicted);
    let (certificates, socket) = (wire.client_certificates(), wire.socket().clone());
    // HTTP/2 has no `Connection: close`. A request uses this to have the loop below send GOAWAY
    // instead.
    let go_away = Notify::new();
    let is_before_first_request = AtomicBool::new(true);
    let service = service_fn(|request: Request<Incoming>| {
        if request.version() == Version::HTTP_2 && shared.is_draining() {
            go_away.notify_one();
        }
        let (shared, activity) = (Arc::clone(shared), Arc::clone(activity));
        let (mut head, body) = request.into_parts();
        if let Some(certificates) = &certificates {
            head.extensions.insert(Arc::clone(certificates));
        }
        if is_before_first_request.swap(false, Ordering::Relaxed) {
            head.extensions.insert(AcceptedAt(activity.began));
        }
        let arrived = *activity.input_arrived.lock();
        if let Some(arrived) = arrived {
            head.extensions.insert(ArrivedAt(arrived));
        }
        let observer = Arc::clone(&shared.service);
        let (mut client, unknown) = shared.transport.proxies.client_of(&head.headers, peer);
        if let Some(unknown) = unknown {
            head.extensions.insert(unknown);
        }
        if S::FAVORS_LOOPBACK && client.address.ip().to_canonical().is_loopback() {
            client.address = peer.address;
        }
        // Begin before the first await, so that all further input is attributed to this request.
        let exchange = Exchange::begin(
            Arc::clone(&activity),
            &head,
            client.address,
            S::LOG_LEVEL,
            Box::new(move |outcome, reason| {
                if let Some(reason) = reason {
                    observer.aborted(reason);
                }
                if let Some(outcome) = outcome {
                    observer.observe(outcome);
                }
            }),
        );
        let request = Request::from_parts(head, body);
        async move {
            let span = exchange.span().clone();
            let response = handle_request(request, client, has_slot, &shared, &activity, exchange)
                .instrument(span)
                .await;
            Ok::<_, !>(response)
        }
    });
    let builder = builder(&shared.limits, &shared.streams);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(wire), service));
    let mut tick = ticks(&shared.limits);
    let mut stopping = false;
    // Each poll of a cancellation token takes its lock, so each connection polls child tokens of
    // its own.
    let (stop, abort) = (shared.stop.child_token(), shared.abort.child_token());
    let mut stopped = pin!(async {
        stop.cancelled().await;
        // Give a request that is just arriving some time. hyper would close the connection as idle,
        // although its client may already have sent the whole request.
        let is_next_arriving =
            !activity.has_requests() && (activity.has_partial_head() || socket.has_waiting_input());
        if is_before_first_request.load(Ordering::Relaxed) || is_next_arriving {
            sleep(shared.stop_grace()).await;
        }
    });
    loop {
        tokio::select! {
            result = connection.as_mut() => {
                if let Err(error) = result {
                    debug!(peer = %peer.address, error = %error, "the connection failed");
                    if is_bad_head(&*error, activity) {
                        shared.report_close(activity, peer.address, AbortReason::BadHead);
                    }
                } else if activity.is_h2() || socket.has_waiting_input() {
                    // Input may still arrive: an HTTP/2 client sends window updates while it reads
                    // the end of a response. Closing with unread input would reset the connection.
                    activity.set_unread_input();
                }
                return;
            }
            () = stopped.as_mut(), if !stopping => {
                // No request has begun. Close at once, because hyper's graceful shutdown would wait
                // for the rest of the first request's headers.
                if is_before_first_request.load(Ordering::Relaxed) && !activity.is_h2() {
                    return;
                }
                stopping = true;
                connection.as_mut().graceful_shutdown();
            }
            () = evicted.as_mut(), if !stopping => {
                stopping = true;
                connection.as_mut().graceful_shutdown();
            }
            () = go_away.notified(), if !stopping => {
                stopping = true;
                connection.as_mut().graceful_shutdown();
            }
            () = abort.cancelled() => {
                return shared.report_close(activity, peer.address, AbortReason::Shutdown);
            }
            _ = tick.tick() => match activity.check_timeouts(&shared.limits) {
                TimeoutCheck::Continue => {}
                TimeoutCheck::Idle if !stopping => {
                    stopping = true;
                    connection.as_mut().graceful_shutdown();
                }
                TimeoutCheck::Idle => return,
                TimeoutCheck::TooSlow(reason) => return shared.report_close(activity, peer.address, reason),
            },
        }
    }
}

/// Returns whether a connection failed because of a head that hyper could not parse, or that was
/// too large.
fn is_bad_head(error: &(dyn std::error::Error + 'static), activity: &Activity) -> bool {
    let is_malformed = error
        .downcast_ref::<hyper::Error>()
        .is_some_and(hyper::Error::is_parse);
    // The unread body of a refused request must not count as an oversized head.
    is_malformed || (activity.head_too_large() && !activity.has_unread_input())
}

async fn handle_request<S: HttpService>(
    request: Request<Incoming>,
    client: Peer,
    has_slot: bool,
    shared: &Arc<Shared<S>>,
    activity: &Arc<Activity>,
    mut exchange: Exchange,
) -> Response<ResponseBody<S::Body>> {
    let id = exchange.id();
    let (mut head, incoming) = request.into_parts();
    let version = head.version;
    let expects_continue = head.headers.contains_key(EXPECT);
    // hyper sends no `100 Continue` for an empty body. If botocore gets a response without the 100
    // that it expects, it misreads the next response on the same connection and hangs.
    let continue_not_sent = expects_continue && incoming.is_end_stream();
    let body_len = incoming.size_hint().upper();
    let (body, state) = RequestBody::new(incoming, &shared.limits);
    exchange.set_body(Arc::clone(&state));
    let slot = match has_slot {
        true => shared.admit(&head, shared.transport.client_key(client.address)),
        false => Err(AbortReason::TooManyConnections),
    };
    let checked = head::check(&mut head)
        .map_err(|refusal| (refusal, AbortReason::BadHead))
        .and(slot.map_err(|reason| (Refusal::TooMany, reason)));
    let mut response = match checked {
        Err((refusal, reason)) => {
            exchange.aborted(reason);
            drop(body);
            shared.service.refuse(refusal, id)
        }
        Ok(slot) => {
            if let Some(admission) = &slot.admission {
                head.extensions.insert(admission.clone());
            }
            exchange.set_slots(slot);
            head.extensions.insert(id);
            head.extensions.insert(client.address);
            head.extensions.insert(client.scheme);
            if let Some(version) = activity.tls_version.get() {
                head.extensions.insert(*version);
            }
            if S::SPLICES && version == Version::HTTP_11 && head.method == Method::GET {
                head.extensions.insert(Splicer {
                    activity: Arc::clone(activity),
                    is_encrypted: shared.transport.tls.is_some(),
                });
            }
            call(&*shared.service, Request::from_parts(head, body), id).await
        }
    };
    let has_unread_body = !finish_body(&state, expects_continue).await;
    let date = shared.dates.at(SystemTime::now());
    response.headers_mut().insert(DATE, date);
    if version < Version::HTTP_2
        && (has_unread_body
            || continue_not_sent
            || !has_slot
            || shared.is_draining()
            || !shared.may_keep_buffer(activity, body_len))
    {
        if has_unread_body {
            activity.set_unread_input();
        }
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
    exchange.set_response(&response);
    if S::SPELLS_AS_AWS && version < Version::HTTP_2 {
        spell_as_aws(&mut response);
    }
    response.map(|body| ResponseBody::new(body, exchange))
}

/// Calls the service. A panic fails only this request.
async fn call<S: HttpService>(
    service: &S,
    request: Request<RequestBody>,
    id: RequestId,
) -> Response<S::Body> {
    // Unboxed, the handler's state would be copied several times per request, and stay allocated with the connection.
    let handler = Box::pin(service.call(request));
    match AssertUnwindSafe(handler).catch_unwind().await {
        Ok(response) => response,
        Err(_panic) => {
            error!("a request's handler panicked");
            let mut response = service.refuse(Refusal::Panicked, id);
            response.extensions_mut().insert(AbortReason::ServerError);
            response
        }
    }
}

/// Drains the part of a request body that the service left unread, if that is quick. Returns
/// whether the body has ended.
///
/// Does not read if the client is waiting for `100 Continue`, because that would make it send an
/// unwanted body.
async fn finish_body(state: &BodyState, expects_continue: bool) -> bool {
    if state.ended() {
        return true;
    }
    let Some(mut rest) = state.take_leftover() else {
        return false;
    };
    if expects_continue && !state.was_polled() {
        return false;
    }
    let drain = async {
        let mut drained = 0;
        while let Some(frame) = rest.frame().await {
            drained += frame.ok()?.data_ref().map_or(0, bytes::Bytes::len);
            if drained > DRAIN_BYTES {
                return None;
            }
        }
        Some(())
    };
    matches!(timeout(DRAIN_TIMEOUT, drain).await, Ok(Some(())))
}

fn builder(limits: &Limits, streams: &Arc<Semaphore>) -> auto::Builder<Streams> {
    let mut builder = auto::Builder::new(Streams::new(limits, streams));
    builder
        .http1()
        .timer(TokioTimer::new())
        // `Activity` enforces the timeout for request headers. hyper's timeout would also end a
        // connection that is only idle.
        .header_read_timeout(None)
        .max_headers(MAX_PARSED_HEADERS)
        .max_buf_size(limits.buffer_bytes)
        // Without vectored writes hyper may copy the body, and the socket would no longer recognize
        // the placeholders of `Splicer` by their address.
        .writev(true)
        .half_close(false);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(MAX_HEAD_BYTES as u32)
        .max_concurrent_streams(H2_MAX_STREAMS)
        .initial_stream_window_size(H2_STREAM_WINDOW_BUFFERS * limits.buffer_bytes as u32)
        .initial_connection_window_size(H2_CONNECTION_WINDOW_BUFFERS * limits.buffer_bytes as u32)
        .max_send_buf_size(H2_SEND_BUFFER_BYTES)
        .max_pending_accept_reset_streams(H2_MAX_PENDING_RESETS)
        .max_local_error_reset_streams(H2_MAX_LOCAL_RESETS);
    builder
}

/// Returns a timer that ticks often enough to enforce each timeout within a quarter of its length.
fn ticks(limits: &Limits) -> Interval {
    let shortest = limits
        .head_timeout
        .min(limits.idle_timeout)
        .min(limits.write_timeout)
        .min(limits.write_rate_window);
    let mut ticks = interval((shortest / 4).max(Duration::from_millis(1)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
