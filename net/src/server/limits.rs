//! What a client may take of us. One place, each with its reason.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::pace::Slowest;
use super::pressure::Pressure;

/// Limits of one listener.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Connections at once, half of them at most of one client. An idle one gives way to a new one.
    pub max_connections: usize,
    /// The size of a connection's read buffer, and of its buffer for responses.
    pub buffer_bytes: usize,
    /// Connections that stay open after a long request body. Each keeps a read buffer of the full size.
    pub max_kept_buffers: usize,
    /// Requests at once, half of them at most of one client. Further ones are told to slow down.
    pub max_requests: usize,
    /// The same for those of them that are not GET or HEAD, which may keep files open.
    pub max_writes: usize,
    /// For what comes before HTTP: the PROXY protocol and TLS.
    pub handshake_timeout: Duration,
    /// From a request's first byte to the end of its head, not counting the time in which an earlier
    /// answer is sent. A slower client holds a connection for nothing (slowloris).
    pub head_timeout: Duration,
    /// How long a connection may be kept without a request. Longer than load balancers keep theirs (most
    /// 60 s, some 600 s): else they send a request on one that is being closed, and answer 502.
    pub idle_timeout: Duration,
    /// How long a body may bring nothing while we wait for it.
    pub body_idle_timeout: Duration,
    /// While we wait for a body it must bring [`MIN_BODY_BYTES_PER_SEC`], on average over this long.
    pub body_rate_window: Duration,
    /// How long a client may take nothing of an answer.
    pub write_timeout: Duration,
    /// While we wait for a client to take an answer it must take [`MIN_ANSWER_BYTES_PER_SEC`], on
    /// average over this long.
    pub write_rate_window: Duration,
    /// How long a stop waits for requests in flight.
    pub stop_deadline: Duration,
    /// Whether uploads wait for memory. Then clients must send
    /// [`PRESSED_BYTES_PER_SEC`], on average over [`PRESSED_WINDOW`], or give way.
    pub pressure: Pressure,
    /// While set, a connection closes after its next response, so that a load balancer can move its client.
    pub is_draining: Arc<AtomicBool>,
}

impl Limits {
    /// For a process with so much memory (0 if unknown) that may have so many files open: a third of them for connections, and as
    /// many writes as can have all fragments of an object open in half. A download has no file open between two blocks.
    #[must_use]
    pub fn for_process(files: u64, memory_bytes: u64) -> Self {
        let files = usize::try_from(files).unwrap_or(usize::MAX);
        let memory_mib = match memory_bytes {
            0 => BASE_MEMORY_MIB,
            known => (known >> 20).clamp(1, MAX_MEMORY_MIB),
        };
        let grown = |limit: usize| (limit as u64 * memory_mib / BASE_MEMORY_MIB) as usize;
        let base = Self::default();
        let max_connections = grown(base.max_connections)
            .min(files / 3 / OPEN_AND_CLOSING)
            .max(16);
        let buffer_bytes = grown(READ_BUFFER_BYTES).clamp(MIN_BUFFER_BYTES, READ_BUFFER_BYTES);
        Self {
            max_connections,
            buffer_bytes,
            max_kept_buffers: grown(base.max_kept_buffers * READ_BUFFER_BYTES) / buffer_bytes,
            max_requests: grown(base.max_requests).min(max_connections),
            max_writes: grown(base.max_writes)
                .min(files / 2 / FILES_OF_A_WRITE)
                .max(16),
            ..base
        }
    }

    /// How slowly a client may take an answer.
    pub(super) fn slowest_taker(&self) -> Slowest {
        Slowest {
            idle_timeout: self.write_timeout,
            window: self.write_rate_window,
            bytes_per_sec: MIN_ANSWER_BYTES_PER_SEC,
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: 8192,
            buffer_bytes: READ_BUFFER_BYTES,
            // An eighth of the memory.
            max_kept_buffers: 512,
            max_requests: 2048,
            max_writes: 2048,
            handshake_timeout: Duration::from_secs(10),
            head_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(620),
            body_idle_timeout: Duration::from_secs(60),
            body_rate_window: Duration::from_secs(60),
            write_timeout: Duration::from_secs(60),
            write_rate_window: Duration::from_secs(60),
            stop_deadline: Duration::from_secs(30),
            pressure: Pressure::default(),
            is_draining: Arc::default(),
        }
    }
}

/// The default limits are those of a machine with so much memory. They follow it, up to [`MAX_MEMORY_MIB`].
const BASE_MEMORY_MIB: u64 = 2 << 10;
const MAX_MEMORY_MIB: u64 = 32 << 10;

/// A body that comes slower than this keeps its resources for hours.
pub(super) const MIN_BODY_BYTES_PER_SEC: u64 = 1 << 10;
/// What a client must send while others wait for the memory that its request holds. 500 kbit/s:
/// a phone does. Shorter than others wait for memory (10 s), so that they get it.
pub(super) const PRESSED_BYTES_PER_SEC: u64 = 64 << 10;
pub(super) const PRESSED_WINDOW: Duration = Duration::from_secs(2);
/// How soon a client that we wait for is judged anew: pressure may have come meanwhile.
pub(super) const JUDGED_EVERY: Duration = Duration::from_millis(500);

/// Of all sockets so many may be of connections that gave way or are being closed.
pub(super) const OPEN_AND_CLOSING: usize = 2;
/// Connections that get no place, and are only told to slow down; more are closed without a word.
pub(super) const MAX_UNPLACED: usize = 64;
/// How long that may take: handshake, head and answer.
pub(super) const UNPLACED_TIMEOUT: Duration = Duration::from_secs(3);
/// A PUT at 4+2 has six fragments open, and a folder of each while it is made durable.
const FILES_OF_A_WRITE: usize = 12;

/// An answer that goes slower than this keeps its memory for hours.
pub(super) const MIN_ANSWER_BYTES_PER_SEC: u64 = 1 << 10;
/// What the kernel may hold of an answer beyond what is on its way. It says that there is room when
/// half of it has gone: a client that takes [`MIN_ANSWER_BYTES_PER_SEC`] must be seen to take
/// something within a window of 60 s. Without this the kernel would buffer 4 MiB for each client
/// that does not read.
pub(super) const UNSENT_BYTES: u32 = 120 << 10;

/// Header lines of a request. The largest real one has about 40.
pub(super) const MAX_HEADERS: usize = 100;
/// Header lines that are parsed. More than [`MAX_HEADERS`], so that a client that sends a few too many
/// is told so as S3 would; beyond this hyper answers a bare 431.
pub(super) const MAX_PARSED_HEADERS: usize = 256;
/// All of a request's head: request line and headers. AWS allows 8 KiB of headers.
pub(super) const MAX_HEAD_BYTES: usize = 16 << 10;
/// One line of it: a key of 1024 bytes, each percent-encoded, and a presigned query fit well.
pub(super) const MAX_HEAD_LINE_BYTES: usize = 8 << 10;
/// A head that is not complete after this much is given up before it is parsed. More than
/// [`MAX_HEAD_BYTES`], so that a client whose head is only a little too large is told so.
pub(super) const MAX_UNPARSED_HEAD_BYTES: u64 = 64 << 10;

/// Large reads are what makes a PUT cheap: 64 KiB buffers cost 0.09 CPU-s/GB more.
const READ_BUFFER_BYTES: usize = 512 << 10;
const MIN_BUFFER_BYTES: usize = 80 << 10;
/// A body of up to this length leaves the read buffer small.
pub(super) const SHORT_BODY_BYTES: u64 = 64 << 10;

/// HTTP/2: requests at once on a connection.
pub(super) const H2_MAX_STREAMS: u32 = 128;
/// HTTP/2: what a stream, and a connection, may send before we have read it, in [`Limits::buffer_bytes`].
pub(super) const H2_STREAM_WINDOW_BUFFERS: u32 = 2;
pub(super) const H2_CONNECTION_WINDOW_BUFFERS: u32 = 8;
/// HTTP/2: what a stream may hold of an answer that the client does not take: one block.
pub(super) const H2_SEND_BUFFER_BYTES: usize = 128 << 10;
/// HTTP/2: the pieces of an answer. A client that takes [`MIN_ANSWER_BYTES_PER_SEC`] is seen to take
/// one every 32 s, well within 60.
pub(super) const H2_PIECE_BYTES: usize = 32 << 10;
/// HTTP/2: streams that a client opened and reset before we accepted them (rapid reset), and that
/// we reset for the client's errors, before the connection is closed.
pub(super) const H2_MAX_PENDING_RESETS: usize = 20;
pub(super) const H2_MAX_LOCAL_RESETS: usize = 128;

/// A body that the service did not read is read to its end if it is this short and there this soon:
/// cheaper than a new connection. A client without TCP_NODELAY sends its last segment up to 40 ms
/// late.
pub(super) const DRAIN_BYTES: usize = 64 << 10;
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);
/// Otherwise the connection is closed, and for so long, and so much, what still comes is thrown away:
/// closing a socket with unread input makes the kernel send a reset, which may overtake the answer.
pub(super) const LINGER_BYTES: usize = 16 << 20;
pub(super) const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// When no connection can be accepted (no more file descriptors), wait this long and try again.
pub(super) const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Connections that wait in the kernel to be accepted; `net.core.somaxconn` caps it. With the usual 128, some
/// connections of a burst are delayed by a second or reset.
pub(super) const ACCEPT_QUEUE: i32 = 4096;
/// During a stop, a connection that is new or whose next request is arriving gets this long for one more request.
pub(super) const STOP_GRACE: Duration = Duration::from_secs(1);
/// A peer that vanished without a word is noticed by the kernel after this long. HTTP/2's pings would not do: a slow
/// reader sees one only after all the data before it.
pub(super) const TCP_KEEPALIVE: Duration = Duration::from_secs(60);

const _: () = assert!(MAX_HEAD_LINE_BYTES < MAX_HEAD_BYTES);
const _: () = assert!(MAX_HEAD_BYTES < MAX_UNPARSED_HEAD_BYTES as usize);
const _: () = assert!((MAX_UNPARSED_HEAD_BYTES as usize) < MIN_BUFFER_BYTES);
const _: () = assert!(UNSENT_BYTES as u64 / 2 <= 60 * MIN_ANSWER_BYTES_PER_SEC);
const _: () = assert!(H2_PIECE_BYTES as u64 <= 32 * MIN_ANSWER_BYTES_PER_SEC);
const _: () = assert!(H2_STREAM_WINDOW_BUFFERS <= H2_CONNECTION_WINDOW_BUFFERS);
