//! Validates a draft policy as saving it would, and reports its cost and the failures that it
//! survives.
//!
//! The console calls this while a user types, so it tries only single failures. `policy check` also
//! tries pairs.
//!
//! A [`Scheme`] is one layout of the policy together with the drives that it is placed on. *Spares*
//! are the fragments that an object can lose and still be read.

use holdfast_admin_api::api;
use holdfast_admin_api::storage::policies::PolicyChange;
use holdfast_admin_api::storage::policies::preview::{
    LayoutPreviewView, PolicyPreviewView, WorstCaseView,
};
use holdfast_admin_api::storage::topology::WriteEffect;
use holdfast_erasure::forecast::what_if::{WhatIf, Writes};
use holdfast_metadata::model::Policy;
use holdfast_types::{Drive, FailureDomain, Region, Scheme};

use super::check::{metadata_losses, used_for};
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply};
use crate::state::Admin;

pub(super) async fn preview(
    admin: &Admin,
    call: &Call<api::PreviewStoragePolicy>,
) -> Reply<PolicyPreviewView> {
    // Never skip the check that the layout fits on the drives. A layout that can't be placed would
    // appear to lose nothing in any failure.
    let change = PolicyChange {
        force: false,
        ..call.body_or_default()?
    };
    let policy = if change.name.is_some() {
        admin.new_policy(&change).await?
    } else {
        let previous = admin.policy(&call.params.policy).await?;
        admin.changed_policy(&previous, &change).await?
    };
    let (drives, here) = (admin.drives_in_use().await?, admin.facts.region.clone());
    let layouts = tokio::task::spawn_blocking(move || layouts(&policy, &here, &drives)).await;
    Ok(PolicyPreviewView {
        layouts: layouts.map_err(|error| AdminError::internal(error.to_string()))?,
        metadata: metadata_losses(admin).await?,
    })
}

fn layouts(policy: &Policy, here: &Region, drives: &[Drive]) -> Vec<LayoutPreviewView> {
    let named = policy.regions.iter().map(|it| &it.region);
    std::iter::once(here)
        .chain(named.filter(|region| *region != here))
        .flat_map(|region| policy.schemes_in(region))
        .map(|scheme| layout_view(policy, &scheme, drives))
        .collect()
}

fn layout_view(policy: &Policy, scheme: &Scheme, drives: &[Drive]) -> LayoutPreviewView {
    let (what_if, layout) = (WhatIf::new(drives, scheme), scheme.layout);
    let domains = [
        FailureDomain::Drive,
        FailureDomain::Node,
        FailureDomain::Zone,
    ];
    LayoutPreviewView {
        region: scheme.pool.region.to_string(),
        layout: layout.to_string(),
        used_for: used_for(policy, scheme),
        overhead: f64::from(layout.width()) / f64::from(layout.k()),
        spares: layout.m(),
        spares_at_acknowledgement: what_if.spares_at_acknowledgement(),
        failures: domains.map(|domain| worst_case(&what_if, domain)).into(),
    }
}

fn worst_case(what_if: &WhatIf<'_>, domain: FailureDomain) -> WorstCaseView {
    let units = what_if.units().into_iter().filter(|it| it.kind == domain);
    let outcomes: Vec<_> = units.map(|unit| what_if.outcome(vec![unit])).collect();
    // `units` omits a node or zone that is the only one. Losing it loses every fragment, so no
    // outcomes means the worst case.
    WorstCaseView {
        domain,
        loses: outcomes.is_empty() || outcomes.iter().any(|it| it.loses),
        writes: match outcomes.iter().map(|it| it.writes).max() {
            Some(Writes::Whole) => WriteEffect::Unaffected,
            Some(Writes::NeedsRepair) => WriteEffect::Degraded,
            Some(Writes::Blocked) | None => WriteEffect::Stopped,
        },
    }
}
