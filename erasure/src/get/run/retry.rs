//! A read's last resort: requests all unavailable blocks again before failing.
//!
//! Drives may go offline and return at different times. Then `k` of them may be online at every
//! moment, although the read happened to try each one while it was offline. The failed blocks are
//! therefore requested again, from all drives at once.
//!
//! If the response has begun, an error would truncate it. The read then retries several times over
//! a few seconds, because a returning drive is reopened only at its next periodic check. A read
//! that has not begun fails after one immediate retry. Its client gets an error and can retry,
//! without the read holding memory meanwhile.

use std::time::Duration;

use futures::StreamExt as _;
use tokio::time::sleep;

use super::{BlockState, FailureCause, Run};
use crate::get::reading::WantedBlock;

/// Whether the reader has already received bytes, from this run or an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseBegun {
    No,
    Yes,
}

/// The pauses before each retry, 7.75 s in total. Drives are checked about once a second, and on a
/// busy machine opening one takes a few seconds more.
const PAUSES_MS: [u64; 6] = [0, 250, 500, 1000, 2000, 4000];

impl ResponseBegun {
    /// Returns the pause before the next retry, or `None` if no retry is left after `retries`
    /// retries.
    fn pause(self, retries: usize) -> Option<Duration> {
        let allowed = match self {
            Self::No => &PAUSES_MS[..1],
            Self::Yes => &PAUSES_MS[..],
        };
        allowed.get(retries).copied().map(Duration::from_millis)
    }
}

impl Run {
    /// Requests all failed blocks again, if that could make the `wanted` block available. Returns
    /// whether it retried.
    pub(super) async fn retry(&mut self, wanted: WantedBlock, retries: usize) -> bool {
        let Some(pause) = self.begun.pause(retries) else {
            return false;
        };
        let row = self.row(wanted.stripe);
        if retries == 0 {
            self.reading.shared.store.probe_offline_drives().await;
            self.reading.forget_missing();
        }
        let may_arrive = |run: &Self, fragment: usize| match run.blocks_by_stripe[row][fragment] {
            BlockState::NotRequested
            | BlockState::Requested
            | BlockState::Late
            | BlockState::Received(_) => true,
            BlockState::Failed(FailureCause::Offline) => run.reading.drive(fragment).is_some(),
            // A missing block will still be missing a second later, so retry it only once.
            BlockState::Failed(FailureCause::Lost) => {
                retries == 0 && run.reading.drive(fragment).is_some()
            }
            BlockState::Failed(FailureCause::TimedOut) => false,
        };
        let arriving =
            (0..self.blocks_by_stripe[row].len()).filter(|&fragment| may_arrive(self, fragment));
        if arriving.count() < self.k() && !may_arrive(self, wanted.fragment) {
            return false;
        }
        if !pause.is_zero() {
            self.handle_responses_for(pause).await;
        }
        let mut rows: Vec<usize> = self.wanted.iter().map(|it| self.row(it.stripe)).collect();
        rows.dedup();
        for fragment in 0..self.blocks_by_stripe[row].len() {
            for &row_to_retry in &rows {
                let state = &mut self.blocks_by_stripe[row_to_retry][fragment];
                if matches!(
                    state,
                    BlockState::Failed(FailureCause::Offline | FailureCause::Lost)
                ) {
                    *state = BlockState::NotRequested;
                }
            }
            self.request(fragment, &rows);
        }
        true
    }

    /// Processes incoming responses for the duration of `pause`.
    async fn handle_responses_for(&mut self, pause: Duration) {
        let mut timer = std::pin::pin!(sleep(pause));
        loop {
            tokio::select! {
                biased;
                () = &mut timer => return,
                Some(response) = self.responses.next() => self.take(response),
            }
        }
    }
}
