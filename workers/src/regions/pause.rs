//! Lets an operator pause the copies between regions. Running copies wait at their current offset,
//! so no byte crosses the link twice.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Paused copies are abandoned after this time, well before storage nodes discard their unfinished
/// fragments after an hour.
const MAX_WAIT: Duration = Duration::from_secs(30 * 60);

/// Shared by all copies of one worker. Holds the time at which the pause began.
#[derive(Clone, Default)]
pub(super) struct Pause(watch::Sender<Option<Instant>>);

impl Pause {
    pub(super) fn set(&self, paused: bool) {
        if paused != self.is_set() {
            self.0.send_replace(paused.then(Instant::now));
        }
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Waits for the pause to end. Returns `false` once the pause has lasted [`MAX_WAIT`].
    pub(super) async fn wait_for_resume(&self) -> bool {
        let Some(began) = *self.0.borrow() else {
            return true;
        };
        let mut changes = self.0.subscribe();
        timeout_at(began + MAX_WAIT, changes.wait_for(Option::is_none))
            .await
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_waits_end_together_in_a_long_pause() {
        let (pause, began) = (Pause::default(), Instant::now());
        for _ in 0..2 {
            pause.set(true);
            assert!(!pause.wait_for_resume().await);
            assert_eq!(began.elapsed(), MAX_WAIT);
        }
        pause.set(false);
        assert!(pause.wait_for_resume().await);
    }
}
