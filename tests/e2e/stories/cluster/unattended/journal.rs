//! All database servers are destroyed, and the journal on the drives rebuilds the metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime};

use crate::stories::cluster::operators::rollback::database;
use crate::stories::cluster::regions::{self, copy_to_both, is_all_there};
use crate::stories::cluster::{CONFIG, DEADLINE, start};
use crate::support::client::Call;
use crate::support::cluster::{Process, Role};
use crate::support::lab::{eventually, try_admin, wait_until};
use crate::support::postgres::Pair;
use crate::support::random::Random;
use crate::support::server::{Server, binary, postgres};

const BUCKET: &str = "films";

/// Waits until the status says that each region's drives have everything that is committed now.
pub(in crate::stories::cluster) fn await_journal(server: &Server) {
    let began = std::time::Instant::now();
    eventually("the journal has all changes", || {
        let waited_ms = began.elapsed().as_millis() as u64;
        let status = try_admin(server.admin, &["status"])?;
        let points = status["recovery_points"]
            .as_array()
            .expect("the status has recovery points");
        let is_recent =
            |point: &serde_json::Value| point["age_ms"].as_u64().is_some_and(|it| it <= waited_ms);
        (!points.is_empty() && points.iter().all(is_recent))
            .then_some(())
            .ok_or(format!("{points:?}"))
    });
}

/// Kills every process that uses the database, and replaces it with an empty one.
pub(in crate::stories::cluster) fn destroy_database(server: &mut Server) {
    match server.is_cluster() {
        true => server
            .cluster()
            .processes
            .iter_mut()
            .filter(|it| it.role != Role::Node)
            .for_each(Process::kill),
        false => server.kill(),
    }
    assert!(postgres().run("dropdb", &["--force", "--if-exists", &database(server)]));
    assert!(postgres().run("createdb", &[&database(server)]));
}

/// Runs `recover-backup`, and returns its file and its messages.
fn recover(server: &mut Server, words: &[&str]) -> (String, String) {
    let file = server
        .data()
        .with_file_name("recovered.image")
        .display()
        .to_string();
    fs::remove_file(&file).ok();
    let mut command = Command::new(binary());
    command
        .args(["admin", "metadata", "recover-backup", "--to", &file])
        .args(words);
    match server.is_cluster() {
        true => command.args(
            server
                .cluster()
                .all(Role::Node)
                .map(|it| format!("--node={}={}", it.name, it.listen)),
        ),
        false => command.arg("--data").arg(server.data()),
    };
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        output.status.success() && said.contains("with everything up to 20"),
        "{said}"
    );
    (file, said)
}

/// Fills the empty database from the drives. Returns the messages of `recover-backup`.
pub(in crate::stories::cluster) fn rebuild(server: &mut Server, words: &[&str]) -> String {
    let (file, said) = recover(server, words);
    server.metadata_offline(&[
        "restore",
        &file,
        "--into",
        &server.variable("HOLDFAST_METADATA_URL"),
    ]);
    said
}

/// The copies of each journal file, with their nodes.
fn copies(server: &mut Server) -> BTreeMap<PathBuf, Vec<(String, PathBuf)>> {
    let mut copies = BTreeMap::<_, Vec<_>>::new();
    for node in server.cluster().all(Role::Node) {
        let folders = [1, 2].map(|it| fs::read_dir(node.drive(it).join("journal")));
        for file in folders.into_iter().flatten().flatten().flatten() {
            copies
                .entry(file.file_name().into())
                .or_default()
                .push((node.name.clone(), file.path()));
        }
    }
    copies
}

/// Returns a node that has the first journal file. Waits until each file is on two nodes, because
/// the cluster began with one.
fn first_holder(server: &mut Server) -> String {
    eventually("each file is on two nodes", || {
        let mut all = copies(server);
        let is_spread = |of: &Vec<(String, PathBuf)>| of.iter().any(|it| it.0 != of[0].0);
        match all.values().all(is_spread) {
            true => Ok(all.pop_first().unwrap().1.remove(0).0),
            false => Err(format!("{all:?}")),
        }
    })
}

fn sql(server: &Server, statement: &str) {
    assert!(postgres().run("psql", &["-d", &database(server), "-c", statement]));
}

/// Starts journal maintenance on both workers, because either may hold the lease.
fn run_upkeep(server: &mut Server) {
    for worker in server.cluster().all(Role::Worker) {
        try_admin(worker.admin, &["worker", "run", "journal-upkeep"]).ok();
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn the_drives_rebuild_a_destroyed_database_without_one_node() {
    let mut server = start("journal-rebuild");
    let (client, body) = (server.client(), Random::new(1).bytes(300_000));
    client.create_bucket(BUCKET);
    client.put(BUCKET, "deleted", &body);
    await_journal(&server);
    let holder = first_holder(&mut server);
    server.admin_does(&["snapshot", "create", BUCKET, "before"]);
    client.expect(204, &Call::object("DELETE", BUCKET, "deleted"));
    let versioning = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    client.expect(
        200,
        &Call::new("PUT", "/films")
            .flag("versioning")
            .body(versioning),
    );
    client.put(BUCKET, "versioned", b"first");
    let encrypted =
        Call::object("PUT", BUCKET, "versioned").header("x-amz-server-side-encryption", "AES256");
    client.expect(200, &encrypted.body(&body));
    server.admin_does(&["iam", "user", "create", "ann"]);
    let state = |server: &Server| {
        let versions = server
            .client()
            .expect(200, &Call::new("GET", "/films").flag("versions"));
        (
            String::from_utf8_lossy(&versions.body).into_owned(),
            server.admin_json(&["iam", "user", "list"]),
        )
    };
    let before = state(&server);
    await_journal(&server);

    destroy_database(&mut server);
    server.cluster().process(&holder).kill();
    let said = rebuild(&mut server, &[]);
    assert!(said.contains("only 5 of the cluster's 6"), "{said}");
    server.restart();
    assert_eq!(state(&server), before);
    assert!(client.get(BUCKET, "versioned").body == body);
    assert!(client.get("films--before-s3alias", "deleted").body == body);
    server.admin_does(&["metadata", "reconcile"]);
    server.admin_does(&["metadata", "reconcile", "--confirm"]);
    client.put(BUCKET, "later", &body);
    await_journal(&server);
    server.finish_and_verify(DEADLINE);
}

#[test]
#[ignore = "long: use tests/run"]
fn gateways_write_the_journal_while_all_workers_are_dead() {
    let mut server = start("journal-gateways");
    let client = server.client();
    client.create_bucket(BUCKET);
    await_journal(&server);
    for name in ["w1", "w2"] {
        server.cluster().process(name).kill();
    }
    let keys = Vec::from_iter((0..30).map(|it| it.to_string()));
    for key in &keys {
        client.put(BUCKET, key, key.as_bytes());
    }
    let count = "SELECT COUNT(*) FROM journal_queue";
    wait_until("a gateway has stored the queue", || {
        let mut psql = postgres().client("psql");
        psql.args(["-d", &database(&server), "-XAtc", count]);
        psql.output().unwrap().stdout == b"0\n"
    });
    destroy_database(&mut server);
    rebuild(&mut server, &[]);
    server.restart();
    for key in &keys {
        assert!(client.get(BUCKET, key).body == key.as_bytes(), "{key}");
    }
}

/// No worker lives for the four seconds that it would need to see that the journal's chain has
/// stalled.
#[test]
#[ignore = "long: use tests/run"]
fn a_worker_that_is_killed_repeatedly_continues_the_journal() {
    let mut server = start("journal-restarts");
    let client = server.client().persisting();
    client.create_bucket(BUCKET);
    await_journal(&server);
    let holder = first_holder(&mut server);
    for name in ["w1", "w2", holder.as_str()] {
        server.cluster().process(name).kill();
    }
    let keys = ["first", "second"];
    for key in keys {
        client.put(BUCKET, key, b"bytes");
        // Kill the gateways, which would write the journal in the worker's place.
        for name in ["g1", "g2"] {
            server.cluster().process(name).kill();
        }
        let written = SystemTime::now();
        eventually("the drives have the write", || {
            server.cluster().process("w1").restart();
            std::thread::sleep(Duration::from_millis(2500));
            server.cluster().process("w1").kill();
            let (_, said) = recover(&mut server, &[]);
            let (_, rest) = said.split_once("with everything up to ").unwrap();
            let recovered = humantime::parse_rfc3339(rest.split_once(". ").unwrap().0).unwrap();
            (recovered > written).then_some(()).ok_or(said)
        });
        for name in ["g1", "g2"] {
            server.cluster().process(name).restart();
        }
    }
    destroy_database(&mut server);
    rebuild(&mut server, &[]);
    server.restart();
    for key in keys {
        assert!(client.get(BUCKET, key).body == b"bytes", "{key}");
    }
}

/// After a real database replacement, the drive marks stop a worker within a second. Here the marks
/// still match, which keeps that window open.
#[test]
#[ignore = "long: use tests/run"]
fn the_database_of_a_new_cluster_does_not_reach_the_journal() {
    let mut server = Server::prepare("journal-replaced").on_postgres();
    server.restart();
    server.client().create_bucket(BUCKET);
    server.client().put(BUCKET, "kept", b"bytes");
    await_journal(&server);
    sql(
        &server,
        "UPDATE settings SET value = CAST(value AS JSONB) || jsonb_build_object('cluster', gen_random_uuid()) \
         WHERE name = 'cluster'; DELETE FROM journal_regions",
    );
    wait_until("the writer refuses the database", || {
        let workers = server.admin_json(&["worker", "list"]).to_string();
        workers.contains("does not belong to cluster")
    });
    destroy_database(&mut server);
    rebuild(&mut server, &[]);
    server.restart();
    assert!(server.client().get(BUCKET, "kept").body == b"bytes");
}

#[test]
#[ignore = "long: use tests/run"]
fn serve_recovers_its_last_write_or_an_earlier_time() {
    let mut server = Server::prepare("journal-serve").on_postgres();
    server.restart();
    server.client().create_bucket(BUCKET);
    server.client().put(BUCKET, "early", b"1");
    await_journal(&server);
    let until = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
    server.client().put(BUCKET, "late", b"2");
    assert!(server.stop());
    destroy_database(&mut server);
    assert!(server.start_refused().contains("recover-backup"));
    for (words, late) in [(&[][..], 200), (&["--until", &until], 404)] {
        destroy_database(&mut server);
        rebuild(&mut server, words);
        // The second attempt restores a state from before the first.
        server.metadata_offline(&["claim-drives", &server.variable("HOLDFAST_METADATA_URL")]);
        server.restart();
        assert_eq!(
            ["early", "late"].map(|key| server.client().get(BUCKET, key).status),
            [200, late]
        );
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn one_region_rebuilds_all_metadata() {
    let mut server = regions::start("journal-regions");
    let (east, west) = (server.client_of("g1"), server.client_of("g2"));
    east.create_bucket(BUCKET);
    copy_to_both(&server);
    east.put(BUCKET, "copied", b"bytes");
    is_all_there(&mut server);
    await_journal(&server);
    destroy_database(&mut server);
    server
        .cluster()
        .processes
        .iter_mut()
        .filter(|it| !it.is_west())
        .for_each(Process::kill);
    rebuild(&mut server, &[]);
    server
        .cluster()
        .west()
        .filter(|it| it.role != Role::Node)
        .for_each(Process::start);
    let get = Call::object("GET", BUCKET, "copied");
    wait_until("the west serves", || {
        west.try_send(&get).is_ok_and(|it| it.body == b"bytes")
    });
}

#[test]
#[ignore = "long: use tests/run"]
fn the_journal_continues_after_a_failover_and_without_either_worker() {
    let Some(pair) = Pair::start() else { return };
    let mut server = Server::prepare("journal-failover")
        .in_cluster()
        .on_pair(&pair);
    server.restart();
    let client = server.client().persisting();
    client.create_bucket(BUCKET);
    await_journal(&server);
    client.put(BUCKET, "before", b"bytes");
    pair.kill_leader();
    pair.promote();
    pair.copy_leader();
    for worker in ["w1", "w2"] {
        server.cluster().process(worker).kill();
        client.put(BUCKET, worker, b"bytes");
        await_journal(&server);
        server.cluster().process(worker).restart();
    }
    destroy_database(&mut server);
    server = server.on_postgres();
    rebuild(&mut server, &[]);
    server.restart();
    for key in ["before", "w1", "w2"] {
        assert!(client.get(BUCKET, key).body == b"bytes", "{key}");
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn damaged_and_lost_files_are_replaced_and_obsolete_ones_deleted() {
    // Otherwise a run across midnight keeps the first file for the daily state.
    let config = format!("{CONFIG}unknown_age_seconds = 1\nquarantine_seconds = 1\n");
    let mut server = Server::prepare("journal-upkeep")
        .in_cluster()
        .with_config(&config);
    server.restart();
    server.client().create_bucket(BUCKET);
    await_journal(&server);
    let first = eventually("the first file is on three nodes", || {
        let (_, first) = copies(&mut server).pop_first().unwrap();
        let nodes = BTreeSet::from_iter(first.iter().map(|it| it.0.clone()));
        (nodes.len() >= 3)
            .then_some(first)
            .ok_or(format!("{nodes:?}"))
    });
    let (name, intact) = (
        PathBuf::from(first[0].1.file_name().unwrap()),
        fs::read(&first[0].1).unwrap(),
    );
    fs::write(&first[1].1, b"damaged").unwrap();
    first[2..]
        .iter()
        .for_each(|it| fs::remove_file(&it.1).unwrap());
    let await_copies = |server: &mut Server, without: &str| {
        wait_until("it has three intact copies", || {
            run_upkeep(server);
            let is_good = |it: &&(String, PathBuf)| {
                it.0 != without && fs::read(&it.1).is_ok_and(|it| it == intact)
            };
            copies(server)[&name].iter().filter(is_good).count() >= 3
        });
    };
    await_copies(&mut server, "");
    server.cluster().process(&first[0].0).kill();
    await_copies(&mut server, &first[0].0);
    server.cluster().process(&first[0].0).restart();

    wait_until("two walks make it obsolete", || {
        sql(
            &server,
            r#"UPDATE journal_regions SET progress = CAST(progress AS JSONB) || '{"walked_ms": 0}'"#,
        );
        run_upkeep(&mut server);
        !copies(&mut server).contains_key(&name)
    });
    recover(&mut server, &[]);

    let await_finding = |server: &mut Server, code: &str, age: &str| {
        wait_until(code, || {
            sql(server, age);
            run_upkeep(server);
            server.admin_json(&["status"])["findings"]
                .to_string()
                .contains(code)
        });
    };
    for worker in server.cluster().all(Role::Worker) {
        try_admin(worker.admin, &["worker", "pause", "journal"]).unwrap();
    }
    let old_change = "INSERT INTO settings VALUES (gen_random_uuid(), ''); UPDATE journal_queue SET began_ms = began_ms - 60000";
    await_finding(&mut server, "recovery-point-old", old_change);
    for (_, file) in copies(&mut server).into_values().flatten() {
        fs::remove_file(file).ok();
    }
    await_finding(
        &mut server,
        "no-recovery-point",
        "UPDATE journal_regions SET since_ms = 0",
    );
    server.admin_does(&["worker", "resume", "journal"]);
    await_journal(&server);
    recover(&mut server, &[]);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_drained_drive_stays_until_its_journal_files_are_copied() {
    let mut server = start("journal-drain");
    await_journal(&server);
    for worker in server.cluster().all(Role::Worker) {
        try_admin(worker.admin, &["worker", "pause", "journal-upkeep"]).unwrap();
    }
    let (_, first) = copies(&mut server).pop_first().unwrap();
    first[1..]
        .iter()
        .for_each(|it| fs::remove_file(&it.1).unwrap());
    let drive = first[0].1.ancestors().nth(2).unwrap().to_str().unwrap();
    server.admin_does(&["drive", "drain", drive]);
    let refusal = server.admin_refuses(&["drive", "remove", drive]);
    assert!(
        refusal.contains("files of the metadata journal"),
        "{refusal}"
    );
    server.admin_does(&["worker", "resume", "journal-upkeep"]);
    eventually("it is removed", || {
        try_admin(server.admin, &["drive", "remove", drive])
    });
    fs::remove_file(&first[0].1).unwrap();
    recover(&mut server, &[]);
}
