//! The worker that maintains a safe point of each replicated bucket in each of its regions. A safe
//! point is the newest snapshot of which a region has every object.
//!
//! `metadata/src/snapshots/safe_points.rs` has the rules. A point begins as a *cut* (a consistent
//! state of the bucket), is *arriving* while its blobs are copied, and replaces the previous point
//! when it is complete. A point keeps overwritten data on the drives. It is *dropped* (deleted for
//! a while) if that data fills a pool of drives so that writes fail. This worker adds the facts
//! that the database lacks: which regions are offline, and which pools are full.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use holdfast_erasure::Blobs;
use holdfast_erasure::forecast::what_if::{WhatIf, Writes};
use holdfast_macros::boxed;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::model::{BucketId, Policy};
use holdfast_metadata::snapshots::{Arrival, DuePoints, RegionAvailability, SafePoint};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{Drive, Region};
use tokio::time::Instant;

use crate::worker::{Progress, WorkError, Worker};

/// Pause between two rounds while a point is being replicated, and when none is.
const BUSY_PAUSE: Duration = Duration::from_secs(1);
const IDLE_PAUSE: Duration = Duration::from_secs(2);

/// Maximum checks per round, and how many run concurrently to hide the latency of a remote
/// database.
const CHECKS_PER_ROUND: usize = 64;
const CHECKS_AT_ONCE: usize = 4;

/// A pending point is rechecked after a tenth of its age, but at least this often.
const MAX_RECHECK: Duration = Duration::from_secs(30);

/// Interval between checks of the free space and of the regions that are declared down.
const SPACE_PERIOD: Duration = Duration::from_secs(10);

/// Minimum age of a point that may be dropped. A younger point will soon be replaced, which frees
/// its space anyway.
const MIN_DROP_AGE_MS: u64 = 60_000;

/// Time within which a nearly full drive frees the space of a dropped point.
const FREED_WITHIN_MS: u64 = 120_000;

/// Minimum time before a dropped point is recreated. Otherwise the pool would fill up again before
/// the operator notices.
const RECREATE_AFTER_MS: u64 = 10 * 60_000;

/// The `safe-points` worker.
pub struct SafePoints {
    metadata: Metadata,
    blobs: Blobs,
    /// The state for which [`Self::align`] last had nothing to do: a token that changes with the
    /// relevant settings, and the regions.
    aligned: Option<(String, RegionAvailability)>,
    /// The time of the next check, keyed by point and the start time of its cut.
    rechecks: BTreeMap<(BucketId, Region, u64), Instant>,
    space_checked: Option<Instant>,
    arriving: usize,
    advanced: u64,
}

impl SafePoints {
    /// Creates the worker. `blobs` must know the drives of all regions.
    pub const fn new(metadata: Metadata, blobs: Blobs) -> Self {
        Self {
            metadata,
            blobs,
            aligned: None,
            rechecks: BTreeMap::new(),
            space_checked: None,
            arriving: 0,
            advanced: 0,
        }
    }

    /// Derives the regions from the drives. A region counts as offline unless most of its drives
    /// are readable. Regions that an operator has declared down are added by `with_declared_down`.
    fn observed_regions(&self) -> RegionAvailability {
        let mut balances = BTreeMap::<_, i64>::new();
        for drive in self.blobs.known_drives().iter() {
            *balances.entry(drive.region.clone()).or_default() +=
                if drive.state.readable() { 1 } else { -1 };
        }
        let offline = balances.iter().filter(|(_, balance)| **balance <= 0);
        RegionAvailability {
            offline: offline.map(|(region, _)| region.clone()).collect(),
            regions: balances.into_keys().collect(),
        }
    }

    async fn with_declared_down(
        &self,
        observed: &RegionAvailability,
    ) -> Result<RegionAvailability, MetadataError> {
        let mut availability = observed.clone();
        availability.offline.extend(
            self.metadata
                .regions_down()
                .await?
                .into_iter()
                .map(|it| it.0),
        );
        Ok(availability)
    }

    /// Creates and deletes safe points to match the current settings and regions. Returns whether
    /// more buckets may need such changes.
    async fn align(
        &mut self,
        token: &str,
        observed: &RegionAvailability,
    ) -> Result<bool, MetadataError> {
        let state = (token.to_owned(), observed.clone());
        // A process that has not seen the drives yet would consider every point unwanted.
        if self.aligned.as_ref() == Some(&state) || observed.regions.is_empty() {
            return Ok(false);
        }
        let availability = self.with_declared_down(observed).await?;
        let was_aligned = self.metadata.align_safe_points(&availability).await?;
        // Don't cache the result while a region is declared down, because lifting the declaration
        // changes neither the token nor the drives.
        self.aligned = (was_aligned && availability == *observed).then_some(state);
        Ok(!was_aligned)
    }

    /// Checks the points that are due. Returns whether one of them has more keys to check.
    async fn check(
        &mut self,
        due: &DuePoints,
        observed: &RegionAvailability,
    ) -> Result<bool, MetadataError> {
        let now = Instant::now();
        let known = std::mem::take(&mut self.rechecks);
        let reachable = due
            .arriving
            .iter()
            .filter(|it| !observed.offline.contains(&it.1));
        self.rechecks = reachable
            .map(|it| (it.clone(), known.get(it).copied().unwrap_or(now)))
            .collect();
        let mut next = Vec::from_iter(
            self.rechecks
                .iter()
                .filter(|it| *it.1 <= now)
                .map(|(point, at)| (*at, point.clone())),
        );
        next.sort();
        let mut has_more = next.len() > CHECKS_PER_ROUND;
        next.truncate(CHECKS_PER_ROUND);
        let metadata = &self.metadata;
        let check = |(_, point): (Instant, (BucketId, Region, u64))| async move {
            let arrival = metadata.check_safe_point(point.0, &point.1).await;
            (point, arrival)
        };
        let checks: Vec<_> = stream::iter(next)
            .map(check)
            .buffer_unordered(CHECKS_AT_ONCE)
            .collect()
            .await;
        let mut failure = None;
        for (point, arrival) in checks {
            let age = Duration::from_millis(metadata.now_ms().saturating_sub(point.2));
            let mut pause = (age / 10).clamp(BUSY_PAUSE, MAX_RECHECK);
            match arrival {
                Ok(Arrival::Complete) => self.advanced += 1,
                Ok(Arrival::Unchecked) => (has_more, pause) = (true, Duration::ZERO),
                Ok(Arrival::Waiting) => {}
                Err(error) => failure = Some(error),
            }
            self.rechecks.insert(point, now + pause);
        }
        failure.map_or(Ok(has_more), Err)
    }

    /// Drops old points whose data prevents a pool from accepting writes, and allows them to
    /// restart later.
    async fn drop_points_for_space(
        &mut self,
        due: &DuePoints,
        observed: &RegionAvailability,
    ) -> Result<(), MetadataError> {
        let drives = self.blobs.known_drives();
        let is_due = self
            .space_checked
            .is_none_or(|at| at.elapsed() >= SPACE_PERIOD);
        if !is_due || !(due.has_dropped || drives.iter().any(is_full)) {
            return Ok(());
        }
        self.space_checked = Some(Instant::now());
        let (availability, policies) = (
            self.with_declared_down(observed).await?,
            self.metadata.policies().await?,
        );
        let full = policies
            .iter()
            .map(|it| (it.name.as_str(), full_drives(it, &availability, &drives)));
        let full = BTreeMap::from_iter(full.filter(|it| !it.1.is_empty()));
        let (points, now_ms) = (self.metadata.safe_points().await?, self.metadata.now_ms());
        for point in &points {
            let is_due = point
                .dropped_ms
                .is_some_and(|it| now_ms.abs_diff(it) >= RECREATE_AFTER_MS);
            if is_due
                && !full.contains_key(&*point.policy)
                && !availability.offline.contains(&point.region)
            {
                self.metadata
                    .set_safe_point_dropped(point.bucket_id, &point.region, false)
                    .await?;
            }
        }
        let drives = BTreeMap::from_iter(
            full.values()
                .flatten()
                .map(|it| (it.id, min_freed_bytes(it))),
        );
        let in_full_pools =
            Vec::from_iter(points.iter().filter(|it| full.contains_key(&*it.policy)));
        for point in points_to_drop(&in_full_pools, drives.values().sum(), &availability, now_ms) {
            let SafePoint { bucket, region, .. } = point;
            self.metadata
                .set_safe_point_dropped(point.bucket_id, region, true)
                .await?;
            tracing::warn!(bucket, %region, bytes = point.kept.bytes, "dropped a safe point to free space");
        }
        Ok(())
    }
}

fn is_full(drive: &Drive) -> bool {
    drive.reason.starts_with(Drive::FULL)
}

/// Returns the minimum amount of freed space that justifies dropping a point.
fn min_freed_bytes(drive: &Drive) -> u64 {
    (drive.capacity_bytes / 100).min(1 << 30)
}

/// Returns the full drives of the policy's pools that are in online regions and reject writes.
fn full_drives<'a>(
    policy: &Policy,
    availability: &RegionAvailability,
    drives: &'a [Drive],
) -> Vec<&'a Drive> {
    let online = availability.regions.difference(&availability.offline);
    let mut schemes = Vec::from_iter(online.flat_map(|region| policy.schemes_in(region)));
    schemes.retain(|scheme| WhatIf::new(drives, scheme).writes() == Writes::Blocked);
    let is_in_pool = |drive| schemes.iter().any(|it| it.pool.admits(drive));
    Vec::from_iter(drives.iter().filter(|it| is_full(it) && is_in_pool(it)))
}

/// Returns the old points of the fewest buckets that together hold `wanted_bytes`. Returns nothing
/// if all old points together hold less, because the pool would stay full. Also returns nothing
/// while an earlier drop may still free space.
fn points_to_drop<'a>(
    points: &[&'a SafePoint],
    wanted_bytes: u64,
    availability: &RegionAvailability,
    now_ms: u64,
) -> Vec<&'a SafePoint> {
    let mut drops = points.iter().filter_map(|it| it.dropped_ms);
    if drops.any(|it| now_ms.abs_diff(it) < FREED_WITHIN_MS) {
        return Vec::new();
    }
    let may_drop = |point: &&SafePoint| {
        // Keep the point while another region is offline. If that region is lost, this point may be
        // the only complete state of the bucket.
        let is_source_offline = availability.offline.iter().any(|it| *it != point.region);
        let since_ms = point.as_of_ms.or(point.next_since_ms);
        since_ms.is_some_and(|it| it + MIN_DROP_AGE_MS <= now_ms) && !is_source_offline
    };
    let mut old = Vec::from_iter(points.iter().copied().filter(may_drop));
    old.sort_by_key(|it| (Reverse(it.kept.bytes), it.bucket_id));
    let (mut chosen, mut bytes) = (Vec::new(), 0);
    // Each point of a bucket reports the same bucket-wide total, so count it once.
    for of_bucket in old.chunk_by(|a, b| a.bucket_id == b.bucket_id) {
        chosen.extend(of_bucket);
        bytes += of_bucket[0].kept.bytes;
        if bytes >= wanted_bytes.max(1) {
            return chosen;
        }
    }
    Vec::new()
}

#[boxed]
impl Worker for SafePoints {
    fn name(&self) -> &'static str {
        "safe-points"
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let (due, observed) = (
            self.metadata.due_safe_points().await?,
            self.observed_regions(),
        );
        self.arriving = due.arriving.len() + due.to_cut.len();
        // A bucket that is corrupt or stays locked must not block the other steps.
        let aligned = self.align(&due.settings_token, &observed).await;
        let begun = match due.to_cut.is_empty() {
            true => Ok(()),
            false => self.metadata.begin_safe_points(due.to_cut.clone()).await,
        };
        let checked = self.check(&due, &observed).await;
        self.drop_points_for_space(&due, &observed).await?;
        begun?;
        Ok(match (aligned?, checked?) {
            (false, false) => Progress::Idle,
            _ => Progress::Busy,
        })
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        Some(Queue::Copies)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(if self.arriving > 0 {
            BUSY_PAUSE
        } else {
            IDLE_PAUSE
        })
        .await;
    }

    /// Allows the worker to run 90% of the time, because an older safe point means that more data
    /// is lost with a region.
    fn default_pace(&self) -> u8 {
        90
    }

    fn doing(&self) -> String {
        format!(
            "{} safe points advanced, {} on their way",
            self.advanced, self.arriving
        )
    }
}

#[cfg(test)]
mod tests {
    use holdfast_metadata::snapshots::KeptVersions;

    use super::*;

    fn availability(offline: &[&str]) -> RegionAvailability {
        let regions = |names: &[&str]| names.iter().map(|it| Region::parse(it).unwrap()).collect();
        RegionAvailability {
            regions: regions(&["east", "west"]),
            offline: regions(offline),
        }
    }

    fn point(bucket: i64, bytes: u64) -> SafePoint {
        SafePoint {
            bucket: bucket.to_string(),
            bucket_id: BucketId(bucket),
            policy: "both".to_owned(),
            region: Region::parse("west").unwrap(),
            as_of_ms: Some(0),
            next_since_ms: Some(5000),
            waits_for: None,
            is_outdated: false,
            dropped_ms: None,
            kept: KeptVersions { versions: 1, bytes },
            changes: 1,
            lost: 0,
        }
    }

    #[test]
    fn only_the_largest_old_points_are_dropped_and_only_if_that_frees_enough() {
        let mut points = [point(1, 10), point(2, 500), point(3, 700), point(4, 0)];
        let dropped = |points: &[SafePoint], wanted_bytes, offline: &[&str], now_ms| {
            let chosen = points_to_drop(
                &Vec::from_iter(points),
                wanted_bytes,
                &availability(offline),
                now_ms,
            );
            String::from_iter(chosen.iter().map(|it| it.bucket.as_str()))
        };
        assert_eq!(dropped(&points, 600, &["west"], MIN_DROP_AGE_MS), "3");
        assert_eq!(dropped(&points, 1000, &[], MIN_DROP_AGE_MS), "32");
        assert_eq!(dropped(&points, 2000, &[], MIN_DROP_AGE_MS), "");
        assert_eq!(dropped(&points, 600, &["east"], MIN_DROP_AGE_MS), "");
        assert_eq!(dropped(&points, 600, &[], MIN_DROP_AGE_MS - 1), "");

        (
            points[2].as_of_ms,
            points[2].next_since_ms,
            points[2].dropped_ms,
        ) = (None, None, Some(0));
        assert_eq!(dropped(&points, 400, &[], FREED_WITHIN_MS - 1), "");
        assert_eq!(dropped(&points, 400, &[], FREED_WITHIN_MS), "2");
    }
}
