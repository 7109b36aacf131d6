//! The API for verifying a running store.

use holdfast_model::verification::Depth;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::endpoint::{WorkerChoice, endpoints};

endpoints! {
    /// Shows the running or the last verification.
    GetVerification: GET "/admin/v1/verify",
        () => VerifyView, worker(WorkerChoice::Verifier);
    /// Starts a verification.
    StartVerification: POST "/admin/v1/verify",
        BeginVerify => VerifyView, accepted();
    /// Stops the running verification.
    StopVerification: DELETE "/admin/v1/verify",
        () => VerifyView, worker(WorkerChoice::Verifier);
}

/// The body of `POST /admin/v1/verify`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct BeginVerify {
    /// The depth of the verification.
    #[cfg_attr(test, schemars(with = "String"))]
    pub depth: Depth,
}

/// The state of a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum VerifyState {
    /// No verification has run since the process started.
    Never,
    /// It is running.
    Running,
    /// It finished and has a report.
    Ended,
    /// It was stopped before it finished.
    Stopped,
    /// It failed before it finished.
    Failed,
}

/// `GET /admin/v1/verify`: the running verification, or else the last one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct VerifyView {
    /// Its state.
    pub state: VerifyState,
    /// Its depth.
    #[cfg_attr(test, schemars(with = "String"))]
    pub depth: Depth,
    /// The current phase, as text.
    pub phase: String,
    /// Items of this phase that are done.
    pub done: u64,
    /// Items of this phase in total.
    pub total: u64,
    /// Whether `total` is an estimate, as it is in a large store.
    pub is_total_estimated: bool,
    /// Estimated seconds left in this phase, if known.
    pub left_seconds: Option<u64>,
    /// The number of broken items found so far.
    pub broken: u64,
    /// The number of items with reduced redundancy found so far.
    pub degraded: u64,
    /// Why it failed.
    pub error: Option<String>,
    /// What it found, as `holdfast verify --json` prints it.
    pub report: Option<Value>,
}
