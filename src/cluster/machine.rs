//! `holdfast cluster run`: a storage node, a gateway and a worker in one process.
//!
//! The node starts first, because it needs no database: other machines can read its drives while
//! this process waits for the database. The node stops last, so that requests in flight can still
//! use its drives during a shutdown. If any role ends, the process ends.

use std::time::Duration;

use anyhow::Context;
use holdfast_metadata::OpenError;
use holdfast_net::server::Limits;
use holdfast_types::Region;
use tokio_util::sync::CancellationToken;

use super::joined::JoinConfig;
use super::listen;
use super::server::Listeners;
use super::storage_node::OpenNode;
use super::waiting::DatabaseWait;
use crate::config::{Role, default_region};
use crate::start::{Settings, process, stop};

pub(super) async fn run(mut settings: Settings) -> anyhow::Result<()> {
    let stop = stop::on_signals()?;
    let region = resolve_region_and_zone(&mut settings)?;
    let node = &settings.storage_node;
    settings.peers.require_machine(&node.node)?;
    // Bind briefly, to report a port conflict now. Until S3 can be served, connections to the port
    // are refused, so that clients and load balancers go to another machine.
    drop(listen(settings.listen, "S3").await?);
    // The gateway and the node each get half of the process's files and memory.
    let listeners = Listeners::open(&settings, process::limits_per_server(2)).await?;
    let mut join_config = JoinConfig::prepare(&settings, Role::Cluster)?;
    let node = OpenNode::open(node, region, &settings.peers).await?;
    join_config.own_node = node.api();
    join_config.own_drives = Some(node.own_drives());

    let close_drives = CancellationToken::new();
    let limits = Limits {
        stop_deadline: NODE_STOP_DEADLINE,
        ..process::node_limits(2)
    };
    let serving = node.serve(limits, close_drives.clone());
    let stop_with_node = stop.clone().drop_guard();
    let node = tokio::spawn(async move {
        serving.await;
        drop(stop_with_node);
    });
    let served = serve(&settings, join_config, listeners, &stop).await;
    close_drives.cancel();
    node.await.context("the storage node failed")?;
    served
}

/// Returns the one region of all three roles, and sets it in `settings`. The gateway's zone
/// defaults to the node's zone.
fn resolve_region_and_zone(settings: &mut Settings) -> anyhow::Result<Region> {
    let (node, requested) = (&settings.storage_node, &mut settings.requested);
    let configured = node.region_with(requested.region.as_ref())?;
    let named = configured.or_else(|| requested.region_variable.clone());
    let region = named.unwrap_or_else(default_region);
    requested.region = Some(region.clone());
    settings.zone.get_or_insert_with(|| node.zone.clone());
    Ok(region)
}

/// Runs the gateway and the worker, once there is a database.
async fn serve(
    settings: &Settings,
    join_config: JoinConfig,
    listeners: Listeners,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let waiting = DatabaseWait {
        settings,
        join_config: &join_config,
        listeners: &listeners,
        is_transient,
        responds_immediately: true,
    };
    match waiting.until_started(stop).await? {
        Some((member, s3)) => member.serve(settings, Some(s3), listeners, stop).await,
        None => Ok(()),
    }
}

/// Whether the database may become usable without a change to this process's settings.
fn is_transient(error: &OpenError) -> bool {
    match error {
        OpenError::Database(error) => {
            let code = error.as_database_error().and_then(|it| it.code());
            code.as_deref() != Some(INVALID_PASSWORD)
        }
        // A new Patroni cluster is unsafe until its first standby is synchronous.
        OpenError::NoLeader(_) | OpenError::LeaderOffline(_) | OpenError::Unsafe(_) => true,
        _ => false,
    }
}

/// PostgreSQL's SQLSTATE for a wrong password.
const INVALID_PASSWORD: &str = "28P01";
/// How long the stopping node waits for other machines' transfers. This wait follows the shutdown
/// waits of the gateway and the worker, and their sum must stay below the service's
/// `TimeoutStopSec`.
const NODE_STOP_DEADLINE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::ServeArgs;

    fn location(text: &str) -> anyhow::Result<String> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), text)?;
        let args = ServeArgs {
            config: Some(file.path().to_owned()),
            ..ServeArgs::default()
        };
        let mut settings = Settings::for_role(Role::Cluster, args)?;
        let region = resolve_region_and_zone(&mut settings)?;
        assert_eq!(settings.requested.region.as_ref(), Some(&region));
        Ok(format!("{region}/{}", settings.zone.unwrap()))
    }

    #[test]
    fn all_roles_are_in_one_region_and_by_default_in_one_zone() {
        let node = "storage_node = { zone = 'a', region = 'west' }\n";
        assert_eq!(location("").unwrap(), "us-east-1/local");
        assert_eq!(location(node).unwrap(), "west/a");
        let cluster = "cluster = { zone = 'b', region = 'east' }\n";
        assert_eq!(location(cluster).unwrap(), "east/b");
        let error = location(&format!("{node}{cluster}")).unwrap_err();
        assert!(error.to_string().contains("is west, but"), "{error}");
    }
}
