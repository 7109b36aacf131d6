//! Webhooks over PostgreSQL, whose transaction ids order the change log.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};

use super::receiver::{Receiver, ResponseMode};
use super::{BUCKET, EVERYTHING, LONG, make, notify, queue};
use crate::support::postgres;
use crate::support::server::{Server, postgres};

fn start(name: &str) -> (Server, Receiver) {
    let mut server = Server::prepare(name).on_sqlite().on_postgres();
    server.restart();
    let receiver = Receiver::start(ResponseMode::Good);
    make(&server, "hook", &receiver);
    let client = server.client();
    client.create_bucket(BUCKET);
    client.expect(200, &notify(BUCKET, &queue("all", "hook", &EVERYTHING, "")));
    (server, receiver)
}

fn await_events(server: &mut Server, receiver: &Receiver, key: &str, count: usize) {
    server.wait_until(&format!("{key} has {count} events"), LONG, |_| {
        let events = receiver.taken().into_iter().filter(|it| it.key == key);
        let distinct: BTreeSet<_> = events.map(|it| it.sequencer).collect();
        distinct.len() == count
    });
}

#[test]
#[ignore = "long: use tests/run"]
fn f90_events_continue_after_a_dump_into_another_server() {
    let use_ids =
        "DO $$ BEGIN FOR i IN 1..50000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$";
    assert!(postgres().run("psql", &["-qd", "postgres", "-c", use_ids]));
    let (mut server, receiver) = start("webhooks-dump");
    server.client().put(BUCKET, "delivered", b"1");
    await_events(&mut server, &receiver, "delivered", 1);
    server.admin_does(&["worker", "pause", "webhooks"]);
    server.wait_until("deliveries are paused", LONG, |it| {
        it.admin_does(&["webhook", "list"]).contains("paused")
    });
    server.client().put(BUCKET, "pending", b"2");
    assert!(server.stop(), "it stops well");

    let other = postgres::Server::start().expect("PostgreSQL is installed");
    let dump = server.data().with_file_name("dump").display().to_string();
    assert!(postgres().run("pg_dump", &["-f", &dump, &server.database()]));
    assert!(other.run("psql", &["-qd", "postgres", "-1", "-f", &dump]));
    let mut server = server.on_database(&other.url("postgres", "serve"));
    server.restart();
    server.admin_does(&["worker", "resume", "webhooks"]);
    for key in ["delivered", "new"] {
        server.client().put(BUCKET, key, b"3");
    }
    for (key, count) in [("pending", 1), ("new", 1), ("delivered", 2)] {
        await_events(&mut server, &receiver, key, count);
    }
}

/// Starts a psql session with an open transaction that has an id. It ends when its standard input
/// closes.
fn open_transaction(database: &str) -> Child {
    let mut psql = postgres().client("psql");
    psql.args(["-XAtqd", database]);
    let spawned = psql.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut session = spawned.unwrap();
    let input = session.stdin.as_mut().unwrap();
    writeln!(input, "BEGIN; SELECT pg_current_xact_id();").unwrap();
    let mut output = BufReader::new(session.stdout.as_mut().unwrap());
    assert!(output.read_line(&mut String::new()).unwrap() > 0);
    session
}

#[test]
#[ignore = "long: use tests/run"]
fn f91_only_a_transaction_in_the_same_database_blocks_events_and_status_says_so() {
    let (mut server, receiver) = start("webhooks-transaction");
    let mut elsewhere = open_transaction("postgres");
    server.client().put(BUCKET, "first", b"1");
    await_events(&mut server, &receiver, "first", 1);

    let mut here = open_transaction(&server.database());
    server.client().put(BUCKET, "second", b"2");
    server.wait_until("the status names the cause", LONG, |it| {
        let status = it.admin_does(&["webhook", "status", "hook"]);
        status.contains("by an open transaction") && status.contains("waiting  1")
    });
    here.wait().unwrap();
    await_events(&mut server, &receiver, "second", 1);
    server.wait_until("the status is good", LONG, |it| {
        it.admin_does(&["webhook", "list"]).contains("good")
    });
    elsewhere.wait().unwrap();
}
