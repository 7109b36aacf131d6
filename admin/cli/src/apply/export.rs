//! `holdfast admin export`: prints the cluster file of a running store, that is, the TOML
//! description that `holdfast admin apply` takes.
//!
//! Applying the file to the same store changes nothing, and `--check` finds nothing. Default settings and all secrets are left
//! out. Entries are sorted, so that two exports can be compared with `diff`.

mod access;
mod document;
mod links;

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use holdfast_admin_api::api;
use holdfast_admin_api::buckets::BucketView;
use holdfast_admin_api::buckets::configuration::BucketConfiguration;
use holdfast_admin_api::buckets::retention::{ObjectLockView, RetentionView};
use holdfast_admin_api::buckets::switches::SWITCHES;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::bucket_access::BucketAccessView;
use holdfast_admin_api::regions::RegionsView;
use holdfast_admin_api::snapshots::history::{HistorySettingsView, ScheduleView};
use holdfast_admin_api::storage::nodes::NodeView;
use holdfast_admin_api::storage::policies::{DemandRuleView, PolicyView, RuleView};
use holdfast_identity::FIRST_NAME;
use holdfast_model::bandwidth::DailyWindow;
use holdfast_model::read_mode::ReadMode;
use holdfast_model::regions::DemandRule;
use holdfast_model::regions::ObjectFilter;
use holdfast_types::{DriveClass, Layout, SizeRule};
use toml::Value;

pub(super) use self::access::policy_name;
pub(super) use self::document::size as exact_size;
use self::document::{
    CHECK, Document, Entry, GATEWAY, duration, list, quota, rate_limit, size, table,
};
use super::check;
use super::plan::Remark;
use crate::buckets::words;
use crate::snapshots::settings::exact;
use crate::storage::policies::copies::region_copy_text;
use crate::text::progress::{Position, Progress};
use crate::{Admin, out};

impl Admin {
    pub(crate) async fn export(&self) -> anyhow::Result<()> {
        let mut file = Document::default();
        self.export_topology(&mut file).await?;
        self.export_gateway(&mut file).await?;
        let mut policies = self.fetch(api::ListStoragePolicies).await?.policies;
        policies.sort_by(|a, b| a.name.cmp(&b.name));
        for view in &policies {
            file.push(policy(view)?);
        }
        let workers = self.fetch(api::ListWorkers).await?;
        for (name, pace) in workers.paces {
            file.push(Entry::named("worker", &name).with("pace", Some(pace)));
        }
        self.export_links(&mut file).await?;
        self.export_webhooks(&mut file).await?;
        self.export_access(&mut file).await?;
        let acls = self.export_buckets(&mut file).await?;
        let keys = self.fetch_if_allowed(api::ListKeys).await?;
        let accepted = keys.iter().flat_map(check::root_keys).chain(acls);
        if let Some(names) = list(accepted.map(|it| it.what)) {
            file.push(Entry::new(CHECK).with("accept", Some(names)));
        }
        if self.json {
            return out(&format!("{}\n", file.json()?));
        }
        let text = file.to_string();
        out(&text)?;
        // The IAM API accepts a few names that the file does not, such as those of built-in policies.
        if let Err(invalid) = super::validate(&text) {
            bail!("the export is complete, but must be edited before it can be applied: {invalid}");
        }
        Ok(())
    }

    /// Exports the gateway settings. If the access key may not read them, only warns.
    async fn export_gateway(&self, file: &mut Document) -> anyhow::Result<()> {
        let response = self.client.send(api::GetGatewaySettings.request()).await?;
        if response.is_forbidden() {
            eprintln!(
                "warning: the export has no [gateway], because this key lacks admin:GetGatewaySettings"
            );
        } else if response.error_for_status()?.json()?.minio_compat {
            file.push(Entry::new(GATEWAY).with("minio_compat", Some(true)));
        }
        Ok(())
    }

    async fn export_topology(&self, file: &mut Document) -> anyhow::Result<()> {
        let regions = self.fetch(api::ListRegions).await?;
        if regions.regions.len() > 1 {
            for region in &regions.regions {
                file.push(Entry::named("region", &region.name));
            }
        }
        let nodes = self.fetch(api::ListNodes).await?.nodes;
        // The drives of `serve` are set by its flags, and its one node has no address.
        for view in nodes.iter().filter(|it| it.address.is_some()) {
            file.push(node(view, &regions)?);
        }
        let limits = self.fetch(api::ListBandwidthLimits).await?.limits;
        // Skip the limits of a region that was removed with `region forget`. They stay in the
        // metadata.
        let exists = |name: &str| regions.regions.iter().any(|it| it.name == name);
        for limit in limits
            .into_iter()
            .filter(|it| exists(&it.from) && exists(&it.to))
        {
            let during = Some(limit.during).filter(|it| *it != DailyWindow::ALL_DAY.to_string());
            let entry = Entry::new("bandwidth_limit")
                .with("from", Some(limit.from))
                .with("to", Some(limit.to))
                .with("during", during)
                .with("bytes_per_second", Some(size(limit.bytes_per_second)));
            file.push(entry);
        }
        Ok(())
    }

    /// Returns the history settings by bucket. If the access key may not list them, warns and
    /// returns none.
    async fn history_settings(&self) -> anyhow::Result<BTreeMap<String, HistorySettingsView>> {
        let probe = api::ListHistories::new().limit(Some(1)).request();
        let response = self.client.send(probe).await?;
        if response.is_forbidden() {
            eprintln!(
                "warning: the export has no history settings, because this key lacks admin:ListHistories"
            );
            return Ok(BTreeMap::new());
        }
        let histories = self.all_histories().await?.into_iter();
        Ok(histories.map(|it| (it.bucket, it.settings)).collect())
    }

    /// Exports the buckets. Returns the access that their ACLs give, which a file can't declare.
    async fn export_buckets(&self, file: &mut Document) -> anyhow::Result<Vec<Remark>> {
        let mut acls = Vec::new();
        let buckets = self.all_buckets().await?.buckets;
        let mut histories = self.history_settings().await?;
        let mut caches = self.cache_values().await?;
        let progress = Progress::start(self.json, "exporting buckets");
        for (done, bucket) in buckets.iter().enumerate() {
            progress.set(Position::new(
                "exporting buckets",
                done as u64,
                buckets.len() as u64,
            ));
            let entry = async {
                let access = self.fetch(api::GetBucketAccess::new(&bucket.name)).await?;
                acls.extend(check::acls(&bucket.name, &access));
                let entry = self.bucket_entry(bucket, access).await?;
                let request = api::GetBucketConfiguration::new(&bucket.name);
                with_configuration(entry, self.bucket_part(request).await?)
            };
            let entry = entry
                .await
                .with_context(|| format!("can't export bucket {}", bucket.name))?;
            let history = histories.remove(&bucket.name).unwrap_or_default();
            file.push(with_history(entry, &history).with("cache", caches.remove(&bucket.name)));
        }
        Ok(acls)
    }

    async fn bucket_entry(
        &self,
        bucket: &BucketView,
        access: BucketAccessView,
    ) -> anyhow::Result<Entry> {
        let name = &bucket.name;
        let mode = self.fetch(api::GetBucketReadMode::new(name)).await?.mode;
        let retention = self.fetch_if_allowed(api::GetBucketRetention::new(name));
        // The export must still work if the access key lacks this action.
        let (retention, omission_comment) = match retention.await? {
            Some(retention) => (retention, None),
            None => (RetentionView::default(), Some(NO_RETENTION)),
        };
        // If some rules can't be exported, export none: applying a partial list would remove the
        // other rules.
        let rules = retention
            .lifecycle
            .iter()
            .filter(|_| !retention.has_other_rules);
        let rules = rules.map(Value::try_from).collect::<Result<Vec<_>, _>>()?;
        let public = match &access.published[..] {
            // The public access block disables the published prefixes. Leave them out, because
            // applying them would lift the block.
            _ if access.blocked => None,
            [only] if only.is_empty() => Some(Value::from(true)),
            prefixes => list(prefixes.iter().cloned()),
        };
        let blocked =
            "Published prefixes are left out, because the public access block disables them.";
        let mut entry = Entry::named("bucket", name)
            .with(
                "account",
                bucket.owner.as_deref().filter(|it| *it != FIRST_NAME),
            )
            .with("policy", Some(bucket.policy.as_str()))
            .with("regions", list(bucket.regions.iter().cloned()))
            .with(
                "read_mode",
                Some(mode).filter(|it| *it != ReadMode::default().to_string()),
            );
        for switch in SWITCHES {
            entry = entry.with(switch.name, bucket.switches.non_default(switch));
        }
        Ok(entry
            .with("versioning", retention.versioning.then_some(true))
            .with("object_lock", object_lock(retention.object_lock))
            .with("lifecycle", list(rules))
            .with_comment(omission_comment.or(retention.has_other_rules.then_some(OTHER_RULES)))
            .with("quota", quota(bucket.quota))
            .with("rate_limit", rate_limit(bucket.rate_limit))
            .with("public", public)
            .with("access_policy", access.policy)
            .with_comment(access.blocked.then_some(blocked)))
    }
}

const NO_RETENTION: &str = "Versioning, lock and lifecycle are left out: the server is too old, or the key may not read them.";
const NO_CONFIGURATION: &str = "CORS, encryption, tags, events and website are left out: the server is too old, or the key may not read them.";
const REDIRECTS: &str = "Its website is left out, because redirects can be set only through S3.";
const OTHER_RULES: &str =
    "Its lifecycle rules are left out, because some can be set only through S3.";

/// Returns the object lock in the syntax of a cluster file, or `None` without an object lock.
pub(crate) fn object_lock(lock: Option<ObjectLockView>) -> Option<Value> {
    match lock? {
        lock if lock == ObjectLockView::default() => Some(true.into()),
        lock => Value::try_from(lock).ok(),
    }
}

fn with_configuration(
    mut bucket: Entry,
    all: Option<BucketConfiguration>,
) -> anyhow::Result<Entry> {
    let Some(mut all) = all else {
        return Ok(bucket.with_comment(Some(NO_CONFIGURATION)));
    };
    let redirects = all.website.take_if(|it| it.has_redirects);
    let (values, empty) = (
        Value::try_from(&all)?,
        Value::try_from(BucketConfiguration::empty())?,
    );
    for (key, _) in words::configuration(&all) {
        bucket = bucket.with(
            key,
            values.get(key).filter(|it| **it != empty[key]).cloned(),
        );
    }
    Ok(bucket.with_comment(redirects.map(|_| REDIRECTS)))
}

fn with_history(bucket: Entry, history: &HistorySettingsView) -> Entry {
    bucket
        .with("history_window", history.window_seconds.map(exact))
        .with("history_max_size", history.max_bytes.map(size))
        .with("change_feed", history.feed_seconds.map(exact))
        .with(
            "snapshot_schedules",
            list(history.schedules.iter().map(schedule)),
        )
}

fn schedule(schedule: &ScheduleView) -> Value {
    table([
        ("every", Some(exact(schedule.every_seconds).into())),
        ("keep", Some(schedule.keep.into())),
        ("lock", schedule.lock_seconds.map(|it| exact(it).into())),
        ("regions", list(schedule.regions.iter().cloned())),
    ])
}

fn node(node: &NodeView, all: &RegionsView) -> anyhow::Result<Entry> {
    let (mut region, mut drives) = (node.region.as_deref(), Vec::new());
    let mut classes = BTreeMap::new();
    for candidate in &all.regions {
        for (folder, class) in candidate
            .drive_classes
            .get(&node.name)
            .into_iter()
            .flatten()
        {
            classes.insert(folder.clone(), class.to_string());
        }
        if let Some(folders) = candidate.nodes.get(&node.name) {
            (region, drives) = (Some(candidate.name.as_str()), folders.clone());
        }
    }
    Ok(Entry::named("node", &node.name)
        .with("address", node.address.as_deref())
        .with("region", region.filter(|_| all.regions.len() > 1))
        .with("zone", Some(node.zone.as_str()).filter(|it| !it.is_empty()))
        .with("drives", Some(drives))
        .with("drive_classes", string_table(&classes)))
}

fn policy(policy: &PolicyView) -> anyhow::Result<Entry> {
    let default_rule = SizeRule {
        copies_up_to_bytes: policy.copies_up_to_bytes,
        ..SizeRule::new(policy.layout.parse()?)
    };
    let small_copies = match policy.small_layout.parse()? {
        small @ Layout::Copies { n } if small != default_rule.layout_for(1) => Some(n),
        _ => None,
    };
    let small_below = match policy.copies_up_to_bytes {
        SizeRule::DEFAULT_COPIES_UP_TO_BYTES => None,
        0 => Some(size(0)),
        up_to => Some(size(up_to + 1)),
    };
    Ok(Entry::named("policy", &policy.name)
        .with("layout", Some(policy.layout.as_str()))
        .with("protect", Some(Value::try_from(policy.protect)?))
        .with(
            "drive_class",
            Some(&policy.drive_class)
                .filter(|it| !it.is_default())
                .map(DriveClass::as_str),
        )
        .with("quorum", policy.quorum)
        .with("small_objects_below", small_below)
        .with("small_copies", small_copies)
        .with("rules", list(policy.rules.iter().map(rule)))
        .with(
            "region_copies",
            list(policy.regions.iter().map(region_copy_text)),
        )
        .with(
            "commit",
            (!policy.regions.is_empty()).then_some(policy.commit.as_str()),
        )
        .with("copy_filters", list(policy.filters.iter().map(filter)))
        .with(
            "copies_on_demand",
            list(policy.on_demand.iter().map(demand_rule)),
        )
        .with("objective", policy.objective_seconds.map(duration)))
}

fn rule(rule: &RuleView) -> Value {
    table([
        (
            "prefix",
            (!rule.prefix.is_empty()).then(|| rule.prefix.as_str().into()),
        ),
        (
            "from",
            (rule.at_least_bytes > 0).then(|| size(rule.at_least_bytes)),
        ),
        ("below", rule.below_bytes.map(size)),
        ("layout", Some(rule.layout.as_str().into())),
        (
            "drive_class",
            rule.drive_class.as_ref().map(|it| it.as_str().into()),
        ),
    ])
}

fn demand_rule(rule: &DemandRuleView) -> Value {
    table([
        ("region", Some(rule.region.as_str().into())),
        (
            "reads",
            Some(match rule.reads {
                DemandRule::NEVER => "never".into(),
                reads => reads.into(),
            }),
        ),
        ("budget", Some(size(rule.budget_bytes))),
    ])
}

fn filter(filter: &ObjectFilter) -> Value {
    table([
        (
            "prefix",
            (!filter.prefix.is_empty()).then(|| filter.prefix.as_str().into()),
        ),
        (
            "from",
            (filter.at_least_bytes > 0).then(|| size(filter.at_least_bytes)),
        ),
        ("below", filter.below_bytes.map(size)),
        ("class", filter.storage_class.as_deref().map(Value::from)),
        ("tags", string_table(&filter.tags)),
    ])
}

fn string_table(texts: &BTreeMap<String, String>) -> Option<Value> {
    (!texts.is_empty()).then(|| texts.clone().into())
}
