//! The steps of every write to a key: lock the key, read its existing versions, insert the new
//! version, and free the old version's bytes.
//!
//! The key's row in `heads`, its *head*, is the lock. It also assigns the *sequence* (the number
//! that orders the key's changes) and Last-Modified, so neither depends on ids or on a clock that
//! may go back.
//!
//! On PostgreSQL, concurrent commands may share one transaction. A statement's *set form* does its
//! work for all of them at once (see [`crate::sql::set`]).

use uuid::Uuid;

use crate::error::{MetadataError, Result};
use crate::model::{
    Attributes, Bucket, BucketId, ChangeEvent, LockState, Logged, Origin, Version, VersionId,
    VersionLock, Versioning,
};
use crate::objects::authorized_target::AuthorizedTarget;
use crate::objects::heads::first_sequence;
use crate::objects::locks::transaction_id;
use crate::objects::lookup::row_check::{self, Columns};
use crate::objects::object_lock;
use crate::objects::versions::dating::LifecycleSchedule;
use crate::objects::versions::drop_bytes::Disposal;
use crate::objects::versions::{AffectedVersions, KeyChange, Kind};
use crate::sql::{Counts, Row, Statement, Tx, Writes, values};

/// The values that a write gets when it locks a key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Head {
    pub(crate) sequence: u64,
    pub(crate) last_modified_ms: u64,
    /// The transaction id under which the change is logged. See the schema.
    pub(crate) transaction_id: u64,
    /// The time of the change. For an imported or replicated version, this differs from
    /// `last_modified_ms`.
    pub(super) changed_ms: u64,
    /// Whether this write stalled, and a later request has changed the key meanwhile. See
    /// [`crate::objects::write_order`].
    pub(super) is_overtaken: bool,
}

/// The fields of an existing version that a write needs.
#[derive(Debug, Clone)]
pub(crate) struct ExistingVersion {
    pub(crate) uid: Uuid,
    pub(crate) version_id: VersionId,
    pub(crate) is_current: bool,
    pub(crate) is_marker: bool,
    pub(crate) size: u64,
    pub(crate) etag: String,
    pub(crate) last_modified_ms: u64,
    pub(crate) lock: VersionLock,
}

/// The version that a write creates.
pub(crate) struct NewVersion<'v> {
    pub(crate) uid: Uuid,
    pub(crate) version_id: VersionId,
    pub(crate) is_marker: bool,
    pub(crate) size: u64,
    pub(crate) etag: &'v str,
    /// The number of its bytes that were counted as upload parts until now.
    pub(crate) former_part_bytes: u64,
    pub(crate) parts: Option<u32>,
    pub(crate) attributes: &'v Attributes,
    pub(crate) lock: LockState,
    /// Whether a copy to another region is pending. If so, the replaced version is kept until that
    /// copy has arrived.
    pub(crate) has_pending_copies: bool,
    pub(crate) logged: Logged<'v>,
}

/// Locks the keys that `$source` selects, by creating each head or raising its sequence.
///
/// The head also records when the key's latest request arrived. A recorded arrival time that is
/// over a minute in the future came from a wrong clock, and is discarded.
macro_rules! locked_head {
    ($source:expr) => {
        concat!(
            "INSERT INTO heads (bucket_id, key, last_sequence, last_modified_ms, last_transaction, last_arrived_ms) ",
            $source,
            " ON CONFLICT (bucket_id, key) DO UPDATE SET \
             last_sequence = heads.last_sequence + 1, \
             last_modified_ms = CASE WHEN heads.last_modified_ms > excluded.last_modified_ms \
             THEN heads.last_modified_ms ELSE excluded.last_modified_ms END, \
             last_transaction = CASE WHEN heads.last_transaction > excluded.last_transaction \
             THEN heads.last_transaction ELSE excluded.last_transaction END, \
             last_arrived_ms = CASE WHEN heads.last_arrived_ms BETWEEN excluded.last_arrived_ms \
             AND excluded.last_modified_ms + 60000 THEN heads.last_arrived_ms ELSE excluded.last_arrived_ms END \
             RETURNING last_sequence, last_modified_ms, last_transaction, last_arrived_ms"
        )
    };
}

/// The set form of `locked_head!`. It locks the keys in sorted order. `member` is a command's index
/// in the array parameters. `$bucket` selects that command's `bucket_id`, or no row if its key is
/// not to be locked.
macro_rules! locked_heads {
    ($bucket:literal) => {
        concat!(
            "WITH wanted AS MATERIALIZED (SELECT member, bucket_id, ($2)[member] AS key \
             FROM generate_subscripts($1, 1) AS member, LATERAL (",
            $bucket,
            " OFFSET 0) AS bucket), locked AS (",
            locked_head!(concat!(
                "SELECT bucket_id, key, ",
                first_sequence!(),
                ", ($3)[member], ",
                transaction_id!(),
                ", ($4)[member] FROM wanted ORDER BY bucket_id, key"
            )),
            ", bucket_id, key) SELECT CAST(member AS BIGINT), last_sequence, last_modified_ms, last_transaction, \
             last_arrived_ms FROM locked JOIN wanted USING (bucket_id, key)"
        )
    };
}

pub(crate) use {locked_head, locked_heads};

/// Locks the key until the transaction ends, and allocates its next sequence.
pub(crate) async fn lock_key(tx: &mut Tx<'_>, bucket: BucketId, key: &[u8]) -> Result<Head> {
    let now_ms = tx.now_ms();
    let sql = tx.dialect().pick(
        locked_head!(concat!(
            "VALUES ($1, $2, ",
            first_sequence!(),
            ", $3, 0, $4)"
        )),
        locked_head!(concat!(
            "VALUES ($1, $2, ",
            first_sequence!(),
            ", $3, ",
            transaction_id!(),
            ", $4)"
        )),
    );
    let lock = Statement::new(sql, values![bucket.0, key, now_ms, 0_u64])
        .in_sets(locked_heads!("SELECT ($1)[member] AS bucket_id"));
    let row = tx.fetch_statement(&lock).await?.pop();
    let missing_head = || MetadataError::Corrupt("a key without a head".to_owned());
    read_head(&row.ok_or_else(missing_head)?, tx.pin)
}

/// Parses a row from [`locked_head!`].
pub(crate) fn read_head(row: &Row, pin: AuthorizedTarget) -> Result<Head> {
    Ok(Head {
        sequence: row.number(0)?,
        last_modified_ms: row.number(1)?,
        transaction_id: row.number(2)?,
        changed_ms: row.number(1)?,
        is_overtaken: pin.is_overtaken(row.optional_number(3)?),
    })
}

/// Selects when a key was last written or deleted, and locks its head. Returns no row if the key
/// has no head.
pub(crate) fn last_change<'k>(bucket: &'k str, key: &'k [u8]) -> Statement<'k> {
    Statement::new(
        "SELECT last_modified_ms FROM heads WHERE key = $2 \
         AND bucket_id = (SELECT bucket_id FROM buckets WHERE name = $1) FOR UPDATE",
        values![bucket, key],
    )
}

/// The columns of a version, in the order of [`ExistingVersion::read`].
macro_rules! existing_columns {
    () => {
        "uid, version_id, is_current, is_marker, size, etag, last_modified_ms, lock_mode, \
         retain_until_ms, legal_hold"
    };
}
pub(crate) use existing_columns;

/// Returns the key's version with this id.
pub(crate) async fn exact(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    key: &[u8],
    version_id: &VersionId,
) -> Result<Option<ExistingVersion>> {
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
    row.as_ref().map(ExistingVersion::read).transpose()
}

/// Returns the version id for a new version.
pub(crate) fn new_version_id(versioning: Versioning, uid: &Uuid) -> VersionId {
    match versioning {
        Versioning::Enabled => VersionId(uid.simple().to_string()),
        Versioning::Unversioned | Versioning::Suspended => VersionId::null(),
    }
}

/// A key that is being written to.
#[derive(Clone, Copy)]
pub(crate) struct WriteTarget<'w> {
    pub(crate) bucket: &'w Bucket,
    pub(crate) key: &'w [u8],
    pub(crate) head: Head,
}

/// Makes `new` the key's current version. Unless versioning is enabled, the null version is removed
/// and its bytes are freed.
///
/// The command's other writes, `other_writes`, are sent in the same batch and come first. They must
/// insert the new version's slices, so that a copy onto itself never loses its last reference.
/// Returns the row counts of those writes, which the caller must check.
pub(crate) async fn replace(
    tx: &mut Tx<'_>,
    target: WriteTarget<'_>,
    current: Option<&ExistingVersion>,
    new: &NewVersion<'_>,
    other_writes: Writes<'_>,
) -> Result<Counts> {
    let WriteTarget { bucket, key, .. } = target;
    let mut null = current
        .filter(|current| current.version_id.is_null())
        .cloned();
    if null.is_none() && bucket.versioning == Versioning::Suspended {
        // The null version, if any, is noncurrent.
        null = exact(tx, bucket.id, key, &VersionId::null()).await?;
    }
    let lifecycle = LifecycleSchedule::of(tx, bucket).await?;
    let affected = AffectedVersions {
        current,
        null: null.as_ref(),
    };
    let kind = Kind::Write(new, affected, &lifecycle);
    let change = KeyChange::new(tx, target, kind, Disposal::Now)?;
    change.run(tx, other_writes).await
}

impl<'v> NewVersion<'v> {
    pub(crate) fn marker(bucket: &Bucket, attributes: &'v Attributes, logged: Logged<'v>) -> Self {
        let uid = Uuid::now_v7();
        Self {
            uid,
            version_id: new_version_id(bucket.versioning, &uid),
            is_marker: true,
            size: 0,
            etag: "",
            former_part_bytes: 0,
            parts: None,
            attributes,
            lock: LockState::default(),
            has_pending_copies: false,
            logged,
        }
    }

    /// Creates an unlocked version with the content and attributes of `source`.
    pub(crate) fn copy(
        bucket: &Bucket,
        uid: Uuid,
        source: &'v Version,
        origin: &'v Origin,
    ) -> Self {
        Self {
            uid,
            version_id: new_version_id(bucket.versioning, &uid),
            is_marker: false,
            size: source.size,
            etag: &source.etag,
            former_part_bytes: 0,
            parts: source.parts,
            attributes: &source.attributes,
            lock: LockState::default(),
            has_pending_copies: false,
            logged: origin.logs(ChangeEvent::Copy),
        }
    }

    /// Serializes the attributes with the row's checksum.
    pub(super) fn checksummed_attributes(&self, target: &WriteTarget<'_>) -> Result<String> {
        let row = Columns {
            uid: &self.uid,
            bucket: target.bucket.id,
            key: target.key,
            sequence: target.head.sequence,
            version_id: &self.version_id,
            is_marker: self.is_marker,
            size: self.size,
            etag: self.etag,
            last_modified_ms: target.head.last_modified_ms,
            parts: self.parts,
        };
        row_check::checksummed_json(&row, self.attributes)
    }
}

impl ExistingVersion {
    /// Reads a version from its [`existing_columns!`].
    pub(crate) fn read(row: &Row) -> Result<Self> {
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

    /// Its uid, unless it is a delete marker.
    pub(super) fn object_uid(&self) -> Option<&Uuid> {
        (!self.is_marker).then_some(&self.uid)
    }
}
