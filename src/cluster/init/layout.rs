//! Proposes a layout for a set of machines, and reports which failures it survives.
//!
//! The results come from [`WhatIf`], a failure simulation that runs the real placement code and
//! also serves `admin policy check`. The storage policy protects either nodes or zones: an
//! acknowledged write must survive the loss of any one of them. Drive sizes are unknown here, so
//! all drives count as equal. A *layout* is `K+M` (erasure coding with K data and M parity
//! fragments) or `copies:N`.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_erasure::forecast::room::{NodeFreeSpace, room};
use holdfast_erasure::forecast::what_if::{Unit, WhatIf, Writes};
use holdfast_types::{
    Drive, DriveClass, DriveId, DriveState, FailureDomain, Layout, Pool, SizeRule,
};

use super::machine::Machine;
use crate::config::default_region;

/// Layouts to propose, cheapest first, and more durable first among equally cheap ones. Each
/// survives the loss of two drives, or three if it is wider than six. The last one works on any
/// three machines.
const CANDIDATES: [&str; 9] = [
    "8+3", "6+3", "4+2", "5+3", "3+2", "4+3", "3+3", "2+2", "copies:3",
];

/// The layout for three zones. With one zone down, it still has one more fragment than a read
/// needs. The cheaper 6+3 would have none to spare.
const THREE_ZONE_LAYOUT: &str = "7+5";

/// The assumed size of every drive. It is divisible by every fragment count up to 12, so that
/// layouts of equal cost get exactly equal capacity.
const DRIVE_BYTES: u64 = 27_720 << 20;

/// Parses `--protect`.
pub(super) fn protected_domain(text: &str) -> Result<FailureDomain, &'static str> {
    match text {
        "node" => Ok(FailureDomain::Node),
        "zone" => Ok(FailureDomain::Zone),
        _ => Err("write `node` or `zone`"),
    }
}

/// A combination of components that fail at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    Drive,
    TwoDrives,
    Machine,
    MachineAndDrive,
    TwoMachines,
    Zone,
    ZoneAndDrive,
}

/// The worst case of a [`Failure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Effect {
    /// Whether every object stays readable. If not, data may be lost unless the failed components
    /// return.
    pub(super) reads: bool,
    pub(super) writes: bool,
}

pub(super) struct Topology<'a> {
    machines: &'a [Machine],
    protect: FailureDomain,
    pool: Pool,
    drives: Vec<Drive>,
}

impl<'a> Topology<'a> {
    pub(super) fn new(machines: &'a [Machine], protect: FailureDomain) -> Self {
        let region = default_region();
        let drive = |machine: &Machine, path: &String| Drive {
            id: DriveId::generate(),
            region: region.clone(),
            zone: machine.zone.clone(),
            node: machine.name.clone(),
            class: DriveClass::DEFAULT,
            state: DriveState::Online,
            reason: String::new(),
            path: path.clone(),
            capacity_bytes: DRIVE_BYTES,
            free_bytes: DRIVE_BYTES,
            reserve_bytes: 0,
        };
        let mut drives = Vec::new();
        for machine in machines {
            drives.extend(machine.drives.iter().map(|path| drive(machine, path)));
        }
        Self {
            machines,
            protect,
            pool: Pool::default_in(region),
            drives,
        }
    }

    /// Returns the layout with the highest capacity among those that allow reads and writes with
    /// one machine down, and with one zone down if there are three or more. Three zones get
    /// [`THREE_ZONE_LAYOUT`] if it qualifies.
    pub(super) fn propose(&self) -> Layout {
        let candidates =
            CANDIDATES.map(|it| it.parse::<Layout>().expect("the candidates are valid"));
        let survives = |layout, failure| {
            let effect = self.effect(layout, failure);
            effect.reads && effect.writes
        };
        let is_suitable = |&layout: &Layout| {
            self.fits(layout)
                && survives(layout, Failure::Machine)
                && (self.zones() < 3 || survives(layout, Failure::Zone))
        };
        let wide = THREE_ZONE_LAYOUT.parse().expect("the layout is valid");
        if self.zones() == 3 && is_suitable(&wide) {
            return wide;
        }
        let suitable = candidates.into_iter().filter(is_suitable);
        // `max_by_key` returns the last of equal elements, so reverse the list to prefer the
        // earlier candidate.
        let best = suitable
            .rev()
            .max_by_key(|&layout| self.capacity_bytes(layout));
        best.unwrap_or(candidates[CANDIDATES.len() - 1])
    }

    /// Whether every fragment of a write finds a drive while nothing is down.
    pub(super) fn fits(&self, layout: Layout) -> bool {
        let cases = self.cases(layout);
        cases.iter().all(|case| case.writes() == Writes::Whole)
    }

    pub(super) fn effect(&self, layout: Layout, failure: Failure) -> Effect {
        let cases = self.cases(layout);
        let mut effect = Effect {
            reads: true,
            writes: true,
        };
        for failed in self.failure_combinations(&cases[0], failure) {
            let has_database = self.database_survives(&failed);
            for case in &cases {
                let outcome = case.outcome(failed.clone());
                effect.reads &= has_database && !outcome.loses;
                effect.writes &= has_database && outcome.writes != Writes::Blocked;
            }
        }
        effect
    }

    /// Returns the usable capacity, in units of one drive's size.
    pub(super) fn capacity_in_drives(&self, layout: Layout) -> f64 {
        self.capacity_bytes(layout) as f64 / DRIVE_BYTES as f64
    }

    pub(super) fn drives(&self) -> usize {
        self.drives.len()
    }

    pub(super) fn zones(&self) -> usize {
        let zones: BTreeSet<_> = self.machines.iter().map(|it| &it.zone).collect();
        zones.len()
    }

    /// Whether a write survives the loss of a zone from the moment it is acknowledged.
    pub(super) fn protects_zones(&self) -> bool {
        self.protect == FailureDomain::Zone || self.zones() == self.machines.len()
    }

    fn capacity_bytes(&self, layout: Layout) -> u64 {
        let node = |machine: &Machine| NodeFreeSpace {
            zone: machine.zone.clone(),
            drives: vec![DRIVE_BYTES; machine.drives.len()],
            free_bytes: DRIVE_BYTES * machine.drives.len() as u64,
        };
        let nodes: Vec<_> = self.machines.iter().map(node).collect();
        room(&nodes, layout, self.protect)
    }

    /// Returns two simulations: one for large objects, and one for small objects, which are stored
    /// as copies.
    fn cases(&self, layout: Layout) -> [WhatIf<'_>; 2] {
        [layout, SizeRule::new(layout).layout_for(1)].map(|layout| WhatIf {
            drives: &self.drives,
            pool: &self.pool,
            layout,
            protect: self.protect,
            quorum: None,
        })
    }

    fn failure_combinations(&self, case: &WhatIf<'_>, failure: Failure) -> Vec<Vec<Unit>> {
        use FailureDomain::{Drive, Node, Zone};
        let (first, second) = match failure {
            Failure::Drive => (Drive, None),
            Failure::TwoDrives => (Drive, Some(Drive)),
            Failure::Machine => (Node, None),
            Failure::MachineAndDrive => (Node, Some(Drive)),
            Failure::TwoMachines => (Node, Some(Node)),
            Failure::Zone => (Zone, None),
            Failure::ZoneAndDrive => (Zone, Some(Drive)),
        };
        let (samples, units) = (self.sample_drives(), case.units());
        let of_kind = |kind| {
            let all = units.iter().filter(move |unit| unit.kind == kind);
            all.filter(|unit| !unit.drives().is_disjoint(&samples))
        };
        let mut combinations = Vec::new();
        for one in of_kind(first) {
            match second {
                None => combinations.push(vec![one.clone()]),
                Some(second) => {
                    let others = of_kind(second).filter(|it| it.drives().is_disjoint(one.drives()));
                    combinations.extend(others.map(|other| vec![one.clone(), other.clone()]));
                }
            }
        }
        combinations
    }

    /// Returns the drives of two machines of each kind, where a kind has the same zone, number of
    /// drives and database role. Failures are simulated only for these, because checking every pair
    /// would take minutes in a cluster of a hundred machines.
    fn sample_drives(&self) -> BTreeSet<DriveId> {
        let mut count_by_kind = BTreeMap::new();
        let mut samples = BTreeSet::new();
        for machine in self.machines {
            let kind = (&machine.zone, machine.drives.len(), machine.database);
            let count = count_by_kind.entry(kind).or_insert(0);
            *count += 1;
            if *count <= 2 {
                let machine_drives = self.drives.iter().filter(|it| it.node == machine.name);
                samples.extend(machine_drives.map(|it| it.id));
            }
        }
        samples
    }

    /// Whether the database survives these failures. A commit is stored on two servers, so at most
    /// one server may fail. A failed drive does not count, because the database is not on the
    /// drives.
    fn database_survives(&self, failed: &[Unit]) -> bool {
        let is_down = |machine: &&Machine| {
            failed.iter().any(|unit| match unit.kind {
                FailureDomain::Drive => false,
                FailureDomain::Node => unit.name == machine.name,
                FailureDomain::Zone => unit.name == machine.zone,
            })
        };
        let servers = self.machines.iter().filter(|it| it.database);
        servers.filter(is_down).count() < 2
    }
}
