//! Computes the changes that make a cluster match its *cluster file*, the TOML description that
//! `holdfast admin apply` takes.
//!
//! The only inputs are the file, the cluster's current state and the notes. A *note* is the value
//! that `apply` last set for one setting, stored on the server under a name such as
//! `bucket/films/policy`. All notes together are the *applied record*.
//!
//! A plan keeps no state. After some changes, `apply` reads the cluster and plans again until no
//! change is left, so a run may be interrupted at any point.
//!
//! A setting that still has its last applied value follows the file. Any other value was set by
//! hand, and is left unchanged unless `--yes` is given.

mod account_limits;
mod bandwidth;
mod bucket_access;
mod buckets;
mod caches;
mod configuration;
mod difference;
mod gateway;
mod grants;
pub(super) mod history;
pub(super) mod iam;
pub(super) mod keys;
pub(super) mod links;
mod nodes;
mod policies;
mod preview;
pub(super) mod regions;
mod retention;
pub(super) mod webhooks;
mod workers;

use std::collections::BTreeMap;

use holdfast_admin_api::buckets::BucketView;
use holdfast_admin_api::buckets::configuration::BucketConfiguration;
use holdfast_admin_api::buckets::retention::RetentionView;
use holdfast_admin_api::endpoint::ApiRequest;
use holdfast_admin_api::iam::account_limits::AccountLimitsView;
use holdfast_admin_api::iam::bucket_access::BucketAccessView;
use holdfast_admin_api::iam::entities::EntityView;
use holdfast_admin_api::links::caches::CacheView;
use holdfast_admin_api::links::registry::LinkView;
use holdfast_admin_api::maintenance::workers::WorkersView;
use holdfast_admin_api::regions::bandwidth::BandwidthLimitView;
use holdfast_admin_api::regions::{RegionView, RegionsView};
use holdfast_admin_api::settings::gateways::GatewaySettingsView;
use holdfast_admin_api::storage::drives::DriveView;
use holdfast_admin_api::storage::nodes::NodeView;
use holdfast_admin_api::storage::policies::PolicyView;
use holdfast_admin_api::webhooks::WebhookView;
use holdfast_identity::policy_json;
use serde::Serialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

pub(super) use self::difference::Difference;
use self::preview::Effect;
pub(super) use self::preview::preview;
use super::file::{BucketEntry, ClusterFile};

/// The current state of the cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct Cluster {
    pub(super) nodes: Vec<NodeView>,
    pub(super) drives: Vec<DriveView>,
    pub(super) policies: Vec<PolicyView>,
    pub(super) buckets: Vec<BucketView>,
    /// `None` if the regions were not read. They are read only if the file mentions regions, or
    /// lists nodes in a cluster that has nodes in other regions.
    pub(super) regions: Option<RegionsView>,
    /// `None` if the file does not manage bandwidth limits.
    pub(super) bandwidth_limits: Option<Vec<BandwidthLimitView>>,
    /// `None` if the file has no `[gateway]`.
    pub(super) gateway: Option<GatewaySettingsView>,
    /// `None` if the file has no `[[worker]]`.
    pub(super) workers: Option<WorkersView>,
    /// `None` if the file has no `[[link]]`.
    pub(super) links: Option<Vec<LinkView>>,
    /// All caches, if the file has one.
    pub(super) caches: Vec<CacheView>,
    /// The links that have the file's access key but a different secret.
    pub(super) outdated_secrets: Vec<String>,
    /// The note names of the directories that lack the file's bind password.
    pub(super) outdated_passwords: Vec<String>,
    /// `None` if the file has no `[[webhook]]` and no events.
    pub(super) webhooks: Option<Vec<WebhookView>>,
    /// The webhooks that lack the file's token.
    pub(super) outdated_tokens: Vec<String>,
    /// CORS rules, encryption, tags, events and website by bucket name, for the buckets where the
    /// file sets any of them. If a webhook may be pruned, for all readable buckets.
    pub(super) configurations: BTreeMap<String, BucketConfiguration>,
    /// Read modes by bucket name, for the buckets whose read mode the file sets.
    pub(super) read_modes: BTreeMap<String, String>,
    /// Histories by bucket name, for the buckets whose history the file configures.
    pub(super) histories: BTreeMap<String, history::BucketHistory>,
    /// All accounts, if the file names the owner of a bucket or has grants.
    pub(super) accounts: Vec<EntityView>,
    /// Access settings by bucket name, for the buckets whose access the file configures.
    pub(super) access: BTreeMap<String, BucketAccessView>,
    /// Versioning, object lock and lifecycle by bucket name, for the buckets where the file sets
    /// any of them.
    pub(super) retention: BTreeMap<String, RetentionView>,
    /// Access key ids by the user's note name, for the users whose keys the file lists.
    pub(super) keys: BTreeMap<String, Vec<String>>,
    /// The file's keys that already exist with a different secret.
    pub(super) keys_with_other_secrets: Vec<String>,
    /// The file's keys that exist, but are disabled or expired.
    pub(super) unusable_keys: Vec<String>,
    /// IAM entities by note name, or `None` if they were not read.
    pub(super) iam: Option<BTreeMap<String, EntityView>>,
    /// Limits by the account's name in the file, for the accounts whose limits the file sets.
    pub(super) account_limits: BTreeMap<String, AccountLimitsView>,
    /// The last applied values by note name. For example, `bucket/films/policy` maps to the name of
    /// a policy.
    pub(super) applied: BTreeMap<String, String>,
    /// Whether the nodes were queried for their zones in this run. Otherwise the stored zones may
    /// be stale.
    pub(super) zones_are_fresh: bool,
}

/// The kinds of change that need a command-line flag.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct PlanOptions {
    /// `--yes`: override manual changes, and make changes that destroy history.
    pub(super) override_manual: bool,
    /// `--prune`: remove the items that the file does not name.
    pub(super) prune: bool,
    /// `--force`: accept policies that the drives can't hold.
    pub(super) force: bool,
}

/// The changes to make, and the differences from the file that this run does not resolve.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
    /// Differences from the file that are deliberately left unchanged.
    pub(super) left: Vec<Remark>,
    /// Differences from the file that only an operator can resolve.
    pub(super) problems: Vec<Remark>,
}

/// The kinds of change, in execution order. A policy needs drives and a bucket needs its policy.
/// Pruning comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Stage {
    Region,
    Node,
    Drive,
    Policy,
    Account,
    Identity,
    Grant,
    Revoke,
    Bucket,
    BucketSetting,
    BucketAccess,
    Key,
    Link,
    Cache,
    AccountGrant,
    Prune,
}

/// One request to the admin API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) stage: Stage,
    /// Description of the change. It is unique, so it also identifies the change.
    pub(super) description: String,
    /// The old and new values of the settings that the change affects, for display.
    pub(super) differences: Vec<Difference>,
    /// The result that a dry run assumes for this change. It is set if later changes depend on it.
    effect: Option<Effect>,
    pub(super) request: ApiRequest,
}

impl Change {
    fn add_differences(&mut self, differences: impl IntoIterator<Item = Difference>) {
        self.differences.extend(differences);
    }

    fn with_effect(&mut self, effect: Effect) -> &mut Self {
        self.effect = Some(effect);
        self
    }
}

/// An item that differs from the file, and the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Remark {
    pub(super) what: String,
    pub(super) reason: String,
}

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions) -> Plan {
    let mut plan = Plan::default();
    regions::plan(file, cluster, options, &mut plan);
    nodes::plan(file, cluster, options, &mut plan);
    policies::plan(file, cluster, options, &mut plan);
    buckets::plan(file, cluster, options, &mut plan);
    bucket_access::plan(file, cluster, options, &mut plan);
    history::plan(file, cluster, options, &mut plan);
    retention::plan(file, cluster, options, &mut plan);
    iam::plan(file, cluster, options, &mut plan);
    keys::plan(file, cluster, options, &mut plan);
    account_limits::plan(file, cluster, options, &mut plan);
    bandwidth::plan(file, cluster, options, &mut plan);
    links::plan(file, cluster, options, &mut plan);
    caches::plan(file, cluster, options, &mut plan);
    gateway::plan(file, cluster, options, &mut plan);
    workers::plan(file, cluster, options, &mut plan);
    webhooks::plan(file, cluster, options, &mut plan);
    grants::plan(file, cluster, options, &mut plan);
    iam::check_account_ids(file, cluster, &mut plan);
    plan.changes.sort_by_key(|change| change.stage);
    plan
}

/// Returns the updates to the applied record for the cluster's current state. `None` removes a
/// note.
pub(super) fn notes(file: &ClusterFile, cluster: &Cluster) -> BTreeMap<String, Option<String>> {
    let mut current = Notes::new();
    regions::note(file, cluster, &mut current);
    bandwidth::note(file, cluster, &mut current);
    links::note(file, cluster, &mut current);
    caches::note(file, cluster, &mut current);
    gateway::note(file, cluster, &mut current);
    workers::note(file, cluster, &mut current);
    webhooks::note(file, cluster, &mut current);
    grants::note(file, cluster, &mut current);
    nodes::note(file, cluster, &mut current);
    policies::note(file, cluster, &mut current);
    buckets::note(file, cluster, &mut current);
    bucket_access::note(file, cluster, &mut current);
    history::note(file, cluster, &mut current);
    iam::note(file, cluster, &mut current);
    keys::note(file, cluster, &mut current);
    retention::note(file, cluster, &mut current);
    account_limits::note(file, cluster, &mut current);
    let is_deleted = |name: &&String| !is_in_file(file, name) && !cluster.item_exists(name);
    let deleted = cluster.applied.keys().filter(is_deleted);
    let mut notes: BTreeMap<_, _> = deleted.map(|name| (name.clone(), None)).collect();
    current.retain(|name, value| cluster.applied.get(name) != Some(value));
    notes.extend(current.into_iter().map(|(name, value)| (name, Some(value))));
    notes
}

/// Returns whether the file names the item that `note` refers to.
fn is_in_file(file: &ClusterFile, note: &str) -> bool {
    let (kind, rest) = note.split_once('/').unwrap_or((note, ""));
    let name = rest.split('/').next().unwrap_or_default();
    match kind {
        "node" => file.node.iter().any(|it| it.name() == name),
        "drive" => file.node.iter().any(|it| {
            let path = rest.strip_prefix(name).and_then(|it| it.strip_prefix('/'));
            let drives = it.drives.iter().flatten();
            it.name() == name && drives.into_iter().any(|drive| Some(drive.as_str()) == path)
        }),
        "policy" => file.policy.iter().any(|it| it.name() == name),
        "iam" => iam::is_named(file, note),
        "region" => regions::is_named(file, name),
        "bandwidth" => bandwidth::is_named(file, note),
        "link" => file.link.iter().any(|it| it.name() == name),
        "webhook" => webhooks::is_named(file, name),
        "worker" => file.worker.iter().any(|it| it.name() == name),
        _ => file.bucket.iter().any(|it| it.name() == name),
    }
}

impl Cluster {
    /// Returns whether the item that `note` refers to exists. An item of a kind that was not read
    /// is assumed to exist.
    fn item_exists(&self, note: &str) -> bool {
        let (kind, rest) = note.split_once('/').unwrap_or((note, ""));
        let name = rest.split('/').next().unwrap_or_default();
        match kind {
            "node" => self.nodes.iter().any(|it| it.name == name),
            "drive" => self
                .drives
                .iter()
                .any(|it| rest == format!("{}/{}", it.node, it.path)),
            "policy" => self.policies.iter().any(|it| it.name == name),
            "iam" => self.iam.is_none() || self.entity(iam::entity_of(note)).is_some(),
            "region" => self.regions.is_none() || self.region(name).is_some(),
            "bandwidth" => bandwidth::may_exist(self, note),
            "link" => self.links.is_none() || links::find(self, name).is_some(),
            "webhook" => self.webhooks.is_none() || webhooks::find(self, name).is_some(),
            "worker" | "gateway" => true,
            _ => self.buckets.iter().any(|it| it.name == name),
        }
    }

    fn region(&self, name: &str) -> Option<&RegionView> {
        let regions = &self.regions.as_ref()?.regions;
        regions.iter().find(|it| it.name == name)
    }

    /// Returns the account with this name or id.
    fn account(&self, given: &str) -> Option<&EntityView> {
        let mut accounts = self.accounts.iter();
        accounts.find(|it| it.id == given || it.name.eq_ignore_ascii_case(given))
    }

    pub(super) fn entity(&self, note: &str) -> Option<&EntityView> {
        self.iam.as_ref()?.get(note)
    }

    /// Returns whether an earlier run of `apply` recorded `note`.
    fn was_applied(&self, note: &str) -> bool {
        self.applied.contains_key(note)
    }
}

/// One setting of an item, with its current and its desired value.
struct Setting {
    /// The name in the applied record, such as `bucket/films/policy`.
    note: String,
    now: String,
    /// The value in the file, or `None` if the file omits the setting.
    wanted: Option<String>,
    /// The default value, which the setting has until it is first changed.
    default_value: Option<String>,
    /// The two values in readable form, if `now` and `wanted` are unsuitable for display, as hashes
    /// are.
    words: Option<Difference>,
}

impl Setting {
    fn matches_file(&self) -> bool {
        self.wanted.as_ref().is_none_or(|it| *it == self.now)
    }

    /// Returns whether the file may change the setting. Without `--yes`, the setting must still
    /// have its last applied value, or its default if no value was recorded.
    fn may_change(&self, cluster: &Cluster, options: PlanOptions) -> bool {
        let last_applied = cluster
            .applied
            .get(&self.note)
            .or(self.default_value.as_ref());
        options.override_manual || last_applied == Some(&self.now)
    }

    /// Returns the last part of the note name, such as `policy` for `bucket/films/policy`.
    fn name(&self) -> &str {
        self.note.rsplit('/').next().unwrap_or_default()
    }

    fn wanted(&self) -> &str {
        self.wanted.as_ref().unwrap_or(&self.now)
    }

    fn difference(&self) -> Difference {
        let of_values = || Difference::of_values(self.name(), &self.now, self.wanted());
        self.words.clone().unwrap_or_else(of_values)
    }

    /// Adds the note for this setting. If the file has the setting, the value is recorded once the
    /// cluster has that value. If the file omits the setting, the first value seen is recorded. If
    /// the file adds the setting later, a manual change in between is then detected.
    fn note(self, cluster: &Cluster, notes: &mut Notes) {
        let is_first = !cluster.was_applied(&self.note);
        if self.matches_file() && (self.wanted.is_some() || is_first) {
            notes.insert(self.note, self.now);
        }
    }
}

/// Applied values by note name.
type Notes = BTreeMap<String, String>;

impl Plan {
    /// Returns the changes to make before planning again: the untried ones of the earliest stage.
    pub(super) fn next_step(&self, was_tried: impl Fn(&Change) -> bool) -> Vec<Change> {
        let mut untried = self.changes.iter().filter(|it| !was_tried(it)).peekable();
        let stage = untried.peek().map(|it| it.stage);
        untried
            .take_while(|it| Some(it.stage) == stage)
            .cloned()
            .collect()
    }

    fn add_change<V>(
        &mut self,
        stage: Stage,
        description: String,
        request: ApiRequest<V>,
    ) -> &mut Change {
        self.changes.push_mut(change(stage, description, request))
    }

    /// Reports a manual change that is left in place.
    fn keep_manual_change(&mut self, what: String, reason: &str) {
        self.leave_unchanged(what, format!("{reason} (override with --yes)"));
    }

    fn leave_unchanged(&mut self, what: String, reason: impl Into<String>) {
        let reason = reason.into();
        self.left.push(Remark { what, reason });
    }

    fn add_problem(&mut self, what: String, reason: impl Into<String>) {
        let reason = reason.into();
        self.problems.push(Remark { what, reason });
    }

    fn has_problem(&self, what: &str) -> bool {
        self.problems.iter().any(|it| it.what == what)
    }

    /// Returns the file's buckets that have an entry in `states`, each with that entry. A bucket
    /// for which the plan already has a problem is skipped, because it may belong to another
    /// account.
    fn existing<'a, T>(
        &self,
        file: &'a ClusterFile,
        states: &'a BTreeMap<String, T>,
    ) -> Vec<(&'a BucketEntry, &'a T)> {
        let entries = file.bucket.iter();
        let entries = entries.filter(|it| !self.has_problem(&format!("bucket {}", it.name())));
        entries
            .filter_map(|it| Some((it, states.get(it.name())?)))
            .collect()
    }

    /// Returns the differing settings that the file may change. The other differing settings are
    /// reported as manual changes.
    fn changing<'a>(
        &mut self,
        what: &str,
        settings: &'a [Setting],
        cluster: &Cluster,
        options: PlanOptions,
    ) -> Vec<&'a Setting> {
        let changing = |it: &&Setting| self.needs_change(what, it, cluster, options);
        settings.iter().filter(changing).collect()
    }

    /// Returns whether `setting` differs from the file and the file may change it. If it was set by
    /// hand, reports that and returns false.
    fn needs_change(
        &mut self,
        what: &str,
        setting: &Setting,
        cluster: &Cluster,
        options: PlanOptions,
    ) -> bool {
        if setting.matches_file() {
            return false;
        }
        let may_change = setting.may_change(cluster, options);
        if !may_change {
            let (name, Difference { before, after, .. }) = (setting.name(), setting.difference());
            let (now, wanted) = (before.join("; "), after.join("; "));
            let reason = format!("{name} was set by hand to {now}, but the file says {wanted}");
            self.keep_manual_change(what.to_owned(), &reason);
        }
        may_change
    }

    /// Plans the request of each setting that needs a change. `what` names their owner, such as
    /// `bucket films`.
    fn set_each(
        &mut self,
        stage: Stage,
        what: &str,
        settings: impl IntoIterator<Item = (Setting, ApiRequest)>,
        cluster: &Cluster,
        options: PlanOptions,
    ) {
        for (setting, request) in settings {
            if self.needs_change(what, &setting, cluster, options) {
                let label = setting.name().replace('_', " ");
                self.add_change(stage, format!("set the {label} of {what}"), request)
                    .add_differences([setting.difference()]);
            }
        }
    }
}

/// Returns a hash of a policy document that ignores white space and the order of fields.
fn digest(document: &str) -> String {
    let mut json =
        serde_json::from_str(policy_json(document)).unwrap_or_else(|_| Value::from(document));
    if let Some(single) = json.get_mut("Statement").filter(|it| it.is_object()) {
        *single = Value::Array(vec![single.take()]);
    }
    json.sort_all_objects();
    hex::encode(&Sha256::digest(json.to_string())[..12])
}

fn change<V>(stage: Stage, description: String, request: ApiRequest<V>) -> Change {
    Change {
        stage,
        description,
        differences: Vec::new(),
        effect: None,
        request: request.untyped(),
    }
}
