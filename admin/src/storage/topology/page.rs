//! One page of a large topology: totals for every region and zone, a page of nodes, and a limited
//! number of drives.
//!
//! A *unit* is a region, a zone or a node. Nodes with problems come on the first pages.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use holdfast_admin_api::status::cluster::NodeStatus;
use holdfast_admin_api::storage::drives::{DrainView, DriveView};
use holdfast_admin_api::storage::topology::{TopologyPage, UnitState, UnitView};
use holdfast_types::DriveState;

/// The requested page.
pub(super) struct Selection<'a> {
    /// The number of nodes on earlier pages.
    pub(super) offset: usize,
    /// Maximum number of nodes, and of drives apart from those of `node`.
    pub(super) limit: usize,
    /// A node whose drives are always included.
    pub(super) node: Option<&'a str>,
}

/// Returns the page and its drives. `drives` is sorted by region, zone and node.
pub(super) fn select(
    drives: &[DriveView],
    mut statuses: Vec<NodeStatus>,
    selection: &Selection<'_>,
) -> (TopologyPage, Vec<DriveView>) {
    let regions = drives.chunk_by(|a, b| a.region == b.region);
    let zones = drives.chunk_by(|a, b| a.region == b.region && a.zone == b.zone);
    let nodes =
        drives.chunk_by(|a, b| (&a.region, &a.zone, &a.node) == (&b.region, &b.zone, &b.node));
    let mut nodes: Vec<_> = nodes.enumerate().collect();
    let node_count = nodes.len();
    nodes.sort_by_cached_key(|(_, drives)| state(drives));
    let mut nodes: Vec<_> = nodes
        .into_iter()
        .skip(selection.offset)
        .take(selection.limit)
        .collect();
    nodes.sort_by_key(|(position, _)| *position);
    let nodes: Vec<&[DriveView]> = nodes.into_iter().map(|(_, drives)| drives).collect();

    let mut units: Vec<UnitView> = regions.map(|it| totals(it, None, None)).collect();
    units.extend(zones.map(|it| totals(it, Some(&it[0].zone), None)));
    units.extend(
        nodes
            .iter()
            .map(|it| totals(it, Some(&it[0].zone), Some(&it[0].node))),
    );
    // Always include nodes without drives. They belong to no page, and the next drive may be added
    // there.
    let is_shown = |name: &str| nodes.iter().any(|it| it[0].node == name);
    statuses.retain(|it| it.drives == 0 || is_shown(&it.name));

    let all_fit = nodes.iter().map(|it| it.len()).sum::<usize>() <= selection.limit;
    let listed = nodes
        .iter()
        .filter(|it| all_fit || selection.node == Some(&it[0].node));
    let end = selection.offset.saturating_add(selection.limit);
    let page = TopologyPage {
        units,
        nodes: statuses,
        node_count: node_count as u64,
        next: (end < node_count).then(|| end.to_string()),
        fingerprint: fingerprint(drives),
    };
    (page, listed.copied().flatten().cloned().collect())
}

fn totals(drives: &[DriveView], zone: Option<&String>, node: Option<&String>) -> UnitView {
    let drains = drives.iter().filter_map(|it| it.draining.clone());
    UnitView {
        region: drives[0].region.clone(),
        zone: zone.cloned(),
        node: node.cloned(),
        state: state(drives),
        drives: drives.len() as u64,
        capacity_bytes: drives.iter().map(|it| it.capacity_bytes).sum(),
        free_bytes: drives.iter().map(|it| it.free_bytes).sum(),
        draining: drains.reduce(combine),
    }
}

/// Returns the state of a unit. A drained drive holds no data, so it counts only if the unit has no
/// other drive.
fn state(drives: &[DriveView]) -> UnitState {
    let is_drained = |drive: &DriveView| drive.draining.as_ref().is_some_and(|it| it.drained);
    let all_drained = drives.iter().all(is_drained);
    let counted = drives.iter().filter(|it| all_drained || !is_drained(it));
    let states = || counted.clone().map(|it| it.state);
    if !states().any(DriveState::readable) {
        UnitState::Offline
    } else if !states().all(DriveState::is_online_or_draining) {
        UnitState::Degraded
    } else if states().any(|it| it == DriveState::Draining) {
        UnitState::Draining
    } else {
        UnitState::Online
    }
}

fn combine(mut sum: DrainView, other: DrainView) -> DrainView {
    sum.fragments_left = sum
        .fragments_left
        .zip(other.fragments_left)
        .map(|(a, b)| a + b);
    sum.progress.done += other.progress.done;
    sum.progress.total += other.progress.total;
    sum.progress.eta_seconds = sum.progress.eta_seconds.max(other.progress.eta_seconds);
    sum.drained &= other.drained;
    if sum.obstacle.is_empty() {
        sum.obstacle = other.obstacle;
    }
    sum
}

fn fingerprint(drives: &[DriveView]) -> String {
    let mut hasher = DefaultHasher::new();
    for drive in drives {
        (&drive.id, drive.state.as_str()).hash(&mut hasher);
    }
    format!("{:016x}", hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns 250 nodes of 4 drives in two zones.
    fn drives() -> Vec<DriveView> {
        let drive = |number: usize| DriveView {
            id: number.to_string(),
            region: "east".to_owned(),
            zone: ["a", "b"][number / 500].to_owned(),
            node: format!("n{:03}", number / 4),
            path: format!("/d{}", number % 4),
            class: Default::default(),
            state: DriveState::Online,
            reason: String::new(),
            capacity_bytes: 10,
            free_bytes: 3,
            draining: None,
        };
        (0..1000).map(drive).collect()
    }

    fn page(
        drives: &[DriveView],
        offset: usize,
        node: Option<&str>,
    ) -> (TopologyPage, Vec<DriveView>) {
        select(
            drives,
            Vec::new(),
            &Selection {
                offset,
                limit: 100,
                node,
            },
        )
    }

    fn node_names(page: &TopologyPage) -> Vec<String> {
        page.units.iter().filter_map(|it| it.node.clone()).collect()
    }

    #[test]
    fn the_pages_hold_each_node_once_and_the_totals_of_all() {
        let drives = drives();
        let (mut names, mut offset) = (Vec::new(), Some(0));
        while let Some(at) = offset {
            let (page, listed) = page(&drives, at, None);
            let totals: Vec<_> = page.units[..3]
                .iter()
                .map(|it| (it.drives, it.free_bytes))
                .collect();
            assert_eq!(totals, [(1000, 3000), (500, 1500), (500, 1500)]);
            assert_eq!((page.node_count, listed.len()), (250, 0));
            names.extend(node_names(&page));
            offset = page.next.map(|it| it.parse().unwrap());
        }
        assert_eq!(
            names,
            (0..250).map(|it| format!("n{it:03}")).collect::<Vec<_>>()
        );
    }

    #[test]
    fn a_failed_drive_brings_its_node_to_the_first_page() {
        let mut drives = drives();
        let (before, _) = page(&drives, 0, None);
        drives[999].state = DriveState::Missing;
        let (after, listed) = page(&drives, 0, Some("n249"));
        let states: Vec<_> = after.units[..3].iter().map(|it| it.state).collect();
        assert_eq!(
            states,
            [UnitState::Degraded, UnitState::Online, UnitState::Degraded]
        );
        assert_eq!(node_names(&after)[98..], ["n098", "n249"]);
        assert_eq!(listed, drives[996..]);
        assert_ne!(before.fingerprint, after.fingerprint);
    }

    #[test]
    fn all_drives_are_listed_if_they_fit() {
        assert_eq!(page(&drives()[..100], 0, None).1.len(), 100);
        assert_eq!(page(&drives()[..101], 0, None).1.len(), 0);
    }

    #[test]
    fn a_node_is_drained_only_when_all_its_draining_drives_are() {
        let mut drives = drives();
        drives[0].draining = Some(DrainView {
            drained: true,
            ..DrainView::uncounted()
        });
        drives[1].draining = Some(DrainView {
            obstacle: "no space".to_owned(),
            ..DrainView::uncounted()
        });
        let drain = page(&drives, 0, None).0.units[3].draining.clone().unwrap();
        assert_eq!(
            (drain.drained, drain.obstacle.as_str()),
            (false, "no space")
        );
    }
}
