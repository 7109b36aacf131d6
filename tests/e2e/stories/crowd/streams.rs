//! Paused downloads and uploads: they hold little memory, block no other request, and all complete.

use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use crate::support::client::{Call, Client, Payload};
use crate::support::digest::md5_hex;
use crate::support::drives::data_files;
use crate::support::http::{connect, read_response};
use crate::support::random::Random;
use crate::support::server::Server;

const BUCKET: &str = "films";
const DEADLINE: Duration = Duration::from_secs(45);
const READS: &str = "holdfast_memory_used_bytes{for=\"reads\"}";
const WRITES: &str = "holdfast_memory_used_bytes{for=\"writes\"}";
const ABORTED: &str = "holdfast_s3_requests_aborted_total{";

/// With their full read-ahead, or three stripes each, 28 of either kind would fill this budget.
const CONFIG: &str = "[gateway]\nmemory_budget_bytes = 134217728\n";
const DOWNLOADS: usize = 100;
const UPLOADS: u64 = 36;
/// The size of a 4+2 stripe, including parity.
const STRIPE_BYTES: u64 = 6 * (128 << 10);

#[test]
#[ignore = "long: use tests/run"]
fn paused_streams_hold_little_and_all_complete() {
    paused_streams(Server::prepare("streams"));
}

#[test]
#[ignore = "long: use tests/run"]
fn paused_streams_hold_little_and_all_complete_in_a_cluster() {
    paused_streams(Server::prepare("cluster-streams").in_cluster());
}

fn paused_streams(server: Server) {
    let mut server = server.with_config(CONFIG);
    server.restart();
    let client = server.client();
    let film = Random::new(25).bytes(2 << 20);
    client.create_bucket(BUCKET);
    client.put(BUCKET, "film", &film);

    let mut downloads: Vec<_> = (0..DOWNLOADS).map(|_| begin_download(&client)).collect();
    let uploads = (0..UPLOADS).map(|number| {
        let call = Call::object("PUT", BUCKET, &format!("upload-{number}"));
        let mut sent = client.signed(&call.payload(Payload::Unsigned).body(&film));
        let rest = sent.split_off(700 << 10);
        let mut stream = connect(client.address).unwrap();
        stream.write_all(&sent).unwrap();
        (stream, rest)
    });
    let uploads: Vec<_> = uploads.collect();
    server.wait_until("only the uploads hold a stripe each", DEADLINE, |server| {
        (metric(server, READS), metric(server, WRITES)) == (0, UPLOADS * STRIPE_BYTES)
    });
    assert!(client.get(BUCKET, "film").body == film);
    client.put(BUCKET, "film", b"overwritten");

    drop(downloads.pop());
    let finished = uploads.into_iter().map(|(mut stream, rest)| {
        stream.write_all(&rest).unwrap();
        stream
    });
    let (finished, etag): (Vec<_>, _) = (finished.collect(), md5_hex(&film));
    for stream in downloads {
        let response = read_response(&mut BufReader::new(stream), "GET");
        assert!(response.expect("the download is not cut off").body == film);
    }
    for stream in finished {
        let response = read_response(&mut BufReader::new(stream), "PUT").unwrap();
        assert_eq!(response.etag(), etag, "{}", response.shown());
    }
    assert!(client.get(BUCKET, "upload-0").body == film);

    let closed = format!("{ABORTED}reason=\"client_closed\"}}");
    server.wait_until("the one that left is counted", DEADLINE, |server| {
        metric(server, &closed) == 1
    });
    assert_eq!(metric(&server, ABORTED), 1);
    let log = server.log();
    let reported = log
        .lines()
        .filter(|line| line.contains("client_closed") && line.contains("/films/film"));
    assert_eq!(reported.count(), 1, "{}", server.log_end());
}

#[test]
#[ignore = "long: use tests/run"]
fn a_paused_download_follows_its_object_through_two_reencodes() {
    let config = "[worker]\ngarbage_grace_seconds = 1\ninventory_period_seconds = 1\n";
    let mut server = Server::prepare("twice-moved")
        .on_sqlite()
        .with_config(config);
    server.restart();
    let client = server.client();
    let film = Random::new(26).bytes(12 << 20);
    client.create_bucket(BUCKET);
    client.put(BUCKET, "film", &film);

    let mut download = begin_download(&client);
    let mut received = Vec::new();
    for layout in ["3+2", "4+2"] {
        let old: Vec<PathBuf> = (1..=6)
            .flat_map(|drive| data_files(&server.drive(drive)))
            .filter(|path| path.to_string_lossy().contains("/fragments/"))
            .collect();
        assert!(!old.is_empty());
        server.admin_does(&["policy", "update", "default", "--erasure", layout]);
        server.admin_does(&["bucket", "reencode", BUCKET]);
        server.wait_until("the old fragments are deleted", DEADLINE, |server| {
            !old.iter().any(|path| path.exists()) && metric(server, READS) == 0
        });
        let mut next = (&mut download).take(1 << 20);
        next.read_to_end(&mut received).unwrap();
    }
    let response = read_response(
        &mut BufReader::new(received.as_slice().chain(download)),
        "GET",
    );
    assert!(response.expect("the download is not cut off").body == film);
}

/// Requests the object `film`, and returns when the response has begun.
fn begin_download(client: &Client) -> TcpStream {
    let mut stream = connect(client.address).unwrap();
    let request = client.signed(&Call::object("GET", BUCKET, "film"));
    stream.write_all(&request).unwrap();
    stream.peek(&mut [0]).unwrap();
    stream
}

/// The sum of the samples that begin with `prefix`, over all processes.
fn metric(server: &Server, prefix: &str) -> u64 {
    let page = String::from_utf8(server.admin_get("/metrics").unwrap().body).unwrap();
    let samples = page.lines().filter(|line| line.starts_with(prefix));
    samples
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}
