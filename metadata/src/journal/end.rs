//! The end of the journal: the metadata has moved to a database that keeps none.
//!
//! What the drives have of it is then older than that database, and must never be taken for the newest
//! again, whatever else is lost: each drive is told so by a last notice of the new epoch, and its older
//! files go.

use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use futures::future::join_all;
use holdfast_types::{ClusterId, Shelf};

use super::base::on_disk;
use super::names::Name;
use super::notice::{Notice, post};

/// Ends the journal on `shelves`, if there ever was one: from `epoch` on the metadata is elsewhere. Why
/// drives could not be told, one line a drive; they are to be told again.
#[boxed]
pub async fn end(shelves: Vec<Arc<dyn Shelf>>, cluster: ClusterId, epoch: u64) -> Vec<String> {
    let listed = shelves.iter().map(|shelf| {
        let shelf = Arc::clone(shelf);
        async move { on_disk(move || shelf.list()).await }
    });
    let listed = join_all(listed).await;
    let is_older = |name: &String| Name::parse(name).is_some_and(|it| it.begun_in().0 < epoch);
    if !listed.iter().flatten().flatten().any(is_older) {
        return Vec::new();
    }
    let drives = shelves.iter().map(|shelf| shelf.drive()).collect();
    let notice = Notice::of_end(cluster, epoch, drives);
    let told = shelves.into_iter().map(|shelf| {
        let (drive, notice) = (shelf.drive(), notice.clone());
        async move {
            let told = on_disk(move || post(&*shelf, &notice, true)).await;
            told.err().map(|error| format!("drive {drive}: {error}"))
        }
    });
    join_all(told).await.into_iter().flatten().collect()
}
