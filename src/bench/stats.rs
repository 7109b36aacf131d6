//! Run statistics: counts, bytes and latencies by kind of operation, and failures by error code.

use std::collections::BTreeMap;
use std::time::Duration;

use super::connection::Failure;
use super::histogram::Histogram;

/// The kinds of operation that are reported separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Put,
    Get,
    Range,
    List,
    Head,
    Delete,
    /// An entire multipart upload.
    Multipart,
    /// One part of a multipart upload. Its bytes are also counted for the upload.
    Part,
}

/// The statistics of one worker, or of all workers combined.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub(crate) kinds: BTreeMap<Kind, Successes>,
    pub(crate) failures: BTreeMap<(Kind, String), Failures>,
}

/// Successful operations of one kind.
#[derive(Debug, Default)]
pub(crate) struct Successes {
    pub(crate) latency: Histogram,
    pub(crate) bytes: u64,
}

/// Failures of one kind and code.
#[derive(Debug)]
pub(crate) struct Failures {
    pub(crate) count: u64,
    /// The message of the first failure.
    pub(crate) example: String,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Range => "range",
            Self::List => "list",
            Self::Head => "head",
            Self::Delete => "delete",
            Self::Multipart => "multipart",
            Self::Part => "part",
        }
    }

    /// Returns whether this kind is part of another operation, and thus excluded from the run's
    /// totals.
    pub(crate) fn is_suboperation(self) -> bool {
        self == Self::Part
    }
}

impl Stats {
    pub(crate) fn record(&mut self, kind: Kind, elapsed: Duration, bytes: u64) {
        let successes = self.kinds.entry(kind).or_default();
        let took_us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        successes.latency.record(took_us);
        successes.bytes += bytes;
    }

    pub(crate) fn record_failure(&mut self, kind: Kind, failure: &Failure) {
        let failed = self
            .failures
            .entry((kind, failure.code().to_owned()))
            .or_insert_with(|| Failures {
                count: 0,
                example: failure.to_string(),
            });
        failed.count += 1;
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (kind, successes) in other.kinds {
            let own = self.kinds.entry(kind).or_default();
            own.latency.merge(&successes.latency);
            own.bytes += successes.bytes;
        }
        for (key, failed) in other.failures {
            match self.failures.get_mut(&key) {
                Some(own) => own.count += failed.count,
                None => drop(self.failures.insert(key, failed)),
            }
        }
    }

    /// Returns the number of successful operations, not counting parts.
    pub(crate) fn operations(&self) -> u64 {
        self.top_level()
            .map(|(_, successes)| successes.latency.count())
            .sum()
    }

    /// Returns the object bytes transferred by successful operations.
    pub(crate) fn bytes(&self) -> u64 {
        self.top_level().map(|(_, successes)| successes.bytes).sum()
    }

    /// Returns the object bytes uploaded by successful operations.
    pub(crate) fn bytes_put(&self) -> u64 {
        self.top_level()
            .filter(|(kind, _)| matches!(kind, Kind::Put | Kind::Multipart))
            .map(|(_, successes)| successes.bytes)
            .sum()
    }

    pub(crate) fn failed(&self) -> u64 {
        self.failures.values().map(|failed| failed.count).sum()
    }

    fn top_level(&self) -> impl Iterator<Item = (&Kind, &Successes)> {
        self.kinds
            .iter()
            .filter(|(kind, _)| !kind.is_suboperation())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_add_up_and_parts_do_not_count_twice() {
        let mut all = Stats::default();
        for worker in 0..3 {
            let mut stats = Stats::default();
            stats.record(Kind::Part, Duration::from_millis(5), 60);
            stats.record(Kind::Part, Duration::from_millis(5), 40);
            stats.record(Kind::Multipart, Duration::from_millis(12), 100);
            stats.record(Kind::Get, Duration::from_millis(1), 7);
            let failure = Failure::WrongResponse(format!("first of {worker}"));
            stats.record_failure(Kind::Get, &failure);
            stats.record_failure(Kind::Get, &failure);
            all.merge(stats);
        }
        assert_eq!((all.operations(), all.bytes()), (6, 321));
        assert_eq!((all.bytes_put(), all.failed()), (300, 6));
        assert_eq!(all.kinds[&Kind::Part].latency.count(), 6);
        let failed = &all.failures[&(Kind::Get, "(wrong answer)".to_owned())];
        assert_eq!((failed.count, failed.example.as_str()), (6, "first of 0"));
    }
}
