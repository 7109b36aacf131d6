//! Predicts the effect of failures: which drives, nodes and zones can be lost, alone or in pairs,
//! before data is lost or writes stop.
//!
//! The results are exact, because the real placement code determines where fragments can be and
//! whether a put would find enough drives. Where placement chooses among equally good drives, the
//! worst case is assumed: it chose the drives that fail. Drives with the same node and state are
//! equivalent, so only two of each such group are analysed.
//!
//! The results cover blobs placed on the drives in their current state, and blobs that were placed
//! while all drives were healthy and have not been repaired since. Drives that are unreadable now
//! count as already failed.

use std::collections::BTreeSet;
use std::fmt;

use holdfast_types::{Drive, DriveId, DriveState, FailureDomain, Layout, Pool, Scheme};

use crate::placement::{PlacementRequest, place_by};
use crate::put::quorum::{domain_of, write_quorum};

/// The drives and the storage scheme to analyse.
#[derive(Debug, Clone, Copy)]
pub struct WhatIf<'a> {
    /// All drives of all regions.
    pub drives: &'a [Drive],
    /// The blob's pool.
    pub pool: &'a Pool,
    /// The blob's layout.
    pub layout: Layout,
    /// The failure domain whose loss the blob's policy protects against.
    pub protect: FailureDomain,
    /// The write quorum, if it differs from the layout's.
    pub quorum: Option<u8>,
}

/// A drive, node or zone that fails as a whole.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unit {
    /// The kind of failure domain.
    pub kind: FailureDomain,
    /// The name of the node or zone, or the drive's path. A path is prefixed with the node's name
    /// if there are several nodes. A drive without a path is named by its id.
    pub name: String,
    drives: BTreeSet<DriveId>,
}

impl Unit {
    /// Returns the drives in this unit.
    pub const fn drives(&self) -> &BTreeSet<DriveId> {
        &self.drives
    }
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            FailureDomain::Drive => "drive",
            FailureDomain::Node => "node",
            FailureDomain::Zone => "zone",
        };
        write!(f, "{kind} {}", self.name)
    }
}

/// The effect of a failure on new writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Writes {
    /// Writes succeed with all fragments.
    Whole,
    /// Writes succeed, but some fragments stay pending until there are drives for them.
    NeedsRepair,
    /// Writes are refused.
    Blocked,
}

/// The effect on blobs and writes while some units are down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The failed units: one or two.
    pub failed: Vec<Unit>,
    /// Worst-case number of unavailable fragments of one blob, including those on drives that are
    /// already offline.
    pub fragments: usize,
    /// Whether some blob is unreadable while the units are down, and is lost if they never return.
    pub loses: bool,
    /// The effect on new writes.
    pub writes: Writes,
}

impl<'a> WhatIf<'a> {
    /// Creates an analysis for blobs stored with `scheme`.
    pub const fn new(drives: &'a [Drive], scheme: &'a Scheme) -> Self {
        Self {
            drives,
            pool: &scheme.pool,
            layout: scheme.layout,
            protect: scheme.protect,
            quorum: scheme.quorum,
        }
    }

    /// Returns how many fragments beyond `k` are durable when a write is acknowledged.
    pub fn spares_at_acknowledgement(&self) -> u8 {
        write_quorum(self.layout, self.quorum) - self.layout.k()
    }

    /// Returns the outcome of a write on the drives in their current state.
    pub fn writes(&self) -> Writes {
        match place_by(
            self.drives,
            &self.request(),
            |_| false,
            &mut |_, candidates| candidates[0],
        ) {
            Err(_) => Writes::Blocked,
            Ok(plan) if plan.chosen.iter().all(Option::is_some) => Writes::Whole,
            Ok(_) => Writes::NeedsRepair,
        }
    }

    /// Returns how many fragments beyond `k` a write of `blob_len` bytes would get now, or `None`
    /// if it would be refused.
    pub fn spares_of_write(&self, blob_len: u64) -> Option<usize> {
        let request = PlacementRequest {
            blob_len,
            ..self.request()
        };
        let plan = place_by(self.drives, &request, |_| false, &mut |_, candidates| {
            candidates[0]
        })
        .ok()?;
        let placed = plan.chosen.iter().flatten().count();
        placed.checked_sub(self.layout.k().into())
    }

    /// Returns the outcome without any further failure. A store with too few drives is already
    /// affected.
    pub fn now(&self) -> Outcome {
        self.outcome(Vec::new())
    }

    /// Returns the outcomes for each unit failing alone, and for each pair of units of any kinds. A
    /// pair in which one unit contains the other is skipped. Nodes and zones count as units only if
    /// there are several.
    pub fn failures(&self) -> Vec<Outcome> {
        let units = self.units();
        let mut outcomes: Vec<_> = units
            .iter()
            .map(|unit| self.outcome(vec![unit.clone()]))
            .collect();
        for (at, one) in units.iter().enumerate() {
            for two in &units[at + 1..] {
                if one.drives.is_disjoint(&two.drives) {
                    outcomes.push(self.outcome(vec![one.clone(), two.clone()]));
                }
            }
        }
        outcomes
    }

    /// Returns the outcome if the given units fail together.
    pub fn outcome(&self, failed: Vec<Unit>) -> Outcome {
        let has_failed = |id: &DriveId| failed.iter().any(|unit| unit.drives.contains(id));
        let offline: BTreeSet<DriveId> = self
            .drives
            .iter()
            .filter(|drive| !drive.state.readable())
            .map(|drive| drive.id)
            .collect();
        let new_blobs = self.worst_case_loss(self.drives, &has_failed);
        let mut healthy: Vec<Drive> = self.drives.iter().map(as_if_healthy).collect();
        // A drive that has been missing since the process started reports a size of 0. Give it the
        // largest size, so that placement still puts old blobs on it.
        let largest = healthy
            .iter()
            .map(|it| it.capacity_bytes)
            .max()
            .unwrap_or(0);
        for drive in healthy.iter_mut().filter(|it| it.capacity_bytes == 0) {
            (drive.capacity_bytes, drive.free_bytes) = (largest, largest);
        }
        let old_blobs =
            self.worst_case_loss(&healthy, &|id| has_failed(id) || offline.contains(id));
        let (fragments, loses) = (new_blobs.0.max(old_blobs.0), new_blobs.1 || old_blobs.1);
        let left: Vec<Drive> = self
            .drives
            .iter()
            .filter(|drive| !has_failed(&drive.id))
            .cloned()
            .collect();
        let writes = WhatIf {
            drives: &left,
            ..*self
        }
        .writes();
        Outcome {
            failed,
            fragments,
            loses,
            writes,
        }
    }

    /// Returns the worst-case number of unavailable fragments of a blob placed on `drives`, and
    /// whether the blob is then unreadable.
    fn worst_case_loss(
        &self,
        drives: &[Drive],
        has_failed: &dyn Fn(&DriveId) -> bool,
    ) -> (usize, bool) {
        let mut prefers_failed = |drives: &[&Drive], candidates: &[usize]| {
            let failing = candidates.iter().find(|at| has_failed(&drives[**at].id));
            *failing.unwrap_or(&candidates[0])
        };
        match place_by(drives, &self.request(), |_| false, &mut prefers_failed) {
            // No blob can be placed on these drives, so none is lost.
            Err(_) => (0, false),
            Ok(plan) => {
                let placed: Vec<_> = plan.chosen.iter().flatten().collect();
                let fragments = placed.iter().filter(|drive| has_failed(&drive.id)).count();
                let left = placed.len() - fragments;
                (fragments, left < usize::from(self.layout.k()))
            }
        }
    }

    /// Returns the zones, the nodes, and up to two of each group of equivalent drives.
    pub fn units(&self) -> Vec<Unit> {
        let pool_drives: Vec<&Drive> = self
            .drives
            .iter()
            .filter(|drive| self.pool.admits(drive))
            .collect();
        let mut units = Vec::new();
        for kind in [FailureDomain::Zone, FailureDomain::Node] {
            let names: BTreeSet<_> = pool_drives
                .iter()
                .map(|drive| domain_of(drive, kind))
                .collect();
            if names.len() < 2 {
                continue;
            }
            for (zone, node) in names {
                let inside = pool_drives
                    .iter()
                    .filter(|drive| domain_of(drive, kind) == (zone.clone(), node.clone()));
                units.push(Unit {
                    kind,
                    drives: inside.map(|drive| drive.id).collect(),
                    name: match kind {
                        FailureDomain::Node => node,
                        FailureDomain::Zone | FailureDomain::Drive => zone,
                    },
                });
            }
        }
        // Nodes may give their drives the same paths.
        let has_several_nodes = pool_drives
            .iter()
            .any(|drive| drive.node != pool_drives[0].node);
        let mut equivalent_drives: Vec<(&Drive, usize)> = Vec::new();
        for drive in pool_drives {
            let same = |other: &Drive| {
                (&other.zone, &other.node, other.state) == (&drive.zone, &drive.node, drive.state)
            };
            match equivalent_drives.iter_mut().find(|(other, _)| same(other)) {
                Some((_, count)) if *count >= REPRESENTATIVES => continue,
                Some((_, count)) => *count += 1,
                None => equivalent_drives.push((drive, 1)),
            }
            units.push(Unit {
                kind: FailureDomain::Drive,
                name: match drive.path.as_str() {
                    "" => drive.id.to_string(),
                    path if has_several_nodes => format!("{}:{path}", drive.node),
                    path => path.to_owned(),
                },
                drives: BTreeSet::from([drive.id]),
            });
        }
        units
    }

    fn request(&self) -> PlacementRequest<'_> {
        PlacementRequest {
            layout: self.layout,
            blob_len: 1,
            pool: self.pool,
            protect: self.protect,
            quorum: self.quorum,
        }
    }
}

/// Returns a copy of the drive that is online and empty.
pub fn as_if_healthy(drive: &Drive) -> Drive {
    Drive {
        state: DriveState::Online,
        free_bytes: drive.capacity_bytes,
        ..drive.clone()
    }
}

/// Number of drives that represent a group of equivalent drives. Two are needed to form a pair.
const REPRESENTATIVES: usize = 2;

#[cfg(test)]
mod tests;
