//! Policies: made, changed, deleted, and checked against the drives there are.

mod check;

use std::collections::BTreeSet;

use holdfast_erasure::what_if::{Writes, as_if_well};
use holdfast_metadata::MetadataError;
use holdfast_metadata::drives::DriveDuty;
use holdfast_metadata::model::{
    CommitMode, Policy, PolicyError, PolicyRegion, PolicyRule, PolicyUse,
};
use holdfast_metadata::regions::destinations::ObjectFilter;
use holdfast_types::{Drive, DriveClass, FailureDomain, Layout, LayoutError, Region, SizeRule};
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::placement::{Shortfall, can_write, lacks_new_class, shortfall};
use crate::regions::demand::DemandRuleView;
use crate::route::{Call, DeletedView, Reply, deleted};
use crate::units::count;
use crate::{Admin, Catalog, DEFAULT_POLICY, api};

pub use self::check::{DurabilityInputsView, FailureView, LayoutCheckView, PolicyCheckView};

endpoints! {
    /// Lists the storage policies.
    ListStoragePolicies: GET "/admin/v1/policies",
        () => PoliciesView, list;
    /// Creates a storage policy.
    CreateStoragePolicy: POST "/admin/v1/policies",
        PolicyChange => PolicyView, create, created();
    /// Shows a storage policy.
    GetStoragePolicy(policy): GET "/admin/v1/policies/{policy}",
        () => PolicyView, show;
    /// Changes the given fields of a storage policy.
    UpdateStoragePolicy(policy): PATCH "/admin/v1/policies/{policy}",
        PolicyChange => PolicyView, update;
    /// Deletes an unused storage policy.
    DeleteStoragePolicy(policy): DELETE "/admin/v1/policies/{policy}",
        () => DeletedView, delete;
    /// Shows which failures a storage policy survives on the current drives.
    CheckStoragePolicy(policy; afr, repair_hours, scrub_days, rot_per_year, zone_loss_years, zone_rebuild_days): GET "/admin/v1/policies/{policy}/check",
        () => PolicyCheckView, check::check;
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
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "String"))]
    pub drive_class: DriveClass,
    /// Rises with each change.
    pub generation: u64,
    /// How many fragments must be durable before a write is acknowledged, where it is not as many
    /// as the layout says.
    #[serde(default)]
    pub quorum: Option<u8>,
    /// Other layouts for some objects. The first matching rule applies.
    #[serde(default)]
    pub rules: Vec<RuleView>,
    /// The regions that get copies of its objects.
    #[serde(default)]
    pub regions: Vec<PolicyRegionView>,
    /// Which of them must have the bytes before a write is acknowledged: `async` (none), `semi-sync:N` or
    /// `sync` (all).
    #[serde(default = "none_of_them")]
    pub commit: String,
    /// Only objects that pass one of these go to the regions; none: all do.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Vec<crate::api::JsonObject>"))]
    pub filters: Vec<ObjectFilter>,
    /// How soon after its write an object should be in the regions.
    #[serde(default)]
    pub objective_seconds: Option<u64>,
    /// The regions that get copies of the objects that are often read there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_demand: Vec<DemandRuleView>,
}

fn none_of_them() -> String {
    CommitMode::Async.to_string()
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
    /// Whether a new policy can be so, on whatever drives.
    ///
    /// # Errors
    /// What is missing or wrong, in words for an operator.
    pub fn check(&self) -> Result<(), String> {
        self.new_policy().map(drop).map_err(|error| error.message)
    }

    fn new_policy(&self) -> Result<Policy, AdminError> {
        let (Some(name), Some(layout)) = (&self.name, &self.layout) else {
            return Err(AdminError::invalid(
                "a new policy needs a name and a layout",
            ));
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

async fn list(admin: &Admin, _: &Call<api::ListStoragePolicies>) -> Reply<PoliciesView> {
    let policies = admin.metadata.policies().await?;
    Ok(PoliciesView {
        policies: policies.into_iter().map(PolicyView::from).collect(),
    })
}

async fn show(admin: &Admin, call: &Call<api::GetStoragePolicy>) -> Reply<PolicyView> {
    Ok(PolicyView::from(admin.policy(&call.params.policy).await?))
}

async fn create(admin: &Admin, call: &Call<api::CreateStoragePolicy>) -> Reply<PolicyView> {
    let change: PolicyChange = call.body_or_default()?;
    let policy = change.new_policy()?;
    let name = &policy.name;
    let regions = admin.regions().await?;
    if regions.iter().any(|region| region.as_str() == policy.name) {
        return Err(AdminError::invalid(
            "a policy can't have the name of a region, because a LocationConstraint would be ambiguous",
        ));
    }
    admin.fits(&policy, change.force).await?;
    match admin.metadata.create_policy(policy.clone()).await {
        Err(MetadataError::Exists(_)) => Err(AdminError::exists(format!(
            "there is a policy {name} already: change it with `holdfast admin policy update`"
        ))),
        Err(error) => Err(error.into()),
        Ok(()) => {
            tracing::info!(policy = name, "created a policy");
            Ok(PolicyView::from(policy))
        }
    }
}

async fn update(admin: &Admin, call: &Call<api::UpdateStoragePolicy>) -> Reply<PolicyView> {
    let (name, change) = (call.params.policy.as_str(), call.body_or_default()?);
    if change.name.as_deref().is_some_and(|new| new != name) {
        return Err(AdminError::invalid("a policy can't be renamed"));
    }
    let mut policy = admin.policy(name).await?;
    let before: Vec<Region> = policy.regions.iter().map(|it| it.region.clone()).collect();
    let previous = policy.clone();
    apply(&mut policy, &change)?;
    policy.generation += 1;
    admin.fits(&policy, change.force).await?;
    if !change.force {
        admin.keeps_writes(&previous, &policy)?;
        admin.keeps_writes_elsewhere(&previous, &policy).await?;
    }
    match admin.metadata.update_policy(policy.clone()).await {
        Err(MetadataError::SourceChanged) => Err(AdminError::exists(format!(
            "policy {name} was changed by another request: check it and try again"
        ))),
        Err(error) => Err(error.into()),
        Ok(()) => {
            for region in before.iter().filter(|region| !policy.names(region)) {
                admin.metadata.forget_unwanted(name, region).await?;
            }
            let generation = policy.generation;
            tracing::info!(policy = name, generation, "changed a policy");
            Ok(PolicyView::from(policy))
        }
    }
}

async fn delete(admin: &Admin, call: &Call<api::DeleteStoragePolicy>) -> Reply<DeletedView> {
    let name = call.params.policy.as_str();
    if name == DEFAULT_POLICY {
        return Err(AdminError::exists(
            "new buckets use the policy `default`, so it can be changed, not deleted",
        ));
    }
    match admin.metadata.delete_policy(name).await? {
        PolicyUse::None => {
            tracing::info!(policy = name, "deleted a policy");
            deleted(name)
        }
        PolicyUse::Bucket(bucket) => Err(AdminError::exists(format!(
            "bucket {bucket} uses policy {name}: change that first, with `holdfast admin bucket set-policy`"
        ))),
        PolicyUse::Upload => Err(AdminError::exists(format!(
            "open multipart uploads have policy {name} as their storage class: wait until they are \
             completed or aborted"
        ))),
    }
}

impl Catalog {
    /// The policy of a name.
    pub(crate) async fn policy(&self, name: &str) -> Result<Policy, AdminError> {
        let found = self.metadata.policy(name).await?;
        found.ok_or_else(|| AdminError::not_found(format!("there is no policy {name}")))
    }
}

impl Admin {
    /// Whether the drives in use, all being well, can hold what the policy says, in this region and in
    /// those that it names.
    async fn fits(&self, policy: &Policy, force: bool) -> Result<(), AdminError> {
        if self.nodes.is_none() && !policy.on_demand.is_empty() {
            return Err(AdminError::invalid(
                "copies on demand need a cluster with regions, but this store runs as one `holdfast serve` \
                 process: leave them out, or give --no-copies-on-demand",
            ));
        }
        let known = self.regions().await?;
        if let Some(unknown) = policy.copy_regions().find(|it| !known.contains(it)) {
            let known: Vec<&str> = known.iter().map(Region::as_str).collect();
            return Err(AdminError::invalid(format!(
                "there is no region {unknown}, only {}",
                known.join(", ")
            )));
        }
        if force {
            return Ok(());
        }
        let here = &self.facts.region;
        let mut drives = self.drives_now().await;
        let mut records = self.metadata.drive_records().await?;
        records.retain(|record| record.duty == DriveDuty::InUse);
        drives.retain(|drive| records.iter().any(|record| record.id == drive.id));
        // This worker looks after its own region's alone. Those of others are as they were last seen.
        let elsewhere = records.into_iter().filter_map(|record| record.drive);
        drives.extend(elsewhere.filter(|drive| drive.region != *here));
        let drives: Vec<Drive> = drives.iter().map(as_if_well).collect();
        for region in std::iter::once(here).chain(policy.copy_regions()) {
            if let Some(shortfall) = shortfall(policy, region, &drives, Writes::Whole) {
                let there = drives.iter().filter(|it| shortfall.pool.admits(it));
                let place = match region == here {
                    true => "the store".to_owned(),
                    false => format!("region {region}"),
                };
                return Err(too_few_drives(policy, &shortfall, &place, there));
            }
        }
        Ok(())
    }

    /// Refuses a change to a drive class that another region lacks: its gateways store what they receive there.
    async fn keeps_writes_elsewhere(
        &self,
        previous: &Policy,
        policy: &Policy,
    ) -> Result<(), AdminError> {
        let mut records = self.metadata.drive_records().await?;
        records.retain(|record| record.duty == DriveDuty::InUse);
        let drives = records.iter().filter_map(|record| record.drive.as_ref());
        let drives: Vec<Drive> = drives.map(as_if_well).collect();
        for region in self.regions().await? {
            if region != self.facts.region
                && let Some(why) = lacks_new_class(previous, policy, &region, &drives)
            {
                return Err(AdminError::invalid(format!(
                    "this change would stop writes in region {region}: {why}; add drives of that class \
                     there first, or use --force"
                )));
            }
        }
        Ok(())
    }

    /// Refuses a change that stops writes here while drives are offline.
    fn keeps_writes(&self, previous: &Policy, policy: &Policy) -> Result<(), AdminError> {
        let (here, drives) = (&self.facts.region, self.drives.drives());
        match shortfall(policy, here, &drives, Writes::Owing) {
            Some(why) if can_write(previous, here, &drives) => Err(AdminError::invalid(format!(
                "this change would stop writes: {why}; bring the other drives back first, or use --force"
            ))),
            _ => Ok(()),
        }
    }
}

/// Changes what is given, and checks the whole.
fn apply(policy: &mut Policy, change: &PolicyChange) -> Result<(), AdminError> {
    if let Some(layout) = &change.layout {
        policy.rule.layout = layout.parse()?;
        // A quorum is meant for the layout that it was given with.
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
        policy.regions = regions.iter().map(named_region).collect::<Result<_, _>>()?;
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

fn named_region(view: &PolicyRegionView) -> Result<PolicyRegion, AdminError> {
    let region = Region::parse(&view.region);
    Ok(PolicyRegion {
        region: region.map_err(|error| AdminError::invalid(error.to_string()))?,
        layout: view.layout.as_deref().map(str::parse).transpose()?,
        class: view.drive_class.clone(),
    })
}

fn rule(view: &RuleView) -> Result<PolicyRule, AdminError> {
    Ok(PolicyRule {
        prefix: view.prefix.clone(),
        at_least_bytes: view.at_least_bytes,
        below_bytes: view.below_bytes,
        layout: view.layout.parse::<Layout>()?,
        class: view.drive_class.clone(),
    })
}

impl From<LayoutError> for AdminError {
    fn from(error: LayoutError) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<PolicyError> for AdminError {
    fn from(error: PolicyError) -> Self {
        Self::invalid(error.to_string())
    }
}

/// The refusal of a policy with a layout that does not fit on the `drives` of a `place`.
fn too_few_drives<'a>(
    policy: &Policy,
    shortfall: &Shortfall,
    place: &str,
    drives: impl Iterator<Item = &'a Drive> + Clone,
) -> AdminError {
    let spread = |domain: &str, name: fn(&Drive) -> &str| {
        let domains: BTreeSet<&str> = drives.clone().map(name).collect();
        (
            format!(" in enough {domain}s to survive the loss of one"),
            format!(" in {}", count(domains.len() as u64, domain)),
        )
    };
    let (needed, present) = match policy.protect {
        FailureDomain::Drive => Default::default(),
        FailureDomain::Node => spread("node", |it| &it.node),
        FailureDomain::Zone => spread("zone", |it| &it.zone),
    };
    let Shortfall {
        layout, of_class, ..
    } = shortfall;
    AdminError::invalid(format!(
        "{layout} needs {} drives{of_class}{needed}, and {place} has {}{present}: add drives first, or use --force",
        layout.width(),
        count(drives.count() as u64, "drive"),
    ))
}
