//! Parses and validates a cluster file: the TOML description of a store that `holdfast admin apply`
//! takes. Errors are reported with their line number.
//!
//! Each `*Entry` type is one section of the file. A field that is `None` was omitted, and `apply`
//! leaves that setting unchanged.

mod caches;
mod history;
mod iam;
mod keys;
mod ldap;
mod links;
mod regions;
mod retention;
mod roles;
mod values;
mod webhooks;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use holdfast_admin_api::buckets::configuration::{
    BucketConfiguration, CorsRuleView, EncryptionView, EventRuleView, WebsiteView,
};
use holdfast_admin_api::buckets::quotas::QuotaView;
use holdfast_admin_api::buckets::rate_limits::RateLimitView;
use holdfast_admin_api::buckets::retention::{LifecycleRuleView, ObjectLockView};
use holdfast_admin_api::buckets::switches::Switch;
use holdfast_admin_api::settings::gateways::GatewaySettingsView;
use holdfast_admin_api::snapshots::history::{HistorySettingsView, ScheduleView};
use holdfast_admin_api::storage::policies::{
    DemandRuleView, PolicyChange, PolicyRegionView, RuleView,
};
use holdfast_admin_api::{prefix_warning, with_switch_names};
use holdfast_model::bucket_name::is_bucket_name;
use holdfast_model::policy::CommitMode;
use holdfast_model::read_mode::ReadMode;
use holdfast_model::regions::ObjectFilter;
use holdfast_net::node_address::NodeAddress;
use holdfast_runtime::read_text;
use holdfast_types::{DriveClass, FailureDomain, Layout, Region};
use serde::Deserialize;
use toml::Spanned;

pub(super) use self::caches::CacheEntry;
use self::iam::IamPolicyEntry;
pub(super) use self::iam::{AccountEntry, HolderEntry};
pub(super) use self::keys::KeyEntry;
pub(super) use self::ldap::LdapEntry;
pub(super) use self::links::LinkEntry;
pub(super) use self::regions::BandwidthEntry;
use self::regions::RegionEntry;
pub(super) use self::roles::{ProviderEntry, RoleEntry};
pub(super) use self::webhooks::WebhookEntry;
use crate::snapshots::OrOff;
use crate::text::invalid::{Invalid, position};

/// A parsed cluster file. Settings that the file omits are left unchanged.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ClusterFile {
    pub(super) gateway: Option<GatewaySettingsView>,
    pub(super) region: Vec<RegionEntry>,
    pub(super) node: Vec<NodeEntry>,
    pub(super) bandwidth_limit: Vec<BandwidthEntry>,
    pub(super) worker: Vec<WorkerEntry>,
    pub(super) link: Vec<LinkEntry>,
    pub(super) webhook: Vec<WebhookEntry>,
    pub(super) policy: Vec<PolicyEntry>,
    pub(super) bucket: Vec<BucketEntry>,
    pub(super) account: Vec<AccountEntry>,
    pub(super) user: Vec<HolderEntry>,
    pub(super) group: Vec<HolderEntry>,
    pub(super) iam_policy: Vec<IamPolicyEntry>,
    pub(super) role: Vec<RoleEntry>,
    pub(super) oidc_provider: Vec<ProviderEntry>,
    pub(super) ldap: Vec<LdapEntry>,
    pub(super) check: CheckEntry,
    /// Warnings about prefixes and parts of access policies that are unlikely to match, judging by
    /// their text alone.
    #[serde(skip)]
    pub(super) warnings: Vec<String>,
    /// The absolute path of the file.
    #[serde(skip)]
    pub(super) path: String,
}

/// `[check]`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct CheckEntry {
    /// The undeclared rights that `--check` should not report, by their names in its report.
    pub(super) accept: BTreeSet<String>,
}

/// `[[node]]`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeEntry {
    name: Spanned<String>,
    /// The address in the form that the store keeps, with a port.
    #[serde(default, deserialize_with = "values::canonical::<_, NodeAddress>")]
    pub(super) address: Option<String>,
    /// `None` means the region that `apply` talks to.
    pub(super) region: Option<Region>,
    pub(super) zone: Option<String>,
    /// `None` means all folders in the node's configuration.
    #[serde(default, deserialize_with = "values::folders")]
    pub(super) drives: Option<Vec<String>>,
    /// The class of the drives that `drive_classes` does not name.
    drive_class: Option<DriveClass>,
    /// Drive classes by folder.
    #[serde(default, deserialize_with = "values::drive_classes")]
    pub(super) drive_classes: BTreeMap<String, DriveClass>,
}

/// `[[policy]]`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PolicyEntry {
    name: Spanned<String>,
    #[serde(deserialize_with = "values::parsed")]
    pub(super) layout: Layout,
    #[serde(default, deserialize_with = "values::size")]
    pub(super) small_objects_below: Option<u64>,
    pub(super) small_copies: Option<u8>,
    pub(super) quorum: Option<u8>,
    pub(super) protect: Option<FailureDomain>,
    pub(super) drive_class: Option<DriveClass>,
    #[serde(default, deserialize_with = "values::rules")]
    pub(super) rules: Option<Vec<RuleView>>,
    #[serde(default, deserialize_with = "values::region_copies")]
    pub(super) region_copies: Option<Vec<PolicyRegionView>>,
    #[serde(default, deserialize_with = "values::canonical::<_, CommitMode>")]
    pub(super) commit: Option<String>,
    #[serde(default, deserialize_with = "values::copy_filters")]
    pub(super) copy_filters: Option<Vec<ObjectFilter>>,
    /// The replication objective: the time in seconds within which objects should reach the other
    /// regions. 0 removes the objective.
    #[serde(default, deserialize_with = "values::objective")]
    pub(super) objective: Option<u64>,
    #[serde(default, deserialize_with = "values::copies_on_demand")]
    pub(super) copies_on_demand: Option<Vec<DemandRuleView>>,
}

impl PolicyEntry {
    fn prefix_warnings(&self) -> impl Iterator<Item = String> {
        let rules = self.rules.iter().flatten().map(|it| ("rules", &it.prefix));
        let filters = self.copy_filters.iter().flatten();
        let prefixes = rules.chain(filters.map(|it| ("copy_filters", &it.prefix)));
        prefixes.filter_map(|(setting, prefix)| {
            let (name, warning) = (self.name.get_ref(), prefix_warning(prefix)?);
            Some(format!("`{setting}` of policy {name}: {warning}"))
        })
    }
}

/// `[[worker]]`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WorkerEntry {
    name: Spanned<String>,
    /// The percentage of time for which the worker may work.
    pub(super) pace: u8,
}

impl WorkerEntry {
    pub(super) fn name(&self) -> &str {
        self.name.get_ref()
    }
}

/// Defines `BucketEntry` with a field for each on/off setting in the table of bucket switches.
macro_rules! bucket_entry {
    ($($switch:ident),+) => {
        /// `[[bucket]]`.
        #[derive(Debug, Clone, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub(super) struct BucketEntry {
            name: Spanned<String>,
            /// The owning account, by name or id. Only `holdfast admin bucket move` changes it later.
            pub(super) account: Option<String>,
            pub(super) policy: Option<String>,
            #[serde(default, deserialize_with = "values::quota")]
            pub(super) quota: Option<QuotaView>,
            #[serde(default, deserialize_with = "values::rate_limit")]
            pub(super) rate_limit: Option<RateLimitView>,
            #[serde(default, deserialize_with = "values::canonical::<_, ReadMode>")]
            pub(super) read_mode: Option<String>,
            $($switch: Option<bool>,)+
            versioning: Option<bool>,
            /// `Some(None)` means that the bucket must have no object lock.
            #[serde(default, deserialize_with = "retention::object_lock")]
            pub(super) object_lock: Option<Option<ObjectLockView>>,
            pub(super) lifecycle: Option<Vec<LifecycleRuleView>>,
            /// The regions to which the bucket's data is confined. An empty set allows all regions.
            pub(super) regions: Option<BTreeSet<Region>>,
            /// The *published* prefixes, whose objects anyone may read. The empty prefix stands for
            /// the whole bucket.
            #[serde(default, deserialize_with = "iam::public")]
            pub(super) public: Option<BTreeSet<String>>,
            /// The bucket policy, apart from the published prefixes. An empty string means no policy.
            pub(super) access_policy: Option<String>,
            #[serde(default, deserialize_with = "history::period")]
            pub(super) history_window: Option<OrOff>,
            #[serde(default, deserialize_with = "history::max_size")]
            pub(super) history_max_size: Option<OrOff>,
            #[serde(default, deserialize_with = "history::period")]
            pub(super) change_feed: Option<OrOff>,
            #[serde(default, deserialize_with = "history::schedules")]
            pub(super) snapshot_schedules: Option<Vec<ScheduleView>>,
            pub(super) cache: Option<CacheEntry>,
            cors: Option<Vec<CorsRuleView>>,
            encryption: Option<EncryptionView>,
            tags: Option<BTreeMap<String, String>>,
            pub(super) events: Option<Vec<EventRuleView>>,
            website: Option<WebsiteView>,
        }

        impl BucketEntry {
            /// Returns the file's value for `switch`, or `None` if the file omits it.
            pub(super) fn switch(&self, switch: &Switch) -> Option<bool> {
                match switch.name {
                    $(stringify!($switch) => self.$switch,)+
                    _ => None,
                }
            }
        }
    };
}
with_switch_names!(bucket_entry);

impl NodeEntry {
    /// Returns the class of the drive in `folder`, or `None` if the file sets no class.
    pub(super) fn class_of(&self, folder: &str) -> Option<&DriveClass> {
        self.drive_classes.get(folder).or(self.drive_class.as_ref())
    }

    pub(super) fn name(&self) -> &str {
        self.name.get_ref()
    }
}

impl PolicyEntry {
    pub(super) fn name(&self) -> &str {
        self.name.get_ref()
    }

    /// Returns a change with all settings that the file gives for this policy.
    pub(super) fn to_change(&self) -> PolicyChange {
        PolicyChange {
            name: Some(self.name().to_owned()),
            layout: Some(self.layout.to_string()),
            small_below_bytes: self.small_objects_below,
            small_copies: self.small_copies,
            quorum: self.quorum,
            protect: self.protect,
            drive_class: self.drive_class.clone(),
            rules: self.rules.clone(),
            regions: self.region_copies.clone(),
            commit: self.commit.clone(),
            filters: self.copy_filters.clone(),
            objective_seconds: self.objective,
            on_demand: self.copies_on_demand.clone(),
            force: false,
        }
    }
}

impl BucketEntry {
    pub(super) fn name(&self) -> &str {
        self.name.get_ref()
    }

    pub(super) fn configuration(&self) -> BucketConfiguration {
        BucketConfiguration {
            cors: self.cors.clone(),
            encryption: self.encryption.clone(),
            tags: self.tags.clone(),
            events: self.events.clone(),
            website: self.website.clone(),
        }
    }

    /// A warning for each prefix that is unlikely to match.
    fn prefix_warnings(&self) -> impl Iterator<Item = String> {
        let published = self.public.iter().flatten().map(|it| ("public", it));
        let expiring = self
            .lifecycle
            .iter()
            .flatten()
            .map(|it| ("lifecycle", &it.prefix));
        let events = self
            .events
            .iter()
            .flatten()
            .map(|it| ("events", &it.prefix));
        published
            .chain(expiring)
            .chain(events)
            .filter_map(|(setting, prefix)| {
                Some(format!(
                    "`{setting}` of bucket {}: {}",
                    self.name(),
                    prefix_warning(prefix)?
                ))
            })
    }
}

impl ClusterFile {
    /// Reads a cluster file without loading the documents and secrets that it refers to.
    pub(super) fn read_without_includes(file: &Path) -> anyhow::Result<Self> {
        let name = file.display();
        let text =
            read_text(file).map_err(|error| anyhow::anyhow!("can't read {name}: {error}"))?;
        Self::parse(&text).map_err(|invalid| anyhow::anyhow!("{name}: {invalid}"))
    }

    pub(super) fn read(file: &Path) -> anyhow::Result<Self> {
        let (name, mut parsed) = (file.display(), Self::read_without_includes(file)?);
        let folder = file.parent().unwrap_or(Path::new("."));
        let loaded = parsed
            .load_documents(folder)
            .and_then(|()| parsed.load_links(folder))
            .and_then(|()| parsed.load_webhooks(folder))
            .and_then(|()| parsed.load_keys(folder));
        loaded.map_err(|error| anyhow::anyhow!("{name}: {error:#}"))?;
        parsed.path = std::path::absolute(file)?.display().to_string();
        Ok(parsed)
    }

    pub(super) fn parse(text: &str) -> Result<Self, Invalid> {
        // The parser would keep the editor's line endings inside multi-line documents.
        let text = &text.replace("\r\n", "\n");
        let mut file: Self = toml::from_str(text).map_err(|error| Invalid {
            at: error.span().map(|span| position(text, span.start)),
            reason: friendly_message(error.message()),
        })?;
        if file.node.is_empty()
            && file.policy.is_empty()
            && file.bucket.is_empty()
            && file.gateway.is_none()
            && file.worker.is_empty()
            && file.link.is_empty()
            && file.webhook.is_empty()
            && !file.has_bandwidth()
            && !file.has_iam()
        {
            return Err(Invalid {
                at: None,
                reason: format!("the file describes nothing. For example:\n\n{SAMPLE}"),
            });
        }
        file.locate_directories();
        file.check(text)?;
        let bucket_warnings = file.bucket.iter().flat_map(BucketEntry::prefix_warnings);
        let policy_warnings = file.policy.iter().flat_map(PolicyEntry::prefix_warnings);
        file.warnings = bucket_warnings.chain(policy_warnings).collect();
        Ok(file)
    }

    fn check(&self, text: &str) -> Result<(), Invalid> {
        check_names("node", text, self.node.iter().map(|it| &it.name))?;
        check_names("policy", text, self.policy.iter().map(|it| &it.name))?;
        check_names("bucket", text, self.bucket.iter().map(|it| &it.name))?;
        check_names("worker", text, self.worker.iter().map(|it| &it.name))?;
        check_names("link", text, self.link.iter().map(|it| &it.name))?;
        check_names("webhook", text, self.webhook.iter().map(|it| &it.name))?;
        self.check_regions(text)?;
        self.check_iam(text)?;
        self.check_roles(text)?;
        if let Some(worker) = self.worker.iter().find(|it| !(1..=100).contains(&it.pace)) {
            let reason = "`pace` is a percentage from 1 to 100".to_owned();
            return Err(invalid_at(text, &worker.name, reason));
        }
        for policy in &self.policy {
            let checked = policy.to_change().new_policy();
            checked.map_err(|error| invalid_at(text, &policy.name, error.to_string()))?;
        }
        for bucket in &self.bucket {
            if !is_bucket_name(bucket.name()) {
                let name = bucket.name();
                let reason = format!(
                    "`{name}` is not a valid bucket name: use 3 to 63 of a-z, 0-9, `.` and `-`"
                );
                return Err(invalid_at(text, &bucket.name, reason));
            }
            let history = bucket.history(&HistorySettingsView::default()).validate();
            history.map_err(|error| invalid_at(text, &bucket.name, error.to_string()))?;
            if let Some(reason) = bucket.retention_problem() {
                return Err(invalid_at(text, &bucket.name, reason));
            }
            if let Err(error) = bucket.configuration().to_s3() {
                let reason = format!("bucket {}: {error}", bucket.name());
                return Err(invalid_at(text, &bucket.name, reason));
            }
            if bucket.account.as_deref() == Some("") {
                let reason = "`account` is empty; leave it out for the first account".to_owned();
                return Err(invalid_at(text, &bucket.name, reason));
            }
        }
        for node in &self.node {
            if node.zone.as_deref() == Some("") {
                let reason = format!("the zone of node {} is empty", node.name());
                return Err(invalid_at(text, &node.name, reason));
            }
            let is_listed = |folder: &&String| node.drives.iter().flatten().any(|it| it == *folder);
            if let Some(folder) = node.drive_classes.keys().find(|it| !is_listed(it)) {
                let reason = format!(
                    "`drive_classes` of node {} names `{folder}`: list it under `drives` too",
                    node.name()
                );
                return Err(invalid_at(text, &node.name, reason));
            }
            let mut seen = BTreeSet::new();
            for drive in node.drives.iter().flatten() {
                let reason = match drive {
                    path if !path.starts_with('/') => "is not an absolute path",
                    path if !seen.insert(path) => "is listed twice",
                    _ => continue,
                };
                let reason = format!("drive `{drive}` of node {} {reason}", node.name());
                return Err(invalid_at(text, &node.name, reason));
            }
        }
        Ok(())
    }
}

/// Checks that each name is valid and occurs only once.
fn check_names<'a>(
    kind: &str,
    text: &str,
    names: impl Iterator<Item = &'a Spanned<String>>,
) -> Result<(), Invalid> {
    let mut seen = BTreeSet::new();
    for name in names {
        let plain = name.get_ref();
        if plain.is_empty() || plain.contains(|it: char| it == '/' || it.is_whitespace()) {
            return Err(invalid_at(
                text,
                name,
                format!("`{plain}` is not a valid {kind} name"),
            ));
        }
        if !seen.insert(plain) {
            let reason = format!("{kind} {plain} is defined twice");
            return Err(invalid_at(text, name, reason));
        }
    }
    Ok(())
}

fn invalid_at(text: &str, spanned: &Spanned<String>, reason: String) -> Invalid {
    Invalid {
        at: Some(position(text, spanned.span().start)),
        reason,
    }
}

/// Replaces the TOML parser's unhelpful messages for some frequent mistakes.
fn friendly_message(message: &str) -> String {
    for (original, better) in [
        (
            "unknown field `minio_compat`",
            "put minio_compat in the section [gateway]",
        ),
        (
            "expected `minio_compat`",
            "[gateway] takes only minio_compat here: put other settings in each gateway's configuration file",
        ),
        (
            "invalid type: map, expected a sequence",
            "write the section with two brackets, like [[node]], [[policy]] or [[bucket]]",
        ),
        ("expected a sequence", "expected a list: [ ... ]"),
        // The parser's message for `name = n1`.
        ("expected `nan`", "put text in quotes, like \"n1\""),
    ] {
        if message.contains(original) {
            return better.to_owned();
        }
    }
    message.to_owned()
}

const SAMPLE: &str = r#"[[node]]
name = "n1"
address = "n1:9100"
zone = "a"

[[policy]]
name = "video"
layout = "4+2"
protect = "zone"

[[bucket]]
name = "films"
policy = "video"
quota = { bytes = "500GiB" }
"#;

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_error(text: &str) -> String {
        ClusterFile::parse(text).unwrap_err().to_string()
    }

    #[test]
    fn documented_examples_and_the_sample_parse() {
        let manual = include_str!("../../../../docs/cluster-file.md");
        let examples: Vec<&str> = manual.split("```toml\n").skip(1).collect();
        assert!(examples.len() >= 3);
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("bind-password"), "secret\n").unwrap();
        for example in examples {
            let mut file = ClusterFile::parse(example.split_once("```").unwrap().0).unwrap();
            file.load_documents(folder.path()).unwrap();
        }
        let sample = ClusterFile::parse(SAMPLE).unwrap();
        assert_eq!(sample.bucket[0].quota.unwrap().bytes, Some(500 << 30));
    }

    fn decoded(saved: &str) -> String {
        holdfast_runtime::decode_text(saved.as_bytes()).unwrap()
    }

    #[test]
    fn byte_order_mark_and_crlf_are_accepted() {
        let windows = format!("\u{feff}{}", SAMPLE.replace('\n', "\r\n"));
        let file = ClusterFile::parse(&decoded(&windows)).unwrap();
        assert_eq!(file.node[0].name(), "n1");
        let wrong = format!("\u{feff}{}", "[[node]]\r\nname = \"n1\"\r\nzne = \"a\"\r\n");
        assert!(parse_error(&decoded(&wrong)).starts_with("line 3, column 1: unknown field `zne`"));
    }

    #[test]
    fn a_star_in_a_prefix_stays_literal_and_causes_a_warning() {
        let text = "[[bucket]]\nname = \"films\"\npublic = [\"a/*\", \"b/\"]\n\
                    lifecycle = [{ prefix = \"*.tmp\", expire_days = 1 }]";
        let file = ClusterFile::parse(text).unwrap();
        assert!(file.bucket[0].public.as_ref().unwrap().contains("a/*"));
        let [public, lifecycle] = &file.warnings[..] else {
            panic!("{:?}", file.warnings);
        };
        assert!(public.starts_with("`public` of bucket films: the * in \"a/*\" is no wildcard"));
        assert!(lifecycle.starts_with("`lifecycle` of bucket films: the * in \"*.tmp\""));
    }

    #[test]
    fn a_path_or_url_as_a_prefix_causes_a_warning() {
        let text = "[[bucket]]\nname = \"films\"\npublic = [\"s3://films/img/\"]\n\
                    [[policy]]\nname = \"p\"\nlayout = \"4+2\"\n\
                    rules = [{ prefix = \"/logs/\", layout = \"copies:3\" }]";
        let file = ClusterFile::parse(text).unwrap();
        let [public, rules] = &file.warnings[..] else {
            panic!("{:?}", file.warnings);
        };
        assert!(public.contains("\"s3://films/img/\" names a bucket"));
        assert!(rules.starts_with("`rules` of policy p: \"/logs/\" begins like a path"));
    }

    #[test]
    fn settings_that_the_server_would_refuse_are_refused_with_the_file() {
        for (setting, expected) in [
            ("lifecycle = [{ expire_days = 0 }]", "positive integer"),
            ("lifecycle = [{ noncurrent_days = 0 }]", "positive integer"),
            ("lifecycle = [{ prefix = \"a/\" }]", "At least one action"),
            (
                "object_lock = { mode = \"governance\", days = 0 }",
                "`object_lock` of bucket films",
            ),
            (
                "cors = [{ origins = ['*'], methods = ['get'] }]",
                "`cors`: Found unsupported HTTP method",
            ),
            (
                "encryption = { algorithm = 'AES256', kms_key = 'k' }",
                "`encryption`: a KMSMasterKeyID is not applicable",
            ),
            ("tags = { 'aws:a' = 'b' }", "`tags`: System tags"),
            (
                "events = [{ webhook = 'a', on = ['s3:*'] }]",
                "`events`: A specified event",
            ),
            (
                "website = { error = '404.html' }",
                "`website`: A value for IndexDocument",
            ),
        ] {
            let message = parse_error(&format!("[[bucket]]\nname = \"films\"\n{setting}"));
            assert!(
                message.starts_with("line 2") && message.contains(expected),
                "{message}"
            );
        }
    }

    #[test]
    fn empty_file_error_shows_an_example() {
        for text in ["", "\u{feff}", "# later\r\n", "node = []"] {
            let message = parse_error(&decoded(text));
            assert!(message.contains("describes nothing"), "{message}");
            assert!(message.contains("[[node]]\nname = \"n1\""), "{message}");
        }
    }

    #[test]
    fn errors_include_the_line_and_column() {
        let node = "[[node]]\nname = \"n1\"\n";
        for (text, expected) in [
            ("[[nodes]]", "line 1, column 3: unknown field `nodes`"),
            ("[node]\nname = \"a\"", "line 1, column "),
            (
                format!("{node}{node}").as_str(),
                "line 4, column 8: node n1 is defined twice",
            ),
            (
                format!("{node}drives = [\"/a\", \"/a/\"]").as_str(),
                "line 2, column 8: drive `/a` of node n1 is listed twice",
            ),
            (
                format!("{node}drives = [\"a\"]").as_str(),
                "line 2, column 8: drive `a` of node n1 is not an absolute path",
            ),
            (
                format!("{node}address = \"n1/x\"").as_str(),
                "line 3, column 11: `n1/x` is not a storage node address",
            ),
            (
                "[[policy]]\nname = \"v\"\nlayout = \"4x2\"",
                "line 3, column 10: `4x2` is not a layout",
            ),
            ("[[region]]\nname = \"West\"", "line 2, column 8: "),
            (
                "[[policy]]\nname = \"v\"\nlayout = \"4+2\"\ncommit = \"synch\"",
                "line 4, column 10: ",
            ),
            (
                "[[policy]]\nname = \"v\"\nlayout = \"4+2\"\nobjective = \"soon\"",
                "line 4, column 13: not a duration",
            ),
            (
                "[[bandwidth_limit]]\nfrom = \"a\"\nto = \"a\"\nbytes_per_second = \"1MiB/s\"",
                "line 2, column 8: `from` and `to` must be different",
            ),
            (
                "[[worker]]\nname = \"repair\"\npace = 0",
                "line 2, column 8: `pace` is a percentage",
            ),
            (
                "[[policy]]\nname = \"v\"",
                "line 1, column 1: missing field `layout`",
            ),
            (
                "[[bucket]]\nname = \"films\"\nquota = { bytes = \"much\" }",
                "line 3, column 19: not a size",
            ),
            (
                "[[bucket]]\nname = \"b\"\nquota = { byte = 1 }",
                "line 3, column 11: unknown field `byte`",
            ),
            (
                "[[bucket]]\nname = \"films\"\nhistory_window = \"7\"",
                "line 3, column 18: give a unit",
            ),
            (
                "[[bucket]]\nname = \"films\"\nsnapshot_schedules = [{ every = \"1h\", keep = 0 }]",
                "line 2, column 8: a schedule keeps 1 to",
            ),
            (
                "[[user]]\nname = \"a\"\n[[user]]\nname = \"A\"",
                "line 4, column 8: user A is defined twice",
            ),
            (
                "[[account]]\nname = \"a\"\nid = \"42\"",
                "line 3, column 6: an account id has 12 digits",
            ),
            (
                "[[account]]\nname = 'a'\nid = '200000000002'\n[[account]]\nname = 'b'\nid = '200000000002'",
                "line 5, column 8: the id 200000000002 is given to two accounts",
            ),
            (
                "[[user]]\nname = \"a\"\nsecret_key = \"s\"",
                "line 3, column 1: unknown field `secret_key`",
            ),
            (
                "[[bucket]]\nname = \"films\"\npublic = [\"\"]",
                "line 3, column 10: a prefix is empty",
            ),
            (
                "[[bucket]]\nname = \"\"",
                "line 2, column 8: `` is not a valid bucket name",
            ),
            (
                "[[node]]\nname = \"n 1\"",
                "line 2, column 8: `n 1` is not a valid node name",
            ),
            (
                "[[node]]\nname = n1",
                "line 2, column 8: put text in quotes",
            ),
            (
                format!("{node}zone = \"\"").as_str(),
                "line 2, column 8: the zone of node n1 is empty",
            ),
            (
                format!("{node}drives = \"/a\"").as_str(),
                "line 3, column 10: expected a list",
            ),
            (
                "[[bucket]]\nname = \"Films\"",
                "line 2, column 8: `Films` is not a valid bucket name",
            ),
            (
                "[[bucket]]\nname = \"films\"\nquota = \"5GiB\"",
                "line 3, column 9: invalid type: string \"5GiB\", expected { bytes = ",
            ),
            (
                "[[policy]]\nname = \"MyPolicy\"\nlayout = \"4+2\"",
                "line 2, column 8: a policy name has",
            ),
        ] {
            let message = parse_error(text);
            assert!(message.starts_with(expected), "{text:?}: {message}");
        }
        assert!(parse_error("[node]\nname = \"a\"").contains("two brackets"));
    }
}
