//! The API for re-encode jobs.
//!
//! A *re-encode* converts a bucket's existing objects to its current storage policy. A *blob* is
//! the stored bytes of one PUT or part.

use std::collections::BTreeMap;

use holdfast_model::reencode::{JobError, JobState, Stage};
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::status::CountView;

endpoints! {
    /// Lists the newest re-encode of each bucket.
    ListReencodes: GET "/admin/v1/reencodes",
        () => ReencodesView;
    /// Shows the newest re-encode of a bucket.
    GetReencode(bucket): GET "/admin/v1/buckets/{bucket}/reencode",
        () => ReencodeView;
    /// Starts a re-encode.
    StartReencode(bucket): POST "/admin/v1/buckets/{bucket}/reencode",
        StartReencode => ReencodeView, created();
    /// Pauses a re-encode.
    PauseReencode(bucket): POST "/admin/v1/buckets/{bucket}/reencode/pause",
        () => ReencodeView;
    /// Resumes a re-encode.
    ResumeReencode(bucket): POST "/admin/v1/buckets/{bucket}/reencode/resume",
        () => ReencodeView;
    /// Cancels a re-encode.
    CancelReencode(bucket): POST "/admin/v1/buckets/{bucket}/reencode/cancel",
        () => ReencodeView;
}

/// The body of `POST /admin/v1/buckets/NAME/reencode`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct StartReencode {
    /// Only objects whose keys begin with this.
    pub prefix: String,
    /// Only count what would be moved.
    pub dry_run: bool,
}

/// `GET /admin/v1/reencodes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReencodesView {
    /// The newest of each bucket, newest first.
    pub reencodes: Vec<ReencodeView>,
}

/// A re-encode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReencodeView {
    /// Its number.
    pub job: u64,
    /// Its bucket.
    pub bucket: String,
    /// Only objects whose keys begin with this.
    pub prefix: String,
    /// Whether it only counts.
    pub dry_run: bool,
    /// `running`, `paused`, `cancelled` or `done`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub state: JobState,
    /// `counting`, then `moving`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub stage: Stage,
    /// When it started, in milliseconds since 1970.
    pub created_ms: u64,
    /// When it ended.
    pub ended_ms: Option<u64>,
    /// The data to move, as counted at the start, by change of layout. A blob counts once for each
    /// object that refers to it.
    pub planned: BTreeMap<String, CountView>,
    /// The total of `planned`.
    pub planned_in_all: CountView,
    /// The part of that total that has been processed.
    pub done: CountView,
    /// Blobs that were moved.
    pub moved: CountView,
    /// Blobs that could not be moved.
    pub failed: CountView,
    /// Blobs that were examined.
    pub met: CountView,
    /// Object bytes a second, including pauses for throttling.
    pub bytes_per_second: u64,
    /// Seconds that are left at that rate; `null` while it is not known.
    pub eta_seconds: Option<u64>,
    /// Why it is blocked; empty if it is not.
    pub waiting_for: String,
    /// The last blobs that could not be moved, and why.
    #[cfg_attr(test, schemars(with = "Vec<crate::api::JsonObject>"))]
    pub errors: Vec<JobError>,
    /// In a store of several regions, those that have not finished.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfinished_in: Vec<String>,
}
