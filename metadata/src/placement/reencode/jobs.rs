//! Re-encode jobs: create, pause, resume or end a job, lease it to one worker at a time, and save
//! its progress.
//!
//! A job is *open* while it is running or paused. A lease consists of a holder and an expiry time.
//! The lease only prevents duplicate work. A job's changes to a blob are safe even if another
//! worker makes them concurrently.

use std::slice;

use holdfast_metadata_macros::command;
use uuid::Uuid;

use super::regions;
use crate::error::{MetadataError, Result};
use crate::placement::reencode::queries::{job_columns, read_job};
use crate::placement::reencode::{JobKind, JobProgress, JobState, ReencodeJob, SaveJob};
use crate::sql::{Tx, Value, values};

/// Begins a re-encode of a bucket's objects whose keys begin with `prefix`.
///
/// # Errors
/// `NoSuchBucket`; `Exists` while the bucket has a running or paused re-encode.
#[command]
pub async fn start_reencode(
    tx: &mut Tx<'_>,
    bucket: &str,
    prefix: &[u8],
    kind: JobKind,
) -> Result<ReencodeJob> {
    let bucket = crate::buckets::commands::lock_shared(tx, bucket).await?;
    tx.execute(
        "DELETE FROM reencode_jobs WHERE bucket_id = $1 AND is_open = 0",
        values![bucket.id.0],
    )
    .await?;
    let created_ms = tx.now_ms();
    let progress = crate::engine::apply::json(&JobProgress::default())?;
    let row = tx
        .fetch_one(
            concat!(
                "INSERT INTO reencode_jobs (bucket_id, bucket_name, prefix, kind, state, \
                 is_open, created_ms, lease_until_ms, progress) \
                 VALUES ($1, $2, $3, $4, 'running', 1, $5, 0, $6) \
                 ON CONFLICT DO NOTHING RETURNING ",
                job_columns!()
            ),
            values![
                bucket.id.0,
                &bucket.name,
                prefix,
                kind_text(kind),
                created_ms,
                &progress
            ],
        )
        .await?;
    let mut job = read_job(&row.ok_or(MetadataError::Exists("re-encode of this bucket"))?)?;
    if tx.has_regions() {
        regions::start(tx, job.number).await?;
        regions::add_to(tx, slice::from_mut(&mut job)).await?;
    }
    Ok(job)
}

/// Resumes, pauses or ends a bucket's open re-encode.
///
/// # Errors
/// `NoSuchBucket`; `NotFound` if none is open.
#[command]
pub async fn set_reencode_state(
    tx: &mut Tx<'_>,
    bucket: &str,
    state: JobState,
) -> Result<ReencodeJob> {
    let bucket = crate::buckets::commands::lock_shared(tx, bucket).await?;
    let ended_ms = (!state.is_open()).then_some(tx.now_ms());
    let row = tx
        .fetch_one(
            concat!(
                "UPDATE reencode_jobs SET state = $2, is_open = $3, ended_ms = $4 \
                 WHERE bucket_id = $1 AND is_open = 1 RETURNING ",
                job_columns!()
            ),
            values![
                bucket.id.0,
                state.as_str(),
                state.is_open(),
                ended_ms.map_or(Value::Number(None), Value::from)
            ],
        )
        .await?;
    let mut job =
        read_job(&row.ok_or(MetadataError::NotFound("running re-encode of this bucket"))?)?;
    regions::add_to(tx, slice::from_mut(&mut job)).await?;
    Ok(job)
}

/// Leases the oldest running job that no other worker holds, for `lease_ms`.
#[command]
pub async fn claim_reencode(
    tx: &mut Tx<'_>,
    holder: Uuid,
    lease_ms: u64,
) -> Result<Option<ReencodeJob>> {
    let region = tx.region.clone();
    if tx.has_regions() {
        regions::end_finished_jobs(tx).await?;
    }
    if regions::is_secondary(tx, &region).await? {
        return regions::take(tx, &region, &holder).await;
    }
    let now_ms = tx.database_now_ms().await?;
    let until_ms = now_ms.saturating_add(lease_ms);
    let row = tx
        .fetch_one(
            "SELECT job_number FROM reencode_jobs WHERE is_open = 1 AND state = 'running' \
             AND first_region_done = 0 \
             AND (lease_until_ms <= $1 OR lease_until_ms > $3 OR lease_holder = $2) \
             ORDER BY job_number LIMIT 1 FOR UPDATE",
            // A lease that ends after `$3` must have been granted before the database's clock went
            // back, so it counts as expired.
            values![now_ms, &holder, until_ms.saturating_add(lease_ms)],
        )
        .await?;
    let Some(row) = row else {
        return Ok(None);
    };
    let row = tx
        .fetch_one(
            concat!(
                "UPDATE reencode_jobs SET lease_holder = $2, lease_until_ms = $3 \
                 WHERE job_number = $1 RETURNING ",
                job_columns!()
            ),
            values![row.number(0)?, &holder, until_ms],
        )
        .await?;
    row.as_ref().map(read_job).transpose()
}

/// Saves a job's progress and renews its lease. Returns the job's current state in the holder's
/// region, or `None` if another worker holds the lease.
#[command]
pub async fn save_reencode(tx: &mut Tx<'_>, save: SaveJob) -> Result<Option<JobState>> {
    let row = tx
        .fetch_one(
            "SELECT state FROM reencode_jobs WHERE job_number = $1 AND lease_holder = $2 \
             FOR UPDATE",
            values![save.number, &save.holder],
        )
        .await?;
    let Some(row) = row else {
        let state = regions::save(tx, &save).await?;
        let state = state.as_deref().map(job_state).transpose()?;
        return Ok(state.map(|state| save.in_own_region(state)));
    };
    // A job that spans several regions is ended by the next worker that polls for a job.
    let is_job_finished = save.done && !regions::exist_for(tx, save.number).await?;
    let now_ms = tx.now_ms();
    let until_ms = tx.database_now_ms().await?.saturating_add(save.lease_ms);
    let stored_state = job_state(&row.text(0)?)?;
    // A job that was cancelled in the meantime stays cancelled, and gets its final counts.
    let (state, ended_ms) = match stored_state {
        JobState::Running | JobState::Paused if is_job_finished => {
            (JobState::Done, Value::from(now_ms))
        }
        JobState::Running | JobState::Paused => (stored_state, Value::Number(None)),
        JobState::Cancelled | JobState::Done => (stored_state, Value::from(now_ms)),
    };
    let progress = crate::engine::apply::json(&save.progress)?;
    tx.execute(
        "UPDATE reencode_jobs SET progress = $2, state = $3, is_open = $4, ended_ms = $5, \
         lease_until_ms = $6, first_region_done = $7 WHERE job_number = $1",
        values![
            save.number,
            &progress,
            state.as_str(),
            state.is_open(),
            ended_ms,
            until_ms,
            save.done
        ],
    )
    .await?;
    Ok(Some(save.in_own_region(state)))
}

impl SaveJob {
    /// Returns the job's state as this worker's region sees it: `Done` once the region has
    /// finished, even if other regions have not.
    const fn in_own_region(&self, overall_state: JobState) -> JobState {
        if self.done && overall_state.is_open() {
            JobState::Done
        } else {
            overall_state
        }
    }
}

const fn kind_text(kind: JobKind) -> &'static str {
    match kind {
        JobKind::Reencode => "reencode",
        JobKind::DryRun => "dry-run",
    }
}

/// Parses a job's kind from its column.
pub(crate) fn job_kind(text: &str) -> Result<JobKind> {
    match text {
        "reencode" => Ok(JobKind::Reencode),
        "dry-run" => Ok(JobKind::DryRun),
        other => Err(MetadataError::Corrupt(format!("a job is `{other}`"))),
    }
}

/// Parses a job's state from its column.
pub(crate) fn job_state(text: &str) -> Result<JobState> {
    [
        JobState::Running,
        JobState::Paused,
        JobState::Cancelled,
        JobState::Done,
    ]
    .into_iter()
    .find(|state| state.as_str() == text)
    .ok_or_else(|| MetadataError::Corrupt(format!("a job's state is `{text}`")))
}
