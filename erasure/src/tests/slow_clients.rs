//! Tests that slow and paused downloads and uploads hold little memory, and that they all complete.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{Stream, StreamExt as _, stream};
use holdfast_storage_node::memory::MemoryFault as Fault;
use holdfast_types::FragmentStore as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep};

use super::{Lab, body, bytes, location, read, spec};
use crate::put::{SLOW_STRIPE_PERMIT_TIMEOUT, SLOW_STRIPES_AT_ONCE};
use crate::testing::store_with;
use crate::{BlobStream, Receipt};

const BLOCK: usize = 128 << 10;
const SMALL_LAYOUT: &str = "4+2/4096";
const SMALL_STRIPE: usize = 4 * 4096;
/// Memory of one small stripe, including its parity.
const SMALL_STRIPE_MEMORY: u64 = 6 * 4096;
const PAUSE: Duration = Duration::from_secs(2);

fn download(lab: &Lab, receipt: &Receipt) -> BlobStream {
    let blobs = lab.blobs.for_download();
    blobs.get(location(receipt), 0..receipt.len)
}

/// Consumes `blocks` blocks, and pauses after each.
async fn take(stream: &mut BlobStream, blocks: usize, pause: Duration) -> Vec<u8> {
    let mut taken = Vec::new();
    for _ in 0..blocks {
        taken.extend_from_slice(&stream.next().await.unwrap().unwrap());
        sleep(pause).await;
    }
    taken
}

/// Returns the number of drive calls since the last count, and the number of blocks that they read.
fn reads(lab: &Lab) -> (usize, u64) {
    let reads = lab.store.take_reads();
    (reads.len(), reads.iter().map(|read| read.count).sum())
}

/// Returns a body that pauses at these offsets.
fn pausing(data: &Bytes, offsets: &[usize]) -> impl Stream<Item = Result<Bytes, !>> + Send + use<> {
    let (offsets, mut at) = (offsets.to_vec(), 0);
    body(data, 4096).then(move |piece| {
        let pauses = offsets.contains(&at);
        at += 4096;
        async move {
            if pauses {
                sleep(10 * PAUSE).await;
            }
            piece
        }
    })
}

#[tokio::test(start_paused = true)]
async fn a_fast_download_reads_like_the_stores_own_reads() {
    let lab = Lab::new(6);
    let data = bytes(68 * BLOCK, 1);
    let receipt = lab.put("4+2", &data).await;
    assert!(lab.get(&receipt).await.unwrap() == data);
    let own = reads(&lab);
    assert!(read(download(&lab, &receipt)).await.unwrap() == data);
    assert_eq!(reads(&lab), own);
    assert_eq!(lab.blobs.memory_use().reads_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn read_ahead_ends_with_a_pause_and_returns_with_the_speed() {
    let lab = Lab::new(6);
    let data = bytes(64 * BLOCK, 1);
    let receipt = lab.put("4+2", &data).await;
    let blobs = lab.blobs.for_download();
    // Two gets, like the parts of an object.
    let halves = [0..receipt.len / 8, receipt.len / 8..receipt.len];
    let halves = halves.map(|range| blobs.get(location(&receipt), range));
    let mut stream: BlobStream = Box::pin(stream::iter(halves).flatten());

    let mut got = take(&mut stream, 1, Duration::ZERO).await;
    assert!(lab.blobs.memory_use().reads_bytes > 0);
    sleep(PAUSE).await;
    assert_eq!(lab.blobs.memory_use().reads_bytes, 0);
    assert_eq!(reads(&lab).1, 8, "all of the first get was read ahead");

    for _ in 0..15 {
        got.extend(take(&mut stream, 1, PAUSE).await);
        assert_eq!(reads(&lab), (1, 1), "one block, also of the second get");
        assert_eq!(lab.blobs.memory_use().reads_bytes, 0);
    }

    got.extend(take(&mut stream, 20, Duration::ZERO).await);
    assert!(lab.blobs.memory_use().reads_bytes > 0);
    got.extend(read(stream).await.unwrap());
    assert!(got == data);
    assert_eq!(reads(&lab).1, 48, "no block was read twice");
}

#[tokio::test(start_paused = true)]
async fn a_thousand_paused_downloads_hold_nothing_and_all_complete() {
    // Enough memory for the read-ahead of three downloads.
    let lab = Lab::over(store_with(6), 16 << 20);
    let data = bytes(8 * BLOCK, 1);
    let receipt = lab.put("4+2", &data).await;
    let mut streams: Vec<_> = (0..1000).map(|_| download(&lab, &receipt)).collect();
    for block in data.chunks(BLOCK) {
        for next in join_all(streams.iter_mut().map(|it| it.next())).await {
            assert_eq!(next.unwrap().unwrap()[..64], block[..64]);
        }
        sleep(PAUSE).await;
        assert_eq!(lab.blobs.memory_use().reads_bytes, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn any_range_is_right_through_pauses_and_lost_drives() {
    let layouts = ["4+2", SMALL_LAYOUT, "3+2/12288", "copies:3"];
    for seed in 0..24 {
        let mut random = StdRng::seed_from_u64(seed);
        let budget = [8192, 4 << 20, 64 << 20][seed as usize % 3];
        let lab = Lab::over(store_with(6), budget);
        let data = bytes(random.random_range(1..1_500_000), seed);
        let receipt = lab.put(layouts[seed as usize % 4], &data).await;
        let from = random.random_range(0..=data.len() / 3);
        let to = random.random_range(data.len() / 2..=data.len());
        let blobs = lab.blobs.for_download();
        let mut stream = blobs.get(location(&receipt), from as u64..to as u64);
        let mut got = Vec::new();
        while let Some(block) = stream.next().await {
            got.extend_from_slice(&block.unwrap());
            if random.random_ratio(1, 5) {
                sleep(Duration::from_millis(random.random_range(0..1500))).await;
                let drives = &receipt.placement.drives;
                lab.store
                    .away(&[drives[random.random_range(0..drives.len())].unwrap()]);
            }
        }
        assert!(got == data[from..to], "seed {seed}");
        sleep(Duration::from_millis(1)).await;
        assert_eq!(lab.blobs.memory_use().reads_bytes, 0, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_holds_one_stripe_while_it_is_slow() {
    let lab = Lab::new(6);
    let data = bytes(20 * SMALL_STRIPE, 1);
    let body = pausing(&data, &[5 * SMALL_STRIPE + 4096, 15 * SMALL_STRIPE]);
    let watch = async {
        let mut stripes = Vec::new();
        for wait in [PAUSE / 4, PAUSE, 9 * PAUSE, PAUSE] {
            sleep(wait).await;
            stripes.push(lab.blobs.memory_use().writes_bytes / SMALL_STRIPE_MEMORY);
        }
        stripes
    };
    let put = lab.blobs.put(spec(SMALL_LAYOUT, data.len()), body);
    let (receipt, stripes) = tokio::join!(put, watch);
    assert_eq!(stripes, [3, 1, 3, 1]);
    assert!(lab.get(&receipt.unwrap()).await.unwrap() == data);
}

#[tokio::test(start_paused = true)]
async fn the_budget_takes_as_many_slow_uploads_as_it_has_stripes() {
    let lab = Lab::over(store_with(6), 2 * 100 * SMALL_STRIPE_MEMORY);
    let data = bytes(5 * SMALL_STRIPE, 1);
    let puts = (0..100).map(|_| {
        let body = pausing(&data, &[SMALL_STRIPE + 4096, 3 * SMALL_STRIPE]);
        lab.blobs.put(spec(SMALL_LAYOUT, data.len()), body)
    });
    for receipt in join_all(puts).await {
        let receipt = receipt.unwrap();
        assert_eq!(receipt.debts, []);
        assert!(lab.get(&receipt).await.unwrap() == data);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_replaces_a_drive_that_fails_at_its_first_block() {
    for fault in [Fault::Write(0), Fault::HangWrite(0)] {
        let lab = Lab::new(7);
        let data = bytes(5 * SMALL_STRIPE, 1);
        // The faulty drive is the spare for one upload of seven.
        while lab.blobs.counters().fragments_replaced == 0 {
            lab.store.fault(lab.store.drives()[0].id, fault);
            let body = pausing(&data, &[4096, SMALL_STRIPE + 4096]);
            let put = lab.blobs.put(spec(SMALL_LAYOUT, data.len()), body);
            let receipt = put.await.unwrap();
            assert_eq!(receipt.debts, []);
            assert!(lab.get(&receipt).await.unwrap() == data);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_budget_does_not_let_a_crowd_flood_the_drives() {
    let lab = Lab::over(store_with(6), 2 << 30);
    let data = bytes(8 * BLOCK, 1);
    let receipt = lab.put("4+2", &data).await;
    for drive in lab.store.drives() {
        lab.store
            .fault(drive.id, Fault::SlowRead(Duration::from_millis(4)));
    }
    let mut streams: Vec<_> = (0..1000).map(|_| download(&lab, &receipt)).collect();
    let count = async {
        sleep(Duration::from_millis(1)).await;
        reads(&lab).0
    };
    let (firsts, calls) = tokio::join!(join_all(streams.iter_mut().map(|it| it.next())), count);
    // The read-ahead of at most 128 stripes, and 85 single blocks.
    assert!(calls <= 128 * 4 + 85, "{calls}");
    assert!(firsts.into_iter().all(|it| it.unwrap().is_ok()));
}

#[tokio::test(start_paused = true)]
async fn a_new_download_does_not_queue_behind_slow_ones() {
    let (lab, call) = (Lab::over(store_with(6), 2 << 30), Duration::from_millis(4));
    let receipt = lab.put("4+2", &bytes(8 * BLOCK, 1)).await;
    let mut slow: Vec<_> = (0..1000).map(|_| download(&lab, &receipt)).collect();
    join_all(slow.iter_mut().map(|it| take(it, 1, PAUSE))).await;
    for drive in lab.store.drives() {
        lab.store.fault(drive.id, Fault::SlowRead(call));
    }
    // More new downloads than the trial budget has read-ahead for.
    let mut new: Vec<_> = (0..150).map(|_| download(&lab, &receipt)).collect();
    let first_blocks = async {
        sleep(call / 4).await;
        let began = Instant::now();
        join_all(new.iter_mut().map(|it| it.next())).await;
        began.elapsed()
    };
    let (_, waited) = tokio::join!(join_all(slow.iter_mut().map(|it| it.next())), first_blocks);
    assert!(waited < 6 * call, "{waited:?} of the paused clock");
}

#[tokio::test(start_paused = true)]
async fn slow_downloads_wait_for_their_seeks_at_the_same_time() {
    let (lab, seek) = (Lab::over(store_with(6), 2 << 30), Duration::from_secs(1));
    let receipt = lab.put("1+0", &bytes(8 * BLOCK, 1)).await;
    let mut slow: Vec<_> = (0..200).map(|_| download(&lab, &receipt)).collect();
    join_all(slow.iter_mut().map(|it| take(it, 1, PAUSE))).await;
    for drive in lab.store.drives() {
        lab.store.fault(drive.id, Fault::SlowRead(seek));
    }
    let began = Instant::now();
    join_all(slow.iter_mut().map(|it| take(it, 1, Duration::ZERO))).await;
    let waited = began.elapsed();
    assert!(waited < 2 * seek, "{waited:?} of the paused clock");
}

#[tokio::test(start_paused = true)]
async fn a_slow_download_that_misses_the_cache_loads_its_window_again() {
    let lab = Lab::new(6);
    let receipt = lab.put("4+2", &bytes(64 * BLOCK, 1)).await;
    let mut stream = download(&lab, &receipt);
    take(&mut stream, 8, PAUSE).await;
    assert_eq!(lab.blobs.counters().prefetches, 4);
    for drive in lab.store.drives() {
        lab.store
            .fault(drive.id, Fault::SlowRead(Duration::from_millis(30)));
    }
    take(&mut stream, 12, PAUSE).await;
    assert_eq!(lab.blobs.counters().prefetches, 8, "once in four stripes");
}

#[tokio::test(start_paused = true)]
async fn a_short_download_overtakes_a_crowd_that_waits_for_the_drives() {
    let (lab, call) = (
        Lab::over(store_with(6), 2 << 30),
        Duration::from_millis(200),
    );
    let long = lab.put("4+2", &bytes(31 * BLOCK, 1)).await;
    let data = bytes(16 * BLOCK, 2);
    let short = lab.put("4+2", &data).await;
    for drive in lab.store.drives() {
        lab.store.fault(drive.id, Fault::SlowRead(call));
    }
    for _ in 0..1000 {
        tokio::spawn(download(&lab, &long).for_each(|block| async { drop(block.unwrap()) }));
    }
    sleep(Duration::from_secs(12)).await;
    let before = lab.blobs.counters().bytes_got;
    assert!(
        before < 1000 * 16 * BLOCK as u64,
        "the crowd is still waiting"
    );
    let began = Instant::now();
    assert!(take(&mut download(&lab, &short), 16, Duration::ZERO).await == data);
    let waited = began.elapsed();
    assert!(waited < 4 * call, "{waited:?} of the paused clock");
}

#[tokio::test(start_paused = true)]
async fn slow_uploads_take_turns_to_write_but_not_behind_slow_drives_for_ever() {
    let lab = Lab::over(store_with(6), 2 * 50 * SMALL_STRIPE_MEMORY);
    for drive in lab.store.drives() {
        lab.store.fault(drive.id, Fault::SlowWrite(5 * PAUSE));
    }
    let data = bytes(5 * SMALL_STRIPE, 1);
    let puts = (0..50).map(|_| {
        let body = pausing(&data, &[4096]);
        lab.blobs.put(spec(SMALL_LAYOUT, data.len()), body)
    });
    let count = async {
        sleep(10 * PAUSE + SLOW_STRIPE_PERMIT_TIMEOUT / 2).await;
        let in_turn = lab.store.held_blocks() / 6;
        sleep(SLOW_STRIPE_PERMIT_TIMEOUT).await;
        (in_turn, lab.store.held_blocks() / 6)
    };
    let (receipts, stripes) = tokio::join!(join_all(puts), count);
    assert_eq!(stripes, (SLOW_STRIPES_AT_ONCE, 50));
    for receipt in receipts {
        assert!(lab.get(&receipt.unwrap()).await.unwrap() == data);
    }
}
