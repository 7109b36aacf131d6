//! Lets old copies leave a drive that is low on space before their grace period ends.
//!
//! They wait for the short reads that began before their move, as deleted objects do. A long download needs no such
//! protection: it looks up the placement again and continues on the new fragments.

use std::collections::HashMap;

use holdfast_metadata::MetadataError;
use holdfast_types::DriveId;

use crate::moves::Mover;
use crate::sweep::{Cutoff, Haste};

/// Less than a tenth free: the point at which the status calls a drive nearly full.
const LOW_SPACE_DIVISOR: u64 = 10;
/// The first deletes lift a drive just above the limit, so the early deletion must not end with them.
const STAYS_LOW_MS: u64 = 10 * 60_000;

pub(super) struct SpacePressure {
    haste: Haste,
    /// When each drive was last low on space.
    low_ms: HashMap<DriveId, u64>,
}

impl SpacePressure {
    pub(super) fn new(haste: Haste) -> Self {
        Self {
            haste,
            low_ms: HashMap::new(),
        }
    }

    /// Which old copies may leave `drive` now.
    pub(super) async fn cutoff(
        &self,
        mover: &Mover,
        drive: DriveId,
    ) -> Result<Cutoff, MetadataError> {
        match self.low_ms.contains_key(&drive) {
            true => self.haste.earliest_cutoff(&mover.metadata).await,
            false => Ok(Cutoff::after_grace()),
        }
    }

    /// Must be called often: a drive whose reserve exceeds the limit is full only for a second after a refused write.
    pub(super) fn check(&mut self, mover: &Mover) {
        let (drives, now_ms) = (mover.store.known_drives(), mover.metadata.now_ms());
        self.low_ms
            .retain(|_, at_ms| now_ms.abs_diff(*at_ms) < STAYS_LOW_MS);
        for drive in drives.iter().filter(|it| it.state.readable()) {
            if drive.is_full() || drive.free_bytes < drive.capacity_bytes / LOW_SPACE_DIVISOR {
                self.low_ms.insert(drive.id, now_ms);
            }
        }
    }
}
