//! Handlers for the replication backlog of the regions, and for the object versions that are
//! pending, lost or in only one region.
//!
//! A [`Lag`] is the backlog of one bucket in one region. *Backfill* copies existing objects to a
//! region that a policy or rule has added. The bucket is *unsearched* until it has been scanned for
//! such objects. A version is *lost* if its only copy was in a region that the operator has
//! *forgotten* (given up for good).

use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin_api::api;
use holdfast_admin_api::regions::{
    AloneVersionView, AloneView, LagView, PendingVersionView, PendingView, ReplicationView,
    RestoredView, UnsearchedView, parse_region,
};
use holdfast_admin_api::storage::policies::DemandUsageView;
use holdfast_metadata::regions::demand::DemandUsage;
use holdfast_metadata::regions::{Lag, PendingCursor, PendingVersion};
use holdfast_types::FragmentStore as _;

use super::{point_views, safe_points};
use crate::http::error::AdminError;
use crate::http::listing::KeyFilter;
use crate::http::route::{Call, Reply, page_limit};
use crate::regions::lag_history::complete_until_ms;
use crate::snapshots::bucket_error;
use crate::state::Admin;
use crate::status::traffic::routes::parse_minutes;

fn lag_view(lag: Lag) -> LagView {
    LagView {
        complete_until_ms: complete_until_ms(&lag),
        region: lag.region.to_string(),
        bucket: lag.bucket,
        blobs: lag.blobs,
        bytes: lag.bytes,
        older: lag.older,
        overdue_since_ms: lag.overdue_since_ms,
        backfill: lag.backfill,
        is_estimate: lag.is_estimate,
    }
}

pub(super) async fn replication(
    admin: &Admin,
    call: &Call<api::GetReplication>,
) -> Reply<ReplicationView> {
    let lags = admin.metadata.lags().await?;
    let mut backlogs: Vec<LagView> = lags.owed.into_iter().map(lag_view).collect();
    let unsearched = lags.unsearched.iter();
    let unsearched: BTreeSet<_> = unsearched
        .map(|it| (it.region.as_str(), it.bucket.as_str()))
        .collect();
    for lag in &mut backlogs {
        // The time up to which the region is complete is unknown, because the backfill may still
        // find older objects that it lacks.
        if unsearched.contains(&(&lag.region, &lag.bucket)) {
            lag.complete_until_ms = None;
        }
    }
    let unsearched = lags.unsearched.into_iter();
    let mut buckets_not_waiting = BTreeMap::<_, Vec<_>>::new();
    for bucket in admin.metadata.buckets_with_replication().await? {
        for region in &bucket.replication.waived {
            buckets_not_waiting
                .entry(region.to_string())
                .or_default()
                .push(bucket.name.clone());
        }
    }
    let on_demand = admin.metadata.demand_usage().await?.into_iter();
    let (metadata, mut filter) = (&admin.metadata, call.caller()?.key_filter(&admin.metadata));
    let mut pins = metadata.pins(None).await?;
    for pin in &mut pins {
        filter.hide(&pin.bucket, [&mut pin.prefix]).await?;
    }
    let (safe_points, loss_points) = tokio::try_join!(
        async {
            point_views::views(metadata.safe_points().await?, &lags.damaged, &mut filter).await
        },
        point_views::loss_views(metadata)
    )?;
    let mut view = ReplicationView {
        safe_points,
        loss_points,
        pins,
        unreadable: admin.availability().await.map(|it| it.unreadable),
        totals: None,
        lag_history: match call.params.minutes.as_deref() {
            Some(minutes) => admin
                .lag_history
                .recent(parse_minutes(minutes)?, lags.as_of_ms),
            None => Vec::new(),
        },
        on_demand: on_demand.map(demand_usage_view).collect(),
        missed: lags.missed,
        lost_versions: lags.lost_versions,
        going_on_without: buckets_not_waiting,
        as_of_ms: lags.as_of_ms,
        owed: backlogs,
        unsearched: unsearched
            .map(|search| UnsearchedView {
                region: search.region.to_string(),
                bucket: search.bucket,
                versions: search.versions,
                is_damaged: search.is_damaged,
            })
            .collect(),
    };
    if let Some(limit) = call.params.limit.as_deref() {
        view.shorten(page_limit(Some(limit), MAX_PAGE, MAX_PAGE)?);
    }
    Ok(view)
}

/// Lists one page of pending versions: `?region=NAME&after=CURSOR&limit=N`.
pub(super) async fn pending(
    admin: &Admin,
    call: &Call<api::ListPendingVersions>,
) -> Reply<PendingView> {
    let region = match call.params.region.clone() {
        Some(name) => parse_region(&name)?,
        None => admin.facts.region.clone(),
    };
    let limit = page_limit(call.params.limit.as_deref(), MAX_PAGE, MAX_PAGE)?;
    let after = parse_pending_cursor(call.params.after.as_deref())?;
    let pending = admin
        .metadata
        .pending_versions(&region, after.as_ref(), limit);
    page(
        pending.await?,
        limit,
        call.caller()?.key_filter(&admin.metadata),
    )
    .await
}

/// Lists one page of the versions that were lost with forgotten regions.
pub(super) async fn lost(admin: &Admin, call: &Call<api::ListLostVersions>) -> Reply<PendingView> {
    let limit = page_limit(call.params.limit.as_deref(), MAX_PAGE, MAX_PAGE)?;
    let after = parse_pending_cursor(call.params.after.as_deref())?;
    let lost = admin.metadata.lost_versions(after.as_ref(), limit);
    page(
        lost.await?,
        limit,
        call.caller()?.key_filter(&admin.metadata),
    )
    .await
}

/// Replaces each lost object with the newest surviving version of its key:
/// `?bucket=NAME&after=CURSOR`.
pub(super) async fn restore(
    admin: &Admin,
    call: &Call<api::RestoreLostObjects>,
) -> Reply<RestoredView> {
    let bucket = call.params.bucket.clone();
    let protection = safe_points::protection(call.params.old_access.as_deref() == Some("true"));
    let after = parse_pending_cursor(call.params.after.as_deref())?;
    let found = admin
        .metadata
        .lost_versions(after.as_ref(), MAX_RESTORE_PAGE)
        .await?;
    let next = next_cursor(&found, MAX_RESTORE_PAGE);
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for version in found {
        if version.is_current && bucket.as_ref().is_none_or(|it| *it == version.bucket) {
            keys.entry(version.bucket).or_default().push(version.key);
        }
    }
    let (metadata, caller) = (&admin.metadata, call.caller()?);
    let (principal, mut filter) = (&caller.identity.access_key_id, caller.key_filter(metadata));
    let (mut objects, mut failed) = (Vec::new(), Vec::new());
    for (bucket, keys) in keys {
        let id = metadata.bucket(&bucket).await?.id;
        let done = metadata
            .restore_lost(id, &keys, Some(principal.as_str()), protection)
            .await?;
        for object in &done.restored {
            let mut object = safe_points::returned_view(&bucket, object);
            filter.hide(&bucket, [&mut object.key]).await?;
            objects.push(object);
        }
        for mut it in done.failed {
            filter.hide(&bucket, [&mut it.key]).await?;
            failed.push(format!("{bucket}/{}: {}", it.key, it.reason));
        }
    }
    Ok(RestoredView {
        restored: objects.len() as u64,
        objects,
        failed,
        next,
    })
}

/// Returns the cursor of the next page if this page is full.
fn next_cursor(found: &[PendingVersion], limit: usize) -> Option<String> {
    let last = found.last().filter(|_| found.len() == limit);
    last.map(|last| format!("{}.{}", last.place.0, last.place.1))
}

fn parse_pending_cursor(after: Option<&str>) -> Result<Option<PendingCursor>, AdminError> {
    parse_cursor(after, |blob, uid| {
        Some((blob.parse().ok()?, uid.parse().ok()?))
    })
}

async fn page(
    found: Vec<PendingVersion>,
    limit: usize,
    mut filter: KeyFilter<'_>,
) -> Reply<PendingView> {
    let next = next_cursor(&found, limit);
    let mut versions: Vec<_> = found.into_iter().map(pending_version_view).collect();
    for it in &mut versions {
        filter.hide(&it.bucket, [&mut it.key]).await?;
    }
    Ok(PendingView { versions, next })
}

/// Parses a cursor, which is two fields separated by a dot.
fn parse_cursor<T>(
    after: Option<&str>,
    read: impl Fn(&str, &str) -> Option<T>,
) -> Result<Option<T>, AdminError> {
    let Some(after) = after else {
        return Ok(None);
    };
    let cursor = after.split_once('.').and_then(|(a, b)| read(a, b));
    cursor.map(Some).ok_or_else(|| {
        AdminError::invalid(format!(
            "`{after}` is not a valid `after`: use the `next` of the previous page"
        ))
    })
}

/// Lists one batch of a bucket's versions that exist only in the region:
/// `?bucket=NAME&after=CURSOR`.
pub(super) async fn only_in_region(
    admin: &Admin,
    call: &Call<api::ListVersionsOnlyInRegion>,
) -> Reply<AloneView> {
    let region = parse_region(&call.params.name)?;
    let name = call.params.bucket.clone().unwrap_or_default();
    let bucket = admin.metadata.bucket(&name).await;
    let bucket = bucket.map_err(|error| bucket_error(&name, error))?;
    let after = parse_cursor(call.params.after.as_deref(), |key, sequence| {
        Some((hex::decode(key).ok()?, sequence.parse().ok()?))
    })?;
    call.caller()?
        .authorize_listing(&admin.metadata, &name, &[], &["s3:ListBucketVersions"])
        .await?;
    let found = admin
        .metadata
        .versions_only_in(&region, bucket.id, after)
        .await?;
    // A cache's source has its objects too.
    let versions = found.versions.into_iter();
    let versions = versions.filter(|_| !bucket.mode.is_cache());
    let drives = admin.nodes.iter().flat_map(|nodes| nodes.store.drives());
    let offline = drives.filter(|drive| drive.region != region && !drive.state.readable());
    Ok(AloneView {
        offline_drives: offline.count() as u64,
        looked_at: found.looked_at,
        versions: versions
            .map(|version| AloneVersionView {
                key: String::from_utf8_lossy(&version.key).into_owned(),
                version_id: version.version_id,
                size: version.size,
                is_lost: version.is_lost,
            })
            .collect(),
        next: found
            .next
            .map(|(key, sequence)| format!("{}.{sequence}", hex::encode(key))),
    })
}

fn pending_version_view(version: PendingVersion) -> PendingVersionView {
    PendingVersionView {
        bucket: version.bucket,
        key: String::from_utf8_lossy(&version.key).into_owned(),
        version_id: version.version_id,
        size: version.size,
        since_ms: version.since_ms,
        fallback_ms: version.fallback_ms,
    }
}

/// Maximum number of versions per page.
const MAX_PAGE: usize = 1000;
/// Maximum number of versions per page of a restore, which writes each version.
const MAX_RESTORE_PAGE: usize = 100;

fn demand_usage_view(usage: DemandUsage) -> DemandUsageView {
    DemandUsageView {
        budget_bytes: usage.budget_bytes(),
        region: usage.region.to_string(),
        policy: usage.policy,
        blobs: usage.blobs,
        bytes: usage.bytes,
        pending: usage.pending,
        dropped: usage.dropped,
    }
}
