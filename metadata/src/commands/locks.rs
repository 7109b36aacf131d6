//! Locks on what requests for different keys share: their bucket, an upload, a master key.
//!
//! None of them is on a row. A row that two transactions lock at once gets a list of them, a multixact,
//! and PostgreSQL has room for so many: at 2,000 writes a second it is used up within two days, and
//! the database refuses writes. These locks are numbers in the server's memory.
//!
//! - **Whoever relies on a thing shares its lock, whoever changes it takes the lock alone**, until the
//!   transaction ends. One who waits to have it alone is not overtaken, so a change comes however many
//!   write. Who comes after it waits too: so it gives up after three seconds, lets those go on, and asks
//!   again. Otherwise a process that stands still in a transaction would stop all others for 30 s. One
//!   that stands still while it has a lock alone loses it after five.
//! - **A lock is a statement of its own, before those that read what it protects.** A statement sees
//!   what was committed when it began, not what it has waited for. [`Tx::fetch_in_turn`] sends both in
//!   one message.
//! - **They come before all locks of rows**, in the order lease, bucket, policy, upload, which master key
//!   wraps, master key, blobs.
//! - **A transaction has few**: all locks of a server have their place in one table, which is made for
//!   64 a transaction.
//!
//! A transaction has its id from when it has the first of these locks: whoever waits until all of a
//! moment have ended (`Metadata::running`) waits for it, whatever it has read by then.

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

/// The number of the lock of this name: that of a digest, so that nobody can choose a name whose lock is
/// somebody else's.
macro_rules! number {
    ($name:literal) => {
        concat!(
            "CAST(CAST('x' || encode(substr(sha256(convert_to(",
            $name,
            ", 'UTF8')), 1, 8), 'hex') AS BIT(64)) AS BIGINT)"
        )
    };
}

/// Shares the lock of this name.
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

/// Takes the lock of this name alone, or gives up after three seconds: see the module. Whoever has it waits
/// no longer for any other lock, and loses it when nothing is heard of it for five seconds.
macro_rules! alone {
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

/// The last digit of an id.
macro_rules! last_digit {
    ($id:literal) => {
        concat!("substr(encode(", $id, ", 'hex'), 32)")
    };
}

/// A lock by its name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lock<'n> {
    kind: &'static str,
    name: &'n str,
}

impl<'n> Lock<'n> {
    /// Of a worker's lease: whose it is.
    pub(crate) const fn lease(name: &'n str) -> Self {
        Self {
            kind: "lease ",
            name,
        }
    }

    /// Of a bucket: that it is there, and all columns of its row.
    pub(crate) const fn bucket(name: &'n str) -> Self {
        Self {
            kind: "bucket ",
            name,
        }
    }

    /// Of a policy: that it is there.
    pub(crate) const fn policy(name: &'n str) -> Self {
        Self {
            kind: "policy ",
            name,
        }
    }

    /// Of the decision which master key wraps in a cluster.
    pub(crate) const fn wrapping_key() -> Self {
        Self {
            kind: "wrapping key",
            name: "",
        }
    }

    /// Of a master key: that it is not retired.
    pub(crate) const fn master_key(name: &'n str) -> Self {
        Self {
            kind: "master key ",
            name,
        }
    }

    /// Shares it.
    pub(crate) fn share(self) -> Statement<'n> {
        Statement::lock(share!("$1 || $2"), values![self.kind, self.name])
    }

    /// Takes it alone.
    pub(crate) fn alone(self) -> Statement<'n> {
        Statement::lock(alone!("$1 || $2"), values![self.kind, self.name])
    }
}

/// Shares the lock of a bucket that is known by its number. (Its name never changes.)
pub(crate) fn share_bucket_of(id: BucketId) -> Statement<'static> {
    Statement::lock(
        concat!(
            share!("'bucket ' || name"),
            " FROM buckets WHERE bucket_id = $1"
        ),
        values![id.0],
    )
}

/// Takes the same lock exclusively.
pub(crate) fn bucket_of_alone(id: BucketId) -> Statement<'static> {
    Statement::lock(
        concat!(
            alone!("'bucket ' || name"),
            " FROM buckets WHERE bucket_id = $1"
        ),
        values![id.0],
    )
}

/// Reads which transactions hold the lock of one of the buckets `ids`, which are separated by commas. PostgreSQL only.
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

/// Shares the lock of an upload: that it is open.
pub(crate) fn share_upload(id: &Uuid) -> Statement<'_> {
    Statement::lock(share!("'upload ' || encode($1, 'hex')"), values![id])
}

/// Takes the lock of an upload alone.
pub(crate) fn upload_alone(id: &Uuid) -> Statement<'_> {
    Statement::lock(alone!("'upload ' || encode($1, 'hex')"), values![id])
}

/// Shares the locks of all blobs that `owner` refers to: that they are live. An object may have ten
/// thousand blobs, so all whose ids have the same last digit have one lock.
///
/// Nobody waits here for a sweeper that has or wants such a lock for another blob, however long it stands
/// still: in its place the rows of the blobs are locked, which the sweeper of each locks too. That is the
/// exception, or else these rows would get lists of who locks them.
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

/// Takes the lock of a blob, and of those that share it, alone.
pub(crate) fn blob_alone(blob: &BlobId) -> Statement<'_> {
    Statement::lock(
        alone!("'blobs ' || substr(encode($1, 'hex'), 32)"),
        values![blob],
    )
}

/// The same for many blobs: sixteen locks at most, always in the same order.
pub(crate) fn blobs_alone(blobs: &BTreeSet<BlobId>) -> Vec<Statement<'_>> {
    let by_digit = BTreeMap::from_iter(blobs.iter().map(|blob| (blob.as_bytes()[15] & 15, blob)));
    by_digit.into_values().map(blob_alone).collect()
}

/// The row that `read` gives when the lock is held.
pub(crate) async fn fetch_under(
    tx: &mut Tx<'_>,
    lock: Statement<'_>,
    read: Statement<'_>,
) -> Result<Option<Row>> {
    let mut reads = Reads::new();
    reads.push(lock);
    let read = reads.add(read);
    Ok(tx.fetch_batch(&reads).await?.row(read))
}
