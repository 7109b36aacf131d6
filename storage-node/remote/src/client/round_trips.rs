//! Measures the round-trip time to nodes and regions from the status request that each node gets
//! every second.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_types::Region;

const SAMPLES: usize = 16;
/// The process counts as busy if it read this much from the node since the last status request. Its
/// own traffic may then explain a slow response.
const BUSY_BYTES: u64 = 1 << 20;
const BUSY_REQUESTS_PER_SAMPLE: u32 = 32;
/// A node with at least this round-trip time counts as far. Connections to it are opened in
/// advance.
const FAR_ROUND_TRIP: Duration = Duration::from_millis(10);

/// The latest round trips to one node.
#[derive(Debug, Default)]
pub(super) struct RoundTrips {
    samples: VecDeque<Duration>,
    /// Number of requests merged into the newest sample, which is their minimum.
    merged: u32,
    received_bytes: u64,
}

impl RoundTrips {
    /// Records a round trip. `received_bytes` is the total read from the node so far. While the
    /// process is busy, up to `BUSY_REQUESTS_PER_SAMPLE` round trips are merged into one sample, so
    /// the samples from before the load are kept longer. Otherwise an overloaded gateway would
    /// mistake nearby nodes for distant ones and throttle its reads.
    pub(super) fn record(&mut self, took: Duration, received_bytes: u64) {
        let is_busy = received_bytes >= self.received_bytes + BUSY_BYTES;
        self.received_bytes = received_bytes;
        match self.samples.front_mut() {
            Some(newest) if is_busy && self.merged < BUSY_REQUESTS_PER_SAMPLE => {
                *newest = took.min(*newest);
                self.merged += 1;
            }
            _ => {
                self.samples.push_front(took);
                self.samples.truncate(SAMPLES);
                self.merged = 1;
            }
        }
    }

    /// Returns the minimum sample. Handshakes and load only add time, so it best reflects the
    /// distance.
    pub(super) fn shortest(&self) -> Option<Duration> {
        self.samples.iter().min().copied()
    }

    /// Whether the node is far. The first sample includes a handshake, so it is not enough on its
    /// own.
    pub(super) fn is_far(&self) -> bool {
        self.samples.len() > 1 && self.shortest() >= Some(FAR_ROUND_TRIP)
    }
}

/// Returns the median round-trip time of each region, over the drives whose nodes respond.
pub(super) fn by_region<'r>(
    drives: impl Iterator<Item = (&'r Region, Option<Duration>)>,
) -> BTreeMap<Region, Option<Duration>> {
    let mut regions: BTreeMap<&Region, Vec<Duration>> = BTreeMap::new();
    for (region, round_trip) in drives {
        regions.entry(region).or_default().extend(round_trip);
    }
    let medians = regions.into_iter().map(|(region, mut all)| {
        all.sort_unstable();
        (region.clone(), all.get(all.len() / 2).copied())
    });
    medians.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outliers_do_not_change_the_round_trip_of_a_region() {
        let ms = Duration::from_millis;
        let mut node = RoundTrips::default();
        for took in [240, 80, 900] {
            node.record(ms(took), 0);
        }
        assert_eq!(node.shortest(), Some(ms(80)));
        (0..SAMPLES).for_each(|_| node.record(ms(120), 0));
        assert_eq!(node.shortest(), Some(ms(120)), "the route has changed");

        let [west, dead] = ["west", "dead"].map(|name| Region::parse(name).unwrap());
        let drives = [80, 900, 81].map(|took| (&west, Some(ms(took))));
        let regions = by_region(drives.into_iter().chain([(&dead, None)]));
        assert_eq!((regions[&west], regions[&dead]), (Some(ms(81)), None));
    }

    #[test]
    fn slow_polls_under_load_do_not_raise_the_round_trip_for_minutes() {
        let ms = Duration::from_millis;
        let mut node = RoundTrips::default();
        node.record(ms(1), 0);
        (1..300).for_each(|second| node.record(ms(40), second * BUSY_BYTES));
        assert_eq!(node.shortest(), Some(ms(1)));
        (300..600).for_each(|second| node.record(ms(40), second * BUSY_BYTES));
        assert_eq!(node.shortest(), Some(ms(40)), "the route has changed");
    }
}
