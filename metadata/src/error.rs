//! Why a command or a query did not do it, by what the caller does now.

use std::path::Path;
use std::sync::Arc;

use crate::engine::commits::MAY_HAVE_TAKEN_EFFECT;
use crate::engine::room;
use crate::identity::AccessRefusal;
use crate::model::{OpId, OverQuota};
use crate::snapshots::HistoryError;

/// The result of a command or a query.
pub(crate) type Result<T, E = MetadataError> = std::result::Result<T, E>;

/// See the module.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MetadataError {
    /// Tell the client: there is no such bucket.
    #[error("no such bucket")]
    NoSuchBucket,
    /// Tell the client: the key has no current object.
    #[error("no such key")]
    NoSuchKey,
    /// Tell the client: the key has no such version.
    #[error("no such version")]
    NoSuchVersion,
    /// Tell the client: bytes of the version were in a region that was given up.
    #[error("part of the object's data was lost with its region")]
    Lost,
    /// Tell the client: the bucket's bytes may not be in the region where these are.
    #[error("the bucket's data is confined to other regions")]
    Confined,
    /// Tell the client: no such upload, or it is aborted or completed, or of another key.
    #[error("no such upload")]
    NoSuchUpload,
    /// Tell the client: no such atomic group in this bucket, or it is no longer open.
    #[error("no such group")]
    NoSuchGroup,
    /// Tell the client: the atomic group takes no more keys.
    #[error("the group is full")]
    GroupFull,
    /// Tell the client: one write of an atomic group can't be made, so none was.
    #[error("a write in the group was refused: {cause}")]
    GroupWrite {
        /// The write's key.
        key: Vec<u8>,
        /// Why it is refused.
        cause: Box<Self>,
    },
    /// Tell the client: the name is taken.
    #[error("the bucket already exists")]
    BucketExists,
    /// Tell the client: the bucket still has versions, markers or open uploads.
    #[error("the bucket is not empty")]
    BucketNotEmpty,
    /// Tell the client: a condition does not hold; nothing was changed.
    #[error("the condition {condition} does not hold")]
    PreconditionFailed {
        /// The header's name, such as `If-Match`.
        condition: &'static str,
    },
    /// Tell the client: the condition holds, but the key was written or deleted since the upload
    /// began.
    #[error("the key was changed while the upload was open")]
    ChangedMeanwhile,
    /// Tell the client: object lock holds the version, or the retention can't be made weaker.
    #[error("the version is protected by object lock")]
    Locked,
    /// Tell the client: versions of this bucket can't be locked.
    #[error("the bucket has no object lock")]
    NoObjectLock,
    /// Tell the client: only a bucket with versioning can have object lock.
    #[error("versioning is not enabled")]
    VersioningNotEnabled,
    /// Tell the client: a bucket with object lock keeps its versioning.
    #[error("the bucket has object lock")]
    HasObjectLock,
    /// Tell the client: the quota of the bucket or of its account does not allow the write.
    #[error("the {} is limited to {} {}", .0.of, .0.limit, .0.what)]
    OverQuota(OverQuota),
    /// Tell the client: the access settings, or the account's state, do not allow the change.
    #[error(transparent)]
    Refused(#[from] AccessRefusal),
    /// Tell the client: a request about snapshots, forks or a change feed is refused.
    #[error(transparent)]
    History(#[from] HistoryError),
    /// Tell the client: the state of a bucket, an import or a link does not allow the change. The message names no host.
    #[error("{0}")]
    Conflict(String),
    /// Read and validate again, then retry: an account, IAM record or key has changed since it was read.
    #[error("another IAM change was made at the same time: try again")]
    IamConflict,
    /// Tell the operator: no such policy, key or drive.
    #[error("no such {0}")]
    NotFound(&'static str),
    /// Tell the operator: a policy, key or setting of that name is there already.
    #[error("the {0} already exists")]
    Exists(&'static str),
    /// Refuse: an earlier request had the same client token and other parameters.
    #[error("the client token was used for another request")]
    TokenReused,
    /// Read again and retry a few times: the source version, a part or a blob went away between
    /// the read and the command.
    #[error("the data changed after it was read")]
    SourceChanged,
    /// Encrypt the parts with these numbers, and retry: the upload got SSE-S3 after they were written.
    #[error("an encrypted upload has parts that are not encrypted")]
    PlainParts(Vec<u32>),
    /// Answer 503: this attempt's id was condemned or aborted and can never be published. The
    /// client may retry, with new bytes.
    #[error("the attempt was fenced off before it was published")]
    Fenced,
    /// Answer 503: drives were removed during the write, and the others hold less than its write quorum.
    /// Nothing was changed.
    #[error("too many of the write's drives were removed")]
    DrivesRemoved,
    /// Stop working: the lease that the change was made under is another's by now, or nobody's.
    /// Nothing was changed.
    #[error("the lease on {0} was lost")]
    LeaseLost(String),
    /// Wrap the data key by the newest master key and try again: the one that wraps it was retired.
    #[error("the master key was retired")]
    KeyRetired,
    /// Answer 503 with this message: a master key is missing, or a secret is damaged.
    #[error(transparent)]
    Secret(#[from] crate::identity::SecretFault),
    /// Free nothing, and tell the client that the change may have been committed. Any command can fail so. It has the
    /// command's attempt, if there is one, by which the outcome can be resolved later.
    #[error("the metadata database did not confirm a commit. {MAY_HAVE_TAKEN_EFFECT}")]
    OutcomeUnknown(Option<OpId>),
    /// Run the request again without the cache: its key, rights or bucket may have changed. Nothing was changed.
    #[error("the cached request context is outdated")]
    StaleContext,
    /// Give up: the client left before the commit began. Nothing was changed.
    #[error("the client disconnected before the write was committed")]
    Abandoned,
    /// Respond with `SlowDown`: the key's queue is longer than its clients wait. Nothing was changed.
    #[error("too many writes of this key are waiting")]
    KeyBusy,
    /// Respond with 503: see [`crate::write_order`]. Nothing was changed.
    #[error("the write was delayed, and a later one has changed its key")]
    Overtaken,
    /// Answer 503, retry later: too many commands are waiting, or the database is away. Nothing was changed.
    #[error("the metadata is not available: {0}")]
    Unavailable(String),
    /// Answer 503, retry later: the database's disk is full. Nothing was changed, and reads go on.
    #[error("out of space: {0}")]
    NoRoom(String),
    /// Answer 500 and look: the database refused a statement.
    #[error("metadata operation failed: {0}")]
    Database(Arc<sqlx::Error>),
    /// Answer 500 and look: a row does not hold what it must.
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
    /// Its address can't be read.
    #[error("`{0}` is not a metadata address: write sqlite:PATH or postgres://...")]
    Address(String),
    /// The list of its servers does not fit its address.
    #[error("metadata.servers: {0}")]
    Servers(String),
    /// The database does not keep the promise that Holdfast makes: a setting is wrong.
    #[error("the metadata database is not safe to use: {0}")]
    Unsafe(String),
    /// Another server has it.
    #[error(
        "another server is using this metadata database: {0}. Stop it first, or use another \
         database. If its machine has just crashed, PostgreSQL notices within half a minute: try \
         again then"
    )]
    InUse(String),
    /// The processes of a cluster have it.
    #[error(
        "cluster processes are using this metadata database: {0}. Stop them all first, or use \
         another database. If a machine has just crashed, PostgreSQL notices within half a \
         minute: try again then"
    )]
    InUseByCluster(String),
    /// Its schema has to be made newer, which those that use it now would not survive.
    #[error(
        "the metadata schema needs a migration, but processes of an older release are using it: \
         {0}. Only a cluster of 0.23.0 or newer upgrades one process at a time. Stop them all, storage nodes too, \
         and then start this release"
    )]
    OlderProcesses(String),
    /// Its servers have no leader that can be used.
    #[error("can't open the metadata: {0}")]
    NoLeader(String),
    /// No leader responds, or no standby confirms it. That may pass.
    #[error("can't open the metadata: {0}")]
    LeaderOffline(String),
    /// The database said no.
    #[error("can't open the metadata: {0}")]
    Database(#[from] sqlx::Error),
    /// Its file system is full: this is no damage.
    #[error(
        "no space left for the metadata: {0}. Nothing is damaged: free some space and start again"
    )]
    NoRoom(String),
    /// A folder or file can't be made.
    #[error("can't open the metadata at {path}: {source}")]
    Io {
        /// Where.
        path: String,
        /// What the operating system said.
        source: std::io::Error,
    },
}

impl OpenError {
    /// The same error, or that there is no room for the database at `path`: on a full disk that may
    /// look like anything.
    pub(crate) async fn with_room_in_mind(error: Self, path: &Path) -> Self {
        if !matches!(error, Self::Database(_) | Self::Io { .. }) {
            return error;
        }
        room::lack(path).await.map_or(error, Self::NoRoom)
    }
}

/// SQLite's primary result codes that mean "not now": busy, locked, I/O error, can't open.
const SQLITE_AWAY: [i64; 4] = [5, 6, 10, 14];

/// PostgreSQL's states that mean "not now": connection, a standby that takes no writes, a transaction that
/// stood still, login, no such database, resources, a database that is closed, operator, system. What an
/// operator has to mend is mended without a restart here.
const POSTGRES_AWAY: [&str; 9] = ["08", "25006", "25P03", "28", "3D", "53", "55", "57", "58"];

/// Replaces PostgreSQL's message, which may be in any language.
const LOCK_TIMEOUT: &str = "lock timeout: another transaction holds a lock that this one needs";

impl MetadataError {
    /// The error's class.
    #[must_use]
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
            | Self::ChangedMeanwhile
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
            | Self::NoRoom(_)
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

    /// Whether the database was offline or busy, before or during a commit. Idempotent work can be repeated later.
    #[must_use]
    pub const fn is_outage(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::OutcomeUnknown(_))
    }

    /// The refusal of a change that is based on outdated history settings.
    #[must_use]
    pub fn history_settings_changed() -> Self {
        Self::conflict(
            "another request has changed the history settings meanwhile: check them and try again",
        )
    }

    /// The state of a bucket does not allow a change.
    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::Conflict(message.into())
    }

    pub(crate) fn is_lock_timeout(&self) -> bool {
        matches!(self, Self::Unavailable(why) if why == LOCK_TIMEOUT)
    }
}

impl From<sqlx::Error> for MetadataError {
    /// Sorts a database error by what the caller does: 503 where it may pass, 500 where it won't.
    fn from(error: sqlx::Error) -> Self {
        match &error {
            sqlx::Error::Io(_)
            | sqlx::Error::Tls(_)
            | sqlx::Error::Protocol(_)
            | sqlx::Error::PoolTimedOut
            | sqlx::Error::PoolClosed
            | sqlx::Error::WorkerCrashed => Self::Unavailable(error.to_string()),
            _ if room::is_lacking(&error) => Self::NoRoom(error.to_string()),
            sqlx::Error::Database(database) => {
                let code = database.code().unwrap_or_default();
                let sqlite = code.parse::<i64>().map(|code| code & 0xff);
                let away = if code.len() == 5 {
                    POSTGRES_AWAY.iter().any(|class| code.starts_with(class))
                } else {
                    sqlite.is_ok_and(|code| SQLITE_AWAY.contains(&code))
                };
                if code == "55P03" {
                    Self::Unavailable(LOCK_TIMEOUT.to_owned())
                } else if away {
                    Self::Unavailable(error.to_string())
                } else {
                    Self::Database(Arc::new(error))
                }
            }
            _ => Self::Database(Arc::new(error)),
        }
    }
}
