//! The worker role: starts all background workers and holds their status handles.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::maintenance::control::{Maintenance, remember_orders};
use holdfast_admin::storage::drives::{DriveHost, DriveSet, RetireDrives};
use holdfast_erasure::Blobs;
use holdfast_links::workers::{ImportWorker, LinkWorker};
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::recovery::drill::DrillJournal;
use holdfast_sealing::Keyring;
use holdfast_types::{FileStore, FragmentStore, JournalStore};
use holdfast_workers::recovery::drill::DrillWorker;
use holdfast_workers::recovery::journal::{JournalDrives, JournalMaintenance, JournalWriter};
use holdfast_workers::{
    Census, DrainHandle, Drainer, EventFacts, HistoryCuts, HistoryJobs, Inventory, InventoryReport,
    Leases, Lifecycle, LifecycleReport, LogTrimmer, LostDrives, Marks, MetadataMaintenance,
    MoveWorker, Notifier, ParityReport, ParitySampler, Patience, RebalanceHandle, Rebalancer,
    ReencodeHandle, Reencoder, RepairHandle, Repairer, Rewrapper, Risk, SampleReport, Sampler,
    SpreadHandle, Spreader, SweepPolicy, Sweeper, WebhookBoard, WorkerConfig, Workers,
};
use tokio::sync::watch;

use super::Cluster;
use crate::host;

/// The running background workers and their status handles.
pub(crate) struct Worker {
    pub(crate) workers: Workers,
    /// Writes the journal's last segment at shutdown.
    journal: Option<JournalWriter>,
    pub(crate) upkeep: Arc<Maintenance>,
    pub(crate) placing: PlacementHandles,
    pub(crate) spread: SpreadHandle,
    pub(crate) checking: IntegrityHandles,
    pub(crate) lifecycle: watch::Receiver<LifecycleReport>,
    pub(crate) webhooks: WebhookBoard,
}

/// The dependencies of the background workers.
pub(crate) struct WorkerContext<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) blobs: &'a Blobs,
    /// The read and write paths, for imports and links.
    pub(crate) links: &'a holdfast_links::Engine,
    /// The drives.
    pub(crate) fragments: Arc<dyn FragmentStore>,
    /// The drives' files of the PostgreSQL journal.
    pub(crate) journal_files: Arc<dyn JournalStore>,
    /// The drives' files of the SQLite journal.
    pub(crate) journal_shelves: Arc<dyn Fn() -> Vec<Arc<dyn FileStore>> + Send + Sync>,
    /// The folder for temporary files.
    pub(crate) data_folder: &'a Path,
    /// Starts the workers that monitor the drives, and returns the drives' host.
    pub(crate) host: &'a (dyn Fn(&Workers) -> Arc<dyn DriveHost> + Send + Sync),
    /// The master keys.
    pub(crate) keyring: Keyring,
    /// The drives' marks; `None` with the embedded database, which keeps none.
    pub(crate) marks: Option<Marks>,
}

/// Status handles of the workers that repair and move fragments.
pub(crate) struct PlacementHandles {
    repair: RepairHandle,
    drain: DrainHandle,
    pub(crate) rebalance: RebalanceHandle,
    pub(crate) reencode: ReencodeHandle,
}

/// Status handles of the workers that check data integrity.
pub(crate) struct IntegrityHandles {
    pub(crate) risk: watch::Receiver<Option<Risk>>,
    pub(crate) marks: Option<Marks>,
    pub(crate) inventory: watch::Receiver<InventoryReport>,
    pub(crate) samples: watch::Receiver<SampleReport>,
    pub(crate) parity: watch::Receiver<ParityReport>,
}

impl Worker {
    /// Starts all background workers.
    pub(crate) async fn start(
        ground: WorkerContext<'_>,
        config: &WorkerConfig,
    ) -> anyhow::Result<Self> {
        let metadata = &ground.cluster.metadata;
        let Cluster { region, .. } = ground.cluster;
        let leases = if *region == ground.cluster.first_region {
            Leases::new(metadata.clone(), this_process())
        } else {
            Leases::in_region(metadata.clone(), this_process(), region.clone())
        };
        let workers = Workers::leased(leases);
        remember_orders(metadata, &workers.table()).await?;
        let host = (ground.host)(&workers);
        for record in metadata.drive_records().await? {
            host.set_draining(record.id, record.duty == DriveDuty::Draining);
        }
        let placing = start_placing(&workers, &ground, config);
        let checking = start_checking(&workers, &ground, config, &placing.repair);
        let (spreader, spread) = Spreader::new(
            metadata.clone(),
            ground.blobs.clone(),
            Arc::clone(&ground.fragments),
            placing.repair.clone(),
            checking.risk.clone(),
        );
        workers.start(spreader);
        let (lifecycle, lifecycle_report) = Lifecycle::new(metadata.clone());
        workers.start(lifecycle);
        workers.start(ImportWorker::new(metadata.clone(), ground.links.clone()));
        workers.start(LinkWorker::new(
            metadata.clone(),
            ground.links.clone(),
            ground.cluster.first_region.clone(),
        ));
        start_chores(&workers, &ground, config);
        start_drills(&workers, &ground);
        let webhooks = start_webhooks(&workers, &ground, config);
        let drives = start_drive_set(&workers, &ground, config, &placing.drain, host);
        let upkeep = Arc::new(Maintenance {
            metadata: metadata.clone(),
            workers: workers.table(),
            repair: placing.repair.clone(),
            drain: placing.drain.clone(),
            drives,
            clock: Arc::clone(&ground.cluster.clock),
        });
        Ok(Self {
            journal: ground
                .journal()
                .map(|region| start_journal(&workers, &ground, config, region)),
            workers,
            upkeep,
            placing,
            spread,
            checking,
            lifecycle: lifecycle_report,
            webhooks,
        })
    }

    /// Stops all workers after their current steps.
    pub(crate) async fn stop(self) {
        if let Some(journal) = self.journal {
            flush_journal(journal).await;
        }
        if !self.workers.stop(DEADLINE).await {
            tracing::warn!("background work was interrupted; it continues at the next start");
        }
    }
}

impl WorkerContext<'_> {
    /// Returns the drives for the PostgreSQL journal, or `None` with SQLite, which has its own
    /// journal.
    fn journal(&self) -> Option<JournalDrives> {
        (!self.cluster.metadata.is_embedded()).then(|| JournalDrives {
            metadata: self.cluster.metadata.clone(),
            drives: Arc::clone(&self.fragments),
            files: Arc::clone(&self.journal_files),
            marks: self.marks.clone(),
        })
    }
}

fn start_journal(
    workers: &Workers,
    ground: &WorkerContext<'_>,
    config: &WorkerConfig,
    region: JournalDrives,
) -> JournalWriter {
    workers.start(JournalWriter::new(region.clone(), ground.cluster.id));
    workers.start(JournalMaintenance::new(region.clone(), config));
    JournalWriter::new(region, ground.cluster.id)
}

/// Writes the pending changes to the journal at shutdown.
pub(crate) async fn flush_journal(journal: JournalWriter) {
    let flushed = tokio::time::timeout(FLUSH_DEADLINE, journal.flush()).await;
    if !matches!(flushed, Ok(Ok(()))) {
        tracing::warn!(
            "the last changes are not in the metadata journal until a worker or gateway runs"
        );
    }
}

fn start_drills(workers: &Workers, ground: &WorkerContext<'_>) {
    let (region, shelves) = (ground.journal(), Arc::clone(&ground.journal_shelves));
    let journal = move || match &region {
        Some(region) => {
            let drives = region.drives.drives().iter().map(|it| it.id).collect();
            DrillJournal::Postgres(Arc::clone(&region.files), drives)
        }
        None => DrillJournal::Sqlite(shelves()),
    };
    let (metadata, folder) = (
        ground.cluster.metadata.clone(),
        ground.data_folder.to_owned(),
    );
    workers.start(DrillWorker::new(metadata, Box::new(journal), folder));
}

fn start_placing(
    workers: &Workers,
    ground: &WorkerContext<'_>,
    config: &WorkerConfig,
) -> PlacementHandles {
    let WorkerContext { cluster, blobs, .. } = *ground;
    let (metadata, clock) = (&cluster.metadata, &cluster.clock);
    let fragments = Arc::clone(&ground.fragments);
    let (repairer, repair) = Repairer::new(
        metadata.clone(),
        blobs.clone(),
        Arc::clone(&fragments),
        Arc::clone(clock),
    );
    let (drainer, drain) = Drainer::new(
        metadata.clone(),
        blobs.clone(),
        Arc::clone(&fragments),
        Arc::clone(clock),
    );
    let drainer = drainer.with_repair_totals(repair.clone());
    let (rebalancer, rebalance) = Rebalancer::new(
        metadata.clone(),
        blobs.clone(),
        Arc::clone(&fragments),
        repair.clone(),
        config.rebalance_least_bytes,
    );
    let (reencoder, reencode) =
        Reencoder::new(metadata.clone(), blobs.clone(), cluster.region.clone());
    let gone_after = Duration::from_secs(config.drive_gone_seconds);
    workers.start(reencoder);
    let grace = Duration::from_secs(config.garbage_grace_seconds);
    let repairer = repairer.with_sweep_policy(SweepPolicy::new(blobs.clone(), grace));
    workers.start(repairer.with_marks(ground.marks.clone()));
    if !metadata.is_embedded() && fragments.is_remote() {
        let helper = MoveWorker::new(metadata.clone(), blobs.clone(), Arc::clone(&fragments));
        workers.start(helper.beside(workers));
    }
    let zone_gone_after = Duration::from_secs(config.zone_gone_seconds);
    let lost = LostDrives::new(metadata.clone(), fragments, gone_after);
    workers.start(lost.with_zones(zone_gone_after));
    workers.start(drainer);
    workers.start(rebalancer);
    PlacementHandles {
        repair,
        drain,
        rebalance,
        reencode,
    }
}

fn start_checking(
    workers: &Workers,
    ground: &WorkerContext<'_>,
    config: &WorkerConfig,
    repair: &RepairHandle,
) -> IntegrityHandles {
    let WorkerContext { cluster, blobs, .. } = *ground;
    let (metadata, clock) = (&cluster.metadata, &cluster.clock);
    let fragments = Arc::clone(&ground.fragments);
    let (census, risk) = Census::new(metadata.clone(), Arc::clone(&fragments), Arc::clone(clock));
    let (sampler, samples) = Sampler::new(metadata.clone(), blobs.clone(), cluster.region.clone());
    let (parity_sampler, parity) = ParitySampler::new(
        metadata.clone(),
        blobs.clone(),
        config.parity_share,
        Duration::from_secs(config.parity_period_seconds),
    );
    let (comparison, inventory) = Inventory::new(
        metadata.clone(),
        fragments,
        Arc::clone(clock),
        cluster.region.clone(),
        Patience::from(config),
    );
    let census = census.with_marks(ground.marks.clone());
    workers.start(census.again_on(repair.changes()));
    workers.start(sampler);
    workers.start(parity_sampler);
    workers.start(comparison.with_marks(ground.marks.clone()));
    IntegrityHandles {
        risk,
        marks: ground.marks.clone(),
        inventory,
        samples,
        parity,
    }
}

/// Starts the maintenance workers that remove or refresh expired rows and data.
fn start_chores(workers: &Workers, ground: &WorkerContext<'_>, config: &WorkerConfig) {
    let WorkerContext { cluster, blobs, .. } = *ground;
    let metadata = &cluster.metadata;
    let grace = Duration::from_secs(config.garbage_grace_seconds);
    let sweeper = Sweeper::new(metadata.clone(), blobs.clone(), cluster.region.clone());
    workers.start(sweeper.with_sweep_policy(SweepPolicy::new(blobs.clone(), grace)));
    workers.start(MetadataMaintenance::expire_uploads(metadata.clone()));
    workers.start(MetadataMaintenance::expire_outcomes(metadata.clone()));
    workers.start(MetadataMaintenance::fold_usage(metadata.clone()));
    workers.start(MetadataMaintenance::index_placements(metadata.clone()));
    workers.start(MetadataMaintenance::review_fallbacks(metadata.clone()));
    workers.start(HistoryCuts::new(metadata.clone()));
    workers.start(HistoryJobs::new(metadata.clone()));
    workers.start(LogTrimmer::new(metadata.clone()));
    workers.start(Rewrapper::new(metadata.clone(), ground.keyring.clone()));
}

fn start_webhooks(
    workers: &Workers,
    ground: &WorkerContext<'_>,
    config: &WorkerConfig,
) -> WebhookBoard {
    let cluster = ground.cluster;
    let facts = EventFacts {
        region: cluster.first_region.clone(),
        owner_id: holdfast_s3::op::OWNER_ID.to_owned(),
    };
    let (notifier, webhooks) = Notifier::new(
        cluster.metadata.clone(),
        facts,
        Arc::clone(&cluster.clock),
        Duration::from_secs(config.webhook_patience_seconds),
    );
    workers.start(notifier);
    webhooks
}

/// Creates the drive set, which can change at run time, and starts the worker that retires drives.
fn start_drive_set(
    workers: &Workers,
    ground: &WorkerContext<'_>,
    config: &WorkerConfig,
    drain: &DrainHandle,
    host: Arc<dyn DriveHost>,
) -> Arc<DriveSet> {
    let drives = Arc::new(DriveSet {
        journal: ground.journal(),
        metadata: ground.cluster.metadata.clone(),
        host,
        workers: workers.clone(),
        changing: tokio::sync::Mutex::new(()),
    });
    let gone_after = Duration::from_secs(config.drive_gone_seconds);
    workers.start(RetireDrives::new(
        Arc::clone(&drives),
        drain.clone(),
        gone_after,
    ));
    drives
}

/// Returns a name by which an operator can identify this process.
pub(crate) fn this_process() -> String {
    let pid = std::process::id();
    match host::name() {
        Some(host) => format!("process {pid} on {host}"),
        None => format!("process {pid}"),
    }
}

const FLUSH_DEADLINE: Duration = Duration::from_secs(2);

/// How long a shutdown waits for background work. Steps are normally far shorter.
const DEADLINE: Duration = Duration::from_secs(10);
