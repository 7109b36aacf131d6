//! Checks with the cluster whether a machine may restart its storage node and its etcd member, or
//! be removed with its drives.
//!
//! `cluster apply` calls this before it changes a machine. An *obstacle* is a reason to wait, such
//! as objects that would become unreadable.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use holdfast_admin_api::status::StatusView;
use holdfast_admin_api::storage::drives::{DriveView, DrivesView};
use holdfast_admin_api::storage::nodes::{NodeStopView, NodeView, NodesView};
use holdfast_admin_api::units::count;
use serde::de::DeserializeOwned;

use super::Run;
use super::target::Target;

enum StopDecision {
    MayStop,
    MustWait(String),
    /// No machine of the region could respond, for this reason.
    Unknown(String),
}

impl Run<'_> {
    pub(super) fn wait_until_safe_to_stop(
        &self,
        target: &Target<'_>,
        stops_node: bool,
    ) -> anyhow::Result<()> {
        if self.args.force {
            return Ok(());
        }
        let mut last_response = Instant::now();
        let obstacle = self.wait(|| {
            if target.check.restarts_etcd
                && let Some(obstacle) = target.run_check(&self.args.out)?.etcd_obstacle
            {
                return Ok(Some(obstacle));
            }
            if !stops_node || !target.is_node(self.plan) {
                return Ok(None);
            }
            Ok(match self.query_may_stop(target) {
                StopDecision::MayStop => None,
                StopDecision::MustWait(reason) => {
                    last_response = Instant::now();
                    Some(reason)
                }
                // No machine of the region has responded for longer than a database failover takes.
                // Allow the restart, because it may be what brings the region back.
                StopDecision::Unknown(_)
                    if last_response.elapsed() > LONGEST_FAILOVER
                        && !self.is_region_serving(target) =>
                {
                    say!(
                        "No machine of {} serves, so a restart interrupts nothing.",
                        target.machine.region
                    );
                    None
                }
                StopDecision::Unknown(cause) => Some(cause),
            })
        })?;
        if let Some(obstacle) = obstacle {
            bail!(
                "{} may not restart: {obstacle}. It and the following machines are left as they are. Run this command \
                 again when `holdfast admin status` is healthy, or accept an interruption with --force",
                target.machine.name
            );
        }
        Ok(())
    }

    fn query_may_stop(&self, target: &Target<'_>) -> StopDecision {
        let name = &target.machine.name;
        let members = || {
            self.nodes_in(&target.machine.region)
                .filter(|it| it.is_running())
        };
        let view = members().find_map(|it| {
            it.host
                .admin::<NodeStopView>(&["node", "may-stop", name])
                .ok()
        });
        if let Some(mut view) = view {
            // Ignore the reasons that concern the database. They assume that the whole machine
            // stops, but an installation does not stop it. A restart of etcd has its own check.
            view.reasons
                .retain(|it| !view.database_reasons.contains(it));
            return match view.reasons.is_empty() {
                true => StopDecision::MayStop,
                false => StopDecision::MustWait(view.reasons.join("; ")),
            };
        }
        let mut cause = String::new();
        for member in members() {
            match member.host.admin::<StatusView>(&["status"]) {
                Ok(status) => {
                    return obstacle_from_status(&status, name)
                        .map_or(StopDecision::MayStop, StopDecision::MustWait);
                }
                Err(error) => cause = format!("{} has no status: {error}", member.machine.name),
            }
        }
        StopDecision::Unknown(cause)
    }

    fn is_region_serving(&self, target: &Target<'_>) -> bool {
        let mut members = self.nodes_in(&target.machine.region);
        members.any(|it| it.host.query(&["ready"], &[]).is_ok())
    }

    /// Fails if a machine or drive that was removed from the plan is still in use. Applying the
    /// plan would cut it off, because that revokes a removed machine's certificates, and takes a
    /// removed drive out of its node's settings. The drives of a stopped machine count as in use,
    /// because they may be intact.
    pub(super) fn check_removals(&self) -> anyhow::Result<()> {
        let earlier = self.targets.iter().flat_map(|it| &it.earlier_machines);
        let removed = BTreeSet::from_iter(
            earlier
                .map(|it| &it.name)
                .filter(|it| !self.plan.has_machine(it)),
        );
        if let Some(first) = removed.first() {
            let lists: Vec<NodesView> = self.lists("node", first)?;
            let mut nodes = lists.iter().flat_map(|it| &it.nodes);
            let is_in_use = |it: &&NodeView| it.online || it.drives > it.drives_empty;
            if let Some(node) = nodes.find(|it| removed.contains(&it.name) && is_in_use(it)) {
                bail!(
                    "{0} is no longer in the plan, but is still a node of the cluster: first run `holdfast admin node drain {0}` \
                     and `holdfast admin node remove {0}`. Nothing was changed",
                    node.name
                );
            }
        }
        for target in &self.targets {
            let (name, planned) = (&target.machine.name, &target.machine.drives);
            let earlier = target.earlier_machines.iter().filter(|it| it.name == *name);
            for path in earlier
                .flat_map(|it| &it.drives)
                .filter(|it| !planned.contains(it))
            {
                let lists: Vec<DrivesView> = self.lists("drive", path)?;
                let mut drives = lists.iter().flat_map(|it| &it.drives);
                let may_be_intact = |it: &DriveView| it.state.readable() || !target.is_running();
                if let Some(drive) =
                    drives.find(|it| it.node == *name && it.path == *path && may_be_intact(it))
                {
                    bail!(
                        "the plan no longer has the drive {path} of {name}, which is in use: first run `holdfast admin \
                         drive drain {0}` and `holdfast admin drive remove {0}`. Nothing was changed",
                        drive.id
                    );
                }
            }
        }
        Ok(())
    }

    /// Runs `holdfast admin KIND list` on the running machines, and returns their responses. Fails
    /// if none responds, unless --force is given. `removed` names the machine or drive for that
    /// error.
    fn lists<T: DeserializeOwned>(&self, kind: &str, removed: &str) -> anyhow::Result<Vec<T>> {
        let lists = self.list_responses(kind);
        ensure!(
            self.args.force || !lists.is_empty(),
            "the plan no longer has {removed}, and no machine can say whether it is in use: start the cluster first. \
             If you are sure that it holds no data, add --force. Nothing was changed"
        );
        Ok(lists)
    }

    fn list_responses<T: DeserializeOwned>(&self, kind: &str) -> Vec<T> {
        let members = self.targets.iter().filter(|it| it.is_running());
        Vec::from_iter(members.filter_map(|it| it.host.admin(&[kind, "list"]).ok()))
    }

    pub(super) fn online_nodes(&self) -> Vec<String> {
        let lists = self.list_responses::<NodesView>("node").into_iter();
        let nodes = lists.flat_map(|it| it.nodes).filter(|it| it.online);
        nodes.map(|it| it.name).collect()
    }
}

/// Returns why the node `name` may not stop, judged by the cluster's status. This is the fallback
/// for when `node may-stop` gives no answer, because the cluster does not know the node yet. It is
/// stricter: all other drives must be readable, and no readable data may lack redundancy.
fn obstacle_from_status(status: &StatusView, name: &str) -> Option<String> {
    if !status.nodes.iter().any(|it| it.name == name && it.online) {
        return None;
    }
    let mut others = status.drives.iter().filter(|it| it.node != name);
    if let Some(drive) = others.find(|it| !it.state.readable()) {
        return Some(format!(
            "drive {} on {} is {}",
            drive.path, drive.node, drive.state
        ));
    }
    match &status.at_risk {
        None => Some("the blobs at risk are not counted yet".to_owned()),
        Some(risk) if risk.at_risk > risk.unreadable => {
            Some(format!("{} at risk", count(risk.at_risk, "blob")))
        }
        Some(_) => None,
    }
}

/// The database has a new leader within this time.
const LONGEST_FAILOVER: Duration = Duration::from_secs(40);
