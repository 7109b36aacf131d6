//! A test store with any number of drives and any layout, and the operator's actions on it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::support::client::Call;
use crate::support::digest::sha256_hex;
use crate::support::drives::{destroy, empty, mount, remount};
use crate::support::random::Random;
use crate::support::server::Server;

const DEADLINE: Duration = Duration::from_secs(40);
/// A bucket with the default policy.
pub(super) const BUCKET: &str = "films";
/// The name of a second bucket and of its policy.
pub(super) const STRONG: &str = "strong";
/// Drive sizes. Each has space for the largest upload, so only a full drive reduces the promised
/// redundancy.
pub(super) const SIZES: [&str; 3] = ["size=8g", "size=12g", "size=30g"];
const IDENTITY: &str = "holdfast-drive";

pub(super) struct Store {
    pub(super) server: Server,
    pub(super) random: Random,
    /// The folders of the drives in use.
    pub(super) drives: Vec<PathBuf>,
    pub(super) has_mounts: bool,
    /// Bucket, key and SHA-256.
    pub(super) objects: Vec<[String; 3]>,
}

/// Whether the data folder is lost with the drives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DataFolder {
    Kept,
    Lost,
}

impl Store {
    /// Prepares a store without starting it.
    pub(super) fn prepare(name: &str, seed: u64, drives: usize) -> Self {
        let server = Server::prepare(name).on_sqlite();
        Self {
            drives: (1..=drives).map(|it| server.drive(it)).collect(),
            server,
            random: Random::new(seed),
            has_mounts: false,
            objects: Vec::new(),
        }
    }

    /// Gives each current and future drive a file system of a random size. Needs permission to
    /// mount.
    pub(super) fn mount_drives(&mut self) {
        self.has_mounts = self.drives.clone().iter().all(|it| self.mount(it));
    }

    fn mount(&mut self, folder: &Path) -> bool {
        let (size, is_mounted) = (*self.random.pick(&SIZES), mount(folder));
        if is_mounted {
            remount(folder, size);
        }
        is_mounted
    }

    /// Starts the store for the first time. Without `layout`, the number of drives determines it.
    pub(super) fn create(mut self, layout: Option<&str>) -> Self {
        let drives = self.drives.len().to_string();
        let mut arguments = vec!["--drives", &drives];
        arguments.extend(layout.into_iter().flat_map(|it| ["--layout", it]));
        self.server.set_arguments(&arguments);
        self.server.restart();
        self.server.set_arguments(&[]);
        self.server.client().create_bucket(BUCKET);
        self.put(BUCKET);
        self
    }

    /// Writes objects with packed fragments, and one whose fragments are files.
    pub(super) fn put(&mut self, bucket: &str) {
        for len in [0, 900, 70_000, 1_700_000] {
            let (key, body) = (self.objects.len().to_string(), self.random.bytes(len));
            // One object is encrypted, so that it needs the master key.
            let mut call = Call::object("PUT", bucket, &key).body(&body);
            if len == 900 {
                call = call.header("x-amz-server-side-encryption", "AES256");
            }
            self.server.client().expect(200, &call);
            self.objects
                .push([bucket.to_owned(), key, sha256_hex(&body)]);
        }
    }

    /// Reads the objects of one bucket, or of all.
    pub(super) fn assert_reads(&self, only: Option<&str>) {
        for [bucket, key, sha256] in &self.objects {
            if only.is_none_or(|it| it == bucket) {
                let answer = self.server.client().get(bucket, key);
                assert_eq!(answer.status, 200, "{bucket}/{key}: {}", answer.shown());
                assert_eq!(sha256_hex(&answer.body), *sha256, "{bucket}/{key}");
            }
        }
    }

    pub(super) fn status(&self) -> Value {
        self.server.admin_json(&["status"])
    }

    pub(super) fn await_status(&mut self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let mut status = Value::Null;
        self.server.wait_until(what, DEADLINE, |server| {
            let before = std::mem::replace(&mut status, server.admin_json(&["status"]));
            if ["findings", "promise"]
                .iter()
                .any(|it| before[it] != status[it])
            {
                println!("{what}? {} {}", status["promise"], status["findings"]);
            }
            holds(&status)
        });
        status
    }

    /// Waits until the store is healthy, and promises to survive the loss of this many drives.
    pub(super) fn await_promise(&mut self, drives: usize) {
        self.await_status(&format!("it survives {drives}"), |it| {
            // The stories kill the server, so a finding about restarts is expected.
            let is_harmless =
                |it: &Value| it["severity"] == "info" || it["code"] == "process-restarting";
            it["findings"].as_array().unwrap().iter().all(is_harmless)
                && it["promise"]["survives"] == drives
        });
    }

    /// The id of the drive in use in this folder.
    pub(super) fn id_at(&self, folder: &Path) -> String {
        let list = self.server.admin_json(&["drive", "list"]);
        let mut drives = list["drives"].as_array().unwrap().iter();
        let found = drives.find(|it| it["path"] == text(folder) && it["draining"].is_null());
        found.expect("a drive is there")["id"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    pub(super) fn add_drive(&mut self) {
        let mut unused = (1..).map(|it| self.server.drive(it));
        let folder = unused.find(|it| !it.exists()).unwrap();
        fs::create_dir(&folder).unwrap();
        assert!(!self.has_mounts || self.mount(&folder));
        self.server
            .admin_does(&["drive", "add", text(&folder), "--shared-disk"]);
        self.drives.push(folder);
    }

    pub(super) fn await_drained(&mut self, id: &str) {
        self.await_status("the drive is empty", |status| {
            let mut drives = status["drives"].as_array().unwrap().iter();
            drives.any(|it| it["id"] == id && it["draining"]["drained"] == true)
        });
    }

    /// Drains a drive, removes it and wipes it. Returns what the removal printed.
    pub(super) fn remove_drive(&mut self) -> String {
        let at = self.random.below(self.drives.len() as u64) as usize;
        let folder = self.drives.remove(at);
        let id = self.id_at(&folder);
        self.server.admin_does(&["drive", "drain", &id]);
        self.await_drained(&id);
        let printed = self.server.admin_does(&["drive", "remove", &id]);
        empty(&folder);
        printed
    }

    /// Gives the default policy another layout, and re-encodes its objects.
    pub(super) fn change_layout(&mut self, layout: &str) {
        let [option, value] = layout_option(layout);
        self.server
            .admin_does(&["policy", "update", "default", option, value]);
        self.server
            .admin_does(&["bucket", "reencode", BUCKET, "--watch"]);
        self.server.admin_does(&["worker", "run", "census"]);
    }

    pub(super) fn add_strong_bucket(&mut self, layout: &str) {
        let [option, value] = layout_option(layout);
        self.server
            .admin_does(&["policy", "create", STRONG, option, value]);
        self.server.client().create_bucket(STRONG);
        self.server
            .admin_does(&["bucket", "set-policy", STRONG, STRONG]);
        self.put(STRONG);
    }

    pub(super) fn some_drives(&mut self, count: usize) -> Vec<PathBuf> {
        let mut drives = self.drives.clone();
        while drives.len() > count {
            drives.remove(self.random.below(drives.len() as u64) as usize);
        }
        drives
    }

    /// Kills the server, and starts it with these drives unplugged but intact.
    pub(super) fn restart_without(&mut self, lost: &[PathBuf], data: DataFolder) {
        println!("restarting without {lost:?}, data folder {data:?}");
        self.server.kill();
        for folder in lost {
            fs::rename(folder.join(IDENTITY), folder.join("unplugged")).unwrap();
        }
        if data == DataFolder::Lost {
            self.lose_data_folder();
            let left = self.drives.len() - lost.len();
            if !lost.is_empty() && left <= lost.len().max(self.may_lose()) {
                let refusal = self.server.start_refused();
                assert!(refusal.contains("--restore-from-drives"), "{refusal}");
                self.server.set_arguments(&["--restore-from-drives"]);
            }
        }
        self.server.restart_degraded();
        self.server.set_arguments(&[]);
    }

    /// Returns how many drive losses the journal is sized for, from the newest term file on the
    /// drives. The number decreases in the background.
    fn may_lose(&self) -> usize {
        let folders = self.drives.iter().map(|it| it.join("metadata"));
        let files = folders.flat_map(|it| fs::read_dir(it).unwrap().map(Result::unwrap));
        let notices = files.filter(|it| it.file_name().to_str().unwrap().starts_with("term-"));
        let newest = notices.max_by_key(fs::DirEntry::file_name).unwrap();
        let text = fs::read_to_string(newest.path()).unwrap();
        let number = text.lines().find_map(|it| it.strip_prefix("may-lose "));
        number.unwrap().parse().unwrap()
    }

    /// Unplugs these drives while the server runs.
    pub(super) fn unplug(&mut self, lost: &[PathBuf]) {
        for folder in lost {
            fs::rename(folder.join(IDENTITY), folder.join("unplugged")).unwrap();
        }
        self.await_status("the drives are offline", |status| {
            let drives = status["drives"].as_array().unwrap().iter();
            let offline = drives.filter(|it| it["state"] == "missing").count();
            offline == lost.len() && status["journal"]["state"] != "stopped"
        });
    }

    pub(super) fn plug_in(&self, lost: &[PathBuf]) {
        for folder in lost {
            fs::rename(folder.join("unplugged"), folder.join(IDENTITY)).unwrap();
        }
    }

    pub(super) fn lose_data_folder(&self) {
        let links = fs::read_dir(self.server.data().join("drives")).unwrap();
        let links = links
            .map(|it| it.unwrap().path())
            .filter(|it| it.is_symlink());
        links.for_each(|it| fs::remove_file(it).unwrap());
        for entry in fs::read_dir(self.server.data()).unwrap() {
            let path = entry.unwrap().path();
            match path.file_name().unwrap().to_str().unwrap() {
                "drives" => {}
                _ if path.is_dir() => destroy(&path),
                _ => fs::remove_file(path).unwrap(),
            }
        }
    }

    /// Puts an empty disk in the place of each of these, with the commands that the status names.
    pub(super) fn replace_as_advised(&mut self, dead: &[PathBuf]) {
        dead.iter().for_each(|it| empty(it));
        let mut waiting: Vec<_> = dead.iter().map(|it| (self.id_at(it), it)).collect();
        let mut refusals = 0;
        while !waiting.is_empty() {
            let advised = |status: &Value| {
                let findings = status["findings"].to_string();
                let place = |id| findings.find(&format!("holdfast admin drive replace {id} PATH"));
                let named = (0..waiting.len()).filter_map(|at| Some((place(&waiting[at].0)?, at)));
                named.min().map(|it| it.1)
            };
            let status = self.await_status("a replacement is advised", |it| advised(it).is_some());
            let at = advised(&status).unwrap();
            let (id, folder) = &waiting[at];
            let done = self
                .server
                .admin(&["drive", "replace", id, text(folder), "--shared-disk"]);
            if done.status.success() {
                waiting.remove(at);
                continue;
            }
            let refusal = String::from_utf8_lossy(&done.stderr);
            refusals += 1;
            let is_advised = refusal.contains("run this command for one of them");
            assert!(is_advised && refusals < dead.len(), "{refusal}");
        }
    }

    /// Permanently loses as many drives as the store promises to survive, and recovers.
    pub(super) fn survive(&mut self, drives: usize, data: DataFolder) {
        self.await_promise(drives);
        let dead = self.some_drives(drives);
        self.restart_without(&dead, data);
        self.assert_reads(None);
        self.replace_as_advised(&dead);
        self.await_promise(drives);
        self.put(BUCKET);
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        let folders = (1..).map(|it| self.server.drive(it));
        for folder in folders.take_while(|it| self.has_mounts && it.exists()) {
            Command::new("umount").arg("-l").arg(folder).status().ok();
        }
    }
}

pub(super) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// K and M of `4+2` or `copies:3`.
pub(super) fn parts(layout: &str) -> (usize, usize) {
    match layout.split_once('+') {
        Some((k, m)) => (k.parse().unwrap(), m.parse().unwrap()),
        None => (1, layout_option(layout)[1].parse::<usize>().unwrap() - 1),
    }
}

fn layout_option(layout: &str) -> [&str; 2] {
    match layout.strip_prefix("copies:") {
        Some(copies) => ["--copies", copies],
        None => ["--erasure", layout],
    }
}
