//! The API for health, readiness and metrics.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::findings::Finding;

endpoints! {
    /// Reports that the process runs. Needs no signature. With `balancer`, the status is 503 if clients should use another gateway.
    GetHealth(; balancer): GET "/healthz",
        () => HealthView;
    /// Reports readiness, with status 503 if not ready. Other machines need a signature to see the reasons.
    GetReadiness(; writes, findings): GET "/readyz",
        () => ReadyView;
    /// Returns the metrics in Prometheus' text format. This machine and configured readers need no signature.
    GetMetrics: GET "/metrics",
        () => String;
}

/// `GET /healthz`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HealthView {
    /// Always true, except with `?balancer`.
    pub healthy: bool,
    /// With `?balancer`: gateways compare this number. Higher is better.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<u8>,
}

impl HealthView {
    /// The response of a running process.
    pub const RUNNING: Self = Self {
        healthy: true,
        rank: None,
    };
}

/// `GET /readyz`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReadyView {
    /// Whether reads can be served; with `?writes`, writes too.
    pub ready: bool,
    /// Whether reads and writes work, and the reasons if they don't.
    #[serde(flatten)]
    pub readiness: Readiness,
    /// With `?findings`, for clients that see the reasons: the findings that need no worker and no database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub findings: Option<Vec<Finding>>,
}

/// What can be served now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Readiness {
    /// Objects can be read: the metadata answers and enough drives can be read.
    pub reads: bool,
    /// Objects can be written: what reads need, and each policy in use can be placed.
    pub writes: bool,
    /// Everything that is not as it should be, in words for an operator.
    pub reasons: Vec<String>,
}

/// The prefix of the error with which a process refuses requests during its first seconds. Such a
/// request can be retried.
pub const STARTING: &str = "this process is starting";
