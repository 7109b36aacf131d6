//! The handler that reports recent traffic.

use holdfast_admin_api::api;
use holdfast_admin_api::traffic::TrafficView;

use super::MAX_MINUTES;
use crate::catalog::Catalog;
use crate::error::AdminError;
use crate::route::{Call, Reply, handlers};

handlers!(Catalog: show);

async fn show(catalog: &Catalog, call: &Call<api::GetTraffic>) -> Reply<TrafficView> {
    let minutes = call
        .params
        .minutes
        .as_deref()
        .map_or(Some(15), |it| it.parse().ok());
    let minutes = minutes.filter(|it| (1..=MAX_MINUTES).contains(it));
    let minutes = minutes
        .ok_or_else(|| AdminError::invalid(format!("`minutes` must be 1 to {MAX_MINUTES}")))?;
    Ok(catalog.traffic.view(minutes, catalog.clock.now_ms()))
}
