//! Moves the metadata between SQLite and PostgreSQL. All rows, counters and change log cursors are
//! preserved.
//!
//! A copy has no effect by itself. The store's data folder records which database is in use, and
//! the caller changes that record atomically once the copy is durable. Until then, a copy in
//! PostgreSQL is marked as unused ([`CopyMarker`]) and may be replaced by a newer copy.
//!
//! Each move raises the *epoch*, a number that the drives record too. The old database, and its
//! journal on the drives, therefore can't be mistaken for the new one.

mod change_log;
mod chunks;
mod commands;
mod methods;
mod queries;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use holdfast_types::ClusterId;
use sqlx::{AssertSqlSafe, Connection as _, PgConnection};
use uuid::Uuid;

use self::chunks::ImageProducer;
use crate::engine::postgres::Hosts;
use crate::engine::sole_server::refuse_users;
use crate::error::{MetadataError, OpenError};
use crate::handle::Metadata;
use crate::recovery::image::{ImageError, ImageReader, Target, load_counting, schema_of_postgres};
use crate::recovery::journal::{Position, create_unsynced, put_in_place, remove_database};
use crate::schema;

/// The parameters of a move.
#[derive(Debug, Clone)]
pub struct Transfer {
    /// The cluster that owns the metadata.
    pub cluster: ClusterId,
    /// The newest epoch recorded on the drives.
    pub drives_epoch: u64,
    /// The progress counters.
    pub rows: Rows,
}

/// The number of rows copied so far, and the total.
#[derive(Debug, Clone, Default)]
pub struct Rows(Arc<[AtomicU64; 2]>);

impl Rows {
    /// Returns the number of copied rows and the total. Both are 0 until the rows are counted.
    pub fn read(&self) -> (u64, u64) {
        let [copied, total] = &*self.0;
        (
            copied.load(Ordering::Relaxed),
            total.load(Ordering::Relaxed),
        )
    }
}

/// The result of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Copied {
    /// Number of rows in all tables.
    pub rows: u64,
    /// The new epoch.
    pub epoch: u64,
    /// If a file already existed at the new database's path, the path to which it was moved.
    pub set_aside: Option<PathBuf>,
}

/// The reason why a move failed.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The target database already holds metadata.
    #[error(
        "the target database is not empty and is not left over from an earlier move of this \
         store: use an empty database"
    )]
    NotEmpty,
    /// The other database has a newer state, so this is an old copy of the store.
    #[error(
        "the target database has a newer state of this store (epoch {theirs}) than the source \
         (epoch {ours}): nothing was changed"
    )]
    Newer {
        /// The epoch of the store's database.
        ours: u64,
        /// The epoch of the other database.
        theirs: u64,
    },
    /// The metadata can't be read.
    #[error("the metadata can't be read: {0}")]
    Source(#[from] MetadataError),
    /// The metadata can't be written to the new database.
    #[error("can't copy the metadata: {0}")]
    Image(#[from] ImageError),
    /// The database can't be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The database returned an error.
    #[error("the database failed: {0}")]
    Database(#[from] sqlx::Error),
    /// A file can't be written.
    #[error("can't write the metadata: {0}")]
    Io(#[from] io::Error),
}

/// A row in `meta` that marks a copy which its store does not use yet. It identifies the store and
/// the copied state as `CLUSTER EPOCH GROUP`, where `GROUP` is the number of the source's last
/// group commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CopyMarker {
    cluster: ClusterId,
    epoch: u64,
    group: u64,
}

/// The name of the marker's row in `meta`.
pub(crate) const COPY: &str = "unserved_copy";

impl CopyMarker {
    fn text(self) -> String {
        format!("{} {} {}", self.cluster, self.epoch, self.group)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(' ');
        Some(Self {
            cluster: fields.next()?.parse().ok()?,
            epoch: fields.next()?.parse().ok()?,
            group: fields.next()?.parse().ok()?,
        })
    }

    /// Whether this unused copy may be replaced by a copy of `newer`: it is of the same store, and
    /// has nothing that `newer` lacks.
    fn may_be_replaced_by(self, newer: Self) -> bool {
        self.cluster == newer.cluster && (self.epoch, self.group) <= (newer.epoch, newer.group)
    }
}

/// Copies the metadata of `from` into the PostgreSQL database at `url`. That database must be empty
/// or hold a copy from an earlier attempt. The copy is atomic. No other process may use either
/// database meanwhile.
///
/// # Errors
/// See [`TransferError`].
pub fn into_postgres<'a>(
    from: &'a Metadata,
    url: &'a str,
    transfer: &'a Transfer,
) -> BoxFuture<'a, Result<Copied, TransferError>> {
    Box::pin(async move {
        let mut connection = Hosts::parse(url)?.connect().await?;
        schema::migrate_postgres(&mut connection).await?;
        let (image, chunks) = read(from, transfer).await?;
        let header = image.header();
        let marker = CopyMarker {
            cluster: transfer.cluster,
            epoch: header.epoch,
            group: header.group,
        };
        let epoch = transfer.drives_epoch.max(header.epoch) + 1;
        let mut transaction = connection
            .begin_with("BEGIN ISOLATION LEVEL READ COMMITTED")
            .await?;
        clear_older_copy(&mut transaction, marker).await?;
        let target = Target::Postgres(&mut transaction);
        let info = match load_counting(image, target, transfer.copied()).await {
            Ok(info) => info,
            Err(error) => return Err(chunks.reason(error).await.into()),
        };
        for (name, value) in [("cluster_epoch", epoch.to_string()), (COPY, marker.text())] {
            sqlx::query(UPSERT_META)
                .bind(name)
                .bind(value)
                .execute(&mut *transaction)
                .await?;
        }
        sqlx::raw_sql(RELEASE_LEASES)
            .execute(&mut *transaction)
            .await?;
        transaction.commit().await?;
        connection.close().await?;
        let rows = info.tables.iter().map(|table| table.1).sum();
        Ok(Copied {
            rows,
            epoch,
            set_aside: None,
        })
    })
}

/// Copies the metadata of `from` into a new embedded database at the path `database`. An existing
/// file there is set aside. No other process may use either database meanwhile.
///
/// # Errors
/// See [`TransferError`].
pub fn into_sqlite<'a>(
    from: &'a Metadata,
    database: &'a Path,
    transfer: &'a Transfer,
) -> BoxFuture<'a, Result<Copied, TransferError>> {
    Box::pin(async move {
        let new_database = database.with_added_extension("moving");
        remove_database(&new_database)?;
        let mut connection = create_unsynced(&new_database).await?;
        schema::migrate_sqlite(&mut connection).await?;
        let (image, chunks) = read(from, transfer).await?;
        let position = Position {
            epoch: transfer.drives_epoch.max(image.header().epoch) + 1,
            group: image.header().group + 1,
            mark: Uuid::now_v7(),
        };
        let mut transaction = connection.begin().await?;
        let target = Target::Sqlite(&mut transaction);
        let info = match load_counting(image, target, transfer.copied()).await {
            Ok(info) => info,
            Err(error) => return Err(chunks.reason(error).await.into()),
        };
        change_log::renumber(&mut transaction).await?;
        for (name, value) in [
            ("cluster_epoch", position.epoch.to_string()),
            ("last_group", position.text()),
        ] {
            sqlx::query(UPSERT_META)
                .bind(name)
                .bind(value)
                .execute(&mut *transaction)
                .await?;
        }
        sqlx::raw_sql(RELEASE_LEASES)
            .execute(&mut *transaction)
            .await?;
        transaction.commit().await?;
        connection.close().await?;
        let database = database.to_owned();
        let set_aside = tokio::task::spawn_blocking(move || put_in_place(&new_database, &database))
            .await
            .map_err(io::Error::other)??;
        let rows = info.tables.iter().map(|table| table.1).sum();
        Ok(Copied {
            rows,
            epoch: position.epoch,
            set_aside,
        })
    })
}

pub(super) const UPSERT_META: &str = "INSERT INTO meta (name, value) VALUES ($1, $2) \
                   ON CONFLICT (name) DO UPDATE SET value = excluded.value";

/// Expires all leases and unregisters all processes, which have stopped. Lease generations are
/// preserved.
const RELEASE_LEASES: &str = "UPDATE worker_leases SET until_ms = 0; DELETE FROM processes";

impl Transfer {
    fn copied(&self) -> &AtomicU64 {
        &self.rows.0[0]
    }
}

/// Starts reading an image (a complete copy of the metadata) of `from`.
async fn read(
    from: &Metadata,
    transfer: &Transfer,
) -> Result<(ImageReader, ImageProducer), TransferError> {
    let [copied, total] = &*transfer.rows.0;
    copied.store(0, Ordering::Relaxed);
    total.store(from.count_rows().await?, Ordering::Relaxed);
    let (chunks, bytes) = ImageProducer::of(from.image(Some(transfer.cluster), None).await?);
    let image = tokio::task::spawn_blocking(move || ImageReader::new(Box::new(bytes)));
    match image.await.map_err(io::Error::other)? {
        Ok(image) => Ok((image, chunks)),
        Err(error) => Err(chunks.reason(error).await.into()),
    }
}

/// Whether a database contains any data of a store.
pub(crate) const IS_USED: &str = "SELECT EXISTS (SELECT 1 FROM settings) OR EXISTS (SELECT 1 FROM buckets) \
                       OR EXISTS (SELECT 1 FROM blobs) OR EXISTS (SELECT 1 FROM drives)";

/// Empties a database that has an older copy of this store. Rejects a database with any other
/// content.
async fn clear_older_copy(
    connection: &mut PgConnection,
    new_marker: CopyMarker,
) -> Result<(), TransferError> {
    let is_used: bool = sqlx::query_scalar(IS_USED)
        .fetch_one(&mut *connection)
        .await?;
    if !is_used {
        return Ok(());
    }
    let copy: Option<String> = sqlx::query_scalar("SELECT value FROM meta WHERE name = $1")
        .bind(COPY)
        .fetch_optional(&mut *connection)
        .await?;
    let copy = copy.and_then(|text| CopyMarker::parse(&text));
    if !copy.is_some_and(|copy| copy.may_be_replaced_by(new_marker)) {
        return Err(TransferError::NotEmpty);
    }
    let tables = schema_of_postgres(connection).await?.tables.into_iter();
    // `meta` holds the schema's version.
    let tables = tables.filter(|table| table.name != "meta");
    let names: Vec<String> = tables.map(|table| format!("\"{}\"", table.name)).collect();
    let sql = format!("TRUNCATE {} RESTART IDENTITY", names.join(", "));
    sqlx::raw_sql(AssertSqlSafe(sql))
        .execute(connection)
        .await?;
    Ok(())
}

/// Identifies the metadata that a store left behind in a PostgreSQL database when it moved.
#[derive(Debug, Clone)]
pub struct Left<'a> {
    /// The name and value of a setting that identifies the store.
    pub setting: (&'a str, &'a str),
    /// The epoch of the store's current metadata.
    pub epoch: u64,
}

/// Moves the tables that a store has left in the database at `url` to a separate schema. This keeps
/// them from being served by mistake, and frees the database for another move. Returns the schema's
/// name, or `None` if there are no such tables.
///
/// # Errors
/// `Newer` if the database is not older than the store. See [`TransferError`].
pub fn set_aside<'a>(
    url: &'a str,
    left: Left<'a>,
) -> BoxFuture<'a, Result<Option<String>, TransferError>> {
    Box::pin(async move {
        let mut connection = Hosts::parse(url)?.connect().await?;
        let mut transaction = connection
            .begin_with("BEGIN ISOLATION LEVEL READ COMMITTED")
            .await?;
        refuse_users(&mut transaction).await?;
        if !belongs_to_store(&mut transaction, left.setting).await? {
            return Ok(None);
        }
        let theirs = Position::of_postgres(&mut transaction).await?.epoch;
        if theirs >= left.epoch {
            let ours = left.epoch;
            return Err(TransferError::Newer { ours, theirs });
        }
        // Another store may have left the same database at the same epoch.
        let schema_names: Vec<String> =
            sqlx::query_scalar("SELECT nspname::text FROM pg_namespace")
                .fetch_all(&mut *transaction)
                .await?;
        let (mut name, mut number) = (format!("holdfast_left_{theirs}"), 1);
        while schema_names.contains(&name) {
            number += 1;
            name = format!("holdfast_left_{theirs}_{number}");
        }
        let create_schema = AssertSqlSafe(format!("CREATE SCHEMA {name}"));
        sqlx::raw_sql(create_schema)
            .execute(&mut *transaction)
            .await?;
        // Otherwise a change of these tables would enter the journal of the next store in this
        // database.
        let drop_triggers = "DROP FUNCTION IF EXISTS holdfast_journal_row CASCADE";
        sqlx::raw_sql(drop_triggers)
            .execute(&mut *transaction)
            .await?;
        let schema = schema_of_postgres(&mut transaction).await?;
        for table in schema.with_derived() {
            let sql = format!("ALTER TABLE \"{table}\" SET SCHEMA {name}");
            sqlx::raw_sql(AssertSqlSafe(sql))
                .execute(&mut *transaction)
                .await?;
        }
        transaction.commit().await?;
        connection.close().await?;
        Ok(Some(name))
    })
}

/// Whether a database has the metadata of the store with this setting.
async fn belongs_to_store(
    connection: &mut PgConnection,
    setting: (&str, &str),
) -> Result<bool, sqlx::Error> {
    let has_settings: bool = sqlx::query_scalar(
        "SELECT EXISTS (SELECT 1 FROM information_schema.tables \
         WHERE table_schema = current_schema() AND table_name = 'settings')",
    )
    .fetch_one(&mut *connection)
    .await?;
    if !has_settings {
        return Ok(false);
    }
    let value: Option<String> = sqlx::query_scalar("SELECT value FROM settings WHERE name = $1")
        .bind(setting.0)
        .fetch_optional(connection)
        .await?;
    Ok(value.as_deref() == Some(setting.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_older_copy_of_the_same_store_is_replaced() {
        let copy = CopyMarker {
            cluster: ClusterId::from_bytes([7; 16]),
            epoch: 2,
            group: 9,
        };
        assert_eq!(CopyMarker::parse(&copy.text()), Some(copy));
        assert_eq!(CopyMarker::parse("7 2"), None);
        assert!(copy.may_be_replaced_by(copy));
        assert!(copy.may_be_replaced_by(CopyMarker { group: 10, ..copy }));
        assert!(!copy.may_be_replaced_by(CopyMarker { group: 8, ..copy }));
        let cluster = ClusterId::from_bytes([8; 16]);
        assert!(!copy.may_be_replaced_by(CopyMarker { cluster, ..copy }));
    }
}
