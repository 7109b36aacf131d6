//! Queries for the epoch and the drives' marks. Both the database and the drives record these
//! numbers, to detect a rollback of either.
//!
//! A *mark* is the epoch, which rises with each restore, plus a counter for each drive. The *claim*
//! says whether the drives belong to this database.

use holdfast_metadata_macros::query;
use holdfast_types::mark::{Epoch, Mark};
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{BlobId, DriveId};

use crate::cluster::marks::{Claim, EPOCH_ROW, MarkRecord, MarkRecords};
use crate::error::{MetadataError, Result};
use crate::handle::MAX_ROWS;
use crate::recovery::journal::FIRST_EPOCH;
use crate::recovery::restore_points::Hold;
use crate::recovery::restore_points::rows::{PROMOTED, is_empty};
use crate::sql::{Row, Tx, values};

/// The columns of [`read_epoch`], from the epoch's row.
macro_rules! epoch_columns {
    () => {
        concat!(
            "value, (SELECT value FROM meta WHERE name = 'cluster_epoch'), \
         (SELECT value FROM meta WHERE name = 'reconcile_pending'), \
         COALESCE((SELECT value FROM meta WHERE name = 'asynchronous_standby' AND value = 'promoted'), \
         (SELECT value FROM meta WHERE name = 'holds_writes')), CAST(CASE WHEN ",
            is_empty!(),
            " THEN 1 + (SELECT COUNT(*) FROM meta WHERE name = 'used_node') ELSE 0 END AS BIGINT)"
        )
    };
}

/// Returns the epoch and the claim, without the drives. `None` until the first process has given
/// the epoch an id.
pub(crate) async fn epoch(tx: &mut Tx<'_>) -> Result<Option<MarkRecords>> {
    let sql = concat!("SELECT ", epoch_columns!(), " FROM meta WHERE name = $1");
    let row = tx.fetch_one(sql, values![EPOCH_ROW]).await?;
    row.as_ref().map(read_epoch).transpose()
}

fn read_epoch(row: &Row) -> Result<MarkRecords> {
    let corrupt = || MetadataError::Corrupt("can't read the epoch in table meta".to_owned());
    let number = |column| -> Result<Option<u64>> {
        let text = row.optional_text(column)?;
        let parsed = text.map(|text| text.parse().map_err(|_| corrupt()));
        parsed.transpose()
    };
    let (id, claim) = Claim::parse_row(&row.text(0)?).ok_or_else(corrupt)?;
    let hold_until_reconciled = match number(2)?.and(row.optional_text(3)?).as_deref() {
        Some(PROMOTED) => Some(Hold::Promoted),
        Some("true") => Some(Hold::Outdated),
        _ => None,
    };
    Ok(MarkRecords {
        hold: match row.number(4)? {
            0 => hold_until_reconciled,
            1 => Some(Hold::NoDrives),
            _ => Some(Hold::Empty),
        },
        epoch: Epoch {
            number: number(1)?.unwrap_or(FIRST_EPOCH),
            id,
        },
        claim,
        reconcile_pending_since_ms: number(2)?,
        drives: std::collections::BTreeMap::new(),
    })
}

/// Returns the epoch, the claim and the drives' mark records. One statement reads them, so they are
/// consistent.
pub(crate) async fn records(tx: &mut Tx<'_>) -> Result<Option<MarkRecords>> {
    let sql = concat!(
        "SELECT drive_id, issued, acknowledged, issued_ms, CASE WHEN behind_ms = 0 THEN 0 \
         WHEN (SELECT duty FROM drives WHERE drives.drive_id = marks.drive_id) = 'removed' THEN 0 \
         ELSE behind_ms END, NULL, NULL, NULL, NULL, NULL FROM drive_marks AS marks \
         UNION ALL SELECT NULL, NULL, NULL, NULL, NULL, ",
        epoch_columns!(),
        " FROM meta WHERE name = $1"
    );
    let (mut epoch, mut drives) = (None, Vec::new());
    for row in tx.fetch(sql, values![EPOCH_ROW]).await? {
        let Some(drive) = row.optional_uuid(0)? else {
            epoch = Some(read_epoch(&row.without(5))?);
            continue;
        };
        let record = MarkRecord {
            issued: row.number(1)?,
            acknowledged: row.number(2)?,
            issued_ms: row.number(3)?,
            behind_since_ms: Some(row.number(4)?).filter(|ms| *ms > 0),
        };
        drives.push((DriveId::from_bytes(drive.into_bytes()), record));
    }
    let drives = drives.into_iter().collect();
    Ok(epoch.map(|epoch| MarkRecords { drives, ..epoch }))
}

/// Returns the highest counter that was issued to a drive.
pub(crate) async fn issued(tx: &mut Tx<'_>, drive: DriveId) -> Result<u64> {
    tx.number_or_zero(
        "SELECT issued FROM drive_marks WHERE drive_id = $1",
        values![drive.as_bytes().as_slice()],
    )
    .await
}

/// Whether this database may authorize deletions on a drive that has `mark`. The database must hold
/// the claim on the drives, and must not have been rolled back to before that mark.
pub(crate) async fn is_current(tx: &mut Tx<'_>, drive: DriveId, mark: Mark) -> Result<bool> {
    if mutant::active(Mutant::DeleteBeforeMarkCheck) {
        return Ok(true);
    }
    let Some(database) = epoch(tx).await? else {
        return Ok(false);
    };
    Ok(database.claim == Claim::Held
        && database.epoch.may_use(mark.epoch)
        && (database.epoch.id != mark.epoch.id || mark.counter <= issued(tx, drive).await?))
}

/// Returns the lowest id of the `count` blobs in this region that precede `end`, or `None` if there
/// are none. A scan from the newest blob to the oldest continues at that id.
#[query]
pub async fn first_blob_before(
    tx: &mut Tx<'_>,
    end: BlobId,
    count: usize,
) -> Result<Option<BlobId>> {
    let region = &tx.region.clone();
    let count = count.min(MAX_ROWS);
    let rows = tx
        .fetch(
            "SELECT blob_id FROM placements WHERE blob_id < $1 AND region = $2 \
             ORDER BY blob_id DESC LIMIT $3",
            values![&end, region.as_str(), count],
        )
        .await?;
    rows.last().map(|row| row.blob(0)).transpose()
}
