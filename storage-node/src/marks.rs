//! The marks of the drives of this machine.
//!
//! A mark is the name of an empty file in `fence/`. The new file is durable before the old one is removed, and
//! the highest counter counts, so a crash leaves the old mark or the new one.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_types::mark::{Mark, MarkStore};
use holdfast_types::{DriveId, Shelf};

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
        work: impl FnOnce(&dyn Shelf) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let shelves = self.store.shelves(ShelfFolder::Fence);
        let shelf = shelves.into_iter().find(|shelf| shelf.drive() == drive);
        let shelf = shelf.ok_or_else(|| io::Error::other("the node has no such drive"))?;
        let lock = {
            let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(locks.entry(drive).or_default())
        };
        let done = tokio::time::timeout(DEADLINE, async {
            let guard = lock.lock_owned().await;
            let working = tokio::task::spawn_blocking(move || {
                let _until_done = guard;
                work(&*shelf)
            });
            working.await.map_err(io::Error::other)?
        });
        done.await?
    }
}

#[async_trait]
impl MarkStore for LocalMarks {
    async fn read(&self, drive: DriveId) -> io::Result<Option<Mark>> {
        self.on_disk(drive, |shelf| Ok(newest(&shelf.list()?)))
            .await
    }

    async fn advance(&self, drive: DriveId, from: Option<Mark>, to: Mark) -> io::Result<()> {
        self.on_disk(drive, move |shelf| advance(shelf, from, to))
            .await
    }
}

fn advance(shelf: &dyn Shelf, from: Option<Mark>, to: Mark) -> io::Result<()> {
    let names = shelf.list()?;
    if newest(&names) != from || from.is_some_and(|from| from.counter >= to.counter) {
        return Err(io::Error::other("the drive's mark has changed"));
    }
    let name = format!("mark-{}-{}", to.epoch, to.counter);
    shelf.create()?.publish(&name)?;
    let mut older = names.iter().filter(|name| parse(name).is_some());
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
