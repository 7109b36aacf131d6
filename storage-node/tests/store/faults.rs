//! Disks that fail, fill up or corrupt data. Each fault leads to the right drive state, and no read
//! returns wrong bytes.

use std::assert_matches;
use std::time::{Duration, Instant};

use crate::common::{Lab, assert_state, drive, is_refused, large, run, small};
use holdfast_storage_node::conformance::Sample;
use holdfast_storage_node::disk::{Disk, Fault, SimOp, Survival};
use holdfast_storage_node::{FileStoreFolder, LocalStore};
use holdfast_types::{BlobId, Deleted, DriveId, DriveState, FragmentStore, StoreError};
use rustix::io::Errno;

fn is_io<T>(done: &Result<T, StoreError>) -> bool {
    matches!(done, Err(StoreError::Io { .. }))
}

/// The path of a large fragment's file.
fn file_of(sample: &Sample) -> String {
    let id = &sample.header.id;
    format!("fragments/{:02x}/{id}", id.blob.as_bytes()[15])
}

#[test]
fn after_a_failed_sync_a_drive_takes_no_more_writes_and_never_syncs_again() {
    for (op, make) in [
        (SimOp::Sync, small as fn(u64) -> Sample),
        (SimOp::Sync, large),
        (SimOp::SyncFolder, small),
        (SimOp::SyncFolder, large),
    ] {
        run(async move {
            let lab = Lab::new();
            let store = lab.open().await;
            let (old, old_large) = (Sample::new("copies:1", 500, 70), large(71));
            lab.put(&store, &old_large).await.unwrap();
            if op == SimOp::Sync {
                lab.put(&store, &old).await.unwrap();
            }
            lab.disk.inject(Fault::once(op));
            let lost = make(1);
            let done = lab.put(&store, &lost).await;
            assert!(is_io(&done), "{op:?}: {done:?}");
            assert_state(&store, DriveState::ReadOnly, "no longer accepts writes");
            let syncs = |store: &LocalStore| {
                let stats = store.stats()[0].1;
                (stats.file_syncs, stats.folder_syncs, stats.sync_errors)
            };
            let before = syncs(&store);
            assert_eq!(before.2, 1);
            for sample in [make(2), small(3), large(4)] {
                assert!(is_refused(
                    &lab.put(&store, &sample).await,
                    DriveState::ReadOnly
                ));
            }
            let deleted = store.delete(lab.id, &old_large.header.id).await;
            assert!(is_refused(&deleted, DriveState::ReadOnly), "{deleted:?}");
            // The drive stays read-only even after the disk recovers.
            lab.disk.heal();
            store.refresh().await;
            assert_state(&store, DriveState::ReadOnly, "no longer accepts writes");
            assert_eq!(syncs(&store), before, "a failed sync is never retried");
            assert_eq!(
                old_large.read(&store, lab.id).await.unwrap(),
                old_large.whole()
            );
            drop(store);
            // After a restart, the failed write is either absent or complete.
            for survival in [None, Some(Survival::Nothing)] {
                match survival {
                    None => lab.disk.kill(),
                    Some(survival) => lab.disk.power_cycle(survival),
                }
                let store = lab.open().await;
                assert_state(&store, DriveState::Online, "");
                assert_eq!(
                    old_large.read(&store, lab.id).await.unwrap(),
                    old_large.whole()
                );
                match lost.read(&store, lab.id).await {
                    Ok(read) => assert_eq!(read, lost.whole()),
                    Err(error) => assert!(matches!(error, StoreError::NotFound { .. }), "{error}"),
                }
            }
        });
    }
}

#[test]
fn one_failed_sync_fails_every_writer_that_shared_it() {
    run(async {
        let lab = Lab::new();
        let store = lab.open().await;
        lab.put(&store, &small(0)).await.unwrap();
        lab.disk.inject(Fault::once(SimOp::Sync));
        let samples: Vec<Sample> = (1..20).map(small).collect();
        let puts = samples.iter().map(|sample| lab.put(&store, sample));
        let done = futures::future::join_all(puts).await;
        assert!(done.iter().all(Result::is_err), "{done:?}");
        assert!(done.iter().any(is_io), "{done:?}");
        drop(store);
        lab.disk.power_cycle(Survival::Nothing);
        let store = lab.open().await;
        assert_eq!(store.list(lab.id, None, 100).await.unwrap().len(), 1);
    });
}

/// The newest segment is read from the disk, because after a failed sync the cache has data that
/// the disk lacks.
#[test]
fn after_a_failed_sync_and_a_restart_the_cache_is_not_believed() {
    run(async {
        let lab = Lab::new();
        let store = lab.open().await;
        lab.put(&store, &small(0)).await.unwrap();
        lab.disk.inject(Fault::once(SimOp::Sync));
        let lost = small(1);
        assert!(is_io(&lab.put(&store, &lost).await));
        drop(store);
        lab.disk.kill();
        let store = lab.open().await;
        assert_matches!(
            lost.read(&store, lab.id).await,
            Err(StoreError::NotFound { .. })
        );
        lab.put(&store, &lost).await.unwrap();
        drop(store);
        lab.disk.power_cycle(Survival::Nothing);
        assert_eq!(
            lost.read(&lab.open().await, lab.id).await.unwrap(),
            lost.whole()
        );
    });
}

#[test]
fn a_failed_write_makes_the_drive_read_only() {
    for op in [SimOp::Write, SimOp::Create, SimOp::Rename] {
        for errno in [Errno::IO, Errno::ROFS] {
            run(async move {
                let lab = Lab::new();
                let store = lab.open().await;
                let old = large(0);
                lab.put(&store, &old).await.unwrap();
                lab.disk.inject(Fault::once(op).errno(errno.raw_os_error()));
                let done = lab.put(&store, &large(1)).await;
                assert!(is_io(&done), "{op:?} {done:?}");
                assert_state(&store, DriveState::ReadOnly, "no longer accepts writes");
                assert!(is_refused(
                    &lab.put(&store, &small(2)).await,
                    DriveState::ReadOnly
                ));
                assert_eq!(old.read(&store, lab.id).await.unwrap(), old.whole());
                store.refresh().await;
                assert_state(&store, DriveState::ReadOnly, "no longer accepts writes");
            });
        }
    }
}

#[test]
fn a_full_drive_is_read_only_until_there_is_room() {
    run(async {
        let lab = Lab::new();
        let store = lab.open().await;
        let mut kept = Vec::new();
        let full = loop {
            let sample = if kept.len() % 3 == 0 {
                small(1)
            } else {
                large(2)
            };
            match lab.put(&store, &sample).await {
                Ok(()) => kept.push(sample),
                Err(error) => break error,
            }
            assert!(kept.len() < 1000, "64 MiB are full some time");
        };
        assert!(is_refused(&Err::<(), _>(full), DriveState::ReadOnly));
        assert_state(&store, DriveState::ReadOnly, "full");
        let free = lab.disk.attach().unwrap().space().unwrap().free_bytes;
        assert!(
            free >= lab.config.reserve_bytes,
            "the reserve is kept: {free}"
        );
        store.refresh().await;
        // Deletes still work, or the drive would stay full forever.
        for sample in kept.drain(..8) {
            let deleted = store.delete(lab.id, &sample.header.id).await.unwrap();
            assert_eq!(deleted, Deleted::Removed);
        }
        for sample in &kept {
            assert_eq!(sample.read(&store, lab.id).await.unwrap(), sample.whole());
        }
        store.refresh().await;
        assert_state(&store, DriveState::Online, "");
        lab.put(&store, &large(3)).await.unwrap();
    });
}

#[test]
fn a_disk_without_any_room_fails_the_write_and_keeps_nothing_of_it() {
    run(async {
        let mut lab = Lab::new();
        lab.config.reserve_bytes = 0;
        let store = lab.open().await;
        let (old, kept_large) = (small(0), large(1));
        lab.put(&store, &old).await.unwrap();
        lab.put(&store, &kept_large).await.unwrap();
        let space = lab.disk.attach().unwrap().space().unwrap();
        let used = space.capacity_bytes - space.free_bytes;
        // Leave space for two pages, so that the write fails partway.
        lab.disk.set_capacity(used + 8192);
        let refused = Sample::new("1+0/4096", 40_000, 5);
        let done = lab.put(&store, &refused).await;
        assert!(done.is_err(), "{done:?}");
        assert_state(&store, DriveState::ReadOnly, "full");
        lab.disk.set_capacity(64 << 20);
        store.refresh().await;
        assert_state(&store, DriveState::Online, "");
        // The disk reports ENOSPC during a batch. The segment is truncated and stays in use.
        for errno in [Errno::NOSPC, Errno::DQUOT] {
            lab.disk
                .inject(Fault::once(SimOp::Write).errno(errno.raw_os_error()));
            let failed = small(6);
            let done = lab.put(&store, &failed).await;
            assert!(is_io(&done), "{done:?}");
            assert_state(&store, DriveState::ReadOnly, "full");
            store.refresh().await;
            assert_eq!(
                store.delete(lab.id, &failed.header.id).await.unwrap(),
                Deleted::Absent
            );
            lab.put(&store, &failed).await.unwrap();
            assert_eq!(failed.read(&store, lab.id).await.unwrap(), failed.whole());
            lab.disk
                .inject(Fault::once(SimOp::Write).errno(errno.raw_os_error()));
            assert!(is_io(&lab.put(&store, &large(7)).await));
            store.refresh().await;
        }
        assert_eq!(lab.disk.names("staging"), Vec::<String>::new());
        drop(store);
        lab.disk.power_cycle(Survival::Nothing);
        let store = lab.open().await;
        for sample in [old, kept_large] {
            assert_eq!(sample.read(&store, lab.id).await.unwrap(), sample.whole());
        }
        assert_eq!(store.list(lab.id, None, 100).await.unwrap().len(), 4);
    });
}

#[test]
fn a_drive_that_fails_many_reads_is_faulty_and_one_bad_sector_is_not() {
    run(async {
        let lab = Lab::new();
        let closed = lab.disk.handles();
        let store = lab.open().await;
        let (packed, file) = (small(1), large(2));
        lab.put(&store, &packed).await.unwrap();
        lab.put(&store, &file).await.unwrap();
        // The first read has one more call, which times the drive.
        assert_eq!(file.read(&store, lab.id).await.unwrap(), file.whole());
        // After one failure, the blocks are read again one by one, and none is lost.
        lab.disk.inject(Fault::once(SimOp::Read).after(1));
        assert_eq!(file.read(&store, lab.id).await.unwrap(), file.whole());
        // An unreadable block is returned as bad, and its neighbours are unaffected.
        lab.disk.inject(Fault {
            times: 2,
            ..Fault::once(SimOp::Read).after(1)
        });
        let read = file.read(&store, lab.id).await.unwrap();
        assert_eq!(read[0], None);
        assert_eq!(read[1..], file.whole()[1..]);
        assert_state(&store, DriveState::Online, "");
        lab.disk.inject(Fault::always(SimOp::Read));
        let mut failed = 0;
        while drive(&store).state == DriveState::Online {
            assert!(is_io(&packed.read(&store, lab.id).await));
            failed += 1;
            assert!(failed < 100);
        }
        assert!(failed > 5);
        assert_state(&store, DriveState::Faulty, "too many reads failed");
        lab.disk.heal();
        store.refresh().await;
        assert_eq!(lab.disk.handles(), closed);
        assert!(is_refused(
            &packed.read(&store, lab.id).await,
            DriveState::Faulty
        ));
        assert!(is_refused(
            &lab.put(&store, &small(5)).await,
            DriveState::Faulty
        ));
    });
}

#[test]
fn a_dead_disk_is_faulty_and_closed_whoever_holds_its_files_until_it_works_again() {
    for op in [SimOp::Open, SimOp::Read] {
        run(async move {
            let lab = Lab::new();
            let closed = lab.disk.handles();
            let store = lab.open().await;
            let (old, new) = (small(1), large(2));
            lab.put(&store, &old).await.unwrap();
            let mut journal = store.file_stores(FileStoreFolder::Metadata)[0]
                .create()
                .unwrap();
            journal.publish("journal").unwrap();
            let reader = store.file_stores(FileStoreFolder::Metadata)[0]
                .open("journal")
                .unwrap();
            let paused_upload = store.create(lab.id, new.header.clone()).await.unwrap();

            lab.disk.inject(Fault::always(op));
            store.refresh().await;
            assert_state(&store, DriveState::Faulty, "Input/output error");
            assert_eq!(lab.disk.handles(), closed);

            lab.disk.heal();
            store.refresh().await;
            // The old files stay closed, and their errors do not count against the drive.
            for _ in 0..50 {
                assert!(reader.read_at(&mut [0], 0).is_err());
            }
            assert!(journal.append(b"late").is_err());
            drop(paused_upload);
            assert_state(&store, DriveState::Online, "");
            assert_eq!(old.read(&store, lab.id).await.unwrap(), old.whole());
            lab.put(&store, &new).await.unwrap();
        });
    }
}

#[test]
fn a_drive_warns_of_few_inodes_and_is_full_without_any() {
    run(async {
        let lab = Lab::new();
        let store = lab.open().await;
        let free_bytes = drive(&store).free_bytes;
        for (free, state, reason) in [
            (1000, DriveState::Online, ""),
            (
                999,
                DriveState::Online,
                "low on inodes: less than 10 % are free",
            ),
            (
                50,
                DriveState::ReadOnly,
                "full: its file system has no inodes left",
            ),
            (
                51,
                DriveState::Online,
                "low on inodes: less than 1 % are free",
            ),
            (5000, DriveState::Online, ""),
        ] {
            lab.disk.set_inodes(free, 10_000);
            store.refresh().await;
            let now = drive(&store);
            assert_eq!(
                (now.state, &*now.reason, now.free_bytes),
                (state, reason, free_bytes)
            );
        }
    });
}

#[test]
fn no_flipped_bit_is_ever_returned_and_its_neighbours_are() {
    run(async {
        let lab = Lab::new();
        let store = lab.open().await;
        let samples = [large(1), small(2)];
        for sample in &samples {
            lab.put(&store, sample).await.unwrap();
        }
        let segment = format!("segments/{}", lab.disk.names("segments")[0]);
        for (sample, path) in samples.iter().zip([file_of(&samples[0]), segment]) {
            let good = lab.disk.peek(&path).unwrap();
            let mut noticed = 0;
            for byte in (0..good.len()).step_by(97).chain(0..300).chain(4096..4400) {
                lab.disk
                    .flip_bit(&path, byte.min(good.len() - 1), (byte % 8) as u8);
                match sample.read(&store, lab.id).await {
                    Ok(read) => {
                        for (found, block) in read.iter().zip(&sample.blocks) {
                            assert!(found.as_ref().is_none_or(|found| found == block), "{byte}");
                        }
                        let bad = read.iter().filter(|block| block.is_none()).count();
                        assert!(bad <= 1, "one bit, one block: {byte}");
                        noticed += bad;
                    }
                    Err(StoreError::Corrupt { .. }) => noticed += 1,
                    Err(other) => panic!("{byte}: {other}"),
                }
                lab.disk.poke(&path, &good);
            }
            assert!(noticed > 100, "{path}: {noticed}");
            assert_eq!(sample.read(&store, lab.id).await.unwrap(), sample.whole());
        }
        assert!(store.stats()[0].1.bad_blocks > 100);
        // A flipped bit in one block makes exactly that block unavailable.
        let [sample, _] = &samples;
        lab.disk.flip_bit(&file_of(sample), 8192 + 65_536 + 7, 3);
        let read = sample.read(&store, lab.id).await.unwrap();
        let mut expected = sample.whole();
        expected[1] = None;
        assert_eq!(read, expected);
    });
}

#[test]
fn a_cut_file_gives_what_is_left_of_it() {
    run(async {
        let lab = Lab::new();
        let store = lab.open().await;
        let sample = large(1);
        lab.put(&store, &sample).await.unwrap();
        let path = file_of(&sample);
        let good = lab.disk.peek(&path).unwrap();
        lab.disk.poke(&path, &good[..8192 + 65_536 + 100]);
        let mut expected = sample.whole();
        expected[1..].fill(None);
        assert_eq!(sample.read(&store, lab.id).await.unwrap(), expected);
        for len in [0, 100, 4095] {
            lab.disk.poke(&path, &good[..len]);
            let read = sample.read(&store, lab.id).await;
            assert!(
                matches!(read, Err(StoreError::Corrupt { .. })),
                "{len}: {read:?}"
            );
            let stat = store.stat(lab.id, &sample.header.id).await;
            assert!(
                matches!(stat, Err(StoreError::Corrupt { .. })),
                "{len}: {stat:?}"
            );
        }
        lab.disk.poke(&path, &vec![0; good.len()]);
        assert_matches!(
            sample.read(&store, lab.id).await,
            Err(StoreError::Corrupt { .. })
        );
        lab.disk.erase(&path);
        assert_matches!(
            sample.read(&store, lab.id).await,
            Err(StoreError::NotFound { .. })
        );
        assert_state(&store, DriveState::Online, "");
    });
}

#[test]
fn swapped_fragments_are_not_answered_for_each_other() {
    run(async {
        let lab = Lab::new();
        let store = lab.open().await;
        // The fragments have the same layout, length and folder, and differ only in their ids.
        let mut samples = Vec::new();
        for seed in 0..2_u64 {
            let blob =
                BlobId::from_bytes([seed as u8 + 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9]);
            samples.push(Sample::of(blob, "1+0/65536", 200_000, seed));
        }
        for sample in &samples {
            lab.put(&store, sample).await.unwrap();
        }
        let paths: Vec<String> = samples.iter().map(file_of).collect();
        let contents: Vec<Vec<u8>> = paths
            .iter()
            .map(|path| lab.disk.peek(path).unwrap())
            .collect();
        lab.disk.poke(&paths[0], &contents[1]);
        lab.disk.poke(&paths[1], &contents[0]);
        for sample in &samples {
            let read = sample.read(&store, lab.id).await;
            assert_matches!(read, Err(StoreError::Corrupt { .. }));
            let stat = store.stat(lab.id, &sample.header.id).await;
            assert_matches!(stat, Err(StoreError::Corrupt { .. }));
        }
        // Blocks of the other file do not verify either, even under the right header.
        let mut mixed = contents[0].clone();
        mixed[8192..].copy_from_slice(&contents[1][8192..]);
        lab.disk.poke(&paths[0], &mixed);
        let read = samples[0].read(&store, lab.id).await.unwrap();
        assert!(read.iter().all(Option::is_none), "{read:?}");
        // Nor does a block at the wrong position in its own file.
        let mut turned = contents[0].clone();
        turned[8192..8192 + 65_536].copy_from_slice(&contents[0][8192 + 65_536..8192 + 131_072]);
        lab.disk.poke(&paths[0], &turned);
        let read = samples[0].read(&store, lab.id).await.unwrap();
        assert_eq!(read[0], None);
        assert_eq!(read[1..], samples[0].whole()[1..]);
    });
}

#[test]
fn damage_in_a_segment_costs_what_it_hits_and_is_reported() {
    run(async {
        let mut lab = Lab::new();
        lab.config.segment_bytes = 1 << 20;
        let store = lab.open().await;
        let samples: Vec<Sample> = (0..12)
            .map(|seed| Sample::new("copies:1", 700, seed))
            .collect();
        // Write one batch each, so that each record proves that the previous one was synced.
        for sample in &samples {
            lab.put(&store, sample).await.unwrap();
        }
        drop(store);
        let path = format!("segments/{}", lab.disk.names("segments")[0]);
        // Damage the header of the third record.
        lab.disk.flip_bit(&path, 4096 + 2 * 4096 + 50, 1);
        // Damage the segment's header too.
        lab.disk.flip_bit(&path, 33, 1);
        let store = lab.open().await;
        assert_eq!(store.stats()[0].1.bad_records, 1);
        for (number, sample) in samples.iter().enumerate() {
            let read = sample.read(&store, lab.id).await;
            if number == 2 {
                assert_matches!(read, Err(StoreError::NotFound { .. }));
            } else {
                assert_eq!(read.unwrap(), sample.whole(), "{number}");
            }
        }
        // The lost fragment can be written again.
        lab.put(&store, &samples[2]).await.unwrap();
        assert_eq!(
            samples[2].read(&store, lab.id).await.unwrap(),
            samples[2].whole()
        );
    });
}

#[test]
fn a_segment_of_another_drive_or_another_place_is_not_believed() {
    run(async {
        let (lab, other) = (Lab::new(), Lab::new());
        let (mine, theirs) = (small(1), small(2));
        lab.put(&lab.open().await, &mine).await.unwrap();
        other.put(&other.open().await, &theirs).await.unwrap();
        let name = other.disk.names("segments")[0].clone();
        let foreign = other.disk.peek(&format!("segments/{name}")).unwrap();
        lab.disk.poke("segments/0000000000000007.seg", &foreign);
        lab.disk.poke("segments/strange.seg", b"not ours");
        let store = lab.open().await;
        assert_eq!(store.stats()[0].1.bad_records, 1, "it is reported");
        let listed = store.list(lab.id, None, 10).await.unwrap();
        assert_eq!(listed, std::slice::from_ref(&mine.header.id));
        lab.put(&store, &theirs).await.unwrap();
        assert_eq!(theirs.read(&store, lab.id).await.unwrap(), theirs.whole());
        assert!(
            lab.disk
                .names("segments")
                .contains(&"strange.seg".to_owned())
        );
    });
}

#[test]
fn a_commit_that_nobody_waits_for_ends_by_itself_and_leaves_no_litter() {
    run(async {
        let lab = Lab::new();
        let store = lab.open().await;
        let mut kept = [0, 0];
        for seed in 0..40 {
            let sample = if seed % 2 == 0 {
                small(seed)
            } else {
                large(seed)
            };
            let mut writer = store.create(lab.id, sample.header.clone()).await.unwrap();
            for block in &sample.blocks {
                writer.write_block(block.clone()).await.unwrap();
            }
            let mut commit = writer.commit();
            if seed < 30 {
                for _ in 0..=seed / 10 {
                    if futures::poll!(&mut commit).is_ready() {
                        break;
                    }
                }
            } else {
                // Cancel these commits only after they have started, however slow the machine is.
                while futures::poll!(&mut commit).is_pending()
                    && sample.read(&store, lab.id).await.is_err()
                {
                    tokio::time::sleep(std::time::Duration::from_millis(1)).await;
                }
            }
            drop(commit);
            // A commit that has started completes without its caller, and the fragment is intact.
            let kind = usize::from(seed % 2 == 0);
            kept[kind] += usize::from(becomes_visible(&store, lab.id, &sample).await);
        }
        // The scheduler decides how many of the early commits start. All the late ones did.
        assert!(
            kept.iter().all(|count| *count >= 5),
            "kept of each kind: {kept:?}"
        );
        // A busy machine may still be cleaning up after the last commit.
        for _ in 0..1000 {
            if lab.disk.names("staging").is_empty() {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        assert_eq!(lab.disk.names("staging"), Vec::<String>::new());
        assert_state(&store, DriveState::Online, "");
    });
}

async fn becomes_visible(store: &LocalStore, drive: DriveId, sample: &Sample) -> bool {
    for _ in 0..200 {
        if let Ok(read) = sample.read(store, drive).await {
            assert_eq!(read, sample.whole());
            return true;
        }
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    false
}

#[test]
fn a_process_without_file_handles_leaves_no_name_taken() {
    for make in [small as fn(u64) -> Sample, large] {
        let mut failed = 0;
        for after in 0..4 {
            failed += run(async move {
                let lab = Lab::new();
                let store = lab.open().await;
                let fault = Fault::once(SimOp::SyncFolder).after(after);
                lab.disk.inject(fault.errno(Errno::MFILE.raw_os_error()));
                let sample = make(1);
                let first = lab.put(&store, &sample).await;
                lab.disk.heal();
                assert_state(&store, DriveState::Online, "");
                if first.is_err() {
                    lab.put(&store, &sample).await.unwrap();
                }
                assert_eq!(sample.read(&store, lab.id).await.unwrap(), sample.whole());
                usize::from(first.is_err())
            });
        }
        assert!(failed > 0, "no sync was met");
    }
}

#[test]
fn a_drive_whose_log_panicked_is_opened_anew() {
    run(async {
        let lab = Lab::new();
        let store = lab.open().await;
        let (old, lost, new) = (small(1), small(2), small(3));
        lab.put(&store, &old).await.unwrap();
        lab.disk
            .inject(Fault::once(SimOp::Write).errno(Fault::PANIC));
        assert!(is_io(&lab.put(&store, &lost).await));
        // The caller gets its error while the thread unwinds, and the thread's exit is detected
        // slightly later.
        let deadline = Instant::now() + Duration::from_secs(60);
        while lab.put(&store, &new).await.is_err() {
            assert!(Instant::now() < deadline, "it is never opened anew");
            store.refresh().await;
        }
        assert_state(&store, DriveState::Online, "");
        lab.put(&store, &lost).await.unwrap();
        for sample in [old, lost, new] {
            assert_eq!(sample.read(&store, lab.id).await.unwrap(), sample.whole());
        }
    });
}
