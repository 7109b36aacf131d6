//! Whether a policy's writes can be placed on a set of drives.
//!
//! Readiness, policy changes and changes to the set of drives all ask here, and the answer comes from the code that
//! places a PUT. Counting drives is not enough: a policy may protect nodes or zones.

use std::collections::BTreeSet;
use std::fmt;

use holdfast_erasure::what_if::{WhatIf, Writes};
use holdfast_metadata::model::Policy;
use holdfast_types::{Drive, FailureDomain, Layout, Pool, Region};

/// A layout of a policy that the drives can't take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shortfall {
    pub(crate) layout: Layout,
    pub(crate) pool: Pool,
    /// See [`of_class`].
    pub(crate) of_class: String,
    protect: FailureDomain,
    needed: usize,
    online: usize,
    /// How many of the protected nodes or zones have a drive online.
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

/// The first layout of `policy` in `region` whose writes fare worse than `tolerated` on `drives`.
pub(crate) fn shortfall(
    policy: &Policy,
    region: &Region,
    drives: &[Drive],
    tolerated: Writes,
) -> Option<Shortfall> {
    let schemes = policy.schemes_in(region);
    let mut cases = schemes.iter().map(|scheme| WhatIf::new(drives, scheme));
    let case = cases.find(|case| case.writes() > tolerated)?;
    let online = drives.iter().filter(|it| case.pool.can_write(it, 0));
    let domain = |drive: &Drive| match policy.protect {
        FailureDomain::Zone => drive.zone.clone(),
        FailureDomain::Node | FailureDomain::Drive => drive.node.clone(),
    };
    let needed = match tolerated {
        Writes::Whole => case.layout.width(),
        Writes::Owing | Writes::Blocked => case.layout.k() + case.spares_at_acknowledgement(),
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

/// Whether `drives` take the writes of `policy`, complete or with debts.
pub(crate) fn can_write(policy: &Policy, region: &Region, drives: &[Drive]) -> bool {
    shortfall(policy, region, drives, Writes::Owing).is_none()
}

/// ` of class hdd`, to follow the word "drives"; nothing in a store that has only the default class.
pub(crate) fn of_class(pool: &Pool, drives: &[Drive]) -> String {
    match pool.class.is_default() && drives.iter().all(|drive| drive.class.is_default()) {
        true => String::new(),
        false => format!(" of class {}", pool.class),
    }
}
