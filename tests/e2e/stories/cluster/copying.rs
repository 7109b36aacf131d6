//! Operator controls for replication between regions: bandwidth limits, re-encoding, confining a
//! bucket, and copying on read.

use serde_json::{Value, json};

use super::{CONFIG, DEADLINE};
use crate::support::admin;
use crate::support::client::Call;
use crate::support::cluster::WEST;
use crate::support::random::Random;
use crate::support::server::Server;

const LIMIT: &str = "replication limit --from us-east-1 --to west";

fn run(server: &Server, command: &str) -> Value {
    server.admin_json(&command.split(' ').collect::<Vec<_>>())
}

fn is_in_both(server: &Server, key: &str) -> bool {
    let head = server
        .client_of("g2")
        .expect(200, &Call::object("HEAD", "films", key));
    head.header("x-holdfast-durable-in") == Some("us-east-1,west")
}

#[test]
#[ignore = "long: use tests/run"]
fn copies_are_limited_and_re_encoded_while_the_store_runs() {
    let mut server = Server::prepare("copying").in_cluster().with_config(CONFIG);
    server.cluster().in_two_regions();
    server.restart();
    server.cluster().add_region();
    server.wait_until("both regions are ready", DEADLINE, Server::is_ready);
    let (east, west) = (server.client_of("g1"), server.client_of("g2"));
    east.create_bucket("films");
    run(
        &server,
        "policy update default --region-copy us-east-1 --region-copy west",
    );
    let body = Random::new(1).bytes(20 << 20);
    let served_from = || {
        let got = west.get("films", "large");
        assert!(got.body == body, "{}", got.status);
        got.header("x-holdfast-served-from").unwrap().to_owned()
    };

    // At this limit the large object would take over three minutes. The other direction has no
    // limit.
    run(&server, &format!("{LIMIT} --bytes-per-second 100kB/s"));
    east.put("films", "large", &body);
    west.put("films", "back", &body);
    east.put("films", "small", &body[..1000]);
    server.wait_until("the others are copied", DEADLINE, |server| {
        is_in_both(server, "back") && is_in_both(server, "small")
    });
    assert!(!is_in_both(&server, "large"));
    assert_eq!(served_from(), "us-east-1");
    run(&server, &format!("{LIMIT} --none"));
    server.wait_until("it is copied", DEADLINE, |server| {
        is_in_both(server, "large")
    });
    assert_eq!(served_from(), WEST);

    re_encodes(&mut server);
    assert_eq!(served_from(), WEST);
    checks_limits(&mut server);
    confines_by_file(&mut server);
    copies_on_demand(&mut server);
}

fn re_encodes(server: &mut Server) {
    run(
        server,
        "policy update default --region-copy us-east-1=2+2 --region-copy west=2+1",
    );
    run(server, "bucket reencode films --prefix large");
    let status = |server: &Server| run(server, "bucket reencode films status");
    server.wait_until("both have re-encoded", DEADLINE, |server| {
        status(server)["state"] == "done"
    });
    let job = status(server);
    let planned: Vec<_> = job["planned"].as_object().unwrap().keys().collect();
    assert_eq!(planned, ["4+2 -> 2+1", "4+2 -> 2+2"]);
    assert_eq!(job["moved"]["count"], 2, "{job}");
}

fn checks_limits(server: &mut Server) {
    run(
        server,
        &format!("{LIMIT} --bytes-per-second 1MiB --during 22-6"),
    );
    assert_eq!(
        run(server, "replication limit")["limits"][0]["during"],
        "22:00-06:00"
    );
    let front = server.cluster().process("g1").admin;
    for (command, reason) in [
        (LIMIT.to_owned(), "--bytes-per-second"),
        ("replication limit --none".to_owned(), "--from"),
        (format!("{LIMIT} --none"), "no limit"),
        (format!("{LIMIT} --bytes-per-second 0"), "at least"),
        (format!("{LIMIT} --none --during night"), "08:00-18:00"),
        (format!("{LIMIT}ern --none"), "no region western"),
    ] {
        let said = admin::run(front, &command.split(' ').collect::<Vec<_>>());
        let words = String::from_utf8_lossy(&said.stderr);
        assert!(
            !said.status.success() && words.contains(reason),
            "{command}: {words}"
        );
    }
    let left = run(server, &format!("{LIMIT} --none --during 22:00-06:00"));
    assert_eq!(left["limits"], json!([]));
}

fn copies_on_demand(server: &mut Server) {
    let file = server.data().with_file_name("popular.toml");
    let rule = "copies_on_demand = [{ budget = \"1MiB\", reads = 2, region = \"west\" }]";
    let text = format!(
        "[[policy]]\nname = \"popular\"\nlayout = \"2+1\"\n{rule}\n\
         [[bucket]]\nname = \"clips\"\npolicy = \"popular\"\n"
    );
    std::fs::write(&file, text).unwrap();
    server.admin_does(&["apply", file.to_str().unwrap()]);
    let front = server.cluster().process("g1").admin;
    let printed = |command: &[&str]| String::from_utf8(admin::run(front, command).stdout).unwrap();
    let exported = printed(&["export"]);
    assert!(exported.contains(rule), "{exported}");

    let (east, west) = (server.client_of("g1"), server.client_of("g2"));
    let body = Random::new(2).bytes(100_000);
    let served_from = |key: &str| {
        let got = west.get("clips", key);
        assert!(got.body == body, "{}", got.status);
        assert_eq!(got.header("x-holdfast-durable-in"), Some("us-east-1"));
        got.header("x-holdfast-served-from").unwrap().to_owned()
    };
    east.put("clips", "once", &body);
    east.put("clips", "twice", &body);
    for key in ["once", "twice", "twice"] {
        assert_eq!(served_from(key), "us-east-1");
    }
    let usage = |server: &Server| run(server, "replication status")["on_demand"][0].clone();
    let copied = json!({
        "region": WEST, "policy": "popular", "budget_bytes": 1 << 20,
        "blobs": 1, "bytes": 100_000, "pending": 0, "dropped": 0,
    });
    server.wait_until("it is copied", DEADLINE, |server| usage(server) == copied);
    assert_eq!(
        [served_from("twice"), served_from("once")],
        [WEST, "us-east-1"]
    );
    let status = printed(&["replication", "status"]);
    assert!(status.contains("(copies on demand):"), "{status}");

    run(server, "policy update popular --no-copies-on-demand");
    server.wait_until("it is dropped", DEADLINE, |server| usage(server).is_null());
    assert_eq!(served_from("twice"), "us-east-1");
}

fn confines_by_file(server: &mut Server) {
    let file = server.data().with_file_name("buckets.toml");
    std::fs::write(
        &file,
        "[[bucket]]\nname = \"patients\"\nregions = [\"west\"]\n",
    )
    .unwrap();
    server.admin_does(&["apply", file.to_str().unwrap()]);
    let put = Call::object("PUT", "patients", "record").body(b"x");
    server.client_of("g1").expect(403, &put);
    server.client_of("g2").expect(200, &put);
}
