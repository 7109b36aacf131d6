//! Segments under sustained use. They are merged, emptied and removed without affecting readers.
//! Tombstones do not accumulate, and deleted fragments do not reappear.

use std::assert_matches;
use std::time::Duration;

use crate::common::{Lab, drive, large, run};
use holdfast_storage_node::LocalStore;
use holdfast_storage_node::conformance::Sample;
use holdfast_storage_node::disk::{Fault, SimOp, Survival};
use holdfast_types::{DriveState, FragmentStore, StoreError};

fn tiny(seed: u64) -> Sample {
    Sample::new("copies:2", 200 + seed % 400, seed)
}

async fn put_all(lab: &Lab, store: &LocalStore, samples: &[Sample]) {
    let done = futures::future::join_all(samples.iter().map(|sample| lab.put(store, sample))).await;
    assert!(done.iter().all(Result::is_ok), "{done:?}");
}

async fn delete_all(lab: &Lab, store: &LocalStore, samples: &[Sample]) {
    let ids = samples.iter().map(|sample| &sample.header.id);
    let done = futures::future::join_all(ids.map(|id| store.delete(lab.id, id))).await;
    assert!(done.iter().all(Result::is_ok), "{done:?}");
}

async fn quiet(lab: &Lab) {
    let (mut last, mut same) = (0, 0);
    // Wait for several idle intervals, because a thread that is starved on a busy machine also
    // looks idle.
    while same < 10 {
        let now = lab.disk.operations();
        same = if now == last { same + 1 } else { 0 };
        last = now;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn bytes_in_segments(lab: &Lab) -> usize {
    let names = lab.disk.names("segments");
    names
        .iter()
        .map(|name| lab.disk.peek(&format!("segments/{name}")).unwrap().len())
        .sum()
}

#[test]
fn what_lives_long_does_not_keep_the_tombstones_of_all_that_came_and_went() {
    run(async {
        let lab = Lab::new().indexed();
        let store = lab.open().await;
        let old: Vec<Sample> = (0..100).map(tiny).collect();
        put_all(&lab, &store, &old).await;
        for round in 0..60 {
            let passing: Vec<Sample> = (0..50).map(|seed| tiny(1000 + round * 50 + seed)).collect();
            put_all(&lab, &store, &passing).await;
            delete_all(&lab, &store, &passing).await;
        }
        quiet(&lab).await;
        let stats = store.stats()[0].1;
        assert!(stats.compactions > 5, "{stats:?}");
        // 100 fragments of up to 600 bytes remain, and 3000 others were written and deleted.
        let bytes = bytes_in_segments(&lab);
        assert!(
            bytes < 8 * (32 << 10),
            "{bytes} bytes in {:?}",
            lab.disk.names("segments")
        );
        drop(store);
        lab.disk.power_cycle(Survival::Nothing);
        let store = lab.open().await;
        assert_eq!(
            store.list(lab.id, None, 1000).await.unwrap().len(),
            old.len()
        );
        for sample in &old {
            assert_eq!(sample.read(&store, lab.id).await.unwrap(), sample.whole());
        }
    });
}

#[test]
fn what_was_removed_does_not_come_back_when_its_tombstones_segment_goes() {
    run(async {
        let lab = Lab::new().indexed();
        let store = lab.open().await;
        // The first segment is not compacted, because most of it stays live.
        let first: Vec<Sample> = (0..60).map(tiny).collect();
        put_all(&lab, &store, &first).await;
        let (gone, kept) = first.split_at(10);
        // The tombstones for `gone` go into later segments, which are compacted repeatedly.
        for round in 0..30 {
            let passing: Vec<Sample> = (0..40).map(|seed| tiny(5000 + round * 40 + seed)).collect();
            put_all(&lab, &store, &passing).await;
            delete_all(
                &lab,
                &store,
                &gone[(round as usize) % 10..=(round as usize) % 10],
            )
            .await;
            delete_all(&lab, &store, &passing).await;
            if round % 7 == 0 {
                quiet(&lab).await;
            }
        }
        quiet(&lab).await;
        for survival in [Survival::Nothing, Survival::Everything] {
            let lab = lab.fork();
            lab.disk.power_cycle(survival);
            if survival == Survival::Nothing {
                lab.forget_checkpoint();
            }
            let store = lab.open().await;
            for sample in gone {
                let read = sample.read(&store, lab.id).await;
                assert_matches!(read, Err(StoreError::NotFound { .. }));
            }
            assert_eq!(
                store.list(lab.id, None, 1000).await.unwrap().len(),
                kept.len()
            );
        }
    });
}

#[test]
fn readers_do_not_notice_that_records_move() {
    run(async {
        let lab = Lab::new().indexed();
        let store = lab.open().await;
        let kept: Vec<Sample> = (0..40).map(tiny).collect();
        put_all(&lab, &store, &kept).await;
        let churn = async {
            for round in 0..40 {
                let passing: Vec<Sample> = (0..60).map(|seed| tiny(round * 60 + seed)).collect();
                put_all(&lab, &store, &passing).await;
                delete_all(&lab, &store, &passing).await;
            }
        };
        let read = async {
            let mut reads = 0;
            for sample in kept.iter().cycle().take(4000) {
                assert_eq!(sample.read(&store, lab.id).await.unwrap(), sample.whole());
                assert_eq!(
                    store.stat(lab.id, &sample.header.id).await.unwrap(),
                    sample.header
                );
                reads += 1;
            }
            reads
        };
        let ((), reads) = tokio::join!(churn, read);
        assert_eq!(reads, 4000);
        assert!(store.stats()[0].1.compactions > 0);
    });
}

#[test]
fn the_segments_of_many_restarts_are_merged() {
    run(async {
        let lab = Lab::new().indexed();
        let mut kept = Vec::new();
        for seed in 0..40 {
            let store = lab.open().await;
            let sample = tiny(seed);
            lab.put(&store, &sample).await.unwrap();
            kept.push(sample);
            quiet(&lab).await;
            drop(store);
            lab.disk.kill();
        }
        let names = lab.disk.names("segments");
        assert!(names.len() < 15, "{names:?}");
        let store = lab.open().await;
        for sample in &kept {
            assert_eq!(sample.read(&store, lab.id).await.unwrap(), sample.whole());
        }
    });
}

#[test]
fn a_bad_block_stays_bad_when_it_moves() {
    run(async {
        let lab = Lab::new();
        let store = lab.open().await;
        let rotten = Sample::new("1+0/4096", 10_000, 1);
        lab.put(&store, &rotten).await.unwrap();
        let path = format!("segments/{}", lab.disk.names("segments")[0]);
        let head_len = 120 + 3 * 8 + 8;
        lab.disk.flip_bit(&path, 4096 + head_len + 4096 + 5, 2);
        let mut expected = rotten.whole();
        expected[1] = None;
        assert_eq!(rotten.read(&store, lab.id).await.unwrap(), expected);
        for round in 0..20 {
            let passing: Vec<Sample> = (0..30).map(|seed| tiny(round * 30 + seed)).collect();
            put_all(&lab, &store, &passing).await;
            delete_all(&lab, &store, &passing).await;
        }
        quiet(&lab).await;
        assert!(lab.disk.peek(&path).is_none(), "it moved");
        assert_eq!(rotten.read(&store, lab.id).await.unwrap(), expected);
    });
}

#[test]
fn a_page_that_cannot_be_read_costs_its_records_only() {
    run(async {
        let mut lab = Lab::new();
        lab.config.segment_bytes = 1 << 20;
        let store = lab.open().await;
        let samples: Vec<Sample> = (0..10).map(tiny).collect();
        for sample in &samples {
            lab.put(&store, sample).await.unwrap();
        }
        drop(store);
        // Opening reads the identity, the segment header and one window. The window fails and is
        // reread page by page. The fourth page, which has the third record, fails too.
        lab.disk.inject(Fault::once(SimOp::Read).after(2));
        lab.disk.inject(Fault::once(SimOp::Read).after(2 + 3));
        let store = lab.open().await;
        assert_eq!(drive(&store).state, DriveState::Online);
        let stats = store.stats()[0].1;
        assert_eq!(stats.bad_records, 1, "{stats:?}");
        let mut lost = 0;
        for sample in &samples {
            match sample.read(&store, lab.id).await {
                Ok(read) => assert_eq!(read, sample.whole()),
                Err(StoreError::NotFound { .. }) => lost += 1,
                Err(other) => panic!("{other}"),
            }
        }
        assert_eq!(lost, 1);
    });
}

/// A drive with three full segments of long records, and a fourth.
async fn with_long_records() -> (Lab, Vec<Sample>) {
    let lab = Lab::packing_long();
    let store = lab.open().await;
    let samples: Vec<Sample> = (0..10).map(large).collect();
    for sample in &samples {
        lab.put(&store, sample).await.unwrap();
    }
    assert_eq!(lab.disk.names("segments").len(), 4);
    (lab, samples)
}

async fn assert_all_whole(lab: &Lab, store: &LocalStore, samples: &[Sample]) {
    assert_eq!(
        store.list(lab.id, None, 100).await.unwrap().len(),
        samples.len()
    );
    for sample in samples {
        assert!(sample.read(store, lab.id).await.unwrap() == sample.whole());
    }
}

#[test]
fn a_full_segment_is_opened_by_its_summary_and_scanned_if_that_is_damaged() {
    run(async {
        let (lab, samples) = with_long_records().await;
        let path = format!("segments/{:016x}.seg", 1);
        let bytes = lab.disk.peek(&path).unwrap();

        // Only a scan would lose the record whose head is damaged.
        let bad_head = lab.fork();
        bad_head.disk.flip_bit(&path, 4096 + 50, 0);
        let store = bad_head.open().await;
        let read = samples[0].read(&store, lab.id).await;
        assert_matches!(read, Err(StoreError::Corrupt { .. }));

        for damaged in [bytes.len() - 4096 + 50, bytes.len() - 20] {
            let lab = lab.fork();
            lab.disk.flip_bit(&path, damaged, 0);
            let store = lab.open().await;
            assert_eq!(drive(&store).state, DriveState::Online);
            assert_all_whole(&lab, &store, &samples).await;
        }
    });
}

#[test]
fn segments_are_of_version_1_unless_long_records_may_get_into_them() {
    run(async {
        let versions = |lab: &Lab| -> Vec<u8> {
            let names = lab.disk.names("segments").into_iter();
            names
                .map(|name| lab.disk.peek(&format!("segments/{name}")).unwrap()[8])
                .collect()
        };
        let plain = Lab::new();
        put_all(&plain, &plain.open().await, &[tiny(0), large(1)]).await;
        assert_eq!(versions(&plain), [1]);

        let (mut lab, samples) = with_long_records().await;
        lab.config.packed_bytes = plain.config.packed_bytes;
        let store = lab.open().await;
        delete_all(&lab, &store, &samples[..2]).await;
        while store.stats()[0].1.compactions == 0 {
            quiet(&lab).await;
        }
        assert_eq!(versions(&lab), [2; 4]);
        drop(store);
        assert_all_whole(&lab, &lab.open().await, &samples[2..]).await;
    });
}
