//! All limits on the resources that a client may use, each with its reason.
//!
//! Most limits scale with the process's memory and open files. A connection or request takes one
//! *slot* of its limit for as long as it lasts. The *head* of a request is its request line and
//! headers.

pub(crate) mod counts;
pub(crate) mod pressure;
pub(crate) mod reserve;
pub(crate) mod transfer_rate;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use pressure::Pressure;
use transfer_rate::MinimumRate;

/// Limits of one listener.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Maximum number of connections, at most half of them from one client. An idle connection is
    /// evicted for a new one.
    pub max_connections: usize,
    /// The size of a connection's read buffer, and of its buffer for responses.
    pub buffer_bytes: usize,
    /// Maximum number of connections that stay open after a long request body. Each keeps a read
    /// buffer of the full size.
    pub max_kept_buffers: usize,
    /// Maximum number of concurrent requests, at most half of them from one client. Further
    /// requests are told to slow down.
    pub max_requests: usize,
    /// The same limit for requests other than GET and HEAD, which may keep files open.
    pub max_writes: usize,
    /// Timeout for the PROXY header and the TLS handshake.
    pub handshake_timeout: Duration,
    /// Timeout from a request's first byte to the end of its head, not counting the time in which
    /// an earlier response is sent. Protects against slowloris attacks.
    pub head_timeout: Duration,
    /// How long a connection may stay open without a request. It must exceed the idle timeout of
    /// load balancers (usually 60 s, some 600 s). Otherwise they send a request on a closing
    /// connection and respond with 502.
    pub idle_timeout: Duration,
    /// How long a request body may stall while the server waits for it.
    pub body_idle_timeout: Duration,
    /// The window of waiting time over which a request body must average
    /// [`MIN_BODY_BYTES_PER_SEC`].
    pub body_rate_window: Duration,
    /// How long a client may stall while reading a response.
    pub write_timeout: Duration,
    /// The window of waiting time over which a client must read a response at an average of
    /// [`MIN_RESPONSE_BYTES_PER_SEC`].
    pub write_rate_window: Duration,
    /// How long a shutdown waits for requests in flight.
    pub stop_deadline: Duration,
    /// Reports whether uploads are waiting for memory. If so, an upload is aborted unless it
    /// averages [`PRESSURE_BYTES_PER_SEC`] over [`PRESSURE_WINDOW`].
    pub pressure: Pressure,
    /// While set, a connection closes after its next response, so that a load balancer can move its client.
    pub is_draining: Arc<AtomicBool>,
}

impl Limits {
    /// Returns the limits for a process with this open-file limit and this much memory (0 if
    /// unknown). Connections get a third of the files. Writes, which keep all fragments of an
    /// object open, get half. A download has no file open between two blocks.
    pub fn for_process(files: u64, memory_bytes: u64) -> Self {
        let files = usize::try_from(files).unwrap_or(usize::MAX);
        let memory_mib = match memory_bytes {
            0 => BASE_MEMORY_MIB,
            known => (known >> 20).clamp(1, MAX_MEMORY_MIB),
        };
        let scaled = |limit: usize| (limit as u64 * memory_mib / BASE_MEMORY_MIB) as usize;
        let base = Self::default();
        let max_connections = scaled(base.max_connections)
            .min(files / 3 / SOCKETS_PER_SLOT)
            .max(16);
        let buffer_bytes = scaled(READ_BUFFER_BYTES).clamp(MIN_BUFFER_BYTES, READ_BUFFER_BYTES);
        Self {
            max_connections,
            buffer_bytes,
            max_kept_buffers: scaled(base.max_kept_buffers * READ_BUFFER_BYTES) / buffer_bytes,
            max_requests: scaled(base.max_requests).min(max_connections),
            max_writes: scaled(base.max_writes)
                .min(files / 2 / FILES_PER_WRITE)
                .max(16),
            ..base
        }
    }

    /// Returns the limit of HTTP/2 streams on all connections: one for each request, and as many
    /// for refusals.
    pub(super) const fn max_streams(&self) -> usize {
        2 * self.max_requests + H2_MAX_STREAMS as usize
    }

    /// Returns the minimum rate at which a client must read a response.
    pub(super) fn minimum_read_rate(&self) -> MinimumRate {
        MinimumRate {
            idle_timeout: self.write_timeout,
            window: self.write_rate_window,
            bytes_per_sec: MIN_RESPONSE_BYTES_PER_SEC,
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: 8192,
            buffer_bytes: READ_BUFFER_BYTES,
            // With 512 KiB each, these buffers take an eighth of the base memory of 2 GiB.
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

/// The default limits are for a machine with this much memory. They scale with memory, up to
/// [`MAX_MEMORY_MIB`].
const BASE_MEMORY_MIB: u64 = 2 << 10;
const MAX_MEMORY_MIB: u64 = 32 << 10;

/// Minimum upload rate. A slower body would hold its resources for hours.
pub(super) const MIN_BODY_BYTES_PER_SEC: u64 = 1 << 10;
/// Minimum upload rate while other requests wait for memory: 500 kbit/s, which a phone achieves. It
/// is averaged over less time than a request waits for memory (10 s), so that slow uploads are
/// aborted before the waiting requests time out.
pub(super) const PRESSURE_BYTES_PER_SEC: u64 = 64 << 10;
pub(super) const PRESSURE_WINDOW: Duration = Duration::from_secs(2);
/// Interval between rate checks of a stalled client, because memory pressure may begin in the
/// meantime.
pub(super) const RATE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Sockets per connection slot. The surplus is for connections that were evicted or are closing.
pub(super) const SOCKETS_PER_SLOT: usize = 2;
/// Maximum number of connections without a slot that are being told to slow down. Further ones are
/// closed without a response.
pub(super) const MAX_REFUSED_CONNECTIONS: usize = 64;
/// Timeout for refusing such a connection: handshake, head and response.
pub(super) const REFUSAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Open files for each write. A PUT with the erasure code 4+2 has six fragment files open, and also
/// the folder of each while it is synced.
const FILES_PER_WRITE: usize = 12;

/// Minimum download rate. A slower response would hold its memory for hours.
pub(super) const MIN_RESPONSE_BYTES_PER_SEC: u64 = 1 << 10;
/// Maximum unsent bytes of a response in the kernel. Without this limit the kernel would buffer 4
/// MiB for each client that does not read. The socket becomes writable when half of them are sent,
/// and at [`MIN_RESPONSE_BYTES_PER_SEC`] that must happen within the window of 60 s.
pub(super) const UNSENT_BYTES: u32 = 120 << 10;

/// Maximum number of header lines in a request. The largest real request has about 40.
pub(super) const MAX_HEADERS: usize = 100;
/// Maximum number of header lines that are parsed. It exceeds [`MAX_HEADERS`], so that a client
/// that sends a few too many gets an S3 error. Beyond this limit hyper responds with a bare 431.
pub(super) const MAX_PARSED_HEADERS: usize = 256;
/// Maximum size of the request line and headers together. AWS allows 8 KiB of headers.
pub(super) const MAX_HEAD_BYTES: usize = 16 << 10;
/// Maximum size of one line of the head. A fully percent-encoded key of 1024 bytes and a presigned
/// query fit easily.
pub(super) const MAX_HEAD_LINE_BYTES: usize = 8 << 10;
/// Cookies are counted apart from the other headers: a browser also sends those of all other applications on the host.
pub(super) const MAX_COOKIE_BYTES: usize = 32 << 10;
/// Size at which an incomplete head is abandoned without parsing. It exceeds [`MAX_HEAD_BYTES`], so
/// that a client whose head is only slightly too large gets an error response.
pub(super) const MAX_UNPARSED_HEAD_BYTES: u64 = 64 << 10;

/// Large reads make a PUT cheap: 64 KiB buffers cost 0.09 CPU-s/GB more.
const READ_BUFFER_BYTES: usize = 512 << 10;
const MIN_BUFFER_BYTES: usize = 80 << 10;
/// A body of up to this length leaves the read buffer small.
pub(super) const SHORT_BODY_BYTES: u64 = 64 << 10;

/// HTTP/2: maximum number of concurrent requests on a connection.
pub(super) const H2_MAX_STREAMS: u32 = 128;
/// HTTP/2: the number of streams that each connection may have without counting towards
/// [`Limits::max_streams`].
pub(super) const H2_OWN_STREAMS: usize = 2;
/// HTTP/2: the flow-control windows of a stream and of a connection, in multiples of
/// [`Limits::buffer_bytes`].
pub(super) const H2_STREAM_WINDOW_BUFFERS: u32 = 2;
pub(super) const H2_CONNECTION_WINDOW_BUFFERS: u32 = 8;
/// HTTP/2: the unsent response bytes that a stream may buffer, which is one block of object data.
pub(super) const H2_SEND_BUFFER_BYTES: usize = 128 << 10;
/// HTTP/2: the size of the pieces of a response. A client that reads [`MIN_RESPONSE_BYTES_PER_SEC`]
/// takes one every 32 s, well within the timeout of 60 s.
pub(super) const H2_PIECE_BYTES: usize = 32 << 10;
/// HTTP/2: limits on streams that a client resets before we accept them (rapid reset), and on
/// streams that we reset for the client's errors. Beyond either limit the connection is closed.
pub(super) const H2_MAX_PENDING_RESETS: usize = 20;
pub(super) const H2_MAX_LOCAL_RESETS: usize = 128;

/// A request body that the service left unread is drained within these limits, which is cheaper
/// than a new connection. A client without TCP_NODELAY sends its last segment up to 40 ms late.
pub(super) const DRAIN_BYTES: usize = 64 << 10;
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);
/// If the body can't be drained, the connection is closed, and further input is discarded within
/// these limits. Closing a socket with unread input makes the kernel send a reset, which may
/// overtake the response.
pub(super) const LINGER_BYTES: usize = 16 << 20;
pub(super) const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay before retrying a failed accept, for example when file descriptors have run out.
pub(super) const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Connections that wait in the kernel to be accepted; `net.core.somaxconn` caps it. With the usual 128, some
/// connections of a burst are delayed by a second or reset.
pub(super) const ACCEPT_QUEUE: i32 = 4096;
/// During a stop, a connection that is new or whose next request is arriving gets this long for one more request.
pub(super) const STOP_GRACE: Duration = Duration::from_secs(1);
/// Idle time after which the kernel probes for a vanished peer. HTTP/2 pings would not work,
/// because a slow reader sees a ping only after all the data before it.
pub(super) const TCP_KEEPALIVE: Duration = Duration::from_secs(60);

const _: () = assert!(MAX_HEAD_LINE_BYTES < MAX_HEAD_BYTES);
const _: () = assert!(MAX_HEAD_BYTES + MAX_COOKIE_BYTES < MAX_UNPARSED_HEAD_BYTES as usize);
const _: () = assert!((MAX_UNPARSED_HEAD_BYTES as usize) < MIN_BUFFER_BYTES);
const _: () = assert!(UNSENT_BYTES as u64 / 2 <= 60 * MIN_RESPONSE_BYTES_PER_SEC);
const _: () = assert!(H2_PIECE_BYTES as u64 <= 32 * MIN_RESPONSE_BYTES_PER_SEC);
const _: () = assert!(H2_STREAM_WINDOW_BUFFERS <= H2_CONNECTION_WINDOW_BUFFERS);
