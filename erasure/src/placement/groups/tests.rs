//! Tests that groups bound the number of drive sets, fill drives evenly, and change little when
//! drives change.
//!
//! Ids and random seeds are fixed, so the tests are deterministic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_types::{DriveState, FailureDomain, Pool};
use parking_lot::Mutex;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::*;
use crate::placement::index::DriveIndex;
use crate::placement::{PlacementRequest, Plan, place_by};
use crate::testing::{drive_in, pool};

const TIB: u64 = 1 << 40;

/// Returns drives with four per node, and the nodes assigned round-robin to three zones.
fn drives(count: u128) -> Vec<Drive> {
    let drive = |number: u128| Drive {
        id: DriveId::from_bytes(number.to_be_bytes()),
        capacity_bytes: 10 * TIB,
        free_bytes: 10 * TIB,
        ..drive_in(&(number / 4 % 3).to_string(), &(number / 4).to_string())
    };
    (0..count).map(drive).collect()
}

fn want(pool: &Pool) -> PlacementRequest<'_> {
    PlacementRequest {
        layout: "4+2".parse().unwrap(),
        blob_len: 1 << 20,
        pool,
        protect: FailureDomain::Zone,
        quorum: None,
    }
}

fn ids(plan: &Plan) -> Vec<DriveId> {
    plan.chosen.iter().flatten().map(|it| it.id).collect()
}

/// Returns the drives of `count` writes, each in fragment order.
fn writes(drives: &[Drive], count: usize, seed: u64) -> Vec<Vec<DriveId>> {
    let (pool, rng) = (pool(), Mutex::new(StdRng::seed_from_u64(seed)));
    let index = DriveIndex::new(Arc::new(drives.to_vec()), &pool);
    let write = || ids(&index.plan(&want(&pool), |_| false, &rng).unwrap());
    (0..count).map(|_| write()).collect()
}

fn sets(writes: Vec<Vec<DriveId>>) -> BTreeSet<BTreeSet<DriveId>> {
    writes.into_iter().map(BTreeSet::from_iter).collect()
}

/// Returns the drives of each group.
fn groups(drives: &[Drive]) -> Vec<BTreeSet<DriveId>> {
    let pool = pool();
    let index = DriveIndex::new(Arc::new(drives.to_vec()), &pool);
    let of = |number| index.of_group(Group::numbered(number), &want(&pool), |_| false);
    (0..Group::count(drives.len()).unwrap())
        .map(|number| BTreeSet::from_iter(ids(&of(number).unwrap())))
        .collect()
}

#[test]
fn ten_times_the_writes_use_no_more_sets_than_there_are_groups() {
    let drives = drives(24);
    let all = BTreeSet::from_iter(groups(&drives));
    assert!((480..=512).contains(&all.len()), "{}", all.len());
    // Simulate another process, which lists the drives in another order and sees different free
    // space.
    let other = drives.iter().rev().map(|drive| Drive {
        free_bytes: drive.free_bytes - TIB / 2,
        ..drive.clone()
    });
    assert!(sets(writes(&drives, 1000, 1)).is_subset(&all));
    assert_eq!(sets(writes(&other.collect::<Vec<_>>(), 10_000, 2)), all);
    // A small pool chooses freely.
    assert!(sets(writes(&drives[..16], 1000, 1)).len() > 16 * 16);
}

#[test]
fn the_index_gives_a_group_the_drives_that_place_would() {
    let mut drives = drives(41);
    drives[3].state = DriveState::Missing;
    drives[8].free_bytes = 1000;
    drives[9].free_bytes = TIB;
    let avoid = |id: DriveId| id == drives[20].id;
    let pool = pool();
    let index = DriveIndex::new(Arc::new(drives.clone()), &pool);
    for group in (0..200).map(Group::numbered) {
        let fast = index.of_group(group, &want(&pool), avoid).unwrap();
        let slow = place_by(&drives, &want(&pool), avoid, &mut |drives, among| {
            group.choose(drives, among)
        });
        let slow = slow.unwrap();
        assert_eq!((fast.chosen, fast.spares), (slow.chosen, slow.spares));
    }
}

#[test]
fn a_drive_that_comes_or_fills_changes_only_its_own_groups() {
    let mut drives = drives(49);
    let (without, with) = (groups(&drives[..48]), groups(&drives));
    drives[48].free_bytes /= 2;
    let fuller = groups(&drives);
    for (fewer, more) in [(&without, &with), (&fuller, &with)] {
        let changed: Vec<_> = fewer.iter().zip(more).filter(|(a, b)| a != b).collect();
        // The drive is in about 6 of every 49 groups.
        assert!((30..=160).contains(&changed.len()), "{}", changed.len());
        assert!(changed.iter().all(|it| it.1.contains(&drives[48].id)));
    }
}

#[test]
fn each_drive_gets_its_share_of_parity() {
    let mut counts: BTreeMap<DriveId, [u32; 2]> = BTreeMap::new();
    for write in writes(&drives(24), 4000, 1) {
        for (index, drive) in write.into_iter().enumerate() {
            counts.entry(drive).or_default()[usize::from(index >= 4)] += 1;
        }
    }
    for [data, parity] in counts.into_values() {
        let percent = parity * 100 / (data + parity);
        assert!((27..=39).contains(&percent), "{percent}");
    }
}

#[test]
fn unequal_drives_fill_evenly() {
    const ROUNDS: u64 = 40;
    const WRITES: u64 = 500;
    let mut drives = drives(48);
    for (drive, tib) in drives.iter_mut().zip([4, 8, 12, 20].into_iter().cycle()) {
        (drive.capacity_bytes, drive.free_bytes) = (tib * TIB, tib * TIB);
    }
    let capacity: u64 = drives.iter().map(|drive| drive.capacity_bytes).sum();
    let fragment_bytes = capacity / 10 * 8 / (ROUNDS * WRITES * 6);
    for round in 0..ROUNDS {
        for id in writes(&drives, WRITES as usize, round).concat() {
            let drive = drives.iter_mut().find(|drive| drive.id == id).unwrap();
            drive.free_bytes -= fragment_bytes;
        }
    }
    let percent = |drive: &Drive| 100 - drive.free_bytes * 100 / drive.capacity_bytes;
    let full: BTreeSet<u64> = drives.iter().map(percent).collect();
    println!("at 80 % on average, drives are {full:?} % full");
    assert!(full.iter().all(|it| (68..=92).contains(it)), "{full:?}");
}

#[test]
fn each_of_a_thousand_drives_is_in_about_a_hundred_groups() {
    let mut counts: BTreeMap<DriveId, u32> = BTreeMap::new();
    for drive in groups(&drives(1008)).into_iter().flatten() {
        *counts.entry(drive).or_default() += 1;
    }
    assert_eq!(counts.len(), 1008);
    let counts: BTreeSet<u32> = counts.into_values().collect();
    assert!(
        counts.iter().all(|it| (55..=145).contains(it)),
        "{counts:?}"
    );
}
