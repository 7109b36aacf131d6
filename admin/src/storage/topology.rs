//! Handlers that list the drives of all regions, and preview the loss of a drive, a node or a zone.
//!
//! The effect on writes comes from the code that places them, as for `policy check`. The effect on
//! stored objects comes from the placement index, which groups the blobs that lie on the same
//! drives into *sets*. A set's *spares* are the further fragments that its blobs can lose, and are
//! negative if they are unreadable.

mod page;

use std::collections::{BTreeSet, HashSet};

use holdfast_admin_api::api;
use holdfast_admin_api::storage::drives::DriveView;
use holdfast_admin_api::storage::topology::{
    LossView, LostVersionView, TopologyView, WriteEffect, WriteEffectView,
};
use holdfast_erasure::forecast::what_if::Writes;
use holdfast_metadata::Metadata;
use holdfast_metadata::model::Policy;
use holdfast_metadata::placement::index::{MemberWalk, SetFilter, SetWalk};
use holdfast_metadata::regions::ExposedVersion;
use holdfast_types::{BlobId, Drive, DriveId, Region};

use self::page::Selection;
use crate::findings::facts::node_statuses;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers, page_limit};
use crate::regions::metadata_loss::MetadataCopies;
use crate::state::Admin;
use crate::storage::placement::{can_write, shortfall};

handlers!(Admin: topology, loss);

/// Maximum number of unreadable blobs whose objects are looked up.
const MAX_CHECKED_BLOBS: usize = 1000;
const MAX_LISTED_VERSIONS: usize = 100;
const MAX_PAGE: usize = 1000;

fn lost_version_view(version: ExposedVersion) -> LostVersionView {
    LostVersionView {
        bucket: version.bucket,
        key: String::from_utf8_lossy(&version.key).into_owned(),
        version_id: version.version_id,
        size: version.size,
    }
}

async fn topology(admin: &Admin, call: &Call<api::GetTopology>) -> Reply<TopologyView> {
    let mut drives = admin.drive_views().await;
    let elsewhere = admin.drives_of_all_regions().into_iter();
    drives.extend(
        elsewhere
            .filter(|it| it.region != admin.facts.region)
            .map(DriveView::from),
    );
    drives.sort_by(|a, b| {
        (&a.region, &a.zone, &a.node, &a.path).cmp(&(&b.region, &b.zone, &b.node, &b.path))
    });
    let here = admin.facts.region.to_string();
    let Some(limit) = call.params.limit.as_deref() else {
        return Ok(TopologyView {
            here,
            drives,
            page: None,
        });
    };
    let offset = call.params.after.as_deref().map_or(Ok(0), str::parse);
    let selection = Selection {
        offset: offset.map_err(|_| AdminError::invalid("`after` must be the `next` of a page"))?,
        limit: page_limit(Some(limit), MAX_PAGE, MAX_PAGE)?,
        node: call.params.node.as_deref(),
    };
    let nodes = admin.nodes.iter();
    let statuses = nodes.flat_map(|it| node_statuses(&it.store, &admin.drives_of_all_regions()));
    let (page, drives) = page::select(&drives, statuses.collect(), &selection);
    Ok(TopologyView {
        here,
        drives,
        page: Some(page),
    })
}

async fn loss(admin: &Admin, call: &Call<api::CheckLoss>) -> Reply<LossView> {
    let unit = &call.params;
    if unit.zone.is_none() && unit.node.is_none() && unit.drive.is_none() {
        return Err(AdminError::invalid(
            "name a `zone`, a `node` or a `drive`; for a whole region see `holdfast admin region plan`",
        ));
    }
    admin.maintenance_control.drives.host.reload().await;
    let mut drives = admin.drives_of_all_regions();
    let region = unit
        .region
        .as_deref()
        .unwrap_or(admin.facts.region.as_str());
    drives.retain(|drive| drive.region.as_str() == region);
    let (lost, remaining): (Vec<Drive>, Vec<Drive>) =
        drives.iter().cloned().partition(|it| is_in(it, unit));
    let Some(region) = lost.first().map(|it| it.region.clone()) else {
        return Err(AdminError::not_found(format!(
            "no drive of region {region} is in that zone, on that node, or has that id"
        )));
    };
    let mut stored = effect_on_stored_data(&admin.metadata, &region, &lost, &remaining).await?;
    let mut filter = call.caller()?.key_filter(&admin.metadata);
    for it in &mut stored.lost {
        filter.hide(&it.bucket, [&mut it.key]).await?;
    }
    let policies = admin.metadata.policies().await?;
    let writable = policies.iter().filter(|it| {
        can_write(it, &region, &drives) || it.name == holdfast_admin_api::DEFAULT_POLICY
    });
    Ok(LossView {
        metadata: Some(MetadataCopies::read(admin).await?.local_loss()),
        drives: lost.len() as u64,
        offline_drives: remaining.iter().filter(|it| !it.state.readable()).count() as u64,
        writes: writable
            .map(|it| write_effect(it, &region, &remaining))
            .collect(),
        ..stored
    })
}

fn is_in(drive: &Drive, unit: &api::CheckLoss) -> bool {
    let matches =
        |given: &Option<String>, actual: &str| given.as_ref().is_none_or(|given| given == actual);
    matches(&unit.zone, &drive.zone)
        && matches(&unit.node, &drive.node)
        && matches(&unit.drive, &drive.id.to_string())
}

fn write_effect(policy: &Policy, region: &Region, remaining: &[Drive]) -> WriteEffectView {
    let shortfall_effect = |tolerated, effect| {
        Some((
            effect,
            shortfall(policy, region, remaining, tolerated)?.to_string(),
        ))
    };
    let (effect, reason) = shortfall_effect(Writes::NeedsRepair, WriteEffect::Stopped)
        .or_else(|| shortfall_effect(Writes::Whole, WriteEffect::Degraded))
        .unwrap_or((WriteEffect::Unaffected, String::new()));
    WriteEffectView {
        policy: policy.name.clone(),
        effect,
        reason,
    }
}

async fn effect_on_stored_data(
    metadata: &Metadata,
    region: &Region,
    lost: &[Drive],
    remaining: &[Drive],
) -> Reply<LossView> {
    let readable: HashSet<DriveId> = remaining
        .iter()
        .filter(|it| it.state.readable())
        .map(|it| it.id)
        .collect();
    let filter = SetFilter::OnDrives(lost.iter().map(|it| it.id).collect());
    let mut walk = SetWalk::new(filter).in_region(region.clone());
    let (mut view, mut members, mut selected_blobs) =
        (LossView::default(), MemberWalk::default(), 0);
    while !walk.is_at_end() {
        for set in metadata.next_sets(&mut walk).await? {
            let spares = set.spares(|it| readable.contains(&it));
            view.blobs += set.blobs;
            view.fewest_spares = Some(view.fewest_spares.map_or(spares, |it| it.min(spares)));
            if spares < 0 {
                view.unreadable_blobs += set.blobs;
                if selected_blobs < MAX_CHECKED_BLOBS as u64 {
                    selected_blobs += set.blobs;
                    members.push(set, 0);
                }
            }
        }
    }
    view.is_count_complete = walk.is_complete() && walk.unreadable() == 0;
    let mut blobs = BTreeSet::<BlobId>::new();
    while !members.is_empty() && blobs.len() < MAX_CHECKED_BLOBS {
        let page = metadata
            .next_members(&mut members, MAX_CHECKED_BLOBS)
            .await?;
        blobs.extend(page.iter().map(|it| it.blob.blob));
    }
    let blobs = Vec::from_iter(blobs);
    let mut versions = metadata
        .exposed_versions(region, &blobs, MAX_LISTED_VERSIONS + 1)
        .await?;
    view.is_list_complete = view.is_count_complete
        && members.is_empty()
        && selected_blobs == view.unreadable_blobs
        && versions.len() <= MAX_LISTED_VERSIONS;
    versions.sort();
    view.lost = versions
        .into_iter()
        .take(MAX_LISTED_VERSIONS)
        .map(lost_version_view)
        .collect();
    Ok(view)
}
