//! The old copies of moved objects are kept until the new ones read back intact. If space is short,
//! they are deleted right after that.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use crate::stories::cluster::DEADLINE;
use crate::stories::full_disk::SmallDisk;
use crate::support::client::Call;
use crate::support::drives::{data_files, write_in_place};
use crate::support::random::Random;
use crate::support::server::Server;

const BUCKET: &str = "films";
const KEYS: [&str; 3] = ["a", "b", "c"];
/// One node of each zone, or the nodes of the first region.
const ODD: [&str; 3] = ["n1", "n3", "n5"];
const EVEN: [&str; 3] = ["n2", "n4", "n6"];
/// Read-back sampling is off, so that it does not find the damage first.
const SHORT_GRACE: &str =
    "[storage_node]\nreserve_bytes = 0\n[worker]\ngarbage_grace_seconds = 2\nsample_share = 0.0\n";

#[test]
#[ignore = "long: use tests/run"]
fn a_drain_onto_nodes_that_damage_each_copy_loses_nothing() {
    let mut server = with_one_worker("damaged-drain").with_config(SHORT_GRACE);
    server.restart();
    put_films(&mut server);
    let (drained, staying) = (drives_of(&mut server, ODD), drives_of(&mut server, EVEN));
    let before = fragments(&staying);
    run(&server, "repair pause");
    for node in ODD {
        server.admin_does(&["node", "drain", node]);
    }
    server.wait_until("the nodes are drained", DEADLINE, |server| {
        run(server, "worker list --json").contains("6 drained")
    });
    damage(&(&fragments(&staying) - &before));
    run(&server, "repair resume");
    assert_films_outlast(&mut server, &fragments(&drained));
}

#[test]
#[ignore = "long: use tests/run"]
fn a_transition_whose_new_fragments_are_damaged_loses_nothing() {
    let server = Server::prepare("damaged-transition").on_sqlite();
    let mut server = server.with_config(SHORT_GRACE);
    server.restart();
    put_films(&mut server);
    let drives: Vec<PathBuf> = (1..=6).map(|number| server.drive(number)).collect();
    let old = fragments(&drives);
    run(&server, "repair pause");
    transition(&mut server, KEYS.len() as u64);
    damage(&(&fragments(&drives) - &old));
    run(&server, "repair resume");
    assert_films_outlast(&mut server, &old);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_dropped_regional_copy_repairs_its_damaged_original() {
    let server = Server::prepare("damaged-original").in_cluster();
    let mut server = server.with_config(SHORT_GRACE);
    server.cluster().in_two_regions();
    server.restart();
    server.cluster().add_region();
    server.wait_until("both regions are ready", DEADLINE, Server::is_ready);
    run(
        &server,
        "policy update default --copy-on-demand region=west,reads=1,budget=1GiB",
    );
    put_films(&mut server);
    let west = server.client_of("g2").persisting();
    server.wait_until("the west has copies", DEADLINE, |server| {
        for key in KEYS {
            west.get(BUCKET, key);
        }
        let usage = &server.admin_json(&["replication", "status"])["on_demand"][0];
        usage["blobs"] == KEYS.len() && usage["pending"] == 0
    });
    let copies = fragments(&drives_of(&mut server, EVEN));
    damage(&fragments(&drives_of(&mut server, ODD)));
    run(&server, "policy update default --no-copies-on-demand");
    assert_films_outlast(&mut server, &copies);
}

/// With the default grace period of an hour.
#[test]
#[ignore = "long: use tests/run"]
fn a_full_flash_class_takes_writes_after_its_objects_have_moved() {
    let server = with_one_worker("full-flash");
    let mut server = server.with_config("[storage_node]\nreserve_bytes = 8388608\n");
    let flash = ODD.map(|node| server.cluster().process(node).drive(1));
    let disks = flash.clone().map(|folder| SmallDisk::at(folder, 40));
    if disks.iter().any(Option::is_none) {
        println!("skipped: it needs root and may mount tmpfs");
        return;
    }
    server.restart();
    for drive in &flash {
        server.admin_does(&["drive", "set-class", drive.to_str().unwrap(), "nvme"]);
    }
    run(
        &server,
        "policy create flash --copies 3 --quorum 3 --drive-class nvme",
    );
    run(&server, "bucket create films --policy flash");
    let (client, body, mut stored) = (server.client(), film(), 0_u64);
    let put = |key: &str| {
        client
            .send(&Call::object("PUT", BUCKET, key).body(&body))
            .status
    };
    server.wait_until("the class is full", DEADLINE, |server| {
        while put(&stored.to_string()) == 200 {
            stored += 1;
        }
        space_advice(server, &flash).is_some_and(|it| it.contains("Add a drive"))
    });

    run(&server, "repair pause");
    transition(&mut server, stored);
    let old_copies = |server: &Server| {
        let status = server.admin_json(&["status"]);
        status["old_copies"]["bytes"]
            .as_u64()
            .expect("old copies are counted")
    };
    server.wait_until("all old copies are counted", DEADLINE, |server| {
        old_copies(server) == 3 * stored * body.len() as u64
    });
    let status = run(&server, "status");
    assert!(
        status.contains(&format!("{} old fragments", 3 * stored)),
        "{status}"
    );
    // These drives have more than a tenth free, so they count as full only just after they have
    // rejected a write.
    server.wait_until("the advice is to wait", DEADLINE, |server| {
        put("after");
        space_advice(server, &flash)
            .is_some_and(|it| it.contains("old copies") && !it.contains("Add a drive"))
    });

    run(&server, "repair resume");
    server.wait_until("there is space", DEADLINE, |_| put("after") == 200);
    server.wait_until("only the last object has old copies", DEADLINE, |server| {
        old_copies(server) <= 3 * body.len() as u64
    });
    assert!(client.persisting().get(BUCKET, "0").body == body);
}

/// Returns the status's advice for one of `drives` that is low on space.
fn space_advice(server: &Server, drives: &[PathBuf]) -> Option<String> {
    let status = server.admin_json(&["status"]);
    let finding = status["findings"].as_array()?.iter().find(|it| {
        let folder = it["subject"]["folders"][0].as_str();
        it["code"] == "space-low" && drives.iter().any(|drive| drive.to_str() == folder)
    })?;
    finding["next_step"].as_str().map(str::to_owned)
}

/// Prepares a cluster with one worker and one gateway, so that a pause takes effect at once.
fn with_one_worker(name: &str) -> Server {
    let mut server = Server::prepare(name).in_cluster();
    let processes = &mut server.cluster().processes;
    processes.retain(|it| it.name != "w2" && it.name != "g2");
    server
}

fn run(server: &Server, command: &str) -> String {
    server.admin_does(&command.split(' ').collect::<Vec<_>>())
}

/// Returns a body whose fragments each get their own file.
fn film() -> Vec<u8> {
    Random::new(47).bytes(2 << 20)
}

fn put_films(server: &mut Server) {
    let client = server.client().through(vec![server.s3]).persisting();
    client.create_bucket(BUCKET);
    for key in KEYS {
        client.put(BUCKET, key, &film());
    }
    server.wait_until_intact(DEADLINE);
}

/// Moves all objects to 3+2 on the default class of drives, by a lifecycle rule.
fn transition(server: &mut Server, objects: u64) {
    run(server, "policy create glacier --erasure 3+2");
    let rules = "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status><Transition>\
                 <Date>2020-01-01T00:00:00Z</Date><StorageClass>GLACIER</StorageClass></Transition>\
                 </Rule></LifecycleConfiguration>";
    let put = Call::new("PUT", &format!("/{BUCKET}")).flag("lifecycle");
    server.client().expect(200, &put.body(rules.as_bytes()));
    server.wait_until("the objects have moved", DEADLINE, |server| {
        server.metric("holdfast_reencode_blobs_total") == objects
    });
}

fn drives_of(server: &mut Server, nodes: [&str; 3]) -> Vec<PathBuf> {
    let cluster = server.cluster();
    nodes
        .map(|node| [1, 2].map(|number| cluster.process(node).drive(number)))
        .concat()
}

fn fragments(drives: &[PathBuf]) -> BTreeSet<PathBuf> {
    drives
        .iter()
        .flat_map(|drive| data_files(&drive.join("fragments")))
        .collect()
}

/// Flips a bit in the last block of each fragment.
fn damage(files: &BTreeSet<PathBuf>) {
    assert!(!files.is_empty());
    for file in files {
        let bytes = fs::read(file).unwrap();
        let at = bytes.len() - 5000;
        write_in_place(file, &[bytes[at] ^ 1], at as u64);
    }
}

fn assert_films_outlast(server: &mut Server, old: &BTreeSet<PathBuf>) {
    server.wait_until("the old copies are deleted", DEADLINE, |_| {
        !old.iter().any(|file| file.exists())
    });
    let verified = server.verify_live(&["--deep"]);
    assert!(verified.clean, "objects are lost: {}", verified.report);
    let client = server.client().persisting();
    for key in KEYS {
        assert!(client.get(BUCKET, key).body == film(), "{key}");
    }
}
