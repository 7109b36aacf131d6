//! Decides when garbage (the data of deleted objects) may be deleted: after its grace period, or
//! within seconds while drives are low on space, but never while a running read needs it.
//!
//! Each gateway reports its reads ([`GatewayReads`]). The report lists the object versions of the
//! long reads, and those versions are kept. The report also gives the earliest start time of all
//! other reads, including future ones. An unlisted version may be deleted if it was removed before
//! that time in every report, because a read that begins after the removal does not find the
//! version.
//!
//! A gateway that stops reporting may be dead, frozen or cut off from the database. Its listed
//! versions are kept for one grace period. Its reported time delays the other garbage by at most
//! [`MAX_SILENCE`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_erasure::Blobs;
use holdfast_metadata::cluster::GatewayReads;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{Drive, DriveState};
use uuid::Uuid;

/// The policy that decides when garbage may be deleted.
#[derive(Clone)]
pub struct SweepPolicy {
    blobs: Blobs,
    grace: Duration,
    was_space_low: bool,
    /// When space was last found to be low.
    space_low_at_ms: Option<u64>,
}

/// Which garbage may be deleted in one step of the sweeper.
#[derive(Debug)]
pub(crate) struct Cutoff {
    taken_at: Instant,
    /// By how much the grace period could be shortened at `taken_at` without harming a read that is
    /// not in `being_read`. A negative value means that it must be extended.
    grace_slack_ms: i64,
    is_space_low: bool,
    /// Whether the cutoff is for the blobs that caches have evicted.
    pub(super) is_for_evicted: bool,
    /// The versions that are being read and must be kept.
    pub(super) being_read: Arc<BTreeSet<Uuid>>,
}

impl SweepPolicy {
    /// Creates the policy for a grace period of `grace`. `blobs` provides the drives and the reads
    /// of this process.
    pub const fn new(blobs: Blobs, grace: Duration) -> Self {
        Self {
            blobs,
            grace,
            was_space_low: false,
            space_low_at_ms: None,
        }
    }

    /// Computes the cutoff from the reads of this process and the reports of all gateways.
    pub(super) async fn cutoff(&mut self, metadata: &Metadata) -> Result<Cutoff, MetadataError> {
        self.check_space(metadata);
        let mut cutoff = self.earliest_cutoff(metadata).await?;
        cutoff.is_space_low = self.was_space_low;
        Ok(cutoff)
    }

    /// Computes the cutoff for a caller that already knows that space is low.
    pub(crate) async fn earliest_cutoff(
        &self,
        metadata: &Metadata,
    ) -> Result<Cutoff, MetadataError> {
        let gateways = metadata.gateway_reads().await?;
        let (taken, now_ms) = (Instant::now(), metadata.now_ms());
        let local_reads = self.blobs.readers().open(Duration::ZERO);
        let mut cutoff = Cutoff {
            taken_at: taken,
            grace_slack_ms: grace_slack_ms(self.grace, local_reads.oldest_unlisted),
            is_space_low: true,
            is_for_evicted: false,
            being_read: Arc::new(
                local_reads
                    .versions
                    .into_iter()
                    .map(Uuid::from_u128)
                    .collect(),
            ),
        };
        for gateway in &gateways {
            cutoff.restrict_for(gateway, self.grace, now_ms);
        }
        Ok(cutoff)
    }

    /// Returns whether space is low. Must be called often: a drive that rejects a write as too
    /// large is reported as full for at most a second.
    pub(super) fn check_space(&mut self, metadata: &Metadata) -> bool {
        let now_ms = metadata.now_ms();
        // The embedded database often shares a disk with the drives, and has its own reserve.
        let is_database_full = metadata.is_embedded() && metadata.writable().is_err();
        if is_database_full || self.blobs.known_drives().iter().any(is_low_on_space) {
            self.space_low_at_ms = Some(now_ms);
        }
        let is_recent = |at_ms: u64| now_ms.abs_diff(at_ms) < LOW_SPACE_HOLD_MS;
        let is_space_low = self.space_low_at_ms.is_some_and(is_recent);
        if is_space_low != self.was_space_low {
            self.was_space_low = is_space_low;
            if is_space_low {
                tracing::warn!(
                    "drives are low on space: reclaiming deleted data without the grace period"
                );
            } else {
                tracing::info!(
                    "drives have free space again: deleted data is kept for the grace period"
                );
            }
        }
        is_space_low
    }
}

impl Cutoff {
    /// Returns a cutoff that allows deletion when the grace period ends.
    pub(crate) fn after_grace() -> Self {
        Self {
            taken_at: Instant::now(),
            grace_slack_ms: i64::MAX,
            is_space_low: false,
            is_for_evicted: false,
            being_read: Arc::default(),
        }
    }

    /// Returns the cutoff for the blobs that caches have evicted. They are kept only for running
    /// reads.
    pub(super) fn for_evicted(&self) -> Self {
        Self {
            is_for_evicted: true,
            being_read: Arc::clone(&self.being_read),
            ..*self
        }
    }

    /// Returns how many milliseconds before the end of its grace period garbage may be deleted now.
    /// A negative value means after the end. The value decreases over time, because the cutoff does
    /// not cover reads that began after it was taken.
    pub(crate) fn grace_reduction_ms(&self) -> i64 {
        let grace_reduction_ms = self
            .grace_slack_ms
            .saturating_sub(millis(self.taken_at.elapsed()));
        match self.is_space_low || self.is_for_evicted {
            true => grace_reduction_ms,
            false => grace_reduction_ms.min(0),
        }
    }

    /// Restricts the cutoff so that the data that `gateway` is reading is kept.
    fn restrict_for(&mut self, gateway: &GatewayReads, grace: Duration, now_ms: u64) {
        let silence = Duration::from_millis(gateway.seen_ms_ago);
        if silence >= grace.max(MIN_REPORT_VALIDITY) {
            return;
        }
        let report = gateway.report.as_ref();
        let versions = report.iter().flat_map(|report| &report.versions);
        Arc::make_mut(&mut self.being_read).extend(versions);
        if silence >= MAX_SILENCE {
            return;
        }
        // A 0.4.0 gateway does not report its reads, which rely on the full grace period.
        let allowed_ms = report.map_or(0, |report| {
            let age = Duration::from_millis(now_ms.saturating_sub(report.others_since_ms));
            grace_slack_ms(Duration::from_millis(report.grace_ms), age)
        });
        self.grace_slack_ms = self.grace_slack_ms.min(allowed_ms);
    }
}

/// Returns by how much `grace` can be shortened so that garbage is still kept for as long as the
/// oldest read has been running, plus a safety margin.
fn grace_slack_ms(grace: Duration, oldest_read: Duration) -> i64 {
    let retention = oldest_read + MARGIN.min(grace / 10);
    // Subtracting 1 rounds `retention` up.
    millis(grace) - millis(retention) - 1
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Returns whether an otherwise writable drive has almost no free space.
fn is_low_on_space(drive: &Drive) -> bool {
    let is_low = drive.free_bytes < drive.capacity_bytes / LOW_SPACE_DIVISOR;
    drive.is_full() || (drive.state == DriveState::Online && is_low)
}

/// A drive is low on space if less than a fiftieth of its capacity is free.
const LOW_SPACE_DIVISOR: u64 = 50;
/// How long space counts as low after it was last seen to be low. The first deletes free only a
/// little space, so deletion without the grace period must continue for a while.
const LOW_SPACE_HOLD_MS: u64 = 10 * 60_000;
/// Safety margin. A removal is timestamped when its transaction begins, but reads still find the
/// version until it commits.
const MARGIN: Duration = Duration::from_secs(15);
/// How long a gateway that has stopped reporting delays deletion. With [`MARGIN`], this keeps the
/// delay for a full store under a minute.
const MAX_SILENCE: Duration = Duration::from_secs(30);
/// A report stays valid for at least this long, however short the grace period is.
const MIN_REPORT_VALIDITY: Duration = Duration::from_secs(15);
