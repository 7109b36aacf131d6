//! Tests the database as `docker/cluster` sets it up, with real Patroni and etcd. No failure of
//! Patroni or etcd loses an acknowledged write or causes a stale read.

use std::thread;
use std::time::Duration;

use super::load::Load;
use super::{CONFIG, DEADLINE, seeds};
use crate::support::admin;
use crate::support::client::Call;
use crate::support::patroni::Patroni;
use crate::support::server::Server;
use crate::support::verdict::VerdictWatch;

/// Longer than the TTL of the leader key in etcd.
const TTL: Duration = Duration::from_secs(22);

#[test]
#[ignore = "long: use tests/run"]
fn f34_f38_patroni_and_etcd_fail_in_turn() {
    let Some(mut patroni) = Patroni::start() else {
        return;
    };
    let server = Server::prepare("patroni").in_cluster();
    let server = server.on_database(&patroni.url());
    let mut server = server.with_config(CONFIG);
    server.restart();
    let seed = seeds().start;
    let verdict = VerdictWatch::of(&mut server);
    let load = Load::new(server.client(), seed).at_ease();
    load.during(|load| {
        load.await_each_kind("before");

        println!("F34: a copy of the log is no standby");
        server.client().create_bucket("f34");
        // On a slow machine the standbys are down for longer than a write waits for them (F31).
        load.allowing_failed_writes(|| {
            patroni.stop_standbys();
            let copy = patroni.copy_log();
            thread::scope(|scope| {
                let put = Call::object("PUT", "f34", "key").body(b"on two servers");
                let client = server.client();
                let written = scope.spawn(move || {
                    (0..4)
                        .map(|_| client.send(&put).status)
                        .find(|&status| status != 503)
                });
                thread::sleep(Duration::from_secs(3));
                assert!(!written.is_finished(), "no standby has it");
                let status = admin::run(server.admin, &["status", "--check", "--json"]);
                let text = String::from_utf8_lossy(&status.stdout);
                assert!(text.contains("no-database-standby"), "{status:?}");
                patroni.start_again();
                assert_eq!(written.join().unwrap(), Some(200));
            });
            drop(copy);
            patroni.await_standbys();
        });
        load.await_each_kind("with standbys again");

        println!("F36: the leader hands over");
        patroni.switch_over();
        load.await_each_kind("after a planned switchover");
        patroni.await_standbys();

        println!("F35: the leader's Patroni stands still, and one etcd is dead");
        patroni.kill_etcds(1);
        let former = patroni.leader().expect("there is a leader");
        patroni.signal(former, "STOP");
        patroni.await_leader_after(former);
        load.await_each_kind("while the former leader still thinks that it leads");

        println!("F37: the former leader comes back");
        patroni.signal(former, "CONT");
        patroni.await_standbys();
        load.await_each_kind("with the former leader as a standby");

        println!("F38: two of three etcd are dead");
        patroni.kill_etcds(2);
        thread::sleep(TTL);
        load.await_each_kind("without a majority of etcd");
        patroni.start_again();
    });
    load.check();
    verdict.end();
    server.finish_and_verify(DEADLINE);
}

#[test]
#[ignore = "long: use tests/run"]
fn f36_a_leader_whose_shutdown_hangs_is_replaced() {
    let Some(patroni) = Patroni::start() else {
        return;
    };
    patroni.await_standbys();
    patroni.switch_over_with_hanging_shutdown();
    patroni.await_standbys();
}

#[test]
#[ignore = "long: use tests/run"]
fn f28_a_standby_that_lacks_acknowledged_writes_is_not_promoted() {
    let Some(mut patroni) = Patroni::start() else {
        return;
    };
    let server = Server::prepare("lagging-standby").on_sqlite();
    let mut server = server.on_database(&patroni.url());
    server.restart();
    server.client().create_bucket("films");
    patroni.start_monitors();
    let leader = patroni.leader().expect("there is a leader");
    let (confirming, lagging) = ((leader + 1) % 3, (leader + 2) % 3);
    patroni.hold_back(leader, lagging);
    let keys = (0..20).map(|it| it.to_string());
    for key in keys.clone() {
        server.client().put("films", &key, key.as_bytes());
    }
    patroni.stop_standby(leader, confirming);

    // The former leader returns empty and clones the lagging standby, so it must not count as proof
    // that this standby is current.
    patroni.destroy(leader);
    patroni.start_server(leader);
    patroni.await_election(lagging);
    patroni.await_election(leader);
    patroni.start_server(confirming);
    patroni.await_election(confirming);
    patroni.await_standbys();

    server.wait_until("it serves again", DEADLINE, |it| {
        it.client().get("films", "0").status != 503
    });
    for key in keys {
        let object = server.client().get("films", &key);
        assert_eq!(object.body, key.as_bytes(), "{}", object.shown());
    }
}
