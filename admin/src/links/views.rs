//! Converts imports, caches and routes to their API types, for the handlers and for the status. A *route*
//! is the replication of one bucket to one destination bucket.

use holdfast_admin_api::links::caches::CacheView;
use holdfast_admin_api::links::imports::ImportView;
use holdfast_admin_api::links::routes::{KeyProblem, RouteView};
use holdfast_links::{set_aside_bucket, workers};
use holdfast_metadata::cluster::ProcessHeartbeat;
use holdfast_metadata::imports::caches::CacheRecord;
use holdfast_metadata::imports::{Import, ImportPhase, ImportProblem};
use holdfast_metadata::links::{Route, RouteStatus};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::Region;

pub(crate) fn import_view(import: Import) -> ImportView {
    let (job, tally) = (&import.job, import.job.pass.tally.clone());
    let is_progressing = job.phase.is_running() && job.pass.error.is_none();
    // The totals come from the previous pass, and the source may have grown since.
    let total = |known: u64, done| {
        if job.phase == ImportPhase::Counting {
            known
        } else {
            known.max(done)
        }
    };
    ImportView {
        phase: job.phase,
        source_url: job.source.url.clone(),
        source_bucket: job.source.bucket.clone(),
        source_hides_keys: job.source.hides_keys,
        source_is_volume: job.source.volume.is_some(),
        missing_space_bytes: job.source.volume.as_ref().map_or(0, |it| it.missing_bytes),
        releases: job.pass.releases,
        versions_done: tally.versions,
        versions_total: total(job.total_versions, tally.versions),
        bytes_done: tally.bytes,
        bytes_total: total(job.total_bytes, tally.bytes),
        left_seconds: job.pass.left_seconds.filter(|_| is_progressing),
        deleted_at_source: tally.deleted_at_source,
        removed: tally.removed,
        set_aside: tally.set_aside,
        set_aside_bucket: (tally.set_aside > 0)
            .then(|| set_aside_bucket(&import.name, import.bucket)),
        region: job.region.to_string(),
        problems: tally.problems,
        first_problems: key_problems(tally.first_problems),
        error: job.pass.error.clone(),
        bucket: import.name,
        link: import.link,
    }
}

/// Returns the reason why the import waits, if it belongs to another region and no worker runs
/// there.
pub(crate) fn missing_worker(
    import: &ImportView,
    processes: &[ProcessHeartbeat],
    (own_region, first_region): (&Region, &Region),
) -> Option<String> {
    let mut regions = workers::regions_with_workers(processes, first_region).chain([own_region]);
    let step = match import.phase {
        ImportPhase::Verifying => "verify",
        ImportPhase::Finishing | ImportPhase::Locking => "finish",
        ImportPhase::Stopping => "stop",
        _ if import.releases => "release",
        _ => "sync",
    };
    (import.phase.is_running() && regions.all(|it| it.as_str() != import.region)).then(|| format!(
        "region {} has no running worker. To continue in another region, run `holdfast admin import {step} {}` there", import.region, import.bucket))
}

/// Returns all caches.
pub(crate) async fn cache_views(metadata: &Metadata) -> Result<Vec<CacheView>, MetadataError> {
    let mut views = Vec::new();
    for record in metadata.caches(None).await? {
        views.push(cache_view(metadata, record).await?);
    }
    Ok(views)
}

pub(super) async fn cache_view(
    metadata: &Metadata,
    record: CacheRecord,
) -> Result<CacheView, MetadataError> {
    let usage = metadata.bucket_usage(record.bucket).await?;
    let (cache, counts) = (record.cache, record.counts);
    Ok(CacheView {
        bucket: record.name,
        link: cache.link,
        source_bucket: cache.source_bucket,
        region: cache.region.to_string(),
        budget_bytes: cache.budget_bytes,
        max_stale_seconds: cache.max_stale_seconds,
        objects: usage.versions,
        bytes: usage.bytes,
        hits: counts.hits,
        misses: counts.misses,
        fetched_bytes: counts.fetched_bytes,
        saved_bytes: counts.served_bytes.saturating_sub(counts.fetched_bytes),
        is_removed: cache.is_removed,
        error: record.error,
    })
}

pub(super) fn key_problems(problems: Vec<ImportProblem>) -> Vec<KeyProblem> {
    problems
        .into_iter()
        .map(|it| KeyProblem {
            key: it.key,
            reason: it.reason,
        })
        .collect()
}

pub(crate) fn route_view(status: RouteStatus) -> RouteView {
    let Route {
        name,
        plan,
        is_comparing,
        error,
        ..
    } = status.route;
    RouteView {
        bucket: name,
        destination: plan.destination.to_string(),
        is_mirror: plan.is_mirror(),
        pending: status.pending,
        failed: status.failed,
        differences: status.differences,
        lag_seconds: status.lag_ms / 1000,
        objective_seconds: plan
            .rules
            .iter()
            .filter_map(|it| it.objective_seconds)
            .min(),
        is_comparing,
        error,
        failures: Vec::new(),
    }
}
