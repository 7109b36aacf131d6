//! Combines the drives that the metadata records with the state that the nodes report.
//!
//! The metadata alone decides a drive's node, region and class, so all processes agree. A cloned
//! disk has the same identity as the original but older contents. So if a node reports a drive that
//! is recorded on another node, that is reported as a conflict, and the reporting node is never
//! used for the drive. Only an operator can move a drive to another node in the metadata.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_types::{ClusterId, Drive, DriveId, DriveState, Region};
use parking_lot::Mutex;

use super::link::Link;
use super::zones::Zones;
use super::{DriveRoute, Members, round_trips};
use crate::message::NodeView;

/// The state of all drives as of one poll, and the node of each.
#[derive(Default)]
pub(super) struct DriveStates {
    /// The members whose nodes were polled.
    pub(super) members: Arc<Members>,
    pub(super) drives: Arc<Vec<Drive>>,
    pub(super) routes: HashMap<DriveId, DriveRoute>,
    /// Each region that has drives, and the round trip to its nodes.
    pub(super) regions: BTreeMap<Region, Option<Duration>>,
    /// Drives whose node does not respond to this process, or can't be used.
    pub(super) on_offline_nodes: HashSet<DriveId>,
    pub(super) conflicts: Vec<DriveConflict>,
    /// Cached results of [`Self::drives_in`].
    pub(super) by_region: Mutex<BTreeMap<Region, Arc<Vec<Drive>>>>,
}

/// A node reports a drive that is recorded on another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DriveConflict {
    /// The drive on its recorded node, which remains its owner.
    pub recorded: Drive,
    /// The drive as the other node reports it.
    pub shown: Drive,
}

impl std::fmt::Display for DriveConflict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Drive { id, node, path, .. } = &self.shown;
        let owner = &self.recorded.node;
        if self.recorded.state.readable() {
            write!(
                f,
                "{path} on node {node} is a copy of drive {id} of node {owner} and is not used: \
                 remove it from node {node}"
            )
        } else {
            write!(
                f,
                "{path} on node {node} contains drive {id} of node {owner} and is not used: if \
                 the disk was moved there, and is not a copy, run `holdfast admin drive add \
                 {path} --node {node}`"
            )
        }
    }
}

impl DriveStates {
    /// Builds the state of the drives of `members` from their nodes' latest status. A node's status
    /// is its `view`, and `shown` is a drive as the node reports it.
    pub(super) fn of(members: &Members, links: &[Arc<Link>], zones: &Zones) -> Self {
        let views = links.iter().map(|link| {
            let known = (link, usable_view(link, members), link.last_view());
            (link.name(), known)
        });
        let views: BTreeMap<&str, _> = views.collect();
        let mut states = Self::default();
        states.routes.reserve(members.drives.len());
        let mut drives = Vec::with_capacity(members.drives.len());
        for recorded in &members.drives {
            let node = views.get(&*recorded.node);
            let last_view = node.and_then(|(_, _, last_view)| last_view.as_ref());
            let shown =
                last_view.and_then(|view| view.drives.iter().find(|it| it.id == recorded.id));
            let mut drive = match shown {
                Some(shown) => Drive {
                    region: recorded.region.clone(),
                    class: recorded.class.clone(),
                    ..shown.clone()
                },
                None => Drive {
                    state: DriveState::Missing,
                    reason: format!("node {} does not report this drive", recorded.node),
                    ..recorded.clone()
                },
            };
            if let Some((link, view, _)) = node {
                if shown.is_some() {
                    let (link, zone) = (Arc::clone(link), zones.get(&drive.zone));
                    states.routes.insert(drive.id, DriveRoute { link, zone });
                } else if let Ok(view) = view {
                    drive.reason.extend(unopened_reason(view, recorded));
                }
                if let Err(reason) = view {
                    drive.state = DriveState::NotResponding;
                    drive.reason = reason.to_string();
                    states.on_offline_nodes.insert(drive.id);
                }
            }
            if members.draining.contains(&drive.id) && drive.state == DriveState::Online {
                drive.state = DriveState::Draining;
            }
            drives.push(drive);
        }
        let online = views.values().filter_map(|(_, view, _)| view.as_ref().ok());
        states.conflicts = conflicts(&drives, online.flat_map(|view| &view.drives));
        let measured = drives.iter().map(|drive| {
            let route = states.routes.get(&drive.id);
            let round_trip = route.and_then(|it| it.link.round_trip());
            (&drive.region, round_trip.map(|it| it.shortest))
        });
        states.regions = round_trips::by_region(measured);
        states.drives = Arc::new(drives);
        states
    }

    /// Returns the drives of one region. The list is cached, because even idle workers request it
    /// several times a second.
    pub(super) fn drives_in(&self, region: &Region) -> Arc<Vec<Drive>> {
        if self.regions.keys().all(|it| it == region) {
            return Arc::clone(&self.drives);
        }
        let mut lists = self.by_region.lock();
        let list = lists.entry(region.clone()).or_insert_with(|| {
            let in_region = self.drives.iter().filter(|it| it.region == *region);
            Arc::new(in_region.cloned().collect())
        });
        Arc::clone(list)
    }
}

/// Why a node counts as offline.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodeOffline {
    /// The first poll of this node has not ended.
    #[error("node {0} has not been contacted yet")]
    NotContacted(String),
    /// Its latest polls failed, the last one for this reason.
    #[error("{0}")]
    PollsFailed(String),
    /// The node's name, the region that it reports, and the region of its drives.
    #[error(
        "node {0} was started in region {1}, but its drives belong to region {2}: set \
         storage_node.region = \"{2}\" on the node and restart it"
    )]
    WrongRegion(String, Region, Region),
}

/// Returns the node's latest status, or the reason why it counts as offline. A node also counts as
/// offline if it was started in another region than the one recorded for its drives. The machine
/// may have been moved, and its fragments would then be counted for a region that does not have
/// them.
pub(super) fn usable_view(link: &Link, members: &Members) -> Result<Arc<NodeView>, NodeOffline> {
    let view = link.view()?;
    let is_misplaced = |recorded: &&Drive| {
        recorded.node == view.node
            && recorded.region != view.region
            && view.drives.iter().any(|shown| shown.id == recorded.id)
    };
    match members.drives.iter().find(is_misplaced) {
        None => Ok(view),
        Some(Drive { region, .. }) => Err(NodeOffline::WrongRegion(
            view.node.clone(),
            view.region.clone(),
            region.clone(),
        )),
    }
}

/// Returns this cluster's id, if the node has disks of several clusters and is waiting to learn
/// which one it belongs to.
pub(super) fn awaited_cluster(view: &NodeView, members: &Members) -> Option<ClusterId> {
    let mut unopened = view.unopened.iter().filter(|_| view.cluster.is_none());
    let recorded_disk =
        unopened.find(|disk| members.drives.iter().any(|it| it.id == disk.drive))?;
    Some(recorded_disk.cluster)
}

/// Returns a suffix for a missing drive's reason, if its folder can't be read or holds another
/// disk.
fn unopened_reason(view: &NodeView, recorded: &Drive) -> Option<String> {
    if let Some(error) = view.unreadable_folders.get(&recorded.path) {
        return Some(format!(": {error}"));
    }
    if view.unopened.iter().any(|it| it.drive == recorded.id) {
        let other = view.cluster?;
        return Some(format!(
            ": the node serves disks of cluster {other}; remove those disks and restart it"
        ));
    }
    let foreign = view.unopened.iter().find(|it| it.path == recorded.path)?;
    if view.cluster == Some(foreign.cluster) {
        return Some(format!(
            ": its folder holds a copy of drive {}",
            foreign.drive
        ));
    }
    Some(format!(
        ": its folder holds a disk of another cluster, {}",
        foreign.cluster
    ))
}

fn conflicts<'a>(drives: &[Drive], shown: impl Iterator<Item = &'a Drive>) -> Vec<DriveConflict> {
    let by_id: HashMap<DriveId, &Drive> = drives.iter().map(|it| (it.id, it)).collect();
    shown
        .filter(|shown| shown.state.readable())
        .filter_map(|shown| {
            let recorded = by_id.get(&shown.id).filter(|it| it.node != shown.node)?;
            Some(DriveConflict {
                recorded: Drive::clone(recorded),
                shown: shown.clone(),
            })
        })
        .collect()
}
