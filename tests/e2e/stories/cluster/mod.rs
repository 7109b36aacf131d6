//! Tests a cluster of real processes while parts of it crash, hang and restart. It has six storage
//! nodes in three zones, two gateways, two workers and one PostgreSQL database.
//!
//! A failure prints its seed. `HOLDFAST_CLUSTER_FIRST_SEED=seed HOLDFAST_CLUSTER_SEEDS=1` repeats
//! it, and `HOLDFAST_CLUSTER_SEEDS=N` runs N seeds.

mod clocks;
mod copying;
mod database;
mod described;
mod drives;
mod exported;
mod first_finding;
mod history;
mod impatient;
mod load;
mod machines;
mod master_keys;
mod monitoring;
mod moved;
mod operators;
mod partitions;
mod patroni;
mod processes;
mod readiness;
mod recovered;
mod regions;
mod released;
mod revocation;
mod unattended;
mod unexplained;
mod wan;
mod workers;
mod zones;

use std::ops::Range;
use std::time::Duration;

use crate::support::client::Call;
use crate::support::cluster::ZONES;
use crate::support::random::Random;
use crate::support::server::Server;
use crate::support::xml::Element;

/// The timeout for waits that normally take seconds.
const DEADLINE: Duration = Duration::from_secs(120);

/// Settings that make the scrub, repair and garbage collection act quickly.
const CONFIG: &str = "[storage_node]\nreserve_bytes = 0\nscrub_period_seconds = 5\n\
    [worker]\ndrive_gone_seconds = 600\ngarbage_grace_seconds = 2\n";

/// Starts a cluster with all nodes joined.
fn start(name: &str) -> Server {
    let mut server = Server::prepare(name).in_cluster().with_config(CONFIG);
    server.restart();
    server
}

/// Triggers repair passes until a deep verification finds all data intact.
fn mend(server: &mut Server) {
    server.wait_until("every byte is whole", DEADLINE, |server| {
        server.admin_does(&["repair", "run"]);
        let verified = server.verify_live(&["--deep"]);
        verified.clean && verified.degraded() == 0
    });
}

/// The seeds to run: one by default.
fn seeds() -> Range<u64> {
    let setting = |name: &str| {
        let text = std::env::var(name).ok()?;
        Some(text.parse::<u64>().expect("a number"))
    };
    let first = setting("HOLDFAST_CLUSTER_FIRST_SEED").unwrap_or(1);
    first..first + setting("HOLDFAST_CLUSTER_SEEDS").unwrap_or(1)
}

/// Each zone has two of the four fragments that a read needs, and a copy of each small object.
fn each_gateway_reads_in_its_own_zone(server: &Server) {
    let page = String::from_utf8(server.admin_get("/metrics").unwrap().body).unwrap();
    let read = |own: &str, from: &str| -> u64 {
        let counter = "holdfast_zone_traffic_bytes_total";
        let labels = format!("{{zone=\"{own}\",node_zone=\"{from}\",direction=\"read\"}} ");
        let mut lines = page.lines().filter_map(|line| line.strip_prefix(counter));
        let value = lines.find_map(|line| line.strip_prefix(&*labels));
        value.expect("it is counted").parse().unwrap()
    };
    for own in ["a", "b"] {
        let all: u64 = ZONES.iter().map(|from| read(own, from)).sum();
        let near = read(own, own);
        // A slow local drive may have been skipped in favour of another zone.
        assert!(
            near > 0 && near * 5 > all * 2,
            "zone {own}: {near} of {all}"
        );
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn a_cluster_from_nothing_serves_through_each_gateway_what_another_took() {
    let mut server = start("cluster");
    let nodes = server.admin_json(&["node", "list"]);
    let nodes = nodes["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 6);
    for node in nodes {
        assert_eq!(node["drives_online"], 2, "{node}");
    }
    described::becomes_what_its_file_says(&mut server);

    // Requests alternate between the gateways.
    let client = server.client();
    client.create_bucket("films");
    for (key, len) in [("small", 3000), ("large", 20 << 20)] {
        let body = Random::new(len as u64).bytes(len);
        client.put("films", key, &body);
        assert!(client.get("films", key).body == body, "{key}");
        let copy = format!("{key}, copied");
        let call = Call::object("PUT", "films", &copy);
        client.expect(
            200,
            &call.header("x-amz-copy-source", &format!("/films/{key}")),
        );
        assert!(client.get("films", &copy).body == body, "{copy}");
    }

    let body = Random::new(5).bytes((5 << 20) + 1000);
    let upload = Call::object("POST", "films", "in parts");
    let begun = client.expect(200, &upload.clone().flag("uploads"));
    let id = Element::parse(&begun.body).text_of("UploadId").to_owned();
    let mut parts = String::new();
    for (number, part) in (1..).zip(body.chunks(5 << 20)) {
        let call = Call::object("PUT", "films", "in parts").query("uploadId", &id);
        let call = call.query("partNumber", &number.to_string()).body(part);
        let etag = client.expect(200, &call).etag();
        parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    }
    let parts = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    client.expect(200, &upload.query("uploadId", &id).body(parts.as_bytes()));
    assert!(client.get("films", "in parts").body == body);

    client.expect(204, &Call::object("DELETE", "films", "small"));
    assert_eq!(client.get("films", "small").code(), "NoSuchKey");
    for _each_gateway in 0..2 {
        let call = Call::new("GET", "/films").query("list-type", "2");
        let listed = Element::parse(&client.expect(200, &call).body);
        let keys: Vec<&str> = listed.all("Contents").map(|it| it.text_of("Key")).collect();
        assert_eq!(
            keys,
            ["in parts", "large", "large, copied", "small, copied"]
        );
    }

    each_gateway_reads_in_its_own_zone(&server);

    monitoring::is_understood(&mut server);

    revocation::holds_at_once_on_another_gateway(&server);

    // The whole cluster stops and restarts without losing data.
    assert!(server.stop(), "it stops well:\n{}", server.log_end());
    server.restart();
    assert!(server.client().get("films", "in parts").body == body);
    server.finish_and_verify(DEADLINE);
}
