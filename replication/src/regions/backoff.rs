//! Blobs whose copies failed after their bytes had crossed the link. One that always fails must not keep the link full.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_types::BlobId;
use tokio::time::Instant;

const FIRST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);
/// Blobs beyond these are retried like any other.
const MAX_BLOBS: usize = 100_000;

/// When each may be tried again, and how often it has failed.
#[derive(Debug, Default)]
pub(super) struct Backoff(HashMap<BlobId, (Instant, u32)>);

impl Backoff {
    pub(super) fn record_failure(&mut self, blob: BlobId) {
        let before = self.0.remove(&blob).map_or(0, |(_, failures)| failures);
        let pause = LONGEST_PAUSE.min(FIRST_PAUSE * 2_u32.saturating_pow(before));
        if self.0.len() < MAX_BLOBS {
            self.0.insert(blob, (Instant::now() + pause, before + 1));
        }
    }

    pub(super) fn is_blocked(&self, blob: BlobId) -> bool {
        self.0
            .get(&blob)
            .is_some_and(|(until, _)| Instant::now() < *until)
    }

    pub(super) fn failures(&self, blob: BlobId) -> u32 {
        self.0.get(&blob).map_or(0, |(_, failures)| *failures)
    }

    /// Forgets blobs that have not failed again.
    pub(super) fn expire(&mut self) {
        let now = Instant::now();
        self.0.retain(|_, (until, _)| now < *until + LONGEST_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_doubles_with_each_failure() {
        let (mut backoff, blob) = (Backoff::default(), BlobId::generate());
        for pause in [2, 4, 8] {
            backoff.record_failure(blob);
            for _ in 0..pause {
                assert!(backoff.is_blocked(blob));
                tokio::time::advance(Duration::from_secs(1)).await;
                backoff.expire();
            }
            assert!(!backoff.is_blocked(blob));
        }
    }
}
