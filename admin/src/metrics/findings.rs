//! Metrics on the findings of `holdfast admin status`, and on the cluster components that they
//! concern.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. The *journal* is a continuous backup of the metadata on the drives. A *drill*
//! rehearses a recovery from it.

use std::collections::BTreeSet;

use holdfast_admin_api::findings::{Finding, Verdict};
use holdfast_admin_api::status::UnreadableView;
use holdfast_admin_api::status::cluster::{DatabaseRole, DatabaseStatus};

use super::page::{Page, Row, gauge, gauge_if_known, label};
use crate::findings::evaluate;
use crate::findings::facts::Facts;

const VERDICT: [Row<Verdict>; 1] = [gauge(
    "holdfast_status",
    "The verdict of `holdfast admin status`: 0 healthy, 1 warning, 2 critical.",
    |verdict| match verdict {
        Verdict::Healthy => 0,
        Verdict::Warning => 1,
        Verdict::Critical => 2,
    },
)];

const FINDINGS: [Row<()>; 1] = [gauge(
    "holdfast_finding",
    "1 for each current finding, by `code`, `level` (its severity) and, where they apply, `region`, `zone`, `node`, `folder`, `process`, `server` and `worker`.",
    |()| 1,
)];

const UNREADABLE: [Row<UnreadableView>; 3] = [
    gauge(
        "holdfast_unreadable_objects",
        "Object versions that no region can serve. Absent while they are being counted.",
        |it| it.objects,
    ),
    gauge(
        "holdfast_unreadable_bytes",
        "The size of those versions.",
        |it| it.bytes,
    ),
    gauge(
        "holdfast_unreadable_partial",
        "1 if those two numbers are lower bounds.",
        |it| u64::from(it.is_partial),
    ),
];

const NODES: [Row<bool>; 1] = [gauge(
    "holdfast_node_up",
    "1 if the storage `node` responds; with its `region` and `zone`.",
    |is_online| u64::from(*is_online),
)];

const SERVERS: [Row<DatabaseStatus>; 3] = [
    gauge(
        "holdfast_database_server_up",
        "1 if the PostgreSQL `server` responds. Each scrape opens one connection to each server.",
        |server| u64::from(server.role != DatabaseRole::Offline),
    ),
    gauge(
        "holdfast_database_server_leader",
        "1 if the `server` is the leader.",
        |server| u64::from(server.role == DatabaseRole::Leader),
    ),
    gauge_if_known(
        "holdfast_database_server_lag_bytes",
        "Bytes of the leader's log that the standby `server` has not replayed.",
        |server| server.lag_bytes.map(|bytes| bytes as f64),
    ),
];

const BACKUP: [Row<u64>; 1] = [gauge(
    "holdfast_backup_timestamp_seconds",
    "Start of the last complete metadata backup, in seconds since 1970.",
    |taken_ms| taken_ms / 1000,
)];

const RECOVERY: [Row<Option<u64>>; 2] = [
    gauge(
        "holdfast_metadata_recoverable",
        "1 if the journal on the drives of the `region` can rebuild PostgreSQL.",
        |age_ms| u64::from(age_ms.is_some()),
    ),
    gauge_if_known(
        "holdfast_recovery_point_age_seconds",
        "Age of the oldest change that the journal of the `region` lacks; 0 if it has all.",
        |age_ms| age_ms.map(|ms| ms as f64 / 1000.0),
    ),
];

const DRILL: [Row<u64>; 1] = [gauge(
    "holdfast_journal_drill_timestamp_seconds",
    "When the recovery drills of the `region` last passed the end of the database, in seconds since 1970; 0 if never.",
    |completed_ms| completed_ms / 1000,
)];

const SAMPLES: [Row<u64>; 1] = [gauge(
    "holdfast_status_sample_age_seconds",
    "Age of the query result behind a group of metrics and findings, by `sample`.",
    |seconds| *seconds,
)];

pub(super) fn export(facts: &Facts, page: &mut Page) {
    let findings = evaluate(facts);
    page.export(&VERDICT, Verdict::of(&findings));
    let unreadable = facts.availability().map(|it| it.unreadable.clone());
    page.export_if_known(&UNREADABLE, unreadable);
    // Findings that differ only in their text are one series.
    let series: BTreeSet<String> = findings.iter().map(labels).collect();
    page.export_each(&FINDINGS, series.into_iter().map(|labels| (labels, ())));
    let nodes = facts.nodes.iter().map(|node| {
        let labels = [
            label("region", node.region.as_deref().unwrap_or_default()),
            label("zone", node.zone.as_deref().unwrap_or_default()),
            label("node", &node.name),
        ];
        (labels.join(","), node.online)
    });
    page.export_each(&NODES, nodes);
    let servers = facts.database_statuses().into_iter();
    page.export_each(&SERVERS, servers.map(|it| (label("server", &it.name), it)));
    let points = facts.recovery_points().into_iter();
    page.export_each(
        &RECOVERY,
        points.map(|it| (label("region", &it.region), it.age_ms)),
    );
    let drills = facts.drills().into_iter();
    page.export_each(
        &DRILL,
        drills.map(|it| (label("region", &it.region), it.completed_ms.unwrap_or(0))),
    );
    let ages = facts
        .background
        .iter()
        .flat_map(|it| &it.sample_ages_seconds);
    page.export_each(
        &SAMPLES,
        ages.map(|(name, age)| (label("sample", name), *age)),
    );
    let backup = facts.records.iter().find_map(|it| it.last_backup.as_ref());
    page.export_if_known(&BACKUP, backup.map(|it| it.taken_ms));
}

fn labels(finding: &Finding) -> String {
    let subject = finding.subject.clone();
    let all = [
        ("code", finding.code.to_string()),
        // The label is `level` because alert rules have their own label `severity`.
        ("level", finding.severity.to_string()),
        ("region", subject.region.unwrap_or_default()),
        ("zone", subject.zone.unwrap_or_default()),
        ("node", subject.nodes.join(", ")),
        ("folder", subject.folders.join(", ")),
        ("process", subject.process.unwrap_or_default()),
        ("server", subject.server.unwrap_or_default()),
        ("worker", subject.worker.unwrap_or_default()),
    ];
    let set = all.into_iter().filter(|(_, value)| !value.is_empty());
    let set: Vec<String> = set.map(|(name, value)| label(name, value)).collect();
    set.join(",")
}
