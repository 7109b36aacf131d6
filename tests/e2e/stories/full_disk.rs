//! Full disks, under the metadata database and under the drives.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::support::client::Call;
use crate::support::random::Random;
use crate::support::server::Server;

const BUCKET: &str = "full";
const DEADLINE: Duration = Duration::from_secs(60);

/// A small file system mounted on a folder.
pub(super) struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(server: &Server, folder: &str, megabytes: u32) -> Option<Self> {
        Self::at(server.data().join(folder), megabytes)
    }

    pub(super) fn at(folder: PathBuf, megabytes: u32) -> Option<Self> {
        fs::create_dir_all(&folder).unwrap();
        let options = format!("size={megabytes}m,mode=0700");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &options, "tmpfs"])
            .arg(&folder)
            .status();
        mounted
            .is_ok_and(|status| status.success())
            .then_some(Self(folder))
    }

    fn filler(&self) -> PathBuf {
        self.0.join("filler")
    }

    fn fill(&self) {
        let mut filler = File::create(self.filler()).unwrap();
        for len in [1 << 16, 1 << 12, 1] {
            while filler.write_all(&vec![1; len]).is_ok() {}
        }
    }

    fn make_room(&self) {
        fs::remove_file(self.filler()).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        Command::new("umount").arg("-l").arg(&self.0).status().ok();
    }
}

fn reports_full_disk(text: &str, disk: &Path) -> bool {
    text.contains(&format!("the file system at {} is full", disk.display()))
}

#[test]
#[ignore = "long: use tests/run"]
fn f10_a_full_disk_of_the_database_stops_no_reads_and_is_called_so() {
    let mut server = Server::prepare("full-disk");
    let Some(disk) = SmallDisk::mount(&server, "metadata", 24) else {
        println!("skipped: it needs root and may mount tmpfs");
        return;
    };
    server.restart();
    let client = server.client();
    client.create_bucket(BUCKET);
    let body = Random::new(10).bytes(300_000);
    client.put(BUCKET, "before", &body);

    disk.fill();
    let put = |key: &str| client.send(&Call::object("PUT", BUCKET, key).body(b"small"));
    let refused = (0..20_000).find(|number| put(&format!("k{number}")).status != 200);
    assert!(refused.is_some(), "the disk does not fill up");
    for number in 0..10 {
        assert_eq!(put(&format!("no/{number}")).status, 503);
        assert!(client.get(BUCKET, "before").body == body, "reads go on");
    }
    let ready = |path: &str| server.admin_get(path).unwrap();
    assert_eq!(ready("/readyz").status, 200, "it serves reads");
    let writes = ready("/readyz?writes");
    let said = String::from_utf8_lossy(&writes.body).into_owned();
    assert_eq!(writes.status, 503, "{said}");
    assert!(reports_full_disk(&said, &disk.0), "{said}");
    assert!(reports_full_disk(&server.log(), &disk.0));

    // A start does not mistake the full disk for damage.
    server.kill();
    let said = server.start_refused();
    assert!(reports_full_disk(&said, &disk.0), "{said}");
    assert!(!said.contains("damaged ("), "{said}");
    assert!(!said.contains("--restore-from-drives"), "{said}");

    disk.make_room();
    server.restart();
    assert!(client.get(BUCKET, "before").body == body);
    client.put(BUCKET, "after", &body);

    // The server also recovers without a restart.
    disk.fill();
    let refused = (0..20_000).find(|number| put(&format!("again/{number}")).status != 200);
    assert!(refused.is_some(), "the disk does not fill up");
    disk.make_room();
    server.wait_until("writes are taken again", DEADLINE, |server| {
        let ready = server.admin_get("/readyz?writes");
        ready.is_ok_and(|ready| ready.status == 200)
    });
    client.put(BUCKET, "at last", &body);
    assert!(client.get(BUCKET, "after").body == body);
    server.finish_and_verify(DEADLINE);
}

#[test]
#[ignore = "long: use tests/run"]
fn f10_a_full_disk_of_the_database_can_be_emptied_by_deletes() {
    let mut server = Server::prepare("full-reserve");
    let Some(disk) = SmallDisk::mount(&server, "metadata", 96) else {
        println!("skipped: it needs root and may mount tmpfs");
        return;
    };
    server.restart();
    let client = server.client();
    client.create_bucket(BUCKET);
    let keys: Vec<String> = (0..40).map(|number| format!("old/{number}")).collect();
    for key in &keys {
        client.put(BUCKET, key, b"small");
    }
    let reserve = disk.0.join("holdfast.db.reserve");
    server.wait_until("there is a reserve", DEADLINE, |_| {
        fs::metadata(&reserve).is_ok_and(|found| found.len() > 0)
    });
    disk.fill();
    let put = |key: &str| client.send(&Call::object("PUT", BUCKET, key).body(b"small"));
    let refused = (0..20_000).find(|number| put(&format!("k{number}")).status != 200);
    assert!(refused.is_some(), "the disk does not fill up");
    for (number, key) in keys.iter().enumerate() {
        if number == keys.len() / 2 {
            server.kill();
            server.restart();
        }
        client.expect(204, &Call::object("DELETE", BUCKET, key));
        assert_eq!(client.get(BUCKET, key).status, 404);
        assert_eq!(put("no").status, 503);
    }
    disk.make_room();
    server.wait_until("writes are taken again", DEADLINE, |_| {
        put("after").status == 200
    });
    server.finish_and_verify(DEADLINE);
}

/// Deleted data is normally kept for an hour, but is freed sooner when the store is full.
#[test]
#[ignore = "long: use tests/run"]
fn f10_a_full_store_takes_writes_again_once_something_was_deleted() {
    let config = "[storage_node]\nreserve_bytes = 104857600\n";
    let mut server = Server::prepare("full-store").with_config(config);
    let Some(_disk) = SmallDisk::mount(&server, "drives", 480) else {
        println!("skipped: it needs root and may mount tmpfs");
        return;
    };
    server.restart();
    let client = server.client();
    client.create_bucket(BUCKET);
    let body = Random::new(11).bytes(1 << 20);
    let put = |key: &str| client.send(&Call::object("PUT", BUCKET, key).body(&body));
    let answers = (0..480).map(|number| (number, put(&format!("k{number}"))));
    let refused = answers.into_iter().find(|(_, answer)| answer.status != 200);
    let (stored, refused) = refused.expect("the drives fill up");
    assert_eq!(refused.status, 503, "{}", refused.shown());
    assert!(
        refused.shown().contains("The store is full"),
        "{}",
        refused.shown()
    );

    for number in (0..stored).step_by(2) {
        client.expect(204, &Call::object("DELETE", BUCKET, &format!("k{number}")));
    }
    server.wait_until("there is room again", DEADLINE, |_| {
        put("after").status == 200
    });
    for number in (1..stored).step_by(2) {
        assert!(
            client.get(BUCKET, &format!("k{number}")).body == body,
            "k{number}"
        );
    }
    assert!(server.log().contains("drives are low on space"));
}
