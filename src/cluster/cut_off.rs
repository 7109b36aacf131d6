//! Finds the storage nodes that respond to other processes, but not to this one.
//!
//! A gateway or worker lists them in its heartbeat, so that the status can tell a network partition
//! from a dead node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use holdfast_remote::RemoteStore;
use holdfast_types::FragmentStore as _;

/// How long a node must be unreachable before it is reported. When a node stops or starts, the
/// processes disagree about it for a few seconds, which would look like a partition.
const REPORT_AFTER: Duration = Duration::from_secs(12);

/// For each node that only this process can't reach, the time at which that was first noticed.
#[derive(Default)]
pub(super) struct CutOffNodes(BTreeMap<String, Instant>);

impl CutOffNodes {
    /// Returns the nodes that have been unreachable for at least [`REPORT_AFTER`]. Must be called
    /// for each heartbeat.
    pub(super) fn update(&mut self, store: &RemoteStore) -> Vec<String> {
        let drives = store.known_drives();
        let nodes: BTreeSet<&String> = drives
            .iter()
            .filter(|it| store.is_on_offline_node(it.id) && !store.may_be_lost(it.id))
            .map(|it| &it.node)
            .collect();
        self.0.retain(|node, _| nodes.contains(node));
        for node in nodes {
            self.0.entry(node.clone()).or_insert_with(Instant::now);
        }
        let lasting = self.0.iter().filter(|it| it.1.elapsed() >= REPORT_AFTER);
        lasting.map(|(node, _)| node.clone()).collect()
    }
}
