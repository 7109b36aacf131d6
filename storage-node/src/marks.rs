//! Stores the marks of local drives. A mark is a number that the drive and the database both
//! record, to detect that either was rolled back.
//!
//! A mark is the name of an empty file in `fence/`. It advances by a rename, so a crash leaves the
//! old mark or the new one. If there are several, the one with the highest counter applies.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use holdfast_macros::boxed;
use holdfast_types::mark::{Mark, MarkChange, MarkStore, ReadMarks};
use holdfast_types::{DriveId, FileStore as _};
use parking_lot::Mutex;

use crate::file_store::DriveFileStore;
use crate::{FileStoreFolder, LocalStore, fan_out};

/// A [`MarkStore`] over local drives.
pub struct LocalMarks {
    store: Arc<LocalStore>,
    /// Serializes the operations on each drive, so that a hung disk blocks only one thread and a
    /// listing never races with a change.
    locks: Mutex<HashMap<DriveId, Arc<tokio::sync::Mutex<()>>>>,
}

impl LocalMarks {
    /// Creates a mark store for the current and future drives of `store`.
    pub fn new(store: Arc<LocalStore>) -> Self {
        Self {
            store,
            locks: Mutex::default(),
        }
    }

    fn file_store(
        &self,
        drive: DriveId,
    ) -> io::Result<(DriveFileStore, Arc<tokio::sync::Mutex<()>>)> {
        let local = self.store.drive(drive).map_err(io::Error::other)?;
        let mut locks = self.locks.lock();
        let lock = Arc::clone(locks.entry(drive).or_default());
        Ok((DriveFileStore::new(local, FileStoreFolder::Fence), lock))
    }

    /// Runs [`Self::on_disk`] for several drives. The drives that are not busy share a thread.
    async fn on_disks<T, W>(&self, all: Vec<(DriveId, W)>) -> BTreeMap<DriveId, io::Result<T>>
    where
        T: Send + 'static,
        W: FnOnce(&DriveFileStore) -> io::Result<T> + Send + 'static,
    {
        let (mut free, mut busy, mut results) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (drive, work) in all {
            results.insert(drive, Err(io::Error::from(io::ErrorKind::TimedOut)));
            match self
                .file_store(drive)
                .map(|(file_store, lock)| (file_store, lock.try_lock_owned()))
            {
                Ok((file_store, Ok(guard))) => free.push(move || {
                    let _until_done = guard;
                    (drive, work(&file_store))
                }),
                _ => busy.push(async move { (drive, self.on_disk(drive, work).await) }),
            }
        }
        let (free, busy) = join(fan_out::run(free, DEADLINE), join_all(busy)).await;
        results.extend(free.into_iter().chain(busy));
        results
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        drive: DriveId,
        work: impl FnOnce(&DriveFileStore) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (file_store, lock) = self.file_store(drive)?;
        let done = tokio::time::timeout(DEADLINE, async {
            let guard = lock.lock_owned().await;
            let working = tokio::task::spawn_blocking(move || {
                let _until_done = guard;
                work(&file_store)
            });
            working.await.map_err(io::Error::other)?
        });
        done.await?
    }
}

#[boxed]
impl MarkStore for LocalMarks {
    async fn read(&self, drive: DriveId) -> io::Result<Option<Mark>> {
        self.on_disk(drive, read).await
    }

    async fn advance(&self, drive: DriveId, from: Option<Mark>, to: Mark) -> io::Result<()> {
        self.on_disk(drive, move |file_store| advance(file_store, from, to))
            .await
    }

    async fn read_all(&self, drives: Vec<DriveId>) -> ReadMarks {
        let reads: Vec<_> = drives.into_iter().map(|drive| (drive, read)).collect();
        self.on_disks(reads).await
    }

    async fn advance_all(&self, changes: Vec<MarkChange>) -> Vec<DriveId> {
        let mut writes = Vec::new();
        for MarkChange { drive, from, to } in changes {
            writes.push((drive, move |file_store: &DriveFileStore| {
                advance(file_store, from, to)
            }));
        }
        let mut results = self.on_disks(writes).await;
        results.retain(|_, result| result.is_ok());
        results.into_keys().collect()
    }
}

fn read(file_store: &DriveFileStore) -> io::Result<Option<Mark>> {
    Ok(newest(&file_store.list_without_timeout()?))
}

fn advance(file_store: &DriveFileStore, from: Option<Mark>, to: Mark) -> io::Result<()> {
    let names = file_store.list_without_timeout()?;
    if newest(&names) != from || from.is_some_and(|from| from.counter >= to.counter) {
        return Err(io::Error::other("the drive's mark has changed"));
    }
    let name = format!("mark-{}-{}", to.epoch, to.counter);
    let mut older = names.iter().filter(|name| parse(name).is_some());
    match older.next() {
        Some(old) => file_store.rename(old, &name)?,
        None => file_store.create()?.publish(&name)?,
    }
    older.try_for_each(|name| file_store.remove(name))
}

fn newest(names: &[String]) -> Option<Mark> {
    let marks = names.iter().filter_map(|name| parse(name));
    marks.max_by_key(|mark| mark.counter)
}

fn parse(name: &str) -> Option<Mark> {
    let (epoch, counter) = name.strip_prefix("mark-")?.rsplit_once('-')?;
    Some(Mark {
        epoch: epoch.parse().ok()?,
        counter: counter.parse().ok()?,
    })
}

/// How long an operation waits for a slow drive.
const DEADLINE: Duration = Duration::from_secs(2);
