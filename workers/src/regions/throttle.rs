//! Enforces the [bandwidth limit](holdfast_metadata::regions::bandwidth) on the copies from each
//! region, with a token bucket.
//!
//! Tokens are taken after a block has arrived. Reads run a few MiB ahead of that, so the limit
//! holds only on average.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::regions::bandwidth::BandwidthLimit;
use holdfast_runtime::TokenBucket;
use holdfast_types::Region;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// Unused bandwidth accumulates for this long, which compensates for the gaps between copies.
const BURST: Duration = Duration::from_secs(1);
/// Interval at which a waiting copy checks for a changed limit.
const RECHECK: Duration = Duration::from_millis(250);

/// One throttle per source region.
#[derive(Default)]
pub(super) struct Throttles(Mutex<HashMap<Region, Throttle>>);

#[derive(Default)]
struct Throttle {
    limits: Vec<BandwidthLimit>,
    /// The lock is fair, so copies take turns block by block.
    bucket: Arc<tokio::sync::Mutex<Option<TokenBucket>>>,
}

impl Throttles {
    /// Applies the `limits` for copies to region `to` and ignores the others.
    pub(super) fn set_limits(&self, to: &Region, limits: Vec<BandwidthLimit>) {
        let mut all = self.0.lock();
        all.values_mut()
            .for_each(|throttle| throttle.limits.clear());
        for limit in limits.into_iter().filter(|limit| limit.to == *to) {
            all.entry(limit.from.clone())
                .or_default()
                .limits
                .push(limit);
        }
    }

    /// Returns the limit in bytes per second, if one is in force at `at_ms`.
    pub(super) fn rate(&self, from: &Region, at_ms: u64) -> Option<u64> {
        let all = self.0.lock();
        BandwidthLimit::in_force(&all.get(from)?.limits, at_ms).map(|it| it.bytes_per_second.max(1))
    }

    /// Waits until the limit allows `bytes` more.
    pub(super) async fn acquire(&self, from: &Region, mut bytes: u64, now_ms: impl Fn() -> u64) {
        let Some(bucket) = self.0.lock().get(from).map(|it| Arc::clone(&it.bucket)) else {
            return;
        };
        let mut bucket = bucket.lock().await;
        while bytes > 0
            && let Some(rate) = self.rate(from, now_ms())
        {
            let granted = bytes.min((rate as f64 * RECHECK.as_secs_f64()).ceil() as u64);
            bytes -= granted;
            let now = Instant::now();
            bucket.take_if(|it| it.per_second() != rate);
            let tokens = bucket.get_or_insert(TokenBucket::empty(rate, BURST, now));
            let pause = tokens.reserve(granted, now);
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    /// Runs in simulated time, which begins at midnight.
    #[tokio::test(start_paused = true)]
    async fn copies_share_the_limit_of_their_direction_and_time_of_day() {
        let [east, west, north] = ["east", "west", "north"].map(|it| Region::parse(it).unwrap());
        let limit = |from: &Region, to: &Region| BandwidthLimit {
            from: from.clone(),
            to: to.clone(),
            during: "00:00-00:02".parse().unwrap(),
            bytes_per_second: 1_000_000,
        };
        let throttles = Throttles::default();
        throttles.set_limits(&west, vec![limit(&east, &west), limit(&north, &east)]);
        let began = Instant::now();
        let now_ms = || began.elapsed().as_millis() as u64;

        throttles.acquire(&north, 1 << 40, now_ms).await;
        assert_eq!(now_ms(), 0);
        join_all((0..300).map(|_| throttles.acquire(&east, 100_000, now_ms))).await;
        assert_eq!(now_ms() / 1000, 30);
        sleep(Duration::from_secs(30)).await;
        throttles.acquire(&east, 10_000_000, now_ms).await;
        assert_eq!(now_ms() / 1000, 69, "only a second is saved up");
        throttles.acquire(&east, 1 << 40, now_ms).await;
        assert_eq!(now_ms() / 1000, 120, "the window has ended");
    }
}
