//! Adds up the traffic of all gateways.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use holdfast_metadata::cluster::ProcessRole;
use http::request::Parts;
use http::{Request, Response, StatusCode};

use super::{GatewayFront, LIVES_MS, ask};
use crate::error::AdminError;
use crate::origin::name_client;
use crate::route::json;
use crate::traffic::TrafficView;

/// A chart does not wait for a gateway that hangs.
const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_VIEW_LEN: usize = 1 << 20;

impl GatewayFront {
    /// Asks the other gateways only after this one has authorized the request.
    pub(super) async fn traffic_of_all(
        &self,
        mut head: Parts,
    ) -> Result<Response<Body>, AdminError> {
        let own = self
            .catalog
            .handle(Request::from_parts(head.clone(), Body::empty()))
            .await;
        if !own.status().is_success() {
            return Ok(own);
        }
        let own = view_of(own).await;
        let mut all =
            own.ok_or_else(|| AdminError::internal("this gateway's traffic can't be read"))?;
        name_client(&self.metadata, &self.facts.root_access_key, &mut head).await?;
        let mut others = self.metadata.processes().await?;
        others.retain(|it| {
            it.process.role == ProcessRole::Gateway
                && it.seen_ms_ago <= LIVES_MS
                && Some(it.process.id) != self.id
        });
        let views = others.iter().map(|other| async {
            let view = async {
                view_of(
                    ask(&other.process.admin_address, &head, Bytes::new())
                        .await
                        .ok()?,
                )
                .await
            };
            tokio::time::timeout(TIMEOUT, view).await.ok()?
        });
        for view in futures::future::join_all(views).await {
            all.add(view);
        }
        Ok(json(StatusCode::OK, &all).map(Body::new))
    }
}

async fn view_of(response: Response<Body>) -> Option<TrafficView> {
    let body = to_bytes(response.into_body(), MAX_VIEW_LEN).await.ok()?;
    serde_json::from_slice(&body).ok()
}
