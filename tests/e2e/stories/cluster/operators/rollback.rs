//! The database or a node is rolled back, and copies of the database connect to the nodes.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::stories::cluster::DEADLINE;
use crate::support::admin;
use crate::support::cluster::Role;
use crate::support::random::Random;
use crate::support::server::{Server, postgres};

const BUCKET: &str = "films";
const URL: &str = "HOLDFAST_METADATA_URL";
const REFUSED: &str = "the drives belong to another database";
const DATABASE_WENT_BACK: &str = "the database was rolled back";
const DRIVE_WENT_BACK: &str = "a drive was rolled back";

/// Settings under which unknown fragments are deleted within seconds.
const HASTY: &str = "[storage_node]\nreserve_bytes = 0\npacked_bytes = 131072\n\
    [worker]\ngarbage_grace_seconds = 1\n\
    inventory_period_seconds = 1\nunknown_age_seconds = 1\nquarantine_seconds = 1\n";
/// Settings under which only a mismatch of the marks makes a worker check the drives.
const PATIENT: &str = "[storage_node]\nreserve_bytes = 0\npacked_bytes = 131072\n\
    [worker]\ngarbage_grace_seconds = 1\n\
    sample_share = 0.0\n";

/// Returns a body whose fragments exceed `packed_bytes`, so that each gets its own file.
fn body(number: u64) -> Vec<u8> {
    Random::new(number).bytes(600_000)
}

fn put(server: &Server, numbers: std::ops::Range<u64>) {
    let client = server.client().persisting();
    for number in numbers {
        client.put(BUCKET, &number.to_string(), &body(number));
    }
}

fn can_read(server: &Server, mut numbers: std::ops::Range<u64>) -> bool {
    let client = server.client();
    numbers.all(|number| client.get(BUCKET, &number.to_string()).body == body(number))
}

fn start(name: &str, config: &str) -> Server {
    let mut server = Server::prepare(name).in_cluster().with_config(config);
    server.restart();
    server.client().create_bucket(BUCKET);
    server
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

/// Returns the folders of the drives with these numbers (1, 2 or both) on all nodes.
fn drives(server: &mut Server, numbers: &[usize]) -> Vec<PathBuf> {
    let nodes = server.cluster().all(Role::Node);
    let drives = nodes.flat_map(|node| numbers.iter().map(|number| node.drive(*number)));
    drives.collect()
}

fn fragments(drives: &[PathBuf]) -> BTreeSet<PathBuf> {
    let folders = drives.iter().flat_map(|it| files(&it.join("fragments")));
    folders.flat_map(|folder| files(&folder)).collect()
}

fn counter(drive: &Path) -> u64 {
    let counters = files(&drive.join("fence")).into_iter().filter_map(|file| {
        let name = file.file_name()?.to_str()?.strip_prefix("mark-")?;
        name.rsplit_once('-')?.1.parse().ok()
    });
    counters.max().unwrap_or_default()
}

/// Waits until each drive's mark has advanced twice. The database has then recorded the first of
/// these marks.
pub(super) fn await_marks(server: &mut Server) {
    let drives = drives(server, &[1, 2]);
    for _ in 0..2 {
        let before: Vec<u64> = drives.iter().map(|drive| counter(drive)).collect();
        server.wait_until("the drives are marked", DEADLINE, |_| {
            let mut drives = drives.iter().zip(&before);
            drives.all(|(drive, before)| counter(drive) > *before)
        });
    }
}

fn sql(statement: &str) {
    let is_done = postgres().run("psql", &["-Xq", "-d", "postgres", "-c", statement]);
    assert!(is_done, "{statement}");
}

/// Returns the name of the server's database.
pub(in crate::stories::cluster) fn database(server: &Server) -> String {
    let url = server.variable(URL);
    url.split(['/', '?']).nth(3).unwrap().to_owned()
}

/// Creates a database and returns its name and URL.
fn new_database(server: &Server, suffix: &str) -> (String, String) {
    let name = format!("{}_{suffix}", database(server));
    sql(&format!("CREATE DATABASE {name}"));
    let url = postgres().url(&name, "serve");
    (name, url)
}

/// Copies the database row by row. As with a base backup, nothing identifies the result as a copy.
pub(super) fn copy_database(server: &Server) -> String {
    let (name, _) = new_database(server, "copy");
    let file = server.data().with_file_name("dump");
    let file = file.to_str().unwrap();
    assert!(postgres().run("pg_dump", &["-Fc", "-f", file, &database(server)]));
    assert!(postgres().run("pg_restore", &["-d", &name, file]));
    name
}

/// Replaces the database with `copy` while the processes keep running.
pub(super) fn replace_database(server: &Server, copy: &str) {
    let name = database(server);
    sql(&format!("DROP DATABASE {name} WITH (FORCE)"));
    sql(&format!("ALTER DATABASE {copy} RENAME TO {name}"));
}

/// Starts processes with another database, and waits until each has exited with the refusal
/// message.
fn assert_refused(server: &mut Server, starts: &[(&str, &str)]) {
    let mut before = Vec::new();
    for (name, url) in starts {
        let process = server.cluster().process(name);
        process.stop();
        process.set_variable(URL, url);
        before.push(process.log().len());
        process.start();
    }
    let began = Instant::now();
    for ((name, _), before) in starts.iter().zip(before) {
        let process = server.cluster().process(name);
        loop {
            let log = process.log().split_off(before);
            assert!(!log.contains(" serves "), "{name}: {log}");
            assert!(began.elapsed() < DEADLINE, "{name}: {log}");
            if log.contains(REFUSED) {
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        assert!(!process.stop(), "{name} fails");
    }
}

fn stop_gateways_and_workers(server: &mut Server) {
    for name in ["g1", "g2", "w1", "w2"] {
        server.cluster().process(name).stop();
    }
}

/// Sends the command to each worker, because the other one would otherwise learn of it seconds
/// later.
fn order(server: &mut Server, order: &str, name: &str) {
    for worker in server.cluster().all(Role::Worker) {
        let output = admin::run(worker.admin, &["worker", order, name]);
        assert!(output.status.success(), "{output:?}");
    }
}

fn awaits_reconcile(server: &Server) -> bool {
    server.admin_json(&["status"])["reconcile_pending_since_ms"].is_u64()
}

#[test]
#[ignore = "long: use tests/run"]
fn f60_only_one_database_has_the_nodes() {
    let mut server = start("cluster-epochs", HASTY);
    put(&server, 0..2);
    let file = server.data().with_file_name("backup.image");
    let file = file.to_str().unwrap();
    server.admin_does(&["metadata", "backup", "--to", file]);
    let old = server.variable(URL);
    let [drill, new, twin] = ["drill", "new", "twin"].map(|suffix| {
        let (_, url) = new_database(&server, suffix);
        server.metadata_offline(&["restore", file, "--into", &url]);
        url
    });
    let copy = postgres().url(&copy_database(&server), "serve");
    put(&server, 2..4);
    await_marks(&mut server);

    // Restore drills next to production: one from a Holdfast backup, and one from a PostgreSQL
    // backup.
    assert_refused(&mut server, &[("w2", &drill), ("g2", &copy)]);
    server.restart();
    assert!(can_read(&server, 0..4) && !awaits_reconcile(&server));

    // A real restore. Processes that start later with the old URL or that of another restore refuse
    // to serve.
    stop_gateways_and_workers(&mut server);
    server = server.on_database(&new);
    server.restart();
    put(&server, 4..6);
    assert_refused(&mut server, &[("w2", &old), ("g2", &twin)]);
    server.restart();
    assert!(can_read(&server, 4..6) && awaits_reconcile(&server));

    // The operator returns to the old database, but leaves a worker running on the new one.
    for name in ["g1", "g2", "w1"] {
        server.cluster().process(name).stop();
    }
    let before = server.cluster().process("w2").log().len();
    server.metadata_offline(&["claim-drives", &old]);
    let worker = server.cluster().process("w1");
    worker.set_variable(URL, &old);
    worker.restart();
    let (forgotten, began) = (server.cluster().process("w2"), Instant::now());
    while !forgotten.log()[before..].contains(REFUSED) {
        assert!(began.elapsed() < DEADLINE, "{}", forgotten.log());
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(!forgotten.stop());
    server = server.on_database(&old);
    server.restart();
    assert!(can_read(&server, 0..4) && awaits_reconcile(&server));
    assert!(!server.log().contains(DRIVE_WENT_BACK));
}

#[test]
#[ignore = "long: use tests/run"]
fn f61_f62_a_database_that_went_back_deletes_nothing_and_finds_drained_fragments() {
    let mut server = start("cluster-database-back", HASTY);
    put(&server, 0..12);
    let copy = copy_database(&server);
    let (drained, all) = (drives(&mut server, &[1]), drives(&mut server, &[1, 2]));
    for drive in &drained {
        server.admin_does(&["drive", "drain", drive.to_str().unwrap()]);
    }
    server.wait_until("the drained drives are empty", DEADLINE, |_| {
        fragments(&drained).is_empty()
    });
    put(&server, 12..16);
    await_marks(&mut server);
    let before = fragments(&all);
    assert!(
        !server.log().contains("rolled back"),
        "{}",
        server.log_end()
    );
    assert_eq!(server.metric("holdfast_reconcile_pending"), 0);

    replace_database(&server, &copy);
    server.wait_until("the rollback is reported", DEADLINE, |server| {
        server.metric("holdfast_reconcile_pending") > 0 && server.log().contains(DATABASE_WENT_BACK)
    });
    server.wait_until("the drives are in the new epoch", DEADLINE, |server| {
        server
            .log()
            .contains("the drives now belong to this database")
    });
    await_marks(&mut server);
    server.wait_until("the drained fragments are adopted", DEADLINE, |server| {
        let verified = server.verify_live(&["--quick"]);
        verified.clean && verified.degraded() == 0
    });
    assert!(can_read(&server, 0..12));
    let lost: Vec<_> = before.difference(&fragments(&all)).cloned().collect();
    assert!(lost.is_empty(), "deleted before the confirmation: {lost:?}");

    server.admin_does(&["metadata", "reconcile"]);
    server.admin_does(&["metadata", "reconcile", "--confirm"]);
    server.release_restore_points();
    server.wait_until("the newer objects' fragments are deleted", DEADLINE, |_| {
        fragments(&all).len() == 12 * 6
    });
    assert!(can_read(&server, 0..12) && !awaits_reconcile(&server));
}

#[test]
#[ignore = "long: use tests/run"]
fn f61_one_machine_notices_that_its_postgresql_went_back() {
    let server = Server::prepare("postgres-back").on_sqlite().on_postgres();
    let mut server = server.with_config(HASTY);
    server.restart();
    server.client().create_bucket(BUCKET);
    let (copy, drive) = (copy_database(&server), server.drive(1));
    let copied = counter(&drive);
    // `serve` packs shorter objects into segments.
    let client = server.client().persisting();
    client.put(BUCKET, "newer", &body(0).repeat(4));
    server.wait_until("the drive is marked", DEADLINE, |_| {
        counter(&drive) > copied + 1
    });
    assert!(server.stop(), "it stops well");
    replace_database(&server, &copy);
    server.restart();
    assert!(awaits_reconcile(&server) && server.log().contains(DATABASE_WENT_BACK));
    assert_eq!(fragments(&[drive]).len(), 1);
}

#[test]
#[ignore = "long: use tests/run"]
fn f63_nodes_that_are_rolled_back_one_after_another_lose_nothing() {
    let mut server = start("cluster-nodes-back", PATIENT);
    let snapshot = |drive: &Path| drive.with_extension("snapshot");
    let rolled_back = ["n1", "n3", "n5"];
    for name in rolled_back {
        let node = server.cluster().process(name);
        node.kill();
        for drive in [node.drive(1), node.drive(2)] {
            let copied = Command::new("cp")
                .arg("-a")
                .arg(&drive)
                .arg(snapshot(&drive))
                .status();
            assert!(copied.unwrap().success());
        }
    }
    server.restart();
    await_marks(&mut server);
    put(&server, 0..8);
    assert!(
        !server.log().contains("rolled back"),
        "a crash is no rollback"
    );

    let at_risk = |server: &Server| server.admin_json(&["status"])["at_risk"]["at_risk"].as_u64();
    for name in rolled_back {
        order(&mut server, "pause", "inventory");
        order(&mut server, "pause", "census");
        let node = server.cluster().process(name);
        node.kill();
        for drive in [node.drive(1), node.drive(2)] {
            fs::remove_dir_all(&drive).unwrap();
            fs::rename(snapshot(&drive), &drive).unwrap();
        }
        server.restart();
        // Each of the two workers reports both drives.
        server.wait_until("its drives are behind", DEADLINE, |server| {
            server.metric("holdfast_drives_behind") == 4
        });
        // The metric comes from the database, and each worker learns of it with its next poll. No census runs meanwhile.
        server.wait_until("the old count is withdrawn", DEADLINE, |server| {
            at_risk(server) != Some(0)
        });
        order(&mut server, "resume", "census");
        server.wait_until("its fragments are at risk", DEADLINE, |server| {
            at_risk(server) == Some(8)
        });
        order(&mut server, "resume", "inventory");
        server.wait_until("nothing is at risk", DEADLINE, |server| {
            at_risk(server) == Some(0) && server.metric("holdfast_drives_behind") == 0
        });
        let all = drives(&mut server, &[1, 2]);
        assert_eq!(
            fragments(&all).len(),
            8 * 6,
            "the report is true after {name}"
        );
    }
    assert!(can_read(&server, 0..8) && !awaits_reconcile(&server));
    assert!(server.log().contains(DRIVE_WENT_BACK));
}
