//! How SQLite's writer comes back when it had to stop: what stopped it decides who may go on
//! meanwhile.
//!
//! **No room, or a broken transaction**: the file is sound and lacks the group. Readers notice
//! nothing; the writer takes a new connection as soon as there is room, or at once if there is a
//! reserve, for what removes something.
//!
//! **A COMMIT whose outcome is unknown**: the file is closed by everybody and opened again, which
//! recovers its log. Then the log must go into the database and be emptied, so that nothing rests on
//! a log of which only the memory's copy may be whole. Readers don't wait for that if what they see
//! can't be lost: a group that is in the journal on the drives, or that was committed before.
//!
//! Nothing here needs a caller: the writer tries again every second by itself.

use std::time::Duration;

use sqlx::{Connection as _, SqliteConnection};

use super::room;
use super::sqlite::Files;
use super::writer::{Journal, Writer};
use crate::error::{MetadataError, Result};
use crate::image::Schema;
use crate::journal::{Capture, Position, Record, redo};
use crate::sql::embedded::Embedded;
use crate::sql::{Connection, values};

/// How long readers may take to leave before the file is reopened without them.
const READERS_LEAVE: Duration = Duration::from_secs(10);

/// Why the writer does not write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// Its connection can't be used any more, or there was no room; the file is sound.
    Connection,
    /// A COMMIT failed in a way that says nothing: the file must be opened by nobody else first.
    Doubt,
    /// It was, and its log is not yet in the database.
    Log,
}

impl Writer {
    /// Stops writing; says why to whoever asks for the health.
    pub(super) fn stop(&mut self, stop: Stop, why: String) {
        self.stopped = Some(stop);
        self.files.set_trouble(Some(why));
    }

    /// Goes on after a stop, if that can be.
    pub(super) async fn make_ready(&mut self) -> Result<()> {
        let Some(stop) = self.stopped else {
            return Ok(());
        };
        let resumed = self.resume(stop).await;
        match &resumed {
            Ok(()) => {
                self.stopped = None;
                self.files.set_trouble(self.room.short.clone());
                match &self.room.short {
                    None => tracing::info!("the metadata accepts writes again"),
                    Some(full) => tracing::warn!("{full}: the metadata accepts only deletes"),
                }
            }
            Err(error) => self.files.set_trouble(Some(error.to_string())),
        }
        resumed
    }

    async fn resume(&mut self, stop: Stop) -> Result<()> {
        // First of all: to open the file takes room, too.
        if let Some(full) = room::lack(self.files.path()).await
            && self.room.reserve.give_up().await
        {
            self.room.short = Some(full);
        }
        if stop == Stop::Doubt {
            self.open_alone().await?;
        }
        if let Some(full) = room::lack(self.files.path()).await {
            return Err(MetadataError::NoRoom(full));
        }
        let mut fresh = self.files.connect_writer().map_err(unavailable)?;
        // It was kept until now so that the file always had somebody: the last to leave removes what
        // can't be made again on a full disk.
        self.connection = None;
        if stop != Stop::Connection {
            self.bring_in_log(&mut fresh).await?;
        }
        if let Some(journal) = &mut self.journal {
            let settled = journal.settle(&self.files, &fresh).await;
            settled.map_err(|error| {
                unavailable(format!(
                    "can't read the journal's last commit group: {error}"
                ))
            })?;
        }
        // A group whose outcome nobody knew may be in it: the next one follows on that.
        self.position = Position::of_writer(&fresh)?;
        self.connection = Some(fresh);
        self.files.let_readers_in();
        Ok(())
    }

    /// Opens the file with nobody else in it, which recovers its log, and lets readers in if nothing
    /// of what they see can be lost.
    async fn open_alone(&mut self) -> Result<()> {
        if let Some(journal) = &mut self.journal {
            // It reads as long as the database is big.
            journal.keeper.give_up_image();
        }
        self.connection = None;
        tokio::time::timeout(READERS_LEAVE, self.files.close_readers())
            .await
            .map_err(|_| unavailable("timed out waiting for readers to close the metadata file"))?;
        let alone = self.files.connect_writer().map_err(unavailable)?;
        let found = Position::of_writer(&alone)?;
        self.connection = Some(alone);
        self.stopped = Some(Stop::Log);
        if self.journal.is_some() || found == self.position {
            self.files.let_readers_in();
        }
        Ok(())
    }

    /// Brings the log into the database and empties it.
    pub(super) async fn bring_in_log(&mut self, fresh: &mut Embedded) -> Result<()> {
        if let Some(journal) = &mut self.journal {
            journal.keeper.give_up_image();
        }
        let mut tx = self.surroundings.tx(Connection::Sqlite(fresh));
        let row = tx
            .fetch_one("PRAGMA wal_checkpoint(TRUNCATE)", values![])
            .await?;
        match row.map(|row| row.truth(0)).transpose()? {
            Some(false) => Ok(()),
            _ => Err(unavailable("the metadata file's log can't be checkpointed")),
        }
    }
}

impl Journal {
    /// Brings a database that was opened anew to where the journal is, and journals it from there.
    async fn settle(&mut self, files: &Files, connection: &Embedded) -> Result<(), String> {
        if let Some(record) = &self.unsettled {
            let found = Position::of_writer(connection);
            let found = found.map_err(|error| error.to_string())?;
            if found.mark == record.before {
                let mut recovery = files.connect().await.map_err(|error| error.to_string())?;
                let redone = commit_again(&mut recovery, self.capture.schema(), record).await;
                let _closed = recovery.close().await;
                redone?;
                tracing::warn!(
                    group = record.position.group,
                    "replayed a commit group from the journal"
                );
            } else if found != record.position {
                return Err(format!(
                    "the database is at commit group {}, which does not match the journal's \
                     history",
                    found.group
                ));
            }
        }
        self.capture = Capture::install(connection, self.capture.schema().clone())
            .map_err(|error| error.to_string())?;
        self.unsettled = None;
        Ok(())
    }
}

async fn commit_again(
    connection: &mut SqliteConnection,
    schema: &Schema,
    record: &Record,
) -> Result<(), String> {
    let mut transaction = connection.begin().await.map_err(|e| e.to_string())?;
    let redone = redo(&mut transaction, schema, record).await;
    redone.map_err(|error| error.to_string())?;
    transaction.commit().await.map_err(|e| e.to_string())
}

fn unavailable(why: impl ToString) -> MetadataError {
    MetadataError::Unavailable(why.to_string())
}
