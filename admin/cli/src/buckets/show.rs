//! `holdfast admin bucket show`: a bucket's usage and all its settings.

use holdfast_admin_api::api;
use holdfast_admin_api::buckets::BucketView;
use holdfast_admin_api::buckets::configuration::BucketConfiguration;
use holdfast_admin_api::buckets::retention::RetentionView;
use holdfast_admin_api::endpoint::ApiRequest;
use holdfast_admin_api::iam::bucket_access::BucketAccessView;
use holdfast_admin_api::snapshots::history::HistorySettingsView;
use holdfast_admin_api::units::bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::words::{self, labelled, or_none};
use crate::Admin;
use crate::snapshots::settings::{exact, schedule};
use crate::text::show;

/// A bucket with its settings. A part is `None` if it could not be read.
#[derive(Serialize)]
struct WholeBucket {
    #[serde(flatten)]
    bucket: BucketView,
    read_mode: Option<String>,
    access: Option<BucketAccessView>,
    retention: Option<RetentionView>,
    history: Option<HistorySettingsView>,
    configuration: Option<BucketConfiguration>,
}

impl Admin {
    pub(super) async fn show_bucket(&self, name: &str) -> anyhow::Result<()> {
        let bucket = self.find_bucket(name).await?;
        let read_mode = self.bucket_part(api::GetBucketReadMode::new(name)).await?;
        let history = self.bucket_part(api::GetHistory::new(name)).await?;
        let whole = WholeBucket {
            bucket,
            read_mode: read_mode.map(|it| it.mode),
            access: self.bucket_part(api::GetBucketAccess::new(name)).await?,
            retention: self.bucket_part(api::GetBucketRetention::new(name)).await?,
            history: history.map(|it| it.settings),
            configuration: self
                .bucket_part(api::GetBucketConfiguration::new(name))
                .await?,
        };
        self.print_value(&whole, describe)
    }

    /// Fetches some settings of a bucket. Returns `None` if the access key may not read them, or
    /// the server's release lacks the route.
    pub(crate) async fn bucket_part<V: DeserializeOwned>(
        &self,
        request: impl Into<ApiRequest<V>>,
    ) -> anyhow::Result<Option<V>> {
        let response = self.client.send(request).await?;
        if response.is_forbidden() || response.is_not_found() {
            return Ok(None);
        }
        response.error_for_status()?.json().map(Some)
    }
}

fn describe(whole: &WholeBucket) -> String {
    let mut rows = Vec::from_iter(whole.read_mode.clone().map(|it| ("read mode", vec![it])));
    if let Some(it) = &whole.access {
        rows.push(("public", words::published(&it.published, it.blocked)));
        rows.push(("statements", words::policy(it.policy.as_deref())));
        rows.push(("acl", or_none(it.acl_grants.clone())));
    }
    if let Some(it) = &whole.retention {
        rows.push(("object lock", words::object_lock(it.object_lock)));
        rows.push((
            "lifecycle",
            words::lifecycle(&it.lifecycle, it.has_other_rules),
        ));
    }
    rows.extend(whole.history.as_ref().map(|it| ("history", history(it))));
    rows.extend(whole.configuration.iter().flat_map(words::configuration));
    if whole.read_mode.is_none()
        || whole.access.is_none()
        || whole.retention.is_none()
        || whole.history.is_none()
        || whole.configuration.is_none()
    {
        let reason = "further settings: this key may not read them, or the server is too old";
        rows.push(("not shown", vec![reason.to_owned()]));
    }
    let row = |(label, lines): &(&str, Vec<String>)| labelled(&format!("{label:<13}"), lines);
    show::bucket(&whole.bucket) + &rows.iter().map(row).collect::<String>()
}

fn history(settings: &HistorySettingsView) -> Vec<String> {
    let limits = [
        settings
            .window_seconds
            .map(|it| format!("window {}", exact(it))),
        settings
            .max_bytes
            .map(|it| format!("size limit {}", bytes(it))),
        settings
            .feed_seconds
            .map(|it| format!("change feed {}", exact(it))),
    ];
    let schedules = settings
        .schedules
        .iter()
        .map(|it| format!("snapshot {}", schedule(it)));
    or_none(limits.into_iter().flatten().chain(schedules))
}
