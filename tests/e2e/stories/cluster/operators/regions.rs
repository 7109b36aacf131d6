//! Compares the reports about regions with what the regions really hold. Checks that need the same
//! cluster share one.

use std::fs;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::stories::cluster::DEADLINE;
use crate::stories::cluster::regions::{copy_to_both, is_all_there, start};
use crate::support::admin;
use crate::support::client::{Call, Client};
use crate::support::cluster::{Process, WEST};
use crate::support::http;
use crate::support::lab::{eventually, try_admin};
use crate::support::random::Random;
use crate::support::server::{Server, postgres};
use crate::support::xml::Element;

const WEST_NODES: [&str; 3] = ["n2", "n4", "n6"];

#[test]
#[ignore = "long: use tests/run"]
fn reports_count_only_the_copies_that_exist() {
    let mut server = start("regions-reports");
    server.client_of("g1").create_bucket("films");
    copy_to_both(&server);
    is_all_there(&mut server);
    a_hot_key_is_copied_as_far_as_the_watermark_says(&mut server);
    a_copy_without_enough_fragments_does_not_count(&mut server);
    a_storage_class_does_not_switch_sync_off(&mut server);
    reports_show_that_the_other_region_is_dead(&mut server);
}

fn now_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_millis() as u64
}

fn hot_body(number: usize) -> Vec<u8> {
    format!("version {number:06} of the hot key").into_bytes()
}

fn a_hot_key_is_copied_as_far_as_the_watermark_says(server: &mut Server) {
    let east = server.client_of("g1").persisting();
    // The time at which each write was acknowledged. `None` stops the writer.
    let acknowledged = Mutex::new(Some(Vec::new()));
    let times = || acknowledged.lock().unwrap().clone().unwrap();
    let covered = thread::scope(|scope| {
        scope.spawn(|| {
            let began = Instant::now();
            for number in (0..).take_while(|_| began.elapsed() < 3 * DEADLINE) {
                east.put("films", "hot", &hot_body(number));
                match acknowledged.lock().unwrap().as_mut() {
                    Some(times) => times.push(now_ms()),
                    None => break,
                }
                thread::sleep(Duration::from_millis(200));
            }
        });
        let mut covered = 0;
        server.wait_until("the watermark passes ten writes", DEADLINE, |server| {
            let status = server.admin_json(&["replication", "status"]);
            let until_ms = status["owed"][0]["complete_until_ms"].as_u64().unwrap_or(0);
            covered = times().iter().filter(|ms| **ms < until_ms).count();
            covered >= 10
        });
        // A later version may replace this one on the drives at any moment, so search the later
        // ones too.
        let is_there = (covered - 1..)
            .take_while(|number| *number <= times().len())
            .any(|number| {
                server
                    .cluster()
                    .west()
                    .any(|it| it.has_bytes(&hot_body(number)))
            });
        acknowledged.lock().unwrap().take();
        is_there.then_some(covered).ok_or(covered)
    });
    covered.expect("the west has a version that is as new as the watermark says");
    is_all_there(server);
}

fn regions_of(client: &Client, key: &str) -> [String; 2] {
    let head = client.expect(200, &Call::object("HEAD", "films", key));
    ["x-holdfast-durable-in", "x-amz-replication-status"]
        .map(|name| head.header(name).unwrap_or_default().to_owned())
}

/// The keys of a list of versions.
fn keys(list: &Value) -> Vec<&str> {
    let versions = list["versions"].as_array().into_iter().flatten();
    versions.map(|it| it["key"].as_str().unwrap()).collect()
}

/// Pauses a worker in both regions.
pub(super) fn pause(server: &mut Server, worker: &str) {
    for gateway in ["g1", "g2"] {
        let admin = server.cluster().process(gateway).admin;
        eventually("the worker is paused", || {
            try_admin(admin, &["worker", "pause", worker])?;
            let list = try_admin(admin, &["worker", "list"])?;
            let is_paused = list["workers"]
                .as_array()
                .unwrap()
                .iter()
                .any(|it| it["name"] == worker && it["state"] == "paused");
            is_paused.then_some(()).ok_or(list.to_string())
        });
    }
}

fn a_copy_without_enough_fragments_does_not_count(server: &mut Server) {
    let (east, west) = (server.client_of("g1"), server.client_of("g2"));
    let body = Random::new(1).bytes(5 << 20);
    east.put("films", "damaged", &body);
    is_all_there(server);
    assert_eq!(
        regions_of(&east, "damaged"),
        ["us-east-1,west", "COMPLETED"]
    );
    pause(server, "repair");
    for (node, drive) in WEST_NODES.iter().flat_map(|node| [(node, 1), (node, 2)]) {
        let fragments = server
            .cluster()
            .process(node)
            .drive(drive)
            .join("fragments");
        for folder in fs::read_dir(fragments).unwrap() {
            for file in fs::read_dir(folder.unwrap().path()).unwrap() {
                fs::remove_file(file.unwrap().path()).unwrap();
            }
        }
    }
    server.wait_until("a read reports the loss", DEADLINE, |_| {
        assert!(west.get("films", "damaged").body == body);
        regions_of(&east, "damaged") == ["us-east-1", "PENDING"]
    });
    let plan = server.admin_json(&["region", "plan", "us-east-1", "--list"]);
    assert_eq!(keys(&plan["buckets"][0]), ["damaged"], "{plan}");
    let pending = server.admin_json(&["replication", "pending", WEST]);
    assert_eq!(keys(&pending), ["damaged"]);
    let status = server.admin_json(&["replication", "status"]);
    assert_eq!(status["owed"][0]["region"], WEST, "{status}");

    server.admin_does(&["worker", "resume", "repair"]);
    let front = server.cluster().process("g2").admin;
    server.wait_until("the copy is rebuilt", DEADLINE, |_| {
        admin::run(front, &["repair", "run"]);
        regions_of(&east, "damaged") == ["us-east-1,west", "COMPLETED"]
    });
}

fn a_storage_class_does_not_switch_sync_off(server: &mut Server) {
    let east = server.client_of("g1");
    server.admin_does(&["policy", "create", "local", "--erasure", "2+1"]);
    let put = |key| {
        let put = Call::object("PUT", "films", key).body(b"of another class");
        put.header("x-amz-storage-class", "LOCAL")
    };
    east.expect(200, &put("async"));
    is_all_there(server);
    server.admin_does(&["policy", "update", "default", "--commit", "sync"]);
    east.expect(200, &put("sync"));
    for key in ["sync", "async"] {
        assert_eq!(regions_of(&east, key), ["us-east-1,west", "COMPLETED"]);
    }
    server.cluster().west().for_each(Process::kill);
    let refused = east.expect(503, &put("refused"));
    assert!(
        refused.shown().contains("Region west"),
        "{}",
        refused.shown()
    );
}

/// Requires that the only bucket commits `sync` and that the west is offline.
fn reports_show_that_the_other_region_is_dead(server: &mut Server) {
    let gateway = server.cluster().process("g1").admin;
    let await_readiness = |status: u16| {
        eventually("readiness agrees with the writes", || {
            let probe = http::get(gateway, "/readyz?writes").map_err(|it| it.to_string())?;
            let says = String::from_utf8_lossy(&probe.body).into_owned();
            let is_right = probe.status == status && says.contains("west can't store their copies");
            is_right.then_some(()).ok_or(says)
        });
    };
    await_readiness(503);
    eventually("the plan warns of the dead drives", || {
        let plan = try_admin(gateway, &["region", "plan", "us-east-1"])?;
        (plan["offline_drives"] == 6)
            .then_some(())
            .ok_or(plan.to_string())
    });

    let east = server.client_of("g1");
    east.create_bucket("scratch");
    server.admin_does(&["bucket", "set-policy", "scratch", "local"]);
    east.put("scratch", "k", b"needs no other region");
    await_readiness(200);
}

/// The worker in the east has never read from a drive of the west.
#[test]
#[ignore = "long: use tests/run"]
fn a_forgotten_region_stays_forgotten_and_its_losses_are_reported() {
    let mut server = start("regions-forgotten");
    let (east, west) = (server.client_of("g1"), server.client_of("g2"));
    east.create_bucket("films");
    east.put("films", "safe", b"written in the east");
    put_in_two_parts(&west, "lost");

    server.cluster().west().for_each(|it| it.signal("STOP"));
    let front = server.cluster().process("g1").admin;
    let forget = ["region", "forget", WEST, "--yes"];
    server.wait_until("the west is forgotten", DEADLINE, |server| {
        skip_the_silent_minute(server);
        let said = admin::run(front, &forget);
        let reason = String::from_utf8_lossy(&said.stderr);
        assert!(!reason.contains("no such drive"), "{reason}");
        said.status.success()
    });
    every_report_shows_the_loss(&server);

    server.cluster().west().for_each(|it| it.signal("CONT"));
    let overwrite = Call::object("PUT", "films", "safe").body(b"written in the west");
    let began = Instant::now();
    for name in ["g2", "w2"] {
        while !server
            .cluster()
            .process(name)
            .log()
            .contains("removed with `region forget`")
        {
            let answer = west.try_send(&overwrite);
            assert!(!answer.is_ok_and(|it| it.status == 200));
            assert!(began.elapsed() < DEADLINE, "{name} still runs");
            thread::sleep(Duration::from_millis(50));
        }
    }
    server.cluster().west().for_each(Process::kill);
    assert_eq!(east.get("films", "safe").body, b"written in the east");
    server.wait_until("it can be forgotten again", DEADLINE, |server| {
        skip_the_silent_minute(server);
        admin::run(front, &forget).status.success()
    });
    every_report_shows_the_loss(&server);
    server.admin_does(&["policy", "update", "default", "--region-copy", "us-east-1"]);
    assert_eq!(regions_of(&east, "lost"), ["", "FAILED"]);
}

/// Backdates the west's heartbeats, because a region can be forgotten only a minute after its last
/// heartbeat.
pub(crate) fn skip_the_silent_minute(server: &Server) {
    let sql = "UPDATE processes SET seen_ms = seen_ms - 60000 WHERE detail LIKE '%\"west\"%'";
    let url = server.variable("HOLDFAST_METADATA_URL");
    assert!(postgres().run("psql", &["-qd", &url, "-c", sql]));
}

fn put_in_two_parts(client: &Client, key: &str) {
    let created = client.expect(200, &Call::object("POST", "films", key).flag("uploads"));
    let created = Element::parse(&created.body);
    let call =
        |method| Call::object(method, "films", key).query("uploadId", created.text_of("UploadId"));
    let mut parts = String::new();
    for (number, len) in [("1", 5 << 20), ("2", 1)] {
        let part = call("PUT").query("partNumber", number).body(&vec![7; len]);
        let stored = client.expect(200, &part);
        let etag = stored.header("etag").unwrap();
        parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    }
    let parts = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    client.expect(200, &call("POST").body(parts.as_bytes()));
}

fn every_report_shows_the_loss(server: &Server) {
    assert_eq!(
        server.client_of("g1").get("films", "lost").code(),
        "ObjectLost"
    );
    assert_eq!(keys(&server.admin_json(&["replication", "lost"])), ["lost"]);
    let status = server.admin_does(&["replication", "status"]);
    assert!(status.contains("1 object versions were lost"), "{status}");
    let status = server.admin_does(&["status"]);
    assert!(status.contains("1 object versions were lost"), "{status}");
    let plan = server.admin_json(&["region", "plan", "us-east-1", "--list"]);
    assert_eq!(keys(&plan["buckets"][0]), ["lost", "safe"], "{plan}");
    assert_eq!(plan["buckets"][0]["already_lost"], 1);
    let verified = server.verify_live(&["--quick"]);
    assert!(
        !verified.clean && verified.broken("I1") == 2,
        "{}",
        verified.report
    );
}
