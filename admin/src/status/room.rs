//! Computes the *room* in `GET /admin/v1/status`: the object bytes that each policy can still
//! store, after redundancy.
//!
//! A *pool* is the drives of one class in one region. A drive's *reserve* is free space that writes
//! may not use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_admin_api::status::RoomView;
use holdfast_erasure::forecast::room::{NodeFreeSpace, room};
use holdfast_links::Room;
use holdfast_types::{Drive, Pool, Scheme};

use crate::http::error::AdminError;
use crate::state::Admin;

impl Admin {
    /// Lets imports from MinIO's volume see the free space of this region.
    pub fn report_free_space_to_imports(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        self.links.measure_room_with(Box::new(move |policy| {
            let admin = weak.upgrade();
            Box::pin(async move {
                let admin = admin?;
                let views = admin.room().await.ok()?.into_iter();
                let of_policy = views.filter(|it| it.policy == policy);
                Some(Room {
                    free_bytes: of_policy.map(|it| it.bytes).min().unwrap_or(0),
                    capacity_bytes: admin.space().capacity_bytes,
                })
            })
        }));
    }

    pub(crate) async fn room(&self) -> Result<Vec<RoomView>, AdminError> {
        let policies = self.metadata.policies().await?;
        let (drives, free) = (
            self.drives.drives(),
            self.maintenance_control.drives.host.free_by_node(),
        );
        let usable = usable_by_node(free, &drives);
        let mut views = Vec::new();
        for policy in &policies {
            let mut reported_pools = BTreeSet::new();
            for scheme in policy.schemes_in(&self.facts.region) {
                if reported_pools.insert(scheme.pool.clone()) {
                    let nodes = node_rooms(&scheme.pool, &drives, &usable);
                    views.push(room_view(&policy.name, scheme, &nodes));
                }
            }
        }
        Ok(views)
    }
}

/// Returns the nodes that accept writes in a pool, with their free space minus the reserves.
fn node_rooms(pool: &Pool, drives: &[Drive], usable: &BTreeMap<String, u64>) -> Vec<NodeFreeSpace> {
    let mut nodes: BTreeMap<&str, NodeFreeSpace> = BTreeMap::new();
    for drive in drives.iter().filter(|drive| pool.can_write(drive, 0)) {
        let node = nodes.entry(&drive.node).or_insert_with(|| NodeFreeSpace {
            zone: drive.zone.clone(),
            drives: Vec::new(),
            free_bytes: usable.get(&drive.node).copied().unwrap_or_default(),
        });
        node.drives.push(drive.usable_bytes());
    }
    nodes.into_values().collect()
}

/// Subtracts the reserves from each node's free bytes.
///
/// Drives on one file system share its free bytes and its reserve, and nodes don't report which
/// drives share. A node's free bytes are therefore reduced by the same fraction as the sum over its
/// drives. That is exact if all of the drives share a file system, or none do.
fn usable_by_node(mut free: BTreeMap<String, u64>, drives: &[Drive]) -> BTreeMap<String, u64> {
    let mut sums: BTreeMap<&str, (u128, u128)> = BTreeMap::new();
    for drive in drives.iter().filter(|drive| drive.state.readable()) {
        let (usable, all) = sums.entry(&drive.node).or_default();
        *usable += u128::from(drive.usable_bytes());
        *all += u128::from(drive.free_bytes);
    }
    for (node, bytes) in &mut free {
        let (usable, all) = sums.get(&**node).copied().unwrap_or_default();
        *bytes = (u128::from(*bytes) * usable / all.max(1)) as u64;
    }
    free
}

fn room_view(policy: &str, scheme: Scheme, nodes: &[NodeFreeSpace]) -> RoomView {
    let Scheme {
        layout, protect, ..
    } = scheme;
    let room_without_node = |lost: usize| {
        let others = nodes.iter().enumerate().filter(move |(at, _)| *at != lost);
        room(others.map(|(_, node)| node), layout, protect)
    };
    let worst = (0..nodes.len()).map(room_without_node).min();
    RoomView {
        policy: policy.to_owned(),
        layout: layout.to_string(),
        drive_class: scheme.pool.class,
        bytes: room(nodes, layout, protect),
        bytes_without_a_node: worst.filter(|_| nodes.len() > 1),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::FailureDomain;

    use super::*;
    use crate::storage::placement::tests::drives_of;

    /// Returns the space for two copies on one node, with a reserve of 10 bytes per drive.
    fn two_copies(free: [u64; 3], node_free: u64) -> u64 {
        let mut drives = drives_of(&["default"; 3]);
        for (drive, free) in drives.iter_mut().zip(free) {
            (drive.node, drive.zone) = ("n".to_owned(), "z".to_owned());
            (drive.free_bytes, drive.reserve_bytes) = (free, 10);
        }
        let usable = usable_by_node([("n".to_owned(), node_free)].into(), &drives);
        let nodes = node_rooms(
            &Pool::default_in(drives[0].region.clone()),
            &drives,
            &usable,
        );
        room(&nodes, "copies:2".parse().unwrap(), FailureDomain::Drive)
    }

    #[test]
    fn the_reserve_of_each_file_system_is_left_out_once() {
        assert_eq!(two_copies([200, 100, 100], 400), 180);
        assert_eq!(two_copies([100, 100, 100], 300), 135);
        assert_eq!(two_copies([100, 100, 100], 100), 45, "one file system");
        assert_eq!(two_copies([60, 10, 9], 79), 0);
    }
}
