//! Two regions that share one metadata database. A write in one is visible in the other at once,
//! and its bytes are replicated later.

mod choices;
mod manual;

use super::processes::fail_in_turn;
use super::{CONFIG, DEADLINE, mend, seeds};
use crate::support::admin;
use crate::support::client::{Call, Client};
use crate::support::cluster::{Process, Role, WEST};
use crate::support::findings::await_findings;
use crate::support::lab::eventually;
use crate::support::random::Random;
use crate::support::server::Server;

/// Two regions, each with three nodes, a worker and a gateway: `g1` and `g2`.
pub(super) fn start(name: &str) -> Server {
    start_with(name, CONFIG)
}

pub(super) fn start_with(name: &str, config: &str) -> Server {
    let mut server = Server::prepare(name).in_cluster().with_config(config);
    server.cluster().in_two_regions();
    server.restart();
    server.cluster().add_region();
    server.wait_until("both regions are ready", DEADLINE, Server::is_ready);
    server
}

/// `holdfast admin` in the second region.
pub(super) fn west_admin(server: &mut Server, words: &[&str]) -> serde_json::Value {
    let front = server.cluster().process("g2").admin;
    let said = admin::run(front, &[words, &["--json"]].concat());
    assert!(said.status.success(), "{words:?}: {said:?}");
    serde_json::from_slice(&said.stdout).unwrap()
}

pub(super) fn is_all_there(server: &mut Server) {
    server.wait_until("each region has all", DEADLINE, |server| {
        let replication = server.admin_json(&["replication", "status"]);
        let is_empty = |list: &str| replication[list].as_array().unwrap().is_empty();
        is_empty("owed") && is_empty("unsearched")
    });
}

fn same(client: &Client, key: &str, body: &[u8]) {
    same_in(client, "films", key, body);
}

fn same_in(client: &Client, bucket: &str, key: &str, body: &[u8]) {
    let got = client.get(bucket, key);
    assert_eq!(got.status, 200, "{key}: {}", got.shown());
    assert!(got.body == body, "{key}");
}

/// Returns the number of entries, by region and bucket, in the replication backlog.
fn owed(server: &Server) -> usize {
    let replication = server.admin_json(&["replication", "status"]);
    replication["owed"].as_array().unwrap().len()
}

/// Clients of both regions see one consistent history while processes fail and data is replicated
/// both ways.
#[test]
#[ignore = "long: use tests/run"]
fn clients_of_two_regions_see_one_history_while_processes_fail() {
    for seed in seeds() {
        let mut server = start("regions-history");
        copy_to_both(&server);
        // With this layout, each region accepts writes with one of its three nodes offline.
        server.admin_does(&["policy", "update", "default", "--erasure", "2+2"]);
        fail_in_turn(&mut server, seed);
        is_all_there(&mut server);
        let plan = server.admin_json(&["region", "plan", WEST]);
        assert_eq!(plan["buckets"].as_array().unwrap().len(), 0, "{plan}");
        mend(&mut server);
        west_admin(&mut server, &["verify", "--deep"]);
    }
}

pub(super) fn copy_to_both(server: &Server) {
    let regions = ["--region-copy", "us-east-1", "--region-copy", WEST];
    server.admin_does(&[&["policy", "update", "default"], &regions[..]].concat());
}

#[test]
#[ignore = "long: use tests/run"]
fn a_write_that_two_regions_were_promised_is_in_both_or_nowhere() {
    let mut server = start("regions-sync");
    let (east, west) = (server.client_of("g1"), server.client_of("g2"));
    server.admin_does(&["policy", "create", "video", "--erasure", "4+2"]);
    let regions = ["--region-copy", "us-east-1", "--region-copy", "west=2+1"];
    let update = ["policy", "update", "video", "--commit", "sync"];
    server.admin_does(&[&update[..], &regions].concat());
    let created = Call::new("PUT", "/films").body(
        b"<CreateBucketConfiguration><LocationConstraint>video</LocationConstraint>\
          </CreateBucketConfiguration>",
    );
    east.expect(200, &created);
    east.create_bucket("notes");
    let body = Random::new(4).bytes(12 << 20);
    for (client, key) in [(&east, "from east"), (&west, "from west")] {
        client.put("films", key, &body);
        let copy = Call::object("PUT", "films", &format!("{key}, copied"));
        client.expect(
            200,
            &copy.header("x-amz-copy-source", &format!("/films/{key}")),
        );
        assert_eq!(owed(&server), 0, "{key}");
    }
    // A copy from an unreplicated bucket is replicated before the response, including to the region
    // that receives the request.
    east.put("notes", "draft", &body);
    for (client, key) in [(&west, "draft"), (&east, "draft, again")] {
        let copy = Call::object("PUT", "films", key);
        client.expect(200, &copy.header("x-amz-copy-source", "/notes/draft"));
        assert_eq!(owed(&server), 0, "{key}");
    }

    for name in ["n2", "n4", "n6"] {
        server.cluster().process(name).kill();
    }
    for key in ["from east", "from west", "from east, copied", "draft"] {
        same(&east, key, &body);
    }
    let refused = east.send(&Call::object("PUT", "films", "refused").body(&body));
    assert_eq!(refused.status, 503, "{}", refused.shown());
    assert!(
        refused.shown().contains("Region west"),
        "{}",
        refused.shown()
    );
    assert_eq!(east.get("films", "refused").code(), "NoSuchKey");
    east.put("notes", "still taken", &body);
    // On a busy machine the first status may be computed from cached policies.
    let finding = eventually("the finding names the blocked policy", || {
        let codes = ["region-offline", "database-in-one-region"];
        let finding = await_findings(server.admin, &codes)["findings"][0].clone();
        match finding["risk"]
            .to_string()
            .contains("Blocked: policy video")
        {
            true => Ok(finding),
            false => Err(finding.to_string()),
        }
    });
    assert_eq!(finding["severity"], "critical");
    assert_eq!(finding["subject"]["region"], WEST);
    assert_eq!(
        finding["subject"]["nodes"].to_string(),
        r#"["n2","n4","n6"]"#
    );
    choices::while_west_is_down(&mut server);
    for name in ["n2", "n4", "n6"] {
        server.cluster().process(name).restart();
    }
    server.wait_until("west is back", DEADLINE, Server::is_ready);
    east.put("films", "refused", &body);
    same(&west, "refused", &body);
    choices::when_west_is_back(&mut server);
    stays_in_its_region(&mut server);
    mend(&mut server);
}

/// No byte of a bucket that is confined to the east ever reaches the west, regardless of its
/// policy.
fn stays_in_its_region(server: &mut Server) {
    let (east, west) = (server.client_of("g1"), server.client_of("g2"));
    let confine = ["bucket", "confine", "secret", "--region", "us-east-1"];
    server.admin_does(&["bucket", "create", "secret", "--policy", "video"]);
    east.put("secret", "before", b"x");
    let front = server.cluster().process("g1").admin;
    let said = admin::run(front, &confine);
    let reason = String::from_utf8_lossy(&said.stderr).into_owned();
    assert!(reason.contains("has objects"), "{reason}");
    east.expect(204, &Call::object("DELETE", "secret", "before"));
    server.admin_does(&confine);

    let canary = b"a canary that sings in the east alone";
    let body = canary.repeat(100_000);
    east.put("secret", "large", &body);
    east.put("secret", "small", canary);
    let copy = |to: &str| {
        let copy = Call::object("PUT", to, "copied");
        copy.header("x-amz-copy-source", "/secret/small")
    };
    east.expect(200, &copy("secret"));
    let part = Call::object("PUT", "secret", "large");
    for refused in [
        west.get("secret", "large"),
        west.send(&Call::object("PUT", "secret", "small").body(canary)),
        west.send(&copy("secret")),
        west.send(&copy("films")),
        west.send(&part.header("x-amz-copy-source", "/films/refused")),
    ] {
        assert_eq!(refused.code(), "AccessDenied", "{}", refused.shown());
        assert!(refused.shown().contains("us-east-1"), "{}", refused.shown());
    }
    let head = west.expect(200, &Call::object("HEAD", "secret", "large"));
    assert_eq!(head.header("x-amz-replication-status"), Some("COMPLETED"));
    // The bucket shares no blobs with an unconfined bucket.
    let taken = Call::object("PUT", "secret", "taken");
    east.expect(200, &taken.header("x-amz-copy-source", "/films/refused"));
    is_all_there(server);
    let plan = server.admin_json(&["region", "plan", "us-east-1", "--list"]);
    let mut buckets = plan["buckets"].as_array().unwrap().iter();
    let secret = buckets.find(|it| it["bucket"] == "secret").unwrap();
    assert_eq!(secret["count"], 4, "{plan}");
    let (mut in_east, mut processes) = (false, 0);
    for process in &server.cluster().processes {
        let has_it = process.has_bytes(canary);
        assert!(!(has_it && process.is_west()), "{}", process.name);
        in_east |= has_it;
        processes += 1;
    }
    assert!(in_east && processes > 6, "it is found where it is");
    same_in(&east, "secret", "large", &body);
}

#[test]
#[ignore = "long: use tests/run"]
fn what_a_region_takes_is_read_in_the_other_and_outlives_it() {
    let mut server = start("regions");
    let (east, west) = (server.client_of("g1"), server.client_of("g2"));
    east.create_bucket("films");
    let small = Random::new(1).bytes(3000);
    let large = Random::new(2).bytes(20 << 20);

    // Without replication, each region reads the other's objects remotely.
    east.put("films", "small, east", &small);
    west.put("films", "large, west", &large);
    same(&west, "small, east", &small);
    same(&east, "large, west", &large);
    let ranged =
        Call::object("GET", "films", "large, west").header("range", "bytes=9000000-9000999");
    assert!(east.expect(206, &ranged).body == large[9_000_000..9_001_000]);
    west.put("films", "small, east", &small[1..]);
    same(&east, "small, east", &small[1..]);

    // A worker in the east does not know the contents of the west's drives.
    let front = server.cluster().process("g1").admin;
    let said = admin::run(front, &["node", "drain", "n2"]);
    let reason = String::from_utf8_lossy(&said.stderr).into_owned();
    assert!(
        !said.status.success() && reason.contains("region west"),
        "{reason}"
    );

    let at_once = Call::object("PUT", "films", "at once").header("x-holdfast-commit", "sync");
    let at_once = at_once.body(&large[..5 << 20]);
    assert_eq!(east.send(&at_once).code(), "InvalidArgument");

    // Losing the west would lose the object written there and its overwrite of an object from the
    // east.
    let lost = |server: &Server| {
        let plan = server.admin_json(&["region", "plan", WEST, "--list"]);
        let buckets = plan["buckets"].as_array().unwrap().iter();
        let versions = buckets.flat_map(|it| it["versions"].as_array().unwrap());
        let keys = versions.map(|it| it["key"].as_str().unwrap().to_owned());
        keys.collect::<Vec<_>>()
    };
    assert_eq!(lost(&server), ["large, west", "small, east"]);

    // From now on, new and existing objects are replicated to both regions.
    copy_to_both(&server);
    east.put("films", "large, east", &small);
    east.put("films", "large, east", &large);
    let status = |client: &Client, key| {
        let head = client.expect(200, &Call::object("HEAD", "films", key));
        head.header("x-amz-replication-status").map(str::to_owned)
    };
    east.expect(200, &at_once);
    assert_eq!(status(&west, "at once").as_deref(), Some("COMPLETED"));
    let copy = Call::object("PUT", "films", "a copy");
    west.expect(200, &copy.header("x-amz-copy-source", "/films/large, west"));
    is_all_there(&mut server);
    for client in [&east, &west] {
        assert_eq!(status(client, "large, east").as_deref(), Some("COMPLETED"));
    }
    reviews_fallbacks(&mut server);
    assert!(west_admin(&mut server, &["status"])["region"] == WEST);
    assert!(lost(&server).is_empty());
    mend(&mut server);

    // Each region can serve all objects without the other.
    let nodes = |server: &mut Server, is_west: bool| -> Vec<String> {
        let all = server.cluster().all(Role::Node);
        let names = all.map(|node| node.name.clone());
        names
            .filter(|name| ["n2", "n4", "n6"].contains(&&**name) == is_west)
            .collect()
    };
    for (lost, other) in [(true, &east), (false, &west)] {
        for name in nodes(&mut server, lost) {
            server.cluster().process(&name).kill();
        }
        same(other, "small, east", &small[1..]);
        for key in ["large, west", "large, east", "a copy"] {
            same(other, key, &large);
        }
        let written = if lost { "without west" } else { "without east" };
        other.put("films", written, &large[..5 << 20]);
        assert_eq!(status(other, written).as_deref(), Some("PENDING"));
        for name in nodes(&mut server, lost) {
            server.cluster().process(&name).restart();
        }
        server.wait_until("it is back", DEADLINE, Server::is_ready);
    }
    is_all_there(&mut server);
    for client in [&east, &west] {
        for key in ["without west", "without east"] {
            same(client, key, &large[..5 << 20]);
        }
    }
    server.cluster().west().for_each(Process::kill);
    server.cluster().west().for_each(Process::restart);
    server.wait_until("west is back", DEADLINE, Server::is_ready);
    mend(&mut server);
    loses_a_region(server, &small[1..]);
}

/// Checks that the worker with the lease, in either region, reviews the fallback versions that
/// overwrites left.
fn reviews_fallbacks(server: &mut Server) {
    let fronts = ["g1", "g2"].map(|name| server.cluster().process(name).admin);
    server.wait_until("a replaced version was looked at", DEADLINE, |_| {
        fronts.iter().any(|front| {
            let said = admin::run(*front, &["worker", "list", "--json"]);
            let workers: serde_json::Value = serde_json::from_slice(&said.stdout).unwrap();
            let mut workers = workers["workers"].as_array().unwrap().iter();
            let fallbacks = workers.find(|it| it["name"] == "fallbacks").unwrap();
            assert_eq!(fallbacks["errors"], 0, "{fallbacks}");
            let has_reviewed = !fallbacks["doing"].as_str().unwrap().starts_with("0 ");
            fallbacks["lease"]["here"] == true && has_reviewed
        })
    });
}

/// Loses the west before its last writes are replicated. `before` is the replicated body of an
/// object that one of them overwrites.
fn loses_a_region(mut server: Server, before: &[u8]) {
    let (east, west) = (server.client_of("g1"), server.client_of("g2"));
    server.admin_does(&["policy", "create", "alone", "--erasure", "2+1"]);
    server.admin_does(&["bucket", "create", "drafts", "--policy", "alone"]);
    let body = Random::new(5).bytes(1 << 20);
    west.put("drafts", "lost", &body);
    east.put("drafts", "kept", &body);
    server.admin_does(&["worker", "pause", "copy"]);
    server.wait_until("nothing is copied", DEADLINE, |server| {
        let workers = server.admin_json(&["worker", "list"]);
        let mut workers = workers["workers"].as_array().unwrap().iter();
        workers.any(|it| it["name"] == "copy" && it["state"] == "paused")
    });
    west.put("films", "small, east", &body);
    same(&east, "small, east", &body);
    server.cluster().west().for_each(Process::kill);
    let forget = ["region", "forget", WEST, "--yes"];
    let front = server.cluster().process("g1").admin;
    let refused = |words: &[&str]| {
        let said = admin::run(front, words);
        assert!(!said.status.success());
        String::from_utf8_lossy(&said.stderr).into_owned()
    };
    assert!(refused(&forget).contains("policy default"));
    let unknown = ["region", "forget", "north", "--yes"];
    assert!(refused(&unknown).contains("no region north"));
    let policy = ["policy", "update", "default", "--region-copy", "us-east-1"];
    server.admin_does(&policy);
    // Forgetting is refused at first, because the west's processes may only be partitioned.
    assert!(refused(&forget).contains("of region west"));
    assert_eq!(east.get("drafts", "lost").status, 503);
    server.wait_until("nobody hears of the west", DEADLINE, |_| {
        admin::run(front, &forget).status.success()
    });
    let lost = server.admin_json(&["replication", "lost"]);
    let lost = lost["versions"].as_array().unwrap();
    assert_eq!(lost.len(), 2);
    assert_eq!(east.get("films", "small, east").code(), "ObjectLost");
    let restored = server.admin_json(&["replication", "restore"]);
    assert_eq!(restored["restored"], 1);
    same(&east, "small, east", before);
    let lost = server.admin_json(&["replication", "lost"]);
    let lost = lost["versions"].as_array().unwrap();
    assert_eq!(lost.len(), 1);
    assert_eq!(lost[0]["key"], "lost");
    let copy = Call::object("PUT", "drafts", "copy").header("x-amz-copy-source", "/drafts/lost");
    assert_eq!(east.send(&copy).code(), "ObjectLost");
    assert_eq!(east.get("drafts", "lost").code(), "ObjectLost");
    same_in(&east, "drafts", "kept", &body);
    let regions = server.admin_json(&["region", "list"]);
    assert_eq!(regions["regions"].as_array().unwrap().len(), 1);
    east.expect(204, &Call::object("DELETE", "drafts", "lost"));
    mend(&mut server);
    let lost = server.admin_json(&["replication", "lost"]);
    assert_eq!(lost["versions"].as_array().unwrap().len(), 0);
}
