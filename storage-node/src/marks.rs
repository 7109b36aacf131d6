//! The marks of the drives of this machine.
//!
//! A mark is the name of an empty file in `fence/`. It advances by a rename, so a crash leaves the old mark or the
//! new one. If there are several, the highest counter counts.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use holdfast_types::mark::{Mark, MarkChange, MarkStore, ReadMarks};
use holdfast_types::{DriveId, Shelf as _};

use crate::shelf::DriveShelf;
use crate::{LocalStore, ShelfFolder};

/// A [`MarkStore`] over local drives.
pub struct LocalMarks {
    store: Arc<LocalStore>,
    /// One operation per drive: a disk that hangs then blocks one thread, and no listing meets a change.
    locks: Mutex<HashMap<DriveId, Arc<tokio::sync::Mutex<()>>>>,
}

impl LocalMarks {
    /// The marks of the drives that `store` has, now or later.
    #[must_use]
    pub fn new(store: Arc<LocalStore>) -> Self {
        Self {
            store,
            locks: Mutex::default(),
        }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        drive: DriveId,
        work: impl FnOnce(&DriveShelf) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let local = self.store.drive(drive).map_err(io::Error::other)?;
        let shelf = DriveShelf::new(local, ShelfFolder::Fence);
        let lock = {
            let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(locks.entry(drive).or_default())
        };
        let done = tokio::time::timeout(DEADLINE, async {
            let guard = lock.lock_owned().await;
            let working = tokio::task::spawn_blocking(move || {
                let _until_done = guard;
                work(&shelf)
            });
            working.await.map_err(io::Error::other)?
        });
        done.await?
    }
}

#[async_trait]
impl MarkStore for LocalMarks {
    async fn read(&self, drive: DriveId) -> io::Result<Option<Mark>> {
        self.on_disk(drive, |shelf| Ok(newest(&shelf.list_without_limit()?)))
            .await
    }

    async fn advance(&self, drive: DriveId, from: Option<Mark>, to: Mark) -> io::Result<()> {
        self.on_disk(drive, move |shelf| advance(shelf, from, to))
            .await
    }

    async fn read_all(&self, drives: Vec<DriveId>) -> ReadMarks {
        let read = |drive| async move { (drive, self.read(drive).await) };
        let reads: Vec<_> = drives.into_iter().map(read).collect();
        join_all(reads).await.into_iter().collect()
    }

    async fn advance_all(&self, changes: Vec<MarkChange>) -> Vec<DriveId> {
        let advance = |MarkChange { drive, from, to }| async move {
            self.advance(drive, from, to).await.ok().map(|()| drive)
        };
        let writes: Vec<_> = changes.into_iter().map(advance).collect();
        join_all(writes).await.into_iter().flatten().collect()
    }
}

fn advance(shelf: &DriveShelf, from: Option<Mark>, to: Mark) -> io::Result<()> {
    let names = shelf.list_without_limit()?;
    if newest(&names) != from || from.is_some_and(|from| from.counter >= to.counter) {
        return Err(io::Error::other("the drive's mark has changed"));
    }
    let name = format!("mark-{}-{}", to.epoch, to.counter);
    let mut older = names.iter().filter(|name| parse(name).is_some());
    match older.next() {
        Some(old) => shelf.rename(old, &name)?,
        None => shelf.create()?.publish(&name)?,
    }
    older.try_for_each(|name| shelf.remove(name))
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

/// The marks of other drives wait this long for a slow one.
const DEADLINE: Duration = Duration::from_secs(2);
