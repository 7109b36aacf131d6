//! Connects the storage nodes with the metadata: reads which nodes and drives exist, saves the
//! drives' states, and records the damage that their scrubs find as *debts* (rows that queue a
//! fragment for repair).

use std::collections::HashMap;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::cluster::membership::Membership;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_remote::{Member, Members, RemoteStore};
use holdfast_types::{Drive, FragmentStore as _};

use crate::healing::local_drives::ObservedDrives;
use crate::runner::{WorkerTable, Workers};
use crate::worker::{Progress, WorkError, Worker};

/// Loads the list of nodes and drives from the metadata into `store`.
///
/// # Errors
/// If the metadata can't be read.
#[boxed]
pub async fn read_members(
    metadata: &Metadata,
    store: &RemoteStore,
) -> Result<(), holdfast_metadata::MetadataError> {
    refresh_members(metadata, store, &mut Membership::default()).await
}

/// Like `read_members`, for a caller that polls and keeps the last result in `known`.
///
/// # Errors
/// If the metadata can't be read.
#[boxed]
pub async fn refresh_members(
    metadata: &Metadata,
    store: &RemoteStore,
    known: &mut Membership,
) -> Result<(), holdfast_metadata::MetadataError> {
    let began = tokio::time::Instant::now();
    metadata.refresh_membership(known).await?;
    let mut members = Members::default();
    for node in &known.nodes {
        match node.address.parse() {
            Ok(address) => members.nodes.push(Member {
                name: node.name.clone(),
                address,
            }),
            Err(error) => tracing::error!(node = node.name, "a node can't be reached: {error}"),
        }
    }
    for record in &known.drives {
        match record.duty {
            DriveDuty::Removed => continue,
            DriveDuty::Draining => {
                members.draining.insert(record.id);
            }
            DriveDuty::InUse => {}
        }
        members.drives.extend(record.drive.clone());
    }
    for process_report in &known.processes {
        if process_report.seen_ms_ago < MAX_REPORT_AGE_MS {
            members
                .reached_by_others
                .extend(process_report.process.reaches.clone());
        }
    }
    store.set_members_as_of(members, began);
    Ok(())
}

/// The worker that saves the states of all nodes' drives in the metadata.
pub struct NodeWatch {
    metadata: Metadata,
    store: RemoteStore,
    workers: WorkerTable,
    /// The name of the lease under which fragments are moved in this region.
    move_lease_name: String,
    observed: ObservedDrives,
    /// The drive conflicts that were logged and still exist. In a conflict, a node reports a drive
    /// that is recorded on another node.
    conflicts: Vec<String>,
    recorded_findings: u64,
    /// The highest lease generation that any drive has reported.
    highest_generation: u64,
}

impl NodeWatch {
    /// Creates a worker that watches the drives of `store`. Another task polls their nodes. When a
    /// scrub finds damage, this worker wakes the repair worker in `workers`.
    pub fn new(metadata: Metadata, store: RemoteStore, workers: &Workers) -> Self {
        Self {
            metadata,
            store,
            workers: workers.table(),
            move_lease_name: workers.move_lease(),
            observed: ObservedDrives::default(),
            conflicts: Vec::new(),
            recorded_findings: 0,
            highest_generation: 0,
        }
    }

    /// Records the states of drives. Skips a drive that an operator has just registered on another
    /// node.
    async fn record_drives(&self, mut drives: Vec<Drive>) -> Result<(), WorkError> {
        let recorded = self.metadata.drives().await?;
        let nodes: HashMap<_, _> = recorded.iter().map(|it| (it.id, &it.node)).collect();
        drives.retain(|drive| nodes.get(&drive.id) == Some(&&drive.node));
        Ok(self.metadata.upsert_drives(drives).await?)
    }

    fn log_conflicts(&mut self) {
        let conflicts = self.store.conflicts();
        let conflicts: Vec<String> = conflicts.iter().map(ToString::to_string).collect();
        for new in conflicts.iter().filter(|it| !self.conflicts.contains(it)) {
            tracing::error!("{new}");
        }
        self.conflicts = conflicts;
    }

    /// Raises the generation of the lease for moving fragments to the highest that any drive has
    /// seen. Drives refuse deletes from an older generation, and a restored database would
    /// otherwise issue such generations again.
    async fn raise_lease_generation(&mut self) -> Result<(), WorkError> {
        let nodes = self.store.nodes().into_iter();
        let reported_generation = nodes.filter_map(|(_, view)| Some(view.ok()?.highest_generation));
        let reported_generation = reported_generation.max().unwrap_or_default();
        if reported_generation > self.highest_generation {
            self.metadata
                .bump_lease_generation(&self.move_lease_name, reported_generation)
                .await?;
            self.highest_generation = reported_generation;
        }
        Ok(())
    }

    /// Records the findings of the nodes' scrubs as debts, and then acknowledges them. A node's
    /// scrub waits for that acknowledgement.
    async fn record_findings(&mut self) -> Result<(), WorkError> {
        for (node, findings) in self.store.findings().await {
            let debts = findings.iter().map(|bad| Debt {
                fragment: bad.fragment.clone(),
                drive: Some(bad.drive),
                kind: match bad.is_missing {
                    true => DebtKind::Missing,
                    false => DebtKind::Corrupt,
                },
            });
            let report = ReportDebts {
                debts: debts.collect(),
            };
            self.metadata.report_debts(report).await?;
            self.recorded_findings += findings.len() as u64;
            let _is_here = self.workers.wake("repair");
            if let Err(error) = self.store.noted(&node, &findings).await {
                tracing::debug!(
                    "can't acknowledge a node's scrub findings, so it will report them again: \
                     {error}"
                );
            }
        }
        Ok(())
    }
}

#[boxed]
impl Worker for NodeWatch {
    fn name(&self) -> &'static str {
        "nodes"
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let drives = self.store.known_drives();
        self.observed.log_changes(&drives);
        if !self.observed.is_saved(&drives) {
            self.record_drives(drives.to_vec()).await?;
            self.observed.mark_saved(&drives);
        }
        self.log_conflicts();
        self.record_findings().await?;
        self.raise_lease_generation().await?;
        Ok(Progress::Idle)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }

    fn doing(&self) -> String {
        format!(
            "monitoring the drives of {} storage nodes; {} scrub findings recorded",
            self.store.nodes().len(),
            self.recorded_findings
        )
    }
}

/// Maximum age of a process's report for it to count. Processes report every five seconds.
const MAX_REPORT_AGE_MS: u64 = 15_000;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
