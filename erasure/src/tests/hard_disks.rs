//! Counts the transfers that reach hard disks with a cold cache. On a busy disk, each costs a seek.

use std::time::Duration;

use holdfast_storage_node::disk::{Disk, Hang, SimDisk, Transfers};
use holdfast_storage_node::{DriveConfig, DriveIdentity, LocalStore, StoreConfig, format_disk};
use holdfast_types::{ClusterId, DriveId, FragmentIndex, FragmentStore as _};

use super::*;
use crate::RebuildOutcome;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

struct Disks {
    disks: Vec<(DriveId, SimDisk)>,
    store: Arc<LocalStore>,
    blobs: Blobs,
}

impl Disks {
    async fn new() -> Self {
        let cluster = ClusterId::generate();
        let disks = [(); 6].map(|()| (DriveId::generate(), SimDisk::new(1 << 30)));
        let drives = disks.iter().map(|(id, disk)| {
            format_disk(
                disk,
                DriveIdentity {
                    cluster,
                    drive: *id,
                },
            )
            .unwrap();
            let config = DriveConfig {
                id: *id,
                path: id.to_string().into(),
                region: region(),
                zone: "zone".to_owned(),
                node: "node".to_owned(),
            };
            (config, Arc::new(disk.clone()) as Arc<dyn Disk>)
        });
        let config = StoreConfig {
            reserve_bytes: 0,
            ..StoreConfig::default()
        };
        let store = LocalStore::open_on(cluster, drives.collect(), config);
        let store = Arc::new(store.await.unwrap());
        let (codec, reports) = (Arc::new(Vectorized::new()), Arc::new(Reports::default()));
        Self {
            disks: disks.into(),
            blobs: Blobs::new(store.clone(), codec, &Config::default(), reports),
            store,
        }
    }

    async fn put(&self, data: &Bytes) -> BlobLocation {
        let put = self.blobs.put(spec("4+2", data.len()), body(data, MIB));
        location(&put.await.unwrap())
    }

    fn disk_of(&self, location: &BlobLocation, fragment: usize) -> &(DriveId, SimDisk) {
        let drive = location.placement.drives[fragment];
        self.disks.iter().find(|it| Some(it.0) == drive).unwrap()
    }

    fn cool(&self) {
        self.disks.iter().for_each(|it| it.1.start_cold_hard_disk());
    }

    /// Returns the transfers of the disks that hold the data fragments.
    fn data_transfers(&self, location: &BlobLocation) -> [Transfers; 4] {
        [0, 1, 2, 3].map(|fragment| self.disk_of(location, fragment).1.transfers())
    }

    /// Downloads a range as a client that is too slow to get an in-memory read-ahead.
    async fn play(&self, location: &BlobLocation, range: std::ops::Range<usize>) -> Bytes {
        let range = range.start as u64..range.end as u64;
        let mut stream = self.blobs.for_download().get(location.clone(), range);
        let mut data = stream.next().await.unwrap().unwrap().to_vec();
        while let Some(block) = stream.next().await {
            data.extend_from_slice(&block.unwrap());
            if (data.len() / (128 * KIB)) % 40 == 2 {
                tokio::time::sleep(Duration::from_millis(600)).await;
            }
        }
        data.into()
    }
}

/// Stops the clock during `reads`. On a busy machine they would otherwise be late, and be repeated.
async fn never_late<T>(reads: impl Future<Output = T>) -> T {
    tokio::time::pause();
    let result = reads.await;
    tokio::time::resume();
    result
}

#[test]
fn a_slow_download_reads_windows_that_grow_and_end_with_its_range() {
    // The first two windows are requested together. With a second thread, the second window could
    // read the fragment's header first.
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.max_blocking_threads(1).enable_all().build();
    runtime.unwrap().block_on(async {
        let (disks, data) = (Disks::new().await, bytes(24 * MIB, 1));
        let location = disks.put(&data).await;
        disks.cool();
        assert!(never_late(disks.play(&location, 0..16 * MIB)).await == data[..16 * MIB]);
        assert!(disks.blobs.counters().reads > 60, "it was read in pieces");
        for transfers in disks.data_transfers(&location) {
            // Windows of 1, 1 and 2 MiB. The first includes the header.
            assert_eq!(transfers.reads, 3);
            assert_eq!(transfers.read_bytes as usize, 4 * MIB + 8 * KIB);
        }
    });
}

#[tokio::test]
async fn a_small_object_and_a_part_take_one_read_on_each_disk() {
    let disks = Disks::new().await;
    for len in [100 * KIB, 700 * KIB, MIB, 8 * MIB] {
        let data = bytes(len, 2);
        let location = disks.put(&data).await;
        disks.cool();
        let download = disks.blobs.for_download();
        let download = read(download.get(location.clone(), 0..len as u64));
        assert!(never_late(download).await.unwrap() == data);
        let reads = disks.data_transfers(&location).map(|it| it.reads);
        assert_eq!(reads, [1; 4], "{len} bytes");
    }
}

#[tokio::test]
async fn a_short_range_reads_only_its_block_and_the_head() {
    let (disks, data) = (Disks::new().await, bytes(4 * MIB, 3));
    let location = disks.put(&data).await;
    disks.cool();
    let range = 2 * MIB..2 * MIB + 64 * KIB;
    assert!(never_late(disks.play(&location, range.clone())).await == data[range]);
    let first = disks.data_transfers(&location)[0];
    assert_eq!((first.reads, first.read_bytes as usize), (2, 136 * KIB));
}

#[tokio::test]
async fn a_download_does_not_wait_for_the_window_of_a_hanging_disk() {
    let (disks, data) = (Disks::new().await, bytes(4 * MIB, 4));
    let location = disks.put(&data).await;
    let _hanging = disks.disk_of(&location, 1).1.hang(Hang::Everything);
    let download = disks.blobs.for_download().get(location, 0..4 << 20);
    assert!(read(download).await.unwrap() == data);
}

#[tokio::test]
async fn windows_are_omitted_while_the_drives_answer_at_once() {
    let (lab, data) = (Lab::new(6), bytes(MIB, 5));
    let receipt = lab.put("4+2", &data).await;
    let mut prefetches = Vec::new();
    for gets in [16, 192] {
        let before = lab.blobs.counters().prefetches;
        for _ in 0..gets {
            lab.get(&receipt).await.unwrap();
        }
        prefetches.push(lab.blobs.counters().prefetches - before);
    }
    assert_eq!(prefetches, [4 * 16, 4 * 3]);
}

#[tokio::test]
async fn suspect_drives_get_windows_when_no_others_are_left() {
    let lab = Lab::new(6);
    let receipt = lab.put("4+2", &bytes(MIB, 5)).await;
    let health = &lab.blobs.shared.health;
    for drive in lab.store.drives() {
        health.failed(drive.id, crate::health::Access::Read);
    }
    lab.get(&receipt).await.unwrap();
    assert_eq!(lab.blobs.counters().prefetches, 4);
}

#[tokio::test]
async fn fragments_that_share_a_disk_are_written_in_long_pieces() {
    let disks = Disks::new().await;
    let other = disks.put(&bytes(4 * MIB, 6)).await;
    let mut header = crate::location::BlobLocationExt::header(&other, 0);
    header.id.blob = BlobId::generate();
    let (drive, disk) = disks.disk_of(&other, 0);
    let _other_writer = disks.store.create(*drive, header).await.unwrap();
    // A part takes one write. A longer fragment is written in pieces of 4 MiB, and its remainder
    // together with the header.
    for (len, writes) in [(8 * MIB, 1), (20 * MIB, 2)] {
        disks.cool();
        disks.put(&bytes(len, 7)).await;
        assert_eq!(disk.transfers().writes, writes, "{len} bytes");
    }
}

#[tokio::test]
async fn most_syncs_of_small_objects_do_not_grow_a_file() {
    let (disks, data) = (Disks::new().await, bytes(100 * KIB, 8));
    for _ in 0..20 {
        disks.put(&data).await;
    }
    disks.cool();
    for _ in 0..60 {
        disks.put(&data).await;
    }
    assert_eq!(disks.disks[0].1.transfers().growing_syncs, 2);
}

#[tokio::test]
async fn a_rebuilt_part_is_read_in_one_piece_from_each_disk_and_read_back_in_one() {
    let (disks, data) = (Disks::new().await, bytes(8 * MIB, 9));
    let location = disks.put(&data).await;
    let (index, (drive, disk)) = (FragmentIndex(5), disks.disk_of(&location, 5));
    let lost = location.fragment_id(index);
    disks.store.delete(*drive, &lost).await.unwrap();
    disks.cool();
    let rebuilt = disks
        .blobs
        .rebuild(location.clone(), &[(index, *drive)])
        .await;
    assert_eq!(rebuilt.unwrap(), [RebuildOutcome::Written]);
    let check = disks.blobs.check_fragment(&location, index, *drive).await;
    assert_eq!(check, crate::FragmentCheck::Valid);
    // One read for the header, and one for the blocks, which bypasses the cache.
    assert_eq!(disks.data_transfers(&location).map(|it| it.reads), [2; 4]);
    assert_eq!(
        (disk.transfers().reads, disk.transfers().growing_syncs),
        (2, 1)
    );
}

#[tokio::test]
async fn only_the_first_long_read_from_flash_bypasses_the_cache() {
    let (disks, data) = (Disks::new().await, bytes(8 * MIB, 10));
    let location = disks.put(&data).await;
    let (drive, disk) = disks.disk_of(&location, 0);
    let id = location.fragment_id(FragmentIndex(0));
    let header = disks.store.stat(*drive, &id).await.unwrap();
    let direct_reads = async |first, count| {
        let before = disk.direct_reads();
        let read = disks.store.read(*drive, &header, first, count).await;
        read.unwrap();
        disk.direct_reads() - before
    };
    assert_eq!(
        direct_reads(12, 4).await,
        0,
        "a drive that has not been timed"
    );
    for _ in 0..100 {
        disk.empty_cache();
        direct_reads(0, 1).await;
    }
    assert_eq!(direct_reads(0, 4).await, 1);
    assert_eq!(direct_reads(0, 4).await, 0, "a second read");
    assert_eq!(direct_reads(4, 1).await, 0, "a short read");
    disks.cool();
    assert_eq!(direct_reads(8, 4).await, 0, "a hard disk");
}
