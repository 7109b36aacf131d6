//! Reads and writes the marks on the drives of storage nodes. A *mark* is a counter that a drive
//! and the database both record, so that a rollback of either is detected.
//!
//! A node gets one request for all its drives.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_types::DriveId;
use holdfast_types::mark::{Epoch, Mark, MarkChange, MarkStore, ReadMarks};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::{Link, MAX_FAILED_POLLS};
use crate::client::RemoteStore;
use crate::server::AdvanceMark;

struct NodeMarks(RemoteStore);

impl RemoteStore {
    /// The marks of the drives of all regions.
    pub fn marks(&self) -> Arc<dyn MarkStore> {
        Arc::new(NodeMarks(self.clone()))
    }
}

impl NodeMarks {
    /// Groups items by the node of their drive. Omits items whose drive is on no known node.
    fn by_node<T>(&self, items: Vec<T>, drive: fn(&T) -> DriveId) -> Vec<(Arc<Link>, Vec<T>)> {
        let mut nodes = BTreeMap::new();
        for item in items {
            if let Ok(link) = self.0.link(drive(&item)) {
                let node = nodes.entry(link.name().to_owned());
                node.or_insert((link, Vec::new())).1.push(item);
            }
        }
        nodes.into_values().collect()
    }
}

/// Sends a batch to one node. Returns the results for the drives that succeeded, which are none if
/// the node does not respond.
async fn send_batch<T: DeserializeOwned>(
    link: Arc<Link>,
    action: &str,
    batch: impl Serialize,
) -> Vec<T> {
    let response = timeout(DEADLINE, link.post_json(&format!("marks/{action}"), &batch)).await;
    response.ok().and_then(Result::ok).unwrap_or_default()
}

#[boxed]
impl MarkStore for NodeMarks {
    async fn read(&self, drive: DriveId) -> io::Result<Option<Mark>> {
        let link = self.0.link(drive).map_err(io::Error::other)?;
        let response = timeout(DEADLINE, link.read_json(&format!("drives/{drive}/mark"))).await?;
        response.map_err(io::Error::other)
    }

    async fn advance(&self, drive: DriveId, from: Option<Mark>, to: Mark) -> io::Result<()> {
        let link = self.0.link(drive).map_err(io::Error::other)?;
        let (path, message) = (format!("drives/{drive}/mark"), AdvanceMark { from, to });
        let response = timeout(DEADLINE, link.post_json(&path, &message)).await?;
        response.map_err(io::Error::other)
    }

    async fn read_all(&self, drives: Vec<DriveId>) -> ReadMarks {
        let nodes = self.by_node(drives.clone(), |drive| *drive).into_iter();
        let reads: Vec<_> = nodes
            .map(|(link, node_drives)| {
                send_batch::<(DriveId, Option<Mark>)>(link, "read", node_drives)
            })
            .collect();
        let found = join_all(reads).await.into_iter().flatten();
        let mut marks: ReadMarks = found.map(|(drive, mark)| (drive, Ok(mark))).collect();
        for drive in drives {
            let missing = || Err(io::Error::other("the drive's node sent no mark"));
            marks.entry(drive).or_insert_with(missing);
        }
        marks
    }

    async fn advance_all(&self, changes: Vec<MarkChange>) -> Vec<DriveId> {
        let nodes = self.by_node(changes, |change| change.drive).into_iter();
        let writes: Vec<_> = nodes
            .map(|(link, node_changes)| send_batch(link, "advance", node_changes))
            .collect();
        join_all(writes).await.concat()
    }

    fn use_epoch(&self, epoch: Epoch) {
        for link in self.0.shared.links.read().values() {
            link.use_epoch(epoch);
        }
    }

    fn session(&self, drive: DriveId) -> Option<u64> {
        let link = self.0.link(drive).ok()?;
        let state = link.poll_state.lock();
        let session = state.view.as_ref()?.session;
        (state.failed < MAX_FAILED_POLLS).then_some(session)
    }
}

/// Timeout for a request about marks. It is longer than the 2 s for which a node waits for its
/// disks, so one hung disk does not cost the results of the node's other drives.
const DEADLINE: Duration = Duration::from_secs(3);
