//! Locks on resources that requests for different keys share: a bucket, an upload, a master key.
//!
//! These are advisory locks, which are numbers in the server's memory, and not row locks. When two
//! transactions lock one row, PostgreSQL records them in a multixact, and multixact space is
//! limited. At 2,000 writes a second it would run out within two days, and the database would
//! refuse writes.
//!
//! - **A transaction that depends on a resource takes a shared lock, and one that changes it takes
//!   an exclusive lock.** Both last until the transaction ends. A waiting exclusive request is not
//!   overtaken, so it succeeds under any write load. Later requests queue behind it, so it times
//!   out after three seconds, lets them proceed, and retries. Otherwise a process that stalls in a
//!   transaction would block all others for 30 s. A process that stalls while it holds an exclusive
//!   lock loses the lock after five seconds.
//! - **A lock is a separate statement that precedes the reads it protects.** A statement sees the
//!   data that was committed when it began, not the commits that it waited for.
//!   [`Tx::run_sequentially`] sends the lock and the reads in one message.
//! - **These locks come before all row locks**, in this order: lease, bucket, policy, upload,
//!   choice of the wrapping master key, master key, blobs.
//! - **A transaction takes few of them.** The server keeps all locks in one table, which is sized
//!   for 64 per transaction.
//!
//! A transaction gets its id when it takes the first of these locks, before it reads anything. A
//! caller that waits for all transactions running at some moment (`Metadata::running`) therefore
//! also waits for a transaction that has only read so far.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::BlobId;
use uuid::Uuid;

use crate::error::Result;
use crate::model::BucketId;
use crate::sql::{Reads, Row, Statement, Tx, values};

/// The transaction's id as a number.
macro_rules! transaction_id {
    () => {
        "CAST(CAST(pg_current_xact_id() AS TEXT) AS BIGINT)"
    };
}
pub(crate) use transaction_id;

/// The advisory lock number for a name. It comes from a digest, so that a client cannot choose a
/// name that collides with another lock.
macro_rules! number {
    ($name:literal) => {
        concat!(
            "CAST(CAST('x' || encode(substr(sha256(convert_to(",
            $name,
            ", 'UTF8')), 1, 8), 'hex') AS BIT(64)) AS BIGINT)"
        )
    };
}

/// Takes the shared lock with this name.
macro_rules! share {
    ($name:literal) => {
        concat!(
            "SELECT pg_advisory_xact_lock_shared(",
            number!($name),
            "), ",
            transaction_id!()
        )
    };
}

/// Takes the exclusive lock with this name, or times out after three seconds (see the module
/// comment). The same timeout applies to the transaction's later locks. The holder loses the lock
/// if it is idle for five seconds.
macro_rules! exclusive {
    ($name:literal) => {
        concat!(
            "SELECT set_config('lock_timeout', '3s', true), \
             set_config('idle_in_transaction_session_timeout', '5s', true), pg_advisory_xact_lock(",
            number!($name),
            "), ",
            transaction_id!()
        )
    };
}

/// The last hexadecimal digit of an id.
macro_rules! last_digit {
    ($id:literal) => {
        concat!("substr(encode(", $id, ", 'hex'), 32)")
    };
}

/// An advisory lock, identified by its kind and name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lock<'n> {
    kind: &'static str,
    name: &'n str,
}

impl<'n> Lock<'n> {
    /// The lock that protects the ownership of a worker's lease.
    pub(crate) const fn lease(name: &'n str) -> Self {
        Self {
            kind: "lease ",
            name,
        }
    }

    /// The lock that protects a bucket's existence and all columns of its row.
    pub(crate) const fn bucket(name: &'n str) -> Self {
        Self {
            kind: "bucket ",
            name,
        }
    }

    /// The lock that protects a policy's existence.
    pub(crate) const fn policy(name: &'n str) -> Self {
        Self {
            kind: "policy ",
            name,
        }
    }

    /// The lock that protects the choice of the cluster's wrapping master key.
    pub(crate) const fn wrapping_key() -> Self {
        Self {
            kind: "wrapping key",
            name: "",
        }
    }

    /// The lock that keeps a master key from being retired.
    pub(crate) const fn master_key(name: &'n str) -> Self {
        Self {
            kind: "master key ",
            name,
        }
    }

    /// Returns the statement that takes the lock in shared mode.
    pub(crate) fn share(self) -> Statement<'n> {
        Statement::lock(share!("$1 || $2"), values![self.kind, self.name])
    }

    /// Returns the statement that takes the lock exclusively.
    pub(crate) fn exclusive(self) -> Statement<'n> {
        Statement::lock(exclusive!("$1 || $2"), values![self.kind, self.name])
    }
}

/// Takes a bucket's shared lock, given the bucket's id. A bucket's name never changes.
pub(crate) fn share_bucket_by_id(id: BucketId) -> Statement<'static> {
    Statement::lock(
        concat!(
            share!("'bucket ' || name"),
            " FROM buckets WHERE bucket_id = $1"
        ),
        values![id.0],
    )
}

/// Takes the same lock exclusively.
pub(crate) fn exclusive_bucket_by_id(id: BucketId) -> Statement<'static> {
    Statement::lock(
        concat!(
            exclusive!("'bucket ' || name"),
            " FROM buckets WHERE bucket_id = $1"
        ),
        values![id.0],
    )
}

/// Reads which transactions hold the lock of any bucket in `ids`, a comma-separated list of bucket
/// ids. PostgreSQL only.
pub(crate) fn holders_of_buckets(ids: &str) -> Statement<'_> {
    Statement::new(
        concat!(
            "SELECT virtualtransaction FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1 AND granted \
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
             AND (CAST(classid AS BIGINT) << 32 | CAST(objid AS BIGINT)) = ANY(ARRAY(SELECT ",
            number!("'bucket ' || name"),
            " FROM buckets WHERE bucket_id = ANY(CAST(string_to_array($1, ',') AS BIGINT[]))))"
        ),
        values![ids],
    )
}

/// Takes an upload's shared lock, which prevents the upload from being completed or aborted
/// meanwhile.
pub(crate) fn share_upload(id: &Uuid) -> Statement<'_> {
    Statement::lock(share!("'upload ' || encode($1, 'hex')"), values![id])
}

/// Takes an upload's lock exclusively.
pub(crate) fn exclusive_upload(id: &Uuid) -> Statement<'_> {
    Statement::lock(exclusive!("'upload ' || encode($1, 'hex')"), values![id])
}

/// Takes the shared locks of all blobs that the version or part `owner` refers to, so that the
/// sweeper (the worker that deletes unreferenced blobs) can't delete them meanwhile. An object may
/// have ten thousand blobs, so all blobs whose ids end in the same hexadecimal digit share one
/// lock.
///
/// The sweeper may hold or request one of these locks because of an unrelated blob, and it may
/// stall. So the statement only tries each lock. If a lock is busy, the statement locks the rows of
/// the owner's blobs with that digit instead. That protects them too, because the sweeper also
/// locks the row of each blob that it deletes. Row locks are only the fallback, because they create
/// multixacts.
pub(crate) fn share_blobs_of(owner: &Uuid) -> Statement<'_> {
    Statement::lock(
        concat!(
            "WITH busy AS MATERIALIZED (SELECT digit FROM (SELECT DISTINCT ",
            last_digit!("blob_id"),
            " AS digit FROM slices WHERE owner = $1) AS digits \
             WHERE NOT pg_try_advisory_xact_lock_shared(",
            number!("'blobs ' || digit"),
            ")) SELECT blob_id, ",
            transaction_id!(),
            " FROM blobs WHERE blob_id IN (SELECT slices.blob_id FROM busy, slices \
             WHERE slices.owner = $1 AND busy.digit = ",
            last_digit!("slices.blob_id"),
            ") ORDER BY blob_id FOR KEY SHARE OF blobs"
        ),
        values![owner],
    )
}

/// Takes a blob's lock exclusively. This also covers the other blobs that map to the same lock.
pub(crate) fn exclusive_blob(blob: &BlobId) -> Statement<'_> {
    Statement::lock(
        exclusive!("'blobs ' || substr(encode($1, 'hex'), 32)"),
        values![blob],
    )
}

/// Takes the locks of many blobs exclusively: at most sixteen locks, always in the same order.
pub(crate) fn exclusive_blobs(blobs: &BTreeSet<BlobId>) -> Vec<Statement<'_>> {
    let by_digit = BTreeMap::from_iter(blobs.iter().map(|blob| (blob.as_bytes()[15] & 15, blob)));
    by_digit.into_values().map(exclusive_blob).collect()
}

/// Takes `lock`, then runs `read` and returns its row.
pub(crate) async fn lock_and_fetch(
    tx: &mut Tx<'_>,
    lock: Statement<'_>,
    read: Statement<'_>,
) -> Result<Option<Row>> {
    let mut reads = Reads::new();
    reads.push(lock);
    let read = reads.add(read);
    Ok(tx.fetch_batch(&reads).await?.row(read))
}
