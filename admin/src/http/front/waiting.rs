//! The admin listener of a process that serves its drives and waits for the metadata database.

use std::time::{Duration, Instant};

use axum::body::Body;
use holdfast_admin_api::api::{GetHealth, GetReadiness};
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::status::probes::{HealthView, Readiness, STARTING};
use holdfast_macros::boxed;
use holdfast_net::server::RequestId;
use http::{Request, Response, StatusCode};

use crate::http::error::AdminError;
use crate::http::listener::AdminService;
use crate::http::open::{UnsignedAccess, has_parameter};
use crate::http::response::with_common_headers;
use crate::status::probes::{health_response, readiness_response};

/// An admin service that reports the process as alive but not ready. Without the database no client
/// can be authenticated, so the details are only in the log.
pub struct WaitingFront {
    /// When the process began to wait.
    pub since: Instant,
}

impl WaitingFront {
    fn reason(&self) -> String {
        match self.since.elapsed() < NORMAL_STARTUP_TIME {
            true => format!("{STARTING}, and is waiting for the metadata database"),
            false => WAITING_MESSAGE.to_owned(),
        }
    }
}

#[boxed]
impl AdminService for WaitingFront {
    async fn respond(&self, request: Request<Body>) -> Response<Body> {
        let id = request.extensions().get().copied();
        let id = id.unwrap_or_else(RequestId::generate);
        let (head, _) = request.into_parts();
        let response = match head.uri.path() {
            // The S3 port is still closed, so fail the load balancer's check. The plain liveness
            // check passes.
            GetHealth::PATH => health_response(&HealthView {
                healthy: !has_parameter(&head, "balancer"),
                rank: None,
            }),
            GetReadiness::PATH => {
                let readiness = Readiness {
                    reads: false,
                    writes: false,
                    reasons: vec![self.reason()],
                };
                readiness_response(readiness, UnsignedAccess::Full, false, None).await
            }
            _ => {
                let status = StatusCode::SERVICE_UNAVAILABLE;
                AdminError::new(status, "ServiceUnavailable", self.reason()).response(id)
            }
        };
        with_common_headers(response.map(Body::new), id)
    }
}

/// Duration of a normal start: enough to connect to a distant leader and migrate the schema.
const NORMAL_STARTUP_TIME: Duration = Duration::from_secs(20);

const WAITING_MESSAGE: &str = "this process is waiting for the metadata database: check that PostgreSQL \
                       runs and has a leader. The process's log has the connection error";
