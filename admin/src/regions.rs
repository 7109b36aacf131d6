//! Handlers that list, add, remove and forget regions, and that *confine* a bucket, which restricts
//! its data to some regions. `backlog` has the handlers for the replication backlog.
//!
//! Only a region that never had drives can be *removed*. A lost region is *forgotten*: its drives
//! are given up for good, and objects that only it had are marked as lost.

mod backlog;
pub(crate) mod bandwidth;
pub mod lag_history;
pub(crate) mod metadata_loss;
pub(crate) mod outage;
pub(crate) mod point_views;
pub(crate) mod safe_points;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::findings::RegionState;
use holdfast_admin_api::regions::{
    AddRegion, BucketRegions, ForgottenView, InvalidRegionName, RegionView, RegionsView,
    parse_region,
};
use holdfast_metadata::MetadataError;
use holdfast_metadata::cluster::drives::{DriveDuty, DriveRecord};
use holdfast_types::{BlobId, DriveClass, Region};

use self::backlog::{lost, only_in_region, pending, replication, restore};
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, done, handlers};
use crate::snapshots;
use crate::state::Admin;
use crate::storage::nodes::NodeSet;

handlers!(Admin: list, add, remove, only_in_region, forget, replication, pending, lost, restore, confine);

async fn confine(admin: &Admin, call: &Call<api::SetBucketRegions>) -> Reply<DoneView> {
    let (bucket, BucketRegions { regions }) = (call.params.bucket.as_str(), call.body()?);
    let mut known = admin.regions().await?;
    // Accept the bucket's current regions too, because one of them may have been forgotten since.
    known.extend(admin.metadata.bucket(bucket).await?.regions);
    for name in &regions {
        if !known.contains(&parse_region(name)?) {
            return Err(AdminError::not_found(format!("there is no region {name}")));
        }
    }
    let allowed_regions = regions.iter().map(|name| parse_region(name));
    let allowed_regions = allowed_regions.collect::<Result<Vec<Region>, _>>()?;
    match admin.metadata.confine_bucket(bucket, allowed_regions).await {
        Err(MetadataError::BucketNotEmpty) => Err(AdminError::conflict(format!(
            "bucket {bucket} has objects or open uploads, which may have data in other regions: confine a new \
             bucket, and copy the objects there"
        ))),
        Err(error) => Err(error.into()),
        Ok(()) => {
            tracing::info!(bucket, ?regions, "set a bucket's regions");
            done(match regions.is_empty() {
                true => format!("bucket {bucket} is not confined to any region"),
                false => format!(
                    "bucket {bucket} is confined to {}; names, tags and metadata of its objects are in the \
                     database, which all regions share",
                    regions.join(", ")
                ),
            })
        }
    }
}

async fn list(admin: &Admin, _: &Call<api::ListRegions>) -> Reply<RegionsView> {
    let (names, down) = (admin.regions().await?, admin.metadata.regions_down().await?);
    let records = admin.metadata.drive_records().await?;
    let policies = admin.metadata.policies().await?;
    let observed_drives = admin.drives_of_all_regions();
    let view = |name: Region| {
        let drives = records.iter().filter(|record| {
            let drive = record.drive.as_ref();
            record.duty != DriveDuty::Removed && drive.is_some_and(|drive| drive.region == name)
        });
        let policies_for_region = policies.iter().filter(|policy| policy.names(&name));
        RegionView {
            down_since_ms: down.iter().find(|it| it.0 == name).map(|it| it.1),
            is_first: name == admin.facts.first_region,
            state: RegionState::of(&name, &observed_drives),
            nodes: folders_by_node(drives.clone()),
            drive_classes: classes_by_node(drives.clone()),
            drives: drives.count() as u64,
            policies: policies_for_region
                .map(|policy| policy.name.clone())
                .collect(),
            name: name.to_string(),
        }
    };
    Ok(RegionsView {
        unreadable: admin.availability().await.map(|it| it.unreadable),
        here: admin.facts.region.to_string(),
        regions: names.into_iter().map(view).collect(),
    })
}

fn classes_by_node<'r>(
    records: impl Iterator<Item = &'r DriveRecord>,
) -> BTreeMap<String, BTreeMap<String, DriveClass>> {
    let in_use = records.filter(|record| record.duty == DriveDuty::InUse);
    let drives = in_use.filter_map(|record| record.drive.as_ref());
    let mut nodes = BTreeMap::<_, BTreeMap<_, _>>::new();
    for drive in drives.filter(|drive| !drive.class.is_default()) {
        let classes = nodes.entry(drive.node.clone()).or_default();
        classes.insert(drive.path.clone(), drive.class.clone());
    }
    nodes
}

fn folders_by_node<'r>(
    records: impl Iterator<Item = &'r DriveRecord>,
) -> BTreeMap<String, Vec<String>> {
    let mut nodes = BTreeMap::<_, BTreeSet<_>>::new();
    for record in records {
        let Some(drive) = &record.drive else { continue };
        let folders = nodes.entry(drive.node.clone()).or_default();
        folders.extend((record.duty == DriveDuty::InUse).then(|| drive.path.clone()));
    }
    nodes
        .into_iter()
        .map(|(node, folders)| (node, folders.into_iter().collect()))
        .collect()
}

async fn add(admin: &Admin, call: &Call<api::AddRegion>) -> Reply<DoneView> {
    let AddRegion { name } = call.body()?;
    require_cluster(admin)?;
    let region = parse_region(&name)?;
    let is_first = region == admin.facts.first_region;
    if is_first && !admin.metadata.is_first_region_closed(&region).await? {
        return Err(AdminError::conflict(format!(
            "region {region} exists already: it is the first region"
        )));
    }
    if admin.metadata.policy(&name).await?.is_some() {
        return Err(AdminError::conflict(format!(
            "there is a policy named {name}, so a LocationConstraint would be ambiguous: choose another name"
        )));
    }
    for heartbeat in admin.metadata.processes().await? {
        let process = &heartbeat.process;
        if heartbeat.may_serve() && process.version != admin.facts.version {
            return Err(AdminError::conflict(format!(
                "{} runs {}, and this worker {}: finish upgrading all gateways and workers first",
                process.name, process.version, admin.facts.version
            )));
        }
    }
    let added = match is_first {
        true => admin.metadata.add_first_region_again(&region).await,
        false => admin.metadata.add_region(region).await,
    };
    match added {
        Err(MetadataError::Exists(_)) => Err(AdminError::conflict(format!(
            "there is a region {name} already"
        ))),
        Err(error) => Err(error.into()),
        Ok(()) => {
            tracing::info!(region = name, "added a region");
            done(format!(
                "added region {name}: set `[cluster] region` on its gateways and workers and \
                 `[storage_node] region` on its nodes, then add the nodes through an endpoint there"
            ))
        }
    }
}

async fn remove(admin: &Admin, call: &Call<api::RemoveRegion>) -> Reply<DoneView> {
    let name = call.params.name.as_str();
    let region = parse_region(name)?;
    if region == admin.facts.first_region {
        return Err(AdminError::conflict("the first region can't be removed"));
    }
    check_not_a_destination(admin, &region).await?;
    let records = admin.metadata.drive_records().await?;
    let had_drives = records.iter().any(|record| {
        let drive = record.drive.as_ref();
        drive.is_some_and(|drive| drive.region == region)
    });
    if had_drives {
        return Err(AdminError::conflict(format!(
            "region {name} has or had drives, so it can't be removed: see `holdfast admin region plan {name}` \
             for the objects that only it stores"
        )));
    }
    admin.metadata.region_up(&region).await?;
    if !admin.metadata.remove_region(region).await? {
        return Err(AdminError::not_found(format!("there is no region {name}")));
    }
    done(format!("removed region {name}"))
}

/// Forgets a region that is permanently lost, one batch per request: `?after=CURSOR`.
async fn forget(admin: &Admin, call: &Call<api::ForgetRegion>) -> Reply<ForgottenView> {
    let name = call.params.name.as_str();
    let region = parse_region(name)?;
    let nodes = require_cluster(admin)?;
    if region == admin.facts.region {
        return Err(AdminError::conflict(format!(
            "this worker is in {name}: use an endpoint in another region"
        )));
    }
    if !exists_or_existed(admin, &region).await? {
        return Err(AdminError::not_found(format!("there is no region {name}")));
    }
    check_not_a_destination(admin, &region).await?;
    let mut processes = admin.metadata.processes().await?;
    let first_region = &admin.facts.first_region;
    processes
        .retain(|heartbeat| *heartbeat.process.region.as_ref().unwrap_or(first_region) == region);
    if let Some(heartbeat) = processes.iter().find(|heartbeat| heartbeat.may_serve()) {
        return Err(AdminError::conflict(format!(
            "{} of region {name} was alive {} s ago: a region can be forgotten only after all its processes \
             have been silent for a minute",
            heartbeat.process.name,
            heartbeat.seen_ms_ago / 1000
        )));
    }
    for (node, view) in nodes.store.nodes() {
        if view.is_ok_and(|view| view.region == region) {
            return Err(AdminError::conflict(format!(
                "storage node {} of region {name} is online, so the region is not lost and can't be forgotten",
                node.name
            )));
        }
    }
    let after = call.params.after.clone().map(|cursor| {
        let parsed = cursor.parse::<BlobId>();
        parsed.map_err(|_| {
            AdminError::invalid(format!(
                "`{cursor}` is not a valid `after`: use the `next` of the previous page"
            ))
        })
    });
    let after = after.transpose()?;
    if after.is_none() {
        tracing::warn!(region = name, "forgetting a region");
        admin.metadata.mark_forgotten(&region).await?;
        admin.metadata.save_loss_snapshots(&region).await?;
        // No other region may serve or fill its caches.
        let caches = admin.metadata.caches(None).await?;
        for cache in caches.iter().filter(|it| it.cache.region == region) {
            admin.metadata.remove_cache(cache.bucket).await?;
        }
        remove_drives(admin, &region).await?;
        // Remove the region's processes, or the status would report them as offline for a day.
        for heartbeat in &processes {
            admin.metadata.leave(heartbeat.process.id).await?;
        }
        // Clear the declaration that the region is down, so that a later region of this name does
        // not start as down.
        admin.metadata.region_up(&region).await?;
    }
    let forgotten = admin.metadata.forget_region(region.clone(), after).await?;
    let total_lost = match forgotten.next {
        Some(_) => None,
        None => Some(admin.metadata.count_lost_blobs(&region).await?),
    };
    Ok(ForgottenView {
        total_lost,
        blobs: forgotten.blobs,
        lost: forgotten.lost,
        next: forgotten.next.map(|blob| blob.to_string()),
    })
}

/// Returns whether a region exists or once existed. Forgetting a region must be repeatable, because
/// the response may have been lost or the first attempt may not have finished.
async fn exists_or_existed(admin: &Admin, region: &Region) -> Result<bool, AdminError> {
    let records = admin.metadata.drive_records().await?;
    let mut drives = records.iter().filter_map(|record| record.drive.as_ref());
    Ok(drives.any(|drive| drive.region == *region)
        || admin.regions().await?.contains(region)
        || admin.metadata.forgotten_mark(region).await?.is_some())
}

/// Refuses to remove a region that a policy or rule still sends objects to.
async fn check_not_a_destination(admin: &Admin, region: &Region) -> Result<(), AdminError> {
    let policies = admin.metadata.policies().await?;
    if let Some(policy) = policies.iter().find(|it| it.names(region)) {
        return Err(AdminError::conflict(format!(
            "policy {0} copies objects to {region}: first run `holdfast admin policy update {0} --region-copy \
             ...` with the remaining regions",
            policy.name
        )));
    }
    if let Some(policy) = policies.iter().find(|it| it.demand_in(region).is_some()) {
        return Err(AdminError::conflict(format!(
            "policy {0} makes copies on demand in {region}: first run `holdfast admin policy update {0} \
             --no-copies-on-demand`, or give --copy-on-demand for the remaining regions",
            policy.name
        )));
    }
    let buckets = admin.metadata.buckets_with_replication().await?;
    if let Some(bucket) = buckets.iter().find(|it| it.replication.names(region)) {
        return Err(AdminError::conflict(format!(
            "bucket {0} has a replication rule for {region}: remove that rule first, with `aws s3api \
             put-bucket-replication --bucket {0} ...`, or `delete-bucket-replication` if it is the only one",
            bucket.name
        )));
    }
    for history in snapshots::history::all(&admin.metadata).await? {
        let mut schedules = history.settings.schedules.iter();
        if let Some(schedule) = schedules.find(|it| it.regions.contains(region)) {
            return Err(AdminError::conflict(format!(
                "a snapshot schedule of bucket {0} copies to {region}: first run `holdfast admin snapshot schedule \
                 {0} --every {1}s --no-regions`, or give --region for the remaining regions",
                history.bucket, schedule.every_seconds
            )));
        }
    }
    Ok(())
}

/// Marks a region's drives as removed, so that no fragment is placed on them or read from them any
/// more.
async fn remove_drives(admin: &Admin, region: &Region) -> Result<(), AdminError> {
    let records = admin.metadata.drive_records().await?;
    // Keep the nodes that have drives in another region: a machine may have moved there under its
    // old name.
    let used_elsewhere: BTreeSet<String> = records
        .iter()
        .filter(|record| record.duty != DriveDuty::Removed)
        .filter_map(|record| record.drive.as_ref())
        .filter(|drive| drive.region != *region)
        .map(|drive| drive.node.clone())
        .collect();
    let mut nodes = BTreeSet::new();
    for record in records {
        let Some(drive) = record.drive.filter(|drive| drive.region == *region) else {
            continue;
        };
        let current_duties = [DriveDuty::InUse, DriveDuty::Draining];
        let metadata = &admin.metadata;
        metadata
            .set_drive_duty(drive.id, &current_duties, DriveDuty::Removed)
            .await?;
        nodes.insert(drive.node);
    }
    for node in nodes.difference(&used_elsewhere) {
        admin.metadata.remove_node(node).await?;
    }
    Ok(())
}

fn require_cluster(admin: &Admin) -> Reply<&NodeSet> {
    admin.nodes.as_deref().ok_or_else(|| {
        AdminError::conflict(
            "regions need a cluster, but this store runs as one `holdfast serve` process",
        )
    })
}

impl From<InvalidRegionName> for AdminError {
    fn from(error: InvalidRegionName) -> Self {
        Self::invalid(error.to_string())
    }
}
