//! Why the HTTP server refused a request or cut it off: the `reason` of its log line and of its
//! metric.

/// Why a request was refused or cut off. A service that refuses a request itself puts an
/// `AbortReason` into the response's extensions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AbortReason {
    /// The limit of connections was reached, and none was idle.
    TooManyConnections,
    /// The limit of requests was reached.
    TooManyRequests,
    /// The limit of requests other than GET and HEAD was reached.
    TooManyWrites,
    /// The request waited too long for memory.
    Memory,
    /// The request would wait too long for the database.
    DatabaseBusy,
    /// A rate limit that the operator set.
    RateLimit,
    /// Something that the service depends on is unavailable.
    Unavailable,
    /// The request's head is too large or malformed.
    BadHead,
    /// The request's head did not arrive in time.
    SlowHead,
    /// The request's body stalled, or came below the minimum rate.
    SlowUpload,
    /// The request's body came slowly while other uploads waited for memory.
    UploadEvicted,
    /// The client stopped reading the response, or read below the minimum rate.
    SlowDownload,
    /// The client closed the connection or reset the stream.
    ClientClosed,
    /// The service panicked, or failed in the middle of the response.
    ServerError,
    /// The server stopped.
    Shutdown,
}

impl AbortReason {
    /// Its name in logs and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::TooManyConnections => "too_many_connections",
            Self::TooManyRequests => "too_many_requests",
            Self::TooManyWrites => "too_many_writes",
            Self::Memory => "memory",
            Self::DatabaseBusy => "database_busy",
            Self::RateLimit => "rate_limit",
            Self::Unavailable => "unavailable",
            Self::BadHead => "bad_head",
            Self::SlowHead => "slow_head",
            Self::SlowUpload => "slow_upload",
            Self::UploadEvicted => "upload_evicted",
            Self::SlowDownload => "slow_download",
            Self::ClientClosed => "client_closed",
            Self::ServerError => "server_error",
            Self::Shutdown => "shutdown",
        }
    }
}
