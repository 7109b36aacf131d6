//! Records the number, last known state and class of each drive.

use holdfast_metadata_macros::command;
use holdfast_types::{Drive, DriveClass, DriveId};

use crate::error::{MetadataError, Result};
use crate::sql::{Tx, values};

/// Records the state of drives. The class (the operator's name for a kind of drive, such as `ssd`)
/// is set only for new drives, because the caller's view of the others may be out of date.
pub(crate) async fn upsert_drives(tx: &mut Tx<'_>, drives: Vec<Drive>) -> Result<()> {
    let mut drives: Vec<&Drive> = drives.iter().collect();
    drives.sort_by_key(|drive| drive.id);
    for drive in drives {
        let detail = crate::engine::apply::json(&Drive {
            class: DriveClass::DEFAULT,
            ..drive.clone()
        })?;
        tx.execute(
            "INSERT INTO drives (drive_id, detail, class) VALUES ($1, $2, NULLIF($3, 'default')) \
             ON CONFLICT (drive_id) DO UPDATE SET detail = excluded.detail, \
             class = CASE WHEN drives.detail IS NULL THEN excluded.class ELSE drives.class END",
            values![
                drive.id.as_bytes().as_slice(),
                &detail,
                drive.class.as_str()
            ],
        )
        .await?;
    }
    Ok(())
}

/// Changes a drive's class. It moves no fragment.
///
/// # Errors
/// `NotFound`.
#[command]
pub async fn set_drive_class(tx: &mut Tx<'_>, drive: DriveId, class: DriveClass) -> Result<()> {
    let changed = tx
        .execute(
            "UPDATE drives SET class = NULLIF($2, 'default') WHERE drive_id = $1",
            values![drive.as_bytes().as_slice(), class.as_str()],
        )
        .await?;
    match changed {
        0 => Err(MetadataError::NotFound("drive")),
        _ => Ok(()),
    }
}

/// Assigns numbers to drives that a placement refers to before they have been registered.
pub(crate) async fn number_drives(tx: &mut Tx<'_>, mut ids: Vec<DriveId>) -> Result<()> {
    ids.sort_unstable();
    for id in ids {
        tx.execute(
            "INSERT INTO drives (drive_id) VALUES ($1) ON CONFLICT (drive_id) DO NOTHING",
            values![id.as_bytes().as_slice()],
        )
        .await?;
    }
    Ok(())
}
