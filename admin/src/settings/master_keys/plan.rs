//! Chooses the threshold for splitting the master keys into secret shares, one per drive. The
//! *threshold* is the number of shares needed to rebuild the keys.
//!
//! The threshold is one more than the number of drive losses that the storage policies promise to
//! survive, so drives that fail together reveal nothing. It is lower if the remaining drives could
//! not rebuild the keys otherwise. It is 1 only if a full copy of an object can be on every drive.

use holdfast_macros::boxed;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_storage_node::folders::FoundDrive;
use holdfast_types::Layout;

use super::share::SetHeader;

/// The drives and layouts that determine which losses the keys must survive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StoreShape {
    /// Number of drives in the store, online or not.
    pub(super) drives: usize,
    /// Number of drives that have been offline so long that repair treats them as lost.
    pub(super) lost: usize,
    pub(super) layouts: Vec<Layout>,
    /// The highest parity of the stored objects; `None` until they are counted.
    pub(super) stored_parity: Option<usize>,
}

/// A running server. Each pass reads the server's shape again once it holds the lock.
#[boxed]
pub(crate) trait ShapeSource: Sync {
    /// Returns the store's current shape and its readable drives.
    async fn shape_for_keys(&self) -> Result<(StoreShape, Vec<FoundDrive>), MetadataError>;
}

/// The requirements of a [`StoreShape`] for the shares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SharePlan {
    pub(super) may_lose: usize,
    /// Whether a single drive must be enough to rebuild the keys.
    pub(super) needs_single_drive: bool,
}

impl SharePlan {
    pub(super) fn new(shape: &StoreShape, newest: Option<&SetHeader>) -> Self {
        let stored = (shape.stored_parity).unwrap_or(newest.map_or(0, |it| it.may_lose));
        // The K of stored objects is not known, and a guess must not put a whole key on a drive.
        let stored_k = newest.map_or(2, |it| it.threshold.min(2));
        // Most objects with one copy outlive any one drive, so their keys must too.
        let layouts = (shape.layouts.iter()).map(|it| (it.k().into(), it.m().max(1).into()));
        let layouts: Vec<(usize, usize)> = layouts.chain([(stored_k, stored)]).collect();
        let survives = |(k, m): &(usize, usize)| shape.drives.saturating_sub(*k).min(*m);
        let is_everywhere = |(k, m): &(usize, usize)| *k == 1 && m + 1 + shape.lost >= shape.drives;
        Self {
            may_lose: layouts.iter().map(survives).max().unwrap_or(0),
            needs_single_drive: layouts.iter().any(is_everywhere),
        }
    }

    /// Returns the threshold for `holders` drives, of which up to `on_one_disk` share a disk.
    ///
    /// The threshold hides the keys from that disk only if the keys survive the loss of the disk
    /// plus the promised loss. The disk may be the system disk and no longer hold objects.
    pub(super) fn threshold(self, holders: usize, on_one_disk: usize) -> usize {
        let max = holders.saturating_sub(self.may_lose);
        let above_a_disk = Some(on_one_disk + 1).filter(|it| it + on_one_disk <= max);
        let wanted = (self.may_lose + 1).max(above_a_disk.unwrap_or(0));
        if self.needs_single_drive {
            1
        } else {
            wanted.min(max).max(2)
        }
    }
}

/// Returns the layouts of the policies, plus that of the weakest stored object if no policy has
/// that layout any more.
///
/// The layouts for small objects, which are copies with the same parity, are left out. Those
/// objects would outlast the others in a store that lacks drives, but that is not promised, and
/// matching it would put a whole key on each drive.
pub(super) async fn promised_layouts(
    metadata: &Metadata,
    mut weakest: Option<Layout>,
) -> Result<Vec<Layout>, MetadataError> {
    let mut layouts = Vec::new();
    for policy in metadata.policies().await? {
        let schemes = policy.schemes_in(metadata.region());
        let own = || schemes.iter().map(|it| it.layout);
        weakest = weakest.filter(|weakest| own().all(|it| it != *weakest));
        let is_for_small =
            |it: &Layout| own().any(|other| other.k() > it.k() && other.m() >= it.m());
        layouts.extend(own().filter(|it| !is_for_small(it)));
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
    fn the_thresholds_of_the_manual() {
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
    fn the_keys_survive_what_the_objects_do_and_are_whole_only_if_they_must_be() {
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
    fn the_keys_outlive_a_disk_with_many_drives() {
        let layout = "4+2".parse().unwrap();
        for (drives, threshold) in [(9, 3), (12, 3), (14, 3), (15, 7)] {
            assert_eq!(plan(layout, drives, 0).threshold(drives, 6), threshold);
        }
    }

    #[test]
    fn offline_drives_make_a_key_whole_only_once_repair_puts_objects_on_every_other_drive() {
        let (copies, erasure) = ("copies:2".parse().unwrap(), "2+2".parse().unwrap());
        assert_eq!(plan(copies, 3, 0).threshold(2, 1), 2);
        assert_eq!(plan(copies, 3, 1).threshold(2, 1), 1);
        assert_eq!(plan(erasure, 4, 2).threshold(2, 1), 2);
    }
}
