//! Creates and deletes the records of metadata backups. A record keeps the data that its backup
//! refers to from being deleted.

use holdfast_metadata_macros::command;
use uuid::Uuid;

use crate::cleanup::horizon;
use crate::error::{MetadataError, Result};
use crate::identity::access::backup_objects;
use crate::recovery::backup::Backup;
use crate::recovery::restore_points::rows::BACKUP_ROW_ID;
use crate::sql::{Tx, values};

/// Maximum number of backup records. Only unexpired backups need a record, which keeps their data
/// from being deleted.
const MAX_BACKUPS: usize = 1000;

/// Records the start of a backup. From then on, no data that it may refer to is deleted. At
/// `MAX_BACKUPS` records, deletes the one that expired first, or fails if none has expired.
pub(crate) async fn begin_backup(
    tx: &mut Tx<'_>,
    id: Uuid,
    place: String,
    keep_ms: u64,
) -> Result<Backup> {
    let taken_ms = tx.now_ms();
    let backup = Backup {
        id,
        taken_ms,
        expires_ms: taken_ms.saturating_add(keep_ms),
        place: place.clone(),
        bytes: 0,
    };
    let trusted_ms = tx.trusted_ms();
    let known = horizon::backups(tx).await?;
    if known.len() >= MAX_BACKUPS {
        let oldest = known
            .iter()
            .filter(|known| known.expires_ms <= trusted_ms)
            .min_by_key(|known| known.expires_ms);
        match oldest {
            Some(oldest) => delete_record(tx, &oldest.id).await?,
            None => return Err(MetadataError::Exists("maximum number of backups")),
        };
    }
    tx.execute(
        "INSERT INTO backups (backup_id, taken_ms, expires_ms, place, bytes) \
         VALUES ($1, $2, $3, $4, 0) ON CONFLICT (backup_id) DO NOTHING",
        values![&id, backup.taken_ms, backup.expires_ms, place.as_str()],
    )
    .await?;
    Ok(backup)
}

/// Records that a backup is complete.
///
/// # Errors
/// `NotFound`.
#[command]
pub async fn finish_backup(tx: &mut Tx<'_>, id: Uuid, bytes: u64) -> Result<()> {
    let found = tx
        .execute(
            "UPDATE backups SET bytes = $2 WHERE backup_id = $1",
            values![&id, bytes],
        )
        .await?;
    match found {
        0 => Err(MetadataError::NotFound("backup")),
        _ => Ok(()),
    }
}

/// Removes a backup's record, so that the data it pinned may be deleted.
///
/// # Errors
/// `NotFound`.
#[command]
pub async fn forget_backup(tx: &mut Tx<'_>, id: Uuid) -> Result<()> {
    if id == BACKUP_ROW_ID {
        return Err(MetadataError::NotFound("backup"));
    }
    match delete_record(tx, &id).await? {
        0 => Err(MetadataError::NotFound("backup")),
        _ => Ok(()),
    }
}

async fn delete_record(tx: &mut Tx<'_>, id: &Uuid) -> Result<u64> {
    backup_objects::remember_backup_key(tx, id).await?;
    tx.execute("DELETE FROM backups WHERE backup_id = $1", values![id])
        .await
}
