//! Checks whether a policy's writes can be placed on a set of drives.
//!
//! Readiness, policy changes and changes to the set of drives all use this module, which calls the
//! code that places a PUT. Counting drives is not enough, because a policy may protect against the
//! loss of nodes or zones.
//!
//! A *pool* is the drives of one class in one region. [`Writes`] is the outcome of a placement,
//! from best to worst: all fragments are stored (`Whole`), some are left for repair (`NeedsRepair`), or
//! the write is refused (`Blocked`).

use std::collections::BTreeSet;
use std::fmt;

use holdfast_erasure::forecast::what_if::{WhatIf, Writes};
use holdfast_metadata::model::Policy;
use holdfast_types::{Drive, FailureDomain, Layout, Pool, Region};

/// A layout of a policy that can't be placed on the drives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shortfall {
    pub(crate) layout: Layout,
    pub(crate) pool: Pool,
    /// The suffix that names the drive class in messages. See [`of_class`].
    pub(crate) of_class: String,
    protect: FailureDomain,
    needed: usize,
    online: usize,
    /// Number of nodes with a drive online, or of zones if the policy protects against the loss of
    /// a zone.
    domains: usize,
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            layout,
            needed,
            online,
            domains,
            of_class,
            ..
        } = self;
        let domain = match self.protect {
            _ if online < needed => {
                return write!(
                    f,
                    "writes need {needed} drives{of_class} online, but only {online} are"
                );
            }
            FailureDomain::Drive => {
                return write!(f, "writes need {needed} drives{of_class} with free space");
            }
            FailureDomain::Node => "node",
            FailureDomain::Zone => "zone",
        };
        write!(
            f,
            "writes of {layout} must survive the loss of a {domain}, which is not possible with \
             {online} online drives{of_class} in {domains} {domain}s"
        )
    }
}

/// Returns the first layout of `policy` in `region` whose writes to `drives` have a worse outcome
/// than `tolerated`.
pub(crate) fn shortfall(
    policy: &Policy,
    region: &Region,
    drives: &[Drive],
    tolerated: Writes,
) -> Option<Shortfall> {
    shortfall_in_pools(policy, region, drives, tolerated, |_| true)
}

/// Like `shortfall`, but considers only the layouts in the pools that satisfy `is_relevant`.
pub(crate) fn shortfall_in_pools(
    policy: &Policy,
    region: &Region,
    drives: &[Drive],
    tolerated: Writes,
    is_relevant: impl Fn(&Pool) -> bool,
) -> Option<Shortfall> {
    let mut schemes = policy.schemes_in(region);
    schemes.retain(|scheme| is_relevant(&scheme.pool));
    let mut cases = schemes.iter().map(|scheme| WhatIf::new(drives, scheme));
    let case = cases.find(|case| case.writes() > tolerated)?;
    let online = drives.iter().filter(|it| case.pool.can_write(it, 0));
    let domain = |drive: &Drive| match policy.protect {
        FailureDomain::Zone => drive.zone.clone(),
        FailureDomain::Node | FailureDomain::Drive => drive.node.clone(),
    };
    let needed = match tolerated {
        Writes::Whole => case.layout.width(),
        Writes::NeedsRepair | Writes::Blocked => case.layout.k() + case.spares_at_acknowledgement(),
    };
    Some(Shortfall {
        layout: case.layout,
        pool: case.pool.clone(),
        of_class: of_class(case.pool, drives),
        protect: policy.protect,
        needed: usize::from(needed),
        online: online.clone().count(),
        domains: online.map(domain).collect::<BTreeSet<_>>().len(),
    })
}

/// Returns whether `drives` can accept the writes of `policy`, possibly with fragments left for
/// repair.
pub(crate) fn can_write(policy: &Policy, region: &Region, drives: &[Drive]) -> bool {
    shortfall(policy, region, drives, Writes::NeedsRepair).is_none()
}

/// Returns the shortfall if a region accepts the writes of `previous`, but refuses those of
/// `policy` because of a new drive class.
pub(crate) fn new_class_shortfall(
    previous: &Policy,
    policy: &Policy,
    region: &Region,
    drives: &[Drive],
) -> Option<Shortfall> {
    let before = previous.schemes_in(region);
    let is_new = |pool: &Pool| before.iter().all(|it| it.pool != *pool);
    shortfall_in_pools(policy, region, drives, Writes::NeedsRepair, is_new)
        .filter(|_| can_write(previous, region, drives))
}

/// Returns a suffix for the word "drives", such as ` of class hdd`. It is empty in a store that has
/// only the default class.
pub(crate) fn of_class(pool: &Pool, drives: &[Drive]) -> String {
    match pool.class.is_default() && drives.iter().all(|drive| drive.class.is_default()) {
        true => String::new(),
        false => format!(" of class {}", pool.class),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use holdfast_types::{DriveId, DriveState, SizeRule};

    use super::*;

    /// Returns one online drive for each of these classes.
    pub(crate) fn drives_of(classes: &[&str]) -> Vec<Drive> {
        let drive = |class: &&str| Drive {
            id: DriveId::generate(),
            region: Region::parse("west").unwrap(),
            zone: "a".to_owned(),
            node: "n1".to_owned(),
            class: class.parse().unwrap(),
            state: DriveState::Online,
            reason: String::new(),
            path: String::new(),
            capacity_bytes: 1 << 40,
            free_bytes: 1 << 40,
            reserve_bytes: 0,
        };
        classes.iter().map(drive).collect()
    }

    /// Returns a policy with two copies on drives of this class.
    pub(crate) fn policy_on(class: &str) -> Policy {
        let rule = SizeRule::new("copies:2".parse().unwrap());
        let mut policy = Policy::new(class.to_owned(), rule, FailureDomain::Drive);
        policy.class = class.parse().unwrap();
        policy
    }

    #[test]
    fn a_change_of_class_is_refused_only_if_it_stops_writes_that_work() {
        let drives = drives_of(&["default", "default", "hdd", "hdd"]);
        let stops = |from, to| {
            new_class_shortfall(&policy_on(from), &policy_on(to), &drives[0].region, &drives)
                .is_some()
        };
        assert!(stops("default", "nvme"));
        assert!(!stops("default", "hdd"));
        assert!(!stops("tape", "nvme"));
    }
}
