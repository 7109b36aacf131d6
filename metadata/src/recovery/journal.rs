//! The metadata journal: every commit group is durable on several drives before it is acknowledged.
//!
//! The embedded database is one file on one disk. With a journal, losing that file loses no data. A
//! *commit group* is the commands that share one SQLite transaction. Its row changes are written to
//! `may_lose + 1` drives (the *holders*) and synced *before* the database commits them, so no
//! reader sees data that the drives lack. The database can be rebuilt from an *image* (a complete
//! copy) on a drive and the records after it (`recover`).
//!
//! - [`FileStore`] is a drive's file store for the journal, which does not interpret the files.
//!   `storage-node` implements it.
//! - `record`, `segment` and `notice` are the formats. `docs/internals/formats.md` describes every
//!   byte.
//! - `capture` records which rows a group changed, and `redo` replays those changes on another
//!   database.
//! - `manager` chooses the holders and announces them in a *notice* on every drive. Each change of
//!   holders starts a higher *term*, so a drive that was offline is never mistaken for current.
//! - `quorum` defines how many drives a commit needs, and how that changes with the drives and
//!   layouts.
//! - `survey` reads the journal files on the drives, and `recover` decides from them what startup
//!   does.
//! - `end` records on the drives that the journal has ended, because the metadata has moved to
//!   PostgreSQL.

mod base;
mod capture;
pub(crate) mod check;
pub(crate) mod drill;
pub(crate) mod end;
mod holder_checks;
mod lineage;
mod manager;
pub(crate) mod methods;
mod names;
mod notice;
mod quorum;
mod record;
pub(crate) mod recover;
pub(crate) mod redo;
#[cfg(test)]
mod schema_steps;
mod segment;
mod status;
mod survey;
mod terms;

use holdfast_types::ClusterId;
pub use holdfast_types::{FileReader, FileStore, FileWriter};
use serde::{Deserialize, Serialize};
use sqlx::{PgConnection, SqliteConnection};
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use crate::sql::embedded::Embedded;

pub(crate) use capture::{Capture, Savepoint};
pub use check::{CheckGuard, CheckThrottle, JournalCheck, check};
pub use end::end;
pub(crate) use manager::JournalManager;
pub use quorum::JournalSize;
pub(crate) use record::Record;
pub use recover::{Permission, RecoverError, Recovered, Recovery, recover, set_aside, setting_of};
pub(crate) use recover::{create_unsynced, put_in_place, remove_database};
pub(crate) use redo::redo;
pub(crate) use status::SharedJournalState;
pub use status::{JournalState, JournalStatus};

/// The configuration of a journal.
#[derive(Clone)]
pub struct JournalConfig {
    /// The cluster that the metadata belongs to.
    pub cluster: ClusterId,
    /// The journal's initial size. See [`crate::Metadata::resize_journal`].
    pub size: JournalSize,
    /// Returns the file store of each drive in the cluster, whatever the drive's state. It is
    /// called repeatedly, because drives are added and removed.
    pub file_stores: Arc<dyn Fn() -> Vec<Arc<dyn FileStore>> + Send + Sync>,
    /// Minimum number of record bytes before a new image is started.
    pub rebase_bytes: u64,
    /// The interval between checking one holder's files for damage and checking the next holder's.
    pub check_every: Duration,
}

impl JournalConfig {
    /// With fewer bytes of records, a new image is not worth its cost.
    pub const REBASE_BYTES: u64 = 64 << 20;

    /// With three holders, each is checked four times a day.
    pub const CHECK_EVERY: Duration = Duration::from_secs(2 * 3600);
}

/// Returns the number of drives that must record the journal's end, so that the metadata can't be
/// recovered from the remaining drives. Blocks on disk I/O.
pub fn notice_quorum(size: &JournalSize, file_stores: &[Arc<dyn FileStore>]) -> usize {
    let (survey, drives) = (survey::Survey::take(file_stores), file_stores.iter());
    let notice = survey.newest_notice().filter(|it| !it.is_end());
    let drives = drives.map(|file_store| file_store.drive()).collect();
    size.inherited(drives, notice).notices
}

/// Returns the newest epoch recorded on any drive, or 0 if there is none. Each restore of a backup
/// raises the epoch. Blocks on disk I/O.
pub fn newest_epoch(file_stores: &[Arc<dyn FileStore>]) -> u64 {
    survey::Survey::take(file_stores).newest().0
}

/// A point in the metadata's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The epoch, which each restore of a backup increases.
    pub epoch: u64,
    /// The number of the commit group.
    pub group: u64,
    /// A unique id of the commit group. Two diverging histories never have the same one.
    pub mark: Uuid,
}

impl Position {
    /// Returns the position of an empty database.
    pub(crate) const fn of_empty_database() -> Self {
        Self {
            epoch: FIRST_EPOCH,
            group: 0,
            mark: Uuid::nil(),
        }
    }

    /// Returns the group and mark as the value that the metadata stores. The epoch is stored
    /// separately.
    pub(crate) fn text(&self) -> String {
        format!("{} {}", self.group, self.mark.simple())
    }

    pub(crate) fn parse(
        epoch: Option<&str>,
        last_group: Option<&str>,
    ) -> Result<Self, sqlx::Error> {
        let bad = |problem: &str| sqlx::Error::Protocol(format!("its {problem} can't be read"));
        let epoch = match epoch {
            Some(epoch) => epoch.parse().map_err(|_| bad("cluster_epoch"))?,
            None => FIRST_EPOCH,
        };
        let (group, mark) = match last_group {
            None => (0, Uuid::nil()),
            Some(text) => {
                let (group, mark) = text.split_once(' ').unwrap_or(("0", text));
                (
                    group.parse().map_err(|_| bad("last_group"))?,
                    Uuid::parse_str(mark).map_err(|_| bad("last_group"))?,
                )
            }
        };
        Ok(Self { epoch, group, mark })
    }

    fn of_rows(rows: &[(String, String)]) -> Result<Self, sqlx::Error> {
        let value = |name: &str| {
            rows.iter()
                .find(|row| row.0 == name)
                .map(|row| row.1.as_str())
        };
        Self::parse(value("cluster_epoch"), value("last_group"))
    }

    /// Reads the position of an embedded database.
    pub(crate) async fn of_sqlite(connection: &mut SqliteConnection) -> Result<Self, sqlx::Error> {
        let rows: Vec<(String, String)> = sqlx::query_as(META).fetch_all(connection).await?;
        Self::of_rows(&rows)
    }

    /// Like `of_sqlite`, on the writer's connection.
    pub(crate) fn of_writer(connection: &Embedded) -> Result<Self, sqlx::Error> {
        let rows: Vec<(String, String)> = connection.with(|it| {
            it.prepare(META)?
                .query_map([], |row| row.try_into())?
                .collect()
        })?;
        Self::of_rows(&rows)
    }

    /// Reads the position of a PostgreSQL database, which has an epoch but no groups.
    pub(crate) async fn of_postgres(connection: &mut PgConnection) -> Result<Self, sqlx::Error> {
        let rows: Vec<(String, String)> = sqlx::query_as(META).fetch_all(connection).await?;
        Self::of_rows(&rows)
    }
}

const META: &str = "SELECT name, value FROM meta WHERE name IN ('cluster_epoch', 'last_group')";

/// The epoch of metadata that was never restored.
pub(crate) const FIRST_EPOCH: u64 = 1;
