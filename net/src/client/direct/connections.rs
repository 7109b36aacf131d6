//! The connections of a [`DirectPool`](super::DirectPool): how they are assigned to requests, and
//! when new ones are opened.
//!
//! A request that finds no idle connection waits in a queue. The oldest waiter gets the next
//! connection that is returned or opened. If each request waited for its own handshake, later
//! requests would overtake it on returned connections, and a download would stall behind it.
//!
//! A handshake takes two round trips, and a transfer from a distant server multiplies its number of
//! parallel requests every few round trips. So spare connections are opened before a request needs
//! them: a few to start with, and more while a transfer grows.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::Instant;

use crate::client::QueuedConnector;
use crate::wire::Stream;

pub(super) type Connection = BufReader<Box<dyn Stream>>;

pub(super) struct Connections {
    connector: QueuedConnector,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Idle connections, taken from the back. Used connections go to the back, because their TCP
    /// windows are already large.
    idle: VecDeque<IdleConnection>,
    waiters: VecDeque<oneshot::Sender<io::Result<Connection>>>,
    /// Handshakes that run or wait for their turn: at least one for each waiter.
    opening: usize,
    /// Requests that have a connection or wait for one.
    requests: usize,
}

struct IdleConnection {
    connection: Connection,
    since: Instant,
    origin: Origin,
}

/// Why a connection is offered to the pool.
enum Origin {
    Returned,
    OpenedForWaiter,
    /// Opened in advance by `keep_ready`.
    KeptReady,
    /// Opened in advance by `prepare_growth`.
    Growth {
        _permit: SemaphorePermit<'static>,
    },
}

/// Counts one request in `State::requests` until it is dropped.
pub(super) struct Lease(Arc<Connections>);

impl Connections {
    pub(super) fn new(connector: QueuedConnector) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { connector, state })
    }

    pub(super) async fn take(self: &Arc<Self>) -> io::Result<(Connection, Lease)> {
        self.state.lock().requests += 1;
        let lease = Lease(Arc::clone(self));
        loop {
            let mut connection = match self.idle_or_queue() {
                Ok(connection) => connection,
                Err(next) => return Ok((next.await.map_err(io::Error::other)??, lease)),
            };
            // A connection that the server has closed is readable.
            if connection.fill_buf().now_or_never().is_none() {
                return Ok((connection, lease));
            }
        }
    }

    pub(super) fn close_idle(&self, timeout: Duration) {
        let mut state = self.state.lock();
        state.idle.retain(|it| it.since.elapsed() < timeout);
    }

    pub(super) fn keep_ready(self: &Arc<Self>) {
        let mut state = self.state.lock();
        for _ in state.connections()..READY_CONNECTIONS {
            self.open(&mut state, Origin::KeptReady);
        }
    }

    pub(super) fn prepare_growth(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if (state.idle.back()).is_some_and(|it| matches!(it.origin, Origin::Returned)) {
            return;
        }
        for _ in
            state.connections()..MAX_GROWN_CONNECTIONS.min(GROWTH_FACTOR * (state.requests + 1))
        {
            let Ok(permit) = GROWTH_PERMITS.try_acquire() else {
                return;
            };
            self.open(&mut state, Origin::Growth { _permit: permit });
        }
    }

    fn idle_or_queue(
        self: &Arc<Self>,
    ) -> Result<Connection, oneshot::Receiver<io::Result<Connection>>> {
        let mut state = self.state.lock();
        if let Some(idle) = state.idle.pop_back() {
            return Ok(idle.connection);
        }
        let (waiter, next) = oneshot::channel();
        state.waiters.push_back(waiter);
        if state.opening < state.waiters.len() {
            self.open(&mut state, Origin::OpenedForWaiter);
        }
        Err(next)
    }

    fn open(self: &Arc<Self>, state: &mut State, origin: Origin) {
        state.opening += 1;
        let pool = Arc::clone(self);
        tokio::spawn(async move {
            let _handshake_permit = pool.connector.opening.acquire().await;
            if matches!(origin, Origin::OpenedForWaiter) && pool.state.lock().cancel_surplus() {
                return;
            }
            let opened = pool.connector.connector.connect().await;
            let mut state = pool.state.lock();
            state.opening -= 1;
            match opened {
                Ok(stream) => state.offer(BufReader::with_capacity(BUFFER_BYTES, stream), origin),
                Err(error) => state.fail_waiter(error),
            }
        });
    }
}

impl Lease {
    /// Returns a connection that can take another request.
    pub(super) fn put_back(&self, connection: Connection) {
        self.0.state.lock().offer(connection, Origin::Returned);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.0.state.lock().requests -= 1;
    }
}

impl State {
    /// Returns the number of busy, idle and opening connections.
    fn connections(&self) -> usize {
        self.requests.saturating_sub(self.waiters.len()) + self.idle.len() + self.opening
    }

    fn offer(&mut self, mut connection: Connection, origin: Origin) {
        while let Some(waiter) = self.waiters.pop_front() {
            match waiter.send(Ok(connection)) {
                Err(Ok(unwanted)) => connection = unwanted,
                _ => return,
            }
        }
        let idle = IdleConnection {
            connection,
            since: Instant::now(),
            origin,
        };
        match idle.origin {
            _ if self.idle.len() >= MAX_IDLE => {}
            Origin::Returned => self.idle.push_back(idle),
            _ => self.idle.push_front(idle),
        }
    }

    /// Decides whether a handshake that has not begun is unnecessary, because the other handshakes
    /// suffice for the waiters. If so, no longer counts it and returns `true`.
    fn cancel_surplus(&mut self) -> bool {
        let is_surplus = self.live_waiters() < self.opening;
        self.opening -= usize::from(is_surplus);
        is_surplus
    }

    /// Reports a failed handshake to the oldest waiter, unless the remaining handshakes suffice for
    /// the waiters.
    fn fail_waiter(&mut self, error: io::Error) {
        if self.live_waiters() > self.opening
            && let Some(waiter) = self.waiters.pop_front()
        {
            let _cancelled = waiter.send(Err(error));
        }
    }

    fn live_waiters(&mut self) -> usize {
        self.waiters.retain(|it| !it.is_closed());
        self.waiters.len()
    }
}

/// Enough for a response head with a small body. Longer reads bypass the buffer.
const BUFFER_BYTES: usize = 8 << 10;
/// Maximum number of idle connections. Reading from a distant region takes hundreds of small
/// parallel requests.
const MAX_IDLE: usize = 512;
/// Connections that are ready for the first requests of a transfer.
const READY_CONNECTIONS: usize = 2;
/// The number of parallel reads from a distant server grows by up to this factor in a round trip.
const GROWTH_FACTOR: usize = 8;
/// A pool with this many connections opens no spare ones, because a transfer then grows by larger
/// reads and not by more reads.
const MAX_GROWN_CONNECTIONS: usize = 64;
/// Limits the spare connections that all pools of the process together open for growing transfers,
/// however many servers there are.
static GROWTH_PERMITS: Semaphore = Semaphore::const_new(192);

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::future::{join_all, try_join_all};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::client::{Connector, MAX_CONCURRENT_HANDSHAKES};
    use crate::wire::Wire;

    /// The kernel completes the handshakes, so the listener need not accept.
    async fn pool() -> (Arc<Connections>, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connector = Connector {
            wire: Wire::Plain,
            authority: listener.local_addr().unwrap().to_string(),
        };
        (Connections::new(connector.into()), listener)
    }

    /// The number of idle connections once no handshake is left.
    async fn idle(pool: &Connections) -> usize {
        while pool.state.lock().opening > 0 {
            tokio::task::yield_now().await;
        }
        pool.state.lock().idle.len()
    }

    #[tokio::test]
    async fn the_oldest_waiter_gets_a_returned_connection_and_needless_handshakes_are_cancelled() {
        let (pool, _listener) = pool().await;
        let (connection, lease) = pool.take().await.unwrap();
        let turns = pool
            .connector
            .opening
            .acquire_many(MAX_CONCURRENT_HANDSHAKES as u32);
        let turns = turns.await.unwrap();
        assert!(pool.take().now_or_never().is_none(), "a cancelled request");
        let (mut older, mut newer) = (pin!(pool.take()), pin!(pool.take()));
        assert!((&mut older).now_or_never().is_none() && (&mut newer).now_or_never().is_none());
        lease.put_back(connection);
        assert!((&mut newer).now_or_never().is_none());
        older.now_or_never().unwrap().unwrap();
        drop(turns);
        newer.await.unwrap();
        assert_eq!(idle(&pool).await, 0);
    }

    #[tokio::test]
    async fn spare_connections_are_opened_for_a_growing_transfer_up_to_the_limit() {
        let (pool, _listener) = pool().await;
        (0..3).for_each(|_| pool.keep_ready());
        let mut running = Vec::new();
        for (requests, open) in [
            (2, READY_CONNECTIONS),
            (14, 2 * GROWTH_FACTOR),
            (48, MAX_GROWN_CONNECTIONS),
        ] {
            assert_eq!(running.len() + idle(&pool).await, open);
            for _ in 0..requests {
                pool.prepare_growth();
                running.push(pool.take().now_or_never().unwrap().unwrap());
            }
        }
        assert_eq!(idle(&pool).await, 0);
    }

    #[tokio::test]
    async fn steady_requests_open_no_spares_and_idle_connections_expire() {
        let (pool, _listener) = pool().await;
        let (connection, lease) = pool.take().await.unwrap();
        lease.put_back(connection);
        pool.prepare_growth();
        assert_eq!(idle(&pool).await, 1);
        pool.close_idle(Duration::ZERO);
        assert_eq!(idle(&pool).await, 0);
    }

    #[tokio::test]
    async fn spares_that_a_restarted_server_has_closed_are_replaced() {
        let (pool, listener) = pool().await;
        pool.keep_ready();
        for _ in 0..idle(&pool).await {
            drop::<TcpStream>(listener.accept().await.unwrap().0);
        }
        let mut closed = std::mem::take(&mut pool.state.lock().idle);
        for it in &mut closed {
            assert!(it.connection.fill_buf().await.unwrap().is_empty());
        }
        pool.state.lock().idle = closed;
        let (mut connection, _lease) = pool.take().await.unwrap();
        assert!(connection.fill_buf().now_or_never().is_none());
        assert_eq!(idle(&pool).await, 0);
    }

    #[tokio::test]
    async fn each_request_fails_while_the_server_refuses_connections() {
        // Bound, so that no other test gets the port, but not listening yet.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let connector = Connector {
            wire: Wire::Plain,
            authority: socket.local_addr().unwrap().to_string(),
        };
        let pool = Connections::new(connector.into());
        pool.prepare_growth();
        for taken in join_all((0..100).map(|_| pool.take())).await {
            assert_eq!(
                taken.err().unwrap().kind(),
                io::ErrorKind::ConnectionRefused
            );
        }
        assert_eq!((idle(&pool).await, pool.state.lock().requests), (0, 0));
        let _listener = socket.listen(128).unwrap();
        try_join_all((0..3).map(|_| pool.take())).await.unwrap();
    }
}
