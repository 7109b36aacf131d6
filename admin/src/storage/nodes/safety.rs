//! Two checks of a region's storage nodes, for readiness probes and for operators who want to stop
//! a node. They scan the placement index, which groups the blobs that lie on the same drives into
//! *sets*. A set's *spares* are the further fragments that its blobs can lose.
//!
//! - A node is *intact* if it has its drives, all gateways reach it, and no fragment waits to be
//!   rebuilt on it.
//! - Nodes *may stop* if every readable blob stays readable, and writes continue wherever the
//!   layout allows that.
//!
//! Both checks ignore blobs that are already lost, and copies in other regions.
//!
//! A node's drives count as available only once all gateways of the region reach it, some ten
//! seconds after its start. A node that is already offline may stop. If a gateway reaches a node
//! that this worker does not, the worker's view is unreliable, and no node may stop. A missing
//! drive keeps its node from being intact until the drive is replaced or removed.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use holdfast_admin_api::units::count;
use holdfast_erasure::forecast::what_if::{Writes, as_if_healthy};
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::cluster::{ProcessHeartbeat, ProcessRole};
use holdfast_metadata::model::Policy;
use holdfast_metadata::placement::index::{PlacementSet, SetFilter, SetWalk};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_remote::NodeView;
use holdfast_types::{Drive, DriveId, DriveState, FragmentStore as _, Region};
use holdfast_workers::Marks;

use super::NodeSet;
use crate::storage::placement::{can_write, shortfall};

/// A gateway that has sent no heartbeat for this long is considered stopped.
const GATEWAY_TIMEOUT_MS: u64 = 15_000;

/// The time that a gateway needs to notice that a node has stopped: two polls that time out. A
/// heartbeat from less than this after the node's start may still describe the node's previous run,
/// so it does not prove that the gateway reaches the node.
const STOP_DETECTION_MS: u64 = 6000;

/// A snapshot of the state of a region's drives.
#[derive(Debug, Clone, Default)]
pub(super) struct DriveSurvey {
    drives: BTreeMap<DriveId, Drive>,
    /// The drives that are being drained or were replaced.
    leaving: HashSet<DriveId>,
    /// The drives that may be intact but are on a node that does not respond.
    offline: HashSet<DriveId>,
    /// The drives that were rolled back and have not been compared with the metadata yet.
    rolled_back: HashSet<DriveId>,
    /// The online nodes that some gateway does not reach, each with that gateway.
    unreached_by_gateway: BTreeMap<String, String>,
    /// The nodes that a gateway reaches, but this process does not.
    unreached_by_worker: BTreeSet<String>,
}

impl NodeSet {
    /// Polls the nodes, and returns the survey and the views of the nodes that responded. `marks`
    /// detects drives that were rolled back to an earlier state.
    pub(super) async fn survey(
        &self,
        marks: Option<&Marks>,
    ) -> Result<(DriveSurvey, Vec<NodeView>), MetadataError> {
        self.maintenance_control.drives.host.reload().await;
        let store = self.store.in_region(self.region.clone());
        store.probe_offline_drives().await;
        let views = Vec::from_iter(store.nodes().into_iter().filter_map(|it| it.1.ok()));
        let (drives, mut survey) = (store.drives(), DriveSurvey::default());
        let processes = self.metadata.processes().await?;
        for view in &views {
            let mut gateways = processes
                .iter()
                .filter(|it| self.is_live_gateway_in_region(it));
            if let Some(gateway) = gateways.find(|it| !reaches(it, view)) {
                let name = gateway.process.name.clone();
                survey.unreached_by_gateway.insert(view.node.clone(), name);
            }
        }
        let records = self.metadata.drive_records().await?.into_iter();
        let leaving = records.filter(|it| it.duty != DriveDuty::InUse);
        survey.leaving.extend(leaving.map(|it| it.id));
        let ids = drives.iter().map(|it| it.id);
        survey
            .offline
            .extend(ids.filter(|it| store.is_on_offline_node(*it)));
        for drive in drives.iter().filter(|it| survey.offline.contains(&it.id)) {
            let mut gateways = processes
                .iter()
                .filter(|it| self.is_live_gateway_in_region(it));
            if gateways.any(|it| it.process.reaches.contains(&drive.node)) {
                survey.unreached_by_worker.insert(drive.node.clone());
            }
        }
        if let Some(marks) = marks {
            let readable = drives.iter().filter(|it| it.state.readable());
            let readable = readable.map(|it| it.id).collect();
            survey.rolled_back.extend(marks.behind_now(readable).await?);
        }
        survey.drives = drives.into_iter().map(|it| (it.id, it)).collect();
        Ok((survey, views))
    }

    fn is_live_gateway_in_region(&self, heartbeat: &ProcessHeartbeat) -> bool {
        let region = heartbeat
            .process
            .region
            .as_ref()
            .unwrap_or(&self.first_region);
        heartbeat.process.role == ProcessRole::Gateway
            && heartbeat.seen_ms_ago < GATEWAY_TIMEOUT_MS
            && *region == self.region
    }
}

fn reaches(gateway: &ProcessHeartbeat, node: &NodeView) -> bool {
    gateway.process.reaches.contains(&node.node)
        && gateway.seen_ms_ago + STOP_DETECTION_MS <= node.running_ms
}

async fn for_each_set(
    metadata: &Metadata,
    filter: SetFilter,
    mut visit: impl FnMut(&PlacementSet) + Send,
) -> Result<(), MetadataError> {
    let mut walk = SetWalk::new(filter);
    while !walk.is_at_end() {
        let sets = metadata.next_sets(&mut walk).await?;
        sets.iter().for_each(&mut visit);
    }
    Ok(())
}

impl DriveSurvey {
    fn is_readable(&self, id: DriveId) -> bool {
        self.drives.get(&id).is_some_and(|it| it.state.readable())
    }

    /// Returns, by node, the number of blobs that have a fragment to be rebuilt on that node.
    pub(super) async fn unrepaired(
        &self,
        metadata: &Metadata,
    ) -> Result<HashMap<String, u64>, MetadataError> {
        let mut blobs = HashMap::new();
        let mut add = |set: &PlacementSet| {
            for node in self.nodes_lacking(set) {
                *blobs.entry(node.to_owned()).or_default() += set.blobs;
            }
        };
        for_each_set(metadata, SetFilter::Damaged, &mut add).await?;
        // Also count the fragments on dead drives that were replaced. They are queued for repair
        // only after a while, so the scan above misses them.
        let is_dead = |id: &DriveId| !self.is_readable(*id) && !self.offline.contains(id);
        let dead = Vec::from_iter(self.leaving.iter().copied().filter(is_dead));
        if !dead.is_empty() {
            let add_if_uncounted = |set: &PlacementSet| {
                if set.damaged == 0 {
                    add(set);
                }
            };
            for_each_set(metadata, SetFilter::OnDrives(dead), add_if_uncounted).await?;
        }
        Ok(blobs)
    }

    /// Returns the nodes that are waiting for a fragment of this set to be rebuilt. A missing
    /// fragment counts for the node of its drive. If it has no drive, it counts for each node that
    /// could take it.
    fn nodes_lacking(&self, set: &PlacementSet) -> BTreeSet<&str> {
        let may_return = |id| self.offline.contains(&id) && !self.leaving.contains(&id);
        if set.spares(|id| self.is_readable(id) || may_return(id)) < 0 {
            return BTreeSet::new();
        }
        let placement = &set.sample.placement;
        let intact = set.intact_drives().filter(|id| self.is_readable(*id));
        let intact = Vec::from_iter(intact.map(|id| &self.drives[&id]));
        let could_take = |drive: &&Drive| {
            let on_node = intact.iter().filter(|it| it.node == drive.node).count();
            drive.state == DriveState::Online
                && !set.is_on(drive.id)
                && intact.iter().any(|it| it.class == drive.class)
                && on_node < usize::from(placement.layout.m())
        };
        let mut nodes = BTreeSet::new();
        for id in &placement.drives {
            match id.and_then(|id| self.drives.get(&id)) {
                Some(drive) if intact.iter().any(|it| it.id == drive.id) => {}
                // A replaced drive on an offline node falls to the last arm, because its fragment
                // will be rebuilt elsewhere.
                Some(drive) if !self.offline.contains(&drive.id) || may_return(drive.id) => {
                    nodes.insert(drive.node.as_str());
                }
                _ => nodes.extend(self.drives.values().filter(could_take).map(|it| &*it.node)),
            }
        }
        nodes
    }

    /// Returns the reasons why an online node is not intact.
    pub(super) fn problems(&self, node: &NodeView, unrepaired: u64) -> Vec<String> {
        let node_drives = Vec::from_iter(self.drives.values().filter(|it| it.node == node.node));
        let mut problems = Vec::new();
        if node_drives.is_empty() && !node.new_folders.is_empty() {
            problems.push("its folders were not added as drives yet".to_owned());
        }
        for Drive {
            id, path, state, ..
        } in node_drives
        {
            if self.rolled_back.contains(id) {
                problems.push(format!(
                    "drive {path} has gone back in time, and is being checked"
                ));
            } else if !state.readable() && !self.leaving.contains(id) {
                problems.push(format!(
                    "drive {path} is {state} (`holdfast admin drive list` has the next step)"
                ));
            }
        }
        let unreached_by_gateway = self.unreached_by_gateway.get(&node.node);
        problems.extend(unreached_by_gateway.map(|it| unreached_message(it, "it")));
        if unrepaired > 0 {
            let blobs = count(unrepaired, "blob");
            problems.push(format!("fragments of {blobs} are still to be rebuilt"));
        }
        problems
    }

    /// Returns the reasons why the nodes in `stopping` may not stop together. Empty if they may.
    pub(super) async fn obstacles(
        &self,
        metadata: &Metadata,
        stopping: &BTreeSet<&str>,
    ) -> Result<Vec<String>, MetadataError> {
        if !self.unreached_by_worker.is_empty() {
            let unknown = |node| format!("a gateway reaches node {node}, but this worker does not");
            return Ok(self.unreached_by_worker.iter().map(unknown).collect());
        }
        let stopping_drives = self
            .drives
            .values()
            .filter(|it| stopping.contains(&*it.node));
        let stopping_drives = Vec::from_iter(
            stopping_drives
                .filter(|it| it.state.readable())
                .map(|it| it.id),
        );
        if stopping_drives.is_empty() {
            return Ok(Vec::new());
        }
        let mut endangered = 0;
        for_each_set(metadata, SetFilter::OnDrives(stopping_drives), |set| {
            endangered += set.blobs * u64::from(self.depends_on(set, stopping));
        })
        .await?;
        let mut reasons = Vec::new();
        if endangered > 0 {
            reasons.push(format!(
                "{} would become unreadable",
                count(endangered, "blob")
            ));
        }
        let policies = metadata.policies().await?;
        let stopped = |policy| self.stopped_writes(policy, metadata.region(), stopping);
        reasons.extend(policies.iter().filter_map(stopped));
        if !reasons.is_empty() {
            reasons.extend(self.faults_of_others(stopping));
        }
        Ok(reasons)
    }

    /// Returns whether all gateways can use the drive while the nodes in `stopping` are off.
    fn stays_usable(&self, drive: &Drive, stopping: &BTreeSet<&str>) -> bool {
        drive.state.readable()
            && !stopping.contains(&*drive.node)
            && !self.unreached_by_gateway.contains_key(&drive.node)
    }

    /// Returns whether the set is readable now but may not be without the nodes in `stopping`.
    fn depends_on(&self, set: &PlacementSet, stopping: &BTreeSet<&str>) -> bool {
        let stays_usable = |id| {
            let drive = self.drives.get(&id);
            drive.is_some_and(|it| self.stays_usable(it, stopping))
                && !self.rolled_back.contains(&id)
        };
        set.spares(|id| self.is_readable(id)) >= 0 && set.spares(stays_usable) < 0
    }

    fn stopped_writes(
        &self,
        policy: &Policy,
        region: &Region,
        stopping: &BTreeSet<&str>,
    ) -> Option<String> {
        let drives_where = |is_kept: &dyn Fn(&Drive) -> bool| {
            Vec::from_iter(self.drives.values().filter(|it| is_kept(it)).cloned())
        };
        let others =
            drives_where(&|it| !stopping.contains(&*it.node) && !self.leaving.contains(&it.id));
        let others_if_healthy = Vec::from_iter(others.iter().map(as_if_healthy));
        if !can_write(policy, region, &drives_where(&|_| true))
            || !can_write(policy, region, &others_if_healthy)
        {
            return None;
        }
        let after = drives_where(&|it| self.stays_usable(it, stopping));
        let cause = shortfall(policy, region, &after, Writes::NeedsRepair)?;
        Some(format!(
            "writes of policy {} would fail: {cause}",
            policy.name
        ))
    }

    /// Describes the faults of the nodes that are not stopping.
    fn faults_of_others(&self, stopping: &BTreeSet<&str>) -> BTreeSet<String> {
        let others = self
            .drives
            .values()
            .filter(|it| !stopping.contains(&*it.node));
        let cause = |drive: &Drive| {
            let Drive {
                node, path, state, ..
            } = drive;
            if self.offline.contains(&drive.id) {
                Some(format!("node {node} is offline"))
            } else if let Some(gateway) = self.unreached_by_gateway.get(node) {
                Some(unreached_message(gateway, &format!("node {node}")))
            } else if self.rolled_back.contains(&drive.id) {
                Some(format!("drive {path} of node {node} has gone back in time"))
            } else {
                (*state != DriveState::Online)
                    .then(|| format!("drive {path} of node {node} is {state}"))
            }
        };
        others.filter_map(cause).collect()
    }
}

fn unreached_message(gateway: &str, node: &str) -> String {
    format!("a gateway ({gateway}) has not confirmed that it reaches {node}")
}

#[cfg(test)]
mod tests;
