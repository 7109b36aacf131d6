//! Tests with drives that go offline while others return, and with more offline drives than parity
//! fragments. An operation must succeed if enough drives are online at every moment, and must
//! otherwise fail without a panic.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use holdfast_types::{DriveId, FragmentStore as _};

use super::{Lab, body_with, bytes, location, read, spec};
use crate::get::reading::{ReadState, WantedBlock};
use crate::get::run::{ResponseBegun, Run};
use crate::{GetError, PutError, Receipt};

const STRIPE: usize = 4 * 4096;
const LAYOUT: &str = "4+2/4096";

fn drives_of(receipt: &Receipt, fragments: &[usize]) -> Vec<DriveId> {
    let drives = &receipt.placement.drives;
    fragments.iter().map(|&it| drives[it].unwrap()).collect()
}

/// Returns all subsets of `count` of the six fragments.
fn sets_of(count: u32) -> impl Iterator<Item = Vec<usize>> {
    let sets = (0..1_u32 << 6).filter(move |set| set.count_ones() == count);
    sets.map(|set| (0..6).filter(|&it| set & (1 << it) != 0).collect())
}

#[tokio::test(start_paused = true)]
async fn two_drives_return_while_two_others_go_at_any_point_of_a_read() {
    // The read takes one stripe, and then three concurrent runs.
    let data = bytes(90 * STRIPE, 1);
    let mut other_drives = 0;
    for first in sets_of(2) {
        for second in sets_of(2).filter(|second| second.iter().all(|it| !first.contains(it))) {
            for reads in 0..24 {
                let lab = Lab::with_short_runs(6);
                let receipt = lab.put(LAYOUT, &data).await;
                lab.store.away(&drives_of(&receipt, &first));
                lab.store.away_after(reads, &drives_of(&receipt, &second));
                let got = lab.get(&receipt).await;
                let story = format!("{first:?} return, {second:?} go before read {reads}");
                assert!(got.expect(&story) == data, "{story}: other bytes");
                other_drives += usize::from(lab.store.take_reads().len() > reads);
            }
        }
    }
    assert!(other_drives > 1000, "in most reads drives have changed");
}

#[tokio::test(start_paused = true)]
async fn a_read_that_has_begun_waits_for_drives_that_are_noticed_late() {
    let data = bytes(90 * STRIPE, 1);
    for seconds in 0..5 {
        let lab = Lab::with_short_runs(6);
        let receipt = lab.put(LAYOUT, &data).await;
        let gone = drives_of(&receipt, &[2, 3]);
        lab.store.away(&drives_of(&receipt, &[0, 1]));
        let mut stream = lab.blobs.get(location(&receipt), 0..receipt.len);
        let mut got = stream.next().await.unwrap().unwrap().to_vec();
        // Two more drives go offline immediately. The return of the first two is noticed only
        // later.
        lab.store.away(&drives_of(&receipt, &[0, 1, 2, 3]));
        let store = lab.store.clone();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            store.away(&gone);
        });
        while let Some(piece) = stream.next().await {
            got.extend_from_slice(&piece.unwrap());
        }
        assert!(got == data, "back after {seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn what_follows_other_bytes_waits_from_its_first_byte_on() {
    let lab = Lab::with_short_runs(6);
    let data = bytes(STRIPE, 1);
    let receipt = lab.put(LAYOUT, &data).await;
    let some = drives_of(&receipt, &[0, 1, 2, 3]);
    let return_later = || {
        let store = lab.store.clone();
        lab.store.away(&some);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_secs(2)).await;
            store.away(&[]);
        })
    };
    let returned = return_later();
    let first = lab.get(&receipt).await.unwrap_err();
    assert_matches!(first, GetError::Unavailable { need: 4, .. });
    returned.await.unwrap();
    let returned = return_later();
    let later = read(lab.blobs.get_continued(location(&receipt), 0..receipt.len)).await;
    assert_eq!(later.unwrap(), data);
    returned.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn with_more_than_m_gone_a_read_is_an_error_and_never_a_panic() {
    let data = bytes(90 * STRIPE, 1);
    for gone in (3..=6).flat_map(sets_of) {
        for how in ["away", "lost", "rotten at the end"] {
            let lab = Lab::with_short_runs(6);
            let receipt = lab.put(LAYOUT, &data).await;
            let fragments: Vec<_> = location(&receipt).fragments().collect();
            for &index in &gone {
                let (drive, id) = &fragments[index];
                match how {
                    "away" => lab.store.away(&drives_of(&receipt, &gone)),
                    "lost" => assert!(lab.store.lose(*drive, id)),
                    _ => assert!(lab.store.corrupt_block(*drive, id, 89)),
                }
            }
            let mut stream = lab.blobs.get(location(&receipt), 0..receipt.len);
            let mut got = Vec::new();
            let error = loop {
                match stream.next().await {
                    Some(Ok(piece)) => got.extend_from_slice(&piece),
                    Some(Err(error)) => break error,
                    None => panic!("{gone:?} {how}: it ended well"),
                }
            };
            assert!(data.starts_with(&got), "{gone:?} {how}: wrong bytes");
            let GetError::Unavailable { have, need: 4, .. } = error else {
                panic!("{gone:?} {how}: {error}");
            };
            assert!(have < 4, "{gone:?} {how}: {have}");
            assert_eq!(lab.blobs.memory_use().reads_bytes, 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn what_another_run_found_lost_is_not_waited_for() {
    let lab = Lab::with_short_runs(6);
    let receipt = lab.put(LAYOUT, &bytes(STRIPE, 1)).await;
    for index in [0, 4, 5] {
        let (drive, id) = location(&receipt).fragments().nth(index).unwrap();
        assert!(lab.store.lose(drive, &id));
    }
    let shared = Arc::clone(&lab.blobs.shared);
    let reading = Arc::new(ReadState::new(shared, location(&receipt), &[]));
    let wanted = (0..4).map(|fragment| WantedBlock {
        fragment,
        stripe: 0,
    });
    let mut run = Run::start(Arc::clone(&reading), 0..1, wanted, ResponseBegun::No);
    // The parity is found missing after this run has begun, but before it requests parity.
    reading.mark_missing(4);
    reading.mark_missing(5);
    let error = run.next().await.unwrap().unwrap_err();
    assert_eq!((error.have, error.need), (3, 4));
    assert!(run.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_drives_that_it_can_not_do_without() {
    for (len, at) in [
        (100, 0),
        (100, 100),
        (2 * STRIPE, 0),
        (2 * STRIPE, STRIPE + 1),
        (2 * STRIPE, 2 * STRIPE),
    ] {
        for gone in sets_of(2).chain(sets_of(3)) {
            let lab = Lab::with_short_runs(6);
            let data = bytes(len, 1);
            let store = lab.store.clone();
            let all: Vec<DriveId> = lab
                .blobs
                .choose(&spec(LAYOUT, len))
                .unwrap()
                .into_iter()
                .flatten()
                .collect();
            let away: Vec<DriveId> = gone.iter().map(|&it| all[it]).collect();
            let body = body_with(&data, at, move || {
                store.away(&away);
                tokio::spawn(async move {
                    tokio::time::sleep(Duration::from_secs(2)).await;
                    store.away(&[]);
                });
            });
            let receipt = lab.blobs.put(spec(LAYOUT, len), body).await;
            let story = format!("{gone:?} away for 2 s at {at} of {len}");
            let receipt = receipt.expect(&story);
            assert!(receipt.debts.len() <= 1, "{story}: {:?}", receipt.debts);
            for (drive, id) in location(&receipt).fragments() {
                assert!(lab.store.has(drive, &id), "{story}");
            }
            assert_eq!(lab.get(&receipt).await.unwrap(), data, "{story}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn with_more_than_m_gone_a_write_is_an_error_and_leaves_nothing_open() {
    for (len, at) in [
        (100, 0),
        (2 * STRIPE, 2 * STRIPE),
        (20 * STRIPE, 9 * STRIPE),
    ] {
        for gone in (2..=6).flat_map(sets_of) {
            let lab = Lab::with_short_runs(6);
            let data = bytes(len, 1);
            let drives: Vec<DriveId> = lab.store.drives().iter().map(|it| it.id).collect();
            let away: Vec<DriveId> = gone.iter().map(|&it| drives[it]).collect();
            let store = lab.store.clone();
            let body = body_with(&data, at, move || store.away(&away));
            let error = lab.blobs.put(spec(LAYOUT, len), body).await.unwrap_err();
            let PutError::Quorum(lost) = error else {
                panic!("{gone:?} at {at} of {len}: {error}");
            };
            assert!(lost.durable < 5, "{gone:?} at {at} of {len}: {lost}");
            assert!(!lost.reasons.is_empty(), "{gone:?} at {at} of {len}");
            tokio::time::sleep(Duration::from_secs(60)).await;
            assert_eq!(lab.store.open_writers(), 0, "{gone:?} at {at} of {len}");
            assert_eq!(lab.blobs.memory_use().writes_bytes, 0);
        }
    }
}
