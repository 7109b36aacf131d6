//! Replay protection for signed requests, in bounded memory.
//!
//! A signature is valid once, within a time window. Requests older than the *floor* are refused,
//! and all requests since the floor are remembered. The floor begins at the start of the process,
//! because the requests that an earlier process saw are unknown. It rises as newer requests are
//! admitted, and when the memory limit is reached. It never falls, even if the clock goes back.

use std::collections::BTreeSet;

use super::refusals::Cause;
use super::signature::Stamp;

/// The requests that were admitted since the floor.
#[derive(Debug)]
pub(super) struct ReplayCache {
    floor_ms: u64,
    /// The time and nonce of each request.
    admitted_requests: BTreeSet<(u64, u64)>,
    max_requests: usize,
}

impl ReplayCache {
    pub(super) fn since(now_ms: u64) -> Self {
        Self {
            floor_ms: now_ms,
            admitted_requests: BTreeSet::new(),
            max_requests: MAX_REMEMBERED_REQUESTS,
        }
    }

    /// Admits a request with a valid signature unless it is a replay or out of the window, and
    /// remembers it.
    pub(super) fn admit(&mut self, stamp: &Stamp, now_ms: u64) -> Result<(), Cause> {
        let time_ms = stamp.time_ms;
        if time_ms.abs_diff(now_ms) > WINDOW_MS {
            return Err(Cause::Clock {
                from: stamp.from.clone(),
                ahead_ms: i128::from(time_ms) - i128::from(now_ms),
            });
        }
        if time_ms < self.floor_ms {
            return Err(Cause::TooOld(stamp.from.clone()));
        }
        if !self.admitted_requests.insert((time_ms, stamp.nonce)) {
            return Err(Cause::Replayed(stamp.from.clone()));
        }
        self.prune(time_ms);
        Ok(())
    }

    /// Raises the floor after a request with the time `admitted_ms`, and drops the requests below
    /// it.
    fn prune(&mut self, admitted_ms: u64) {
        // One sender's clock may be a window ahead, and another's a window behind.
        let floor_ms = admitted_ms.saturating_sub(2 * WINDOW_MS);
        self.floor_ms = self.floor_ms.max(floor_ms);
        while let Some(&(oldest_ms, _)) = self.admitted_requests.first()
            && (oldest_ms < self.floor_ms || self.admitted_requests.len() > self.max_requests)
        {
            self.admitted_requests.pop_first();
            self.floor_ms = self.floor_ms.max(oldest_ms + 1);
        }
    }
}

/// Maximum sum of the clock skew between two machines and a request's time in transit.
pub(super) const WINDOW_MS: u64 = 60_000;

/// Maximum number of remembered requests, which take about 30 MB. Above 8,000 requests a second,
/// this limit raises the floor early and so narrows the time window.
const MAX_REMEMBERED_REQUESTS: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::super::{Peer, PeerRole};
    use super::*;

    const START: u64 = 1_000_000;

    fn stamp(time_ms: u64, nonce: u64) -> Stamp {
        Stamp {
            from: Peer::new(PeerRole::Gateway, "g1").unwrap(),
            time_ms,
            nonce,
        }
    }

    #[test]
    fn a_request_is_admitted_once_and_never_after_its_window() {
        let mut replays = ReplayCache::since(START);
        let request = stamp(START + 5, 1);
        assert!(replays.admit(&request, START + 6).is_ok());
        for now_ms in [START + 6, START + 5 + WINDOW_MS, START + 6 + WINDOW_MS] {
            assert!(replays.admit(&request, now_ms).is_err(), "{now_ms}");
        }
        // A request with the same time and another nonce is not a replay.
        assert!(replays.admit(&stamp(START + 5, 2), START + 6).is_ok());
    }

    #[test]
    fn clocks_may_differ_by_a_minute() {
        let mut replays = ReplayCache::since(START);
        let now_ms = START + 10 * WINDOW_MS;
        assert!(replays.admit(&stamp(now_ms + WINDOW_MS, 1), now_ms).is_ok());
        assert!(replays.admit(&stamp(now_ms - WINDOW_MS, 2), now_ms).is_ok());
        for time_ms in [now_ms + WINDOW_MS + 1, now_ms - WINDOW_MS - 1] {
            let refused = replays.admit(&stamp(time_ms, 3), now_ms).unwrap_err();
            assert!(matches!(refused, Cause::Clock { .. }), "{refused}");
        }
    }

    #[test]
    fn requests_signed_before_the_process_started_are_refused() {
        let mut replays = ReplayCache::since(START);
        let refused = replays.admit(&stamp(START - 1, 1), START + 1).unwrap_err();
        assert!(matches!(refused, Cause::TooOld(_)), "{refused}");
    }

    #[test]
    fn setting_the_clock_back_does_not_allow_a_replay() {
        let mut replays = ReplayCache::since(START);
        let request = stamp(START, 1);
        assert!(replays.admit(&request, START).is_ok());
        let later_ms = START + 10 * WINDOW_MS;
        assert!(replays.admit(&stamp(later_ms, 2), later_ms).is_ok());
        assert!(replays.admit(&request, START).is_err());
    }

    #[test]
    fn requests_evicted_from_a_full_cache_cannot_be_replayed() {
        let mut replays = ReplayCache::since(START);
        replays.max_requests = 3;
        for nonce in 0..10 {
            assert!(replays.admit(&stamp(START + nonce, nonce), START).is_ok());
        }
        assert_eq!(replays.admitted_requests.len(), 3);
        for nonce in 0..10 {
            assert!(replays.admit(&stamp(START + nonce, nonce), START).is_err());
        }
    }
}
