//! Connects to the storage nodes of a cluster whose metadata is lost. The operator must name them,
//! because the database that listed them is gone.

use std::path::PathBuf;
use std::str::FromStr;

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_admin_cli::apply::nodes_in;
use holdfast_remote::{Member, Members, NodeAddress, RemoteStore};

use crate::config::Config;

/// How a cluster's storage nodes are found without its database.
#[derive(Debug, Default, Args)]
pub(crate) struct NodesArgs {
    /// In a cluster: a storage node to read from, with its address if that is not NAME:9100. Repeat
    /// for each node.
    #[arg(long = "node", value_name = "NAME[=HOST:PORT]")]
    nodes: Vec<NamedNode>,
    /// In a cluster: read from all nodes in this cluster file (the file of `admin apply`).
    #[arg(long, value_name = "FILE")]
    cluster_file: Option<PathBuf>,
    /// In a cluster: the configuration file of a gateway or worker. Its [peers] section
    /// authenticates to the nodes, and its [cluster] data folder holds the master keys.
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    config: Option<PathBuf>,
}

/// A node as given on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NamedNode(Member);

impl FromStr for NamedNode {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (name, address) = match text.split_once('=') {
            Some((name, address)) => (name, address),
            None => (text, text),
        };
        Ok(Self(Member {
            name: name.to_owned(),
            address: address.parse()?,
        }))
    }
}

/// The named nodes, and the drives of those that respond.
pub(crate) struct Nodes {
    pub(super) store: RemoteStore,
    /// The path of the master key file.
    pub(super) master_keys: PathBuf,
}

impl Nodes {
    /// Connects to the named nodes, and queries each for its drives and their state. Returns `None`
    /// if no node is named, in which case the drives are below a data folder.
    pub(crate) async fn connect(args: &NodesArgs) -> anyhow::Result<Option<Self>> {
        let mut nodes: Vec<Member> = args.nodes.iter().map(|node| node.0.clone()).collect();
        if let Some(file) = &args.cluster_file {
            for (name, address) in nodes_in(file)? {
                let address: NodeAddress = address.as_ref().unwrap_or(&name).parse()?;
                nodes.push(Member { name, address });
            }
        }
        if nodes.is_empty() {
            return Ok(None);
        }
        let config = Config::read_or_default(args.config.as_deref())?;
        let store = RemoteStore::new(
            config.with_saved_renewal(config.peers.configured_client_identity()?)?,
        );
        let mut members = Members::default();
        let (mut cluster, mut failures) = (None, Vec::new());
        for node in nodes {
            let view = match store.ask(&node).await {
                Ok(view) => view,
                Err(error) => {
                    failures.push(error.to_string());
                    continue;
                }
            };
            if let (Some(one), Some(other)) = (cluster, view.cluster)
                && one != other
            {
                bail!(
                    "node {} belongs to cluster {other}, but other nodes belong to cluster {one}",
                    node.name
                );
            }
            cluster = cluster.or(view.cluster);
            members.drives.extend(view.drives);
            members.nodes.push(node);
        }
        for reason in &failures {
            eprintln!("! {reason}");
        }
        if members.drives.is_empty() {
            return Err(anyhow!("no drive of any storage node is reachable"));
        }
        store.set_members(members);
        store.look().await;
        Ok(Some(Self {
            store,
            master_keys: config.cluster.data.join("master-keys"),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_argument_is_parsed_with_or_without_an_address() {
        let named = |text: &str| {
            let NamedNode(node) = text.parse()?;
            Ok::<_, anyhow::Error>((node.name, node.address.to_string()))
        };
        let both = |name: &str, address: &str| (name.to_owned(), address.to_owned());
        assert_eq!(named("n1").unwrap(), both("n1", "n1:9100"));
        assert_eq!(named("n1=db:7").unwrap(), both("n1", "db:7"));
        assert!(named("n1=").is_err());
        assert!(named("n/1").is_err());
    }
}
