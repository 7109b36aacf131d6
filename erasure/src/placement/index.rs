//! The drives of a pool by node, so that choosing among thousands takes a write microseconds.
//!
//! [`DriveIndex::draw`] follows the rules of [`place`], with the same chances, but looks at nodes
//! and not at drives, and asks whether a drive will do only when it is drawn. Where no whole plan comes of it
//! soon, because drives are too few, full or in trouble, it gives none, and `place` is to decide.
//! [`DriveIndex::of_group`] does the same for a placement group.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

use holdfast_types::{Drive, DriveId, Pool};
use parking_lot::Mutex;
use rand::seq::SliceRandom as _;
use rand::{Rng, RngExt as _};

use super::groups::{Entrant, Group};
use super::{MAX_SPARES, Plan, TooFewDrives, Want, meets, place, place_by, room_for};

/// Drives that were drawn and would not do, after which `place` is cheaper.
const MOST_REFUSED: usize = 32;

/// The index of each pool that was written to since the drives last changed.
#[derive(Debug, Default)]
pub(crate) struct KeptIndex(Mutex<Vec<Arc<DriveIndex>>>);

impl KeptIndex {
    /// The index of a pool, rebuilt if `drives` are not those of the last call.
    pub(crate) fn of(&self, drives: &Arc<Vec<Drive>>, pool: &Pool) -> Arc<DriveIndex> {
        let mut kept = self.0.lock();
        kept.retain(|index| Arc::ptr_eq(&index.drives, drives));
        if let Some(index) = kept.iter().find(|index| index.pool == *pool) {
            return Arc::clone(index);
        }
        let index = Arc::new(DriveIndex::new(Arc::clone(drives), pool));
        kept.push(Arc::clone(&index));
        index
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct DriveIndex {
    drives: Arc<Vec<Drive>>,
    pool: Pool,
    /// Drives in any state, so that an outage does not change the number of groups.
    pool_drives: usize,
    zones: usize,
    nodes: Vec<Node>,
    /// Of the drives of each node, together.
    free_bytes: Vec<u64>,
}

#[derive(Debug)]
struct Node {
    zone: usize,
    /// Where those of its drives are in the list that may take writes.
    drives: Vec<usize>,
    /// One for each of `drives`.
    entrants: Vec<Entrant>,
}

impl DriveIndex {
    pub(crate) fn new(drives: Arc<Vec<Drive>>, pool: &Pool) -> Self {
        let mut zones: HashMap<&str, usize> = HashMap::new();
        let mut numbers: HashMap<(usize, &str), usize> = HashMap::new();
        let (mut nodes, mut free_bytes) = (Vec::new(), Vec::new());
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
                    entrants: Vec::new(),
                });
                free_bytes.push(0_u64);
            }
            nodes[node].drives.push(at);
            nodes[node].entrants.push(Entrant::of(drive));
            free_bytes[node] += drive.free_bytes;
        }
        Self {
            zones: zones.len(),
            pool: pool.clone(),
            pool_drives: drives.iter().filter(|it| pool.admits(it)).count(),
            nodes,
            free_bytes,
            drives,
        }
    }

    /// Chooses drives for one blob by the rules of [`place`]. It does not hold `rng` while it ranks a large pool.
    pub(crate) fn plan(
        &self,
        want: &Want<'_>,
        avoid: impl Fn(DriveId) -> bool,
        rng: &Mutex<impl Rng>,
    ) -> Result<Plan, TooFewDrives> {
        let rng = || rng.lock();
        let group = Group::draw(self.pool_drives, &mut *rng());
        let Some(group) = group else {
            let rng = &mut *rng();
            return match self.draw(want, &avoid, rng) {
                Some(plan) => Ok(plan),
                None => place(&self.drives, want, &avoid, rng),
            };
        };
        let mut plan = match self.of_group(group, want, &avoid) {
            Some(plan) => plan,
            None => place_by(&self.drives, want, &avoid, &mut |drives, among| {
                group.choose(drives, among)
            })?,
        };
        // Reads go to the data fragments, so each drive of a group should get its share of them.
        let placed = plan.chosen.iter().flatten().count();
        plan.chosen[..placed].shuffle(&mut *rng());
        Ok(plan)
    }

    /// The drives of a group, without those that `avoid` names. Cost: one hash for each drive of the pool.
    pub(super) fn of_group(
        &self,
        group: Group,
        want: &Want<'_>,
        avoid: impl Fn(DriveId) -> bool,
    ) -> Option<Plan> {
        let wanted = usize::from(want.layout.width()) + MAX_SPARES;
        let room = room_for(want.layout.fragment_len(want.blob_len));
        let first_of = |node: &Node, seen: &[usize]| {
            let all = node
                .drives
                .iter()
                .copied()
                .zip(node.entrants.iter().copied());
            group.first(all.filter(|(at, _)| !seen.contains(at)))
        };
        let mut firsts: Vec<_> = self.nodes.iter().map(|it| first_of(it, &[])).collect();
        let (mut of_zone, mut of_node) = (vec![0_usize; self.zones], vec![0_usize; firsts.len()]);
        let (mut seen, mut picked) = (Vec::with_capacity(wanted), Vec::with_capacity(wanted));
        while picked.len() < wanted {
            let ranks = firsts.iter().enumerate().filter_map(|(node, first)| {
                let (at, score) = (*first)?;
                let load = (of_zone[self.nodes[node].zone], of_node[node]);
                // The bits of positive floats are in the order of their values.
                Some((load, score.abs().to_bits(), node, at))
            });
            let Some((_, _, node, at)) = ranks.min() else {
                break;
            };
            seen.push(at);
            firsts[node] = first_of(&self.nodes[node], &seen);
            let drive = &self.drives[at];
            if drive.free_bytes >= room && !avoid(drive.id) {
                of_node[node] += 1;
                of_zone[self.nodes[node].zone] += 1;
                picked.push(drive.clone());
            } else if seen.len() - picked.len() > MOST_REFUSED {
                return None;
            }
        }
        complete_plan(picked, want)
    }

    /// Chooses drives for one blob, none of which `avoid` names.
    pub(crate) fn draw(
        &self,
        want: &Want<'_>,
        avoid: impl Fn(DriveId) -> bool,
        rng: &mut impl Rng,
    ) -> Option<Plan> {
        let width = usize::from(want.layout.width());
        let room = room_for(want.layout.fragment_len(want.blob_len));
        let mut left = Left::of(self);
        let mut picked: Vec<Drive> = Vec::with_capacity(width + MAX_SPARES);
        let mut refused = 0;
        while picked.len() < width + MAX_SPARES
            && let Some((node, at)) = left.draw(rng)
        {
            left.remove(node, at);
            let drive = &self.drives[at];
            if drive.free_bytes >= room && !avoid(drive.id) {
                left.of_node[node] += 1;
                left.of_zone[self.nodes[node].zone] += 1;
                picked.push(drive.clone());
            } else {
                refused += 1;
                if refused > MOST_REFUSED {
                    return None;
                }
            }
        }
        complete_plan(picked, want)
    }
}

/// The plan with the first of `picked`, if each fragment gets a drive and the write rule is met.
fn complete_plan(mut picked: Vec<Drive>, want: &Want<'_>) -> Option<Plan> {
    let width = usize::from(want.layout.width());
    let spares = picked.split_off(width.min(picked.len()));
    let plan = Plan {
        chosen: picked.into_iter().map(Some).collect(),
        spares,
    };
    (plan.chosen.len() == width && meets(&plan, want)).then_some(plan)
}

/// What is left to draw from, and how many fragments zones and nodes have.
struct Left<'a> {
    index: &'a DriveIndex,
    free_bytes: Vec<u64>,
    removed: Vec<usize>,
    of_zone: Vec<usize>,
    of_node: Vec<usize>,
}

impl<'a> Left<'a> {
    fn of(index: &'a DriveIndex) -> Self {
        Self {
            index,
            free_bytes: index.free_bytes.clone(),
            removed: Vec::new(),
            of_zone: vec![0; index.zones],
            of_node: vec![0; index.nodes.len()],
        }
    }

    /// One of the drives on the least used nodes of the least used zones, at random in proportion to free
    /// space; with its node.
    fn draw(&self, rng: &mut impl Rng) -> Option<(usize, usize)> {
        let load = |node: usize| {
            let zone = self.index.nodes[node].zone;
            (self.of_zone[zone], self.of_node[node])
        };
        let open = || (0..self.free_bytes.len()).filter(|&node| self.free_bytes[node] > 0);
        let (mut least, mut total) = ((usize::MAX, usize::MAX), 0_u128);
        for node in open() {
            let free = u128::from(self.free_bytes[node]);
            match load(node).cmp(&least) {
                Ordering::Less => (least, total) = (load(node), free),
                Ordering::Equal => total += free,
                Ordering::Greater => {}
            }
        }
        if total == 0 {
            return None;
        }
        let mut left = rng.random_range(0..total);
        for node in open().filter(|&node| load(node) == least) {
            let free = u128::from(self.free_bytes[node]);
            if left >= free {
                left -= free;
                continue;
            }
            let drives = self.index.nodes[node].drives.iter();
            for &at in drives.filter(|at| !self.removed.contains(at)) {
                let free = u128::from(self.index.drives[at].free_bytes);
                if left < free {
                    return Some((node, at));
                }
                left -= free;
            }
        }
        None
    }

    fn remove(&mut self, node: usize, at: usize) {
        self.free_bytes[node] -= self.index.drives[at].free_bytes;
        self.removed.push(at);
    }
}
