//! Objects are stored on the drive class that their policy names. Checked against the files on the
//! drives.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

use crate::support::client::Call;
use crate::support::drives::data_files;
use crate::support::lab::eventually;
use crate::support::server::Server;

const DEADLINE: Duration = Duration::from_secs(120);
const SMALL: &[u8] = b"a small object for fast drives";
const LARGE: &[u8] = b"a large object for slow drives";

#[test]
#[ignore = "long: use tests/run"]
fn objects_follow_their_drive_class_on_one_machine() {
    story(Server::prepare("drive-classes").with_layout("9", "4+2"));
}

#[test]
#[ignore = "long: use tests/run"]
fn objects_follow_their_drive_class_in_a_cluster() {
    story(Server::prepare("cluster-drive-classes").in_cluster());
}

fn story(mut server: Server) {
    server.restart();
    let all = drives(&server);
    let fast = [0, 2, 4].map(|at| all[at]["id"].as_str().unwrap());
    let create = "policy create tiered --copies 3 --quorum 3 --drive-class nvme \
                  --rule from=512KiB,erasure=4+2,drive-class=default";
    let refused = server.admin_refuses(&words(create));
    assert!(refused.contains("3 drives of class nvme"), "{refused}");
    for id in fast {
        server.admin_does(&["drive", "set-class", id, "nvme"]);
    }
    server.admin_does(&words(create));
    server.admin_does(&words("bucket create tiers --policy tiered"));

    // With a quorum of three, this succeeds only when the gateway knows all three classes.
    let client = match server.is_cluster() {
        true => server.client_of("g1").persisting(),
        false => server.client().persisting(),
    };
    let put = Call::object("PUT", "tiers", "small").body(SMALL);
    eventually("the gateway knows the classes", || {
        match client.send(&put) {
            response if response.status == 503 => Err(response.shown()),
            response => {
                assert_eq!(response.status, 200, "{}", response.shown());
                Ok(())
            }
        }
    });
    client.put("tiers", "large", &LARGE.repeat(20_000));
    assert_eq!(classes_with(&server, SMALL), ["nvme"; 3]);
    let of_large = classes_with(&server, LARGE);
    assert!(of_large.len() >= 3, "{of_large:?}");
    assert!(of_large.iter().all(|it| it == "default"), "{of_large:?}");

    let refused = server.admin_refuses(&["drive", "set-class", fast[0], "hdd", "--force"]);
    assert!(refused.contains("holds 1 fragments"), "{refused}");
    let refused = server.admin_refuses(&["drive", "drain", fast[0]]);
    assert!(refused.contains("of class nvme"), "{refused}");
    let check = server.admin_does(&words("policy check tiered"));
    assert!(check.contains("copies:3 on nvme, for objects"), "{check}");
    let status = server.admin_json(&["status"]);
    let room = status["room"].as_array().unwrap().iter();
    let room = room.filter(|it| it["policy"] == "tiered");
    let classes: Vec<_> = room.map(|it| it["drive_class"].as_str().unwrap()).collect();
    assert_eq!(classes, ["nvme", "default"]);

    let export = server.admin_does(&["export"]);
    assert!(export.contains("drive_class = \"nvme\""), "{export}");
    assert_eq!(export.contains("drive_classes"), server.is_cluster());
    let file = server.data().with_file_name("export.toml");
    fs::write(&file, &export).unwrap();
    let again = server.admin_does(&["apply", file.to_str().unwrap()]);
    assert!(again.starts_with("nothing to do"), "{again}");

    if !server.is_cluster() {
        server.kill();
        server.restart();
    }
    server.admin_does(&words("policy update tiered --drive-class default"));
    server.wait_until("the small object has moved", DEADLINE, |server| {
        // A worker learns of the classes within seconds. The command is refused while a job runs.
        server.admin(&words("bucket reencode tiers"));
        let classes = classes_with(server, SMALL);
        classes.iter().filter(|it| *it == "default").count() == 3
    });
    let client = server.client().persisting();
    assert_eq!(client.get("tiers", "small").body, SMALL);
}

fn words(command: &str) -> Vec<&str> {
    command.split_whitespace().collect()
}

fn drives(server: &Server) -> Vec<Value> {
    let view = server.admin_json(&["drive", "list"]);
    view["drives"].as_array().unwrap().clone()
}

/// The class of each drive whose files contain these bytes.
fn classes_with(server: &Server, bytes: &[u8]) -> Vec<String> {
    let has_them = |file: &PathBuf| {
        let content = fs::read(file).unwrap_or_default();
        content.windows(bytes.len()).any(|window| window == bytes)
    };
    let holders = drives(server).into_iter().filter(|drive| {
        let folder = PathBuf::from(drive["path"].as_str().unwrap());
        data_files(&folder).iter().any(has_them)
    });
    holders
        .map(|drive| drive["class"].as_str().unwrap().to_owned())
        .collect()
}
