//! A database that is unreachable, unresponsive, locked or overloaded, and clients that time out.

mod firewall;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use self::firewall::{Firewall, POOLED};
use super::super::{CONFIG, DEADLINE};
use crate::support::client::{Call, Client};
use crate::support::digest::md5_base64;
use crate::support::http::{self, Response};
use crate::support::server::{Server, postgres};

const BUCKET: &str = "bucket";
const SMALL_POOL: &str = "[metadata]\nconnections = 4\n";

fn put(key: &str, body: &str) -> Call {
    Call::object("PUT", BUCKET, key).body(body.as_bytes())
}

fn begin(client: &Client, call: &Call) -> TcpStream {
    let mut stream = http::connect(client.address).unwrap();
    stream.write_all(&client.signed(call)).unwrap();
    stream
}

/// Disconnects, and waits until the server has noticed.
fn give_up(mut stream: TcpStream) {
    stream.shutdown(Shutdown::Write).unwrap();
    stream.read_to_end(&mut Vec::new()).ok();
}

/// Sends a request with a 3 s timeout. Returns `None` if no response arrives.
fn impatiently(client: &Client, call: &Call) -> Option<Response> {
    let stream = begin(client, call);
    stream
        .set_read_timeout(Some(Duration::from_secs(3)))
        .unwrap();
    http::read_response(&mut BufReader::new(stream), &call.method).ok()
}

fn database(server: &Server) -> String {
    let url = server.variable("HOLDFAST_METADATA_URL");
    url.split(['/', '?']).nth(3).unwrap().to_owned()
}

pub(super) fn url_through(proxy: SocketAddr, server: &Server) -> String {
    format!("postgres://holdfast@{proxy}/{}", database(server))
}

/// A cluster whose gateway `g1` reaches the database through the firewall.
fn start_cluster(name: &str) -> (Server, Arc<Firewall>) {
    let mut server = Server::prepare(name)
        .in_cluster()
        .with_config(&format!("{CONFIG}{SMALL_POOL}"));
    server.restart();
    let firewall = Firewall::start();
    let url = url_through(firewall.listen, &server);
    let gateway = server.cluster().process("g1");
    assert!(gateway.stop());
    gateway.set_variable("HOLDFAST_METADATA_URL", &url);
    gateway.restart();
    server.wait_until("it is ready", DEADLINE, Server::is_ready);
    (server, firewall)
}

/// Counts the backends of the server's database that meet the condition.
fn backends(server: &Server, condition: &str) -> usize {
    let query = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND {condition}"
    );
    count(server, &query)
}

fn count(server: &Server, query: &str) -> usize {
    let output = postgres()
        .client("psql")
        .args(["-Atd", &database(server), "-c", query])
        .output();
    String::from_utf8(output.unwrap().stdout)
        .unwrap()
        .trim()
        .parse()
        .unwrap()
}

fn lock_waiters(server: &Server) -> usize {
    backends(server, "wait_event IN ('transactionid', 'tuple')")
}

/// Locks all existing keys, like a gateway that freezes in the middle of its writes. Calling `wait`
/// on the child releases them.
fn lock_keys(server: &Server) -> Child {
    let mut psql = postgres().client("psql");
    psql.args(["-qAtd", &server.database()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut psql = psql.spawn().unwrap();
    writeln!(
        psql.stdin.as_mut().unwrap(),
        "BEGIN; SELECT 1 FROM heads FOR UPDATE;"
    )
    .unwrap();
    BufReader::new(psql.stdout.as_mut().unwrap())
        .read_line(&mut String::new())
        .unwrap();
    psql
}

#[test]
#[ignore = "long: use tests/run"]
fn abandoned_writes_do_not_replace_newer_objects() {
    let (mut server, firewall) = start_cluster("abandoned");
    let (first, second) = (server.client_of("g1"), server.client_of("g2"));
    first.create_bucket(BUCKET);
    let keys = Vec::from_iter((0..10).map(|number| number.to_string()));
    for key in &keys {
        first.expect(200, &put(key, "first"));
    }

    firewall.delay_requests(Duration::MAX);
    let calls = keys
        .chunks(2)
        .flat_map(|it| [put(&it[0], "old"), Call::object("DELETE", BUCKET, &it[1])]);
    let waiting = Vec::from_iter(calls.map(|call| begin(&first, &call)));
    thread::sleep(Duration::from_secs(2));
    waiting.into_iter().for_each(give_up);
    for key in &keys {
        second.expect(200, &put(key, "newer"));
    }
    firewall.delay_requests(Duration::ZERO);
    // A gateway finishes its writes before it stops.
    assert!(server.cluster().process("g1").stop());
    for key in &keys {
        let found = second.get(BUCKET, key);
        assert_eq!(found.body, b"newer", "{key}: {}", found.shown());
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn silent_connections_are_replaced_and_readiness_uses_the_pool() {
    let (firewall, server) = (
        Firewall::start(),
        Server::prepare("silent").on_sqlite().on_postgres(),
    );
    let url = url_through(firewall.listen, &server);
    let mut server = server.on_database(&url).with_config(SMALL_POOL);
    server.restart();
    let client = server.client();
    client.create_bucket(BUCKET);
    client.expect(200, &put("key", "bytes"));
    let await_service = |server: &mut Server, when: &str| {
        let began = Instant::now();
        for call in [Call::object("GET", BUCKET, "key"), put("key", "bytes")] {
            server.wait_until(when, DEADLINE, |_| {
                impatiently(&client, &call).is_some_and(|it| it.status == 200)
            });
        }
        println!("{when}: {:?}", began.elapsed());
    };
    firewall.forget_all();
    await_service(&mut server, "service after all connections fell silent");
    firewall.forget_pooled();
    await_service(&mut server, "service after the pool fell silent");

    // The COMMIT is dropped, so the PostgreSQL backend keeps the key's lock.
    firewall.forget_at(Some("COMMIT\0"));
    assert!(impatiently(&client, &put("key", "lost")).is_none_or(|it| it.status == 503));
    firewall.forget_at(None);
    await_service(&mut server, "service after a COMMIT was lost");

    let readiness = |server: &Server| server.admin_get("/readyz").unwrap().status;
    firewall.forget_at(Some(POOLED));
    server.wait_until("it is not ready", DEADLINE, |it| {
        firewall.forget_pooled();
        readiness(it) == 503
    });
    firewall.forget_at(None);
    server.wait_until("it is ready", DEADLINE, |it| readiness(it) == 200);
    await_service(&mut server, "service after new connections work again");
}

#[test]
#[ignore = "long: use tests/run"]
fn writers_of_locked_keys_leave_connections_to_others() {
    let mut server = Server::prepare("locked")
        .on_sqlite()
        .on_postgres()
        .with_config(SMALL_POOL);
    server.restart();
    let client = server.client();
    client.create_bucket(BUCKET);
    let keys = ["hot", "a", "b", "c", "d", "e"];
    for key in keys {
        client.expect(200, &put(key, "first"));
    }
    let mut holder = lock_keys(&server);

    let impatient = [(); 8].map(|()| begin(&client, &put("hot", "abandoned")));
    server.wait_until("a writer waits", DEADLINE, |it| lock_waiters(it) > 0);
    client.expect(200, &put("free", "bytes"));
    assert!(lock_waiters(&server) <= 1);
    impatient.into_iter().for_each(give_up);

    let patient = Vec::from_iter(
        keys[1..]
            .iter()
            .map(|key| begin(&client, &put(key, "second"))),
    );
    server.wait_until("writers use their share", DEADLINE, |it| {
        lock_waiters(it) >= 3
    });
    assert_eq!(client.get(BUCKET, "free").body, b"bytes");
    assert!(lock_waiters(&server) <= 3);
    client.expect(200, &put("free", "again"));

    holder.wait().unwrap();
    for stream in patient {
        assert_eq!(
            http::read_response(&mut BufReader::new(stream), "PUT")
                .unwrap()
                .status,
            200
        );
    }
    // This request queues behind the abandoned writes.
    client.expect(204, &Call::object("DELETE", BUCKET, "hot").flag("tagging"));
    assert_eq!(client.get(BUCKET, "hot").body, b"first");
}

#[test]
#[ignore = "long: use tests/run"]
fn a_distant_gateway_deletes_many_objects_in_few_transactions() {
    let (server, firewall) = start_cluster("distant");
    let client = server.client_of("g1");
    client.create_bucket(BUCKET);
    client.expect(200, &put("100", "bytes"));
    firewall.delay_requests(Duration::from_millis(100));
    let objects = (0..256).map(|key| format!("<Object><Key>{key}</Key></Object>"));
    let document = format!("<Delete>{}</Delete>", String::from_iter(objects));
    let call = Call::new("POST", &format!("/{BUCKET}")).flag("delete");
    let call = call.header("content-md5", &md5_base64(document.as_bytes()));
    client.expect(200, &call.body(document.as_bytes()));
    assert_eq!(client.get(BUCKET, "100").status, 404);
    assert_eq!(count(&server, "SELECT count(*) FROM outcomes"), 256);
    assert!(count(&server, "SELECT count(DISTINCT xmin::text) FROM outcomes") <= 25);
}

/// Returns the keys and responses of the clients that did not give up.
fn copy_25_a_second(client: &Client, round: u32) -> Vec<(String, Response)> {
    let began = Instant::now();
    thread::scope(|scope| {
        let requests = Vec::from_iter((0..300).map(|number| {
            thread::sleep(Duration::from_millis(40 * number).saturating_sub(began.elapsed()));
            let key = format!("{round}/{number}");
            let copy = put(&key, "").header("x-amz-copy-source", "bucket/key");
            scope.spawn(move || impatiently(client, &copy).map(|it| (key, it)))
        }));
        requests
            .into_iter()
            .filter_map(|it| it.join().unwrap())
            .collect()
    })
}

#[test]
#[ignore = "long: use tests/run"]
fn an_overloaded_database_causes_slow_down_and_a_slow_one_is_named() {
    let (mut server, firewall) = start_cluster("overloaded");
    let client = &server.client_of("g1");
    client.create_bucket(BUCKET);
    client.expect(200, &put("key", "bytes"));

    // Copies share no transactions, so three connections commit at most 12.5 a second.
    firewall.delay_requests(Duration::from_millis(80));
    let (other, mut round) = (server.client_of("g2"), 0);
    // Retry, because a busy machine may be the bottleneck instead of the database for a while.
    server.wait_until("some copies are stored and some refused", DEADLINE, |_| {
        round += 1;
        let responses = copy_25_a_second(client, round);
        let stored = responses.iter().filter(|it| it.1.status == 200).count();
        let refused = Vec::from_iter(responses.iter().filter(|it| it.1.code() == "SlowDown"));
        println!(
            "of 300 copies in 12 s, {stored} were stored and {} refused",
            refused.len()
        );
        for (key, response) in &refused {
            assert_eq!(response.header("retry-after"), Some("1"));
            assert_eq!(other.get(BUCKET, key).status, 404);
        }
        stored > 0 && !refused.is_empty()
    });

    let is_named = |server: &Server| {
        client.send(&put("key", "bytes"));
        let status = server.admin_json(&["status"]);
        let mut findings = status["findings"].as_array().unwrap().iter();
        findings.any(|it| {
            it["code"] == "database-slow" && it.to_string().contains(&firewall.listen.to_string())
        })
    };
    server.admin = server.cluster().process("w1").admin;
    firewall.delay_requests(Duration::from_millis(300));
    server.wait_until("the database is named", DEADLINE, is_named);
    firewall.delay_requests(Duration::ZERO);
    server.wait_until("the finding ends", DEADLINE, |it| !is_named(it));
    client.expect(200, &put("key", "bytes"));
}
