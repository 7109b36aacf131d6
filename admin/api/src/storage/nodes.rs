//! The API for storage nodes.

use holdfast_types::DriveClass;
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::endpoint::route::DoneView;

/// The phrase by which `apply` recognises that a node was refused because its drives belong to
/// another cluster. All releases send it.
pub const FOREIGN_DRIVES: &str = "has drives of another cluster";
/// Precedes [`FOREIGN_DRIVES`] if the database has no drives of its own.
pub const EMPTY_DATABASE: &str = "the database is empty, and ";

endpoints! {
    /// Lists the storage nodes.
    ListNodes: GET "/admin/v1/nodes",
        () => NodesView;
    /// Adds a storage node, with its new folders as drives.
    AddNode: POST "/admin/v1/nodes",
        AddNode => AddedNodeView, created(), all_rights(), slow();
    /// Removes a node whose drives are empty.
    RemoveNode(name): DELETE "/admin/v1/nodes/{name}",
        () => DoneView, slow();
    /// Starts to empty all drives of a node.
    DrainNode(name): POST "/admin/v1/nodes/{name}/drain",
        () => DoneView, slow();
    /// Cancels the drain of a node.
    UndrainNode(name): POST "/admin/v1/nodes/{name}/undrain",
        () => DoneView, slow();
    /// Says whether `nodes`, separated by commas, may stop together with their machines: objects stay readable, and writes continue.
    CheckNodeStop(; nodes): GET "/admin/v1/node-stop",
        () => NodeStopView, slow();
}

/// `GET /admin/v1/node-stop`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeStopView {
    /// Whether the nodes may stop now. Nothing is reserved, so stop them before you ask about others.
    pub may_stop: bool,
    /// The effects that forbid it, and then their causes.
    pub reasons: Vec<String>,
    /// Those of `reasons` that don't apply if the machines' database servers keep running.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub database_reasons: Vec<String>,
    /// Effects that waiting can't prevent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// `GET /admin/v1/nodes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodesView {
    /// All nodes, by name.
    pub nodes: Vec<NodeView>,
}

/// A node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeView {
    /// Its name.
    pub name: String,
    /// The zone that it is in.
    pub zone: String,
    /// The region that it is in; `null` until the node has been reached.
    pub region: Option<String>,
    /// Where other processes reach it; `null` with `serve`.
    pub address: Option<String>,
    /// Whether it responds.
    pub online: bool,
    /// Why it is offline, or another problem. Empty if there is none.
    pub reason: String,
    /// The version that it runs; `null` while it is offline.
    pub version: Option<String>,
    /// The number of its drives.
    pub drives: u64,
    /// The number of its drives that are online.
    pub drives_online: u64,
    /// The number of its drives that are draining.
    pub drives_draining: u64,
    /// The number of its drives that were drained and hold no fragments.
    pub drives_empty: u64,
    /// Folders that could become drives.
    pub new_folders: Vec<String>,
}

/// The body of `POST /admin/v1/nodes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AddNode {
    /// Its name, as its configuration says.
    pub name: String,
    /// Its address, such as `n1:9100`. The default is derived from its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Do not create drives in its folders; add them later, one by one.
    #[serde(default)]
    pub without_drives: bool,
    /// Its disks were moved to it from another node, and are not copies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moved: bool,
    /// The class of the drives that this request creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub class: Option<DriveClass>,
}

/// The response to `POST /admin/v1/nodes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AddedNodeView {
    /// Its name.
    pub name: String,
    /// The zone that the node reports.
    pub zone: String,
    /// The drives that this request created.
    pub drives: Vec<String>,
    /// Folders that were not added as drives, each with the reason.
    pub left_alone: Vec<String>,
}
