//! The first step of a command on a key: locks the bucket and the key, and reads their current
//! state.
//!
//! A key's *head* is its row in the table `heads`. A command locks the key by inserting or updating
//! that row, which also counts the key's changes (its *sequence*).
//!
//! The locks and the reads are added to one batch, which PostgreSQL receives in one message. Each
//! read is a separate statement after its lock. It therefore sees the changes of any transaction
//! that the lock had to wait for.

use crate::buckets;
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, VersionId};
use crate::objects::authorized_target::AuthorizedTarget;
use crate::objects::heads::first_sequence;
use crate::objects::locks::{Lock, transaction_id};
use crate::objects::versions::write::{
    ExistingVersion, Head, WriteTarget, existing_columns, locked_head, locked_heads, read_head,
};
use crate::regions::copying::table::Policies;
use crate::sql::{Dialect, FetchedRows, Reads, RowsHandle, Statement, Tx, values};

/// Returns the statements that PUT and DELETE begin with on PostgreSQL, so that
/// [`crate::sql::prepared`] can prepare them in advance. Their arguments are placeholders.
pub(crate) fn frequent_statements() -> Vec<Statement<'static>> {
    let lock_request = |scope| LockKey::new("", b"", scope);
    vec![
        Lock::bucket("").share(),
        buckets::commands::by_name(""),
        lock_request(LockScope::All).head(Dialect::Postgres, 0, 0),
        lock_request(LockScope::KnownOrVersioned).head(Dialect::Postgres, 0, 0),
        lock_request(LockScope::All).existing(),
        Policies::of_bucket_and_class("", ""),
    ]
}

/// Decides whether a key that has no head yet is locked. Locking such a key creates its head. A
/// command that would do nothing to an unknown key avoids that, and leaves the key unlocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockScope {
    /// Always lock the key.
    All = 0,
    /// Lock the key only if it has a head. Every key with a version has one.
    Known = 1,
    /// Lock the key if it has a head, or if the bucket's versioning is enabled or suspended. There,
    /// a DELETE creates a delete marker even for an unknown key.
    KnownOrVersioned = 2,
}

/// A request to lock a bucket and a key, and to read one version.
pub(crate) struct LockKey<'o> {
    bucket: &'o str,
    key: &'o [u8],
    scope: LockScope,
    version: Option<&'o VersionId>,
}

/// The state that was read under the locks.
pub(crate) struct LockedState {
    pub(crate) bucket: Bucket,
    /// The key's head, if the key was locked.
    pub(crate) head: Option<Head>,
    /// The requested version, if it exists.
    pub(crate) existing: Option<ExistingVersion>,
}

/// A handle to a bucket's row in a batch of reads. The row is read under the bucket's shared lock.
///
/// The second field, called `pin` in this file, holds the ids of the bucket and the version for
/// which the request was authorized. The read fails if the names now refer to others.
pub(crate) struct BucketRead(RowsHandle, AuthorizedTarget);

impl BucketRead {
    /// Adds the bucket's lock, then `locks`, then the read of its row.
    pub(crate) fn add<'o>(
        pin: AuthorizedTarget,
        reads: &mut Reads<'o>,
        bucket: &'o str,
        locks: impl IntoIterator<Item = Statement<'o>>,
    ) -> Self {
        reads.push(Lock::bucket(bucket).share());
        reads.extend(locks);
        Self(reads.add(buckets::commands::by_name(bucket)), pin)
    }

    pub(crate) fn read(self, rows: &mut FetchedRows) -> Result<Bucket> {
        let bucket = buckets::commands::read_for_write(
            &rows.row(self.0).ok_or(MetadataError::NoSuchBucket)?,
        )?;
        self.1.check_bucket(bucket.id, bucket.owner)?;
        Ok(bucket)
    }
}

/// Handles to two results in a batch of reads: the key's head, and the version that is read under
/// the key's lock.
pub(crate) struct KeyRead {
    head: RowsHandle,
    existing: RowsHandle,
    pin: AuthorizedTarget,
}

impl KeyRead {
    /// Returns the head and the version. Both are `None` if the key was not locked (see [`LockScope`]).
    pub(crate) fn read(
        self,
        rows: &mut FetchedRows,
    ) -> Result<(Option<Head>, Option<ExistingVersion>)> {
        let head = rows.row(self.head);
        // If the key was not locked, another transaction may have created it between the two
        // statements. Ignore that version: this command counts as having run first.
        let existing = rows.row(self.existing).filter(|_| head.is_some());
        Ok((
            head.map(|row| read_head(&row, self.pin)).transpose()?,
            existing.as_ref().map(ExistingVersion::read).transpose()?,
        ))
    }
}

impl LockedState {
    pub(crate) fn read(rows: &mut FetchedRows, bucket: BucketRead, key: KeyRead) -> Result<Self> {
        let pin = bucket.1;
        let bucket = bucket.read(rows)?;
        let (head, existing) = key.read(rows)?;
        pin.check_version(existing.as_ref().map(|it| it.uid))?;
        Ok(Self {
            bucket,
            head,
            existing,
        })
    }

    /// Returns the locked key for writing.
    pub(crate) fn target<'w>(&'w self, key: &'w [u8]) -> Result<WriteTarget<'w>> {
        let missing_head = || MetadataError::Corrupt("a key without a head".to_owned());
        Ok(WriteTarget {
            bucket: &self.bucket,
            key,
            head: self.head.ok_or_else(missing_head)?,
        })
    }
}

impl<'o> LockKey<'o> {
    /// Creates a request that locks `key` and reads its current version.
    pub(crate) const fn new(bucket: &'o str, key: &'o [u8], scope: LockScope) -> Self {
        Self {
            bucket,
            key,
            scope,
            version: None,
        }
    }

    /// Selects a specific version instead of the current one.
    pub(crate) const fn of_version(mut self, version: Option<&'o VersionId>) -> Self {
        self.version = version;
        self
    }

    /// Adds the key's lock and the read of its version to a batch. The caller must have added a
    /// [`BucketRead`] first, because the bucket is locked before the key.
    pub(crate) fn add_to(&self, tx: &Tx<'_>, reads: &mut Reads<'o>) -> KeyRead {
        KeyRead {
            head: reads.add(self.head(tx.dialect(), tx.now_ms(), tx.pin.arrived_ms())),
            existing: reads.add(self.existing()),
            pin: tx.pin,
        }
    }

    /// Runs the request as a batch of its own, for a command that needs no other reads.
    pub(crate) async fn run(self, tx: &mut Tx<'_>) -> Result<LockedState> {
        let mut reads = Reads::new();
        let bucket = BucketRead::add(tx.pin, &mut reads, self.bucket, None);
        let key = self.add_to(tx, &mut reads);
        LockedState::read(&mut tx.fetch_batch(&reads).await?, bucket, key)
    }

    /// Returns the statement that locks the key and returns its head.
    fn head(&self, dialect: Dialect, now_ms: u64, arrived_ms: u64) -> Statement<'o> {
        /// Locks the key `$2` in the bucket named `$1`, if the condition `$which` holds.
        macro_rules! of_bucket {
            ($transaction:expr, $which:literal) => {
                locked_head!(concat!(
                    "SELECT bucket_id, $2, ",
                    first_sequence!(),
                    ", $3, ",
                    $transaction,
                    ", $4 FROM buckets WHERE name = $1",
                    $which
                ))
            };
        }
        macro_rules! both {
            ($which:literal) => {
                (
                    of_bucket!("0", $which),
                    of_bucket!(transaction_id!(), $which),
                )
            };
        }
        let (sqlite, postgres) = match self.scope {
            LockScope::All => both!(""),
            LockScope::Known => both!(
                " AND EXISTS (SELECT 1 FROM heads AS known \
                 WHERE known.bucket_id = buckets.bucket_id AND known.key = $2)"
            ),
            LockScope::KnownOrVersioned => both!(
                " AND (versioning <> 'unversioned' OR EXISTS (SELECT 1 FROM heads AS known \
                 WHERE known.bucket_id = buckets.bucket_id AND known.key = $2))"
            ),
        };
        let (bucket, key) = (self.bucket, self.key);
        if dialect == Dialect::Sqlite {
            return Statement::new(sqlite, values![bucket, key, now_ms, arrived_ms]);
        }
        // PostgreSQL may run concurrent commands together in one transaction, called a *set*. It
        // then uses the statement given to `in_sets`, whose parameters are arrays. That one
        // statement handles all three `LockScope` modes (`$5`), so that all keys of the set are locked
        // in one consistent order.
        Statement::new(postgres, values![bucket, key, now_ms, arrived_ms, self.scope as u32]).in_sets(locked_heads!(
            "SELECT bucket_id FROM buckets WHERE name = ($1)[member] AND (($5)[member] = 0 \
             OR (($5)[member] = 2 AND versioning <> 'unversioned') OR (SELECT 1 FROM heads AS known \
             WHERE known.bucket_id = buckets.bucket_id AND known.key = ($2)[member]) IS NOT NULL)"
        ))
    }

    /// Reads the requested version.
    pub(crate) fn existing(&self) -> Statement<'o> {
        match self.version {
            None => Statement::new(
                concat!(
                    "SELECT ",
                    existing_columns!(),
                    " FROM versions WHERE bucket_id = (SELECT bucket_id FROM buckets \
                     WHERE name = $1) AND key = $2 ORDER BY sequence DESC LIMIT 1"
                ),
                values![self.bucket, self.key],
            ),
            Some(version) => Statement::new(
                concat!(
                    "SELECT ",
                    existing_columns!(),
                    " FROM versions WHERE bucket_id = (SELECT bucket_id FROM buckets \
                     WHERE name = $1) AND key = $2 AND version_id = $3"
                ),
                values![self.bucket, self.key, &version.0],
            ),
        }
    }
}
