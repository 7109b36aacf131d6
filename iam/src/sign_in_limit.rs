//! Limits failed sign-ins. Each process counts separately.
//!
//! An attempt counts as a failure from its start, so parallel attempts can't evade the limit. It is
//! refunded if it succeeds. The stricter limit applies per key and address, because all users
//! behind an untrusted proxy share one address.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_net::server::ClientKey;
use parking_lot::Mutex;

use crate::error::{IamError, Result};

const WINDOW: Duration = Duration::from_secs(300);
const MAX_FOR_KEY: u32 = 10;
const MAX_FOR_ADDRESS: u32 = 100;
/// Above this many counters, all are dropped. Refusing sign-ins instead would let an attacker with
/// many addresses lock everyone out.
const MAX_COUNTERS: usize = 100_000;

/// An address, and the hash of an access key or `None` for all keys.
type Counter = (u128, Option<u64>);

/// The recent failures of each address and name.
#[derive(Default)]
pub struct SignInLimit {
    /// The start of each counter's window, and its failures.
    failures: Mutex<HashMap<Counter, (Instant, u32)>>,
    hasher: RandomState,
}

/// A sign-in that counts as a failure until it is refunded.
pub struct SignInAttempt([Counter; 2]);

impl SignInLimit {
    /// Counts an attempt with an access key or a person's name.
    ///
    /// # Errors
    /// `TooManyAttempts`.
    pub fn begin(&self, address: IpAddr, access_key: &str) -> Result<SignInAttempt> {
        self.begin_at(address, access_key, Instant::now())
            .map_err(|wait| IamError::TooManyAttempts {
                minutes: wait.as_secs() / 60 + 1,
            })
    }

    fn begin_at(
        &self,
        address: IpAddr,
        access_key: &str,
        now: Instant,
    ) -> Result<SignInAttempt, Duration> {
        let address = ClientKey::of(address).number();
        let counters = [
            (address, None),
            (address, Some(self.hasher.hash_one(access_key))),
        ];
        let mut failures = self.failures.lock();
        if failures.len() >= MAX_COUNTERS {
            failures.clear();
        }
        for (counter, limit) in counters.iter().zip([MAX_FOR_ADDRESS, MAX_FOR_KEY]) {
            match failures.get(counter) {
                Some((since, _)) if now >= *since + WINDOW => drop(failures.remove(counter)),
                Some((since, count)) if *count >= limit => return Err(*since + WINDOW - now),
                _ => {}
            }
        }
        for counter in counters {
            failures.entry(counter).or_insert((now, 0)).1 += 1;
        }
        Ok(SignInAttempt(counters))
    }

    /// Takes back an attempt that was not a wrong guess.
    pub fn refund(&self, attempt: &SignInAttempt) {
        let mut failures = self.failures.lock();
        for counter in attempt.0 {
            failures
                .entry(counter)
                .and_modify(|it| it.1 = it.1.saturating_sub(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_block_their_key_and_then_their_address_until_the_window_ends() {
        let (limit, now) = (SignInLimit::default(), Instant::now());
        let tries = |last: u8, key: &str, at| limit.begin_at([192, 0, 2, last].into(), key, at);
        for _ in 0..2 * MAX_FOR_ADDRESS {
            limit.refund(&tries(1, "a", now).unwrap());
        }
        assert!((0..MAX_FOR_KEY).all(|_| tries(1, "a", now).is_ok()));
        assert_eq!(tries(1, "a", now).err(), Some(WINDOW));
        assert!((MAX_FOR_KEY..MAX_FOR_ADDRESS).all(|key| tries(1, &key.to_string(), now).is_ok()));
        assert!(tries(1, "b", now).is_err());
        assert!(tries(2, "a", now).is_ok());
        assert!(tries(1, "a", now + WINDOW).is_ok());
    }
}
