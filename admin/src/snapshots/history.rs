//! Handlers for the settings and the state of a bucket's history: its window, snapshot schedules,
//! size limit and change feed.
//!
//! *History* is the past states that a bucket keeps: its snapshots, and a window in which every
//! second can be read.

use holdfast_admin_api::api;
use holdfast_admin_api::snapshots::history::{HistoriesView, HistorySettingsView, HistoryView};
use holdfast_admin_api::status::CountView;
use holdfast_metadata::snapshots::{History, HistorySettings, KeptVersions};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::Region;

use super::{MAX_PAGE, after_name, check_drives, destinations, find_bucket, truncate_page};
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers, page_limit};

handlers!(Catalog: list, show, set);

pub(crate) fn kept_view(kept: KeptVersions) -> CountView {
    CountView {
        count: kept.versions,
        bytes: kept.bytes,
    }
}

fn history_view(history: History) -> HistoryView {
    HistoryView {
        bucket: history.bucket,
        settings: history.settings.into(),
        window_from_ms: history.window_from_ms,
        last_cut_ms: history.last_cut_ms,
        snapshots: history.snapshots,
        kept: kept_view(history.kept),
        is_full: history.is_full,
        is_pruning: history.is_pruning,
    }
}

/// Returns the histories of all buckets that have one.
pub(crate) async fn all(metadata: &Metadata) -> Result<Vec<History>, MetadataError> {
    let mut all: Vec<History> = Vec::new();
    loop {
        let after = all.last().map_or("", |last| last.bucket.as_str());
        let page = metadata.histories(after, MAX_PAGE).await?;
        let is_last = page.len() < MAX_PAGE;
        all.extend(page);
        if is_last {
            return Ok(all);
        }
    }
}

async fn list(catalog: &Catalog, call: &Call<api::ListHistories>) -> Reply<HistoriesView> {
    let limit = page_limit(call.params.limit.as_deref(), MAX_PAGE, MAX_PAGE)?;
    let after = after_name(call.params.after.as_deref())?;
    let mut found = catalog.metadata.histories(after, limit + 1).await?;
    let next = truncate_page(&mut found, limit, |last| last.bucket.clone());
    let histories = found.into_iter().map(history_view).collect();
    Ok(HistoriesView { histories, next })
}

async fn show(catalog: &Catalog, call: &Call<api::GetHistory>) -> Reply<HistoryView> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?;
    Ok(history_view(catalog.metadata.history(&bucket).await?))
}

async fn set(catalog: &Catalog, call: &Call<api::SetHistory>) -> Reply<HistoryView> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?;
    let wanted = call.body()?;
    let mut settings = wanted.validate()?;
    for (schedule, given) in settings.schedules.iter_mut().zip(&wanted.schedules) {
        schedule.regions = destinations(catalog, &given.regions).await?;
    }
    settings.schedules.sort_by_key(|it| it.every_seconds);
    let current = catalog.metadata.history(&bucket).await?.settings;
    // Check the drives of newly added regions only. A region that has lost drives since it was
    // added must not block unrelated changes.
    let mut added = regions(&settings);
    added.retain(|it| !regions(&current).contains(it));
    let expected = match &call.params.if_settings {
        Some(read) => Some(require_unchanged(current, read)?),
        None => None,
    };
    check_drives(catalog, &bucket, &added).await?;
    catalog
        .metadata
        .set_history(&bucket.name, settings, expected)
        .await?;
    tracing::info!(bucket = bucket.name, settings = ?wanted, "set a bucket's history");
    Ok(history_view(catalog.metadata.history(&bucket).await?))
}

fn regions(settings: &HistorySettings) -> Vec<Region> {
    let schedules = settings.schedules.iter();
    schedules.flat_map(|it| it.regions.clone()).collect()
}

fn require_unchanged(current: HistorySettings, expected: &str) -> Reply<HistorySettings> {
    let expected: HistorySettingsView = serde_json::from_str(expected)
        .map_err(|error| AdminError::invalid(format!("`if_settings` is not valid: {error}")))?;
    match expected == current.clone().into() {
        true => Ok(current),
        false => Err(MetadataError::history_settings_changed().into()),
    }
}
