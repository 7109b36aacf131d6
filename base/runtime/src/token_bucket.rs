//! A token bucket, both for refusing requests and for throttling transfers.
//!
//! The balance is exact. It is counted in billionths of a token, so each nanosecond adds as many
//! units as the rate has tokens per second. The caller passes the current time with each call.

use std::time::Duration;

use tokio::time::Instant;

/// A bucket that refills at a fixed rate. The balance may be overdrawn: a caller is never stopped
/// halfway, but the next caller waits.
#[derive(Debug)]
pub struct TokenBucket {
    per_second: u64,
    /// How long unused tokens accumulate.
    burst: Duration,
    /// The available tokens in billionths of a token. Negative when overdrawn.
    balance: i128,
    /// The time up to which `balance` includes the refill.
    as_of: Instant,
}

impl TokenBucket {
    /// Creates an empty bucket that accumulates unused tokens for up to `burst`.
    pub const fn empty(per_second: u64, burst: Duration, now: Instant) -> Self {
        Self {
            per_second,
            burst,
            balance: 0,
            as_of: now,
        }
    }

    /// Creates a full bucket that holds one second's tokens.
    pub fn full(per_second: u64, now: Instant) -> Self {
        let mut bucket = Self::empty(per_second, Duration::from_secs(1), now);
        bucket.balance = bucket.refill_during(bucket.burst);
        bucket
    }

    /// Returns the refill rate in tokens per second.
    pub const fn per_second(&self) -> u64 {
        self.per_second
    }

    /// Returns the time until a whole token is available, or `None` if one is available now.
    pub fn wait(&mut self, now: Instant) -> Option<Duration> {
        self.fill(now);
        (self.balance < ONE_TOKEN).then(|| self.time_until(ONE_TOKEN))
    }

    /// Takes tokens, overdrawing the balance if necessary. The debt is capped at two minutes of
    /// refill.
    pub fn take(&mut self, count: u64, now: Instant) {
        self.fill(now);
        self.balance =
            (self.balance - i128::from(count) * ONE_TOKEN).max(-self.refill_during(MAX_DEBT));
    }

    /// Takes tokens without capping the debt, and returns the time until the debt is repaid.
    pub fn reserve(&mut self, count: u64, now: Instant) -> Duration {
        self.fill(now);
        self.balance -= i128::from(count) * ONE_TOKEN;
        self.time_until(0)
    }

    fn time_until(&self, balance: i128) -> Duration {
        let rate = i128::from(self.per_second.max(1));
        let nanos = ((balance - self.balance).max(0) + rate - 1) / rate;
        Duration::from_nanos(nanos.try_into().unwrap_or(u64::MAX))
    }

    fn fill(&mut self, now: Instant) {
        // Concurrent callers may arrive in a different order than they read the clock.
        let refill_during = self.refill_during(now.saturating_duration_since(self.as_of));
        self.as_of = self.as_of.max(now);
        let capacity = self.refill_during(self.burst);
        self.balance = self.balance.saturating_add(refill_during).min(capacity);
    }

    /// Returns the refill during `time`, in billionths of a token.
    fn refill_during(&self, time: Duration) -> i128 {
        i128::from(self.per_second).saturating_mul(time.as_nanos().cast_signed())
    }
}

/// One token, in the unit of the balance.
const ONE_TOKEN: i128 = 1_000_000_000;
/// Maximum debt, in time to repay it, as in Ceph's object gateway. One huge object must not lock
/// its reader out for hours, so any further debt is forgiven.
const MAX_DEBT: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_full_bucket_holds_exactly_one_second_of_tokens() {
        let now = Instant::now();
        let mut tokens = TokenBucket::full(10, now);
        for taken in 0..10 {
            assert_eq!(tokens.wait(now), None, "{taken}");
            tokens.take(1, now);
        }
        let wait = tokens.wait(now).unwrap();
        assert_eq!(wait.as_millis(), 100);
        assert!(tokens.wait(now + Duration::from_millis(99)).is_some());
        assert_eq!(tokens.wait(now + wait), None);
        tokens.take(1, now + wait);
        assert!(tokens.wait(now + wait).is_some());
        // A long pause fills the bucket only up to its burst size.
        let later = now + secs(3600);
        for _ in 0..10 {
            assert_eq!(tokens.wait(later), None);
            tokens.take(1, later);
        }
        assert!(tokens.wait(later).is_some());
    }

    #[test]
    fn debt_is_repaid_and_capped() {
        let now = Instant::now();
        let mut tokens = TokenBucket::full(1000, now);
        tokens.take(6000, now);
        // The debt is five seconds of tokens, and one more token must be available.
        assert_eq!(tokens.wait(now).unwrap().as_millis(), 5001);
        assert!(tokens.wait(now + secs(5)).is_some());
        assert_eq!(tokens.wait(now + Duration::from_millis(5001)), None);
        for _ in 0..10 {
            tokens.take(u64::MAX, now + secs(6));
        }
        let wait = tokens.wait(now + secs(6)).unwrap();
        assert_eq!(wait.as_secs(), 120);
        assert_eq!(tokens.wait(now + secs(6) + wait), None);
    }

    #[test]
    fn an_out_of_order_timestamp_does_not_rewind_the_bucket() {
        let now = Instant::now() + secs(100);
        let mut tokens = TokenBucket::full(1, now);
        tokens.take(1, now + secs(5));
        assert!(tokens.wait(now).is_some());
        assert_eq!(tokens.wait(now + secs(6)), None);
        tokens.take(1, now);
        assert!(tokens.wait(now + secs(6)).is_some());
    }

    #[test]
    fn the_largest_numbers_do_not_overflow() {
        let now = Instant::now();
        for rate in [1, i64::MAX.unsigned_abs(), u64::MAX] {
            let mut tokens = TokenBucket::full(rate, now);
            for _ in 0..3 {
                tokens.take(u64::MAX, now);
                tokens.take(u64::MAX, now + secs(1 << 40));
            }
            tokens.wait(now + secs(1 << 40));
            assert_eq!(tokens.wait(now + secs(1 << 41)), None);
        }
    }

    #[test]
    fn reservations_queue_up_and_only_the_burst_is_saved() {
        let now = Instant::now();
        let mut tokens = TokenBucket::empty(10, secs(2), now);
        assert_eq!(tokens.reserve(10, now), secs(1));
        assert_eq!(tokens.reserve(5000, now), secs(501));
        assert_eq!(tokens.reserve(10, now + secs(400)), secs(102));
        assert_eq!(tokens.reserve(15, now + secs(900)), secs(0));
        assert_eq!(tokens.reserve(15, now + secs(900)), secs(1));
    }

    proptest! {
        /// For any arrival times, no interval admits more requests than the rate allows plus the
        /// burst. A request that waits for the returned time is admitted.
        #[test]
        fn no_interval_exceeds_the_rate_plus_the_burst(
            rate in 1_u64..2000,
            gaps_micros in proptest::collection::vec(0_u64..400_000, 1..400),
        ) {
            let mut now = Instant::now();
            let mut tokens = TokenBucket::full(rate, now);
            let mut taken: Vec<Instant> = Vec::new();
            for gap in gaps_micros {
                now += Duration::from_micros(gap);
                match tokens.wait(now) {
                    None => {
                        tokens.take(1, now);
                        taken.push(now);
                    }
                    Some(wait) => prop_assert_eq!(tokens.wait(now + wait), None),
                }
                // The check after the wait advanced the bucket's time.
                now = now.max(tokens.as_of);
            }
            for (first, begin) in taken.iter().enumerate() {
                for (last, end) in taken.iter().enumerate().skip(first) {
                    let nanos = end.duration_since(*begin).as_nanos();
                    let capacity = u128::from(rate) + nanos * u128::from(rate) / 1_000_000_000;
                    prop_assert!((last - first + 1) as u128 <= capacity);
                }
            }
        }

        /// Bodies of any length arrive at any time, and are admitted while the balance has a token.
        /// No body waits longer than the maximum debt. If no debt was forgiven, the total is
        /// limited to the rate, plus the burst and the last body's overdraft.
        #[test]
        fn bytes_are_held_to_their_rate_over_time(
            rate in 1_u64..1_000_000,
            bodies in proptest::collection::vec((0_u64..3000, 0_u64..20), 1..200),
        ) {
            let began = Instant::now();
            let mut now = began;
            let mut tokens = TokenBucket::full(rate, now);
            let (mut sum, mut largest) = (0_u128, 0_u128);
            for (gap_ms, seconds_worth) in bodies {
                now += Duration::from_millis(gap_ms);
                match tokens.wait(now) {
                    Some(wait) => prop_assert!(wait <= secs(121)),
                    None => {
                        let len = seconds_worth * rate;
                        tokens.take(len, now);
                        sum += u128::from(len);
                        largest = largest.max(len.into());
                    }
                }
            }
            let nanos = now.duration_since(began).as_nanos();
            let allowed = u128::from(rate) * (nanos + 1_000_000_000) / 1_000_000_000;
            prop_assert!(sum <= allowed + largest, "{sum} of {allowed} and {largest}");
        }
    }
}
