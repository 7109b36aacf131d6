//! Tests of reads from far drives in simulated time, which measure the link's utilization and its
//! queue.

mod laggards;
mod link;
mod opening;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use holdfast_codec::Vectorized;
use holdfast_storage_node::memory::MemoryFault;
use holdfast_types::{BlobLocation, Buffer, FragmentStore as _};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use self::link::{Link, ROUND_TRIP};
use super::{Lab, bytes, location, read, spec};
use crate::location::BlobLocationExt as _;
use crate::testing::{drive_in, store_of};
use crate::{BlobStream, Blobs, Config, NoObserver};

const BLOCK: u64 = 128 << 10;
/// One Mbit/s in bytes per second.
const MBIT: u64 = 125_000;
const SECOND: Duration = Duration::from_secs(1);

/// Six nodes in three zones, all behind a link.
fn far_lab(bytes_per_sec: u64) -> (Lab, Arc<Link>) {
    let drives = ["a1", "a2", "b1", "b2", "c1", "c2"].map(|node| drive_in(&node[..1], node));
    let mut lab = Lab::over(store_of(drives.into()), 0);
    let link = Link::new(lab.store.clone(), bytes_per_sec);
    lab.blobs = process(&link, 1 << 30);
    (lab, link)
}

fn process(link: &Arc<Link>, memory_budget_bytes: u64) -> Blobs {
    let config = Config {
        memory_budget_bytes,
    };
    let codec = Arc::new(Vectorized::new());
    Blobs::with_seed(link.clone(), codec, &config, Arc::new(NoObserver), 7)
}

async fn blob(lab: &Lab, mib: usize) -> BlobLocation {
    let mut block = Buffer::aligned(BLOCK as usize);
    block.fill(7);
    let body = stream::repeat(Ok::<_, !>(block.freeze())).take(8 * mib);
    location(&lab.blobs.put(spec("4+2", mib << 20), body).await.unwrap())
}

/// Starts a download of an object whose parts are all the same blob.
fn download(blobs: &Blobs, part: &BlobLocation, parts: usize) -> BlobStream {
    let (blobs, part) = (blobs.for_download(), part.clone());
    (0..parts).for_each(|_| blobs.announce(part.clone(), 0..part.len));
    Box::pin(
        stream::iter(0..parts).flat_map(move |_| blobs.get_continued(part.clone(), 0..part.len)),
    )
}

fn drain(stream: BlobStream) {
    tokio::spawn(stream.for_each(|block| async { drop(block.unwrap()) }));
}

/// Keeps `at_once` region copies running.
fn copy(blobs: &Blobs, blob: &BlobLocation, at_once: usize) {
    for _ in 0..at_once {
        let (blobs, blob) = (blobs.for_region_copies(), blob.clone());
        let gets = stream::repeat_with(move || blobs.get(blob.clone(), 0..blob.len));
        drain(Box::pin(gets.flatten()));
    }
}

#[derive(Debug)]
struct Load {
    /// Utilization of the link's capacity.
    percent: u64,
    mean_queued_bytes: u64,
}

async fn load(link: &Link, seconds: u64) -> Load {
    let (before, mut queued_bytes) = (link.state.lock().carried_bytes, 0);
    for _ in 0..10 * seconds {
        sleep(SECOND / 10).await;
        queued_bytes += link.queued_bytes();
    }
    let state = link.state.lock();
    let load = Load {
        percent: 100 * (state.carried_bytes - before) / (state.bytes_per_sec * seconds),
        mean_queued_bytes: queued_bytes / (10 * seconds),
    };
    println!("{} Mbit/s: {load:?}", state.bytes_per_sec / MBIT);
    load
}

#[tokio::test(start_paused = true)]
async fn one_download_fills_a_fast_link_across_its_parts() {
    // Calls that take several round trips, as with lost packets, are no sign of a full link.
    for extra in [Duration::ZERO, 2 * ROUND_TRIP] {
        let (lab, link) = far_lab(1000 * MBIT);
        for drive in lab.store.drives() {
            lab.store.fault(drive.id, MemoryFault::SlowRead(extra));
        }
        drain(download(&lab.blobs, &blob(&lab, 8).await, 200));
        sleep(10 * (ROUND_TRIP + extra)).await;
        assert!(load(&link, 8).await.percent >= 90);
        assert_eq!(lab.blobs.counters().reads_late, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn the_stores_own_read_has_more_in_flight_than_it_reserves() {
    let (lab, link) = far_lab(10_000 * MBIT);
    copy(&lab.blobs, &blob(&lab, 64).await, 1);
    let mut most_blocks = 0;
    for _ in 0..10 {
        sleep(ROUND_TRIP).await;
        let reads = lab.store.take_reads();
        most_blocks = most_blocks.max(reads.iter().map(|it| it.count).sum::<u64>());
    }
    assert!(most_blocks * BLOCK >= 16 << 20, "{most_blocks}");
    assert!(link.state.lock().carried_bytes >= 64 << 20);
}

#[tokio::test(start_paused = true)]
async fn calls_grow_with_the_bytes_in_flight_of_all_readers() {
    for (readers, longest_blocks) in [(1, 4), (32, 8)] {
        let (lab, _) = far_lab(10_000 * MBIT);
        copy(&lab.blobs, &blob(&lab, 8).await, readers);
        sleep(15 * ROUND_TRIP).await;
        let longest = lab.store.take_reads().iter().map(|it| it.count).max();
        assert_eq!(longest, Some(longest_blocks), "{readers} readers");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_parts_takes_long_calls_although_the_window_is_small() {
    let (lab, _) = far_lab(400 * MBIT);
    copy(&lab.blobs, &blob(&lab, 8).await, 32);
    sleep(20 * SECOND).await;
    lab.store.take_reads();
    sleep(10 * SECOND).await;
    let calls = lab.store.take_reads();
    let blocks: u64 = calls.iter().map(|it| it.count).sum();
    assert!(
        2 * blocks > 3 * calls.len() as u64,
        "{blocks} in {}",
        calls.len()
    );
}

#[tokio::test(start_paused = true)]
async fn a_backlog_fills_a_link_without_a_standing_queue() {
    let mut loads = Vec::new();
    for (mbit, processes) in [(1, 1), (5, 1), (5, 3), (40, 1), (40, 3), (200, 1)] {
        let (lab, link) = far_lab(mbit * MBIT);
        let blob = blob(&lab, 8).await;
        let workers: Vec<_> = (0..processes).map(|_| process(&link, 1 << 30)).collect();
        workers.iter().for_each(|it| copy(it, &blob, 16));
        sleep(10 * SECOND).await;
        // Allow a queue of one round trip's bytes, plus the calls that can't be split.
        loads.push((
            load(&link, 90).await,
            mbit * MBIT / 10 + 2 * processes * BLOCK,
        ));
        for counters in workers.iter().map(Blobs::counters) {
            assert_eq!((counters.reads_late, counters.reads_failed), (0, 0));
            assert!(counters.bytes_got * processes * 3 > link.state.lock().carried_bytes);
        }
    }
    for (load, limit) in loads {
        assert!(
            load.percent >= 85 && load.mean_queued_bytes <= limit,
            "{load:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_window_follows_a_changing_link_and_does_not_yield_to_a_foreign_queue() {
    let (lab, link) = far_lab(100 * MBIT);
    copy(&lab.blobs, &blob(&lab, 8).await, 16);
    sleep(10 * SECOND).await;
    for mbit in [5, 100] {
        link.state.lock().bytes_per_sec = mbit * MBIT;
        sleep(20 * SECOND).await;
        let load = load(&link, 20).await;
        assert!(load.percent >= 85 && load.mean_queued_bytes <= mbit * MBIT / 10 + 2 * BLOCK);
    }
    link.state.lock().foreign_queue = 3 * ROUND_TRIP;
    assert!(load(&link, 30).await.percent >= 60);
    assert_eq!(lab.blobs.counters().reads_failed, 0);
}

#[tokio::test(start_paused = true)]
async fn a_video_gets_each_block_before_it_is_due_and_holds_nothing_when_paused() {
    let (lab, link) = far_lab(40 * MBIT);
    let mut video = download(&lab.blobs, &blob(&lab, 8).await, 20);
    let (began, block_time) = (Instant::now(), SECOND * BLOCK as u32 / (25 * MBIT) as u32);
    for block in 0..800 {
        // The player buffers half a second.
        let wanted_at = began + block_time * block;
        sleep_until(wanted_at).await;
        let next = timeout_at(wanted_at + SECOND / 2, video.next()).await;
        next.expect("a stall").unwrap().unwrap();
    }
    assert!(lab.blobs.memory_use().reads_bytes <= 5 << 20);
    assert!(
        link.state.lock().carried_bytes <= 830 * BLOCK,
        "nothing is read twice"
    );
    sleep(6 * SECOND).await;
    assert_eq!(lab.blobs.memory_use().reads_bytes, 0);
    for _ in 0..5 {
        video.next().await.unwrap().unwrap();
        sleep(SECOND).await;
        assert_eq!(
            lab.blobs.memory_use().reads_bytes,
            0,
            "1 Mbit/s needs no read-ahead"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn long_read_aheads_leave_half_of_the_budget() {
    let (lab, link) = far_lab(10_000 * MBIT);
    let (blobs, blob) = (process(&link, 128 << 20), blob(&lab, 8).await);
    (0..3).for_each(|_| drain(download(&blobs, &blob, 100)));
    for _ in 0..100 {
        sleep(SECOND / 50).await;
        // The limit includes a single block for each download.
        assert!(blobs.memory_use().reads_bytes <= (32 << 20) + 3 * 6 * BLOCK);
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_read_overtakes_a_backlog() {
    let (lab, link) = far_lab(5 * MBIT);
    let small = lab.put("copies:3", &bytes(4096, 1)).await;
    copy(&lab.blobs, &blob(&lab, 8).await, 16);
    sleep(10 * SECOND).await;
    let before = link.state.lock().carried_bytes;
    lab.get(&small).await.unwrap();
    assert!(link.state.lock().carried_bytes - before <= 20 * BLOCK);
}

#[tokio::test(start_paused = true)]
async fn reads_that_wait_for_a_dead_link_fail() {
    let (lab, link) = far_lab(5 * MBIT);
    let blob = blob(&lab, 2).await;
    for drive in lab.store.drives() {
        lab.store.fault(drive.id, MemoryFault::HangRead);
    }
    let gets = join_all((0..100).map(|_| read(lab.blobs.get(blob.clone(), 0..blob.len))));
    let cut = async {
        sleep(5 * SECOND).await;
        link.state.lock().is_cut = true;
    };
    let (results, ()) = tokio::join!(timeout(70 * SECOND, gets), cut);
    assert!(results.unwrap().iter().all(Result::is_err));
}

#[tokio::test(start_paused = true)]
async fn announced_parts_are_read_once_and_passed_on_without_a_copy() {
    let (lab, link) = far_lab(100 * MBIT);
    let mut parts = Vec::new();
    for (seed, blocks) in [(1, 8), (2, 1), (3, 4)] {
        parts.push(location(
            &lab.put("4+2", &bytes(blocks * BLOCK as usize, seed)).await,
        ));
    }
    let blobs = lab.blobs.for_download();
    parts[1..]
        .iter()
        .for_each(|it| blobs.announce(it.clone(), 0..it.len));
    for part in &parts {
        let got: Vec<Bytes> = blobs
            .get(part.clone(), 0..part.len)
            .map(Result::unwrap)
            .collect()
            .await;
        for (number, block) in got.iter().enumerate() {
            let (drive, header) = (
                part.placement.drives[number % 4].unwrap(),
                part.header(number % 4),
            );
            let stored = lab
                .store
                .read(drive, &header, number as u64 / 4, 1)
                .await
                .unwrap();
            assert_eq!(block.as_ptr(), stored.blocks[0].as_ref().unwrap().as_ptr());
        }
        sleep(2 * ROUND_TRIP).await;
        assert_eq!(link.state.lock().carried_bytes, 13 * BLOCK);
    }
}

#[tokio::test(start_paused = true)]
async fn a_far_zone_is_not_slow_but_a_single_node_is() {
    for (lagging, slow_count) in [("c", 0), ("c1", 1)] {
        let (lab, link) = far_lab(5 * MBIT);
        for (drive, extra) in lab.store.drives().iter().zip(0..) {
            if drive.node.starts_with(lagging) {
                lab.store.fault(
                    drive.id,
                    MemoryFault::SlowWrite(ROUND_TRIP * (20 + extra) / 10),
                );
                lab.store
                    .fault(drive.id, MemoryFault::SlowCommit(3 * ROUND_TRIP));
            } else {
                link.state.lock().near.push(drive.id);
            }
        }
        for _ in 0..80 {
            lab.put("4+2", &bytes(100, 1)).await;
        }
        assert_eq!(lab.blobs.slow_drives().len(), slow_count);
        let receipt = lab.put("4+2/4096", &bytes(1 << 20, 1)).await;
        assert_eq!(receipt.debts.len(), slow_count);
    }
}

#[tokio::test(start_paused = true)]
async fn fast_local_reads_do_not_make_far_ones_late() {
    let ((lab, _), data) = (far_lab(100 * MBIT), bytes(100_000, 1));
    let receipt = lab.put("4+2/4096", &data).await;
    let health = &lab.blobs.shared.health;
    (0..64).for_each(|_| health.read_took(Duration::from_millis(1)));
    let local = health.hedge_after();
    for drive in lab.store.drives() {
        lab.store
            .fault(drive.id, MemoryFault::SlowRead(ROUND_TRIP * 3));
    }
    for _ in 0..10 {
        assert_eq!(lab.get(&receipt).await.unwrap(), data);
    }
    assert!(lab.store.take_reads().iter().all(|read| read.index.0 < 4));
    assert_eq!(health.hedge_after(), local);

    // A far drive that hangs is still bypassed.
    lab.store
        .fault(receipt.placement.drives[0].unwrap(), MemoryFault::HangRead);
    assert_eq!(lab.get(&receipt).await.unwrap(), data);
    assert_eq!(lab.blobs.counters().reads_failed, 0);
}
