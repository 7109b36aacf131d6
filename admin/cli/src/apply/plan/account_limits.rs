//! Plans changes to the quotas and rate limits of accounts.

use holdfast_admin_api::api;
use holdfast_admin_api::buckets::quotas::QuotaView;
use holdfast_admin_api::buckets::rate_limits::RateLimitView;
use holdfast_admin_api::endpoint::Endpoint as _;

use super::buckets::limits;
use super::iam::note_of;
use super::{Allowed, Cluster, Notes, Plan, Setting, Stage, change};
use crate::apply::file::{AccountEntry, ClusterFile};

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, allowed: Allowed, plan: &mut Plan) {
    for entry in &file.account {
        let Some(settings) = settings(entry, cluster) else {
            continue;
        };
        let name = entry.name.get_ref();
        for setting in plan.changing(&format!("account {name}"), &settings, cluster, allowed) {
            let (what, request) = match setting.name() {
                "quota" => {
                    let quota = entry.quota.unwrap_or_default();
                    ("quota", api::SetAccountQuota::new(name).with(&quota))
                }
                _ => {
                    let limit = entry.rate_limit.unwrap_or_default();
                    (
                        "rate limit",
                        api::SetAccountRateLimit::new(name).with(&limit),
                    )
                }
            };
            let words = format!("set the {what} of account {name}: {}", setting.wanted());
            plan.changes.push(change(Stage::Identity, words, request));
        }
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    let all = file.account.iter().filter_map(|it| settings(it, cluster));
    for setting in all.flatten() {
        setting.note(cluster, notes);
    }
}

/// Returns the account's quota and rate limit settings, or `None` if the account does not exist yet
/// or the file gives it no limit.
fn settings(entry: &AccountEntry, cluster: &Cluster) -> Option<[Setting; 2]> {
    let now = cluster.account_limits.get(entry.name.get_ref())?;
    let note = note_of("account", None, entry.name.get_ref());
    Some([
        Setting {
            note: format!("{note}/quota"),
            now: limits(&now.quota),
            wanted: entry.quota.as_ref().map(limits),
            untouched: Some(limits(&QuotaView::default())),
        },
        Setting {
            note: format!("{note}/rate_limit"),
            now: rates(&now.rate_limit),
            wanted: entry.rate_limit.as_ref().map(rates),
            untouched: Some(rates(&RateLimitView::default())),
        },
    ])
}

/// Formats a rate limit with exact numbers, because rounding could hide a change.
pub(super) fn rates(limit: &RateLimitView) -> String {
    match (limit.requests_per_second, limit.bytes_per_second) {
        (None, None) => "no limit".to_owned(),
        (Some(requests), None) => format!("{requests} requests a second"),
        (None, Some(bytes)) => format!("{bytes} bytes a second"),
        (Some(requests), Some(bytes)) => format!("{requests} requests and {bytes} bytes a second"),
    }
}
