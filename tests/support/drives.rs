//! Faults of drives: damaged files, and wiped, full or read-only folders.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use super::random::Random;
use super::server::Server;

/// What is wrong is found and made good soon.
pub const CONFIG: &str = "[storage_node]\nscrub_period_seconds = 5\n\
    [worker]\ndrive_gone_seconds = 1\ngarbage_grace_seconds = 2\ninventory_period_seconds = 2\n\
    unknown_age_seconds = 5\nquarantine_seconds = 2\n";

const DEADLINE: Duration = Duration::from_secs(120);
/// Room for a run and for what a drive keeps in reserve; only what is used takes memory.
pub const ROOMY: &str = "size=4g";

/// Gives a drive a file system of its own, where this machine allows it.
pub fn mount(folder: &Path) -> bool {
    fs::create_dir_all(folder).expect("a folder can be made");
    let what = ["-t", "tmpfs", "-o", ROOMY, "tmpfs"];
    let mounted = Command::new("mount").args(what).arg(folder).status();
    mounted.is_ok_and(|status| status.success())
}

fn try_remount(folder: &Path, option: &str) -> bool {
    let option = format!("remount,{option}");
    let done = Command::new("mount")
        .args(["-o", &option])
        .arg(folder)
        .output();
    done.is_ok_and(|done| done.status.success())
}

pub fn remount(folder: &Path, option: &str) {
    assert!(
        try_remount(folder, option),
        "{option}: {}",
        folder.display()
    );
}

/// Leaves a file system no room beside what is on it.
pub fn fill(folder: &Path) {
    // What is written between the two makes the second fail.
    let full = || {
        let said = Command::new("stat")
            .args(["--file-system", "--format", "%b %f %S"])
            .arg(folder)
            .output()
            .expect("stat runs");
        let said = String::from_utf8(said.stdout).expect("it says text");
        let numbers: Vec<u64> = said
            .split_whitespace()
            .map(|word| word.parse().expect("a number"))
            .collect();
        let used = (numbers[0] - numbers[1]) * numbers[2];
        try_remount(folder, &format!("size={used}"))
    };
    assert!((0..100).any(|_| full()), "{} is filled", folder.display());
}

/// Removes a folder with all that is in it. The server may still be writing there: that is tried as often
/// as it takes.
pub fn destroy(folder: &Path) {
    let began = Instant::now();
    while let Err(error) = fs::remove_dir_all(folder) {
        assert!(began.elapsed() < DEADLINE, "{error}");
    }
}

/// Empties a folder, which stays. The server may still be writing into what is in it: that is tried
/// as often as it takes.
pub fn empty(folder: &Path) {
    let began = Instant::now();
    let entries = || fs::read_dir(folder).expect("a folder can be listed");
    while entries().next().is_some() {
        for entry in entries() {
            let path = entry.expect("a folder can be listed").path();
            let removed = match path.is_dir() {
                true => fs::remove_dir_all(&path),
                false => fs::remove_file(&path),
            };
            if let Err(error) = removed {
                assert!(began.elapsed() < DEADLINE, "{error}");
            }
        }
    }
}

/// Makes a new drive of an emptied folder, in the place of the one that was there.
pub fn replace(server: &mut Server, folder: &Path) {
    let path = fs::canonicalize(folder).expect("the folder is there");
    let path = path.to_str().expect("a path is text").to_owned();
    let what = "a wiped drive can be replaced";
    server.wait_until(what, DEADLINE, |server| {
        let view = server.admin_json(&["drive", "list"]);
        let drives = view["drives"].as_array().expect("drives are listed");
        let missing = drives
            .iter()
            .find(|drive| drive["path"] == path.as_str() && drive["state"] == "missing");
        let id = missing.and_then(|drive| drive["id"].as_str());
        id.is_some_and(|id| {
            let words = ["drive", "replace", id, &path, "--shared-disk"];
            server.admin(&words).status.success()
        })
    });
}

/// Flips a bit in up to eight of the drive's files, never in its identity.
pub fn damage(folder: &Path, random: &mut Random) -> usize {
    let files = data_files(folder);
    let mut damaged = 0;
    for _ in 0..8.min(files.len()) {
        let path = random.pick(&files);
        // Opened once: the server may delete it at any moment.
        let Ok(mut file) = fs::OpenOptions::new().read(true).write(true).open(path) else {
            continue;
        };
        let mut bytes = Vec::new();
        if file.read_to_end(&mut bytes).is_err() || bytes.is_empty() {
            continue;
        }
        let at = random.below(bytes.len() as u64);
        let flipped = bytes[at as usize] ^ (1 << random.below(8));
        file.write_all_at(&[flipped], at)
            .expect("a file can be written");
        damaged += 1;
    }
    damaged
}

/// Overwrites bytes of a file without replacing it: who has it open sees them.
pub fn write_in_place(path: &Path, bytes: &[u8], offset: u64) {
    let file = fs::OpenOptions::new().write(true).open(path);
    file.and_then(|file| file.write_all_at(bytes, offset))
        .expect("a file can be written");
}

/// All files of a drive that hold fragments or segments.
pub fn data_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() {
                // The scrub's position and the shares of the master keys come and go.
                if !path.ends_with("scrub") && !path.ends_with("keys") {
                    folders.push(path);
                }
            } else if path.metadata().is_ok_and(|meta| meta.len() > 0) && !is_identity(&path) {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

/// A drive without its identity is no drive: that is another fault.
fn is_identity(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name == "holdfast-drive")
}
