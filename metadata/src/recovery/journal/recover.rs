//! Startup recovery: compares the database with the journal on the drives, before either is
//! written.
//!
//! - If there is a journal but no database, the database is rebuilt from the drives.
//! - If the journal is one group ahead of the database, that group is replayed. This is the state
//!   after a crash between writing the record and its COMMIT.
//! - If the database is damaged, further behind (an old copy, or its WAL file is lost) or has a
//!   different history, the operator decides (`--restore-from-drives`).
//!
//! Recovery never creates an empty database in place of a lost one, and never mistakes an older
//! state for the newest. Unless the drives prove that no newer state exists elsewhere, the operator
//! decides.
//!
//! SQLite commits commands in *groups*. Each group has a number, a random id (its *mark*) and one
//! journal record. A rebuild loads an *image* (a complete copy of the database) and replays the
//! *chain* of records after it. The *survey* is the summary of the journal files on all available
//! drives.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_macros::boxed;
use holdfast_runtime::durable;
use holdfast_types::{DriveId, FileStore};
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous};
use sqlx::{ConnectOptions as _, Connection as _, SqliteConnection};
use uuid::Uuid;

use super::Position;
use super::lineage::Lineage;
use super::redo::{RedoError, redo};
use super::survey::{Chain, Survey, Uncertainty, open_image};
use super::terms;
use crate::engine::sqlite::{free_space, reserve};
use crate::error::OpenError;
use crate::recovery::image::{ImageError, Target, load};
use crate::schema;

/// Number of groups that are replayed in one transaction.
const GROUPS_PER_TRANSACTION: usize = 256;

/// The recovery actions that the operator allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// Only actions that are certain to lose nothing.
    LosslessOnly,
    /// Restore the newest state on the available drives, whatever the state of the database. The
    /// existing database is set aside.
    RestoreFromDrives,
}

/// The inputs of a recovery.
pub struct Recovery {
    /// The embedded database's file.
    pub database: PathBuf,
    /// The available drives.
    pub file_stores: Vec<Arc<dyn FileStore>>,
    /// The allowed actions.
    pub permission: Permission,
}

/// The result of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Recovered {
    /// Nothing was done, because there is neither a database nor a journal.
    New,
    /// Nothing was done, because the database is at the journal's position or there is no journal
    /// yet.
    Kept,
    /// The journal's last group was missing from the database, and was replayed.
    RolledForward {
        /// The database's new position.
        to: Position,
    },
    /// The database was rebuilt.
    Restored {
        /// The database's new position.
        to: Position,
        /// Number of rows in the image, over all tables.
        rows: u64,
        /// Number of groups that were replayed after the image.
        groups: usize,
        /// The path to which the previous database was moved, if there was one.
        set_aside: Option<PathBuf>,
    },
}

/// Why startup must not continue.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The database is damaged. The operator must decide.
    #[error(
        "{database} is damaged ({what}). The drives hold a copy: start with \
         --restore-from-drives to rebuild it from them. The damaged file is set aside, not \
         deleted"
    )]
    Damaged {
        /// The database file.
        database: String,
        /// A description of the damage.
        what: String,
    },
    /// The database is damaged, and the available drives may not have the newest state. Other
    /// drives must be brought back first.
    #[error(
        "{database} is damaged ({what}), and the available drives may not hold the newest copy \
         of it. First bring back enough of these drives: {}. Then start with \
         --restore-from-drives to rebuild it from them. The damaged file is set aside, not \
         deleted",
        missing.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    DamagedUnproven {
        /// The database file.
        database: String,
        /// A description of the damage.
        what: String,
        /// Drives that may have a newer state.
        missing: Vec<DriveId>,
    },
    /// The database is behind the journal, or has a different history. The operator must decide.
    #[error(
        "{database} is at commit group {ours}, but the journal on the drives is at commit group \
         {theirs}: the file is an old copy, has lost its log ({database}-wal), or belongs to \
         another store. Put the right file back. Only if that is lost, start with \
         --restore-from-drives: this rebuilds the database from the drives, without any changes \
         that only this file has. The file is set aside, not deleted"
    )]
    OtherHistory {
        /// The database file.
        database: String,
        /// The database's last group.
        ours: u64,
        /// The journal's last group.
        theirs: u64,
    },
    /// The drives show that a server has run on a newer database than this one, and the drives with
    /// its journal are missing. The operator must decide.
    #[error(
        "{database} is an old copy: the drives have been served since. Put the right file back. Only if that is lost, \
         connect and list all drives, and start with --restore-from-drives"
    )]
    OldCopy {
        /// The database file.
        database: String,
    },
    /// The database predates a restore. The operator must decide.
    #[error(
        "{database} is at epoch {ours}, but the drives are at epoch {theirs}: it predates a \
         restore. Put the restored database back. Only if that is lost, connect all drives and \
         start with --restore-from-drives"
    )]
    Superseded {
        /// The database file.
        database: String,
        /// The database's epoch.
        ours: u64,
        /// The epoch on the drives.
        theirs: u64,
    },
    /// The metadata has moved to PostgreSQL, so the configuration must name that database.
    #[error(
        "the metadata of this store has moved to PostgreSQL (epoch {epoch}), and the local copy \
         is outdated: set HOLDFAST_METADATA_URL or [metadata] url to that database. If it is \
         lost, restore a backup of it"
    )]
    Moved {
        /// The epoch in which it moved.
        epoch: u64,
    },
    /// The missing drives may have a newer state. The operator must bring them back or accept the
    /// loss.
    #[error(
        "the metadata database is missing, and the available drives may not hold the newest copy \
         of it, because the store could have continued on the others. Bring back enough of \
         these drives, and list them with --drive: {}. Only if they are lost, \
         start with --restore-from-drives: this uses the available drives, and loses any changes \
         that only the others have",
        missing.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    NotProven {
        /// Drives that are missing, or hold nothing readable.
        missing: Vec<DriveId>,
    },
    /// The newest changes may be in unreadable files. The operator must bring back a drive with
    /// copies, or accept the loss.
    #[error(
        "the metadata database is missing, and its newest changes may be in unreadable files: \
         {}. Bring back one of the drives that hold copies of them: {}. Only if all are lost, \
         start with --restore-from-drives: this uses the readable files and loses any newer \
         changes",
        files.join(", "),
        others.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    UnreadableFiles {
        /// The unreadable files, each with its drive.
        files: Vec<String>,
        /// Drives that had copies of those files.
        others: Vec<DriveId>,
    },
    /// The drives do not have a complete copy of the metadata.
    #[error("the metadata can't be restored from the drives: {0}")]
    Impossible(String),
    /// An image can't be used.
    #[error("can't use the metadata image: {0}")]
    Image(#[from] ImageError),
    /// The database can't be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The database failed.
    #[error("the metadata database failed: {0}")]
    Database(#[from] sqlx::Error),
    /// A file can't be written.
    #[error("can't restore the metadata: {0}")]
    Io(#[from] io::Error),
}

impl From<RedoError> for RecoverError {
    fn from(error: RedoError) -> Self {
        match error {
            RedoError::Database(error) => Self::Database(error),
            other @ RedoError::DoesNotApply { .. } => Self::Impossible(other.to_string()),
        }
    }
}

/// Compares the database with the drives, and rolls it forward or rebuilds it if needed. Call this
/// before the metadata is opened, while no other process uses the database or the drives.
///
/// # Errors
/// See [`RecoverError`]. After an error nothing has changed, except that the disk reserve may have
/// been released. The reserve is a file that is deleted to make space on a full disk.
pub fn recover(recovery: Recovery) -> BoxFuture<'static, Result<Recovered, RecoverError>> {
    Box::pin(recover_unboxed(recovery))
}

async fn recover_unboxed(recovery: Recovery) -> Result<Recovered, RecoverError> {
    let Recovery {
        database,
        file_stores,
        permission,
    } = recovery;
    reserve::release_if_full(&database).await;
    let survey = tokio::task::spawn_blocking(move || Survey::take(&file_stores))
        .await
        .map_err(|error| RecoverError::Io(io::Error::other(error)))?;
    for read_error in &survey.read_errors {
        tracing::warn!("metadata journal: {read_error}");
    }
    if !database.exists() {
        return if survey.is_empty() {
            Ok(Recovered::New)
        } else {
            restore(&survey, &database, permission).await
        };
    }
    let decision = decide(&survey, &database).await;
    match or_disk_full(decision, &database).await {
        Ok(Decision::Keep) => Ok(Recovered::Kept),
        Ok(Decision::RollForward(connection, mark)) => {
            let done = roll_forward(&survey, connection, mark).await;
            or_disk_full(done, &database).await
        }
        Err(refused) if permission == Permission::RestoreFromDrives && !survey.is_empty() => {
            tracing::warn!("restoring from the drives as requested, despite this: {refused}");
            restore(&survey, &database, permission).await
        }
        Err(refused) => Err(refused),
    }
}

/// Reports a full disk instead of damage. On a full disk an intact database can be neither opened
/// nor rolled forward, and a replacement would have no space either.
async fn or_disk_full<T>(
    result: Result<T, RecoverError>,
    database: &Path,
) -> Result<T, RecoverError> {
    match result {
        Err(
            RecoverError::Damaged { .. }
            | RecoverError::DamagedUnproven { .. }
            | RecoverError::Database(_),
        ) => match free_space::lack(database).await {
            Some(full) => Err(OpenError::NoSpace(full).into()),
            None => result,
        },
        _ => result,
    }
}

enum Decision {
    Keep,
    RollForward(SqliteConnection, Uuid),
}

/// Compares an existing database with the journal. Returns an error if the operator must decide.
async fn decide(survey: &Survey, database: &Path) -> Result<Decision, RecoverError> {
    let name = || database.display().to_string();
    let (connection, database_position, starts) = match inspect(database).await {
        Ok(found) => found,
        // Without a journal there is nothing to recover from, so report SQLite's error.
        Err(error) if survey.is_empty() => return Err(error.into()),
        Err(error) => {
            let (database, problem) = (name(), error.to_string());
            return Err(match survey.prove_newest() {
                Ok(()) => RecoverError::Damaged {
                    database,
                    what: problem,
                },
                Err(uncertainty) => RecoverError::DamagedUnproven {
                    database,
                    what: problem,
                    missing: uncertainty.drives(),
                },
            });
        }
    };
    if let Some(epoch) = survey
        .end_epoch()
        .filter(|epoch| *epoch > database_position.epoch)
    {
        connection.close().await?;
        return Err(RecoverError::Moved { epoch });
    }
    if survey.may_miss_later_start(database_position.epoch, starts) {
        connection.close().await?;
        return Err(RecoverError::OldCopy { database: name() });
    }
    let Some(journal_position) = survey.end() else {
        connection.close().await?;
        return Ok(Decision::Keep);
    };
    let (epoch, _) = survey.newest();
    let decision = if epoch > database_position.epoch {
        Err(RecoverError::Superseded {
            database: name(),
            ours: database_position.epoch,
            theirs: epoch,
        })
    } else if journal_position.epoch < database_position.epoch {
        Ok(None)
    } else {
        let other_history = |journal_position: Position| RecoverError::OtherHistory {
            database: name(),
            ours: database_position.group,
            theirs: journal_position.group,
        };
        match survey.lineage(&database_position, starts) {
            Lineage::Current => Ok(None),
            Lineage::Behind(marks) => match marks.as_slice() {
                [mark] => Ok(Some(*mark)),
                _ => Err(other_history(journal_position)),
            },
            Lineage::Diverged(journal_position) => Err(other_history(journal_position)),
        }
    };
    match decision {
        Ok(Some(mark)) => Ok(Decision::RollForward(connection, mark)),
        Ok(None) => {
            connection.close().await?;
            Ok(Decision::Keep)
        }
        Err(refused) => {
            connection.close().await?;
            Err(refused)
        }
    }
}

/// Opens the database, and returns its position and how often a server has started on it. Checks
/// the whole database if it was not closed cleanly.
async fn inspect(database: &Path) -> Result<(SqliteConnection, Position, u64), sqlx::Error> {
    let wal_path = sibling_path(database, "-wal");
    let unclean = std::fs::metadata(wal_path).is_ok_and(|found| found.len() > 0);
    let mut connection = SqliteConnectOptions::new()
        .filename(database)
        .synchronous(SqliteSynchronous::Full)
        .disable_statement_logging()
        .connect()
        .await?;
    if unclean {
        let check_result: String = sqlx::query_scalar("PRAGMA quick_check(1)")
            .fetch_one(&mut connection)
            .await?;
        if check_result != "ok" {
            return Err(sqlx::Error::Protocol(check_result));
        }
    }
    let position = if has_meta(&mut connection).await? {
        Position::of_sqlite(&mut connection).await?
    } else {
        // The first start was interrupted, so the database has no position yet.
        Position::of_empty_database()
    };
    let starts = terms::starts(&mut connection).await?;
    Ok((connection, position, starts))
}

/// Reads a setting from an embedded database that no process has open. Returns `None` if the
/// setting is missing or unreadable.
#[boxed]
pub async fn setting_of(database: &Path, name: &str) -> Option<String> {
    let read = async {
        let mut connection = SqliteConnectOptions::new()
            .filename(database)
            .read_only(true)
            .disable_statement_logging()
            .connect()
            .await?;
        let value = sqlx::query_scalar("SELECT value FROM settings WHERE name = $1")
            .bind(name)
            .fetch_optional(&mut connection)
            .await?;
        connection.close().await?;
        Ok::<_, sqlx::Error>(value)
    };
    read.await.ok().flatten()
}

async fn has_meta(connection: &mut SqliteConnection) -> Result<bool, sqlx::Error> {
    let found: Option<i64> =
        sqlx::query_scalar("SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = 'meta'")
            .fetch_optional(connection)
            .await?;
    Ok(found.is_some())
}

async fn roll_forward(
    survey: &Survey,
    mut connection: SqliteConnection,
    mark: Uuid,
) -> Result<Recovered, RecoverError> {
    let to = redo_all(survey, &mut connection, &[mark]).await?;
    connection.close().await?;
    Ok(Recovered::RolledForward { to })
}

/// Replays the groups of `marks`, together with the schema migrations between them. Returns the
/// resulting position.
pub(super) async fn redo_all(
    survey: &Survey,
    connection: &mut SqliteConnection,
    marks: &[Uuid],
) -> Result<Position, RecoverError> {
    let mut version = 0;
    for marks in marks.chunks(GROUPS_PER_TRANSACTION) {
        let mut transaction = connection.begin().await?;
        for mark in marks {
            let (record, record_schema) = survey.record(*mark).map_err(RecoverError::Impossible)?;
            if record_schema.version > version {
                version = record_schema.version;
                schema::migrate_within_sqlite(&mut transaction, version).await?;
            }
            redo(&mut transaction, &record_schema, &record).await?;
        }
        transaction.commit().await?;
    }
    Ok(Position::of_sqlite(connection).await?)
}

/// Rebuilds the database from the drives, and sets any existing file aside.
async fn restore(
    survey: &Survey,
    database: &Path,
    permission: Permission,
) -> Result<Recovered, RecoverError> {
    if let Some(epoch) = survey.end_epoch() {
        return Err(RecoverError::Moved { epoch });
    }
    if let Err(doubt) = survey.prove_newest() {
        if permission == Permission::LosslessOnly {
            return Err(match doubt {
                Uncertainty::Missing(missing) => RecoverError::NotProven { missing },
                Uncertainty::UnreadableFiles { files, others } => {
                    RecoverError::UnreadableFiles { files, others }
                }
            });
        }
        tracing::warn!(
            ?doubt,
            "restoring although unavailable drives or files may hold newer changes"
        );
    }
    let chain = match survey.chain() {
        Ok(chain) => chain,
        Err(reason) if permission == Permission::LosslessOnly => {
            return Err(RecoverError::Impossible(reason));
        }
        Err(reason) => {
            tracing::warn!(reason, "restoring the newest complete state instead");
            survey
                .best_chain()
                .ok_or(RecoverError::Impossible(reason))?
        }
    };
    let new_database = sibling_path(database, ".restoring");
    let RebuiltDatabase { to, rows, groups } = rebuild(survey, &chain, &new_database).await?;
    if to != chain.end {
        return Err(RecoverError::Impossible(format!(
            "the journal records end at commit group {} instead of {}",
            to.group, chain.end.group
        )));
    }
    let database = database.to_owned();
    let set_aside = tokio::task::spawn_blocking(move || put_in_place(&new_database, &database))
        .await
        .map_err(io::Error::other)??;
    Ok(Recovered::Restored {
        to,
        rows,
        groups,
        set_aside,
    })
}

/// A rebuilt database.
struct RebuiltDatabase {
    to: Position,
    /// Number of rows in the image.
    rows: u64,
    /// Number of groups replayed after the image.
    groups: usize,
}

/// Builds a database at `new_database` from the chain.
async fn rebuild(
    survey: &Survey,
    chain: &Chain,
    new_database: &Path,
) -> Result<RebuiltDatabase, RecoverError> {
    let mut last_error = RecoverError::Impossible("there is no metadata image".to_owned());
    for (base, groups) in &chain.bases {
        let marks = chain.last(*groups);
        remove_database(new_database)?;
        let (file_store, name) = (Arc::clone(&base.file_store), base.name.clone());
        let rebuilt = async {
            let image = tokio::task::spawn_blocking(move || open_image(&*file_store, &name))
                .await
                .map_err(io::Error::other)??;
            let mut connection = create_unsynced(new_database).await?;
            schema::migrate_sqlite_to(&mut connection, image.header().schema.version).await?;
            let mut transaction = connection.begin().await?;
            let info = load(image, Target::Sqlite(&mut transaction)).await?;
            transaction.commit().await?;
            let rows = info.tables.iter().map(|table| table.1).sum();
            let to = redo_all(survey, &mut connection, marks).await?;
            terms::begin_after(&mut connection, survey.newest_term(to.epoch)).await?;
            connection.close().await?;
            let groups = marks.len();
            Ok(RebuiltDatabase { to, rows, groups })
        };
        match rebuilt.await {
            Ok(rebuilt) => return Ok(rebuilt),
            Err(error) => {
                let drive = base.file_store.drive();
                tracing::warn!(%drive, image = base.name, "can't restore from it: {error}");
                last_error = error;
            }
        }
    }
    Err(last_error)
}

fn sibling_path(database: &Path, suffix: &str) -> PathBuf {
    let mut name = database.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// The suffixes of SQLite's auxiliary files, and of the database itself.
const FILE_SUFFIXES: [&str; 4] = ["-wal", "-shm", "-journal", ""];

/// Creates a database that is durable only after [`put_in_place`].
pub(crate) async fn create_unsynced(new_database: &Path) -> sqlx::Result<SqliteConnection> {
    SqliteConnectOptions::new()
        .filename(new_database)
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Memory)
        .synchronous(SqliteSynchronous::Off)
        .disable_statement_logging()
        .connect()
        .await
}

/// Removes a database and its auxiliary files.
pub(crate) fn remove_database(database: &Path) -> io::Result<()> {
    for suffix in FILE_SUFFIXES {
        durable::remove_if_exists(&sibling_path(database, suffix))?;
    }
    Ok(())
}

/// Sets aside any existing file at `database`, and durably renames `new_database` to that path.
pub(crate) fn put_in_place(new_database: &Path, database: &Path) -> io::Result<Option<PathBuf>> {
    File::open(new_database)?.sync_all()?;
    let aside = set_aside(database)?;
    std::fs::rename(new_database, database)?;
    durable::sync_parent(database)?;
    Ok(aside)
}

/// Durably renames the database at `database`, and returns the new name if it existed. The WAL file
/// is renamed first, because SQLite would apply a leftover WAL to the next database at that path.
///
/// # Errors
/// The error from the file system.
pub fn set_aside(database: &Path) -> io::Result<Option<PathBuf>> {
    let aside = sibling_path(database, &format!(".set-aside-{}", Uuid::now_v7().simple()));
    let mut set_aside = None;
    for suffix in FILE_SUFFIXES {
        match std::fs::rename(sibling_path(database, suffix), sibling_path(&aside, suffix)) {
            Ok(()) => set_aside = Some(aside.clone()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    durable::sync_parent(database)?;
    Ok(set_aside)
}
