//! Restore drills that are run on request, and their results in the status.

use serde_json::Value;

use super::journal::await_journal;
use crate::stories::cluster::operators::rollback::database;
use crate::stories::cluster::start;
use crate::support::cluster::Role;
use crate::support::lab::{eventually, try_admin};
use crate::support::server::{Server, postgres};

/// Requests a drill from the process at `admin`, and returns the status once it has a new result.
fn drill(admin: std::net::SocketAddr) -> Value {
    let before = try_admin(admin, &["status"]).unwrap()["drills"].clone();
    try_admin(admin, &["worker", "run", "drill"]).unwrap();
    eventually("the drill has a result", || {
        let status = try_admin(admin, &["status"])?;
        let is_new = status["drills"][0].is_object() && status["drills"] != before;
        let workers = status["workers"].to_string();
        is_new.then_some(status).ok_or(workers)
    })
}

fn assert_passes(admin: std::net::SocketAddr) {
    let status = drill(admin);
    let result = &status["drills"][0];
    assert!(
        result["failure"].is_null() && result["covered"].to_string().contains("rows in all tables"),
        "{result}"
    );
    assert!(!status["findings"].to_string().contains("drill-failed"));
}

#[test]
#[ignore = "long: use tests/run"]
fn serve_passes_a_drill_before_and_after_a_restart() {
    let mut server = Server::prepare("drill-serve");
    for bucket in ["first", "second"] {
        server.restart();
        server.client().create_bucket(bucket);
        server.client().put(bucket, "key", b"bytes");
        assert_passes(server.admin);
        server.kill();
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn a_cluster_finds_a_change_that_its_journal_lacks_and_repairs_the_journal() {
    let mut server = start("drill-cluster");
    server.client().create_bucket("films");
    server.client().put("films", "key", b"bytes");
    // Only one of the workers holds the lease.
    for worker in server.cluster().all(Role::Worker) {
        assert_passes(worker.admin);
    }
    let hidden =
        "SET session_replication_role = replica; INSERT INTO settings VALUES ('hidden', '')";
    assert!(postgres().run("psql", &["-d", &database(&server), "-c", hidden]));
    let findings = drill(server.admin)["findings"].to_string();
    assert!(
        findings.contains("drill-failed")
            && findings.contains("1 row of settings only in the database"),
        "{findings}"
    );
    await_journal(&server);
    assert_passes(server.admin);
}
