//! Tests of puts that lose more drives mid-write than the write rule allows, and succeed on other
//! drives.

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_storage_node::memory::{MemoryFault as Fault, MemoryStore};
use holdfast_types::{Drive, DriveId, DriveState, FailureDomain, FragmentStore as _};
use tokio::time::Instant;

use super::{Lab, body, body_with, bytes, location, spec};
use crate::put::WRITE_DEADLINE;
use crate::testing::{drive_in, store_of};
use crate::{PutError, PutSpec, QuorumLost, Receipt};

const STRIPE: usize = 4 * 4096;
const LAYOUT: &str = "4+2/4096";
const ZONES: [&str; 3] = ["a", "b", "c"];

/// Three zones of two nodes with two drives each.
fn lab() -> Lab {
    let nodes = ZONES.iter().flat_map(|zone| [(zone, "1"), (zone, "2")]);
    let drives = nodes.flat_map(|(zone, node)| [(); 2].map(|()| drive_in(zone, node)));
    Lab::over(store_of(drives.collect()), 64 << 20)
}

fn in_zone(lab: &Lab, zone: &str) -> Vec<DriveId> {
    let drives = lab.store.drives().into_iter();
    let inside = drives.filter(|drive| drive.zone == zone);
    inside.map(|drive| drive.id).collect()
}

/// Asserts that the receipt accounts for every fragment in the store, and that each is on the drive
/// that the receipt names.
fn nothing_is_unknown(lab: &Lab, receipt: &Receipt) {
    let location = location(receipt);
    let mut known: Vec<_> = location.fragments().collect();
    for (drive, id) in &known {
        assert!(lab.store.has(*drive, id), "it is durable");
    }
    let strays = receipt.strays.iter();
    known.extend(strays.map(|stray| (stray.drive, location.fragment_id(stray.index))));
    known.retain(|(drive, id)| lab.store.has(*drive, id));
    assert_eq!(lab.store.fragment_count(), known.len());
    assert_eq!(lab.blobs.memory_use().writes_bytes, 0);
    assert_eq!(lab.blobs.memory_use().reads_bytes, 0);
}

/// Returns the number of fragments left if the node with the most fragments also fails.
fn without_a_node(lab: &Lab, receipt: &Receipt) -> usize {
    let mut nodes: BTreeMap<(String, String), usize> = BTreeMap::new();
    let has_one = |drive: &Drive| receipt.placement.drives.contains(&Some(drive.id));
    for drive in lab.store.drives().into_iter().filter(has_one) {
        *nodes.entry((drive.zone, drive.node)).or_default() += 1;
    }
    nodes.values().sum::<usize>() - nodes.values().max().unwrap()
}

/// Returns the drives with no write in progress.
fn idle(store: &MemoryStore) -> impl Iterator<Item = Drive> {
    let busy: Vec<DriveId> = store.writing().into_iter().map(|it| it.0).collect();
    let drives = store.drives().into_iter();
    drives.filter(move |drive| !busy.contains(&drive.id))
}

#[tokio::test(start_paused = true)]
async fn a_zone_that_goes_at_any_point_of_a_put_does_not_end_it() {
    let len = 20 * STRIPE - 5;
    let data = bytes(len, 1);
    for protect in [FailureDomain::Drive, FailureDomain::Node] {
        for zone in ZONES {
            for at in [0, STRIPE, 4 * STRIPE, 19 * STRIPE, len] {
                let lab = lab();
                let (store, away) = (lab.store.clone(), in_zone(&lab, zone));
                let body = body_with(&data, at, move || store.away(&away));
                let spec = PutSpec {
                    protect,
                    ..spec(LAYOUT, len)
                };
                let story = format!("{protect:?}: {zone} at {at}");
                let receipt = lab.blobs.put(spec, body).await.expect(&story);
                match protect {
                    FailureDomain::Node => assert!(without_a_node(&lab, &receipt) >= 4, "{story}"),
                    _ => assert!(receipt.debts.len() <= 1, "{story}: {:?}", receipt.debts),
                }
                nothing_is_unknown(&lab, &receipt);
                assert_eq!(lab.store.open_writers(), 0, "{story}");
                assert!(lab.get(&receipt).await.unwrap() == data, "{story}");
            }
        }
    }
}

/// Puts 20 stripes, and calls `happens` at the ninth.
async fn put_while(
    lab: &Lab,
    protect: FailureDomain,
    happens: impl FnOnce() + Send + 'static,
) -> Result<Receipt, QuorumLost> {
    let data = bytes(20 * STRIPE, 1);
    let spec = PutSpec {
        protect,
        ..spec(LAYOUT, data.len())
    };
    let put = lab.blobs.put(spec, body_with(&data, 9 * STRIPE, happens));
    match put.await {
        Ok(receipt) => {
            assert!(lab.get(&receipt).await.unwrap() == data);
            Ok(receipt)
        }
        Err(PutError::Quorum(lost)) => Err(lost),
        Err(other) => panic!("{other}"),
    }
}

#[tokio::test(start_paused = true)]
async fn where_zones_are_protected_two_of_them_are_too_few() {
    for is_noticed in [true, false] {
        let lab = lab();
        let (store, away) = (lab.store.clone(), in_zone(&lab, "b"));
        let lost = put_while(&lab, FailureDomain::Zone, move || {
            store.away(&away);
            for drive in away.iter().filter(|_| is_noticed) {
                store.set_state(*drive, DriveState::NotResponding, "taken away");
            }
        });
        let lost = lost.await.unwrap_err();
        assert_eq!(lost.durable, 4, "{lost}");
        tokio::time::sleep(Duration::from_secs(1)).await;
        // If the put knows that no drives can replace the failed ones, it fails before the body
        // ends.
        let left = if is_noticed { 0 } else { 4 };
        assert_eq!((lost.left.len(), lab.store.fragment_count()), (left, left));
    }
}

#[tokio::test(start_paused = true)]
async fn drives_that_fail_at_the_rebuilding_are_replaced_too() {
    for fault in [
        Fault::Create,
        Fault::Write(0),
        Fault::Write(13),
        Fault::Commit,
        Fault::HangCommit,
    ] {
        let lab = lab();
        let (store, away) = (lab.store.clone(), in_zone(&lab, "a"));
        let receipt = put_while(&lab, FailureDomain::Drive, move || {
            store.away(&away);
            // Fail one drive in each other zone, where two drives could take a fragment.
            let fail = idle(&store).filter(|drive| drive.zone != "a" && drive.node == "1");
            fail.for_each(|drive| store.fault(drive.id, fault));
        });
        let receipt = receipt.await.unwrap_or_else(|it| panic!("{fault:?}: {it}"));
        assert!(receipt.debts.len() <= 1, "{fault:?}: {:?}", receipt.debts);
        nothing_is_unknown(&lab, &receipt);
    }
}

#[tokio::test(start_paused = true)]
async fn what_can_not_be_rebuilt_in_time_is_an_error_that_names_what_is_left() {
    let lab = lab();
    let (store, away) = (lab.store.clone(), in_zone(&lab, "a"));
    let began = Instant::now();
    let lost = put_while(&lab, FailureDomain::Drive, move || {
        store.away(&away);
        idle(&store).for_each(|drive| store.fault(drive.id, Fault::HangWrite(3)));
    });
    let lost = lost.await.unwrap_err();
    assert_eq!(lost.durable, 4, "{lost}");
    assert!(began.elapsed() <= WRITE_DEADLINE + Duration::from_secs(1));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(lab.store.fragment_count(), 4);
    assert_eq!(lab.store.open_writers(), 0);
    lab.store.heal();
    lab.blobs.delete(lost.left).await;
    assert_eq!(lab.store.fragment_count(), 0, "all of it was named");
}

#[tokio::test(start_paused = true)]
async fn a_commit_whose_answer_is_lost_is_found_done() {
    // A commit that was requested twice is recognized as successful, whatever the other drives
    // report.
    for (fault, count) in [(Fault::LostReply, 4), (Fault::Twice, 1), (Fault::Twice, 6)] {
        let lab = Lab::new(6);
        for drive in &lab.store.drives()[..count] {
            lab.store.fault(drive.id, fault);
        }
        let data = bytes(9 * STRIPE, 1);
        let receipt = lab.put(LAYOUT, &data).await;
        assert_eq!(receipt.debts, [], "{fault:?}");
        nothing_is_unknown(&lab, &receipt);
        assert_eq!(lab.get(&receipt).await.unwrap(), data);
    }
}

#[tokio::test(start_paused = true)]
async fn a_fragment_that_rots_while_others_are_rebuilt_from_it_does_not_count() {
    let lab = lab();
    let (store, away) = (lab.store.clone(), in_zone(&lab, "a"));
    let spec = PutSpec {
        layout: "3+3/4096".parse().unwrap(),
        protect: FailureDomain::Drive,
        ..spec(LAYOUT, 9 * 3 * 4096)
    };
    let data = bytes(9 * 3 * 4096, 1);
    let body = body_with(&data, 7 * 3 * 4096, move || {
        store.away(&away);
        let kept = store.writing().into_iter();
        let first = kept.filter(|(drive, _)| !away.contains(drive));
        let first = first.min_by_key(|(_, id)| id.index).unwrap();
        store.fault(first.0, Fault::Rot);
    });
    let receipt = lab.blobs.put(spec, body).await.unwrap();
    let rotten = lab.reports.take();
    assert_eq!(rotten.len(), 1, "{rotten:?}");
    assert!(!receipt.placement.drives.contains(&Some(rotten[0].drive)));
    assert_eq!(lab.get(&receipt).await.unwrap(), data);
}

#[tokio::test(start_paused = true)]
async fn a_put_on_given_drives_writes_on_no_others() {
    let lab = lab();
    let data = bytes(9 * STRIPE, 1);
    let spec = spec(LAYOUT, data.len());
    let drives = lab.blobs.choose(&spec).unwrap();
    for drive in drives.iter().flatten().take(2) {
        lab.store.fault(*drive, Fault::Write(5));
    }
    let error = lab.blobs.put_on(spec, &drives, body(&data, 5000)).await;
    assert_matches!(error, Err(PutError::Quorum(_)));
    assert_eq!(lab.store.fragment_count(), 0);
}

#[tokio::test]
async fn a_moved_fragment_does_not_crowd_the_only_node_of_a_zone() {
    let lone = [(); 4].map(|()| drive_in("a", "1"));
    let others = ["2", "2", "3", "3", "4", "4"].map(|node| drive_in("b", node));
    let lab = Lab::over(store_of([&lone[..], &others].concat()), 64 << 20);
    let mut location = location(&lab.put(LAYOUT, &bytes(STRIPE, 1)).await);
    let placed = [
        &lone[0], &lone[1], &others[0], &others[1], &others[2], &others[4],
    ];
    location.placement.drives = placed.map(|drive| Some(drive.id)).into();
    let last = holdfast_types::FragmentIndex(5);
    let leaving = [others[4].id, others[5].id];
    let targets = lab.blobs.choose_targets(&location, &[last], &leaving);
    assert_eq!(targets, [(last, others[3].id)]);
}
