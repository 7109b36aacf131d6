//! Lists the changes of a whole run without making them.
//!
//! A plan has only the changes that are possible now: a new bucket's quota is planned once the
//! bucket exists. A dry run therefore takes the same steps as a real run, on a model of the cluster.
//! **A change on which later changes depend must name its [`Effect`].** Other changes need none,
//! because no change is tried twice.

use std::collections::BTreeSet;

use holdfast_admin_api::DEFAULT_POLICY;
use holdfast_admin_api::buckets::BucketView;
use holdfast_admin_api::buckets::configuration::BucketConfiguration;
use holdfast_admin_api::iam::entities::EntityView;
use holdfast_admin_api::status::CountView;
use holdfast_admin_api::storage::nodes::NodeView;
use holdfast_model::change::Versioning;
use holdfast_model::read_mode::ReadMode;
use holdfast_types::DriveState;

use super::{Cluster, Plan, PlanOptions, plan};
use crate::apply::file::{BucketEntry, ClusterFile, NodeEntry};

/// The result of a change, as far as later changes depend on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::apply) enum Effect {
    /// The node with this name has the file's address and zone.
    Node(String),
    /// The drives with these ids are draining.
    Drain(Vec<String>),
    /// The account with this name exists.
    Account(String),
    /// The bucket with this name exists, with default settings.
    Bucket(String),
    /// The user with this note name (see the parent module) gains the access key, or loses the key
    /// if the user already has it.
    Key { user: String, access_key: String },
}

/// Returns, in order, all changes that a run would make if none fails, and the differences that
/// would remain.
pub(in crate::apply) fn preview(
    file: &ClusterFile,
    mut cluster: Cluster,
    options: PlanOptions,
) -> Plan {
    let (mut changes, mut tried) = (Vec::new(), BTreeSet::new());
    loop {
        let plan = plan(file, &cluster, options);
        let step = plan.next_step(|it| tried.contains(&it.description));
        if step.is_empty() {
            return Plan { changes, ..plan };
        }
        for change in step {
            if let Some(effect) = &change.effect {
                simulate_effect(effect, file, &mut cluster);
            }
            tried.insert(change.description.clone());
            changes.push(change);
        }
    }
}

fn simulate_effect(effect: &Effect, file: &ClusterFile, cluster: &mut Cluster) {
    const IN_FILE: &str = "changes are planned for the file's entries";
    match effect {
        Effect::Node(name) => {
            let entry = file.node.iter().find(|it| it.name() == name);
            register_node(entry.expect(IN_FILE), cluster);
        }
        Effect::Drain(ids) => {
            let drives = cluster.drives.iter_mut().filter(|it| ids.contains(&it.id));
            drives.for_each(|it| it.state = DriveState::Draining);
        }
        Effect::Account(name) => {
            let entry = file.account.iter().find(|it| it.name.get_ref() == name);
            cluster.accounts.push(EntityView {
                name: name.clone(),
                id: entry.expect(IN_FILE).id().unwrap_or_default(),
                ..EntityView::default()
            });
            cluster.account_limits.entry(name.clone()).or_default();
        }
        Effect::Bucket(name) => {
            let entry = file.bucket.iter().find(|it| it.name() == name);
            create_bucket(entry.expect(IN_FILE), cluster);
        }
        Effect::Key { user, access_key } => {
            let keys = cluster.keys.entry(user.clone()).or_default();
            match keys.iter().position(|it| it == access_key) {
                Some(index) => drop(keys.remove(index)),
                None => keys.push(access_key.clone()),
            }
        }
    }
}

/// Adds or updates the node in the model. Only the node itself knows its zone and folders, so the
/// model takes them from the file.
fn register_node(entry: &NodeEntry, cluster: &mut Cluster) {
    let known = cluster.nodes.iter().position(|it| it.name == entry.name());
    let old = known.map_or_else(
        || NodeView {
            name: entry.name().to_owned(),
            new_folders: entry.drives.clone().unwrap_or_default(),
            ..NodeView::default()
        },
        |index| cluster.nodes.remove(index),
    );
    let node = NodeView {
        address: entry.address.clone().or(old.address),
        zone: entry.zone.clone().unwrap_or(old.zone),
        online: true,
        ..old
    };
    cluster
        .nodes
        .insert(known.unwrap_or(cluster.nodes.len()), node);
}

fn create_bucket(entry: &BucketEntry, cluster: &mut Cluster) {
    let name = || entry.name().to_owned();
    let owner = entry.account.as_ref().and_then(|it| cluster.account(it));
    cluster.buckets.push(BucketView {
        name: name(),
        owner: owner.map(|it| it.name.clone()),
        policy: entry.policy.as_deref().unwrap_or(DEFAULT_POLICY).to_owned(),
        created_ms: 0,
        versioning: Versioning::Unversioned,
        objects: CountView { count: 0, bytes: 0 },
        quota: Default::default(),
        counted: None,
        rate_limit: Default::default(),
        rate_refused: 0,
        regions: Vec::new(),
        switches: Default::default(),
        public: false,
        conditionally_public: false,
    });
    cluster
        .read_modes
        .insert(name(), ReadMode::default().to_string());
    cluster
        .configurations
        .insert(name(), BucketConfiguration::empty());
    cluster.access.entry(name()).or_default();
    cluster.retention.entry(name()).or_default();
    cluster.histories.entry(name()).or_default();
}
