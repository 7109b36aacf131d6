//! Findings about the metadata database: PostgreSQL's servers, or with SQLite the journal. The
//! *journal* is a continuous backup of the metadata on the drives.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. A *takeover* is an operator's command that lets one of two sites commit without
//! the other.

mod access;
pub(crate) mod age;
pub(crate) mod disks;
pub(crate) mod drills;
mod failover;
mod may_stop;
pub(crate) mod old_transaction;
pub(crate) mod recovery;
pub(crate) mod restore_points;
pub(crate) mod write_stop;

use holdfast_admin_api::findings::Severity::{Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding, Subject, Verdict};
use holdfast_admin_api::status::cluster::{DatabaseRole, DatabaseStatus};
use holdfast_admin_api::units::{bytes, count};
use holdfast_metadata::recovery::journal::JournalState;
use holdfast_metadata::{DatabaseProbe, Failover, ServerProbe, ServerState};

use super::facts::Facts;
use super::text::format_names;
use crate::storage::drives::below_quorum::stopped_journal_advice;

/// Maximum lag of a standby: four segments of PostgreSQL's log, far more than a healthy standby
/// lags.
pub(super) const LAG_LIMIT_BYTES: u64 = 64 << 20;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let servers = facts.database_statuses();
    let mut findings = access::findings(facts);
    let is_explained = Verdict::of(&findings) == Verdict::Critical || age::stops_writes(facts);
    // The findings about a missing leader or standby already describe all servers, so single
    // servers are reported only if neither applies.
    let no_leader = no_leader(facts, &servers).filter(|_| !is_explained);
    match no_leader.or_else(|| no_standby(facts, &servers)) {
        Some(mut outage) => {
            if let Some(advice) = failover::takeover_advice(facts) {
                outage.next_step = advice;
                findings.push(outage);
                return findings;
            }
            if let Some(advice) = servers
                .iter()
                .find_map(|it| failover::rebuild_advice(facts, &it.name))
            {
                outage.next_step = format!("{advice} {}", outage.next_step);
            }
            findings.push(outage);
        }
        None => {
            findings.extend(metadata_error(facts).filter(|_| !is_explained));
            findings.extend(servers.iter().filter_map(|it| unhealthy_server(facts, it)));
        }
    }
    findings.extend(several_leaders(facts));
    findings.extend(failover::findings(facts));
    findings.extend(journal(facts));
    findings.extend(facts.database_warnings.iter().map(|warning| {
        let (severity, risk) = match warning == Failover::ASYNCHRONOUS {
            true => (Critical, "Requests work now. After a failover all get 503, until you accept the loss of the last writes."),
            false => (Warning, "Requests work now, but a failover or a peak of load is not safe."),
        };
        Finding::new(
            severity,
            Code::DatabaseSettings,
            warning,
            risk,
            "Change the setting named above.",
        )
    }));
    findings
}

/// Reports that no leader is reachable. A probe can fail while open connections still work, so a
/// query must have failed too.
fn no_leader(facts: &Facts, servers: &[DatabaseStatus]) -> Option<Finding> {
    let has_leader = servers.iter().any(|it| it.role == DatabaseRole::Leader);
    (!servers.is_empty() && !has_leader && facts.records.is_err()).then(|| {
        Finding::new(
            Critical,
            Code::NoDatabaseLeader,
            format!("PostgreSQL has no reachable leader: {}", describe_servers(servers)),
            "Writes, strong reads and admin commands wait or fail. The data on the drives is not affected.",
            "A failover takes up to a minute. If none happens, start the offline servers and check the \
             network to them. On a database machine from cluster init, `sudo holdfast-database status` shows their state.",
        )
    })
}

fn no_standby(facts: &Facts, servers: &[DatabaseStatus]) -> Option<Finding> {
    let probe = facts.database.as_ref()?;
    let counts = probe.servers.iter().filter_map(|it| match &it.state {
        ServerState::Leader {
            standbys,
            standbys_needed,
            ..
        } => Some((standbys, *standbys_needed, it)),
        _ => None,
    });
    // Use the leader with the most standbys. A former leader may still be running, but has none.
    let (standbys, needed, leader) = counts.max_by_key(|it| (it.0.len(), it.1))?;
    let needed = needed.max(usize::from(probe.needs_standby));
    let synchronous = standbys.iter().filter(|it| may_confirm_commits(leader, it));
    let synchronous = synchronous.count();
    (synchronous < needed).then(|| {
        let cause = format!(
            "PostgreSQL's leader needs {} and has {synchronous}: {}",
            count(needed as u64, "synchronous standby"),
            describe_servers(servers)
        );
        let next_step = match leader.vitals.as_ref().filter(|_| standbys.len() >= needed) {
            Some(vitals) => format!(
                "On {}, synchronous_standby_names is '{}', but the connected standbys are named {}. Start a standby that \
                 the setting lists, or correct a wrong name in it.",
                leader.name,
                vitals.standby_names,
                format_names(standbys)
            ),
            None => "Start a standby, and check its log and the network to the leader.".to_owned(),
        };
        Finding::new(
            Critical,
            Code::NoDatabaseStandby,
            cause,
            "Writes wait or fail, because no commit can be confirmed. Reads may fail too.",
            format!("{next_step} Do not switch synchronous replication off: a failover could then lose acknowledged writes."),
        )
        .about(server_subject(&leader.name, None))
    })
}

/// Returns whether the leader's setting lets `standby` confirm commits. Also true if the leader has
/// not reported the setting.
pub(super) fn may_confirm_commits(leader: &ServerProbe, standby: &str) -> bool {
    let vitals = leader.vitals.as_ref();
    vitals.is_none_or(|it| it.may_confirm_commits(standby))
}

/// Returns whether writes are refused because of an unsafe PostgreSQL setting. Those errors come
/// from `settings.rs` and `standby_rule.rs` in the metadata engine.
pub(super) fn has_unsafe_setting(facts: &Facts) -> bool {
    let error = facts.write_error.as_ref();
    error.is_some_and(|it| it.starts_with("PostgreSQL's "))
}

/// Reports the metadata's own error, for failures that the database probe does not explain.
fn metadata_error(facts: &Facts) -> Option<Finding> {
    let next_step = match facts.database {
        Some(_) => "Correct the cause named above. PostgreSQL's log has more detail.",
        None => "Check the disk of the data folder, and free space there if it is full.",
    };
    if let Some(error) = &facts.read_error {
        let cause = format!("the metadata can't be read: {error}");
        let risk = "Writes, strong reads and admin commands fail.";
        return Some(Finding::new(
            Critical,
            Code::MetadataUnavailable,
            cause,
            risk,
            next_step,
        ));
    }
    let processes = facts.process_statuses();
    let is_stalled =
        facts.is_cluster && !processes.is_empty() && processes.iter().all(|it| !it.online);
    let stalled = is_stalled.then_some("no process could record its heartbeat for 20 s");
    let read_only_advice = read_only_advice(facts);
    let read_only = read_only_advice
        .as_ref()
        .map(|_| "PostgreSQL makes transactions read-only");
    if let Some(error) = facts.write_error.as_deref().or(read_only).or(stalled) {
        let is_commit_waiting =
            Some(error) == stalled || error.starts_with("a commit has timed out");
        let next_step = match read_only_advice {
            Some(advice) => advice,
            None if is_commit_waiting => stalled_advice(facts),
            None => next_step.to_owned(),
        };
        let cause = format!("the metadata can't be written: {error}");
        let risk = "Writes and deletes wait or fail.";
        return Some(Finding::new(
            Critical,
            Code::MetadataReadOnly,
            cause,
            risk,
            next_step,
        ));
    }
    facts.records.as_ref().err().map(|error| {
        Finding::new(
            Warning,
            Code::StatusIncomplete,
            format!("a query of the metadata failed: {error}"),
            "Requests may be slow or fail. Processes, backups and restores were not checked.",
            "Run `holdfast admin status` again. If this persists, check the load and the log of the database.",
        )
    })
}

fn read_only_advice(facts: &Facts) -> Option<String> {
    let (leader, vitals) = facts.database.as_ref()?.vitals()?;
    let source = vitals.read_only_source.as_ref()?;
    Some(format!(
        "On {}, default_transaction_read_only is on (its source: {source}). Hosted services set it when the disk is nearly \
         full, so check that first. Then switch it off there.",
        leader.name
    ))
}

fn stalled_advice(facts: &Facts) -> String {
    const REASON: &str = "a frozen standby stays connected, and holds up every commit";
    let leader = facts.database.as_ref().and_then(DatabaseProbe::vitals);
    let servers = facts.database_statuses().into_iter();
    let synchronous =
        servers.filter(|it| leader.is_none_or(|leader| may_confirm_commits(leader.0, &it.name)));
    let lags = synchronous.filter_map(|it| Some((it.lag_bytes.filter(|lag| *lag > 0)?, it.name)));
    match lags.max() {
        Some((lag, name)) => format!(
            "Standby {name} is {} behind. If that does not shrink, restart PostgreSQL on {name}: {REASON}. \
             Otherwise check the leader's disk.",
            bytes(lag)
        ),
        None => format!(
            "Check that the synchronous standbys respond: {REASON}. Then check the leader's disk."
        ),
    }
}

fn unhealthy_server(facts: &Facts, server: &DatabaseStatus) -> Option<Finding> {
    // After a takeover, skip the server: the finding about the takeover already explains how to
    // bring it back.
    let probe = facts.database.as_ref()?;
    if probe.single_site().is_some() {
        return None;
    }
    // `database/access.rs` reports a server that is running but can't be used.
    let mut failing = probe
        .servers
        .iter()
        .filter(|it| it.is_in_url && it.failure.is_some());
    if failing.any(|it| it.name == server.name) {
        return None;
    }
    let mut regions = facts.regions().into_iter();
    let is_in_offline_region =
        regions.any(|it| server.region.as_deref() == Some(it.as_str()) && facts.is_offline(it));
    let name = &server.name;
    let one_server_less_risk =
        "The database has one server less to confirm commits or to take over.";
    let finding = match (server.role, server.lag_bytes) {
        (DatabaseRole::Offline, _) if is_in_offline_region => return None,
        (DatabaseRole::Offline, _) => Finding::new(
            Warning,
            Code::DatabaseServerOffline,
            format!("database server {name} is offline: {}", server.reason),
            one_server_less_risk,
            format!("Start PostgreSQL on {name}, or restore the network to it."),
        ),
        (DatabaseRole::Disconnected, _) => Finding::new(
            Warning,
            Code::DatabaseStandbyBehind,
            format!("database standby {name} is not connected to the leader"),
            one_server_less_risk,
            failover::rebuild_advice(facts, name)
                .unwrap_or_else(|| format!("Read PostgreSQL's log on {name}.")),
        ),
        (DatabaseRole::Standby, Some(lag)) if lag > LAG_LIMIT_BYTES => Finding::new(
            Warning,
            Code::DatabaseStandbyBehind,
            format!(
                "database standby {name} is {} behind the leader",
                bytes(lag)
            ),
            "Commits that wait for it are slow, and a failover to it takes longer.",
            format!(
                "If the lag does not shrink, run `SELECT pg_wal_replay_resume()` on {name} in case its replay was paused. \
                 Then check its long queries, its disk and its network."
            ),
        ),
        (DatabaseRole::Leader | DatabaseRole::Standby, _) => return None,
    };
    Some(finding.about(server_subject(name, server.region.clone())))
}

fn several_leaders(facts: &Facts) -> Option<Finding> {
    let probe = facts.database.as_ref()?;
    let servers = probe.servers.iter();
    let leaders = servers.filter(|it| matches!(it.state, ServerState::Leader { .. }));
    let leaders = Vec::from_iter(leaders.map(|it| it.name.as_str()));
    if leaders.len() < 2 {
        return None;
    }
    let next_step = match only_confirmed_leader(probe) {
        Some(leader) => format!(
            "Stop PostgreSQL on {}, and keep its files. All standbys follow {leader}, so only that server has the acknowledged writes.",
            format_names(&Vec::from_iter(leaders.iter().filter(|it| **it != leader)))
        ),
        None => "Query each server's timeline with `SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)`. After a failover, stop the \
                 former leader, which has the lower one. If a standby was promoted by mistake and Holdfast never wrote to it, stop \
                 that one instead. Keep the files of both."
            .to_owned(),
    };
    Some(Finding::new(
        Critical,
        Code::SeveralDatabaseLeaders,
        format!(
            "several PostgreSQL servers are leaders: {}",
            format_names(&leaders)
        ),
        "Holdfast uses only the one that was promoted last, and none if that is undecided.",
        next_step,
    ))
}

/// Returns the leader that has the acknowledged writes, if that is certain: every standby follows
/// it, and the other leaders can't commit without a standby. Having the newest timeline proves
/// nothing, because a standby that was promoted by mistake has it but lacks later writes.
fn only_confirmed_leader(probe: &DatabaseProbe) -> Option<&str> {
    let (mut followed, mut standby_count) = (None, 0);
    for server in &probe.servers {
        match &server.state {
            ServerState::Leader { standbys, .. } if !standbys.is_empty() => {
                if followed.replace((server, standbys.len())).is_some() {
                    return None;
                }
            }
            ServerState::Leader {
                standbys_needed, ..
            } => {
                if (*standbys_needed == 0 && !probe.needs_standby) || server.single_site.is_some() {
                    return None;
                }
            }
            ServerState::Standby {
                is_streaming: true, ..
            } => standby_count += 1,
            ServerState::Standby { .. } | ServerState::Unreachable(_) => return None,
        }
    }
    let (leader, followers) = followed?;
    (followers >= standby_count).then_some(leader.name.as_str())
}

fn journal(facts: &Facts) -> Option<Finding> {
    let journal = facts.journal.as_ref()?;
    let mut replaced = facts.records.iter().flat_map(|it| &it.replaced);
    let (severity, risk, next_step) = match journal.state {
        JournalState::Whole => return None,
        JournalState::Degraded => (
            Warning,
            "Writes continue. The metadata is on fewer drives than it should be.",
            "Bring offline drives back, or add one with `holdfast admin drive add PATH`."
                .to_owned(),
        ),
        JournalState::Stopped => (
            Critical,
            "The store is read-only: writes and deletes fail.",
            match replaced.find(|it| journal.missing.contains(&it.id)) {
                Some(former) => format!(
                    "Connect the former drive at {} again, or give it up with `holdfast admin drive remove {}`.",
                    former.path, former.id
                ),
                None => stopped_journal_advice(journal, &facts.drives, "PATH"),
            },
        ),
    };
    let code = Code::JournalDegraded;
    Some(Finding::new(
        severity,
        code,
        &journal.reason,
        risk,
        next_step,
    ))
}

/// Redirects the next step of `WritesUnavailable` to the journal's finding, because no drive can be
/// added while the journal is stopped.
pub(super) fn amend(facts: &Facts, findings: &mut [Finding]) {
    let writes = findings
        .iter_mut()
        .filter(|it| it.code == Code::WritesUnavailable);
    for finding in writes.filter(|_| facts.is_journal_stopped()) {
        finding.next_step = "Follow the finding about the metadata journal.".to_owned();
    }
}

fn describe_servers(servers: &[DatabaseStatus]) -> String {
    let describe = |server: &DatabaseStatus| match server.role {
        DatabaseRole::Leader => format!("{} is the leader", server.name),
        DatabaseRole::Standby => format!("{} is a standby", server.name),
        DatabaseRole::Disconnected => format!("{} is a disconnected standby", server.name),
        DatabaseRole::Offline => format!("{} is offline ({})", server.name, server.reason),
    };
    servers.iter().map(describe).collect::<Vec<_>>().join("; ")
}

pub(super) fn server_subject(name: &str, region: Option<String>) -> Subject {
    Subject {
        region,
        server: Some(name.to_owned()),
        ..Subject::default()
    }
}
