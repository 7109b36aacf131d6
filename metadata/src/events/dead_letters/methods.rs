//! Dead letters: events that their webhook refused.

use async_recursion::async_recursion as boxed;

use super::queries;
use crate::error::Result;
use crate::events::dead_letters::commands::{
    ApplyDeadLetterAction, DeadLetterAction, put_letter, settle_letter,
};
use crate::events::{DeadLetter, DeadLetterRetry, LetterCount, Letters, RetryOutcome};
use crate::handle::{MAX_ROWS, Metadata, command, query};
use crate::model::ChangeCursor;

/// Dead letters.
impl Metadata {
    /// Stores an event that its webhook refuses. The oldest letters beyond `MAX_DEAD_LETTERS` are
    /// deleted.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn put_dead_letter(&self, letter: DeadLetter) -> Result<()> {
        command!(self, put_letter(letter))
    }

    /// A webhook's letters, newest first.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn dead_letters(&self, webhook: &str, limit: usize) -> Result<Vec<DeadLetter>> {
        query!(self.reader, queries::newest(webhook, limit.min(MAX_ROWS)))
    }

    /// Returns a webhook's letters that follow the cursor `after`, oldest first.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn dead_letters_after(
        &self,
        webhook: &str,
        after: ChangeCursor,
        limit: usize,
    ) -> Result<Vec<DeadLetter>> {
        query!(
            self.reader,
            queries::after(webhook, after, limit.min(MAX_ROWS))
        )
    }

    /// How many letters a webhook has.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn dead_letter_count(&self, webhook: &str) -> Result<LetterCount> {
        query!(self.reader, queries::count(webhook))
    }

    /// Schedules letters to be posted again, and returns their number. `These` applies atomically.
    /// All letters are processed page by page, so a failure may leave only some of them scheduled.
    ///
    /// # Errors
    /// `NotFound` if one of `These` does not exist; `Unavailable`, `Database`.
    #[boxed]
    pub async fn retry_dead_letters(&self, webhook: &str, letters: Letters) -> Result<u64> {
        self.order_letters(webhook, letters, DeadLetterAction::Retry)
            .await
    }

    /// Deletes letters, and returns their number. See [`Self::retry_dead_letters`].
    ///
    /// # Errors
    /// `NotFound` if one of `These` does not exist; `Unavailable`, `Database`.
    #[boxed]
    pub async fn discard_dead_letters(&self, webhook: &str, letters: Letters) -> Result<u64> {
        self.order_letters(webhook, letters, DeadLetterAction::Discard)
            .await
    }

    async fn order_letters(
        &self,
        webhook: &str,
        letters: Letters,
        order: DeadLetterAction,
    ) -> Result<u64> {
        let mut done = 0;
        let mut next = Some(letters);
        while let Some(letters) = next {
            let page = ApplyDeadLetterAction {
                webhook: webhook.to_owned(),
                letters,
                order,
            };
            let ordered = self.run(page).await?;
            done += ordered.count;
            next = ordered.next.map(Letters::After);
        }
        Ok(done)
    }

    /// Returns the first letter after the cursor that is scheduled for a retry. Skips a letter if
    /// an earlier letter of the same key is also scheduled.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn asked_dead_letter(
        &self,
        webhook: &str,
        after: ChangeCursor,
    ) -> Result<Option<DeadLetterRetry>> {
        query!(self.reader, queries::asked(webhook, after))
    }

    /// Records the result of a letter's retry. Does nothing if the letter was discarded or
    /// scheduled again in the meantime.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn settle_dead_letter(
        &self,
        webhook: &str,
        asked: DeadLetterRetry,
        end: RetryOutcome,
    ) -> Result<()> {
        command!(self, settle_letter(webhook, asked, end))
    }
}
