//! Accepts connections until told to stop, then lets them finish.

use std::future::{Future, poll_fn};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use super::activity::Activity;
use super::connection::{self, Shared};
use super::dates::DateCache;
use super::freezes;
use super::limits::counts::{Connections, Requests};
use super::limits::reserve::Reserve;
use super::limits::{
    ACCEPT_QUEUE, ACCEPT_RETRY, Limits, MAX_REFUSED_CONNECTIONS, SOCKETS_PER_SLOT,
};
use super::service::HttpService;
use super::transport::Transport;

/// The result of a listener's shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stopped {
    /// Number of connections that were aborted at the deadline with a request in flight.
    pub cut_connections: usize,
}

/// The sockets of one service, which share its limits.
#[derive(Debug)]
pub struct Listener(pub Vec<TcpListener>);

impl From<TcpListener> for Listener {
    fn from(socket: TcpListener) -> Self {
        Self(vec![socket])
    }
}

/// Serves connections until `stop` is ready. Then stops accepting, and lets requests in flight
/// finish until the deadline.
pub async fn serve<S: HttpService>(
    listener: impl Into<Listener>,
    transport: Transport,
    service: Arc<S>,
    limits: Limits,
    stop: impl Future<Output = ()> + Send,
) -> Stopped {
    let Listener(listeners) = listener.into();
    for listener in &listeners {
        // Listening again only changes the length of the queue.
        if let Err(error) = SockRef::from(listener).listen(ACCEPT_QUEUE) {
            warn!(%error, "can't lengthen the queue of new connections");
        }
        if let Err(error) = freezes::watch(listener) {
            warn!(%error, "can't have the kernel date incoming requests");
        }
    }
    let stop_deadline = limits.stop_deadline;
    // This limits sockets, not connection slots: evicted and refused connections still have a
    // socket.
    let sockets = limits.max_connections * SOCKETS_PER_SLOT + MAX_REFUSED_CONNECTIONS;
    let sockets = Arc::new(Semaphore::new(sockets));
    let shared = Arc::new(Shared {
        connections: Connections::new(limits.max_connections),
        requests: Requests::new(limits.max_requests),
        writes: Requests::new(limits.max_writes),
        reserve: Reserve::new(&limits),
        refusal_permits: Arc::new(Semaphore::new(MAX_REFUSED_CONNECTIONS)),
        kept_buffers: Arc::new(Semaphore::new(limits.max_kept_buffers)),
        streams: Arc::new(Semaphore::new(limits.max_streams())),
        dates: DateCache::new(),
        service,
        limits,
        transport,
        stop: CancellationToken::new(),
        is_stopping: AtomicBool::new(false),
        abort: CancellationToken::new(),
    });
    let connections = TaskTracker::new();
    let start = |(stream, mut peer): (TcpStream, SocketAddr), socket: OwnedSemaphorePermit| {
        peer.set_ip(peer.ip().to_canonical());
        // Take the connection's start time here, because tasks start in any order.
        let (shared, activity) = (Arc::clone(&shared), Arc::new(Activity::new()));
        connections.spawn(async move {
            connection::run(stream, peer, shared, activity).await;
            drop(socket);
        });
    };
    let mut stop = pin!(stop);
    loop {
        let socket = Arc::clone(&sockets).acquire_owned();
        let accepted = async {
            let socket = socket
                .await
                .expect("the semaphore of sockets is never closed");
            (accept(&listeners).await, socket)
        };
        tokio::select! {
            () = stop.as_mut() => break,
            (connection, socket) = accepted => start(connection, socket),
        }
    }
    shared.is_stopping.store(true, Ordering::Relaxed);
    // The clients in the kernel's queue may have sent their requests already.
    for _ in 0..ACCEPT_QUEUE {
        let Ok(socket) = Arc::clone(&sockets).try_acquire_owned() else {
            break;
        };
        let Some(connection) = listeners.iter().find_map(accept_queued) else {
            break;
        };
        start(connection, socket);
    }
    // The kernel refuses new connections from here on.
    drop(listeners);
    shared.stop.cancel();
    connections.close();
    let mut cut_connections = 0;
    let finished = async {
        connections.wait().await;
        shared.service.finish_detached().await;
    };
    if timeout(stop_deadline, finished).await.is_err() {
        cut_connections = connections.len();
        warn!(
            cut_connections,
            "shutdown deadline reached: aborting the requests in flight"
        );
        shared.abort.cancel();
        connections.wait().await;
    }
    info!(cut_connections, "stopped");
    Stopped { cut_connections }
}

/// Opens a listener. `[::]` means all addresses of IPv6 and IPv4, and only the latter on a machine without IPv6.
///
/// # Errors
/// If the address is in use, or is not this machine's.
pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    if address.ip() != Ipv6Addr::UNSPECIFIED {
        return TcpListener::bind(address).await;
    }
    let Ok(socket) = TcpSocket::new_v6() else {
        return TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await;
    };
    SockRef::from(&socket).set_only_v6(false)?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(ACCEPT_QUEUE.unsigned_abs())
}

async fn accept(listeners: &[TcpListener]) -> (TcpStream, SocketAddr) {
    loop {
        let accepted = poll_fn(|cx| {
            let mut polls = listeners.iter().map(|it| it.poll_accept(cx));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        match accepted.await {
            Ok(accepted) => return accepted,
            Err(error) => {
                warn!(%error, "can't accept connections");
                sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// Accepts a connection that is already queued. This calls the kernel directly, because tokio may
/// not have noticed the connection yet.
fn accept_queued(listener: &TcpListener) -> Option<(TcpStream, SocketAddr)> {
    let (socket, peer) = SockRef::from(listener).accept().ok()?;
    socket.set_nonblocking(true).ok()?;
    Some((TcpStream::from_std(socket.into()).ok()?, peer.as_socket()?))
}
