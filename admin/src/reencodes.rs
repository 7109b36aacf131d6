//! Re-encodes: the objects of a bucket that were written under another policy are brought over.

use std::collections::BTreeMap;

use holdfast_metadata::MetadataError;
use holdfast_metadata::reencode::{Amount, JobError, JobKind, JobState, ReencodeJob, Stage};
use serde::{Deserialize, Serialize};

use crate::Admin;
use crate::error::AdminError;
use crate::route::{Answered, Asked, Route, created, ok, routes};
use crate::status::CountView;

pub(crate) const ROUTES: &[Route] = routes![
    GET "/admin/v1/reencodes" => list,
    GET "/admin/v1/buckets/{bucket}/reencode" => show,
    POST "/admin/v1/buckets/{bucket}/reencode" => start,
    POST "/admin/v1/buckets/{bucket}/reencode/pause" => pause,
    POST "/admin/v1/buckets/{bucket}/reencode/resume" => resume,
    POST "/admin/v1/buckets/{bucket}/reencode/cancel" => cancel,
];

/// Re-encodes that one answer lists.
const MAX_REENCODES: usize = 1000;

/// The body of `POST /admin/v1/buckets/NAME/reencode`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StartReencode {
    /// Only objects whose keys begin with this.
    pub prefix: String,
    /// Only count what would be moved.
    pub dry_run: bool,
}

/// `GET /admin/v1/reencodes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReencodesView {
    /// The newest of each bucket, newest first.
    pub reencodes: Vec<ReencodeView>,
}

/// A re-encode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    pub state: JobState,
    /// `counting`, then `moving`.
    pub stage: Stage,
    /// When it was begun, in milliseconds since 1970.
    pub created_ms: u64,
    /// When it ended.
    pub ended_ms: Option<u64>,
    /// What there was to move when it was counted, by layouts; a blob counts once for each object
    /// that refers to it.
    pub planned: BTreeMap<String, CountView>,
    /// All of that.
    pub planned_in_all: CountView,
    /// As much of it as is behind.
    pub done: CountView,
    /// Blobs that were moved.
    pub moved: CountView,
    /// Blobs that could not be moved.
    pub failed: CountView,
    /// Blobs that were looked at.
    pub met: CountView,
    /// Bytes of objects a second, rests and all.
    pub bytes_per_second: u64,
    /// Seconds that are left at that rate; `null` while it is not known.
    pub eta_seconds: Option<u64>,
    /// Why it does not get on now; empty when it does.
    pub waiting_for: String,
    /// The last blobs that could not be moved, and why.
    pub errors: Vec<JobError>,
    /// In a store of several regions, those that have not finished.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfinished_in: Vec<String>,
}

impl ReencodeView {
    fn of(admin: &Admin, job: ReencodeJob) -> Self {
        let regions = job.unfinished_in.iter();
        let regions = regions.map(|it| it.as_ref().unwrap_or(&admin.facts.first_region));
        let progress = job.progress;
        let is_open = job.state.is_open();
        Self {
            job: job.number,
            bucket: job.bucket_name,
            prefix: String::from_utf8_lossy(&job.prefix).into_owned(),
            dry_run: job.kind == JobKind::DryRun,
            state: job.state,
            stage: progress.stage,
            created_ms: job.created_ms,
            ended_ms: job.ended_ms,
            planned_in_all: progress.planned_in_all().into(),
            done: progress.settled.into(),
            moved: progress.moved.into(),
            failed: progress.failed.into(),
            met: progress.met.into(),
            bytes_per_second: progress.bytes_per_second(),
            eta_seconds: progress.eta_seconds().filter(|_| is_open),
            planned: progress
                .planned
                .into_iter()
                .map(|(change, amount)| (change, amount.into()))
                .collect(),
            waiting_for: progress.waiting_for,
            errors: progress.errors,
            unfinished_in: regions.map(ToString::to_string).collect(),
        }
    }
}

impl From<Amount> for CountView {
    fn from(amount: Amount) -> Self {
        Self {
            count: amount.blobs,
            bytes: amount.bytes,
        }
    }
}

async fn list(admin: &Admin, _: &Asked) -> Answered {
    let jobs = admin.metadata.reencodes(MAX_REENCODES).await?;
    let reencodes = jobs
        .into_iter()
        .map(|job| ReencodeView::of(admin, job))
        .collect();
    ok(&ReencodesView { reencodes })
}

async fn show(admin: &Admin, asked: &Asked) -> Answered {
    let bucket = admin.metadata.bucket(asked.at("bucket")).await?;
    match admin.metadata.reencode_of(bucket.id).await? {
        Some(job) => ok(&ReencodeView::of(admin, job)),
        None => Err(AdminError::not_found(format!(
            "bucket {} was never re-encoded",
            bucket.name
        ))),
    }
}

async fn start(admin: &Admin, asked: &Asked) -> Answered {
    let (bucket, start) = (asked.at("bucket"), asked.body_if_any::<StartReencode>()?);
    let kind = if start.dry_run {
        JobKind::DryRun
    } else {
        JobKind::Reencode
    };
    let prefix = start.prefix.as_bytes();
    match admin.metadata.start_reencode(bucket, prefix, kind).await {
        Ok(job) => created(&ReencodeView::of(admin, job)),
        Err(MetadataError::Exists(_)) => Err(AdminError::exists(format!(
            "bucket {bucket} is being re-encoded already: look at it with `status`, end it with \
             `cancel`"
        ))),
        Err(error) => Err(error.into()),
    }
}

async fn pause(admin: &Admin, asked: &Asked) -> Answered {
    tell(admin, asked, JobState::Paused).await
}

async fn resume(admin: &Admin, asked: &Asked) -> Answered {
    tell(admin, asked, JobState::Running).await
}

async fn cancel(admin: &Admin, asked: &Asked) -> Answered {
    tell(admin, asked, JobState::Cancelled).await
}

async fn tell(admin: &Admin, asked: &Asked, state: JobState) -> Answered {
    let bucket = asked.at("bucket");
    match admin.metadata.tell_reencode(bucket, state).await {
        Ok(job) => ok(&ReencodeView::of(admin, job)),
        Err(MetadataError::NotFound(_)) => Err(AdminError::exists(format!(
            "bucket {bucket} is not being re-encoded"
        ))),
        Err(error) => Err(error.into()),
    }
}
