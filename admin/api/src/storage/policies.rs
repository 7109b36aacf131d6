//! The API for storage policies.
//!
//! A storage policy sets the *layout* of a bucket's objects (`K+M` erasure coding, or a number of
//! full copies) and their copies in other regions. A *copy on demand* is a region's cached copy of
//! an object that is often read there.

pub mod check;
pub mod preview;

use holdfast_model::policy::{CommitMode, Policy, PolicyError, PolicyRegion, PolicyRule};
use holdfast_model::regions::{DemandRule, ObjectFilter};
use holdfast_types::{DriveClass, FailureDomain, Layout, LayoutError, Region, SizeRule};
use serde::{Deserialize, Serialize};

use self::check::PolicyCheckView;
use self::preview::PolicyPreviewView;
use crate::endpoint::endpoints;
use crate::endpoint::route::DeletedView;
use crate::regions::InvalidRegionName;

endpoints! {
    /// Lists the storage policies.
    ListStoragePolicies: GET "/admin/v1/policies",
        () => PoliciesView;
    /// Creates a storage policy.
    CreateStoragePolicy: POST "/admin/v1/policies",
        PolicyChange => PolicyView, created();
    /// Shows a storage policy.
    GetStoragePolicy(policy): GET "/admin/v1/policies/{policy}",
        () => PolicyView;
    /// Changes the given fields of a storage policy.
    UpdateStoragePolicy(policy): PATCH "/admin/v1/policies/{policy}",
        PolicyChange => PolicyView;
    /// Deletes an unused storage policy.
    DeleteStoragePolicy(policy): DELETE "/admin/v1/policies/{policy}",
        () => DeletedView;
    /// Shows which failures a storage policy survives on the current drives.
    CheckStoragePolicy(policy; afr, repair_hours, scrub_days, rot_per_year, zone_loss_years, zone_rebuild_days): GET "/admin/v1/policies/{policy}/check",
        () => PolicyCheckView;
    /// Validates a change, or with `name` a new policy, and shows its cost and the failures that it survives. Saves nothing.
    PreviewStoragePolicy(policy): POST "/admin/v1/policies/{policy}/preview",
        PolicyChange => PolicyPreviewView;
}

/// `GET /admin/v1/policies`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PoliciesView {
    /// All policies.
    pub policies: Vec<PolicyView>,
}

/// A policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PolicyView {
    /// Its name.
    pub name: String,
    /// How objects are split.
    pub layout: String,
    /// Objects of at most this many bytes are kept as copies.
    pub copies_up_to_bytes: u64,
    /// The layout of those small objects.
    pub small_layout: String,
    /// The failure domain whose loss every acknowledged write survives.
    #[cfg_attr(test, schemars(with = "String"))]
    pub protect: FailureDomain,
    /// The class of the drives that store its objects, unless a rule or a region names another.
    #[cfg_attr(test, schemars(with = "String"))]
    pub drive_class: DriveClass,
    /// Rises with each change.
    pub generation: u64,
    /// How many fragments must be durable before a write is acknowledged, where it is not as many
    /// as the layout says.
    pub quorum: Option<u8>,
    /// Other layouts for some objects. The first matching rule applies.
    pub rules: Vec<RuleView>,
    /// The regions that get copies of its objects.
    pub regions: Vec<PolicyRegionView>,
    /// Which of them must have the bytes before a write is acknowledged: `async` (none), `semi-sync:N` or
    /// `sync` (all).
    pub commit: String,
    /// Only objects that pass one of these go to the regions; none: all do.
    #[cfg_attr(test, schemars(with = "Vec<crate::api::JsonObject>"))]
    pub filters: Vec<ObjectFilter>,
    /// How soon after its write an object should be in the regions.
    pub objective_seconds: Option<u64>,
    /// The regions that get copies of the objects that are often read there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_demand: Vec<DemandRuleView>,
}

/// A region that gets copies of a policy's objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PolicyRegionView {
    /// The region.
    pub region: String,
    /// The layout there, if it differs from the policy's.
    #[serde(default)]
    pub layout: Option<String>,
    /// The drive class of all objects there, in place of the policy's and those of its rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub drive_class: Option<DriveClass>,
}

impl From<&PolicyRegion> for PolicyRegionView {
    fn from(named: &PolicyRegion) -> Self {
        Self {
            region: named.region.to_string(),
            layout: named.layout.map(|layout| layout.to_string()),
            drive_class: named.class.clone(),
        }
    }
}

impl From<Policy> for PolicyView {
    fn from(policy: Policy) -> Self {
        let small: Layout = policy.rule.layout_for(1);
        Self {
            name: policy.name,
            layout: policy.rule.layout.to_string(),
            copies_up_to_bytes: policy.rule.copies_up_to_bytes,
            small_layout: small.to_string(),
            protect: policy.protect,
            drive_class: policy.class,
            generation: policy.generation,
            quorum: policy.quorum,
            rules: policy.rules.iter().map(RuleView::from).collect(),
            regions: policy.regions.iter().map(PolicyRegionView::from).collect(),
            commit: policy.commit.to_string(),
            filters: policy.filters,
            objective_seconds: policy.objective_seconds,
            on_demand: policy.on_demand.iter().map(DemandRuleView::from).collect(),
        }
    }
}

/// The body of `POST /admin/v1/policies` and `PATCH /admin/v1/policies/NAME`: an omitted field gets its default or keeps its value.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct PolicyChange {
    /// Its name; only at creation.
    pub name: Option<String>,
    /// The layout: `4+2`, `4+2/BLOCK_LEN` or `copies:3`. Required at creation.
    pub layout: Option<String>,
    /// Objects below so many bytes are kept as copies; 0: none are.
    pub small_below_bytes: Option<u64>,
    /// How many copies of those; 0: one more than the layout may lose.
    pub small_copies: Option<u8>,
    /// How many fragments must be durable before a write is acknowledged; 0: as the layout says.
    pub quorum: Option<u8>,
    /// The failure domain whose loss every acknowledged write survives.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub protect: Option<FailureDomain>,
    /// The class of the drives that store its objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub drive_class: Option<DriveClass>,
    /// All rules, in order.
    pub rules: Option<Vec<RuleView>>,
    /// All regions that get copies.
    pub regions: Option<Vec<PolicyRegionView>>,
    /// Which of them must have the bytes before a write is acknowledged.
    pub commit: Option<String>,
    /// All filters of what goes to the regions.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<Vec<crate::api::JsonObject>>"))]
    pub filters: Option<Vec<ObjectFilter>>,
    /// How soon after its write an object should be in the regions; 0: no objective.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objective_seconds: Option<u64>,
    /// All regions that get copies on demand.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_demand: Option<Vec<DemandRuleView>>,
    /// Accept the policy even if there are too few drives for it.
    pub force: bool,
}

impl PolicyChange {
    /// Builds a new policy from this change.
    pub fn new_policy(&self) -> Result<Policy, InvalidPolicy> {
        let (Some(name), Some(layout)) = (&self.name, &self.layout) else {
            return Err(InvalidPolicy::Incomplete);
        };
        let rule = SizeRule::new(layout.parse()?);
        let mut policy = Policy::new(name.clone(), rule, FailureDomain::Drive);
        apply(&mut policy, self)?;
        Ok(policy)
    }
}

/// A rule of a policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RuleView {
    /// Keys that begin with this; empty: all.
    #[serde(default)]
    pub prefix: String,
    /// Objects (or parts) of at least so many bytes.
    #[serde(default)]
    pub at_least_bytes: u64,
    /// Objects (or parts) of fewer bytes.
    #[serde(default)]
    pub below_bytes: Option<u64>,
    /// Their layout.
    pub layout: String,
    /// Their drive class, if it is not the policy's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub drive_class: Option<DriveClass>,
}

impl From<&PolicyRule> for RuleView {
    fn from(rule: &PolicyRule) -> Self {
        Self {
            prefix: rule.prefix.clone(),
            at_least_bytes: rule.at_least_bytes,
            below_bytes: rule.below_bytes,
            layout: rule.layout.to_string(),
            drive_class: rule.class.clone(),
        }
    }
}

/// Applies the fields that `change` sets, then validates the resulting policy.
pub fn apply(policy: &mut Policy, change: &PolicyChange) -> Result<(), InvalidPolicy> {
    if let Some(layout) = &change.layout {
        policy.rule.layout = layout.parse()?;
        // A quorum applies only to the layout that it was set with.
        policy.quorum = None;
    }
    if let Some(below) = change.small_below_bytes {
        policy.rule.copies_up_to_bytes = below.saturating_sub(1);
    }
    if let Some(copies) = change.small_copies {
        policy.rule.small_copies = (copies > 0).then_some(copies);
    }
    if let Some(quorum) = change.quorum {
        policy.quorum = (quorum > 0).then_some(quorum);
    }
    if let Some(protect) = change.protect {
        policy.protect = protect;
    }
    if let Some(class) = &change.drive_class {
        policy.class = class.clone();
    }
    if let Some(rules) = &change.rules {
        policy.rules = rules.iter().map(rule).collect::<Result<_, _>>()?;
    }
    if let Some(regions) = &change.regions {
        policy.regions = regions
            .iter()
            .map(parse_policy_region)
            .collect::<Result<_, _>>()?;
        if policy.regions.is_empty() {
            policy.commit = CommitMode::Async;
            policy.filters.clear();
            policy.objective_seconds = None;
        }
    }
    if let Some(commit) = &change.commit {
        policy.commit = commit.parse()?;
    }
    if let Some(filters) = &change.filters {
        policy.filters.clone_from(filters);
    }
    if let Some(seconds) = change.objective_seconds {
        policy.objective_seconds = (seconds > 0).then_some(seconds);
    }
    if let Some(rules) = &change.on_demand {
        policy.on_demand = rules
            .iter()
            .map(DemandRuleView::parse)
            .collect::<Result<_, _>>()?;
    }
    Ok(policy.check()?)
}

fn parse_policy_region(view: &PolicyRegionView) -> Result<PolicyRegion, InvalidPolicy> {
    Ok(PolicyRegion {
        region: Region::parse(&view.region)?,
        layout: view.layout.as_deref().map(str::parse).transpose()?,
        class: view.drive_class.clone(),
    })
}

fn rule(view: &RuleView) -> Result<PolicyRule, InvalidPolicy> {
    Ok(PolicyRule {
        prefix: view.prefix.clone(),
        at_least_bytes: view.at_least_bytes,
        below_bytes: view.below_bytes,
        layout: view.layout.parse::<Layout>()?,
        class: view.drive_class.clone(),
    })
}

/// The reason why a change does not result in a valid policy.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the sources describe them")]
pub enum InvalidPolicy {
    #[error("a new policy needs a name and a layout")]
    Incomplete,
    #[error(transparent)]
    Layout(#[from] LayoutError),
    #[error(transparent)]
    Region(#[from] holdfast_types::InvalidId),
    #[error(transparent)]
    DemandRegion(#[from] crate::regions::InvalidRegionName),
    #[error(transparent)]
    Policy(#[from] PolicyError),
}

/// A region that gets its own copy of the objects that are often read there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DemandRuleView {
    /// The region.
    pub region: String,
    /// How many reads in the region cause a copy.
    pub reads: u32,
    /// The most bytes of such copies, without parity.
    pub budget_bytes: u64,
}

impl DemandRuleView {
    fn parse(&self) -> Result<DemandRule, InvalidRegionName> {
        Ok(DemandRule {
            region: crate::regions::parse_region(&self.region)?,
            reads: self.reads,
            budget_bytes: self.budget_bytes,
        })
    }
}

impl From<&DemandRule> for DemandRuleView {
    fn from(rule: &DemandRule) -> Self {
        Self {
            region: rule.region.to_string(),
            reads: rule.reads,
            budget_bytes: rule.budget_bytes,
        }
    }
}

/// The copies on demand of one policy in one region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DemandUsageView {
    /// The region.
    pub region: String,
    /// The policy.
    pub policy: String,
    /// The budget. 0: the policy has no rule for the region any more, and its copies are being dropped.
    pub budget_bytes: u64,
    /// Copied objects or parts, including the pending ones.
    pub blobs: u64,
    /// Their bytes.
    pub bytes: u64,
    /// How many of them are queued or being transferred.
    pub pending: u64,
    /// How many copies were dropped so far.
    pub dropped: u64,
}
