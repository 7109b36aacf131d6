//! A second fault occurs while a small store recovers.

use std::fs;
use std::process::Command;

use super::store::{BUCKET, DataFolder, Store, text};
use crate::support::client::Call;
use crate::support::drives::{empty, remount};

#[test]
#[ignore = "long: use tests/run"]
fn a_restore_from_some_drives_does_not_overwrite_a_newer_journal_on_unlisted_ones() {
    let mut store = Store::prepare("shape-unlisted", 7, 3).create(None);
    for number in 0..3 {
        let folder = store
            .server
            .data()
            .with_file_name(format!("outside-{number}"));
        fs::create_dir(&folder).unwrap();
        store
            .server
            .admin_does(&["drive", "add", text(&folder), "--shared-disk"]);
    }
    let first = store.drives.clone();
    store.unplug(&first);
    store.put(BUCKET);
    store.server.kill();
    store.plug_in(&first);
    store.lose_data_folder();
    store.server.set_arguments(&["--restore-from-drives"]);
    let refusal = store.server.start_refused();
    assert!(refusal.contains("has newer metadata"), "{refusal}");
    store.server.restart();
    store.assert_reads(None);
}

#[test]
#[ignore = "long: use tests/run"]
fn one_of_two_disks_is_swapped_and_replaced_at_once() {
    let mut store = Store::prepare("shape-swapped", 8, 2).create(None);
    let folder = store.server.drive(2);
    let id = store.id_at(&folder);
    empty(&folder);
    let printed =
        store
            .server
            .admin_does(&["drive", "replace", &id, text(&folder), "--shared-disk"]);
    assert!(printed.contains("will be rebuilt"), "{printed}");
    store.survive(1, DataFolder::Lost);
}

/// A crash between the two commits of a replacement leaves the same state as `drive add`.
#[test]
#[ignore = "long: use tests/run"]
fn a_replacement_whose_new_drive_is_recorded_already_is_finished() {
    let mut store = Store::prepare("shape-interrupted", 9, 4).create(None);
    let dead = [store.server.drive(2)];
    let id = store.id_at(&dead[0]);
    store.restart_without(&dead, DataFolder::Kept);
    store.server.admin_does(&["worker", "pause", "rebalance"]);
    store.add_drive();
    let new = store.server.drive(5);
    store
        .server
        .admin_does(&["drive", "replace", &id, text(&new), "--shared-disk"]);
    store.server.admin_does(&["worker", "resume", "rebalance"]);
    store.await_promise(2);
}

#[test]
#[ignore = "long: use tests/run"]
fn objects_that_the_dead_drive_took_along_do_not_keep_the_store_read_only() {
    let mut store = Store::prepare("shape-one-copy", 10, 2).create(None);
    store
        .server
        .admin_does(&["policy", "update", "default", "--copies", "1"]);
    (0..8).for_each(|_| store.put(BUCKET));
    store
        .server
        .admin_does(&["policy", "update", "default", "--copies", "2"]);
    let dead = [store.server.drive(2)];
    let id = store.id_at(&dead[0]);
    store.restart_without(&dead, DataFolder::Kept);
    let check = store.server.admin_does(&["policy", "check", "default"]);
    assert!(!check.contains("any two drives: loses nothing"), "{check}");
    let refusal = store
        .server
        .admin_refuses(&["drive", "remove", &id, "--lost", "--yes"]);
    assert!(refusal.contains("accepts changes again"), "{refusal}");
    store
        .server
        .client()
        .expect(204, &Call::object("DELETE", BUCKET, "1"));
}

#[test]
#[ignore = "long: use tests/run"]
fn a_stronger_rule_of_the_default_policy_stops_no_other_write() {
    let mut store = Store::prepare("shape-rule", 11, 6).create(Some("copies:2"));
    let rule = "from=1GiB,erasure=3+3";
    store
        .server
        .admin_does(&["policy", "update", "default", "--rule", rule]);
    let lost = store.some_drives(3);
    store.unplug(&lost);
    store.put(BUCKET);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_removal_that_would_make_the_store_read_only_is_refused() {
    let mut store = Store::prepare("shape-indispensable", 13, 5).create(Some("copies:2"));
    let (folder, lost) = (store.server.drive(5), store.drives[..2].to_vec());
    let id = store.id_at(&folder);
    store.server.admin_does(&["worker", "pause", "rebalance"]);
    store.server.admin_does(&["drive", "drain", &id]);
    store.await_drained(&id);
    store
        .server
        .admin_does(&["drive", "drain", &id, "--cancel"]);
    store.unplug(&lost);
    store.server.admin_does(&["drive", "drain", &id]);
    store.await_drained(&id);
    let refusal = store.server.admin_refuses(&["drive", "remove", &id]);
    assert!(refusal.contains("would be read-only"), "{refusal}");
    store.put(BUCKET);
}

#[test]
#[ignore = "long: use tests/run"]
fn replaced_drives_may_be_pulled_before_they_are_removed() {
    for count in [1, 2] {
        let mut store = Store::prepare("shape-pulled", 14, count).create(None);
        let old = store.drives.clone();
        let ids: Vec<String> = old.iter().map(|it| store.id_at(it)).collect();
        for (number, id) in ids.iter().enumerate() {
            let new = store.server.drive(count + number + 1);
            fs::create_dir(&new).unwrap();
            let replace = ["drive", "replace", id, text(&new), "--shared-disk"];
            store.server.admin_does(&replace);
        }
        ids.iter().for_each(|it| store.await_drained(it));
        store.restart_without(&old, DataFolder::Kept);
        store.put(BUCKET);
        store.assert_reads(None);
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn a_store_whose_objects_have_used_up_its_inodes_can_delete_them_after_a_restart() {
    let mut store = Store::prepare("shape-inodes", 12, 1);
    store.mount_drives();
    if !store.has_mounts {
        return println!("skipped: it needs root and may mount tmpfs");
    }
    let mut store = store.create(None);
    let drive = store.server.drive(1);
    let counts = Command::new("stat")
        .args(["-f", "-c", "%c %d"])
        .arg(&drive)
        .output();
    let counts = String::from_utf8(counts.unwrap().stdout).unwrap();
    let counts: Vec<u64> = counts
        .split_whitespace()
        .map(|it| it.parse().unwrap())
        .collect();
    remount(&drive, &format!("nr_inodes={}", counts[0] - counts[1] + 60));
    // Restart, so that the server sees the new limit at once.
    store.restart_without(&[], DataFolder::Kept);
    let (client, body) = (store.server.client(), store.random.bytes(500_000));
    let put = |it| Call::object("PUT", BUCKET, &format!("filler {it}")).body(&body);
    assert!((0..60).any(|it| client.send(&put(it)).status != 200));
    store.restart_without(&[], DataFolder::Kept);
    client.expect(204, &Call::object("DELETE", BUCKET, "filler 0"));
    store.add_drive();
    store.put(BUCKET);
}
