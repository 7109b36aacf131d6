//! A hung drive (F14). Its file system is frozen while the server runs, so writes to it block
//! without an error.
//!
//! The story needs root, loop devices, mkfs.ext4 and fsfreeze. Without them it reports that it was
//! skipped.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::support::client::Client;
use crate::support::drives::destroy;
use crate::support::random::Random;
use crate::support::server::Server;

const BUCKET: &str = "hanging";
const DEADLINE: Duration = Duration::from_secs(150);
/// Drives are chosen by free space, so a drive smaller than the machine's own disk might get no
/// fragment of the test's few objects. The image is sparse.
const IMAGE_BYTES: u64 = 512 << 30;

/// A separate file system for one drive.
pub(super) struct Disk(PathBuf);

impl Disk {
    pub(super) fn mount(image: &Path, point: &Path) -> Result<Self, String> {
        let file = std::fs::File::create(image).map_err(|error| error.to_string())?;
        file.set_len(IMAGE_BYTES).map_err(|e| e.to_string())?;
        std::fs::create_dir_all(point).map_err(|error| error.to_string())?;
        run(Command::new("mkfs.ext4")
            .args(["-q", "-F", "-N", "65536", "-J", "size=32"])
            .arg(image))?;
        let mut mount = Command::new("mount");
        run(mount.args(["-o", "loop"]).arg(image).arg(point))?;
        let disk = Self(point.to_owned());
        std::fs::remove_dir(point.join("lost+found")).map_err(|e| e.to_string())?;
        // Check that freezing and thawing work here before the test depends on them.
        disk.freeze().map(|_thawed_again| disk)
    }

    /// Freezes the file system until the returned guard is dropped.
    pub(super) fn freeze(&self) -> Result<Frozen, String> {
        let mut helper = Command::new("sh")
            .args(["-c", FREEZE, "sh"])
            .arg(&self.0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| error.to_string())?;
        let mut said = String::new();
        let output = helper.stdout.take().unwrap();
        let read = BufReader::new(output).read_line(&mut said);
        let frozen = Frozen(helper);
        match read {
            Ok(_) if said == "frozen\n" => Ok(frozen),
            _ => Err("fsfreeze was refused".to_owned()),
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _not_mounted = run(Command::new("umount").arg("-l").arg(&self.0));
    }
}

/// The script thaws when its stdin closes, which also happens if the test is killed.
const FREEZE: &str = r#"fsfreeze -f "$1" && echo frozen && read -r _; fsfreeze -u "$1""#;

pub(super) struct Frozen(Child);

impl Drop for Frozen {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ended = self.0.wait();
    }
}

fn run(command: &mut Command) -> Result<(), String> {
    let done = command
        .output()
        .map_err(|error| format!("{command:?}: {error}"))?;
    match done.status.success() {
        true => Ok(()),
        false => Err(format!(
            "{command:?}: {}",
            String::from_utf8_lossy(&done.stderr)
        )),
    }
}

struct Objects(Vec<(String, Vec<u8>)>);

impl Objects {
    fn put(&mut self, client: &Client, name: &str) {
        let mut random = Random::new(name.len() as u64);
        for round in 0..4 {
            for len in [10, 60_000, 300_000, 2_000_000] {
                let (key, body) = (format!("{name}/{round}/{len}"), random.bytes(len));
                client.put(BUCKET, &key, &body);
                self.0.push((key, body));
            }
        }
    }

    fn assert_all_read(&self, client: &Client) {
        for (key, body) in &self.0 {
            assert!(client.get(BUCKET, key).body == *body, "{key}");
        }
    }
}

/// Id and state of the drive in a folder.
fn drive(server: &Server, number: usize) -> (String, String) {
    let view = server.admin_json(&["drive", "list"]);
    let drives = view["drives"].as_array().unwrap();
    let ending = format!("/{number:02}");
    let found = drives
        .iter()
        .find(|drive| drive["path"].as_str().unwrap().ends_with(&ending))
        .unwrap();
    let text = |name: &str| found[name].as_str().unwrap().to_owned();
    (text("id"), text("state"))
}

fn wait_for_state(server: &mut Server, number: usize, state: &str) {
    server.wait_until(&format!("drive {number} is {state}"), DEADLINE, |server| {
        drive(server, number).1 == state
    });
}

/// Waits until the most endangered objects can lose exactly `spares` more fragments.
fn wait_for_fewest_spares(server: &mut Server, spares: i64) {
    server.wait_until(&format!("{spares} to spare"), DEADLINE, |server| {
        let status = server.admin_json(&["status"]);
        status["at_risk"]["fewest_spares"].as_i64() == Some(spares)
    });
}

#[test]
#[ignore = "long: use tests/run"]
fn f14_a_drive_that_hangs_is_worked_around_until_it_answers() {
    let server = Server::prepare("hanging");
    let (image, third) = (server.data().with_file_name("image"), server.drive(3));
    let mut server = server.with_arguments(&["--drives", "8"]);
    let disk = match Disk::mount(&image, &third) {
        Ok(disk) => disk,
        Err(why) => return println!("skipped: {why}"),
    };
    server.restart();
    let client = server.client();
    client.create_bucket(BUCKET);
    let mut objects = Objects(Vec::new());
    objects.put(&client, "before");

    let frozen = disk.freeze().unwrap();
    objects.put(&client, "before anybody knows");
    wait_for_state(&mut server, 3, "not-responding");
    wait_for_fewest_spares(&mut server, 1);
    objects.put(&client, "known to hang");
    objects.assert_all_read(&client);

    // Another drive dies, and its fragments are rebuilt on the others.
    let (dead, _) = drive(&server, 5);
    destroy(&server.drive(5));
    wait_for_state(&mut server, 5, "missing");
    wait_for_fewest_spares(&mut server, 0);
    server.admin_does(&["drive", "remove", &dead, "--lost", "--yes"]);
    wait_for_fewest_spares(&mut server, 1);

    // The hung drive can be declared lost, like a missing one.
    let (hanging, _) = drive(&server, 3);
    let asked = server.admin(&["drive", "remove", &hanging, "--lost"]);
    let told = String::from_utf8_lossy(&asked.stdout);
    assert!(told.contains("can lose 1 more"), "{asked:?}");

    drop(frozen);
    wait_for_state(&mut server, 3, "online");
    objects.assert_all_read(&client);

    // Startup does not wait for the hung drive, which joins when it responds.
    assert!(server.stop(), "it stops well:\n{}", server.log_end());
    let frozen = disk.freeze().unwrap();
    server.restart();
    wait_for_state(&mut server, 3, "not-responding");
    objects.put(&client, "after the start");
    objects.assert_all_read(&client);
    drop(frozen);
    wait_for_state(&mut server, 3, "online");
    objects.assert_all_read(&client);
    server.finish_and_verify(DEADLINE);
}
