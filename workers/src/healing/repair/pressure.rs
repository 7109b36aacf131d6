//! Allows the old copies of moved fragments on a drive that is low on space to be deleted before
//! their grace period ends.
//!
//! Like the data of deleted objects, the old copies are kept until the short reads that began
//! before the move have ended. A long download needs no such protection: it looks up the placement
//! again and continues with the new fragments.

use std::collections::HashMap;

use holdfast_metadata::MetadataError;
use holdfast_types::DriveId;

use crate::cleanup::sweep::{Cutoff, SweepPolicy};
use crate::placement::moves::Mover;

/// A drive is low on space if less than a tenth is free. The status reports it as nearly full at
/// the same point.
const LOW_SPACE_DIVISOR: u64 = 10;
/// How long a drive still counts as low on space. The first deletes bring it only just above the
/// limit, so early deletion must continue.
const LOW_SPACE_HOLD_MS: u64 = 10 * 60_000;

pub(super) struct SpacePressure {
    sweep_policy: SweepPolicy,
    /// When each drive was last low on space.
    low_ms: HashMap<DriveId, u64>,
}

impl SpacePressure {
    pub(super) fn new(sweep_policy: SweepPolicy) -> Self {
        Self {
            sweep_policy,
            low_ms: HashMap::new(),
        }
    }

    /// Returns the cutoff that determines which old copies may be deleted from `drive` now.
    pub(super) async fn cutoff(
        &self,
        mover: &Mover,
        drive: DriveId,
    ) -> Result<Cutoff, MetadataError> {
        match self.low_ms.contains_key(&drive) {
            true => self.sweep_policy.earliest_cutoff(&mover.metadata).await,
            false => Ok(Cutoff::after_grace()),
        }
    }

    /// Records the drives that are low on space. Must be called often: a drive with a large reserve
    /// rejects writes while more than a tenth is free, and is then reported as full for only a
    /// second.
    pub(super) fn check(&mut self, mover: &Mover) {
        let (drives, now_ms) = (mover.store.known_drives(), mover.metadata.now_ms());
        self.low_ms
            .retain(|_, at_ms| now_ms.abs_diff(*at_ms) < LOW_SPACE_HOLD_MS);
        for drive in drives.iter().filter(|it| it.state.readable()) {
            if drive.is_full() || drive.free_bytes < drive.capacity_bytes / LOW_SPACE_DIVISOR {
                self.low_ms.insert(drive.id, now_ms);
            }
        }
    }
}
