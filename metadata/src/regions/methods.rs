//! The handle's methods for regions: pending (*owed*) copies, replication lag, backfills and the
//! loss of a region. See [`crate::regions`].
//!
//! A *backfill* scans a bucket for existing objects that a newly added destination region lacks. To
//! *forget* a region is to give it up permanently, with the data that only it had.

use futures::{TryStreamExt as _, stream};
use holdfast_macros::boxed;
use holdfast_types::{BlobId, BlobLocation, Region};

use super::queries;
use crate::cluster::drives::DriveDuty;
use crate::error::Result;
use crate::handle::{Metadata, run_command, run_query, unpack_blob};
use crate::model::MAX_COUNTED_ROWS;
use crate::regions::fallbacks::commands::review_fallback;
use crate::regions::forget_region::{forget_region, wait_for_placement_writers};
use crate::regions::{ForgetProgress, Lags, fallbacks, lag};

/// Regions. All of these methods fail with `Unavailable` or `Database` if the database cannot be
/// queried.
impl Metadata {
    /// Returns this handle's region.
    pub fn region(&self) -> &Region {
        &self.inner.region
    }

    /// Returns the region of the database's current leader, if the servers are configured to be in
    /// several regions.
    pub fn leader_region(&self) -> Option<Region> {
        self.inner.engine.with_servers()?.leader_region()
    }

    /// Where a live blob is: its newest placement in each region that has one.
    #[boxed]
    pub async fn placements_in_all_regions(&self, blob: BlobId) -> Result<Vec<BlobLocation>> {
        let packed = run_query!(self.reader, queries::placements_in_all_regions(blob))?;
        self.named(|numbers| {
            packed
                .iter()
                .map(|placement| unpack_blob(numbers, placement))
                .collect()
        })
        .await
    }

    /// Removes the pending copies that a policy queued for a region which it no longer names.
    ///
    /// # Errors
    /// Some copies may remain, and the call is safe to repeat.
    #[boxed]
    pub async fn cancel_unwanted_copies(&self, policy: &str, region: &Region) -> Result<()> {
        let mut after = None;
        loop {
            after = self.cancel_unwanted_page(policy, region, after).await?;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns the replication backlog of all regions. It reads up to about [`MAX_COUNTED_ROWS`] rows,
    /// so it is meant for operators and metrics, not for requests.
    #[boxed]
    pub async fn lags(&self) -> Result<Lags> {
        self.lags_up_to(MAX_COUNTED_ROWS).await
    }

    /// Like `lags`, but reads up to about `limit` rows.
    #[boxed]
    pub async fn lags_up_to(&self, limit: u64) -> Result<Lags> {
        // Read the time before the snapshot begins, so that the snapshot includes every write
        // acknowledged by then.
        let as_of_ms = run_query!(self.reader, lag::as_of_ms())?;
        run_query!(self.snapshot, lag::lags(as_of_ms, limit))
    }

    /// Removes one batch of the records of a permanently lost region's data. The last batch also
    /// removes the region. No process may still run in the region, and its drives must have been
    /// removed.
    ///
    /// # Errors
    /// The call is safe to repeat.
    #[boxed]
    pub async fn forget_region(
        &self,
        region: Region,
        after: Option<BlobId>,
    ) -> Result<ForgetProgress> {
        if after.is_none() {
            run_command!(self, wait_for_placement_writers())?;
        }
        let in_progress_setting = forgetting_setting(&region);
        let progress = run_command!(self, forget_region(region, after))?;
        if progress.next.is_none() {
            self.put_setting(&in_progress_setting, "").await?;
        }
        Ok(progress)
    }

    /// Whether giving up the region has begun ([`Self::mark_forgotten`]), and
    /// [`Self::forget_region`] has not finished since.
    #[boxed]
    pub async fn is_partly_forgotten(&self, region: &Region) -> Result<bool> {
        Ok(self.forgetting_since_ms(region).await?.is_some())
    }

    /// When the unfinished attempt to give up the region began.
    pub(crate) async fn forgetting_since_ms(&self, region: &Region) -> Result<Option<u64>> {
        let since = self.setting(&forgetting_setting(region)).await?;
        Ok(since.and_then(|it| it.parse().ok()))
    }

    /// Records that a region is being given up, which stops its gateways and workers.
    #[boxed]
    pub async fn mark_forgotten(&self, region: &Region) -> Result<()> {
        let now_ms = self.now_ms().to_string();
        if !self.is_partly_forgotten(region).await? {
            self.put_setting(&forgetting_setting(region), &now_ms)
                .await?;
        }
        self.put_setting(&forgotten_setting(region), &now_ms).await
    }

    /// A value that changes whenever a region of this name is given up; `None` if that never
    /// happened.
    #[boxed]
    pub async fn forgotten_mark(&self, region: &Region) -> Result<Option<String>> {
        self.setting(&forgotten_setting(region)).await
    }

    /// Whether the region was given up, and has had no drives since.
    #[boxed]
    pub async fn is_forgotten(&self, region: &Region) -> Result<bool> {
        if self.forgotten_mark(region).await?.is_none() {
            return Ok(false);
        }
        let mut records = self.drive_records().await?;
        records.retain(|it| it.drive.as_ref().is_some_and(|it| it.region == *region));
        Ok(records.iter().all(|it| it.duty == DriveDuty::Removed))
    }

    /// Whether the store's first region [is forgotten](Self::is_forgotten), and was not added
    /// again. The first region needs this check because it has no row in `regions`. For any other
    /// region, forgetting deletes that row.
    #[boxed]
    pub async fn is_first_region_closed(&self, first: &Region) -> Result<bool> {
        Ok(self.is_forgotten(first).await?
            && self.setting(FIRST_REGION_ADDED).await? != self.forgotten_mark(first).await?)
    }

    /// Lets gateways and workers start in the forgotten first region, until it is forgotten again.
    #[boxed]
    pub async fn add_first_region_again(&self, first: &Region) -> Result<()> {
        let mark = self.forgotten_mark(first).await?.unwrap_or_default();
        self.put_setting(FIRST_REGION_ADDED, &mark).await
    }

    /// Reviews fallbacks (versions that were kept because a region lacked their replacement), and
    /// releases those that no region needs any more. Returns the number reviewed. If that equals
    /// `limit`, more may be due.
    #[boxed]
    pub async fn review_fallbacks(&self, limit: usize) -> Result<u64> {
        let floor = self.time_floors().fallbacks;
        let due = run_query!(self.reader, fallbacks::commands::due(floor, limit))?;
        let reviewed = due.len() as u64;
        // Review the fallbacks of one key one at a time. Each review locks the key, so a client's
        // write then waits for one review at most.
        let mut by_key = std::collections::BTreeMap::<_, Vec<_>>::new();
        for fallback in due {
            by_key
                .entry((fallback.bucket.0, fallback.key.clone()))
                .or_default()
                .push(fallback);
        }
        stream::iter(by_key.into_values().map(Ok))
            .try_for_each_concurrent(REVIEWS_AT_ONCE, |key_fallbacks| {
                self.review_sequentially(key_fallbacks)
            })
            .await?;
        Ok(reviewed)
    }

    async fn review_sequentially(&self, due: Vec<fallbacks::commands::DueFallback>) -> Result<()> {
        for fallback in due {
            run_command!(self, review_fallback(fallback))?;
        }
        Ok(())
    }
}

/// The setting that holds the first region's `forgotten_mark` from the time when the region was
/// added again. If the two differ, the region has been forgotten since.
const FIRST_REGION_ADDED: &str = "first_region_added_after_ms";

fn forgotten_setting(region: &Region) -> String {
    format!("region_forgotten_ms:{region}")
}

fn forgetting_setting(region: &Region) -> String {
    format!("region_forgetting_ms:{region}")
}

/// Number of concurrent reviews. They share commits, and the database may be in a distant region.
const REVIEWS_AT_ONCE: usize = 16;
