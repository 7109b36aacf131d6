//! Checks the predictions against every choice that placement could make, and against real puts and
//! gets with the drives offline.

use std::sync::Arc;

use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use holdfast_codec::Reference;
use holdfast_storage_node::memory::MemoryFault as Fault;
use holdfast_types::{BlobId, BlobLocation, DriveState, FragmentStore as _, Generation};

use super::*;
use crate::testing::{drive_in, pool, store_of};
use crate::{Blobs, Config, NoObserver, PutSpec};

/// Builds drives by zone. Each string is a zone, and each letter is a drive on the node named by
/// that letter.
fn topology(zones: &[&str]) -> Vec<Drive> {
    let mut drives = Vec::new();
    for (at, nodes) in zones.iter().enumerate() {
        for node in nodes.chars() {
            drives.push(drive_in(&format!("z{at}"), &format!("{at}{node}")));
        }
    }
    drives
}

fn ask<'a>(
    drives: &'a [Drive],
    pool: &'a Pool,
    layout: &str,
    protect: FailureDomain,
) -> WhatIf<'a> {
    WhatIf {
        drives,
        pool,
        layout: layout.parse().unwrap(),
        protect,
        quorum: None,
    }
}

const CASES: &[(&[&str], &str, FailureDomain)] = &[
    (&["aaaaaa"], "4+2", FailureDomain::Drive),
    (&["aaaaaaa"], "4+2", FailureDomain::Drive),
    (&["aaaaa"], "4+2", FailureDomain::Drive),
    (&["aaa"], "copies:3", FailureDomain::Drive),
    (&["aaaa"], "4+0", FailureDomain::Drive),
    (&["aabbcc"], "4+2", FailureDomain::Drive),
    (&["aabbcc"], "4+2", FailureDomain::Node),
    (&["ab", "ab", "ab"], "4+2", FailureDomain::Zone),
    (&["ab", "ab", "ab"], "3+2", FailureDomain::Drive),
    (&["aab", "ab", "a"], "3+2", FailureDomain::Drive),
    (&["aab", "ab", "a"], "copies:3", FailureDomain::Zone),
    (&["abc", "a"], "2+2", FailureDomain::Drive),
    (&["abc", "a"], "2+2", FailureDomain::Node),
    (&["aa", "aa"], "2+1", FailureDomain::Zone),
    (&["aa", "aa"], "1+1", FailureDomain::Zone),
];

/// Returns the maximum number of fragments in `gone` over every choice that placement could make.
fn worst(what: &WhatIf<'_>, gone: &BTreeSet<DriveId>) -> usize {
    // Each run replays a list of choices, and then queues all alternatives for the next choice.
    let (mut most, mut todo) = (0, vec![Vec::<usize>::new()]);
    while let Some(choices) = todo.pop() {
        let (mut at, mut open) = (0, None);
        let mut choose = |_: &[&Drive], among: &[usize]| {
            let chosen = choices.get(at).copied();
            if chosen.is_none() && open.is_none() && among.len() > 1 {
                open = Some((at, among.len()));
            }
            at += 1;
            among[chosen.unwrap_or(0)]
        };
        let placed = place_by(what.drives, &what.request(), |_| false, &mut choose);
        if let Ok(plan) = placed {
            let inside = plan.chosen.iter().flatten();
            most = most.max(inside.filter(|drive| gone.contains(&drive.id)).count());
        }
        if let Some((at, ways)) = open {
            // Choices of spares don't affect the result, and would make up most of the search tree.
            if at < usize::from(what.layout.width()) {
                let mut choices = choices.clone();
                choices.resize(at, 0);
                for way in 0..ways {
                    let mut next = choices.clone();
                    next.push(way);
                    todo.push(next);
                }
            }
        }
    }
    most
}

#[test]
fn the_worst_placement_is_the_worst_of_all_that_can_be_chosen() {
    let pool = pool();
    for (zones, layout, protect) in CASES {
        let drives = topology(zones);
        let what = ask(&drives, &pool, layout, *protect);
        for outcome in what.failures() {
            let gone = outcome.failed.iter().flat_map(Unit::drives).copied();
            let expected = worst(&what, &gone.collect());
            assert_eq!(
                outcome.fragments, expected,
                "{zones:?} {layout} {protect:?}: {:?}",
                outcome.failed
            );
        }
    }
}

async fn put(blobs: &Blobs, what: &WhatIf<'_>, data: &Bytes) -> Option<(BlobLocation, bool)> {
    let spec = PutSpec {
        blob: BlobId::generate(),
        len: data.len() as u64,
        layout: what.layout,
        pool: what.pool.clone(),
        generation: Generation(0),
        protect: what.protect,
        quorum: what.quorum,
    };
    let body = stream::iter([Ok::<Bytes, !>(data.clone())]);
    let receipt = blobs.put(spec, body).await.ok()?;
    let location = BlobLocation {
        blob: receipt.blob,
        len: receipt.len,
        placement: receipt.placement,
    };
    Some((location, receipt.debts.is_empty()))
}

/// Puts blobs, takes the drives of each failure offline, and compares the results of reads and puts
/// with the prediction.
#[tokio::test(start_paused = true)]
async fn drives_that_are_taken_away_do_what_was_said() {
    let pool = pool();
    let data = Bytes::from(vec![0x5A; 3000]);
    let (mut lost, mut blocked) = (0, 0);
    for (seed, (zones, layout, protect)) in (0..).zip(CASES) {
        let drives = topology(zones);
        let what = ask(&drives, &pool, layout, *protect);
        let store = store_of(drives.clone());
        let blobs = Blobs::with_seed(
            Arc::new(store.clone()),
            Arc::new(Reference::new()),
            &Config::default(),
            Arc::new(NoObserver),
            seed,
        );
        let mut stored = Vec::new();
        for _ in 0..30 {
            stored.extend(put(&blobs, &what, &data).await);
        }
        assert_eq!(stored.is_empty(), what.now().writes == Writes::Blocked);
        for outcome in what.failures() {
            let gone: BTreeSet<_> = outcome.failed.iter().flat_map(Unit::drives).collect();
            for drive in &gone {
                store.set_state(**drive, DriveState::Missing, "taken away");
                store.fault(**drive, Fault::Read);
            }
            let said = format!("{zones:?} {layout} {protect:?}: {outcome:?}");
            let mut unreadable = 0;
            for (location, _) in &stored {
                let read: Result<Vec<Bytes>, _> = blobs
                    .get(location.clone(), 0..location.len)
                    .try_collect()
                    .await;
                let inside = location
                    .fragments()
                    .filter(|(drive, _)| gone.contains(drive));
                assert!(inside.count() <= outcome.fragments, "{said}");
                match read {
                    Ok(bytes) => assert_eq!(bytes.concat(), data),
                    Err(_) => unreadable += 1,
                }
            }
            if outcome.loses {
                lost += 1;
                assert!(unreadable > 0, "30 blobs, and none is lost: {said}");
            } else {
                assert_eq!(unreadable, 0, "{said}");
            }
            let written = put(&blobs, &what, &data).await;
            let writes = match &written {
                None => Writes::Blocked,
                Some((_, true)) => Writes::Whole,
                Some((_, false)) => Writes::NeedsRepair,
            };
            assert_eq!(writes, outcome.writes, "{said}");
            blocked += u32::from(writes == Writes::Blocked);
            for drive in gone {
                store.set_state(*drive, DriveState::Online, "");
            }
            store.heal();
        }
    }
    assert!(lost > 5 && blocked > 5, "{lost} {blocked}");
}

/// A blob written before a drive went offline can afford to lose one fragment fewer.
#[tokio::test(start_paused = true)]
async fn drives_that_are_away_already_count() {
    let pool = pool();
    let data = Bytes::from(vec![0x5A; 3000]);
    let mut lost = 0;
    for (drives, away, layout) in [
        (6, 1, "4+2"),
        (6, 2, "4+2"),
        (7, 2, "4+2"),
        (4, 2, "copies:3"),
    ] {
        let drives = topology(&[&"a".repeat(drives)]);
        let store = store_of(drives.clone());
        let blobs = Blobs::with_seed(
            Arc::new(store.clone()),
            Arc::new(Reference::new()),
            &Config::default(),
            Arc::new(NoObserver),
            3,
        );
        let well = ask(&drives, &pool, layout, FailureDomain::Drive);
        let mut stored = Vec::new();
        for _ in 0..60 {
            stored.extend(put(&blobs, &well, &data).await);
        }
        for drive in &drives[..away] {
            store.set_state(drive.id, DriveState::Missing, "taken away");
            store.fault(drive.id, Fault::Read);
        }
        let now = store.drives();
        let what = ask(&now, &pool, layout, FailureDomain::Drive);
        // Any one of the other drives represents all of them.
        for outcome in what.failures() {
            let gone = outcome.failed.iter().flat_map(Unit::drives);
            for drive in gone.clone() {
                store.fault(*drive, Fault::Read);
            }
            let mut unreadable = 0;
            for (location, _) in &stored {
                let read = blobs.get(location.clone(), 0..location.len);
                let read: Result<Vec<Bytes>, _> = read.try_collect().await;
                unreadable += u32::from(read.is_err());
            }
            assert_eq!(
                outcome.loses,
                unreadable > 0,
                "{layout} {away}: {outcome:?}"
            );
            lost += u32::from(outcome.loses);
            store.heal();
            for drive in &drives[..away] {
                store.fault(drive.id, Fault::Read);
            }
        }
    }
    assert!(lost > 3, "{lost}");
}

#[test]
fn one_machine_at_four_and_two() {
    let pool = pool();
    let drives = topology(&["aaaaaa"]);
    let what = ask(&drives, &pool, "4+2", FailureDomain::Drive);
    assert_eq!(what.now().writes, Writes::Whole);
    assert_eq!(what.spares_at_acknowledgement(), 1);
    let outcomes = what.failures();
    assert_eq!(
        outcomes.len(),
        3,
        "two drives stand for six, and one pair for all"
    );
    let one = &outcomes[0];
    assert_eq!(
        (one.fragments, one.loses, one.writes),
        (1, false, Writes::NeedsRepair)
    );
    let two = &outcomes[2];
    assert_eq!(
        (two.fragments, two.loses, two.writes),
        (2, false, Writes::Blocked)
    );
}
