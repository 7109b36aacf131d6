//! Limits on how fast one region copies from another.

use holdfast_admin_api::api;
use holdfast_admin_api::regions::bandwidth::{
    BandwidthLimitView, BandwidthLimitsView, SetBandwidthLimit,
};
use holdfast_metadata::regions::bandwidth::{BandwidthLimit, DailyWindow, MIN_BYTES_PER_SECOND};
use holdfast_types::Region;

use crate::catalog::{Catalog, find_region};
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: list, set, remove);

async fn list(catalog: &Catalog, _: &Call<api::ListBandwidthLimits>) -> Reply<BandwidthLimitsView> {
    all_limits(catalog).await
}

async fn all_limits(catalog: &Catalog) -> Reply<BandwidthLimitsView> {
    let all = catalog.metadata.bandwidth_limits().await?;
    let now_ms = catalog.metadata.now_ms();
    let limits = all.iter().map(|limit| {
        let same_region_pair = all
            .iter()
            .filter(|it| it.from == limit.from && it.to == limit.to);
        BandwidthLimitView {
            from: limit.from.to_string(),
            to: limit.to.to_string(),
            during: limit.during.to_string(),
            bytes_per_second: limit.bytes_per_second,
            in_force: BandwidthLimit::in_force(same_region_pair, now_ms) == Some(limit),
        }
    });
    Ok(BandwidthLimitsView {
        limits: limits.collect(),
    })
}

async fn set(catalog: &Catalog, call: &Call<api::SetBandwidthLimit>) -> Reply<BandwidthLimitsView> {
    let SetBandwidthLimit {
        bytes_per_second,
        during,
    } = call.body()?;
    let (from, to) = regions(catalog, &call.params.from, &call.params.to).await?;
    let during = window(during)?;
    if bytes_per_second < MIN_BYTES_PER_SECOND {
        return Err(AdminError::invalid(format!(
            "a limit must be at least {MIN_BYTES_PER_SECOND} bytes a second; to stop copying, \
             run `holdfast admin worker pause copy`"
        )));
    }
    let limit = BandwidthLimit {
        from,
        to,
        during,
        bytes_per_second,
    };
    catalog.metadata.set_bandwidth_limit(limit.clone()).await?;
    tracing::info!(from = %limit.from, to = %limit.to, %during, bytes_per_second, "a bandwidth limit was set");
    all_limits(catalog).await
}

async fn remove(
    catalog: &Catalog,
    call: &Call<api::RemoveBandwidthLimit>,
) -> Reply<BandwidthLimitsView> {
    let (from, to) = regions(catalog, &call.params.from, &call.params.to).await?;
    let during = window(call.params.during.clone())?;
    let removed = catalog
        .metadata
        .remove_bandwidth_limit(from.clone(), to.clone(), during);
    if !removed.await? {
        return Err(AdminError::not_found(format!(
            "there is no limit from {from} to {to} during {during}: `holdfast admin replication limit` lists them"
        )));
    }
    tracing::info!(%from, %to, %during, "a bandwidth limit was removed");
    all_limits(catalog).await
}

/// Resolves the two regions in a request's path, which must differ.
async fn regions(catalog: &Catalog, from: &str, to: &str) -> Result<(Region, Region), AdminError> {
    let known = catalog.regions().await?;
    let (from, to) = (find_region(&known, from)?, find_region(&known, to)?);
    if from == to {
        return Err(AdminError::invalid("a limit needs two different regions"));
    }
    Ok((from, to))
}

fn window(text: Option<String>) -> Result<DailyWindow, AdminError> {
    let window = text.map_or(Ok(DailyWindow::ALL_DAY), |text| text.parse());
    window.map_err(|error| AdminError::invalid(error.to_string()))
}
