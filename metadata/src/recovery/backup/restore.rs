//! Restores a backup into a new SQLite file or an empty PostgreSQL database. The store must not be
//! running meanwhile.
//!
//! The backup is an *image*: a copy of all rows in one stream. The restored database begins a new
//! *epoch*, a number that the drives record too, so that they refuse the replaced database.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_types::ClusterId;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions as _, Connection as _, SqliteConnection};
use uuid::Uuid;

use super::Revocations;
use super::access::each_row;
use crate::cluster::marks::{Claim, EPOCH_ROW};
use crate::engine::postgres::Hosts;
use crate::error::OpenError;
use crate::recovery::image::{Cell, ImageError, ImageInfo, ImageReader, Target, load};
use crate::recovery::journal::{
    FileStore, Position, create_unsynced, newest_epoch, put_in_place, remove_database,
};
use crate::recovery::restore_points::rows::{ASYNCHRONOUS_ROW, RESTORED_ROW};
use crate::recovery::transfer::{IS_USED, UPSERT_META};
use crate::schema;

/// What to restore, and where.
pub struct Restore {
    /// The backup's path, which the restored metadata records.
    pub file: PathBuf,
    /// The open backup file. To follow the progress, a caller can duplicate the file handle and
    /// watch its offset.
    pub content: std::fs::File,
    /// The target database.
    pub into: RestoreTarget,
    /// The file stores of the available drives, which also record the epoch and their cluster.
    pub file_stores: Vec<Arc<dyn FileStore>>,
    /// The cluster that the drives belong to, if there are any drives.
    pub cluster: Option<ClusterId>,
    /// The current time.
    pub now_ms: u64,
    /// The later revocations to keep. See [`super::plan_access`].
    pub revocations: Revocations,
}

/// The target database of a restore.
pub enum RestoreTarget {
    /// An SQLite file. An existing database at that path is renamed.
    Sqlite(PathBuf),
    /// A `postgres://...` URL of a database that contains no metadata.
    Postgres(String),
}

/// The result of a restore.
#[derive(Debug)]
pub struct Restored {
    /// The backup's own description.
    pub info: ImageInfo,
    /// The new epoch.
    pub epoch: u64,
    /// The new path of the former database.
    pub set_aside: Option<PathBuf>,
}

/// Why nothing was restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup can't be used.
    #[error("the backup can't be used: {0}")]
    Image(#[from] ImageError),
    /// The backup belongs to another cluster.
    #[error("the backup belongs to cluster {theirs}, but the drives belong to cluster {ours}")]
    OtherCluster {
        /// The cluster of the drives.
        ours: ClusterId,
        /// The cluster of the backup.
        theirs: ClusterId,
    },
    /// The target database already holds metadata.
    #[error("the database is not empty: restore into a new one")]
    NotEmpty,
    /// The database can't be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The database returned an error.
    #[error("the database failed: {0}")]
    Database(#[from] sqlx::Error),
    /// The temporary file for comparing objects can't be written.
    #[error("can't write a temporary file: {0}. Set TMPDIR to a folder with free space")]
    Spool(#[from] rusqlite::Error),
    /// A file can't be read or written.
    #[error("can't restore: {0}")]
    Io(#[from] io::Error),
}

/// Restores a backup. Nothing is changed unless the whole restore succeeds.
///
/// # Errors
/// See [`RestoreError`].
pub fn restore(request: Restore) -> BoxFuture<'static, Result<Restored, RestoreError>> {
    Box::pin(restore_unboxed(request))
}

async fn restore_unboxed(request: Restore) -> Result<Restored, RestoreError> {
    let file = std::path::absolute(&request.file)?;
    let backup_path = file.display().to_string();
    let image = tokio::task::spawn_blocking(move || {
        ImageReader::new(Box::new(io::BufReader::with_capacity(
            1 << 20,
            request.content,
        )))
    })
    .await
    .map_err(io::Error::other)??;
    if let (Some(ours), Some(theirs)) = (request.cluster, image.header().cluster)
        && ours != theirs
    {
        return Err(RestoreError::OtherCluster { ours, theirs });
    }
    let file_stores = request.file_stores.clone();
    let newest_drive_epoch = tokio::task::spawn_blocking(move || newest_epoch(&file_stores))
        .await
        .map_err(io::Error::other)?;
    let drives_epoch = newest_drive_epoch.max(image.header().epoch);
    let (now_ms, revocations) = (request.now_ms, &request.revocations);
    match &request.into {
        RestoreTarget::Sqlite(database) => {
            into_sqlite(
                image,
                database.clone(),
                &backup_path,
                drives_epoch,
                now_ms,
                revocations,
            )
            .await
        }
        RestoreTarget::Postgres(url) => {
            into_postgres(image, url, &backup_path, drives_epoch, now_ms, revocations).await
        }
    }
}

/// Returns the epoch of the restored metadata.
fn new_epoch(info: &ImageInfo, drives_epoch: u64) -> u64 {
    drives_epoch.max(info.epoch) + 1
}

/// Returns the `meta` rows that mark the database as restored, such as its new epoch and the flag
/// that stops deletions. A restore sets them in addition to the backup's rows.
fn marks(
    info: &ImageInfo,
    group: u64,
    drives_epoch: u64,
    now_ms: u64,
) -> [(&'static str, String); 5] {
    let position = Position {
        epoch: new_epoch(info, drives_epoch),
        group: group + 1,
        mark: Uuid::now_v7(),
    };
    [
        ("cluster_epoch", position.epoch.to_string()),
        ("last_group", position.text()),
        (EPOCH_ROW, Claim::Waiting.row(Uuid::new_v4())),
        ("reconcile_pending", now_ms.to_string()),
        (RESTORED_ROW, info.taken_ms.to_string()),
    ]
}

/// Completes the backup's own record. The image was taken before its length was known, and its
/// location is the path that it was just read from.
const COMPLETE_BACKUP_RECORD: &str =
    "UPDATE backups SET bytes = $2, place = $3 WHERE backup_id = $1";

/// Resets the transaction ids in the change log. PostgreSQL's ids are meaningless in another
/// database, which might never reach the old values. Setting them to 0 orders the existing rows
/// before all future ones, and a key's rows stay ordered by their change numbers. Readers restart
/// from the beginning, so they may see a change twice but never miss one.
const RESET_CHANGE_LOG: [&str; 5] = [
    // The cursors of change feeds are no longer valid.
    "DELETE FROM change_consumers WHERE name LIKE 'feed/%'",
    "UPDATE change_consumers SET transaction_id = 0, change_number = 0 WHERE transaction_id <> 0",
    "UPDATE notifications SET until_transaction = 0, \
     until_number = (SELECT COALESCE(MAX(change_number), 0) + 1 FROM changes) \
     WHERE until_transaction <> 0",
    "UPDATE changes SET transaction_id = 0 WHERE transaction_id <> 0",
    "UPDATE heads SET last_transaction = 0 WHERE last_transaction <> 0",
];

/// Expires the leases that were held when the backup was taken. Also moves their generations to a
/// new range, so that a surviving holder from the replaced database never matches one. `$1` is the
/// epoch, which no other database of this cluster has.
const RESET_LEASES: &str = "UPDATE worker_leases SET until_ms = 0, \
                          generation = $1 * 4294967296 + generation % 4294967296";

/// Stores the `meta_rows` of a restored database, and restarts its change log and its leases.
async fn begin_epoch(
    mut database: Target<'_>,
    info: &ImageInfo,
    meta_rows: [(&'static str, String); 5],
    backup_path: &str,
    drives_epoch: u64,
) -> sqlx::Result<()> {
    let text = |text: &str| Cell::Text(text.to_owned());
    let mut statements = Vec::new();
    statements
        .extend(meta_rows.map(|(name, value)| (UPSERT_META, vec![text(name), Cell::Text(value)])));
    if let Some(backup) = info.backup {
        let id = Cell::Bytes(backup.as_bytes().to_vec());
        let bytes = Cell::Integer(i64::try_from(info.bytes).unwrap_or(i64::MAX));
        statements.push((COMPLETE_BACKUP_RECORD, vec![id, bytes, text(backup_path)]));
    }
    statements.extend(RESET_CHANGE_LOG.map(|sql| (sql, Vec::new())));
    let epoch = Cell::Integer(new_epoch(info, drives_epoch).cast_signed());
    statements.push((RESET_LEASES, vec![epoch]));
    for (sql, values) in statements {
        each_row(&mut database, sql.to_owned(), &values, &mut drop).await?;
    }
    Ok(())
}

/// Builds the restored database in a temporary file, and then moves it into place.
async fn into_sqlite(
    image: ImageReader,
    database: PathBuf,
    backup_path: &str,
    drives_epoch: u64,
    now_ms: u64,
    revocations: &Revocations,
) -> Result<Restored, RestoreError> {
    let drives_epoch = drives_epoch.max(epoch_of(&database).await);
    let temporary_path = database.with_added_extension("restoring");
    remove_database(&temporary_path)?;
    let mut connection = create_unsynced(&temporary_path).await?;
    let (group, version) = (image.header().group, image.header().schema.version);
    schema::migrate_sqlite_to(&mut connection, version).await?;
    let mut transaction = connection.begin().await?;
    let info = load(image, Target::Sqlite(&mut transaction)).await?;
    schema::migrate_within_sqlite(&mut transaction, schema::NEWEST).await?;
    revocations.apply(Target::Sqlite(&mut transaction)).await?;
    let marks = marks(&info, group, drives_epoch, now_ms);
    begin_epoch(
        Target::Sqlite(&mut transaction),
        &info,
        marks,
        backup_path,
        drives_epoch,
    )
    .await?;
    transaction.commit().await?;
    let epoch = Position::of_sqlite(&mut connection).await?.epoch;
    connection.close().await?;
    let set_aside = tokio::task::spawn_blocking(move || put_in_place(&temporary_path, &database))
        .await
        .map_err(io::Error::other)??;
    Ok(Restored {
        info,
        epoch,
        set_aside,
    })
}

/// Returns the epoch of the database that is about to be replaced, or 0 if it can't be read.
async fn epoch_of(database: &std::path::Path) -> u64 {
    let read = async {
        let mut connection: SqliteConnection = SqliteConnectOptions::new()
            .filename(database)
            .disable_statement_logging()
            .connect()
            .await?;
        let position = Position::of_sqlite(&mut connection).await;
        connection.close().await?;
        position
    };
    let found: Result<Position, sqlx::Error> = read.await;
    found.map_or(0, |position| position.epoch)
}

/// Loads the backup into an unused PostgreSQL database, in one transaction.
async fn into_postgres(
    image: ImageReader,
    url: &str,
    backup_path: &str,
    drives_epoch: u64,
    now_ms: u64,
    revocations: &Revocations,
) -> Result<Restored, RestoreError> {
    let mut connection = Hosts::parse(url)?.connect().await?;
    schema::migrate_postgres(&mut connection).await?;
    let used: bool = sqlx::query_scalar(IS_USED)
        .fetch_one(&mut connection)
        .await?;
    if used {
        return Err(RestoreError::NotEmpty);
    }
    let (group, version) = (image.header().group, image.header().schema.version);
    let mut transaction = connection
        .begin_with("BEGIN ISOLATION LEVEL READ COMMITTED")
        .await?;
    schema::recreate_postgres(&mut transaction, version).await?;
    let info = load(image, Target::Postgres(&mut transaction)).await?;
    schema::migrate_within_postgres(&mut transaction, schema::NEWEST).await?;
    revocations
        .apply(Target::Postgres(&mut transaction))
        .await?;
    // This row describes the database servers at the time of the backup.
    sqlx::query("DELETE FROM meta WHERE name = $1")
        .bind(ASYNCHRONOUS_ROW)
        .execute(&mut *transaction)
        .await?;
    let marks = marks(&info, group, drives_epoch, now_ms);
    begin_epoch(
        Target::Postgres(&mut transaction),
        &info,
        marks,
        backup_path,
        drives_epoch,
    )
    .await?;
    transaction.commit().await?;
    let epoch = Position::of_postgres(&mut connection).await?.epoch;
    connection.close().await?;
    Ok(Restored {
        info,
        epoch,
        set_aside: None,
    })
}
