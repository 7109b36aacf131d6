//! Records restore points on the drives, where a recovery finds them without the database.
//!
//! A *restore point* is the state of the metadata journal from before PostgreSQL lost rows, for
//! example in a failover. Its record is an empty file whose name describes it. A rolled-back
//! database is recognised by the drives' *marks*, counters that they share with the database.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_macros::boxed;
use holdfast_metadata::MetadataError;
use holdfast_metadata::recovery::restore_points::RestorePoint;
use holdfast_metadata::recovery::row_journal::{JournalError, Survey};
use holdfast_types::DriveId;
use tokio::time::timeout;

use super::JournalDrives;
use super::holders::{can_store_journal, choose};

const WRITES_AT_ONCE: usize = 64;
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of drives that are asked for their mark. The first response is used, so one dead node
/// causes no delay.
const MARK_READ_DRIVES: usize = 4;

impl JournalDrives {
    /// Writes the records of `points` to all drives of the region. The maintenance worker adds
    /// missing ones later.
    ///
    /// # Errors
    /// If no drive could store one of the records.
    #[boxed]
    pub async fn publish(&self, points: &[RestorePoint]) -> io::Result<()> {
        for point in points {
            if self.write_record(point, self.writable_drives()).await == 0 {
                return Err(io::Error::other(format!(
                    "no drive can store the record of restore point {}",
                    point.name()
                )));
            }
        }
        Ok(())
    }

    /// Prepares for this process to write journal segments. Checks that the database has not been
    /// rolled back, and records its open restore points on the drives. Without these records, a
    /// recovery would choose the newer segments of a database that has lost rows instead of the
    /// older, complete state.
    pub(super) async fn prepare_to_write(&self) -> Result<(), JournalError> {
        if !self.is_database_current().await? {
            return Err(io::Error::other("the drives are not assigned to this database").into());
        }
        let mut points = self.metadata.restore_points().await?;
        points.retain(|it| it.is_open);
        Ok(self.publish(&points).await?)
    }

    /// Returns whether the database owns the drives and has not been rolled back. It reads the
    /// marks itself, so it detects a rollback even before the background check does.
    pub(super) async fn is_database_current(&self) -> io::Result<bool> {
        let Some(marks) = &self.marks else {
            return Ok(true);
        };
        let drives = self.drives.known_drives();
        let readable = Vec::from_iter(drives.iter().filter(|it| it.state.readable()));
        let chosen = Vec::from_iter(
            choose(Vec::new(), &readable, &[], MARK_READ_DRIVES)
                .iter()
                .map(|it| it.id),
        );
        marks.is_database_current(chosen).await
    }

    /// Synchronises the restore points between the database and the drives, so that both have the
    /// newest record of each. Returns the points that have not expired.
    pub(super) async fn sync_restore_points(
        &self,
        survey: &Survey,
    ) -> Result<Vec<RestorePoint>, MetadataError> {
        let mut points = self.metadata.update_restore_points(survey).await?;
        let mut is_stored = true;
        for point in &points {
            let mut lacking = self.writable_drives();
            let writable_count = lacking.len();
            lacking.retain(|it| !survey.point_records.contains(&(*it, *point)));
            let already_stored = writable_count - lacking.len();
            is_stored &=
                already_stored + self.write_record(point, lacking).await > writable_count / 2;
        }
        for (drive, record) in &survey.point_records {
            if is_stored
                && !points.contains(record)
                && let Err(error) = self.files.remove(*drive, &record.file_name()).await
            {
                tracing::debug!(%drive, "can't delete an outdated record of a restore point: {error}");
            }
        }
        points.retain(|it| it.is_kept(self.metadata.trusted_ms()));
        // A point can become incomplete: its drives may be lost, or a worker of an older release
        // may delete its files.
        if !points.is_empty() {
            let incomplete = points.iter().filter(|it| !survey.can_recover(it));
            let names = Vec::from_iter(incomplete.map(RestorePoint::name));
            self.metadata.note_incomplete_restore_points(&names).await?;
        }
        Ok(points)
    }

    fn writable_drives(&self) -> Vec<DriveId> {
        let drives = self.drives.known_drives();
        drives
            .iter()
            .filter(|it| can_store_journal(it))
            .map(|it| it.id)
            .collect()
    }

    /// Writes a point's record to `drives`. Returns how many of them have it.
    async fn write_record(&self, point: &RestorePoint, drives: Vec<DriveId>) -> usize {
        let name = &point.file_name();
        let write = |drive: DriveId| async move {
            match timeout(WRITE_TIMEOUT, self.files.write(drive, name, Bytes::new())).await {
                Ok(Err(error)) => error.kind() == io::ErrorKind::AlreadyExists,
                written => written.is_ok(),
            }
        };
        let stored: Vec<bool> = stream::iter(drives)
            .map(write)
            .buffer_unordered(WRITES_AT_ONCE)
            .collect()
            .await;
        stored.into_iter().filter(|it| *it).count()
    }
}
