//! Decides when garbage may be deleted: after its grace period, or within seconds while drives are short of
//! space, and in neither case while a read in progress needs it.
//!
//! Each gateway reports the versions of its long reads, and a time that covers all its other reads, including
//! those that begin after the report ([`GatewayReads`]). A listed version stays. Any other may go if it was removed
//! before the time of every report, because a read that begins after a removal does not find the version.
//!
//! A gateway that stops reporting may be dead, frozen or cut off from the database. Its listed versions stay for
//! one grace period. Its time holds back the other garbage for [`SILENCE`] at most.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_erasure::Blobs;
use holdfast_metadata::cluster::GatewayReads;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{Drive, DriveState};
use uuid::Uuid;

/// See the module.
#[derive(Clone)]
pub struct Haste {
    blobs: Blobs,
    grace: Duration,
    was_short: bool,
    /// When space was last seen to be short.
    short_ms: Option<u64>,
}

/// Which garbage may be deleted in one step of the sweeper.
#[derive(Debug)]
pub(crate) struct Cutoff {
    taken: Instant,
    /// How long before the end of its grace period garbage was unneeded at `taken`; negative: how long after.
    unneeded_ms: i64,
    is_short: bool,
    /// The versions whose bytes stay.
    pub(super) being_read: Arc<BTreeSet<Uuid>>,
}

impl Haste {
    /// For bytes that are kept for `grace`. `blobs` has the drives, and the reads of this process.
    #[must_use]
    pub const fn new(blobs: Blobs, grace: Duration) -> Self {
        Self {
            blobs,
            grace,
            was_short: false,
            short_ms: None,
        }
    }

    /// Collects the reads of this process and the reports of all gateways.
    pub(super) async fn cutoff(&mut self, metadata: &Metadata) -> Result<Cutoff, MetadataError> {
        self.check_space(metadata);
        let mut cutoff = self.earliest_cutoff(metadata).await?;
        cutoff.is_short = self.was_short;
        Ok(cutoff)
    }

    /// The same for a caller that knows that space is short.
    pub(crate) async fn earliest_cutoff(
        &self,
        metadata: &Metadata,
    ) -> Result<Cutoff, MetadataError> {
        let gateways = metadata.gateway_reads().await?;
        let (taken, now_ms) = (Instant::now(), metadata.now_ms());
        let own = self.blobs.readers().open(Duration::ZERO);
        let mut cutoff = Cutoff {
            taken,
            unneeded_ms: unneeded_ms(self.grace, own.oldest_unlisted),
            is_short: true,
            being_read: Arc::new(own.versions.into_iter().map(Uuid::from_u128).collect()),
        };
        for gateway in &gateways {
            cutoff.respect(gateway, self.grace, now_ms);
        }
        Ok(cutoff)
    }

    /// Must be called often: a drive that refuses a write too large for it is full for a second at most.
    /// Returns whether space is short.
    pub(super) fn check_space(&mut self, metadata: &Metadata) -> bool {
        let now_ms = metadata.now_ms();
        // The embedded database often shares a disk with the drives, and has a reserve of its own.
        let is_database_full = metadata.is_embedded() && metadata.writable().is_err();
        if is_database_full || self.blobs.known_drives().iter().any(is_short) {
            self.short_ms = Some(now_ms);
        }
        let is_recent = |at_ms: u64| now_ms.abs_diff(at_ms) < STAYS_SHORT_MS;
        let is_short = self.short_ms.is_some_and(is_recent);
        if is_short != self.was_short {
            self.was_short = is_short;
            if is_short {
                tracing::warn!(
                    "drives are low on space: reclaiming deleted data without the grace period"
                );
            } else {
                tracing::info!(
                    "drives have free space again: deleted data is kept for the grace period"
                );
            }
        }
        is_short
    }
}

impl Cutoff {
    /// Garbage goes when its grace period ends.
    pub(crate) fn after_grace() -> Self {
        Self {
            taken: Instant::now(),
            unneeded_ms: i64::MAX,
            is_short: false,
            being_read: Arc::default(),
        }
    }

    /// How many milliseconds before the end of its grace period garbage may go now; negative: how many after.
    /// It falls as time passes, because reads that began after this cutoff was taken are not in it.
    pub(crate) fn sooner_ms(&self) -> i64 {
        let sooner_ms = self
            .unneeded_ms
            .saturating_sub(millis(self.taken.elapsed()));
        match self.is_short {
            true => sooner_ms,
            false => sooner_ms.min(0),
        }
    }

    fn respect(&mut self, gateway: &GatewayReads, grace: Duration, now_ms: u64) {
        let silence = Duration::from_millis(gateway.seen_ms_ago);
        if silence >= grace.max(THREE_REPORTS) {
            return;
        }
        let report = gateway.report.as_ref();
        let versions = report.iter().flat_map(|report| &report.versions);
        Arc::make_mut(&mut self.being_read).extend(versions);
        if silence >= SILENCE {
            return;
        }
        // The reads of a 0.4.0 gateway are unknown, and rely on the whole grace period.
        let allowed_ms = report.map_or(0, |report| {
            let age = Duration::from_millis(now_ms.saturating_sub(report.others_since_ms));
            unneeded_ms(Duration::from_millis(report.grace_ms), age)
        });
        self.unneeded_ms = self.unneeded_ms.min(allowed_ms);
    }
}

/// How long before the end of `grace` garbage is older than a read of this age, and than the margin.
fn unneeded_ms(grace: Duration, oldest_read: Duration) -> i64 {
    let kept_for = oldest_read + MARGIN.min(grace / 10);
    // Rounded up.
    millis(grace) - millis(kept_for) - 1
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Whether a drive that could take writes has next to no room for them.
fn is_short(drive: &Drive) -> bool {
    let is_low = drive.free_bytes < drive.capacity_bytes / SHORT_SHARE;
    drive.is_full() || (drive.state == DriveState::Online && is_low)
}

/// Below a fiftieth of its capacity a drive is short of room.
const SHORT_SHARE: u64 = 50;
/// The first deletes leave a drive barely above its reserve, so the sweep must not end with them.
const STAYS_SHORT_MS: u64 = 10 * 60_000;
/// A removal is dated when its transaction begins, and reads still find the version until it commits.
const MARGIN: Duration = Duration::from_secs(15);
/// With the margin, a dead gateway keeps a full store full for less than a minute.
const SILENCE: Duration = Duration::from_secs(30);
/// A report counts at least this long, however short the grace period is.
const THREE_REPORTS: Duration = Duration::from_secs(15);
