//! The way of every write to a key: lock the key, look at what is there, put the new version in its
//! place, let the old one's bytes go.
//!
//! The key's head row is the lock, and it hands out sequence and Last-Modified, so neither depends
//! on a clock that may go back or on ids.

use uuid::Uuid;

use crate::commands::lifecycle::Dating;
use crate::commands::locks::transaction_id;
use crate::commands::object_lock;
use crate::commands::quota;
use crate::error::MetadataError;
use crate::model::{
    Attributes, Bucket, BucketId, Bypass, LockState, Logged, Origin, VersionId, VersionLock,
    Versioning,
};
use crate::queries::row_check::{self, Columns};
use crate::sql::{Counts, Row, Statement, Tx, Writes, values};
use crate::tables::heads::first_sequence;
use crate::versions::change::{Before, KeyChange};
use crate::versions::drop_bytes::Disposal;

/// What a key's lock gives to the write that holds it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Head {
    pub(crate) sequence: u64,
    pub(crate) last_modified_ms: u64,
    /// Under which transaction the change log has the change: see the schema.
    pub(crate) transaction_id: u64,
    /// The time of the change. A foreign version has another Last-Modified.
    changed_ms: u64,
}

/// A version that is there, as far as a write must know it.
#[derive(Debug, Clone)]
pub(crate) struct Existing {
    pub(crate) uid: Uuid,
    pub(crate) version_id: VersionId,
    pub(crate) is_current: bool,
    pub(crate) is_marker: bool,
    pub(crate) size: u64,
    pub(crate) etag: String,
    pub(crate) last_modified_ms: u64,
    pub(crate) lock: VersionLock,
}

/// The version that a write makes.
pub(crate) struct NewVersion<'v> {
    pub(crate) uid: Uuid,
    pub(crate) version_id: VersionId,
    pub(crate) is_marker: bool,
    pub(crate) size: u64,
    pub(crate) etag: &'v str,
    /// How many of its bytes were counted as those of parts until now.
    pub(crate) of_parts: u64,
    pub(crate) parts: Option<u32>,
    pub(crate) attributes: &'v Attributes,
    pub(crate) lock: LockState,
    /// Whether a region is still to get its bytes: what it replaces stays as a fallback.
    pub(crate) is_owed: bool,
    pub(crate) logged: Logged<'v>,
}

/// Takes a key's lock for rows that `$source` gives: makes its head, or raises its sequence.
macro_rules! locked_head {
    ($source:expr) => {
        concat!(
            "INSERT INTO heads (bucket_id, key, last_sequence, last_modified_ms, last_transaction) ",
            $source,
            " ON CONFLICT (bucket_id, key) DO UPDATE SET \
             last_sequence = heads.last_sequence + 1, \
             last_modified_ms = CASE WHEN heads.last_modified_ms > excluded.last_modified_ms \
             THEN heads.last_modified_ms ELSE excluded.last_modified_ms END, \
             last_transaction = CASE WHEN heads.last_transaction > excluded.last_transaction \
             THEN heads.last_transaction ELSE excluded.last_transaction END \
             RETURNING last_sequence, last_modified_ms, last_transaction"
        )
    };
}

pub(crate) use locked_head;

/// Takes the key's lock until the transaction ends, and the next sequence.
pub(crate) async fn lock_key(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    key: &[u8],
) -> Result<Head, MetadataError> {
    let now_ms = tx.now_ms();
    let sql = tx.dialect().pick(
        locked_head!(concat!("VALUES ($1, $2, ", first_sequence!(), ", $3, 0)")),
        locked_head!(concat!(
            "VALUES ($1, $2, ",
            first_sequence!(),
            ", $3, ",
            transaction_id!(),
            ")"
        )),
    );
    let row = tx.fetch_one(sql, values![bucket.0, key, now_ms]).await?;
    let headless = || MetadataError::Corrupt("a key without a head".to_owned());
    read_head(&row.ok_or_else(headless)?)
}

/// What [`locked_head!`] gives.
pub(crate) fn read_head(row: &Row) -> Result<Head, MetadataError> {
    Ok(Head {
        sequence: row.number(0)?,
        last_modified_ms: row.number(1)?,
        transaction_id: row.number(2)?,
        changed_ms: row.number(1)?,
    })
}

/// When a key was last written or deleted, if it has a head. Takes its lock where there is one.
pub(crate) fn last_change<'k>(bucket: &'k str, key: &'k [u8]) -> Statement<'k> {
    Statement::new(
        "SELECT last_modified_ms FROM heads WHERE key = $2 \
         AND bucket_id = (SELECT bucket_id FROM buckets WHERE name = $1) FOR UPDATE",
        values![bucket, key],
    )
}

/// The columns of a version as [`Existing::read`] takes them.
macro_rules! existing_columns {
    () => {
        "uid, version_id, is_current, is_marker, size, etag, last_modified_ms, lock_mode, \
         retain_until_ms, legal_hold"
    };
}
pub(crate) use existing_columns;

/// The key's version with this id.
pub(crate) async fn exact(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    key: &[u8],
    version_id: &VersionId,
) -> Result<Option<Existing>, MetadataError> {
    let row = tx
        .fetch_one(
            concat!(
                "SELECT ",
                existing_columns!(),
                " FROM versions WHERE bucket_id = $1 AND key = $2 AND version_id = $3"
            ),
            values![bucket.0, key, &version_id.0],
        )
        .await?;
    row.as_ref().map(Existing::read).transpose()
}

/// The id of a version that is written now.
pub(crate) fn new_version_id(versioning: Versioning, uid: &Uuid) -> VersionId {
    match versioning {
        Versioning::Enabled => VersionId(uid.simple().to_string()),
        Versioning::Unversioned | Versioning::Suspended => VersionId::null(),
    }
}

/// A key that is being written to.
#[derive(Clone, Copy)]
pub(crate) struct Writing<'w> {
    pub(crate) bucket: &'w Bucket,
    pub(crate) key: &'w [u8],
    pub(crate) head: Head,
}

/// Makes `new` the key's current version. Where the bucket keeps no versions, the null version
/// makes room and its bytes are let go.
///
/// What else the command writes, `with`, is sent with it and done first: the new version's slices must
/// be there by then, so that a copy onto itself never loses its last reference. How many rows each of
/// those writes has changed is the caller's to look at.
pub(crate) async fn replace(
    tx: &mut Tx<'_>,
    writing: Writing<'_>,
    current: Option<&Existing>,
    new: &NewVersion<'_>,
    with: Writes<'_>,
) -> Result<Counts, MetadataError> {
    let Writing { bucket, key, .. } = writing;
    let mut null = current
        .filter(|current| current.version_id.is_null())
        .cloned();
    if null.is_none() && bucket.versioning == Versioning::Suspended {
        // The null version, if any, is an old one.
        null = exact(tx, bucket.id, key, &VersionId::null()).await?;
    }
    let dating = Dating::of(tx, bucket).await?;
    let before = Before {
        current,
        null: null.as_ref(),
    };
    let change = KeyChange::replacing(tx, writing, before, new, &dating, Disposal::Now)?;
    quota::check(tx, bucket, change.growth).await?;
    change.run(tx, with).await
}

impl NewVersion<'_> {
    /// Its attributes as its row has them.
    pub(crate) fn sealed_attributes(&self, writing: &Writing<'_>) -> Result<String, MetadataError> {
        let row = Columns {
            uid: &self.uid,
            bucket: writing.bucket.id,
            key: writing.key,
            sequence: writing.head.sequence,
            version_id: &self.version_id,
            is_marker: self.is_marker,
            size: self.size,
            etag: self.etag,
            last_modified_ms: writing.head.last_modified_ms,
            parts: self.parts,
        };
        row_check::sealed(&row, self.attributes)
    }
}

/// How a version is removed.
pub(crate) struct Removal<'r> {
    /// What may be bypassed of its lock.
    pub(crate) bypass: Bypass,
    /// What the change log says of it.
    pub(crate) logged: Logged<'r>,
}

/// Removes one version for good, if its lock lets it go; the next newest becomes the current one.
/// `with` is as for [`replace`].
pub(crate) async fn remove(
    tx: &mut Tx<'_>,
    writing: Writing<'_>,
    removed: &Existing,
    how: Removal<'_>,
    with: Writes<'_>,
) -> Result<Counts, MetadataError> {
    let Writing { bucket, key, .. } = writing;
    let change = KeyChange::removing(tx, writing, removed, how, Disposal::Now)?;
    let changed = change.run(tx, with).await?;
    let dating = Dating::of(tx, bucket).await?;
    dating.one_less(tx, bucket.id, key, removed).await?;
    Ok(changed)
}

/// The version that a row of the change log is about.
pub(crate) struct Changed<'v> {
    pub(crate) version_id: &'v VersionId,
    pub(crate) size: u64,
    pub(crate) etag: &'v str,
    /// Of the version that was removed or replaced: a `RemovedLock` as JSON.
    pub(crate) removed_lock: Option<String>,
    /// Only of a transition.
    pub(crate) storage_class: Option<&'v str>,
}

impl Existing {
    /// A version from its [`existing_columns!`].
    pub(crate) fn read(row: &Row) -> Result<Self, MetadataError> {
        Ok(Self {
            uid: row.uuid(0)?,
            version_id: VersionId(row.text(1)?),
            is_current: row.truth(2)?,
            is_marker: row.truth(3)?,
            size: row.number(4)?,
            etag: row.text(5)?,
            last_modified_ms: row.number(6)?,
            lock: object_lock::read(row, 7),
        })
    }

    /// This version in the change log.
    pub(crate) fn changed(&self) -> Changed<'_> {
        Changed {
            version_id: &self.version_id,
            size: self.size,
            etag: &self.etag,
            removed_lock: None,
            storage_class: None,
        }
    }
}

impl Changed<'_> {
    /// The change log's row of what this transaction does to the version.
    pub(crate) fn write<'w>(&'w self, writing: &Writing<'w>, logged: Logged<'w>) -> Statement<'w> {
        let Writing { bucket, key, head } = *writing;
        let asked = |field: fn(&Origin) -> &Option<String>| {
            logged.origin.and_then(|origin| field(origin).as_deref())
        };
        // The bucket is locked: what it wants to be told of can't be replaced before this commits.
        Statement::new(
            "INSERT INTO changes (transaction_id, bucket_id, key, sequence, kind, event, \
             version_id, size, etag, principal, source_address, request_id, at_ms, removed_lock, \
             storage_class, notification) \
             VALUES ($13, $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $14, $15, \
             COALESCE((SELECT notification FROM buckets WHERE bucket_id = $1), 0))",
            values![
                bucket.id.0,
                key,
                head.sequence,
                logged.event.kind().text(),
                logged.event.text(),
                &self.version_id.0,
                self.size,
                self.etag,
                asked(|origin| &origin.principal),
                asked(|origin| &origin.source_address),
                asked(|origin| &origin.request_id),
                head.changed_ms,
                head.transaction_id,
                self.removed_lock.as_deref(),
                self.storage_class
            ],
        )
    }
}
