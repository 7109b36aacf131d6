//! Tests the grouping of findings. The cases cover each fault of the seeded fault scenarios, in its
//! steady state.

use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_admin_api::status::probes::Readiness;
use holdfast_metadata::cluster::queues::OldestTransaction;
use holdfast_metadata::cluster::{ClusterProcess, ProcessRole, RequestFailure, SlowDatabase};
use holdfast_metadata::recovery::journal::{JournalState, JournalStatus, Position};
use holdfast_types::{Drive, DriveState};

use super::{Facts, NOW_MS, cluster, evaluate, leader, machines, refused, region, serve};
use crate::findings::causes::group_by_cause;
use crate::findings::processes::requests::with_request_failures;

/// A name, a change of the facts, the codes of each group, and a part of the first finding's cause and next step.
type Case = (&'static str, fn(&mut Facts), &'static str, &'static str);

fn check(healthy: fn() -> Facts, cases: &[Case]) {
    for (name, change, expected, part) in cases {
        let mut facts = healthy();
        change(&mut facts);
        let findings = group_by_cause(&facts, evaluate(&facts));
        assert_eq!(outline(&findings), *expected, "{name}: {findings:#?}");
        let text = format!("{} | {}", findings[0].cause, findings[0].next_step);
        assert!(text.contains(part), "{name}: {text}");
        assert!(!text.contains("process 1"), "{name}: {text}");
    }
}

/// Summarizes the groups, such as `a > b > c; d`.
fn outline(findings: &[Finding]) -> String {
    let groups = findings.chunk_by(|_, next| next.grouped_under.is_some());
    let codes = |group: &[Finding]| {
        assert!(group[0].runbook.is_some());
        Vec::from_iter(group.iter().map(|it| it.code.to_string())).join(" > ")
    };
    Vec::from_iter(groups.map(codes)).join("; ")
}

fn failure(error: &str) -> RequestFailure {
    RequestFailure {
        seconds: 60,
        percent: 100,
        error: error.to_owned(),
        ..RequestFailure::default()
    }
}

impl Facts {
    fn on(&mut self, host: &str, change: impl Fn(&mut ClusterProcess)) {
        let rows = self.rows().processes.iter_mut();
        rows.filter(|it| it.process.name.ends_with(host))
            .for_each(|it| change(&mut it.process));
    }

    fn silence(&mut self, host: &str) {
        let rows = self.rows().processes.iter_mut();
        rows.filter(|it| it.process.name.ends_with(host))
            .for_each(|it| it.seen_ms_ago = 90_000);
    }

    fn cut(&mut self, host: &str, nodes: &[&str]) {
        self.on(host, |it| {
            it.reaches.retain(|node| !nodes.contains(&&**node));
            it.storage.cut_off_from = nodes.iter().map(ToString::to_string).collect();
        });
    }

    fn fail(&mut self, host: &str, error: &str) {
        self.on(host, |it| {
            (it.service.reads, it.service.writes) = (Some(failure(error)), Some(failure(error)));
        });
    }

    fn fail_writes(&mut self, error: &str) {
        let rows = self.rows().processes.iter_mut().map(|it| &mut it.process);
        rows.filter(|it| it.name.contains("host") || it.role == ProcessRole::Gateway)
            .for_each(|it| it.service.writes = Some(failure(error)));
    }

    fn refuse_writes(&mut self) {
        self.writability.is_writable = false;
        self.writability.reasons.push("too few drives".to_owned());
    }
}

#[test]
#[rustfmt::skip]
fn a_broken_machine_or_link_is_one_group() {
    check(machines, &[
        ("dead machine", |it| {
            it.stop(&["m3"]);
            it.silence("host3");
            (it.servers()[0].state, it.servers()[2].state) = (leader(&["db2"]), refused());
            it.add_worker("repair", "failing", Some("unreachable"));
        }, "node-offline > process-offline > database-server-offline > worker-failing", "Start m3"),
        ("bad link, seen from outside", |it| {
            it.stop(&["m2"]);
            it.reached_by_others.insert("m2".to_owned());
            it.cut("host2", &["m1", "m3", "m4"]);
            for host in ["host1", "host3", "host4"] { it.cut(host, &["m2"]); }
            it.fail("host2", "the drives can't be read");
        }, "node-offline > reads-failing > writes-failing > process-cut-off > process-cut-off > process-cut-off > process-cut-off", "Check the network to m2"),
        ("killed a moment ago", |it| { it.stop(&["m2"]); it.reached_by_others.insert("m2".to_owned()); }, "node-offline", "Start m2"),
        ("bad link, seen from inside", |it| {
            it.stop(&["m1", "m3", "m4"]);
            it.reached_by_others.extend(["m1", "m3", "m4"].map(str::to_owned));
            it.cut("host2", &["m1", "m3", "m4"]);
            it.cut("host1", &["m2"]);
            it.refuse_writes();
        }, "process-cut-off > writes-unavailable > process-cut-off > node-offline > node-offline > node-offline", "network between m2 and m1, m3, m4"),
        ("cut off from the database", |it| {
            it.silence("host2");
            it.fail("host2", "the metadata can't be read");
            let row = it.rows().processes[2].process.clone();
            it.direct_reports.insert(row.name, (region("east"), row.service));
        }, "process-offline > reads-failing > writes-failing", "network from m2 to the database"),
        ("crashes", |it| { it.on("host2", |it| it.service.unclean_restarts = 3); it.stop(&["m2"]); it.cut("host1", &["m2"]); },
         "process-restarting > node-offline", "the gateway and worker on m2 has restarted 3 times"),
        ("wrong clock", |it| {
            it.on("", |it| it.service.clock_ms = Some(NOW_MS));
            it.on("host4", |it| it.service.clock_ms = Some(NOW_MS + 1_200_000));
        }, "clock-skewed", "the clock on m4"),
        ("frozen machine with the synchronous standby", |it| {
            it.stop(&["m2"]);
            it.servers()[1].state = refused();
            it.write_error = Some("a commit has timed out".to_owned());
        }, "node-offline > metadata-read-only > database-server-offline", "Start m2"),
        ("wrong master key", |it| { it.on("host3", |it| it.service.lacks_master_key = true); it.fail("host3", "InternalError"); },
         "master-key-missing > reads-failing > writes-failing", "on m3 the same master keys"),
        ("no file descriptors", |it| {
            let cause = std::io::Error::from_raw_os_error(24).to_string();
            it.on("host2", |it| it.service.reads = Some(RequestFailure { cause: cause.clone(), ..failure("no response") }));
        }, "reads-failing", "open files of Holdfast on m2"),
        ("one gateway", |it| it.fail("host2", "InternalError"),
         "reads-failing > writes-failing", "at one of four gateways: m2 (100 % of requests)"),
        ("read-only database", |it| {
            let cause = "error returned from database: cannot execute UPDATE in a read-only transaction";
            it.on("host2", |it| it.service.writes = Some(RequestFailure { cause: cause.to_owned(), ..failure("the metadata can't be written") }));
            it.add_worker("sweep", "failing", Some("the metadata is not available"));
        }, "writes-failing > worker-failing", "on the database's leader"),
        ("node on another port", |it| {
            it.stop(&["m2"]);
            it.on("", |it| it.reaches.retain(|node| node != "m2"));
            it.on("host2", |it| it.storage.own_node = Some("m2".to_owned()));
        }, "node-offline", "Check the network to m2"),
        ("unrelated faults", |it| { it.silence("host2"); it.fail_writes("InternalError"); it.database_warnings.push("x".to_owned()); },
         "writes-failing; process-offline; database-settings", "at all gateways"),
    ]);
}

#[test]
#[rustfmt::skip]
fn storage_is_blamed_before_its_effects() {
    check(cluster, &[
        ("two zones", |it| { it.stop(&["n1", "n2", "n3", "n4"]); it.count(-2, 7); it.refuse_writes(); it.fail("g1", "Unavailable"); },
         "zone-offline > writes-unavailable > objects-unreadable > reads-failing > writes-failing; zone-offline", "zone a"),
        ("dead workers", |it| { it.silence("w1"); it.silence("w2"); }, "process-offline > no-worker; process-offline", "the worker on w1"),
        ("full drive", |it| {
            (it.drives[0].state, it.drives[0].reason) = (DriveState::ReadOnly, Drive::FULL.to_owned());
            it.refuse_writes();
        }, "space-low > writes-unavailable", "/disk0 on node n1"),
        ("nearly full drive", |it| { it.drives[0].free_bytes = 1; it.refuse_writes(); }, "writes-unavailable; space-low", "placed"),
        ("rolled back", |it| { it.rows().rolled_back = [it.drives[0].id].into(); it.count(1, 7); },
         "drive-rolled-back > redundancy-reduced", "n1:/disk0"),
        ("slow node", |it| {
            let slow = [2, 3].map(|at| (it.drives[at].id, 700));
            it.on("g1", |it| it.storage.slow_drives_ms = slow.into());
        }, "node-slow", "node n2"),
        ("dead region", |it| { it.add_west(90); it.stop(&["x1", "x2"]); it.servers()[2].state = refused(); },
         "region-offline", "region west"),
        ("no processes there", |it| it.add_west(90), "process-offline > no-worker; process-offline", "on xg"),
    ]);
    check(serve, &[
        ("two missing drives", |it| {
            it.drives[0].state = DriveState::Missing;
            it.refuse_writes();
            it.journal = Some(JournalStatus {
                state: JournalState::Stopped, reason: "too few drives".to_owned(), holders: vec![], holders_wanted: 3, may_lose: 2,
                missing: vec![it.drives[0].id], term: 2, is_outdated: false, indispensable: Vec::new(),
                position: Position { epoch: 1, group: 7, mark: uuid::Uuid::nil() },
                record_bytes: 0, image_bytes: 0, image_ms: None, not_whole_since_ms: None,
            });
        }, "drive-offline > journal-degraded > writes-unavailable", "If the store is read-only"),
    ]);
}

#[test]
#[rustfmt::skip]
fn the_database_is_blamed_before_its_effects() {
    check(cluster, &[
        ("no leader", |it| { it.fail("g1", "Unavailable"); it.servers()[0].state = refused();
            let row = it.rows().processes[0].process.clone();
            it.direct_reports.insert(row.name, (region("east"), row.service));
            it.records = Err("timeout".to_owned());
        }, "no-database-leader > reads-failing > writes-failing", "db1 is offline"),
        ("full disk", |it| {
            it.servers()[0].monitor_report = Some("holdfast-disk=0/8192/db1".to_owned());
            it.write_error = Some("no space".to_owned());
            it.fail_writes("Unavailable");
        }, "database-space-low > metadata-read-only > writes-failing", "disk on db1 is full"),
        ("frozen standby", |it| { it.servers()[2].state = refused(); it.silence(""); },
         "database-server-offline > metadata-read-only", "db3"),
        ("unsafe setting beside a dead standby", |it| { it.servers()[2].state = refused(); it.write_error = Some("PostgreSQL's fsync is off".to_owned()); },
         "metadata-read-only > database-server-offline", "fsync is off"),
        ("old session", |it| {
            it.rows().oldest_transaction = Some(OldestTransaction {
                pid: 42, user: "ann".into(), application: "psql".into(), age_ms: Some(7_200_000), later_transactions: 9 });
            it.slow_database = Some(SlowDatabase { server: "db1:5432".to_owned(), commit_ms: 300 });
            it.fail_writes("the metadata can't be written");
        }, "database-transaction-old > writes-failing > database-slow", "pg_terminate_backend(42)"),
        ("dead etcd", |it| { it.servers()[1].monitor_report = Some("etcd=1/3".to_owned()); it.database_warnings.push("x".to_owned()); },
         "no-failover > database-settings", "etcd has 1"),
        ("restored", |it| { it.rows().reconcile_pending_since_ms = Some(1); it.count(-1, 7); },
         "reconcile-pending > objects-unreadable", "restored"),
    ]);
}

#[test]
fn the_status_says_that_requests_fail_only_if_they_do_at_all_gateways() {
    let serves = |change: fn(&mut Facts)| {
        let mut facts = machines();
        change(&mut facts);
        let ready = Readiness {
            reads: true,
            writes: true,
            reasons: Vec::new(),
        };
        let findings = evaluate(&facts);
        assert_eq!(findings[0].severity, Severity::Critical);
        let ready = with_request_failures(ready, &findings, &facts.region);
        (ready.reads, ready.writes, findings[0].extent.clone())
    };
    let extent = Some("at one of four gateways".to_owned());
    assert_eq!(serves(|it| it.fail("host2", "x")), (true, true, extent));
    assert_eq!(serves(|it| it.fail("", "x")), (false, false, None));
    let full = |it: &mut Facts| {
        let error = holdfast_gateway::outcomes::METADATA_FULL;
        it.on("host2", |it| it.service.writes = Some(failure(error)));
    };
    assert_eq!(serves(full), (true, false, None));
}

#[test]
fn processes_of_one_host_are_told_apart_by_their_ports() {
    let mut facts = cluster();
    facts.add_process(ProcessRole::Gateway, "east", "g1", 0);
    let second = &mut facts.rows().processes[3].process;
    second.name = "process 2 on g1".to_owned();
    second.admin_address = "http://g1:9002".to_owned();
    assert_eq!(facts.location_of("process 2 on g1"), "g1:9002");
    assert_eq!(facts.location_of("process 1 on w1"), "w1");
}

#[test]
fn every_runbook_exists() {
    let source = include_str!("../runbooks.rs");
    let pages = source.split('"').filter(|it| it.starts_with("docs/"));
    for page in pages {
        let (file, anchor) = page.split_once('#').unwrap_or((page, ""));
        let text = std::fs::read_to_string(format!("../{file}")).unwrap();
        let headings = text.lines().filter_map(|it| it.strip_prefix('#'));
        let mut anchors = headings.map(|it| {
            let words = it.trim_start_matches(['#', ' ']).to_lowercase();
            words.replace(',', "").replace(' ', "-")
        });
        assert!(
            anchor.is_empty() || anchors.any(|it| it == anchor),
            "{page}"
        );
    }
    let finding = Finding::new(Severity::Warning, Code::DriveOffline, "", "", "");
    let runbook = group_by_cause(&serve(), vec![finding]).remove(0).runbook;
    assert_eq!(runbook.as_deref(), Some("docs/runbooks/dead-drive.md"));
}
