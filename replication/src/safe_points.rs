//! The worker that keeps a safe point of each replicated bucket in each of its regions.
//!
//! `metadata/src/snapshots/safe_points.rs` has the rules. This worker adds what the database can't know: which regions
//! are offline, and which pools are full.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt as _, stream};
use holdfast_erasure::Blobs;
use holdfast_erasure::what_if::{WhatIf, Writes};
use holdfast_metadata::model::{BucketId, Policy};
use holdfast_metadata::queues::Queue;
use holdfast_metadata::snapshots::{Arrival, DuePoints, Reach, SafePoint};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{Drive, Region};
use tokio::time::Instant;

use crate::worker::{Progress, WorkError, Worker};

/// The pause between two rounds while a point is on its way, and otherwise.
const BUSY_PAUSE: Duration = Duration::from_secs(1);
const IDLE_PAUSE: Duration = Duration::from_secs(2);

/// Checks of one round, and those of them that run at once, because the database may be far.
const CHECKS_PER_ROUND: usize = 64;
const CHECKS_AT_ONCE: usize = 4;

/// A point that waits is checked again after a tenth of its age, but at least this often.
const MAX_RECHECK: Duration = Duration::from_secs(30);

/// How often the space and the regions that are declared down are read.
const SPACE_PERIOD: Duration = Duration::from_secs(10);

/// A younger point will free its space by itself.
const DROPPED_AFTER_MS: u64 = 60_000;

/// The least time without a point. A new one would fill the pool again before the operator has noticed.
const DROPPED_FOR_MS: u64 = 10 * 60_000;

/// The worker `safe-points`.
pub struct SafePoints {
    metadata: Metadata,
    blobs: Blobs,
    /// The settings and regions for which all buckets had the right points.
    aligned: Option<(String, Reach)>,
    /// By point and the beginning of its cut: when it is checked again.
    rechecks: BTreeMap<(BucketId, Region, u64), Instant>,
    space_checked: Option<Instant>,
    arriving: usize,
    advanced: u64,
}

impl SafePoints {
    /// `blobs` must show the drives of all regions.
    #[must_use]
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

    /// The regions by their drives, without the declarations of the operator.
    fn seen(&self) -> Reach {
        let mut balances = BTreeMap::<_, i64>::new();
        for drive in self.blobs.known_drives().iter() {
            *balances.entry(drive.region.clone()).or_default() +=
                if drive.state.readable() { 1 } else { -1 };
        }
        let offline = balances.iter().filter(|(_, balance)| **balance <= 0);
        Reach {
            offline: offline.map(|(region, _)| region.clone()).collect(),
            regions: balances.into_keys().collect(),
        }
    }

    async fn with_declared(&self, seen: &Reach) -> Result<Reach, MetadataError> {
        let mut reach = seen.clone();
        reach.offline.extend(
            self.metadata
                .regions_down()
                .await?
                .into_iter()
                .map(|it| it.0),
        );
        Ok(reach)
    }

    /// Returns whether more buckets may need it.
    async fn align(&mut self, token: &str, seen: &Reach) -> Result<bool, MetadataError> {
        let state = (token.to_owned(), seen.clone());
        // A process that has not seen the drives yet would take every point for unwanted.
        if self.aligned.as_ref() == Some(&state) || seen.regions.is_empty() {
            return Ok(false);
        }
        let reach = self.with_declared(seen).await?;
        let was_right = self.metadata.align_safe_points(&reach).await?;
        // The end of a declaration changes neither the token nor the drives.
        self.aligned = (was_right && reach == *seen).then_some(state);
        Ok(!was_right)
    }

    /// Checks the points that are due. Returns whether one of them has more keys to check.
    async fn check(&mut self, due: &DuePoints, seen: &Reach) -> Result<bool, MetadataError> {
        let now = Instant::now();
        let known = std::mem::take(&mut self.rechecks);
        let reachable = due
            .arriving
            .iter()
            .filter(|it| !seen.offline.contains(&it.1));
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

    /// Gives up old points whose bytes keep a pool from taking writes, and lets them begin again later.
    async fn follow_space(&mut self, due: &DuePoints, seen: &Reach) -> Result<(), MetadataError> {
        let drives = self.blobs.known_drives();
        let is_due = self
            .space_checked
            .is_none_or(|at| at.elapsed() >= SPACE_PERIOD);
        if !is_due || !(due.has_dropped || drives.iter().any(is_full)) {
            return Ok(());
        }
        self.space_checked = Some(Instant::now());
        let (reach, policies) = (
            self.with_declared(seen).await?,
            self.metadata.policies().await?,
        );
        let full = policies
            .iter()
            .filter(|it| is_out_of_space(it, &reach, &drives));
        let full = BTreeSet::from_iter(full.map(|it| &it.name));
        let now_ms = self.metadata.now_ms();
        for point in self.metadata.safe_points().await? {
            if let Some(is_dropped) = decide(&point, full.contains(&point.policy), &reach, now_ms) {
                let SafePoint {
                    bucket,
                    bucket_id,
                    region,
                    ..
                } = &point;
                self.metadata
                    .set_safe_point_dropped(*bucket_id, region, is_dropped)
                    .await?;
                if is_dropped {
                    tracing::warn!(bucket, %region, bytes = point.kept.bytes, "dropped a safe point to free space");
                }
            }
        }
        Ok(())
    }
}

fn is_full(drive: &Drive) -> bool {
    drive.reason.starts_with(Drive::FULL)
}

/// Whether a pool of the policy refuses writes in some online region, and has a full drive.
fn is_out_of_space(policy: &Policy, reach: &Reach, drives: &[Drive]) -> bool {
    let online = reach.regions.difference(&reach.offline);
    online
        .flat_map(|region| policy.schemes_in(region))
        .any(|scheme| {
            drives
                .iter()
                .any(|it| scheme.pool.admits(it) && is_full(it))
                && WhatIf::new(drives, &scheme).writes() == Writes::Blocked
        })
}

/// Whether a point is to be dropped, or to begin again. `None` if it stays as it is.
fn decide(point: &SafePoint, is_out_of_space: bool, reach: &Reach, now_ms: u64) -> Option<bool> {
    if let Some(dropped_ms) = point.dropped_ms {
        let may_begin = !is_out_of_space && !reach.offline.contains(&point.region);
        return (may_begin && now_ms.abs_diff(dropped_ms) >= DROPPED_FOR_MS).then_some(false);
    }
    // While another region is offline, this point may be all that is left of the bucket.
    let is_source_offline = reach.offline.iter().any(|it| *it != point.region);
    let is_old = point
        .as_of_ms
        .or(point.next_since_ms)
        .is_some_and(|it| it + DROPPED_AFTER_MS <= now_ms);
    (is_out_of_space && is_old && point.kept.bytes > 0 && !is_source_offline).then_some(true)
}

#[async_trait]
impl Worker for SafePoints {
    fn name(&self) -> &'static str {
        "safe-points"
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let (due, seen) = (self.metadata.due_safe_points().await?, self.seen());
        self.arriving = due.arriving.len() + due.to_cut.len();
        if !due.are_on {
            return Ok(Progress::Idle);
        }
        // A bucket that is locked for long, or damaged, must not stop the other steps.
        let aligned = self.align(&due.settings_token, &seen).await;
        let begun = match due.to_cut.is_empty() {
            true => Ok(()),
            false => self.metadata.begin_safe_points(due.to_cut.clone()).await,
        };
        let checked = self.check(&due, &seen).await;
        self.follow_space(&due, &seen).await?;
        begun?;
        Ok(match (aligned?, checked?) {
            (false, false) => Progress::Idle,
            _ => Progress::Busy,
        })
    }

    fn idle_until(&mut self) -> Option<Queue> {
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

    /// The age of the points is what a loss would cost.
    fn usual_pace(&self) -> u8 {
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
    use holdfast_metadata::snapshots::Kept;

    use super::*;

    fn reach(offline: &[&str]) -> Reach {
        let regions = |names: &[&str]| names.iter().map(|it| Region::parse(it).unwrap()).collect();
        Reach {
            regions: regions(&["east", "west"]),
            offline: regions(offline),
        }
    }

    #[test]
    fn only_an_old_point_that_frees_space_and_has_its_source_is_dropped() {
        let point = SafePoint {
            bucket: "runs".to_owned(),
            bucket_id: BucketId(1),
            policy: "both".to_owned(),
            region: Region::parse("west").unwrap(),
            as_of_ms: Some(0),
            next_since_ms: Some(5000),
            waits_for: None,
            is_outdated: false,
            dropped_ms: None,
            kept: Kept {
                versions: 1,
                bytes: 1,
            },
            changes: 1,
            lost: 0,
        };
        let later_ms = DROPPED_FOR_MS;
        assert_eq!(
            decide(&point, true, &reach(&["west"]), later_ms),
            Some(true)
        );
        assert_eq!(decide(&point, false, &reach(&["west"]), later_ms), None);
        assert_eq!(decide(&point, true, &reach(&["east"]), later_ms), None);
        assert_eq!(
            decide(&point, true, &reach(&["west"]), DROPPED_AFTER_MS - 1),
            None
        );
        let empty = SafePoint {
            kept: Kept::default(),
            ..point.clone()
        };
        assert_eq!(decide(&empty, true, &reach(&[]), later_ms), None);

        let dropped = SafePoint {
            dropped_ms: Some(0),
            ..point
        };
        assert_eq!(decide(&dropped, false, &reach(&[]), later_ms), Some(false));
        assert_eq!(decide(&dropped, false, &reach(&[]), later_ms - 1), None);
        assert_eq!(decide(&dropped, true, &reach(&[]), later_ms), None);
        assert_eq!(decide(&dropped, false, &reach(&["west"]), later_ms), None);
    }
}
