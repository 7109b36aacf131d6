//! Runs operator actions as seeded faults in two regions, while one key is overwritten continuously
//! (the hot key). After each action, the [`oracle`] compares the reports with the drives. Finally a
//! region is forgotten and then returns.
//!
//! The seed orders the actions, which are split between two stories. `HOLDFAST_CLUSTER_SEEDS=N`
//! runs more seeds.

mod oracle;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};

use self::oracle::{BUCKET, COPIES, HOT_KEY, Ledger, Region, Write, items};
use super::regions::{pause, skip_the_silent_minute};
use super::rollback::{await_marks, copy_database, replace_database};
use crate::stories::cluster::regions::{copy_to_both, is_all_there, start_with};
use crate::stories::cluster::unattended::journal;
use crate::stories::cluster::wan::bodies::Body;
use crate::stories::cluster::{CONFIG, DEADLINE, seeds};
use crate::support::client::{Call, Client};
use crate::support::cluster::{Process, WEST};
use crate::support::findings::await_first_finding;
use crate::support::lab::{eventually, try_admin, wait_until};
use crate::support::random::Random;
use crate::support::server::Server;
use crate::support::verdict::VerdictWatch;

const REGIONS: [&str; 2] = ["us-east-1", WEST];
const GATEWAYS: [&str; 2] = ["g1", "g2"];
const NODES: [[&str; 3]; 2] = [["n1", "n3", "n5"], ["n2", "n4", "n6"]];
const ACTIONS_PER_STORY: usize = 3;
/// Large enough for each copy to get its own file, so that a delete removes its bytes from the
/// drive.
const OBJECT_BYTES: u64 = 140_000;

#[derive(Debug, Clone, Copy)]
enum Action {
    /// A node is started with copies of another node's drives.
    CloneNode,
    RollBackNode,
    /// All nodes of a region are rolled back, so the region loses entire objects.
    RollBackRegion,
    /// PostgreSQL is restored from its own backup.
    RestoreDatabase,
    Drain,
    StopNodes,
    /// PostgreSQL and a node are lost, and the database is rebuilt from the other drives.
    DestroyDatabase,
}

const ACTIONS: [Action; 7] = [
    Action::CloneNode,
    Action::RollBackNode,
    Action::RollBackRegion,
    Action::RestoreDatabase,
    Action::Drain,
    Action::StopNodes,
    Action::DestroyDatabase,
];

struct Run<'a> {
    server: Server,
    ledger: &'a Ledger,
    random: Random,
    /// The nodes whose drives are unreachable.
    offline: Vec<&'static str>,
    /// Seed and action, for messages.
    when: String,
}

/// Stops the writer of the hot key, also when the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn every_safety_report_is_true_after_each_action_of_an_operator() {
    story(0..ACTIONS_PER_STORY);
}

#[test]
#[ignore = "long: use tests/run"]
fn the_remaining_actions_keep_the_reports_true() {
    story(ACTIONS_PER_STORY..ACTIONS.len());
}

/// Runs the actions at these positions in the seed's order.
fn story(positions: std::ops::Range<usize>) {
    for seed in seeds() {
        let (ledger, is_stopped) = (Ledger::default(), AtomicBool::new(false));
        let mut run = Run::start(seed, &ledger);
        let east = run.server.client_of("g1");
        thread::scope(|scope| {
            let _stop = StopOnDrop(&is_stopped);
            scope.spawn(|| overwrite_hot_key(&east, &ledger, &is_stopped));
            let mut left = ACTIONS.to_vec();
            let order = ACTIONS.map(|_| left.swap_remove(run.below(left.len())));
            for &action in &order[positions.clone()] {
                let region = run.below(2);
                run.when = format!("seed {seed}: {action:?} in {}", REGIONS[region]);
                println!("{}", run.when);
                let verdict = VerdictWatch::of(&mut run.server);
                run.act(action, region);
                run.heal();
                verdict.end();
            }
        });
        run.when = format!("seed {seed}: the west is forgotten");
        run.forget_west();
    }
}

fn overwrite_hot_key(client: &Client, ledger: &Ledger, is_stopped: &AtomicBool) {
    while !is_stopped.load(Ordering::SeqCst) {
        let body = Body::new(4096);
        ledger.hot.lock().unwrap().push((body, None));
        let response = client.try_send(&Call::object("PUT", BUCKET, HOT_KEY).body(&body.bytes()));
        if response.is_ok_and(|it| it.status == 200)
            && let Some(version) = ledger.hot.lock().unwrap().last_mut()
        {
            version.1 = Some(SystemTime::now());
        }
        thread::sleep(Duration::from_millis(300));
    }
}

impl<'a> Run<'a> {
    fn start(seed: u64, ledger: &'a Ledger) -> Self {
        // A read-back during a rollback rightly finds a fragment missing, and that finding stays until a restart.
        let server = start_with("operators", &format!("{CONFIG}sample_share = 0.0\n"));
        let copies = COPIES.to_string();
        let layout = ["--copies", &copies, "--protect", "node"];
        server.admin_does(&[&["policy", "update", "default"], &layout[..]].concat());
        server.client().create_bucket(BUCKET);
        copy_to_both(&server);
        let mut run = Self {
            server,
            ledger,
            random: Random::new(seed),
            offline: Vec::new(),
            when: format!("seed {seed}"),
        };
        is_all_there(&mut run.server);
        run.write();
        run
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }

    fn act(&mut self, action: Action, region: usize) {
        let first = self.below(3);
        let nodes = [0, 1, 2].map(|it| NODES[region][(first + it) % 3]);
        match action {
            Action::CloneNode => self.clone_node(nodes[0], nodes[1]),
            Action::RollBackNode => self.roll_back(&nodes[..1]),
            Action::RollBackRegion => self.roll_back(&nodes),
            Action::RestoreDatabase => self.restore_database(),
            Action::DestroyDatabase => self.destroy_database(nodes[0]),
            Action::Drain => self.drain(region, &nodes[..2]),
            Action::StopNodes => self.stop_nodes(region, &nodes[..2]),
        }
    }

    fn clone_node(&mut self, original: &'static str, clone: &'static str) {
        pause(&mut self.server, "repair");
        self.server.cluster().process(clone).kill();
        self.offline.push(clone);
        self.snapshot(original);
        let (copies, folders) = (self.drives(original), self.drives(clone));
        for (copy, folder) in copies.iter().zip(&folders) {
            fs::rename(folder, folder.with_extension("own")).unwrap();
            fs::rename(snapshot_of(copy), folder).unwrap();
        }
        self.server.cluster().process(clone).restart();
        self.write();
        self.audit();
        self.server.cluster().process(clone).kill();
        for folder in &folders {
            fs::remove_dir_all(folder).unwrap();
            fs::rename(folder.with_extension("own"), folder).unwrap();
        }
    }

    fn roll_back(&mut self, nodes: &[&str]) {
        nodes.iter().for_each(|node| self.snapshot(node));
        self.write();
        // Otherwise the rollback would destroy the only copies.
        self.await_copies();
        pause(&mut self.server, "repair");
        for node in nodes {
            self.server.cluster().process(node).kill();
        }
        for node in nodes {
            for drive in self.drives(node) {
                fs::remove_dir_all(&drive).unwrap();
                fs::rename(snapshot_of(&drive), &drive).unwrap();
            }
            self.server.cluster().process(node).restart();
        }
        self.audit();
    }

    /// Restores the database from a backup. Only the writes after the backup are lost.
    fn restore_database(&mut self) {
        let known = self.ledger.objects.lock().unwrap().len();
        let backup = copy_database(&self.server);
        self.write();
        self.await_copies();
        await_marks(&mut self.server);
        pause(&mut self.server, "repair");
        replace_database(&self.server, &backup);
        self.ledger.objects.lock().unwrap().truncate(known);
        self.accept_restore();
    }

    /// Destroys the database and rebuilds it. Only the last versions of the hot key may be lost.
    fn destroy_database(&mut self, node: &str) {
        self.write();
        journal::await_journal(&self.server);
        journal::destroy_database(&mut self.server);
        self.server.cluster().process(node).kill();
        journal::rebuild(&mut self.server, &[]);
        self.server.restart();
        self.accept_restore();
    }

    fn accept_restore(&mut self) {
        let mut hot = self.ledger.hot.lock().unwrap();
        hot.iter_mut().for_each(|version| version.1 = None);
        drop(hot);
        let admin = self.server.admin;
        wait_until("the restore is noticed", || {
            let status = try_admin(admin, &["status"]).unwrap_or_default();
            status["reconcile_pending_since_ms"].is_u64()
        });
        await_first_finding(admin, "reconcile-pending", "");
        pause(&mut self.server, "repair");
        self.write();
        self.audit();
        let regions = self.regions();
        eventually("the restore is confirmed", || {
            // This fails if hot key versions in the backup have been swept since. `heal` verifies
            // the rest.
            for region in &regions {
                try_admin(region.admin, &["metadata", "reconcile"]).ok();
            }
            try_admin(admin, &["metadata", "reconcile", "--confirm"])
        });
        self.server.release_restore_points();
    }

    /// A drain may be refused. One that is accepted must leave the region writable.
    fn drain(&mut self, region: usize, nodes: &[&str]) {
        pause(&mut self.server, "repair");
        let admin = self.regions()[region].admin;
        let drive = self.drives(nodes[0])[0].display().to_string();
        try_admin(admin, &["drive", "drain", &drive]).expect("its neighbour takes over");
        let accepted = try_admin(admin, &["node", "drain", nodes[1]]).is_ok();
        self.write();
        self.audit();
        try_admin(admin, &["drive", "drain", &drive, "--cancel"]).unwrap();
        if accepted {
            try_admin(admin, &["node", "drain", nodes[1], "--cancel"]).unwrap();
        }
    }

    /// Stops two nodes in turn. The region accepts writes without the first, but not without both.
    fn stop_nodes(&mut self, region: usize, nodes: &[&'static str]) {
        pause(&mut self.server, "repair");
        for node in nodes {
            self.write();
            self.server.cluster().process(node).kill();
            self.offline.push(node);
            self.audit();
        }
        let admin = self.regions()[region].admin;
        await_first_finding(admin, "zone-offline", nodes.iter().min().unwrap());
    }

    /// Starts all nodes, and waits until both regions have full redundancy.
    fn heal(&mut self) {
        self.offline.clear();
        self.server.restart();
        self.server.admin_does(&["worker", "resume", "repair"]);
        self.await_copies();
        let regions = self.regions();
        for region in &regions {
            eventually(&format!("{}: redundancy is full", self.when), || {
                try_admin(region.admin, &["repair", "run"])?;
                let report = try_admin(region.admin, &["verify", "--quick"])?;
                let mut degraded = report["degraded"]["count"]
                    .as_object()
                    .into_iter()
                    .flatten();
                match degraded.all(|(_, count)| count == 0) {
                    true => Ok(()),
                    false => Err(report.to_string()),
                }
            });
        }
        wait_until("the watermark covers the hot key", || {
            oracle::audit_hot_key(&regions[1], self.ledger)
        });
    }

    /// Forgets the west, which then returns with a pending write. Each acknowledged write is
    /// readable or listed as lost.
    fn forget_west(&mut self) {
        is_all_there(&mut self.server);
        let copied = self.ledger.objects.lock().unwrap().len();
        pause(&mut self.server, "copy");
        self.write();
        let [east, west] = self.regions();
        let plan = try_admin(east.admin, &["region", "plan", WEST, "--list"]).unwrap();
        let planned = keys(items(&plan["buckets"]).flat_map(|it| items(&it["versions"])));
        self.server
            .cluster()
            .west()
            .for_each(|it| it.signal("STOP"));
        let policy = ["policy", "update", "default", "--region-copy", east.name];
        eventually("the west is forgotten", || {
            skip_the_silent_minute(&self.server);
            try_admin(east.admin, &policy)?;
            try_admin(east.admin, &["region", "forget", WEST, "--yes"])
        });
        let objects = self.ledger.objects.lock().unwrap().clone();
        let overwrite = Call::object("PUT", BUCKET, &objects[0].body.key()).body(b"too late");
        let response = thread::scope(|scope| {
            let waiting = scope.spawn(|| west.client.try_send(&overwrite));
            self.server
                .cluster()
                .west()
                .for_each(|it| it.signal("CONT"));
            waiting.join().unwrap()
        });
        assert!(!response.is_ok_and(|it| it.status == 200), "{}", self.when);
        self.server.cluster().west().for_each(Process::kill);

        let lost = keys(items(
            &self.server.admin_json(&["replication", "lost"])["versions"],
        ));
        assert_eq!(lost, planned, "{}", self.when);
        assert!(
            !lost.is_empty(),
            "the west took writes that were not copied"
        );
        for (number, Write { body, .. }) in objects.into_iter().enumerate() {
            let response = east.client.persisting().get(BUCKET, &body.key());
            if lost.contains(&body.key()) {
                assert!(number >= copied, "{}: {body:?} was copied", self.when);
                assert_eq!(response.code(), "ObjectLost", "{}", self.when);
            } else {
                assert!(response.body == body.bytes(), "{}: {body:?}", self.when);
            }
        }
    }

    /// Writes two objects in each region.
    fn write(&mut self) {
        for gateway in GATEWAYS.repeat(2) {
            let (client, body) = (self.server.client_of(gateway), Body::new(OBJECT_BYTES));
            let put = Call::object("PUT", BUCKET, &body.key()).body(&body.bytes());
            eventually(&format!("{}: {gateway} takes a write", self.when), || {
                let response = client.try_send(&put).map_err(|it| it.to_string())?;
                (response.status == 200)
                    .then_some(())
                    .ok_or(response.shown())
            });
            let at = SystemTime::now();
            self.ledger.objects.lock().unwrap().push(Write { body, at });
        }
    }

    /// Waits until all objects are in both regions. The hot key always has a copy pending.
    fn await_copies(&mut self) {
        let objects = self.ledger.objects.lock().unwrap().clone();
        let client = self.server.client();
        self.server
            .wait_until("the objects are copied", DEADLINE, |_| {
                objects.iter().all(|Write { body, .. }| {
                    let head = client.send(&Call::object("HEAD", BUCKET, &body.key()));
                    head.header("x-amz-replication-status") == Some("COMPLETED")
                })
            });
    }

    fn audit(&mut self) {
        oracle::audit(&self.regions(), self.ledger, &self.when);
    }

    fn regions(&mut self) -> [Region; 2] {
        [0, 1].map(|region| {
            let mut drives = Vec::new();
            for node in NODES[region] {
                let is_online = !self.offline.contains(&node);
                for drive in self.drives(node) {
                    // While a node runs with cloned drives, its own drives are renamed to `.own`.
                    let own = Some(drive.with_extension("own")).filter(|it| it.exists());
                    drives.push((own.unwrap_or(drive), is_online));
                }
            }
            Region {
                name: REGIONS[region],
                client: self.server.client_of(GATEWAYS[region]),
                admin: self.server.cluster().process(GATEWAYS[region]).admin,
                drives,
            }
        })
    }

    fn drives(&mut self, node: &str) -> [PathBuf; 2] {
        [1, 2].map(|number| self.server.cluster().process(node).drive(number))
    }

    /// Copies the drives of a running node at one instant, as a hypervisor does.
    fn snapshot(&mut self, node: &str) {
        self.server.cluster().process(node).signal("STOP");
        for drive in self.drives(node) {
            // A system call that was running at the signal can still rename a file.
            wait_until("the drive is copied", || {
                fs::remove_dir_all(snapshot_of(&drive)).ok();
                let mut cp = Command::new("cp");
                cp.arg("-a").arg(&drive).arg(snapshot_of(&drive));
                cp.status().unwrap().success()
            });
        }
        self.server.cluster().process(node).signal("CONT");
    }
}

fn snapshot_of(drive: &Path) -> PathBuf {
    drive.with_extension("snapshot")
}

fn keys<'v>(versions: impl Iterator<Item = &'v serde_json::Value>) -> Vec<String> {
    let mut keys: Vec<String> = versions
        .map(|it| it["key"].as_str().unwrap().into())
        .collect();
    keys.sort();
    keys
}
