//! Any zone may fail. All client operations continue without it, and redundancy is restored when it
//! returns.

use std::io::{BufReader, Write as _};
use std::net::TcpStream;

use super::load::Load;
use super::{DEADLINE, seeds, start};

use crate::support::client::{Call, Client, Payload};
use crate::support::cluster::{Process, ZONES};
use crate::support::findings::await_findings;
use crate::support::http;
use crate::support::random::Random;
use crate::support::server::Server;
use crate::support::verdict::VerdictWatch;

#[test]
#[ignore = "long: use tests/run"]
fn f19_a_zone_goes_under_load_and_comes_back() {
    for seed in seeds() {
        let zone = ZONES[(seed % 3) as usize];
        let mut server = start("zone");
        let verdict = VerdictWatch::of(&mut server);
        let load = Load::new(server.client(), seed);
        load.during(|load| {
            load.await_each_kind("before");
            let begun = begin_uploads(&server.client());
            println!("seed {seed}: kill -9 of zone {zone}");
            server.cluster().zone(zone).for_each(Process::kill);
            end_uploads(&server.client(), begun);
            load.await_each_kind("as the zone goes");

            server.wait_until("what is at risk is told", DEADLINE, |server| {
                let status = server.admin_json(&["status"]);
                let drives = status["drives"].as_array().unwrap();
                let away = drives.iter().filter(|it| it["state"] == "not-responding");
                away.count() == 4 && status["at_risk"]["at_risk"].as_u64() > Some(0)
            });
            load.await_each_kind("without the zone");
            server.wait_until("what lies too close together is counted", DEADLINE, |it| {
                count(it)["misplaced"].as_u64() > Some(0)
            });

            server.cluster().zone(zone).for_each(Process::restart);
            load.await_each_kind("as the zone comes back");
        });
        load.check();

        // Objects written while the zone was down must survive the loss of another zone.
        let before = count(&server)["as_of_ms"].as_u64();
        server.wait_until("all lies in three zones", DEADLINE, |server| {
            let risk = count(server);
            risk["as_of_ms"].as_u64() > before && risk["misplaced"] == 0
        });
        let other = ZONES[((seed + 1) % 3) as usize];
        println!("seed {seed}: kill -9 of zone {other}");
        server.cluster().zone(other).for_each(Process::kill);
        load.check();
        assert_one_finding_names(&mut server, other);
        server.cluster().zone(other).for_each(Process::restart);
        verdict.end();
        server.finish_and_verify(DEADLINE);
    }
}

/// The status and the metrics report a dead zone once, with its nodes.
fn assert_one_finding_names(server: &mut Server, zone: &str) {
    let nodes: Vec<String> = server
        .cluster()
        .zone(zone)
        .map(|it| it.name.clone())
        .collect();
    let nodes = nodes.join(", ");
    // The first needs a census, the second a heartbeat of every other process.
    let outlook = ["All objects are readable", "Repair starts in about"];
    server.wait_until("the risk is known", DEADLINE, |server| {
        let findings = await_findings(server.admin, &["zone-offline"])["findings"].to_string();
        outlook.iter().all(|it| findings.contains(it))
    });
    let text = server.admin_does(&["status"]);
    assert!(text.starts_with("WARNING"), "{text}");
    assert!(
        text.contains(&format!("zone {zone} is offline ({nodes})")),
        "{text}"
    );
    assert!(outlook.iter().all(|it| text.contains(it)), "{text}");
    let page = http::get(server.cluster().process("w1").admin, "/metrics").unwrap();
    let page = String::from_utf8_lossy(&page.body);
    let labels = format!(r#"level="warning",region="us-east-1",zone="{zone}",node="{nodes}""#);
    let series = format!(r#"holdfast_finding{{code="zone-offline",{labels}}} 1"#);
    assert!(page.contains(&series), "{page}");
}

const BUCKET: &str = "begun";

/// An upload of which a part was sent.
struct OpenUpload {
    stream: TcpStream,
    key: String,
    body: Vec<u8>,
    sent: usize,
}

/// Starts uploads that are larger than a gateway's buffers, so that it cannot switch from a failed
/// drive to another.
fn begin_uploads(client: &Client) -> Vec<OpenUpload> {
    client.create_bucket(BUCKET);
    let uploads = (1..=4).map(|quarters| {
        let (key, body) = (quarters.to_string(), Random::new(quarters).bytes(8 << 20));
        let call = Call::object("PUT", BUCKET, &key).payload(Payload::Unsigned);
        let call = call.header("content-length", &body.len().to_string());
        let sent = body.len() / 4 * quarters as usize - 1;
        let mut stream = http::connect(client.address).unwrap();
        stream.write_all(&client.signed(&call)).unwrap();
        stream.write_all(&body[..sent]).unwrap();
        OpenUpload {
            stream,
            key,
            body,
            sent,
        }
    });
    uploads.collect()
}

/// Finishes the uploads, all of which must succeed without a retry.
fn end_uploads(client: &Client, begun: Vec<OpenUpload>) {
    for mut upload in begun {
        let rest = &upload.body[upload.sent..];
        // A rejected upload gets its response before the body ends.
        let _refused = upload.stream.write_all(rest);
        let answer = http::read_response(&mut BufReader::new(&upload.stream), "PUT").unwrap();
        assert_eq!(answer.status, 200, "{}", answer.shown());
        assert!(client.get(BUCKET, &upload.key).body == upload.body);
    }
}

/// Starts a new census and returns the current at-risk counts.
fn count(server: &Server) -> serde_json::Value {
    server.admin_does(&["worker", "run", "census"]);
    server.admin_json(&["status"])["at_risk"].clone()
}
