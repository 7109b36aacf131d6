//! Handlers for storage nodes: machines with drives, which join and leave while the store serves
//! clients.

pub(crate) mod ownership;
mod readiness;
mod safety;
pub(crate) mod set;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::storage::nodes::{AddedNodeView, NodeStopView, NodeView, NodesView};
use holdfast_types::Drive;

pub use self::readiness::NodeReadiness;
pub use self::set::NodeSet;
use self::set::node_view;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, done, handlers};
use crate::maintenance::orders::CommandError;
use crate::state::Admin;

handlers!(Admin: list, add, remove, drain, undrain, check_stop);

async fn list(admin: &Admin, _: &Call<api::ListNodes>) -> Reply<NodesView> {
    let nodes = match &admin.nodes {
        Some(nodes) => nodes.list().await?,
        None => single_server_nodes(admin),
    };
    Ok(NodesView { nodes })
}

async fn add(admin: &Admin, call: &Call<api::AddNode>) -> Reply<AddedNodeView> {
    Ok(nodes(admin)?.add(&call.body()?).await?)
}

async fn remove(admin: &Admin, call: &Call<api::RemoveNode>) -> Reply<DoneView> {
    let name = call.params.name.as_str();
    nodes(admin)?.remove(name).await?;
    done(format!("node {name} was removed"))
}

async fn drain(admin: &Admin, call: &Call<api::DrainNode>) -> Reply<DoneView> {
    let name = call.params.name.as_str();
    let drives = nodes(admin)?.drain(name, true).await?;
    done(format!(
        "draining the {drives} drives of node {name}; `holdfast admin drive list` shows the progress"
    ))
}

async fn undrain(admin: &Admin, call: &Call<api::UndrainNode>) -> Reply<DoneView> {
    let name = call.params.name.as_str();
    let drives = nodes(admin)?.drain(name, false).await?;
    done(format!(
        "the {drives} drives of node {name} are in use again"
    ))
}

async fn check_stop(admin: &Admin, call: &Call<api::CheckNodeStop>) -> Reply<NodeStopView> {
    let (set, names) = (nodes(admin)?, call.params.nodes.as_deref());
    let stopping = BTreeSet::from_iter(names.unwrap_or_default().split_terminator(','));
    if stopping.is_empty() {
        return Err(AdminError::invalid("`nodes` must name a storage node"));
    }
    let (known, records) = (
        admin.metadata.nodes().await?,
        admin.metadata.drives().await?,
    );
    for name in &stopping {
        if known.iter().all(|it| it.name != *name) {
            return Err(AdminError::not_found(format!("there is no node {name}")));
        }
        let mut node_drives = records.iter().filter(|it| it.node == *name);
        if let Some(Drive { region, .. }) = node_drives.find(|it| it.region != set.region) {
            return Err(AdminError::conflict(format!(
                "node {name} is in region {region}: ask there, with --endpoint"
            )));
        }
    }
    let (survey, _) = set.survey(admin.marks.as_ref()).await?;
    let mut reasons = survey.obstacles(&admin.metadata, &stopping).await?;
    let database = admin
        .fact_collector()
        .gather()
        .await
        .database_stop(&stopping);
    reasons.extend(database.obstacles.iter().cloned());
    Ok(NodeStopView {
        may_stop: reasons.is_empty(),
        reasons,
        database_reasons: database.obstacles,
        warnings: database.warnings,
    })
}

fn nodes(admin: &Admin) -> Result<&NodeSet, CommandError> {
    admin.nodes.as_deref().ok_or_else(|| {
        CommandError::Conflict(
            "`holdfast serve` has no storage nodes: they exist only in a cluster. To add a disk, use \
             `holdfast admin drive add`"
                .to_owned(),
        )
    })
}

/// Returns the view of the single node of `holdfast serve`.
fn single_server_nodes(admin: &Admin) -> Vec<NodeView> {
    let mut nodes: BTreeMap<String, Vec<Drive>> = BTreeMap::new();
    for drive in admin.drives.drives() {
        nodes.entry(drive.node.clone()).or_default().push(drive);
    }
    let view = |(name, drives): (String, Vec<Drive>)| {
        let zone = drives.first().map(|drive| drive.zone.clone());
        NodeView {
            version: Some(admin.facts.version.to_owned()),
            online: true,
            ..node_view(name, zone.unwrap_or_default(), &drives)
        }
    };
    nodes.into_iter().map(view).collect()
}
