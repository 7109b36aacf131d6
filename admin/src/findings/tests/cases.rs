//! The tables of cases. rustfmt skips them, to keep each case on a few lines.

use holdfast_metadata::cluster::ProcessRole::{Gateway, Worker};
use holdfast_metadata::cluster::clock_guard::ClockDoubt;
use holdfast_metadata::cluster::queues::OldestTransaction;
use holdfast_metadata::cluster::{AuditFailure, ServiceReport, SlowDatabase};
use holdfast_metadata::recovery::journal::{JournalState, JournalStatus, Position};
use holdfast_metadata::repair::OldCopies;
use holdfast_metadata::snapshots::History;
use holdfast_metadata::usage::QuotaLevel;
use holdfast_types::{Drive, DriveState};

use super::{NOW_MS, check, cluster, leader, refused, region, serve, standby};
use crate::findings::history::PendingCopy;
use crate::findings::processes::peers::Validity;

#[test]
#[rustfmt::skip]
fn storage_failures_are_reported_once_at_their_widest_extent() {
    check(cluster, &[
        ("zone", |it| {
            it.stop(&["n1", "n2"]);
            it.count(0, 7);
            let drive = it.drives[0].id;
            it.work().offline_seconds.insert(drive, 3600);
        }, &["warning zone-offline"],
         &["zone a is offline (n1, n2)", "All objects are readable", "7 blobs unreadable", "in about 23 h", "node drain n1"]),
        ("node", |it| it.stop(&["n3"]), &["warning node-offline"], &["node n3 in zone b", "in about 10 min"]),
        ("node that others reach", |it| { it.stop(&["n3"]); it.reached_by_others.insert("n3".to_owned()); },
         &["warning node-offline"], &["repair waits", "!Repair starts"]),
        ("cut-off gateway", |it| it.rows().processes[0].process.storage.cut_off_from.push("n3".to_owned()),
         &["warning process-cut-off"], &["gateway on g1 (http://g1:9001)", "reach node n3,"]),
        ("cut off, then dead", |it| { it.rows().processes[0].process.storage.cut_off_from.push("n3".to_owned()); it.stop(&["n3"]); },
         &["warning node-offline"], &[]),
        ("odd name", |it| { it.add_node("east", "a", "it's"); it.stop(&["it's"]); },
         &["warning node-offline"], &[r"node drain 'it'\''s'"]),
        ("drive", |it| it.drives[3].state = DriveState::Missing,
         &["warning drive-offline"], &["drive /disk1 on node n2 is missing", "PATH --node n2"]),
        ("replaced drive", |it| { it.drives[3].state = DriveState::Missing; it.rows().draining = [it.drives[3].id].into(); },
         &["warning drive-offline"], &["being rebuilt", "!drive replace", "!Repair starts"]),
        ("rebuilt drive", |it| { it.drives[3].state = DriveState::Missing; it.rows().drained = [it.drives[3].id].into(); },
         &["info drive-draining"], &["/disk1 on node n2 is empty", "!being rebuilt"]),
        ("rebuilt drive, other damage", |it| { it.drives[3].state = DriveState::Missing; it.rows().drained = [it.drives[3].id].into(); it.count(1, 7); },
         &["warning redundancy-reduced", "info drive-draining"], &[]),
        ("both drives of a node", |it| it.drives[..2].iter_mut().for_each(|it| it.state = DriveState::Faulty),
         &["warning drive-offline"], &["drives /disk0, /disk1 on node n1 are faulty"]),
        ("broken rows", |it| it.rows().inconsistencies.count = 2, &["critical data-damaged"], &["2 broken items"]),
        ("rotting drive", |it| it.drives[0].reason = Drive::DAMAGED.to_owned(),
         &["warning drive-damaged"], &["drive /disk0 on node n1 is damaged"]),
        ("failed sync", |it| it.drives[0].state = DriveState::ReadOnly, &["warning drive-read-only"], &[]),
        ("full", |it| (it.drives[0].state, it.drives[0].reason) = (DriveState::ReadOnly, Drive::FULL.to_owned()),
         &["warning space-low"], &["drive add PATH --node n1"]),
        ("few inodes", |it| it.drives[0].reason = format!("{}less than 2 % are free", Drive::LOW_INODES),
         &["warning inodes-low"], &["drive /disk0 on node n1 is low on inodes: less than 2 %", "more inodes"]),
        ("no inodes", |it| (it.drives[0].state, it.drives[0].reason) = (DriveState::ReadOnly, Drive::NO_INODES.to_owned()),
         &["warning space-low"], &["no inodes left", "more inodes", "!free space"]),
        ("nearly full", |it| it.drives[0].free_bytes = 9 << 30, &["warning space-low"], &["9.00 GiB of 100 GiB free"]),
        ("too many old copies to count", |it| {
            it.drives[0].free_bytes = 1 << 30;
            it.work().old_copies = [(it.drives[0].id, OldCopies { fragments: 8000, bytes: 2 << 30, is_partial: true })].into();
        }, &["warning space-low"], &["at least 2.00 GiB of old copies", "!drive add"]),
        ("draining", |it| it.drives[0].state = DriveState::Draining, &["info drive-draining"], &[]),
        ("slow drive", |it| it.rows().processes[0].process.storage.slow_drives_ms = [(it.drives[3].id, 300)].into(),
         &["warning drive-slow"], &["drive /disk1 on node n2 is slow", "from http://g1:9001 take 300 ms"]),
        ("slow node", |it| it.rows().processes[0].process.storage.slow_drives_ms = [2, 3].map(|at| (it.drives[at].id, 700)).into(),
         &["warning node-slow"], &["node drain n2", "!/disk"]),
        ("cloned disk", |it| it.drive_conflicts.push("twice".to_owned()), &["warning drive-conflict"], &[]),
        ("two zones", |it| {
            it.stop(&["n1", "n2", "n3", "n4"]);
            it.count(-2, 7);
            it.writability.is_writable = false;
            it.writability.reasons.push("policy default: too few drives".to_owned());
        }, &["critical writes-unavailable", "critical objects-unreadable", "warning zone-offline", "warning zone-offline"],
         &["!are readable"]),
        ("unused policy", |it| it.writability.reasons.push("policy wide".to_owned()), &["warning policy-unwritable"], &[]),
        ("all nodes", |it| {
            it.stop(&["n1", "n2", "n3", "n4", "n5", "n6"]);
            it.count(-4, 7);
            it.writability.reasons.push("policy default: too few drives".to_owned());
        }, &["critical region-offline"], &["Writes in this region fail"]),
    ]);
}

#[test]
#[rustfmt::skip]
fn objects_are_called_readable_only_when_that_is_known() {
    let node: &[&str] = &["warning node-offline"];
    check(|| { let mut facts = cluster(); facts.stop(&["n1"]); facts }, &[
        ("counted since", |it| it.count(1, 7), node, &["All objects are readable", "only 1 more drive failure"]),
        ("counted before", |it| it.work().is_risk_outdated = true, node, &["!are readable", "being counted"]),
        ("never counted", |it| it.work().risk = None, node, &["!are readable"]),
        ("seen by a gateway", |it| it.background = None, node, &["!All objects"]),
        ("damaged placements", |it| it.work().risk.as_mut().unwrap().unknown = 1,
         &["critical objects-unreadable", "warning node-offline"], &["!are readable"]),
        ("missing key", |it| it.missing_keys.push("7a".to_owned()),
         &["critical master-key-missing", "warning node-offline"], &["!are readable"]),
        ("key service", |it| it.kms_failure = Some("key main: sealed".to_owned()),
         &["warning node-offline", "warning key-service-failing"], &["could not use KMS key main: sealed"]),
        ("strict audit log", |it| it.audit_failure = Some(AuditFailure { cause: "full".to_owned(), is_strict: true }),
         &["critical audit-log-failing", "warning node-offline"], &["can't write its audit log: full"]),
        ("lost versions", |it| it.rows().lost_versions = 2,
         &["warning versions-lost", "warning node-offline"], &["!are readable"]),
        ("rolled-back drive", |it| it.rows().rolled_back = [it.drives[5].id].into(),
         &["warning node-offline", "warning drive-rolled-back"], &["!All objects"]),
        ("restored metadata", |it| it.rows().reconcile_pending_since_ms = Some(1),
         &["critical reconcile-pending", "warning node-offline"], &["!All objects"]),
        ("other regions", |it| it.add_west(0), node, &["All objects stored in east are readable"]),
    ]);
}

#[test]
#[rustfmt::skip]
fn regions_and_replication() {
    check(cluster, &[
        ("dead region", |it| {
            it.add_west(90);
            it.stop(&["x1", "x2"]);
            it.servers()[2].state = refused();
            it.add_lag(3600, 0);
            it.add_worker("copy", "failing", Some("no source"));
            it.writability.reasons.push("sync writes fail".to_owned());
            it.writability.waiting_for_regions.push("sync writes fail".to_owned());
        }, &["critical region-offline"],
         &["region west is offline", "(x1, x2)", "database server db3", "worker at http://xw:9001", "5 blobs (2.00 KiB)",
           "sync writes fail", "region down west", "!are readable"]),
        ("declared down", |it| { it.add_west(90); it.stop(&["x1", "x2"]); it.rows().regions_down.push((region("west"), NOW_MS)); },
         &["warning region-offline"], &["region up west"]),
        ("back, still declared down", |it| { it.add_west(0); it.rows().regions_down.push((region("west"), NOW_MS)); },
         &["warning region-declared-down"], &["region up west"]),
        ("database anywhere", |it| { it.add_west(0); it.servers()[2].region = None; },
         &["warning database-in-one-region"], &["is not set"]),
        ("database in the east", |it| { it.add_west(0); it.servers().iter_mut().for_each(|it| it.region = Some(region("east"))); },
         &["warning database-in-one-region"], &["are in region east"]),
        ("mistyped database region", |it| { it.add_west(0); it.servers().iter_mut().for_each(|it| it.region = Some(region("esat"))); },
         &["warning database-in-one-region"], &["are in region esat"]),
        ("managed database", |it| { it.add_west(0); it.servers().iter_mut().for_each(|it| it.region = Some(region("global"))); },
         &["info database-in-one-region"], &["in global, which is no region of this store"]),
        ("zone there", |it| { it.add_west(0); it.stop(&["x1"]); },
         &["warning zone-offline"], &["zone a of region west", "!All objects", "!Repair"]),
        ("no processes there", |it| it.add_west(90),
         &["critical no-worker", "warning process-offline", "warning process-offline"], &["in region west"]),
        ("late", |it| { it.add_west(0); it.add_lag(1200, 0); }, &["warning replication-behind"], &["20 min", "films"]),
        ("objective missed", |it| { it.add_west(0); it.add_lag(30, 0); it.work().lags.owed[0].overdue_since_ms = Some(1); },
         &["warning replication-behind"], &[]),
        ("snapshot copies", |it| {
            it.add_west(0);
            let copy = |bucket: &str, waited_ms| PendingCopy { bucket: bucket.to_owned(), region: region("west"), waited_ms };
            it.work().history.pending_copies = vec![copy("films", 7_200_000), copy("notes", 60_000)];
        }, &["warning snapshot-copy-behind"], &["bucket films have waited at least 2 h", "!notes"]),
        ("backfill", |it| { it.add_west(0); it.add_lag(1, 4); }, &["info replication-backfill"], &["4 blobs"]),
    ]);
}

#[test]
#[rustfmt::skip]
fn processes_and_database_servers() {
    check(cluster, &[
        ("dead worker", |it| it.rows().processes[2].seen_ms_ago = 90_000,
         &["warning process-offline"], &["the worker on w2 (http://w2:9001)", "1 min"]),
        ("restarted worker", |it| it.add_process(Worker, "east", "w2", 90), &[], &[]),
        ("died at a common start", |it| { it.add_gateway("g2", "a", [90, 90, 90]); it.add_gateway("g3", "b", [0, 89, 89]); },
         &["warning process-offline"], &["on g2"]),
        ("dead clone", |it| { it.add_gateway("g2", "a", [90, 500, 900]); it.add_gateway("g3", "a", [0, 400, 900]); },
         &["warning process-offline"], &["on g2"]),
        ("two dead pods, one new", |it| for (pod, ages) in [("p1", [90, 900, 900]), ("p2", [80, 900, 900]), ("p3", [0, 9, 9])] { it.add_gateway(pod, pod, ages) },
         &["warning process-offline"], &[]),
        ("a pod crashes twice", |it| for (pod, ages) in [("p1", [90, 900, 900]), ("p2", [50, 80, 80]), ("p3", [0, 9, 9])] { it.add_gateway(pod, pod, ages) },
         &[], &[]),
        ("two dead, one reinstalled", |it| {
            it.add_gateway("g2", "a", [90, 900, 900]);
            it.add_gateway("g3", "b", [80, 900, 900]);
            it.add_gateway("g2", "c", [0, 9, 9]);
        }, &["warning process-offline"], &["on g3"]),
        ("full database disk", |it| for server in it.servers() { server.monitor_report = Some("holdfast-disk=0/8192/m1 etcd=2/3".to_owned()) },
         &["warning database-space-low"], &["disk on m1 is full", "!etcd"]),
        ("low space does not stop etcd", |it| it.servers()[1].monitor_report = Some("holdfast-disk=800/8192/m1 etcd=2/3".to_owned()),
         &["warning database-space-low", "warning failover-at-risk"], &["nearly full"]),
        ("outdated sample", |it| it.work().sample_ages_seconds = [("links".to_owned(), 60), ("old_copies".to_owned(), 240)].into(),
         &["warning status-incomplete"], &["old copies (4 min", "!links"]),
        ("one process, two roles", |it| { it.add_process(Worker, "east", "m1", 91); it.add_process(Gateway, "east", "m1", 90); },
         &["warning process-offline"], &["gateway and worker on m1"]),
        ("loopback listeners of two hosts", |it| {
            it.add_process(Gateway, "east", "g2", 90);
            for at in [0, 3] {
                it.rows().processes[at].process.admin_address = "http://127.0.0.1:9001".to_owned();
            }
        }, &["warning process-offline"], &["on g2"]),
        ("last gateway stopped", |it| drop(it.rows().processes.remove(0)), &["critical no-gateway"], &[]),
        ("newer node", |it| it.nodes[0].version = Some("1.1".to_owned()), &["warning mixed-versions"], &["1.1 (node n1)"]),
        ("dead standby", |it| (it.servers()[0].state, it.servers()[2].state) = (leader(&["db2"]), refused()),
         &["warning database-server-offline"], &["db3 is offline"]),
        ("standby that only the leader reaches", |it| (it.servers()[2].is_in_url, it.servers()[2].state) = (false, refused()), &[], &[]),
        ("lag", |it| it.servers()[1].state = standby(100 << 20, true), &["warning database-standby-behind"], &["100 MiB behind"]),
        ("disconnected", |it| it.servers()[1].state = standby(0, false), &["warning database-standby-behind"], &["not connected"]),
        ("no standby", |it| {
            (it.servers()[0].state, it.servers()[1].state, it.servers()[2].state) = (leader(&[]), refused(), refused());
            it.rows().processes.iter_mut().for_each(|it| it.seen_ms_ago = 90_000);
        }, &["critical no-database-standby"], &["db2 is offline"]),
        ("no leader", |it| {
            it.servers()[0].state = refused();
            it.records = Err("timeout".to_owned());
            it.add_worker("sweep", "failing", Some("no database"));
        }, &["critical no-database-leader"], &["db1 is offline (connection refused); db2 is a standby"]),
        ("leader takes no new connection", |it| it.servers()[0].state = refused(), &["warning database-server-offline"], &[]),
        ("two leaders", |it| it.servers()[2].state = leader(&[]), &["critical several-database-leaders"], &["db1, db3", "Stop PostgreSQL on db3,"]),
        ("former leader", |it| (it.servers()[0].state, it.servers()[2].state) = (leader(&[]), leader(&["db2"])),
         &["critical several-database-leaders"], &["Stop PostgreSQL on db1,"]),
        ("two leaders with standbys", |it| it.servers()[2].state = leader(&["db2"]), &["critical several-database-leaders"], &["timeline", "!Stop PostgreSQL"]),
        ("frozen standby", |it| {
            it.servers()[1].state = standby(2048, true);
            it.rows().processes.iter_mut().for_each(|it| it.seen_ms_ago = 90_000);
        }, &["critical metadata-read-only"], &["restart PostgreSQL on db2"]),
        ("commits hang", |it| it.rows().processes.iter_mut().for_each(|it| it.seen_ms_ago = 90_000),
         &["critical metadata-read-only"], &[]),
        ("refused", |it| it.read_error = Some("older timeline".to_owned()), &["critical metadata-unavailable"], &[]),
        ("slow", |it| it.records = Err("timeout".to_owned()), &["warning status-incomplete"], &[]),
        ("slow database", |it| it.slow_database = Some(SlowDatabase { server: "db:5432".to_owned(), commit_ms: 300 }),
         &["warning database-slow"], &["db:5432 is slow: a commit takes 300 ms"]),
        ("settings", |it| it.database_warnings.push("x".to_owned()), &["warning database-settings"], &[]),
        ("certificates", |it| {
            it.certificates.own = Some(super::certificate(20));
            it.certificates.nodes.push(("n1".to_owned(), Validity::new(3600, 365 * 86_400)));
         },
         &["critical certificate-expiring", "warning certificate-expiring"], &["of node n1 expires in 1 h"]),
    ]);
}

#[test]
#[rustfmt::skip]
fn one_machine() {
    fn crashed(unclean_restarts: u64) -> crate::status::outcomes::Reports {
        [("process 1 on m1".to_owned(), (region("east"), ServiceReport { unclean_restarts, ..Default::default() }))].into()
    }
    check(serve, &[
        ("missing drive", |it| it.drives[0].state = DriveState::Missing, &["warning drive-offline"], &["!node"]),
        ("damaged fragments", |it| it.count(1, 3), &["warning redundancy-reduced"], &["repair status --watch"]),
        ("blocked repair", |it| { it.count(1, 3); it.work().blocked_fragments = 3; }, &["warning redundancy-reduced"], &["add drives"]),
        ("outdated count", |it| it.work().is_risk_outdated = true, &["warning redundancy-unknown"], &[]),
        ("misplaced", |it| it.work().risk.as_mut().unwrap().misplaced.blobs = 2, &["warning objects-misplaced"], &[]),
        ("rolled back", |it| it.rows().rolled_back = [it.drives[0].id].into(), &["warning drive-rolled-back"], &["/disk0"]),
        ("wrong parity", |it| it.work().wrong_parity = 1, &["critical data-damaged"], &[]),
        ("full metadata disk", |it| it.write_error = Some("full".to_owned()), &["critical metadata-read-only"], &["free space"]),
        ("journal stopped", |it| {
            it.count(-1, 3);
            it.journal = Some(JournalStatus {
                state: JournalState::Stopped, reason: "too few drives".to_owned(), holders: vec![], holders_wanted: 3, may_lose: 2,
                missing: vec![it.drives[0].id], term: 2, is_outdated: false,
                indispensable: Vec::new(),
                position: Position { epoch: 1, group: 7, mark: uuid::Uuid::nil() },
                record_bytes: 0, image_bytes: 0, image_ms: None, not_whole_since_ms: None,
            });
        }, &["critical journal-degraded", "critical objects-unreadable"], &["too few drives", "If /disk0 is dead", "drive replace", "spare disk"]),
        ("restored", |it| it.rows().reconcile_pending_since_ms = Some(NOW_MS), &["critical reconcile-pending"], &[]),
        ("expired backup", |it| it.add_backup(NOW_MS), &["warning backup-expired"], &["8 d 0 h old"]),
        ("clock", |it| (it.clock.doubt, it.clock.expected_ms) = (Some(ClockDoubt::Jumped), NOW_MS - 7_200_000),
         &["warning clock-untrusted"], &["2 h 0 min ahead"]),
        ("full history", |it| {
            it.work().history.histories = vec![History { bucket: "films".to_owned(), is_full: true, ..History::default() }].into();
        }, &["warning history-full"], &["history set films --max-size"]),
        ("quotas", |it| {
            let level = |of: &str, name: &str, unit, used| QuotaLevel { of: of.to_owned(), name: name.to_owned(), unit, used, limit: 100 };
            it.work().quotas = vec![level("account", "ml", "objects", 100), level("bucket", "films", "bytes", 90), level("bucket", "notes", "bytes", 89)];
        }, &["warning quota-low", "warning quota-low"],
         &["iam account quota ml --objects", "films uses 90 % of its quota: 90 B of 100 B", "!notes"]),
        ("history under a quota", |it| {
            let level = |of: &str, name: &str| QuotaLevel { of: of.to_owned(), name: name.to_owned(), unit: "history", used: 90, limit: 100 };
            it.work().quotas = vec![level("account", "ml"), level("bucket", "films")];
        }, &["warning quota-low", "warning quota-low"],
         &["history of account ml uses 90 % of its quota: 90 B of 100 B", "history set BUCKET --max-size", "history set films --max-size"]),
        ("event backlogs", |it| {
            let backlog = |name: &str, changes| holdfast_metadata::events::WebhookBacklog { webhook: name.to_owned(), changes, oldest_ms: u64::MAX, limit: 100 };
            it.rows().webhook_backlogs = vec![backlog("index", 50), backlog("jobs", 49)];
        }, &["warning event-backlog"], &["webhook index has used half", "!jobs"]),
        ("late cuts", |it| it.work().history.due_cuts = vec![("films".to_owned(), 120_000), ("notes".to_owned(), 900)],
         &["warning history-late"], &["2 min late for bucket films", "!notes"]),
        ("two crashes", |it| it.direct_reports = crashed(2), &[], &[]),
        ("three crashes", |it| it.direct_reports = crashed(3), &["warning process-restarting"], &["the server on m1 has restarted 3 times"]),
        ("dropped point", |it| it.work().history.points.dropped = vec!["films".to_owned()],
         &["warning safe-point-dropped"], &["of bucket films"]),
        ("secrets", |it| it.work().secret_warnings.push("x".to_owned()), &["warning secrets"], &[]),
        ("workers", |it| {
            it.add_worker("scrub", "failing", Some("disk"));
            it.add_worker("scrub", "failing", Some("disk"));
            it.add_worker("sweep", "failing", Some("disk"));
            it.add_worker("repair", "paused", None);
        }, &["warning worker-failing", "warning worker-paused"], &["workers scrub, sweep failed: disk", "worker resume repair"]),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_very_old_transaction_and_a_failed_drill_are_named() {
    fn dump(age_ms: Option<u64>, later_transactions: u64) -> Option<OldestTransaction> {
        Some(OldestTransaction { pid: 42, user: "ann".into(), application: "pg_dump".into(), age_ms, later_transactions })
    }
    check(cluster, &[
        ("young", |it| it.rows().oldest_transaction = dump(Some(600_000), 2_000_000), &[], &[]),
        ("old", |it| it.rows().oldest_transaction = dump(Some(7_200_000), 9),
         &["warning database-transaction-old"], &["for 2 h", "process 42", "pg_dump"]),
        ("of another role", |it| it.rows().oldest_transaction = dump(None, 2_000_000),
         &["warning database-transaction-old"], &["user ann"]),
        ("drill", |it| {
            let region = it.region.to_string();
            it.rows().drills.entry(region).or_default().add(Err("rows differ".into()), NOW_MS);
        }, &["warning drill-failed"], &["rows differ", "worker run drill"]),
    ]);
}
