//! A read's last resort: requests all unavailable blocks again before failing.
//!
//! While some drives go offline and others return, enough drives may be online at every moment, and
//! yet a read may have tried each while it was offline. The failed blocks are therefore requested
//! again, from all drives at once.
//!
//! If the response has begun, an error would truncate it. The read then retries several times over
//! a few seconds, because a returning drive is reopened only at its next periodic check. A read
//! that has not begun fails after one immediate retry. Its client gets an error and can retry,
//! without the read holding memory meanwhile.

use std::time::Duration;

use futures::StreamExt as _;
use tokio::time::sleep;

use super::{Cause, Cell, Run};
use crate::get::reading::Wanted;

/// Whether the reader has already received bytes, from this run or an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Begun {
    No,
    Yes,
}

/// The pauses before each retry, 7.75 s in total. Drives are checked about once a second, and on a
/// busy machine opening one takes a few seconds more.
const PAUSES_MS: [u64; 6] = [0, 250, 500, 1000, 2000, 4000];

impl Begun {
    /// Returns the pause before the next retry, or `None` if no retry is left after `asked_again`
    /// retries.
    fn pause(self, asked_again: usize) -> Option<Duration> {
        let allowed = match self {
            Self::No => &PAUSES_MS[..1],
            Self::Yes => &PAUSES_MS[..],
        };
        allowed.get(asked_again).copied().map(Duration::from_millis)
    }
}

impl Run {
    /// Requests all failed blocks again, if that could make the `wanted` block available. Returns
    /// whether it retried.
    pub(super) async fn ask_again(&mut self, wanted: Wanted, asked_again: usize) -> bool {
        let Some(pause) = self.begun.pause(asked_again) else {
            return false;
        };
        let row = self.row(wanted.stripe);
        if asked_again == 0 {
            self.reading.shared.store.look_again().await;
            self.reading.forget_gone();
        }
        let may_come = |run: &Self, fragment: usize| match run.cells[row][fragment] {
            Cell::Unasked | Cell::Asked | Cell::Late | Cell::Have(_) => true,
            Cell::Bad(Cause::Away) => run.reading.drive(fragment).is_some(),
            // A missing block will still be missing a second later, so retry it only once.
            Cell::Bad(Cause::Lost) => asked_again == 0 && run.reading.drive(fragment).is_some(),
            Cell::Bad(Cause::Silent) => false,
        };
        let coming = (0..self.cells[row].len()).filter(|&fragment| may_come(self, fragment));
        if coming.count() < self.k() && !may_come(self, wanted.fragment) {
            return false;
        }
        if !pause.is_zero() {
            self.take_answers_for(pause).await;
        }
        let mut rows: Vec<usize> = self.wanted.iter().map(|it| self.row(it.stripe)).collect();
        rows.dedup();
        for fragment in 0..self.cells[row].len() {
            for &again in &rows {
                let cell = &mut self.cells[again][fragment];
                if matches!(cell, Cell::Bad(Cause::Away | Cause::Lost)) {
                    *cell = Cell::Unasked;
                }
            }
            self.ask(fragment, &rows);
        }
        true
    }

    /// Processes incoming responses for the duration of `pause`.
    async fn take_answers_for(&mut self, pause: Duration) {
        let mut over = std::pin::pin!(sleep(pause));
        loop {
            tokio::select! {
                biased;
                () = &mut over => return,
                Some(answer) = self.answers.next() => self.take(answer),
            }
        }
    }
}
