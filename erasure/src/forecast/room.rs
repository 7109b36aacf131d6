//! Computes the *room*: how many more object bytes can be stored with full redundancy, under the
//! rules of placement.
//!
//! All fragments of a blob have the same length, and each is on a different drive. Zones get even
//! shares. A node or zone whose loss the policy protects against holds no more fragments than may
//! be lost. The fullest zone therefore limits the result, however much space the others have.
//! Headers and file system records are ignored, so many small objects need more space.

use std::collections::BTreeMap;

use holdfast_types::{FailureDomain, Layout};

/// The free space of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeFreeSpace {
    /// The node's zone.
    pub zone: String,
    /// Free bytes of each drive that accepts writes.
    pub drives: Vec<u64>,
    /// Free bytes of those drives' file systems, counting a shared file system once.
    pub free_bytes: u64,
}

/// Returns the object bytes that these nodes can store in `layout` with full redundancy, such that
/// the objects survive the loss of any one domain of the kind `protect`.
///
/// Cost: 64 passes over all drives.
pub fn room<'a>(
    nodes: impl IntoIterator<Item = &'a NodeFreeSpace>,
    layout: Layout,
    protect: FailureDomain,
) -> u64 {
    let mut zones: BTreeMap<&str, Vec<&NodeFreeSpace>> = BTreeMap::new();
    for node in nodes {
        if !node.drives.is_empty() {
            zones.entry(&node.zone).or_default().push(node);
        }
    }
    let width = u64::from(layout.width());
    let may_be_lost = |domain| match protect == domain {
        true => u64::from(layout.m()),
        false => width,
    };
    let max_on_node = may_be_lost(FailureDomain::Node);
    let even_share = width.div_ceil(zones.len().max(1) as u64);
    let max_in_zone = even_share.min(may_be_lost(FailureDomain::Zone));
    // Whether `width` fragments of `bytes` each would fit.
    let fits = |bytes: u64| {
        let on_node = |node: &&NodeFreeSpace| {
            let drives: u64 = node.drives.iter().map(|free| (*free).min(bytes)).sum();
            drives.min(node.free_bytes).min(max_on_node * bytes)
        };
        let in_zone = |nodes: &Vec<&NodeFreeSpace>| {
            let on_nodes: u64 = nodes.iter().map(on_node).sum();
            on_nodes.min(max_in_zone * bytes)
        };
        let taken: u64 = zones.values().map(in_zone).sum();
        taken >= width * bytes
    };
    let all: u64 = zones.values().flatten().map(|node| node.free_bytes).sum();
    let (mut low, mut high) = (0, all / width);
    while low < high {
        let middle = low + (high - low).div_ceil(2);
        if fits(middle) {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    low * u64::from(layout.k())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds nodes from the free bytes of their drives. Each drive has its own file system.
    fn nodes(all: &[(&str, &[u64])]) -> Vec<NodeFreeSpace> {
        let node = |(zone, drives): &(&str, &[u64])| NodeFreeSpace {
            zone: (*zone).to_owned(),
            drives: drives.to_vec(),
            free_bytes: drives.iter().sum(),
        };
        all.iter().map(node).collect()
    }

    fn room_on(all: &[(&str, &[u64])], layout: &str) -> u64 {
        room(&nodes(all), layout.parse().unwrap(), FailureDomain::Drive)
    }

    #[test]
    fn each_fragment_needs_a_drive_of_its_own() {
        assert_eq!(room_on(&[("a", &[100; 6])], "4+2"), 400);
        assert_eq!(room_on(&[("a", &[100; 5])], "4+2"), 0);
        // The large drive can't take more than one fragment of each object.
        assert_eq!(room_on(&[("a", &[1000, 100, 100])], "2+1"), 200);
        assert_eq!(room_on(&[("a", &[100; 12])], "4+2"), 800);
        assert_eq!(room_on(&[("a", &[90, 60, 30])], "copies:2"), 90);
        assert_eq!(room_on(&[], "4+2"), 0);
    }

    #[test]
    fn the_fullest_zone_limits_the_capacity() {
        let even: &[(&str, &[u64])] = &[("a", &[100; 4]), ("b", &[100; 4]), ("c", &[100; 4])];
        assert_eq!(room_on(even, "4+2"), 800);
        let one_is_full: [(&str, &[u64]); 3] = [even[0], even[1], ("c", &[25; 4])];
        assert_eq!(room_on(&one_is_full, "4+2"), 200);
    }

    #[test]
    fn a_shared_file_system_counts_once() {
        let mut shared = nodes(&[("a", &[100, 100]), ("b", &[100, 100]), ("c", &[100, 100])]);
        for node in &mut shared {
            node.free_bytes = 100;
        }
        let layout = "4+2".parse().unwrap();
        assert_eq!(room(&shared, layout, FailureDomain::Drive), 200);
    }

    #[test]
    fn node_and_zone_protection_need_enough_nodes_and_zones() {
        let three = nodes(&[("a", &[100, 100]), ("b", &[100, 100]), ("c", &[100, 100])]);
        let layout = "2+1".parse().unwrap();
        for protect in [FailureDomain::Node, FailureDomain::Zone] {
            assert_eq!(room(&three, layout, protect), 400);
            assert_eq!(room(&three[1..], layout, protect), 0);
        }
        assert_eq!(room(&three[1..], layout, FailureDomain::Drive), 266);
    }
}
