//! Decides on which machine a process or a database server runs. A machine with a storage node has
//! that node's name. A *row* is a process's heartbeat record in the metadata, of which it has one
//! per role.

use holdfast_metadata::ServerProbe;
use holdfast_metadata::cluster::{ClusterProcess, ProcessRole};

use super::facts::Facts;

impl Facts {
    /// Returns the machine of a process, whose name has the form `process PID on HOST`.
    pub(super) fn machine_of(&self, process: &str) -> String {
        match self.rows_of(process).next() {
            Some(row) => self.machine_of_row(row),
            None => host_in_name(process),
        }
        .to_owned()
    }

    /// Returns the machine of a process, with the port of its admin listener if another process
    /// there has the same role.
    pub(super) fn location_of(&self, process: &str) -> String {
        let Some(row) = self.rows_of(process).next() else {
            return host_in_name(process).to_owned();
        };
        let machine = self.machine_of_row(row);
        let has_neighbour = self.running_processes().any(|it| {
            it.role == row.role
                && it.admin_address != row.admin_address
                && self.machine_of_row(it) == machine
        });
        match row.admin_address.rsplit_once(':') {
            Some((_, port)) if has_neighbour => format!("{machine}:{port}"),
            _ => machine.to_owned(),
        }
    }

    /// Describes a process, such as `the gateway and worker on m2`.
    pub(super) fn describe_process(&self, process: &str) -> String {
        let has = |role| self.rows_of(process).any(|it| it.role == role);
        let roles = match (has(ProcessRole::Gateway), has(ProcessRole::Worker)) {
            (true, true) => "gateway and worker",
            (true, false) => "gateway",
            (false, true) => "worker",
            (false, false) => "server",
        };
        format!("the {roles} on {}", self.location_of(process))
    }

    /// Returns the storage node that shares a machine with this database server.
    pub(super) fn node_of_server(&self, server: &ServerProbe) -> Option<&str> {
        let named = self.node_hosts.get_key_value(&server.name);
        named
            .map(|it| it.0.as_str())
            .or_else(|| self.node_at(host_in_address(&server.address)))
    }

    fn rows_of<'f>(&'f self, process: &'f str) -> impl Iterator<Item = &'f ClusterProcess> {
        let rows = self.heartbeats().iter().map(|it| &it.process);
        rows.filter(move |it| it.name == process)
    }

    pub(super) fn machine_of_row<'f>(&'f self, row: &'f ClusterProcess) -> &'f str {
        let own_node = row.storage.own_node.as_deref();
        own_node
            .or_else(|| self.node_at(host_in_address(&row.admin_address)))
            .unwrap_or_else(|| host_in_name(&row.name))
    }

    /// Returns the node on `host`. Returns `None` if several nodes share the host, because they can
    /// be stopped separately.
    fn node_at(&self, host: &str) -> Option<&str> {
        let all = self.node_hosts.iter();
        let mut matching_nodes =
            all.filter(|(name, node_host)| *name == host || *node_host == host);
        let (name, _) = matching_nodes.next()?;
        matching_nodes.next().is_none().then_some(name.as_str())
    }
}

fn host_in_name(process: &str) -> &str {
    process.rsplit(' ').next().unwrap_or(process)
}

/// Returns the host of `HOST:PORT` or of a URL.
fn host_in_address(address: &str) -> &str {
    let address = address.split_once("://").map_or(address, |it| it.1);
    let host = address.rsplit_once(':').map_or(address, |it| it.0);
    host.trim_matches(['[', ']'])
}
