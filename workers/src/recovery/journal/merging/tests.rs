//! Tests that the maintenance worker merges the files of a real *chain* (a metadata image and the
//! journal files after it) on in-memory drives.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_metadata::recovery::row_journal::{SegmentWriter, Survey};
use holdfast_metadata::{Metadata, MetadataConfig};
use holdfast_storage_node::memory::MemoryStore;
use holdfast_test_support::postgres_server;
use holdfast_types::{
    Clock as _, ClusterId, DriveId, FragmentStore as _, JournalStore, ManualClock, SystemClock,
};
use parking_lot::Mutex;

use super::MERGE_AGE_MS;
use crate::WorkerConfig;
use crate::recovery::journal::holders::Holders;
use crate::recovery::journal::{JournalDrives, JournalMaintenance};
use crate::worker::{Progress, Worker as _};

struct Files {
    all: Mutex<BTreeMap<(DriveId, String), Bytes>>,
    writes_left: AtomicUsize,
}

#[boxed]
impl JournalStore for Files {
    async fn list(&self, drive: DriveId) -> io::Result<Vec<String>> {
        Ok(self
            .all
            .lock()
            .keys()
            .filter(|it| it.0 == drive)
            .map(|it| it.1.clone())
            .collect())
    }

    async fn read(&self, drive: DriveId, name: &str) -> io::Result<Bytes> {
        self.all
            .lock()
            .get(&(drive, name.to_owned()))
            .cloned()
            .ok_or(io::ErrorKind::NotFound.into())
    }

    async fn write(&self, drive: DriveId, name: &str, content: Bytes) -> io::Result<()> {
        self.writes_left
            .try_update(SeqCst, SeqCst, |it| it.checked_sub(1))
            .map_err(|_| io::ErrorKind::StorageFull)?;
        self.all.lock().insert((drive, name.to_owned()), content);
        Ok(())
    }

    async fn remove(&self, drive: DriveId, name: &str) -> io::Result<()> {
        self.all.lock().remove(&(drive, name.to_owned()));
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_files_are_deleted_only_when_their_merged_file_has_all_copies() {
    let Some(server) = postgres_server::server() else {
        return;
    };
    let (store, clock) = (
        MemoryStore::with_drives(6, 1),
        Arc::new(ManualClock::new(SystemClock.now_ms())),
    );
    let (drives, config) = (
        store.drives(),
        MetadataConfig::new(server.url(&server.database().await, "test")),
    );
    let metadata = Metadata::open(&config, drives[0].region.clone(), clock.clone())
        .await
        .unwrap();
    let files = Arc::new(Files {
        all: Mutex::default(),
        writes_left: usize::MAX.into(),
    });
    let region = JournalDrives {
        metadata: metadata.clone(),
        drives: Arc::new(store),
        files: files.clone(),
        marks: None,
    };
    let mut holders = Holders::new(region.clone());
    let mut writer = SegmentWriter::new(
        metadata.clone(),
        ClusterId::generate(),
        metadata.region().clone(),
    )
    .for_any_database();
    for value in 0..=20 {
        metadata
            .put_setting("value", &value.to_string())
            .await
            .unwrap();
        if let Some(segment) = writer.write(&mut holders, usize::MAX).await.unwrap() {
            assert!(metadata.confirm_segment(segment).await.unwrap());
        }
    }
    let mut upkeep = JournalMaintenance::new(region, &WorkerConfig::default());
    let mut two_rounds = async || {
        for _ in 0..2 {
            while upkeep.work().await.unwrap() == Progress::Busy {}
        }
        Survey::take(&*files, drives.iter().map(|it| it.id).collect()).await
    };
    let young = two_rounds().await;
    assert_eq!(young.files.len(), 20);

    clock.advance_ms(2 * MERGE_AGE_MS);
    files.writes_left.store(1, SeqCst);
    assert_eq!(two_rounds().await.files.len(), 21);
    files.writes_left.store(usize::MAX, SeqCst);
    let merged = two_rounds().await;
    // Three, unless a window or a day ends among them. The drive that refused a write causes extra copies.
    assert!(
        merged.files.len() <= 5 && merged.files.values().all(|it| it.len() >= 2),
        "{merged:?}"
    );
    assert_eq!(
        merged.plan(u64::MAX).unwrap().taken_ms,
        young.plan(u64::MAX).unwrap().taken_ms
    );
}
