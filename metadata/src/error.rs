//! The errors of commands and queries, distinguished by how the caller should react.

use std::path::Path;
use std::sync::Arc;

use crate::config::postgres_url::PostgresConfigError;
use crate::engine::commits::MAY_HAVE_TAKEN_EFFECT;
use crate::engine::sqlite::free_space;
use crate::identity::AccessRefusal;
use crate::model::{OpId, OverQuota};
use crate::snapshots::HistoryError;

/// The result of a command or a query.
pub(crate) type Result<T, E = MetadataError> = std::result::Result<T, E>;

/// Why a command or query failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MetadataError {
    /// Client error: there is no such bucket.
    #[error("no such bucket")]
    NoSuchBucket,
    /// Client error: the key has no current object.
    #[error("no such key")]
    NoSuchKey,
    /// Client error: the key has no such version.
    #[error("no such version")]
    NoSuchVersion,
    /// Client error: some bytes of the version existed only in a region that was given up.
    #[error("part of the object's data was lost with its region")]
    Lost,
    /// Client error: the bucket's bytes are not allowed in the region that holds these bytes.
    #[error("the bucket's data is confined to other regions")]
    Confined,
    /// Client error: the upload does not exist, was aborted or completed, or belongs to another
    /// key.
    #[error("no such upload")]
    NoSuchUpload,
    /// Client error: the atomic group does not exist in this bucket, or is no longer open.
    #[error("no such group")]
    NoSuchGroup,
    /// Client error: the atomic group accepts no more keys.
    #[error("the group is full")]
    GroupFull,
    /// Client error: one write of an atomic group was refused, so none was applied.
    #[error("a write in the group was refused: {cause}")]
    GroupWrite {
        /// The write's key.
        key: Vec<u8>,
        /// Why the write was refused.
        cause: Box<Self>,
    },
    /// Client error: the name is taken.
    #[error("the bucket already exists")]
    BucketExists,
    /// Client error: the bucket still has versions, markers or open uploads.
    #[error("the bucket is not empty")]
    BucketNotEmpty,
    /// Client error: a condition does not hold. Nothing was changed.
    #[error("the condition {condition} does not hold")]
    PreconditionFailed {
        /// The header's name, such as `If-Match`.
        condition: &'static str,
    },
    /// Client error: the condition holds, but the key was written or deleted since the upload
    /// began.
    #[error("the key was changed while the upload was open")]
    ChangedDuringUpload,
    /// Client error: object lock protects the version, or the retention cannot be weakened.
    #[error("the version is protected by object lock")]
    Locked,
    /// Client error: the bucket does not have object lock enabled.
    #[error("the bucket has no object lock")]
    NoObjectLock,
    /// Client error: only a bucket with versioning can have object lock.
    #[error("versioning is not enabled")]
    VersioningNotEnabled,
    /// Client error: versioning cannot be suspended on a bucket with object lock.
    #[error("the bucket has object lock")]
    HasObjectLock,
    /// Client error: the write would exceed the quota of the bucket or of its account.
    #[error("the {} is limited to {} {}", .0.of, .0.limit, .0.what)]
    OverQuota(OverQuota),
    /// Client error: the access settings, or the account's state, do not allow the change.
    #[error(transparent)]
    Refused(#[from] AccessRefusal),
    /// Client error: a request about snapshots, forks or a change feed is refused.
    #[error(transparent)]
    History(#[from] HistoryError),
    /// Client error: the state of a bucket, an import or a link does not allow the change. The
    /// message names no host.
    #[error("{0}")]
    Conflict(String),
    /// Read and validate again, then retry: an account, IAM record or key has changed since it was
    /// read.
    #[error("another IAM change was made at the same time: try again")]
    IamConflict,
    /// Operator error: there is no such policy, key or drive.
    #[error("no such {0}")]
    NotFound(&'static str),
    /// Operator error: a policy, key or setting with that name already exists.
    #[error("the {0} already exists")]
    Exists(&'static str),
    /// Refuse: an earlier request had the same client token and other parameters.
    #[error("the client token was used for another request")]
    TokenReused,
    /// Read again and retry a few times: the source version, a part or a blob was removed between
    /// the read and the command.
    #[error("the data changed after it was read")]
    SourceChanged,
    /// Encrypt the parts with these numbers, and retry: the upload got SSE-S3 after they were
    /// written.
    #[error("an encrypted upload has parts that are not encrypted")]
    PlainParts(Vec<u32>),
    /// Respond with 503: this write's id can never be published. Either a worker took its fragments
    /// for garbage, or the write was resolved as aborted. The client may retry by sending the bytes
    /// again.
    #[error("the attempt was fenced off before it was published")]
    Fenced,
    /// Respond with 503: drives were removed during the write, and the remaining ones hold fewer
    /// fragments than its write quorum. Nothing was changed.
    #[error("too many of the write's drives were removed")]
    DrivesRemoved,
    /// Stop working: this process no longer holds the lease under which the command was sent.
    /// Nothing was changed.
    #[error("the lease on {0} was lost")]
    LeaseLost(String),
    /// Wrap the data key with the newest master key and retry: the master key that wraps it was
    /// retired.
    #[error("the master key was retired")]
    KeyRetired,
    /// Respond with 503 and this message: a master key is missing, or a secret is damaged.
    #[error(transparent)]
    Secret(#[from] crate::identity::SecretFault),
    /// The change may have been committed. Do not delete the bytes that it would have published,
    /// and tell the client so. Any command can fail this way. Holds the command's attempt id, if it
    /// has one, with which the outcome can be resolved later.
    #[error("the metadata database did not confirm a commit. {MAY_HAVE_TAKEN_EFFECT}")]
    OutcomeUnknown(Option<OpId>),
    /// Run the request again without the cache: its key, rights or bucket may have changed. Nothing
    /// was changed.
    #[error("the cached request context is outdated")]
    StaleContext,
    /// Give up: the client disconnected before the commit began. Nothing was changed.
    #[error("the client disconnected before the write was committed")]
    Abandoned,
    /// Respond with `SlowDown`: the wait in the key's queue exceeds the clients' timeout. Nothing
    /// was changed.
    #[error("too many writes of this key are waiting")]
    KeyBusy,
    /// Respond with 503: the write was delayed, and a later write has changed its key meanwhile.
    /// See [`crate::objects::write_order`]. Nothing was changed.
    #[error("the write was delayed, and a later one has changed its key")]
    Overtaken,
    /// Respond with 503, retry later: too many commands are waiting, or the database is offline.
    /// Nothing was changed.
    #[error("the metadata is not available: {0}")]
    Unavailable(String),
    /// Respond with 503, retry later: the database's disk is full. Nothing was changed, and reads
    /// still work.
    #[error("out of space: {0}")]
    NoSpace(String),
    /// Respond with 500 and investigate: the database rejected a statement.
    #[error("metadata operation failed: {0}")]
    Database(Arc<sqlx::Error>),
    /// Respond with 500 and investigate: a row has invalid contents.
    #[error("invalid metadata row: {0}")]
    Corrupt(String),
}

/// The classes of [`MetadataError`], for callers that don't need the exact cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The subject of the request does not exist.
    NotFound,
    /// A name is taken, or the state of a bucket, an account or the cluster must change first.
    Conflict,
    /// An argument, a condition, object lock or a quota rules the request out.
    Refused,
    /// A later attempt may succeed.
    Unavailable,
    /// The change may have been committed, so its bytes must not be freed.
    OutcomeUnknown,
    /// A row is invalid, or the database rejected a statement. A retry does not help.
    Corrupt,
}

/// Why a database can't be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Its schema is newer than this binary can read.
    #[error(
        "the metadata (schema version {found}) needs at least Holdfast {needs}; \
         this is {ours}: start a newer binary"
    )]
    TooNew {
        /// The schema's version.
        found: u64,
        /// The oldest binary that may open it.
        needs: String,
        /// This binary's version.
        ours: String,
    },
    /// The database's address cannot be parsed.
    #[error("`{0}` is not a metadata address: write sqlite:PATH or postgres://...")]
    Address(String),
    /// The configured list of servers does not match the address.
    #[error("metadata.servers: {0}")]
    Servers(PostgresConfigError),
    /// A setting of the database is unsafe, so Holdfast's guarantees would not hold.
    #[error("the metadata database is not safe to use: {0}")]
    Unsafe(String),
    /// Another standalone server is using the database.
    #[error(
        "another server is using this metadata database: {0}. Stop it first, or use another \
         database. If its machine has just crashed, PostgreSQL notices within half a minute: try \
         again then"
    )]
    InUse(String),
    /// The processes of a cluster are using the database.
    #[error(
        "cluster processes are using this metadata database: {0}. Stop them all first, or use \
         another database. If a machine has just crashed, PostgreSQL notices within half a \
         minute: try again then"
    )]
    InUseByCluster(String),
    /// The schema needs a migration, which the processes that are using the database would not
    /// survive.
    #[error(
        "the metadata schema needs a migration, but processes of an older release are using it: \
         {0}. Only a cluster of 0.23.0 or newer upgrades one process at a time. Stop them all, storage nodes too, \
         and then start this release"
    )]
    OlderProcesses(String),
    /// The servers have no usable leader.
    #[error("can't open the metadata: {0}")]
    NoLeader(String),
    /// No leader responds, or no standby confirms it. This may be temporary.
    #[error("can't open the metadata: {0}")]
    LeaderOffline(String),
    /// The database returned an error.
    #[error("can't open the metadata: {0}")]
    Database(#[from] sqlx::Error),
    /// The database's file system is full. Nothing is damaged.
    #[error(
        "no space left for the metadata: {0}. Nothing is damaged: free some space and start again"
    )]
    NoSpace(String),
    /// A folder or file cannot be created.
    #[error("can't open the metadata at {path}: {source}")]
    Io {
        /// The path of the folder or file.
        path: String,
        /// The operating system's error.
        source: std::io::Error,
    },
}

impl OpenError {
    /// Returns `NoSpace` if the disk of the database at `path` is full, and otherwise `error`. A
    /// full disk can cause any kind of error.
    pub(crate) async fn or_no_space(error: Self, path: &Path) -> Self {
        if !matches!(error, Self::Database(_) | Self::Io { .. }) {
            return error;
        }
        free_space::lack(path).await.map_or(error, Self::NoSpace)
    }
}

/// Why the metadata can't be read or written at the moment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    /// The handle was closed.
    #[error("the metadata is closed")]
    Closed,
    /// SQLite's writer has ended, and does not recover.
    #[error("the metadata writer panicked: restart the server")]
    WriterPanicked,
    /// SQLite's files can't be used for this reason, such as a full disk.
    #[error("{0}")]
    Files(String),
    /// A request would wait for PostgreSQL's leader or for a standby.
    #[error("{0}")]
    Waiting(&'static str),
    /// A request to PostgreSQL would be refused for this reason.
    #[error("{0}")]
    Refused(String),
    /// PostgreSQL's leader is known, but the pool's connections hang.
    #[error(
        "PostgreSQL is reachable, but no pooled connection responds: check its load, its max_connections and the network"
    )]
    Unresponsive,
}

/// Why the journal on the drives does not run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JournalNotRunning {
    /// It can't be started for this reason, and the process must not serve.
    #[error("{0}")]
    CannotStart(String),
    /// It stays stopped for this reason, until an operator acts.
    #[error("{0}")]
    Stopped(String),
    /// It continues by itself when the copy is complete.
    #[error("the metadata journal is still being copied to the drives")]
    Copying,
}

/// SQLite's primary result codes for temporary failures: busy, locked, I/O error, can't open.
const SQLITE_TRANSIENT: [i64; 4] = [5, 6, 10, 14];

/// PostgreSQL's SQLSTATE prefixes for temporary failures: connection error, read-only standby, idle
/// transaction timeout, failed login, missing database, insufficient resources, database not
/// accepting connections, operator intervention, system error. Problems that an operator must fix
/// are included, because this process recovers from them without a restart.
const POSTGRES_TRANSIENT: [&str; 9] = ["08", "25006", "25P03", "28", "3D", "53", "55", "57", "58"];

/// Replaces PostgreSQL's message, which may be in any language.
const LOCK_TIMEOUT: &str = "lock timeout: another transaction holds a lock that this one needs";

impl MetadataError {
    /// The error's class.
    pub const fn kind(&self) -> ErrorKind {
        use HistoryError as H;
        match self {
            Self::NotFound(_)
            | Self::NoSuchBucket
            | Self::NoSuchKey
            | Self::NoSuchVersion
            | Self::NoSuchUpload
            | Self::NoSuchGroup
            | Self::Lost
            | Self::History(H::NoSuchSnapshot { .. } | H::OutsideWindow(_)) => ErrorKind::NotFound,
            Self::History(H::SnapshotExists { .. } | H::Locked { .. } | H::Full)
            | Self::Conflict(_)
            | Self::Exists(_)
            | Self::BucketExists
            | Self::Confined
            | Self::Refused(_)
            | Self::BucketNotEmpty => ErrorKind::Conflict,
            Self::PreconditionFailed { .. }
            | Self::ChangedDuringUpload
            | Self::GroupFull
            | Self::TokenReused
            | Self::GroupWrite { .. }
            | Self::Locked
            | Self::OverQuota(_)
            | Self::NoObjectLock
            | Self::VersioningNotEnabled
            | Self::HasObjectLock
            | Self::History(H::Invalid(_) | H::CursorTooOld) => ErrorKind::Refused,
            Self::Unavailable(_)
            | Self::NoSpace(_)
            | Self::Abandoned
            | Self::KeyBusy
            | Self::Overtaken
            | Self::Fenced
            | Self::DrivesRemoved
            | Self::LeaseLost(_)
            | Self::KeyRetired
            | Self::Secret(_)
            | Self::IamConflict
            | Self::StaleContext
            | Self::PlainParts(_)
            | Self::SourceChanged => ErrorKind::Unavailable,
            Self::OutcomeUnknown(_) => ErrorKind::OutcomeUnknown,
            Self::Database(_) | Self::Corrupt(_) => ErrorKind::Corrupt,
        }
    }

    /// Whether the database was offline or busy, before or during a commit. Idempotent work can be
    /// repeated later.
    pub const fn is_outage(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::OutcomeUnknown(_))
    }

    /// The refusal of a change that is based on outdated history settings.
    pub fn history_settings_changed() -> Self {
        Self::conflict(
            "another request has changed the history settings meanwhile: check them and try again",
        )
    }

    /// Creates the error for a change that the state of a bucket does not allow.
    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::Conflict(message.into())
    }

    pub(crate) fn is_lock_timeout(&self) -> bool {
        matches!(self, Self::Unavailable(why) if why == LOCK_TIMEOUT)
    }
}

impl From<sqlx::Error> for MetadataError {
    /// Classifies a database error: 503 if it may be temporary, and 500 if it is not.
    fn from(error: sqlx::Error) -> Self {
        match &error {
            sqlx::Error::Io(_)
            | sqlx::Error::Tls(_)
            | sqlx::Error::Protocol(_)
            | sqlx::Error::PoolTimedOut
            | sqlx::Error::PoolClosed
            | sqlx::Error::WorkerCrashed => Self::Unavailable(error.to_string()),
            _ if free_space::is_disk_full(&error) => Self::NoSpace(error.to_string()),
            sqlx::Error::Database(database) => {
                let code = database.code().unwrap_or_default();
                let sqlite = code.parse::<i64>().map(|code| code & 0xff);
                let is_transient = if code.len() == 5 {
                    POSTGRES_TRANSIENT
                        .iter()
                        .any(|class| code.starts_with(class))
                } else {
                    sqlite.is_ok_and(|code| SQLITE_TRANSIENT.contains(&code))
                };
                if code == "55P03" {
                    Self::Unavailable(LOCK_TIMEOUT.to_owned())
                } else if is_transient {
                    Self::Unavailable(error.to_string())
                } else {
                    Self::Database(Arc::new(error))
                }
            }
            _ => Self::Database(Arc::new(error)),
        }
    }
}
