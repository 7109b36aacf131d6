//! The status as text: the verdict, the findings, a summary, and tables of the cluster's parts.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. The *verdict* is healthy, warning or critical. A *blob* is the stored bytes of
//! one PUT or part. A *debt* is a missing fragment that repair must rebuild. *Room* is the free
//! space in object bytes, and the *promise* says which drive losses the store survives. The
//! *journal* is a continuous backup of the metadata on the drives. A *drill* rehearses recovery
//! from it.

use comfy_table::{Cell, Table, presets};
use holdfast_admin_api::findings::{Code, Finding, Severity, Verdict};
use holdfast_admin_api::status::cluster::{
    DatabaseRole, DatabaseStatus, NodeStatus, ProcessStatus, RegionStatus,
};
use holdfast_admin_api::status::{CountView, Inexact, JournalView, RiskView, RoomView, StatusView};
use holdfast_admin_api::storage::drives::DriveView;
use holdfast_admin_api::units::{bytes, count, duration};
use holdfast_types::DriveState;

use crate::maintenance::backups::kept_until;
use crate::text::dates::minute;
use crate::text::show::{drive_table, headed, number, on_class};

pub(super) fn status(view: &StatusView) -> String {
    let mut parts = vec![findings(view.verdict, &view.findings), summary(view)];
    parts.extend((view.regions.len() > 1).then(|| regions(&view.regions)));
    parts.extend((!view.nodes.is_empty()).then(|| nodes(&view.nodes)));
    let is_stalled = is_metadata_stalled(view);
    parts.extend((!view.processes.is_empty()).then(|| processes(&view.processes, is_stalled)));
    parts.extend((!view.database_servers.is_empty()).then(|| servers(&view.database_servers)));
    parts.push(drive_table(&view.drives));
    parts.join("\n")
}

/// Formats the verdict in one line, then each cause with its next step and the findings grouped
/// under it.
pub(super) fn findings(verdict: Verdict, findings: &[Finding]) -> String {
    let groups = || findings.chunk_by(|_, next| next.grouped_under.is_some());
    let problems = groups().filter(|it| it[0].severity != Severity::Info);
    let problems = count(problems.count() as u64, "problem");
    let head = match verdict {
        Verdict::Healthy => "HEALTHY: no problems found\n".to_owned(),
        Verdict::Warning => format!("WARNING: {problems}\n"),
        Verdict::Critical => format!("CRITICAL: {problems}\n"),
    };
    head + &String::from_iter(groups().map(group))
}

/// Formats a cause and the findings grouped under it. `findings` must not be empty.
fn group(findings: &[Finding]) -> String {
    let (cause, others) = (&findings[0], &findings[1..]);
    let severity = others
        .iter()
        .fold(cause.severity, |worst, it| worst.max(it.severity));
    let mut text = format!(
        "\n{severity}: {}\n  risk: {}\n  next: {}\n",
        cause.cause, cause.risk, cause.next_step
    );
    text.extend(cause.runbook.iter().map(|it| format!("  read: {it}\n")));
    for other in others {
        text.push_str(&format!(
            "  also: {}\n        {}\n",
            other.cause, other.risk
        ));
    }
    text
}

/// Returns whether the findings say that metadata commits block or fail. The server's readiness
/// reflects this only a few seconds later. While it lasts, no process can record a heartbeat.
fn is_metadata_stalled(view: &StatusView) -> bool {
    let mut codes = view.findings.iter().map(|finding| finding.code);
    codes.any(|code| matches!(code, Code::NoDatabaseStandby | Code::MetadataReadOnly))
}

/// Describes which requests the store can serve now, for the `serves` row.
fn service_level(view: &StatusView) -> String {
    let writes = view.readiness.writes && !is_metadata_stalled(view);
    let partial = view.findings.iter().filter_map(|it| {
        let kind = match it.code {
            Code::ReadsFailing => "reads",
            _ => "writes",
        };
        let is_here = it.subject.region.as_ref() == Some(&view.region);
        let extent = it.extent.as_ref().filter(|_| is_here)?;
        Some(format!("; {kind} fail {extent}"))
    });
    match (view.readiness.reads, writes) {
        (true, true) => format!("reads and writes{}", String::from_iter(partial)),
        _ if view.findings.iter().any(|it| it.code.is_outcome()) => {
            "requests fail: see the findings".to_owned()
        }
        (true, false) => "reads only".to_owned(),
        (false, _) => "nothing".to_owned(),
    }
}

fn summary(view: &StatusView) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    let mut row = |name: &str, value: String| {
        table.add_row([name, &value]);
    };
    let (free, capacity) = (view.space.free_bytes, view.space.capacity_bytes);
    row(
        "holdfast",
        format!("{}, up {}", view.version, duration(view.uptime_seconds)),
    );
    row(
        "downgrade",
        format!("no release before {} can start", view.oldest_release),
    );
    row(
        "cluster",
        format!(
            "{}, region {}, layout {}",
            view.cluster, view.region, view.layout
        ),
    );
    row("serves", service_level(view));
    if let Some(promise) = &view.promise {
        row("protection", promise.sentences.join("\n"));
    }
    let in_region = if view.regions.len() > 1 {
        format!(" in {}", view.region)
    } else {
        String::new()
    };
    let is_elsewhere = |it: &&RegionStatus| it.name != view.region;
    let others = view.regions.iter().filter(is_elsewhere).map(|it| {
        let drives = it.drive_count;
        format!(
            "; {} online of {} in {}",
            drives.online, drives.total, it.name
        )
    });
    let (local_drives, others) = (drive_counts(&view.drives), String::from_iter(others));
    row("drives", format!("{local_drives}{in_region}{others}"));
    row(
        "space",
        format!(
            "{} free of {}{in_region}, before redundancy",
            bytes(free),
            bytes(capacity)
        ),
    );
    for room in &view.room {
        row("usable", usable(room));
    }
    row("buckets", view.buckets.to_string());
    row(
        "objects",
        format!("{}, {}", view.objects.count, bytes(view.objects.bytes)),
    );
    row(
        "open uploads",
        qualified(view, "open_uploads", &view.open_uploads.to_string()),
    );
    let other_regions = view
        .regions
        .iter()
        .filter(is_elsewhere)
        .filter_map(|it| Some(format!("{} in {}; ", count(it.at_risk?, "blob"), it.name)));
    let other_regions: String = other_regions.collect();
    row(
        "at risk",
        format!("{other_regions}{}{in_region}", risk(view.at_risk.as_ref())),
    );
    if let Some(risk) = view.at_risk.as_ref().filter(|risk| risk.misplaced > 0) {
        row("misplaced", count(risk.misplaced, "blob"));
    }
    let (debts, blobs) = (
        count(view.debts, "fragment"),
        count(view.blobs_with_debts, "blob"),
    );
    row(
        "to repair",
        qualified(view, "debts", &format!("{debts} of {blobs}")),
    );
    if let Some(backlog) = view.replication_backlog.filter(|_| view.regions.len() > 1) {
        row(
            "to replicate",
            qualified(view, "replication_backlog", &blobs_and_bytes(backlog)),
        );
    }
    if let Some(kept) = view.history {
        let (size, versions) = (bytes(kept.bytes), count(kept.count, "version"));
        row(
            "history",
            qualified(
                view,
                "history",
                &format!("{size} in {versions} that were deleted or overwritten"),
            ),
        );
    }
    row("to delete", to_delete(view));
    if let Some(state) = &view.journal {
        row("journal", journal(state));
    }
    for point in &view.restore_points {
        row(
            "restore point",
            format!("{}, kept until {}", point.name, kept_until(point)),
        );
    }
    if !view.restore_points.is_empty() {
        let size = bytes(view.garbage.bytes + view.old_copies.bytes);
        let field = if view.inexact.contains_key("old_copies") {
            "old_copies"
        } else {
            "garbage"
        };
        row(
            "held space",
            format!(
                "{} of deleted data, and the objects that only restore points have",
                qualified(view, field, &size)
            ),
        );
    }
    for point in &view.recovery_points {
        let state = match point.age_ms {
            Some(0) => "can rebuild the database, with all changes".to_owned(),
            Some(age_ms) => format!(
                "can rebuild the database as of {} ago",
                duration(age_ms.div_ceil(1000))
            ),
            None => "can't rebuild the database yet".to_owned(),
        };
        row(
            "recovery",
            format!("the drives in {} {state}", point.region),
        );
    }
    for drill in &view.drills {
        let passed = match drill.passed_ms.zip(drill.covered.as_ref()) {
            Some((at_ms, covered)) => format!("passed {}, {covered}", minute(at_ms)),
            None => "none has passed yet".to_owned(),
        };
        let failed = drill
            .failure
            .as_ref()
            .map_or("", |_| "FAILED; before that: ");
        row(
            "last drill",
            format!("in {}: {failed}{passed}", drill.region),
        );
    }
    let none = || "none (see `holdfast admin metadata backup --help`)".to_owned();
    row("last backup", view.last_backup_ms.map_or_else(none, minute));
    text(&table)
}

fn regions(regions: &[RegionStatus]) -> String {
    let mut table = headed(&["REGION", "STATE"]);
    for region in regions {
        let declared = if region.declared_down {
            ", declared down"
        } else {
            ""
        };
        table.add_row([region.name.clone(), format!("{}{declared}", region.state)]);
    }
    text(&table)
}

fn nodes(nodes: &[NodeStatus]) -> String {
    let mut table = headed(&["NODE", "STATE", "REGION", "ZONE", "VERSION", "DRIVES"]);
    let or_dash = |value: &Option<String>| Cell::new(value.as_deref().unwrap_or("-"));
    for node in nodes {
        table.add_row([
            Cell::new(&node.name),
            Cell::new(if node.online { "online" } else { "offline" }),
            or_dash(&node.region),
            or_dash(&node.zone),
            or_dash(&node.version),
            number(node.drives.to_string()),
        ]);
    }
    text(&table)
}

fn processes(processes: &[ProcessStatus], is_stalled: bool) -> String {
    let no_heartbeat = if is_stalled { "unknown" } else { "offline" };
    let mut table = headed(&["PROCESS", "STATE", "REGION", "VERSION", "ADDRESS"]);
    for process in processes {
        table.add_row([
            process.roles.join(", ").as_str(),
            if process.online {
                "online"
            } else {
                no_heartbeat
            },
            &process.region,
            &process.version,
            &process.address,
        ]);
    }
    text(&table)
}

fn servers(servers: &[DatabaseStatus]) -> String {
    let mut table = headed(&["DATABASE", "ROLE", "REGION", "LAG"]);
    for server in servers {
        let role = match server.role {
            DatabaseRole::Leader => {
                format!("leader, {}", count(server.standbys.len() as u64, "standby"))
            }
            _ if server.connection_failed => "connection failed".to_owned(),
            role => role.to_string(),
        };
        table.add_row([
            Cell::new(&server.name),
            Cell::new(role),
            Cell::new(server.region.as_deref().unwrap_or("-")),
            number(server.lag_bytes.map_or_else(|| "-".to_owned(), bytes)),
        ]);
    }
    text(&table)
}

fn text(table: &Table) -> String {
    format!("{}\n", table.trim_fmt())
}

/// Prefixes a field's text with "about" or "at least" if its number is inexact, and appends its age
/// if that is 5 s or more.
fn qualified(view: &StatusView, field: &str, text: &str) -> String {
    let text = match view.sample_ages_seconds.get(field) {
        Some(&seconds @ 5..) => format!("{text}, as of {} ago", duration(seconds)),
        _ => text.to_owned(),
    };
    match view.inexact.get(field) {
        None => text,
        Some(Inexact::About) => format!("about {text}"),
        Some(Inexact::AtLeast) => format!("at least {text}"),
    }
}

fn to_delete(view: &StatusView) -> String {
    let garbage = qualified(view, "garbage", &blobs_and_bytes(view.garbage));
    let old = view.old_copies;
    if old.count == 0 {
        return garbage;
    }
    let (fragments, size) = (count(old.count, "old fragment"), bytes(old.bytes));
    let old = qualified(
        view,
        "old_copies",
        &format!("{fragments} of moved objects, {size}"),
    );
    match view.garbage.count {
        0 => old,
        _ => format!("{garbage}; {old}"),
    }
}

fn blobs_and_bytes(blobs: CountView) -> String {
    format!("{}, {}", count(blobs.count, "blob"), bytes(blobs.bytes))
}

/// Formats the usable free space, in object bytes.
fn usable(room: &RoomView) -> String {
    let without_node = room.bytes_without_a_node;
    let without_node = without_node.map(|left| match left {
        0 => "; none at full redundancy with one node lost".to_owned(),
        left => format!("; {} with one node lost", bytes(left)),
    });
    let (policy, without_node) = (&room.policy, without_node.unwrap_or_default());
    let layout = on_class(&room.layout, &room.drive_class);
    match room.bytes {
        // Writes may still succeed with reduced redundancy, so don't say that the store is full.
        0 => format!("none at full redundancy in policy {policy} ({layout})"),
        left => format!(
            "{} in policy {policy} ({layout}){without_node}",
            bytes(left)
        ),
    }
}

fn journal(journal: &JournalView) -> String {
    let state = match journal.state.as_str() {
        "whole" => "healthy",
        other => other,
    };
    let wanted = count(journal.holders_wanted, "drive");
    format!("{state}, on {} of {wanted}", journal.holders.len())
}

fn drive_counts(drives: &[DriveView]) -> String {
    let counts = DriveState::ALL.into_iter().filter_map(|state| {
        let count = drives.iter().filter(|drive| drive.state == state).count();
        (count > 0 || state == DriveState::Online).then(|| format!("{count} {state}"))
    });
    format!(
        "{} of {}",
        counts.collect::<Vec<_>>().join(", "),
        drives.len()
    )
}

fn risk(risk: Option<&RiskView>) -> String {
    let Some(risk) = risk else {
        return "being counted".to_owned();
    };
    let mut text = format!("{} of {}", risk.at_risk, count(risk.blobs, "blob"));
    if let Some(spares) = risk.fewest_spares.and_then(|it| u64::try_from(it).ok()) {
        text.push_str(&format!(
            ", the worst can lose {}",
            count(spares, "more fragment")
        ));
    }
    if risk.unreadable > 0 {
        text.push_str(&format!("; {} can't be read now", risk.unreadable));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The fields that every release sends.
    fn example() -> Value {
        let drive = |id: &str, state: &str, reason: &str| {
            json!({"id": format!("{id:0<32}"), "region": "east", "zone": "a", "node": "n1", "path": format!("/d/{id}"),
                "state": state, "reason": reason, "capacity_bytes": 10_u64 << 30, "free_bytes": 5_u64 << 30, "class": "default"})
        };
        let mut view = json!({
            "version": "0.1.0", "cluster": "c", "region": "east", "layout": "4+2", "uptime_seconds": 266_400,
            "readiness": {"reads": true, "writes": false, "reasons": ["writes need 5 drives online, but only 1 are"]},
            "drives": [drive("01", "online", ""), drive("02", "missing", "the folder is not there")],
            "space": {"capacity_bytes": 20_u64 << 30, "free_bytes": 10_u64 << 30},
            "room": [{"policy": "default", "layout": "4+2", "drive_class": "default", "bytes": 3_u64 << 30, "bytes_without_a_node": 2_u64 << 30}],
            "buckets": 1, "objects": {"count": 12, "bytes": 1536}, "open_uploads": 0,
            "at_risk": {"as_of_ms": 1, "blobs": 12, "at_risk": 5, "unreadable": 0, "fewest_spares": 1,
                "by_spares": {"1": 5}, "misplaced": 2},
            "blobs_with_debts": 2, "debts": 3, "garbage": {"count": 7, "bytes": 5 << 20},
            "journal": {"state": "degraded", "reason": "", "holders": ["1", "2"], "holders_wanted": 3, "term": 5,
                "group": 9, "record_bytes": 2048, "image_bytes": 0},
            "reconcile_pending_since_ms": 1,
            "clock": {"trusted": false, "doubt": "jumped", "shown_ms": 0, "expected_ms": 0, "trusted_ms": 0},
            "workers": [{"name": "sweep", "state": "failing", "doing": "", "errors": 1, "last_error": "no metadata", "pace_percent": 100}],
        });
        view["verdict"] = json!("healthy");
        view["oldest_release"] = json!("0.1.0");
        view["drive_count"] = json!({"online": 1, "total": 2});
        view["old_copies"] = json!({"count": 0, "bytes": 0});
        view["lost_versions"] = json!(0);
        for map in ["inexact", "sample_ages_seconds"] {
            view[map] = json!({});
        }
        for list in "findings recovery_points drills restore_points regions nodes processes database_servers".split(' ') {
            view[list] = json!([]);
        }
        view
    }

    fn assert_shown(view: Value, parts: &[&str]) -> String {
        let text = status(&serde_json::from_value(view).unwrap());
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in parts {
            assert!(words.contains(part), "`{part}` is not in:\n{text}");
        }
        text
    }

    #[test]
    fn stalled_database_shows_reads_only_and_unknown_processes() {
        let mut view = example();
        view["readiness"]["writes"] = json!(true);
        view["verdict"] = json!("critical");
        view["findings"] = json!([{"code": "no-database-standby", "severity": "critical", "subject": {},
            "cause": "", "risk": "", "next_step": ""}]);
        view["processes"] = json!([{"name": "p", "roles": ["worker"], "region": "east", "version": "0.1.0",
            "address": "http://m1:9001", "online": false, "last_seen_seconds": 25}]);
        assert_shown(view, &["serves reads only", "worker unknown east"]);
    }

    #[test]
    fn grouped_findings_count_as_one_problem() {
        let mut view = example();
        view["readiness"]["writes"] = json!(true);
        view["verdict"] = json!("critical");
        view["findings"] = json!([
            {"code": "process-cut-off", "severity": "warning", "subject": {}, "cause": "m2 is cut off", "risk": "Some.",
                "next_step": "Check it.", "runbook": "docs/link.md"},
            {"code": "reads-failing", "severity": "critical", "subject": {"region": "east"}, "cause": "reads fail",
                "risk": "Errors.", "next_step": "Hidden.", "grouped_under": "process-cut-off", "extent": "at one of four gateways"}]);
        let text = assert_shown(
            view,
            &["serves reads and writes; reads fail at one of four gateways"],
        );
        let head = "CRITICAL: 1 problem\n\ncritical: m2 is cut off\n  risk: Some.\n  next: Check it.\n  read: docs/link.md\n  \
                    also: reads fail\n        Errors.\n\n";
        assert!(text.starts_with(head), "{text}");
    }

    #[test]
    fn inexact_numbers_are_marked() {
        let mut view = example();
        view["inexact"] = json!({"garbage": "at-least", "debts": "about"});
        assert_shown(
            view,
            &["to repair about 3 fragments", "to delete at least 7 blobs"],
        );
    }

    #[test]
    fn a_status_begins_with_its_verdict_and_shows_every_part() {
        let mut view = example();
        let added = json!({
            "verdict": "warning",
            "findings": [{"code": "of-a-later-release", "severity": "warning", "subject": {},
                "cause": "zone a is offline", "risk": "None.", "next_step": "Start it."}],
            "regions": [{"name": "east", "state": "degraded", "declared_down": false, "drive_count": {"online": 1, "total": 2}},
                {"name": "west", "state": "offline", "declared_down": true, "drive_count": {"online": 1, "total": 2}}],
            "nodes": [{"name": "n1", "region": "east", "zone": "a", "online": false, "reason": "", "drives": 2}],
            "processes": [{"name": "p", "roles": ["gateway", "worker"], "region": "east", "version": "0.1.0",
                "address": "http://m1:9001", "online": true, "last_seen_seconds": 1}],
            "database_servers": [{"name": "db1", "role": "leader", "standbys": ["db2"], "reason": "", "connection_failed": false},
                {"name": "db2", "role": "standby", "lag_bytes": 2048, "standbys": [], "reason": "", "connection_failed": false}],
            "replication_backlog": {"count": 1, "bytes": 10},
            "last_backup_ms": 951_782_400_000_u64,
        });
        for (name, value) in added.as_object().unwrap() {
            view[name] = value.clone();
        }
        let parts = [
            "0.1.0, up 3 d 2 h",
            "serves reads only",
            "1 online, 1 missing of 2",
            "10.0 GiB free of 20.0 GiB",
            "3.00 GiB in policy default (4+2); 2.00 GiB with one node lost",
            "objects 12, 1.50 KiB",
            "5 of 12 blobs, the worst can lose 1 more fragment",
            "misplaced 2 blobs",
            "to repair 3 fragments of 2 blobs",
            "to replicate 1 blob, 10 B",
            "to delete 7 blobs, 5.00 MiB",
            "degraded, on 2 of 3 drives",
            "last backup 2000-02-29 00:00 UTC",
            "west offline, declared down",
            "n1 offline east a - 2",
            "gateway, worker online east 0.1.0 http://m1:9001",
            "db1 leader, 1 standby - - db2 standby - 2.00 KiB",
            "02000000 missing 10.0 GiB 5.00 GiB /d/02",
        ];
        let text = assert_shown(view, &parts);
        let head =
            "WARNING: 1 problem\n\nwarning: zone a is offline\n  risk: None.\n  next: Start it.\n";
        assert!(text.starts_with(head), "{text}");
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }
}
