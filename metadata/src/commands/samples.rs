//! Blobs that are to be read again: chosen when they are published, settled when they were.

use holdfast_types::BlobId;

use crate::error::Result;
use crate::samples::{Sample, SampleRule};
use crate::sql::{Statement, Tx, values};
use crate::tables::blobs;

/// When a blob that is published now is to be read again, if it is one of those that are.
pub(crate) fn first_due_ms(tx: &Tx<'_>, blob: &BlobId) -> Option<u64> {
    let rule = tx.sample_rule();
    let is_chosen = rule.share.has(blob);
    is_chosen.then(|| due_ms(&rule, 0, tx.now_ms())).flatten()
}

/// Notes a blob for its first look.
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

/// Says that a sample was looked at; the blob's next look takes its place, if there is one and the
/// blob is still there.
pub(crate) async fn settle_sample(tx: &mut Tx<'_>, sample: Sample) -> Result<()> {
    let settled = tx
        .execute(
            "DELETE FROM samples WHERE due_ms = $1 AND blob_id = $2 AND stage = $3",
            values![sample.due_ms, &sample.blob, sample.stage],
        )
        .await?;
    // Two who looked at once leave one next look.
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
