//! The steps in which the copy worker processes a pin. A *pin* keeps the objects under a prefix in
//! a region's cache. A *copy on demand* is a region's cached copy of a blob. It can be evicted,
//! unlike the *full copy* that a policy requires.
//!
//! 1. The worker lists the prefix and records the blobs that have no intact full copy in the
//!    region.
//! 2. It moves a window over those blobs. It queues the missing blobs in the window and advances
//!    past those that have arrived.
//! 3. When the pin ends, it deletes the pin's rows and marks copies without another pin to be
//!    dropped.

use std::collections::BTreeMap;

use holdfast_macros::boxed;
use holdfast_metadata_macros::{command, query};
use holdfast_types::{BlobId, Region};
use uuid::Uuid;

use super::{PINNED_MS, PinState, Progress, RELEASED_MS, is_pinned, is_settled};
use crate::buckets;
use crate::engine::apply::{Apply, json};
use crate::error::Result;
use crate::model::{Bucket, BucketId};
use crate::placement::{BLOB, blob_list};
use crate::regions::classes;
use crate::regions::copying::table::Policies;
use crate::regions::demand::table::has_full_copy;
use crate::regions::fallbacks::is_in_use;
use crate::regions::intact::{is_held, is_readable};
use crate::snapshots::listing;
use crate::snapshots::view::View;
use crate::sql::{Column, ListSql, Statement, Tx, list, values};

/// Number of objects that one step lists. The step ends earlier once they have `PARTS_AT_ONCE`
/// parts in total.
const OBJECTS_AT_ONCE: usize = 1000;
const PARTS_AT_ONCE: u32 = 10_000;

/// Maximum number of blobs in flight. The copy worker sees a queued blob only after two seconds, so
/// this also limits how many small objects are pinned per second.
const WINDOW: usize = 4000;

/// Maximum number of times a prefix is listed again because its objects changed before they
/// arrived.
const MAX_REPEATS: u32 = 3;

const RELEASED_AT_ONCE: usize = 1000;

/// A pin that has work for the copy worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinJob {
    id: Uuid,
    region: Region,
    prefix: Vec<u8>,
    /// `None` once the pin or its bucket has ended, or the bucket was confined to other regions.
    bucket: Option<Bucket>,
    /// The JSON of `progress` as it was read. An update applies only if the row still has it.
    stored: String,
    progress: Progress,
}

impl PinJob {
    /// Returns the policy whose budget the pin uses, or `None` if the pin has ended.
    pub fn policy(&self) -> Option<&str> {
        self.bucket.as_ref().map(|it| it.policy.as_str())
    }

    /// Returns the pin's state.
    pub const fn state(&self) -> PinState {
        self.progress.state
    }

    /// See [`super::PinStatus::needed_bytes`].
    pub const fn needed_bytes(&self) -> u64 {
        self.progress.needed_bytes
    }

    fn step(&self, progress: Progress) -> PinStep {
        PinStep {
            job: Self {
                progress,
                ..self.clone()
            },
            added: Vec::new(),
            marked: Vec::new(),
            unused: Vec::new(),
        }
    }
}

/// Returns the pins in this handle's region that have pending work, with ended pins first. The pins
/// of caches are left out.
///
/// # Errors
/// If the database fails.
#[query]
pub async fn pin_jobs(tx: &mut Tx<'_>) -> Result<Vec<PinJob>> {
    let region = &tx.region.clone();
    let sql = "SELECT pin_id, prefix, progress, CASE WHEN expires_ms > $2 THEN bucket_id END FROM pins WHERE region = $1 \
               AND (is_settled = 0 OR expires_ms <= $2 OR (SELECT 1 FROM buckets WHERE buckets.bucket_id = pins.bucket_id) IS NULL) \
               AND (SELECT 1 FROM caches WHERE caches.bucket_id = pins.bucket_id) IS NULL ORDER BY expires_ms";
    let (now_ms, mut jobs) = (tx.trusted_ms(), Vec::new());
    let mut buckets_by_id = BTreeMap::from([(None, None)]);
    for row in tx.fetch(sql, values![region.as_str(), now_ms]).await? {
        let id = row.optional_signed(3)?.map(BucketId);
        if let Some(bucket) = id.filter(|_| !buckets_by_id.contains_key(&id)) {
            buckets_by_id.insert(id, buckets::queries::of_id(tx, bucket).await?);
        }
        jobs.push(PinJob {
            id: row.uuid(0)?,
            region: region.clone(),
            prefix: row.bytes(1)?,
            bucket: buckets_by_id[&id].clone().filter(|it| it.admits(region)),
            stored: row.text(2)?,
            progress: row.json(2)?,
        });
    }
    Ok(jobs)
}

/// Records a pin's progress. Returns the updated pin, or `None` if it was renewed in the meantime.
#[derive(Debug)]
pub(crate) struct PinStep {
    job: PinJob,
    added: Vec<BlobId>,
    /// Blobs whose copies are marked as pinned.
    marked: Vec<BlobId>,
    /// Blobs that no current object uses any more.
    unused: Vec<BlobId>,
}

/// Lists the next objects. Must run in a database snapshot.
pub(crate) async fn list_next(tx: &mut Tx<'_>, job: &PinJob) -> Result<Option<PinStep>> {
    /// Selects the listed objects' blobs of which the region `$2` has no intact full copy, each
    /// with its length and whether the region has a damaged one.
    static BLOBS: ListSql = ListSql::new(
        &[Column::Bytes("uid")],
        concat!(
            "SELECT slices.owner, slices.blob_id, (SELECT len FROM blobs WHERE blobs.blob_id = slices.blob_id), \
             CAST(CASE WHEN ",
            has_full_copy!("slices.blob_id", "$2"),
            " THEN 1 ELSE 0 END AS BIGINT) FROM slices WHERE slices.owner {IN_LIST} AND NOT ",
            is_held!("slices.blob_id", "= $2")
        ),
    );
    let Some(bucket) = &job.bucket else {
        return Ok(None);
    };
    // The bucket may have been confined and then written to since the job was read.
    let bucket = buckets::queries::of_id(tx, bucket.id).await?;
    let Some(bucket) = bucket.as_ref().filter(|it| it.admits(&job.region)) else {
        return Ok(None);
    };
    let (view, mut progress) = (View::at(tx, bucket, None).await?, job.progress.clone());
    let from = progress.next_key.as_ref().unwrap_or(&job.prefix);
    let (mut objects, mut next) = listing::walk(tx, &view, from, OBJECTS_AT_ONCE).await?;
    let mut parts = 0;
    let end = objects.iter().position(|it| {
        let is_full = parts >= PARTS_AT_ONCE;
        parts += it.parts.unwrap_or(0);
        is_full || !it.key.starts_with(&job.prefix)
    });
    if let Some(end) = end {
        next = Some(objects[end].key.clone());
        objects.truncate(end);
    }
    progress.next_key = next.filter(|it| it.starts_with(&job.prefix));
    if progress.next_key.is_none() {
        progress.state = PinState::Copying;
    }
    progress.objects += objects.len() as u64;
    progress.bytes += objects.iter().map(|it| it.size).sum::<u64>();

    let policies = Policies::fetch(tx).await?;
    let is_replicated = objects
        .iter()
        .map(|it| (it.uid, policies.selects(bucket, it, &job.region)));
    let is_replicated = BTreeMap::from_iter(is_replicated);
    let uids = list(
        is_replicated
            .keys()
            .map(|uid| [hex::encode(uid.as_bytes())]),
    )?;
    let mut blobs = BTreeMap::new();
    for row in tx
        .fetch(
            BLOBS.text(tx.dialect()),
            values![&uids, job.region.as_str()],
        )
        .await?
    {
        // A damaged full copy needs no copy on demand either. The pin waits for its repair.
        let is_replicated = is_replicated[&row.uuid(0)?] || row.truth(3)?;
        blobs.insert(row.blob(1)?, (row.number(2)?, is_replicated));
    }
    for (len, is_replicated) in blobs.values() {
        progress.unchecked_bytes += len;
        progress.needed_bytes += if *is_replicated { 0 } else { *len };
    }
    progress.missing_bytes = progress.unchecked_bytes;
    let blobs = Vec::from_iter(blobs.into_keys());
    Ok(Some(PinStep {
        added: blobs.clone(),
        marked: blobs,
        ..job.step(progress)
    }))
}

/// The next blobs of a pin that are not known to be in its region.
#[derive(Debug)]
pub struct PinWindow {
    /// The blobs that need a copy on demand, with their lengths.
    pub absent: Vec<(BlobId, u64)>,
    /// Whether the region has all of the window, and more blobs follow.
    pub has_more: bool,
    step: PinStep,
}

impl PinWindow {
    /// Returns the step that records this window, or `None` if nothing would change.
    pub(crate) fn into_step(mut self, job: &PinJob, is_over_budget: bool) -> Option<PinStep> {
        if is_over_budget {
            self.step.job.progress.state = PinState::OverBudget;
        } else {
            self.step.marked.extend(self.absent.iter().map(|it| it.0));
        }
        let is_same =
            self.step.job == *job && self.step.marked.is_empty() && self.step.unused.is_empty();
        (!is_same).then_some(self.step)
    }
}

/// Returns the next blobs of a pin that are not known to be in this region. The pin's prefix must
/// have been listed completely. Must run in a database snapshot.
///
/// # Errors
/// If the database fails.
#[query(snapshot)]
pub async fn pin_window(tx: &mut Tx<'_>, job: &PinJob) -> Result<PinWindow> {
    const GONE: u64 = 0;
    const PRESENT: u64 = 1;
    const LOST: u64 = 2;
    const ABSENT: u64 = 4;
    // The query also returns 3, for a blob that is queued, or damaged and waiting for repair.
    let sql = concat!(
        "SELECT page.blob_id, COALESCE((SELECT len FROM blobs WHERE blobs.blob_id = page.blob_id), 0), CAST(CASE \
         WHEN (SELECT 1 WHERE ",
        is_in_use!("page.blob_id"),
        ") IS NULL OR $5 <> 0 AND (SELECT 1 FROM slices WHERE slices.blob_id = page.blob_id AND (SELECT bucket_id \
         FROM versions WHERE versions.uid = slices.owner AND is_current + 0 = 1) = $5 LIMIT 1) IS NULL THEN 0 \
         WHEN (SELECT 1 WHERE ",
        is_readable!("page.blob_id", "= $2"),
        ") = 1 THEN 1 \
         WHEN (SELECT 1 FROM lost_blobs WHERE lost_blobs.blob_id = page.blob_id) = 1 OR (SELECT 1 WHERE ",
        is_readable!("page.blob_id"),
        ") IS NULL THEN 2 \
         WHEN (SELECT 1 FROM owed_copies AS owed WHERE owed.blob_id = page.blob_id AND owed.region || '' = $2 LIMIT 1) = 1 \
         OR (SELECT 1 FROM placements WHERE placements.blob_id = page.blob_id AND placements.region = $2 LIMIT 1) = 1 THEN 3 \
         ELSE 4 END AS BIGINT), (SELECT read_ms FROM demand_copies AS copies \
         WHERE copies.blob_id = page.blob_id AND copies.region || '' = $2) \
         FROM (SELECT blob_id FROM pinned_blobs WHERE pin_id = $1 AND blob_id > $3 ORDER BY blob_id LIMIT $4) AS page \
         ORDER BY page.blob_id"
    );
    let after: &[u8] = job.progress.after.as_ref().map_or(&[], |it| it.as_bytes());
    // The query treats a blob as gone if no current object of the bucket `owner` uses it. For a
    // fork, 0 disables that check, because its objects may be old versions of the bucket that it
    // was forked from.
    let owner = job.bucket.as_ref().filter(|it| !it.mode.is_fork());
    let owner = owner.map_or(0, |it| it.id.0);
    let rows = tx
        .fetch(
            sql,
            values![&job.id, job.region.as_str(), after, WINDOW, owner],
        )
        .await?;
    let (mut step, mut absent) = (job.step(job.progress.clone()), Vec::new());
    let (progress, mut has_gap, mut present_after_gap_bytes) = (&mut step.job.progress, false, 0);
    for row in &rows {
        let (blob, len, state) = (row.blob(0)?, row.number(1)?, row.number(2)?);
        match state {
            GONE => step.unused.push(blob),
            PRESENT => {}
            LOST => progress.has_lost = true,
            ABSENT => absent.push((blob, len)),
            _ => {}
        }
        if state != GONE && row.optional_number(3)?.is_some_and(|it| it != PINNED_MS) {
            step.marked.push(blob);
        }
        has_gap |= state > LOST;
        if !has_gap {
            progress.after = Some(blob);
        }
        match state {
            PRESENT if has_gap => present_after_gap_bytes += len,
            GONE | PRESENT => {
                progress.unchecked_bytes = progress.unchecked_bytes.saturating_sub(len)
            }
            _ => {}
        }
    }
    progress.missing_bytes = progress
        .unchecked_bytes
        .saturating_sub(present_after_gap_bytes);
    progress.has_changed |= !step.unused.is_empty();
    let has_more = !has_gap && rows.len() == WINDOW;
    progress.state = match (has_gap || has_more, progress.has_lost) {
        (true, _) => PinState::Copying,
        (false, true) => PinState::Lost,
        (false, false) if progress.has_changed => PinState::Changing,
        (false, false) => PinState::Ready,
    };
    if progress.state == PinState::Changing && progress.repeats < MAX_REPEATS {
        let (walk, repeats) = (progress.walk, progress.repeats + 1);
        *progress = Progress {
            walk,
            repeats,
            ..Progress::default()
        };
    }
    if progress.state == PinState::Ready {
        progress.missing_bytes = 0;
    }
    if !absent.is_empty() && awaits_backfill(tx, job).await? {
        absent.clear();
    }
    Ok(PinWindow {
        absent,
        has_more,
        step,
    })
}

/// Whether a backfill may still queue the pin's blobs as full copies, which use no budget.
async fn awaits_backfill(tx: &mut Tx<'_>, job: &PinJob) -> Result<bool> {
    let Some(bucket) = &job.bucket else {
        return Ok(false);
    };
    let sql = "SELECT 1 FROM region_searches WHERE region = $1 AND bucket_id = $2 AND is_done = 1";
    let classes = classes::of_bucket(tx, bucket.id).await?;
    Ok(Policies::fetch(tx)
        .await?
        .replicates(bucket, &classes, &job.region)
        && !tx
            .exists(sql, values![job.region.as_str(), bucket.id.0])
            .await?)
}

static UNPIN: ListSql = ListSql::new(
    BLOB,
    "DELETE FROM pinned_blobs WHERE pin_id = $2 AND blob_id {IN_LIST}",
);

/// Sets `read_ms` to `$3` for the listed copies in region `$2` that have no pin.
static MARK_RELEASED: ListSql = ListSql::new(
    BLOB,
    concat!(
        "UPDATE demand_copies SET read_ms = $3 WHERE blob_id {IN_LIST} AND region || '' = $2 AND NOT ",
        is_pinned!("demand_copies.blob_id", "$2")
    ),
);

#[boxed]
impl Apply for PinStep {
    type Outcome = Option<PinJob>;
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Option<PinJob>> {
        static PIN: ListSql = ListSql::new(
            BLOB,
            "INSERT INTO pinned_blobs (pin_id, blob_id, region) SELECT $2, blob_id, $3 FROM listed WHERE true \
             ON CONFLICT (pin_id, blob_id) DO NOTHING",
        );
        static MARK: ListSql = ListSql::new(
            BLOB,
            "UPDATE demand_copies SET read_ms = $3 WHERE blob_id {IN_LIST} AND region || '' = $2 AND read_ms + 0 <> $3",
        );
        let (job, region) = (&self.job, self.job.region.as_str());
        let stored = json(&job.progress)?;
        let is_settled = u64::from(is_settled(job.state()));
        let sql =
            "UPDATE pins SET progress = $3, is_settled = $4 WHERE pin_id = $1 AND progress = $2";
        if tx
            .execute(sql, values![&job.id, &job.stored, &stored, is_settled])
            .await?
            == 0
        {
            return Ok(None);
        }
        let (added, marked, unused) = (
            blob_list(&self.added)?,
            blob_list(&self.marked)?,
            blob_list(&self.unused)?,
        );
        let writes = [
            PIN.with(tx, values![&added, &job.id, region]),
            MARK.with(tx, values![&marked, region, PINNED_MS]),
            UNPIN.with(tx, values![&unused, &job.id]),
            MARK_RELEASED.with(tx, values![&unused, region, RELEASED_MS]),
        ];
        tx.run_sequentially(&writes).await?;
        Ok(Some(PinJob {
            stored,
            ..job.clone()
        }))
    }
}

/// Removes some rows of a pin that has ended. Returns whether more rows remain.
///
/// # Errors
/// If the database fails.
#[command(keeps_settings)]
pub async fn end_pin(tx: &mut Tx<'_>, job: PinJob) -> Result<bool> {
    /// Selects the listed blobs with a pending copy on demand that no pin needs any more.
    static UNWANTED: ListSql = ListSql::new(
        BLOB,
        concat!(
            "SELECT blob_id FROM owed_copies WHERE blob_id {IN_LIST} AND region || '' = $2 AND bucket_id + 0 = 0 AND NOT ",
            is_pinned!("owed_copies.blob_id", "$2"),
            " ORDER BY blob_id"
        ),
    );
    let region = job.region.as_str();
    // If the progress has changed, the pin was renewed.
    let sql = "SELECT 1 FROM pins WHERE pin_id = $1 AND progress = $2 FOR UPDATE";
    if !tx.exists(sql, values![&job.id, &job.stored]).await? {
        return Ok(false);
    }
    let sql = "SELECT blob_id FROM pinned_blobs WHERE pin_id = $1 ORDER BY blob_id LIMIT $2";
    let rows = tx.fetch(sql, values![&job.id, RELEASED_AT_ONCE]).await?;
    let blobs = rows
        .iter()
        .map(|row| row.blob(0))
        .collect::<Result<Vec<_>, _>>()?;
    let (listed, has_more) = (blob_list(&blobs)?, blobs.len() == RELEASED_AT_ONCE);
    tx.execute_statement(&UNPIN.with(tx, values![&listed, &job.id]))
        .await?;
    let unwanted = tx
        .fetch_statement(&UNWANTED.with(tx, values![&listed, region]))
        .await?;
    let unwanted = unwanted
        .iter()
        .map(|row| row.blob(0))
        .collect::<Result<Vec<_>, _>>()?;
    let mut writes = Vec::from_iter(unwanted.iter().map(crate::placement::blobs::locked_state));
    for blob in &unwanted {
        writes.extend(crate::regions::demand::table::cancel(blob, &job.region));
    }
    writes.push(MARK_RELEASED.with(tx, values![&listed, region, RELEASED_MS]));
    if !has_more {
        writes.push(Statement::new(
            "DELETE FROM pins WHERE pin_id = $1",
            values![&job.id],
        ));
    }
    tx.run_sequentially(&writes).await.map(|()| has_more)
}
