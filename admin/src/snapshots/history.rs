//! The settings and the state of a bucket's history: window, schedules, size limit and change feed.

use holdfast_metadata::snapshots::{History, HistorySettings, Kept, Schedule};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use super::{MAX_PAGE, after_name, check_drives, destinations, end_page, find_bucket};
use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::route::{Call, Reply, page_limit};
use crate::status::CountView;
use crate::{Catalog, api};

endpoints! {
    on Catalog;
    /// Lists the buckets that have history, 500 a page.
    ListHistories(; after, limit): GET "/admin/v1/history",
        () => HistoriesView, list;
    /// Shows a bucket's history settings, and the space that only history holds.
    GetHistory(bucket): GET "/admin/v1/buckets/{bucket}/history",
        () => HistoryView, show;
    /// Replaces all history settings. An omitted setting, a shorter window or a lower `keep` deletes history. Returns
    /// 409 if the current settings differ from the JSON in `if_settings`.
    SetHistory(bucket; if_settings): PUT "/admin/v1/buckets/{bucket}/history",
        HistorySettingsView => HistoryView, set, slow();
}

/// A page of the buckets that have history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HistoriesView {
    /// By bucket name.
    pub histories: Vec<HistoryView>,
    /// The value of `after` for the next page; `null` on the last.
    pub next: Option<String>,
}

/// The history of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HistoryView {
    /// The bucket.
    pub bucket: String,
    /// Its settings.
    pub settings: HistorySettingsView,
    /// The first moment that can be read, in milliseconds since 1970; `null` without a window.
    pub window_from_ms: Option<u64>,
    /// When the bucket's state was last recorded, for the window or a snapshot.
    pub last_cut_ms: Option<u64>,
    /// How many snapshots it has.
    pub snapshots: u64,
    /// The versions that only history holds, a few seconds behind. Copies that share bytes count once each.
    pub kept: CountView,
    /// Whether history has reached its size limit, so that new objects are refused.
    pub is_full: bool,
    /// Whether the worker `history` has pending work that may free space.
    pub is_pruning: bool,
}

/// The settings of a bucket's history; `null` or left out: off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct HistorySettingsView {
    /// Every second of so long a time can be read.
    pub window_seconds: Option<u64>,
    /// Until then the window can't be shortened. This time can only be extended.
    pub window_locked_until_ms: Option<u64>,
    /// Up to 8 schedules with different intervals. A schedule that is removed leaves its snapshots.
    pub schedules: Vec<ScheduleView>,
    /// New objects are refused while history alone holds this many bytes.
    pub max_bytes: Option<u64>,
    /// How long the bucket's changes can be pulled; 7 days at most.
    pub feed_seconds: Option<u64>,
}

/// Takes a snapshot at each multiple of an interval since 1970, and deletes the oldest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ScheduleView {
    /// The interval.
    pub every_seconds: u64,
    /// How many of its snapshots stay, 1 to 1,000. So do locked ones, and for each region the newest complete one.
    pub keep: u32,
    /// How long each of its snapshots is locked.
    #[serde(default)]
    pub lock_seconds: Option<u64>,
    /// The regions that get all bytes of its snapshots.
    #[serde(default)]
    pub regions: Vec<String>,
}

impl From<Kept> for CountView {
    fn from(kept: Kept) -> Self {
        Self {
            count: kept.versions,
            bytes: kept.bytes,
        }
    }
}

impl From<History> for HistoryView {
    fn from(history: History) -> Self {
        Self {
            bucket: history.bucket,
            settings: history.settings.into(),
            window_from_ms: history.window_from_ms,
            last_cut_ms: history.last_cut_ms,
            snapshots: history.snapshots,
            kept: history.kept.into(),
            is_full: history.is_full,
            is_pruning: history.is_pruning,
        }
    }
}

impl From<HistorySettings> for HistorySettingsView {
    fn from(settings: HistorySettings) -> Self {
        let schedules = settings.schedules.iter().map(|it| ScheduleView {
            every_seconds: it.every_seconds,
            keep: it.keep,
            lock_seconds: it.lock_seconds,
            regions: it.regions.iter().map(Region::to_string).collect(),
        });
        Self {
            window_seconds: settings.window_seconds,
            window_locked_until_ms: settings.window_locked_until_ms,
            schedules: schedules.collect(),
            max_bytes: settings.max_bytes,
            feed_seconds: settings.feed_seconds,
        }
    }
}

impl HistorySettingsView {
    /// The settings without the regions of their schedules, which only the server can check.
    ///
    /// # Errors
    /// The rule that they break.
    pub fn validate(&self) -> Result<HistorySettings, String> {
        let schedules = self.schedules.iter().map(|it| Schedule {
            every_seconds: it.every_seconds,
            keep: it.keep,
            lock_seconds: it.lock_seconds,
            regions: Vec::new(),
        });
        let settings = HistorySettings {
            window_seconds: self.window_seconds,
            window_locked_until_ms: self.window_locked_until_ms,
            schedules: schedules.collect(),
            max_bytes: self.max_bytes,
            feed_seconds: self.feed_seconds,
        };
        settings.validate().map_err(|broken| broken.to_string())?;
        Ok(settings)
    }
}

/// The histories of all buckets that have one.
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
    let next = end_page(&mut found, limit, |last| last.bucket.clone());
    let histories = found.into_iter().map(HistoryView::from).collect();
    Ok(HistoriesView { histories, next })
}

async fn show(catalog: &Catalog, call: &Call<api::GetHistory>) -> Reply<HistoryView> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?;
    Ok(catalog.metadata.history(&bucket).await?.into())
}

async fn set(catalog: &Catalog, call: &Call<api::SetHistory>) -> Reply<HistoryView> {
    let bucket = find_bucket(catalog, &call.params.bucket).await?;
    let wanted = call.body()?;
    let mut settings = wanted.validate().map_err(AdminError::invalid)?;
    for (schedule, given) in settings.schedules.iter_mut().zip(&wanted.schedules) {
        schedule.regions = destinations(catalog, &given.regions).await?;
    }
    settings.schedules.sort_by_key(|it| it.every_seconds);
    let current = catalog.metadata.history(&bucket).await?.settings;
    // A region that has lost drives since it was added must not block other changes.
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
    Ok(catalog.metadata.history(&bucket).await?.into())
}

fn regions(settings: &HistorySettings) -> Vec<Region> {
    let schedules = settings.schedules.iter();
    schedules.flat_map(|it| it.regions.clone()).collect()
}

fn require_unchanged(current: HistorySettings, read: &str) -> Reply<HistorySettings> {
    let read: HistorySettingsView = serde_json::from_str(read)
        .map_err(|error| AdminError::invalid(format!("`if_settings` is not valid: {error}")))?;
    match read == current.clone().into() {
        true => Ok(current),
        false => Err(MetadataError::history_settings_changed().into()),
    }
}
