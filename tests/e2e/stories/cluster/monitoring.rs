//! A Prometheus that scrapes the cluster can evaluate all queries of the dashboard and the alerts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::DEADLINE;
use crate::support::cluster::{Cluster, Role};
use crate::support::http;
use crate::support::server::{Server, free_address};

/// Killed when it is dropped.
struct Prometheus(Child);

impl Drop for Prometheus {
    fn drop(&mut self) {
        self.0.kill().expect("a child can be killed");
        self.0.wait().expect("a killed child ends");
    }
}

/// Returns the path of a Prometheus program: in the folder that `tests/run` provides, or else on
/// `PATH`.
fn program(name: &str) -> PathBuf {
    let folder = std::env::var_os("HOLDFAST_TEST_PROMETHEUS");
    folder.map_or_else(|| name.into(), |folder| Path::new(&folder).join(name))
}

fn configuration(cluster: &Cluster) -> String {
    let job = |name: &str, role| {
        let targets: Vec<String> = cluster
            .all(role)
            .map(|it| format!("\"{}\"", it.admin))
            .collect();
        let targets = targets.join(", ");
        format!("  - {{job_name: {name}, static_configs: [{{targets: [{targets}]}}]}}\n")
    };
    let alerts = crate::support::root().join("docker/cluster/monitoring/alerts.yaml");
    format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: ['{}']\nscrape_configs:\n{}{}",
        alerts.display(),
        job("gateways", Role::Gateway),
        job("workers", Role::Worker)
    )
}

/// Skipped if Prometheus is not installed.
pub(super) fn is_understood(server: &mut Server) {
    let tested = Command::new(program("promtool"))
        .args([
            "test",
            "rules",
            "docker/cluster/monitoring/alerts_test.yaml",
        ])
        .output();
    let Ok(tested) = tested else {
        eprintln!("skipped: there is no Prometheus");
        return;
    };
    assert!(
        tested.status.success(),
        "{}",
        String::from_utf8_lossy(&tested.stderr)
    );

    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = folder.path().join("prometheus.yaml");
    fs::write(&file, configuration(server.cluster())).expect("a file can be written");
    let listen = free_address();
    let started = Command::new(program("prometheus"))
        .arg(format!("--config.file={}", file.display()))
        .arg(format!(
            "--storage.tsdb.path={}",
            folder.path().join("data").display()
        ))
        .arg(format!("--web.listen-address={listen}"))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("Prometheus starts");
    let _prometheus = Prometheus(started);
    // Rates need two scrapes of each process.
    let looked = "/api/v1/query?query=min(count_over_time(process_open_fds%5B1m%5D))";
    server.wait_until("Prometheus has looked twice", DEADLINE, |_| {
        let answer = http::get(listen, looked)
            .map(|it| it.body)
            .unwrap_or_default();
        let answer: serde_json::Value = serde_json::from_slice(&answer).unwrap_or_default();
        let count = answer["data"]["result"][0]["value"][1].as_str();
        count
            .and_then(|it| it.parse().ok())
            .is_some_and(|it: u32| it > 1)
    });
    let asked = Command::new("tests/support/queries.py")
        .args([&format!("http://{listen}"), "patroni_"])
        .output()
        .expect("Python runs");
    let said = String::from_utf8_lossy(&asked.stdout);
    assert!(
        asked.status.success(),
        "{said}{}",
        String::from_utf8_lossy(&asked.stderr)
    );
    eprintln!("{said}");
}
