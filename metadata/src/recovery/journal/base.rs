//! Writes an image (a complete copy of the database) to several drives at once, in the background.
//! The image is the journal's *base*: a recovery loads it and replays the later records.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use holdfast_types::{DriveId, FileStore, FileWriter};
use tokio::sync::mpsc;

use super::Position;
use super::names::Name;
use crate::engine::Snapshot;
use crate::error::Result;
use crate::recovery::image::{HeaderInfo, dump};

/// A source of snapshots of the journaled database.
pub(crate) type Snapshots = Arc<dyn Fn() -> BoxFuture<'static, Result<Snapshot>> + Send + Sync>;

/// Number of chunks that are buffered for the slowest drive.
const BUFFERED_CHUNKS: usize = 4;
/// Bytes written between syncs. A larger sync would delay the syncs of journal records.
const SYNC_BYTES: u64 = 8 << 20;
/// The timeout for one operation on a drive.
pub(super) const DRIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest throttling pause after one chunk.
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// How fast an image is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ImageSpeed {
    /// At full speed, because commits are waiting for the image.
    Full,
    /// Only half of the time, so that the drives have the other half for requests.
    Half,
}

/// An image that was written to some drives.
pub(super) struct WrittenImage {
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) on: Vec<DriveId>,
}

/// Runs blocking disk I/O on the blocking pool, with a timeout.
pub(super) async fn disk_io<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    match tokio::time::timeout(DRIVE_TIMEOUT, tokio::task::spawn_blocking(work)).await {
        Ok(Ok(done)) => done,
        Ok(Err(error)) => Err(io::Error::other(error)),
        Err(_) => Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the drive did not respond within {DRIVE_TIMEOUT:?}"),
        )),
    }
}

/// A drive that the image is being written to.
struct Target {
    file_store: Arc<dyn FileStore>,
    file: Box<dyn FileWriter>,
    unsynced: u64,
}

impl Target {
    async fn begin(file_store: Arc<dyn FileStore>) -> Option<Self> {
        let creating_store = Arc::clone(&file_store);
        match disk_io(move || creating_store.create()).await {
            Ok(file) => Some(Self {
                file_store,
                file,
                unsynced: 0,
            }),
            Err(error) => {
                log_skipped_drive(&*file_store, &error);
                None
            }
        }
    }

    async fn append(self, chunk: Bytes) -> Option<Self> {
        let file_store = Arc::clone(&self.file_store);
        let appended = disk_io(move || {
            let mut target = self;
            target.file.append(&chunk)?;
            target.unsynced += chunk.len() as u64;
            if target.unsynced >= SYNC_BYTES {
                target.file.sync()?;
                target.unsynced = 0;
            }
            Ok(target)
        })
        .await;
        appended
            .inspect_err(|error| log_skipped_drive(&*file_store, error))
            .ok()
    }

    async fn publish(self, name: String) -> Option<DriveId> {
        let file_store = Arc::clone(&self.file_store);
        let published = disk_io(move || {
            let mut target = self;
            match target.file.publish(&name) {
                // An image of the same position in the same history already exists.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
                other => other,
            }
        })
        .await;
        match published {
            Ok(()) => Some(file_store.drive()),
            Err(error) => {
                log_skipped_drive(&*file_store, &error);
                None
            }
        }
    }
}

fn log_skipped_drive(file_store: &dyn FileStore, error: &io::Error) {
    tracing::warn!(drive = %file_store.drive(), %error, "can't write a metadata image");
}

/// Writes an image of the current database to all `file_stores`, skipping the drives that fail.
pub(super) async fn write(
    snapshots: Snapshots,
    info: HeaderInfo,
    file_stores: Vec<Arc<dyn FileStore>>,
    speed: ImageSpeed,
) -> io::Result<WrittenImage> {
    let targets = join_all(file_stores.into_iter().map(Target::begin)).await;
    let mut targets: Vec<Target> = targets.into_iter().flatten().collect();
    let mut snapshot = snapshots().await.map_err(io::Error::other)?;
    let (sender, mut chunks) = mpsc::channel(BUFFERED_CHUNKS);
    let term = info.term;
    let dump_task = tokio::spawn(async move { dump(&mut snapshot, &info, &sender).await });
    let mut bytes = 0;
    while let Some(chunk) = chunks.recv().await {
        let began = Instant::now();
        bytes += chunk.len() as u64;
        let appends = targets
            .into_iter()
            .map(|target| target.append(chunk.clone()));
        targets = join_all(appends).await.into_iter().flatten().collect();
        if targets.is_empty() {
            return Err(io::Error::other("no drive accepts a metadata image"));
        }
        if speed == ImageSpeed::Half {
            tokio::time::sleep(began.elapsed().min(MAX_PAUSE)).await;
        }
    }
    let header = dump_task
        .await
        .map_err(io::Error::other)?
        .map_err(io::Error::other)?;
    let position = Position {
        epoch: header.epoch,
        group: header.group,
        mark: header.mark,
    };
    let name = Name::base(term, &position).to_string();
    let published = targets
        .into_iter()
        .map(|target| target.publish(name.clone()));
    let written_to: Vec<DriveId> = join_all(published).await.into_iter().flatten().collect();
    if written_to.is_empty() {
        return Err(io::Error::other("no drive stored the metadata image"));
    }
    Ok(WrittenImage {
        name,
        bytes,
        on: written_to,
    })
}
