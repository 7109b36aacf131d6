//! Handlers for re-encodes, which convert a bucket's objects that were written under another policy
//! to the current policy.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint;
use holdfast_admin_api::status::CountView;
use holdfast_admin_api::storage::reencodes::{ReencodeView, ReencodesView};
use holdfast_metadata::MetadataError;
use holdfast_metadata::placement::reencode::{Amount, JobKind, JobState, ReencodeJob};

use crate::catalog::Catalog;
use crate::http::access::Caller;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: list, show, start, pause, resume, cancel);

/// Maximum number of re-encodes in one response.
const MAX_REENCODES: usize = 1000;

fn reencode_view(catalog: &Catalog, job: ReencodeJob) -> ReencodeView {
    let regions = job.unfinished_in.iter();
    let regions = regions.map(|it| it.as_ref().unwrap_or(&catalog.facts.first_region));
    let progress = job.progress;
    let is_open = job.state.is_open();
    ReencodeView {
        job: job.number,
        bucket: job.bucket_name,
        prefix: String::from_utf8_lossy(&job.prefix).into_owned(),
        dry_run: job.kind == JobKind::DryRun,
        state: job.state,
        stage: progress.stage,
        created_ms: job.created_ms,
        ended_ms: job.ended_ms,
        planned_in_all: amount_view(progress.planned_in_all()),
        done: amount_view(progress.settled),
        moved: amount_view(progress.moved),
        failed: amount_view(progress.failed),
        met: amount_view(progress.met),
        bytes_per_second: progress.bytes_per_second(),
        eta_seconds: progress.eta_seconds().filter(|_| is_open),
        planned: progress
            .planned
            .into_iter()
            .map(|(change, amount)| (change, amount_view(amount)))
            .collect(),
        waiting_for: progress.waiting_for,
        errors: progress.errors,
        unfinished_in: regions.map(ToString::to_string).collect(),
    }
}

fn amount_view(amount: Amount) -> CountView {
    CountView {
        count: amount.blobs,
        bytes: amount.bytes,
    }
}

async fn view(catalog: &Catalog, caller: &Caller, job: ReencodeJob) -> Reply<ReencodeView> {
    let mut view = reencode_view(catalog, job);
    let mut filter = caller.key_filter(&catalog.metadata);
    for it in &mut view.errors {
        filter.hide(&view.bucket, [&mut it.key]).await?;
    }
    Ok(view)
}

async fn list(catalog: &Catalog, call: &Call<api::ListReencodes>) -> Reply<ReencodesView> {
    let mut reencodes = Vec::new();
    for job in catalog.metadata.reencodes(MAX_REENCODES).await? {
        reencodes.push(view(catalog, call.caller()?, job).await?);
    }
    Ok(ReencodesView { reencodes })
}

async fn show(catalog: &Catalog, call: &Call<api::GetReencode>) -> Reply<ReencodeView> {
    let bucket = catalog.metadata.bucket(&call.params.bucket).await?;
    match catalog.metadata.reencode_of(bucket.id).await? {
        Some(job) => view(catalog, call.caller()?, job).await,
        None => Err(AdminError::not_found(format!(
            "bucket {} was never re-encoded",
            bucket.name
        ))),
    }
}

async fn start(catalog: &Catalog, call: &Call<api::StartReencode>) -> Reply<ReencodeView> {
    let (bucket, start) = (call.params.bucket.as_str(), call.body_or_default()?);
    let kind = if start.dry_run {
        JobKind::DryRun
    } else {
        JobKind::Reencode
    };
    let prefix = start.prefix.as_bytes();
    match catalog.metadata.start_reencode(bucket, prefix, kind).await {
        Ok(job) => Ok(reencode_view(catalog, job)),
        Err(MetadataError::Exists(_)) => Err(AdminError::conflict(format!(
            "bucket {bucket} is already being re-encoded: use `status` to see the progress, or \
             `cancel` to stop it"
        ))),
        Err(error) => Err(error.into()),
    }
}

async fn pause(catalog: &Catalog, call: &Call<api::PauseReencode>) -> Reply<ReencodeView> {
    set_state(catalog, call, &call.params.bucket, JobState::Paused).await
}

async fn resume(catalog: &Catalog, call: &Call<api::ResumeReencode>) -> Reply<ReencodeView> {
    set_state(catalog, call, &call.params.bucket, JobState::Running).await
}

async fn cancel(catalog: &Catalog, call: &Call<api::CancelReencode>) -> Reply<ReencodeView> {
    set_state(catalog, call, &call.params.bucket, JobState::Cancelled).await
}

async fn set_state(
    catalog: &Catalog,
    call: &Call<impl Endpoint>,
    bucket: &str,
    state: JobState,
) -> Reply<ReencodeView> {
    let caller = call.caller()?;
    match catalog.metadata.set_reencode_state(bucket, state).await {
        Ok(job) => view(catalog, caller, job).await,
        Err(MetadataError::NotFound(_)) => Err(AdminError::conflict(format!(
            "bucket {bucket} is not being re-encoded"
        ))),
        Err(error) => Err(error.into()),
    }
}
