//! Injects drive faults: damaged files, and wiped, full or read-only folders.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use super::random::Random;
use super::server::Server;

/// Settings under which damage is detected and repaired quickly.
pub const CONFIG: &str = "[storage_node]\nscrub_period_seconds = 5\n\
    [worker]\ndrive_gone_seconds = 1\ngarbage_grace_seconds = 2\ninventory_period_seconds = 2\n\
    unknown_age_seconds = 5\nquarantine_seconds = 2\n";

const DEADLINE: Duration = Duration::from_secs(120);
/// A tmpfs size that fits a run plus a drive's reserve. Only used space takes memory.
pub const ROOMY: &str = "size=4g";

/// Mounts a separate file system for a drive. Returns whether this machine allows it.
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

/// Shrinks a file system to its current usage, so that it is full.
pub fn fill(folder: &Path) {
    // Retry, because a write between measuring and remounting makes the remount fail.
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

/// Removes a folder recursively. Retries, because the server may still be writing to it.
pub fn destroy(folder: &Path) {
    let began = Instant::now();
    while let Err(error) = fs::remove_dir_all(folder) {
        assert!(began.elapsed() < DEADLINE, "{error}");
    }
}

/// Empties a folder but keeps it. Retries, because the server may still be writing to it.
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

/// Replaces the drive that was in an emptied folder with a new drive in the same folder.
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

/// Flips a bit in up to eight of the drive's files, never in its identity file. Returns how many it
/// damaged.
pub fn damage(folder: &Path, random: &mut Random) -> usize {
    let files = data_files(folder);
    let mut damaged = 0;
    for _ in 0..8.min(files.len()) {
        let path = random.pick(&files);
        // Open the file only once, because the server may delete it at any moment.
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

/// Overwrites bytes of a file in place, so that processes that have it open see the change.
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
                // Skip the scrub's position and the master key shares, which are replaced
                // frequently.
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

/// Returns whether `path` is the identity file. Damaging it would be a different fault: a missing
/// drive.
fn is_identity(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name == "holdfast-drive")
}
