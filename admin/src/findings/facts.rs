//! Gathers [`Facts`]: the snapshot of the store's state from which the findings are computed. A
//! *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and the
//! next step. Gathering takes at most [`QUERY_TIMEOUT`], even if a component hangs.
//!
//! The snapshot has three parts: what this process observes directly, [`MetadataFacts`] from the
//! metadata, and [`Background`] results that only a worker has.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use holdfast_admin_api::maintenance::workers::WorkerView;
use holdfast_admin_api::status::cluster::NodeStatus;
use holdfast_gateway::access::BypassedDenies;
use holdfast_gateway::audit::AuditLog;
use holdfast_gateway::kms::RecentFailure;
use holdfast_iam::oidc::Issuers;
use holdfast_metadata::cluster::clock_guard::ClockStatus;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::cluster::queues::OldestTransaction;
use holdfast_metadata::cluster::{
    AuditFailure, ClusterProcess, HttpsReport, ProcessHeartbeat, ProviderFailure, SlowDatabase,
};
use holdfast_metadata::objects::protection::Underprotected;
use holdfast_metadata::recovery::backup::Backup;
use holdfast_metadata::recovery::drill::DrillRecord;
use holdfast_metadata::recovery::journal::{JournalState, JournalStatus};
use holdfast_metadata::recovery::row_journal::RegionJournal;
use holdfast_metadata::regions::Lags;
use holdfast_metadata::repair::OldCopies;
use holdfast_metadata::usage::QuotaLevel;
use holdfast_metadata::{DatabaseProbe, Metadata, MetadataError};
use holdfast_remote::RemoteStore;
use holdfast_types::{Drive, DriveId, FragmentStore, Region};
use holdfast_workers::healing::verify::Inconsistencies;
use holdfast_workers::placement::drain::drained_drives;
use holdfast_workers::{Risk, WorkerConfig};

use super::access_policies::{PolicyFacts, PolicySource};
use super::database::restore_points::LossEvidence;
use super::history::{HistoryFacts, HistorySource};
use super::links::LinkFacts;
use super::processes::peers::PeerFacts;
use super::storage::repair_timer::RepairTimer;
use crate::alerts::ledger::{Failure, recorded_failure};
use crate::alerts::message::Webhook;
use crate::catalog::AdminFacts;
use crate::settings::master_keys::keeper::MasterKeys;
use crate::status::outcomes::Reports;
use crate::status::sampled::{QUERY_TIMEOUT, Sampled};
use crate::status::unreadable::{Availability, AvailabilitySource};
use crate::status::writability::{PolicyCache, Writability};

/// The state that any gateway or worker can observe, with or without a database.
#[derive(Debug, Clone)]
pub(crate) struct Facts {
    pub(crate) now_ms: u64,
    /// The region of this process.
    pub(crate) region: Region,
    pub(crate) first_region: Region,
    pub(crate) is_cluster: bool,
    /// The drives of all regions.
    pub(crate) drives: Vec<Drive>,
    pub(crate) nodes: Vec<NodeStatus>,
    /// The host in each node's address, by the node's name.
    pub(crate) node_hosts: BTreeMap<String, String>,
    /// Offline nodes that other processes reached at their last heartbeat.
    pub(crate) reached_by_others: BTreeSet<String>,
    pub(crate) drive_conflicts: Vec<String>,
    pub(crate) certificates: PeerFacts,
    pub(crate) writability: Writability,
    pub(crate) missing_keys: Vec<String>,
    /// This process's audit log failure. For other processes, the equivalents of this field and the
    /// next four are in their heartbeats.
    pub(crate) audit_failure: Option<AuditFailure>,
    /// This process's recent failure to get an SSE-KMS key.
    pub(crate) kms_failure: Option<String>,
    /// This process's failures with OpenID Connect providers.
    pub(crate) provider_failures: Vec<ProviderFailure>,
    /// This process's report of a slow database.
    pub(crate) slow_database: Option<SlowDatabase>,
    /// This process's HTTPS certificate.
    pub(crate) https: Option<HttpsReport>,
    /// Reports on failing requests that came directly from the processes, and are newer than their
    /// heartbeats.
    pub(crate) direct_reports: Reports,
    /// The reason why the metadata refuses reads.
    pub(crate) read_error: Option<String>,
    /// The reason why the metadata refuses writes.
    pub(crate) write_error: Option<String>,
    /// The probe of the PostgreSQL servers. `None` with SQLite.
    pub(crate) database: Option<DatabaseProbe>,
    pub(crate) database_warnings: Vec<String>,
    pub(crate) journal: Option<JournalStatus>,
    pub(crate) clock: ClockStatus,
    /// The facts from the metadata, or the reason why they could not be read in time.
    pub(crate) records: Result<MetadataFacts, String>,
    /// The facts from background work. `None` for an unauthenticated caller, and in a gateway.
    pub(crate) background: Option<Background>,
}

/// Facts from the metadata.
#[derive(Debug, Clone, Default)]
pub(crate) struct MetadataFacts {
    pub(crate) alert_failure: Option<Failure>,
    pub(crate) processes: Vec<ProcessHeartbeat>,
    pub(crate) added_regions: Vec<Region>,
    /// The regions that are declared down, each with the time of the declaration.
    pub(crate) regions_down: Vec<(Region, u64)>,
    pub(crate) reconcile_pending_since_ms: Option<u64>,
    pub(crate) lost_versions: u64,
    pub(crate) underprotected: Underprotected,
    pub(crate) inconsistencies: Inconsistencies,
    /// Drives that were rolled back and have not been checked yet.
    pub(crate) rolled_back: BTreeSet<DriveId>,
    /// Drives that are being drained or replaced.
    pub(crate) draining: BTreeSet<DriveId>,
    /// The draining drives that no longer hold fragments.
    pub(crate) drained: BTreeSet<DriveId>,
    /// Offline drives whose data was rebuilt elsewhere. See [`Facts::without_replaced_drives`].
    pub(crate) replaced: Vec<Drive>,
    /// The newest complete backup.
    pub(crate) last_backup: Option<Backup>,
    /// The metadata journal of each region. Empty with SQLite.
    pub(crate) journals: Vec<RegionJournal>,
    /// The recovery drills, by region.
    pub(crate) drills: BTreeMap<String, DrillRecord>,
    pub(crate) oldest_transaction: Option<OldestTransaction>,
    pub(crate) losses: LossEvidence,
    pub(crate) webhook_backlogs: Vec<holdfast_metadata::events::WebhookBacklog>,
}

/// Facts from the background work of this region.
#[derive(Debug, Clone, Default)]
pub(crate) struct Background {
    /// The result of the last census, the background count of blobs that lack fragments.
    pub(crate) risk: Option<Risk>,
    /// Whether a drive has failed or restarted since that census.
    pub(crate) is_risk_outdated: bool,
    /// The availability of the data in all regions. `None` while it is being counted.
    pub(crate) availability: Option<Availability>,
    pub(crate) offline_seconds: HashMap<DriveId, u64>,
    /// How long a drive may be offline before its fragments are rebuilt elsewhere.
    pub(crate) drive_gone_seconds: u64,
    /// The same limit, for when a whole zone is offline.
    pub(crate) zone_gone_seconds: u64,
    /// Number of missing fragments that repair can't rebuild now.
    pub(crate) blocked_fragments: u64,
    /// Drives whose folders the last inventory (the comparison of the metadata with the drives'
    /// files) could not check.
    pub(crate) unchecked_drives: BTreeSet<DriveId>,
    pub(crate) wrong_parity: u64,
    pub(crate) damaged_writes: u64,
    /// The drives that delay this process's writes, and by how much.
    pub(crate) slow_drives_ms: BTreeMap<DriveId, u64>,
    pub(crate) lags: Lags,
    pub(crate) history: HistoryFacts,
    pub(crate) links: LinkFacts,
    /// The usage of each quota, the fullest first.
    pub(crate) quotas: Vec<QuotaLevel>,
    pub(crate) access_policies: PolicyFacts,
    /// The findings that `holdfast server` produced at startup.
    pub(crate) startup_findings: Vec<holdfast_admin_api::findings::Finding>,
    pub(crate) passed_denies: BypassedDenies,
    /// By drive, the fragments that were moved elsewhere and await their deletion.
    pub(crate) old_copies: HashMap<DriveId, OldCopies>,
    pub(crate) secret_warnings: Vec<String>,
    pub(crate) sample_ages_seconds: BTreeMap<String, u64>,
    pub(crate) workers: Vec<WorkerView>,
}

/// State that only the findings need.
pub struct Sources {
    /// The findings that the process produced at startup.
    pub startup_findings: parking_lot::Mutex<Vec<holdfast_admin_api::findings::Finding>>,
    pub(super) timer: RepairTimer,
    /// Set if this process posts alerts.
    pub(crate) webhook: OnceLock<Arc<Webhook>>,
    pub(crate) availability: AvailabilitySource,
    pub(super) drive_gone_seconds: u64,
    pub(super) zone_gone_seconds: u64,
    pub(super) secret_warnings: Sampled<Vec<String>>,
    pub(super) history: HistorySource,
    pub(super) access_policies: PolicySource,
    pub(super) links: Sampled<LinkFacts>,
    pub(super) quotas: Sampled<Vec<QuotaLevel>>,
    pub(super) passed_denies: Sampled<BypassedDenies>,
    pub(super) old_copies: Sampled<HashMap<DriveId, OldCopies>>,
}

impl Sources {
    /// Starts to watch `drives`. Needs a Tokio runtime.
    pub fn start(drives: &Arc<dyn FragmentStore>, config: &WorkerConfig) -> Self {
        Self {
            timer: RepairTimer::start(drives),
            startup_findings: parking_lot::Mutex::default(),
            webhook: OnceLock::new(),
            availability: AvailabilitySource::default(),
            drive_gone_seconds: config.drive_gone_seconds,
            zone_gone_seconds: config.zone_gone_seconds,
            secret_warnings: Sampled::default(),
            history: HistorySource::default(),
            access_policies: PolicySource::default(),
            links: Sampled::default(),
            quotas: Sampled::default(),
            passed_denies: Sampled::default(),
            old_copies: Sampled::default(),
        }
    }
}

/// The parts of a gateway or worker that facts are read from.
pub(crate) struct FactCollector<'a> {
    pub(crate) process: &'a AdminFacts,
    pub(crate) metadata: &'a Metadata,
    /// The drives of all regions.
    pub(crate) drives: Vec<Drive>,
    /// The client of the storage nodes. `None` for `serve`.
    pub(crate) nodes: Option<&'a RemoteStore>,
    pub(crate) policies: &'a PolicyCache,
    pub(crate) master_keys: &'a MasterKeys,
    pub(crate) audit: &'a AuditLog,
    pub(crate) issuers: &'a Issuers,
    pub(crate) kms_failure: &'a RecentFailure,
}

impl FactCollector<'_> {
    pub(crate) async fn gather(self) -> Facts {
        let (metadata, store, drives) = (self.metadata, self.nodes, self.drives);
        let (database, records, writability) = tokio::join!(
            metadata.probe_database(QUERY_TIMEOUT),
            tokio::time::timeout(QUERY_TIMEOUT, MetadataFacts::read(metadata)),
            self.policies
                .writability(metadata, self.process.layout, &drives),
        );
        let records = match records {
            Ok(records) => records.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no response in {} s", QUERY_TIMEOUT.as_secs())),
        };
        let is_reached = |drive: &&Drive| store.is_some_and(|it| !it.may_be_lost(drive.id));
        let reached_by_others = drives.iter().filter(is_reached).map(|it| it.node.clone());
        let conflicts = store.into_iter().flat_map(RemoteStore::conflicts);
        let members = store.into_iter().flat_map(RemoteStore::members);
        let clock = metadata.clock_status();
        Facts {
            now_ms: clock.shown_ms,
            region: self.process.region.clone(),
            first_region: self.process.first_region.clone(),
            is_cluster: store.is_some(),
            nodes: store.map_or_else(Vec::new, |store| node_statuses(store, &drives)),
            node_hosts: members.map(|it| (it.name, it.address.host)).collect(),
            reached_by_others: reached_by_others.collect(),
            drive_conflicts: conflicts.map(|it| it.to_string()).collect(),
            certificates: store.map(PeerFacts::read).unwrap_or_default(),
            drives,
            writability,
            missing_keys: self.master_keys.missing(),
            audit_failure: self.audit.failure(),
            kms_failure: self.kms_failure.cause(),
            provider_failures: self.issuers.failures(),
            slow_database: metadata.slow_database(),
            https: self.process.https.report(),
            direct_reports: self.process.requests.direct_reports(&self.process.region),
            read_error: metadata.healthy().err().map(|it| it.to_string()),
            write_error: metadata.writable().err().map(|it| it.to_string()),
            database,
            database_warnings: metadata.database_warnings(),
            journal: metadata.journal_status(),
            clock,
            records,
            background: None,
        }
        .without_replaced_drives()
    }
}

impl MetadataFacts {
    /// Reads the records. The queries run concurrently, because each may cost a round trip to
    /// another region.
    async fn read(metadata: &Metadata) -> Result<Self, MetadataError> {
        let (
            processes,
            regions,
            regions_down,
            alert_failure,
            reconcile,
            lost_versions,
            underprotected,
            inconsistencies,
            backups,
            journals,
            drills,
            oldest_transaction,
            losses,
            webhook_backlogs,
            rollback_records,
            drives,
        ) = tokio::join!(
            metadata.processes(),
            metadata.regions(),
            metadata.regions_down(),
            recorded_failure(metadata),
            metadata.reconcile_pending(),
            metadata.count_lost_versions(),
            metadata.underprotected(),
            Inconsistencies::read(metadata),
            metadata.backups(),
            metadata.region_journals(),
            metadata.drills(),
            metadata.oldest_transaction(),
            LossEvidence::read(metadata),
            metadata.webhook_backlogs(),
            metadata.mark_records(),
            metadata.drive_records(),
        );
        let drives = drives?;
        Ok(Self {
            processes: processes?,
            journals: journals?,
            drills: drills?,
            oldest_transaction: oldest_transaction?,
            losses: losses?,
            webhook_backlogs: webhook_backlogs?,
            added_regions: regions?.into_iter().map(|it| it.name).collect(),
            regions_down: regions_down?,
            alert_failure: alert_failure?,
            reconcile_pending_since_ms: reconcile?,
            lost_versions: lost_versions?,
            underprotected: underprotected?,
            inconsistencies: inconsistencies?,
            rolled_back: rollback_records?
                .iter()
                .flat_map(|it| it.behind())
                .map(|(drive, _)| drive)
                .collect(),
            drained: drained_drives(metadata, &drives).await?,
            replaced: Vec::new(),
            draining: drives
                .iter()
                .filter(|it| it.duty == DriveDuty::Draining)
                .map(|it| it.id)
                .collect(),
            last_backup: backups?.into_iter().find(|backup| backup.bytes > 0),
        })
    }
}

impl Facts {
    /// Returns whether the findings that need the database can be computed.
    pub(crate) fn has_database(&self) -> bool {
        self.records.is_ok()
            && holdfast_admin_api::findings::Verdict::of(&super::database::findings(self))
                != holdfast_admin_api::findings::Verdict::Critical
    }

    pub(super) fn is_journal_stopped(&self) -> bool {
        (self.journal.as_ref()).is_some_and(|it| it.state == JournalState::Stopped)
    }

    /// Returns the last heartbeat of each process, or none if the metadata could not be read.
    pub(crate) fn heartbeats(&self) -> &[ProcessHeartbeat] {
        self.records.as_ref().map_or(&[], |it| &it.processes)
    }

    /// Returns the processes whose heartbeat is so recent that they may still serve.
    pub(super) fn running_processes(&self) -> impl Iterator<Item = &ClusterProcess> {
        let running = self.heartbeats().iter().filter(|it| it.may_serve());
        running.map(|it| &it.process)
    }

    pub(crate) fn availability(&self) -> Option<&Availability> {
        self.background.as_ref()?.availability.as_ref()
    }

    /// Returns the first region, the added regions, and any other region that has drives.
    pub(crate) fn regions(&self) -> BTreeSet<&Region> {
        let added = self.records.iter().flat_map(|it| &it.added_regions);
        let with_drives = self.drives.iter().map(|drive| &drive.region);
        added
            .chain(with_drives)
            .chain([&self.first_region])
            .collect()
    }

    pub(super) fn nodes_in(&self, region: &Region) -> Vec<&NodeStatus> {
        let is_in_region = |node: &&NodeStatus| node.region.as_deref() == Some(region.as_str());
        self.nodes.iter().filter(is_in_region).collect()
    }

    /// Returns whether the region has drives and none of its storage nodes responds.
    pub(crate) fn is_offline(&self, region: &Region) -> bool {
        let nodes = self.nodes_in(region);
        nodes.iter().any(|node| node.drives > 0) && nodes.iter().all(|node| !node.online)
    }

    pub(crate) fn declared_down_ms(&self, region: &Region) -> Option<u64> {
        let mut down = self.records.iter().flat_map(|it| &it.regions_down);
        down.find(|it| it.0 == *region).map(|it| it.1)
    }

    /// Formats the time elapsed since `then_ms`, such as `3 h 2 min`.
    pub(super) fn age(&self, then_ms: u64) -> String {
        holdfast_admin_api::units::duration(self.now_ms.saturating_sub(then_ms) / 1000)
    }
}

/// Returns the status of the nodes of all regions, ordered by name.
pub(crate) fn node_statuses(store: &RemoteStore, drives: &[Drive]) -> Vec<NodeStatus> {
    let views = store.nodes();
    let status = |name: String| {
        let node_drives: Vec<&Drive> = drives.iter().filter(|it| it.node == name).collect();
        // A gateway has no entry for an online node of another region, so a node without an entry
        // counts as online.
        let result = views.iter().find(|it| it.0.name == name).map(|it| &it.1);
        let view = result.and_then(|result| result.as_ref().ok());
        let reason = result.and_then(|result| result.as_ref().err());
        let place = node_drives.first().map(|it| (&it.region, &it.zone));
        let place = place.or(view.map(|it| (&it.region, &it.zone)));
        NodeStatus {
            region: place.map(|it| it.0.to_string()),
            zone: place.map(|it| it.1.clone()),
            online: reason.is_none(),
            reason: reason.map(ToString::to_string).unwrap_or_default(),
            version: view.map(|it| it.version.clone()),
            drives: node_drives.len() as u64,
            name,
        }
    };
    let members = store.members().into_iter();
    members.map(|member| status(member.name)).collect()
}
