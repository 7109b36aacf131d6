//! The marks on the drives of storage nodes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_types::DriveId;
use holdfast_types::mark::{Epoch, Mark, MarkStore};
use http::Method;
use tokio::time::timeout;

use crate::client::sent::Sent;
use crate::client::{AskError, RemoteStore, read};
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

    fn use_epoch(&self, epoch: Epoch) {
        for link in read(&self.0.shared.links).values() {
            link.use_epoch(epoch);
        }
    }

    fn session(&self, drive: DriveId) -> Option<u64> {
        Some(self.0.link(drive).ok()?.view().ok()?.session)
    }
}

/// Longer than a node waits for its disk.
const DEADLINE: Duration = Duration::from_secs(3);
