//! The handler that reports recent traffic.

use holdfast_admin_api::api;
use holdfast_admin_api::status::traffic::TrafficView;

use super::MAX_MINUTES;
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: show);

async fn show(catalog: &Catalog, call: &Call<api::GetTraffic>) -> Reply<TrafficView> {
    let minutes = call
        .params
        .minutes
        .as_deref()
        .map_or(Ok(15), parse_minutes)?;
    Ok(catalog.traffic.view(minutes, catalog.clock.now_ms()))
}

/// Parses the time span of a chart, in minutes.
pub(crate) fn parse_minutes(text: &str) -> Reply<u64> {
    let minutes = text
        .parse::<u64>()
        .ok()
        .filter(|it| (1..=MAX_MINUTES).contains(it));
    minutes.ok_or_else(|| AdminError::invalid(format!("`minutes` must be 1 to {MAX_MINUTES}")))
}
