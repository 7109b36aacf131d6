//! Findings about the database's ability to fail over: etcd, Patroni, and the time after a takeover.
//!
//! Holdfast has no access to etcd or Patroni. A monitor beside each server reports on them through PostgreSQL: see
//! `packaging/database/holdfast_database/monitor.py`. A database that was set up without monitors has no such finding.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. A *takeover* is an operator's command that lets one of two sites commit without
//! the other. A *witness* is a third site that runs only PostgreSQL and etcd.

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_metadata::{DatabaseProbe, ServerProbe, ServerState};

use super::disks;
use crate::findings::facts::Facts;
use crate::findings::text::format_names;

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    facts.database.iter().filter_map(finding).collect()
}

fn finding(probe: &DatabaseProbe) -> Option<Finding> {
    if let Some(server) = probe.single_site() {
        return Some(single_site(server));
    }
    // A takeover may still be in force although `single_site` found no server. That happens after
    // the other region was removed from the cluster: the servers then have no names that the
    // takeover's setting could match.
    let leader = probe
        .servers
        .iter()
        .find(|it| matches!(it.state, ServerState::Leader { .. }));
    if let Some(name) = leader.and_then(|it| it.single_site.as_ref()) {
        return Some(Finding::new(
            Warning,
            Code::SingleSite,
            format!("the takeover by {name} has not been ended"),
            "While no standby is connected, the database commits on one server.",
            format!("Run `sudo holdfast-database rejoin` on a database machine other than {name}."),
        ));
    }
    // A server that is offline has a finding of its own, which also accounts for its etcd member.
    let servers = probe.servers.iter();
    let online: Vec<_> = servers
        .filter(|it| !matches!(it.state, ServerState::Unreachable(_)))
        .collect();
    let offline = probe.servers.len() - online.len();
    let servers_reporting = |key: &str, state: &str| -> Vec<&str> {
        let servers = online.iter().filter(|it| reported(it, key) == Some(state));
        servers.map(|it| it.name.as_str()).collect()
    };
    let (mut causes, mut steps, mut can_fail_over) = (Vec::new(), Vec::new(), true);

    if let Some((working, members)) = online.iter().filter_map(|it| etcd_members(it)).max() {
        can_fail_over = 2 * working > members;
        // Don't report missing etcd members that other findings explain: offline servers and full
        // disks. A full disk's server may also be offline, so take the larger count and not the
        // sum.
        let explained = offline.max(disks::count_full(probe));
        if !can_fail_over || working + explained < members {
            causes.push(format!("etcd has {working} of its {members} members"));
            steps.push(
                "Start etcd on each database machine: `sudo systemctl start holdfast-etcd`, or start its container. \
                 If it runs, read its log. `sudo holdfast-database status` shows each member.",
            );
        }
    }
    let cut_off = servers_reporting("api", "down");
    if !cut_off.is_empty() {
        can_fail_over &= !servers_reporting("api", "ok").is_empty();
        causes.push(format!(
            "Patroni can't reach the Kubernetes API from {}",
            format_names(&cut_off)
        ));
        steps.push(
            "Start the Kubernetes API server, or restore the network to it. Keep all database pods running until then.",
        );
    }
    if !servers_reporting("patroni", "paused").is_empty() {
        can_fail_over = false;
        causes.push("Patroni is paused".to_owned());
        steps.push(
            "When the maintenance is done, run `sudo holdfast-patronictl resume` on a database machine. In a \
             container, use patronictl.",
        );
    }
    let down = servers_reporting("patroni", "down");
    if !down.is_empty() {
        can_fail_over &= online.iter().any(|it| {
            matches!(it.state, ServerState::Standby { .. }) && !down.contains(&it.name.as_str())
        });
        causes.push(format!(
            "Patroni does not respond on {}",
            format_names(&down)
        ));
        steps.push(
            "Where Patroni does not respond, run `sudo systemctl restart holdfast-patroni`, or restart the container. \
             Do this while etcd works, on one server at a time.",
        );
    }
    let unmonitored = servers_reporting("monitor", "down");
    if !unmonitored.is_empty() {
        causes.push(format!(
            "the monitor of etcd and Patroni has stopped on {}",
            format_names(&unmonitored)
        ));
        steps.push(
            "Where the monitor has stopped, run `sudo systemctl restart holdfast-database-monitor`, or restart the \
             container.",
        );
    }
    let (code, summary, risk) = match can_fail_over {
        true => (
            Code::FailoverAtRisk,
            "the database's failover is at risk",
            "After one more failure, no new database leader may be elected.",
        ),
        false => (
            Code::NoFailover,
            "no failover is possible",
            "If a database server fails now, writes and strong reads may stop until this is corrected.",
        ),
    };
    let cause = format!("{summary}: {}", causes.join("; "));
    (!causes.is_empty()).then(|| Finding::new(Warning, code, cause, risk, steps.join(" ")))
}

fn single_site(server: &ServerProbe) -> Finding {
    let name = &server.name;
    let region = server.region.as_ref();
    let place = region.map_or_else(String::new, |it| format!(" in region {it}"));
    Finding::new(
        Warning,
        Code::SingleSite,
        format!("the database runs at a single site since a takeover: {name}{place} commits alone"),
        format!(
            "No failover is possible. If {name} is lost, the metadata must be recovered from the drives, without \
             the latest writes."
        ),
        "When the other site is back, run `sudo holdfast-database rejoin` on its database machine.",
    )
}

/// Returns the next step for an outage of two sites without a witness, which automatic failover
/// can't end.
pub(super) fn takeover_advice(facts: &Facts) -> Option<String> {
    let [first, second] = facts.database.as_ref()?.servers.as_slice() else {
        return None;
    };
    let is_offline = |it: &ServerProbe| matches!(it.state, ServerState::Unreachable(_));
    if first.region == second.region {
        return None;
    }
    let (remaining, lost) = match (is_offline(first), is_offline(second)) {
        (false, false) => return None,
        (false, true) => (first.name.as_str(), second.name.as_str()),
        (true, false) => (second.name.as_str(), first.name.as_str()),
        // After a reboot, the remaining server does not start without the other.
        (true, true) => ("this site's database machine", "the other site's server"),
    };
    Some(format!(
        "Start the offline servers, or restore the network to them. Two sites that were set up by cluster init do not \
         fail over without a witness. To continue at one, make sure that {lost} is stopped and has not taken over \
         itself, then run `sudo holdfast-database take-over` on {remaining}."
    ))
}

/// Returns the next step for a standby that its monitor is rebuilding or has failed to rebuild.
pub(super) fn rebuild_advice(facts: &Facts, name: &str) -> Option<String> {
    let mut servers = facts.database.as_ref()?.servers.iter();
    let step = match reported(servers.find(|it| it.name == name)?, "rebuild")? {
        "running" => "It is being rebuilt from the leader: wait for that.",
        "no-space" => {
            "Free space on its disk: rebuilding it needs space for a second copy of the database."
        }
        _ => "Rebuilding it failed and will be retried: read the log of its database monitor.",
    };
    Some(format!("{name} fell too far behind. {step}"))
}

/// Returns the value of `key` in the monitor's report, which is a list of `key=value` words.
pub(crate) fn reported<'a>(server: &'a ServerProbe, key: &str) -> Option<&'a str> {
    let mut words = server.monitor_report.as_ref()?.split(' ');
    words.find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
}

/// Returns the number of working etcd members and the total number.
pub(super) fn etcd_members(server: &ServerProbe) -> Option<(usize, usize)> {
    let (working, members) = reported(server, "etcd")?.split_once('/')?;
    Some((working.parse().ok()?, members.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the code of the finding for the monitor reports of the leader and two standbys.
    fn code(reports: [&str; 3]) -> Option<Code> {
        let server = |(index, report): (usize, &str)| ServerProbe {
            failure: None,
            vitals: None,
            name: format!("db{index}"),
            address: String::new(),
            region: None,
            is_in_url: true,
            state: match (index, report) {
                (_, "offline") => ServerState::Unreachable(String::new()),
                (0, _) => ServerState::Leader {
                    position: None,
                    standbys: Vec::new(),
                    standbys_needed: 1,
                },
                _ => ServerState::Standby {
                    position: None,
                    is_streaming: true,
                },
            },
            single_site: None,
            monitor_report: Some(report.to_owned()),
        };
        let servers = reports.into_iter().enumerate().map(server).collect();
        finding(&DatabaseProbe {
            needs_standby: true,
            servers,
        })
        .map(|it| it.code)
    }

    #[test]
    fn a_failover_needs_a_majority_of_etcd_and_a_standby_with_patroni() {
        let (at_risk, impossible) = (Some(Code::FailoverAtRisk), Some(Code::NoFailover));
        for (reports, expected) in [
            (["", "", ""], None),
            (["etcd=3/3 patroni=ok"; 3], None),
            (["etcd=2/3", "etcd=2/3", "offline"], None),
            (["etcd=2/3"; 3], at_risk),
            (["monitor=down"; 3], at_risk),
            (["etcd=1/3", "", ""], impossible),
            (["etcd=2/4", "", ""], impossible),
            (["api=ok patroni=ok"; 3], None),
            (["api=ok", "api=ok", "api=down"], at_risk),
            (["api=down"; 3], impossible),
            (["etcd=3/3 patroni=paused"; 3], impossible),
            (["", "patroni=down", "patroni=ok"], at_risk),
            (["", "patroni=down", "offline"], impossible),
        ] {
            assert_eq!(code(reports), expected, "{reports:?}");
        }
    }
}
