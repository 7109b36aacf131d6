//! The trait of commands. Each command consists of the statements of one transaction.
//!
//! Locks are always taken in the same order: first the locks that requests for different keys share
//! (`objects/locks.rs`), then the row locks of the upload, the key, and the blobs in id order.
//!
//! On PostgreSQL, concurrent commands can share one transaction and its statements, as a *set*.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use holdfast_macros::boxed;
use serde::Serialize;

use crate::error::{MetadataError, Result};
use crate::model::OpId;
use crate::sql::Tx;

/// A command: statements that are committed together or not at all.
///
/// The future is boxed where the command is defined, not where it is run. A future is compiled in
/// the crate that polls it, so every dependent crate would otherwise compile all commands again.
#[boxed]
pub(crate) trait Apply: Send + Sync + 'static {
    /// The result that the command returns after it commits.
    type Outcome: Send + 'static;

    /// Whether it may change an access key, a bucket's row or a policy, which SQLite's engine
    /// caches.
    const MAY_CHANGE_SETTINGS: bool = true;

    /// Whether the command changes how or where a PUT writes its bytes. Gateways cache the bucket
    /// settings that decide this. On PostgreSQL, such a command therefore returns only once no
    /// gateway uses the old settings.
    const SHAPES_NEW_BYTES: bool = false;

    /// Whether a gateway far from the database may hold back the command's writes, and send them
    /// together with the COMMIT. See [`crate::sql::buffer`].
    ///
    /// With buffering, the check that the client is still connected comes before the writes have
    /// taken their locks. A newer request may then change the same row in between. A write that
    /// takes a lock must detect this: it must change fewer rows than expected, which fails the
    /// transaction.
    const BUFFERS_WRITES: bool = false;

    /// Returns the command's operation id. The command must insert a row with this id in every
    /// commit. If the reply to COMMIT is lost, that row shows whether the commit happened, and a
    /// missing row on a new leader shows that a failover lost it. A command without an id fails
    /// with `OutcomeUnknown` when the reply is lost.
    fn op(&self) -> Option<OpId> {
        None
    }

    /// Returns whether the command stores data for a client. Such commands are refused when free
    /// space is low, to leave space for commands that delete.
    fn stores(&self) -> bool {
        false
    }

    /// Returns the object keys that the command locks. Client commands for the same key queue in
    /// the process, instead of each occupying a connection.
    fn locked_keys(&self) -> Vec<&[u8]> {
        Vec::new()
    }

    /// Returns a key if the command may share its transaction and statements with concurrent
    /// commands. See [`crate::sql::set`].
    fn set_key(&self) -> Option<SetKey> {
        None
    }

    /// Sends the statements. May be called again after a rollback. Errors must be returned and
    /// never ignored, because the transaction may have been aborted.
    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Self::Outcome>;
}

/// The kinds of commands that may share a set. Commands of one kind take the same kinds of locks in
/// the same round trips, so running them together preserves the lock order.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum SetKind {
    Objects,
    Lifecycle,
}

/// A hash of the object key that a command locks. A set contains each hash at most once, so a
/// collision only puts two commands into separate sets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct SetKey {
    pub(crate) kind: SetKind,
    hash: u64,
}

impl SetKey {
    pub(crate) fn new(kind: SetKind, bucket: impl Hash, key: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        (bucket, key).hash(&mut hasher);
        let hash = hasher.finish();
        Self { kind, hash }
    }
}

/// Serializes a value for a JSON column.
pub(crate) fn json<T: Serialize>(value: &T) -> Result<String> {
    serde_json::to_string(value).map_err(|error| MetadataError::Corrupt(error.to_string()))
}
