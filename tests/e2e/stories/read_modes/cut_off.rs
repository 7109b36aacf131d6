//! The west can reach only its standby. The leader and the witness do not respond.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use super::{BUCKET, DEADLINE, READ, assert_archive, assert_served, get, get_objects, put};
use crate::support::client::{Call, Client};
use crate::support::cluster::WEST;
use crate::support::http;
use crate::support::links::{End, Link};
use crate::support::postgres::Pair;
use crate::support::random::Random;
use crate::support::server::Server;

const SILENCE: Duration = Duration::from_secs(3600);

#[test]
#[ignore = "long: use tests/run"]
fn a_cut_off_region_refuses_at_once_and_serves_local_reads_after_a_restart() {
    let pair = Pair::start().expect("PostgreSQL is installed");
    let link = |server| {
        Link::to(End::Unix(
            format!("{}/.s.PGSQL.5432", pair.socket(server)).into(),
        ))
    };
    let (leader, standby) = (link(0), link(1));
    let witness = TcpListener::bind("127.0.0.1:0").unwrap();
    let [db1, db2, db3] = [leader.listen, standby.listen, witness.local_addr().unwrap()];
    let config = format!(
        r#"[storage_node]
        reserve_bytes = 0
        [metadata]
        servers = [
            {{ name = "db1", region = "us-east-1", host = "{db1}" }},
            {{ name = "db2", region = "{WEST}", host = "{db2}" }},
            {{ name = "db3", region = "witness", host = "{db3}" }},
        ]
        "#
    );
    let server = Server::prepare("cut-off").in_cluster();
    let url = format!("postgres://holdfast@{db1},{db2},{db3}/postgres?sslmode=disable");
    let mut server = server.on_database(&url).with_config(&config);
    server.cluster().in_two_regions();
    server.restart();
    server.cluster().add_region();
    server.wait_until("both regions are ready", DEADLINE, Server::is_ready);
    let key = server.admin_json(&["key", "create", "--bucket", BUCKET]);
    let half = |name: &str| key[name].as_str().unwrap();
    let root = server.client_of("g2");
    let west = Client::new(root.address, half("access_key"), half("secret_key"));
    root.create_bucket(BUCKET);
    let film = Random::new(1).bytes(2 << 20);
    let encrypted =
        Call::object("PUT", BUCKET, "film").header("x-amz-server-side-encryption", "AES256");
    west.expect(200, &encrypted.body(&film));
    put(&west, "k", b"old");
    server.admin_does(&["bucket", "read-mode", BUCKET, "local"]);
    let gateway = server.cluster().process("g2");
    let (probes, position) = (
        gateway.admin,
        gateway.config().with_file_name("data/leader-position"),
    );
    server.wait_until("the position is saved", DEADLINE, |_| position.exists());
    let is_local = |_: &Server| {
        let response = west.try_send(&Call::object("GET", BUCKET, "k"));
        response.is_ok_and(|it| it.header(READ) == Some("local"))
    };
    server.wait_until("the default applies", DEADLINE, is_local);

    // Requests in flight fail as soon as the partition is detected, without waiting for their
    // deadline.
    leader.delay_answers(SILENCE);
    let write = Call::object("PUT", BUCKET, "refused").body(b"new");
    thread::scope(|scope| {
        scope.spawn(|| west.expect(503, &get("k", "strong")));
        scope.spawn(|| west.expect(503, &write));
    });
    let ready = http::get(probes, "/readyz").unwrap();
    assert!(
        ready.status == 200 && ready.shown().contains("cut off"),
        "{}",
        ready.shown()
    );
    let log = server.cluster().process("g2").log();
    assert!(!log.contains("no response within"), "{log}");
    assert_served(&west, &get("k", "local"), "local", b"old");

    let gateway = server.cluster().process("g2");
    gateway.kill();
    gateway.restart();
    server.wait_until("it serves local reads", DEADLINE, is_local);
    assert_served(&west, &get("film", "local"), "local", &film);
    assert_served(&root, &get("k", "local"), "local", b"old");
    assert_archive(&west, &get_objects("k"), "local", b"old");
    west.expect(200, &Call::new("GET", "/films").query("list-type", "2"));
    west.signing(|signer| signer.secret_key.push('x'))
        .expect(403, &get("k", "local"));
    for call in [get("k", "strong"), get("k", "bounded=1h"), write] {
        west.expect(503, &call);
    }
    for (path, status) in [("/readyz", 200), ("/readyz?writes", 503)] {
        assert_eq!(http::get(probes, path).unwrap().status, status, "{path}");
    }

    // A standby that is behind the leader position that the gateway has seen serves no reads.
    let gateway = server.cluster().process("g2");
    assert!(gateway.stop());
    let saved = fs::read_to_string(&position).unwrap();
    let mut fields = Vec::from_iter(saved.split('.'));
    fields[3] = "ffffffffffff";
    fs::write(&position, fields.join(".")).unwrap();
    let refusals = |log: String| log.matches("lacks changes that the leader had").count();
    let before = refusals(gateway.log());
    gateway.restart();
    server.wait_until("the standby is refused", DEADLINE, |it| {
        refusals(it.log()) > before
    });
    thread::sleep(Duration::from_secs(3));
    assert!(west.try_send(&get("k", "local")).is_err());
    assert_eq!(http::get(probes, "/readyz").unwrap().status, 503);

    let gateway = server.cluster().process("g2");
    assert!(gateway.stop());
    fs::write(&position, saved).unwrap();
    gateway.restart();
    server.wait_until("it serves local reads", DEADLINE, is_local);

    // A join that fails halfway is repeated, and local reads continue meanwhile.
    let lock = "BEGIN; LOCK processes IN SHARE MODE; SELECT pg_sleep(200)";
    let locker = format!("FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query = '{lock}'");
    let mut download = thread::scope(|scope| {
        scope.spawn(|| pair.ask("postgres", lock));
        server.wait_until("it is locked", DEADLINE, |_| {
            pair.sql("postgres", &format!("SELECT COUNT(*) {locker}"))
                .trim()
                == "1"
        });
        leader.heal();
        server.wait_until("the join has failed", 2 * DEADLINE, |it| {
            assert_served(&west, &get("k", "local"), "local", b"old");
            it.log().contains("while joining the cluster")
        });
        let mut download = BufReader::new(http::connect(west.address).unwrap());
        let request = west.signed(&get("film", "local"));
        download.get_mut().write_all(&request).unwrap();
        download.fill_buf().unwrap();
        pair.sql(
            "postgres",
            &format!("SELECT pg_terminate_backend(pid) {locker}"),
        );
        download
    });
    server.wait_until("it has joined", 2 * DEADLINE, |_| {
        let write = Call::object("PUT", BUCKET, "k").body(b"new");
        west.try_send(&write).is_ok_and(|it| it.status == 200)
    });
    assert_served(&west, &get("k", "strong"), "strong", b"new");

    // A stop also waits for the requests from before the join.
    let gateway = server.cluster().process("g2");
    thread::scope(|scope| {
        scope.spawn(|| assert!(gateway.stop()));
        thread::sleep(Duration::from_secs(3));
        assert!(http::read_response(&mut download, "GET").unwrap().body == film);
    });
}
