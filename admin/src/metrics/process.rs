//! Metrics on the process itself: its version and its resource usage.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

use super::page::{Kind, Page, Read, Row, gauge, gauge_if_known, label};
use crate::catalog::AdminFacts;

const BUILD: [Row<()>; 1] = [gauge(
    "holdfast_build_info",
    "Always 1; gives the `version`.",
    |()| 1,
)];

const INFO: [Row<()>; 1] = [gauge(
    "holdfast_process_info",
    "Always 1; gives the `region` of this process.",
    |()| 1,
)];

/// The input of the table is the time at which the process began to serve, which only the first row
/// uses. The names are those that Prometheus's own client libraries use.
const PROCESS: [Row<SystemTime>; 4] = [
    gauge_if_known(
        "process_start_time_seconds",
        "When the process started to serve, in seconds since 1970.",
        |began| Some(began.duration_since(UNIX_EPOCH).ok()?.as_secs_f64()),
    ),
    Row {
        name: "process_cpu_seconds_total",
        help: "CPU time of the process.",
        kind: Kind::Counter,
        read: Read::IfKnown(|_| cpu_time().map(|time| time.as_secs_f64())),
    },
    gauge_if_known(
        "process_resident_memory_bytes",
        "Resident memory of the process.",
        |_| resident_bytes(),
    ),
    gauge_if_known("process_open_fds", "Open file descriptors.", |_| {
        Some(std::fs::read_dir("/proc/self/fd").ok()?.count() as f64)
    }),
];

const HTTPS: [Row<u64>; 1] = [gauge(
    "holdfast_https_certificate_seconds",
    "Time until the HTTPS certificate of this process expires; 0 after that.",
    |ends_ms| {
        let ends = UNIX_EPOCH + Duration::from_millis(*ends_ms);
        ends.duration_since(SystemTime::now())
            .map_or(0, |it| it.as_secs())
    },
)];

pub(super) fn export(facts: &AdminFacts, page: &mut Page) {
    let version = label("version", facts.version);
    page.export_each(&BUILD, [(version, ())]);
    page.export_each(&INFO, [(label("region", &facts.region), ())]);
    page.export_if_known(&HTTPS, facts.https.report().map(|it| it.ends_ms));
    page.export(&PROCESS, facts.began_at);
}

fn cpu_time() -> Option<Duration> {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    let nanos = u32::try_from(time.tv_nsec).ok()?;
    Some(Duration::new(u64::try_from(time.tv_sec).ok()?, nanos))
}

/// Returns the resident memory, or `None` on a system without `/proc`.
fn resident_bytes() -> Option<f64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some((kib * 1024) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_metrics_have_plausible_values() {
        let value = |at: usize| match PROCESS[at].read {
            Read::IfKnown(read) => read(&SystemTime::now()).unwrap(),
            Read::Integer(_) => unreachable!("all of these may be unknown"),
        };
        assert!(value(0) > 1.7e9, "a start");
        assert!(value(1) > 0.0, "CPU time");
        assert!(value(2) > 1e6, "a test takes more than a megabyte");
        assert!(value(3) >= 3.0, "standard streams are open");
    }
}
