//! Findings about a running PostgreSQL server that Holdfast can't use: a refused connection, a lock
//! or an empty database.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step.

use holdfast_admin_api::findings::Severity::{Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_metadata::cluster::vitals::{HiddenTables, REQUEST_TABLES};
use holdfast_metadata::{ConnectFailure, ServerProbe, ServerState};

use super::age::{describe, open_psql_advice, termination_advice};
use super::server_subject;
use crate::findings::facts::Facts;
use crate::findings::text::format_names;

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings = connection_failures(facts);
    findings.extend(missing_tables(facts));
    findings.extend(lock(facts));
    findings
}

/// Returns one finding for each kind of connection error.
fn connection_failures(facts: &Facts) -> Vec<Finding> {
    let servers = Vec::from_iter(facts.database.iter().flat_map(|it| &it.servers));
    let has_leader = (servers.iter()).any(|it| matches!(it.state, ServerState::Leader { .. }));
    let mut groups: Vec<(ConnectFailure, Vec<&ServerProbe>)> = Vec::new();
    for server in servers {
        // Skip a standby that is not in Holdfast's metadata URL. Holdfast never uses it directly,
        // so it only has to reach the leader.
        let Some(failure) = server.failure.filter(|_| server.is_in_url) else {
            continue;
        };
        match groups.iter_mut().find(|it| it.0 == failure) {
            Some(group) => group.1.push(server),
            None => groups.push((failure, vec![server])),
        }
    }
    let findings = groups.iter();
    findings
        .map(|(failure, servers)| connection_failure(facts, *failure, servers, has_leader))
        .collect()
}

fn connection_failure(
    facts: &Facts,
    failure: ConnectFailure,
    servers: &[&ServerProbe],
    has_leader: bool,
) -> Finding {
    let names = format_names(&Vec::from_iter(servers.iter().map(|it| it.name.as_str())));
    let may_be_transient = matches!(
        failure,
        ConnectFailure::TooManyConnections | ConnectFailure::FileDescriptors
    );
    let is_outage = !has_leader && (!may_be_transient || facts.records.is_err());
    let risk = match failure {
        _ if has_leader => {
            "Requests work, but Holdfast could not use that server after a failover."
        }
        ConnectFailure::FileDescriptors => {
            "Requests at this process fail. PostgreSQL itself may be well."
        }
        ConnectFailure::NoDatabase => "All requests fail. The data on the drives is not affected.",
        _ => {
            "Requests that need a new connection fail. Restart no gateway or worker until this is corrected: \
             it would lose the connections that still work, and could not start."
        }
    };
    let next_step = match failure {
        ConnectFailure::Password => {
            "Give the role the password that Holdfast's metadata URL has: open psql on the leader as the superuser \
             (sudo -u postgres psql), and type \\password and the role's name. An expired password also needs \
             `ALTER ROLE NAME VALID UNTIL 'infinity'`."
                .to_owned()
        }
        ConnectFailure::Forbidden => format!(
            "Allow the connection again on {names}: the error above names the rule of pg_hba.conf or the right that is missing."
        ),
        ConnectFailure::NoDatabase => LOST_DATABASE.to_owned(),
        ConnectFailure::TooManyConnections => format!(
            "Close the sessions of other programs on {names}, or raise the limit that the error above names."
        ),
        ConnectFailure::Certificate => format!(
            "Give {names} a valid certificate from the authority that sslrootcert in Holdfast's metadata URL names."
        ),
        ConnectFailure::FileDescriptors => {
            "Raise this process's limit of open files (LimitNOFILE in its systemd unit), and restart only this process."
                .to_owned()
        }
    };
    let error = match servers.first().map(|it| &it.state) {
        Some(ServerState::Unreachable(error)) => error.as_str(),
        _ => "",
    };
    let finding = Finding::new(
        if is_outage { Critical } else { Warning },
        Code::DatabaseConnectionFailed,
        format!("{} ({names}): {error}", failure.reason()),
        risk,
        next_step,
    );
    match servers {
        [only] => finding.about(server_subject(&only.name, None)),
        _ => finding,
    }
}

const LOST_DATABASE: &str = "Do not empty any drive. Check that the metadata URL leads to the right server. If the database \
     was lost, rebuild it with `holdfast admin metadata recover-backup --to FILE`, as the runbook \"A lost database\" shows.";

/// Reports a database that is empty, or whose tables Holdfast's role can't see.
fn missing_tables(facts: &Facts) -> Option<Finding> {
    let (leader, vitals) = facts.database.as_ref()?.vitals()?;
    if let Some(tables) = &vitals.hidden_tables {
        return Some(hidden_tables_finding(tables, &leader.name));
    }
    vitals.is_empty.then(|| {
        Finding::new(
            Critical,
            Code::DatabaseEmpty,
            format!(
                "the database on {} was replaced by an empty one: it has none of Holdfast's tables",
                leader.name
            ),
            "All S3 requests fail, so that no client takes the store for empty. The data on the drives is not affected.",
            LOST_DATABASE,
        )
    })
}

fn hidden_tables_finding(tables: &HiddenTables, leader: &str) -> Finding {
    let (schema, role, psql) = (&tables.schema, &tables.role, open_psql_advice(leader));
    let (cause, next_step) = match tables.is_usable {
        false => (
            "may not use",
            format!(
                "{psql}, connect to Holdfast's database, and run `GRANT USAGE, CREATE ON SCHEMA {schema} TO {role}`."
            ),
        ),
        true => (
            "has a search_path without",
            format!(
                "If that schema is this store's: {psql}, and run `ALTER ROLE {role} SET search_path = {schema}`. Then restart \
                 each gateway and worker."
            ),
        ),
    };
    Finding::new(
        Critical,
        Code::DatabaseConnectionFailed,
        format!(
            "PostgreSQL's role {role} {cause} the schema {schema}, which has Holdfast's tables"
        ),
        "Requests fail, at the latest on new connections. Do not restore the database: its tables still exist.",
        next_step,
    )
}

pub(super) fn blocks_requests(table: &str) -> bool {
    REQUEST_TABLES.contains(&table)
}

/// Reports another session's lock that blocks Holdfast.
fn lock(facts: &Facts) -> Option<Finding> {
    let (leader, vitals) = facts.database.as_ref()?.vitals()?;
    let lock = vitals.lock.as_ref()?;
    let (severity, risk) = match lock.table.as_deref() {
        Some(table) if blocks_requests(table) => (
            Critical,
            "Writes and deletes wait or fail. Reads may fail too.",
        ),
        _ => (
            Warning,
            "Requests and background work that need the lock wait or fail.",
        ),
    };
    let locked = match &lock.table {
        Some(table) => format!("the table {table}"),
        None => "rows that Holdfast needs".to_owned(),
    };
    let finding = Finding::new(
        severity,
        Code::DatabaseLocked,
        format!("{} locks {locked} in PostgreSQL", describe(&lock.holder)),
        risk,
        termination_advice(&lock.holder, &leader.name),
    );
    Some(finding.about(server_subject(&leader.name, None)))
}
