//! Tests copies on demand, from the gateways' reports to the drives. Each object has 100,000 bytes.

use holdfast_metadata::regions::demand::{DemandRule, ReadCount, ReadReport};

use super::*;

/// Sets the west's rule to two reads and this budget. A budget of 0 removes the rule.
async fn set_budget(world: &World, budget_bytes: u64) {
    let mut policy = world.metadata.policy("default").await.unwrap().unwrap();
    policy.generation += 1;
    let rule = DemandRule {
        region: west(),
        reads: 2,
        budget_bytes,
    };
    policy.on_demand = Vec::from_iter((budget_bytes > 0).then_some(rule));
    world.metadata.update_policy(policy).await.unwrap();
}

/// Runs the copier without waiting for its interval.
async fn work(copier: &mut Copier) {
    copier.demand.run_now();
    rounds(copier).await;
    assert_eq!(copier.stats.last_failure, None);
}

/// Advances the clock by a minute and reports these reads from other regions. A count of 0 is a
/// read of the west's own copy.
async fn read(world: &World, copier: &mut Copier, reads: &[(BlobId, u32)]) {
    world.clock.advance_ms(60_000);
    let reads = reads.iter().map(|it| (it.0, ReadCount::whole(it.1)));
    let reports = vec![ReadReport {
        policy: "default".to_owned(),
        made_ms: world.metadata.now_ms(),
        reads: reads.collect(),
    }];
    world.metadata.report_blob_reads(reports).await.unwrap();
    work(copier).await;
}

async fn in_west<const N: usize>(world: &World, blobs: [BlobId; N]) -> [bool; N] {
    let mut found = [false; N];
    for (found, blob) in found.iter_mut().zip(blobs) {
        *found = places(world, blob).await.len() == 2;
    }
    found
}

/// Returns the bytes in use, the pending copies and the dropped copies.
async fn usage(world: &World) -> Option<[u64; 3]> {
    let usage = world.metadata.demand_usage().await.unwrap().pop()?;
    Some([usage.bytes, usage.pending, usage.dropped])
}

#[tokio::test]
async fn hot_objects_are_copied_and_the_coldest_copy_makes_way() {
    let world = World::from_west().await;
    let (a, b) = (world.put("a").await, world.put("b").await);
    let c = world.put("c").await;
    let copier = &mut copier(&world);
    set_budget(&world, 99_999).await;
    read(&world, copier, &[(a, 2)]).await;
    assert_eq!(usage(&world).await, Some([0, 0, 0]), "it is too large");

    set_budget(&world, 250_000).await;
    read(&world, copier, &[(a, 1), (b, 1)]).await;
    assert_eq!(in_west(&world, [a, b, c]).await, [false; 3]);
    read(&world, copier, &[(a, 1)]).await;
    read(&world, copier, &[(b, 1)]).await;
    assert_eq!(in_west(&world, [a, b, c]).await, [true, true, false]);
    // Cycling through more data than the budget evicts nothing.
    for _ in 0..4 {
        read(&world, copier, &[(c, 1)]).await;
        read(&world, copier, &[(a, 0), (b, 0)]).await;
    }
    assert_eq!(usage(&world).await, Some([200_000, 0, 0]));

    let being_read = places(&world, b).await.pop().unwrap();
    read(&world, copier, &[(a, 0)]).await;
    read(&world, copier, &[(c, 2)]).await;
    assert_eq!(in_west(&world, [a, b, c]).await, [true, false, true]);
    assert_eq!(usage(&world).await, Some([200_000, 0, 1]));
    rounds(&mut repairer(&world)).await;
    assert_reads(&world, being_read.clone()).await;
    world.clock.advance_ms(3 * HOUR_MS);
    rounds(&mut repairer(&world)).await;
    assert_eq!(fragments_in(&world, &west(), b).await, 0);

    // A late delete of the dropped fragments can't affect the next copy.
    read(&world, copier, &[(b, 2)]).await;
    assert_eq!(in_west(&world, [a, b, c]).await, [false, true, true]);
    let again = places(&world, b).await.pop().unwrap();
    assert!(again.placement.generation > being_read.placement.generation);

    world.delete("c").await;
    world.clock.advance_ms(3 * HOUR_MS);
    let mut sweeper = Sweeper::new(world.metadata.clone(), world.blobs.clone(), west());
    rounds(&mut sweeper).await;
    work(copier).await;
    assert_eq!(fragments_in(&world, &west(), c).await, 0);
    assert_eq!(usage(&world).await, Some([100_000, 0, 2]));
}

#[tokio::test]
async fn without_the_rule_a_copy_is_dropped_once_a_full_copy_is_in_reach() {
    let world = World::from_west().await;
    let (blob, copier) = (world.put("film").await, &mut copier(&world));
    set_budget(&world, 100_000).await;
    read(&world, copier, &[(blob, 2)]).await;
    let set_east = |state| {
        for drive in &world.store.drives()[..6] {
            world.store.set_state(drive.id, state, "");
        }
    };
    set_east(DriveState::Missing);
    set_budget(&world, 0).await;
    work(copier).await;
    assert_eq!(in_west(&world, [blob]).await, [true]);
    set_east(DriveState::Online);
    work(copier).await;
    assert_eq!(in_west(&world, [blob]).await, [false]);
    assert_eq!(usage(&world).await, None);
}

#[tokio::test]
async fn a_copy_stays_when_its_full_copy_is_gone_and_nobody_has_noticed() {
    let world = World::from_west().await;
    let (a, copier) = (world.put("a").await, &mut copier(&world));
    set_budget(&world, 200_000).await;
    read(&world, copier, &[(a, 2)]).await;
    for drive in &world.store.drives()[..6] {
        world.store.wipe(drive.id);
    }
    let b = world.put("b").await;
    read(&world, copier, &[(b, 2)]).await;
    assert_eq!(in_west(&world, [a, b]).await, [true, true]);

    // The colder copy is the last one of its blob, so the next round drops the other copy.
    world.clock.advance_ms(60_000);
    set_budget(&world, 100_000).await;
    work(copier).await;
    work(copier).await;
    assert_eq!(in_west(&world, [a, b]).await, [true, false]);
}

#[tokio::test]
async fn a_dropped_copy_is_not_deleted_while_the_full_copy_is_damaged() {
    let world = World::from_west().await;
    let (blob, copier) = (world.put("film").await, &mut copier(&world));
    set_budget(&world, 100_000).await;
    read(&world, copier, &[(blob, 2)]).await;
    set_budget(&world, 0).await;
    work(copier).await;
    assert_eq!(in_west(&world, [blob]).await, [false]);
    for (drive, id) in places(&world, blob).await[0].fragments().take(3) {
        assert!(world.store.corrupt_block(drive, &id, 0));
    }
    world.clock.advance_ms(3 * HOUR_MS);
    rounds(&mut repairer(&world)).await;
    assert_eq!(fragments_in(&world, &west(), blob).await, 6);
    assert_eq!(world.metadata.totals().await.unwrap().debts, 3);
}

#[tokio::test]
async fn a_policy_that_names_the_region_instead_promotes_the_copies() {
    let world = World::from_west().await;
    let (blob, copier) = (world.put("film").await, &mut copier(&world));
    set_budget(&world, 100_000).await;
    read(&world, copier, &[(blob, 2)]).await;
    let before = places(&world, blob).await;
    copy_to(&world, &[WEST], None).await;
    set_budget(&world, 0).await;
    // Before the backfill has begun.
    copier.demand.run_now();
    let demand = copier.demand.step(&world.metadata, &world.blobs);
    demand.await.unwrap();
    (copier.backfill, copier.transfers) = Default::default();
    work(copier).await;
    work(copier).await;
    assert_eq!((before.len(), places(&world, blob).await), (2, before));
    assert_eq!((usage(&world).await, owed_blobs(&world).await), (None, 0));
}
