//! Runs the conformance suite on real folders and simulated disks, plus checks of on-disk effects.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::common::{Lab, drive, drive_config, large, run, small};
use holdfast_storage_node::conformance::{self, Sample};
use holdfast_storage_node::{DriveConfig, LocalStore, StoreConfig, format_drive};
use holdfast_types::{ClusterId, DriveId, DriveState, FragmentStore, StoreError};

fn real_drives(folder: &Path, cluster: ClusterId, count: usize) -> Vec<DriveConfig> {
    (0..count)
        .map(|number| {
            let id = DriveId::generate();
            let path = folder.join(format!("d{number}"));
            format_drive(&path, cluster, id).unwrap();
            DriveConfig {
                path,
                ..drive_config(id)
            }
        })
        .collect()
}

fn config() -> StoreConfig {
    StoreConfig {
        reserve_bytes: 0,
        ..StoreConfig::default()
    }
}

#[test]
fn real_folders_are_a_fragment_store() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let cluster = ClusterId::generate();
        let drives = real_drives(folder.path(), cluster, 2);
        let store = LocalStore::open(cluster, drives, config()).await.unwrap();
        conformance::all(&store).await;
        let stats = store.stats();
        assert!(
            stats
                .iter()
                .all(|(_, stats)| stats.write_errors + stats.sync_errors == 0)
        );
        assert!(
            stats[0].1.shared_syncs > 0,
            "writers at once share syncs: {stats:?}"
        );
    });
}

#[test]
fn tiny_segments_that_are_compacted_all_the_time_are_a_fragment_store() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let cluster = ClusterId::generate();
        let drives = real_drives(folder.path(), cluster, 1);
        let config = StoreConfig {
            segment_bytes: 64 << 10,
            index_changes: 8,
            ..config()
        };
        let store = LocalStore::open(cluster, drives, config).await.unwrap();
        conformance::all(&store).await;
        assert!(store.stats()[0].1.compactions > 0);
    });
}

#[test]
fn segments_with_long_records_are_a_fragment_store() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let cluster = ClusterId::generate();
        let drives = real_drives(folder.path(), cluster, 1);
        let id = drives[0].id;
        let config = StoreConfig {
            packed_bytes: StoreConfig::PACKED_BYTES.1,
            ..config()
        };
        let store = LocalStore::open(cluster, drives, config).await.unwrap();
        conformance::all(&store).await;

        // A delete frees the space at once, and a concurrent read finds the fragment intact or not
        // at all.
        let samples: Vec<Sample> = (0..20).map(large).collect();
        for sample in &samples {
            sample.put(&store, id).await.unwrap();
        }
        let before = hole_bytes(folder.path());
        for sample in &samples {
            let read_until_gone = async {
                loop {
                    match sample.read(&store, id).await {
                        Err(StoreError::NotFound { .. }) => break,
                        read => assert!(read.unwrap() == sample.whole()),
                    }
                }
            };
            let ((), deleted) = tokio::join!(read_until_gone, store.delete(id, &sample.header.id));
            deleted.unwrap();
        }
        let freed = hole_bytes(folder.path()) - before;
        assert!(freed > 20 * 180_000, "{freed} bytes");
    });
}

/// Length minus allocation. The allocation alone would also count the zeros that a log gets when its syncs are slow.
fn hole_bytes(path: &Path) -> i64 {
    if let Ok(entries) = std::fs::read_dir(path) {
        return entries.map(|it| hole_bytes(&it.unwrap().path())).sum();
    }
    let file = path.metadata().unwrap();
    file.len() as i64 - file.blocks() as i64 * 512
}

#[test]
fn simulated_disks_are_a_fragment_store() {
    run(async {
        let lab = Lab::new();
        conformance::all(&lab.open().await).await;
    });
}

#[test]
fn everything_is_there_after_an_orderly_restart() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let cluster = ClusterId::generate();
        let drives = real_drives(folder.path(), cluster, 1);
        let id = drives[0].id;
        let samples: Vec<Sample> = (0..10)
            .flat_map(|seed| [small(seed), large(seed)])
            .collect();
        let store = LocalStore::open(cluster, drives.clone(), config())
            .await
            .unwrap();
        for sample in &samples {
            sample.put(&store, id).await.unwrap();
        }
        let (gone, kept) = samples.split_at(6);
        for sample in gone {
            store.delete(id, &sample.header.id).await.unwrap();
        }
        let before = store.list(id, None, usize::MAX).await.unwrap();
        assert_eq!(before.len(), kept.len());
        for _ in 0..3 {
            let store = LocalStore::open(cluster, drives.clone(), config())
                .await
                .unwrap();
            assert_eq!(
                drive(&store).state,
                DriveState::Faulty,
                "one process at a time"
            );
        }
        drop(store);
        for _ in 0..3 {
            let store = LocalStore::open(cluster, drives.clone(), config())
                .await
                .unwrap();
            assert_eq!(
                drive(&store).state,
                DriveState::Online,
                "{}",
                drive(&store).reason
            );
            assert_eq!(store.list(id, None, usize::MAX).await.unwrap(), before);
            for sample in kept {
                assert_eq!(sample.read(&store, id).await.unwrap(), sample.whole());
            }
        }
    });
}

#[test]
fn a_second_process_is_kept_out() {
    run(async {
        let lab = Lab::new();
        let first = lab.open().await;
        let second = lab.open().await;
        assert_eq!(drive(&first).state, DriveState::Online);
        assert_eq!(drive(&second).state, DriveState::Faulty);
        assert!(
            drive(&second).reason.contains("another process"),
            "{}",
            drive(&second).reason
        );
        drop(first);
        second.refresh().await;
        assert_eq!(drive(&second).state, DriveState::Online);
    });
}
