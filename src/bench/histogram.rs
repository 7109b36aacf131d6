//! Latencies: percentiles within 1 %, with the exact minimum, mean and maximum.

/// Counts of durations in microseconds.
#[derive(Debug, Clone)]
pub(crate) struct Histogram {
    counts: hdrhistogram::Histogram<u64>,
    sum_us: u64,
    min_us: u64,
    max_us: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self {
            counts: hdrhistogram::Histogram::new(2).expect("two digits are supported"),
            sum_us: 0,
            min_us: u64::MAX,
            max_us: 0,
        }
    }
}

impl Histogram {
    pub(crate) fn record(&mut self, value_us: u64) {
        self.counts += value_us;
        self.min_us = self.min_us.min(value_us);
        self.max_us = self.max_us.max(value_us);
        self.sum_us = self.sum_us.saturating_add(value_us);
    }

    /// Adds all of `other`'s counts.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.counts += &other.counts;
        self.min_us = self.min_us.min(other.min_us);
        self.max_us = self.max_us.max(other.max_us);
        self.sum_us = self.sum_us.saturating_add(other.sum_us);
    }

    pub(crate) fn count(&self) -> u64 {
        self.counts.len()
    }

    pub(crate) fn min_us(&self) -> u64 {
        self.min_us.min(self.max_us)
    }

    pub(crate) fn max_us(&self) -> u64 {
        self.max_us
    }

    pub(crate) fn mean_us(&self) -> u64 {
        self.sum_us.checked_div(self.count()).unwrap_or(0)
    }

    /// Returns the value that `per_mille` thousandths of all values do not exceed, or 0 if there
    /// are no values.
    pub(crate) fn percentile_us(&self, per_mille: u32) -> u64 {
        let quantile = f64::from(per_mille) / 1000.0;
        self.counts.value_at_quantile(quantile).min(self.max_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_those_of_the_sorted_values() {
        let mut histogram = Histogram::default();
        let mut values: Vec<u64> = (0..10_000_u64).map(|n| n * n % 1_000_003).collect();
        for &value in &values {
            histogram.record(value);
        }
        values.sort_unstable();
        for per_mille in [1, 10, 500, 900, 990, 999, 1000] {
            let exact = values[(per_mille as usize * values.len()).div_ceil(1000) - 1];
            let reported = histogram.percentile_us(per_mille);
            assert!(
                reported >= exact && reported - exact <= exact / 64,
                "{reported}, {exact}"
            );
        }
        assert_eq!(histogram.min_us(), values[0]);
        assert_eq!(histogram.max_us(), values[9_999]);
        assert_eq!(histogram.mean_us(), values.iter().sum::<u64>() / 10_000);
    }

    #[test]
    fn merging_equals_recording_into_one_histogram() {
        let (mut one, mut other, mut both) = Default::default();
        for value in 0..5_000_u64 {
            let value = value * 7919 % 100_000 + 3;
            let half: &mut Histogram = if value % 3 == 0 { &mut one } else { &mut other };
            half.record(value);
            Histogram::record(&mut both, value);
        }
        let mut merged = Histogram::default();
        merged.merge(&one);
        merged.merge(&Histogram::default());
        merged.merge(&other);
        assert_eq!(merged.counts, both.counts);
        assert_eq!(
            (merged.count(), merged.min_us(), merged.max_us()),
            (both.count(), both.min_us(), both.max_us())
        );
    }

    #[test]
    fn an_empty_histogram_reports_zero() {
        let empty = Histogram::default();
        assert_eq!((empty.percentile_us(990), empty.mean_us()), (0, 0));
    }
}
