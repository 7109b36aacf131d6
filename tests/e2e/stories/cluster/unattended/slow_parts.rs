//! Drives and nodes that are slow, and gateways that are cut off.

use std::fs;
use std::io::{BufReader, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use crate::stories::faults::Shimmed;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::http;
use crate::support::lab::{eventually, wait_until};
use crate::support::links::Cut;
use crate::support::server::Server;

const BUCKET: &str = "films";
const CONFIG: &str = "[storage_node]\nreserve_bytes = 0\n";
const BATCH: usize = 30;

fn finding(server: &Server, code: &str) -> Result<Value, String> {
    let status = server.admin_json(&["status"]);
    let mut findings = status["findings"].as_array().unwrap().iter();
    let found = findings.find(|it| it["code"] == code).cloned();
    found.ok_or_else(|| status["findings"].to_string())
}

/// Writes until `check` passes, because drive latency is measured only by writes.
fn write_until<T>(client: &Client, what: &str, check: impl Fn() -> Result<T, String>) -> T {
    eventually(what, || {
        for _ in 0..10 {
            client.put(BUCKET, "small", &[7; 5000]);
        }
        check()
    })
}

/// Writes a batch of objects whose copies are files. Returns how many each set of drives got.
fn write_batch<const N: usize>(client: &Client, sets: &[Vec<PathBuf>; N]) -> [usize; N] {
    let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
    let files = |drives: &Vec<PathBuf>| {
        let folders = drives.iter().flat_map(|it| entries(it.join("fragments")));
        folders.flat_map(|it| entries(it.path())).count()
    };
    let (before, body) = (sets.each_ref().map(files), vec![7; 400_000]);
    for _ in 0..BATCH {
        client.put(BUCKET, "large", &body);
    }
    std::array::from_fn(|at| files(&sets[at]).saturating_sub(before[at]))
}

fn await_recovery(server: &Server, client: &Client, drives: Vec<PathBuf>) {
    write_until(client, "the finding ends", || {
        let found = finding(server, "node-slow").or_else(|_| finding(server, "drive-slow"));
        found.map_or(Ok(()), |it| Err(it.to_string()))
    });
    let sets = [drives];
    eventually("writes return", || match write_batch(client, &sets) {
        [count] if count >= 5 => Ok(()),
        counts => Err(format!("{counts:?}")),
    });
}

#[test]
#[ignore = "long: use tests/run"]
fn a_slow_drive_is_named_and_avoided_until_it_recovers() {
    let server = Server::prepare("slow-drive").with_config(CONFIG);
    let shimmed = Shimmed::around(server.on_sqlite().with_layout("6", "copies:3"), 4);
    let (server, client) = (&shimmed.server, shimmed.server.client());
    client.create_bucket(BUCKET);
    shimmed.fail("sync-slow");
    let found = write_until(&client, "it is named", || finding(server, "drive-slow"));
    let cause = found["cause"].as_str().unwrap();
    assert!(cause.contains("drives/04"), "{found}");
    let others = [1, 2, 3, 5, 6].map(|number| server.drive(number));
    let sets = [vec![server.drive(4)], others.to_vec()];
    eventually("it is avoided", || match write_batch(&client, &sets) {
        [slow, others] if slow <= 2 && slow + others == 3 * BATCH => Ok(()),
        counts => Err(format!("{counts:?}")),
    });
    shimmed.heal();
    await_recovery(server, &client, vec![server.drive(4)]);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_slow_node_is_named_and_avoided_within_its_zone() {
    let config = format!("{CONFIG}[cluster]\nlayout = \"copies:3\"\n");
    let server = Server::prepare("slow-node").in_cluster().with_links();
    let mut server = server.with_config(&config);
    server.restart();
    let client = server.client_of("g1");
    client.create_bucket(BUCKET);
    let zone_a = ["n1", "n2"].map(|name| {
        let node = server.cluster().process(name);
        vec![node.drive(1), node.drive(2)]
    });
    let delay = Duration::from_millis(700);
    server.cluster().process("n1").link().delay_answers(delay);
    let found = write_until(&client, "it is named", || finding(&server, "node-slow"));
    assert_eq!(found["subject"]["nodes"], json!(["n1"]), "{found}");
    eventually("it is avoided", || match write_batch(&client, &zone_a) {
        [slow, neighbour] if slow <= 2 && slow + neighbour == BATCH => Ok(()),
        counts => Err(format!("{counts:?}")),
    });
    server.cluster().heal();
    await_recovery(&server, &client, zone_a[0].clone());
}

#[test]
#[ignore = "long: use tests/run"]
fn the_journal_of_sqlite_leaves_a_slow_drive_and_stays_complete() {
    let mut server = Server::prepare("slow-journal").on_sqlite();
    server.restart();
    let holders = |server: &Server| -> Vec<usize> {
        let ids = server.admin_json(&["status"])["journal"]["holders"].clone();
        let list = server.admin_json(&["drive", "list"]);
        let drives = list["drives"].as_array().unwrap().iter();
        drives
            .filter(|it| ids.as_array().unwrap().contains(&it["id"]))
            .map(|it| it["path"].as_str().unwrap().rsplit('/').next().unwrap())
            .map(|number| number.parse().unwrap())
            .collect()
    };
    let before = holders(&server);
    assert!(server.stop());
    let mut shimmed = Shimmed::around(server, before[0]);
    assert_eq!(holders(&shimmed.server), before);
    let client = shimmed.server.client();
    client.create_bucket(BUCKET);
    shimmed.fail("sync-slow");
    write_until(&client, "the journal has moved", || {
        let now = holders(&shimmed.server);
        assert_eq!(now.len(), 3);
        let has_moved = !now.contains(&before[0]);
        has_moved.then_some(()).ok_or(format!("{now:?}"))
    });
    client.put(BUCKET, "last", b"after the move");
    shimmed.heal();

    // Only the journal's new drive has the last write.
    let server = &mut shimmed.server;
    server.kill();
    fs::remove_dir_all(server.data().join("metadata")).unwrap();
    for &number in &before[1..] {
        fs::remove_dir_all(server.drive(number).join("metadata")).unwrap();
    }
    server.restart();
    assert_eq!(client.get(BUCKET, "last").body, b"after the move");
}

/// Sends the shipped balancer's check to both gateways until their statuses and ranks are as `wanted`.
fn await_checks(gateways: [SocketAddr; 2], wanted: impl Fn([(u16, Option<u64>); 2]) -> bool) {
    let shipped = include_str!("../../../../../docker/cluster/haproxy.cfg");
    let (_, rest) = shipped.split_once("option httpchk GET ").unwrap();
    eventually("the balancer's checks change", || {
        let checks = gateways.map(|gateway| {
            assert_eq!(http::get(gateway, "/healthz").unwrap().status, 200);
            let response = http::get(gateway, rest.lines().next().unwrap()).unwrap();
            let view: Value = serde_json::from_slice(&response.body).unwrap();
            (response.status, view["rank"].as_u64())
        });
        assert!(checks.iter().any(|it| it.0 == 200), "both have left");
        wanted(checks).then_some(()).ok_or(format!("{checks:?}"))
    });
}

#[test]
#[ignore = "long: use tests/run"]
fn a_gateway_that_is_cut_off_is_named_and_leaves_the_balancer_unless_all_are() {
    const BEST: (u16, Option<u64>) = (200, Some(4));
    const LEFT: (u16, Option<u64>) = (503, None);
    let server = Server::prepare("cut-off").in_cluster().with_links();
    let mut server = server.with_config(CONFIG);
    server.restart();
    let gateways = ["g1", "g2"].map(|name| server.cluster().process(name).admin);
    let nodes = ["n1", "n3", "n5"];
    let cut = |cluster: &mut Cluster, gateway| {
        let pid = cluster.pid(gateway);
        for node in nodes {
            cluster.process(node).link().cut(pid, Cut::Answers);
        }
    };
    let mut connection = http::connect(server.s3).unwrap();
    let mut is_kept_alive = || {
        connection
            .write_all(b"HEAD /films HTTP/1.1\r\nhost: localhost\r\n\r\n")
            .unwrap();
        let response = http::read_response(&mut BufReader::new(&connection), "HEAD");
        response.unwrap().header("connection") != Some("close")
    };
    assert!(is_kept_alive());
    cut(server.cluster(), "g1");
    await_checks(gateways, |it| it == [LEFT, BEST]);
    wait_until("open connections are closed", || !is_kept_alive());
    eventually("both ends are named", || {
        let found = finding(&server, "process-cut-off")?;
        let cause = found["cause"].as_str().unwrap();
        let is_named = cause.contains(&gateways[0].to_string()) && cause.contains("n1, n3, n5");
        is_named.then_some(()).ok_or(found.to_string())
    });

    cut(server.cluster(), "g2");
    await_checks(gateways, |it| it == [(200, Some(3)); 2]);
    server.cluster().heal();
    await_checks(gateways, |it| it == [BEST; 2]);
    wait_until("the finding ends", || {
        finding(&server, "process-cut-off").is_err()
    });

    server.cluster().cut_from_database("g2", Cut::Everything);
    await_checks(gateways, |it| it == [BEST, LEFT]);
    server.cluster().process("g1").kill();
    wait_until("the last gateway returns", || {
        http::get(gateways[1], "/healthz?balancer").unwrap().status == 200
    });
    server.cluster().heal();
}
