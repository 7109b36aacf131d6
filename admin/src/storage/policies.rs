//! Handlers that create, change and delete storage policies, and validate them against the existing
//! drives. A *storage policy* sets the layout (erasure coding or copies), the drive class and the
//! regions of objects.

mod check;
mod preview;

use std::collections::BTreeSet;

use holdfast_admin_api::endpoint::route::DeletedView;
use holdfast_admin_api::storage::policies::{
    InvalidPolicy, PoliciesView, PolicyChange, PolicyView, apply,
};
use holdfast_admin_api::units::count;
use holdfast_admin_api::{DEFAULT_POLICY, api};
use holdfast_erasure::forecast::what_if::{Writes, as_if_healthy};
use holdfast_metadata::MetadataError;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::model::{Policy, PolicyUse};
use holdfast_types::{Drive, FailureDomain, Region};

use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, deleted, handlers};
use crate::state::Admin;
use crate::storage::journal_size;
use crate::storage::placement::{Shortfall, can_write, new_class_shortfall, shortfall};

handlers!(Admin: list, create, show, update, delete, check::check, preview::preview);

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
    let policy = admin.new_policy(&change).await?;
    let name = &policy.name;
    match admin.metadata.create_policy(policy.clone()).await {
        Err(MetadataError::Exists(_)) => Err(AdminError::conflict(format!(
            "there is a policy {name} already: change it with `holdfast admin policy update`"
        ))),
        Err(error) => Err(error.into()),
        Ok(()) => {
            tracing::info!(policy = name, "created a policy");
            journal_size::resize_after_change(&admin.metadata).await;
            admin.reshare_keys().await;
            Ok(PolicyView::from(policy))
        }
    }
}

async fn update(admin: &Admin, call: &Call<api::UpdateStoragePolicy>) -> Reply<PolicyView> {
    let (name, change) = (call.params.policy.as_str(), call.body_or_default()?);
    if change.name.as_deref().is_some_and(|new| new != name) {
        return Err(AdminError::invalid("a policy can't be renamed"));
    }
    let previous = admin.policy(name).await?;
    let policy = admin.changed_policy(&previous, &change).await?;
    let before: Vec<Region> = previous.regions.into_iter().map(|it| it.region).collect();
    match admin.metadata.update_policy(policy.clone()).await {
        Err(MetadataError::SourceChanged) => Err(AdminError::conflict(format!(
            "policy {name} was changed by another request: check it and try again"
        ))),
        Err(error) => Err(error.into()),
        Ok(()) => {
            for region in before.iter().filter(|region| !policy.names(region)) {
                admin.metadata.cancel_unwanted_copies(name, region).await?;
            }
            let generation = policy.generation;
            tracing::info!(policy = name, generation, "changed a policy");
            // Wake the census, which counts the stored objects by their redundancy. The reported
            // protection must include the objects written with the previous layout.
            let _is_local = admin.maintenance_control.workers.wake("census");
            journal_size::resize_after_change(&admin.metadata).await;
            admin.reshare_keys().await;
            Ok(PolicyView::from(policy))
        }
    }
}

async fn delete(admin: &Admin, call: &Call<api::DeleteStoragePolicy>) -> Reply<DeletedView> {
    let name = call.params.policy.as_str();
    if name == DEFAULT_POLICY {
        return Err(AdminError::conflict(
            "new buckets use the policy `default`, so it can be changed, not deleted",
        ));
    }
    match admin.metadata.delete_policy(name).await? {
        PolicyUse::None => {
            tracing::info!(policy = name, "deleted a policy");
            admin.reshare_keys().await;
            deleted(name)
        }
        PolicyUse::Bucket(bucket) => Err(AdminError::conflict(format!(
            "bucket {bucket} uses policy {name}: change that first, with `holdfast admin bucket set-policy`"
        ))),
        PolicyUse::Upload => Err(AdminError::conflict(format!(
            "open multipart uploads have policy {name} as their storage class: wait until they are \
             completed or aborted"
        ))),
    }
}

impl Catalog {
    /// Returns the policy with this name, or a not-found error.
    pub(crate) async fn policy(&self, name: &str) -> Result<Policy, AdminError> {
        let found = self.metadata.policy(name).await?;
        found.ok_or_else(|| AdminError::not_found(format!("there is no policy {name}")))
    }

    /// Returns the drives in use in all regions, from their records and without their current faults.
    pub(crate) async fn recorded_drives_as_if_healthy(&self) -> Reply<Vec<Drive>> {
        let mut records = self.metadata.drive_records().await?;
        records.retain(|record| record.duty == DriveDuty::InUse);
        let drives = records.iter().filter_map(|record| record.drive.as_ref());
        Ok(drives.map(as_if_healthy).collect())
    }
}

impl Admin {
    /// Builds the policy that `change` would create, and checks that the store can support it.
    async fn new_policy(&self, change: &PolicyChange) -> Reply<Policy> {
        let policy = change.new_policy()?;
        let regions = self.regions().await?;
        if regions.iter().any(|region| region.as_str() == policy.name) {
            return Err(AdminError::invalid(
                "a policy can't have the name of a region, because a LocationConstraint would be ambiguous",
            ));
        }
        self.check_fits(&policy, change.force).await?;
        Ok(policy)
    }

    /// Builds the next generation of a policy, and checks that the store can support it.
    async fn changed_policy(&self, previous: &Policy, change: &PolicyChange) -> Reply<Policy> {
        let mut policy = previous.clone();
        apply(&mut policy, change)?;
        policy.generation += 1;
        self.check_fits(&policy, change.force).await?;
        if !change.force {
            self.check_writes_continue(previous, &policy)?;
            self.check_writes_in_other_regions(previous, &policy)
                .await?;
        }
        Ok(policy)
    }

    /// Returns the drives in use in all regions, as if they were online and empty.
    async fn drives_in_use(&self) -> Reply<Vec<Drive>> {
        let mut drives = self.reload_drives().await;
        let mut records = self.metadata.drive_records().await?;
        records.retain(|record| record.duty == DriveDuty::InUse);
        drives.retain(|drive| records.iter().any(|record| record.id == drive.id));
        // The drives of other regions are taken from their last records.
        let elsewhere = records.into_iter().filter_map(|record| record.drive);
        drives.extend(elsewhere.filter(|drive| drive.region != self.facts.region));
        Ok(drives.iter().map(as_if_healthy).collect())
    }

    /// Checks that the drives in use, if all were healthy, could hold the policy's layouts in this
    /// region and in the regions that the policy names.
    async fn check_fits(&self, policy: &Policy, force: bool) -> Result<(), AdminError> {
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
        let drives = self.drives_in_use().await?;
        for region in std::iter::once(here).chain(policy.copy_regions()) {
            if let Some(shortfall) = shortfall(policy, region, &drives, Writes::Whole) {
                let pool_drives = drives.iter().filter(|it| shortfall.pool.admits(it));
                let scope = match region == here {
                    true => "the store".to_owned(),
                    false => format!("region {region}"),
                };
                return Err(too_few_drives(policy, &shortfall, &scope, pool_drives));
            }
        }
        Ok(())
    }

    /// Refuses a change to a drive class that another region lacks. That region's gateways store
    /// their uploads on its own drives, so their writes would fail.
    async fn check_writes_in_other_regions(
        &self,
        previous: &Policy,
        policy: &Policy,
    ) -> Result<(), AdminError> {
        let drives = self.recorded_drives_as_if_healthy().await?;
        for region in self.regions().await? {
            if region != self.facts.region
                && let Some(cause) = new_class_shortfall(previous, policy, &region, &drives)
            {
                return Err(AdminError::invalid(format!(
                    "this change would stop writes in region {region}: {cause}; add drives of that class \
                     there first, or use --force"
                )));
            }
        }
        Ok(())
    }

    /// Refuses a change that stops writes in this region while drives are offline.
    fn check_writes_continue(&self, previous: &Policy, policy: &Policy) -> Result<(), AdminError> {
        let (here, drives) = (&self.facts.region, self.drives.drives());
        match shortfall(policy, here, &drives, Writes::NeedsRepair) {
            Some(cause) if can_write(previous, here, &drives) => Err(AdminError::invalid(format!(
                "this change would stop writes: {cause}; bring the other drives back first, or use --force"
            ))),
            _ => Ok(()),
        }
    }
}

impl From<InvalidPolicy> for AdminError {
    fn from(error: InvalidPolicy) -> Self {
        Self::invalid(error.to_string())
    }
}

/// Builds the error for a policy with a layout that does not fit on the `drives` of a `scope`.
fn too_few_drives<'a>(
    policy: &Policy,
    shortfall: &Shortfall,
    scope: &str,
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
        "{layout} needs {} drives{of_class}{needed}, and {scope} has {}{present}: add drives first, or use --force",
        layout.width(),
        count(drives.count() as u64, "drive"),
    ))
}
