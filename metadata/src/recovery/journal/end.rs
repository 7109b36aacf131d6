//! Ends the journal after the metadata has moved to a database that does not use it.
//!
//! The journal's files are then older than that database, and must never again be taken for the
//! newest state, whatever else is lost. Each drive therefore gets a final *notice* file with the
//! new epoch (a number that rises with each restore or move), and its older files are deleted.

use std::sync::Arc;

use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_types::{ClusterId, FileStore};

use super::base::disk_io;
use super::names::Name;
use super::notice::{Notice, write_notice};

/// Ends the journal on `file_stores`, if there ever was one. `epoch` is the first epoch in which
/// the metadata is in the other database. Returns one error message for each drive that could not
/// be notified. The caller must retry those drives.
#[boxed]
pub async fn end(
    file_stores: Vec<Arc<dyn FileStore>>,
    cluster: ClusterId,
    epoch: u64,
) -> Vec<String> {
    let listed = file_stores.iter().map(|file_store| {
        let file_store = Arc::clone(file_store);
        async move { disk_io(move || file_store.list()).await }
    });
    let listed = join_all(listed).await;
    let is_older = |name: &String| Name::parse(name).is_some_and(|it| it.begun_in().0 < epoch);
    if !listed.iter().flatten().flatten().any(is_older) {
        return Vec::new();
    }
    let drives = file_stores
        .iter()
        .map(|file_store| file_store.drive())
        .collect();
    let notice = Notice::of_end(cluster, epoch, drives);
    let notified = file_stores.into_iter().map(|file_store| {
        let (drive, notice) = (file_store.drive(), notice.clone());
        async move {
            let notified = disk_io(move || write_notice(&*file_store, &notice, true)).await;
            notified
                .err()
                .map(|error| format!("drive {drive}: {error}"))
        }
    });
    join_all(notified).await.into_iter().flatten().collect()
}
