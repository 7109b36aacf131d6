//! One host name in front of several PostgreSQL servers, as behind HAProxy or a Kubernetes service.

use super::BUCKET;
use crate::stories::cluster::{CONFIG, DEADLINE};
use crate::support::client::Call;
use crate::support::postgres::Pair;
use crate::support::server::Server;

fn await_warning(server: &mut Server, warning: &str) {
    server.wait_until(warning, DEADLINE, |it| {
        it.admin_does(&["status"]).contains(warning)
    });
}

fn await_refusal(server: &mut Server, reason: &str) {
    server.wait_until(reason, DEADLINE, |it| {
        let readiness = it.admin_get("/readyz?writes").unwrap();
        readiness.status == 503 && String::from_utf8_lossy(&readiness.body).contains(reason)
    });
}

fn put(server: &Server, key: &str) -> u16 {
    let call = Call::object("PUT", BUCKET, key).body(key.as_bytes());
    server.client().send(&call).status
}

#[test]
#[ignore = "long: use tests/run"]
fn f89_f95_failover_behind_one_name_loses_nothing_and_never_goes_back() {
    let pair = Pair::start().expect("PostgreSQL is installed");
    pair.lead_to_leader();
    let server = Server::prepare("one-name").on_sqlite();
    let mut server = server.on_database(&pair.balanced_url("postgres", "holdfast"));
    pair.set_standby_names("");
    server = server.with_config("");
    let said = server.start_refused();
    assert!(said.contains("none is synchronous"), "{said}");
    pair.set_standby_names("*");
    server.restart();
    server.client().create_bucket(BUCKET);
    pair.set_standby_names("");
    await_warning(&mut server, "none is synchronous");
    assert!(server.stop(), "it stops well");

    let config = server.config().unwrap().to_owned();
    std::fs::write(&config, "[metadata]\nfailover = \"standbys\"\n").unwrap();
    let said = server.start_refused();
    assert!(
        said.contains("synchronous_standby_names is empty"),
        "{said}"
    );
    pair.set_standby_names("*");
    server.restart();
    assert_eq!(put(&server, "before"), 200);
    let recorded = "SELECT count(*) FROM meta WHERE name = 'asynchronous_standby'";
    server.wait_until("the standby counts as synchronous", DEADLINE, |_| {
        pair.ask_standby(recorded).is_ok_and(|it| it == "0")
    });

    // The former leader keeps running, and keeps the connections that it has.
    pair.usurp();
    pair.lead_to_leader();
    server.wait_until("the new leader is used", DEADLINE, |it| {
        put(it, "after") == 200
    });

    pair.lead_to_standby();
    let cut = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
         WHERE application_name = 'holdfast'";
    pair.sql("postgres", cut);
    await_refusal(&mut server, "this process has used timeline 2");
    assert_eq!(server.client().get(BUCKET, "after").status, 503);

    pair.lead_to_leader();
    server.wait_until("it is ready again", DEADLINE, Server::is_ready);
    for key in ["before", "after"] {
        assert_eq!(server.client().get(BUCKET, key).body, key.as_bytes());
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn f93_a_cluster_adds_up_its_connections_and_applies_the_failover_setting() {
    let pair = Pair::start().expect("PostgreSQL is installed");
    let config = format!("{CONFIG}[metadata]\nfailover = \"standbys\"\nconnections = 58\n");
    let server = Server::prepare("connections").in_cluster();
    let mut server = server
        .on_database(&pair.leader_url("postgres"))
        .with_config(&config);
    server.restart();
    server.client().create_bucket(BUCKET);
    await_warning(
        &mut server,
        "(4) may open 240 connections, but PostgreSQL accepts 197",
    );
    pair.set_standby_names("");
    await_refusal(&mut server, "synchronous_standby_names is empty");
    assert_eq!(put(&server, "unsafe"), 503);
}
