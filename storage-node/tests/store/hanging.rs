//! A hung disk affects only its own drive. Operations stop waiting for it, it ties up few threads
//! and little memory, and the drive recovers when the disk responds.

use std::sync::Arc;
use std::time::Duration;

use crate::common::{Lab, assert_state, is_refused, large, run, small};
use holdfast_storage_node::LocalStore;
use holdfast_storage_node::conformance::Sample;
use holdfast_storage_node::disk::Hang;
use holdfast_types::{BlobId, DriveState, FragmentStore, StoreError};
use tokio::task::JoinHandle;

/// One second above and one second below the timeout of a disk call.
const TOO_LONG: Duration = Duration::from_secs(31);
const LONG: Duration = Duration::from_secs(29);

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..10_000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    panic!("never: {what}");
}

type Put = JoinHandle<Result<(), StoreError>>;

fn put(lab: &Lab, store: &Arc<LocalStore>, sample: &Arc<Sample>) -> Put {
    let (drive, store, sample) = (lab.id, Arc::clone(store), Arc::clone(sample));
    tokio::spawn(async move { sample.put(&*store, drive).await })
}

#[test]
fn a_drive_that_hangs_is_not_responding_until_it_answers() {
    for hang in [Hang::Everything, Hang::Changes] {
        run(async move {
            let lab = Lab::new();
            let store = Arc::new(lab.open().await);
            let old = [small(1), large(2)];
            for sample in &old {
                lab.put(&store, sample).await.unwrap();
            }
            let hanging = lab.disk.hang(hang);
            let new = [small(3), small(4), large(5)].map(Arc::new);
            let puts = new.each_ref().map(|sample| put(&lab, &store, sample));
            until("both threads hang", || lab.disk.waiting() == 2).await;
            assert_state(&store, DriveState::Online, "");
            store.pass(TOO_LONG);
            assert_state(
                &store,
                DriveState::NotResponding,
                "not responded for more than 30 s",
            );
            for put in puts {
                let done = put.await.unwrap();
                assert!(is_refused(&done, DriveState::NotResponding), "{done:?}");
            }
            // Further operations fail immediately.
            for sample in &old {
                let read = sample.read(&*store, lab.id).await;
                assert!(is_refused(&read, DriveState::NotResponding), "{read:?}");
                let deleted = store.delete(lab.id, &sample.header.id).await;
                assert!(
                    is_refused(&deleted, DriveState::NotResponding),
                    "{deleted:?}"
                );
            }
            let written = lab.put(&store, &small(6)).await;
            assert!(
                is_refused(&written, DriveState::NotResponding),
                "{written:?}"
            );
            assert_eq!(lab.disk.waiting(), 2, "the disk was not asked again");

            drop(hanging);
            until("the drive is back", || {
                store.drives()[0].state == DriveState::Online
            })
            .await;
            for sample in &old {
                assert_eq!(sample.read(&*store, lab.id).await.unwrap(), sample.whole());
            }
            // A write that failed while it was running is either absent or complete.
            for sample in &new {
                match sample.read(&*store, lab.id).await {
                    Ok(read) => assert_eq!(read, sample.whole()),
                    Err(error) => assert!(matches!(error, StoreError::NotFound { .. }), "{error}"),
                }
            }
            lab.put(&store, &small(6)).await.unwrap();
        });
    }
}

#[test]
fn a_disk_that_is_slow_is_waited_for() {
    run(async {
        let lab = Lab::new();
        let store = Arc::new(lab.open().await);
        // Many consecutive calls each take just under the timeout.
        for seed in 0..5 {
            let hanging = lab.disk.hang(Hang::Changes);
            let new = [small(seed), large(seed)].map(Arc::new);
            let puts = new.each_ref().map(|sample| put(&lab, &store, sample));
            until("both threads wait", || lab.disk.waiting() == 2).await;
            store.pass(LONG);
            assert_state(&store, DriveState::Online, "");
            drop(hanging);
            for put in puts {
                put.await.unwrap().unwrap();
            }
        }
    });
}

#[test]
fn a_disk_that_hangs_ties_up_few_threads() {
    run(async {
        let lab = Lab::new();
        let store = Arc::new(lab.open().await);
        let _hanging = lab.disk.hang(Hang::Changes);
        let puts: Vec<Put> = (0..100)
            .map(|seed| put(&lab, &store, &Arc::new(large(seed))))
            .collect();
        until("threads hang", || lab.disk.waiting() == 16).await;
        store.pass(TOO_LONG);
        for put in puts {
            assert!(is_refused(&put.await.unwrap(), DriveState::NotResponding));
        }
        assert_eq!(lab.disk.waiting(), 16);
    });
}

/// Dropping a writer while its disk hangs must not block an async worker thread.
#[test]
fn a_writer_that_is_given_up_waits_for_no_disk() {
    run(async {
        let lab = Lab::new();
        let store = Arc::new(lab.open().await);
        // Each block is a whole batch.
        let sample = Sample::new("1+0/1048576", 3 << 20, 1);
        let mut writer = store.create(lab.id, sample.header.clone()).await.unwrap();
        let before = lab.disk.operations();
        writer.write_block(sample.blocks[0].clone()).await.unwrap();
        until("the block is written", || lab.disk.operations() > before).await;
        // Wait for the writing thread to return. If this is too short, the test only checks less.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let _hanging = lab.disk.hang(Hang::Changes);
        let runtime = tokio::runtime::Handle::current();
        let dropped = std::thread::spawn(move || {
            let _inside = runtime.enter();
            drop(writer);
        });
        until("it is let go", || dropped.is_finished()).await;
    });
}

#[test]
fn a_disk_that_hangs_is_looked_at_by_one_thread() {
    run(async {
        let lab = Lab::new();
        let store = Arc::new(lab.open().await);
        let _hanging = lab.disk.hang(Hang::Everything);
        let looks: Vec<_> = (0..20)
            .map(|_| {
                let store = Arc::clone(&store);
                tokio::spawn(async move { store.refresh().await })
            })
            .collect();
        until("one look is left", || {
            looks.iter().filter(|look| !look.is_finished()).count() <= 1
        })
        .await;
        // The log thread may also be blocked, in its first search for a segment to compact.
        assert!((1..=2).contains(&lab.disk.waiting()));
    });
}

#[test]
fn little_waits_in_memory_for_a_disk_that_may_hang() {
    run(async {
        let lab = Lab::new();
        let store = Arc::new(lab.open().await);
        let fragment = Sample::new("1+0/65536", 128 << 10, 0).header;
        // Starts 600 fragments of 75 MiB in total, and returns the writers that were not rejected.
        let begin = async || {
            let mut begun = Vec::new();
            for _ in 0..600 {
                let mut another = fragment.clone();
                another.id.blob = BlobId::generate();
                match store.create(lab.id, another).await {
                    Ok(writer) => begun.push(writer),
                    Err(error) => {
                        let error: Result<(), _> = Err(error);
                        assert!(is_refused(&error, DriveState::NotResponding), "{error:?}");
                    }
                }
            }
            begun
        };
        assert_eq!(begin().await.len(), 600, "a drive that answers takes them");
        let hanging = lab.disk.hang(Hang::Changes);
        let first = put(&lab, &store, &Arc::new(small(1)));
        until("it hangs", || lab.disk.waiting() == 1).await;
        assert_eq!(begin().await.len(), 600, "it is not slow yet");
        store.pass(TOO_LONG / 2);
        let begun = begin().await;
        // The limit is 64 MiB, and the first write holds a little of it.
        assert_eq!(begun.len(), 511);
        assert_state(&store, DriveState::Online, "");
        drop(hanging);
        first.await.unwrap().unwrap();
        drop(begun);
        assert_eq!(begin().await.len(), 600, "it answers again");
    });
}
