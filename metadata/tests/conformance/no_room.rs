//! When the embedded database's disk is full, writes are refused and reads continue. Writes resume
//! automatically when space is free. A startup error names the full file system.
//!
//! The disk is a small tmpfs, which needs root. Without root, the tests report that they were
//! skipped.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_metadata::command::Resolved;
use holdfast_metadata::recovery::journal::{FileStore as _, JournalState, Permission};
use holdfast_metadata::{Metadata, MetadataError, OpenError};
use holdfast_types::ManualClock;

use super::world::{DatabaseLocation, START_MS, World, delete_of, policy, region};
use super::{invariants, journal};

/// A file system of 16 MiB.
struct SmallDisk {
    folder: Arc<tempfile::TempDir>,
}

impl SmallDisk {
    fn mount() -> Option<Self> {
        let folder = Arc::new(tempfile::tempdir().unwrap());
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=16m", "tmpfs"])
            .arg(folder.path())
            .status();
        if mounted.is_ok_and(|status| status.success()) {
            return Some(Self { folder });
        }
        holdfast_test_support::report_skip("a full disk needs root and tmpfs");
        None
    }

    fn filler(&self) -> PathBuf {
        self.folder.path().join("filler")
    }

    /// Fills the disk completely.
    fn fill(&self) {
        let mut filler = File::create(self.filler()).unwrap();
        for len in [1 << 16, 1 << 12, 1] {
            while filler.write_all(&vec![1; len]).is_ok() {}
        }
    }

    fn make_room(&self) {
        fs::remove_file(self.filler()).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let mounted = self.folder.path();
        Command::new("umount").arg("-l").arg(mounted).status().ok();
    }
}

/// Writes until the disk is full. Returns the refused key and the error.
async fn write_until_refused(world: &World) -> (String, MetadataError) {
    for number in 0..20_000 {
        let key = format!("k{number}");
        let put = world.put_of("b", &key, 10, "e");
        if let Err(error) = world.metadata.put_object(put).await {
            return (key, error);
        }
    }
    panic!("the disk does not fill up");
}

async fn wait_for_writes(world: &World) {
    let limit = tokio::time::Instant::now() + Duration::from_secs(60);
    while let Err(reason) = world.metadata.writable() {
        assert!(tokio::time::Instant::now() < limit, "{reason}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn names(text: &str, disk: &Path) -> bool {
    text.contains(&format!("the file system at {} is full", disk.display()))
}

#[test]
fn a_full_disk_stops_writes_and_no_reads() {
    for has_journal in [false, true] {
        let Some(disk) = SmallDisk::mount() else {
            return;
        };
        journal::runtime().block_on(full_and_back(disk, has_journal));
    }
}

async fn full_and_back(disk: SmallDisk, has_journal: bool) {
    let drives = tempfile::tempdir().unwrap();
    let file_stores = journal::file_stores(drives.path(), 3);
    let world = World::new(DatabaseLocation::Sqlite(Arc::clone(&disk.folder))).await;
    if has_journal {
        let config = journal::config(&file_stores, 1);
        world.metadata.start_journal(config).await.unwrap();
    }
    let bucket = world.bucket("b").await;
    world.put("b", "before", 10, "e").await;
    for round in 0..2 {
        disk.fill();
        let (key, error) = write_until_refused(&world).await;
        match &error {
            MetadataError::NoSpace(reason) => {
                assert!(names(reason, disk.folder.path()), "{reason}")
            }
            // The write is in the journal, and will reach the database when space is free.
            MetadataError::OutcomeUnknown(_) if has_journal => {}
            other => panic!("round {round}: {other}"),
        }
        for _ in 0..5 {
            assert_eq!(world.current(&bucket, "before").await.unwrap().size, 10);
            let refused = world.metadata.put_object(world.put_of("b", "no", 1, "e"));
            let refused = refused.await.unwrap_err();
            assert!(
                matches!(&refused, MetadataError::NoSpace(reason)
                if names(reason, disk.folder.path())),
                "{refused}"
            );
        }
        assert_eq!(world.metadata.healthy(), Ok(()), "it can be read");
        let reason = world.metadata.writable().unwrap_err().to_string();
        assert!(names(&reason, disk.folder.path()), "{reason}");
        disk.make_room();
        // The store recovers without a write to trigger it.
        wait_for_writes(&world).await;
        let happened = match error {
            MetadataError::OutcomeUnknown(Some(op)) => {
                assert_eq!(
                    world.metadata.resolve(op).await.unwrap(),
                    Resolved::Committed
                );
                true
            }
            _ => false,
        };
        assert_eq!(world.current(&bucket, &key).await.is_ok(), happened);
        assert!(world.current(&bucket, "no").await.is_err());
        world.put("b", &format!("after {round}"), 5, "e").await;
        invariants::check(&world).await;
    }
    world.metadata.clone().close().await;
    if has_journal {
        journal::check_restorable(disk.folder.path(), &file_stores).await;
    }
}

/// The replacement holder must get the waiting group too.
#[test]
fn a_holder_that_fails_while_a_group_waits_for_room_is_replaced_by_a_whole_one() {
    let Some(disk) = SmallDisk::mount() else {
        return;
    };
    journal::runtime().block_on(async {
        let drives = tempfile::tempdir().unwrap();
        let file_stores = journal::file_stores(drives.path(), 4);
        let world = World::new(DatabaseLocation::Sqlite(Arc::clone(&disk.folder))).await;
        let config = journal::config(&file_stores, 1);
        world.metadata.start_journal(config).await.unwrap();
        world.bucket("b").await;
        disk.fill();
        let (_, error) = write_until_refused(&world).await;
        assert!(matches!(error, MetadataError::OutcomeUnknown(_)), "{error}");
        let status = || world.metadata.journal_status().unwrap();
        let holders = status().holders;
        let is_holder = |shelf: &&Arc<journal::FolderStore>| {
            holders.contains(&journal::Handle(Arc::clone(shelf)).drive())
        };
        let holders: Vec<_> = file_stores.iter().filter(is_holder).collect();
        assert_eq!(holders.len(), 2);
        holders[0].broken.store(true, Ordering::SeqCst);
        // Journal maintenance runs every second.
        tokio::time::sleep(Duration::from_secs(3)).await;
        disk.make_room();
        wait_for_writes(&world).await;
        for number in 0..5 {
            world.put("b", &format!("after {number}"), 5, "e").await;
        }
        let limit = tokio::time::Instant::now() + Duration::from_secs(60);
        while status().state != JournalState::Whole {
            assert!(tokio::time::Instant::now() < limit, "{:?}", status());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let content = journal::content(&world.metadata).await;
        world.metadata.clone().close().await;
        // Lose the database and the remaining original holder.
        holders[1].away.store(true, Ordering::SeqCst);
        let anew = drives.path().join("anew.db");
        let restored = journal::restore(&anew, &file_stores, Permission::LosslessOnly).await;
        restored.unwrap();
        let metadata = journal::open(&anew).await;
        assert_eq!(journal::content(&metadata).await, content);
    });
}

#[test]
fn a_start_on_a_full_disk_says_so_and_calls_nothing_damaged() {
    let Some(disk) = SmallDisk::mount() else {
        return;
    };
    journal::runtime().block_on(async {
        let drives = tempfile::tempdir().unwrap();
        let file_stores = journal::file_stores(drives.path(), 3);
        let elsewhere = Arc::new(tempfile::tempdir().unwrap());
        let mut world = World::new(DatabaseLocation::Sqlite(Arc::clone(&elsewhere))).await;
        let config = journal::config(&file_stores, 1);
        world.metadata.start_journal(config).await.unwrap();
        let bucket = world.bucket("b").await;
        world.put("b", "k", 10, "e").await;
        world.metadata.clone().close().await;
        // Use a copy. It has no shared memory file, which would let it start without free space,
        // and no open files that would free space later.
        let database = journal::database(disk.folder.path());
        let original = journal::database(elsewhere.path());
        let connection = rusqlite::Connection::open(&original).unwrap();
        let is_busy = connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0));
        assert_eq!(is_busy.ok(), Some(false));
        fs::copy(original, &database).unwrap();
        world.place = DatabaseLocation::Sqlite(Arc::clone(&disk.folder));
        disk.fill();
        let recovered = journal::restore(&database, &file_stores, Permission::LosslessOnly).await;
        let error = recovered.unwrap_err().to_string();
        assert!(names(&error, disk.folder.path()), "{error}");
        assert!(!error.contains("restore"), "{error}");
        let config = world.place.config("opener");
        let opened = Metadata::open(&config, region(), world.clock.clone()).await;
        let error = opened.unwrap_err();
        assert!(
            matches!(&error, OpenError::NoSpace(reason)
            if names(reason, disk.folder.path())),
            "{error}"
        );
        disk.make_room();
        journal::restore(&database, &file_stores, Permission::LosslessOnly)
            .await
            .unwrap();
        let again = Metadata::open(&config, region(), world.clock.clone()).await;
        let selector = holdfast_metadata::model::VersionSelector::Current;
        let found = again.unwrap().version(bucket.id, b"k", &selector).await;
        assert_eq!(found.unwrap().size, 10);
    });
}

#[test]
fn deletes_go_on_for_as_long_as_there_is_a_reserve() {
    for has_journal in [false, true] {
        let Some(disk) = SmallDisk::mount() else {
            return;
        };
        journal::runtime().block_on(emptied_while_full(disk, has_journal));
    }
}

async fn emptied_while_full(disk: SmallDisk, has_journal: bool) {
    let drives = tempfile::tempdir().unwrap();
    let file_stores = journal::file_stores(drives.path(), 3);
    let place = DatabaseLocation::Sqlite(Arc::clone(&disk.folder));
    let mut config = place.config("reserve");
    // Less than the 4 MB of log at which SQLite checkpoints by itself.
    config.reserve_bytes = 3 << 20;
    let clock = Arc::new(ManualClock::new(START_MS));
    let open = async || {
        let metadata = Metadata::open(&config, region(), clock.clone()).await;
        let metadata = metadata.unwrap();
        metadata.put_policy(policy("standard")).await.unwrap();
        if has_journal {
            let config = journal::config(&file_stores, 1);
            metadata.start_journal(config).await.unwrap();
        }
        World::around(metadata).await
    };
    let again = async |world: World| {
        world.metadata.clone().close().await;
        if has_journal {
            let database = journal::database(disk.folder.path());
            let recovered =
                journal::restore(&database, &file_stores, Permission::LosslessOnly).await;
            recovered.unwrap();
        }
        open().await
    };
    let refuses = async |world: &World| {
        let refused = world.metadata.put_object(world.put_of("b", "no", 1, "e"));
        let refused = refused.await.unwrap_err();
        let is_named = |reason: &String| names(reason, disk.folder.path());
        assert!(
            matches!(&refused, MetadataError::NoSpace(reason) if is_named(reason)),
            "{refused}"
        );
        assert!(is_named(
            &world.metadata.writable().unwrap_err().to_string()
        ));
    };
    let mut world = open().await;
    let bucket = world.bucket("b").await;
    for number in 0..200 {
        world.put("b", &format!("old {number}"), 10, "e").await;
    }
    // Restart with an empty log, because checkpointing a long log would free space for writes.
    world = again(world).await;
    wait_for_reserve(&disk).await;
    disk.fill();
    write_until_refused(&world).await;
    for number in 0..200 {
        if number == 100 {
            refuses(&world).await;
            // After a restart, writes are still refused and deletes still work.
            world = again(world).await;
        }
        let key = format!("old {number}");
        let delete = delete_of("b", &key, None);
        world.metadata.delete_object(delete).await.unwrap();
        assert!(world.current(&bucket, &key).await.is_err());
    }
    refuses(&world).await;
    disk.make_room();
    wait_for_writes(&world).await;
    world.put("b", "after", 5, "e").await;
    wait_for_reserve(&disk).await;
    world.metadata.clone().close().await;
    if has_journal {
        journal::check_restorable(disk.folder.path(), &file_stores).await;
    }
}

async fn wait_for_reserve(disk: &SmallDisk) {
    let file = disk.folder.path().join("metadata.db.reserve");
    let limit = tokio::time::Instant::now() + Duration::from_secs(60);
    while fs::metadata(&file).map_or(0, |found| found.len()) == 0 {
        assert!(tokio::time::Instant::now() < limit, "it is not made");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
