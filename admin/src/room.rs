//! How much more each policy can take: a part of `GET /admin/v1/status`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_admin_api::status::RoomView;
use holdfast_erasure::room::{NodeRoom, room};
use holdfast_links::Room;
use holdfast_types::{Drive, Pool, Scheme};

use crate::error::AdminError;
use crate::state::Admin;

impl Admin {
    /// Lets imports from MinIO's volume see the free space of this region.
    pub fn report_room_to_imports(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        self.links.measure_room_with(Box::new(move |policy| {
            let admin = weak.upgrade();
            Box::pin(async move {
                let admin = admin?;
                let views = admin.room().await.ok()?.into_iter();
                let of_policy = views.filter(|it| it.policy == policy);
                Some(Room {
                    free_bytes: of_policy.map(|it| it.bytes).min().unwrap_or(0),
                    capacity_bytes: admin
                        .upkeep
                        .drives
                        .host
                        .space(&admin.drives.drives())
                        .capacity_bytes,
                })
            })
        }));
    }

    pub(crate) async fn room(&self) -> Result<Vec<RoomView>, AdminError> {
        let policies = self.metadata.policies().await?;
        let (drives, free) = (self.drives.drives(), self.upkeep.drives.host.free_by_node());
        let mut views = Vec::new();
        for policy in &policies {
            let mut seen = BTreeSet::new();
            for scheme in policy.schemes_in(&self.facts.region) {
                if seen.insert(scheme.pool.clone()) {
                    let nodes = node_rooms(&scheme.pool, &drives, &free);
                    views.push(room_view(&policy.name, scheme, &nodes));
                }
            }
        }
        Ok(views)
    }
}

/// The nodes that take writes in a pool.
fn node_rooms(pool: &Pool, drives: &[Drive], free: &BTreeMap<String, u64>) -> Vec<NodeRoom> {
    let mut nodes: BTreeMap<&str, NodeRoom> = BTreeMap::new();
    for drive in drives.iter().filter(|drive| pool.can_write(drive, 0)) {
        let node = nodes.entry(&drive.node).or_insert_with(|| NodeRoom {
            zone: drive.zone.clone(),
            drives: Vec::new(),
            free_bytes: free.get(&drive.node).copied().unwrap_or_default(),
        });
        node.drives.push(drive.free_bytes);
    }
    nodes.into_values().collect()
}

fn room_view(policy: &str, scheme: Scheme, nodes: &[NodeRoom]) -> RoomView {
    let Scheme {
        layout, protect, ..
    } = scheme;
    let without = |lost: usize| {
        let others = nodes.iter().enumerate().filter(move |(at, _)| *at != lost);
        room(others.map(|(_, node)| node), layout, protect)
    };
    let worst = (0..nodes.len()).map(without).min();
    RoomView {
        policy: policy.to_owned(),
        layout: layout.to_string(),
        drive_class: scheme.pool.class,
        bytes: room(nodes, layout, protect),
        bytes_without_a_node: worst.filter(|_| nodes.len() > 1),
    }
}
