//! Measures and prints the cost of a phase, and decides whether it grows with the store.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use crate::load::Size;
use crate::phases::DELETION;

/// Monotonic counters.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Counters {
    pub(crate) rows: u64,
    /// The part of `rows` that was read from `placement_sets`, which has one row per tuple of
    /// drives.
    pub(crate) set_rows: u64,
    pub(crate) statements: u64,
    pub(crate) requests: u64,
    pub(crate) worker_cpu: Duration,
    pub(crate) postgres_cpu: Duration,
}

type Counter = fn(&Counters) -> u64;

/// One line of the result.
pub(crate) struct Cost {
    pub(crate) phase: &'static str,
    pub(crate) units: u64,
    pub(crate) unit: &'static str,
    pub(crate) size: Size,
    pub(crate) before: Counters,
    pub(crate) after: Counters,
    pub(crate) elapsed: Duration,
    pub(crate) peak_bytes: u64,
}

pub(crate) const HEADING: &str = "phase              units                      rows  of sets statements  requests \
     worker µs postgres µs  memory B   peak MB   seconds";

/// Tolerated growth, which differences in batch fill can explain. A cost that grows with the store
/// would be ten times as high at ten times the size.
const TOLERATED_FACTOR: f64 = 1.5;
/// A count per unit below this is only a few fixed requests.
const TOLERATED_PER_UNIT: f64 = 0.005;
/// A phase may read all placement sets a few times, because their number grows only with the
/// drives. A drain reads them four times.
const TOLERATED_SET_WALKS: u32 = 8;
/// Strays are deleted in batches per drive. In a small store, each drive has only one small batch.
const STATEMENTS_PER_DELETION: usize = 12;
const MOST_STATEMENTS_PER_FRAGMENT: f64 = 2.0;

impl Cost {
    fn per_unit(&self, counter: Counter) -> f64 {
        counter(&self.after).saturating_sub(counter(&self.before)) as f64 / self.units as f64
    }

    fn statements(&self) -> f64 {
        self.per_unit(|it| it.statements)
    }

    /// Returns the statements per unit that are due to the number of drives.
    fn statements_for_drives(&self) -> f64 {
        match self.phase {
            DELETION => (STATEMENTS_PER_DELETION * self.size.drives) as f64 / self.units as f64,
            _ => 0.0,
        }
    }

    /// Returns a failure message if the phase sent too many statements per fragment.
    pub(crate) fn excess(&self) -> Option<String> {
        let statements = self.statements();
        let most = MOST_STATEMENTS_PER_FRAGMENT + self.statements_for_drives();
        (self.unit == "fragments" && statements > most)
            .then(|| format!("{}: {statements:.2} statements per fragment", self.phase))
    }

    /// Returns the counts per unit that are higher than in the same phase of a smaller store.
    pub(crate) fn growth_since(&self, smaller: &Self) -> Vec<String> {
        let set_walks =
            f64::from(TOLERATED_SET_WALKS * self.size.tuple_count()) / self.units as f64;
        let counts: [(&str, Counter, f64); 4] = [
            (
                "rows without sets",
                |it| it.rows - it.set_rows,
                TOLERATED_PER_UNIT,
            ),
            ("rows of sets", |it| it.set_rows, set_walks),
            (
                "statements",
                |it| it.statements,
                TOLERATED_PER_UNIT + self.statements_for_drives(),
            ),
            ("requests", |it| it.requests, TOLERATED_PER_UNIT),
        ];
        let mut grown = Vec::new();
        for (name, counter, tolerated) in counts {
            let (was, is) = (smaller.per_unit(counter), self.per_unit(counter));
            if is > was * TOLERATED_FACTOR + tolerated {
                grown.push(format!(
                    "{}: {name} per unit grew from {was:.3} to {is:.3}",
                    self.phase
                ));
            }
        }
        grown
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (rows, set_rows) = (self.per_unit(|it| it.rows), self.per_unit(|it| it.set_rows));
        let (statements, requests) = (self.statements(), self.per_unit(|it| it.requests));
        write!(
            f,
            "{:<15}{:>9} {:<16}{rows:>9.2}{set_rows:>9.2}{statements:>11.4}{requests:>10.4}{:>10.1}{:>12.1}{:>10.0}{:>10}{:>10.1}",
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

/// Returns a process's parent, its own CPU time, and the CPU time of its exited children.
fn stat(folder: &Path) -> Option<(String, Duration, Duration)> {
    let stat = std::fs::read_to_string(folder.join("stat")).ok()?;
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    let time = |at: usize| Duration::from_millis(fields[at].parse::<u64>().unwrap() * 10);
    Some((
        fields[1].to_owned(),
        time(11) + time(12),
        time(13) + time(14),
    ))
}

/// Returns the CPU time of this process, or zero without `/proc`.
pub(crate) fn own_cpu_time() -> Duration {
    stat(Path::new("/proc/self")).unwrap_or_default().1
}

/// The CPU time of a process and of all children that it has or had. Zero without `/proc`.
pub(crate) fn family_cpu_time(process: &str) -> Duration {
    let parent = || stat(&Path::new("/proc").join(process)).unwrap_or_default();
    loop {
        let (_, own, ended) = parent();
        let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let children = all
            .filter_map(|entry| stat(&entry.path()))
            .filter(|it| it.0 == process);
        let running: Duration = children.map(|it| it.1).sum();
        // A child that ended meanwhile may be in neither sum.
        if parent().2 == ended {
            return own + ended + running;
        }
    }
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
