//! The background workers `import` and `links`. Their steps only start and cancel jobs.
//!
//! `import` runs one job for each bucket that is being copied from another S3 service, or that
//! caches one. `links` runs one for each *route*: a bucket and one destination to which it is
//! replicated. A *link* is the stored address and key of another service. Each worker runs in one
//! process at a time, which holds its *lease*.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::cluster::{ProcessHeartbeat, ProcessRole};
use holdfast_metadata::imports::caches::CacheRecord;
use holdfast_metadata::imports::{Import, ImportPhase};
use holdfast_metadata::links::{Comparison, Link, Route, RoutePlan};
use holdfast_metadata::model::BucketId;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_runtime::{Backoff, TaskSet};
use holdfast_types::Region;
use holdfast_workers::{Progress, ProgressCounts, WorkError, Worker};
use uuid::Uuid;

use crate::Engine;
use crate::TransferError;

/// The name of [`ImportWorker`].
pub const IMPORT: &str = "import";
/// The name of [`LinkWorker`].
pub const LINKS: &str = "links";
/// Maximum number of concurrent imports. Each holds a few pages of its source's listing in memory.
const CONCURRENT_IMPORTS: usize = 8;
const RETRY: Backoff = Backoff::from_millis(500, 15_000);
const COMPARE_EVERY_MS: u64 = 7 * 24 * 3_600_000;

/// If an operator has paused the worker, returns a message that explains why its transfers wait.
#[boxed]
pub async fn pause_notice(
    metadata: &Metadata,
    worker: &str,
) -> Result<Option<String>, MetadataError> {
    let orders = metadata.worker_orders().await?;
    Ok(orders
        .iter()
        .any(|it| it.name == worker && it.paused)
        .then(|| format!("the worker is paused: run `holdfast admin worker resume {worker}`")))
}

/// Returns the region of each running worker process. `first_region` is the cluster's first region, which
/// is assumed for a process that reports none.
pub fn regions_with_workers<'a>(
    processes: &'a [ProcessHeartbeat],
    first_region: &'a Region,
) -> impl Iterator<Item = &'a Region> {
    processes
        .iter()
        .filter(|it| it.may_serve() && it.process.role == ProcessRole::Worker)
        .map(move |it| it.process.region.as_ref().unwrap_or(first_region))
}

fn count_with_noun(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

async fn pause(is_in_use: bool) {
    tokio::time::sleep(Duration::from_millis(if is_in_use { 200 } else { 1000 })).await;
}

/// Returns the settings of all links by name. A job is restarted when the settings of its link
/// change. Temporary keys are left out, so that a renewal restarts nothing: the new key is passed
/// to the open connection instead.
async fn links_by_name(engine: &Engine) -> Result<HashMap<Option<String>, Link>, WorkError> {
    let mut links = HashMap::new();
    for link in engine.metadata.links(None).await? {
        links.insert(Some(link.name.clone()), link.without_temporary_key());
        if link.settings.is_temporary {
            let _error_is_reported_by_the_jobs = engine.open_link(link).await;
        }
    }
    Ok(links)
}

/// Copies and verifies the buckets that are imported into this worker's region, and fills its
/// caches.
pub struct ImportWorker {
    metadata: Metadata,
    engine: Engine,
    jobs: TaskSet<BucketId, (u64, Option<Link>), TransferError>,
    running: Vec<Import>,
    /// The job of each cache, with whether the cache was removed.
    cache_jobs: TaskSet<BucketId, (bool, Option<Link>), TransferError>,
}

impl ImportWorker {
    /// Creates the worker `import`.
    pub fn new(metadata: Metadata, engine: Engine) -> Self {
        Self {
            metadata,
            engine,
            jobs: TaskSet::new(RETRY),
            running: Vec::new(),
            cache_jobs: TaskSet::new(RETRY),
        }
    }

    fn start_caches(&mut self, caches: Vec<CacheRecord>, links: &HashMap<Option<String>, Link>) {
        let settings = |it: &CacheRecord| {
            let link = links.get(&Some(it.cache.link.clone()));
            (it.cache.is_removed, link.cloned())
        };
        let wanted: HashMap<_, _> = caches.iter().map(|it| (it.bucket, settings(it))).collect();
        self.cache_jobs.retain(|id, it| wanted.get(id) == Some(it));
        for cache in caches {
            self.cache_jobs.start(cache.bucket, settings(&cache), || {
                self.engine.clone().run_cache(cache, self.metadata.clone())
            });
        }
    }

    fn cancel_all(&mut self) {
        self.jobs.cancel_all();
        self.cache_jobs.cancel_all();
    }
}

#[boxed]
impl Worker for ImportWorker {
    fn name(&self) -> &'static str {
        IMPORT
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    fn is_regional(&self) -> bool {
        true
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        self.jobs.collect(report_failure);
        self.running = self.metadata.imports(None).await?;
        // An import whose bucket was deleted has an empty name. It gets a job too, which cleans up
        // its records.
        self.running.retain(|it| {
            it.name.is_empty()
                || it.job.phase.is_running() && it.job.region == *self.metadata.region()
        });
        self.cache_jobs.collect(report_failure);
        let mut caches = self.metadata.caches(None).await?;
        // Any region deletes a removed cache, because its own region may be lost.
        caches.retain(|it| it.cache.is_removed || it.cache.region == *self.metadata.region());
        if self.running.is_empty() && caches.is_empty() {
            self.cancel_all();
            return Ok(Progress::Idle);
        }
        let links = links_by_name(&self.engine).await?;
        self.start_caches(caches, &links);
        let settings = |import: &Import| (import.revision, links.get(&import.link).cloned());
        let wanted: HashMap<_, _> = self
            .running
            .iter()
            .map(|it| (it.bucket, settings(it)))
            .collect();
        self.jobs.retain(|id, it| wanted.get(id) == Some(it));
        // A *release* imports a stopped MinIO's files and deletes them, in two rounds. A bucket's
        // second round waits for the first rounds of all buckets, because it needs the space that
        // they free.
        let is_freeing = self.running.iter().map(|it| &it.job).any(|it| {
            it.phase == ImportPhase::Copying && it.pass.releases && !it.pass.is_second_round
        });
        for import in &self.running {
            if is_freeing
                && import.job.phase == ImportPhase::Copying
                && import.job.pass.is_second_round
            {
                continue;
            }
            let is_long = matches!(
                import.job.phase,
                ImportPhase::Counting | ImportPhase::Copying | ImportPhase::Verifying
            );
            // The short final phases may exceed the limit, so that they don't wait for the copying
            // of other buckets.
            if self.jobs.running() < CONCURRENT_IMPORTS * if is_long { 1 } else { 2 } {
                self.jobs.start(import.bucket, settings(import), || {
                    self.engine.clone().run_import(import.clone())
                });
            }
        }
        Ok(Progress::Idle)
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        (self.running.is_empty() && self.cache_jobs.running() == 0).then_some(Queue::Imports)
    }

    async fn wait(&mut self) {
        pause(!self.running.is_empty()).await;
    }

    fn lease_lost(&mut self) {
        self.cancel_all();
    }

    fn set_paused(&mut self, paused: bool) {
        if paused {
            self.cancel_all();
        }
    }

    fn doing(&self) -> String {
        format!(
            "working on {}",
            count_with_noun(self.running.len() + self.cache_jobs.running(), "bucket")
        )
    }

    fn advance(&self) -> Option<ProgressCounts> {
        let jobs = self.running.iter().map(|it| &it.job);
        let total = jobs.clone().map(|it| it.total_bytes).sum();
        let done = jobs.map(|it| it.pass.tally.bytes.min(it.total_bytes)).sum();
        (total > 0).then_some(ProgressCounts {
            done,
            total,
            unit: "bytes",
        })
    }
}

/// Replicates buckets to other buckets.
pub struct LinkWorker {
    metadata: Metadata,
    engine: Engine,
    jobs: TaskSet<Uuid, (RoutePlan, Option<Link>), TransferError>,
    routes: usize,
    first_region: Region,
}

impl LinkWorker {
    /// Creates the worker `links`.
    pub fn new(metadata: Metadata, engine: Engine, first_region: Region) -> Self {
        Self {
            metadata,
            engine,
            jobs: TaskSet::new(RETRY),
            routes: 0,
            first_region,
        }
    }
}

#[boxed]
impl Worker for LinkWorker {
    fn name(&self) -> &'static str {
        LINKS
    }

    /// Declines the lease if this region is declared down and a region that is up has a worker.
    /// Replication can write to this store's buckets, and those writes go to the worker's own
    /// region.
    async fn declines_lease(&mut self) -> Result<bool, MetadataError> {
        if self.metadata.is_embedded() {
            return Ok(false);
        }
        let down = self.metadata.regions_down().await?;
        let is_up = |region: &Region| down.iter().all(|(name, _)| name != region);
        if is_up(self.metadata.region()) {
            return Ok(false);
        }
        let processes = self.metadata.processes().await?;
        Ok(regions_with_workers(&processes, &self.first_region).any(is_up))
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        self.jobs.collect(report_failure);
        let has_changes = self.routes > 0 && self.metadata.enqueue_route_changes().await?;
        let routes = self.metadata.routes(None).await?;
        self.routes = routes.len();
        let links = if routes.is_empty() {
            HashMap::new()
        } else {
            links_by_name(&self.engine).await?
        };
        let settings = |route: &Route| {
            (
                route.plan.clone(),
                links.get(&route.plan.destination.link).cloned(),
            )
        };
        let wanted: HashMap<_, _> = routes.iter().map(|it| (it.id, settings(it))).collect();
        self.jobs.retain(|id, it| wanted.get(id) == Some(it));
        let now_ms = self.metadata.now_ms();
        for route in routes.into_iter().filter(|it| !it.plan.is_disabled()) {
            // A mirror sends an imported bucket's changes back to its source. It is not compared
            // periodically, because clients may have gone back to using that source.
            if !route.is_comparing
                && !route.plan.is_mirror()
                && (route.compared_ms.abs_diff(now_ms) > COMPARE_EVERY_MS
                    || route.first_compared_ms.is_none())
            {
                self.metadata
                    .compare_route(route.id, Comparison::Own)
                    .await?;
            }
            if route.is_comparing
                || route.error.is_some()
                || route.due_ms.is_some_and(|ms| ms <= now_ms)
            {
                self.jobs.start(route.id, settings(&route), || {
                    self.engine.clone().run_route(route, self.metadata.clone())
                });
            }
        }
        let has_pruned = self.metadata.prune_routes().await?;
        Ok(if has_changes || has_pruned {
            Progress::Busy
        } else {
            Progress::Idle
        })
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        (self.routes == 0).then_some(Queue::Links)
    }

    async fn wait(&mut self) {
        pause(self.routes > 0).await;
    }

    fn lease_lost(&mut self) {
        self.jobs.cancel_all();
    }

    fn set_paused(&mut self, paused: bool) {
        if paused {
            self.jobs.cancel_all();
        }
    }

    fn doing(&self) -> String {
        format!(
            "sending to {} of {}",
            self.jobs.running(),
            count_with_noun(self.routes, "destination")
        )
    }
}

fn report_failure<S>(_settings: &S, error: TransferError, failures: u32) {
    if failures == 1 {
        tracing::warn!(%error, "an import or a link is waiting, and retries by itself");
    }
}
