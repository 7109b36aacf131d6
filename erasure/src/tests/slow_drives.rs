//! Tests that writes avoid slow drives without losing fault tolerance. The clock is simulated.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use holdfast_storage_node::memory::MemoryFault;
use holdfast_types::{Drive, FragmentStore as _};
use tokio::time::sleep;

use super::{Lab, bytes};
use crate::testing::{drive_in, store_of};

const DELAY: Duration = Duration::from_millis(300);

/// Creates eight nodes. Zone c has only two, so 4+2 needs both of them.
fn cluster(drives_per_node: usize, slow_nodes: &[&str]) -> Lab {
    let nodes = ["a1", "a2", "a3", "b1", "b2", "b3", "c1", "c2"].repeat(drives_per_node);
    let drives = nodes.iter().map(|node| drive_in(&node[..1], node));
    let lab = Lab::over(store_of(drives.collect()), 64 << 20);
    for drive in lab.store.drives() {
        if slow_nodes.contains(&&*drive.node) {
            lab.store.fault(drive.id, MemoryFault::SlowCommit(DELAY));
        }
    }
    lab
}

/// Performs 200 writes, ten per second, and returns how many use `node`. Asserts that each uses six
/// nodes, two in each zone.
async fn writes_on(lab: &Lab, node: &str) -> usize {
    let mut count = 0;
    for _ in 0..200 {
        let receipt = lab.put("4+2", &bytes(100, 1)).await;
        let mut used: Vec<Drive> = lab.store.drives();
        used.retain(|it| receipt.placement.drives.contains(&Some(it.id)));
        let nodes: BTreeSet<&str> = used.iter().map(|it| &*it.node).collect();
        let zones: String = nodes.iter().map(|node| &node[..1]).collect();
        assert_eq!(zones, "aabbcc");
        count += usize::from(nodes.contains(node));
        sleep(Duration::from_millis(100)).await;
    }
    count
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_is_avoided_and_reported_until_it_recovers() {
    // The larger pool has placement groups.
    for drives_per_node in [1, 3] {
        let lab = cluster(drives_per_node, &["a1"]);
        writes_on(&lab, "a1").await;
        assert!(writes_on(&lab, "a1").await <= 5);
        let reported = lab.blobs.slow_drives();
        assert!(!reported.is_empty());
        for drive in lab.store.drives() {
            assert!(drive.node == "a1" || !reported.contains_key(&drive.id));
        }
        lab.store.heal();
        assert!(writes_on(&lab, "a1").await > 50);
        assert!(lab.blobs.slow_drives().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_without_an_equal_substitute_keeps_its_fragments() {
    let lab = cluster(2, &["a1", "c1"]);
    assert_eq!(writes_on(&lab, "c1").await, 200);
    assert!(writes_on(&lab, "a1").await <= 13);
    assert!(!lab.blobs.slow_drives().is_empty());
    sleep(Duration::from_secs(601)).await;
    lab.store.heal();
    lab.put("4+2", &bytes(100, 1)).await;
    assert!(
        lab.blobs.slow_drives().is_empty(),
        "old measurements expire"
    );
}

#[tokio::test(start_paused = true)]
async fn neither_general_load_nor_one_pause_makes_a_drive_slow() {
    let is_any_slow = |lab: &Lab| {
        let all = || lab.store.drives().into_iter().map(|it| it.id);
        // The first call may be a trial.
        (0..2).any(|_| !lab.blobs.shared.slow_drives.to_avoid(all()).is_empty())
    };
    let loaded = cluster(1, &["a1", "a2", "a3", "b1", "b2", "b3", "c1", "c2"]);
    writes_on(&loaded, "a1").await;
    assert!(!is_any_slow(&loaded));

    let (paused, data) = (cluster(1, &["c1"]), bytes(100, 1));
    join_all((0..20).map(|_| paused.put("4+2", &data))).await;
    assert!(!is_any_slow(&paused));
}
