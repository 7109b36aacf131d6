//! Changes to the epoch and to the drives' mark records. The database and the drives both record
//! these numbers, to detect that either was rolled back.
//!
//! A *mark* is the epoch, which rises with each restore, plus a counter for each drive. The
//! database *issues* a counter, and it is *acknowledged* once the drive has stored it. The *claim*
//! says whether the drives belong to this database. After a restore or rollback, the database is in
//! the *reconcile* state: nothing is deleted until an operator has compared it with the drives.
//!
//! The caller decides from earlier reads, and the database may have changed or been rolled back
//! since. Each command therefore checks the caller's assumptions in its own transaction, and does
//! nothing if they no longer hold. All commands are idempotent.

use std::collections::HashSet;

use holdfast_metadata_macros::command;
use holdfast_types::DriveId;
use holdfast_types::mark::{Epoch, Mark};
use uuid::Uuid;

use super::queries;
use crate::cleanup::horizon;
use crate::cluster::marks::{Claim, EPOCH_ROW, MarkRequest};
use crate::error::Result;
use crate::sql::{Column, ListSql, Reads, Statement, Tx, list, values};

/// Gives the epoch an id if it has none.
#[command]
pub async fn ensure_epoch_id(tx: &mut Tx<'_>) -> Result<()> {
    let row = Claim::Held.row(Uuid::new_v4());
    tx.execute(
        "INSERT INTO meta (name, value) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING",
        values![EPOCH_ROW, &row],
    )
    .await?;
    Ok(())
}

/// Issues the next counters of some drives. Also records which drives are *behind*: they have a
/// lower counter than they acknowledged, so they were rolled back. Returns whether each request was
/// granted. A counter may be written to its drive only if it was granted.
#[command]
pub async fn issue_marks(
    tx: &mut Tx<'_>,
    epoch: Epoch,
    requests: Vec<MarkRequest>,
) -> Result<Vec<bool>> {
    let mut granted = HashSet::new();
    for (sql, is_first) in [(&ISSUE_FIRST, true), (&ISSUE_NEXT, false)] {
        let rows: Vec<_> = (requests.iter())
            .filter(|it| (it.record.issued == 0) == is_first)
            .map(|it| request_row(it, tx.now_ms()))
            .collect();
        if !rows.is_empty() {
            let rows = list(rows)?;
            granted.extend(change_if_held(tx, epoch, sql, &rows).await?);
        }
    }
    Ok(requests
        .iter()
        .map(|it| granted.contains(&it.drive))
        .collect())
}

/// Whether this database still has the expected epoch, and the drives still belong to it. Every
/// statement for [`change_if_held`] includes this condition.
macro_rules! is_held {
    () => {
        "EXISTS (SELECT 1 FROM meta WHERE name = $2 AND meta.value = $3)"
    };
}

const REQUEST: &[Column] = &[
    Column::Bytes("id"),
    Column::Number("old_issued"),
    Column::Number("old_acknowledged"),
    Column::Number("new_issued"),
    Column::Number("new_acknowledged"),
    Column::Number("now_ms"),
    Column::Number("is_behind"),
];

fn request_row(request: &MarkRequest, now_ms: u64) -> (String, u64, u64, u64, u64, u64, u8) {
    (
        hex::encode(request.drive.as_bytes()),
        request.record.issued,
        request.record.acknowledged,
        request.next_counter().min(MAX_COUNTER),
        // Lower the acknowledged counter to the drive's value. Otherwise a rolled-back drive that
        // can't store the new counter would be reported as rolled back again in every round.
        request.record.acknowledged.min(request.counter),
        now_ms,
        request.is_behind().into(),
    )
}

static ISSUE_FIRST: ListSql = ListSql::new(
    REQUEST,
    concat!(
        "INSERT INTO drive_marks (drive_id, issued, acknowledged, issued_ms, behind_ms) \
         SELECT id, new_issued, 0, now_ms, 0 FROM listed WHERE ",
        is_held!(),
        " ON CONFLICT (drive_id) DO NOTHING RETURNING drive_id"
    ),
);

static ISSUE_NEXT: ListSql = ListSql::new(
    REQUEST,
    concat!(
        "UPDATE drive_marks SET issued = new_issued, issued_ms = now_ms, acknowledged = new_acknowledged, \
         behind_ms = CASE WHEN is_behind = 1 THEN now_ms ELSE behind_ms END FROM listed \
         WHERE drive_id = id AND issued = old_issued AND acknowledged = old_acknowledged AND ",
        is_held!(),
        " RETURNING drive_id"
    ),
);

static ACKNOWLEDGE: ListSql = ListSql::new(
    &[Column::Bytes("id"), Column::Number("counter")],
    concat!(
        "UPDATE drive_marks SET acknowledged = counter FROM listed \
         WHERE drive_id = id AND acknowledged < counter AND issued >= counter AND ",
        is_held!()
    ),
);

/// Records counters that are durable on their drives.
#[command]
pub async fn acknowledge_marks(
    tx: &mut Tx<'_>,
    epoch: Epoch,
    counters: Vec<(DriveId, u64)>,
) -> Result<()> {
    let rows = list(
        counters
            .iter()
            .map(|(drive, counter)| (hex::encode(drive.as_bytes()), MAX_COUNTER.min(*counter))),
    )?;
    change_if_held(tx, epoch, &ACKNOWLEDGE, &rows).await?;
    Ok(())
}

/// Enters the reconcile state if a drive's `mark` has this epoch and a counter that this database
/// has no record of issuing. That shows that the database was rolled back. Returns whether the
/// state was entered.
#[command]
pub async fn note_rollback(tx: &mut Tx<'_>, drive: DriveId, mark: Mark) -> Result<bool> {
    let Mark { epoch, counter } = mark;
    if !lock_epoch_if_current(tx, epoch, Claim::Held).await?
        || counter <= queries::issued(tx, drive).await?
    {
        return Ok(false);
    }
    set(tx, EPOCH_ROW, &Claim::Waiting.row(epoch.id)).await?;
    set_reconcile_pending(tx).await?;
    Ok(true)
}

/// Enters the reconcile state because acknowledged commits are missing, unless another process has
/// done so.
pub(crate) async fn note_lost_commits(tx: &mut Tx<'_>) -> Result<()> {
    let sql = "SELECT value FROM meta WHERE name = $1 FOR UPDATE";
    let row = tx.fetch_one(sql, values![EPOCH_ROW]).await?;
    let row = row.map(|it| it.text(0)).transpose()?;
    if horizon::reconcile_pending(tx).await?.is_some() {
        return Ok(());
    }
    if let Some((id, Claim::Held)) = row.as_deref().and_then(Claim::parse_row) {
        set(tx, EPOCH_ROW, &Claim::Waiting.row(id)).await?;
    }
    set_reconcile_pending(tx).await
}

/// Decides whether a restored database gets the drives. If `granted` is `Some`, the claim is
/// granted and a new epoch with that number starts. If it is `None`, the claim is refused. Returns
/// false, without a change, if the epoch or the claim has changed since the caller read them.
pub(crate) async fn decide_claim(
    tx: &mut Tx<'_>,
    epoch: Epoch,
    claim: Claim,
    granted: Option<u64>,
) -> Result<bool> {
    if !lock_epoch_if_current(tx, epoch, claim).await? {
        return Ok(false);
    }
    match granted {
        Some(number) => {
            set(tx, EPOCH_ROW, &Claim::Held.row(Uuid::new_v4())).await?;
            set(tx, "cluster_epoch", &number.to_string()).await?;
        }
        None => set(tx, EPOCH_ROW, &Claim::Refused.row(epoch.id)).await?,
    }
    Ok(true)
}

/// Lets the next process take the drives from any other database, and enters the reconcile state.
#[command]
pub async fn force_claim(tx: &mut Tx<'_>) -> Result<()> {
    set(tx, EPOCH_ROW, &Claim::Forced.row(Uuid::new_v4())).await?;
    set_reconcile_pending(tx).await
}

/// Records that the files of a rolled-back drive were compared with the metadata. Does nothing if
/// another rollback was detected after `behind_since_ms`.
#[command]
pub async fn record_drive_reconciled(
    tx: &mut Tx<'_>,
    drive: DriveId,
    behind_since_ms: u64,
) -> Result<()> {
    tx.execute(
        "UPDATE drive_marks SET behind_ms = 0 WHERE drive_id = $1 AND behind_ms = $2",
        values![drive.as_bytes().as_slice(), behind_since_ms],
    )
    .await?;
    Ok(())
}

/// Locks the epoch's row if it still has this epoch and claim. Returns whether it does.
pub(crate) async fn lock_epoch_if_current(
    tx: &mut Tx<'_>,
    epoch: Epoch,
    claim: Claim,
) -> Result<bool> {
    let row = claim.row(epoch.id);
    tx.exists(LOCK_EPOCH, values![EPOCH_ROW, &row]).await
}

pub(crate) async fn set_reconcile_pending(tx: &mut Tx<'_>) -> Result<()> {
    let now_ms = tx.now_ms().to_string();
    set(tx, "reconcile_pending", &now_ms).await
}

pub(crate) async fn set(tx: &mut Tx<'_>, name: &str, value: &str) -> Result<()> {
    tx.execute(
        "INSERT INTO meta (name, value) VALUES ($1, $2) \
         ON CONFLICT (name) DO UPDATE SET value = excluded.value",
        values![name, value],
    )
    .await?;
    Ok(())
}

/// Locks the epoch's row and runs `change` on a list of drives, in one round trip. Nothing changes
/// unless the drives still belong to this database. Returns the drives that `change` returned.
async fn change_if_held(
    tx: &mut Tx<'_>,
    epoch: Epoch,
    change: &'static ListSql,
    rows: &str,
) -> Result<Vec<DriveId>> {
    let (sql, held) = (change.text(tx.dialect()), Claim::Held.row(epoch.id));
    let mut batch = Reads::new();
    batch.push(Statement::lock(LOCK_EPOCH, values![EPOCH_ROW, &held]));
    let changed = batch.add(Statement::new(sql, values![rows, EPOCH_ROW, &held]));
    let changed = tx.fetch_batch(&batch).await?.take(changed);
    changed
        .iter()
        .map(|row| Ok(DriveId::from_bytes(row.uuid(0)?.into_bytes())))
        .collect()
}

const LOCK_EPOCH: &str = "SELECT name FROM meta WHERE name = $1 AND value = $2 FOR UPDATE";
/// The largest BIGINT. A damaged mark on one drive must not fail the statement for all drives.
const MAX_COUNTER: u64 = u64::MAX >> 1;
