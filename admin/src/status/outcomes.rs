//! Tracks whether requests succeed, based on their results rather than on the state of the store's
//! components.
//!
//! A process tracks the results of its clients' requests. A gateway in a cluster also tracks those
//! of its *probes*, the periodic test requests of `prober`. A [`Streak`] is a run of failures,
//! which is reported once it has lasted for the *window*, at most a minute. Heartbeats carry the
//! report to other processes. All of this is kept in memory, so it needs no database and writes
//! nothing to an idle disk.

pub(crate) mod clocks;
pub(crate) mod prober;
mod streak;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_admin_api::findings::{Code, Finding};
use holdfast_admin_api::status::probes::Readiness;
use holdfast_gateway::metrics::Metrics;
use holdfast_gateway::outcomes::{Fault, METADATA_FULL, Tally};
use holdfast_metadata::cluster::{RequestFailure, ServiceReport};
use holdfast_net::server::{ClientAddressSource, Proxies};
use holdfast_types::{Clock as _, Region, SystemClock};
use parking_lot::Mutex;

use self::streak::Streak;
use crate::http::peer::HEARTBEAT_TIMEOUT_MS;
use crate::status::sampled::Sampled;

const LONGEST_WINDOW: Duration = Duration::from_secs(60);
const ROUNDS_PER_WINDOW: u32 = 12;
const SHORTEST_ROUND: Duration = Duration::from_millis(250);
/// After a process has run this long, it no longer reports its earlier crashes.
const STABLE_AFTER: Duration = Duration::from_secs(600);

/// The region and the report of each process, by its name.
pub(crate) type Reports = BTreeMap<String, (Region, ServiceReport)>;

/// The recent request results of one process. Clones share them.
#[derive(Debug, Clone)]
pub struct RequestHealth {
    /// The process's name.
    pub(crate) name: String,
    /// Failures are reported when they have lasted this long.
    window: Duration,
    began: Instant,
    unclean_restarts: u64,
    trusts_proxies: bool,
    state: Arc<Mutex<State>>,
    pub(crate) has_left_balancer: Arc<AtomicBool>,
    /// Whether this machine's clock is so far from the majority's that it refuses signatures, or soon will.
    pub(crate) has_wrong_clock: Arc<AtomicBool>,
    /// Reports fetched from gateways that respond but whose heartbeats don't arrive.
    pub(crate) fetched_reports: Arc<Mutex<Reports>>,
    /// The sampled reason why PostgreSQL's leader accepts no writes.
    pub(crate) write_stop: Arc<Sampled<Option<&'static str>>>,
}

#[derive(Debug, Default)]
struct State {
    reads: Results,
    writes: Results,
    /// The results of probing the address that the region's gateways share. `None` until it has
    /// been probed.
    address: Option<Streak>,
    /// Time of the last committed heartbeat. `None` for a process that sends none.
    last_heartbeat: Option<Instant>,
    /// Set while writes fail at all gateways of the region.
    region_writes: Option<RequestFailure>,
}

#[derive(Debug, Default)]
struct Results {
    clients: Streak,
    probes: Streak,
}

impl RequestHealth {
    /// Creates the tracker. Failures are reported after a minute, or after `alert_delay` if that is
    /// shorter.
    pub fn new(process: String, alert_delay: Duration) -> Self {
        Self {
            name: process,
            window: alert_delay.min(LONGEST_WINDOW),
            began: Instant::now(),
            unclean_restarts: 0,
            trusts_proxies: false,
            state: Arc::default(),
            has_left_balancer: Arc::default(),
            has_wrong_clock: Arc::default(),
            fetched_reports: Arc::default(),
            write_stop: Arc::default(),
        }
    }

    /// Sets the number of times that the process was recently restarted without a clean stop.
    #[must_use]
    pub fn with_unclean_restarts(self, unclean_restarts: u64) -> Self {
        Self {
            unclean_restarts,
            ..self
        }
    }

    /// Records whether the process trusts proxies in front of it.
    #[must_use]
    pub fn behind(self, proxies: &Proxies) -> Self {
        Self {
            trusts_proxies: proxies.named_by != ClientAddressSource::Nothing,
            ..self
        }
    }

    /// Records that the database has committed a heartbeat of this process.
    pub fn record_heartbeat(&self) {
        self.state.lock().last_heartbeat = Some(Instant::now());
    }

    /// Records whether writes fail in the whole region, given the reports of all its gateways.
    pub(crate) fn record_gateway_reports(&self, reports: &[&ServiceReport]) {
        let failures = Vec::from_iter(reports.iter().filter_map(|it| it.writes.as_ref()));
        let shared = failures
            .first()
            .filter(|_| affects_all_gateways(&failures, reports.len()));
        self.state.lock().region_writes = shared.map(|it| (*it).clone());
    }

    /// Marks writes as not ready if they keep failing here or in the whole region, or if no
    /// heartbeat can be committed. Reads stay ready, because otherwise an orchestrator would remove
    /// all gateways when only some requests fail.
    pub(crate) fn with_request_failures(&self, mut readiness: Readiness) -> Readiness {
        let state = self.state.lock();
        let failed = |scope: &str, it: &RequestFailure| {
            format!(
                "writes have failed {scope} for {} s: {}",
                it.seconds, it.error
            )
        };
        let heartbeat_age = state.last_heartbeat.map(|it| it.elapsed());
        let heartbeat_age =
            heartbeat_age.filter(|it| *it > Duration::from_millis(HEARTBEAT_TIMEOUT_MS));
        let reason = if let Some(local_failure) = state.writes.failure(self.window) {
            Some(failed("here", &local_failure))
        } else if let Some(region_failure) = &state.region_writes {
            Some(failed("in this region", region_failure))
        } else {
            heartbeat_age.map(|it| {
                format!(
                    "metadata: no heartbeat was committed for {} s",
                    it.as_secs()
                )
            })
        };
        readiness.writes &= reason.is_none();
        readiness.reasons.extend(reason);
        readiness
    }

    /// Tracks the results of the requests that `metrics` counts. Never returns.
    pub async fn track_client_requests(self, metrics: Metrics) {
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

    /// Returns the report for a heartbeat.
    pub fn report(&self) -> ServiceReport {
        let state = self.state.lock();
        let address = state.address.as_ref();
        ServiceReport {
            clock_ms: Some(SystemClock.now_ms()),
            reads: state.reads.failure(self.window),
            writes: state.writes.failure(self.window),
            address: address
                .and_then(|it| it.failure(self.window))
                .map(mark_as_probe),
            reaches_address: address.is_some_and(|it| !it.is_open()),
            has_left_balancer: self.has_left_balancer.load(Ordering::Relaxed),
            lacks_master_key: false,
            trusts_proxies: self.trusts_proxies,
            unclean_restarts: match self.began.elapsed() < STABLE_AFTER {
                true => self.unclean_restarts,
                false => 0,
            },
        }
    }

    /// Returns the report for unsigned requests. It has only error codes and the probes' fixed
    /// texts, because detailed causes and S3's messages can name hosts, regions and keys.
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

    /// Returns the reports that need no database: the fetched reports, and that of this process in
    /// `region`.
    pub(crate) fn direct_reports(&self, region: &Region) -> Reports {
        let mut reports = self.fetched_reports.lock().clone();
        reports.insert(self.name.clone(), (region.clone(), self.report()));
        reports
    }

    /// Clears the probe results when a gateway is fully healthy again and returns to its load
    /// balancer. The probes that failed meanwhile must not be reported, because the gateway had no
    /// clients then.
    pub(crate) fn clear_probes(&self) {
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
        // The probes show that the outage is over, even if the clients have given up and send no
        // requests.
        if was_failing && !self.probes.is_open() {
            self.clients.end_if_recovered(Instant::now(), window);
        }
    }

    fn failure(&self, window: Duration) -> Option<RequestFailure> {
        self.clients
            .failure(window)
            .or_else(|| self.probes.failure(window).map(mark_as_probe))
    }
}

/// Returns whether these failures, one per gateway, affect all gateways of a region. A full
/// database always counts as affecting all. An idle gateway would not report it, because its probes
/// need no space and succeed.
pub(crate) fn affects_all_gateways(failures: &[&RequestFailure], gateways: usize) -> bool {
    failures.len() >= gateways || failures.iter().any(|it| it.error.contains(METADATA_FULL))
}

/// Returns whether `finding` already explains why requests of the kind `code` fail in `region`.
pub(crate) fn explains(finding: &Finding, code: Code, region: Option<&str>) -> bool {
    let is_in_region = finding
        .subject
        .region
        .as_deref()
        .is_none_or(|it| Some(it) == region);
    match finding.code {
        Code::NoDatabaseLeader | Code::NoDatabaseStandby => true,
        Code::RegionOffline => is_in_region,
        Code::WritesUnavailable => is_in_region && code == Code::WritesFailing,
        _ => false,
    }
}

fn mark_as_probe(failure: RequestFailure) -> RequestFailure {
    RequestFailure {
        is_probe: true,
        ..failure
    }
}
