//! Tests that reads prefer their own zone without losing fault tolerance.

use std::ops::Range;
use std::time::Duration;

use holdfast_storage_node::memory::{MemoryFault as Fault, MemoryRead};
use holdfast_types::{DriveId, FragmentIndex, FragmentStore as _};

use super::{Lab, bytes, location, read};
use crate::testing::{drive_in, store_of};
use crate::{RebuildOutcome, Receipt};

const STRIPE: usize = 4 * 4096;
const LAYOUT: &str = "4+2/4096";
const ZONES: [&str; 3] = ["a", "b", "c"];

/// Three zones with two drives each.
fn lab() -> Lab {
    let drives = ZONES.repeat(2).into_iter().enumerate();
    let drives = drives.map(|(node, zone)| drive_in(zone, &node.to_string()));
    Lab::over(store_of(drives.collect()), 64 << 20)
}

/// Reads a range. Returns the numbers of blocks that came from zone `a` and from other zones.
async fn traffic(lab: &Lab, receipt: &Receipt, range: Range<usize>, data: &[u8]) -> (u64, u64) {
    lab.store.take_reads();
    let asked = range.start as u64..range.end as u64;
    let got = read(lab.blobs.get(location(receipt), asked)).await;
    assert!(got.unwrap() == data[range]);
    blocks(lab, &lab.store.take_reads())
}

fn blocks(lab: &Lab, reads: &[MemoryRead]) -> (u64, u64) {
    let near = |read: &&MemoryRead| lab.store.is_near(read.drive);
    let count = |reads: &mut dyn Iterator<Item = &MemoryRead>| reads.map(|read| read.count).sum();
    (
        count(&mut reads.iter().filter(near)),
        count(&mut reads.iter().filter(|read| !near(read))),
    )
}

#[tokio::test]
async fn a_whole_object_takes_all_that_its_own_zone_has() {
    let data = bytes(90 * STRIPE, 1);
    for _each_placement in 0..10 {
        let lab = lab();
        let receipt = lab.put(LAYOUT, &data).await;
        assert_eq!(traffic(&lab, &receipt, 0..data.len(), &data).await.0, 0);
        lab.store.set_near("a");
        let all = traffic(&lab, &receipt, 0..data.len(), &data).await;
        assert_eq!(all, (90 * 2, 90 * 2), "two of four blocks a stripe");
    }
}

#[tokio::test]
async fn a_short_range_is_read_directly_and_a_copy_from_here() {
    let lab = lab();
    lab.store.set_near("a");
    let data = bytes(9 * STRIPE, 1);
    let receipt = lab.put(LAYOUT, &data).await;
    for block in 0..4 {
        let at = 3 * STRIPE + block * 4096;
        let (near, far) = traffic(&lab, &receipt, at + 5..at + 100, &data).await;
        assert_eq!(near + far, 1, "block {block}");
    }
    for copies in ["copies:3", "copies:6"] {
        let receipt = lab.put(copies, &data).await;
        let (near, far) = traffic(&lab, &receipt, 5..data.len(), &data).await;
        assert!(near > 0 && far == 0, "{copies}: {near} near, {far} far");
    }
}

#[tokio::test(start_paused = true)]
async fn near_drives_that_are_slow_away_or_damaged_are_passed_over() {
    let data = bytes(90 * STRIPE, 1);
    for fault in [
        Fault::Read,
        Fault::Rot,
        Fault::HangRead,
        Fault::SlowRead(Duration::from_secs(2)),
    ] {
        let lab = lab();
        lab.store.set_near("a");
        let receipt = lab.put(LAYOUT, &data).await;
        let drives = lab.store.drives().into_iter();
        let near: Vec<DriveId> = drives
            .map(|it| it.id)
            .filter(|it| lab.store.is_near(*it))
            .collect();
        near.iter().for_each(|drive| lab.store.fault(*drive, fault));
        let began = tokio::time::Instant::now();
        let got = lab.get(&receipt).await.unwrap();
        assert!(got == data, "{fault:?}");
        assert!(began.elapsed() < Duration::from_secs(2), "{fault:?}");
    }
}

#[tokio::test]
async fn a_repair_reads_what_is_near() {
    let lab = lab();
    lab.store.set_near("a");
    let receipt = lab.put(LAYOUT, &bytes(9 * STRIPE, 1)).await;
    let location = location(&receipt);
    let fragments: Vec<_> = location.fragments().collect();
    let mut far = fragments
        .into_iter()
        .filter(|(drive, _)| !lab.store.is_near(*drive));
    let (drive, id) = far.next().unwrap();
    assert!(lab.store.lose(drive, &id));
    lab.store.take_reads();
    let target: [(FragmentIndex, DriveId); 1] = [(id.index, drive)];
    let done = lab.blobs.rebuild(location, &target).await;
    assert_eq!(done.unwrap(), [RebuildOutcome::Written]);
    assert_eq!(blocks(&lab, &lab.store.take_reads()), (9 * 2, 9 * 2));
}
