//! Computes the impact of losing a drive for good: how many blobs have a fragment on it, and how
//! many more fragments they could then lose.
//!
//! This is checked before an operator removes a drive.
//!
//! The count scans the *placement sets*, the groups of blobs that lie on the same drives. A blob's
//! *spares* are the further fragment losses that it can survive.

use std::collections::HashSet;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::placement::index::{SetFilter, SetWalk};
pub use holdfast_model::status::DriveDependents;
use holdfast_types::{Drive, DriveId};

use crate::worker::WorkError;

/// Counts the fragments on `drive`, and the spares that their blobs would have left if it were
/// lost. `drives` gives the states of the other drives.
///
/// # Errors
/// A metadata query failed, or a placement is unreadable, so its blob may depend on the drive.
#[boxed]
pub async fn stake(
    metadata: &Metadata,
    drives: &[Drive],
    drive: DriveId,
) -> Result<DriveDependents, WorkError> {
    let others = drives
        .iter()
        .filter(|other| other.id != drive && other.state.readable());
    let readable: HashSet<DriveId> = others.map(|other| other.id).collect();
    // Retry an incomplete walk. If it missed a blob, the operator could remove that blob's last
    // spare.
    for _ in 0..ATTEMPTS {
        let mut dependents = DriveDependents::default();
        let mut walk = SetWalk::new(SetFilter::OnDrives(vec![drive]));
        while !walk.is_at_end() {
            for set in metadata.next_sets(&mut walk).await? {
                dependents.fragments += set.blobs;
                dependents.bytes += set.bytes;
                let spares = set.spares(|it| readable.contains(&it));
                *dependents.blobs_by_spares.entry(spares).or_default() += set.blobs;
            }
        }
        walk.require_readable()?;
        if walk.is_complete() {
            return Ok(dependents);
        }
    }
    Err(WorkError::Waiting(format!(
        "placements changed during each count of drive {drive}: pause the worker `placement-index` \
         and try again, then resume it"
    )))
}

const ATTEMPTS: usize = 5;
