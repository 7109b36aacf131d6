//! The worker role: starts all background workers and holds their status handles.
//!
//! The workers are in `holdfast_workers`, and each is documented there. Most run under a lease, in
//! one process of a region at a time. The *journal* is the continuous backup of the metadata on the
//! drives, and a *drill* is a trial restore from it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::DirectoryCheck;
use holdfast_admin::maintenance::control::{Maintenance, load_worker_settings};
use holdfast_admin::storage::drives::{DriveHost, DriveSet, RetireDrives};
use holdfast_gateway::access::check_restored_key;
use holdfast_links::workers::{ImportWorker, LinkWorker};
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::recovery::drill::DrillJournal;
use holdfast_types::FragmentStore;
use holdfast_workers::recovery::drill::DrillWorker;
use holdfast_workers::recovery::journal::{JournalDrives, JournalMaintenance, JournalWriter};
use holdfast_workers::{
    Census, CommonEventFields, DrainHandle, Drainer, HistoryCuts, HistoryJobs, Inventory,
    InventoryReport, InventoryTiming, Leases, Lifecycle, LifecycleReport, LogTrimmer, LostDrives,
    Marks, MetadataMaintenance, MoveWorker, Notifier, ParityReport, ParitySampler, RebalanceHandle,
    Rebalancer, ReencodeHandle, Reencoder, RepairHandle, Repairer, Rewrapper, Risk, SampleReport,
    Sampler, SpreadHandle, Spreader, SweepPolicy, Sweeper, UsageHistory, WebhookBoard,
    WorkerConfig, Workers,
};
use tokio::sync::watch;

use super::gateway::Gateway;
use super::{Cluster, Drives};
use crate::host;
use crate::start::Settings;

/// The running background workers and their status handles.
pub(crate) struct Worker {
    pub(crate) workers: Workers,
    /// Writes the last changes to the PostgreSQL journal at shutdown.
    journal: Option<JournalWriter>,
    pub(crate) maintenance_control: Arc<Maintenance>,
    pub(crate) placement: PlacementHandles,
    pub(crate) spread: SpreadHandle,
    pub(crate) integrity: IntegrityHandles,
    pub(crate) lifecycle: watch::Receiver<LifecycleReport>,
    pub(crate) webhooks: WebhookBoard,
}

/// The dependencies of the background workers.
pub(super) struct WorkerContext<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) settings: &'a Settings,
    /// The workers read and write object data through this gateway.
    pub(super) gateway: &'a Gateway,
    pub(super) drives: Drives<'a>,
    /// The drives of this process's region.
    pub(super) fragments: Arc<dyn FragmentStore>,
    /// The folder for temporary files.
    pub(super) data_folder: &'a Path,
    /// Checks the *marks*, the records on the drives that reveal a replaced or rolled-back
    /// database. `None` with the embedded database, which keeps none.
    pub(super) marks: Option<Marks>,
}

/// Status handles of the workers that repair and move fragments.
pub(crate) struct PlacementHandles {
    repair: RepairHandle,
    drain: DrainHandle,
    pub(crate) rebalance: RebalanceHandle,
    pub(crate) reencode: ReencodeHandle,
}

/// Status handles of the workers that check data integrity. `risk` comes from the census, the
/// periodic count of blobs that have lost redundancy.
pub(crate) struct IntegrityHandles {
    pub(crate) risk: watch::Receiver<Option<Risk>>,
    pub(crate) marks: Option<Marks>,
    pub(crate) inventory: watch::Receiver<InventoryReport>,
    pub(crate) samples: watch::Receiver<SampleReport>,
    pub(crate) parity: watch::Receiver<ParityReport>,
}

impl Worker {
    /// Starts all background workers.
    pub(super) async fn start(context: &WorkerContext<'_>) -> anyhow::Result<Self> {
        let config = &context.settings.worker;
        let metadata = &context.cluster.metadata;
        let Cluster { region, .. } = context.cluster;
        let leases = if *region == context.cluster.first_region {
            Leases::new(metadata.clone(), this_process())
        } else {
            Leases::in_region(metadata.clone(), this_process(), region.clone())
        };
        let workers = Workers::leased(leases);
        load_worker_settings(metadata, &workers.table()).await?;
        let host = context.drives.start_host(context, &workers);
        for record in metadata.drive_records().await? {
            host.set_draining(record.id, record.duty == DriveDuty::Draining);
        }
        let placement = start_placement_workers(&workers, context, config);
        let integrity = start_integrity_workers(&workers, context, config, &placement.repair);
        let (spreader, spread) = Spreader::new(
            metadata.clone(),
            context.gateway.blobs.clone(),
            Arc::clone(&context.fragments),
            placement.repair.clone(),
            integrity.risk.clone(),
        );
        workers.start(spreader);
        let (lifecycle, lifecycle_report) = Lifecycle::new(metadata.clone());
        workers.start(lifecycle);
        workers.start(ImportWorker::new(
            metadata.clone(),
            context.gateway.links.clone(),
        ));
        workers.start(LinkWorker::new(
            metadata.clone(),
            context.gateway.links.clone(),
            context.cluster.first_region.clone(),
        ));
        workers.start(DirectoryCheck {
            metadata: metadata.clone(),
            issuers: Arc::clone(&context.gateway.issuers),
        });
        start_cleanup(&workers, context, config);
        start_drills(&workers, context);
        let webhooks = start_webhooks(&workers, context, config);
        let drives = start_drive_set(&workers, context, config, &placement.drain, host);
        let maintenance_control = Arc::new(Maintenance {
            metadata: metadata.clone(),
            workers: workers.table(),
            repair: placement.repair.clone(),
            drain: placement.drain.clone(),
            drives,
            clock: Arc::clone(&context.cluster.clock),
        });
        Ok(Self {
            journal: context
                .journal()
                .map(|region| start_journal(&workers, context, config, region)),
            workers,
            maintenance_control,
            placement,
            spread,
            integrity,
            lifecycle: lifecycle_report,
            webhooks,
        })
    }

    /// Stops all workers after their current steps.
    pub(crate) async fn stop(self) {
        if let Some(journal) = self.journal {
            flush_journal(journal).await;
        }
        if !self.workers.stop(STOP_DEADLINE).await {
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
            files: self.drives.postgres_journal(self.cluster),
            marks: self.marks.clone(),
        })
    }
}

fn start_journal(
    workers: &Workers,
    context: &WorkerContext<'_>,
    config: &WorkerConfig,
    drives: JournalDrives,
) -> JournalWriter {
    workers.start(JournalWriter::new(drives.clone(), context.cluster.id));
    workers.start(JournalMaintenance::new(drives.clone(), config));
    JournalWriter::new(drives, context.cluster.id)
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

fn start_drills(workers: &Workers, context: &WorkerContext<'_>) {
    let region = context.journal();
    let sqlite_journal = context.drives.sqlite_journal(context.cluster);
    let journal = move || match &region {
        Some(region) => {
            let drives = region.drives.drives().iter().map(|it| it.id).collect();
            DrillJournal::Postgres(Arc::clone(&region.files), drives)
        }
        None => DrillJournal::Sqlite(sqlite_journal()),
    };
    let (metadata, folder) = (
        context.cluster.metadata.clone(),
        context.data_folder.to_owned(),
    );
    workers.start(DrillWorker::new(metadata, Box::new(journal), folder));
}

fn start_placement_workers(
    workers: &Workers,
    context: &WorkerContext<'_>,
    config: &WorkerConfig,
) -> PlacementHandles {
    let (cluster, blobs) = (context.cluster, &context.gateway.blobs);
    let (metadata, clock) = (&cluster.metadata, &cluster.clock);
    let fragments = Arc::clone(&context.fragments);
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
    let lost_after = Duration::from_secs(config.drive_gone_seconds);
    workers.start(reencoder);
    let grace = Duration::from_secs(config.garbage_grace_seconds);
    let repairer = repairer.with_sweep_policy(SweepPolicy::new(blobs.clone(), grace));
    workers.start(repairer.with_marks(context.marks.clone()));
    if !metadata.is_embedded() && fragments.is_remote() {
        let move_worker = MoveWorker::new(metadata.clone(), blobs.clone(), Arc::clone(&fragments));
        workers.start(move_worker.beside(workers));
    }
    let zone_lost_after = Duration::from_secs(config.zone_gone_seconds);
    let lost = LostDrives::new(metadata.clone(), fragments, lost_after);
    workers.start(lost.with_zones(zone_lost_after));
    workers.start(drainer);
    workers.start(rebalancer);
    PlacementHandles {
        repair,
        drain,
        rebalance,
        reencode,
    }
}

fn start_integrity_workers(
    workers: &Workers,
    context: &WorkerContext<'_>,
    config: &WorkerConfig,
    repair: &RepairHandle,
) -> IntegrityHandles {
    let (cluster, blobs) = (context.cluster, &context.gateway.blobs);
    let (metadata, clock) = (&cluster.metadata, &cluster.clock);
    let fragments = Arc::clone(&context.fragments);
    let (census, risk) = Census::new(metadata.clone(), Arc::clone(&fragments), Arc::clone(clock));
    let (sampler, samples) = Sampler::new(metadata.clone(), blobs.clone(), cluster.region.clone());
    let (parity_sampler, parity) = ParitySampler::new(
        metadata.clone(),
        blobs.clone(),
        config.parity_share,
        Duration::from_secs(config.parity_period_seconds),
    );
    let (inventory_worker, inventory) = Inventory::new(
        metadata.clone(),
        fragments,
        Arc::clone(clock),
        cluster.region.clone(),
        InventoryTiming::from(config),
    );
    let census = census.with_marks(context.marks.clone());
    workers.start(census.rerun_on(repair.changes()));
    workers.start(sampler);
    workers.start(parity_sampler);
    workers.start(inventory_worker.with_marks(context.marks.clone()));
    IntegrityHandles {
        risk,
        marks: context.marks.clone(),
        inventory,
        samples,
        parity,
    }
}

/// Starts the maintenance workers that remove or refresh expired rows and data.
fn start_cleanup(workers: &Workers, context: &WorkerContext<'_>, config: &WorkerConfig) {
    let (cluster, blobs) = (context.cluster, &context.gateway.blobs);
    let metadata = &cluster.metadata;
    let grace = Duration::from_secs(config.garbage_grace_seconds);
    let sweeper = Sweeper::new(metadata.clone(), blobs.clone(), cluster.region.clone());
    workers.start(sweeper.with_sweep_policy(SweepPolicy::new(blobs.clone(), grace)));
    workers.start(MetadataMaintenance::expire_uploads(metadata.clone()));
    workers.start(MetadataMaintenance::expire_outcomes(metadata.clone()));
    workers.start(MetadataMaintenance::fold_usage(metadata.clone()));
    workers.start(UsageHistory {
        metadata: metadata.clone(),
        first_region: cluster.first_region.clone(),
    });
    workers.start(MetadataMaintenance::index_placements(metadata.clone()));
    workers.start(MetadataMaintenance::review_fallbacks(metadata.clone()));
    workers.start(HistoryCuts::new(metadata.clone()));
    workers.start(HistoryJobs::new(metadata.clone(), check_restored_key));
    workers.start(LogTrimmer::new(
        metadata.clone(),
        config.event_backlog_changes,
    ));
    workers.start(Rewrapper::new(
        metadata.clone(),
        cluster.master_keys.keyring(),
    ));
}

fn start_webhooks(
    workers: &Workers,
    context: &WorkerContext<'_>,
    config: &WorkerConfig,
) -> WebhookBoard {
    let cluster = context.cluster;
    let event_fields = CommonEventFields {
        region: cluster.first_region.clone(),
        owner_id: holdfast_s3::op::OWNER_ID.to_owned(),
    };
    let (notifier, webhooks) = Notifier::new(
        cluster.metadata.clone(),
        event_fields,
        Arc::clone(&cluster.clock),
        Duration::from_secs(config.webhook_patience_seconds),
    );
    workers.start(notifier);
    webhooks
}

/// Creates the drive set, which can change at run time, and starts the worker that retires drives.
fn start_drive_set(
    workers: &Workers,
    context: &WorkerContext<'_>,
    config: &WorkerConfig,
    drain: &DrainHandle,
    host: Arc<dyn DriveHost>,
) -> Arc<DriveSet> {
    let drives = Arc::new(DriveSet {
        journal: context.journal(),
        metadata: context.cluster.metadata.clone(),
        host,
        workers: workers.clone(),
        change_lock: tokio::sync::Mutex::new(()),
    });
    let lost_after = Duration::from_secs(config.drive_gone_seconds);
    workers.start(RetireDrives::new(
        Arc::clone(&drives),
        drain.clone(),
        lost_after,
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
const STOP_DEADLINE: Duration = Duration::from_secs(10);
