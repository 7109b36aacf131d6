//! The journal on the drives, and images.

use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use holdfast_types::{ClusterId, DriveId};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::Metadata;
use crate::engine::Engine;
use crate::image::{About, ImageError, dump};
use crate::journal::{JournalConfig, JournalStatus};

/// Chunks of an image that wait to be taken.
const CHUNKS: usize = 4;

/// An image that is being taken: its bytes in chunks, and how it ended. It is whole only if it
/// ended well.
pub struct ImageStream {
    /// The bytes, in order.
    pub chunks: mpsc::Receiver<Bytes>,
    /// How it ended.
    pub done: JoinHandle<Result<(), ImageError>>,
}

/// The journal.
impl Metadata {
    /// Keeps a journal of the embedded database from now on: see [`crate::journal`]. What was
    /// committed before is in the image that it begins with.
    ///
    /// # Errors
    /// Why it can't, in words for an operator: then nothing must be served.
    #[boxed]
    pub async fn keep_journal(&self, config: JournalConfig) -> Result<(), String> {
        self.inner.engine.keep_journal(config).await
    }

    /// How the journal is; `None` where none is kept.
    #[must_use]
    pub fn journal_status(&self) -> Option<JournalStatus> {
        self.inner.engine.journal_status()
    }

    /// Has the journal's damaged files on a drive replaced. The journal is degraded until then, if the drive holds
    /// it. Does nothing where no journal is kept.
    pub fn report_journal_damage(&self, drive: DriveId, damage: String) {
        self.inner.engine.report_journal_damage(drive, damage);
    }

    /// Moves SQLite's journal off a drive that is about to be removed, if another drive can take it. Returns false if the
    /// move continues after `limit`. One caller at a time.
    #[boxed]
    pub async fn move_journal_off(&self, drive: DriveId, limit: Duration) -> bool {
        let board = match &self.inner.engine {
            Engine::Sqlite(engine) => engine.journal_board(),
            Engine::Postgres(_) => None,
        };
        let Some(board) = board.filter(|it| it.lock().status.holders.contains(&drive)) else {
            return true;
        };
        board.lock().leaving = Some(drive);
        let (began, is_moving) = (Instant::now(), || board.lock().leaving.is_some());
        while is_moving() && began.elapsed() < limit {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        !is_moving()
    }

    /// Takes an image of everything that was committed before, as the backup `backup` if it is one.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn image(
        &self,
        cluster: Option<ClusterId>,
        backup: Option<Uuid>,
    ) -> super::Result<ImageStream> {
        let about = About {
            cluster,
            backup,
            taken_ms: self.inner.engine.now_ms(),
            term: 0,
        };
        let mut snapshot = self.inner.engine.image_snapshot().await?;
        let (sender, chunks) = mpsc::channel(CHUNKS);
        let done =
            tokio::spawn(async move { dump(&mut snapshot, &about, &sender).await.map(drop) });
        Ok(ImageStream { chunks, done })
    }
}
