//! Whether requests work, judged by their results rather than by the state of the store's parts.
//!
//! A process follows the results of its clients' requests, and a gateway of a cluster also those of its `prober`.
//! `streak` decides when failures have lasted. Heartbeats carry the report to other processes. All of this is kept in
//! memory, so it needs no database and writes nothing to an idle disk.

pub(crate) mod clocks;
pub(crate) mod prober;
mod streak;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_admin_api::findings::{Code, Finding};
use holdfast_gateway::metrics::Metrics;
use holdfast_gateway::outcomes::{Fault, Tally};
use holdfast_metadata::cluster::{RequestFailure, ServiceReport};
use holdfast_types::{Clock as _, Region, SystemClock};
use parking_lot::Mutex;

use self::streak::Streak;

const LONGEST_WINDOW: Duration = Duration::from_secs(60);
const ROUNDS_PER_WINDOW: u32 = 12;
const SHORTEST_ROUND: Duration = Duration::from_millis(250);

/// The region and the report of each process, by its name.
pub(crate) type Reports = BTreeMap<String, (Region, ServiceReport)>;

/// The recent results of one process. Clones share them.
#[derive(Debug, Clone)]
pub struct RequestHealth {
    /// The process's name.
    pub(crate) name: String,
    /// Failures are reported when they have lasted this long.
    window: Duration,
    state: Arc<Mutex<State>>,
    pub(crate) has_left_balancer: Arc<AtomicBool>,
    /// Whether this machine's clock is so far from the majority's that it refuses signatures, or soon will.
    pub(crate) has_wrong_clock: Arc<AtomicBool>,
    /// From gateways that respond, but whose heartbeats don't arrive.
    pub(crate) fetched: Arc<Mutex<Reports>>,
}

#[derive(Debug, Default)]
struct State {
    reads: Results,
    writes: Results,
    /// `None` until the shared address has been probed.
    address: Option<Streak>,
}

#[derive(Debug, Default)]
struct Results {
    clients: Streak,
    probes: Streak,
}

impl RequestHealth {
    /// Reports failures after a minute, or after the delay of alerts if that is shorter.
    #[must_use]
    pub fn new(process: String, alert_delay: Duration) -> Self {
        Self {
            name: process,
            window: alert_delay.min(LONGEST_WINDOW),
            state: Arc::default(),
            has_left_balancer: Arc::default(),
            has_wrong_clock: Arc::default(),
            fetched: Arc::default(),
        }
    }

    /// Follows the requests that `metrics` counts. Never returns.
    pub async fn follow_clients(self, metrics: Metrics) {
        loop {
            tokio::time::sleep(self.round()).await;
            let mut state = self.state.lock();
            state
                .reads
                .add_requests(metrics.outcomes.reads.take(), self.window);
            state
                .writes
                .add_requests(metrics.outcomes.writes.take(), self.window);
        }
    }

    /// The report for a heartbeat.
    #[must_use]
    pub fn report(&self) -> ServiceReport {
        let state = self.state.lock();
        let address = state.address.as_ref();
        ServiceReport {
            clock_ms: Some(SystemClock.now_ms()),
            reads: state.reads.failure(self.window),
            writes: state.writes.failure(self.window),
            address: address.and_then(|it| it.failure(self.window)).map(of_probe),
            reaches_address: address.is_some_and(|it| !it.is_open()),
            has_left_balancer: self.has_left_balancer.load(Ordering::Relaxed),
        }
    }

    /// The report for unsigned requests. Causes and S3's messages can name hosts, regions and keys, so it has only error
    /// codes and the fixed texts of probes.
    pub(crate) fn public_report(&self) -> ServiceReport {
        let mut report = self.report();
        let state = self.state.lock();
        for (failure, probe) in [
            (
                &mut report.reads,
                state.reads.probes.failure(Duration::ZERO),
            ),
            (
                &mut report.writes,
                state.writes.probes.failure(Duration::ZERO),
            ),
            (&mut report.address, None),
        ] {
            let Some(failure) = failure else { continue };
            failure.cause.clear();
            if let Some((code, _)) = failure.error.split_once(": ") {
                failure.error =
                    probe.map_or_else(|| code.to_owned(), |it| format!("{code}: {}", it.error));
            }
        }
        report
    }

    /// The reports that need no database: the fetched ones, and that of this process in `region`.
    pub(crate) fn direct_reports(&self, region: &Region) -> Reports {
        let mut reports = self.fetched.lock().clone();
        reports.insert(self.name.clone(), (region.clone(), self.report()));
        reports
    }

    /// For a gateway that returns to its balancer in full health: its failed probes affected no client.
    pub(crate) fn forget_probes(&self) {
        let mut state = self.state.lock();
        state.reads.probes = Streak::default();
        state.writes.probes = Streak::default();
    }

    fn round(&self) -> Duration {
        (self.window / ROUNDS_PER_WINDOW).max(SHORTEST_ROUND)
    }

    pub(crate) fn probe_interval(&self) -> Duration {
        self.round() * 2
    }
}

impl Results {
    fn add_requests(&mut self, tally: Tally, window: Duration) {
        let now = Instant::now();
        self.clients.add(tally, now..now, window);
    }

    fn add_probe(&mut self, result: Result<(), Fault>, began: Instant, window: Duration) {
        let was_failing = self.probes.failure(window).is_some();
        self.probes
            .add(result.into(), began..Instant::now(), window);
        // The outage is over, although clients that gave up have not shown that.
        if was_failing && !self.probes.is_open() {
            self.clients.end_if_recovered(Instant::now(), window);
        }
    }

    fn failure(&self, window: Duration) -> Option<RequestFailure> {
        self.clients
            .failure(window)
            .or_else(|| self.probes.failure(window).map(of_probe))
    }
}

/// Whether `finding` already says why probes of this kind fail in `region`.
pub(crate) fn explains(finding: &Finding, code: Code, region: Option<&str>) -> bool {
    let is_there = finding
        .subject
        .region
        .as_deref()
        .is_none_or(|it| Some(it) == region);
    match finding.code {
        Code::NoDatabaseLeader | Code::NoDatabaseStandby => true,
        Code::RegionOffline => is_there,
        Code::WritesUnavailable => is_there && code == Code::WritesFailing,
        _ => false,
    }
}

fn of_probe(failure: RequestFailure) -> RequestFailure {
    RequestFailure {
        is_probe: true,
        ..failure
    }
}
