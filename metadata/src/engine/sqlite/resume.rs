//! Restarts SQLite's writer after it had to stop. The cause of the stop determines which work can
//! continue meanwhile. A *group* is the commands of one transaction, and the *reserve* is disk
//! space that is set aside for deletes.
//!
//! **A full disk or a broken transaction**: the file is intact and lacks the group. Readers are not
//! affected. The writer opens a new connection as soon as there is free space. If there is a
//! reserve, it does so at once, for commands that delete.
//!
//! **A COMMIT whose outcome is unknown**: all connections are closed and the file is reopened,
//! which recovers its write-ahead log. The log must then be checkpointed and truncated, because it
//! may be intact only in the page cache. Readers do not wait for the checkpoint if the data they
//! see cannot be lost, that is, if the group is in the journal on the drives or was committed
//! earlier.
//!
//! No caller has to trigger this: the writer retries every second.

use std::time::Duration;

use sqlx::{Connection as _, SqliteConnection};

use super::writer::{Journal, Writer};
use super::{Files, free_space};
use crate::error::{MetadataError, Result};
use crate::recovery::image::Schema;
use crate::recovery::journal::{Capture, Position, Record, redo};
use crate::sql::embedded::Embedded;
use crate::sql::{Connection, values};

/// The timeout for readers to close their connections. The file is reopened only after all have
/// done so.
const READERS_CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the writer has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The connection is unusable, or the disk was full. The file is intact.
    Connection,
    /// A COMMIT failed with an unknown outcome. The file must be reopened with no other connection
    /// open.
    UnknownCommit,
    /// The file was reopened, and its log has not been checkpointed yet.
    Log,
}

impl Writer {
    /// Stops writing, and records `reason` for health checks.
    pub(crate) fn stop(&mut self, stop: Stop, reason: String) {
        self.stopped = Some(stop);
        self.files.set_write_refusal(Some(reason));
    }

    /// Resumes after a stop, if that is possible.
    pub(super) async fn make_ready(&mut self) -> Result<()> {
        let Some(stop) = self.stopped else {
            return Ok(());
        };
        let resumed = self.resume(stop).await;
        match &resumed {
            Ok(()) => {
                self.stopped = None;
                self.files
                    .set_write_refusal(self.free_space.low_space_message.clone());
                match &self.free_space.low_space_message {
                    None => tracing::info!("the metadata accepts writes again"),
                    Some(full) => tracing::warn!("{full}: the metadata accepts only deletes"),
                }
            }
            Err(error) => self.files.set_write_refusal(Some(error.to_string())),
        }
        resumed
    }

    /// Opens a new writer connection, after the steps that the kind of stop requires.
    async fn resume(&mut self, stop: Stop) -> Result<()> {
        // Release the reserve first, because opening the file also needs free space.
        if let Some(full) = free_space::lack(self.files.path()).await
            && self.free_space.reserve.release().await
        {
            self.free_space.low_space_message = Some(full);
        }
        if stop == Stop::UnknownCommit {
            self.reopen_exclusively().await?;
        }
        if let Some(full) = free_space::lack(self.files.path()).await {
            return Err(MetadataError::NoSpace(full));
        }
        let mut fresh = self.files.connect_writer().map_err(unavailable)?;
        // The old connection was kept until now so that the file always had one. Closing the last
        // connection removes files that cannot be recreated on a full disk.
        self.connection = None;
        if stop != Stop::Connection {
            self.checkpoint_log(&mut fresh).await?;
        }
        if let Some(journal) = &mut self.journal {
            let settled = journal.replay_and_capture(&self.files, &fresh).await;
            settled.map_err(|error| {
                unavailable(format!(
                    "can't read the journal's last commit group: {error}"
                ))
            })?;
        }
        // The file may contain the group whose outcome was unknown. The next group continues from
        // there.
        self.position = Position::of_writer(&fresh)?;
        self.connection = Some(fresh);
        self.files.open_readers();
        Ok(())
    }

    /// Reopens the file with no other connection open, which recovers its log. Admits readers if
    /// the data they would see cannot be lost.
    async fn reopen_exclusively(&mut self) -> Result<()> {
        if let Some(journal) = &mut self.journal {
            // Abort any copy of the database that is being written for the journal. It holds a
            // connection open for a time that grows with the size of the database.
            journal.manager.abort_image();
        }
        self.connection = None;
        tokio::time::timeout(READERS_CLOSE_TIMEOUT, self.files.close_readers())
            .await
            .map_err(|_| unavailable("timed out waiting for readers to close the metadata file"))?;
        let only_connection = self.files.connect_writer().map_err(unavailable)?;
        let position = Position::of_writer(&only_connection)?;
        self.connection = Some(only_connection);
        self.stopped = Some(Stop::Log);
        if self.journal.is_some() || position == self.position {
            self.files.open_readers();
        }
        Ok(())
    }

    /// Checkpoints the write-ahead log and truncates it.
    pub(super) async fn checkpoint_log(&mut self, fresh: &mut Embedded) -> Result<()> {
        if let Some(journal) = &mut self.journal {
            journal.manager.abort_image();
        }
        let mut tx = self.engine_context.tx(Connection::Sqlite(fresh));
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
    /// Brings a reopened database up to the journal's position, and resumes capturing its changes.
    async fn replay_and_capture(
        &mut self,
        files: &Files,
        connection: &Embedded,
    ) -> Result<(), String> {
        if let Some(record) = &self.unapplied_record {
            let position = Position::of_writer(connection);
            let position = position.map_err(|error| error.to_string())?;
            if position.mark == record.before {
                let mut recovery = files.connect().await.map_err(|error| error.to_string())?;
                let redone = redo_group(&mut recovery, self.capture.schema(), record).await;
                let _closed = recovery.close().await;
                redone?;
                tracing::warn!(
                    group = record.position.group,
                    "replayed a commit group from the journal"
                );
            } else if position != record.position {
                return Err(format!(
                    "the database is at commit group {}, which does not match the journal's \
                     history",
                    position.group
                ));
            }
        }
        self.capture = Capture::install(connection, self.capture.schema().clone())
            .map_err(|error| error.to_string())?;
        self.unapplied_record = None;
        Ok(())
    }
}

async fn redo_group(
    connection: &mut SqliteConnection,
    schema: &Schema,
    record: &Record,
) -> Result<(), String> {
    let mut transaction = connection.begin().await.map_err(|e| e.to_string())?;
    let redone = redo(&mut transaction, schema, record).await;
    redone.map_err(|error| error.to_string())?;
    transaction.commit().await.map_err(|e| e.to_string())
}

fn unavailable(reason: impl ToString) -> MetadataError {
    MetadataError::Unavailable(reason.to_string())
}
