//! Table tests of the rules. Each case changes the facts of a healthy store and lists the expected
//! findings.

mod cases;
mod causes;
mod database;
mod may_stop;
mod requests;

use std::collections::BTreeSet;

use holdfast_admin_api::findings::{RegionState, Verdict};
use holdfast_admin_api::maintenance::workers::WorkerView;
use holdfast_admin_api::status::cluster::NodeStatus;
use holdfast_metadata::cluster::clock_guard::ClockStatus;
use holdfast_metadata::cluster::{ClusterProcess, FolderReport, ProcessHeartbeat, ProcessRole};
use holdfast_metadata::recovery::backup::Backup;
use holdfast_metadata::regions::Lag;
use holdfast_metadata::{DatabaseProbe, ServerProbe, ServerState};
use holdfast_types::{Drive, DriveClass, DriveId, DriveState, Region};
use holdfast_workers::Risk;
use uuid::Uuid;

use super::evaluate;
use super::facts::{Background, Facts, MetadataFacts};
use crate::status::writability::Writability;

const NOW_MS: u64 = 1_000_000_000;

/// A name, a change of the facts, `SEVERITY CODE` of each finding, and substrings of their text. A
/// substring that begins with `!` must be absent.
type Case = (
    &'static str,
    fn(&mut Facts),
    &'static [&'static str],
    &'static [&'static str],
);

fn region(name: &str) -> Region {
    Region::parse(name).unwrap()
}

/// Returns a cluster with six two-drive nodes in zones a, b and c, a gateway, two workers and three
/// database servers.
fn cluster() -> Facts {
    let mut facts = serve();
    facts.is_cluster = true;
    facts.drives.clear();
    for (node, zone) in ["n1", "n2", "n3", "n4", "n5", "n6"]
        .into_iter()
        .zip(["a", "a", "b", "b", "c", "c"])
    {
        facts.add_node("east", zone, node);
    }
    facts.add_process(ProcessRole::Gateway, "east", "g1", 0);
    facts.add_process(ProcessRole::Worker, "east", "w1", 0);
    facts.add_process(ProcessRole::Worker, "east", "w2", 0);
    let server = |name: &str, state| ServerProbe {
        name: name.to_owned(),
        address: format!("{name}:5432"),
        region: None,
        is_in_url: true,
        single_site: None,
        monitor_report: None,
        failure: None,
        vitals: None,
        state,
    };
    let servers = vec![
        server("db1", leader(&["db2", "db3"])),
        server("db2", standby(0, true)),
        server("db3", standby(0, true)),
    ];
    facts.database = Some(DatabaseProbe {
        needs_standby: true,
        servers,
    });
    facts
}

/// Returns four machines m1 to m4 with all roles, whose host names differ from their node names.
/// The first three run the database servers.
fn machines() -> Facts {
    let mut facts = cluster();
    (facts.drives, facts.nodes) = Default::default();
    facts.rows().processes.clear();
    let names = ["m1", "m2", "m3", "m4"].map(str::to_owned);
    for (at, name) in names.iter().enumerate() {
        let host = format!("host{}", at + 1);
        facts.add_node("east", "a", name);
        facts.add_process(ProcessRole::Gateway, "east", &host, 0);
        facts.add_process(ProcessRole::Worker, "east", &host, 0);
        if let Some(server) = facts.servers().get_mut(at) {
            server.address = format!("{host}:5432");
        }
        facts.node_hosts.insert(name.clone(), host);
    }
    for row in &mut facts.rows().processes {
        row.process.reaches = names.to_vec();
    }
    facts
}

/// Returns one freshly started process with one drive.
fn serve() -> Facts {
    let drives = vec![drive(0, "east", "local", "local")];
    Facts {
        now_ms: NOW_MS,
        region: region("east"),
        first_region: region("east"),
        is_cluster: false,
        writability: Writability::of_layout("1+0".parse().unwrap(), &drives),
        drives,
        nodes: Vec::new(),
        node_hosts: Default::default(),
        reached_by_others: BTreeSet::new(),
        drive_conflicts: Vec::new(),
        certificates: super::processes::peers::PeerFacts::default(),
        missing_keys: Vec::new(),
        audit_failure: None,
        kms_failure: None,
        provider_failures: Vec::new(),
        direct_reports: Default::default(),
        read_error: None,
        write_error: None,
        database: None,
        database_warnings: Vec::new(),
        slow_database: None,
        https: None,
        journal: None,
        clock: ClockStatus {
            doubt: None,
            shown_ms: NOW_MS,
            expected_ms: NOW_MS,
            trusted_ms: NOW_MS,
        },
        records: Ok(MetadataFacts::default()),
        background: Some(Background {
            risk: Some(Risk::default()),
            drive_gone_seconds: 600,
            zone_gone_seconds: 86_400,
            ..Background::default()
        }),
    }
}

fn drive(number: usize, in_region: &str, zone: &str, node: &str) -> Drive {
    Drive {
        id: DriveId::from_bytes([number as u8; 16]),
        region: region(in_region),
        zone: zone.to_owned(),
        node: node.to_owned(),
        class: DriveClass::DEFAULT,
        state: DriveState::Online,
        reason: String::new(),
        path: format!("/disk{}", number % 2),
        capacity_bytes: 100 << 30,
        free_bytes: 50 << 30,
        reserve_bytes: 0,
    }
}

fn leader(standbys: &[&str]) -> ServerState {
    ServerState::Leader {
        position: Some(1 << 30),
        standbys: standbys.iter().map(ToString::to_string).collect(),
        standbys_needed: 1,
    }
}

fn standby(lag_bytes: u64, is_streaming: bool) -> ServerState {
    ServerState::Standby {
        position: Some((1 << 30) - lag_bytes),
        is_streaming,
    }
}

fn refused() -> ServerState {
    ServerState::Unreachable("connection refused".to_owned())
}

impl Facts {
    fn add_node(&mut self, region: &str, zone: &str, name: &str) {
        for _ in 0..2 {
            self.drives
                .push(drive(self.drives.len(), region, zone, name));
        }
        self.nodes.push(NodeStatus {
            name: name.to_owned(),
            region: Some(region.to_owned()),
            zone: Some(zone.to_owned()),
            online: true,
            reason: String::new(),
            version: Some("1.0".to_owned()),
            drives: 2,
        });
    }

    fn add_process(&mut self, role: ProcessRole, in_region: &str, host: &str, silent_seconds: u64) {
        let process = ClusterProcess {
            id: Uuid::new_v4(),
            role,
            name: format!("process 1 on {host}"),
            version: "1.0".to_owned(),
            admin_address: format!("http://{host}:9001"),
            accepts_peer_tls: false,
            region: Some(region(in_region)),
            reaches: Vec::new(),
            storage: Default::default(),
            audit_failure: None,
            kms_failure: None,
            provider_failures: Vec::new(),
            slow_database: None,
            service: Default::default(),
            https: None,
            master_keys: None,
        };
        self.rows().processes.push(ProcessHeartbeat {
            process,
            seen_ms_ago: silent_seconds * 1000,
        });
    }

    /// Adds a gateway. The array holds the seconds since its last heartbeat, since its start, and
    /// since the first use of its folder.
    fn add_gateway(&mut self, host: &str, folder: &str, [silent, started, created]: [u64; 3]) {
        self.add_process(ProcessRole::Gateway, "east", host, silent);
        let row = self.rows().processes.last_mut().unwrap();
        row.process.storage.data_folder = Some(FolderReport {
            id: folder.to_owned(),
            held_ms: (started - silent) * 1000,
            age_ms: (created - silent) * 1000,
        });
    }

    /// Adds region west, with nodes x1 and x2, a gateway, a worker and the database server db3.
    fn add_west(&mut self, silent_seconds: u64) {
        self.add_node("west", "a", "x1");
        self.add_node("west", "b", "x2");
        self.add_process(ProcessRole::Gateway, "west", "xg", silent_seconds);
        self.add_process(ProcessRole::Worker, "west", "xw", silent_seconds);
        self.servers()[2].region = Some(region("west"));
    }

    fn stop(&mut self, nodes: &[&str]) {
        for node in self
            .nodes
            .iter_mut()
            .filter(|it| nodes.contains(&&*it.name))
        {
            (node.online, node.version) = (false, None);
            node.reason = "connection refused".to_owned();
        }
        for drive in self
            .drives
            .iter_mut()
            .filter(|it| nodes.contains(&&*it.node))
        {
            drive.state = DriveState::NotResponding;
        }
    }

    fn count(&mut self, spares: i16, blobs: u64) {
        self.work()
            .risk
            .as_mut()
            .unwrap()
            .at_risk_by_spares
            .insert(spares, blobs);
    }

    fn add_worker(&mut self, name: &str, state: &str, error: Option<&str>) {
        let worker = serde_json::json!({"name": name, "state": state, "doing": "", "errors": 0, "pace_percent": 100, "last_error": error});
        self.work()
            .workers
            .push(serde_json::from_value::<WorkerView>(worker).unwrap());
    }

    fn add_lag(&mut self, waited_seconds: u64, older: u64) {
        self.work().lags.as_of_ms = NOW_MS;
        self.work().lags.owed.push(Lag {
            region: region("west"),
            bucket: "films".to_owned(),
            blobs: 5,
            bytes: 2048,
            older,
            oldest_ms: Some(NOW_MS - waited_seconds * 1000),
            overdue_since_ms: None,
            backfill: None,
            is_estimate: false,
        });
    }

    fn add_backup(&mut self, expires_ms: u64) {
        self.rows().last_backup = Some(Backup {
            id: Uuid::nil(),
            taken_ms: NOW_MS - 8 * 86_400_000,
            expires_ms,
            place: String::new(),
            bytes: 1,
        });
    }

    fn rows(&mut self) -> &mut MetadataFacts {
        self.records.as_mut().unwrap()
    }

    fn work(&mut self) -> &mut Background {
        self.background.as_mut().unwrap()
    }

    fn servers(&mut self) -> &mut [ServerProbe] {
        &mut self.database.as_mut().unwrap().servers
    }
}

fn check(healthy: fn() -> Facts, cases: &[Case]) {
    let manual = "../docs/monitoring.md";
    let manual = std::fs::read_to_string(manual).unwrap();
    for (name, change, expected, fragments) in cases {
        let mut facts = healthy();
        change(&mut facts);
        let findings = evaluate(&facts.without_replaced_drives());
        let kinds: Vec<String> = findings
            .iter()
            .map(|it| format!("{} {}", it.severity, it.code))
            .collect();
        assert_eq!(kinds, *expected, "{name}: {findings:#?}");
        let texts = findings
            .iter()
            .map(|it| format!("{} | {} | {}\n", it.cause, it.risk, it.next_step));
        let text: String = texts.collect();
        for fragment in *fragments {
            let (part, is_wanted) = fragment
                .strip_prefix('!')
                .map_or((*fragment, true), |it| (it, false));
            assert_eq!(
                text.contains(part),
                is_wanted,
                "{name}: `{fragment}` in {text}"
            );
        }
        for destructive in [
            "--lost",
            "--yes",
            "--confirm",
            "region forget",
            "take-over",
            "claim-drives",
        ] {
            assert!(!text.contains(destructive), "{name}: {text}");
        }
        for finding in &findings {
            assert!(
                !finding.risk.is_empty() && !finding.next_step.is_empty(),
                "{finding:?}"
            );
            let code = format!("`{}`", finding.code);
            assert!(manual.contains(&code), "{code} is not in monitoring.md");
        }
    }
}

fn certificate(days_left: u64) -> holdfast_net::peers::CertificateStatus {
    holdfast_net::peers::CertificateStatus {
        peer: "worker/w1".parse().unwrap(),
        seconds_left: days_left * 86_400,
        lifetime_seconds: 365 * 86_400,
        is_renewable: false,
        is_renewed: false,
        wants_renewal: false,
        has_renewer: false,
        authority: None,
    }
}

#[test]
fn healthy_stores_have_no_findings() {
    let mut regions = cluster();
    regions.add_west(0);
    regions.add_lag(5, 0);
    regions.add_backup(NOW_MS + 1);
    regions.certificates.own = Some(certificate(200));
    // An external issuer renews a one-day certificate after 16 hours.
    let short = super::processes::peers::Validity::new(8 * 3600, 86_400);
    regions.certificates.nodes.push(("n1".to_owned(), short));
    for facts in [serve(), cluster(), regions] {
        assert_eq!(evaluate(&facts), []);
    }
    assert_eq!(Verdict::of(&[]), Verdict::Healthy);
}

#[test]
fn the_state_of_a_region_follows_its_drives() {
    let mut facts = cluster();
    let state = |facts: &Facts| RegionState::of(&region("west"), &facts.drives);
    assert_eq!(state(&facts), RegionState::Empty);
    facts.add_west(0);
    facts.stop(&["n1"]);
    assert_eq!(state(&facts), RegionState::Online);
    facts.stop(&["x1"]);
    assert_eq!(state(&facts), RegionState::Degraded);
    facts.stop(&["x2"]);
    assert_eq!(state(&facts), RegionState::Offline);
}
