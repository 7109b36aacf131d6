//! An invariant of the seeded stories: the status verdict agrees with what their clients saw, and
//! returns to healthy.
//!
//! [`Client`](super::client::Client) records each result at a watched gateway, while a thread polls
//! the gateways' findings. The findings must be critical while requests keep failing, and must not
//! report failures while all requests succeed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::cluster::Role;
use super::http::{self, Response};
use super::lab::{Lab, eventually, try_admin};
use super::server::Server;

const POLL: Duration = Duration::from_secs(3);
/// The minute that the store needs to report a change, plus another for a busy machine.
const PERIOD: Duration = Duration::from_secs(120);
/// Clients that had no result for this long were idle or waiting, and prove nothing.
const GAP: Duration = Duration::from_secs(30);
/// Findings that the test's machine or setup causes, or that outlast its kills by ten minutes.
const UNRELATED: [&str; 5] = [
    "process-restarting",
    "space-low",
    "inodes-low",
    "mixed-versions",
    "database-in-one-region",
];

/// The current run of results, by S3 address and by whether the requests are reads.
static RUNS: Mutex<BTreeMap<(SocketAddr, bool), Run>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestResult {
    Served,
    Failed,
    /// No response, or `SlowDown`.
    Other,
}

/// A sequence of equal results without a gap.
#[derive(Debug, Clone, Copy)]
struct Run {
    seen: RequestResult,
    /// The start of the run, or `None` if it has lasted since the watch began.
    since: Option<Instant>,
    last: Instant,
}

impl Run {
    fn has_lasted(&self, seen: RequestResult) -> bool {
        self.seen == seen
            && self.last.elapsed() < GAP
            && self.since.is_none_or(|it| self.last - it > PERIOD)
    }
}

pub(super) fn record(gateway: SocketAddr, method: &str, response: Option<&Response>) {
    let mut runs = RUNS.lock().expect("no holder panics");
    let Some(run) = runs.get_mut(&(gateway, matches!(method, "GET" | "HEAD"))) else {
        return;
    };
    let seen = match response {
        Some(it) if it.status < 500 => RequestResult::Served,
        Some(it) if it.code() != "SlowDown" => RequestResult::Failed,
        _ => RequestResult::Other,
    };
    if seen != run.seen || run.last.elapsed() >= GAP {
        run.since = Some(Instant::now());
    }
    (run.seen, run.last) = (seen, Instant::now());
}

/// Watches the gateways of one cluster.
#[derive(Debug)]
#[must_use = "call `end`"]
pub struct VerdictWatch {
    admin: SocketAddr,
    stop: Sender<()>,
    thread: JoinHandle<Result<(), String>>,
}

impl VerdictWatch {
    /// Starts watching a running cluster.
    pub fn of(server: &mut Server) -> Self {
        Self::start(
            server
                .cluster()
                .all(Role::Gateway)
                .map(|it| (it.listen, it.admin))
                .collect(),
        )
    }

    /// Starts watching the regions of a running lab.
    pub fn of_lab(lab: &Lab) -> Self {
        Self::start(
            lab.regions
                .iter()
                .map(|&it| (lab.client(it).address, lab.admin_address(it)))
                .collect(),
        )
    }

    /// Takes the S3 and admin address of each gateway.
    fn start(gateways: Vec<(SocketAddr, SocketAddr)>) -> Self {
        let run = Run {
            seen: RequestResult::Served,
            since: None,
            last: Instant::now(),
        };
        let runs = gateways
            .iter()
            .flat_map(|it| [true, false].map(|is_read| ((it.0, is_read), run)));
        RUNS.lock().expect("no holder panics").extend(runs);
        let (admin, (stop, stopped)) = (gateways[0].1, mpsc::channel());
        let thread = thread::spawn(move || {
            let turns = (0..gateways.len()).cycle();
            let mut turns =
                turns.take_while(|_| stopped.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout));
            turns.try_for_each(|turn| compare(&gateways, turn))
        });
        Self {
            admin,
            stop,
            thread,
        }
    }

    /// Stops watching. Call it once all faults are cleared. Fails the test if a verdict was wrong
    /// or does not become healthy.
    pub fn end(self) {
        drop(self.stop);
        assert_eq!(self.thread.join().expect("it does not panic"), Ok(()));
        eventually("the verdict is healthy again", || {
            let status = try_admin(self.admin, &["status"])?;
            let mut findings = status["findings"].as_array().expect("it is a list").iter();
            let is_healthy = findings.all(|it| {
                it["severity"] == "info" || UNRELATED.iter().any(|code| it["code"] == *code)
            });
            is_healthy
                .then_some(())
                .ok_or_else(|| status["findings"].to_string())
        });
    }
}

fn compare(gateways: &[(SocketAddr, SocketAddr)], turn: usize) -> Result<(), String> {
    let (s3, admin) = gateways[turn];
    let body = http::get_within(2 * POLL, admin, "/readyz?findings").map(|it| it.body);
    let view: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    // The story may have killed or frozen this gateway.
    let Some(findings) = view["findings"].as_array() else {
        return Ok(());
    };
    let runs = RUNS.lock().expect("no holder panics");
    for (is_read, code) in [(true, "reads-failing"), (false, "writes-failing")] {
        let is_critical = findings.iter().any(|it| it["severity"] == "critical");
        if runs[&(s3, is_read)].has_lasted(RequestResult::Failed) && !is_critical {
            return Err(format!(
                "requests keep failing at {s3}, without {code}: {view}"
            ));
        }
        let are_served = gateways
            .iter()
            .all(|it| runs[&(it.0, is_read)].has_lasted(RequestResult::Served));
        if are_served && findings.iter().any(|it| it["code"] == code) {
            return Err(format!("{code}, although every request was served: {view}"));
        }
    }
    Ok(())
}
