//! Completes the list of background tasks (`holdfast admin worker list`) with data from other
//! processes.
//!
//! A *lease* is the right to run a task, which one process holds at a time. Only that process knows
//! the task's state, and the others list it as `standby`. So a gateway queries the lease holders
//! too.

use axum::body::Body;
use futures::future::join_all;
use holdfast_admin_api::maintenance::workers::{WorkerView, WorkersView};
use holdfast_metadata::cluster::ProcessRole;
use http::request::Parts;
use http::{Response, StatusCode};

use super::GatewayFront;
use super::gather::{LIVE_TIMEOUT, view_from, view_of};
use crate::http::error::AdminError;
use crate::http::peer::HEARTBEAT_TIMEOUT_MS;
use crate::http::response::json;
use crate::http::route::Reply;

impl GatewayFront {
    /// Takes one process's `response` to the request `head`, and replaces each `standby` task with
    /// its state at the lease holder. A task whose holder does not respond stays `standby`.
    pub(super) async fn with_leased_workers(
        &self,
        head: &Parts,
        response: Response<Body>,
    ) -> Reply<Response<Body>> {
        if !response.status().is_success() {
            return Ok(response);
        }
        let mut headers = response.headers().clone();
        headers.remove(http::header::CONTENT_LENGTH);
        let list = view_of::<WorkersView>(response).await;
        let mut list =
            list.ok_or_else(|| AdminError::unavailable("the worker's response was interrupted"))?;
        let mut holders = self.metadata.processes().await?;
        holders.retain(|it| {
            it.process.role == ProcessRole::Worker
                && it.seen_ms_ago <= HEARTBEAT_TIMEOUT_MS
                && list
                    .workers
                    .iter()
                    .any(|listed| is_standby_for_holder(listed, &it.process.name))
        });
        let lists = holders
            .iter()
            .map(|it| self.workers_at(it.process.peer_url(), head));
        for (holder, holder_workers) in holders.iter().zip(join_all(lists).await) {
            for worker in holder_workers.into_iter().flatten() {
                let is_same = |it: &&mut WorkerView| {
                    is_standby_for_holder(it, &holder.process.name)
                        && (&it.name, &it.subject) == (&worker.name, &worker.subject)
                };
                if let Some(listed) = list.workers.iter_mut().find(is_same) {
                    *listed = WorkerView {
                        lease: listed.lease.take(),
                        ..worker
                    };
                }
            }
        }
        let mut response = json(StatusCode::OK, &list).map(Body::new);
        response.headers_mut().extend(headers);
        Ok(response)
    }

    async fn workers_at(&self, address: String, head: &Parts) -> Option<Vec<WorkerView>> {
        let list = view_from::<WorkersView>(&self.facts.https, &address, head);
        let list = tokio::time::timeout(LIVE_TIMEOUT, list).await.ok()??;
        Some(list.workers)
    }
}

fn is_standby_for_holder(worker: &WorkerView, process: &str) -> bool {
    worker.state == "standby" && worker.lease.as_ref().is_some_and(|it| it.holder == process)
}
