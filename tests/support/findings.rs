//! Waits for the findings of `holdfast admin status`.

use std::net::SocketAddr;

use serde_json::Value;

use super::admin;
use super::lab::eventually;

/// Waits until the first finding of the status has this code, and `part` in its cause. Ignores the
/// findings that the test's machine or setup causes.
pub fn await_first_finding(endpoint: SocketAddr, code: &str, part: &str) {
    let setup = [
        "space-low",
        "inodes-low",
        "database-in-one-region",
        "worker-paused",
        "mixed-versions",
    ];
    eventually(&format!("the first finding is {code} with {part}"), || {
        let output = admin::run(endpoint, &["status", "--check", "--json"]);
        let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let mut findings = status["findings"].as_array().into_iter().flatten();
        let first = findings.find(|it| setup.iter().all(|other| it["code"] != *other));
        match first.is_some_and(|it| it["code"] == code && it["cause"].to_string().contains(part)) {
            true => Ok(()),
            false => Err(status["findings"].to_string()),
        }
    });
}

/// Waits until `status --check` has exactly the findings with these codes, in this order, and returns the status.
/// Low space is left out, because it depends on the machine that runs the test. So are mixed versions, in a run
/// that mixes them on purpose.
pub fn await_findings(endpoint: SocketAddr, codes: &[&str]) -> Value {
    eventually(&format!("the findings are {codes:?}"), || {
        let output = admin::run(endpoint, &["status", "--check", "--json"]);
        let mut status: Value = serde_json::from_slice(&output.stdout)
            .map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())?;
        let exit_code = match status["verdict"].as_str() {
            Some("healthy") => 0,
            Some("warning") => 3,
            Some("critical") => 4,
            _ => panic!("there is no verdict: {status}"),
        };
        assert_eq!(output.status.code(), Some(exit_code), "{status}");
        let findings = status["findings"].as_array_mut().expect("it is a list");
        findings.retain(|it| it["code"] != "space-low" && it["code"] != "inodes-low");
        if std::env::var_os("HOLDFAST_OTHER_BINARY").is_some() {
            findings.retain(|it| it["code"] != "mixed-versions");
        }
        match findings.iter().map(|it| &it["code"]).eq(codes) {
            true => Ok(status),
            false => Err(status["findings"].to_string()),
        }
    })
}
