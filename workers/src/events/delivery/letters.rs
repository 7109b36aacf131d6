//! Posts *dead letters* (events that were set aside after repeated refusals) again when an operator
//! requests it.
//!
//! They are posted one at a time, the oldest first, and never concurrently with an event of the
//! same key. A letter arrives after the later events of its key, and its `sequencer` shows the true
//! order.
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

use super::super::window::Patience;
use super::{Answer, Delivery, Log, Post, Target};
use crate::worker::RETRY;

/// The state of a webhook's dead letters.
pub(super) struct LetterBox {
    count: LetterCount,
    look_at: Instant,
    /// The cursor after which the next letter is searched.
    after: ChangeCursor,
    /// The next letter, while its key's events are held back for it.
    next: Option<Next>,
    /// The failed attempts of each letter.
    tried: BTreeMap<ChangeCursor, Patience>,
}

struct Next {
    asked: DeadLetterRetry,
    is_under_way: bool,
}

impl LetterBox {
    pub(super) fn new(count: LetterCount, now: Instant) -> Self {
        Self {
            count,
            look_at: now,
            after: ChangeCursor::default(),
            next: None,
            tried: BTreeMap::new(),
        }
    }

    pub(super) const fn count(&self) -> LetterCount {
        self.count
    }

    /// Sets the count to the value that was read from the metadata.
    pub(super) const fn counted(&mut self, count: LetterCount) {
        self.count = count;
    }

    /// Counts a new dead letter.
    pub(super) const fn one_more(&mut self) {
        self.count.all += 1;
    }

    /// Returns when to check for the next letter. Returns `None` if there are none, or if one is
    /// waiting for a response.
    pub(super) fn next_at(&self) -> Option<Instant> {
        match &self.next {
            // The letter or an event of its key is in flight, and that response wakes the loop.
            Some(_) => None,
            None => (self.count.all > 0).then_some(self.look_at),
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        self.next_at().is_some_and(|at| at <= now)
    }

    fn refused(&mut self, cursor: ChangeCursor, now: Instant) -> Patience {
        let tried = self.tried.entry(cursor).or_insert(Patience {
            tries: 0,
            since: now,
        });
        tried.tries = tried.tries.saturating_add(1);
        *tried
    }
}

impl<L: Log, T: Target> Delivery<L, T> {
    /// Posts the next requested letter, if there is one and it is due.
    pub(super) async fn look_at_letters(&mut self) -> Result<(), MetadataError> {
        let now = Instant::now();
        if self.under_way >= self.limit(now) || !self.log.may_post() {
            return Ok(());
        }
        if self.letters.is_due(now) {
            self.letters.look_at = now + LETTERS_EVERY;
            match self.log.asked_letter(self.letters.after).await? {
                Some(asked) => {
                    let key = asked.letter.key.as_slice().into();
                    self.window.hold((asked.letter.bucket, key));
                    self.letters.next = Some(Next {
                        asked,
                        is_under_way: false,
                    });
                }
                // Start from the beginning next time, because some letters were skipped.
                None => self.letters.after = ChangeCursor::default(),
            }
        }
        let is_free = self.window.is_free();
        let Some(next) = &mut self.letters.next else {
            return Ok(());
        };
        if next.is_under_way || !is_free {
            return Ok(());
        }
        next.is_under_way = true;
        let asked = next.asked.clone();
        self.under_way += 1;
        let target = Arc::clone(&self.target);
        self.posts.spawn(async move {
            let answer = target.post(asked.letter.body.clone()).await;
            (Post::Letter(asked), now, answer)
        });
        Ok(())
    }

    pub(super) async fn letter_answered(
        &mut self,
        asked: DeadLetterRetry,
        began: Instant,
        answer: Answer,
    ) -> Result<(), MetadataError> {
        self.under_way -= 1;
        let now = Instant::now();
        let cursor = asked.letter.cursor;
        // Release the key first, so that its events and other letters continue even if a later step
        // fails.
        self.window.release();
        self.letters.next = None;
        self.letters.after = cursor;
        self.letters.look_at = now;
        let end = match answer {
            Answer::Taken => {
                self.breaker.failures = 0;
                self.last_taken = Some(now);
                self.telling.sent(self.clock.now_ms());
                RetryOutcome::Taken
            }
            Answer::Poison(refusal) => {
                self.breaker.failures = 0;
                self.telling.refused(&refusal.0);
                RetryOutcome::Refused { reason: refusal.0 }
            }
            Answer::Failing(refusal, wait) => {
                self.breaker.failed(began, now, wait);
                self.telling.failed(&refusal.0, self.clock.now_ms());
                let patience = self.letters.refused(cursor, now);
                // Try events first, or a letter that always fails would keep them waiting.
                let open_until = self.breaker.open_until.max(now);
                self.letters.look_at = open_until + RETRY.pause(patience.tries);
                if now.duration_since(patience.since) < self.patience {
                    return Ok(());
                }
                RetryOutcome::Refused { reason: refusal.0 }
            }
        };
        let is_taken = end == RetryOutcome::Taken;
        self.log.settle_letter(asked, end).await?;
        self.letters.tried.remove(&cursor);
        if is_taken {
            self.telling.change(|status| status.retried += 1);
        } else {
            self.telling.change(|status| status.parked += 1);
        }
        let count = self.log.letter_count().await?;
        self.letters.counted(count);
        self.telling.count_letters(count);
        Ok(())
    }
}

/// Interval between polls for requested letters.
const LETTERS_EVERY: Duration = Duration::from_secs(1);
