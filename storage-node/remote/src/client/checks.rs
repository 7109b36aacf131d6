//! Requests about the checks that nodes run on their own drives.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_storage_node::{DriveStats, ScrubProgress};
use holdfast_types::{DriveId, StoreError};
use http::{Method, StatusCode};
use tokio::time::timeout;

use super::link::Link;
use super::request_body::OutgoingBody;
use super::{RemoteStore, RequestError};
use crate::message::{PROTOCOL, io_error};

/// Timeout for a scrub request. It is short because an operator is waiting for the response.
const SCRUB_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the drives' counters. It is well below Prometheus' default scrape timeout of 10 s.
const STATS_TIMEOUT: Duration = Duration::from_secs(2);

impl RemoteStore {
    /// Returns the counters and scrub progress of the drives in this store's region, or of all
    /// drives if it has none. Nodes that do not respond in time are left out.
    #[boxed]
    pub async fn drive_stats(&self) -> Vec<(DriveId, DriveStats, ScrubProgress)> {
        let mut links: Vec<Arc<Link>> = self.shared.links.read().values().cloned().collect();
        links.retain(|link| {
            link.view()
                .is_ok_and(|node| self.includes_region(&node.region))
        });
        let mut requests = Vec::new();
        for link in links {
            requests.push(async move {
                let response = timeout(STATS_TIMEOUT, link.read_json("stats")).await;
                let mut drives: Vec<(DriveId, DriveStats, ScrubProgress)> =
                    response.ok().and_then(Result::ok).unwrap_or_default();
                // Keep only the drives that the metadata records on this node. A node also reports
                // drives that were removed from the store, and copies of another node's drives.
                drives.retain(|it| {
                    self.link(it.0)
                        .is_ok_and(|owner| owner.name() == link.name())
                });
                drives
            });
        }
        join_all(requests).await.concat()
    }

    /// Starts a scrub cycle on the nodes of all regions. Returns an error message for each node that did not confirm it.
    #[boxed]
    pub async fn request_scrub(&self) -> Vec<String> {
        let links: Vec<Arc<Link>> = self.shared.links.read().values().cloned().collect();
        let mut requests = Vec::new();
        for link in links {
            requests.push(async move {
                match timeout(SCRUB_TIMEOUT, link.post_json::<()>("scrub", &())).await {
                    Ok(response) => response.err().map(|error| error.to_string()),
                    Err(_) => Some(format!("node {} did not respond", link.name())),
                }
            });
        }
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// See [`holdfast_types::FragmentStore::check_files`].
    pub(super) async fn request_file_check(
        &self,
        drive: DriveId,
        check: u64,
    ) -> Result<bool, StoreError> {
        let path = format!("/v{PROTOCOL}/drives/{drive}/file-checks/{check}");
        let link = self.link(drive)?;
        match link
            .send(Method::POST, &path, |_| {}, OutgoingBody::empty())
            .await
        {
            Ok(response) => Ok(response.status() != StatusCode::ACCEPTED),
            Err(RequestError::Failed(failure)) => Err(io_error(drive, format!("{failure:?}"))),
            Err(RequestError::NodeUnreachable(error)) => Err(io_error(drive, error)),
        }
    }
}
