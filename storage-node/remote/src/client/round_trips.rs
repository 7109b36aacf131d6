//! How far away nodes and regions are, measured by the status request that each node gets every second.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_types::Region;

const SAMPLES: usize = 16;

/// The latest round trips to one node.
#[derive(Debug, Default)]
pub(super) struct RoundTrips(VecDeque<Duration>);

impl RoundTrips {
    pub(super) fn record(&mut self, took: Duration) {
        self.0.push_front(took);
        self.0.truncate(SAMPLES);
    }

    /// Handshakes and load only ever add time, so the shortest is the distance.
    pub(super) fn shortest(&self) -> Option<Duration> {
        self.0.iter().min().copied()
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
            node.record(ms(took));
        }
        assert_eq!(node.shortest(), Some(ms(80)));
        (0..SAMPLES).for_each(|_| node.record(ms(120)));
        assert_eq!(node.shortest(), Some(ms(120)), "the route has changed");

        let [west, dead] = ["west", "dead"].map(|name| Region::parse(name).unwrap());
        let drives = [80, 900, 81].map(|took| (&west, Some(ms(took))));
        let regions = by_region(drives.into_iter().chain([(&dead, None)]));
        assert_eq!((regions[&west], regions[&dead]), (Some(ms(81)), None));
    }
}
