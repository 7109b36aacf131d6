//! An index of a pool's drives by node, which lets a write choose among thousands of drives in
//! microseconds.
//!
//! [`DriveIndex::draw`] follows the rules of [`place`], with probabilities that fill drives of
//! unequal size at the same time (`draw.rs`). It scans nodes instead of drives, and checks a
//! drive's suitability only after drawing it. If it can't quickly find a complete plan, because
//! drives are too few, full or suspect, it gives up and the caller falls back to `place`.
//! [`DriveIndex::of_group`] does the same for a placement group.
//!
//! A *pool* is the drives of one class in a region, and a *placement group* is a fixed ranking of
//! them (`groups.rs`).

use std::collections::HashMap;
use std::sync::Arc;

use holdfast_types::{Drive, DriveId, Pool};
use parking_lot::Mutex;
use rand::Rng;
use rand::seq::SliceRandom as _;

use super::draw::first_of;
use super::groups::{Group, RankInput};
use super::{
    MAX_SPARES, PlacementRequest, Plan, TooFewDrives, meets_write_rule, place, place_by,
    space_needed, weight,
};

/// Number of unsuitable draws after which falling back to `place` is cheaper.
const MAX_REJECTED_DRAWS: usize = 32;

/// A cache of the index of each pool that was written to since the drives last changed.
#[derive(Debug, Default)]
pub(crate) struct DriveIndexCache(Mutex<Vec<Arc<DriveIndex>>>);

impl DriveIndexCache {
    /// Returns the index of a pool. Rebuilds it if `drives` is not the list from the previous call.
    pub(crate) fn of(&self, drives: &Arc<Vec<Drive>>, pool: &Pool) -> Arc<DriveIndex> {
        let mut cached = self.0.lock();
        cached.retain(|index| Arc::ptr_eq(&index.drives, drives));
        if let Some(index) = cached.iter().find(|index| index.pool == *pool) {
            return Arc::clone(index);
        }
        let index = Arc::new(DriveIndex::new(Arc::clone(drives), pool));
        cached.push(Arc::clone(&index));
        index
    }
}

/// The writable drives of one pool, grouped by node.
#[derive(Debug)]
pub(crate) struct DriveIndex {
    drives: Arc<Vec<Drive>>,
    pool: Pool,
    /// Number of the pool's drives in any state. The number of placement groups follows from it,
    /// and must not change when drives go offline.
    pool_drives: usize,
    zones: usize,
    nodes: Vec<Node>,
    /// The total weight of each node's drives.
    weights: Vec<u64>,
}

#[derive(Debug)]
struct Node {
    zone: usize,
    /// Positions of the node's writable drives in the drive list.
    drives: Vec<usize>,
    /// The ranking inputs of each of `drives`.
    rank_inputs: Vec<RankInput>,
}

impl DriveIndex {
    pub(crate) fn new(drives: Arc<Vec<Drive>>, pool: &Pool) -> Self {
        let mut zones: HashMap<&str, usize> = HashMap::new();
        let mut numbers: HashMap<(usize, &str), usize> = HashMap::new();
        let (mut nodes, mut weights) = (Vec::new(), Vec::new());
        for (at, drive) in drives.iter().enumerate() {
            if !pool.can_write(drive, 0) {
                continue;
            }
            let next = zones.len();
            let zone = *zones.entry(&drive.zone).or_insert(next);
            let node = *numbers.entry((zone, &drive.node)).or_insert(nodes.len());
            if node == nodes.len() {
                nodes.push(Node {
                    zone,
                    drives: Vec::new(),
                    rank_inputs: Vec::new(),
                });
                weights.push(0_u64);
            }
            nodes[node].drives.push(at);
            nodes[node].rank_inputs.push(RankInput::of(drive));
            weights[node] += weight(drive);
        }
        Self {
            zones: zones.len(),
            pool: pool.clone(),
            pool_drives: drives.iter().filter(|it| pool.admits(it)).count(),
            nodes,
            weights,
            drives,
        }
    }

    /// Chooses drives for one blob by the rules of [`place`]. It does not hold `rng` while it ranks a large pool.
    pub(crate) fn plan(
        &self,
        request: &PlacementRequest<'_>,
        avoid: impl Fn(DriveId) -> bool,
        rng: &Mutex<impl Rng>,
    ) -> Result<Plan, TooFewDrives> {
        let rng = || rng.lock();
        let group = Group::draw(self.pool_drives, &mut *rng());
        let Some(group) = group else {
            let rng = &mut *rng();
            return match self.draw(request, &avoid, rng) {
                Some(plan) => Ok(plan),
                None => place(&self.drives, request, &avoid, rng),
            };
        };
        let mut plan = match self.of_group(group, request, &avoid) {
            Some(plan) => plan,
            None => place_by(&self.drives, request, &avoid, &mut |drives, positions| {
                group.choose(drives, positions)
            })?,
        };
        // Shuffle, so that the same drives of a group do not always get the data fragments. Reads
        // use only those fragments, and should be spread over all the drives.
        let placed = plan.chosen.iter().flatten().count();
        plan.chosen[..placed].shuffle(&mut *rng());
        Ok(plan)
    }

    /// Returns a group's plan, without the drives that `avoid` names. Cost: one hash per drive of
    /// the pool.
    pub(super) fn of_group(
        &self,
        group: Group,
        request: &PlacementRequest<'_>,
        avoid: impl Fn(DriveId) -> bool,
    ) -> Option<Plan> {
        let wanted = usize::from(request.layout.width()) + MAX_SPARES;
        let needed_bytes = space_needed(request.layout.fragment_len(request.blob_len));
        let best_of_node = |node: &Node, examined: &[usize]| {
            let all = node
                .drives
                .iter()
                .copied()
                .zip(node.rank_inputs.iter().copied());
            group.first(all.filter(|(at, _)| !examined.contains(at)))
        };
        let mut best_per_node: Vec<_> = self.nodes.iter().map(|it| best_of_node(it, &[])).collect();
        let (mut zone_counts, mut node_counts) = (
            vec![0_usize; self.zones],
            vec![0_usize; best_per_node.len()],
        );
        let (mut examined, mut picked) = (Vec::with_capacity(wanted), Vec::with_capacity(wanted));
        while picked.len() < wanted {
            let ranks = best_per_node
                .iter()
                .enumerate()
                .filter_map(|(node, first)| {
                    let (at, score) = (*first)?;
                    let load = (zone_counts[self.nodes[node].zone], node_counts[node]);
                    // The bit patterns of positive floats sort in the order of their values.
                    Some((load, score.abs().to_bits(), node, at))
                });
            let Some((_, _, node, at)) = ranks.min() else {
                break;
            };
            examined.push(at);
            best_per_node[node] = best_of_node(&self.nodes[node], &examined);
            let drive = &self.drives[at];
            if drive.free_bytes >= needed_bytes && !avoid(drive.id) {
                node_counts[node] += 1;
                zone_counts[self.nodes[node].zone] += 1;
                picked.push(drive.clone());
            } else if examined.len() - picked.len() > MAX_REJECTED_DRAWS {
                return None;
            }
        }
        complete_plan(picked, request)
    }

    /// Chooses drives for one blob, none of which `avoid` names.
    pub(crate) fn draw(
        &self,
        request: &PlacementRequest<'_>,
        avoid: impl Fn(DriveId) -> bool,
        rng: &mut impl Rng,
    ) -> Option<Plan> {
        let width = usize::from(request.layout.width());
        let needed_bytes = space_needed(request.layout.fragment_len(request.blob_len));
        let mut draw_state = DrawState::of(self);
        let mut picked: Vec<Drive> = Vec::with_capacity(width + MAX_SPARES);
        let mut refused = 0;
        while picked.len() < width + MAX_SPARES
            && let Some((node, at)) =
                draw_state.draw(width.saturating_sub(picked.len()).max(1), rng)
        {
            draw_state.remove(node, at);
            let drive = &self.drives[at];
            if drive.free_bytes >= needed_bytes && !avoid(drive.id) {
                draw_state.node_counts[node] += 1;
                draw_state.zone_counts[self.nodes[node].zone] += 1;
                picked.push(drive.clone());
            } else {
                refused += 1;
                if refused > MAX_REJECTED_DRAWS {
                    return None;
                }
            }
        }
        complete_plan(picked, request)
    }
}

/// Builds a plan from `picked`, with the extra drives as spares. Returns `None` unless every
/// fragment gets a drive and the write rule is met.
fn complete_plan(mut picked: Vec<Drive>, request: &PlacementRequest<'_>) -> Option<Plan> {
    let width = usize::from(request.layout.width());
    let spares = picked.split_off(width.min(picked.len()));
    let plan = Plan {
        chosen: picked.into_iter().map(Some).collect(),
        spares,
    };
    (plan.chosen.len() == width && meets_write_rule(&plan, request)).then_some(plan)
}

/// The drives that can still be drawn, and the fragment counts of zones and nodes so far.
struct DrawState<'a> {
    index: &'a DriveIndex,
    weights: Vec<u64>,
    removed: Vec<usize>,
    zone_counts: Vec<usize>,
    node_counts: Vec<usize>,
}

impl<'a> DrawState<'a> {
    fn of(index: &'a DriveIndex) -> Self {
        Self {
            index,
            weights: index.weights.clone(),
            removed: Vec::new(),
            zone_counts: vec![0; index.zones],
            node_counts: vec![0; index.nodes.len()],
        }
    }

    /// Draws a drive from the least used nodes of the least used zones, and returns its node and
    /// position. `missing` is the number of fragments without a drive. The zone is drawn first,
    /// then the node, then the drive, each according to its part of those fragments.
    fn draw(&self, missing: usize, rng: &mut impl Rng) -> Option<(usize, usize)> {
        let zone_of = |node: usize| self.index.nodes[node].zone;
        let load = |node: usize| (self.zone_counts[zone_of(node)], self.node_counts[node]);
        let available_nodes = (0..self.weights.len()).filter(|&node| self.weights[node] > 0);
        let min_load = available_nodes.clone().map(load).min()?;
        let nodes_in = |zone: usize| {
            available_nodes
                .clone()
                .filter(move |&node| zone_of(node) == zone)
        };
        let best_in = |zone: usize| nodes_in(zone).filter(move |&node| load(node) == min_load);
        let weight_of = |zone: usize| best_in(zone).map(|node| self.weights[node]).sum::<u64>();

        let zones = (0..self.index.zones).map(|zone| (zone, weight_of(zone)));
        let zones = zones.filter(|(_, weight)| *weight > 0);
        let zone = first_of(zones.clone(), missing, rng)?;
        let missing = share(missing, zones.count(), self.index.zones);

        let nodes = best_in(zone).map(|node| (node, self.weights[node]));
        let node = first_of(nodes.clone(), missing, rng)?;
        let missing = share(missing, nodes.count(), nodes_in(zone).count());

        let drives = self.index.nodes[node].drives.iter().copied();
        let drives = drives.filter(|at| !self.removed.contains(at));
        let drives = drives.map(|at| (at, weight(&self.index.drives[at])));
        Some((node, first_of(drives, missing, rng)?))
    }

    fn remove(&mut self, node: usize, at: usize) {
        self.weights[node] -= weight(&self.index.drives[at]);
        self.removed.push(at);
    }
}

/// Returns how many of the `missing` fragments are certain to go to the zone or node that takes the
/// next one. Each of the `least_used` takes one fragment, and then `all` take turns.
const fn share(missing: usize, least_used: usize, all: usize) -> usize {
    1 + missing.saturating_sub(least_used) / all
}
