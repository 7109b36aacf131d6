//! Damage to the drives of a running store is detected without client reads, reported and repaired.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use crate::support::drives::{data_files, write_in_place};
use crate::support::random::Random;
use crate::support::server::Server;

const BUCKET: &str = "checked";
const DEADLINE: Duration = Duration::from_secs(40);
/// No check runs unless the test starts it.
const CONFIG: &str = "[storage_node]\nreserve_bytes = 0\n[worker]\nsample_share = 0.0\n";
/// The fragments of such an object are files.
const LARGE: usize = 1_700_000;

fn start(server: Server) -> Server {
    let mut server = server.with_config(CONFIG);
    server.restart();
    server.client().persisting().create_bucket(BUCKET);
    server
}

fn put(server: &mut Server, prefix: &str, count: usize, body: &[u8]) {
    let client = server.client().persisting();
    for number in 0..count {
        client.put(BUCKET, &format!("{prefix}/{number}"), body);
    }
    server.wait_until_intact(DEADLINE);
}

/// The drives of a node, or one drive of `serve`: together they have one fragment of each large object.
fn drives_of(server: &mut Server, number: usize) -> Vec<PathBuf> {
    if !server.is_cluster() {
        return vec![server.drive(number)];
    }
    let node = server.cluster().process(&format!("n{number}"));
    vec![node.drive(1), node.drive(2)]
}

fn files(drives: &[PathBuf], folder: &str) -> Vec<PathBuf> {
    drives
        .iter()
        .flat_map(|drive| data_files(&drive.join(folder)))
        .collect()
}

fn flip_last_bit(file: &Path) {
    let bytes = fs::read(file).unwrap();
    let last = bytes.len() - 1;
    write_in_place(file, &[bytes[last] ^ 1], last as u64);
}

fn await_finding(server: &mut Server, code: &str) -> Value {
    let mut found = None;
    server.wait_until(code, DEADLINE, |server| {
        server.admin_does(&["worker", "run", "census"]);
        let status = server.admin_json(&["status"]);
        let mut findings = status["findings"].as_array().unwrap().iter();
        found = findings.find(|it| it["code"] == code).cloned();
        found.is_some()
    });
    found.unwrap()
}

fn repair(server: &mut Server) {
    server.admin_does(&["worker", "resume", "repair"]);
    // A quick verification sees the queued repairs, but does not detect corruption itself.
    server.wait_until_intact(DEADLINE);
    server
        .verify_live(&["--deep"])
        .assert_whole("after the repair");
}

fn deleted_files_are_rebuilt(server: Server) {
    let mut server = start(server);
    put(&mut server, "large", 3, &Random::new(1).bytes(LARGE));
    put(&mut server, "packed", 3, &Random::new(2).bytes(100_000));
    // Three losses are more than 4+2 survives without repairs in between.
    for (number, folder) in [
        (1, "fragments"),
        (3, "fragments"),
        (5, "fragments"),
        (2, "segments"),
    ] {
        let drives = drives_of(&mut server, number);
        let lost = files(&drives, folder);
        assert!(!lost.is_empty(), "{number} has {folder}");
        lost.iter().for_each(|file| fs::remove_file(file).unwrap());
        server.admin_does(&["worker", "run", "inventory"]);
        server.wait_until("the repair has begun", DEADLINE, |server| {
            server.admin_does(&["repair", "run"]);
            !files(&drives, folder).is_empty()
        });
        server.wait_until_intact(DEADLINE);
    }
    server.finish_and_verify(DEADLINE);
}

#[test]
#[ignore = "long: use tests/run"]
fn the_inventory_finds_deleted_files_on_one_machine() {
    deleted_files_are_rebuilt(Server::prepare("deleted-files"));
}

#[test]
#[ignore = "long: use tests/run"]
fn the_inventory_finds_deleted_files_in_a_cluster() {
    deleted_files_are_rebuilt(Server::prepare("deleted-files-cluster").in_cluster());
}

#[test]
#[ignore = "long: use tests/run"]
fn the_results_of_a_verification_reach_the_status_and_the_repair() {
    let mut server = start(Server::prepare("verify-repairs"));
    put(&mut server, "large", 1, &Random::new(1).bytes(LARGE));
    server.admin_does(&["worker", "pause", "repair"]);
    fs::remove_file(&files(&drives_of(&mut server, 1), "fragments")[0]).unwrap();
    assert_eq!(server.verify_live(&["--quick"]).degraded(), 1);
    await_finding(&mut server, "redundancy-reduced");
    flip_last_bit(&files(&drives_of(&mut server, 2), "fragments")[0]);
    assert_eq!(server.verify_live(&["--deep"]).degraded(), 1);
    repair(&mut server);
}

#[test]
#[ignore = "long: use tests/run"]
fn worker_run_scrub_starts_a_pass_on_one_machine() {
    let mut server = start(Server::prepare("run-scrub"));
    put(&mut server, "large", 1, &Random::new(1).bytes(LARGE));
    flip_last_bit(&files(&drives_of(&mut server, 1), "fragments")[0]);
    server.admin_does(&["worker", "run", "scrub"]);
    server.wait_until("the scrub finds the rot", DEADLINE, |server| {
        server.metric("holdfast_drive_scrub_findings_total") > 0
    });
    repair(&mut server);
    server.admin_does(&["worker", "pause", "scrub"]);
    let error = server.admin_refuses(&["worker", "run", "scrub"]);
    assert!(error.contains("worker resume scrub"), "{error}");
    server.admin_does(&["worker", "pause", "inventory"]);
    let output = server.admin_does(&["worker", "run", "inventory"]);
    assert!(output.contains("no pass starts"), "{output}");
}

/// The segment and offset of each copy of a small object's bytes on a drive.
fn copies(drive: &Path, body: &[u8]) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    for file in data_files(&drive.join("segments")) {
        let bytes = fs::read(&file).unwrap_or_default();
        let matches = (0..)
            .zip(bytes.windows(body.len()))
            .filter(|it| it.1 == body);
        found.extend(matches.map(|(at, _)| (file.clone(), at)));
    }
    found
}

#[test]
#[ignore = "long: use tests/run"]
fn a_rotting_drive_of_a_cluster_is_scrubbed_named_and_avoided() {
    let mut server = start(Server::prepare("rotting-drive").in_cluster());
    server.admin_does(&["worker", "pause", "rebalance"]);
    let drive = server.cluster().process("n1").drive(1);
    let (body, mut rotten) = (Random::new(1).bytes(200), Vec::new());
    while rotten.len() < 60 {
        put(&mut server, &rotten.len().to_string(), 150, &body);
        rotten = copies(&drive, &body);
    }
    // No worker collects the findings: the scrub must not wait for that.
    server.admin_does(&["worker", "pause", "nodes"]);
    for (file, at) in &rotten {
        write_in_place(file, &[!body[0]], *at);
    }
    server.admin_does(&["worker", "run", "scrub"]);
    let finding = await_finding(&mut server, "drive-damaged");
    assert_eq!(finding["subject"]["nodes"][0], "n1");
    assert_eq!(finding["subject"]["folders"][0].as_str(), drive.to_str());
    server.admin_does(&["worker", "resume", "nodes"]);
    // Both workers export each of the 12 drives, whose first cycle ran at their start.
    server.wait_until("the metrics show the pass", DEADLINE, |server| {
        let damage = [
            "holdfast_drive_scrub_findings_total",
            "holdfast_drive_bad_blocks_total",
        ];
        damage.iter().all(|name| server.metric(name) >= 2 * 50)
            && server.metric("holdfast_drive_scrub_cycles_total") >= 2 * 2 * 12
    });
    await_repairs(&mut server, 50);
    server.wait_until_every_byte_is_whole(DEADLINE);

    // The drive would get a copy of one object in four.
    let (client, mut random) = (server.client().persisting(), Random::new(2));
    server.wait_until("new objects avoid the drive", DEADLINE, |_| {
        let body = random.bytes(200);
        for _ in 0..50 {
            client.put(BUCKET, "new", &body);
        }
        copies(&drive, &body).is_empty()
    });

    server.cluster().process("n6").kill();
    let error = server.admin_refuses(&["worker", "run", "scrub"]);
    assert!(
        error.contains("except these: ") && error.contains("node n6"),
        "{error}"
    );
}

fn await_repairs(server: &mut Server, fragments: u64) {
    server.wait_until("the findings are repaired", DEADLINE, |server| {
        server.admin_json(&["repair", "status"])["repaired_fragments"].as_u64() >= Some(fragments)
    });
}
