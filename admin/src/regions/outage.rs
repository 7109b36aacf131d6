//! Handlers for a temporary outage of a region. For each bucket, writes either wait for the region
//! or continue without it.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::regions::outage::{OutageView, PromiseView, RegionDown};
use holdfast_admin_api::regions::parse_region;
use holdfast_metadata::model::{Bucket, CommitMode, Policy};
use holdfast_metadata::regions::Outage;
use holdfast_metadata::regions::destinations::may_copy_to;
use holdfast_types::Region;
use holdfast_workers::LeaseTiming;

use super::metadata_loss::MetadataCopies;
use crate::catalog::find_region;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, done, handlers};
use crate::snapshots::bucket_error;
use crate::state::Admin;

handlers!(Admin: show, down, up);

async fn show(admin: &Admin, call: &Call<api::GetRegionOutage>) -> Reply<OutageView> {
    let region = existing_region(admin, &call.params.name).await?;
    let metadata = Some(MetadataCopies::read(admin).await?.region_loss(&region));
    Ok(OutageView {
        metadata,
        ..outage(admin, region).await?
    })
}

async fn outage(admin: &Admin, region: Region) -> Reply<OutageView> {
    let policies = admin.metadata.policies().await?;
    let (mut buckets, mut after) = (Vec::new(), None);
    loop {
        let page = admin.metadata.buckets("", after.as_deref(), PAGE).await?;
        buckets.extend(
            page.iter()
                .filter_map(|bucket| outage_behavior(bucket, &policies, &region)),
        );
        after = page.get(PAGE - 1).map(|last| last.name.clone());
        if after.is_none() {
            break;
        }
    }
    let down = admin.metadata.regions_down().await?;
    Ok(OutageView {
        metadata: None,
        down_since_ms: down.iter().find(|it| it.0 == region).map(|it| it.1),
        buckets,
        has_database_leader: admin.metadata.leader_region().map(|it| it == region),
        lease_seconds: LeaseTiming::SHARED.term.as_secs(),
    })
}

async fn down(admin: &Admin, call: &Call<api::DeclareRegionDown>) -> Reply<OutageView> {
    let region = existing_region(admin, &call.params.name).await?;
    let RegionDown { buckets } = call.body_or_default()?;
    for bucket in buckets.keys() {
        let found = admin.metadata.bucket(bucket).await;
        found.map_err(|error| bucket_error(bucket, error))?;
    }
    admin.metadata.region_down(&region).await?;
    tracing::warn!(%region, ?buckets, "declared a region down");
    for (bucket, outage) in &buckets {
        admin.metadata.set_outage(bucket, &region, *outage).await?;
    }
    outage(admin, region).await
}

async fn up(admin: &Admin, call: &Call<api::DeclareRegionUp>) -> Reply<DoneView> {
    let region = existing_region(admin, &call.params.name).await?;
    admin.metadata.region_up(&region).await?;
    tracing::info!(%region, "declared a region up");
    done(format!(
        "region {region} is declared up, and all commit modes apply again; `holdfast admin replication status` \
         shows its backlog"
    ))
}

/// Returns how a bucket's writes behave without `region`, or `None` if they never wait for it. All
/// `policies` are considered, because an object can name any of them as its storage class. That
/// policy's regions and commit mode then apply in addition to the bucket's.
fn outage_behavior(bucket: &Bucket, policies: &[Policy], region: &Region) -> Option<PromiseView> {
    let bucket_policy = policies.iter().find(|policy| policy.name == bucket.policy);
    let waits_for_region = |class: &&Policy| {
        let bucket_and_class_policies = || bucket_policy.into_iter().chain([*class]);
        bucket_and_class_policies().any(|policy| policy.commit != CommitMode::Async)
            && may_copy_to(bucket_and_class_policies(), bucket, region)
    };
    let waiting: Vec<&Policy> = policies.iter().filter(waits_for_region).collect();
    let waiting_bucket_policy = waiting.iter().find(|policy| policy.name == bucket.policy);
    let continues_without_region = bucket.replication.waived.contains(region);
    (continues_without_region || !waiting.is_empty()).then(|| PromiseView {
        bucket: bucket.name.clone(),
        commit: waiting_bucket_policy.map(|policy| policy.commit.to_string()),
        writes: if continues_without_region {
            Outage::Continue
        } else {
            Outage::Stop
        },
    })
}

async fn existing_region(admin: &Admin, name: &str) -> Result<Region, AdminError> {
    let region = parse_region(name)?;
    find_region(&admin.regions().await?, region.as_str())
}

/// Number of buckets per query.
const PAGE: usize = 1000;
