//! Stores from release 0.22.0, which sized the journal by the store's first layout
//! (`tests/released/make_small_stores.py`).

use std::fs;
use std::process::Command;

use serde_json::Value;

use super::store::{BUCKET, DataFolder, Store, text};

fn unpack(name: &str, drives: usize) -> Store {
    let mut store = Store::prepare(&format!("shape-{name}"), 6, drives);
    let folder = store.server.data().with_file_name("");
    let packed = crate::support::root().join(format!("tests/released/{name}-6f863fe8.tar.xz"));
    let mut tar = Command::new("tar");
    tar.arg("-xJf").arg(packed).arg("-C").arg(&folder);
    assert!(tar.arg("--strip-components=1").status().unwrap().success());
    let expected = fs::read(folder.join("expected.json")).unwrap();
    let expected: Value = serde_json::from_slice(&expected).unwrap();
    let fields =
        |it: &Value| ["bucket", "key", "sha256"].map(|name| it[name].as_str().unwrap().to_owned());
    store.objects = expected["objects"]
        .as_array()
        .unwrap()
        .iter()
        .map(fields)
        .collect();
    store.server.restart_degraded();
    store.assert_reads(None);
    store
}

fn survive_a_loss(store: &mut Store) {
    // The store was off for over a day, so a clock that is not synchronised is not trusted.
    store.server.admin_does(&["clock", "--confirm"]);
    store.survive(1, DataFolder::Lost);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_store_that_was_stuck_on_one_of_two_drives_opens_again() {
    let mut store = unpack("stuck", 2);
    let status = store.status();
    let mut drives = status["drives"].as_array().unwrap().iter();
    let dead = drives.find(|it| it["state"] == "missing").unwrap();
    // The replacement that the old release refused has left this folder formatted.
    let (id, folder) = (dead["id"].as_str().unwrap(), store.server.drive(2));
    store
        .server
        .admin_does(&["drive", "replace", id, text(&folder), "--shared-disk"]);
    survive_a_loss(&mut store);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_grown_store_is_put_right_at_its_first_start() {
    let mut store = unpack("grown", 4);
    let first = [store.server.drive(1)];
    store.restart_without(&first, DataFolder::Lost);
    store.assert_reads(None);
    store.put(BUCKET);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_shrunk_store_opens_again() {
    let mut store = unpack("shrunk", 2);
    store.put(BUCKET);
    survive_a_loss(&mut store);
}
