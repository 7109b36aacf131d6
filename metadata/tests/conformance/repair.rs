//! Repairs: debts are listed, drives are reserved before they are written, debts are settled only
//! if the placement is unchanged, and only unneeded strays are deleted. All of this holds with
//! deletes and sweeps in any order.

use holdfast_metadata::command::{GARBAGE_GRACE, ReportDebts, SweepOutcome};
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_metadata::repair::{
    RepairedFragment, Reservation, ReserveTargets, SettleDebts, Settlement, Stray, StrayDecision,
};
use holdfast_types::{BlobId, DriveId, FragmentId, FragmentIndex, Generation};

use super::invariants;
use super::world::{HOUR_MS, World, region};

super::on_both! {
    owed_fragments_come_with_their_blob,
    a_repaired_fragment_moves_and_leaves_a_stray,
    each_stray_of_a_batch_gets_its_own_verdict,
    only_old_copies_are_counted_and_may_go_early,
    what_has_changed_since_is_not_settled,
    a_late_writer_leaves_a_stray,
    a_doomed_stray_is_never_taken_in,
    repair_delete_and_sweep_come_in_any_order,
}

const GRACE_MS: u64 = GARBAGE_GRACE.as_millis() as u64;

/// Writes an object and reports its fragment 2, on drive 2, as missing.
async fn damaged(world: &World, key: &str) -> BlobId {
    let put = world.put_of("b", key, 100, "e");
    let blob = put.blob.clone().unwrap().id;
    world.metadata.put_object(put).await.unwrap();
    report(world, blob, 2, DebtKind::Missing).await;
    blob
}

async fn report(world: &World, blob: BlobId, index: u8, kind: DebtKind) {
    let debt = Debt {
        fragment: FragmentId {
            blob,
            region: region(),
            generation: Generation(0),
            index: FragmentIndex(index),
        },
        drive: Some(world.drives[usize::from(index)]),
        kind,
    };
    let report = ReportDebts { debts: vec![debt] };
    world.metadata.report_debts(report).await.unwrap();
}

async fn reserve(world: &World, blob: BlobId, index: u8, drive: DriveId) -> Reservation {
    let reserve = ReserveTargets {
        blob,
        region: region(),
        generation: Generation(0),
        targets: vec![(FragmentIndex(index), drive)],
    };
    world.metadata.reserve_targets(reserve).await.unwrap()
}

async fn settle(world: &World, blob: BlobId, from: Option<DriveId>, to: DriveId) -> Settlement {
    let settle = SettleDebts {
        blob,
        region: region(),
        generation: Generation(0),
        settled: vec![RepairedFragment {
            index: FragmentIndex(2),
            from,
            to,
        }],
    };
    world.metadata.settle_debts(settle).await.unwrap()
}

fn stray(blob: BlobId, drive: DriveId) -> Stray {
    Stray {
        fragment: FragmentId {
            blob,
            region: region(),
            generation: Generation(0),
            index: FragmentIndex(2),
        },
        drive,
    }
}

async fn strays(world: &World, drive: DriveId) -> Vec<Stray> {
    world.metadata.due_strays(drive, None, 10).await.unwrap()
}

async fn check_one_stray(world: &World, stray: &Stray) -> StrayDecision {
    world.metadata.check_stray(stray.clone()).await.unwrap()
}

async fn forget(world: &World, Stray { drive, fragment }: Stray) {
    let forgotten = world.metadata.forget_strays(drive, vec![fragment]);
    forgotten.await.unwrap();
}

async fn drives_of(world: &World, blob: BlobId) -> Vec<Option<DriveId>> {
    let page = world.metadata.placements_page(None, 100).await.unwrap();
    let placed = page.into_iter().find(|placed| placed.blob == blob).unwrap();
    placed.placement.drives
}

async fn owed(world: &World) -> Vec<(BlobId, Vec<(u8, DebtKind)>)> {
    let page = world.metadata.debt_page(None, 1000).await.unwrap();
    page.into_iter()
        .map(|owed| {
            let fragments = owed.owed.iter().map(|one| (one.index.0, one.kind));
            (owed.blob.blob, fragments.collect())
        })
        .collect()
}

async fn owed_fragments_come_with_their_blob(world: World) {
    world.bucket("b").await;
    world.put("b", "whole", 100, "e").await;
    let mut blobs = Vec::new();
    for number in 0..50 {
        let blob = damaged(&world, &format!("k{number}")).await;
        report(&world, blob, 5, DebtKind::Corrupt).await;
        report(&world, blob, 0, DebtKind::Missing).await;
        blobs.push(blob);
    }
    blobs.sort_unstable();
    let expected = vec![
        (0, DebtKind::Missing),
        (2, DebtKind::Missing),
        (5, DebtKind::Corrupt),
    ];
    let mut found = Vec::new();
    let mut after = None;
    loop {
        // A small page limit that is not a multiple of a blob's debts.
        let page = world.metadata.debt_page(after, 97).await.unwrap();
        let Some(last) = page.last() else { break };
        after = Some(last.blob.blob);
        for owed in page {
            assert_eq!(owed.blob.len, 100);
            assert_eq!(owed.blob.placement.drives.len(), 6);
            let fragments: Vec<_> = owed.owed.iter().map(|o| (o.index.0, o.kind)).collect();
            assert_eq!(fragments, expected);
            found.push(owed.blob.blob);
        }
    }
    assert_eq!(found, blobs);
}

async fn a_repaired_fragment_moves_and_leaves_a_stray(world: World) {
    world.bucket("b").await;
    let blob = damaged(&world, "k").await;
    let (old, new) = (world.drives[2], DriveId::generate());
    assert_eq!(
        reserve(&world, blob, 2, world.drives[3]).await,
        Reservation::Applied(vec![false]),
        "a drive has one fragment of a blob at most"
    );
    let made = Reservation::Applied(vec![true]);
    assert_eq!(reserve(&world, blob, 2, new).await, made);
    assert_eq!(reserve(&world, blob, 2, new).await, made, "after a crash");
    assert!(strays(&world, new).await.is_empty(), "not due yet");
    assert_eq!(
        check_one_stray(&world, &stray(blob, new)).await,
        StrayDecision::Kept
    );

    let settled = settle(&world, blob, Some(old), new).await;
    assert_eq!(settled, Settlement::Applied(vec![true]));
    assert_eq!(drives_of(&world, blob).await[2], Some(new));
    assert!(owed(&world).await.is_empty());
    assert_eq!(
        check_one_stray(&world, &stray(blob, old)).await,
        StrayDecision::Kept,
        "a slow reader may still be on its way to it"
    );
    world.clock.advance_ms(GRACE_MS);
    assert!(strays(&world, new).await.is_empty(), "it is no stray now");
    let left = stray(blob, old);
    assert_eq!(strays(&world, old).await, std::slice::from_ref(&left));
    assert_eq!(check_one_stray(&world, &left).await, StrayDecision::Doomed);
    assert_eq!(
        check_one_stray(&world, &left).await,
        StrayDecision::Doomed,
        "again"
    );
    forget(&world, left).await;
    assert_eq!(world.metadata.stray_count().await.unwrap(), 0);
    invariants::check(&world).await;
}

async fn each_stray_of_a_batch_gets_its_own_verdict(world: World) {
    use StrayDecision::{Doomed, Kept, Placed};
    world.bucket("b").await;
    let (old, new) = (world.drives[2], DriveId::generate());
    let moved = async |key: &str| {
        let blob = damaged(&world, key).await;
        reserve(&world, blob, 2, new).await;
        settle(&world, blob, Some(old), new).await;
        stray(blob, old).fragment
    };
    let (due, last_copy) = (moved("due").await, moved("last copy").await);
    let debt = Debt {
        fragment: last_copy.clone(),
        drive: Some(new),
        kind: DebtKind::Missing,
    };
    let report = ReportDebts { debts: vec![debt] };
    world.metadata.report_debts(report).await.unwrap();
    world.clock.advance_ms(GRACE_MS);
    let recent = moved("recent").await;
    let placed = stray(damaged(&world, "placed").await, old).fragment;
    let unknown = stray(BlobId::generate(), old).fragment;

    let all = vec![recent, placed, due, unknown, last_copy];
    let mut homes = Vec::new();
    for fragment in &all {
        let placed = world.metadata.placed_everywhere(&[fragment.blob]).await;
        homes.push(
            placed
                .unwrap()
                .pop()
                .and_then(|it| it.blob.placement.drives[2]),
        );
    }
    assert_eq!(homes, [Some(new), Some(old), Some(new), None, Some(new)]);
    let verdicts = world.metadata.check_strays(old, None, all.clone(), 0).await;
    assert_eq!(verdicts.unwrap(), [Kept, Placed, Doomed, Kept, Kept]);
    assert_eq!(world.metadata.strays_of(all[2].blob).await.unwrap(), []);
    let usable = world.metadata.strays_of(all[4].blob).await.unwrap();
    assert_eq!(usable, [stray(all[4].blob, old)]);
    world.metadata.forget_strays(old, all).await.unwrap();
    let left = world.metadata.stray_count().await.unwrap();
    assert_eq!(left, 2, "only the doomed one is forgotten");
}

async fn only_old_copies_are_counted_and_may_go_early(world: World) {
    use StrayDecision::{Doomed, Kept};
    world.bucket("b").await;
    let (old, new) = (world.drives[2], DriveId::generate());
    let mut all = Vec::new();
    for key in ["moved", "moving back"] {
        let blob = damaged(&world, key).await;
        reserve(&world, blob, 2, new).await;
        settle(&world, blob, Some(old), new).await;
        all.push(stray(blob, old).fragment);
    }
    reserve(&world, all[1].blob, 2, old).await;
    let metadata = &world.metadata;
    let counted = metadata.old_copies().await.unwrap()[&old];
    let moved = metadata
        .placements_in_all_regions(all[0].blob)
        .await
        .unwrap()
        .remove(0);
    let len = moved.placement.layout.fragment_len(moved.len);
    assert_eq!(
        (counted.fragments, counted.bytes, counted.is_partial),
        (1, len, false)
    );

    let sooner_ms = GRACE_MS as i64 - 15_000;
    for (due, expected) in [(0, [Kept, Kept]), (1, [Doomed, Kept])] {
        let page = metadata.stray_page(old, None, 10, sooner_ms).await.unwrap();
        assert_eq!(page.strays.len(), due);
        let verdicts = metadata.check_strays(old, None, all.clone(), sooner_ms);
        assert_eq!(verdicts.await.unwrap(), expected);
        world.clock.advance_ms(20_000);
    }
}

async fn what_has_changed_since_is_not_settled(world: World) {
    world.bucket("b").await;
    let blob = damaged(&world, "k").await;
    let (old, new, other) = (world.drives[2], DriveId::generate(), DriveId::generate());
    let refused = Settlement::Applied(vec![false]);
    reserve(&world, blob, 2, new).await;
    let wrong = settle(&world, blob, Some(world.drives[3]), new).await;
    assert_eq!(wrong, refused, "the placement says another drive");
    reserve(&world, blob, 1, other).await;
    assert_eq!(
        settle(&world, blob, Some(old), other).await,
        refused,
        "it was reserved for another fragment"
    );
    assert_eq!(drives_of(&world, blob).await[2], Some(old));
    assert_eq!(owed(&world).await.len(), 1, "it is owed still");
    // The fragment was found intact in place, so nothing was reserved and nothing moves.
    let settled = settle(&world, blob, Some(old), old).await;
    assert_eq!(settled, Settlement::Applied(vec![true]));
    assert!(owed(&world).await.is_empty());
    assert_eq!(
        settle(&world, blob, Some(old), new).await,
        Settlement::Applied(vec![true]),
        "a second repair that had reserved before moves it, which is as good"
    );
    let after = settle(&world, blob, Some(old), new).await;
    assert_eq!(after, refused, "and once only");
}

async fn a_late_writer_leaves_a_stray(world: World) {
    world.bucket("b").await;
    let (late, new) = (world.drives[2], DriveId::generate());
    let mut blobs = Vec::new();
    for key in ["repaired", "deleted"] {
        let mut put = world.put_of("b", key, 100, "e");
        let blob = put.blob.as_mut().unwrap();
        blob.placement.drives[2] = None;
        blob.debts = vec![(FragmentIndex(2), Some(late))];
        blobs.push(blob.id);
        world.metadata.put_object(put).await.unwrap();
    }
    reserve(&world, blobs[0], 2, new).await;
    let settled = settle(&world, blobs[0], None, new).await;
    assert_eq!(settled, Settlement::Applied(vec![true]));
    world.delete("b", "deleted").await;
    world.clock.advance_ms(GRACE_MS);
    for garbage in world.metadata.due_garbage(None, 10).await.unwrap() {
        world
            .metadata
            .begin_sweep(garbage.blob, &region())
            .await
            .unwrap();
        world.metadata.finish_sweep(garbage).await.unwrap();
    }
    world.clock.advance_ms(GRACE_MS);
    let mut expected: Vec<Stray> = blobs.iter().map(|blob| stray(*blob, late)).collect();
    expected.sort_by_key(|stray| stray.fragment.blob);
    assert_eq!(strays(&world, late).await, expected);
    for stray in expected {
        assert_eq!(check_one_stray(&world, &stray).await, StrayDecision::Doomed);
    }
}

async fn a_doomed_stray_is_never_taken_in(world: World) {
    world.bucket("b").await;
    let blob = damaged(&world, "k").await;
    let (old, new) = (world.drives[2], DriveId::generate());
    reserve(&world, blob, 2, new).await;
    settle(&world, blob, Some(old), new).await;
    world.clock.advance_ms(GRACE_MS);
    assert_eq!(
        check_one_stray(&world, &stray(blob, old)).await,
        StrayDecision::Doomed
    );
    // The fragment is lost again, and repair picks its original drive.
    let debt = Debt {
        fragment: FragmentId {
            blob,
            region: region(),
            generation: Generation(0),
            index: FragmentIndex(2),
        },
        drive: Some(new),
        kind: DebtKind::Missing,
    };
    let report = ReportDebts { debts: vec![debt] };
    world.metadata.report_debts(report).await.unwrap();
    assert_eq!(
        reserve(&world, blob, 2, old).await,
        Reservation::Applied(vec![false]),
        "it may be deleted at any moment"
    );
    assert_eq!(
        settle(&world, blob, Some(new), old).await,
        Settlement::Applied(vec![false])
    );
    forget(&world, stray(blob, old)).await;
    assert_eq!(
        reserve(&world, blob, 2, old).await,
        Reservation::Applied(vec![true]),
        "once it is gone it may be written again"
    );
    world.clock.advance_ms(GRACE_MS);
    assert_eq!(
        check_one_stray(&world, &stray(blob, old)).await,
        StrayDecision::Kept,
        "while the fragment is owed it may be the only one"
    );
}

/// Runs every interleaving of the steps of a repair, a delete and the sweeps. Each actor's own
/// steps stay in order.
async fn repair_delete_and_sweep_come_in_any_order(world: World) {
    const ACTORS: [usize; 4] = [2, 1, 2, 2];
    world.bucket("b").await;
    let mut orders = Vec::new();
    interleave(&mut ACTORS.to_vec(), &mut Vec::new(), &mut orders);
    assert_eq!(orders.len(), 630, "7! / (2! 1! 2! 2!)");
    let (mut moved, mut died) = (0, 0);
    for (number, order) in orders.iter().enumerate() {
        let key = format!("k{number}");
        let blob = damaged(&world, &key).await;
        let (old, new) = (world.drives[2], DriveId::generate());
        // The drives that currently hold the fragment.
        let mut on_disk = std::collections::BTreeSet::from([old]);
        let mut done = [0_usize; 4];
        let mut verdict = None;
        let mut dead = None;
        let mut garbage = Vec::new();
        for &actor in order {
            match (actor, done[actor]) {
                (0, 0) => {
                    if reserve(&world, blob, 2, new).await == Reservation::Applied(vec![true]) {
                        on_disk.insert(new);
                    }
                }
                (0, _) => {
                    if on_disk.contains(&new)
                        && settle(&world, blob, Some(old), new).await
                            == Settlement::Applied(vec![true])
                    {
                        moved += 1;
                    }
                }
                (1, _) => {
                    world.delete("b", &key).await;
                    world.clock.advance_ms(GRACE_MS);
                    garbage = world.metadata.due_garbage(None, 10_000).await.unwrap();
                    garbage.retain(|row| row.blob == blob);
                }
                (2, 0) => {
                    dead = match world.metadata.begin_sweep(blob, &region()).await.unwrap() {
                        SweepOutcome::Dead(placements) => Some(placements),
                        _ => None,
                    };
                }
                (2, _) => {
                    if let Some(placements) = dead.take() {
                        died += 1;
                        for drive in placements.iter().flat_map(|p| p.drives.iter().flatten()) {
                            on_disk.remove(drive);
                        }
                        for row in garbage.drain(..) {
                            world.metadata.finish_sweep(row).await.unwrap();
                        }
                    }
                }
                (_, 0) => {
                    world.clock.advance_ms(GRACE_MS);
                    verdict = Some(check_one_stray(&world, &stray(blob, new)).await);
                }
                _ => {
                    if verdict == Some(StrayDecision::Doomed) {
                        on_disk.remove(&new);
                        forget(&world, stray(blob, new)).await;
                    }
                }
            }
            done[actor] += 1;
            let live = world.metadata.placements_page(None, 100).await.unwrap();
            if let Some(live) = live.iter().find(|placed| placed.blob == blob) {
                let named = live.placement.drives[2].unwrap();
                assert!(
                    on_disk.contains(&named),
                    "{order:?}: the placement names a drive that has nothing"
                );
            }
        }
        clear(&world, &key, blob, [old, new], &mut on_disk).await;
        assert!(on_disk.is_empty(), "{order:?}: {on_disk:?} is left behind");
        assert_eq!(world.metadata.stray_count().await.unwrap(), 0, "{order:?}");
        assert!(owed(&world).await.is_empty(), "{order:?}");
    }
    assert!(moved > 100 && died > 100, "{moved} {died}");
    invariants::check(&world).await;
}

/// Deletes the object, sweeps everything, and updates `on_disk`.
async fn clear(
    world: &World,
    key: &str,
    blob: BlobId,
    drives: [DriveId; 2],
    on_disk: &mut std::collections::BTreeSet<DriveId>,
) {
    world.delete("b", key).await;
    world.clock.advance_ms(2 * HOUR_MS);
    for row in world.metadata.due_garbage(None, 100).await.unwrap() {
        let swept = world.metadata.begin_sweep(row.blob, &region()).await;
        if let SweepOutcome::Dead(placements) = swept.unwrap() {
            for drive in placements.iter().flat_map(|p| p.drives.iter().flatten()) {
                on_disk.remove(drive);
            }
            world.metadata.finish_sweep(row).await.unwrap();
        }
    }
    world.clock.advance_ms(2 * HOUR_MS);
    for drive in drives {
        for stray in strays(world, drive).await {
            assert_eq!(stray.fragment.blob, blob);
            assert_eq!(check_one_stray(world, &stray).await, StrayDecision::Doomed);
            on_disk.remove(&drive);
            forget(world, stray).await;
        }
    }
}

/// Collects all interleavings of actors that have `left` steps remaining.
fn interleave(left: &mut Vec<usize>, so_far: &mut Vec<usize>, all: &mut Vec<Vec<usize>>) {
    if left.iter().all(|steps| *steps == 0) {
        all.push(so_far.clone());
        return;
    }
    for actor in 0..left.len() {
        if left[actor] > 0 {
            left[actor] -= 1;
            so_far.push(actor);
            interleave(left, so_far, all);
            so_far.pop();
            left[actor] += 1;
        }
    }
}
