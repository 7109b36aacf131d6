//! Tests copies from two regions while links break, hang or are throttled, and when the worker
//! dies.

mod points;
mod sharing;

use bytes::Bytes;
use holdfast_digest::Hasher;
use holdfast_erasure::PutSpec;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::command::{NewBlob, NewCopy, PutObject};
use holdfast_metadata::model::{Attributes, StoredChecksum};
use holdfast_metadata::placement::reencode::{JobKind, JobState};
use holdfast_metadata::regions::bandwidth::{BandwidthLimit, DailyWindow};
use holdfast_types::{DriveId, FailureDomain, Pool};
use rand::{Rng as _, SeedableRng as _};

use super::*;
use crate::healing::verify::content::base64;
use crate::placement::reencode::Reencoder;
use crate::testing::NORTH;

const EAST: &str = "local";
const BLOCK: u64 = 128 << 10;
const MIB: usize = 1 << 20;
const DEADLINE: Duration = Duration::from_secs(120);

fn region(name: &str) -> Region {
    Region::parse(name).unwrap()
}

/// Creates a store in which the west copies everything. The north is nearer to the west than the
/// east is, but sorts later by name.
async fn world() -> World {
    let world = World::with_north().await;
    copy_to(&world, &[WEST], None).await;
    for (name, ms) in [(EAST, 80), (NORTH, 40)] {
        world
            .store
            .set_round_trip(region(name), Duration::from_millis(ms));
    }
    world
}

fn drives(world: &World, name: &str) -> Vec<DriveId> {
    let all = world.store.drives().into_iter();
    all.filter(|it| it.region.as_str() == name)
        .map(|it| it.id)
        .collect()
}

fn fault(world: &World, name: &str, fault: MemoryFault) {
    for drive in drives(world, name) {
        world.store.fault(drive, fault);
    }
}

fn set_state(world: &World, name: &str, state: DriveState) {
    for drive in drives(world, name) {
        world.store.set_state(drive, state, "");
    }
}

fn random(len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    rand::rngs::StdRng::seed_from_u64(1).fill_bytes(&mut bytes);
    bytes.into()
}

async fn put(world: &World, regions: &[&str], body: &Bytes) -> BlobId {
    put_damaged(world, regions, body, body).await
}

/// Stores an object with the checksum of `uploaded` and the fragments of `stored`.
async fn put_damaged(world: &World, regions: &[&str], uploaded: &[u8], stored: &Bytes) -> BlobId {
    let (blob, len, mut copies) = (BlobId::generate(), stored.len() as u64, Vec::new());
    for name in regions {
        let spec = PutSpec {
            blob,
            len,
            layout: format!("4+2/{BLOCK}").parse().unwrap(),
            pool: Pool::default_in(region(name)),
            generation: Generation(0),
            protect: FailureDomain::Drive,
            quorum: None,
        };
        let body = futures::stream::iter([Ok::<_, !>(stored.clone())]);
        let placement = world.blobs.put(spec, body).await.unwrap().placement;
        copies.push(NewCopy {
            placement,
            debts: Vec::new(),
            strays: Vec::new(),
        });
    }
    let mut sum = Hasher::by_name("CRC32").unwrap();
    sum.update(uploaded);
    let checksum = StoredChecksum {
        algorithm: "CRC32".to_owned(),
        value: base64(&sum.finish()),
        composite: false,
    };
    let NewCopy {
        placement,
        debts,
        strays,
    } = copies.remove(0);
    let put = PutObject {
        blob: Some(NewBlob {
            id: blob,
            len,
            seal: None,
            placement,
            debts,
            strays,
            copies,
        }),
        attributes: Attributes {
            checksum: Some(checksum),
            ..Attributes::default()
        },
        ..World::put_of(blob, &blob.to_string())
    };
    world.metadata.put_object(put).await.unwrap();
    blob
}

async fn in_west(world: &World, blob: BlobId) -> Option<BlobLocation> {
    places(world, blob)
        .await
        .pop()
        .filter(|it| it.placement.region == west())
}

/// Asserts that the blob was copied, and returns the number of the successful attempt.
async fn assert_copied(world: &World, blob: BlobId, body: &[u8]) -> u32 {
    let here = in_west(world, blob).await.unwrap();
    let read = world.blobs.get(here.clone(), 0..here.len);
    assert!(read.try_collect::<Vec<_>>().await.unwrap().concat() == body);
    here.placement.generation.0
}

/// Runs the copier until `is_so` returns true.
async fn work_until(copier: &mut Copier, mut is_so: impl AsyncFnMut() -> bool) {
    let work = async {
        while !is_so().await {
            copier.work().await.unwrap();
        }
    };
    tokio::time::timeout(DEADLINE, work).await.unwrap();
}

async fn limit(world: &World, from: &str, bytes_per_second: u64) {
    let limit = BandwidthLimit {
        from: region(from),
        to: west(),
        during: DailyWindow::ALL_DAY,
        bytes_per_second,
    };
    world.metadata.set_bandwidth_limit(limit).await.unwrap();
}

fn served(world: &World, name: &str) -> usize {
    drives(world, name)
        .into_iter()
        .map(|drive| world.store.bytes_read(drive))
        .sum()
}

/// Copies a few MiB, and then stalls the copy with a bandwidth limit.
async fn copy_a_part(world: &World, copier: &mut Copier, from: &str) {
    limit(world, from, 2 << 20).await;
    work_until(copier, async || world.blobs.counters().bytes_got >= 2 << 20).await;
    limit(world, from, 1).await;
    copier.work().await.unwrap();
}

#[tokio::test]
async fn the_data_crosses_the_link_once_from_the_nearest_region() {
    let (world, body) = (world().await, random(4 * MIB + 4));
    let blob = put(&world, &[EAST, NORTH], &body).await;
    // Simulate a saturated link, which is slower than any local read is allowed to be.
    fault(
        &world,
        NORTH,
        MemoryFault::SlowRead(Duration::from_millis(400)),
    );
    rounds(&mut copier(&world)).await;
    assert_eq!(served(&world, EAST), 0);
    assert!(served(&world, NORTH) <= body.len() * 101 / 100);
    assert_eq!(world.blobs.counters().reads_late, 0);
    assert_copied(&world, blob, &body).await;
}

#[tokio::test]
async fn a_copy_resumes_in_another_region_or_when_its_source_is_back() {
    let body = random(32 * MIB);
    let story = async |sources: &[&str]| {
        let world = world().await;
        let blob = put(&world, sources, &body).await;
        let mut copier = copier(&world);
        copy_a_part(&world, &mut copier, NORTH).await;
        set_state(&world, NORTH, DriveState::NotResponding);
        limit(&world, NORTH, 1 << 40).await;
        if sources.len() == 1 {
            // Run until the read has exhausted its own retries. The broken link also costs the
            // lease.
            work_until(&mut copier, async || {
                world.blobs.memory_use().reads_bytes == 0
            })
            .await;
            copier.lease_lost();
            set_state(&world, NORTH, DriveState::Online);
        }
        rounds(&mut copier).await;
        let (north, east) = (served(&world, NORTH), served(&world, EAST));
        assert_eq!(east > 0, sources.len() == 2);
        assert!(north + east <= body.len() * 105 / 100, "{north} + {east}");
        assert_eq!(assert_copied(&world, blob, &body).await, 1);
    };
    tokio::join!(story(&[NORTH]), story(&[NORTH, EAST]));
}

#[tokio::test]
async fn a_large_blob_is_read_but_not_written_while_its_drives_are_reserved() {
    let (world, body) = (world().await, random(2 * MIB));
    let blob = put(&world, &[NORTH], &body).await;
    let mut copier = copier(&world);
    let batches = copier.transfers.batches();
    let written = || world.blobs.counters().bytes_put;
    let before = written();
    batches.begins.stall();
    work_until(&mut copier, async || served(&world, NORTH) >= body.len()).await;
    assert_eq!(written(), before);
    batches.begins.resume();
    work_until(&mut copier, async || in_west(&world, blob).await.is_some()).await;
    assert!(served(&world, NORTH) <= body.len() * 101 / 100);
    assert_eq!(assert_copied(&world, blob, &body).await, 1);
}

#[tokio::test]
async fn a_throttled_copy_reads_nothing_before_its_drives_are_reserved() {
    let world = world().await;
    limit(&world, NORTH, 200_000).await;
    put(&world, &[NORTH], &random(2 * MIB)).await;
    let mut copier = copier(&world);
    let batches = copier.transfers.batches();
    batches.begins.stall();
    work_until(&mut copier, async || batches.begins.is_waited_for()).await;
    for _ in 0..5 {
        copier.work().await.unwrap();
    }
    assert_eq!(served(&world, NORTH), 0);
}

#[tokio::test]
async fn a_started_copy_reads_nothing_while_its_worker_is_paused() {
    let (world, body) = (world().await, random(MIB));
    let blob = put(&world, &[NORTH], &body).await;
    let mut copier = copier(&world);
    let batches = copier.transfers.batches();
    batches.begins.stall();
    work_until(&mut copier, async || batches.begins.is_waited_for()).await;
    copier.set_paused(true);
    batches.begins.resume();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(served(&world, NORTH), 0);
    copier.set_paused(false);
    work_until(&mut copier, async || in_west(&world, blob).await.is_some()).await;
    assert_eq!(copier.stats.failed, 0, "{}", copier.doing());
    assert_eq!(assert_copied(&world, blob, &body).await, 1);
}

#[tokio::test]
async fn a_pause_in_the_middle_of_a_copy_keeps_its_bytes() {
    let (world, body) = (world().await, random(32 * MIB));
    let blob = put(&world, &[NORTH], &body).await;
    let mut copier = copier(&world);
    copy_a_part(&world, &mut copier, NORTH).await;
    copier.set_paused(true);
    limit(&world, NORTH, 1 << 40).await;
    for _ in 0..4 {
        // Let the copy pick up the new limit.
        copier.work().await.unwrap();
    }
    assert!(served(&world, NORTH) < body.len());
    assert!(copier.doing().contains("before the pause"));
    copier.set_paused(false);
    rounds(&mut copier).await;
    assert_eq!(assert_copied(&world, blob, &body).await, 1);
}

#[tokio::test]
async fn a_source_that_hangs_or_is_throttled_delays_no_other() {
    let (small, large) = (random(MIB), random(MIB + 1));
    for hangs in [true, false] {
        let world = world().await;
        // More blobs than can transfer concurrently.
        for body in [&small, &large].repeat(9) {
            put(&world, &[NORTH], body).await;
        }
        match hangs {
            true => fault(&world, NORTH, MemoryFault::HangRead),
            false => limit(&world, NORTH, 1).await,
        }
        let mut copier = copier(&world);
        work_until(&mut copier, async || world.store.open_writers() > 0).await;
        for body in [&small, &large] {
            let blob = put(&world, &[EAST], body).await;
            work_until(&mut copier, async || in_west(&world, blob).await.is_some()).await;
        }
        assert_eq!(owed_blobs(&world).await, 18);
        // Reads that hang time out on a slow machine.
        assert!(hangs || copier.stats.failed == 0);
    }
}

#[tokio::test]
async fn a_throttled_copy_keeps_its_drives_for_hours_and_follows_a_new_limit() {
    let (world, body) = (world().await, random(MIB));
    let blob = put(&world, &[EAST], &body).await;
    limit(&world, EAST, 1).await;
    let mut copier = copier(&world);
    work_until(&mut copier, async || world.store.open_writers() == 6).await;
    world.clock.advance_ms(5 * HOUR_MS);
    let drive = drives(&world, WEST)[0];
    work_until(&mut copier, async || {
        world
            .metadata
            .due_strays(drive, None, 1)
            .await
            .unwrap()
            .is_empty()
    })
    .await;
    rounds(&mut repairer(&world)).await;
    assert_eq!(world.metadata.stray_count().await.unwrap(), 6);
    let lifted = world
        .metadata
        .remove_bandwidth_limit(region(EAST), west(), DailyWindow::ALL_DAY);
    assert!(lifted.await.unwrap());
    rounds(&mut copier).await;
    assert_eq!(assert_copied(&world, blob, &body).await, 1);
}

#[tokio::test]
async fn other_bytes_than_were_uploaded_are_not_stored() {
    let (world, body) = (world().await, random(MIB));
    let mut uploaded = body.to_vec();
    uploaded[MIB / 2] ^= 1;
    let blob = put_damaged(&world, &[EAST], &uploaded, &body).await;
    let mut copier = copier(&world);
    rounds(&mut copier).await;
    assert!(
        copier.doing().contains("was uploaded with"),
        "{}",
        copier.doing()
    );
    assert_eq!(fragments_in(&world, &west(), blob).await, 0);
    assert_eq!(owed_blobs(&world).await, 1);
}

#[tokio::test]
async fn after_a_discarded_copy_another_region_is_read() {
    let (world, body) = (world().await, random(MIB));
    put_damaged(&world, &[EAST, NORTH], b"other bytes", &body).await;
    work_until(&mut copier(&world), async || served(&world, EAST) > 0).await;
    assert!(served(&world, NORTH) >= body.len());
}

#[derive(Debug, Clone, Copy)]
enum Killed {
    BeforeBegin,
    AfterBegin,
    MidWrite,
    BeforeSettle,
    AfterSettle,
}

#[tokio::test]
async fn a_copier_that_is_killed_at_any_stage_leaves_one_copy() {
    let body = random(4 * MIB);
    for (stage, attempts) in [
        (Killed::BeforeBegin, 1),
        (Killed::AfterBegin, 2),
        (Killed::MidWrite, 2),
        (Killed::BeforeSettle, 2),
        (Killed::AfterSettle, 1),
    ] {
        let world = world().await;
        let blob = put(&world, &[EAST], &body).await;
        kill_at(&world, stage).await;
        world.store.heal();
        rounds(&mut copier(&world)).await;
        world.clock.advance_ms(3 * HOUR_MS);
        rounds(&mut repairer(&world)).await;
        assert_eq!(
            assert_copied(&world, blob, &body).await,
            attempts,
            "{stage:?}"
        );
        assert_eq!(fragments_in(&world, &west(), blob).await, 6, "{stage:?}");
        assert_eq!(world.metadata.stray_count().await.unwrap(), 0, "{stage:?}");
        assert_eq!(
            (owed_blobs(&world).await, world.store.open_writers()),
            (0, 0)
        );
    }
}

/// Stalls a copier at `stage` and drops it there.
async fn kill_at(world: &World, stage: Killed) {
    let mut copier = copier(world);
    let batches = copier.transfers.batches();
    match stage {
        Killed::BeforeBegin => batches.begins.stall(),
        Killed::AfterBegin => fault(world, EAST, MemoryFault::HangRead),
        Killed::MidWrite => fault(world, WEST, MemoryFault::HangWrite(2)),
        Killed::BeforeSettle => batches.settles.stall(),
        Killed::AfterSettle => {}
    }
    let is_there = async || match stage {
        Killed::BeforeBegin => batches.begins.is_waited_for(),
        Killed::AfterBegin => world.store.open_writers() == 6,
        Killed::MidWrite => world.store.held_blocks() == 6,
        Killed::BeforeSettle => batches.settles.is_waited_for(),
        Killed::AfterSettle => owed_blobs(world).await == 0,
    };
    work_until(&mut copier, is_there).await;
}

#[tokio::test]
async fn repair_reads_from_the_nearest_region() {
    let (world, body) = (world().await, random(MIB));
    let blob = put(&world, &[EAST, NORTH, WEST], &body).await;
    let mut debts = Vec::new();
    for (drive, fragment) in in_west(&world, blob).await.unwrap().fragments().take(3) {
        world.store.lose(drive, &fragment);
        debts.push(Debt {
            fragment,
            drive: Some(drive),
            kind: DebtKind::Missing,
        });
    }
    world
        .metadata
        .report_debts(ReportDebts { debts })
        .await
        .unwrap();
    rounds(&mut repairer(&world)).await;
    assert_eq!(served(&world, EAST), 0);
    assert_copied(&world, blob, &body).await;
}

#[tokio::test]
async fn a_region_re_encodes_its_own_copies_and_one_without_drives_is_not_waited_for() {
    let (world, body) = (world().await, random(MIB));
    let metadata = &world.metadata;
    for name in [WEST, NORTH] {
        metadata.add_region(region(name)).await.unwrap();
    }
    let blob = put(&world, &[EAST, WEST], &body).await;
    copy_to(&world, &[WEST], Some("2+1")).await;
    metadata
        .start_reencode("films", b"", JobKind::Reencode)
        .await
        .unwrap();
    let mut worker = Reencoder::new(metadata.clone(), world.blobs.clone(), west()).0;
    rounds(&mut worker).await;
    assert_eq!(
        in_west(&world, blob)
            .await
            .unwrap()
            .placement
            .layout
            .to_string(),
        "2+1"
    );
    assert_eq!(served(&world, EAST), 0);
    assert_copied(&world, blob, &body).await;
    let job = async || metadata.reencodes(1).await.unwrap().remove(0);
    assert_eq!(job().await.progress.moved.blobs, 1);
    assert_eq!(job().await.unfinished_in, [None, Some(region(NORTH))]);
    for name in [EAST, NORTH] {
        assert_eq!(job().await.state, JobState::Running);
        for drive in drives(&world, name) {
            metadata
                .set_drive_duty(drive, &[DriveDuty::InUse], DriveDuty::Removed)
                .await
                .unwrap();
        }
        rounds(&mut worker).await;
    }
    assert_eq!(job().await.state, JobState::Done);
}
