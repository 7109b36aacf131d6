//! The drives of storage nodes, as the metadata knows them: which there are is read from it, how they
//! are is told to it, and what their scrubs found is noted as debts.

use std::collections::HashMap;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use async_trait::async_trait;
use holdfast_metadata::Metadata;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::drives::DriveDuty;
use holdfast_metadata::membership::Membership;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_remote::{Member, Members, RemoteStore};
use holdfast_types::{Drive, FragmentStore as _};

use crate::local_drives::Seen;
use crate::runner::{WorkerTable, Workers};
use crate::worker::{Progress, WorkError, Worker};

/// Tells `store` which nodes and drives there are.
///
/// # Errors
/// The metadata could not be asked.
#[boxed]
pub async fn read_members(
    metadata: &Metadata,
    store: &RemoteStore,
) -> Result<(), holdfast_metadata::MetadataError> {
    refresh_members(metadata, store, &mut Membership::default()).await
}

/// The same for a caller that polls, and keeps the last result in `known`.
///
/// # Errors
/// The metadata could not be read.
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
    for seen in &known.processes {
        if seen.seen_ms_ago < STILL_THERE_MS {
            members
                .reached_by_others
                .extend(seen.process.reaches.clone());
        }
    }
    store.set_members_as_of(members, began);
    Ok(())
}

/// The worker that tells the metadata how the drives of all nodes are.
pub struct NodeWatch {
    metadata: Metadata,
    store: RemoteStore,
    workers: WorkerTable,
    /// The lease under which fragments are moved here.
    moving: String,
    seen: Seen,
    /// Conflicts that were logged and still exist.
    conflicts: Vec<String>,
    noted: u64,
    /// The highest generation that drives were seen to know.
    highest: u64,
}

impl NodeWatch {
    /// Looks at the drives of `store`, whose nodes somebody else asks how they are. The repair among
    /// `workers` is woken for what their scrubs found.
    #[must_use]
    pub fn new(metadata: Metadata, store: RemoteStore, workers: &Workers) -> Self {
        Self {
            metadata,
            store,
            workers: workers.table(),
            moving: workers.moving_lease(),
            seen: Seen::default(),
            conflicts: Vec::new(),
            noted: 0,
            highest: 0,
        }
    }

    /// Records the states of drives. An operator may just have recorded one on another node, which must stay so.
    async fn record(&self, mut drives: Vec<Drive>) -> Result<(), WorkError> {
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

    /// After a restore the database may give out generations of leases that drives have seen already, and
    /// they would refuse deletes under them.
    async fn stay_ahead(&mut self) -> Result<(), WorkError> {
        let nodes = self.store.nodes().into_iter();
        let seen = nodes.filter_map(|(_, view)| Some(view.ok()?.highest_generation));
        let seen = seen.max().unwrap_or_default();
        if seen > self.highest {
            self.metadata.raise_lease(&self.moving, seen).await?;
            self.highest = seen;
        }
        Ok(())
    }

    /// Notes what the nodes' scrubs found. They go on only then.
    async fn note_findings(&mut self) -> Result<(), WorkError> {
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
            self.noted += findings.len() as u64;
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

#[async_trait]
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
        self.seen.log_changes(&drives);
        if !self.seen.is_told(&drives) {
            self.record(drives.to_vec()).await?;
            self.seen.told(&drives);
        }
        self.log_conflicts();
        self.note_findings().await?;
        self.stay_ahead().await?;
        Ok(Progress::Idle)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(EVERY).await;
    }

    fn doing(&self) -> String {
        format!(
            "monitoring the drives of {} storage nodes; {} scrub findings recorded",
            self.store.nodes().len(),
            self.noted
        )
    }
}

/// What a process has said so recently counts: it says it every five seconds.
const STILL_THERE_MS: u64 = 15_000;
const EVERY: Duration = Duration::from_secs(1);
