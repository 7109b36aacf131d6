//! Plans the changes that make buckets match a cluster file: creation, regions, storage policy,
//! limits, on/off settings, read mode and [`configuration`]. It also checks each bucket's owner. A bucket is never
//! deleted.
//!
//! A *note* is the server's record of the value that `apply` last set, such as
//! `bucket/films/policy`. It lets `apply` detect manual changes.

use holdfast_admin_api::buckets::quotas::QuotaView;
use holdfast_admin_api::buckets::read_modes::ReadModeView;
use holdfast_admin_api::buckets::switches::SWITCHES;
use holdfast_admin_api::buckets::{BucketChange, BucketView};
use holdfast_admin_api::endpoint::{ApiRequest, Endpoint as _};
use holdfast_admin_api::regions::BucketRegions;
use holdfast_admin_api::{DEFAULT_POLICY, api};
use holdfast_identity::FIRST_NAME;
use holdfast_model::read_mode::ReadMode;

use super::{
    Cluster, Effect, Notes, Plan, PlanOptions, Setting, Stage, account_limits, configuration,
    webhooks,
};
use crate::apply::file::{AccountEntry, BucketEntry, ClusterFile};
use crate::buckets::words::on_off;

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for entry in &file.bucket {
        let name = entry.name();
        let found = cluster.buckets.iter().find(|it| it.name == name);
        let obstacle = missing_policy(file, entry, cluster, plan);
        let obstacle = obstacle.or_else(|| missing_webhook(file, entry, cluster));
        if let Some(reason) = obstacle.or_else(|| wrong_owner(file, entry, found, cluster)) {
            plan.add_problem(format!("bucket {name}"), reason);
            continue;
        }
        match found {
            Some(bucket) => {
                let (what, settings) = (format!("bucket {name}"), settings(entry, bucket, cluster));
                plan.set_each(Stage::BucketSetting, &what, settings, cluster, options);
            }
            None if !options.override_manual && cluster.was_applied(&note_name(name)) => {
                plan.keep_manual_change(format!("bucket {name}"), "it was deleted by hand");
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

fn missing_webhook(file: &ClusterFile, entry: &BucketEntry, cluster: &Cluster) -> Option<String> {
    let mut names = entry.events.iter().flatten().map(|it| &it.webhook);
    let name =
        names.find(|it| webhooks::find(cluster, it).is_none() && !webhooks::is_named(file, it))?;
    Some(format!(
        "there is no webhook `{name}` in the store or in the file"
    ))
}

/// Returns a reason if the bucket's account is unknown or is not its actual owner. The file's
/// settings must not be applied to another account's bucket of the same name.
fn wrong_owner(
    file: &ClusterFile,
    entry: &BucketEntry,
    bucket: Option<&BucketView>,
    cluster: &Cluster,
) -> Option<String> {
    let Some(wanted) = entry.account.as_ref() else {
        let owner = bucket?.owner.as_deref().filter(|it| *it != FIRST_NAME)?;
        return Some(format!(
            "it belongs to account {owner}, not to the first account: add `account = {owner:?}`, \
             or choose another bucket name"
        ));
    };
    let account = cluster.account(wanted);
    let is_wanted = |it: &AccountEntry| {
        it.name.get_ref().eq_ignore_ascii_case(wanted) || it.id().as_ref() == Some(wanted)
    };
    if account.is_none() && !file.account.iter().any(is_wanted) {
        return Some(format!(
            "there is no account `{wanted}` in the store or in the file"
        ));
    }
    let owner = bucket?.owner.as_deref().unwrap_or(FIRST_NAME);
    account.is_none_or(|it| it.name != owner).then(|| {
        format!(
            "it belongs to account {owner}, not {wanted}: correct `account`, or first run \
             `holdfast admin bucket move {} --to {wanted}`",
            entry.name()
        )
    })
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in &file.bucket {
        let mut buckets = cluster.buckets.iter();
        let Some(bucket) = buckets.find(|it| it.name == entry.name()) else {
            continue;
        };
        notes.insert(note_name(entry.name()), String::new());
        for (setting, _) in settings(entry, bucket, cluster) {
            setting.note(cluster, notes);
        }
    }
}

fn note_name(bucket: &str) -> String {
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
    let account = entry.account.as_ref().map(|it| format!(" in account {it}"));
    let description = format!(
        "create bucket {name}{} with policy {policy}",
        account.unwrap_or_default()
    );
    plan.add_change(Stage::Bucket, description, api::CreateBucket.with(&body))
        .with_effect(Effect::Bucket(name.to_owned()));
}

/// Returns the bucket's settings that are each changed by a request of their own, together with the
/// request that sets the file's value.
fn settings(
    entry: &BucketEntry,
    bucket: &BucketView,
    cluster: &Cluster,
) -> Vec<(Setting, ApiRequest)> {
    let (name, note) = (entry.name(), note_name(entry.name()));
    let setting = |key: &str, now: &str, wanted: Option<&str>, default: &str| Setting {
        note: format!("{note}/{key}"),
        now: now.to_owned(),
        wanted: wanted.map(str::to_owned),
        default_value: Some(default.to_owned()),
        words: None,
    };
    let mut settings = Vec::new();

    // Regions come first, because a bucket can be restricted to certain regions only while it is
    // empty.
    let regions = regions_of(entry);
    let (now, wanted) = (
        regions_text(&bucket.regions),
        regions.as_deref().map(regions_text),
    );
    let regions = regions.unwrap_or_default();
    settings.push((
        setting("regions", &now, wanted.as_deref(), &regions_text(&[])),
        api::SetBucketRegions::new(name)
            .with(&BucketRegions { regions })
            .untyped(),
    ));
    let body = BucketChange {
        policy: entry.policy.clone(),
        ..BucketChange::default()
    };
    settings.push((
        setting(
            "policy",
            &bucket.policy,
            entry.policy.as_deref(),
            DEFAULT_POLICY,
        ),
        api::SetBucketStoragePolicy::new(name).with(&body).untyped(),
    ));
    let request = api::SetBucketQuota::new(name).with(&entry.quota.unwrap_or_default());
    let quota = account_limits::quota(&note, &bucket.quota, entry.quota);
    settings.push((quota, request.untyped()));

    // The other settings get a note only if the file has them, because all notes together are
    // limited to 1 MiB.
    if let Some(wanted) = entry.rate_limit {
        settings.push((
            account_limits::rate_limit(&note, &bucket.rate_limit, Some(wanted)),
            api::SetBucketRateLimit::new(name).with(&wanted).untyped(),
        ));
    }
    // The plan lists the switches in the reverse of their order in the table and in an export.
    for switch in SWITCHES.iter().rev() {
        if let Some(wanted) = entry.switch(switch) {
            let now = on_off(bucket.switches.is_on(switch));
            let mut setting = setting(
                switch.name,
                now,
                Some(on_off(wanted)),
                on_off(switch.default),
            );
            let loss = switch.text.deleted_when_off.filter(|_| !wanted);
            setting.words = Some(setting.difference().with_data_loss(loss));
            settings.push((setting, (switch.request)(name, wanted).untyped()));
        }
    }
    if let Some((now, mode)) = cluster.read_modes.get(name).zip(entry.read_mode.clone()) {
        settings.push((
            setting(
                "read_mode",
                now,
                Some(&mode),
                &ReadMode::default().to_string(),
            ),
            api::SetBucketReadMode::new(name)
                .with(&ReadModeView { mode })
                .untyped(),
        ));
    }
    if let Some(now) = cluster.configurations.get(name) {
        settings.extend(configuration::settings(entry, now));
    }
    settings
}

/// Returns the bucket's regions sorted by name, as the cluster lists them.
fn regions_of(entry: &BucketEntry) -> Option<Vec<String>> {
    let regions = entry.regions.as_ref()?;
    Some(regions.iter().map(ToString::to_string).collect())
}

fn regions_text(regions: &[String]) -> String {
    match regions {
        [] => "any region".to_owned(),
        regions => regions.join(", "),
    }
}

/// Formats a quota with exact numbers, because rounding could hide a change.
pub(super) fn quota_text(quota: &QuotaView) -> String {
    match (quota.bytes, quota.objects) {
        (None, None) => "no limit".to_owned(),
        (Some(bytes), None) => format!("{bytes} bytes"),
        (None, Some(objects)) => format!("{objects} objects"),
        (Some(bytes), Some(objects)) => format!("{bytes} bytes and {objects} objects"),
    }
}
