//! The marks on the drives of storage nodes.
//!
//! A node gets one request for all its drives. One that refuses it, as those before 0.12.0 do, gets one for each.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use holdfast_types::DriveId;
use holdfast_types::mark::{Epoch, Mark, MarkChange, MarkStore, ReadMarks};
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::{FAILURES, Link};
use crate::client::sent::Sent;
use crate::client::{AskError, RemoteStore};
use crate::message::{Failure, PROTOCOL};
use crate::server::AdvanceMark;

struct NodeMarks(RemoteStore);

impl RemoteStore {
    /// The marks of the drives of all regions.
    #[must_use]
    pub fn marks(&self) -> Arc<dyn MarkStore> {
        Arc::new(NodeMarks(self.clone()))
    }
}

impl NodeMarks {
    /// Groups items by the node of their drive. Leaves out those whose drive no node has.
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

    async fn read_node(&self, link: Arc<Link>, drives: Vec<DriveId>) -> ReadMarks {
        if let Some(marks) = send_batch::<(DriveId, Option<Mark>)>(&link, "read", &drives).await {
            return marks
                .into_iter()
                .map(|(drive, mark)| (drive, Ok(mark)))
                .collect();
        }
        let reads: Vec<_> = drives.iter().map(|drive| self.read(*drive)).collect();
        drives.into_iter().zip(join_all(reads).await).collect()
    }

    async fn advance_node(&self, link: Arc<Link>, changes: Vec<MarkChange>) -> Vec<DriveId> {
        if let Some(durable) = send_batch(&link, "advance", &changes).await {
            return durable;
        }
        let writes: Vec<_> = changes
            .iter()
            .map(|it| self.advance(it.drive, it.from, it.to))
            .collect();
        let results = changes.into_iter().zip(join_all(writes).await);
        results
            .filter_map(|(it, result)| result.ok().map(|()| it.drive))
            .collect()
    }
}

/// The results for the drives that succeeded: none if the node does not respond. `None` if it refuses the batch.
async fn send_batch<T: DeserializeOwned>(
    link: &Link,
    action: &str,
    batch: &impl Serialize,
) -> Option<Vec<T>> {
    let body = serde_json::to_vec(batch).expect("marks have text keys");
    let path = format!("/v{PROTOCOL}/marks/{action}");
    let request = async {
        match link
            .ask(Method::POST, &path, |_| {}, Sent::Whole(body.into()))
            .await
        {
            Err(AskError::Failed(_)) => None,
            response => Some(link.json(response).await.unwrap_or_default()),
        }
    };
    timeout(DEADLINE, request).await.unwrap_or(Some(Vec::new()))
}

#[async_trait]
impl MarkStore for NodeMarks {
    async fn read(&self, drive: DriveId) -> io::Result<Option<Mark>> {
        let link = self.0.link(drive).map_err(io::Error::other)?;
        let path = format!("/v{PROTOCOL}/drives/{drive}/mark");
        let request = async {
            match link.ask(Method::GET, &path, |_| {}, Sent::nothing()).await {
                // A node's response to a request that it does not know.
                Err(AskError::Failed(Failure::Invalid { message }))
                    if message.starts_with("there is no ") =>
                {
                    Err(io::ErrorKind::Unsupported.into())
                }
                response => link.json(response).await.map_err(io::Error::other),
            }
        };
        timeout(DEADLINE, request).await?
    }

    async fn advance(&self, drive: DriveId, from: Option<Mark>, to: Mark) -> io::Result<()> {
        let link = self.0.link(drive).map_err(io::Error::other)?;
        let (path, message) = (format!("drives/{drive}/mark"), AdvanceMark { from, to });
        let response = timeout(DEADLINE, link.tell(&path, &message)).await?;
        response.map_err(io::Error::other)
    }

    async fn read_all(&self, drives: Vec<DriveId>) -> ReadMarks {
        let nodes = self.by_node(drives.clone(), |drive| *drive).into_iter();
        let reads: Vec<_> = nodes.map(|(link, own)| self.read_node(link, own)).collect();
        let mut marks: ReadMarks = join_all(reads).await.into_iter().flatten().collect();
        for drive in drives {
            let missing = || Err(io::Error::other("the drive's node sent no mark"));
            marks.entry(drive).or_insert_with(missing);
        }
        marks
    }

    async fn advance_all(&self, changes: Vec<MarkChange>) -> Vec<DriveId> {
        let nodes = self.by_node(changes, |change| change.drive).into_iter();
        let writes: Vec<_> = nodes
            .map(|(link, own)| self.advance_node(link, own))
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
        let seen = link.seen.lock();
        let session = seen.view.as_ref()?.session;
        (seen.failed < FAILURES).then_some(session)
    }
}

/// Longer than a node waits for its disk.
const DEADLINE: Duration = Duration::from_secs(3);
