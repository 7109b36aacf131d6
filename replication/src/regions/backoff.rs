//! Blobs whose copies failed after their bytes had crossed the link. One that always fails must not keep the link full.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_types::BlobId;
use tokio::time::Instant;

const FIRST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);
/// Blobs beyond these are retried like any other.
const MAX_BLOBS: usize = 100_000;

/// When each failed last, and the pause after that.
#[derive(Debug, Default)]
pub(super) struct Backoff(HashMap<BlobId, (Instant, Duration)>);

impl Backoff {
    pub(super) fn record_failure(&mut self, blob: BlobId) {
        let pause = self
            .0
            .remove(&blob)
            .map_or(FIRST_PAUSE, |(_, pause)| pause * 2);
        if self.0.len() < MAX_BLOBS {
            self.0
                .insert(blob, (Instant::now(), pause.min(LONGEST_PAUSE)));
        }
    }

    pub(super) fn is_blocked(&self, blob: BlobId) -> bool {
        self.0
            .get(&blob)
            .is_some_and(|(failed, pause)| failed.elapsed() < *pause)
    }

    /// Forgets blobs that have not failed again.
    pub(super) fn expire(&mut self) {
        let now = Instant::now();
        self.0
            .retain(|_, (failed, pause)| now < *failed + *pause + LONGEST_PAUSE);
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
