//! Decides whether PostgreSQL can run without the servers on machines that are about to stop. This
//! is part of the check that an operator runs before stopping a storage node. An *obstacle* refuses
//! the stop, and a warning does not.
//!
//! If the remaining servers are not enough now but would be once they are healthy, the stop is
//! refused so that the operator waits. If they would never be enough, waiting does not help, and
//! the operator gets a warning instead.
//!
//! A stop is also refused if the machine's server can't be checked, for example after a password
//! was changed. The monitor on each machine reports how many members of etcd work, but not which.
//! So if an etcd member is down while all PostgreSQL servers run, the stop of every database
//! machine is refused.

use std::collections::BTreeSet;

use holdfast_admin_api::status::cluster::DatabaseRole;
use holdfast_metadata::{DatabaseProbe, ServerProbe, ServerState};

use super::failover::{etcd_members, reported};
use super::{LAG_LIMIT_BYTES, may_confirm_commits};
use crate::findings::facts::Facts;
use crate::findings::text::format_names;
use crate::status::cluster::database_status;

/// The effects of a stop on the database.
#[derive(Debug, Default)]
pub(crate) struct DatabaseStop {
    pub(crate) obstacles: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

/// The database's servers, split into those that stop and those that remain.
struct Servers<'f> {
    probe: &'f DatabaseProbe,
    stopping: Vec<&'f ServerProbe>,
    remaining: Vec<&'f ServerProbe>,
}

impl Facts {
    /// Returns the effects on the database of stopping `nodes`. The result is empty if no database
    /// server shares a machine with them.
    pub(crate) fn database_stop(&self, nodes: &BTreeSet<&str>) -> DatabaseStop {
        let mut stop = DatabaseStop::default();
        let Some(probe) = &self.database else {
            return stop;
        };
        let stops =
            |it: &&ServerProbe| self.node_of_server(it).is_some_and(|it| nodes.contains(it));
        let (stopping, remaining) = probe.servers.iter().partition(stops);
        let servers = Servers {
            probe,
            stopping,
            remaining,
        };
        if servers.stopping.is_empty() {
            return stop;
        }
        stop.obstacles = servers.unknown_states();
        if stop.obstacles.is_empty() {
            servers.check_commits(&mut stop);
            servers.check_etcd(&mut stop);
        }
        stop
    }
}

impl Servers<'_> {
    /// Returns an obstacle for each stopping server whose state is unknown. A server that looks
    /// offline may be in use, because open connections keep working when new ones are refused.
    fn unknown_states(&self) -> Vec<String> {
        let has_leader = self.probe.servers.iter().any(is_leader);
        let unknown = self.stopping.iter().filter_map(|it| {
            let reason = match it.failure {
                Some(failure) if it.is_in_url => failure.reason(),
                _ if !has_leader => "no leader responds",
                _ => return None,
            };
            let name = &it.name;
            Some(format!("database server {name} can't be checked: {reason}"))
        });
        unknown.collect()
    }

    fn check_commits(&self, stop: &mut DatabaseStop) {
        if !self.stopping.iter().any(|it| self.is_connected(it)) {
            return;
        }
        let (needed, names) = (1 + self.standbys_needed(), names(&self.stopping));
        if self.remaining.len() < needed {
            stop.warnings.push(format!(
                "the database has too few servers to do without {names}: writes stop until it is back, and reads may too"
            ));
            return;
        }
        let faults = Vec::from_iter(self.remaining.iter().filter_map(|it| self.fault(it)));
        let eligible = (self.remaining.iter())
            .filter(|it| self.fault(it).is_none() && self.is_synchronous(it));
        let is_enough = eligible.count() >= needed;
        if !is_enough && faults.is_empty() {
            stop.warnings.push(format!(
                "synchronous_standby_names lists too few other standbys: writes stop until {names} is back, unless a \
                 failover manager changes that setting"
            ));
        } else if !is_enough {
            stop.obstacles.push(format!(
                "the database could not commit without its server {names}"
            ));
            stop.obstacles.extend(faults);
        } else if self.stopping.iter().any(|it| is_leader(it)) {
            self.check_failover(stop);
        }
    }

    fn check_failover(&self, stop: &mut DatabaseStop) {
        let is_healthy = |it: &&&ServerProbe| self.fault(it).is_none();
        let candidates = self.remaining.iter().filter(is_healthy);
        let states = Vec::from_iter(candidates.map(|it| reported(it, "patroni")));
        let refusal = "no standby would replace the database's leader";
        if states.contains(&Some("paused")) {
            stop.obstacles.push(format!("{refusal}: Patroni is paused"));
        } else if states.iter().all(|it| *it == Some("down")) {
            stop.obstacles
                .push(format!("{refusal}: Patroni does not respond on them"));
        } else if states.contains(&Some("ok")) {
            stop.warnings.push(
                "the database's leader stops too: requests wait for the failover, for up to a minute".to_owned(),
            );
        } else {
            stop.warnings.push(
                "the database's leader stops too, and Holdfast can't see whether a standby will be promoted: move the \
                 leader first"
                    .to_owned(),
            );
        }
    }

    /// Checks that etcd keeps its majority. Each server's machine has one member. The monitors
    /// count the working members, but don't name them.
    fn check_etcd(&self, stop: &mut DatabaseStop) {
        let counts = self.probe.servers.iter().filter_map(etcd_members);
        let Some((working, members)) = counts.max() else {
            return;
        };
        let offline = |servers: &[&ServerProbe]| servers.iter().filter(|it| is_offline(it)).count();
        let unexplained = members.saturating_sub(working + offline(&self.remaining));
        let lost = self.stopping.len() - offline(&self.stopping).min(unexplained);
        let is_majority = |count: usize| 2 * count > members;
        if lost == 0 || is_majority(working.saturating_sub(lost)) {
            return;
        }
        if !is_majority(members.saturating_sub(self.stopping.len())) {
            stop.warnings.push(
                "etcd loses its majority, so the database can't fail over meanwhile".to_owned(),
            );
            return;
        }
        stop.obstacles.push(format!(
            "etcd has {working} of its {members} members, and needs a majority on the other machines (`sudo \
             holdfast-database status` shows each member)"
        ));
    }

    fn standbys_needed(&self) -> usize {
        let settings = self.probe.servers.iter().map(|it| match it.state {
            ServerState::Leader {
                standbys_needed, ..
            } => standbys_needed,
            _ => 0,
        });
        settings.fold(usize::from(self.probe.needs_standby), usize::max)
    }

    /// Returns whether `server` may confirm commits after the stop, according to the leader's
    /// `synchronous_standby_names`. The result is also true in two cases that can't be decided. If
    /// the leader stops too, the new leader's setting is unknown. If the configuration gives the
    /// server no name, it can't be looked up in that setting.
    fn is_synchronous(&self, server: &ServerProbe) -> bool {
        let mut leaders = self.remaining.iter().filter(|it| is_leader(it));
        is_leader(server)
            || server.name == server.address
            || leaders.all(|it| may_confirm_commits(it, &server.name))
    }

    fn is_connected(&self, server: &ServerProbe) -> bool {
        let role = database_status(server, self.probe).role;
        matches!(role, DatabaseRole::Leader | DatabaseRole::Standby)
    }

    /// Returns the reason why the server can neither lead nor confirm commits now, if any.
    fn fault(&self, server: &ServerProbe) -> Option<String> {
        let status = database_status(server, self.probe);
        let fault = match status.role {
            DatabaseRole::Offline if status.connection_failed => "can't be checked",
            DatabaseRole::Offline => "is offline",
            DatabaseRole::Disconnected => "is not connected to the leader",
            _ if status.lag_bytes > Some(LAG_LIMIT_BYTES) => "is still catching up",
            _ => return None,
        };
        Some(format!("database server {} {fault}", server.name))
    }
}

const fn is_leader(server: &ServerProbe) -> bool {
    matches!(server.state, ServerState::Leader { .. })
}

const fn is_offline(server: &ServerProbe) -> bool {
    matches!(server.state, ServerState::Unreachable(_))
}

fn names(servers: &[&ServerProbe]) -> String {
    format_names(&Vec::from_iter(servers.iter().map(|it| &it.name)))
}
