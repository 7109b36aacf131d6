//! Tests that restoring the image of a large database needs little memory. The restore runs in a
//! child process, which reports its peak memory use.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use holdfast_metadata::recovery::journal::{
    FileStore, JournalConfig, JournalSize, Permission, Recovery, recover,
};
use holdfast_storage_node::{
    DriveConfig, FileStoreFolder, LocalStore, ReadOnlyFileStore, StoreConfig, format_drive,
    read_identity,
};
use sqlx::Connection as _;
use sqlx::sqlite::SqliteConnectOptions;

use super::lab::{CLUSTER, id, open, region, runtime};

const CHILD: &str = "HOLDFAST_RESTORE_CHILD";
const ROWS: i64 = 100_000;
/// Memory limit for the restore, far below the total size of the rows.
const MEMORY_KIB: u64 = 40 << 10;
const DRIVES: usize = 2;

/// Inserts filler rows, as many as a store with many objects has.
const FILL: &str = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < $1) \
    INSERT INTO meta (name, value) SELECT 'row ' || i, hex(randomblob(400)) FROM n";

/// Returns the number of filler rows and their total size in bytes.
async fn rows(database: &Path) -> (i64, i64) {
    let mut connection = connect(database).await;
    let sql = "SELECT COUNT(*), SUM(LENGTH(value)) FROM meta WHERE name LIKE 'row %'";
    let found = sqlx::query_as(sql).fetch_one(&mut connection).await;
    connection.close().await.unwrap();
    found.unwrap()
}

async fn connect(database: &Path) -> sqlx::SqliteConnection {
    let options = SqliteConnectOptions::new().filename(database);
    sqlx::SqliteConnection::connect_with(&options)
        .await
        .unwrap()
}

/// Fills a database and journals it on drives below `folder`.
async fn fill(folder: &Path) {
    let database = folder.join("metadata.db");
    open(&database).await.close().await;
    let mut connection = connect(&database).await;
    let filled = sqlx::query(FILL).bind(ROWS).execute(&mut connection).await;
    filled.unwrap();
    connection.close().await.unwrap();

    let drives = (0..DRIVES).map(|number| {
        let path = folder.join(number.to_string());
        std::fs::create_dir(&path).unwrap();
        format_drive(&path, CLUSTER, id(number)).unwrap();
        DriveConfig {
            id: id(number),
            path,
            region: region(),
            zone: "zone".to_owned(),
            node: "node".to_owned(),
        }
    });
    let config = StoreConfig {
        reserve_bytes: 1 << 20,
        ..StoreConfig::default()
    };
    let store = LocalStore::open(CLUSTER, drives.collect(), config).await;
    let store = Arc::new(store.unwrap());
    let metadata = open(&database).await;
    let config = JournalConfig {
        cluster: CLUSTER,
        size: JournalSize::of(format!("copies:{DRIVES}").parse().unwrap()),
        file_stores: Arc::new(move || store.file_stores(FileStoreFolder::Metadata)),
        rebase_bytes: u64::MAX,
        check_every: JournalConfig::CHECK_EVERY,
    };
    metadata.start_journal(config).await.unwrap();
    metadata.close().await;
}

/// Returns the peak resident memory of this process.
fn peak_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let number = line.unwrap().trim().trim_end_matches("kB").trim();
    number.parse().unwrap()
}

/// Not a test by itself: the child process, which restores and prints the growth of its peak
/// memory.
#[test]
fn the_process_that_restores() {
    let Ok(folder) = std::env::var(CHILD) else {
        return;
    };
    runtime().block_on(async {
        let folder = Path::new(&folder);
        let file_stores = (0..DRIVES).map(|number| {
            let path = folder.join(number.to_string());
            assert_eq!(read_identity(&path).unwrap().drive, id(number));
            Arc::new(ReadOnlyFileStore::at(&path, FileStoreFolder::Metadata).unwrap())
                as Arc<dyn FileStore>
        });
        let recovery = Recovery {
            database: folder.join("metadata.db"),
            file_stores: file_stores.collect(),
            permission: Permission::LosslessOnly,
        };
        let before = peak_kib();
        recover(recovery).await.unwrap();
        println!("\nrestored with {}\n", peak_kib() - before);
    });
}

#[test]
fn a_database_of_very_many_rows_is_restored_in_little_memory() {
    let folder = tempfile::tempdir().unwrap();
    let database = folder.path().join("metadata.db");
    runtime().block_on(fill(folder.path()));
    let before = runtime().block_on(rows(&database));
    assert_eq!(before.0, ROWS);
    std::fs::remove_file(&database).unwrap();
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "large::the_process_that_restores", "--nocapture"])
        .env(CHILD, folder.path())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&child.stdout).into_owned();
    let took = said
        .lines()
        .find_map(|line| line.strip_prefix("restored with "))
        .unwrap_or_else(|| panic!("{said}{}", String::from_utf8_lossy(&child.stderr)));
    let took: u64 = took.parse().unwrap();
    assert_eq!(runtime().block_on(rows(&database)), before);
    assert!(
        took < MEMORY_KIB,
        "it took {took} KiB for {} bytes of rows",
        before.1
    );
}
