//! Copies pinned prefixes to this region: see [`holdfast_metadata::regions::pins`].
//!
//! A *pin* is an operator's request to keep all objects under a prefix in the region's cache. The
//! prefix is listed first, and its absent blobs are then queued a *window* (a page) at a time. A
//! pinned blob can evict any unpinned copy, however recently that copy was read.

use std::time::Duration;

use holdfast_erasure::Blobs;
use holdfast_metadata::regions::pins::{PinJob, PinState, PinWindow};
use holdfast_metadata::{Metadata, MetadataError};
use tokio::time::Instant;

use super::plan::WantedBlob;
use super::{Demand, MAX_PENDING, evict_and_queue, own_budgets};

/// Time that one step spends listing new pins or releasing removed ones, for all pins together.
/// Each pin gets at least one page.
const STEP: Duration = Duration::from_secs(1);

impl Demand {
    /// Advances each pin by one step. Returns whether another step should follow immediately.
    pub(super) async fn advance_pins(
        &self,
        metadata: &Metadata,
        blobs: &Blobs,
        jobs: Vec<PinJob>,
    ) -> Result<bool, MetadataError> {
        let (deadline, mut has_more) = (Instant::now() + STEP, false);
        // The space of a removed pin becomes free only a few steps later. Until then, don't report
        // other pins as over budget.
        let is_releasing = jobs.iter().any(|it| it.policy().is_none());
        for job in jobs {
            if job.policy().is_none() {
                while metadata.end_pin(job.clone()).await? && Instant::now() < deadline {}
                has_more = true;
                continue;
            }
            let Some(job) = finish_listing(metadata, job, deadline).await? else {
                has_more = true;
                continue;
            };
            let window = metadata.pin_window(&job).await?;
            let space = self.queue_absent(metadata, blobs, &job, &window).await?;
            has_more |= window.has_more || space == Fit::Freeing;
            let is_over_budget =
                space == Fit::TooLarge || (space == Fit::BudgetFull && !is_releasing);
            metadata
                .record_pin_window(&job, window, is_over_budget)
                .await?;
        }
        Ok(has_more)
    }

    async fn queue_absent(
        &self,
        metadata: &Metadata,
        blobs: &Blobs,
        job: &PinJob,
        window: &PinWindow,
    ) -> Result<Fit, MetadataError> {
        if window.absent.is_empty() {
            return Ok(Fit::Fits);
        }
        let budgets = own_budgets(metadata).await?;
        let usage = budgets
            .iter()
            .find(|it| Some(it.policy.as_str()) == job.policy());
        // A pin that can never fit must not empty the cache first.
        let Some(usage) = usage.filter(|it| job.needed_bytes().max(1) <= it.budget_bytes()) else {
            return Ok(Fit::TooLarge);
        };
        if usage.pending >= MAX_PENDING {
            return Ok(Fit::Fits);
        }
        let wanted = window.absent.iter().map(|&(blob, len)| WantedBlob {
            blob,
            len,
            first_ms: u64::MAX,
        });
        let admission = evict_and_queue(
            metadata,
            blobs,
            &self.read_counts,
            usage,
            &Vec::from_iter(wanted),
        )
        .await?;
        Ok(if admission.has_dropped {
            Fit::Freeing
        } else if admission.queued > 0 || usage.awaits_backfill || usage.has_released {
            Fit::Fits
        } else {
            Fit::BudgetFull
        })
    }
}

/// Whether the absent blobs of a pin fit into the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fit {
    /// The blobs fit, as far as is known so far.
    Fits,
    /// Copies were evicted to free space, and more evictions may be needed.
    Freeing,
    /// The budget is taken by copies that can't be dropped.
    BudgetFull,
    /// The pin is larger than the budget.
    TooLarge,
}

/// Continues the pin's listing until `deadline`. Returns the job if the listing has finished.
async fn finish_listing(
    metadata: &Metadata,
    mut job: PinJob,
    deadline: Instant,
) -> Result<Option<PinJob>, MetadataError> {
    while job.state() == PinState::Listing {
        match metadata.list_pinned(&job).await? {
            Some(next) if next.state() != PinState::Listing || Instant::now() < deadline => {
                job = next
            }
            _ => return Ok(None),
        }
    }
    Ok(Some(job))
}
