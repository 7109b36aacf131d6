//! `holdfast admin metadata move`: moves a stopped store's metadata to PostgreSQL or back, or
//! converts the store into a cluster. The steps are in `start/relocation.rs`. This module has the
//! arguments and the output.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::Args;
use holdfast_admin_api::DEFAULT_REGION;
use holdfast_admin_cli::out;
use holdfast_admin_cli::text::progress::{Position, Progress};
use holdfast_metadata::PostgresUrl;
use holdfast_metadata::recovery::transfer::Rows;
use holdfast_net::peers::{Peer, PeerRole};
use holdfast_remote::NodeAddress;
use parking_lot::Mutex;
use serde::Serialize;

use crate::config::{METADATA_URL, check_name};
use crate::start::relocation::{NewCluster, NewNode, Relocation, Step};
use crate::start::{ACCESS_KEY, DataFolder, SECRET_KEY, has_store, root_key_file};

#[derive(Debug, Args)]
pub(crate) struct MoveArgs {
    /// Move the metadata from DATA into this empty database (`postgres://...`).
    #[arg(long, value_name = "URL", required_unless_present = "from")]
    into: Option<PostgresUrl>,
    /// Move the metadata from this database (`postgres://...`) back into DATA.
    #[arg(long, value_name = "URL", conflicts_with = "into")]
    from: Option<PostgresUrl>,
    /// Turn the store into a cluster, with its drives on a storage node of this name.
    #[arg(long, value_name = "NAME", requires = "zone", conflicts_with = "from")]
    node: Option<String>,
    /// That node's zone: a group of machines that can fail together, such as a rack or a room.
    #[arg(long, value_name = "ZONE", requires = "node")]
    zone: Option<String>,
    /// Where gateways and workers will reach that node [default: NAME:9100].
    #[arg(long, value_name = "HOST:PORT", requires = "node")]
    address: Option<NodeAddress>,
}

/// The result, as JSON output.
#[derive(Debug, Default, Serialize)]
struct MoveResult {
    /// Number of rows copied; `None` if an earlier attempt had already copied them.
    rows: Option<u64>,
    /// The databases that were moved aside: the destination's previous content, and the source.
    set_aside: Vec<String>,
    /// The storage node that now owns the drives.
    node: Option<NodeView>,
}

#[derive(Debug, Serialize)]
struct NodeView {
    name: String,
    zone: String,
    address: String,
    region: String,
    drives: Vec<PathBuf>,
    shared_disk: bool,
}

/// Runs the move and prints each step.
pub(super) async fn run(args: MoveArgs, data: &Path, as_json: bool) -> anyhow::Result<()> {
    let node = new_node(&args)?;
    if !has_store(data) {
        bail!("there is no store in {}", data.display());
    }
    // The lock is held to the end, so that no server starts meanwhile.
    let data = DataFolder::lock(data)?;
    let rows = Rows::default();
    let progress = show_progress(rows.clone(), as_json);
    let result = Mutex::new(MoveResult::default());
    let new_cluster = {
        let on_step = |step: Step| {
            progress.stop();
            eprint!("{}", step_message(&step));
            let mut result = result.lock();
            match step {
                Step::Copied(copied) => {
                    result.rows = Some(copied.rows);
                    let aside = copied.set_aside.iter();
                    result
                        .set_aside
                        .extend(aside.map(|it| it.display().to_string()));
                }
                Step::SetAside(name) => result.set_aside.push(name),
                Step::Switched | Step::JournalEnded(_) | Step::JournalStarted => {}
            }
            Ok(())
        };
        let (url, is_into_postgres) = match (&args.into, &args.from) {
            (Some(url), _) => (url, true),
            (None, Some(url)) => (url, false),
            (None, None) => bail!("give a direction: --into or --from"),
        };
        let relocation = Relocation {
            data: &data,
            url,
            rows,
            on_step: &on_step,
        };
        match is_into_postgres {
            true => relocation.to_postgres(node).await,
            false => relocation.to_data_folder().await.map(|()| None),
        }
    };
    progress.stop();
    let new_cluster = new_cluster?;
    let mut result = result.into_inner();
    if as_json {
        result.node = new_cluster.map(node_view);
        return out(&format!("{}\n", serde_json::to_string(&result)?));
    }
    match (new_cluster, &args.into) {
        (Some(node), Some(url)) => out(&cluster_instructions(&node, url, data.root())),
        (None, Some(url)) => out(&format!(
            "The metadata is in {url}. Serve the store with that address in {METADATA_URL} or [metadata] \
             url.\n"
        )),
        _ => out(&format!(
            "The metadata is in {}. Serve the store without {METADATA_URL} and [metadata] url.\n",
            data.root().display()
        )),
    }
}

fn new_node(args: &MoveArgs) -> anyhow::Result<Option<NewNode>> {
    let (Some(name), Some(zone)) = (&args.node, &args.zone) else {
        return Ok(None);
    };
    Peer::new(PeerRole::Node, name.as_str())?;
    for name in [name, zone] {
        check_name(name).map_err(anyhow::Error::msg)?;
    }
    let address = match &args.address {
        Some(address) => address.clone(),
        None => name.parse()?,
    };
    Ok(Some(NewNode {
        name: name.clone(),
        zone: zone.clone(),
        address,
    }))
}

fn show_progress(rows: Rows, as_json: bool) -> Progress {
    Progress::poll(as_json, move || {
        let (copied, all) = rows.read();
        Position::new("copying rows", copied, all)
    })
}

fn step_message(step: &Step) -> String {
    match step {
        Step::Copied(copied) => {
            let rows = format!("{} rows were copied\n", copied.rows);
            match &copied.set_aside {
                None => rows,
                Some(aside) => {
                    format!(
                        "{rows}the previous data at the destination was moved to {}\n",
                        aside.display()
                    )
                }
            }
        }
        Step::Switched => "the store now uses the new database\n".to_owned(),
        Step::JournalEnded(failures) if failures.is_empty() => String::new(),
        Step::JournalEnded(failures) => format!(
            "these drives still have an old metadata journal, which must not be restored: {}\n",
            failures.join("; ")
        ),
        Step::JournalStarted => "the metadata journal is on the drives again\n".to_owned(),
        Step::SetAside(name) => {
            format!("the old database remains as {name}: remove it once the store works\n")
        }
    }
}

fn node_view(cluster: NewCluster) -> NodeView {
    NodeView {
        name: cluster.node.name,
        zone: cluster.node.zone,
        address: cluster.node.address,
        region: cluster.region.to_string(),
        drives: cluster.drives,
        shared_disk: cluster.shared_disk,
    }
}

/// Returns instructions for configuring each process of the new cluster.
fn cluster_instructions(cluster: &NewCluster, url: &PostgresUrl, data: &Path) -> String {
    let NewCluster {
        region,
        node,
        drives,
        shared_disk,
    } = cluster;
    let region = match region.as_str() {
        DEFAULT_REGION => String::new(),
        region => format!("[cluster]\nregion = \"{region}\"\n\n"),
    };
    let port = node.address.rsplit(':').next().unwrap_or_default();
    let mut text = format!(
        "The store is now a cluster, and its drives belong to storage node {}.\n\nOn this \
         machine, the configuration of `holdfast storage-node`:\n\n{region}[storage_node]\nnode \
         = {:?}\nzone = {:?}\nlisten = \"0.0.0.0:{port}\"\ndrives = [\n",
        node.name, node.name, node.zone
    );
    for drive in drives {
        // Writing to a String does not fail.
        let _infallible = writeln!(text, "    {:?},", drive.display().to_string());
    }
    text.push_str("]\n");
    if *shared_disk {
        text.push_str("shared_disk = true\n");
    }
    let root_key = root_key_file(data);
    let root_key = match root_key.exists() {
        true => format!("as in {}", root_key.display()),
        false => "the root key that `serve` was given".to_owned(),
    };
    let _infallible = write!(
        text,
        "\n[peers]\ncerts = \"/etc/holdfast/peers\"\n\n\
         For each `holdfast gateway` and `holdfast worker`:\n\n\
         {region}[peers]\ncerts = \"/etc/holdfast/peers\"\n\n\
         \x20 {METADATA_URL}    {url}, with its user and password\n\
         \x20 {ACCESS_KEY}, {SECRET_KEY}\n\
         \x20                          {root_key}\n\
         \x20 master keys              run `holdfast admin --data {} master-key export --to master-keys`,\n\
         \x20                          and copy that file into the folder [cluster] data,\n\
         \x20                          or set HOLDFAST_MASTER_KEYS where `serve` had it.\n\
         \x20                          Once they all have the keys, delete the folder `keys` on each drive\n\n\
         Certificates: `holdfast admin certs`. More nodes: `holdfast admin node add`.\n",
        data.display()
    );
    text
}

#[cfg(test)]
mod tests {
    use holdfast_metadata::cluster::StorageNode;
    use holdfast_types::Region;

    use super::*;
    use crate::config::Config;

    #[test]
    fn printed_instructions_contain_a_valid_node_configuration() {
        let folder = tempfile::tempdir().unwrap();
        let new_cluster = NewCluster {
            region: Region::parse("eu-west-1").unwrap(),
            node: StorageNode {
                name: "n1".to_owned(),
                address: "n1:9300".to_owned(),
                zone: "rack-1".to_owned(),
                added_ms: 1,
            },
            drives: vec!["/data/drives/01".into(), "/mnt/it's 2".into()],
            shared_disk: true,
        };
        let url: PostgresUrl = "postgres://me:s3cret@db/h".parse().unwrap();
        let text = cluster_instructions(&new_cluster, &url, folder.path());
        assert!(!text.contains("s3cret"), "{text}");
        let begin = text.find("[cluster]").unwrap();
        let end = text.find("\nFor each").unwrap();
        let file = folder.path().join("node.toml");
        std::fs::write(&file, &text[begin..end]).unwrap();
        let (config, warnings) = Config::read(&file).unwrap();
        assert!(warnings.is_empty(), "{warnings:?}");
        let node_config = config.storage_node;
        assert_eq!(
            (node_config.node, node_config.zone),
            ("n1".to_owned(), "rack-1".to_owned())
        );
        assert_eq!(node_config.drives, new_cluster.drives);
        assert_eq!(
            (node_config.listen.port(), node_config.shared_disk),
            (9300, true)
        );
        assert_eq!(config.cluster.region, Some(new_cluster.region));
    }
}
