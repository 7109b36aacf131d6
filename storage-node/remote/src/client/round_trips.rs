//! How far away nodes and regions are, measured by the status request that each node gets every second.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_types::Region;

const SAMPLES: usize = 16;
/// After reading this much since the last request, the process's own load may explain a delay.
const BUSY_BYTES: u64 = 1 << 20;
const BUSY_REQUESTS_PER_SAMPLE: u32 = 32;
/// From this distance on, connections are opened in advance.
const FAR: Duration = Duration::from_millis(10);

/// The latest round trips to one node.
#[derive(Debug, Default)]
pub(super) struct RoundTrips {
    samples: VecDeque<Duration>,
    /// The number of requests whose shortest is the newest sample.
    merged: u32,
    received_bytes: u64,
}

impl RoundTrips {
    /// `received_bytes` counts all reads from the node. Samples age slowly under load. Otherwise an overloaded gateway
    /// would take its own nodes for far ones, and throttle its reads.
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

    /// Handshakes and load only ever add time, so the shortest is the distance.
    pub(super) fn shortest(&self) -> Option<Duration> {
        self.samples.iter().min().copied()
    }

    /// The first sample includes a handshake, so it proves no distance.
    pub(super) fn is_far(&self) -> bool {
        self.samples.len() > 1 && self.shortest() >= Some(FAR)
    }
}

/// The median for each region, of the drives whose nodes answer.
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
    fn one_slow_answer_or_node_does_not_move_a_region() {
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
    fn minutes_of_own_load_do_not_make_a_node_far() {
        let ms = Duration::from_millis;
        let mut node = RoundTrips::default();
        node.record(ms(1), 0);
        (1..300).for_each(|second| node.record(ms(40), second * BUSY_BYTES));
        assert_eq!(node.shortest(), Some(ms(1)));
        (300..600).for_each(|second| node.record(ms(40), second * BUSY_BYTES));
        assert_eq!(node.shortest(), Some(ms(40)), "the route has changed");
    }
}
