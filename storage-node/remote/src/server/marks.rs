//! Serves the marks of a node's drives, and rejects processes whose database is in an older epoch,
//! or in a foreign one (the same number with another id).
//!
//! A *mark* is a counter that a drive and the database both record, so that a rollback of either is
//! detected. Each mark carries an *epoch*, which rises whenever a restored or promoted database
//! takes over the drives.

use std::sync::Arc;

use futures::future::join_all;
use holdfast_storage_node::{LocalMarks, LocalStore};
use holdfast_types::mark::{Epoch, Mark, MarkChange, MarkStore as _};
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{DriveId, DriveState, FragmentStore as _};
use http::HeaderMap;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

use super::fences::failed;
use crate::message::Failure;

/// The header with the epoch of the sender's database.
pub(crate) const EPOCH: &str = "holdfast-epoch";

/// A request to replace a drive's mark.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AdvanceMark {
    pub(crate) from: Option<Mark>,
    pub(crate) to: Mark,
}

/// The marks and the epoch of one node.
#[derive(Default)]
pub(super) struct Marks {
    drives: OnceCell<LocalMarks>,
    /// The latest epoch that any drive was marked in.
    epoch: Mutex<Option<Epoch>>,
}

impl Marks {
    /// Refuses a request that names an older or foreign epoch. A request without an epoch is
    /// admitted, because releases before 0.5.0 and tools that work without a database send none.
    pub(super) async fn admit(
        &self,
        store: &Arc<LocalStore>,
        headers: &HeaderMap,
    ) -> Result<(), Failure> {
        let Some(sent_epoch) = headers.get(EPOCH) else {
            return Ok(());
        };
        let sent_epoch = sent_epoch.to_str().map_err(Failure::invalid)?;
        let sent_epoch: Epoch = sent_epoch.parse().map_err(Failure::invalid)?;
        self.load(store).await;
        let node_epoch = *self.epoch.lock();
        match node_epoch {
            Some(node_epoch)
                if !sent_epoch.may_use(node_epoch) && !mutant::active(Mutant::AdmitAnyEpoch) =>
            {
                // Report this as a drive state, so that the sender does not conclude that fragments
                // are lost.
                Err(Failure::Unavailable {
                    state: DriveState::NotResponding,
                    reason: format!(
                        "the node is in epoch {node_epoch} and refuses this process, whose database is in \
                         epoch {sent_epoch}"
                    ),
                })
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn read(
        &self,
        store: &Arc<LocalStore>,
        drive: DriveId,
    ) -> Result<Option<Mark>, Failure> {
        let mark = self.load(store).await.read(drive).await.map_err(failed)?;
        self.update_epoch(mark);
        Ok(mark)
    }

    pub(super) async fn advance(
        &self,
        store: &Arc<LocalStore>,
        drive: DriveId,
        AdvanceMark { from, to }: AdvanceMark,
    ) -> Result<(), Failure> {
        let drives = self.load(store).await;
        drives.advance(drive, from, to).await.map_err(failed)?;
        self.update_epoch(Some(to));
        Ok(())
    }

    /// Returns the marks of the `drives`, omitting any that can't be read.
    pub(super) async fn read_all(
        &self,
        store: &Arc<LocalStore>,
        drives: Vec<DriveId>,
    ) -> Vec<(DriveId, Option<Mark>)> {
        let marks = self.load(store).await.read_all(drives).await.into_iter();
        let readable = marks.filter_map(|(drive, mark)| Some((drive, mark.ok()?)));
        readable
            .inspect(|(_, mark)| self.update_epoch(*mark))
            .collect()
    }

    /// Returns the drives whose new marks are durable.
    pub(super) async fn advance_all(
        &self,
        store: &Arc<LocalStore>,
        changes: Vec<MarkChange>,
    ) -> Vec<DriveId> {
        let durable = self.load(store).await.advance_all(changes.clone()).await;
        for change in changes.iter().filter(|it| durable.contains(&it.drive)) {
            self.update_epoch(Some(change.to));
        }
        durable
    }

    /// Reads all marks on first use. A drive that is added later is read at the first request for
    /// its mark.
    async fn load(&self, store: &Arc<LocalStore>) -> &LocalMarks {
        let load = || async {
            let marks = LocalMarks::new(Arc::clone(store));
            let drives = store.drives();
            for mark in join_all(drives.iter().map(|drive| marks.read(drive.id))).await {
                self.update_epoch(mark.ok().flatten());
            }
            marks
        };
        self.drives.get_or_init(load).await
    }

    fn update_epoch(&self, mark: Option<Mark>) {
        let mut epoch = self.epoch.lock();
        if let Some(mark) = mark
            && epoch.is_none_or(|known| mark.epoch.number > known.number)
        {
            *epoch = Some(mark.epoch);
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage_node::{DriveConfig, StoreConfig, format_drive};
    use holdfast_types::{ClusterId, Region};

    use super::*;

    #[tokio::test]
    async fn a_node_refuses_older_and_foreign_epochs_after_a_restart_too() {
        let folder = tempfile::tempdir().unwrap();
        let (cluster, id) = (ClusterId::generate(), DriveId::generate());
        let path = folder.path().join("drive");
        format_drive(&path, cluster, id).unwrap();
        let drive = DriveConfig {
            id,
            path,
            region: Region::parse("here").unwrap(),
            zone: "a".to_owned(),
            node: "n1".to_owned(),
        };
        let store = LocalStore::open(cluster, vec![drive], StoreConfig::default());
        let store = Arc::new(store.await.unwrap());
        let name = |number: u64, id: u128| format!("{number}-{id:032x}");
        let mark = |number, id, counter| Mark {
            epoch: name(number, id).parse().unwrap(),
            counter,
        };
        let (marks, first, second) = (Marks::default(), mark(1, 7, 9), mark(2, 8, 10));
        let advance = async |from, to| marks.advance(&store, id, AdvanceMark { from, to }).await;
        advance(None, first).await.unwrap();
        advance(Some(first), second).await.unwrap();
        let late = advance(Some(first), mark(2, 8, 11)).await;
        assert!(late.is_err(), "it expected another mark");
        let (unknown, from, second) = (DriveId::generate(), Some(second), mark(2, 8, 11));
        let changes = [unknown, id].map(|drive| MarkChange {
            drive,
            from,
            to: second,
        });
        assert_eq!(marks.advance_all(&store, changes.to_vec()).await, [id]);
        assert!(marks.advance_all(&store, changes.to_vec()).await.is_empty());
        assert_eq!(
            marks.read_all(&store, vec![unknown, id]).await,
            [(id, Some(second))]
        );

        for marks in [&marks, &Marks::default()] {
            let admits = async |epoch: String| {
                let mut headers = HeaderMap::new();
                headers.insert(EPOCH, epoch.parse().unwrap());
                marks.admit(&store, &headers).await.is_ok()
            };
            assert!(!admits(name(1, 7)).await, "older");
            assert!(!admits(name(2, 9)).await, "foreign");
            assert!(admits(name(2, 8)).await && admits(name(3, 9)).await);
            assert!(marks.admit(&store, &HeaderMap::new()).await.is_ok());
            assert_eq!(marks.read(&store, id).await, Ok(Some(second)));
        }
    }
}
