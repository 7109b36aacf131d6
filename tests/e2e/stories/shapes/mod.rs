//! Stores of one to eight drives that grow and shrink. Each must survive the loss of as many drives
//! as its status promises.

mod mishaps;
mod released;
mod store;
mod sweep;

use std::fs;

use self::store::{BUCKET, DataFolder, STRONG, Store, parts, text};
use crate::support::client::Call;
use crate::support::drives::empty;

#[test]
#[ignore = "long: use tests/run"]
fn each_layout_in_the_manual_keeps_its_promise() {
    let page = fs::read_to_string(crate::support::root().join("docs/install.md")).unwrap();
    let table = page
        .lines()
        .skip_while(|it| !it.starts_with("| drives | layout |"));
    let number = |text: &str| text.split(' ').next().unwrap().parse().unwrap_or(0);
    let mut shapes = Vec::new();
    for row in table.skip(2).take_while(|it| it.starts_with('|')) {
        let cells: Vec<&str> = row
            .split('|')
            .map(|it| it.trim_matches([' ', '`']))
            .collect();
        let counts = cells[1].split(" or ").map(number);
        shapes.extend(counts.map(|drives| (drives, cells[2], number(cells[3]))));
    }
    assert_eq!(
        Vec::from_iter(shapes.iter().map(|it| it.0)),
        [1, 2, 3, 4, 5, 6]
    );
    std::thread::scope(|scope| {
        for (drives, layout, survives) in shapes {
            scope.spawn(move || {
                let mut store = Store::prepare(&format!("shape-{drives}"), 1, drives).create(None);
                let promise = match survives {
                    0 => format!("{layout}: no redundancy"),
                    // The test's drives share a disk.
                    1 => format!("{layout}: objects survive a damaged block or file"),
                    _ => format!(
                        "{layout}: objects and metadata survive the loss of any {survives} of the {drives} drives"
                    ),
                };
                let check = store.server.admin_does(&["policy", "check", "default"]);
                assert!(check.contains(&promise), "{check}");
                assert!(store.server.log().contains(&promise), "{promise}");
                store.survive(survives, DataFolder::Kept);
                store.survive(survives, DataFolder::Lost);
                store.assert_reads(None);
            });
        }
    });
}

#[test]
#[ignore = "long: use tests/run"]
fn a_running_store_below_its_quorum_takes_a_replacement_but_no_further_drive() {
    for (drives, layout, lost) in [(2, "copies:2", 1), (3, "copies:3", 2), (6, "3+3", 3)] {
        let mut store = Store::prepare("shape-running", 2, drives).create(Some(layout));
        let dead = store.some_drives(lost);
        dead.iter().for_each(|it| empty(it));
        store.await_status("it is read-only", |it| it["journal"]["state"] == "stopped");
        store.assert_reads(None);
        let add = ["drive", "add", text(&dead[0]), "--shared-disk"];
        let refusal = store.server.admin_refuses(&add);
        assert!(refusal.contains("drive replace"), "{refusal}");
        assert_eq!(fs::read_dir(&dead[0]).unwrap().count(), 0);
        store.replace_as_advised(&dead);
        store.survive(lost, DataFolder::Lost);
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn without_a_spare_disk_a_store_continues_on_fewer_drives() {
    for (drives, weaker, survives) in [(2, "copies:1", 0), (4, "copies:2", 1)] {
        let mut store = Store::prepare("shape-no-spare", 3, drives).create(None);
        let dead = store.some_drives(drives / 2);
        store.restart_without(&dead, DataFolder::Kept);
        assert!(store.server.log().contains("the store is read-only"));
        let delete = Call::object("DELETE", BUCKET, "1");
        store.server.client().expect(503, &delete);
        for (number, folder) in dead.iter().enumerate() {
            let remove = ["drive", "remove", &store.id_at(folder), "--lost", "--yes"];
            let printed = store.server.admin_does(&remove);
            store.drives.retain(|it| it != folder);
            if number == 0 {
                assert!(printed.contains("are refused"), "{printed}");
                store.change_layout(weaker);
            }
        }
        store.survive(survives, DataFolder::Lost);
        store.assert_reads(None);
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn a_stronger_bucket_strengthens_the_metadata_and_stops_no_write() {
    for default in ["4+2", "copies:2"] {
        let mut store = Store::prepare("shape-strong", 4, 6).create(Some(default));
        store.add_strong_bucket("copies:5");
        let promise = &store.server.admin_json(&["policy", "check", STRONG])["promise"];
        assert_eq!([&promise["new_objects"], &promise["metadata"]], [4, 4]);
        let dead = store.some_drives(4);
        store.restart_without(&dead[..1], DataFolder::Kept);
        store.put(BUCKET);
        store.plug_in(&dead[..1]);
        store.await_promise(parts(default).1);
        store.restart_without(&dead, DataFolder::Lost);
        store.assert_reads(Some(STRONG));
        store.replace_as_advised(&dead);
        store.put(STRONG);
        store.assert_reads(Some(STRONG));
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn a_store_grows_from_one_drive_to_four_and_shrinks_to_two() {
    let mut store = Store::prepare("shape-grown", 5, 1).create(None);
    (0..3).for_each(|_| store.add_drive());
    store
        .server
        .admin_does(&["policy", "update", "default", "--erasure", "2+2"]);
    store.await_status("the old objects weaken the promise", |it| {
        let promise = &it["promise"];
        promise["survives"] == 0 && promise["new_objects"] == 2 && promise["metadata"] == 2
    });
    store.change_layout("2+2");
    store.await_promise(2);
    let first = [store.server.drive(1)];
    store.restart_without(&first, DataFolder::Lost);
    store.assert_reads(None);
    store.replace_as_advised(&first);
    store.await_promise(2);

    store.change_layout("copies:2");
    store.remove_drive();
    let printed = store.remove_drive();
    assert!(
        printed.contains("survive the loss of any 1 of the 2"),
        "{printed}"
    );
    store.put(BUCKET);
    store
        .server
        .admin_does(&["metadata", "backup", "--to-bucket", BUCKET]);
    store.survive(1, DataFolder::Lost);
    store.assert_reads(None);
}
