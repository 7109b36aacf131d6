//! The metadata journal on the drives, and images (complete copies) of the metadata.

use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_types::{ClusterId, DriveId};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use uuid::Uuid;

use crate::engine::Engine;
use crate::engine::sqlite::journaling::JournalChange;
use crate::error::JournalNotRunning;
use crate::handle::Metadata;
use crate::recovery::image::{HeaderInfo, ImageError, dump};
use crate::recovery::journal::{JournalConfig, JournalSize, JournalStatus};

/// Number of an image's chunks that are buffered for the receiver.
const BUFFERED_CHUNKS: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time for an image of some tens of GB on a hard disk.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(600);

/// An image that is being written, as a stream of chunks and a final result. The image is complete
/// only if that result is `Ok`.
pub struct ImageStream {
    /// The bytes, in order.
    pub chunks: mpsc::Receiver<Bytes>,
    /// The result of writing the image.
    pub done: JoinHandle<Result<(), ImageError>>,
}

/// The journal.
impl Metadata {
    /// Starts the journal of the embedded database. See [`crate::recovery::journal`]. Earlier
    /// commits are in the image with which the journal begins.
    ///
    /// # Errors
    /// The reason, as a message for an operator. The process must not serve after an error. Too few
    /// drives are not an error: the journal is then stopped, and refuses commits until there are
    /// enough.
    #[boxed]
    pub async fn start_journal(&self, config: JournalConfig) -> Result<(), JournalNotRunning> {
        let started = self.inner.engine.start_journal(config).await;
        started.map_err(JournalNotRunning::CannotStart)
    }

    /// Returns the journal's status, or `None` if there is no journal.
    pub fn journal_status(&self) -> Option<JournalStatus> {
        self.inner.engine.journal_status()
    }

    /// Requests that the journal's damaged files on a drive be replaced. If the drive holds the
    /// journal, the journal is degraded until then. Does nothing if there is no journal.
    pub fn report_journal_damage(&self, drive: DriveId, damage: String) {
        self.inner.engine.report_journal_damage(drive, damage);
    }

    /// Resizes the journal, and waits up to `limit` for it to reach the new size. After that it
    /// continues to grow in the background. Does nothing if there is no journal.
    #[boxed]
    pub async fn resize_journal(&self, size: JournalSize, limit: Duration) {
        // Ignore the error. If the journal is stopped, its status reports the reason.
        let _stopped = self
            .change_journal(JournalChange::Resize(size), limit)
            .await;
    }

    /// Records the operator's declaration that `drive` will not return, and lets a stopped journal
    /// continue without it. A replacement drive that this process has opened, but the database does
    /// not list yet, gets a copy of the journal before the first commit. The declaration lasts
    /// until the drive works again or the process ends.
    ///
    /// # Errors
    /// The reason why the journal is still stopped.
    #[boxed]
    pub async fn continue_journal_without(&self, drive: DriveId) -> Result<(), JournalNotRunning> {
        let change = JournalChange::DeclareLost(drive);
        let is_complete = self.change_journal(change, IMAGE_TIMEOUT).await;
        match is_complete.map_err(JournalNotRunning::Stopped)? {
            true => Ok(()),
            false => Err(JournalNotRunning::Copying),
        }
    }

    /// Applies `change`, and returns whether it was complete within `limit`.
    async fn change_journal(&self, change: JournalChange, limit: Duration) -> Result<bool, String> {
        let Engine::Sqlite(engine) = &self.inner.engine else {
            return Ok(true);
        };
        let began = Instant::now();
        while !engine.change_journal(change.clone()).await? {
            if began.elapsed() >= limit {
                return Ok(false);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }

    /// Moves SQLite's journal off a drive that is about to be removed, if another drive can take
    /// it. Returns false if the move is still running after `limit`. Must not be called
    /// concurrently.
    #[boxed]
    pub async fn move_journal_off(&self, drive: DriveId, limit: Duration) -> bool {
        let shared_state = match &self.inner.engine {
            Engine::Sqlite(engine) => engine.shared_journal_state(),
            Engine::Postgres(_) => None,
        };
        let Some(shared_state) =
            shared_state.filter(|it| it.lock().status.holders.contains(&drive))
        else {
            return true;
        };
        shared_state.lock().leaving = Some(drive);
        let (began, is_moving) = (Instant::now(), || shared_state.lock().leaving.is_some());
        while is_moving() && began.elapsed() < limit {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        !is_moving()
    }

    /// Starts an image of everything that has been committed so far. `backup` is the backup's id,
    /// if the image is for one.
    #[boxed]
    pub async fn image(
        &self,
        cluster: Option<ClusterId>,
        backup: Option<Uuid>,
    ) -> crate::error::Result<ImageStream> {
        let info = HeaderInfo {
            cluster,
            backup,
            taken_ms: self.inner.engine.now_ms(),
            term: 0,
        };
        let mut snapshot = self.inner.engine.image_snapshot().await?;
        let (sender, chunks) = mpsc::channel(BUFFERED_CHUNKS);
        let done = tokio::spawn(async move { dump(&mut snapshot, &info, &sender).await.map(drop) });
        Ok(ImageStream { chunks, done })
    }
}
