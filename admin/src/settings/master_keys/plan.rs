//! Chooses the threshold for splitting the master keys into secret shares, one per drive. The
//! *threshold* is the number of shares needed to rebuild the keys. With a threshold of 1, every
//! share is a full copy of the keys.
//!
//! The keys must survive as many drive losses as the objects do. If that number is M, the threshold
//! is M + 1, so that M drives that are discarded together do not reveal the keys. The threshold is
//! lower if fewer than M + 1 drives would remain after M losses. It is 1 only if every drive can
//! hold a full copy of an object, because any one drive must then be readable alone.
//!
//! A *layout* says how an object is stored: in K data and M parity fragments, of which any K are
//! enough to read it. Full copies are the case K = 1.

use holdfast_macros::boxed;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_storage_node::folders::FoundDrive;
use holdfast_types::Layout;

use super::share::SetHeader;

/// The store's drive counts and layouts, which determine how many drive losses the keys must
/// survive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StoreShape {
    /// Number of drives in the store, online or not.
    pub(super) drives: usize,
    /// Number of drives that have been offline so long that repair treats them as lost.
    pub(super) lost: usize,
    /// The layouts that the keys must protect, from [`promised_layouts`].
    pub(super) layouts: Vec<Layout>,
    /// The highest M of any stored object. `None` until the background count of objects has
    /// finished.
    pub(super) stored_parity: Option<usize>,
}

/// Provides the [`StoreShape`] of a running server. An update of the shares calls it after taking
/// the lock on key changes, so that the update does not use an outdated shape.
#[boxed]
pub(crate) trait ShapeSource: Sync {
    /// Returns the store's current shape and its readable drives.
    async fn shape_for_keys(&self) -> Result<(StoreShape, Vec<FoundDrive>), MetadataError>;
}

/// What the shares must achieve for a given [`StoreShape`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SharePlan {
    /// Number of drive losses that the keys must survive.
    pub(super) may_lose: usize,
    /// Whether a single drive must be enough to rebuild the keys.
    pub(super) needs_single_drive: bool,
}

impl SharePlan {
    /// Computes the plan. `newest` describes the newest shares on the drives, if there are any.
    pub(super) fn new(shape: &StoreShape, newest: Option<&SetHeader>) -> Self {
        let stored_m = (shape.stored_parity).unwrap_or(newest.map_or(0, |it| it.may_lose));
        // The K of the stored objects is not known. Guessing K = 1 could lower the threshold to 1
        // and put the complete keys on every drive. So assume K = 2, unless the newest shares
        // already have a threshold of 1.
        let stored_k = newest.map_or(2, |it| it.threshold.min(2));
        // Treat M = 0 as M = 1. Without parity, a lost drive destroys only the objects that were on
        // it. The keys must survive that loss, so that the other objects stay readable.
        let layouts = (shape.layouts.iter()).map(|it| (it.k().into(), it.m().max(1).into()));
        let layouts: Vec<(usize, usize)> = layouts.chain([(stored_k, stored_m)]).collect();
        let tolerated_losses = |(k, m): &(usize, usize)| shape.drives.saturating_sub(*k).min(*m);
        let has_copy_on_every_drive =
            |(k, m): &(usize, usize)| *k == 1 && m + 1 + shape.lost >= shape.drives;
        Self {
            may_lose: layouts.iter().map(tolerated_losses).max().unwrap_or(0),
            needs_single_drive: layouts.iter().any(has_copy_on_every_drive),
        }
    }

    /// Returns the threshold for shares on `holders` drives. Several drives can be folders on one
    /// physical disk, and `on_one_disk` is the largest such group.
    ///
    /// The threshold is raised above `on_one_disk`, so that this disk alone does not reveal the
    /// keys. That is done only if enough shares would remain after losing the disk and `may_lose`
    /// more drives. The two losses are added up because the disk may no longer hold any objects,
    /// for example if it is the system disk. The objects would then survive both losses, so the
    /// keys must too.
    pub(super) fn threshold(self, holders: usize, on_one_disk: usize) -> usize {
        let max = holders.saturating_sub(self.may_lose);
        let above_one_disk = Some(on_one_disk + 1).filter(|it| it + on_one_disk <= max);
        let wanted = (self.may_lose + 1).max(above_one_disk.unwrap_or(0));
        if self.needs_single_drive {
            1
        } else {
            wanted.min(max).max(2)
        }
    }
}

/// Returns the layouts that the keys must protect: those of the storage policies, and `weakest` if
/// no policy uses it any more. `weakest` is the layout of the least protected stored object.
///
/// A policy's layout for small objects is left out. It stores full copies with the same M, so a
/// small object can stay readable from one drive when the large objects are already lost. The store
/// does not promise that. To keep the keys readable in that case too, every drive would need a
/// complete copy of them.
pub(super) async fn promised_layouts(
    metadata: &Metadata,
    mut weakest: Option<Layout>,
) -> Result<Vec<Layout>, MetadataError> {
    let mut layouts = Vec::new();
    for policy in metadata.policies().await? {
        let schemes = policy.schemes_in(metadata.region());
        let policy_layouts = || schemes.iter().map(|it| it.layout);
        weakest = weakest.filter(|weakest| policy_layouts().all(|it| it != *weakest));
        let is_for_small_objects =
            |it: &Layout| policy_layouts().any(|other| other.k() > it.k() && other.m() >= it.m());
        layouts.extend(policy_layouts().filter(|it| !is_for_small_objects(it)));
    }
    layouts.extend(weakest);
    Ok(layouts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(layout: Layout, drives: usize, lost: usize) -> SharePlan {
        let shape = StoreShape {
            drives,
            lost,
            layouts: vec![layout],
            stored_parity: Some(layout.m().into()),
        };
        SharePlan::new(&shape, None)
    }

    #[test]
    fn thresholds_match_the_documentation() {
        for (layout, drives, threshold) in [
            ("copies:1", 1, 1),
            ("copies:2", 2, 1),
            ("copies:2", 3, 2),
            ("copies:3", 3, 1),
            ("2+2", 4, 2),
            ("3+2", 5, 3),
            ("4+2", 6, 3),
            ("4+2", 99, 3),
            ("12+4", 16, 5),
            // A drive was removed before its replacement was added.
            ("2+2", 3, 2),
        ] {
            let plan = plan(layout.parse().unwrap(), drives, 0);
            assert_eq!(plan.threshold(drives, 1), threshold, "{layout} on {drives}");
        }
    }

    #[test]
    fn keys_survive_m_losses_and_one_disk_reveals_them_only_if_unavoidable() {
        let layouts = "copies:2 copies:3 copies:4 2+1 2+2 3+3 4+2 8+3".split(' ');
        for layout in layouts.map(|it| it.parse::<Layout>().unwrap()) {
            let (width, m) = (usize::from(layout.width()), usize::from(layout.m()));
            for (drives, on_one_disk) in (width..30).flat_map(|it| [(it, 1), (it, 2), (it, it)]) {
                let threshold = plan(layout, drives, 0).threshold(drives, on_one_disk);
                assert!(drives - m >= threshold, "{layout} on {drives}");
                let can_hide =
                    (m + 1).min(drives - m) > on_one_disk || drives - m > 2 * on_one_disk;
                assert_eq!(threshold > on_one_disk, can_hide, "{layout} on {drives}");
            }
        }
    }

    #[test]
    fn threshold_exceeds_one_disks_shares_only_if_keys_survive_its_loss() {
        let layout = "4+2".parse().unwrap();
        for (drives, threshold) in [(9, 3), (12, 3), (14, 3), (15, 7)] {
            assert_eq!(plan(layout, drives, 0).threshold(drives, 6), threshold);
        }
    }

    #[test]
    fn threshold_drops_to_one_only_when_every_remaining_drive_has_a_full_copy() {
        let (copies, erasure) = ("copies:2".parse().unwrap(), "2+2".parse().unwrap());
        assert_eq!(plan(copies, 3, 0).threshold(2, 1), 2);
        assert_eq!(plan(copies, 3, 1).threshold(2, 1), 1);
        assert_eq!(plan(erasure, 4, 2).threshold(2, 1), 2);
    }
}
