//! Object lock decisions, made under the key's lock: whether a version may be removed, which lock a
//! new version gets, and how retention and legal hold change.
//!
//! Only one function removes a version's row. It requires an [`Unlocked`], which only [`release`]
//! creates. Every code path that removes a version therefore passes this check.

use holdfast_macros::boxed;
use holdfast_metadata_macros::command;
use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use crate::buckets;
use crate::command::{PutLegalHold, PutRetention};
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::{
    Bucket, BucketLock, Bypass, ChangeEvent, DefaultRetention, LockState, Retention, RetentionMode,
    VersionLock, VersionSelector, Versioning,
};
use crate::objects::lock_key::{LockKey, LockScope, LockedState};
use crate::objects::versions::write::{ExistingVersion, Head};
use crate::objects::versions::{KeyChange, Kind, LockEdit};
use crate::sql::{Row, Tx, values};

/// Proof that a version may be removed: its object lock was checked under its key's lock.
pub(crate) struct Unlocked(Uuid);

impl Unlocked {
    /// The version's `uid`.
    pub(crate) const fn uid(&self) -> &Uuid {
        &self.0
    }
}

/// Permits the removal of a version unless an object lock protects it. The caller holds the key's
/// lock.
pub(crate) fn release(
    tx: &Tx<'_>,
    bucket: &Bucket,
    existing: &ExistingVersion,
    bypass: Bypass,
) -> Result<Unlocked> {
    if bucket.object_lock == BucketLock::Unreadable
        || existing.lock.is_locked(tx.trusted_ms(), bypass)
    {
        return Err(MetadataError::Locked);
    }
    Ok(Unlocked(existing.uid))
}

/// Like `release`, for a null version that is being replaced.
pub(crate) fn release_replaced(
    tx: &Tx<'_>,
    bucket: &Bucket,
    replaced: &ExistingVersion,
) -> Result<Unlocked> {
    if mutant::active(Mutant::SkipObjectLock) {
        return Ok(Unlocked(replaced.uid));
    }
    release(tx, bucket, replaced, Bypass::No)
}

/// Returns the object lock of a new version: the requested lock, with the bucket's default
/// retention as the fallback.
pub(crate) fn of_new(bucket: &Bucket, head: Head, requested: &LockState) -> Result<LockState> {
    match bucket.object_lock {
        BucketLock::Off if requested.is_empty() => Ok(LockState::default()),
        BucketLock::Off => Err(MetadataError::NoObjectLock),
        BucketLock::On(default) => Ok(LockState {
            // The default retention starts at the new version's Last-Modified. For one key, that
            // date never decreases, even if the clock goes back.
            retention: requested
                .retention
                .or_else(|| default.map(|default| default.from(head.last_modified_ms))),
            legal_hold: requested.legal_hold,
        }),
        BucketLock::Unreadable => Err(unreadable(bucket)),
    }
}

fn unreadable(bucket: &Bucket) -> MetadataError {
    MetadataError::Corrupt(format!("the object lock of bucket `{}`", bucket.name))
}

/// Reads the object lock from three columns, starting at `first`. An unreadable value counts as
/// locked.
pub(crate) fn read(row: &Row, first: usize) -> VersionLock {
    try_read(row, first).unwrap_or(VersionLock::Unreadable)
}

fn try_read(row: &Row, first: usize) -> Result<VersionLock> {
    let mode = row.optional_text(first)?;
    let until_ms: Option<u64> = row.optional_small(first + 1)?;
    let hold: Option<u64> = row.optional_small(first + 2)?;
    let retention = match (mode.as_deref().map(RetentionMode::parse), until_ms) {
        (None, None) => None,
        (Some(Some(mode)), Some(until_ms)) => Some(Retention { mode, until_ms }),
        _ => return Ok(VersionLock::Unreadable),
    };
    let legal_hold = match hold {
        None => None,
        Some(0) => Some(false),
        Some(1) => Some(true),
        Some(_) => return Ok(VersionLock::Unreadable),
    };
    Ok(VersionLock::Known(LockState {
        retention,
        legal_hold,
    }))
}

/// Enables object lock on a bucket permanently, and sets the default retention of new versions.
///
/// # Errors
/// `NoSuchBucket`, `VersioningNotEnabled`.
#[command]
pub async fn set_object_lock(
    tx: &mut Tx<'_>,
    bucket: &str,
    default: Option<DefaultRetention>,
) -> Result<()> {
    let bucket = buckets::commands::lock_exclusive(tx, bucket).await?;
    match bucket.object_lock {
        BucketLock::Unreadable => return Err(unreadable(&bucket)),
        BucketLock::Off if bucket.versioning != Versioning::Enabled => {
            return Err(MetadataError::VersioningNotEnabled);
        }
        BucketLock::Off | BucketLock::On(_) => {}
    }
    let stored = crate::engine::apply::json(&BucketLock::stored(default))?;
    tx.execute(
        "UPDATE buckets SET object_lock = $2 WHERE bucket_id = $1",
        values![bucket.id.0, &stored],
    )
    .await?;
    Ok(())
}

#[boxed]
impl Apply for PutRetention {
    type Outcome = ();

    fn locked_keys(&self) -> Vec<&[u8]> {
        vec![&self.key]
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let found = LockableVersion::new(tx, &self.bucket, &self.key, &self.version).await?;
        let existing = &found.existing;
        let new = self.retention.as_ref();
        if !existing
            .lock
            .allows_retention_change(new, tx.trusted_ms(), self.bypass)
        {
            return Err(MetadataError::Locked);
        }
        let update = LockEdit::Retention(new.copied());
        let logged = self.origin.logs(ChangeEvent::PutRetention);
        let target = found.locked.target(&self.key)?;
        KeyChange::apply(tx, target, Kind::Lock(existing, update, logged)).await
    }
}

#[boxed]
impl Apply for PutLegalHold {
    type Outcome = ();

    fn locked_keys(&self) -> Vec<&[u8]> {
        vec![&self.key]
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let found = LockableVersion::new(tx, &self.bucket, &self.key, &self.version).await?;
        let existing = &found.existing;
        if existing.lock == VersionLock::Unreadable {
            return Err(MetadataError::Locked);
        }
        let update = LockEdit::LegalHold(self.on);
        let logged = self.origin.logs(ChangeEvent::PutLegalHold);
        let target = found.locked.target(&self.key)?;
        KeyChange::apply(tx, target, Kind::Lock(existing, update, logged)).await
    }
}

/// The version that a request selects, read under its key's lock, in a bucket with object lock
/// enabled.
struct LockableVersion {
    locked: LockedState,
    existing: ExistingVersion,
}

impl LockableVersion {
    async fn new(
        tx: &mut Tx<'_>,
        bucket: &str,
        key: &[u8],
        version: &VersionSelector,
    ) -> Result<Self> {
        let not_found = || version.not_found();
        let lock_request = LockKey::new(bucket, key, LockScope::Known).of_version(version.exact());
        let locked = lock_request.run(tx).await?;
        match locked.bucket.object_lock {
            BucketLock::On(_) => {}
            BucketLock::Off => return Err(MetadataError::NoObjectLock),
            BucketLock::Unreadable => return Err(unreadable(&locked.bucket)),
        }
        // A delete marker has no object lock.
        let existing = locked.existing.clone();
        let existing = existing
            .filter(|existing| !existing.is_marker)
            .ok_or_else(not_found)?;
        Ok(Self { locked, existing })
    }
}
