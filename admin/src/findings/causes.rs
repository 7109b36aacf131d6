//! Groups the findings of `holdfast admin status` by their likely cause: a region, a machine, a
//! drive or the database. A *finding* is one problem, with its risk and the next step. The operator
//! then sees one cause, with its symptoms listed under it.
//!
//! Findings are processed in the order of [`CauseKind`]. Each finding joins the first group that
//! explains it, or starts a new group. No finding is dropped, so a wrong guess affects only its
//! position in the list. Alerts and metrics use the ungrouped findings.

use std::cmp::Reverse;

use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_metadata::cluster::RequestFailure;
use holdfast_types::Drive;

use super::database;
use super::facts::Facts;
use super::processes::requests::{self, Suspect};
use super::runbooks::runbook;
use crate::findings::database::{age, disks};

/// The categories of findings, ordered so that causes come before their effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CauseKind {
    /// The database lacks records of data that the drives hold.
    LostMetadata,
    /// A specific reason why the database is failing, such as a lock or a full disk.
    DatabaseFault,
    DatabaseOutage,
    Region,
    Crashes,
    /// Nodes that no process on another machine reaches.
    NodeOutage,
    /// A gateway or worker that can't reach some running nodes.
    BrokenLink,
    /// Nodes that are running, but that the responding process can't reach.
    UnreachableNodes,
    OfflineDrive,
    UnwritableDrive,
    DamagedDrive,
    Process,
    SlowStorage,
    DatabaseServer,
    /// A specific reason why the database will fail later.
    DatabaseRisk,
    DatabaseSymptom,
    Failover,
    /// No gateway or no worker is running.
    NoProcess,
    Unwritable,
    Redundancy,
    Requests,
    Background,
    DatabaseSetup,
    /// A finding that is never grouped.
    Other,
}

struct Entry {
    finding: Finding,
    kind: CauseKind,
    /// The machine of the finding's process or database server, or else the finding's storage
    /// nodes. For failing requests, also the machines on which they fail.
    machines: Vec<String>,
    /// For [`CauseKind::Requests`], the failures with the name of each process.
    failures: Vec<(String, RequestFailure)>,
}

/// Orders the findings so that each cause is followed by its group. The most urgent group is first.
pub(crate) fn group_by_cause(facts: &Facts, findings: Vec<Finding>) -> Vec<Finding> {
    let mut entries = Vec::from_iter(findings.into_iter().map(|it| Entry::new(facts, it)));
    // A broken network link is reported from both ends. The process that can't reach more nodes is
    // the likelier cause, so it sorts first.
    entries.sort_by_key(|it| {
        let finding = &it.finding;
        let nodes = finding.subject.nodes.len();
        (it.kind, Reverse(finding.severity), Reverse(nodes))
    });
    let mut groups: Vec<Vec<Entry>> = Vec::new();
    for entry in entries {
        match groups.iter_mut().find(|it| belongs_to(&entry, it)) {
            Some(group) => group.push(entry),
            None => groups.push(vec![entry]),
        }
    }
    groups.sort_by_key(|group| Reverse(group.iter().map(|it| it.finding.severity).max()));
    groups.into_iter().flat_map(flatten_group).collect()
}

/// Returns whether `entry` joins `group`. A symptom joins if any member explains it. Any other
/// finding must be explained by the group's first member, which is the cause. Otherwise a chain of
/// explanations could put unrelated faults into one group.
fn belongs_to(entry: &Entry, group: &[Entry]) -> bool {
    let is_symptom = (CauseKind::DatabaseSymptom..=CauseKind::Background).contains(&entry.kind);
    let members = if is_symptom { group } else { &group[..1] };
    members.iter().any(|it| it.explains(entry))
}

/// Returns the cause with its runbook, followed by the other findings, which are marked as grouped
/// under it.
fn flatten_group(group: Vec<Entry>) -> Vec<Finding> {
    let mut findings = Vec::from_iter(group.into_iter().map(|it| it.finding));
    if let Some((cause, others)) = findings.split_first_mut() {
        others.sort_by_key(|it| Reverse(it.severity));
        let page = runbook(cause.code);
        cause.runbook.get_or_insert_with(|| page.to_owned());
        for other in others {
            (other.grouped_under, other.runbook) = (Some(cause.code), None);
            merge_advice(cause, other);
        }
    }
    findings
}

/// Merges essential advice of `effect` into `cause`. Operators follow only the cause's next step,
/// so it must be right for the whole group.
fn merge_advice(cause: &mut Finding, effect: &Finding) {
    match (effect.code, effect.severity) {
        // While the metadata's journal is stopped, the commands in the cause's next step would be
        // refused. Use the journal's next step instead.
        (Code::JournalDegraded, Severity::Critical) => {
            cause.next_step.clone_from(&effect.next_step);
        }
        (Code::ObjectsUnreadable, _) => {
            cause.risk += " Do not remove or wipe an offline drive: unreadable objects need it.";
        }
        _ => {}
    }
}

impl Entry {
    fn new(facts: &Facts, finding: Finding) -> Self {
        let subject = &finding.subject;
        let machines = match (&subject.process, &subject.server) {
            (Some(process), _) => vec![facts.machine_of(process)],
            (None, Some(name)) => {
                let mut servers = facts.database.iter().flat_map(|it| &it.servers);
                let server = servers.find(|it| it.name == *name || it.address == *name);
                let node = server.and_then(|it| facts.node_of_server(it));
                vec![node.unwrap_or(name).to_owned()]
            }
            (None, None) => subject.nodes.clone(),
        };
        let failures = requests::underlying_failures(facts, &finding);
        let failing = failures.iter().map(|it| facts.machine_of(&it.0));
        Self {
            kind: kind(facts, &finding),
            machines: machines.into_iter().chain(failing).collect(),
            failures,
            finding,
        }
    }

    /// Returns whether this finding is a plausible cause of `effect`.
    fn explains(&self, effect: &Self) -> bool {
        let (cause_subject, effect_subject) = (&self.finding.subject, &effect.finding.subject);
        let is_in_region = cause_subject.region.is_none()
            || effect_subject.region.is_none()
            || cause_subject.region == effect_subject.region;
        let is_on_machine = is_subset(&effect.machines, &self.machines);
        match (self.kind, effect.kind) {
            (CauseKind::Other, _) | (_, CauseKind::Other) => false,
            (_, CauseKind::Requests) => is_in_region && self.explains_requests(effect),
            (CauseKind::LostMetadata, CauseKind::DatabaseSymptom) => {
                self.finding.code == Code::DatabaseEmpty
            }
            (CauseKind::LostMetadata, kind) => {
                matches!(
                    kind,
                    CauseKind::Unwritable | CauseKind::Redundancy | CauseKind::Background
                )
            }
            (
                CauseKind::DatabaseFault | CauseKind::DatabaseOutage | CauseKind::DatabaseSymptom,
                CauseKind::Background,
            ) => true,
            // Don't group an urgent database finding under a less urgent one that may be unrelated,
            // because its next step would be hidden.
            (cause, kind) if cause.concerns_database() => {
                kind.concerns_database()
                    && (kind == CauseKind::DatabaseSymptom
                        || cause == CauseKind::DatabaseFault
                        || effect.finding.severity <= self.finding.severity)
            }
            (CauseKind::Region, kind) => {
                let is_global = matches!(kind, CauseKind::Failover | CauseKind::Redundancy);
                effect_subject.region == cause_subject.region && kind != CauseKind::DatabaseSetup
                    || effect_subject.region.is_none() && is_global
            }
            (CauseKind::Crashes, CauseKind::NodeOutage | CauseKind::UnreachableNodes) => {
                is_on_machine
            }
            (CauseKind::Crashes | CauseKind::NodeOutage, CauseKind::BrokenLink) => {
                is_on_machine || is_subset(&effect_subject.nodes, &self.machines)
            }
            (CauseKind::BrokenLink, CauseKind::BrokenLink) => {
                is_subset(&effect_subject.nodes, &self.machines)
                    || is_subset(&effect_subject.nodes, &cause_subject.nodes)
            }
            (
                CauseKind::BrokenLink,
                CauseKind::UnreachableNodes | CauseKind::SlowStorage | CauseKind::DatabaseServer,
            ) => is_on_machine || is_subset(&effect.machines, &cause_subject.nodes),
            (CauseKind::Crashes | CauseKind::BrokenLink, CauseKind::Process) => {
                is_on_machine && effect.finding.code == Code::ProcessOffline
            }
            (
                CauseKind::NodeOutage | CauseKind::UnreachableNodes,
                CauseKind::Process | CauseKind::DatabaseServer | CauseKind::DatabaseSymptom,
            )
            | (CauseKind::SlowStorage, CauseKind::DatabaseSymptom) => is_on_machine,
            (CauseKind::Process, CauseKind::Process | CauseKind::DatabaseServer) => {
                let codes = [self.finding.code, effect.finding.code];
                let is_dead =
                    |it: &Code| matches!(it, Code::ProcessOffline | Code::DatabaseServerOffline);
                is_on_machine && codes.iter().all(is_dead)
            }
            (CauseKind::Requests, CauseKind::Background) => {
                self.has_failure_blamed_on(Suspect::Database)
                    && effect.finding.cause.contains("the metadata")
            }
            (CauseKind::Process, CauseKind::NoProcess) => {
                is_in_region && self.finding.code == Code::ProcessOffline
            }
            (cause, kind)
                if cause.concerns_drive()
                    && (kind.concerns_drive() || kind == CauseKind::SlowStorage) =>
            {
                is_on_machine && is_subset(&effect_subject.folders, &cause_subject.folders)
            }
            (
                CauseKind::NodeOutage | CauseKind::UnreachableNodes | CauseKind::OfflineDrive,
                CauseKind::Unwritable | CauseKind::Redundancy | CauseKind::Background,
            )
            | (CauseKind::UnwritableDrive | CauseKind::Unwritable, CauseKind::Unwritable)
            | (CauseKind::DamagedDrive, CauseKind::Redundancy)
            | (CauseKind::NoProcess, CauseKind::Background) => is_in_region,
            _ => false,
        }
    }

    fn has_failure_blamed_on(&self, part: Suspect) -> bool {
        self.failures.iter().any(|it| Suspect::of(&it.1) == part)
    }

    /// Returns whether this finding is a plausible cause of the failing requests in `effect`.
    fn explains_requests(&self, effect: &Self) -> bool {
        let (code, is_critical) = (
            self.finding.code,
            self.finding.severity == Severity::Critical,
        );
        if effect.finding.code == Code::AddressUnreachable {
            return code == Code::NoGateway || self.kind == CauseKind::Region;
        }
        let is_write = effect.finding.code == Code::WritesFailing;
        let has_failure_blamed_on = |part| effect.has_failure_blamed_on(part);
        match self.kind {
            CauseKind::LostMetadata
            | CauseKind::DatabaseFault
            | CauseKind::DatabaseOutage
            | CauseKind::Region => true,
            CauseKind::DatabaseSymptom if is_critical => true,
            CauseKind::DatabaseRisk | CauseKind::DatabaseSymptom => {
                code == Code::DatabaseLocked || has_failure_blamed_on(Suspect::Database)
            }
            CauseKind::BrokenLink | CauseKind::Crashes | CauseKind::Process => {
                let process = self.finding.subject.process.as_ref();
                let is_failing_process = effect.failures.iter().any(|it| Some(&it.0) == process);
                // Require all failures to be on this machine, or one gateway's fault would explain
                // a failure at all gateways.
                is_failing_process
                    && (code == Code::KeyServiceFailing
                        || is_subset(&effect.machines, &self.machines))
            }
            CauseKind::NodeOutage | CauseKind::UnreachableNodes => {
                is_subset(&effect.machines, &self.machines)
                    || has_failure_blamed_on(Suspect::Drives)
            }
            CauseKind::OfflineDrive | CauseKind::SlowStorage => {
                has_failure_blamed_on(Suspect::Drives)
            }
            CauseKind::Unwritable => is_critical && is_write,
            CauseKind::Redundancy => is_critical && !is_write,
            CauseKind::Requests => effect.machines == self.machines,
            _ => false,
        }
    }
}

impl CauseKind {
    const fn concerns_database(self) -> bool {
        matches!(
            self,
            Self::DatabaseFault
                | Self::DatabaseOutage
                | Self::DatabaseServer
                | Self::DatabaseRisk
                | Self::DatabaseSymptom
                | Self::Failover
                | Self::DatabaseSetup
        )
    }

    const fn concerns_drive(self) -> bool {
        matches!(
            self,
            Self::OfflineDrive | Self::UnwritableDrive | Self::DamagedDrive
        )
    }
}

fn kind(facts: &Facts, finding: &Finding) -> CauseKind {
    let subject = &finding.subject;
    let is_named =
        |it: &&Drive| subject.nodes.contains(&it.node) && subject.folders.contains(&it.path);
    let mut drives = facts.drives.iter().filter(is_named);
    let has_full_database = facts.database.iter().any(|it| disks::count_full(it) > 0);
    match finding.code {
        _ if finding.severity == Severity::Info => CauseKind::Other,
        Code::DatabaseEmpty | Code::ReconcilePending => CauseKind::LostMetadata,
        Code::DatabaseSpaceLow if has_full_database => CauseKind::DatabaseFault,
        Code::NoDatabaseLeader | Code::NoDatabaseStandby | Code::SeveralDatabaseLeaders => {
            CauseKind::DatabaseOutage
        }
        // If an unsafe PostgreSQL setting blocks writes, that is a cause in itself. Otherwise this
        // finding is a symptom: a commit may time out because of another server's fault.
        Code::MetadataReadOnly if database::has_unsafe_setting(facts) => CauseKind::DatabaseOutage,
        Code::RegionOffline => CauseKind::Region,
        Code::ProcessRestarting => CauseKind::Crashes,
        Code::ZoneOffline | Code::NodeOffline if is_reached_remotely(facts, &subject.nodes) => {
            CauseKind::UnreachableNodes
        }
        Code::ZoneOffline | Code::NodeOffline => CauseKind::NodeOutage,
        Code::ProcessCutOff => CauseKind::BrokenLink,
        Code::DriveOffline | Code::DriveConflict => CauseKind::OfflineDrive,
        Code::DriveReadOnly => CauseKind::UnwritableDrive,
        Code::SpaceLow if drives.any(|it| !it.state.is_online_or_draining()) => {
            CauseKind::UnwritableDrive
        }
        Code::DriveDamaged | Code::DriveRolledBack => CauseKind::DamagedDrive,
        Code::ProcessOffline
        | Code::ClockSkewed
        | Code::AuditLogFailing
        | Code::MasterKeyMissing
        | Code::KeyServiceFailing => CauseKind::Process,
        Code::NodeSlow | Code::DriveSlow => CauseKind::SlowStorage,
        Code::DatabaseServerOffline
        | Code::DatabaseStandbyBehind
        | Code::DatabaseStandbyMissing
        | Code::SingleSite => CauseKind::DatabaseServer,
        Code::MetadataUnavailable | Code::MetadataReadOnly | Code::DatabaseSlow => {
            CauseKind::DatabaseSymptom
        }
        Code::NoFailover | Code::FailoverAtRisk => CauseKind::Failover,
        Code::NoGateway | Code::NoWorker => CauseKind::NoProcess,
        Code::WritesUnavailable | Code::PolicyUnwritable | Code::JournalDegraded => {
            CauseKind::Unwritable
        }
        Code::ObjectsUnreadable
        | Code::RedundancyReduced
        | Code::RedundancyUnknown
        | Code::ObjectsMisplaced
        | Code::RestorePointIncomplete => CauseKind::Redundancy,
        Code::ReadsFailing | Code::WritesFailing | Code::AddressUnreachable => CauseKind::Requests,
        Code::WorkerFailing
        | Code::StatusIncomplete
        | Code::NoRecoveryPoint
        | Code::RecoveryPointOld
        | Code::ReplicationBehind
        | Code::SafePointBehind
        | Code::SnapshotCopyBehind
        | Code::HistoryLate => CauseKind::Background,
        Code::DatabaseSettings | Code::DatabaseInOneRegion | Code::DatabaseLarge => {
            CauseKind::DatabaseSetup
        }
        // Running out of transaction ids is critical days before writes stop. Until they do, it
        // must not be shown as the cause of another outage.
        Code::DatabaseWraparound if !age::stops_writes(facts) => CauseKind::DatabaseRisk,
        code if !code.to_string().starts_with("database-") => CauseKind::Other,
        _ if finding.severity == Severity::Critical => CauseKind::DatabaseFault,
        _ => CauseKind::DatabaseRisk,
    }
}

/// Returns whether a process on another machine reaches all of `nodes`. A process on a node's own
/// machine does not count, because it needs no network.
fn is_reached_remotely(facts: &Facts, nodes: &[String]) -> bool {
    facts.online_processes().into_iter().any(|process| {
        let machine = facts.machine_of_row(process);
        !nodes.iter().any(|it| it == machine) && is_subset(nodes, &process.reaches)
    })
}

/// Returns whether `part` is a non-empty subset of `all`.
fn is_subset(part: &[String], all: &[String]) -> bool {
    !part.is_empty() && part.iter().all(|it| all.contains(it))
}
