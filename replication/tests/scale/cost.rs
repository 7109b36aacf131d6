//! What a phase cost, how it is printed, and when it counts as growing.

use std::fmt;
use std::time::Duration;

/// Counters that only rise.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Counters {
    pub(crate) rows: u64,
    pub(crate) statements: u64,
    pub(crate) requests: u64,
    pub(crate) worker_cpu: Duration,
    pub(crate) postgres_cpu: Duration,
}

/// One line of the result.
pub(crate) struct Cost {
    pub(crate) phase: &'static str,
    pub(crate) units: u64,
    pub(crate) unit: &'static str,
    pub(crate) before: Counters,
    pub(crate) after: Counters,
    pub(crate) elapsed: Duration,
    pub(crate) peak_bytes: u64,
}

pub(crate) const HEADING: &str = "phase              units                      rows statements  requests \
     worker µs postgres µs  memory B   peak MB   seconds";

/// A cost that grows with the store is ten times as high at ten times the size. Batches that are filled
/// differently explain this much.
const TOLERATED_FACTOR: f64 = 1.5;
/// Below this, a count per unit is a few fixed requests.
const TOLERATED_PER_UNIT: f64 = 0.005;

impl Cost {
    fn per_unit(&self, counter: fn(&Counters) -> u64) -> f64 {
        counter(&self.after).saturating_sub(counter(&self.before)) as f64 / self.units as f64
    }

    pub(crate) fn statements(&self) -> f64 {
        self.per_unit(|it| it.statements)
    }

    /// The costs that do not depend on the machine.
    fn counts(&self) -> [(&'static str, f64); 3] {
        [
            ("rows", self.per_unit(|it| it.rows)),
            ("statements", self.statements()),
            ("requests", self.per_unit(|it| it.requests)),
        ]
    }

    /// The counts per unit that are higher than in the same phase of a smaller store.
    pub(crate) fn growth_since(&self, smaller: &Self) -> Vec<String> {
        let pairs = smaller.counts().into_iter().zip(self.counts());
        let grown =
            pairs.filter(|((_, was), (_, is))| *is > was * TOLERATED_FACTOR + TOLERATED_PER_UNIT);
        let words = |((name, was), (_, is))| {
            format!(
                "{}: {name} per unit grew from {was:.3} to {is:.3}",
                self.phase
            )
        };
        grown.map(words).collect()
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [(_, rows), (_, statements), (_, requests)] = self.counts();
        write!(
            f,
            "{:<15}{:>9} {:<16}{rows:>9.2}{statements:>11.4}{requests:>10.4}{:>10.1}{:>12.1}{:>10.0}{:>10}{:>10.1}",
            self.phase,
            self.units,
            self.unit,
            self.per_unit(|it| it.worker_cpu.as_micros() as u64),
            self.per_unit(|it| it.postgres_cpu.as_micros() as u64),
            self.peak_bytes as f64 / self.units as f64,
            self.peak_bytes / 1_000_000,
            self.elapsed.as_secs_f64(),
        )
    }
}

/// The CPU time of a process (`self`: this one) and of its children that have ended. Zero without `/proc`.
pub(crate) fn cpu_time(process: &str) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    let fields = stat.rsplit_once(") ").unwrap_or_default().1.split(' ');
    let ticks: u64 = fields
        .skip(11)
        .take(4)
        .map(|it| it.parse::<u64>().unwrap())
        .sum();
    Duration::from_millis(ticks * 10)
}

/// The highest resident memory of this process since the last call. Zero without `/proc`.
pub(crate) fn take_peak_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = peak.and_then(|it| it.split_whitespace().next()?.parse::<u64>().ok());
    // Where this fails, the figure is the peak of all phases so far.
    let _ = std::fs::write("/proc/self/clear_refs", "5");
    kib.unwrap_or(0) * 1024
}
