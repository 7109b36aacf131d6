//! Chooses the drives for a blob's fragments. The choice (the *placement*) is made per blob and
//! stored in the metadata, so reads never compute it.
//!
//! Drives are picked one at a time: from the least used zone, then from its least used node, and
//! there at random, weighted by free space. No zone or node gets more than its even share while
//! another has space. Large and small drives fill at the same relative rate, and any drive can be
//! added at any time. No drive gets two fragments of a blob.
//!
//! The layout is never reduced. A fragment without a drive becomes a debt (a pending repair). With
//! fewer drives than the *write rule* needs (`put/quorum.rs`), placement fails with an explanation.
//!
//! Only drives of the blob's *pool* (the drives of one class in one region) are considered. In a
//! large pool, a placement group replaces the random choice (`groups.rs`).

use std::collections::HashMap;
use std::fmt;

use holdfast_types::{Drive, DriveClass, DriveId, DriveState, FailureDomain, Layout, Pool};
use rand::{Rng, RngExt as _};

use crate::put::quorum::{FragmentSet, WriteRule, write_quorum};

pub(crate) mod balance;
mod draw;
mod groups;
mod index;
mod pools;
pub(crate) mod spread;
mod substitute;

pub(crate) use groups::Group;
pub(crate) use index::DriveIndexCache;

/// Number of extra drives that a plan reserves to replace drives that fail.
const MAX_SPARES: usize = 4;

/// Returns the space that a fragment needs, including headers, checksums and file system records.
pub(crate) const fn space_needed(fragment_len: u64) -> u64 {
    fragment_len + fragment_len / 256 + (64 << 10)
}

/// The requirements of a blob that is to be placed.
#[derive(Debug, Clone)]
pub(crate) struct PlacementRequest<'a> {
    pub(crate) layout: Layout,
    pub(crate) blob_len: u64,
    pub(crate) pool: &'a Pool,
    pub(crate) protect: FailureDomain,
    pub(crate) quorum: Option<u8>,
}

/// The drives chosen for a blob.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The drive of each fragment, in order. Any `None` entries come last, so that parity fragments
    /// become debts first.
    pub(crate) chosen: Vec<Option<Drive>>,
    /// Drives that can take over a fragment whose drive fails, best first.
    pub(crate) spares: Vec<Drive>,
}

/// There are too few usable drives for a blob of this layout.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct TooFewDrives {
    /// The requested layout.
    pub layout: Layout,
    /// The required drive class.
    pub class: DriveClass,
    /// The failure domain whose loss must leave the blob readable.
    pub protect: FailureDomain,
    /// Minimum number of drives needed.
    pub needed: usize,
    /// Number of drives that could take a fragment.
    pub eligible: usize,
    /// Number of full drives, if space on them would make the write possible. Otherwise 0.
    pub full: usize,
    /// The reason why each ineligible drive could not take a fragment.
    pub reasons: Vec<(DriveId, String)>,
}

impl fmt::Display for TooFewDrives {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            layout,
            needed,
            eligible,
            ..
        } = self;
        write!(f, "a write of {layout} needs {needed} drives")?;
        if !self.class.is_default() {
            write!(f, " of class {}", self.class)?;
        }
        write!(f, ", but only {eligible} are usable")?;
        match self.protect {
            FailureDomain::Drive => {}
            FailureDomain::Node => {
                f.write_str(" (the object must survive the loss of one node)")?
            }
            FailureDomain::Zone => {
                f.write_str(" (the object must survive the loss of one zone)")?
            }
        }
        self.reasons
            .iter()
            .try_for_each(|(drive, reason)| write!(f, "; drive {drive}: {reason}"))
    }
}

/// Chooses drives for one blob.
///
/// Drives for which `avoid` is true (because they recently failed) are used only as a last resort.
///
/// # Errors
/// `TooFewDrives` if the write rule would not be met even with all chosen fragments durable.
pub(crate) fn place(
    drives: &[Drive],
    request: &PlacementRequest<'_>,
    avoid: impl Fn(DriveId) -> bool,
    rng: &mut impl Rng,
) -> Result<Plan, TooFewDrives> {
    place_by(drives, request, avoid, &mut |drives, positions| {
        weighted(drives, positions, rng)
    })
}

/// Like `place`, with a custom choice among equally suitable drives. `choose` receives drives and
/// candidate positions, and returns one of those positions.
pub(crate) fn place_by(
    drives: &[Drive],
    request: &PlacementRequest<'_>,
    avoid: impl Fn(DriveId) -> bool,
    choose: &mut impl FnMut(&[&Drive], &[usize]) -> usize,
) -> Result<Plan, TooFewDrives> {
    let mut eligible = Vec::new();
    let mut reasons = Vec::new();
    let mut full = Vec::new();
    for drive in drives.iter().filter(|drive| request.pool.admits(drive)) {
        match ineligibility(drive, request) {
            None => eligible.push(drive),
            Some(reason) => {
                if drive.is_full() || drive.state == DriveState::Online {
                    full.push(drive);
                }
                reasons.push((drive.id, reason));
            }
        }
    }
    let preferred: Vec<&Drive> = eligible
        .iter()
        .copied()
        .filter(|drive| !avoid(drive.id))
        .collect();
    let attempts = [
        (&preferred, Order::ByZone),
        (&eligible, Order::ByZone),
        (&eligible, Order::ByNode),
    ];
    let mut degraded = None;
    for (candidates, order) in attempts {
        let plan = plan(candidates, request, order, choose);
        let full = plan.chosen.iter().all(Option::is_some);
        if meets_write_rule(&plan, request) {
            if full {
                return Ok(plan);
            }
            // A later attempt may place more fragments and so leave fewer debts.
            let drives = |plan: &Plan| plan.chosen.iter().flatten().count();
            if degraded
                .as_ref()
                .is_none_or(|best| drives(best) < drives(&plan))
            {
                degraded = Some(plan);
            }
        }
    }
    if let Some(plan) = degraded {
        return Ok(plan);
    }
    let with_full = [&eligible[..], &full].concat();
    let orders = [Order::ByZone, Order::ByNode];
    let lacks_space = orders
        .into_iter()
        .any(|order| meets_write_rule(&plan(&with_full, request, order, choose), request));
    Err(TooFewDrives {
        layout: request.layout,
        class: request.pool.class.clone(),
        protect: request.protect,
        needed: usize::from(write_quorum(request.layout, request.quorum)),
        eligible: eligible.len(),
        full: if lacks_space { full.len() } else { 0 },
        reasons,
    })
}

fn ineligibility(drive: &Drive, request: &PlacementRequest<'_>) -> Option<String> {
    let needed_bytes = space_needed(request.layout.fragment_len(request.blob_len));
    if drive.state != DriveState::Online {
        let separator = if drive.reason.is_empty() { "" } else { ": " };
        Some(format!("{}{separator}{}", drive.state, drive.reason))
    } else if drive.free_bytes < needed_bytes {
        Some(format!(
            "{} bytes free, {needed_bytes} needed",
            drive.free_bytes
        ))
    } else {
        None
    }
}

fn meets_write_rule(plan: &Plan, request: &PlacementRequest<'_>) -> bool {
    let chosen = plan
        .chosen
        .iter()
        .enumerate()
        .filter(|(_, drive)| drive.is_some());
    let set: FragmentSet = chosen.map(|(index, _)| index).collect();
    WriteRule::new(
        request.layout,
        request.protect,
        request.quorum,
        &plan.chosen,
    )
    .is_met_by(set)
}

/// The level over which fragments are balanced first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    ByZone,
    /// Needed when the policy protects against node loss and zones have very different numbers of
    /// nodes.
    ByNode,
}

fn plan(
    candidates: &[&Drive],
    request: &PlacementRequest<'_>,
    order: Order,
    choose: &mut impl FnMut(&[&Drive], &[usize]) -> usize,
) -> Plan {
    let width = usize::from(request.layout.width());
    let mut picked = pick(candidates, &[], width + MAX_SPARES, order, choose)
        .into_iter()
        .cloned();
    let chosen = (0..width).map(|_| picked.next()).collect();
    Plan {
        chosen,
        spares: picked.collect(),
    }
}

/// Picks up to `wanted` distinct candidates, so that they and the drives that already hold
/// fragments (`occupied`) are spread evenly over zones and nodes.
pub(crate) fn pick<'a>(
    candidates: &[&'a Drive],
    occupied: &[&Drive],
    wanted: usize,
    order: Order,
    choose: &mut impl FnMut(&[&Drive], &[usize]) -> usize,
) -> Vec<&'a Drive> {
    let mut sites = sites(occupied.iter().chain(candidates).copied());
    let mut used = vec![0_usize; 2 * sites.len()];
    let mut rest = candidates.to_vec();
    let mut rest_sites = sites.split_off(occupied.len());
    sites.iter().flatten().for_each(|&domain| used[domain] += 1);
    let mut picked = Vec::with_capacity(wanted);
    while picked.len() < wanted && !rest.is_empty() {
        let load = |&[zone, node]: &Site| match order {
            Order::ByZone => (used[zone], used[node]),
            Order::ByNode => (used[node], used[zone]),
        };
        let min_load = rest_sites.iter().map(load).min();
        let least_used: Vec<usize> = (0..rest.len())
            .filter(|&at| Some(load(&rest_sites[at])) == min_load)
            .collect();
        let at = choose(&rest, &prefer_undamaged(&rest, least_used));
        for domain in rest_sites.swap_remove(at) {
            used[domain] += 1;
        }
        picked.push(rest.swap_remove(at));
    }
    picked
}

/// Removes the positions of damaged drives from `positions`, unless all are damaged.
pub(crate) fn prefer_undamaged(drives: &[&Drive], mut positions: Vec<usize>) -> Vec<usize> {
    if positions.iter().any(|&at| !drives[at].is_damaged()) {
        positions.retain(|&at| !drives[at].is_damaged());
    }
    positions
}

/// A drive's zone and node as numbers, which avoids thousands of name comparisons.
type Site = [usize; 2];

fn sites<'a>(drives: impl Iterator<Item = &'a Drive>) -> Vec<Site> {
    let mut numbers: HashMap<(&str, Option<&str>), usize> = HashMap::new();
    drives
        .map(|drive| {
            [None, Some(&*drive.node)].map(|node| {
                let next = numbers.len();
                *numbers.entry((&drive.zone, node)).or_insert(next)
            })
        })
        .collect()
}

/// Returns a drive's weight for new fragments, which is its free space above the reserve. A drive
/// without free space is still tried as a last resort, and then reports that it is full.
fn weight(drive: &Drive) -> u64 {
    drive.usable_bytes().max(1)
}

/// Returns a random position from `positions`, with a probability proportional to its drive's
/// [`weight`].
pub(crate) fn weighted(drives: &[&Drive], positions: &[usize], rng: &mut impl Rng) -> usize {
    let total: u128 = positions
        .iter()
        .map(|&at| u128::from(weight(drives[at])))
        .sum();
    let mut left = rng.random_range(0..total.max(1));
    for &at in positions {
        let weight = u128::from(weight(drives[at]));
        if left < weight {
            return at;
        }
        left -= weight;
    }
    positions[0]
}

#[cfg(test)]
mod tests;
