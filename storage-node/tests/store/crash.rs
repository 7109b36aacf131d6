//! Cuts the power after each disk operation of a scenario, then reopens the drive.
//!
//! Acknowledged writes must be intact, and acknowledged deletes must stay deleted. An
//! unacknowledged write must be absent or complete. The state seen after the crash must itself be
//! durable.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::common::{Lab, drive, large, run, small};
use futures::future::{BoxFuture, FutureExt, join_all};
use holdfast_storage_node::LocalStore;
use holdfast_storage_node::conformance::Sample;
use holdfast_storage_node::disk::Survival;
use holdfast_types::{DriveState, FragmentId, FragmentStore, StoreError};

/// An upper bound on the disk operations of any scenario.
const MOST_CUTS: u64 = 2000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expect {
    There,
    Gone,
    /// Not acknowledged, so the fragment may be complete or absent.
    Unknown,
}

/// The expected state of each fragment, according to the store's acknowledgements.
#[derive(Clone, Default)]
struct Ledger(Vec<(Sample, Expect)>);

impl Ledger {
    fn set(&mut self, sample: &Sample, expect: Expect) {
        self.0
            .retain(|(known, _)| known.header.id != sample.header.id);
        self.0.push((sample.clone(), expect));
    }

    async fn put_all(&mut self, lab: &Lab, store: &LocalStore, samples: &[Sample]) {
        let done = join_all(samples.iter().map(|sample| lab.put(store, sample))).await;
        for (sample, done) in samples.iter().zip(done) {
            self.set(
                sample,
                if done.is_ok() {
                    Expect::There
                } else {
                    Expect::Unknown
                },
            );
        }
    }

    async fn delete_all(&mut self, lab: &Lab, store: &LocalStore, samples: &[Sample]) {
        let ids = samples.iter().map(|sample| &sample.header.id);
        let done = join_all(ids.map(|id| store.delete(lab.id, id))).await;
        for (sample, done) in samples.iter().zip(done) {
            let was = self
                .0
                .iter()
                .find(|(known, _)| known.header.id == sample.header.id);
            let was = was.map_or(Expect::Gone, |(_, expect)| *expect);
            let now = match done {
                Ok(_) => Expect::Gone,
                Err(_) if was == Expect::Gone => Expect::Gone,
                Err(_) => Expect::Unknown,
            };
            self.set(sample, now);
        }
    }

    /// Checks the store against the ledger and returns the fragments that exist.
    async fn check(&self, lab: &Lab, store: &LocalStore, story: &str) -> BTreeSet<FragmentId> {
        let now = drive(store);
        assert_eq!(now.state, DriveState::Online, "{story}: {}", now.reason);
        let listed: BTreeSet<_> = store
            .list(lab.id, None, usize::MAX)
            .await
            .unwrap()
            .into_iter()
            .collect();
        let mut there = BTreeSet::new();
        for (sample, expect) in &self.0 {
            let id = &sample.header.id;
            let found = match sample.read(store, lab.id).await {
                Ok(read) => {
                    assert_eq!(
                        read,
                        sample.whole(),
                        "{story}: {id} is not what was written"
                    );
                    true
                }
                Err(StoreError::NotFound { .. }) => false,
                Err(other) => panic!("{story}: {id}: {other}"),
            };
            match expect {
                Expect::There => assert!(found, "{story}: {id} was acknowledged and is lost"),
                Expect::Gone => assert!(!found, "{story}: {id} was removed and is back"),
                Expect::Unknown => {}
            }
            if found {
                there.insert(id.clone());
            }
        }
        assert_eq!(listed, there, "{story}: the listing is what can be read");
        there
    }
}

type Act = for<'a> fn(&'a Lab, &'a LocalStore, &'a mut Ledger) -> BoxFuture<'a, ()>;

/// Runs `act` on copies of `lab`, cutting the power after each operation in turn.
async fn cut_everywhere(story: &str, lab: &Lab, before: &Ledger, act: Act) {
    for cut in 0..MOST_CUTS {
        let lab = lab.fork();
        let mut ledger = before.clone();
        let store = lab.open().await;
        lab.disk.cut_after(cut);
        act(&lab, &store, &mut ledger).await;
        drop(store);
        let ended = !lab.disk.is_cut();
        for survival in survivals(cut) {
            let story = format!("{story}, cut after operation {cut}, {survival:?}");
            let lab = lab.fork();
            lab.disk.power_cycle(survival);
            check_twice(&lab, &ledger, &story).await;
        }
        let story = format!("{story}, killed after operation {cut}");
        lab.disk.kill();
        check_twice(&lab, &ledger, &story).await;
        if ended {
            assert!(cut > 3, "{story}: a story of disk operations");
            return;
        }
    }
    panic!("{story} has more operations than the test cuts");
}

fn survivals(cut: u64) -> [Survival; 6] {
    let random = |number: u64| Survival::Random(cut * 1000 + number);
    [
        Survival::Nothing,
        Survival::Everything,
        random(1),
        random(2),
        random(3),
        random(4),
    ]
}

/// Opens the drive and checks it. Then cuts the power again, and checks that the same state
/// survived.
async fn check_twice(lab: &Lab, ledger: &Ledger, story: &str) {
    let store = lab.open().await;
    let there = ledger.check(lab, &store, story).await;
    quiet(lab).await;
    drop(store);
    lab.disk.power_cycle(Survival::Nothing);
    let mut ledger = ledger.clone();
    for (sample, expect) in &mut ledger.0 {
        let found = there.contains(&sample.header.id);
        *expect = if found { Expect::There } else { Expect::Gone };
    }
    let story = format!("{story}, and again");
    let store = lab.open().await;
    ledger.check(lab, &store, &story).await;
    // The drive still accepts writes.
    let fresh = [small(900), large(901)];
    ledger.put_all(lab, &store, &fresh).await;
    assert!(
        ledger
            .0
            .iter()
            .all(|(_, expect)| *expect != Expect::Unknown),
        "{story}"
    );
    ledger.check(lab, &store, &story).await;
    drop(store);
    lab.disk.power_cycle(Survival::Nothing);
    ledger.check(lab, &lab.open().await, &story).await;
    if !lab.disk.names("index").is_empty() {
        lab.forget_checkpoint();
        let story = format!("{story}, without the index");
        ledger.check(lab, &lab.open().await, &story).await;
    }
}

/// Waits until the drive is idle, because compaction runs in the background.
async fn quiet(lab: &Lab) {
    let mut last = lab.disk.operations();
    let mut still = 0;
    while still < 5 {
        tokio::time::sleep(Duration::from_millis(1)).await;
        let now = lab.disk.operations();
        still = if now == last { still + 1 } else { 0 };
        last = now;
    }
}

/// Waits until `is_done` or the power is cut. Waiting for idleness is not enough on a busy machine,
/// where a background thread may not have started yet.
async fn wait_for(lab: &Lab, what: &str, is_done: impl Fn() -> bool) {
    for _ in 0..10_000 {
        quiet(lab).await;
        if lab.disk.is_cut() || is_done() {
            return;
        }
    }
    panic!("the drive did not get to {what}");
}

fn has_compacted(store: &LocalStore) -> bool {
    store.stats()[0].1.compactions > 0
}

fn some(kind: fn(u64) -> Sample, seeds: std::ops::Range<u64>) -> Vec<Sample> {
    seeds.map(kind).collect()
}

/// Returns a drive whose formatting is durable even under a mutant that skips syncs, so that the
/// mutant loses a fragment and not just the identity file. The other scenarios rely on the syncs of
/// formatting.
fn durably_formatted() -> Lab {
    let lab = Lab::new();
    lab.disk.power_cycle(Survival::Everything);
    lab
}

#[test]
fn putting_large_fragments() {
    run(async {
        let lab = durably_formatted();
        cut_everywhere(
            "put large",
            &lab,
            &Ledger::default(),
            |lab, store, ledger| {
                async move { ledger.put_all(lab, store, &some(large, 0..2)).await }.boxed()
            },
        )
        .await;
    });
}

#[test]
fn putting_small_fragments_at_once() {
    run(async {
        let lab = durably_formatted();
        cut_everywhere(
            "put small",
            &lab,
            &Ledger::default(),
            |lab, store, ledger| {
                async move {
                    ledger.put_all(lab, store, &some(small, 0..6)).await;
                    ledger.put_all(lab, store, &some(small, 6..9)).await;
                }
                .boxed()
            },
        )
        .await;
    });
}

#[test]
fn removing_both_kinds() {
    run(async {
        let lab = Lab::new().indexed();
        let store = lab.open().await;
        let mut ledger = Ledger::default();
        ledger.put_all(&lab, &store, &some(small, 0..4)).await;
        ledger.put_all(&lab, &store, &some(large, 4..6)).await;
        quiet(&lab).await;
        drop(store);
        lab.disk.power_cycle(Survival::Nothing);
        cut_everywhere("remove", &lab, &ledger, |lab, store, ledger| {
            async move {
                let gone: Vec<Sample> = ledger
                    .0
                    .iter()
                    .map(|(sample, _)| sample.clone())
                    .take(5)
                    .collect();
                ledger.delete_all(lab, store, &gone).await;
                // Write the same ids again with different contents.
                let again: Vec<Sample> = gone
                    .iter()
                    .map(|old| {
                        let layout = old.header.layout.to_string();
                        Sample::of(old.header.id.blob, &layout, old.header.blob_len, 77)
                    })
                    .filter(|again| {
                        let id = &again.header.id;
                        let known = ledger.0.iter().find(|(sample, _)| sample.header.id == *id);
                        known.is_some_and(|(_, expect)| *expect == Expect::Gone)
                    })
                    .collect();
                ledger.put_all(lab, store, &again).await;
            }
            .boxed()
        })
        .await;
    });
}

#[test]
fn files_and_records_that_change_across_checkpoints_and_merges() {
    run(async {
        let mut lab = Lab::new();
        lab.config.index_changes = 2;
        cut_everywhere("index", &lab, &Ledger::default(), |lab, store, ledger| {
            async move {
                let samples = [large(0), large(1), small(2), large(3)];
                ledger.put_all(lab, store, &samples[..2]).await;
                // Write this after the files, so that the log thread finds the index due for a
                // flush.
                ledger.put_all(lab, store, &samples[2..3]).await;
                ledger.delete_all(lab, store, &samples[1..3]).await;
                ledger.put_all(lab, store, &samples[3..]).await;
                wait_for(lab, "an index", || !lab.disk.names("index").is_empty()).await;
            }
            .boxed()
        })
        .await;
    });
}

#[test]
fn rotating_segments() {
    run(async {
        let mut lab = durably_formatted().indexed();
        lab.config.segment_bytes = 12 << 10;
        cut_everywhere("rotate", &lab, &Ledger::default(), |lab, store, ledger| {
            async move {
                for seed in 0..6 {
                    ledger.put_all(lab, store, &[small(seed)]).await;
                }
                let stats = store.stats()[0].1;
                assert!(
                    lab.disk.is_cut() || stats.folder_syncs >= 3,
                    "it did rotate"
                );
            }
            .boxed()
        })
        .await;
    });
}

#[test]
fn long_records_that_are_summed_up_freed_and_compacted() {
    run(async {
        let lab = Lab::packing_long();
        cut_everywhere("long", &lab, &Ledger::default(), |lab, store, ledger| {
            async move {
                let samples = [large(0), small(1), large(2), large(3), small(4)];
                for some in samples.chunks(2) {
                    ledger.put_all(lab, store, some).await;
                }
                ledger.delete_all(lab, store, &samples[2..4]).await;
                wait_for(lab, "a compaction", || has_compacted(store)).await;
            }
            .boxed()
        })
        .await;
    });
}

#[test]
fn compacting_segments() {
    compact(Lab::new());
}

#[test]
fn compacting_segments_that_a_checkpoint_covers() {
    let mut lab = Lab::new();
    lab.config.index_changes = 12;
    compact(lab);
}

fn compact(lab: Lab) {
    run(async {
        let store = lab.open().await;
        let mut ledger = Ledger::default();
        for seeds in [0..6, 6..12, 12..18] {
            ledger.put_all(&lab, &store, &some(small, seeds)).await;
        }
        quiet(&lab).await;
        drop(store);
        lab.disk.power_cycle(Survival::Nothing);
        cut_everywhere("compact", &lab, &ledger, |lab, store, ledger| {
            async move {
                let all: Vec<Sample> = ledger.0.iter().map(|(sample, _)| sample.clone()).collect();
                let (gone, kept): (Vec<_>, Vec<_>) =
                    all.into_iter().enumerate().partition(|(at, _)| at % 4 != 0);
                let samples = |list: Vec<(usize, Sample)>| list.into_iter().map(|(_, s)| s);
                let gone: Vec<Sample> = samples(gone).collect();
                for some in gone.chunks(5) {
                    ledger.delete_all(lab, store, some).await;
                    quiet(lab).await;
                }
                let last: Vec<Sample> = samples(kept).take(1).collect();
                ledger.delete_all(lab, store, &last).await;
                wait_for(lab, "a compaction", || has_compacted(store)).await;
            }
            .boxed()
        })
        .await;
    });
}

#[test]
fn opening_after_a_crash_can_crash_too() {
    run(async {
        let lab = Lab::new().indexed();
        let store = lab.open().await;
        let mut ledger = Ledger::default();
        ledger.put_all(&lab, &store, &some(small, 0..12)).await;
        ledger.put_all(&lab, &store, &some(large, 12..14)).await;
        quiet(&lab).await;
        lab.disk.cut_after(9);
        let doomed: Vec<Sample> = ledger
            .0
            .iter()
            .map(|(sample, _)| sample.clone())
            .take(9)
            .collect();
        ledger.delete_all(&lab, &store, &doomed).await;
        ledger.put_all(&lab, &store, &some(large, 20..22)).await;
        drop(store);
        for first in [Some(Survival::Nothing), Some(Survival::Random(5)), None] {
            for cut in 0..MOST_CUTS {
                let lab = lab.fork();
                match first {
                    Some(survival) => lab.disk.power_cycle(survival),
                    None => lab.disk.kill(),
                }
                lab.disk.cut_after(cut);
                let store = lab.open().await;
                quiet(&lab).await;
                drop(store);
                let ended = !lab.disk.is_cut();
                for survival in survivals(cut) {
                    let lab = lab.fork();
                    lab.disk.power_cycle(survival);
                    let story = format!("open after {first:?}, cut at {cut}, {survival:?}");
                    check_twice(&lab, &ledger, &story).await;
                }
                if ended {
                    break;
                }
            }
        }
    });
}

#[test]
fn a_file_that_is_written_in_one_call_and_one_of_several_batches() {
    let act: Act = |lab, store, ledger| {
        async move {
            for (layout, len) in [("1+0/131072", 140_000), ("1+0/524288", 1_050_000)] {
                ledger
                    .put_all(lab, store, &[Sample::new(layout, len, len)])
                    .await;
            }
        }
        .boxed()
    };
    run(async { cut_everywhere("batches", &Lab::new(), &Ledger::default(), act).await });
}

fn on_a_hard_disk() -> Lab {
    let mut lab = Lab::packing_long();
    lab.config.segment_bytes = 700 << 10;
    lab.disk.start_cold_hard_disk();
    lab
}

#[test]
fn records_that_overwrite_zeros_on_a_hard_disk() {
    let act: Act = |lab, store, ledger| {
        async move {
            for sample in [large(0), small(1), large(2), small(3), large(4), small(5)] {
                ledger.put_all(lab, store, &[sample]).await;
                if !lab.disk.is_cut() && ledger.0.len() == 3 {
                    let path = format!("segments/{}", lab.disk.names("segments")[0]);
                    assert_eq!(lab.disk.peek(&path).unwrap().len(), 700 << 10);
                }
            }
            ledger.delete_all(lab, store, &[small(3)]).await;
            ledger.put_all(lab, store, &[large(6)]).await;
            ledger.put_all(lab, store, &[small(7)]).await;
            assert!(lab.disk.is_cut() || lab.disk.names("segments").len() == 2);
        }
        .boxed()
    };
    run(async { cut_everywhere("zeros", &on_a_hard_disk(), &Ledger::default(), act).await });
}

#[test]
fn files_that_share_a_hard_disk() {
    let act: Act = |lab, store, ledger| {
        let samples = [400_000, 1_050_000].map(|len| Sample::new("1+0/524288", len, len));
        async move { ledger.put_all(lab, store, &samples).await }.boxed()
    };
    run(async {
        let (lab, mut before) = (on_a_hard_disk(), Ledger::default());
        // The first file creates 256 folders, which would be as many cuts.
        before.put_all(&lab, &lab.open().await, &[file(0)]).await;
        cut_everywhere("shared", &lab, &before, act).await;
    });
}

fn file(number: u64) -> Sample {
    Sample::new("1+0/524288", 400_000 + number, number)
}

#[test]
fn a_hard_disk_gets_all_folders_with_its_first_file() {
    run(async {
        for cut in [100, MOST_CUTS] {
            let (lab, mut ledger) = (on_a_hard_disk(), Ledger::default());
            let store = lab.open().await;
            lab.disk.cut_after(cut);
            ledger.put_all(&lab, &store, &[file(0)]).await;
            drop(store);
            // The next process finds folders that may not be durable.
            lab.disk.kill();
            let store = lab.open().await;
            ledger.put_all(&lab, &store, &[file(1)]).await;
            let folder_syncs = || store.stats()[0].1.folder_syncs;
            let before = folder_syncs();
            ledger.put_all(&lab, &store, &[2, 3, 4].map(file)).await;
            assert_eq!(folder_syncs() - before, 3);
            drop(store);
            lab.disk.power_cycle(Survival::Nothing);
            assert_eq!(lab.disk.names("fragments").len(), 256);
            ledger.check(&lab, &lab.open().await, "folders").await;
        }
    });
}
