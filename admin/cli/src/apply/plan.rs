//! What has to change so that a cluster is as its file says: from the file, the cluster and what was
//! applied last, nothing else.
//!
//! A plan has no memory. After some of it was done the cluster is looked at again and planned anew,
//! until nothing is left: so it makes no difference where a run was cut.
//!
//! What is as it was applied last may be changed when the file changes. What is not was changed by hand,
//! and stays as it is unless that is overruled.

mod account_limits;
mod bandwidth;
mod bucket_access;
mod buckets;
mod gateway;
pub(super) mod history;
pub(super) mod iam;
pub(super) mod keys;
pub(super) mod links;
mod nodes;
mod policies;
pub(super) mod regions;
mod retention;
mod workers;

use std::collections::BTreeMap;

use holdfast_admin_api::account_limits::AccountLimitsView;
use holdfast_admin_api::bandwidth::BandwidthLimitView;
use holdfast_admin_api::buckets::BucketView;
use holdfast_admin_api::drives::DriveView;
use holdfast_admin_api::endpoint::ApiRequest;
use holdfast_admin_api::gateway_settings::GatewaySettingsView;
use holdfast_admin_api::iam::bucket_access::BucketAccessView;
use holdfast_admin_api::iam::entities::EntityView;
use holdfast_admin_api::links::registry::LinkView;
use holdfast_admin_api::nodes::NodeView;
use holdfast_admin_api::policies::PolicyView;
use holdfast_admin_api::regions::{RegionView, RegionsView};
use holdfast_admin_api::retention::RetentionView;
use holdfast_admin_api::workers::WorkersView;
use serde::Serialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::file::ClusterFile;

/// The cluster as it is.
#[derive(Debug, Clone, Default)]
pub(super) struct Cluster {
    pub(super) nodes: Vec<NodeView>,
    pub(super) drives: Vec<DriveView>,
    pub(super) policies: Vec<PolicyView>,
    pub(super) buckets: Vec<BucketView>,
    /// `None` if the file does not mention regions, and no node of another region matters to it.
    pub(super) regions: Option<RegionsView>,
    /// `None` if the file is not about them.
    pub(super) bandwidth_limits: Option<Vec<BandwidthLimitView>>,
    /// `None` if the file has no `[gateway]`.
    pub(super) gateway: Option<GatewaySettingsView>,
    /// `None` if the file has no `[[worker]]`.
    pub(super) workers: Option<WorkersView>,
    /// `None` if the file has no `[[link]]`.
    pub(super) links: Option<Vec<LinkView>>,
    /// The links that have the file's access key, but another secret.
    pub(super) outdated_secrets: Vec<String>,
    /// The read modes of the buckets for which the file has one, by name.
    pub(super) read_modes: BTreeMap<String, String>,
    /// The histories of the buckets for which the file has history settings, by name.
    pub(super) histories: BTreeMap<String, history::BucketHistory>,
    /// All accounts, if the file names the owner of a bucket.
    pub(super) accounts: Vec<EntityView>,
    /// The access settings of the buckets for which the file has some, by name.
    pub(super) access: BTreeMap<String, BucketAccessView>,
    /// The versioning, lock and lifecycle of the buckets for which the file has some, by name.
    pub(super) retention: BTreeMap<String, RetentionView>,
    /// The ids of the keys of the users for which the file has keys, by the names of their notes.
    pub(super) keys: BTreeMap<String, Vec<String>>,
    /// The file's keys that exist with another secret.
    pub(super) keys_with_other_secrets: Vec<String>,
    /// Accounts, users, groups and IAM policies by the names of their notes; `None` if they were not read.
    pub(super) iam: Option<BTreeMap<String, EntityView>>,
    /// The limits of the accounts for which the file has some, by their names in the file.
    pub(super) account_limits: BTreeMap<String, AccountLimitsView>,
    /// What was applied last, such as `bucket/films/policy` and its name.
    pub(super) applied: BTreeMap<String, String>,
    /// Whether the nodes were asked for their zones in this run: what is noted may be old.
    pub(super) zones_are_fresh: bool,
}

/// What may be done beyond what the file says in itself.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Allowed {
    /// Override changes by hand, and make changes that destroy history.
    pub(super) by_hand: bool,
    /// Part with what the file does not name.
    pub(super) prune: bool,
    /// Accept policies that the drives can't hold.
    pub(super) force: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
    /// What is not as the file says, and stays so.
    pub(super) left: Vec<Remark>,
    /// What is not as the file says, and only a person can change.
    pub(super) problems: Vec<Remark>,
}

/// What changes are about, in the order in which they are done: a policy needs drives, a bucket its
/// policy, and what leaves does so last.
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
    Prune,
}

/// One request to the admin API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) stage: Stage,
    /// What it does; no two changes have the same words.
    pub(super) words: String,
    /// What follows from it, in changes that are planned once it is made.
    pub(super) then: String,
    pub(super) request: ApiRequest,
}

/// A thing, and what is to be said of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Remark {
    pub(super) what: String,
    pub(super) reason: String,
}

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, allowed: Allowed) -> Plan {
    let mut plan = Plan::default();
    regions::plan(file, cluster, allowed, &mut plan);
    nodes::plan(file, cluster, allowed, &mut plan);
    policies::plan(file, cluster, allowed, &mut plan);
    buckets::plan(file, cluster, allowed, &mut plan);
    bucket_access::plan(file, cluster, allowed, &mut plan);
    history::plan(file, cluster, allowed, &mut plan);
    retention::plan(file, cluster, allowed, &mut plan);
    iam::plan(file, cluster, allowed, &mut plan);
    keys::plan(file, cluster, allowed, &mut plan);
    account_limits::plan(file, cluster, allowed, &mut plan);
    bandwidth::plan(file, cluster, allowed, &mut plan);
    links::plan(file, cluster, allowed, &mut plan);
    gateway::plan(file, cluster, allowed, &mut plan);
    workers::plan(file, cluster, allowed, &mut plan);
    plan.changes.sort_by_key(|change| change.stage);
    plan
}

/// What is to be noted as applied, and what is to be forgotten, now that the cluster is like this.
pub(super) fn notes(file: &ClusterFile, cluster: &Cluster) -> BTreeMap<String, Option<String>> {
    let mut is_so = Notes::new();
    regions::note(file, cluster, &mut is_so);
    bandwidth::note(file, cluster, &mut is_so);
    links::note(file, cluster, &mut is_so);
    gateway::note(file, cluster, &mut is_so);
    workers::note(file, cluster, &mut is_so);
    nodes::note(file, cluster, &mut is_so);
    policies::note(file, cluster, &mut is_so);
    buckets::note(file, cluster, &mut is_so);
    bucket_access::note(file, cluster, &mut is_so);
    history::note(file, cluster, &mut is_so);
    iam::note(file, cluster, &mut is_so);
    keys::note(file, cluster, &mut is_so);
    retention::note(file, cluster, &mut is_so);
    account_limits::note(file, cluster, &mut is_so);
    let is_gone = |name: &&String| !named(file, name) && !cluster.has(name);
    let gone = cluster.applied.keys().filter(is_gone);
    let mut notes: BTreeMap<_, _> = gone.map(|name| (name.clone(), None)).collect();
    is_so.retain(|name, value| cluster.applied.get(name) != Some(value));
    notes.extend(is_so.into_iter().map(|(name, value)| (name, Some(value))));
    notes
}

/// Whether the file names what a note is about.
fn named(file: &ClusterFile, note: &str) -> bool {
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
        "worker" => file.worker.iter().any(|it| it.name() == name),
        _ => file.bucket.iter().any(|it| it.name() == name),
    }
}

impl Cluster {
    /// Whether what a note is about is there.
    fn has(&self, note: &str) -> bool {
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
            "worker" | "gateway" => true,
            _ => self.buckets.iter().any(|it| it.name == name),
        }
    }

    fn region(&self, name: &str) -> Option<&RegionView> {
        let regions = &self.regions.as_ref()?.regions;
        regions.iter().find(|it| it.name == name)
    }

    pub(super) fn entity(&self, note: &str) -> Option<&EntityView> {
        self.iam.as_ref()?.get(note)
    }

    /// Whether the last runs of `apply` knew it.
    fn was_applied(&self, note: &str) -> bool {
        self.applied.contains_key(note)
    }
}

/// A setting of something that is there.
struct Setting {
    /// `bucket/films/policy`.
    note: String,
    now: String,
    /// `None`: the file does not say.
    wanted: Option<String>,
    /// What it is as long as nobody chose anything.
    untouched: Option<String>,
}

impl Setting {
    fn is_as_wanted(&self) -> bool {
        self.wanted.as_ref().is_none_or(|it| *it == self.now)
    }

    /// Whether the file may change it: it is as it was applied last, or as nobody chose it.
    fn may_change(&self, cluster: &Cluster, allowed: Allowed) -> bool {
        let known = cluster.applied.get(&self.note).or(self.untouched.as_ref());
        allowed.by_hand || known == Some(&self.now)
    }

    /// `policy`, of `bucket/films/policy`.
    fn name(&self) -> &str {
        self.note.rsplit('/').next().unwrap_or_default()
    }

    fn wanted(&self) -> &str {
        self.wanted.as_ref().unwrap_or(&self.now)
    }

    /// Notes what the file says, once it is so. Of other settings it notes how they were at first: if
    /// the file names them one day, what was done by hand in between is known.
    fn note(self, cluster: &Cluster, notes: &mut Notes) {
        let is_first = !cluster.was_applied(&self.note);
        if self.is_as_wanted() && (self.wanted.is_some() || is_first) {
            notes.insert(self.note, self.now);
        }
    }
}

/// What is applied.
type Notes = BTreeMap<String, String>;

impl Plan {
    /// Leaves what somebody did by hand.
    fn leave_by_hand(&mut self, what: String, reason: &str) {
        self.leave(what, format!("{reason} (override with --yes)"));
    }

    fn leave(&mut self, what: String, reason: impl Into<String>) {
        let reason = reason.into();
        self.left.push(Remark { what, reason });
    }

    fn warn(&mut self, what: String, reason: impl Into<String>) {
        let reason = reason.into();
        self.problems.push(Remark { what, reason });
    }

    fn has_problem(&self, what: &str) -> bool {
        self.problems.iter().any(|it| it.what == what)
    }

    /// Settings that the file may change; the others are left as they are.
    fn changing<'a>(
        &mut self,
        what: &str,
        settings: &'a [Setting],
        cluster: &Cluster,
        allowed: Allowed,
    ) -> Vec<&'a Setting> {
        let wrong = settings.iter().filter(|it| !it.is_as_wanted());
        let (changing, by_hand): (Vec<_>, Vec<_>) =
            wrong.partition(|it| it.may_change(cluster, allowed));
        for setting in by_hand {
            let (name, now, wanted) = (setting.name(), &setting.now, setting.wanted());
            let reason = format!("{name} was set by hand to {now}, but the file says {wanted}");
            self.leave_by_hand(what.to_owned(), &reason);
        }
        changing
    }
}

/// Identifies a policy document, whatever its white space and the order of its fields.
fn digest(document: &str) -> String {
    let mut json = serde_json::from_str(document.trim_start_matches('\u{feff}'))
        .unwrap_or_else(|_| Value::from(document));
    if let Some(single) = json.get_mut("Statement").filter(|it| it.is_object()) {
        *single = Value::Array(vec![single.take()]);
    }
    json.sort_all_objects();
    hex::encode(&Sha256::digest(json.to_string())[..12])
}

fn change<V>(stage: Stage, words: String, request: ApiRequest<V>) -> Change {
    Change {
        stage,
        words,
        then: String::new(),
        request: request.untyped(),
    }
}
