//! Ends the journal after the metadata has moved to a database that does not use it.
//!
//! The journal's files are then older than that database, and must never again be taken for the
//! newest state, whatever else is lost. Each drive therefore gets a final *notice* file with the
//! new epoch (a number that rises with each restore or move), and its older files are deleted.

use std::sync::Arc;

use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_types::{ClusterId, FileStore};

use super::base::on_disk;
use super::names::Name;
use super::notice::{Notice, post};

/// Ends the journal on `shelves`, if there ever was one, because the metadata is elsewhere from
/// `epoch` on. Returns one error message for each drive that could not be notified. The caller must
/// retry those drives.
#[boxed]
pub async fn end(shelves: Vec<Arc<dyn FileStore>>, cluster: ClusterId, epoch: u64) -> Vec<String> {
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
