//! Reads from a region behind a slow link, in simulated time.

use std::time::Duration;

use holdfast_storage_node::memory::MemoryFault;
use holdfast_types::FragmentStore as _;

use super::{Lab, bytes};
use crate::testing::region;

#[tokio::test(start_paused = true)]
async fn fast_local_reads_do_not_make_far_ones_late() {
    let (lab, data) = (Lab::new(6), bytes(100_000, 1));
    let receipt = lab.put("4+2/4096", &data).await;
    let health = &lab.blobs.shared.health;
    (0..64).for_each(|_| health.read_took(Duration::from_millis(1)));
    let local = health.hedge_after();
    let round_trip = Duration::from_millis(80);
    lab.store.set_round_trip(region(), round_trip);
    for drive in lab.store.drives() {
        lab.store
            .fault(drive.id, MemoryFault::SlowRead(round_trip * 4));
    }
    for _ in 0..10 {
        assert_eq!(lab.get(&receipt).await.unwrap(), data);
    }
    assert!(lab.store.take_reads().iter().all(|read| read.index.0 < 4));
    assert_eq!(health.hedge_after(), local);

    // A drive that hangs there is still read around.
    lab.store
        .fault(receipt.placement.drives[0].unwrap(), MemoryFault::HangRead);
    assert_eq!(lab.get(&receipt).await.unwrap(), data);
    assert_eq!(lab.blobs.counters().reads_failed, 0);
}
