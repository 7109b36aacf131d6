//! Drives on separate file systems, in `serve` and on a storage node. A disk dies while mounted, is
//! swapped quickly, runs out of inodes, or is larger than the others.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::support::client::Call;
use crate::support::random::Random;
use crate::support::server::Server;

const BUCKET: &str = "disks";
const DEADLINE: Duration = Duration::from_secs(90);
const MIB: u64 = 1 << 20;
const CONFIG: &str = "[storage_node]\nreserve_bytes = 1048576\n";

/// `FS_IOC_SHUTDOWN`: every later call that needs the disk fails with EIO.
const SHUT_DOWN: &str = "import fcntl, os, struct, sys
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587d, struct.pack('I', 2))";

/// A mount point, which is unmounted at the end.
struct MountPoint(PathBuf);

impl MountPoint {
    fn at(folder: PathBuf) -> Self {
        fs::create_dir_all(&folder).unwrap();
        Self(folder)
    }

    fn path(&self) -> &str {
        self.0.to_str().unwrap()
    }

    fn mount(&self, options: &[&str]) -> bool {
        run("mount", &[options, &[self.path()]].concat())
    }

    fn mount_tmpfs(&self, options: &str) -> bool {
        self.mount(&["-t", "tmpfs", "-o", options, "tmpfs"])
    }
}

impl Drop for MountPoint {
    fn drop(&mut self) {
        run("umount", &["-l", self.path()]);
    }
}

fn run(program: &str, arguments: &[&str]) -> bool {
    let done = Command::new(program).args(arguments).output();
    done.is_ok_and(|done| done.status.success())
}

/// Creates an ext4 image beside the data folder, and returns its path.
fn new_disk(server: &Server, name: &str) -> String {
    let image = server.data().with_file_name(name);
    fs::File::create(&image)
        .unwrap()
        .set_len(200 * MIB)
        .unwrap();
    let image = image.to_str().unwrap();
    run("mkfs.ext4", &["-q", "-F", image]);
    image.to_owned()
}

/// The folder of one drive, and the options that name its node.
fn one_drive(server: &mut Server) -> (PathBuf, &'static [&'static str]) {
    match server.is_cluster() {
        true => (server.cluster().process("n3").drive(1), &["--node", "n3"]),
        false => (server.drive(1), &[]),
    }
}

fn drives_at(server: &Server, folder: &Path) -> Vec<Value> {
    let view = server.admin_json(&["drive", "list"]);
    let drives = view["drives"].as_array().unwrap().iter();
    let here = drives.filter(|it| it["path"].as_str() == folder.to_str());
    here.cloned().collect()
}

/// Waits for a finding about the drive in `folder` whose cause contains `text`, and returns its code.
fn await_cause(server: &mut Server, folder: &Path, text: &str) -> String {
    let mut code = None;
    server.wait_until(text, DEADLINE, |server| {
        let status = server.admin_json(&["status"]);
        let mut findings = status["findings"].as_array().unwrap().iter();
        let found = findings.find(|it| {
            it["subject"]["folders"][0].as_str() == folder.to_str()
                && it["cause"].as_str().unwrap().contains(text)
        });
        code = found.map(|it| it["code"].as_str().unwrap().to_owned());
        code.is_some()
    });
    code.unwrap()
}

/// Replaces the drive `old` with the disk that is now in its bay, and removes it.
fn replace(server: &mut Server, bay: &MountPoint, old: &Value) {
    let (id, node) = (old["id"].as_str().unwrap(), one_drive(server).1);
    let added = server.admin_json(&[&["drive", "replace", id, bay.path()], node].concat());
    assert_ne!(added["drive"], id);
    assert!(bay.0.join("holdfast-drive").exists());
    server.wait_until("the old drive is empty", DEADLINE, |server| {
        server.admin(&["drive", "remove", id]).status.success()
    });
}

fn replace_a_swapped_disk_and_a_dead_one(mut server: Server) {
    let bay = MountPoint::at(one_drive(&mut server).0);
    let disks = ["first", "second", "third"].map(|name| new_disk(&server, name));
    if !bay.mount(&["-o", "loop", &disks[0]]) {
        return println!("skipped: it needs root, loop devices and mkfs.ext4");
    }
    let mut server = server.with_config(CONFIG);
    server.restart();
    let client = server.client();
    client.create_bucket(BUCKET);

    // Swap the disk between two periodic drive checks.
    let old = drives_at(&server, &bay.0).remove(0);
    assert!(run("umount", &["-l", bay.path()]));
    assert!(bay.mount(&["-o", "loop", &disks[1]]));
    replace(&mut server, &bay, &old);

    let body = Random::new(1).bytes(2_000_000);
    let mut stored = 0;
    server.wait_until("the disk has a fragment", DEADLINE, |_| {
        client.put(BUCKET, &stored.to_string(), &body);
        stored += 1;
        let folders = fs::read_dir(bay.0.join("fragments")).unwrap().flatten();
        let mut files = folders.flat_map(|it| fs::read_dir(it.path()).unwrap());
        files.next().is_some()
    });

    // No request touches the dead disk.
    assert!(run("python3", &["-c", SHUT_DOWN, bay.path()]));
    // The drive is briefly read-only if a journal write fails before the next check.
    assert_eq!(
        await_cause(&mut server, &bay.0, "is faulty"),
        "drive-offline"
    );
    await_cause(&mut server, &bay.0, "Input/output error");
    server.wait_until("its data is at risk", DEADLINE, |server| {
        server.admin_json(&["status"])["at_risk"]["at_risk"].as_u64() > Some(0)
    });
    server.wait_until("it is unmounted", DEADLINE, |_| {
        run("umount", &[bay.path()])
    });
    assert!(bay.mount(&["-o", "loop", &disks[2]]));
    let old = drives_at(&server, &bay.0).remove(0);
    replace(&mut server, &bay, &old);

    let new = drives_at(&server, &bay.0).remove(0);
    let (id, node) = (new["id"].as_str().unwrap(), one_drive(&mut server).1);
    let refusal = server.admin_refuses(&[&["drive", "replace", id, bay.path()], node].concat());
    assert!(refusal.contains(&format!("drive {id}")), "{refusal}");
    assert_eq!(drives_at(&server, &bay.0)[0]["state"], "online");
    for key in 0..stored {
        assert!(client.get(BUCKET, &key.to_string()).body == body);
    }
    server.finish_and_verify(DEADLINE);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_dead_disk_is_replaced_in_serve() {
    replace_a_swapped_disk_and_a_dead_one(Server::prepare("dead-disk"));
}

#[test]
#[ignore = "long: use tests/run"]
fn a_dead_disk_is_replaced_on_a_node() {
    replace_a_swapped_disk_and_a_dead_one(Server::prepare("dead-node-disk").in_cluster());
}

#[test]
#[ignore = "long: use tests/run"]
fn the_status_of_a_cluster_knows_the_inodes_and_reserves_of_its_nodes() {
    let mut server = Server::prepare("node-inodes").in_cluster();
    let bay = MountPoint::at(one_drive(&mut server).0);
    if !bay.mount_tmpfs("size=100m,nr_inodes=1000") {
        return println!("skipped: it needs root and may mount tmpfs");
    }
    let mut server = server.with_config(CONFIG);
    server.restart();
    let create = |name: usize| fs::File::create(bay.0.join(format!("other-{name}")));
    (0..950).for_each(|name| drop(create(name).unwrap()));
    assert_eq!(
        await_cause(&mut server, &bay.0, "low on inodes"),
        "inodes-low"
    );
    assert!((950..1000).any(|name| create(name).is_err()));
    assert_eq!(
        await_cause(&mut server, &bay.0, "no inodes left"),
        "space-low"
    );
    assert!(drives_at(&server, &bay.0)[0]["free_bytes"].as_u64() > Some(90 * MIB));

    let usable = |server: &Server| server.admin_json(&["status"])["room"][0]["bytes"].as_u64();
    assert!(usable(&server) > Some(0));
    for name in ["n1", "n2", "n3", "n4", "n5", "n6"] {
        let node = server.cluster().process(name);
        let config = fs::read_to_string(node.config()).unwrap();
        fs::write(node.config(), config.replace("1048576", "\"1000TiB\"")).unwrap();
        node.kill();
        node.start();
    }
    server.wait_until("the reserves take all space", DEADLINE, |server| {
        let online = server.admin_json(&["status"])["drive_count"]["online"].as_u64();
        online >= Some(11) && usable(server) == Some(0)
    });
}

#[test]
#[ignore = "long: use tests/run"]
fn unequal_drives_take_the_usable_space_of_the_status() {
    let server = Server::prepare("unequal-drives").with_layout("3", "copies:2");
    let bays = [1, 2, 3].map(|number| MountPoint::at(server.drive(number)));
    // 200, 100 and 100 MiB above the default reserve.
    let mut sizes = bays.iter().zip(["size=1224m", "size=1124m", "size=1124m"]);
    if !sizes.all(|(bay, size)| bay.mount_tmpfs(size)) {
        return println!("skipped: it needs root and may mount tmpfs");
    }
    let mut server = server;
    server.restart();
    let client = server.client();
    client.create_bucket(BUCKET);
    let usable = |server: &Server| {
        server.admin_json(&["status"])["room"][0]["bytes"]
            .as_u64()
            .unwrap()
    };
    let offered = usable(&server);
    let body = Random::new(2).bytes(MIB as usize);
    let fits = |key: &u64| {
        let call = Call::object("PUT", BUCKET, &key.to_string()).body(&body);
        client.try_send(&call).is_ok_and(|it| it.status == 200)
    };
    let fitted = (0..400).take_while(fits).count() as u64 * MIB;
    assert!(
        offered.abs_diff(fitted) < fitted / 20,
        "{offered} offered, {fitted} fitted"
    );
    server.wait_until("no more is offered", DEADLINE, |it| usable(it) < 3 * MIB);
}
