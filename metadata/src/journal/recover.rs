//! What a start does with the database and what the drives have of it, before either is written.
//!
//! - No database, a journal: the database is made anew from the drives.
//! - Both, and the journal is one group ahead: that group is done again. So it is after each crash
//!   between the record and its COMMIT.
//! - The database is damaged, further behind (an old copy, or its log is gone) or of another
//!   history: a person decides (`--restore-from-drives`).
//!
//! Never is an empty database made where there was one, and never is an older state taken for the
//! newest: unless the drives prove that nothing newer is elsewhere, a person decides too.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use futures::future::BoxFuture;
use holdfast_runtime::durable;
use holdfast_types::{DriveId, Shelf};
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous};
use sqlx::{ConnectOptions as _, Connection as _, SqliteConnection};
use uuid::Uuid;

use super::Position;
use super::lineage::Standing;
use super::redo::{RedoError, redo};
use super::survey::{Chain, Doubt, Survey, open_image};
use super::terms;
use crate::engine::{reserve, room};
use crate::error::OpenError;
use crate::image::{ImageError, Target, load};
use crate::schema;

/// Groups that are done again in one transaction.
const GROUPS_AT_ONCE: usize = 256;

/// What a person allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// Only what is certain to lose nothing.
    Careful,
    /// The newest that the drives that are there have, whatever the database is like; it is set
    /// aside.
    RestoreFromDrives,
}

/// What to look at.
pub struct Recovery {
    /// The embedded database's file.
    pub database: PathBuf,
    /// The drives that are there.
    pub shelves: Vec<Arc<dyn Shelf>>,
    /// What may be done.
    pub permission: Permission,
}

/// What was done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Recovered {
    /// Nothing: there is neither a database nor a journal.
    New,
    /// Nothing: the database is where the journal is, or there is no journal yet.
    Kept,
    /// The database lacked the journal's last group, and has it now.
    RolledForward {
        /// Where it is now.
        to: Position,
    },
    /// The database was made anew.
    Restored {
        /// Where it is now.
        to: Position,
        /// Rows of the image, over all tables.
        rows: u64,
        /// Groups after the image.
        groups: usize,
        /// Where what was there before is now.
        set_aside: Option<PathBuf>,
    },
}

/// Why a start must not go on.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The database can't be used: a person decides.
    #[error(
        "{database} is damaged ({what}). The drives hold a copy: start with \
         --restore-from-drives to rebuild it from them. The damaged file is set aside, not \
         deleted"
    )]
    Damaged {
        /// The file.
        database: String,
        /// What is wrong with it.
        what: String,
    },
    /// The same, and the drives that are there may not have the newest of it: bring others first.
    #[error(
        "{database} is damaged ({what}), and the available drives may not hold the newest copy \
         of it. First bring back enough of these drives: {}. Then start with \
         --restore-from-drives to rebuild it from them. The damaged file is set aside, not \
         deleted",
        missing.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    DamagedUnproven {
        /// The file.
        database: String,
        /// What is wrong with it.
        what: String,
        /// Drives that may have newer.
        missing: Vec<DriveId>,
    },
    /// The database is behind what the drives have, or of another history: a person decides.
    #[error(
        "{database} is at commit group {ours}, but the journal on the drives is at commit group \
         {theirs}: the file is an old copy, has lost its log ({database}-wal), or belongs to \
         another store. Put the right file back. Only if that is lost, start with \
         --restore-from-drives: this rebuilds the database from the drives, without any changes \
         that only this file has. The file is set aside, not deleted"
    )]
    OtherHistory {
        /// The file.
        database: String,
        /// Its group.
        ours: u64,
        /// The journal's.
        theirs: u64,
    },
    /// The drives know of a later start, and those that hold its journal are missing: a person decides.
    #[error(
        "{database} is an old copy: the drives have been served since. Put the right file back. Only if that is lost, \
         connect and list all drives, and start with --restore-from-drives"
    )]
    OldCopy {
        /// The file.
        database: String,
    },
    /// The database is from before a restore: a person decides.
    #[error(
        "{database} is at epoch {ours}, but the drives are at epoch {theirs}: it predates a \
         restore. Put the restored database back. Only if that is lost, connect all drives and \
         start with --restore-from-drives"
    )]
    Superseded {
        /// The file.
        database: String,
        /// Its epoch.
        ours: u64,
        /// The drives'.
        theirs: u64,
    },
    /// The metadata is in PostgreSQL by now: name that database.
    #[error(
        "the metadata of this store has moved to PostgreSQL (epoch {epoch}), and the local copy \
         is outdated: set HOLDFAST_METADATA_URL or [metadata] url to that database. If it is \
         lost, restore a backup of it"
    )]
    Moved {
        /// Since when.
        epoch: u64,
    },
    /// The drives that are missing may know of something newer: bring them, or decide.
    #[error(
        "the metadata database is missing, and the available drives may not hold the newest copy \
         of it, because the store could have continued on the others. Bring back enough of \
         these drives, and list them with --drive: {}. Only if they are lost, \
         start with --restore-from-drives: this uses the available drives, and loses any changes \
         that only the others have",
        missing.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    NotProven {
        /// Drives that are not there, or hold nothing that can be read.
        missing: Vec<DriveId>,
    },
    /// What is newest may be in files that can't be read: bring drives that had the same, or decide.
    #[error(
        "the metadata database is missing, and its newest changes may be in unreadable files: \
         {}. Bring back one of the drives that hold copies of them: {}. Only if all are lost, \
         start with --restore-from-drives: this uses the readable files and loses any newer \
         changes",
        files.join(", "),
        others.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    Unread {
        /// The files, each with its drive.
        files: Vec<String>,
        /// Drives that had the same.
        others: Vec<DriveId>,
    },
    /// The drives do not have a whole one.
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
            other @ RedoError::DoesNotFit { .. } => Self::Impossible(other.to_string()),
        }
    }
}

/// Looks at the database and the drives, and makes the database what it must be. To be called with
/// nobody else at either, before the metadata is opened.
///
/// # Errors
/// See [`RecoverError`]; then nothing has been changed but that a reserve may have been given up.
pub fn recover(recovery: Recovery) -> BoxFuture<'static, Result<Recovered, RecoverError>> {
    Box::pin(recover_now(recovery))
}

async fn recover_now(recovery: Recovery) -> Result<Recovered, RecoverError> {
    let Recovery {
        database,
        shelves,
        permission,
    } = recovery;
    reserve::make_room(&database).await;
    let survey = tokio::task::spawn_blocking(move || Survey::take(&shelves))
        .await
        .map_err(|error| RecoverError::Io(io::Error::other(error)))?;
    for complaint in &survey.complaints {
        tracing::warn!("metadata journal: {complaint}");
    }
    if !database.exists() {
        return if survey.is_empty() {
            Ok(Recovered::New)
        } else {
            restore(&survey, &database, permission).await
        };
    }
    let decision = decide(&survey, &database).await;
    match or_no_room(decision, &database).await {
        Ok(Decision::Keep) => Ok(Recovered::Kept),
        Ok(Decision::RollForward(connection, mark)) => {
            let done = roll_forward(&survey, connection, mark).await;
            or_no_room(done, &database).await
        }
        Err(refused) if permission == Permission::RestoreFromDrives && !survey.is_empty() => {
            tracing::warn!("restoring from the drives as requested, despite this: {refused}");
            restore(&survey, &database, permission).await
        }
        Err(refused) => Err(refused),
    }
}

/// On a full disk a sound database can neither be opened nor rolled forward: that is no damage, and
/// another database in its place would have no room either.
async fn or_no_room<T>(
    result: Result<T, RecoverError>,
    database: &Path,
) -> Result<T, RecoverError> {
    match result {
        Err(
            RecoverError::Damaged { .. }
            | RecoverError::DamagedUnproven { .. }
            | RecoverError::Database(_),
        ) => match room::lack(database).await {
            Some(full) => Err(OpenError::NoRoom(full).into()),
            None => result,
        },
        _ => result,
    }
}

enum Decision {
    Keep,
    RollForward(SqliteConnection, Uuid),
}

async fn decide(survey: &Survey, database: &Path) -> Result<Decision, RecoverError> {
    let name = || database.display().to_string();
    let (connection, ours, starts) = match inspect(database).await {
        Ok(found) => found,
        // Without a journal nobody can do better than to say what SQLite says.
        Err(error) if survey.is_empty() => return Err(error.into()),
        Err(error) => {
            let (database, what) = (name(), error.to_string());
            return Err(match survey.prove_newest() {
                Ok(()) => RecoverError::Damaged { database, what },
                Err(doubt) => RecoverError::DamagedUnproven {
                    database,
                    what,
                    missing: doubt.drives(),
                },
            });
        }
    };
    if let Some(epoch) = survey.ended().filter(|epoch| *epoch > ours.epoch) {
        connection.close().await?;
        return Err(RecoverError::Moved { epoch });
    }
    if survey.may_hide_later_start(ours.epoch, starts) {
        connection.close().await?;
        return Err(RecoverError::OldCopy { database: name() });
    }
    let Some(theirs) = survey.end() else {
        connection.close().await?;
        return Ok(Decision::Keep);
    };
    let (epoch, _) = survey.newest();
    let decision = if epoch > ours.epoch {
        Err(RecoverError::Superseded {
            database: name(),
            ours: ours.epoch,
            theirs: epoch,
        })
    } else if theirs.epoch < ours.epoch {
        Ok(None)
    } else {
        let other = |theirs: Position| RecoverError::OtherHistory {
            database: name(),
            ours: ours.group,
            theirs: theirs.group,
        };
        match survey.standing(&ours, starts) {
            Standing::Current => Ok(None),
            Standing::Behind(marks) => match marks.as_slice() {
                [mark] => Ok(Some(*mark)),
                _ => Err(other(theirs)),
            },
            Standing::Apart(theirs) => Err(other(theirs)),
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

/// Opens the database and looks where it is; all of it, if it was not closed in good order.
/// And how often it was started.
async fn inspect(database: &Path) -> Result<(SqliteConnection, Position, u64), sqlx::Error> {
    let log = beside(database, "-wal");
    let unclean = std::fs::metadata(log).is_ok_and(|found| found.len() > 0);
    let mut connection = SqliteConnectOptions::new()
        .filename(database)
        .synchronous(SqliteSynchronous::Full)
        .disable_statement_logging()
        .connect()
        .await?;
    if unclean {
        let said: String = sqlx::query_scalar("PRAGMA quick_check(1)")
            .fetch_one(&mut connection)
            .await?;
        if said != "ok" {
            return Err(sqlx::Error::Protocol(said));
        }
    }
    let position = if has_meta(&mut connection).await? {
        Position::of_sqlite(&mut connection).await?
    } else {
        // A first start that was cut: it is nowhere yet.
        Position::of_nothing()
    };
    let starts = terms::starts(&mut connection).await?;
    Ok((connection, position, starts))
}

/// A setting in an embedded database that nobody has open; `None` where it has none, or none that
/// can be read.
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

/// Does the groups of `marks` again, and the steps of the schema that were taken between them, and
/// says where that led.
pub(super) async fn redo_all(
    survey: &Survey,
    connection: &mut SqliteConnection,
    marks: &[Uuid],
) -> Result<Position, RecoverError> {
    let mut version = 0;
    for marks in marks.chunks(GROUPS_AT_ONCE) {
        let mut transaction = connection.begin().await?;
        for mark in marks {
            let (record, theirs) = survey.record(*mark).map_err(RecoverError::Impossible)?;
            if theirs.version > version {
                version = theirs.version;
                schema::migrate_within_sqlite(&mut transaction, version).await?;
            }
            redo(&mut transaction, &theirs, &record).await?;
        }
        transaction.commit().await?;
    }
    Ok(Position::of_sqlite(connection).await?)
}

async fn restore(
    survey: &Survey,
    database: &Path,
    permission: Permission,
) -> Result<Recovered, RecoverError> {
    if let Some(epoch) = survey.ended() {
        return Err(RecoverError::Moved { epoch });
    }
    if let Err(doubt) = survey.prove_newest() {
        if permission == Permission::Careful {
            return Err(match doubt {
                Doubt::Missing(missing) => RecoverError::NotProven { missing },
                Doubt::Unread { files, others } => RecoverError::Unread { files, others },
            });
        }
        tracing::warn!(
            ?doubt,
            "restoring although unavailable drives or files may hold newer changes"
        );
    }
    let chain = match survey.chain() {
        Ok(chain) => chain,
        Err(reason) if permission == Permission::Careful => {
            return Err(RecoverError::Impossible(reason));
        }
        Err(reason) => {
            tracing::warn!(reason, "restoring the newest complete state instead");
            survey
                .best_chain()
                .ok_or(RecoverError::Impossible(reason))?
        }
    };
    let fresh = beside(database, ".restoring");
    let Made { to, rows, groups } = make(survey, &chain, &fresh).await?;
    if to != chain.end {
        return Err(RecoverError::Impossible(format!(
            "the journal records end at commit group {} instead of {}",
            to.group, chain.end.group
        )));
    }
    let database = database.to_owned();
    let set_aside = tokio::task::spawn_blocking(move || put_in_place(&fresh, &database))
        .await
        .map_err(io::Error::other)??;
    Ok(Recovered::Restored {
        to,
        rows,
        groups,
        set_aside,
    })
}

/// A database that was made.
struct Made {
    to: Position,
    /// Rows of the image.
    rows: u64,
    /// Groups after it.
    groups: usize,
}

/// Makes a database at `fresh` of the chain.
async fn make(survey: &Survey, chain: &Chain, fresh: &Path) -> Result<Made, RecoverError> {
    let mut last = RecoverError::Impossible("there is no metadata image".to_owned());
    for (base, groups) in &chain.bases {
        let marks = chain.last(*groups);
        remove_database(fresh)?;
        let (shelf, name) = (Arc::clone(&base.shelf), base.name.clone());
        let made = async {
            let image = tokio::task::spawn_blocking(move || open_image(&*shelf, &name))
                .await
                .map_err(io::Error::other)??;
            let mut connection = create_unsynced(fresh).await?;
            schema::migrate_sqlite_to(&mut connection, image.header().schema.version).await?;
            let mut transaction = connection.begin().await?;
            let info = load(image, Target::Sqlite(&mut transaction)).await?;
            transaction.commit().await?;
            let rows = info.tables.iter().map(|table| table.1).sum();
            let to = redo_all(survey, &mut connection, marks).await?;
            terms::begin_after(&mut connection, survey.newest_term(to.epoch)).await?;
            connection.close().await?;
            let groups = marks.len();
            Ok(Made { to, rows, groups })
        };
        match made.await {
            Ok(made) => return Ok(made),
            Err(error) => {
                let drive = base.shelf.drive();
                tracing::warn!(%drive, image = base.name, "can't restore from it: {error}");
                last = error;
            }
        }
    }
    Err(last)
}

fn beside(database: &Path, ending: &str) -> PathBuf {
    let mut name = database.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

/// What SQLite keeps beside a database, and the database.
const FILES: [&str; 4] = ["-wal", "-shm", "-journal", ""];

/// Creates a database that is durable only after [`put_in_place`].
pub(crate) async fn create_unsynced(fresh: &Path) -> sqlx::Result<SqliteConnection> {
    SqliteConnectOptions::new()
        .filename(fresh)
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Memory)
        .synchronous(SqliteSynchronous::Off)
        .disable_statement_logging()
        .connect()
        .await
}

/// Removes a database and what SQLite keeps beside it.
pub(crate) fn remove_database(database: &Path) -> io::Result<()> {
    for ending in FILES {
        durable::remove_if_exists(&beside(database, ending))?;
    }
    Ok(())
}

/// Sets aside what is at `database` and puts `fresh` there, durably.
pub(crate) fn put_in_place(fresh: &Path, database: &Path) -> io::Result<Option<PathBuf>> {
    File::open(fresh)?.sync_all()?;
    let aside = set_aside(database)?;
    std::fs::rename(fresh, database)?;
    durable::sync_parent(database)?;
    Ok(aside)
}

/// Gives what is at `database` another name, durably, and its log first of all: a log that another
/// database finds beside it would be done to it. The new name, if there was something.
///
/// # Errors
/// What the disk says.
pub fn set_aside(database: &Path) -> io::Result<Option<PathBuf>> {
    let aside = beside(database, &format!(".set-aside-{}", Uuid::now_v7().simple()));
    let mut set_aside = None;
    for ending in FILES {
        match std::fs::rename(beside(database, ending), beside(&aside, ending)) {
            Ok(()) => set_aside = Some(aside.clone()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    durable::sync_parent(database)?;
    Ok(set_aside)
}
