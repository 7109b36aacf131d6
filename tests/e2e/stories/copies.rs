//! A copied data folder (`cp -a`) is a separate store. Using it does not affect the original, and
//! it refuses to start if it would.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::support::client::{Call, Client};
use crate::support::random::Random;
use crate::support::server::{ACCESS_KEY, SECRET_KEY, Server, binary};

const BUCKET: &str = "copied";
const DEADLINE: Duration = Duration::from_secs(60);
/// Settings under which deleted data is swept at once.
const QUICK: &str = "[worker]\ngarbage_grace_seconds = 1\n";

type Objects = Vec<(String, Vec<u8>)>;

/// Ten objects, some packed and some in files of their own.
fn fill(client: &Client) -> Objects {
    client.create_bucket(BUCKET);
    let mut random = Random::new(2);
    let lens = [1, 5000, 70_000, 300_000, 2_000_000];
    let objects = (0..10).map(|number| {
        let body = random.bytes(lens[number % lens.len()]);
        (format!("object-{number}"), body)
    });
    let objects: Objects = objects.collect();
    for (key, body) in &objects {
        client.put(BUCKET, key, body);
    }
    objects
}

fn assert_all_read(server: &Server, objects: &[(String, Vec<u8>)]) {
    for (key, body) in objects {
        let answer = server.client().get(BUCKET, key);
        assert_eq!(answer.status, 200, "{key}: {}", answer.shown());
        assert!(answer.body == *body, "{key} has other bytes");
    }
}

fn copy_data(from: &Server, to: &Server) {
    let copied = Command::new("cp")
        .arg("-a")
        .args([from.data(), to.data()])
        .status();
    assert!(copied.unwrap().success());
}

/// Starts a server that must refuse to start, and returns its error output.
fn refused(server: &Server) -> String {
    let output = Command::new(binary())
        .arg("serve")
        .arg("--data")
        .arg(server.data())
        .args(["--listen", &server.s3.to_string()])
        .args(["--admin-listen", &server.admin.to_string()])
        .env("HOLDFAST_ACCESS_KEY", ACCESS_KEY)
        .env("HOLDFAST_SECRET_KEY", SECRET_KEY)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(!output.status.success(), "it was served");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
#[ignore = "long: use tests/run"]
fn what_is_deleted_in_a_copy_stays_in_the_original() {
    let mut original = Server::prepare("original").with_config(QUICK);
    original.restart();
    let objects = fill(&original.client());
    assert!(original.stop());

    let mut copy = Server::prepare("copy").with_config(QUICK);
    copy_data(&original, &copy);
    // This link would be used in place of the copy's own drive if that went offline.
    symlink(original.drive(1), copy.drive(9)).unwrap();
    let said = refused(&copy);
    assert!(said.contains("lead to the original's drives"), "{said}");
    fs::remove_file(copy.drive(9)).unwrap();
    copy.restart();
    assert_all_read(&copy, &objects);
    let client = copy.client();
    for (key, _) in &objects[..5] {
        client.expect(204, &Call::object("DELETE", BUCKET, key));
    }
    client.put(BUCKET, "new", b"of the copy");
    copy.wait_until("what was deleted is swept", DEADLINE, |copy| {
        copy.admin_json(&["status"])["garbage"]["count"] == 0
    });
    assert!(
        copy.log().contains("is a copy of"),
        "it says so: {}",
        copy.log_end()
    );
    assert!(copy.stop());
    copy.verify(&["--deep"]).assert_whole("the copy");

    original.verify(&["--deep"]).assert_whole("the original");
    original.restart();
    assert_all_read(&original, &objects);
    let answer = original.client().get(BUCKET, "new");
    assert_eq!(answer.status, 404, "{}", answer.shown());
    original.finish_and_verify(DEADLINE);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_copy_that_would_use_the_originals_drives_is_not_served() {
    let mut original = Server::prepare("outside").with_config(QUICK);
    original.restart();
    let objects = fill(&original.client());
    let disk = original.data().with_file_name("disk");
    fs::create_dir(&disk).unwrap();
    let path = disk.display().to_string();
    original.admin_does(&["drive", "add", &path, "--shared-disk"]);
    assert!(original.stop());

    let copy = Server::prepare("sharing").with_config(QUICK);
    copy_data(&original, &copy);
    let said = refused(&copy);
    for path in [&original.data(), &copy.data(), &disk] {
        let path = fs::canonicalize(path).unwrap();
        assert!(said.contains(path.to_str().unwrap()), "{said}");
    }
    original.restart();
    assert_all_read(&original, &objects);
    original.finish_and_verify(DEADLINE);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_link_to_a_drive_is_not_a_second_drive() {
    let mut server = Server::start("linked");
    let objects = fill(&server.client());
    assert!(server.stop());
    // Simulate a disk that is mounted elsewhere, with two links to it.
    let disk = server.data().with_file_name("disk");
    fs::rename(server.drive(1), &disk).unwrap();
    symlink(&disk, server.drive(9)).unwrap();
    symlink(&disk, server.drive(8)).unwrap();
    server.restart();
    assert_all_read(&server, &objects);
    let drives = server.admin_json(&["drive", "list"]);
    let drives = drives["drives"].as_array().unwrap();
    assert_eq!(drives.len(), 6, "{drives:#?}");
    assert!(drives.iter().all(|drive| drive["state"] == "online"));
    server.finish_and_verify(DEADLINE);
}
