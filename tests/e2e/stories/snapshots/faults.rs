//! Every snapshot and fork stays as the model has it, whatever moves or frees bytes. In the end all bytes are freed.
//!
//! A failure prints its seed. `HOLDFAST_SNAPSHOT_SEED` repeats one.

use std::time::Duration;

use serde_json::Value;

use super::crash::kill_under_load;
use super::model::{Kind, Model};
use super::state::KEYS;
use super::writes::LARGE_LEN;
use super::{on_bucket, text};
use crate::stories::model::faults::data_files;
use crate::support::lab::{eventually, wait_until};
use crate::support::server::Server;
use crate::support::xml::Element;

const PLAIN: &str = "plain";
const VERSIONED: &str = "versioned";
const LOCKED: &str = "locked";
const DEADLINE: Duration = Duration::from_secs(120);
/// Random steps before each event.
const STEPS: u64 = 30;

/// Bytes that are released by mistake are gone before the next comparisons.
const CONFIG: &str = "[worker]\ngarbage_grace_seconds = 1\ninventory_period_seconds = 2\n\
    unknown_age_seconds = 5\nquarantine_seconds = 1\n[storage_node]\npacked_bytes = 131072\n";

#[derive(Debug, Clone, Copy)]
enum Engine {
    Sqlite,
    Postgres,
}

#[test]
fn history_agrees_with_the_model_on_sqlite() {
    story(Engine::Sqlite, 0);
}

#[test]
fn history_agrees_with_the_model_on_postgres() {
    story(Engine::Postgres, 1);
}

fn story(engine: Engine, seed_offset: u64) {
    let setting = |name| Some(std::env::var(name).ok()?.parse::<u64>().expect("a number"));
    let of_run = setting("HOLDFAST_SEED").unwrap_or(1) + seed_offset;
    let seed = setting("HOLDFAST_SNAPSHOT_SEED").unwrap_or(of_run);
    println!("seed {seed}: snapshots on {engine:?}");
    let server = Server::prepare("snapshots").on_sqlite().with_config(CONFIG);
    let server = server.with_environment("HOLDFAST_LIFECYCLE_DAY_SECONDS", "1");
    let mut server = match engine {
        Engine::Sqlite => server,
        Engine::Postgres => server.on_postgres(),
    };
    server.restart();
    let model = &mut Model::new(&server, seed);

    restores_and_forks(model);
    for _ in 0..2 {
        model.steps(STEPS);
        kill_under_load(&mut server, model);
    }
    model.compare("after kill -9");
    lifecycle(&server, model);
    reencode(&mut server, model);
    rotate_master_key(&mut server, model);
    object_lock(model);
    let mut server = back_up_and_restore(server, engine, model);
    delete_everything(&mut server, model);
}

/// The cases that random steps might miss.
fn restores_and_forks(model: &mut Model) {
    model.create_bucket(PLAIN, Kind::Unversioned);
    model.create_bucket(VERSIONED, Kind::Versioned);
    for bucket in [PLAIN, VERSIONED] {
        for key in &KEYS[..9] {
            model.put(bucket, key, if *key == "a/1" { LARGE_LEN } else { 900 });
        }
    }
    // A fork inherits from a snapshot that is deleted at once. Only the fork holds the large upload.
    let first_part = model.random.bytes(5 << 20);
    model.upload(PLAIN, "parts", Some(&first_part));
    let base = model.snapshot(PLAIN);
    model.delete(PLAIN, "parts");
    let fork = model.fork(PLAIN, &base);
    model.delete_snapshot(PLAIN, &base);
    for bucket in [PLAIN, VERSIONED, &fork] {
        let snapshot = model.snapshot(bucket);
        (0..15).for_each(|_| model.random_write(bucket));
        model.diff(bucket, &snapshot);
        let undo = model.restore(bucket, &snapshot, "", false);
        model.restore(bucket, &undo, "", false);
    }
    model.write_and_delete_the_version(VERSIONED, "a");
    model.delete(&fork, "parts");
    model.delete_snapshots_of(&fork);
    let snapshot = model.snapshot(&fork);
    let second = model.fork(&fork, &snapshot);
    (0..10).for_each(|_| model.random_write(&second));
    model.detach(&fork);
    model.compare("after restores and forks");
}

/// Expires `b/`, with all noncurrent versions, and moves `a/` to another layout.
fn lifecycle(server: &Server, model: &mut Model) {
    const RULES: &str = "<LifecycleConfiguration>\
        <Rule><Filter><Prefix>b/</Prefix></Filter><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>\
        <Rule><Filter/><Status>Enabled</Status>\
        <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration></Rule>\
        <Rule><Filter><And><Prefix>a/</Prefix><ObjectSizeGreaterThan>1</ObjectSizeGreaterThan></And></Filter>\
        <Status>Enabled</Status><Transition><Days>0</Days><StorageClass>GLACIER</StorageClass></Transition></Rule>\
        </LifecycleConfiguration>";
    model.steps(STEPS);
    server.admin_does(&words(
        "policy create glacier --erasure 2+2 --small-objects-below 0 --force",
    ));
    for bucket in [PLAIN, VERSIONED] {
        model.put(bucket, "b/1", 80_000);
        model.put(bucket, "a/2", 80_000);
        model.snapshot(bucket);
        model.configure(bucket, "lifecycle", RULES);
    }
    for bucket in [PLAIN, VERSIONED] {
        eventually("the lifecycle rules have been applied", || {
            let list = on_bucket("GET", bucket).flag("versions");
            let page = Element::parse(&model.client.expect(200, &list).body);
            let is_pending = |it: &&Element| {
                let (key, size) = (
                    it.text_of("Key"),
                    it.text_of("Size").parse::<u64>().unwrap(),
                );
                let is_hot =
                    key.starts_with("a/") && size > 1 && it.text_of("StorageClass") != "GLACIER";
                is_hot || key.starts_with("b/") || it.text_of("IsLatest") == "false"
            };
            let pending = page.all("Version").find(is_pending);
            pending.map_or(Ok(()), |it| Err(format!("{it:?}")))
        });
        model.send(204, &on_bucket("DELETE", bucket).flag("lifecycle"));
        model
            .bucket(bucket)
            .present
            .retain(|key, _| !key.starts_with("b/"));
    }
    model.compare("after lifecycle expiry and transition");
}

/// Moves every blob to a new layout, also those that only history holds.
fn reencode(server: &mut Server, model: &mut Model) {
    const LAYOUT: &str = "--erasure 3+2 --small-objects-below 0 --force";
    model.steps(STEPS);
    server.admin_does(&words(&format!("policy create narrow {LAYOUT}")));
    server.admin_does(&words(&format!("policy update glacier {LAYOUT}")));
    for bucket in model.bucket_names() {
        server.admin_does(&["bucket", "set-policy", &bucket, "narrow"]);
    }
    let mut moved = 0;
    for bucket in model.bucket_names() {
        server.admin_does(&["bucket", "reencode", &bucket]);
        server.wait_until("the re-encode has ended", DEADLINE, |server| {
            let status = server.admin_json(&["bucket", "reencode", "status", &bucket]);
            assert_eq!(status["failed"]["count"], 0, "{status:#}");
            status["state"] == "done"
        });
        let status = server.admin_json(&["bucket", "reencode", "status", &bucket]);
        moved += status["moved"]["count"].as_u64().unwrap();
    }
    assert!(moved > 0);
    // Only 3+2 has five fragments, and the old placements go after the grace period.
    await_verification(server, "the old layouts are gone", |looked| {
        looked["fragments"].as_u64().unwrap() % 5 == 0
    });
    model.compare("after a re-encode");
}

fn rotate_master_key(server: &mut Server, model: &mut Model) {
    model.steps(STEPS);
    let keys = |server: &Server| server.admin_json(&["master-key", "list"])["keys"].clone();
    let old = text(&keys(server)[0]["id"]);
    server.admin_does(&["master-key", "rotate"]);
    server.wait_until("no blob needs the old key", DEADLINE, |server| {
        let keys = keys(server);
        let mut keys = keys.as_array().unwrap().iter();
        keys.any(|it| it["id"] == *old && it["blobs"] == 0)
    });
    server.admin_does(&["master-key", "retire", &old]);
    // No process remembers the old key afterwards.
    assert!(server.stop(), "{}", server.log_end());
    server.restart();
    model.compare("after the master key was retired");
}

/// A restore adds versions and markers, and removes no locked version.
fn object_lock(model: &mut Model) {
    model.create_bucket(LOCKED, Kind::Locked);
    (0..10).for_each(|_| model.random_write(LOCKED));
    let snapshot = model.snapshot(LOCKED);
    (0..10).for_each(|_| model.random_write(LOCKED));
    model.write_and_delete_the_version(LOCKED, "a");
    let before = versions(model, LOCKED);
    model.restore(LOCKED, &snapshot, "", false);
    let after = versions(model, LOCKED);
    assert!(
        before.iter().all(|it| after.contains(it)),
        "{before:?} {after:?}"
    );
    model.trim_snapshots();
    model.compare("with object lock");
}

/// All history is deleted after the backup, and must be back after its restore.
fn back_up_and_restore(mut server: Server, engine: Engine, model: &mut Model) -> Server {
    model.steps(STEPS);
    let file = server.data().with_file_name("backup.image");
    let file = file.to_str().unwrap();
    let backup = server.admin_json(&["metadata", "backup", "--to", file]);
    let known = model.buckets.clone();
    delete_history(model);
    server.kill();
    match engine {
        Engine::Sqlite => server.metadata_offline(&["restore", file]),
        Engine::Postgres => {
            server = server.on_postgres();
            let url = server.variable("HOLDFAST_METADATA_URL");
            server.metadata_offline(&["restore", file, "--into", &url])
        }
    };
    server.restart();
    model.buckets = known;
    server.admin_does(&["metadata", "reconcile"]);
    server.admin_does(&["metadata", "reconcile", "--confirm"]);
    server.admin_does(&["metadata", "backups", "forget", &text(&backup["id"])]);
    // New snapshots must sort after the restored ones.
    model.snapshot(PLAIN);
    (0..10).for_each(|_| model.random_write(PLAIN));
    model.compare("after the metadata was restored");
    server.verify_live(&["--deep"]).assert_whole("with history");
    server
}

fn delete_history(model: &mut Model) {
    while let Some(fork) = model.forks().iter().find(|it| model.is_leaf_fork(it)) {
        model.delete_fork(fork);
    }
    for bucket in model.bucket_names() {
        model.delete_snapshots_of(&bucket);
    }
    model.admin.await_document("forks", |it| {
        it["forks"]
            .as_array()
            .unwrap()
            .iter()
            .all(|it| it["state"] == "detached")
    });
    for bucket in model.bucket_names() {
        let is_empty = |it: &Value| it["kept"]["count"] == 0 && it["kept"]["bytes"] == 0;
        model
            .admin
            .await_document(&format!("buckets/{bucket}/history"), is_empty);
    }
}

fn delete_everything(server: &mut Server, model: &mut Model) {
    delete_history(model);
    model.compare("after all history was deleted");
    for bucket in model.bucket_names() {
        let versions = versions(model, &bucket);
        if !versions.is_empty() {
            model.delete_objects(&bucket, &versions.concat());
        }
    }
    await_verification(server, "no fragment is left", |looked| {
        ["versions", "fragments", "unplaced_fragments"]
            .iter()
            .all(|it| looked[*it] == 0)
    });
    wait_until("no fragment file is left", || {
        (1..=6).all(|drive| data_files(&server.drive(drive).join("fragments")).is_empty())
    });
    for bucket in model.bucket_names() {
        model.send(204, &on_bucket("DELETE", &bucket));
    }
    server.end_whole(DEADLINE);
}

/// The versions and delete markers of a bucket, as `Object` elements of DeleteObjects.
fn versions(model: &Model, bucket: &str) -> Vec<String> {
    let list = on_bucket("GET", bucket).flag("versions");
    let page = Element::parse(&model.client.expect(200, &list).body);
    assert_eq!(page.text_of("IsTruncated"), "false");
    let element = |it: &Element| {
        let (key, id) = (it.text_of("Key"), it.text_of("VersionId"));
        format!("<Object><Key>{key}</Key><VersionId>{id}</VersionId></Object>")
    };
    page.all("Version")
        .chain(page.all("DeleteMarker"))
        .map(element)
        .collect()
}

/// Verifies the store until its counts satisfy `holds`. No verification may find anything broken.
fn await_verification(server: &Server, what: &str, holds: impl Fn(&Value) -> bool) {
    eventually(what, || {
        let verified = server.verify_live(&["--quick"]);
        assert!(verified.clean, "{:#}", verified.report);
        let looked = &verified.report["looked"];
        holds(looked)
            .then_some(())
            .ok_or_else(|| looked.to_string())
    });
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}
