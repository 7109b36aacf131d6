//! Tests the comparison of drives and metadata with fragment ids that were listed long before their
//! page, and with restarts.

use super::*;
use crate::cleanup::sweep::Sweeper;
use crate::healing::inventory::checkpoint::SAVE_EVERY_MS;
use crate::healing::inventory::walk::OLDEST;
use crate::testing::rounds;

/// Creates a page of blobs and three more, on seven drives. One listing returns all the ids of a
/// drive.
async fn two_pages() -> (World, Vec<BlobId>) {
    let world = world().await;
    seventh_drive(&world).await;
    let mut blobs = Vec::new();
    for number in 0..PAGE + 3 {
        let receipt = world.write_len(BlobId::generate(), 100).await;
        blobs.push(receipt.blob);
        world.publish(receipt, &number.to_string()).await.unwrap();
    }
    (world, blobs)
}

async fn pass_first_page(inventory: &mut Inventory) {
    while inventory
        .cycle
        .as_ref()
        .is_none_or(|cycle| cycle.passed == OLDEST)
    {
        assert_eq!(inventory.work().await.unwrap(), Progress::Busy);
    }
}

async fn lose(world: &World, blob: BlobId) -> (FragmentId, DebtKind) {
    let (drive, id) = fragment(world, blob, 0).await;
    assert!(world.store.lose(drive, &id));
    (id, DebtKind::Missing)
}

#[tokio::test]
async fn blobs_that_are_swept_or_written_between_a_list_and_its_page_are_no_findings() {
    let (world, blobs) = two_pages().await;
    world.clock.advance_ms(25 * HOUR_MS);
    let mut inventory = inventory(&world);
    pass_first_page(&mut inventory).await;

    world.delete(&PAGE.to_string()).await;
    world.clock.advance_ms(2 * HOUR_MS);
    let (metadata, region) = (world.metadata.clone(), world.region.clone());
    rounds(&mut Sweeper::new(metadata, world.blobs.clone(), region)).await;
    assert_eq!(world.fragments(blobs[PAGE]).await, 0);
    world.put("written after the lists ended").await;
    let expected = InventoryReport {
        as_of_ms: world.clock.now_ms(),
        expected: 6 * blobs.len() as u64,
        ..InventoryReport::default()
    };
    assert_eq!(run(&mut inventory).await, expected);
    assert_eq!((strays(&world).await, debts(&world).await), (0, vec![]));
}

#[tokio::test]
async fn another_process_continues_a_cycle_with_its_findings() {
    let (world, blobs) = two_pages().await;
    let found_before = lose(&world, blobs[0]).await;
    let mut first = inventory(&world);
    first.work().await.unwrap();
    world.clock.advance_ms(SAVE_EVERY_MS);
    pass_first_page(&mut first).await;

    lose(&world, blobs[PAGE - 1]).await;
    let found_after = lose(&world, blobs[PAGE]).await;
    let report = run(&mut inventory(&world)).await;
    assert_eq!(
        (report.expected, report.missing),
        (6 * blobs.len() as u64, 2)
    );
    assert_eq!(debts(&world).await, [found_before, found_after]);

    first.lease_lost();
    assert_eq!(
        run(&mut first).await,
        report,
        "the former holder drops its own position"
    );
}

#[tokio::test]
async fn a_restart_compares_only_the_last_writes_until_a_cycle_is_due() {
    let world = world().await;
    let mut id = *BlobId::generate().as_bytes();
    id[..6]
        .copy_from_slice(&BlobId::lower_bound_at(world.clock.now_ms() - HOUR_MS).as_bytes()[..6]);
    let old = BlobId::from_bytes(id);
    world.publish(world.write(old).await, "old").await.unwrap();
    let new = world.put("new").await;
    let complete = run(&mut inventory(&world)).await;

    let (old, new) = (lose(&world, old).await, lose(&world, new).await);
    world.clock.advance_ms(HOUR_MS - 1);
    assert_eq!(run(&mut inventory(&world)).await, complete);
    assert_eq!(debts(&world).await, std::slice::from_ref(&new));

    world.clock.advance_ms(1);
    assert_eq!(run(&mut inventory(&world)).await.missing, 2);
    assert_eq!(debts(&world).await, [old, new]);
}
