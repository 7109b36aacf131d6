//! Findings about imports and caches, and about replication to other buckets.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. A *route* is the replication of one bucket to one destination bucket. A *volume*
//! is the data folders of a stopped MinIO, which an import reads directly.

use std::collections::BTreeSet;

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_admin_api::links::caches::CacheView;
use holdfast_admin_api::links::imports::ImportView;
use holdfast_admin_api::links::routes::RouteView;
use holdfast_admin_api::units::{count, duration};
use holdfast_links::{Engine, ReleaseOutlook};
use holdfast_metadata::links::Pair;
use holdfast_metadata::{Metadata, MetadataError};

use super::facts::Facts;
use super::minio_volume;
use crate::links::views::{cache_views, import_view, missing_worker, route_view};

/// Maximum replication lag for rules without `ReplicationTime`.
const DEFAULT_OBJECTIVE_SECONDS: u64 = 15 * 60;

#[derive(Debug, Clone, Default)]
pub(crate) struct LinkFacts {
    pub(crate) routes: Vec<RouteView>,
    pub(crate) caches: Vec<CacheView>,
    /// The imports that still read from their source.
    pub(crate) imports: Vec<ImportView>,
    /// The number of open conflicts of each of these imports, by bucket. A *conflict*, or
    /// difference, is a key that differs from the source and waits for the operator's choice.
    pub(crate) import_differences: Vec<(String, u64)>,
    /// The volumes on which MinIO has been started again since they were copied.
    pub(crate) changed_volumes: BTreeSet<String>,
    /// The buckets that are missing from their MinIO volume, each with whether it can be served
    /// without the volume.
    pub(crate) lost_sources: Vec<(String, bool)>,
    /// The buckets on whose volume MinIO has run again during their import.
    pub(crate) minio_rerun_buckets: BTreeSet<String>,
    pub(crate) release: ReleaseOutlook,
}

impl LinkFacts {
    pub(super) async fn read(metadata: Metadata, engine: Engine) -> Result<Self, MetadataError> {
        let (routes, mut imports) =
            tokio::try_join!(metadata.route_statuses(None), metadata.imports(None))?;
        imports.retain(|it| it.link.is_some());
        let mut import_differences = Vec::new();
        for it in &imports {
            import_differences.push((
                it.name.clone(),
                metadata.open_differences(Pair::import(it.bucket)).await?,
            ));
        }
        let volume_imports = minio_volume::volume_imports(&metadata, &imports).await?;
        Ok(Self {
            import_differences,
            caches: cache_views(&metadata).await?,
            minio_rerun_buckets: minio_volume::minio_rerun_buckets(&imports),
            release: engine.release_outlook(&imports).await?,
            changed_volumes: minio_volume::changed_volumes(&volume_imports).await,
            lost_sources: minio_volume::lost_sources(volume_imports).await,
            routes: routes.into_iter().map(route_view).collect(),
            imports: imports.into_iter().map(import_view).collect(),
        })
    }
}

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let Some(LinkFacts {
        routes,
        caches,
        imports,
        import_differences,
        ..
    }) = facts.background.as_ref().map(|it| &it.links)
    else {
        return Vec::new();
    };
    let routes = summary(routes.iter().filter_map(route_problem)).map(|cause| {
        let risk = "The destination lacks these changes. Failed keys are retried, and conflicts wait for your choice.";
        Finding::new(
            Warning,
            Code::LinkFailing,
            cause,
            risk,
            "`holdfast admin link status` shows the keys and the causes. For a conflict, \
             `holdfast admin link resolve BUCKET --key KEY --keep SIDE` keeps `here`, `there` or `both`.",
        )
    });
    let imports = imports.iter().zip(import_differences);
    let imports =
        summary(imports.filter_map(|(it, open)| import_problem(facts, it, open.1))).map(|cause| {
            let risk = "Some objects are only at the source, so it must stay in service.";
            Finding::new(
                Warning,
                Code::ImportFailing,
                cause,
                risk,
                "`holdfast admin import status` shows the keys and the causes.",
            )
        });
    let failure = |it: &CacheView| {
        Some(format!(
            "cache {} is failing: {}",
            it.bucket,
            it.error.as_ref()?
        ))
    };
    let caches = summary(caches.iter().filter_map(failure)).map(|cause| {
        Finding::new(
            Warning,
            Code::CacheFailing,
            cause,
            "Reads that need the source may fail, and objects may not be copied. Pinned prefixes that are ready are served.",
            "`holdfast admin cache status` shows the cause for each cache.",
        )
    });
    routes.into_iter().chain(imports).chain(caches).collect()
}

fn summary(mut causes: impl Iterator<Item = String>) -> Option<String> {
    let first = causes.next()?;
    Some(match causes.count() {
        0 => first,
        more => format!("{first} (and {more} more)"),
    })
}

fn route_problem(route: &RouteView) -> Option<String> {
    let problem = match &route.error {
        Some(error) => format!("is waiting: {error}"),
        None if route.differences > 0 => {
            format!("has {}", count(route.differences, "open conflict"))
        }
        None if route.failed > 0 => format!("has set aside {}", count(route.failed, "key")),
        None if route.lag_seconds
            > route.objective_seconds.unwrap_or(DEFAULT_OBJECTIVE_SECONDS) =>
        {
            format!("is {} behind", duration(route.lag_seconds))
        }
        None => return None,
    };
    Some(format!(
        "replication of bucket {} to {} {problem}",
        route.bucket, route.destination
    ))
}

fn import_problem(facts: &Facts, import: &ImportView, differences: u64) -> Option<String> {
    let regions = (&facts.region, &facts.first_region);
    let no_worker = facts
        .records
        .iter()
        .find_map(|it| missing_worker(import, &it.processes, regions));
    let problem = match no_worker.as_ref().or(import.error.as_ref()) {
        Some(error) => format!("is waiting: {error}"),
        None if differences > 0 => format!("has {}", count(differences, "open conflict")),
        None if import.problems > 0 => {
            format!("has problems with {}", count(import.problems, "key"))
        }
        None => return None,
    };
    Some(format!("the import of bucket {} {problem}", import.bucket))
}
