//! The files and settings that `cluster init` writes for the failover of PostgreSQL: etcd's timing
//! and members, the command `holdfast-database`, and the monitor of each database machine.
//!
//! The programs of the command and the monitor are in `packaging/database`, and come with the
//! package.

use super::folder::Files;
use super::machine::Machine;
use super::plan::Plan;

pub(super) fn add_files(files: &mut Files) {
    files.add(
        "usr/local/sbin/holdfast-database",
        include_str!("templates/holdfast-database"),
    );
    files.add(
        "etc/systemd/system/holdfast-database-monitor.service",
        include_str!("templates/holdfast-database-monitor.service"),
    );
}

/// Returns etcd's timing settings for several sites, because its defaults suit only a local
/// network. Its manual recommends a heartbeat of about one round trip, and an election timeout of
/// ten round trips. These values allow a round trip of 200 ms, and keep an election within
/// Patroni's `retry_timeout`.
pub(super) fn etcd_timing(plan: &Plan) -> &'static str {
    match plan.has_database_sites() {
        true => {
            "# In milliseconds, for sites up to 200 ms apart. All members need the same values.\n\
             ETCD_HEARTBEAT_INTERVAL=200\nETCD_ELECTION_TIMEOUT=2000\n"
        }
        false => "",
    }
}

/// Which members of etcd the machine's Patroni uses, as YAML.
pub(super) fn etcd_hosts(plan: &Plan, machine: &Machine, all_hosts: &str) -> String {
    if !machine.database || plan.database_machines().len() != 2 {
        return format!("[{all_hosts}]");
    }
    format!(
        "[\"{}:2379\"]\n  \
         # Never the other site's member: after a takeover, one of the two has outdated data.\n  \
         use_proxies: true",
        machine.host()
    )
}
