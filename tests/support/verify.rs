//! Runs `holdfast verify` on a test's store. Every fault test ends with it.

use std::process::{Command, Output};
use std::time::Duration;

use serde_json::Value;

use super::server::{ACCESS_KEY, SECRET_KEY, Server, binary};

/// The result of a verification.
#[derive(Debug)]
pub struct Verified {
    /// Whether it exited successfully, meaning that nothing is broken.
    pub clean: bool,
    /// Its report.
    pub report: Value,
}

impl Verified {
    /// Returns the number of violations of `invariant`.
    pub fn broken(&self, invariant: &str) -> u64 {
        self.report["broken"]["count"][invariant]
            .as_u64()
            .unwrap_or(0)
    }

    /// How many blobs have less redundancy than they should.
    pub fn degraded(&self) -> u64 {
        let count = self.report["degraded"]["count"].as_object();
        count.map_or(0, |count| count.values().filter_map(Value::as_u64).sum())
    }

    /// Fails the test unless nothing is broken and redundancy is full.
    pub fn assert_whole(&self, when: &str) {
        assert!(
            self.clean && self.degraded() == 0,
            "{when}: {:#}",
            self.report
        );
    }
}

impl Server {
    /// The sum of a metric over all its labels.
    pub fn metric(&self, name: &str) -> u64 {
        let page = self.admin_get("/metrics").expect("metrics are served");
        let text = String::from_utf8(page.body).expect("metrics are text");
        let lines = text.lines().filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            let bare = series.split('{').next()?;
            (bare == name).then(|| value.parse::<f64>().expect("a value is a number") as u64)
        });
        lines.sum()
    }

    /// Verifies the store, which must be stopped.
    pub fn verify(&self, flags: &[&str]) -> Verified {
        let mut command = Command::new(binary());
        command.arg("verify").arg("--data").arg(self.data());
        if let Some(config) = self.config() {
            command.arg("--config").arg(config);
        }
        let command = command.envs(self.environment());
        read(command.arg("--json").args(flags))
    }

    /// Kills the server with `kill -9` and verifies its store. A cluster is verified live before
    /// the kill.
    pub fn kill_and_verify(&mut self, flags: &[&str]) -> Verified {
        if self.is_cluster() {
            let verified = self.verify_live(flags);
            self.kill();
            return verified;
        }
        self.kill();
        self.verify(flags)
    }

    /// Verifies the store while it is served.
    pub fn verify_live(&self, flags: &[&str]) -> Verified {
        read(
            Command::new(binary())
                .args(["admin", "verify", "--json"])
                .args(flags)
                .args(["--endpoint", &format!("http://{}", self.admin)])
                .env("HOLDFAST_ACCESS_KEY", ACCESS_KEY)
                .env("HOLDFAST_SECRET_KEY", SECRET_KEY),
        )
    }

    /// Waits until a live verification finds redundancy full and nothing broken.
    pub fn wait_until_intact(&mut self, deadline: Duration) {
        self.wait_until("redundancy is full", deadline, |server| {
            let verified = server.verify_live(&["--quick"]);
            assert!(verified.clean, "{:#}", verified.report);
            verified.degraded() == 0
        });
    }

    /// Like `wait_until_intact`, with a deep verification. It also finds corruption that no read or
    /// scrub has queued for repair yet.
    pub fn wait_until_every_byte_is_whole(&mut self, deadline: Duration) {
        self.wait_until("every byte is whole", deadline, |server| {
            let verified = server.verify_live(&["--deep"]);
            verified.clean && verified.degraded() == 0
        });
    }

    /// Ends a fault test: waits for full redundancy, stops the server cleanly, and requires a clean
    /// deep verification.
    pub fn finish_and_verify(&mut self, deadline: Duration) {
        self.wait_until_intact(deadline);
        if self.is_cluster() {
            self.verify_live(&["--deep"]).assert_whole("at the end");
        }
        assert!(self.stop(), "it stops well:\n{}", self.log_end());
        if !self.is_cluster() {
            self.verify(&["--deep"]).assert_whole("at the end");
        }
    }
}

fn read(command: &mut Command) -> Verified {
    let output: Output = command.output().expect("the binary runs");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    let report = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| {
        panic!(
            "no report ({error}): {said}{}",
            String::from_utf8_lossy(&output.stdout)
        )
    });
    Verified {
        clean: output.status.success(),
        report,
    }
}
