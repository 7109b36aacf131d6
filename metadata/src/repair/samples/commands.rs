//! Read-back samples: blobs that are chosen at publish time to be read again later as a check.

use holdfast_metadata_macros::command;
use holdfast_types::BlobId;

use crate::error::Result;
use crate::placement::blobs;
use crate::repair::samples::{Sample, SampleRule};
use crate::sql::{Statement, Tx, values};

/// Returns the time of the first read-back of a blob published now, or `None` if the blob is not
/// sampled.
pub(crate) fn first_due_ms(tx: &Tx<'_>, blob: &BlobId) -> Option<u64> {
    let rule = tx.sample_rule();
    let is_chosen = rule.share.has(blob);
    is_chosen.then(|| due_ms(&rule, 0, tx.now_ms())).flatten()
}

/// Schedules a blob's first read-back.
pub(crate) fn first(blob: &BlobId, due_ms: u64, written_ms: u64) -> Statement<'_> {
    insertion(blob, due_ms, 0, written_ms)
}

fn due_ms(rule: &SampleRule, stage: u32, written_ms: u64) -> Option<u64> {
    let after = rule.after(stage)?;
    Some(written_ms.saturating_add(after.as_millis() as u64))
}

fn insertion(blob: &BlobId, due_ms: u64, stage: u32, written_ms: u64) -> Statement<'_> {
    Statement::new(
        "INSERT INTO samples (due_ms, blob_id, stage, written_ms) VALUES ($1, $2, $3, $4) \
         ON CONFLICT (due_ms, blob_id) DO NOTHING",
        values![due_ms, blob, stage, written_ms],
    )
}

/// Records that a sample was checked, and schedules the next check of the same blob. There is none
/// after the blob's last stage, or if it is no longer live.
#[command]
pub async fn settle_sample(tx: &mut Tx<'_>, sample: Sample) -> Result<()> {
    let settled = tx
        .execute(
            "DELETE FROM samples WHERE due_ms = $1 AND blob_id = $2 AND stage = $3",
            values![sample.due_ms, &sample.blob, sample.stage],
        )
        .await?;
    // If two workers checked the sample concurrently, only the first schedules the next check.
    if settled == 0 {
        return Ok(());
    }
    if blobs::state(tx, &sample.blob).await?.as_deref() != Some("live") {
        return Ok(());
    }
    let (stage, written_ms) = (sample.stage + 1, sample.written_ms);
    if let Some(due_ms) = due_ms(&tx.sample_rule(), stage, written_ms) {
        let next = insertion(&sample.blob, due_ms, stage, written_ms);
        tx.execute_all(&[next]).await?;
    }
    Ok(())
}
