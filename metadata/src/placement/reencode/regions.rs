//! The progress of re-encode jobs in the regions other than the first.
//!
//! The table `reencode_regions` has one row per job and region. The *first region* is the one with
//! which the store was created, and has no rows here.
//!
//! - **Each region walks the bucket independently** and moves its own placements, so no bytes cross
//!   regions and no region waits for another. The first region keeps its progress in the job's row,
//!   as in a single-region store.
//! - A job gets its rows when it starts. It is done when every region that has drives is done.
//! - Only one process at a time runs a region's re-encode worker, so each row has one writer. The
//!   column `holder` only lets a former worker detect that its cursor is stale.

use holdfast_types::Region;
use uuid::Uuid;

use crate::engine::apply::json;
use crate::error::Result;
use crate::placement::reencode::queries::read_job;
use crate::placement::reencode::{JobProgress, ReencodeJob, SaveJob};
use crate::regions::queries::region as read_region;
use crate::sql::{Tx, values};

/// Whether `region` is a region other than the first.
pub(crate) async fn is_secondary(tx: &mut Tx<'_>, region: &Region) -> Result<bool> {
    let sql = "SELECT 1 FROM regions WHERE name = $1";
    Ok(tx.has_regions() && tx.exists(sql, values![region.as_str()]).await?)
}

/// Whether regions other than the first take part in a job.
pub(crate) async fn exist_for(tx: &mut Tx<'_>, job: u64) -> Result<bool> {
    let sql = "SELECT 1 FROM reencode_regions WHERE job_number = $1 LIMIT 1";
    Ok(tx.has_regions() && tx.exists(sql, values![job]).await?)
}

/// Creates the rows of a new job, and deletes the rows of deleted jobs.
pub(crate) async fn start(tx: &mut Tx<'_>, job: u64) -> Result<()> {
    tx.execute(
        "DELETE FROM reencode_regions WHERE job_number NOT IN (SELECT job_number FROM reencode_jobs)",
        values![],
    )
    .await?;
    let progress = json(&JobProgress::default())?;
    tx.execute(
        "INSERT INTO reencode_regions (job_number, region, progress, is_done) \
         SELECT $1, name, $2, 0 FROM regions",
        values![job, &progress],
    )
    .await?;
    Ok(())
}

/// Claims the oldest running job that a region has not finished, and returns it with that region's
/// progress.
pub(crate) async fn take(
    tx: &mut Tx<'_>,
    region: &Region,
    holder: &Uuid,
) -> Result<Option<ReencodeJob>> {
    let row = tx
        .fetch_one(
            "SELECT job_number, bucket_id, bucket_name, prefix, kind, state, created_ms, ended_ms, \
             own.progress FROM reencode_jobs JOIN reencode_regions AS own USING (job_number) \
             WHERE state = 'running' AND own.region = $1 AND own.is_done = 0 \
             ORDER BY job_number LIMIT 1",
            values![region.as_str()],
        )
        .await?;
    let Some(job) = row.as_ref().map(read_job).transpose()? else {
        return Ok(None);
    };
    tx.execute(
        "UPDATE reencode_regions SET holder = $3 WHERE job_number = $1 AND region = $2",
        values![job.number, region.as_str(), holder],
    )
    .await?;
    Ok(Some(job))
}

/// Saves a region's progress if `save` comes from the holder of one of these rows. Returns the
/// job's state in that case.
pub(crate) async fn save(tx: &mut Tx<'_>, save: &SaveJob) -> Result<Option<String>> {
    let progress = json(&save.progress)?;
    let row = tx
        .fetch_one(
            "UPDATE reencode_regions SET progress = $3, is_done = $4 \
             WHERE job_number = $1 AND holder = $2 \
             RETURNING (SELECT jobs.state FROM reencode_jobs AS jobs WHERE jobs.job_number = $1)",
            values![save.number, &save.holder, &progress, save.done],
        )
        .await?;
    row.map_or(Ok(None), |row| row.optional_text(0))
}

/// Ends the multi-region jobs that every region with drives has finished. A region that was given
/// up has no drives, so no job waits for it.
pub(crate) async fn end_finished_jobs(tx: &mut Tx<'_>) -> Result<()> {
    /// Marks a job as done if no region with drives has unfinished work on it.
    macro_rules! end {
        ($region_of_drive:literal) => {
            concat!(
                "UPDATE reencode_jobs SET state = 'done', is_open = 0, ended_ms = $1 \
                 WHERE is_open = 1 AND job_number IN (SELECT job_number FROM reencode_regions) \
                 AND NOT EXISTS (SELECT 1 FROM (SELECT ",
                $region_of_drive,
                " AS region FROM drives WHERE duty <> 'removed' AND detail IS NOT NULL) AS used \
                 WHERE (reencode_jobs.first_region_done = 0 \
                 AND used.region NOT IN (SELECT name FROM regions)) \
                 OR used.region IN (SELECT own.region FROM reencode_regions AS own \
                 WHERE own.job_number = reencode_jobs.job_number AND own.is_done = 0))"
            )
        };
    }
    let sql = tx.dialect().pick(
        end!("json_extract(detail, '$.region')"),
        end!("CAST(detail AS json)->>'region'"),
    );
    let now_ms = tx.now_ms();
    tx.execute(sql, values![now_ms]).await?;
    Ok(())
}

/// Adds the other regions' progress to jobs that have only the first region's.
pub(crate) async fn add_to(tx: &mut Tx<'_>, jobs: &mut [ReencodeJob]) -> Result<()> {
    let numbers: Vec<u64> = jobs.iter().map(|job| job.number).collect();
    let range = numbers.iter().min().zip(numbers.iter().max());
    let Some((first, last)) = range.filter(|_| tx.has_regions()) else {
        return Ok(());
    };
    let rows = tx
        .fetch(
            "SELECT job_number, own.region, own.progress, own.is_done, first_region_done \
             FROM reencode_regions AS own JOIN reencode_jobs USING (job_number) \
             WHERE job_number BETWEEN $1 AND $2 ORDER BY job_number, own.region",
            values![*first, *last],
        )
        .await?;
    for row in &rows {
        let (number, region) = (row.number(0)?, read_region(row, 1)?);
        let Some(job) = jobs.iter_mut().find(|job| job.number == number) else {
            continue;
        };
        job.progress.add_region(&region, row.json(2)?);
        for (region, is_done) in [(None, row.truth(4)?), (Some(region), row.truth(3)?)] {
            if job.state.is_open() && !is_done && !job.unfinished_in.contains(&region) {
                job.unfinished_in.push(region);
            }
        }
    }
    Ok(())
}
