//! `holdfast admin node`: manages the storage nodes.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use comfy_table::Cell;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::storage::nodes::{
    AddNode, AddedNodeView, NodeStopView, NodeView, NodesView,
};
use holdfast_types::DriveClass;

use crate::text::show::{headed, number};
use crate::{Admin, done};

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List the storage nodes.
    List,
    /// Add a storage node, and format its empty folders as drives.
    Add(AddNodeArgs),
    /// Move all data off a node. Its drives take no new writes.
    Drain {
        #[command(flatten)]
        node: NodeArgs,
        /// Stop the drain and use the drives again. Moved data is not moved back.
        #[arg(long)]
        cancel: bool,
    },
    /// Remove a node that `node list` shows as empty.
    Remove(NodeArgs),
    /// Exit 0 if these nodes may stop together, with any database servers on their machines: every object stays readable, and writes continue.
    MayStop {
        /// The nodes' names, as shown by `node list`.
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        /// Wait until they may.
        #[arg(long)]
        wait: bool,
    },
}

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const REPORT_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub struct AddNodeArgs {
    /// The node's name: `[storage_node] node` in its configuration.
    #[arg(value_name = "NAME")]
    name: String,
    /// Where gateways and workers reach it [default: NAME:9100].
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<String>,
    /// Add only the node. Add its drives later with `drive add`.
    #[arg(long)]
    without_drives: bool,
    /// Its disks were moved to it from another node. Never use this for copies of disks.
    #[arg(long)]
    moved: bool,
    /// The class of its new drives. For several classes, use --without-drives and `drive add --class`.
    #[arg(long, value_name = "CLASS", conflicts_with = "without_drives")]
    class: Option<DriveClass>,
}

#[derive(Debug, Args)]
pub struct NodeArgs {
    /// The node's name, as shown by `node list`.
    #[arg(value_name = "NAME")]
    name: String,
}

impl Admin {
    pub(crate) async fn node(&self, command: NodeCommand) -> anyhow::Result<()> {
        match command {
            NodeCommand::List => self.show(api::ListNodes, nodes).await,
            NodeCommand::Add(args) => {
                let body = AddNode {
                    name: args.name,
                    address: args.address,
                    without_drives: args.without_drives,
                    moved: args.moved,
                    class: args.class,
                };
                self.show(api::AddNode.with(&body), added).await
            }
            NodeCommand::Drain { node, cancel } => {
                let request = match cancel {
                    true => api::UndrainNode::new(node.name).request(),
                    false => api::DrainNode::new(node.name).request(),
                };
                self.show(request, done).await
            }
            NodeCommand::Remove(node) => self.show(api::RemoveNode::new(node.name), done).await,
            NodeCommand::MayStop { names, wait } => self.may_stop(&names, wait).await,
        }
    }

    async fn may_stop(&self, names: &[String], waits: bool) -> anyhow::Result<()> {
        let request = api::CheckNodeStop::new().nodes(Some(names.join(",")));
        let (names, mut next_report) = (names.join(", "), Instant::now());
        loop {
            let response = self.client.call(request.request()).await?;
            let view: NodeStopView = response.json()?;
            let reasons = view.reasons.join("; ");
            if view.may_stop {
                for warning in &view.warnings {
                    eprintln!("warning: {warning}");
                }
                return self.print(&response, |_| format!("{names} may stop\n"));
            }
            if !waits {
                self.print(&response, |_| String::new())?;
                anyhow::bail!(
                    "{names} may not stop now: {reasons}. `holdfast admin status` has the next step, and --wait waits until it may"
                );
            }
            if Instant::now() >= next_report {
                eprintln!("waiting, because {names} may not stop: {reasons}");
                next_report = Instant::now() + REPORT_EVERY;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn nodes(view: &NodesView) -> String {
    let mut table = headed(&[
        "NODE", "REGION", "ZONE", "STATE", "DRIVES", "VERSION", "ADDRESS",
    ]);
    for node in &view.nodes {
        table.add_row(vec![
            Cell::new(&node.name),
            Cell::new(node.region.as_deref().unwrap_or("-")),
            Cell::new(&node.zone),
            Cell::new(state(node)),
            number(format!("{} of {}", node.drives_online, node.drives)),
            Cell::new(node.version.as_deref().unwrap_or("-")),
            Cell::new(node.address.as_deref().unwrap_or("this process")),
        ]);
    }
    let mut text = format!("{table}\n");
    for node in &view.nodes {
        if !node.reason.is_empty() {
            let _infallible = writeln!(text, "! node {}: {}", node.name, node.reason);
        }
        if is_empty(node) {
            let _infallible = writeln!(
                text,
                "  node {0} is empty and can be removed: holdfast admin node remove {0}",
                node.name
            );
        }
        for folder in &node.new_folders {
            let _infallible = writeln!(
                text,
                "  node {} has a folder that is not a drive yet: holdfast admin drive add {folder} --node {}",
                node.name, node.name
            );
        }
    }
    text
}

/// Returns whether all drives of the node were drained and hold no fragments.
const fn is_empty(node: &NodeView) -> bool {
    node.drives > 0 && node.drives_empty == node.drives
}

fn state(node: &NodeView) -> &'static str {
    match node {
        NodeView { online: false, .. } if is_empty(node) => "offline, empty",
        NodeView { online: false, .. } => "offline",
        node if is_empty(node) => "empty",
        node if node.drives > 0 && node.drives_draining == node.drives => "draining",
        _ => "online",
    }
}

fn added(view: &AddedNodeView) -> String {
    let AddedNodeView {
        name,
        zone,
        drives,
        left_alone,
    } = view;
    let mut text = format!(
        "node {name} (zone {zone}) has joined with {} new drives\n",
        drives.len()
    );
    for folder in left_alone {
        let _infallible = writeln!(text, "  not added as a drive: {folder}");
    }
    text
}
