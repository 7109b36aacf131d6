//! The placement index agrees with the placements and debts, however far its updates lag behind.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_metadata::placement::index::{MemberWalk, PlacementSet, SetFilter, SetWalk};
use holdfast_metadata::repair::{
    BlobWithDebts, FragmentDebt, RepairedFragment, ReserveTargets, SettleDebts,
};
use holdfast_types::{BlobId, BlobLocation, DriveId, FragmentIndex};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::object_lock::sql;
use super::world::{HOUR_MS, World, on_postgres, region};

super::on_both! {
    sets_and_members_match_the_tables_after_any_change,
    an_older_store_is_indexed_in_steps_and_read_meanwhile,
}

/// Blob and byte counts, keyed by the sorted drives, each with whether it has a debt.
type Summary = BTreeMap<Vec<(Option<DriveId>, bool)>, (u64, u64)>;

fn summary(sets: &[PlacementSet]) -> Summary {
    let mut summary = Summary::new();
    for set in sets {
        let drives = set.sample.placement.drives.iter().enumerate();
        let mut key: Vec<_> = drives
            .map(|(at, it)| (*it, set.damaged & (1 << at) != 0))
            .collect();
        key.sort_unstable();
        let sum = summary.entry(key).or_default();
        *sum = (sum.0 + set.blobs, sum.1 + set.bytes);
    }
    summary
}

/// Reads each live blob as a one-member set, without the index.
async fn truth(world: &World) -> Vec<PlacementSet> {
    let damaged = world.metadata.debt_page(None, 10_000).await.unwrap();
    let mut debts: BTreeMap<BlobId, Vec<FragmentDebt>> = damaged
        .into_iter()
        .map(|it| (it.blob.blob, it.owed))
        .collect();
    let all = world.metadata.placements_page(None, 10_000).await.unwrap();
    let single = |blob: BlobLocation| {
        let owed = debts.remove(&blob.blob).unwrap_or_default();
        PlacementSet::of_one(BlobWithDebts { blob, owed })
    };
    all.into_iter().map(single).collect()
}

async fn sets(world: &World, filter: SetFilter) -> Vec<PlacementSet> {
    let (mut walk, mut sets) = (SetWalk::new(filter), Vec::new());
    while !walk.is_at_end() {
        sets.extend(world.metadata.next_sets(&mut walk).await.unwrap());
    }
    assert!(walk.is_exact() && walk.unreadable() == 0);
    sets
}

async fn members(world: &World, sets: Vec<PlacementSet>, page: usize) -> BTreeSet<BlobId> {
    let (mut walk, mut members) = (MemberWalk::default(), BTreeSet::new());
    sets.into_iter().for_each(|set| walk.push(set, 0));
    while !walk.is_empty() {
        let page = world.metadata.next_members(&mut walk, page).await.unwrap();
        members.extend(page.iter().map(|it| it.blob.blob));
    }
    members
}

async fn assert_matches(world: &World, drive: DriveId, page: usize) {
    let all = truth(world).await;
    for filter in [
        SetFilter::All,
        SetFilter::Damaged,
        SetFilter::OnDrives(vec![drive]),
    ] {
        let mut expected = all.clone();
        expected.retain(|set| match filter {
            SetFilter::All => true,
            SetFilter::Damaged => set.damaged != 0,
            SetFilter::OnDrives(_) => set.is_on(drive),
        });
        let found = sets(world, filter.clone()).await;
        assert_eq!(summary(&found), summary(&expected), "{filter:?}");
        let members = members(world, found, page).await;
        let missing = expected
            .iter()
            .find(|it| !members.contains(&it.sample.blob));
        assert_eq!(missing, None, "{filter:?}");
    }
}

async fn move_fragment(world: &World, placed: &BlobLocation, index: FragmentIndex, to: DriveId) {
    let (blob, generation) = (placed.blob, placed.placement.generation);
    let reserve = ReserveTargets {
        blob,
        region: region(),
        generation,
        targets: vec![(index, to)],
    };
    world.metadata.reserve_targets(reserve).await.unwrap();
    let from = placed.placement.drives[usize::from(index.0)];
    let settled = vec![RepairedFragment { index, from, to }];
    let settle = SettleDebts {
        blob,
        region: region(),
        generation,
        settled,
    };
    world.metadata.settle_debts(settle).await.unwrap();
}

async fn sets_and_members_match_the_tables_after_any_change(world: World) {
    world.bucket("b").await;
    let mut rng = StdRng::seed_from_u64(28);
    let mut drives = world.drives.clone();
    drives.push(DriveId::generate());
    for step in 0..90 {
        let all = world.metadata.placements_page(None, 1000).await.unwrap();
        let index = FragmentIndex(rng.random_range(0..6));
        match (rng.random_range(0..10), all.choose(&mut rng)) {
            (0..2, Some(placed)) => {
                let debts = vec![Debt {
                    fragment: placed.fragment_id(index),
                    drive: placed.placement.drives[usize::from(index.0)],
                    kind: DebtKind::Missing,
                }];
                world
                    .metadata
                    .report_debts(ReportDebts { debts })
                    .await
                    .unwrap();
            }
            (2..4, Some(placed)) => {
                let free = drives
                    .iter()
                    .find(|it| !placed.placement.drives.contains(&Some(**it)));
                move_fragment(&world, placed, index, *free.unwrap()).await;
            }
            (4, _) => {
                // A dead blob leaves the index at once, although its placement stays until the sweep has finished.
                world.clock.advance_ms(2 * HOUR_MS);
                for garbage in world.metadata.due_garbage(None, 100).await.unwrap() {
                    world
                        .metadata
                        .begin_sweep(garbage.blob, &region())
                        .await
                        .unwrap();
                    if rng.random() {
                        world.metadata.finish_sweep(garbage).await.unwrap();
                    }
                }
            }
            (5, _) => assert!(!world.metadata.update_placement_index().await.unwrap()),
            _ => {
                let mut put = world.put_of("b", &format!("k{}", step % 25), 100 + step, "e");
                drives.shuffle(&mut rng);
                put.blob.as_mut().unwrap().placement.drives =
                    drives[..6].iter().copied().map(Some).collect();
                world.metadata.put_object(put).await.unwrap();
            }
        }
        if step % 3 == 0 {
            assert_matches(&world, drives[0], [2, 512][step as usize % 2]).await;
        }
    }
    world.metadata.update_placement_index().await.unwrap();
    let indexed = sets(&world, SetFilter::All).await;
    assert_eq!(
        indexed.len(),
        summary(&truth(&world).await).len(),
        "one set for all that lie alike"
    );
    let urgency: Vec<i16> = (sets(&world, SetFilter::Damaged).await.iter())
        .map(|set| set.spares(|_| true))
        .collect();
    assert!(urgency.len() > 1 && urgency.is_sorted(), "{urgency:?}");
}

async fn an_older_store_is_indexed_in_steps_and_read_meanwhile(world: World) {
    world.bucket("b").await;
    world.put("b", "first", 100, "e").await;
    let (count, id, empty) = match world.is_postgres() {
        true => (4100, "decode(lpad(to_hex(n), 32, '0'), 'hex')", "''"),
        false => (2100, "unhex(printf('%032x', n))", "x''"),
    };
    // Simulate a freshly migrated store, with placements that no trigger has seen.
    let older = format!(
        "WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {count}) \
         INSERT INTO blobs (blob_id, state, len, since_ms) SELECT {id}, 'live', 40, 0 FROM numbers; \
         INSERT INTO placements (blob_id, region, generation, layout, drives) \
         SELECT blobs.blob_id, region, 0, layout, drives FROM blobs, placements WHERE len = 40; \
         DELETE FROM changed_blobs; UPDATE placement_index SET backfill_after = {empty}"
    );
    sql(&world, &older).await;
    let (old, new) = (world.drives[0], DriveId::generate());
    assert_eq!(
        world.metadata.placed_on(old).await.unwrap().fragments,
        count + 1
    );
    assert!(world.metadata.update_placement_index().await.unwrap());
    // Change one blob that the backfill has passed, and one that it has not.
    let all = world.metadata.placements_page(None, 10_000).await.unwrap();
    for placed in [&all[0], &all[count as usize]] {
        move_fragment(&world, placed, FragmentIndex(0), new).await;
    }
    assert_eq!(world.metadata.placed_on(new).await.unwrap().fragments, 2);
    while world.metadata.update_placement_index().await.unwrap() {}
    assert_eq!(
        world.metadata.placement_index_built_up_to().await.unwrap(),
        None
    );
    assert_eq!(sets(&world, SetFilter::All).await.len(), 2);
    assert_matches(&world, new, 512).await;
}

/// The bytes of drive number 256 occur in every set of drive 1, shifted by one byte.
#[test]
fn a_drive_is_not_found_across_two_numbers() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        world.put("b", "first", 100, "e").await;
        while world.metadata.update_placement_index().await.unwrap() {}
        let shifted = "INSERT INTO placement_sets \
             (region, layout, drives, damaged, debts, blobs, bytes, oldest_ms, changed_in) \
             SELECT region, layout, decode('00', 'hex') || drives || decode('000000', 'hex'), \
             0, 0, 1, 1, 0, 0 FROM placement_sets";
        sql(&world, shifted).await;
        let found = sets(&world, SetFilter::OnDrives(vec![world.drives[0]])).await;
        assert_eq!(found.len(), 1);
    });
}
