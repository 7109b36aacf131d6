//! Tests that placement spreads fragments, follows free space, explains its failures, and never
//! uses a drive twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_types::Region;
use proptest::prelude::{prop, prop_assert, prop_assert_eq, proptest};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::index::DriveIndex;
use super::*;
use crate::forecast::room::{NodeFreeSpace, room};
use crate::testing::{drive_in, pool};

fn want<'a>(layout: &str, pool: &'a Pool, protect: FailureDomain) -> PlacementRequest<'a> {
    PlacementRequest {
        quorum: None,
        layout: layout.parse().unwrap(),
        blob_len: 1 << 20,
        pool,
        protect,
    }
}

fn place_on(drives: &[Drive], layout: &str, protect: FailureDomain) -> Result<Plan, TooFewDrives> {
    place(
        drives,
        &want(layout, &pool(), protect),
        |_| false,
        &mut StdRng::seed_from_u64(1),
    )
}

#[test]
fn a_damaged_drive_is_used_only_where_no_other_is_as_well_placed() {
    let mut drives = [drive_in("a", "1"), drive_in("a", "1"), drive_in("b", "2")];
    drives[0].reason = Drive::DAMAGED.to_owned();
    drives[2].reason = Drive::DAMAGED.to_owned();
    let candidates: Vec<&Drive> = drives.iter().collect();
    let picked = pick(&candidates, &[], 2, Order::ByZone, &mut |_, among| among[0]);
    assert_eq!(picked, [&drives[1], &drives[2]]);
}

fn per_zone<'a>(drives: impl IntoIterator<Item = &'a Drive>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for drive in drives {
        *counts.entry(drive.zone.clone()).or_default() += 1;
    }
    counts
}

proptest! {
    #[test]
    fn no_zone_has_more_than_its_share_and_no_drive_two(
        drives_of_zones in prop::collection::vec(1_usize..9, 1..7),
        seed in 0_u64..1000,
        k in 1_u8..9,
        m in 0_u8..5,
    ) {
        let mut drives = Vec::new();
        for (zone, count) in drives_of_zones.iter().enumerate() {
            for node in 0..*count {
                drives.push(drive_in(&zone.to_string(), &(node % 3).to_string()));
            }
        }
        let layout = format!("{k}+{m}/4096");
        let width = usize::from(k + m);
        let here = pool();
        let want = want(&layout, &here, FailureDomain::Drive);
        let plan = place(&drives, &want, |_| false, &mut StdRng::seed_from_u64(seed));
        let Ok(plan) = plan else {
            prop_assert!(drives.len() < usize::from(want.layout.write_quorum()));
            return Ok(());
        };
        let chosen: Vec<&Drive> = plan.chosen.iter().flatten().collect();
        prop_assert_eq!(plan.chosen.len(), width);
        prop_assert_eq!(chosen.len(), width.min(drives.len()));
        let all: BTreeSet<_> = chosen.iter().copied().chain(&plan.spares).map(|d| d.id).collect();
        prop_assert_eq!(all.len(), chosen.len() + plan.spares.len());
        let first_debt = plan.chosen.iter().position(Option::is_none).unwrap_or(width);
        prop_assert!(plan.chosen[first_debt..].iter().all(Option::is_none));

        // Zones are filled evenly: a zone that is more than one fragment behind the fullest has no
        // drive left.
        let counts = per_zone(chosen);
        let most = *counts.values().max().unwrap();
        for (zone, &of_zone) in drives_of_zones.iter().enumerate() {
            let used = counts.get(&zone.to_string()).copied().unwrap_or(0);
            prop_assert!(used + 1 >= most || used == of_zone, "{:?} of {:?}", counts, drives_of_zones);
        }
    }
}

#[test]
fn nodes_of_a_zone_share_evenly() {
    let names = ["a", "a", "a", "a", "b", "b", "b", "b"];
    let drives: Vec<_> = names.iter().map(|node| drive_in("z", node)).collect();
    let plan = place_on(&drives, "4+2", FailureDomain::Drive).unwrap();
    let on_a = plan
        .chosen
        .iter()
        .flatten()
        .filter(|drive| drive.node == "a")
        .count();
    assert_eq!(on_a, 3);
}

#[test]
fn big_drives_get_more() {
    let mut drives: Vec<_> = (0..10).map(|_| drive_in("z", "n")).collect();
    drives[0].free_bytes = 1 << 30;
    drives
        .iter_mut()
        .skip(1)
        .for_each(|drive| drive.free_bytes = 1 << 27);
    let (small, big) = (drives[1].id, drives[0].id);
    let mut rng = StdRng::seed_from_u64(1);
    let here = pool();
    let want = want("copies:1", &here, FailureDomain::Drive);
    let index = DriveIndex::new(Arc::new(drives.clone()), &here);
    let mut ways: [Box<dyn FnMut() -> Plan>; 2] = [
        Box::new(|| place(&drives, &want, |_| false, &mut rng).unwrap()),
        Box::new({
            let mut rng = StdRng::seed_from_u64(2);
            let (index, want) = (&index, &want);
            move || index.draw(want, |_| false, &mut rng).unwrap()
        }),
    ];
    for place in &mut ways {
        let mut counts = BTreeMap::new();
        for _ in 0..1700 {
            let first = place().chosen[0].as_ref().unwrap().id;
            *counts.entry(first).or_insert(0_u32) += 1;
        }
        // Shares of 8/17 and 1/17: 800 and 100, five standard deviations either way.
        assert!((700..900).contains(&counts[&big]), "{}", counts[&big]);
        assert!((50..150).contains(&counts[&small]), "{}", counts[&small]);
    }
}

/// Fills drives with fragments of 1 MiB. Each drive is given by its zone, node and MiB above the
/// reserve. Returns the percentage of the space that was filled with full redundancy.
fn percent_filled(shape: &[(&str, &str, u64)], layout: &str) -> u64 {
    const RESERVE: u64 = 1 << 30;
    let mut drives = Vec::new();
    let mut nodes = BTreeMap::new();
    for &(zone, node, mib) in shape {
        drives.push(Drive {
            free_bytes: RESERVE + (mib << 20),
            reserve_bytes: RESERVE,
            ..drive_in(zone, node)
        });
        let node = nodes.entry(node).or_insert_with(|| NodeFreeSpace {
            zone: zone.to_owned(),
            drives: Vec::new(),
            free_bytes: 0,
        });
        node.drives.push(mib << 20);
        node.free_bytes += mib << 20;
    }
    let here = pool();
    let want = want(layout, &here, FailureDomain::Drive);
    let offered = room(nodes.values(), want.layout, want.protect);
    let (mut rng, mut stored) = (StdRng::seed_from_u64(1), 0);
    loop {
        let index = DriveIndex::new(Arc::new(drives.clone()), &here);
        let Some(plan) = index.draw(&want, |_| false, &mut rng) else {
            return stored * 100 / offered;
        };
        for chosen in plan.chosen.iter().flatten() {
            let drive = drives.iter_mut().find(|it| it.id == chosen.id).unwrap();
            drive.free_bytes -= 1 << 20;
        }
        drives.retain(|drive| drive.usable_bytes() > 0);
        stored += u64::from(want.layout.k()) << 20;
    }
}

#[test]
fn unequal_drives_take_all_the_space_that_is_offered() {
    let on_one_node = |sizes: &[u64]| Vec::from_iter(sizes.iter().map(|&mib| ("z", "n", mib)));
    let in_each_zone = |zone| [200, 100, 100].map(|mib| (zone, zone, mib));
    for (shape, layout) in [
        (on_one_node(&[200, 100, 100]), "copies:2"),
        (on_one_node(&[900, 100, 100]), "copies:2"),
        (on_one_node(&[400, 400, 200, 200, 100, 100]), "2+2"),
        (
            on_one_node(&[300, 300, 300, 200, 200, 100, 100, 100]),
            "4+2",
        ),
        (
            vec![("z", "a", 200), ("z", "b", 100), ("z", "c", 100)],
            "copies:2",
        ),
        (
            vec![
                ("a", "a", 100),
                ("a", "d", 100),
                ("b", "b", 100),
                ("c", "c", 100),
            ],
            "copies:2",
        ),
        (["a", "b", "c"].map(in_each_zone).concat(), "4+2"),
    ] {
        let percent = percent_filled(&shape, layout);
        assert!(
            (98..=100).contains(&percent),
            "{percent} % of {layout} on {shape:?}"
        );
    }
}

proptest! {
    /// Uses random zones and nodes, with drives that are empty, full or unhealthy.
    #[test]
    fn what_the_index_draws_is_what_could_have_been_placed(
        drives in prop::collection::vec((0..4_u8, 0..4_u8, 0..8_u8), 1..40),
        seed in 0_u64..1000,
        layout in prop::sample::select(vec!["4+2", "2+1", "copies:3", "8+4"]),
        protect in prop::sample::select(vec![FailureDomain::Drive, FailureDomain::Node, FailureDomain::Zone]),
    ) {
        let make = |(zone, node, how): &(u8, u8, u8)| {
            let mut drive = drive_in(&zone.to_string(), &node.to_string());
            match how {
                0 => drive.free_bytes = 1000,
                1 => drive.state = DriveState::ReadOnly,
                2 => drive.reason = "suspect".to_owned(),
                _ => drive.free_bytes >>= how,
            }
            drive
        };
        let drives: Vec<Drive> = drives.iter().map(make).collect();
        let suspects: BTreeSet<DriveId> =
            drives.iter().filter(|it| !it.reason.is_empty()).map(|it| it.id).collect();
        let here = pool();
        let want = want(layout, &here, protect);
        let avoid = |drive| suspects.contains(&drive);
        let index = DriveIndex::new(Arc::new(drives.clone()), &here);
        let drawn = index.draw(&want, avoid, &mut StdRng::seed_from_u64(seed));
        let ids = |plan: &Plan| -> Vec<DriveId> {
            plan.chosen.iter().flatten().chain(&plan.spares).map(|it| it.id).collect()
        };
        let Some(drawn) = drawn else {
            // The index gave up, so `place` must use suspect drives, leave debts, or fail.
            let placed = place(&drives, &want, avoid, &mut StdRng::seed_from_u64(seed));
            let is_whole = placed.is_ok_and(|plan| {
                let mut chosen = plan.chosen.iter();
                chosen.all(|it| it.as_ref().is_some_and(|it| !suspects.contains(&it.id)))
            });
            prop_assert!(!is_whole || protect != FailureDomain::Drive);
            return Ok(());
        };
        let mut left = ids(&drawn).into_iter();
        let mut follow = |drives: &[&Drive], among: &[usize]| {
            let next = left.next().expect("no more are placed than were drawn");
            let at = among.iter().find(|at| drives[**at].id == next);
            *at.expect("it is one of those that are as good as each other")
        };
        let placed = place_by(&drives, &want, avoid, &mut follow).unwrap();
        prop_assert_eq!(ids(&placed), ids(&drawn));
    }
}

#[test]
fn an_index_is_made_anew_when_the_drives_are_others() {
    let kept = DriveIndexCache::default();
    let drives = Arc::new(vec![drive_in("z", "n")]);
    let first = kept.of(&drives, &pool());
    assert!(Arc::ptr_eq(&first, &kept.of(&drives, &pool())));
    let elsewhere = Pool::default_in(Region::parse("elsewhere").unwrap());
    assert!(!Arc::ptr_eq(&first, &kept.of(&drives, &elsewhere)));
    let same = Arc::new(drives.to_vec());
    assert!(!Arc::ptr_eq(&first, &kept.of(&same, &pool())));
}

#[test]
fn an_operator_is_told_what_is_missing() {
    let mut drives: Vec<_> = (0..6).map(|_| drive_in("z", "n")).collect();
    drives[0].state = DriveState::Missing;
    drives[0].reason = "its folder is not there".to_owned();
    drives[1].free_bytes = 1000;
    let mut elsewhere = drive_in("z", "n");
    elsewhere.region = Region::parse("elsewhere").unwrap();
    drives.push(elsewhere);
    let error = place_on(&drives, "4+2", FailureDomain::Drive).unwrap_err();
    assert_eq!((error.needed, error.eligible), (5, 4));
    assert_eq!(
        error.to_string(),
        format!(
            "a write of 4+2 needs 5 drives, but only 4 are usable; drive {}: missing: its folder is not \
             there; drive {}: 1000 bytes free, 328704 needed",
            drives[0].id, drives[1].id
        )
    );
}

#[test]
fn with_a_drive_less_parity_is_owed_and_the_layout_stays() {
    let mut drives: Vec<_> = (0..6).map(|_| drive_in("z", "n")).collect();
    drives[2].state = DriveState::ReadOnly;
    let plan = place_on(&drives, "4+2", FailureDomain::Drive).unwrap();
    assert_eq!(plan.chosen.len(), 6);
    assert_eq!(plan.chosen.iter().position(Option::is_none), Some(5));
}

#[test]
fn drives_that_just_failed_are_used_only_at_need() {
    let drives: Vec<_> = (0..7).map(|_| drive_in("z", "n")).collect();
    let bad = drives[3].id;
    let here = pool();
    let want = want("4+2", &here, FailureDomain::Drive);
    let mut rng = StdRng::seed_from_u64(1);
    for _ in 0..50 {
        let plan = place(&drives, &want, |drive| drive == bad, &mut rng).unwrap();
        assert!(plan.chosen.iter().flatten().all(|drive| drive.id != bad));
        let plan = place(&drives[..6], &want, |drive| drive == bad, &mut rng).unwrap();
        assert!(
            plan.chosen.iter().all(Option::is_some),
            "better than a debt"
        );
    }
}

#[test]
fn a_zone_is_protected_or_the_write_is_refused() {
    let two: Vec<_> = ["a", "b"]
        .repeat(3)
        .iter()
        .map(|zone| drive_in(zone, "n"))
        .collect();
    let error = place_on(&two, "4+2", FailureDomain::Zone).unwrap_err();
    assert_eq!((error.eligible, error.full), (6, 0));
    assert!(
        error
            .to_string()
            .contains("the object must survive the loss of one zone"),
        "{error}"
    );
    assert!(place_on(&two, "3+3", FailureDomain::Zone).is_ok());

    let three: Vec<_> = ["a", "b", "c"]
        .repeat(2)
        .iter()
        .map(|zone| drive_in(zone, "n"))
        .collect();
    assert!(place_on(&three, "4+2", FailureDomain::Zone).is_ok());
    assert!(
        place_on(&three[..5], "4+2", FailureDomain::Zone).is_err(),
        "five can't do it"
    );

    // Full drives are reported only if space on them would make the write possible.
    let mut full = three.clone();
    full[2].free_bytes = 0;
    let error = place_on(&full, "4+2", FailureDomain::Zone).unwrap_err();
    assert_eq!((error.eligible, error.full), (5, 1));
    full[5].state = DriveState::Missing;
    let error = place_on(&full, "4+2", FailureDomain::Zone).unwrap_err();
    assert_eq!((error.eligible, error.full), (4, 0));
}

#[test]
fn nodes_are_protected_even_where_zones_are_uneven() {
    // Balancing by zone alone would put three of six fragments on the only node of zone a.
    let mut drives: Vec<_> = (0..6).map(|_| drive_in("a", "a1")).collect();
    drives.extend((0..5).map(|node| drive_in("b", &format!("b{node}"))));
    let plan = place_on(&drives, "4+2", FailureDomain::Node).unwrap();
    let on_a = plan
        .chosen
        .iter()
        .flatten()
        .filter(|drive| drive.node == "a1")
        .count();
    assert!(on_a <= 2, "{on_a}");
}
