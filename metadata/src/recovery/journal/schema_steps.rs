//! Tests of backups and journals that are older than the schema. Later migrations must also apply
//! to their rows.
//!
//! The test build of this library has more migrations than a release. They add the column
//! `settings.stepped` and the table `added`.

use std::assert_matches;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use holdfast_types::{ClusterId, DriveId};
use sqlx::sqlite::{SqliteConnectOptions, SqlitePoolOptions};
use sqlx::{Connection as _, PgConnection, SqliteConnection};

use super::base::{self, ImageSpeed};
use super::names::Name;
use super::notice::Notice;
use super::record::Record;
use super::segment::{SegmentHeader, SegmentWriter};
use super::{
    Capture, FileReader, FileStore, FileWriter, Permission, Position, Recovered, Recovery, recover,
};
use crate::engine::Snapshot;
use crate::recovery::backup::{Restore, RestoreTarget, Revocations, restore};
use crate::recovery::image;
use crate::schema;
use crate::sql::embedded::{self, Embedded, RunOn};

use holdfast_test_support::postgres_server;

const CLUSTER: ClusterId = ClusterId::from_bytes([0xC1; 16]);
const DRIVE: DriveId = DriveId::from_bytes([1; 16]);
const TERM: u64 = 1;

type File = Arc<Mutex<Vec<u8>>>;

/// A drive in memory.
#[derive(Default)]
struct Drive(Arc<Mutex<BTreeMap<String, File>>>);

struct OpenFile {
    drive: Arc<Mutex<BTreeMap<String, File>>>,
    file: File,
}

impl FileStore for Drive {
    fn drive(&self) -> DriveId {
        DRIVE
    }

    fn is_writable(&self) -> bool {
        true
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().unwrap().keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn FileReader>> {
        let file = self.0.lock().unwrap().get(name).cloned();
        let file = file.ok_or(io::ErrorKind::NotFound)?;
        let drive = Arc::clone(&self.0);
        Ok(Box::new(OpenFile { drive, file }))
    }

    fn create(&self) -> io::Result<Box<dyn FileWriter>> {
        let drive = Arc::clone(&self.0);
        let file = File::default();
        Ok(Box::new(OpenFile { drive, file }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.lock().unwrap().remove(name);
        Ok(())
    }
}

impl FileReader for OpenFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let file = self.file.lock().unwrap();
        let rest = file.get(offset as usize..).unwrap_or_default();
        let len = rest.len().min(buffer.len());
        buffer[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.file.lock().unwrap().len() as u64)
    }
}

impl FileWriter for OpenFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.lock().unwrap().extend_from_slice(bytes);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn publish(&mut self, name: &str) -> io::Result<()> {
        let (name, file) = (name.to_owned(), Arc::clone(&self.file));
        self.drive.lock().unwrap().insert(name, file);
        Ok(())
    }
}

async fn connect(database: &Path) -> SqliteConnection {
    let options = SqliteConnectOptions::new()
        .filename(database)
        .create_if_missing(true);
    SqliteConnection::connect_with(&options).await.unwrap()
}

/// Writes an image of the database to the drive, and returns its name.
async fn put_image(database: &Path, drive: &Arc<Drive>) -> String {
    let options = SqliteConnectOptions::new().filename(database);
    let pool = SqlitePoolOptions::new().connect_lazy_with(options);
    let info = image::HeaderInfo {
        cluster: Some(CLUSTER),
        backup: None,
        taken_ms: 0,
        term: TERM,
    };
    let snapshots = Arc::new(move || {
        let pool = pool.clone();
        let snapshot = async move { Ok(Snapshot::Sqlite(pool.begin().await?)) };
        Box::pin(snapshot) as futures::future::BoxFuture<'static, _>
    });
    let file_stores = vec![Arc::clone(drive) as Arc<dyn FileStore>];
    let done = base::write(snapshots, info, file_stores, ImageSpeed::Full).await;
    done.map(|done| done.name).unwrap()
}

/// Runs `sql` as one commit, and writes its journal record as a newly started server would.
async fn commit_with_journal(database: &Path, drive: &Drive, sql: &'static str) {
    let mut connection = connect(database).await;
    let writer = Embedded::new(embedded::open(database, "").unwrap(), RunOn::Caller);
    let tables = image::schema_of_sqlite(&mut connection).await.unwrap();
    let capture = Capture::install(&writer, tables).unwrap();
    let before = Position::of_sqlite(&mut connection).await.unwrap();
    let position = Position {
        group: before.group + 1,
        mark: uuid::Uuid::now_v7(),
        ..before
    };
    let batch = format!(
        "{sql}; INSERT OR REPLACE INTO meta (name, value) VALUES ('last_group', '{}')",
        position.text()
    );
    writer.with(|it| it.execute_batch(&batch)).unwrap();
    drop(writer);
    let captured = capture.take().unwrap();
    let record = Record {
        position,
        term: TERM,
        before: before.mark,
        count: captured.count,
        changes: captured.changes,
    };
    let info = SegmentHeader {
        cluster: CLUSTER,
        drive: DRIVE,
        epoch: before.epoch,
        term: TERM,
        schema: capture.schema().clone(),
    };
    let name = Name::segment(TERM, &before).to_string();
    let mut segment = SegmentWriter::create(drive.create().unwrap(), &name, &info).unwrap();
    segment.append(&record).unwrap();
}

/// A setting's name, its value, and the column that the extra migration derives from it.
type Setting = (String, String, Option<String>);

const SETTINGS: &str = "SELECT name, value, stepped FROM settings ORDER BY name";

async fn settings(database: &Path) -> Vec<Setting> {
    let mut connection = connect(database).await;
    schema::migrate_sqlite(&mut connection).await.unwrap();
    let found = sqlx::query_as(SETTINGS).fetch_all(&mut connection).await;
    found.unwrap()
}

/// Creates a database with the schema's first version and one setting.
async fn old_database(database: &Path) {
    let mut connection = connect(database).await;
    schema::migrate_sqlite_to(&mut connection, 1).await.unwrap();
    sqlx::raw_sql("INSERT INTO settings (name, value) VALUES ('first', '1')")
        .execute(&mut connection)
        .await
        .unwrap();
    connection.close().await.unwrap();
}

#[tokio::test]
async fn a_journal_is_replayed_across_schema_migrations() {
    let folder = tempfile::tempdir().unwrap();
    let database = folder.path().join("metadata.db");
    let drive = Arc::new(Drive::default());
    old_database(&database).await;
    put_image(&database, &drive).await;
    let notice = Notice {
        cluster: CLUSTER,
        epoch: Position::of_empty_database().epoch,
        term: TERM,
        may_lose: 0,
        needed: 1,
        drives: vec![DRIVE],
        holders: vec![DRIVE],
    };
    let mut file = drive.create().unwrap();
    file.append(notice.encode().as_bytes()).unwrap();
    let name = Name::Notice {
        epoch: notice.epoch,
        term: TERM,
    };
    file.publish(&name.to_string()).unwrap();

    let insert = "INSERT INTO settings (name, value) VALUES ('second', '2')";
    commit_with_journal(&database, &drive, insert).await;
    let mut connection = connect(&database).await;
    schema::migrate_sqlite(&mut connection).await.unwrap();
    connection.close().await.unwrap();
    let change = "UPDATE settings SET value = '3' WHERE name = 'first'; \
                  INSERT INTO settings (name, value) VALUES ('third', '4')";
    commit_with_journal(&database, &drive, change).await;

    let expected = settings(&database).await;
    assert_eq!(expected.len(), 3);
    assert_eq!(expected[1].2.as_deref(), Some("second"), "it was stepped");
    let recovery = Recovery {
        database: folder.path().join("anew.db"),
        file_stores: vec![drive],
        permission: Permission::LosslessOnly,
    };
    let recovered = recover(recovery).await.unwrap();
    assert_matches!(recovered, Recovered::Restored { groups: 2, .. });
    assert_eq!(settings(&folder.path().join("anew.db")).await, expected);
}

/// A backup of the schema's first version.
async fn old_backup(folder: &Path) -> PathBuf {
    let drive = Arc::new(Drive::default());
    let database = folder.join("old.db");
    old_database(&database).await;
    let name = put_image(&database, &drive).await;
    let image = drive.0.lock().unwrap()[&name].lock().unwrap().clone();
    let backup = folder.join("backup");
    std::fs::write(&backup, image).unwrap();
    backup
}

fn restore_of(file: PathBuf, into: RestoreTarget) -> Restore {
    Restore {
        revocations: Revocations::default(),
        content: std::fs::File::open(&file).unwrap(),
        file,
        into,
        file_stores: Vec::new(),
        cluster: None,
        now_ms: 1,
    }
}

fn migrated_settings() -> Vec<Setting> {
    vec![("first".into(), "1".into(), Some("first".into()))]
}

#[tokio::test]
async fn an_old_backup_is_migrated_on_restore() {
    let folder = tempfile::tempdir().unwrap();
    let backup = old_backup(folder.path()).await;
    let database = folder.path().join("metadata.db");
    let into = RestoreTarget::Sqlite(database.clone());
    restore(restore_of(backup, into)).await.unwrap();
    assert_eq!(settings(&database).await, migrated_settings());
}

#[test]
fn an_old_backup_is_migrated_on_restore_to_postgres() {
    let Some(server) = postgres_server::server() else {
        return;
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let backup = old_backup(folder.path()).await;
        let url = server.url(&server.database().await, "restore");
        let into = RestoreTarget::Postgres(url.clone());
        restore(restore_of(backup, into)).await.unwrap();
        let mut connection = PgConnection::connect(&url).await.unwrap();
        let found: Vec<Setting> = sqlx::query_as(SETTINGS)
            .fetch_all(&mut connection)
            .await
            .unwrap();
        assert_eq!(found, migrated_settings());
    });
}

/// Undoes the last migration.
const UNDO_LAST_MIGRATION: &str = "DROP TABLE added; UPDATE meta SET value = CAST(value AS BIGINT) - 1 WHERE name = 'schema_version'";

#[tokio::test]
async fn an_additive_migration_runs_while_other_processes_are_connected() {
    let Some(server) = postgres_server::server() else {
        return;
    };
    let url = server.url(&server.database().await, "schema steps");
    let mut running = PgConnection::connect(&url).await.unwrap();
    let mut newer = PgConnection::connect(&url).await.unwrap();
    schema::migrate_postgres(&mut newer).await.unwrap();
    // The lock that each process of a cluster holds.
    let take_cluster_lock = "SELECT pg_advisory_lock_shared(7525352680829580148)";
    let register_process = r#"INSERT INTO processes (id, detail, seen_ms)
        VALUES ('', '{"version":"99.0.0"}', date_part('epoch', now()) * 1000)"#;
    for statement in [take_cluster_lock, register_process, UNDO_LAST_MIGRATION] {
        let done = sqlx::raw_sql(statement).execute(&mut running).await;
        done.unwrap();
    }
    schema::migrate_postgres(&mut newer).await.unwrap();
    let select_added = sqlx::raw_sql("SELECT name FROM added").execute(&mut running);
    select_added.await.unwrap();
}
