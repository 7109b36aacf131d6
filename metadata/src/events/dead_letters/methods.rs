//! Dead letters: events that their webhook refused.

use holdfast_macros::boxed;

use crate::error::Result;
use crate::events::LetterSelection;
use crate::events::dead_letters::commands::{ApplyDeadLetterAction, DeadLetterAction};
use crate::handle::Metadata;

/// Dead letters.
impl Metadata {
    /// Schedules letters to be posted again, and returns their number.
    /// `LetterSelection::AtPositions` is applied in one transaction. `LetterSelection::After` is
    /// applied page by page, so a failure may leave only some of the letters scheduled.
    ///
    /// # Errors
    /// `NotFound` if a letter of `AtPositions` does not exist.
    #[boxed]
    pub async fn retry_dead_letters(&self, webhook: &str, letters: LetterSelection) -> Result<u64> {
        self.apply_to_letters(webhook, letters, DeadLetterAction::Retry)
            .await
    }

    /// Deletes letters, and returns their number. See [`Self::retry_dead_letters`].
    ///
    /// # Errors
    /// `NotFound` if a letter of `AtPositions` does not exist.
    #[boxed]
    pub async fn discard_dead_letters(
        &self,
        webhook: &str,
        letters: LetterSelection,
    ) -> Result<u64> {
        self.apply_to_letters(webhook, letters, DeadLetterAction::Discard)
            .await
    }

    async fn apply_to_letters(
        &self,
        webhook: &str,
        letters: LetterSelection,
        action: DeadLetterAction,
    ) -> Result<u64> {
        let mut done = 0;
        let mut next = Some(letters);
        while let Some(letters) = next {
            let page = ApplyDeadLetterAction {
                webhook: webhook.to_owned(),
                letters,
                action,
            };
            let result = self.run(page).await?;
            done += result.count;
            next = result.next.map(LetterSelection::After);
        }
        Ok(done)
    }
}
