//! The handle's methods that advance safe points and recover objects from them. A *safe point* is
//! the newest cut of a bucket whose objects have all reached a region. A *cut* is a numbered,
//! consistent state of a bucket. See [`crate::snapshots::safe_points`].

use holdfast_macros::boxed;
use holdfast_types::Region;

use crate::error::Result;
use crate::handle::{Metadata, run_command, run_query};
use crate::model::{Bucket, BucketId};
use crate::snapshots::safe_points::advance;
use crate::snapshots::safe_points::recover::{self, save_loss_snapshot};
use crate::snapshots::safe_points::{self, align};
use crate::snapshots::{
    Arrival, DiffCursor, LaterProtection, Recovered, Recovery, RegionAvailability, SafePoint,
};

/// Maximum number of buckets whose points are added or removed in one step.
const ALIGNED_AT_ONCE: usize = 50;

impl Metadata {
    /// All safe points, by bucket and region.
    ///
    /// # Errors
    /// If the database fails.
    #[boxed]
    pub async fn safe_points(&self) -> Result<Vec<SafePoint>> {
        let now_ms = self.now_ms();
        run_query!(self.reader, safe_points::all(now_ms))
    }

    /// Adds and removes the points of some buckets to match their policies. Returns whether all
    /// buckets already matched.
    ///
    /// # Errors
    /// If the database fails.
    #[boxed]
    pub async fn align_safe_points(&self, availability: &RegionAvailability) -> Result<bool> {
        let commands = run_query!(self.snapshot, align::plan(availability))?;
        let was_aligned = commands.is_empty();
        for command in commands.into_iter().take(ALIGNED_AT_ONCE) {
            self.run(command).await?;
        }
        Ok(was_aligned)
    }

    /// Takes a new cut of each of these buckets, as the candidate for its next safe point.
    ///
    /// # Errors
    /// If the database fails. A cut that was begun but not made readable is then finished by the
    /// worker `history-cuts`.
    #[boxed]
    pub async fn begin_safe_points(&self, buckets: Vec<BucketId>) -> Result<()> {
        let cuts = self.begin_point_cuts(&buckets).await?;
        self.confirm_cuts(cuts).await
    }

    /// Checks whether the next batch of objects of the bucket's next point has reached the region.
    /// The next point is the cut that is to replace the safe point. It does so once the region has
    /// all its objects.
    ///
    /// # Errors
    /// If the database fails.
    #[boxed]
    pub async fn check_safe_point(&self, bucket: BucketId, region: &Region) -> Result<Arrival> {
        let Some(step) = run_query!(self.snapshot, advance::check(bucket, region))? else {
            return Ok(Arrival::Waiting);
        };
        let arrival = step.arrival();
        if !step.changes_nothing() {
            self.run(step).await?;
        }
        Ok(arrival)
    }

    /// Makes snapshots of the points that a recovery from the loss of `region` needs. It must
    /// precede the removal of the region's drives and [`Self::forget_region`].
    ///
    /// # Errors
    /// If the database fails. It may be repeated.
    #[boxed]
    pub async fn save_loss_snapshots(&self, region: &Region) -> Result<()> {
        let since_ms = self.forgetting_since_ms(region).await?.unwrap_or(0);
        if !run_query!(self.reader, recover::is_new_loss(region, since_ms))? {
            return Ok(());
        }
        self.put_setting(recover::LAST_LOSS, &self.now_ms().to_string())
            .await?;
        for (bucket, survivor) in run_query!(self.reader, recover::points_at_risk(region))? {
            run_command!(self, save_loss_snapshot(bucket, survivor))?;
        }
        Ok(())
    }

    /// Gives each of these keys its newest surviving object, if the bytes of its current object
    /// were lost with a region.
    ///
    /// # Errors
    /// `NoSuchBucket`. It may be repeated.
    #[boxed]
    pub async fn restore_lost(
        &self,
        bucket: BucketId,
        keys: &[Vec<u8>],
        principal: Option<&str>,
        protection: LaterProtection,
    ) -> Result<Recovered> {
        let step = run_query!(
            self.snapshot,
            recover::plan_lost(bucket, keys, principal, protection)
        )?;
        match step.is_empty() {
            true => Ok(step.preview()),
            false => self.run(step).await,
        }
    }

    /// Runs one step of restoring the lost objects among the keys of a snapshot. On request, it
    /// also restores keys that were deleted since.
    ///
    /// # Errors
    /// `NoSuchBucket`, `History`. It may be repeated.
    #[boxed]
    pub async fn recover_objects(
        &self,
        bucket: &Bucket,
        recovery: &Recovery,
        after: Option<&DiffCursor>,
    ) -> Result<Recovered> {
        let step = run_query!(self.snapshot, recover::plan(bucket, recovery, after))?;
        match recovery.is_dry_run || step.is_empty() {
            true => Ok(step.preview()),
            false => self.run(step).await,
        }
    }
}
