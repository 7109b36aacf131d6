//! Tests that blobs placed on a healthy cluster don't move, and that blobs placed during an outage
//! end up equally well spread.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::{BlobId, Generation, Layout, Placement};
use proptest::prelude::{prop, prop_assert, prop_assert_eq, proptest};

use super::*;
use crate::placement::{PlacementRequest, place};
use crate::testing::{drive_in, pool, region};

/// Builds drives from node names whose first letter is the zone, such as `a1 a1 a2 b1`.
fn drives(names: &str) -> Vec<Drive> {
    let names = names.split_whitespace();
    names.map(|name| drive_in(&name[..1], name)).collect()
}

fn lies_on(layout: Layout, on: &[Option<DriveId>]) -> BlobLocation {
    BlobLocation {
        blob: BlobId::generate(),
        len: 100_000,
        placement: Placement {
            region: region(),
            generation: Generation(0),
            layout,
            drives: on.to_vec(),
        },
    }
}

/// Returns a blob at 4+2 on the drives with these indices.
fn blob(drives: &[Drive], on: [usize; 6]) -> BlobLocation {
    let on = on.map(|at| Some(drives[at].id));
    lies_on("4+2".parse().unwrap(), &on)
}

fn moves(drives: &[Drive], location: &BlobLocation) -> Vec<FragmentMove> {
    Spread::over(drives).map_or_else(Vec::new, |spread| spread.moves(location))
}

fn moved(location: &BlobLocation, moves: &[FragmentMove]) -> BlobLocation {
    let mut location = location.clone();
    for one in moves {
        let place = &mut location.placement.drives[usize::from(one.index.0)];
        assert_eq!(*place, Some(one.from));
        *place = Some(one.to);
    }
    location
}

fn counts(drives: &[Drive], location: &BlobLocation, kind: FailureDomain) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    for drive in drives {
        let here = location.placement.drives.contains(&Some(drive.id));
        *counts.entry(domain_of(drive, kind)).or_insert(0) += usize::from(here);
    }
    let mut counts: Vec<usize> = counts.into_values().collect();
    counts.sort_unstable();
    counts
}

/// Six nodes in three zones, two drives each.
const SIX_NODES: &str = "a1 a1 a2 a2 b1 b1 b2 b2 c1 c1 c2 c2";

#[test]
fn what_was_written_without_a_zone_moves_there_when_it_is_back() {
    let mut drives = drives(SIX_NODES);
    let written = blob(&drives, [0, 1, 2, 4, 6, 7]);
    drives[8..]
        .iter_mut()
        .for_each(|drive| drive.state = DriveState::NotResponding);
    assert_eq!(moves(&drives, &written), []);
    let waiting = Spread::assuming_healthy(&drives).unwrap().moves(&written);
    assert_eq!(waiting.len(), 2, "it is known to wait");

    drives[8..]
        .iter_mut()
        .for_each(|drive| drive.state = DriveState::Online);
    let needed = moves(&drives, &written);
    assert_eq!(needed.len(), 2, "no more than it takes: {needed:?}");
    let spread = moved(&written, &needed);
    assert_eq!(counts(&drives, &spread, FailureDomain::Zone), [2, 2, 2]);
    assert_eq!(counts(&drives, &spread, FailureDomain::Node), [1; 6]);
    assert_eq!(moves(&drives, &spread), []);
}

#[test]
fn fragments_leave_a_node_for_another_of_its_zone() {
    let drives = drives(SIX_NODES);
    let written = blob(&drives, [0, 1, 4, 6, 8, 10]);
    let needed = moves(&drives, &written);
    assert_eq!(needed.len(), 1);
    assert!([drives[2].id, drives[3].id].contains(&needed[0].to));
}

#[test]
fn nothing_moves_where_nothing_is_better() {
    assert!(
        Spread::over(&drives("a1 a1 a1 a1 a1 a1 a1")).is_none(),
        "one node"
    );
    let mut full = drives(SIX_NODES);
    let written = blob(&full, [0, 1, 2, 4, 5, 6]);
    full[8..]
        .iter_mut()
        .for_each(|drive| drive.free_bytes = 1000);
    assert_eq!(
        moves(&full, &written),
        [],
        "the drives of zone c have no room"
    );
    full[8].free_bytes = 1 << 30;
    assert_eq!(moves(&full, &written).len(), 1, "one has");
    full[8].state = DriveState::Draining;
    assert_eq!(moves(&full, &written), []);
}

#[test]
fn a_fragment_that_is_owed_has_its_place_kept() {
    let drives = drives(SIX_NODES);
    let mut written = blob(&drives, [0, 2, 4, 6, 8, 10]);
    written.placement.drives[4] = None;
    written.placement.drives[5] = None;
    assert_eq!(moves(&drives, &written), [], "the repair will use zone c");
}

#[test]
fn a_zone_of_one_node_takes_what_lets_any_zone_go() {
    // The blob was written without zone b. Three fragments in zone a are too many, so the only node
    // of zone b must take two.
    let drives = drives("a1 a2 a3 a3 b1 b1 c1 c1");
    let written = blob(&drives, [0, 1, 2, 3, 6, 7]);
    let spread = moved(&written, &moves(&drives, &written));
    assert_eq!(counts(&drives, &spread, FailureDomain::Zone), [2, 2, 2]);

    // With two zones, 4+2 can't survive a zone loss, so the blob stays evenly spread over nodes.
    let uneven = super::tests::drives("a1 a1 a1 b1 b2 b3 b4 b5");
    let by_node = blob(&uneven, [0, 3, 4, 5, 6, 7]);
    assert_eq!(moves(&uneven, &by_node), []);
}

proptest! {
    #[test]
    fn it_ends_as_a_new_write_would_lie(
        nodes_of_zones in prop::collection::vec(prop::collection::vec(1_usize..4, 1..4), 1..5),
        away in prop::collection::vec(0_u8..4, 48),
        protect in prop::sample::select(vec![
            FailureDomain::Drive, FailureDomain::Node, FailureDomain::Zone,
        ]),
        seed in 0_u64..1000,
        k in 1_u8..7,
        m in 0_u8..4,
    ) {
        let mut drives = Vec::new();
        for (zone, nodes) in nodes_of_zones.iter().enumerate() {
            for (node, count) in nodes.iter().enumerate() {
                let node_counts = (0..*count).map(|_| drive_in(&zone.to_string(), &node.to_string()));
                drives.extend(node_counts);
            }
        }
        let here = pool();
        let want = PlacementRequest {
            layout: format!("{k}+{m}/4096").parse().unwrap(),
            blob_len: 100_000,
            pool: &here,
            protect,
            quorum: None,
        };
        let write = |drives: &[Drive], want: &PlacementRequest<'_>| {
            let plan = place(drives, want, |_| false, &mut StdRng::seed_from_u64(seed)).ok()?;
            let on: Vec<_> = plan.chosen.iter().map(|drive| Some(drive.as_ref()?.id)).collect();
            Some(lies_on(want.layout, &on))
        };
        let Some(well) = write(&drives, &want) else {
            return Ok(());
        };
        prop_assert_eq!(moves(&drives, &well), [], "a write on drives that are all well stays");

        let some: Vec<Drive> = drives.iter().zip(&away)
            .filter(|(_, away)| **away > 0)
            .map(|(drive, _)| drive.clone())
            .collect();
        let want = PlacementRequest { protect: FailureDomain::Drive, ..want };
        let (Some(before), Some(ideal)) = (write(&some, &want), write(&drives, &want)) else {
            return Ok(());
        };
        let needed = moves(&drives, &before);
        let after = moved(&before, &needed);
        let on: BTreeSet<_> = after.placement.drives.iter().flatten().collect();
        prop_assert_eq!(on.len(), before.placement.drives.iter().flatten().count());
        prop_assert_eq!(moves(&drives, &after), [], "it rests");

        let most = |of: &BlobLocation, kind| counts(&drives, of, kind).pop().unwrap();
        let (zone, node) = (FailureDomain::Zone, FailureDomain::Node);
        prop_assert!(most(&after, zone) <= most(&before, zone));
        prop_assert!(most(&after, node) <= most(&before, node).max(usize::from(m)));
        let is_whole = before.placement.drives.iter().all(Option::is_some);
        if is_whole && most(&ideal, zone) <= usize::from(m) {
            prop_assert!(most(&after, zone) <= usize::from(m), "any zone can go");
            prop_assert_eq!(counts(&drives, &after, zone), counts(&drives, &ideal, zone));
        }
    }
}
