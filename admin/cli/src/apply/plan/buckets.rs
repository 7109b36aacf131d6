//! Plans changes to buckets and their regions and limits, and checks their owners. A bucket is
//! never deleted.

use holdfast_admin_api::buckets::quotas::QuotaView;
use holdfast_admin_api::buckets::rate_limits::RateLimitView;
use holdfast_admin_api::buckets::read_modes::ReadModeView;
use holdfast_admin_api::buckets::{BucketChange, BucketView, StreamedUploadsChoice};
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::regions::BucketRegions;
use holdfast_admin_api::regions::safe_points::SafePointsChoice;
use holdfast_admin_api::{DEFAULT_POLICY, api};
use holdfast_identity::FIRST_NAME;
use holdfast_model::read_mode::ReadMode;

use super::account_limits::rates;
use super::{Allowed, Change, Cluster, Notes, Plan, Setting, Stage, change};
use crate::apply::file::{BucketEntry, ClusterFile};

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, allowed: Allowed, plan: &mut Plan) {
    for entry in &file.bucket {
        let name = entry.name();
        let found = cluster.buckets.iter().find(|it| it.name == name);
        let obstacle = missing_policy(file, entry, cluster, plan);
        if let Some(reason) = obstacle.or_else(|| wrong_owner(file, entry, found, cluster)) {
            plan.warn(format!("bucket {name}"), reason);
            continue;
        }
        match found {
            Some(bucket) => update(entry, bucket, cluster, allowed, plan),
            None if !allowed.by_hand && cluster.was_applied(&note_of(name)) => {
                plan.leave_by_hand(format!("bucket {name}"), "it was deleted by hand");
            }
            None => create(entry, plan),
        }
    }
}

fn missing_policy(
    file: &ClusterFile,
    entry: &BucketEntry,
    cluster: &Cluster,
    plan: &Plan,
) -> Option<String> {
    let policy = entry.policy.as_ref()?;
    if cluster.policies.iter().any(|it| it.name == *policy) {
        return None;
    }
    if !file.policy.iter().any(|it| it.name() == policy) {
        return Some(format!(
            "there is no policy `{policy}` in the store or in the file"
        ));
    }
    plan.has_problem(&format!("policy {policy}"))
        .then(|| format!("it needs policy {policy}, which can't be created yet"))
}

/// Returns a reason if the bucket's account is unknown or is not its actual owner. The file's
/// settings must not be applied to another account's bucket of the same name.
fn wrong_owner(
    file: &ClusterFile,
    entry: &BucketEntry,
    bucket: Option<&BucketView>,
    cluster: &Cluster,
) -> Option<String> {
    let wanted = entry.account.as_ref()?;
    let is_wanted = |name: &str| name.eq_ignore_ascii_case(wanted);
    let account = cluster
        .accounts
        .iter()
        .find(|it| it.id == *wanted || is_wanted(&it.name));
    if account.is_none() && !file.account.iter().any(|it| is_wanted(it.name.get_ref())) {
        return Some(format!(
            "there is no account `{wanted}` in the store or in the file"
        ));
    }
    let owner = bucket?.owner.as_deref().unwrap_or(FIRST_NAME);
    account.is_none_or(|it| it.name != owner).then(|| {
        format!(
            "it belongs to account {owner}, not {wanted}, and an owner can't be changed: correct \
             `account`, or choose another bucket name"
        )
    })
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in &file.bucket {
        let mut buckets = cluster.buckets.iter();
        let Some(bucket) = buckets.find(|it| it.name == entry.name()) else {
            continue;
        };
        notes.insert(note_of(entry.name()), String::new());
        for setting in settings(entry, bucket, cluster) {
            setting.note(cluster, notes);
        }
    }
}

fn note_of(bucket: &str) -> String {
    format!("bucket/{bucket}")
}

fn create(entry: &BucketEntry, plan: &mut Plan) {
    let name = entry.name();
    let policy = entry.policy.as_deref().unwrap_or(DEFAULT_POLICY);
    let body = BucketChange {
        name: Some(name.to_owned()),
        policy: Some(policy.to_owned()),
        account: entry.account.clone(),
    };
    // These are set once the bucket exists.
    let regions = regions_of(entry).filter(|it| !it.is_empty());
    let quota = entry.quota.filter(|it| *it != QuotaView::default());
    let rate_limit = entry
        .rate_limit
        .filter(|it| *it != RateLimitView::default());
    let later = [
        regions.map(|it| format!(", confined to {}", places(&it))),
        quota.map(|it| format!(", a quota of {}", limits(&it))),
        rate_limit.map(|it| format!(", a rate limit of {}", rates(&it))),
        entry
            .read_mode
            .as_ref()
            .map(|it| format!(", read mode {it}")),
        (entry.safe_points == Some(false)).then(|| ", without safe points".to_owned()),
        (entry.streamed_uploads == Some(true)).then(|| ", with streamed uploads".to_owned()),
    ];
    let account = entry.account.as_ref().map(|it| format!(" in account {it}"));
    let words = format!(
        "create bucket {name}{} with policy {policy}",
        account.unwrap_or_default()
    );
    plan.changes.push(Change {
        then: later.into_iter().flatten().collect(),
        ..change(Stage::Bucket, words, api::CreateBucket.with(&body))
    });
}

fn settings(entry: &BucketEntry, bucket: &BucketView, cluster: &Cluster) -> Vec<Setting> {
    let setting = |name: &str, now, wanted, untouched| Setting {
        note: format!("{}/{name}", note_of(&bucket.name)),
        now,
        wanted,
        untouched: Some(untouched),
    };
    let no_limit = limits(&QuotaView::default());
    let quota = entry.quota.as_ref().map(limits);
    let regions = regions_of(entry).map(|it| places(&it));
    let mut settings = vec![
        // Regions come first, because a bucket can be confined only while it is empty.
        setting("regions", places(&bucket.regions), regions, places(&[])),
        setting(
            "policy",
            bucket.policy.clone(),
            entry.policy.clone(),
            DEFAULT_POLICY.to_owned(),
        ),
        setting("quota", limits(&bucket.quota), quota, no_limit),
    ];
    // These settings are recorded only if the file has them, because the applied record is limited
    // to 1 MiB.
    settings.extend(entry.rate_limit.as_ref().map(|wanted| {
        let no_limit = rates(&RateLimitView::default());
        setting(
            "rate_limit",
            rates(&bucket.rate_limit),
            Some(rates(wanted)),
            no_limit,
        )
    }));
    let word = |are_on| if are_on { "on" } else { "off" }.to_owned();
    settings.extend(entry.streamed_uploads.map(|wanted| {
        let now = word(bucket.streamed_uploads);
        setting("streamed_uploads", now, Some(word(wanted)), word(false))
    }));
    settings.extend(entry.safe_points.map(|wanted| {
        setting(
            "safe_points",
            word(!bucket.has_no_safe_points),
            Some(word(wanted)),
            word(true),
        )
    }));
    settings.extend(cluster.read_modes.get(&bucket.name).map(|now| {
        let strong = ReadMode::default().to_string();
        setting("read_mode", now.clone(), entry.read_mode.clone(), strong)
    }));
    settings
}

/// Returns the bucket's regions sorted by name, as the cluster lists them.
fn regions_of(entry: &BucketEntry) -> Option<Vec<String>> {
    let regions = entry.regions.as_ref()?;
    Some(regions.iter().map(ToString::to_string).collect())
}

fn places(regions: &[String]) -> String {
    match regions {
        [] => "any region".to_owned(),
        regions => regions.join(", "),
    }
}

/// Formats a quota with exact numbers, because rounding could hide a change.
pub(super) fn limits(quota: &QuotaView) -> String {
    match (quota.bytes, quota.objects) {
        (None, None) => "no limit".to_owned(),
        (Some(bytes), None) => format!("{bytes} bytes"),
        (None, Some(objects)) => format!("{objects} objects"),
        (Some(bytes), Some(objects)) => format!("{bytes} bytes and {objects} objects"),
    }
}

fn update(
    entry: &BucketEntry,
    bucket: &BucketView,
    cluster: &Cluster,
    allowed: Allowed,
    plan: &mut Plan,
) {
    let name = entry.name();
    let settings = settings(entry, bucket, cluster);
    for setting in plan.changing(&format!("bucket {name}"), &settings, cluster, allowed) {
        let wanted = setting.wanted().to_owned();
        let (what, request) = match setting.name() {
            "quota" => {
                let quota = entry.quota.unwrap_or_default();
                (
                    "quota",
                    api::SetBucketQuota::new(name).with(&quota).untyped(),
                )
            }
            "rate_limit" => {
                let limit = entry.rate_limit.unwrap_or_default();
                (
                    "rate limit",
                    api::SetBucketRateLimit::new(name).with(&limit).untyped(),
                )
            }
            "read_mode" => {
                let mode = ReadModeView { mode: wanted };
                (
                    "read mode",
                    api::SetBucketReadMode::new(name).with(&mode).untyped(),
                )
            }
            "safe_points" => {
                let choice = SafePointsChoice {
                    enabled: wanted == "on",
                };
                (
                    "safe points",
                    api::SetBucketSafePoints::new(name).with(&choice).untyped(),
                )
            }
            "streamed_uploads" => {
                let choice = StreamedUploadsChoice {
                    enabled: wanted == "on",
                };
                let request = api::SetBucketStreamedUploads::new(name).with(&choice);
                ("streamed uploads", request.untyped())
            }
            "regions" => {
                let regions = regions_of(entry).unwrap_or_default();
                let request = api::SetBucketRegions::new(name).with(&BucketRegions { regions });
                ("regions", request.untyped())
            }
            _ => {
                let body = BucketChange {
                    policy: Some(wanted),
                    ..BucketChange::default()
                };
                (
                    "policy",
                    api::SetBucketStoragePolicy::new(name).with(&body).untyped(),
                )
            }
        };
        let words = format!("set the {what} of bucket {name}: {}", setting.wanted());
        plan.changes
            .push(change(Stage::BucketSetting, words, request));
    }
}
