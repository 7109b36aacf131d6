//! The database fails over under client load, and no acknowledged write is lost.

use std::thread;
use std::time::Duration;

use serde_json::Value;

use super::load::Load;
use super::{CONFIG, DEADLINE, seeds};
use crate::support::findings::await_findings;
use crate::support::http;
use crate::support::postgres::Pair;
use crate::support::random::Random;
use crate::support::server::Server;
use crate::support::verdict::VerdictWatch;

#[test]
#[ignore = "long: use tests/run"]
fn f28_f31_the_database_fails_over_and_waits_for_its_standby() {
    let pair = Pair::start().expect("PostgreSQL is installed");
    for seed in seeds() {
        let mut random = Random::new(seed);
        let mut pause = || thread::sleep(Duration::from_millis(random.between(500, 3000)));
        let server = Server::prepare("database").in_cluster().on_pair(&pair);
        let mut server = server.with_config(CONFIG);
        server.restart();
        let verdict = VerdictWatch::of(&mut server);
        let load = Load::new(server.client(), seed);
        load.during(|load| {
            for when in ["first", "second"] {
                load.await_each_kind(&format!("before the {when} failover"));
                pair.kill_leader();
                pause();
                pair.promote();
                pause();
                pair.copy_leader();
                load.await_each_kind(&format!("after the {when} failover"));
            }
            pair.stop_standby();
            pause();
            pair.start_standby();
            load.await_each_kind("with its standby again");
        });
        load.check();
        assert_outages_are_reported(&mut server, &pair);
        verdict.end();
        server.finish_and_verify(DEADLINE);
    }
}

/// Checks that the status and the alerting metrics report a missing standby and a missing leader.
fn assert_outages_are_reported(server: &mut Server, pair: &Pair) {
    let [gateway, worker] = ["g1", "w1"].map(|name| server.cluster().process(name).admin);
    let status = await_findings(gateway, &[]);
    let servers = status["database_servers"].as_array().unwrap();
    let has_lag = |it: &Value| it["role"] == "standby" && it["lag_bytes"].is_u64();
    assert!(servers.iter().any(|it| it["role"] == "leader"), "{status}");
    assert!(servers.iter().any(has_lag), "{status}");

    pair.stop_standby();
    await_findings(gateway, &["no-database-standby"]);
    pair.start_standby();
    await_findings(gateway, &[]);

    pair.kill_leader();
    await_findings(gateway, &["no-database-leader"]);
    let page = http::get(worker, "/metrics").unwrap();
    let page = String::from_utf8_lossy(&page.body);
    let series = r#"holdfast_finding{code="no-database-leader",level="critical"} 1"#;
    assert!(page.contains(series), "{page}");
    pair.promote();
    pair.copy_leader();
    await_findings(gateway, &[]);
}
