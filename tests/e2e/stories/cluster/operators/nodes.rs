//! Nodes and drives that are cloned, frozen, misconfigured or drained.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::stories::cluster::{DEADLINE, start};
use crate::stories::hanging::Disk;
use crate::support::client::Call;
use crate::support::cluster::{Process, Role};
use crate::support::drives::destroy;
use crate::support::http;
use crate::support::random::Random;
use crate::support::server::Server;

const BUCKET: &str = "films";
/// Lost drives are repaired at once, and offline zones after the default day.
const QUICK_REPAIR: &str = "[storage_node]\nreserve_bytes = 0\n[worker]\ndrive_gone_seconds = 2\n";

/// Returns a body that is too large to be stored as full copies.
fn body(number: u64) -> Vec<u8> {
    Random::new(number).bytes(300_000)
}

fn put_objects(server: &Server, numbers: std::ops::Range<u64>) {
    let client = server.client();
    for number in numbers {
        client.put(BUCKET, &number.to_string(), &body(number));
    }
}

fn assert_readable(server: &Server, numbers: std::ops::Range<u64>) {
    let client = server.client();
    for number in numbers {
        let found = client.get(BUCKET, &number.to_string());
        assert!(found.body == body(number), "{number}: {}", found.status);
    }
}

fn drives_of(server: &Server, node: &str) -> Vec<Value> {
    let list = server.admin_json(&["drive", "list"]);
    let drives = list["drives"].as_array().unwrap().iter();
    drives.filter(|it| it["node"] == node).cloned().collect()
}

/// Waits until the drives of a node, in the order of their folders, have these states.
fn await_states(server: &mut Server, node: &str, states: &[&str]) {
    server.wait_until(&format!("{node} has {states:?}"), DEADLINE, |server| {
        let drives = drives_of(server, node);
        let found = drives.iter().map(|it| it["state"].as_str().unwrap());
        found.eq(states.iter().copied())
    });
}

fn await_reason(server: &mut Server, part: &str) {
    server.wait_until(&format!("status says: {part}"), DEADLINE, |server| {
        let status = server.admin_json(&["status"]);
        status["readiness"]["reasons"].to_string().contains(part)
    });
}

/// Takes nodes out of a cluster that has no objects yet.
fn remove_nodes(server: &mut Server, nodes: &[&str]) {
    for node in nodes {
        server.admin_does(&["node", "drain", node]);
        server.admin_does(&["node", "remove", node]);
        server.cluster().process(node).kill();
    }
}

/// Waits until each gateway sees `drives` drives online.
fn await_gateways(server: &mut Server, drives: usize) {
    for gateway in ["g1", "g2"] {
        let admin = server.cluster().process(gateway).admin;
        server.wait_until("the gateway sees the drives", DEADLINE, |_| {
            let page = String::from_utf8(http::get(admin, "/metrics").unwrap().body).unwrap();
            let states = page
                .lines()
                .filter(|it| it.starts_with("holdfast_drive_state{"));
            states
                .filter(|it| it.ends_with("state=\"online\"} 1"))
                .count()
                == drives
        });
    }
}

fn folders(server: &mut Server, node: &str) -> [PathBuf; 2] {
    [1, 2].map(|number| server.cluster().process(node).drive(number))
}

fn copy_disk(from: &Path, to: &Path) {
    fs::remove_dir_all(to).unwrap();
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(copied.unwrap().success());
}

/// Restarts n6 with copies of the disks of n1, which is stopped meanwhile.
fn clone_n1_as_n6(server: &mut Server) {
    server.cluster().process("n1").kill();
    server.cluster().process("n6").kill();
    for (from, to) in folders(server, "n1").iter().zip(&folders(server, "n6")) {
        copy_disk(from, to);
    }
    server.cluster().process("n6").restart();
}

#[test]
#[ignore = "long: use tests/run"]
fn f75_a_cloned_node_is_refused_and_never_takes_over_drives() {
    let mut server = start("cloned-node");
    remove_nodes(&mut server, &["n6"]);
    await_gateways(&mut server, 10);
    server.client().create_bucket(BUCKET);
    put_objects(&server, 0..4);
    let address = server.cluster().process("n6").listen.to_string();
    let add = ["node", "add", "n6", "--address", &address];
    let add_moved = [&add[..], &["--moved"]].concat();

    clone_n1_as_n6(&mut server);
    let refused = server.admin_refuses(&add);
    assert!(refused.contains("of node n1, or a copy of it"), "{refused}");
    server.cluster().process("n1").restart();
    for words in [&add[..], &add_moved] {
        let refused = server.admin_refuses(words);
        assert!(refused.contains("is a copy of drive"), "{refused}");
    }
    assert!(!server.admin_does(&["node", "list"]).contains("n6"));

    // The node joins with empty disks, and gets the cloned disks later.
    server.cluster().process("n6").kill();
    let copies = folders(&mut server, "n6");
    for folder in &copies {
        fs::remove_dir_all(folder).unwrap();
        fs::create_dir(folder).unwrap();
    }
    server.cluster().process("n6").restart();
    server.admin_does(&[&add[..], &["--without-drives"]].concat());
    clone_n1_as_n6(&mut server);
    await_reason(&mut server, "of node n1 and is not used");
    await_states(&mut server, "n1", &["not-responding"; 2]);
    server.cluster().process("n1").restart();
    await_reason(&mut server, "of node n1 and is not used: remove it");
    await_states(&mut server, "n1", &["online"; 2]);
    assert!(server.admin_does(&["node", "list"]).contains("! node n6"));
    let copy = copies[0].to_str().unwrap();
    let refused = server.admin_refuses(&["drive", "add", copy, "--node", "n6"]);
    assert!(refused.contains("is a copy of drive"), "{refused}");
    await_gateways(&mut server, 10);
    put_objects(&server, 4..8);

    // The disks of a dead machine can be moved, one by one or all at once.
    clone_n1_as_n6(&mut server);
    await_gateways(&mut server, 8);
    server.admin_does(&["drive", "add", copy, "--node", "n6"]);
    await_states(&mut server, "n6", &["online"]);
    server.admin_does(&add_moved);
    await_states(&mut server, "n6", &["online"; 2]);
    await_gateways(&mut server, 10);
    server.cluster().zone("b").for_each(Process::kill);
    assert_readable(&server, 0..8);
}

/// Waits for a census that began after this call and finds nothing at risk.
fn await_repair(server: &mut Server) {
    let count = |server: &Server| {
        server.admin_does(&["repair", "run"]);
        server.admin_does(&["worker", "run", "census"]);
        server.admin_json(&["status"])["at_risk"].clone()
    };
    let (mut last, mut counts) = (count(server)["as_of_ms"].clone(), 0);
    server.wait_until("nothing is at risk", DEADLINE, |server| {
        let risk = count(server);
        counts += u32::from(risk["as_of_ms"] != last);
        last = risk["as_of_ms"].clone();
        std::thread::sleep(std::time::Duration::from_millis(300));
        counts >= 2 && risk["at_risk"] == 0
    });
}

#[test]
#[ignore = "long: use tests/run"]
fn f76_a_frozen_disk_in_a_live_node_is_repaired() {
    let server = Server::prepare("frozen-disk").in_cluster();
    let mut server = server.with_config(QUICK_REPAIR);
    let image = server.data().with_file_name("image");
    let disk = match Disk::mount(&image, &server.cluster().process("n1").drive(1)) {
        Ok(disk) => disk,
        Err(why) => return println!("skipped: {why}"),
    };
    server.restart();
    // With its neighbour draining, the disk gets a fragment of every object.
    let [_, neighbour] = folders(&mut server, "n1");
    let neighbour = neighbour.to_str().unwrap();
    server.admin_does(&["drive", "drain", neighbour]);
    await_gateways(&mut server, 11);
    server.client().create_bucket(BUCKET);
    put_objects(&server, 0..4);

    let frozen = disk.freeze().unwrap();
    put_objects(&server, 4..5);
    await_states(&mut server, "n1", &["not-responding", "draining"]);
    await_repair(&mut server);
    server.cluster().zone("b").for_each(Process::kill);
    assert_readable(&server, 0..5);
    drop(frozen);
}

#[test]
#[ignore = "long: use tests/run"]
fn f77_a_dead_disk_alone_in_its_zone_is_repaired_without_the_wait_for_zones() {
    let server = Server::prepare("lone-disk").in_cluster();
    let mut server = server.with_config(QUICK_REPAIR);
    server.restart();
    remove_nodes(&mut server, &["n2"]);
    let [lone, other] = folders(&mut server, "n1");
    for order in ["drain", "remove"] {
        server.admin_does(&["drive", order, other.to_str().unwrap()]);
    }
    await_gateways(&mut server, 9);
    server.client().create_bucket(BUCKET);
    put_objects(&server, 0..4);

    destroy(&lone);
    await_states(&mut server, "n1", &["missing"]);
    await_repair(&mut server);
    assert_readable(&server, 0..4);
}

/// Waits until every gateway and worker reports `is_writable`, and compares that with a PUT.
fn assert_writes(server: &mut Server, is_writable: bool) {
    let status = if is_writable { 200 } else { 503 };
    let processes = server.cluster().processes.iter();
    let probed = processes.filter(|it| it.role != Role::Node);
    let probed: Vec<_> = probed.map(|it| it.admin).collect();
    server.wait_until(&format!("readiness is {status}"), DEADLINE, |_| {
        let mut probes = probed.iter().map(|it| http::get(*it, "/readyz?writes"));
        probes.all(|answer| answer.unwrap().status == status)
    });
    let readiness = &server.admin_json(&["status"])["readiness"];
    assert_eq!(readiness["writes"], is_writable, "{readiness}");
    let put = Call::object("PUT", BUCKET, "probe").body(&body(0));
    assert_eq!(server.client().send(&put).status, status);
}

#[test]
#[ignore = "long: use tests/run"]
fn f78_drains_removals_policies_and_readiness_agree_with_placement() {
    let mut server = start("three-nodes");
    remove_nodes(&mut server, &["n2", "n4", "n6"]);
    await_gateways(&mut server, 6);
    server.client().create_bucket(BUCKET);
    let protect = |domain| ["policy", "update", "default", "--protect", domain];
    server.admin_does(&protect("node"));

    // One drive is missing. The five online drives make a write quorum, but can't survive the loss
    // of a node.
    let [pulled, _] = folders(&mut server, "n1");
    let aside = pulled.with_extension("aside");
    fs::rename(&pulled, &aside).unwrap();
    assert_writes(&mut server, false);
    await_reason(&mut server, "must survive the loss of a node");
    let id = drives_of(&server, "n1")[0]["id"].clone();
    let id = id.as_str().unwrap();
    let refused = server.admin_refuses(&["drive", "remove", id, "--lost", "--yes"]);
    assert!(refused.contains("could not accept writes"), "{refused}");
    let refused = server.admin_refuses(&["drive", "replace", id, "/new", "--node", "n3"]);
    assert!(refused.contains("could not accept writes"), "{refused}");
    server.admin_does(&protect("drive"));
    assert_writes(&mut server, true);
    let refused = server.admin_refuses(&protect("node"));
    assert!(refused.contains("would stop writes"), "{refused}");

    // Another policy counts only once a bucket uses it.
    server.admin_does(&[
        "policy",
        "create",
        "safe",
        "--erasure",
        "4+2",
        "--protect",
        "node",
    ]);
    assert_writes(&mut server, true);
    server.admin_does(&["bucket", "set-policy", BUCKET, "safe"]);
    assert_writes(&mut server, false);
    fs::rename(&aside, &pulled).unwrap();
    assert_writes(&mut server, true);
}

#[test]
#[ignore = "long: use tests/run"]
fn f78_a_drain_that_would_leave_too_few_nodes_is_refused() {
    let mut server = start("drained-node");
    // Enough drives for 2+1 always remain, so only the number of nodes matters.
    server.admin_does(&["policy", "update", "default", "--erasure", "2+1"]);
    remove_nodes(&mut server, &["n2", "n4", "n6"]);
    server.client().create_bucket(BUCKET);
    let protect = ["policy", "update", "default", "--protect", "node"];

    assert!(!server.admin_does(&["node", "list"]).contains("empty"));
    server.admin_does(&["node", "drain", "n1"]);
    server.wait_until("n1 is shown as empty", DEADLINE, |server| {
        let list = server.admin_does(&["node", "list"]);
        list.contains(" empty ") && list.contains("node n1 is empty")
    });
    let refused = server.admin_refuses(&protect);
    assert!(
        refused.contains("survive the loss of one, and the store has 4 drives in 2 nodes"),
        "{refused}"
    );
    server.admin_does(&[&protect[..], &["--force"]].concat());
    assert_writes(&mut server, false);
    let refused = server.admin_refuses(&["node", "remove", "n1"]);
    assert!(refused.contains("could not accept writes"), "{refused}");
    server.admin_does(&["node", "drain", "n1", "--cancel"]);
    assert!(!server.admin_does(&["node", "list"]).contains("empty"));
    assert_writes(&mut server, true);

    let refused = server.admin_refuses(&["node", "drain", "n1"]);
    assert!(refused.contains("loss of a node"), "{refused}");
    await_states(&mut server, "n1", &["online"; 2]);
    assert_writes(&mut server, true);
}

#[test]
#[ignore = "long: use tests/run"]
fn f79_a_foreign_disk_or_a_wrong_region_is_named_and_hides_nothing() {
    let mut stranger = Server::prepare("stranger").on_sqlite();
    stranger.restart();
    stranger.kill();
    let mut server = start("misconfigured-node");
    server.client().create_bucket(BUCKET);
    put_objects(&server, 0..4);

    server.cluster().process("n1").kill();
    let [swapped, _] = folders(&mut server, "n1");
    copy_disk(&stranger.drive(1), &swapped);
    server.cluster().process("n1").restart();
    await_states(&mut server, "n1", &["missing", "online"]);
    await_reason(&mut server, "holds a disk of another cluster");

    server.cluster().process("n1").kill();
    let [swapped, original] = folders(&mut server, "n1");
    // The node serves the first folder that has the drive.
    copy_disk(&original, &swapped);
    server.cluster().process("n1").restart();
    server.wait_until("the second copy is named", DEADLINE, |server| {
        let nodes = server.admin_json(&["node", "list"]).to_string();
        nodes.contains("drive2 is a second copy of drive")
    });

    let node = server.cluster().process("n3");
    let config = fs::read_to_string(node.config()).unwrap();
    node.kill();
    fs::write(
        node.config(),
        format!("{config}[cluster]\nregion = \"west\"\n"),
    )
    .unwrap();
    node.restart();
    await_reason(&mut server, "node n3 was started in region west");
    await_states(&mut server, "n3", &["not-responding"; 2]);
    assert_readable(&server, 0..4);
    let node = server.cluster().process("n3");
    node.kill();
    fs::write(node.config(), config).unwrap();
    node.restart();
    await_states(&mut server, "n3", &["online"; 2]);
}
