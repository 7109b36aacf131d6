//! Findings about an unmaintained PostgreSQL server: old transaction ids, retained write-ahead log
//! and too many rows.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. [`Vitals`] are the statistics that a probe reads from PostgreSQL's leader. A
//! [`Holder`] is a session, standby, replication slot or prepared transaction that keeps PostgreSQL
//! from removing old rows or log.

use holdfast_admin_api::findings::Severity::{Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_admin_api::units::bytes;
use holdfast_metadata::cluster::vitals::{Holder, ReplicationSlot, Vitals};
use holdfast_metadata::{DatabaseProbe, ServerProbe};

use super::server_subject;
use crate::findings::facts::Facts;

/// The transaction id age at which PostgreSQL stops assigning new ids.
pub(super) const STOP_AGE: u64 = (1 << 31) - 3_000_001;
/// The age at which the finding becomes critical. It leaves three days at 1,000 transactions a
/// second.
const CRITICAL_AGE: u64 = 1_850_000_000;
/// How far the age may exceed PostgreSQL's freeze age, at which autovacuum starts, before a
/// warning. The allowance is large because vacuuming a large table takes hours.
const VACUUM_ALLOWANCE: u64 = 300_000_000;
/// The age at which a slot or prepared transaction counts as blocking the vacuum. A slot that is in
/// use catches up within seconds.
const BLOCKER_AGE: u64 = 10_000_000;

/// The recommended limit for one leader: see `docs/sizing.md`.
const MAX_OBJECTS: u64 = 500_000_000;

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let Some(probe) = &facts.database else {
        return Vec::new();
    };
    let Some((leader, vitals)) = probe.vitals() else {
        return Vec::new();
    };
    let name = leader.name.as_str();
    let mut findings =
        Vec::from_iter(wraparound(name, vitals).or_else(|| blocked_vacuum(name, vitals)));
    for slot in &vitals.slots {
        findings.extend(missing_standby(probe, name, slot));
        findings.extend(retained_log(leader, vitals, slot));
    }
    findings.extend(failing_archive(name, vitals));
    findings.extend(large_database(vitals));
    let about_leader = |it: Finding| it.about(server_subject(name, None));
    findings.into_iter().map(about_leader).collect()
}

/// Returns whether the age of transaction ids explains why writes fail.
pub(crate) fn stops_writes(facts: &Facts) -> bool {
    let vitals = facts.database.as_ref().and_then(DatabaseProbe::vitals);
    vitals.is_some_and(|(_, it)| it.oldest.age >= STOP_AGE)
}

fn wraparound(leader: &str, vitals: &Vitals) -> Option<Finding> {
    let (database, age) = (&vitals.oldest.name, vitals.oldest.age);
    if age < CRITICAL_AGE.min(vitals.freeze_age + VACUUM_ALLOWANCE) {
        return None;
    }
    let mut cause = format!(
        "PostgreSQL is running out of transaction ids: its database {database} has not been vacuumed for {} transactions",
        millions(age)
    );
    // Blame the oldest session, slot or prepared transaction only if it is old enough to matter. A
    // vacuum can make progress despite a younger one.
    let blocker = vitals.vacuum_blocker.as_ref();
    let next_step = match blocker.filter(|it| it.age > vitals.freeze_age.min(age / 2)) {
        Some(blocker) => {
            cause += &format!(", and {} holds the vacuum back", describe(&blocker.holder));
            termination_advice(&blocker.holder, leader)
        }
        None if vitals.oldest.allows_connections => format!(
            "{}, connect to the database {database}, and run `VACUUM`. It blocks no request, and may take hours.",
            open_psql_advice(leader)
        ),
        None => format!(
            "Read PostgreSQL's log on {leader}: only its autovacuum can process {database}, and logs why it fails."
        ),
    };
    let risk = match STOP_AGE.saturating_sub(age) {
        0 => "PostgreSQL refuses all writes until a vacuum has finished.".to_owned(),
        left => format!(
            "PostgreSQL refuses all writes after {} more transactions.",
            millions(left)
        ),
    };
    let severity = if age < CRITICAL_AGE {
        Warning
    } else {
        Critical
    };
    Some(Finding::new(
        severity,
        Code::DatabaseWraparound,
        cause,
        risk,
        next_step,
    ))
}

/// Reports a replication slot or prepared transaction that blocks the vacuum. `old_transaction.rs`
/// reports sessions and standbys.
fn blocked_vacuum(leader: &str, vitals: &Vitals) -> Option<Finding> {
    let blocker = vitals.vacuum_blocker.as_ref()?;
    let has_no_session = matches!(
        blocker.holder,
        Holder::Slot { .. } | Holder::Prepared { .. }
    );
    (has_no_session && blocker.age > BLOCKER_AGE).then(|| {
        Finding::new(
            Warning,
            Code::DatabaseVacuumBlocked,
            format!(
                "{} has held PostgreSQL's vacuum back for {} transactions",
                describe(&blocker.holder),
                millions(blocker.age)
            ),
            "Deleted rows stay, so the disk fills and requests become slower. After 2 billion transactions, all writes stop.",
            termination_advice(&blocker.holder, leader),
        )
    })
}

/// Reports a disconnected standby by its inactive replication slot. That is the only sign of it if
/// all servers are behind one host name. If the URL lists the servers separately, each is probed
/// directly instead.
fn missing_standby(probe: &DatabaseProbe, leader: &str, slot: &ReplicationSlot) -> Option<Finding> {
    let name = &slot.name;
    (probe.servers.len() == 1 && slot.is_physical && !slot.is_active).then(|| {
        Finding::new(
            Warning,
            Code::DatabaseStandbyMissing,
            format!("the database standby with the replication slot {name} is not connected to the leader"),
            "The database has one server less to confirm commits or to take over, and the leader keeps its log for it.",
            format!("Start that standby. If it no longer exists: {}", drop_slot(name, leader)),
        )
    })
}

/// Reports a replication slot that retains too much log. Physical slots are skipped on a server
/// that runs Holdfast's database monitor, because Patroni manages such a server and limits the log
/// that its slots retain. A full disk has its own finding.
fn retained_log(leader: &ServerProbe, vitals: &Vitals, slot: &ReplicationSlot) -> Option<Finding> {
    let is_managed = leader.monitor_report.is_some() && slot.is_physical;
    let holder = Holder::Slot {
        name: slot.name.clone(),
        is_active: slot.is_active,
    };
    let retained_bytes = slot.retained_bytes?;
    (retained_bytes > vitals.usual_log_bytes && !is_managed).then(|| {
        Finding::new(
            Warning,
            Code::DatabaseLogRetained,
            format!(
                "{} keeps {} of PostgreSQL's log on the leader",
                describe(&holder),
                bytes(retained_bytes)
            ),
            "The log grows with every write, up to max_slot_wal_keep_size if that is set. Writes stop when the leader's disk is full.",
            termination_advice(&holder, &leader.name),
        )
    })
}

fn failing_archive(leader: &str, vitals: &Vitals) -> Option<Finding> {
    vitals.is_archiving_failing.then(|| {
        Finding::new(
            Warning,
            Code::DatabaseLogRetained,
            "PostgreSQL's leader can't archive its log, and keeps all of it meanwhile",
            "The log grows with every write. Writes stop when the leader's disk is full.",
            format!(
                "Correct the archive_command on {leader}, or its destination: PostgreSQL's log there has the error. Delete no \
                 file in pg_wal."
            ),
        )
    })
}

fn large_database(vitals: &Vitals) -> Option<Finding> {
    // A part takes about two thirds of the space of an object.
    let load = vitals.objects + vitals.parts / 3 * 2;
    (load >= MAX_OBJECTS / 5 * 4).then(|| {
        Finding::new(
            Warning,
            Code::DatabaseLarge,
            format!(
                "the database has about {} object versions and {} parts, which is {} % of what one leader should hold",
                millions(vitals.objects),
                millions(vitals.parts),
                load / (MAX_OBJECTS / 100)
            ),
            "Nothing is refused, but vacuums, backups and the rebuild of a standby take ever longer.",
            "Put new data into a second cluster, unless lifecycle rules can expire enough old versions and uploads.",
        )
    })
}

pub(crate) fn describe(holder: &Holder) -> String {
    match holder {
        Holder::Session {
            pid,
            user,
            application,
        } => {
            format!("the session of user {user} (process {pid}, application {application:?})")
        }
        Holder::Standby { pid, application } => {
            format!("a query on the standby {application:?} (process {pid})")
        }
        Holder::Slot { name, .. } => format!("the replication slot {name}"),
        Holder::Prepared { gid, database } => {
            format!("the prepared transaction {gid:?} in the database {database}")
        }
    }
}

pub(super) fn termination_advice(holder: &Holder, leader: &str) -> String {
    let psql = open_psql_advice(leader);
    match holder {
        Holder::Session { pid, .. } => format!(
            "{psql}, and end that session with `SELECT pg_terminate_backend({pid})`. That undoes only its open transaction."
        ),
        Holder::Standby { application, .. } => format!(
            "End the oldest query or transaction on the standby {application:?}. A restart of that standby does so too."
        ),
        Holder::Slot { is_active: true, .. } => {
            "Check the standby or subscriber that uses the slot: it is connected, but does not advance.".to_owned()
        }
        Holder::Slot { name, .. } => format!(
            "Start the standby or subscriber that uses the slot: without the slot, it must be copied again. If it no longer \
             exists: {}",
            drop_slot(name, leader)
        ),
        Holder::Prepared { gid, database } => format!(
            "Let the application that prepared it finish it: it is not Holdfast's. If its changes are no longer needed: {psql}, \
             connect to the database {database}, and run `ROLLBACK PREPARED '{}'`.",
            gid.replace('\'', "''")
        ),
    }
}

fn drop_slot(name: &str, leader: &str) -> String {
    format!(
        "{}, and run `SELECT pg_drop_replication_slot('{name}')`.",
        open_psql_advice(leader)
    )
}

pub(super) fn open_psql_advice(leader: &str) -> String {
    format!("Open psql as the superuser on the leader, {leader} (sudo -u postgres psql)")
}

fn millions(number: u64) -> String {
    match number / 1_000_000 {
        0 => number.to_string(),
        millions => format!("{millions} million"),
    }
}
