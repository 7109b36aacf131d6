//! The commands, each the statements of one transaction.
//!
//! Locks are taken in one order: first those that requests for different keys share (`locks.rs`), then
//! those of rows: upload, key, blobs by id.

pub(crate) mod access;
pub(crate) mod account_quota;
pub(crate) mod backups;
pub(crate) mod bucket_settings;
pub(crate) mod buckets;
pub(crate) mod change_log;
pub(crate) mod cluster;
pub(crate) mod complete;
pub(crate) mod condition;
pub(crate) mod copy_part;
pub(crate) mod dead_letters;
pub(crate) mod debts;
pub(crate) mod delete;
pub(crate) mod drives;
pub(crate) mod duty;
pub(crate) mod expiry;
pub(crate) mod fold;
pub(crate) mod group_commit;
pub(crate) mod group_staging;
pub(crate) mod insert_foreign;
pub(crate) mod leases;
pub(crate) mod lifecycle;
pub(crate) mod locks;
pub(crate) mod marks;
pub(crate) mod multipart;
pub(crate) mod note_stray;
pub(crate) mod notifications;
pub(crate) mod object_lock;
pub(crate) mod open;
pub(crate) mod outcomes;
pub(crate) mod policies;
pub(crate) mod publish;
pub(crate) mod quota;
pub(crate) mod rate_limits;
pub(crate) mod reclaim_heads;
pub(crate) mod reencode;
pub(crate) mod reencode_jobs;
pub(crate) mod release;
pub(crate) mod rename;
pub(crate) mod repair;
pub(crate) mod samples;
pub(crate) mod sealing;
pub(crate) mod settings;
pub(crate) mod strays;
pub(crate) mod sweep;
pub(crate) mod tags;
pub(crate) mod transfer;
pub(crate) mod upgrade;
pub(crate) mod wrapping_key;

use std::hash::{DefaultHasher, Hash, Hasher as _};

use async_trait::async_trait;
use serde::Serialize;

use crate::error::{MetadataError, Result};
use crate::model::OpId;
use crate::sql::Tx;

/// A command: statements that are committed together or not at all.
///
/// Its future is boxed where the command is, not where it is run: a future is compiled by whoever
/// polls it, and the crates above would each compile all commands anew.
#[async_trait]
pub(crate) trait Apply: Send + Sync + 'static {
    /// What it answers when it is committed.
    type Outcome: Send + 'static;

    /// Whether it may change an access key, a bucket's row or a policy, which SQLite's engine caches.
    const MAY_CHANGE_SETTINGS: bool = true;

    /// Whether it changes how or where a PUT writes its bytes. A PUT may write them by a cached context, so on
    /// PostgreSQL such a command returns only when no gateway uses the earlier contexts any more.
    const SHAPES_NEW_BYTES: bool = false;

    /// Whether a far gateway may send its writes with the COMMIT: see [`crate::sql::buffer`]. The client's presence is
    /// then checked before the writes, so a write that takes a lock must fail its count if another has overtaken it.
    const BUFFERS_WRITES: bool = false;

    /// The attempt whose row decides what happened when a COMMIT's reply is lost. Without one the
    /// command then fails with `OutcomeUnknown`. Every commit must write the row: a new leader without it has lost the commit.
    fn op(&self) -> Option<OpId> {
        None
    }

    /// Whether it stores something for a client. Where room runs short that is refused, so that there
    /// is some left for what removes.
    fn stores(&self) -> bool {
        false
    }

    /// The object keys that it locks. Clients' commands for one key wait in the process, not each on a connection.
    fn locked_keys(&self) -> Vec<&[u8]> {
        Vec::new()
    }

    /// With a key, it may share its transaction and its statements with concurrent commands: see [`crate::sql::set`].
    fn set_key(&self) -> Option<SetKey> {
        None
    }

    /// Sends the statements. May be called again after a rollback. An error must be returned, never
    /// swallowed: the transaction may be gone.
    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Self::Outcome>;
}

/// Commands of one kind take their locks in the same round trips, so a set of them keeps the order of locks.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum SetKind {
    Objects,
    Lifecycle,
}

/// The object key that a command locks. A set has each at most once, so a collision only separates two commands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct SetKey {
    pub(crate) kind: SetKind,
    hash: u64,
}

impl SetKey {
    fn new(kind: SetKind, bucket: impl Hash, key: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        (bucket, key).hash(&mut hasher);
        let hash = hasher.finish();
        Self { kind, hash }
    }
}

/// A value as the JSON that its column holds.
pub(crate) fn json<T: Serialize>(value: &T) -> Result<String> {
    serde_json::to_string(value).map_err(|error| MetadataError::Corrupt(error.to_string()))
}
