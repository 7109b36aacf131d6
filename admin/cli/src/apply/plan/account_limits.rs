//! Plans changes to the quotas and rate limits of accounts.
//!
//! A *note* is the server's record of the value that `apply` last set, such as
//! `bucket/films/policy`. It lets `apply` detect manual changes.

use holdfast_admin_api::api;
use holdfast_admin_api::buckets::quotas::QuotaView;
use holdfast_admin_api::buckets::rate_limits::RateLimitView;
use holdfast_admin_api::endpoint::{ApiRequest, Endpoint as _};

use super::buckets::quota_text;
use super::iam::note_name;
use super::{Cluster, Notes, Plan, PlanOptions, Setting, Stage};
use crate::apply::file::{AccountEntry, ClusterFile};

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for entry in &file.account {
        let what = format!("account {}", entry.name.get_ref());
        let settings = settings(entry, cluster);
        plan.set_each(Stage::Identity, &what, settings, cluster, options);
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for (setting, _) in file.account.iter().flat_map(|it| settings(it, cluster)) {
        setting.note(cluster, notes);
    }
}

/// Returns the account's quota and rate limit, each with the request that sets the file's value.
/// Returns nothing if the account does not exist yet or the file gives it no limit.
fn settings(entry: &AccountEntry, cluster: &Cluster) -> Vec<(Setting, ApiRequest)> {
    let name = entry.name.get_ref();
    let Some(now) = cluster.account_limits.get(name) else {
        return Vec::new();
    };
    let note = note_name("account", None, name);
    let set_quota = api::SetAccountQuota::new(name).with(&entry.quota.unwrap_or_default());
    let set_rate = api::SetAccountRateLimit::new(name).with(&entry.rate_limit.unwrap_or_default());
    vec![
        (quota(&note, &now.quota, entry.quota), set_quota.untyped()),
        (
            rate_limit(&note, &now.rate_limit, entry.rate_limit),
            set_rate.untyped(),
        ),
    ]
}

/// Returns the quota of the account or bucket whose note name is `owner`.
pub(super) fn quota(owner: &str, now: &QuotaView, wanted: Option<QuotaView>) -> Setting {
    Setting {
        note: format!("{owner}/quota"),
        now: quota_text(now),
        wanted: wanted.as_ref().map(quota_text),
        default_value: Some(quota_text(&QuotaView::default())),
        words: None,
    }
}

/// Returns the rate limit of the account or bucket whose note name is `owner`.
pub(super) fn rate_limit(
    owner: &str,
    now: &RateLimitView,
    wanted: Option<RateLimitView>,
) -> Setting {
    Setting {
        note: format!("{owner}/rate_limit"),
        now: rate_limit_text(now),
        wanted: wanted.as_ref().map(rate_limit_text),
        default_value: Some(rate_limit_text(&RateLimitView::default())),
        words: None,
    }
}

/// Formats a rate limit with exact numbers, because rounding could hide a change.
pub(super) fn rate_limit_text(limit: &RateLimitView) -> String {
    match (limit.requests_per_second, limit.bytes_per_second) {
        (None, None) => "no limit".to_owned(),
        (Some(requests), None) => format!("{requests} requests a second"),
        (None, Some(bytes)) => format!("{bytes} bytes a second"),
        (Some(requests), Some(bytes)) => format!("{requests} requests and {bytes} bytes a second"),
    }
}
