//! Exponential backoff, for one operation or for each of many keys.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A retry schedule whose pauses double up to a limit.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    /// The pause after the first failure.
    pub first: Duration,
    /// The maximum pause.
    pub longest: Duration,
}

impl Backoff {
    /// Creates a schedule from the first and the longest pause in milliseconds.
    pub const fn from_millis(first: u64, longest: u64) -> Self {
        Self {
            first: Duration::from_millis(first),
            longest: Duration::from_millis(longest),
        }
    }

    /// Returns the pause after `failures` consecutive failures, counted from 1.
    pub fn pause(self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        self.first.saturating_mul(factor).min(self.longest)
    }

    /// Returns the pause that follows `previous`. Pass zero to get the first pause.
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.first).min(self.longest)
    }
}

/// Tracks keys that have failed, and blocks each for a pause that grows with its failures. A key's
/// count of failures is reset when `Backoff::longest` has passed since its block ended.
#[derive(Debug)]
pub struct Cooldowns<K>(BTreeMap<K, Cooldown>);

#[derive(Debug)]
struct Cooldown {
    failures: u32,
    since: Instant,
    until: Instant,
}

impl<K> Default for Cooldowns<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Cooldowns<K> {
    /// Blocks `key` for its next pause.
    pub fn record_failure(&mut self, key: K, backoff: Backoff, now: Instant) {
        let recent = self
            .0
            .remove(&key)
            .filter(|it| now < it.until + backoff.longest);
        let failures = recent.map_or(1, |it| it.failures.saturating_add(1));
        if self.0.len() < MAX_KEYS {
            let cooldown = Cooldown {
                failures,
                since: now,
                until: now + backoff.pause(failures),
            };
            self.0.insert(key, cooldown);
        }
    }

    /// Returns whether `key` is still blocked at `now`.
    pub fn is_blocked(&self, key: K, now: Instant) -> bool {
        self.0.get(&key).is_some_and(|it| now < it.until)
    }

    /// Returns the number of consecutive failures of `key`.
    pub fn failures(&self, key: K) -> u32 {
        self.0.get(&key).map_or(0, |it| it.failures)
    }

    /// Unblocks `key` and resets its count.
    pub fn forget(&mut self, key: K) {
        self.0.remove(&key);
    }

    /// Unblocks the keys whose last failure is at least `age` old, and keeps their counts.
    pub fn unblock_older(&mut self, age: Duration, now: Instant) {
        for cooldown in self.0.values_mut().filter(|it| it.since + age <= now) {
            cooldown.until = cooldown.until.min(now);
        }
    }

    /// Removes the keys whose failures have expired.
    pub fn expire(&mut self, backoff: Backoff, now: Instant) {
        self.0.retain(|_, it| now < it.until + backoff.longest);
    }
}

/// Maximum number of tracked keys. Further keys are never blocked.
const MAX_KEYS: usize = 100_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_give_the_same_pauses() {
        let (backoff, mut pause) = (Backoff::from_millis(1, 3_600_000), Duration::ZERO);
        for failures in 1..100 {
            pause = backoff.after(pause);
            assert_eq!(pause, backoff.pause(failures));
        }
        assert_eq!(pause, backoff.longest);
    }

    #[test]
    fn the_pause_doubles_with_each_failure() {
        let backoff = Backoff::from_millis(2000, 3_600_000);
        let (mut keys, mut now) = (Cooldowns::default(), Instant::now());
        for pause in [2, 4, 8] {
            keys.record_failure(1, backoff, now);
            for _ in 0..pause {
                assert!(keys.is_blocked(1, now));
                now += Duration::from_secs(1);
                keys.expire(backoff, now);
            }
            assert!(!keys.is_blocked(1, now));
        }
        assert_eq!(keys.failures(1), 3);
        keys.expire(backoff, now + backoff.longest);
        assert_eq!(keys.failures(1), 0);
    }

    #[test]
    fn a_key_is_blocked_for_longer_until_it_expires_or_is_forgotten() {
        let (backoff, age) = (
            Backoff::from_millis(60_000, 3_600_000),
            Duration::from_secs(3),
        );
        let (mut keys, mut now) = (Cooldowns::default(), Instant::now());
        for minutes in [1, 2, 4, 8, 16, 32, 60, 60] {
            keys.record_failure(1, backoff, now);
            let end = now + Duration::from_secs(minutes * 60);
            assert!(keys.is_blocked(1, end - Duration::from_millis(1)));
            assert!(!keys.is_blocked(1, end), "{minutes}");
            assert!(!keys.is_blocked(2, now));
            now = end;
        }
        keys.record_failure(1, backoff, now);
        keys.unblock_older(age, now + age / 2);
        assert!(keys.is_blocked(1, now + age), "the failure is too recent");
        keys.unblock_older(age, now + age);
        assert!(!keys.is_blocked(1, now + age));
        now += backoff.longest + age;
        for is_forgotten in [false, true] {
            if is_forgotten {
                keys.forget(1);
            }
            keys.record_failure(1, backoff, now);
            assert!(keys.is_blocked(1, now));
            assert!(
                !keys.is_blocked(1, now + backoff.first),
                "the count restarts"
            );
        }
    }
}
