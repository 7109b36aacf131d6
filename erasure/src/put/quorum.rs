//! The *write rule*, which decides when enough fragments are durable to acknowledge a write.
//!
//! At least `layout.write_quorum()` fragments must be durable. If the policy protects against the
//! loss of a node or zone, any such loss must also leave `k` durable fragments. Protection against
//! drive loss needs no further condition: no two fragments share a drive, and with parity the
//! quorum is at least `k + 1`. A layout without parity tolerates no loss, and its quorum is `k`.

use std::collections::HashMap;

use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{Drive, FailureDomain, Layout};

/// A set of fragments of one blob. A blob has at most 48.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct FragmentSet(u64);

const _: () = assert!(
    Layout::MAX_K + Layout::MAX_M <= 64,
    "a set is one 64 bit word"
);

impl FragmentSet {
    pub(crate) fn insert(&mut self, index: usize) {
        self.0 |= 1 << index;
    }

    pub(crate) fn remove(&mut self, index: usize) {
        self.0 &= !(1 << index);
    }

    pub(crate) const fn contains(self, index: usize) -> bool {
        self.0 & (1 << index) != 0
    }

    pub(crate) const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub(crate) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(crate) const fn difference(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Iterates over the indices in ascending order.
    pub(crate) fn iter(self) -> impl Iterator<Item = usize> {
        (0..64).filter(move |&index| self.contains(index))
    }
}

impl FromIterator<usize> for FragmentSet {
    fn from_iter<I: IntoIterator<Item = usize>>(indices: I) -> Self {
        let mut set = Self::default();
        indices.into_iter().for_each(|index| set.insert(index));
        set
    }
}

/// The name of a failure domain: its zone and, for a node domain, its node.
pub(crate) type Domain = (String, String);

/// Returns the failure domain of this kind that contains the drive.
pub(crate) fn domain_of(drive: &Drive, kind: FailureDomain) -> Domain {
    match kind {
        FailureDomain::Zone => (drive.zone.clone(), String::new()),
        FailureDomain::Node => (drive.zone.clone(), drive.node.clone()),
        FailureDomain::Drive => (String::new(), drive.id.to_string()),
    }
}

/// Decides whether a set of durable fragments suffices to acknowledge a write.
#[derive(Debug, Clone)]
pub(crate) struct WriteRule {
    layout: Layout,
    protect: FailureDomain,
    quorum: usize,
    domains: Vec<Option<Domain>>,
}

/// Returns the number of fragments that must be durable: `policy_quorum` if it is set, or else the
/// layout's default. It is at least `k + 1` if there is parity, and at most the number of
/// fragments.
pub(crate) fn write_quorum(layout: Layout, policy_quorum: Option<u8>) -> u8 {
    if mutant::active(Mutant::AckAtK) {
        return layout.k();
    }
    let min_quorum = layout.k() + u8::from(layout.m() > 0);
    policy_quorum.map_or(layout.write_quorum(), |quorum| {
        quorum.clamp(min_quorum, layout.width())
    })
}

impl WriteRule {
    /// Creates the rule for a blob whose fragments are on `drives`.
    pub(crate) fn new(
        layout: Layout,
        protect: FailureDomain,
        quorum: Option<u8>,
        drives: &[Option<Drive>],
    ) -> Self {
        let domains = drives
            .iter()
            .map(|drive| drive.as_ref().map(|drive| domain_of(drive, protect)));
        Self {
            layout,
            protect,
            quorum: usize::from(write_quorum(layout, quorum)),
            domains: domains.collect(),
        }
    }

    /// Records that fragment `index` is now on `drive`.
    pub(crate) fn moved(&mut self, index: usize, drive: &Drive) {
        self.domains[index] = Some(domain_of(drive, self.protect));
    }

    /// Returns whether the rule is met if exactly these fragments are durable.
    pub(crate) fn is_met_by(&self, durable: FragmentSet) -> bool {
        let survives = match self.protect {
            FailureDomain::Drive => true,
            FailureDomain::Node | FailureDomain::Zone => {
                durable.len() - self.most_in_one_domain(durable) >= usize::from(self.layout.k())
            }
        };
        durable.len() >= self.quorum && survives
    }

    /// Returns how many of the fragments in `set` are in the same domain as `drive`.
    pub(crate) fn count_in_domain_of(&self, drive: &Drive, set: FragmentSet) -> usize {
        let domain = domain_of(drive, self.protect);
        let inside = |index: &usize| self.domains[*index].as_ref() == Some(&domain);
        (0..self.domains.len())
            .filter(|&index| set.contains(index))
            .filter(inside)
            .count()
    }

    fn most_in_one_domain(&self, set: FragmentSet) -> usize {
        let mut counts: HashMap<&Domain, usize> = HashMap::new();
        for (index, domain) in self.domains.iter().enumerate() {
            if let (true, Some(domain)) = (set.contains(index), domain) {
                *counts.entry(domain).or_default() += 1;
            }
        }
        counts.into_values().max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::drive_in;

    fn rule(layout: &str, protect: FailureDomain, zones: &[&str]) -> WriteRule {
        let drives: Vec<_> = zones
            .iter()
            .map(|zone| Some(drive_in(zone, zone)))
            .collect();
        WriteRule::new(layout.parse().unwrap(), protect, None, &drives)
    }

    fn first(count: usize) -> FragmentSet {
        (0..count).collect()
    }

    #[test]
    fn drive_protection_needs_only_the_quorum() {
        let zones = ["a"; 6];
        let rule = rule("4+2", FailureDomain::Drive, &zones);
        assert!(!rule.is_met_by(first(4)));
        assert!(rule.is_met_by(first(5)));
    }

    #[test]
    fn a_policy_quorum_is_clamped_between_k_plus_one_and_the_width() {
        let layout: Layout = "8+4".parse().unwrap();
        assert_eq!(write_quorum(layout, None), 10);
        assert_eq!(write_quorum(layout, Some(12)), 12);
        assert_eq!(write_quorum(layout, Some(9)), 9);
        assert_eq!(write_quorum(layout, Some(3)), 9);
        assert_eq!(write_quorum(layout, Some(40)), 12);
        assert_eq!(write_quorum("4+0".parse().unwrap(), Some(1)), 4);
        let drives: Vec<_> = (0..12).map(|_| Some(drive_in("a", "a"))).collect();
        let rule = WriteRule::new(layout, FailureDomain::Drive, Some(12), &drives);
        assert!(!rule.is_met_by(first(11)));
        assert!(rule.is_met_by(first(12)));
    }

    #[test]
    fn four_and_two_over_three_zones_needs_all_six() {
        let rule = rule("4+2", FailureDomain::Zone, &["a", "b", "c", "a", "b", "c"]);
        assert!(rule.is_met_by(first(6)));
        for missing in 0..6 {
            let five = (0..6).filter(|&index| index != missing).collect();
            assert!(
                !rule.is_met_by(five),
                "without {missing}, a lost zone leaves three"
            );
        }
    }

    #[test]
    fn copies_in_one_zone_do_not_meet_zone_protection() {
        assert!(!rule("copies:3", FailureDomain::Zone, &["a"; 3]).is_met_by(first(3)));
        let two = rule("copies:3", FailureDomain::Zone, &["a", "a", "b"]);
        assert!(!two.is_met_by(first(2)));
        assert!(two.is_met_by([0, 2].into_iter().collect()));
    }

    #[test]
    fn without_parity_all_k_fragments_must_be_durable() {
        let rule = rule("4+0", FailureDomain::Drive, &["a"; 4]);
        assert!(!rule.is_met_by(first(3)));
        assert!(rule.is_met_by(first(4)));
    }
}
