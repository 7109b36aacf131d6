//! Selects the drives with which a drive's write speed is compared, to detect slow drives. A *far*
//! zone is behind a high-latency or low-bandwidth link. All its drives lag, and none should count
//! as slow for that, so they are compared only with each other.

use std::collections::BTreeMap;

use holdfast_types::{DriveId, FragmentStore};

use super::{BlobWrite, SLOW_FACTOR, STALL_TIMEOUT};
use crate::get::congestion::is_far;
use crate::put::slow_drives::CommitTime;

impl BlobWrite<'_> {
    /// Records commit times, comparing near drives with each other and the drives of each far zone
    /// with each other.
    pub(super) fn record_commits(&self, mut commits: Vec<CommitTime>) {
        let mut by_zone = BTreeMap::<String, Vec<CommitTime>>::new();
        // If all drives are far, the write goes to another region. Its drives are all behind the
        // same link, so they are compared as one group.
        if !commits
            .iter()
            .all(|it| is_far_drive(&*self.store, it.drive))
        {
            commits.retain(|commit| {
                let Some(zone) = far_zone(&*self.store, commit.drive) else {
                    return true;
                };
                by_zone.entry(zone).or_default().push(*commit);
                false
            });
        }
        for peers in by_zone.values_mut().chain([&mut commits]) {
            self.shared.slow_drives.record(peers);
        }
    }

    /// Returns whether a fragment is in a far zone and is about as fast as another fragment there.
    pub(super) fn keeps_up_with_far_zone(&self, index: usize) -> bool {
        let measure = |index: usize| {
            let fragment = &self.fragments[index];
            Some((far_zone(&*self.store, fragment.drive()?)?, fragment.busy()?))
        };
        measure(index).is_some_and(|(zone, busy)| {
            let others = (0..self.fragments.len()).filter(|other| *other != index);
            let mut peers = others.filter_map(measure).filter(|it| it.0 == zone);
            peers.any(|(_, peer)| busy <= STALL_TIMEOUT + peer * SLOW_FACTOR)
        })
    }
}

fn is_far_drive(store: &dyn FragmentStore, drive: DriveId) -> bool {
    let round_trip = store.round_trip_to(drive);
    round_trip.is_some_and(|it| is_far(store, it.shortest))
}

/// Returns the drive's zone if that zone is far. Returns `None` if the drive is near, or if another
/// node of its zone is near. In that case the delay comes from the drive's own node and not from
/// the link.
fn far_zone(store: &dyn FragmentStore, drive: DriveId) -> Option<String> {
    let drives = is_far_drive(store, drive).then(|| store.known_drives())?;
    let drive = drives.iter().find(|it| it.id == drive)?;
    let neighbour = drives.iter().find(|it| {
        it.zone == drive.zone
            && it.region == drive.region
            && it.node != drive.node
            && it.state.readable()
    });
    let is_zone_far = neighbour.is_none_or(|it| is_far_drive(store, it.id));
    is_zone_far.then(|| drive.zone.clone())
}
