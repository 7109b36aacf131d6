//! The position of an imported version among the versions of its key.
//!
//! A key's versions are ordered by *sequence* number. An import brings them newest first, and they
//! must sort below every local write. They therefore get descending sequences from a reserved low
//! range.

use holdfast_metadata_macros::{command, query};
use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use super::{caches, overrides};
use crate::buckets;
use crate::error::{MetadataError, Result};
use crate::model::{
    BucketLock, LockState, RetentionMode, Version, VersionId, VersionSelector, Versioning,
};
use crate::objects::foreign::ImportPosition;
use crate::objects::foreign::insert::Slot;
use crate::objects::lookup::versions;
use crate::objects::versions::write::{self, ExistingVersion, WriteTarget};
use crate::objects::versions::{KeyChange, Kind};
use crate::sql::{Tx, values};

/// The end of the reserved range. Imported versions have sequences below this, and all other
/// versions of their bucket have higher ones.
pub(crate) const RESERVED_SEQUENCES: u64 = 1 << 36;
/// Number of sequences left free below a key's newest imported version, for its older versions,
/// which arrive later.
const SEQUENCE_GAP: u64 = 1 << 24;

/// Chooses the sequence of an imported version, and whether it becomes current. Removes an outdated
/// copy of the same version. Fails with `SourceChanged` if the key is no longer as the worker saw
/// it.
pub(crate) async fn find_slot(
    tx: &mut Tx<'_>,
    target: WriteTarget<'_>,
    id: &VersionId,
    import_position: &ImportPosition,
    current: Option<&ExistingVersion>,
) -> Result<Slot> {
    let WriteTarget { bucket, key, .. } = target;
    let is_overridden = overrides::exists(tx, bucket.id, key, &id.0).await?
        && !mutant::active(Mutant::ImportDeleted);
    if !(bucket.mode.is_importing() || bucket.mode.is_cache()) || is_overridden {
        return Err(MetadataError::SourceChanged);
    }
    if bucket.versioning == Versioning::Unversioned && !id.is_null() {
        return Err(MetadataError::conflict(
            "the source has versioning by now: enable it here too",
        ));
    }
    if current.is_none() && import_position.beneath.is_none() {
        return Ok(Slot::Current {
            sequence: SEQUENCE_GAP,
            replaced: None,
        });
    }
    let existing = write::exact(tx, bucket.id, key, id).await?;
    let newest = versions::next_older(tx, bucket.id, key, RESERVED_SEQUENCES, u64::MAX).await?;
    if existing.as_ref().map(|it| it.uid) != import_position.replaces
        || import_position.beneath.is_none() && newest.map(|it| it.uid) != import_position.newest
    {
        return Err(MetadataError::SourceChanged);
    }
    if let Some(outdated) = existing {
        remove(tx, target, outdated).await?;
    }
    let upper_sequence = match &import_position.beneath {
        Some(id) => {
            match versions::version(tx, bucket.id, key, &VersionSelector::Exact(id.clone())).await {
                Ok(newer) if newer.is_imported() => newer.sequence,
                Ok(_) | Err(MetadataError::NoSuchVersion) => {
                    return Err(MetadataError::SourceChanged);
                }
                Err(error) => return Err(error),
            }
        }
        None => RESERVED_SEQUENCES,
    };
    let older = versions::next_older(tx, bucket.id, key, upper_sequence, u64::MAX).await?;
    let lower_sequence = older.as_ref().map_or(0, |it| it.sequence);
    let sequence = if import_position.beneath.is_some() {
        upper_sequence - 1
    } else {
        lower_sequence + SEQUENCE_GAP
    };
    if !(lower_sequence + 1..upper_sequence).contains(&sequence) {
        return Err(MetadataError::conflict(
            "the source has a new version between two that are already imported",
        ));
    }
    Ok(
        match (
            versions::next_newer(tx, bucket.id, key, sequence).await?,
            older,
        ) {
            (Some(newer), _) => Slot::Noncurrent {
                sequence,
                since_ms: newer.last_modified_ms,
            },
            (None, Some(older)) => Slot::Current {
                sequence,
                replaced: write::exact(tx, bucket.id, key, &older.version_id).await?,
            },
            (None, None) => Slot::Current {
                sequence,
                replaced: None,
            },
        },
    )
}

/// Turns a COMPLIANCE retention into GOVERNANCE until the import finishes, so that the objects of a
/// failed import can still be deleted. This is not done if the source is the folders of a stopped
/// MinIO. Such an import stays unfinished for as long as the operator keeps MinIO's files, so the
/// objects would lack their protection for too long.
pub(crate) async fn defer_compliance(
    tx: &mut Tx<'_>,
    target: &WriteTarget<'_>,
    uid: &Uuid,
    mut lock: LockState,
) -> Result<LockState> {
    if !lock.is_empty() && target.bucket.object_lock == BucketLock::Off {
        return Err(MetadataError::NoObjectLock);
    }
    if let Some(retention) = lock
        .retention
        .as_mut()
        .filter(|it| it.mode == RetentionMode::Compliance)
        && !is_from_volume(tx, target).await?
    {
        retention.mode = RetentionMode::Governance;
        let sql =
            "INSERT INTO import_locks (bucket_id, key, uid, until_ms) VALUES ($1, $2, $3, $4)";
        tx.execute(
            sql,
            values![target.bucket.id.0, target.key, uid, retention.until_ms],
        )
        .await?;
    }
    Ok(lock)
}

async fn is_from_volume(tx: &mut Tx<'_>, target: &WriteTarget<'_>) -> Result<bool> {
    let imports = super::jobs::imports(tx, Some(target.bucket.id)).await?;
    Ok(imports.iter().any(|it| it.job.source.volume.is_some()))
}

/// Whether an imported version's retention becomes COMPLIANCE when the import finishes.
#[query]
pub async fn has_deferred_lock(tx: &mut Tx<'_>, version: &Version) -> Result<bool> {
    let sql = "SELECT 1 FROM import_locks WHERE bucket_id = $1 AND key = $2 AND uid = $3";
    tx.exists(sql, values![version.bucket.0, &version.key, &version.uid])
        .await
}

/// Removes an outdated copy, ignoring its object lock. That lock came from the source, because a
/// lock that a client sets locally creates an override.
pub(super) async fn remove(
    tx: &mut Tx<'_>,
    target: WriteTarget<'_>,
    mut outdated: ExistingVersion,
) -> Result<()> {
    outdated.lock = Default::default();
    if target.bucket.mode.is_cache() {
        caches::record_eviction(tx, target.bucket, &outdated.uid).await?;
    }
    KeyChange::apply(tx, target, Kind::Retract(&outdated)).await
}

/// Removes an imported version that the source has deleted, unless a client has changed it here.
#[command(keeps_settings)]
pub async fn retract_imported(tx: &mut Tx<'_>, version: &Version) -> Result<()> {
    let Version {
        bucket,
        key,
        version_id,
        uid,
        ..
    } = version;
    let bucket = buckets::commands::lock_by_id(tx, *bucket)
        .await?
        .filter(|it| it.mode.is_importing());
    let bucket = bucket.ok_or(MetadataError::SourceChanged)?;
    let head = write::lock_key(tx, bucket.id, key).await?;
    match write::exact(tx, bucket.id, key, version_id).await? {
        Some(found)
            if found.uid == *uid
                && !overrides::exists(tx, bucket.id, key, &version_id.0).await? =>
        {
            remove(
                tx,
                WriteTarget {
                    bucket: &bucket,
                    key,
                    head,
                },
                found,
            )
            .await
        }
        _ => Err(MetadataError::SourceChanged),
    }
}
