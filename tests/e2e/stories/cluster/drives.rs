//! A storage node's drive is corrupted, wiped and filled. Each fault is detected, tolerated and
//! repaired.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::load::Load;
use super::{CONFIG, DEADLINE, mend, seeds};
use crate::support::drives::{ROOMY, damage, empty, fill, mount, remount};
use crate::support::random::Random;
use crate::support::server::Server;
use crate::support::verdict::VerdictWatch;

/// A separate file system for a drive, if this machine allows mounting one.
struct Mounted(PathBuf);

impl Mounted {
    fn at(folder: PathBuf) -> Option<Self> {
        mount(&folder).then_some(Self(folder))
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let umount = Command::new("umount").arg("-l").arg(&self.0).status();
        umount.ok();
    }
}

/// The drive in this folder, as the cluster sees it.
fn drive_in(server: &Server, folder: &Path) -> serde_json::Value {
    let view = server.admin_json(&["drive", "list"]);
    let drives = view["drives"].as_array().unwrap();
    // A replaced drive stays listed until its fragments are rebuilt.
    let is_here = |it: &&serde_json::Value| it["path"].as_str() == folder.to_str();
    let here = || drives.iter().filter(is_here);
    let found = here()
        .find(|it| it["state"] == "online")
        .or_else(|| here().next());
    found
        .unwrap_or_else(|| panic!("{folder:?}: {view:#}"))
        .clone()
}

/// Fills a drive and returns whether it is reported as full, which happens once it rejects a write.
/// Gateways that learn its free space first send it no writes. In that case the space is freed for
/// another attempt.
fn is_called_full_when_filled(server: &Server, folder: &Path) -> bool {
    const UNTIL_GATEWAYS_KNOW: Duration = Duration::from_secs(5);
    fill(folder);
    let filled = Instant::now();
    while filled.elapsed() < UNTIL_GATEWAYS_KNOW {
        let drive = drive_in(server, folder);
        if drive["reason"]
            .as_str()
            .is_some_and(|it| it.contains("full"))
        {
            return true;
        }
        sleep(Duration::from_millis(20));
    }
    remount(folder, ROOMY);
    sleep(UNTIL_GATEWAYS_KNOW);
    false
}

#[test]
#[ignore = "long: use tests/run"]
fn rotten_wiped_and_full_drives_of_nodes_are_found_and_made_good() {
    let seed = seeds().start;
    let mut random = Random::new(seed);
    let mut server = Server::prepare("cluster-drives").in_cluster();
    let full = server.cluster().process("n5").drive(1);
    let mounted = Mounted::at(full.clone());
    server = server.with_config(CONFIG);
    server.restart();
    let verdict = VerdictWatch::of(&mut server);
    let load = Load::new(server.client(), seed);

    load.during(|load| {
        load.await_each_kind("before");
        let rotten = server.cluster().process("n1").drive(2);
        server.wait_until("the drive has fragments to damage", DEADLINE, |_| {
            damage(&rotten, &mut random) > 0
        });
        load.await_each_kind("with rotten fragments");
    });
    mend(&mut server);

    load.during(|load| {
        let wiped = server.cluster().process("n3").drive(1);
        let id = drive_in(&server, &wiped)["id"].as_str().unwrap().to_owned();
        empty(&wiped);
        load.await_each_kind("with a wiped drive");
        let path = wiped.to_str().unwrap();
        let words = [
            "drive",
            "replace",
            &id,
            path,
            "--node",
            "n3",
            "--shared-disk",
        ];
        let what = "the wiped drive is replaced";
        server.wait_until(what, DEADLINE, |it| it.admin(&words).status.success());
        server.wait_until("a new drive is there", DEADLINE, |server| {
            let new = drive_in(server, &wiped);
            new["id"] != id.as_str() && new["state"] == "online"
        });
        load.await_each_kind("with a new drive");
    });
    mend(&mut server);

    if mounted.is_some() {
        load.during(|load| {
            server.wait_until("it is called full", DEADLINE, |server| {
                is_called_full_when_filled(server, &full)
            });
            load.await_each_kind("with a full drive");
            remount(&full, ROOMY);
        });
    }
    load.check();
    // Earlier releases warn of the replaced drive until it is removed.
    server.cluster().upgrade_gateways_and_workers();
    verdict.end();
    server.finish_and_verify(DEADLINE);
}
