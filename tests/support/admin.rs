//! `holdfast admin` against a test's server.

use std::net::SocketAddr;
use std::process::{Command, Output};

use serde_json::Value;

use super::server::{ACCESS_KEY, SECRET_KEY, Server, binary};

/// Runs `holdfast admin WORDS...` against an admin listener.
pub fn run(endpoint: SocketAddr, words: &[&str]) -> Output {
    Command::new(binary())
        .arg("admin")
        .args(words)
        .args(["--endpoint", &format!("http://{endpoint}")])
        .env("HOLDFAST_ACCESS_KEY", ACCESS_KEY)
        .env("HOLDFAST_SECRET_KEY", SECRET_KEY)
        .output()
        .expect("the binary runs")
}

impl Server {
    /// Runs `holdfast admin metadata WORDS...` on the stopped server's data folder, and returns its
    /// output.
    pub fn metadata_offline(&self, words: &[&str]) -> String {
        let output = Command::new(binary())
            .args(["admin", "metadata"])
            .args(words)
            .arg("--data")
            .arg(self.data())
            .output()
            .expect("the binary runs");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{words:?}: {said}");
        String::from_utf8(output.stdout).expect("it says text")
    }

    /// Runs `holdfast admin WORDS...`.
    pub fn admin(&self, words: &[&str]) -> Output {
        run(self.admin, words)
    }

    /// Runs an admin command that must succeed, and returns its standard output.
    pub fn admin_does(&self, words: &[&str]) -> String {
        let output = self.admin(words);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{words:?}: {said}");
        String::from_utf8(output.stdout).expect("it says text")
    }

    /// Lets the store free space again after a confirmed restore. An older release has no restore points.
    pub fn release_restore_points(&self) {
        let status = self.admin_json(&["status"]);
        for point in status["restore_points"].as_array().into_iter().flatten() {
            let name = point["name"].as_str().expect("it has a name");
            self.admin_does(&["metadata", "restore-point", "release", name]);
        }
    }

    /// Runs an admin command that must fail, and returns its standard error.
    pub fn admin_refuses(&self, words: &[&str]) -> String {
        let output = self.admin(words);
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(!output.status.success(), "{words:?} was done: {said}");
        String::from_utf8(output.stderr).expect("it says text")
    }

    /// Runs an admin command with `--json`, which must succeed, and parses its output.
    pub fn admin_json(&self, words: &[&str]) -> Value {
        let mut all = words.to_vec();
        all.push("--json");
        serde_json::from_str(&self.admin_does(&all)).expect("it says JSON")
    }
}
