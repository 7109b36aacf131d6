//! `holdfast verify` on real drives. A healthy store verifies clean, whether it is stopped, running
//! or under writes. Each kind of damage is reported with the invariant that it breaks and the
//! object's name.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::support::client::{Call, Client};
use crate::support::drives::{data_files, write_in_place};
use crate::support::random::Random;
use crate::support::server::{Server, binary};

const DEADLINE: Duration = Duration::from_secs(60);
const BUCKET: &str = "verified";

fn put_objects(client: &Client) -> Vec<(String, Vec<u8>)> {
    client.create_bucket(BUCKET);
    let mut random = Random::new(11);
    let mut objects = Vec::new();
    for len in [0, 1, 5000, 65_536, 1_700_000, 3_000_000] {
        let key = format!("object/{len}");
        let body = random.bytes(len);
        client.put(BUCKET, &key, &body);
        objects.push((key, body));
    }
    let source = format!("/{BUCKET}/object/1700000");
    let copy = Call::object("PUT", BUCKET, "copy").header("x-amz-copy-source", &source);
    client.expect(200, &copy);
    client.put(BUCKET, "gone", &random.bytes(400_000));
    client.expect(204, &Call::object("DELETE", BUCKET, "gone"));
    objects
}

fn fragment_files(server: &Server, drive: usize) -> Vec<PathBuf> {
    let mut files = data_files(&server.drive(drive));
    files.retain(|path| path.to_string_lossy().contains("/fragments/"));
    files
}

#[test]
#[ignore = "long: use tests/run"]
fn a_sound_store_is_clean_stopped_and_live_and_is_not_changed() {
    let mut server = Server::start("verify-clean");
    put_objects(&server.client());
    server.wait_until_intact(DEADLINE);
    for flags in [&["--quick"][..], &[], &["--deep"]] {
        server.verify_live(flags).assert_whole("live");
    }
    // Verification must not clean up the files that a crash left.
    server.kill();
    fs::write(server.drive(2).join("staging").join("left"), b"half").unwrap();
    let before = tree(&server);
    for flags in [&["--quick"][..], &[], &["--deep"]] {
        let verified = server.verify(flags);
        verified.assert_whole("stopped");
        assert_eq!(verified.report["looked"]["versions"], 7);
        let hashed = if flags == ["--deep"] { 7 } else { 0 };
        assert_eq!(verified.report["looked"]["hashed"], hashed);
    }
    assert_eq!(
        tree(&server),
        before,
        "a look changes nothing on the drives"
    );
}

/// Every file of the drives with its bytes.
fn tree(server: &Server) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files: Vec<_> = (1..=6)
        .flat_map(|drive| data_files(&server.drive(drive)))
        .map(|path| (path.clone(), fs::read(&path).unwrap()))
        .collect();
    files.sort();
    files
}

#[test]
#[ignore = "long: use tests/run"]
fn a_served_store_is_not_opened_twice_and_an_empty_folder_is_no_store() {
    let server = Server::start("verify-busy");
    let run = |data: &std::path::Path| {
        let output = Command::new(binary())
            .arg("verify")
            .arg("--data")
            .arg(data)
            .output()
            .unwrap();
        assert!(!output.status.success());
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let said = run(&server.data());
    assert!(said.contains("holdfast admin verify"), "{said}");
    let empty = server.data().with_file_name("empty");
    let said = run(&empty);
    assert!(said.contains("there is no store in"), "{said}");
    assert!(!empty.exists(), "and none is made");
}

/// Flips a bit in the middle of a drive's newest metadata image. Returns whether it has one.
fn damage_image(server: &Server, drive: usize) -> bool {
    damage_image_at(server, drive, |len| len / 2)
}

fn damage_image_at(server: &Server, drive: usize, offset: fn(usize) -> usize) -> bool {
    let files = data_files(&server.drive(drive)).into_iter();
    let Some(image) = files
        .filter(|path| path.to_string_lossy().contains("/metadata/image-"))
        .max()
    else {
        return false;
    };
    let mut bytes = fs::read(&image).unwrap();
    let at = offset(bytes.len());
    bytes[at] ^= 1;
    fs::write(image, bytes).unwrap();
    true
}

#[test]
#[ignore = "long: use tests/run"]
fn rot_in_the_journal_is_told() {
    let mut server = Server::start("verify-journal");
    put_objects(&server.client());
    server.wait_until_intact(DEADLINE);
    assert!(server.stop(), "it stops well");
    let holders: Vec<usize> = (1..=6)
        .filter(|drive| damage_image(&server, *drive))
        .collect();
    assert_eq!(holders.len(), 3, "the journal is on M+1 drives");
    let verified = server.verify(&[]);
    assert_eq!(verified.broken("Journal"), 3, "{:#}", verified.report);
    assert!(damage_image(&server, holders[0]), "the same bit again");
    let verified = server.verify(&[]);
    assert!(verified.clean, "{:#}", verified.report);
    assert_eq!(verified.degraded(), 2, "{:#}", verified.report);
}

fn journal_is_intact(server: &Server) -> bool {
    let verified = server.verify_live(&["--deep"]);
    verified.clean && verified.degraded() == 0
}

#[test]
#[ignore = "long: use tests/run"]
fn f87_a_damaged_journal_is_repaired_after_a_verification_and_after_a_start() {
    let mut server = Server::prepare("repair-journal").on_sqlite();
    server.restart();
    server.client().create_bucket("films");
    server.client().put("films", "k", b"kept");
    let journal = |server: &Server| server.admin_json(&["status"])["journal"].clone();
    let damage = |server: &Server, count: usize| {
        // Opening an image checks only its beginning.
        let damaged = (1..=6).filter(|drive| damage_image_at(server, *drive, |len| len - 1));
        assert_eq!(damaged.take(count).count(), count);
    };
    // Damage the images on all three journal drives, and then on only one.
    for count in [3, 1] {
        let before = journal(&server);
        damage(&server, count);
        assert!(!journal_is_intact(&server));
        let after = journal(&server);
        let is_noticed = after["state"] == "degraded" || after["term"] != before["term"];
        assert!(is_noticed, "{after:#}");
        server.wait_until("the journal is repaired", DEADLINE, |server| {
            journal(server)["state"] == "whole" && journal_is_intact(server)
        });
    }

    let holders = journal(&server)["holders"].as_array().unwrap().clone();
    assert!(server.stop(), "it stops well");
    damage(&server, 3);
    assert_eq!(server.verify(&["--deep"]).broken("Journal"), 3);
    let logged = server.log().len();
    server.restart();
    server.wait_until("the start has replaced the images", DEADLINE, |server| {
        let log = server.log().split_off(logged);
        let is_found = |drive: &str| {
            log.lines()
                .any(|line| line.contains("journal is damaged") && line.contains(drive))
        };
        holders
            .iter()
            .all(|drive| is_found(drive.as_str().unwrap()))
            && journal(server)["state"] == "whole"
    });
    server.kill();
    fs::remove_dir_all(server.data().join("metadata")).unwrap();
    server.restart();
    assert_eq!(server.client().get("films", "k").body, b"kept");
}

/// Returns a path outside the drives folder, where the server won't find the drive by its identity.
fn removed_path(server: &Server, drive: usize) -> PathBuf {
    server.data().with_file_name(format!("away-{drive}"))
}

#[test]
#[ignore = "long: use tests/run"]
fn damage_on_the_drives_is_told_with_the_object_it_concerns() {
    let mut server = Server::start("verify-damage");
    let objects = put_objects(&server.client());
    server.wait_until_intact(DEADLINE);
    assert!(server.stop(), "it stops well");

    // With one fragment missing, the store is degraded but still verifies clean.
    let gone = fragment_files(&server, 1).remove(0);
    fs::remove_file(&gone).unwrap();
    let verified = server.verify(&[]);
    assert!(verified.clean, "{:#}", verified.report);
    assert_eq!(verified.degraded(), 1);

    // Swap two fragment files, so that each has the other's header.
    let files = fragment_files(&server, 2);
    let swap = files[0].with_extension("swap");
    fs::rename(&files[0], &swap).unwrap();
    fs::rename(&files[1], &files[0]).unwrap();
    fs::rename(&swap, &files[1]).unwrap();
    let verified = server.verify(&[]);
    assert!(!verified.clean);
    assert_eq!(verified.broken("I8"), 2, "{:#}", verified.report);
    let first = &verified.report["broken"]["first"][0];
    assert!(!first["objects"][0]["key"].is_null(), "{first:#}");

    // Only a deep verification reads the bytes and can find corruption.
    let rotten = fragment_files(&server, 5).pop().unwrap();
    let at = fs::metadata(&rotten).unwrap().len() - 1;
    let byte = fs::read(&rotten).unwrap()[at as usize];
    write_in_place(&rotten, &[byte ^ 1], at);
    let before = server.verify(&[]).degraded();
    assert!(server.verify(&["--deep"]).degraded() >= before);

    // With three drives missing, objects are unreadable.
    for drive in [3, 4, 6] {
        let folder = server.drive(drive);
        fs::rename(&folder, removed_path(&server, drive)).unwrap();
    }
    let verified = server.verify(&["--quick"]);
    assert!(!verified.clean);
    assert!(verified.broken("I1") >= 3, "{:#}", verified.report);
    for drive in [3, 4, 6] {
        let folder = server.drive(drive);
        fs::rename(removed_path(&server, drive), &folder).unwrap();
    }
    // Degraded objects are still served.
    server.restart();
    for (key, body) in &objects {
        assert!(server.client().get(BUCKET, key).body == *body, "{key}");
    }
    server.kill();
}

#[test]
#[ignore = "long: use tests/run"]
fn rows_that_were_tampered_with_are_told() {
    let mut server = Server::start("verify-rows");
    // The change log has no readers, so its rows would be pruned within seconds.
    server.admin_does(&["worker", "pause", "change-log"]);
    put_objects(&server.client());
    assert!(server.stop(), "it stops well");
    let database = server.data().join("metadata").join("holdfast.db");
    let statement = "UPDATE versions SET etag = '00000000000000000000000000000000' \
                     WHERE key = CAST('object/5000' AS BLOB); \
                     DELETE FROM changes WHERE key = CAST('copy' AS BLOB);";
    let python = "import sqlite3, sys; d = sqlite3.connect(sys.argv[1]); \
                  d.executescript(sys.argv[2]); d.commit(); d.close()";
    let changed = Command::new("python3")
        .args(["-c", python])
        .arg(&database)
        .arg(statement)
        .status()
        .unwrap();
    assert!(changed.success());
    let verified = server.verify(&["--deep"]);
    assert!(!verified.clean);
    assert_eq!(verified.broken("I2"), 1, "{:#}", verified.report);
    assert_eq!(verified.broken("I12"), 1, "{:#}", verified.report);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_live_store_under_load_is_never_called_broken() {
    let mut server = Server::prepare("verify-load").with_config(
        "[worker]\ngarbage_grace_seconds = 0\ninventory_period_seconds = 1\n\
         unknown_age_seconds = 5\nquarantine_seconds = 1\n",
    );
    server.restart();
    let client = server.client();
    client.create_bucket(BUCKET);
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for writer in 0..3 {
            let (client, stop) = (&client, &stop);
            scope.spawn(move || {
                let mut random = Random::new(writer);
                while !stop.load(Ordering::SeqCst) {
                    let key = format!("key/{}", random.below(8));
                    if random.percent(25) {
                        client.send(&Call::object("DELETE", BUCKET, &key));
                    } else {
                        let len = random.between(0, 400_000) as usize;
                        client.put(BUCKET, &key, &random.bytes(len));
                    }
                }
            });
        }
        let looks = scope.spawn(|| {
            for flags in [&["--quick"][..], &[], &["--deep"], &[]] {
                let verified = server.verify_live(flags);
                assert!(verified.clean, "{flags:?}: {:#}", verified.report);
            }
        });
        let looked = looks.join();
        stop.store(true, Ordering::SeqCst);
        looked.unwrap();
    });
    server.finish_and_verify(Duration::from_secs(60));
}
