//! Posts *dead letters* (events that were set aside after repeated refusals) again when an operator
//! requests it.
//!
//! The letters are posted one at a time, the oldest first, and never concurrently with an event of
//! the same object key. A letter arrives after the later events of its key, and its `sequencer`
//! field shows the true order.
//!
//! If the target refuses a letter, the retry ends at once. If the target fails, other posts are
//! tried in between, and the retry ends after a timeout. In both cases the event remains a dead
//! letter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::MetadataError;
use holdfast_metadata::events::{DeadLetterRetry, LetterCount, RetryOutcome};
use holdfast_metadata::model::ChangeCursor;
use tokio::time::Instant;

use super::super::event::letter_message;
use super::super::window::FailedAttempts;
use super::{Delivery, Log, Post, PostOutcome};
use crate::worker::RETRY;

/// The state of a webhook's dead letters.
pub(super) struct DeadLetterState {
    count: LetterCount,
    next_check_at: Instant,
    /// The cursor after which the next letter is searched.
    after: ChangeCursor,
    /// The next letter, while its key's events are held back for it.
    next: Option<NextLetter>,
    /// The failed attempts of each letter.
    attempts: BTreeMap<ChangeCursor, FailedAttempts>,
}

struct NextLetter {
    request: DeadLetterRetry,
    is_in_flight: bool,
}

impl DeadLetterState {
    pub(super) fn new(count: LetterCount, now: Instant) -> Self {
        Self {
            count,
            next_check_at: now,
            after: ChangeCursor::default(),
            next: None,
            attempts: BTreeMap::new(),
        }
    }

    pub(super) const fn count(&self) -> LetterCount {
        self.count
    }

    /// Sets the count to the value that was read from the metadata.
    pub(super) const fn set_count(&mut self, count: LetterCount) {
        self.count = count;
    }

    /// Counts a new dead letter.
    pub(super) const fn increment_count(&mut self) {
        self.count.all += 1;
    }

    /// Returns when to check for the next letter. Returns `None` if there are no letters, or if a
    /// letter is waiting for a response.
    pub(super) fn next_wake_at(&self) -> Option<Instant> {
        match &self.next {
            // The letter or an event of its key is in flight, and that response wakes the loop.
            Some(_) => None,
            None => (self.count.all > 0).then_some(self.next_check_at),
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        self.next_wake_at().is_some_and(|at| at <= now)
    }

    fn refused(&mut self, cursor: ChangeCursor, now: Instant) -> FailedAttempts {
        let attempts = self.attempts.entry(cursor).or_insert(FailedAttempts {
            tries: 0,
            since: now,
        });
        attempts.tries = attempts.tries.saturating_add(1);
        *attempts
    }
}

impl<L: Log> Delivery<L> {
    /// Posts the next requested letter, if there is one and it is due.
    pub(super) async fn post_dead_letter(&mut self) -> Result<(), MetadataError> {
        let now = Instant::now();
        if self.in_flight >= self.limit(now) || !self.log.may_post() {
            return Ok(());
        }
        if self.letters.is_due(now) {
            self.letters.next_check_at = now + LETTERS_EVERY;
            match self.log.next_requested_letter(self.letters.after).await? {
                Some(request) => {
                    let key = request.letter.key.as_slice().into();
                    self.window.hold((request.letter.bucket, key));
                    self.letters.next = Some(NextLetter {
                        request,
                        is_in_flight: false,
                    });
                }
                // Start from the beginning next time, because some letters were skipped.
                None => self.letters.after = ChangeCursor::default(),
            }
        }
        let is_key_idle = self.window.is_free();
        let Some(next) = &mut self.letters.next else {
            return Ok(());
        };
        if next.is_in_flight || !is_key_idle {
            return Ok(());
        }
        next.is_in_flight = true;
        let request = next.request.clone();
        self.in_flight += 1;
        let target = Arc::clone(&self.target);
        self.posts.spawn(async move {
            let outcome = target.post(&letter_message(&request.letter)).await;
            (Post::Letter(request), now, outcome)
        });
        Ok(())
    }

    pub(super) async fn handle_letter_response(
        &mut self,
        request: DeadLetterRetry,
        began: Instant,
        outcome: PostOutcome,
    ) -> Result<(), MetadataError> {
        self.in_flight -= 1;
        let now = Instant::now();
        let cursor = request.letter.cursor;
        // Release the key first, so that its events and other letters continue even if a later step
        // fails.
        self.window.release();
        self.letters.next = None;
        self.letters.after = cursor;
        self.letters.next_check_at = now;
        let result = match outcome {
            PostOutcome::Taken => {
                self.breaker.failures = 0;
                self.last_accepted_at = Some(now);
                self.status_cell.sent(self.clock.now_ms());
                RetryOutcome::Taken
            }
            PostOutcome::Poison(refusal) => {
                self.breaker.failures = 0;
                self.status_cell.refused(&refusal.0);
                RetryOutcome::Refused { reason: refusal.0 }
            }
            PostOutcome::Failing(refusal, wait) => {
                self.breaker.failed(began, now, wait);
                self.status_cell.failed(&refusal.0, self.clock.now_ms());
                let refusals = self.letters.refused(cursor, now);
                // Delay the letter beyond the breaker's pause, so that events are tried first.
                // Otherwise a letter that always fails would block them.
                let open_until = self.breaker.open_until.max(now);
                self.letters.next_check_at = open_until + RETRY.pause(refusals.tries);
                if now.duration_since(refusals.since) < self.refusal_timeout {
                    return Ok(());
                }
                RetryOutcome::Refused { reason: refusal.0 }
            }
        };
        let is_accepted = result == RetryOutcome::Taken;
        self.log.record_retry_outcome(request, result).await?;
        self.letters.attempts.remove(&cursor);
        if is_accepted {
            self.status_cell.change(|status| status.retried += 1);
        } else {
            self.status_cell.change(|status| status.parked += 1);
        }
        let count = self.log.letter_count().await?;
        self.letters.set_count(count);
        self.status_cell.count_letters(count);
        Ok(())
    }
}

/// Interval between polls for requested letters.
const LETTERS_EVERY: Duration = Duration::from_secs(1);
