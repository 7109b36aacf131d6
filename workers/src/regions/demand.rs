//! Manages this region's copies on demand, which cache other regions' blobs: see
//! [`holdfast_metadata::regions::demand`].
//!
//! This module sums the gateways' read reports, evicts the coldest copies to free space, and queues
//! the blobs that were read often enough or are [pinned](pins) by an operator. The queued blobs are
//! then copied like any other blob. A restart loses only the read counts.
//!
//! A *full copy* is a regular, permanent copy in another region, and a *victim* is a copy on demand
//! that is chosen for eviction. Each policy has a *budget* of bytes for copies on demand.

mod pins;
pub(crate) mod plan;
pub(crate) mod read_counts;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use holdfast_erasure::Blobs;
use holdfast_metadata::regions::demand::{
    DemandRule, DemandUsage, REPORT_INTERVAL, ReadCount, ReadReport,
};
use holdfast_metadata::regions::pins::RELEASED_MS;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobId, Region};
use tokio::time::{Instant, timeout_at};

use self::plan::{Evictable, Plan, Space, Victim, WantedBlob};
use self::read_counts::ReadCounts;

/// Maximum copies that one transaction queues or drops.
const BATCH_LEN: usize = 256;
/// Maximum reports per transaction. Each report is at most 320 KiB.
const REPORTS_AT_ONCE: usize = 64;
const ENDED_AT_ONCE: usize = 1000;
/// Limits per policy: blobs waiting in memory to be queued, and blobs already queued.
const MAX_WAITING: usize = 65_536;
const MAX_PENDING: u64 = 10_000;
/// Number of full copies checked on their drives concurrently, and the timeout for a batch of
/// checks.
const CONFIRMED_AT_ONCE: usize = 32;
const CONFIRM_DEADLINE: Duration = Duration::from_secs(5);

/// The read counts and waiting blobs from which copies on demand are chosen.
#[derive(Debug, Default)]
pub(super) struct Demand {
    ran_at: Option<Instant>,
    /// If set, the time between steps while there is no known work. The default is
    /// [`REPORT_INTERVAL`].
    pub(super) interval: Option<Duration>,
    has_more: bool,
    read_counts: ReadCounts,
    /// Per policy, the blobs that were read often enough to be copied, each with the time of the
    /// first of those reads.
    waiting: BTreeMap<String, VecDeque<(BlobId, u64)>>,
}

impl Demand {
    /// Returns whether the next step has work.
    pub(super) const fn has_more(&self) -> bool {
        self.has_more
    }

    #[cfg(test)]
    pub(super) const fn run_now(&mut self) {
        self.ran_at = None;
    }

    /// Processes a batch for each policy. If no policy caches and no cached copies exist, this
    /// costs one round trip per interval.
    pub(super) async fn step(
        &mut self,
        metadata: &Metadata,
        blobs: &Blobs,
    ) -> Result<(), MetadataError> {
        let interval = self.interval.unwrap_or(REPORT_INTERVAL);
        let is_due = self.ran_at.is_none_or(|at| at.elapsed() >= interval);
        if !std::mem::take(&mut self.has_more) && !is_due {
            return Ok(());
        }
        self.ran_at = Some(Instant::now());
        let (budgets, jobs) = tokio::try_join!(own_budgets(metadata), metadata.pin_jobs())?;
        let has_more = self.apply_read_reports(metadata, blobs, budgets).await?;
        self.has_more = self.advance_pins(metadata, blobs, jobs).await? || has_more;
        Ok(())
    }

    /// Applies the read reports. Returns whether another step should follow immediately.
    async fn apply_read_reports(
        &mut self,
        metadata: &Metadata,
        blobs: &Blobs,
        mut budgets: Vec<DemandUsage>,
    ) -> Result<bool, MetadataError> {
        if budgets.is_empty() {
            (self.read_counts, self.waiting) = Default::default();
            return Ok(false);
        }
        let ended = metadata.release_ended_copies(ENDED_AT_ONCE).await?;
        if ended > 0 {
            budgets = own_budgets(metadata).await?;
        }
        let reports = metadata.take_read_reports(REPORTS_AT_ONCE).await?;
        let mut has_more = ended == ENDED_AT_ONCE || reports.len() == REPORTS_AT_ONCE;
        for report in reports {
            self.count(report, &budgets);
        }
        self.waiting
            .retain(|policy, _| budgets.iter().any(|it| it.policy == *policy));
        for usage in &budgets {
            has_more |= self.enforce(metadata, blobs, usage).await?;
        }
        Ok(has_more)
    }

    fn count(&mut self, report: ReadReport, budgets: &[DemandUsage]) {
        let usage = budgets.iter().find(|it| it.policy == report.policy);
        let Some(rule) = usage.and_then(|it| it.rule.as_ref()) else {
            return;
        };
        let waiting = self.waiting.entry(report.policy).or_default();
        for (blob, count) in report.reads {
            let reads = self.read_counts.record(blob, count, report.made_ms);
            if rule.reads != DemandRule::NEVER
                && reads.count >= ReadCount::whole(rule.reads)
                && waiting.len() < MAX_WAITING
            {
                waiting.push_back((blob, reads.first_ms));
                reads.count = ReadCount::default();
            }
        }
    }

    /// Evicts a batch of one policy's copies and queues a batch of new ones, within its budget.
    /// Returns whether another batch should follow immediately.
    async fn enforce(
        &mut self,
        metadata: &Metadata,
        blobs: &Blobs,
        usage: &DemandUsage,
    ) -> Result<bool, MetadataError> {
        let waiting = self.waiting.entry(usage.policy.clone()).or_default();
        let batch_len = match usage.pending < MAX_PENDING {
            true => waiting.len().min(BATCH_LEN),
            false => 0,
        };
        let wanted = absent_blobs(metadata, waiting.drain(..batch_len).collect()).await?;
        let admission = evict_and_queue(metadata, blobs, &self.read_counts, usage, &wanted).await?;
        if admission.has_dropped {
            waiting.extend(admission.retry.iter().map(|it| (it.blob, it.first_ms)));
        }
        Ok(admission.has_dropped || batch_len > 0 && !waiting.is_empty())
    }
}

/// The result of [`evict_and_queue`].
struct Admission {
    has_dropped: bool,
    queued: usize,
    /// Blobs that may fit once more copies are dropped.
    retry: Vec<WantedBlob>,
}

/// Drops a batch of copies to make space, and queues the wanted blobs that fit.
async fn evict_and_queue(
    metadata: &Metadata,
    blobs: &Blobs,
    read_counts: &ReadCounts,
    usage: &DemandUsage,
    wanted: &[WantedBlob],
) -> Result<Admission, MetadataError> {
    let (policy, budget_bytes) = (&usage.policy, usage.budget_bytes());
    let space = Space {
        used_bytes: usage.bytes,
        budget_bytes,
    };
    let evictable = match (space.fits_all(wanted) && !usage.has_released) || usage.awaits_backfill {
        true => Evictable::default(),
        false => evictable(metadata, blobs, read_counts, policy).await?,
    };
    let plan = Plan::new(space, wanted, evictable);
    let holders = confirm_full_copies(metadata, blobs, plan.drop).await?;
    let has_dropped = metadata.drop_demand_copies(policy, holders).await? > 0;
    let queued = plan.queue.len();
    metadata
        .queue_demand_copies(policy, budget_bytes, plan.queue)
        .await?;
    Ok(Admission {
        has_dropped,
        queued,
        retry: plan.retry,
    })
}

async fn own_budgets(metadata: &Metadata) -> Result<Vec<DemandUsage>, MetadataError> {
    let mut budgets = metadata.demand_usage().await?;
    budgets.retain(|usage| usage.region == *metadata.region());
    Ok(budgets)
}

/// Returns the blobs of a batch that have neither a copy here nor a pending one. A blob can come up
/// again, because its reads are still counted while its copy is pending.
async fn absent_blobs(
    metadata: &Metadata,
    batch: BTreeMap<BlobId, u64>,
) -> Result<Vec<WantedBlob>, MetadataError> {
    if batch.is_empty() {
        return Ok(Vec::new());
    }
    let ids: Vec<BlobId> = batch.keys().copied().collect();
    let lens = metadata.absent_blobs(&ids).await?;
    let wanted = batch.into_iter().zip(lens);
    Ok(wanted
        .filter_map(|((blob, first_ms), len)| {
            Some(WantedBlob {
                blob,
                len: len?,
                first_ms,
            })
        })
        .collect())
}

/// Returns the victims whose full copy has all its fragments, each with that copy's region. This
/// asks the drives, because the metadata may not know yet that a region or fragment is lost.
/// Evicting the victim would then delete the last copy.
///
/// The other victims are marked as just read, so that the next plan chooses different ones.
async fn confirm_full_copies(
    metadata: &Metadata,
    blobs: &Blobs,
    victims: Vec<Victim>,
) -> Result<BTreeMap<BlobId, Region>, MetadataError> {
    let deadline = Instant::now() + CONFIRM_DEADLINE;
    let check = |victim: Victim| async move {
        let result = timeout_at(deadline, blobs.has_all_fragments(&victim.copy)).await;
        (victim, result.unwrap_or(false))
    };
    let mut results = stream::iter(victims)
        .map(check)
        .buffer_unordered(CONFIRMED_AT_ONCE);
    let (mut holders, mut kept_victims) = (BTreeMap::new(), BTreeMap::new());
    while let Some((victim, is_complete)) = results.next().await {
        let blob = victim.copy.blob;
        if is_complete {
            holders.insert(blob, victim.copy.placement.region);
        } else {
            kept_victims.insert(blob, metadata.now_ms());
        }
    }
    metadata.record_copy_reads(kept_victims).await?;
    Ok(holders)
}

/// Returns the coldest copies that have a reachable full copy, according to the last known state of
/// its drives.
///
/// Reads are counted in memory. A copy's last read is saved in the metadata only here, when the
/// copy is considered for eviction.
async fn evictable(
    metadata: &Metadata,
    blobs: &Blobs,
    read_counts: &ReadCounts,
    policy: &str,
) -> Result<Evictable, MetadataError> {
    let page = metadata.coldest_copies(policy, BATCH_LEN).await?;
    // If the page is full, copies beyond it may have been last read as early as this.
    let page_end_ms = page.get(BATCH_LEN - 1).map(|last| last.read_ms);
    let (mut victims, mut later_reads) = (Vec::new(), BTreeMap::new());
    for copy in page {
        let holder = copy.full_copies.iter().find(|it| blobs.is_reachable(it));
        let read_ms = match holder {
            // This copy can't be evicted, so mark it as just read. Such copies would otherwise stay
            // the coldest and fill every page.
            None if page_end_ms.is_some() || copy.read_ms == RELEASED_MS => metadata.now_ms(),
            _ if copy.read_ms == RELEASED_MS => RELEASED_MS,
            _ => copy.read_ms.max(read_counts.last_read_ms(copy.blob)),
        };
        if read_ms > copy.read_ms {
            later_reads.insert(copy.blob, read_ms);
        }
        if let Some(holder) = holder
            && page_end_ms.is_none_or(|end_ms| read_ms <= end_ms)
        {
            victims.push(Victim {
                len: copy.len,
                read_ms,
                copy: holder.clone(),
            });
        }
    }
    metadata.record_copy_reads(later_reads).await?;
    victims.sort_by_key(|victim| victim.read_ms);
    Ok(Evictable {
        victims,
        is_partial: page_end_ms.is_some(),
    })
}
