//! Dead letters: events that their webhook rejected. They are stored until an operator retries or
//! discards them.
//!
//! A retry request sets `asked_ms` in the letter's row, and is durable before the operator gets a
//! response. The row is deleted only when the webhook acknowledges the event. `asked_ms` also
//! identifies the retry request. The sender clears only the request that it saw, so a new request
//! made during the delivery is not lost.

use holdfast_macros::boxed;
use holdfast_metadata_macros::command;

use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::events::{DeadLetter, DeadLetterRetry, LetterSelection, MAX_DEAD_LETTERS, RetryOutcome};
use crate::model::ChangeCursor;
use crate::sql::{Tx, values};

/// Stores an event that its webhook refuses. The oldest letters beyond `MAX_DEAD_LETTERS` are
/// deleted. This is idempotent.
#[command]
pub async fn put_dead_letter(tx: &mut Tx<'_>, letter: DeadLetter) -> Result<()> {
    tx.execute(
        "INSERT INTO dead_letters (webhook, transaction_id, change_number, bucket_id, \
         bucket_name, key, event, body, reason, at_ms) \
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10) \
         ON CONFLICT (webhook, transaction_id, change_number) DO NOTHING",
        values![
            &letter.webhook,
            letter.cursor.transaction,
            letter.cursor.number,
            letter.bucket.0,
            &letter.bucket_name,
            &letter.key,
            &letter.event,
            &letter.body,
            &letter.reason,
            letter.at_ms
        ],
    )
    .await?;
    tx.execute(
        "DELETE FROM dead_letters WHERE webhook = $1 AND (transaction_id, change_number) < \
         (SELECT transaction_id, change_number FROM dead_letters WHERE webhook = $1 \
         ORDER BY transaction_id DESC, change_number DESC LIMIT 1 OFFSET $2)",
        values![&letter.webhook, MAX_DEAD_LETTERS - 1],
    )
    .await?;
    Ok(())
}

/// An operator's action on dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeadLetterAction {
    /// Queue them for another delivery attempt.
    Retry,
    /// Delete them.
    Discard,
}

/// Applies an action to specific letters, or to one page of all a webhook's letters.
pub(crate) struct ApplyDeadLetterAction {
    pub(crate) webhook: String,
    pub(crate) letters: LetterSelection,
    pub(crate) action: DeadLetterAction,
}

/// The result of an action on dead letters.
pub(crate) struct ActionResult {
    pub(crate) count: u64,
    /// Where the next page begins, if there may be one.
    pub(crate) next: Option<ChangeCursor>,
}

#[boxed]
impl Apply for ApplyDeadLetterAction {
    type Outcome = ActionResult;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<ActionResult> {
        match &self.letters {
            LetterSelection::AtPositions(cursors) => {
                for last in cursors {
                    let before = ChangeCursor {
                        number: last.number.saturating_sub(1),
                        ..*last
                    };
                    if self.apply_to_range(tx, before, *last).await? == 0 {
                        return Err(MetadataError::NotFound("dead letter"));
                    }
                }
                Ok(ActionResult {
                    count: cursors.len() as u64,
                    next: None,
                })
            }
            LetterSelection::After(after) => self.apply_to_page(tx, *after).await,
        }
    }
}

impl ApplyDeadLetterAction {
    async fn apply_to_page(&self, tx: &mut Tx<'_>, after: ChangeCursor) -> Result<ActionResult> {
        let rows = tx
            .fetch(
                "SELECT transaction_id, change_number FROM dead_letters \
                 WHERE webhook = $1 AND (transaction_id, change_number) > ($2, $3) \
                 ORDER BY transaction_id, change_number LIMIT $4",
                values![
                    &self.webhook,
                    after.transaction,
                    after.number,
                    LETTERS_PER_PAGE
                ],
            )
            .await?;
        let Some(last) = rows.last() else {
            return Ok(ActionResult {
                count: 0,
                next: None,
            });
        };
        let last = last.change_cursor(0)?;
        Ok(ActionResult {
            count: self.apply_to_range(tx, after, last).await?,
            next: (rows.len() == LETTERS_PER_PAGE).then_some(last),
        })
    }

    /// Applies the action to the letters after `after`, up to and including `last`.
    async fn apply_to_range(
        &self,
        tx: &mut Tx<'_>,
        after: ChangeCursor,
        last: ChangeCursor,
    ) -> Result<u64> {
        let now_ms = tx.now_ms();
        let webhook = &self.webhook;
        let (from, to) = (after, last);
        match self.action {
            // `asked_ms` identifies the retry request, so it must increase whatever the clock says.
            DeadLetterAction::Retry => {
                tx.execute(
                    "UPDATE dead_letters SET asked_ms = \
                     CASE WHEN asked_ms >= $6 THEN asked_ms + 1 ELSE $6 END \
                     WHERE webhook = $1 AND (transaction_id, change_number) > ($2, $3) \
                     AND (transaction_id, change_number) <= ($4, $5)",
                    values![
                        webhook,
                        from.transaction,
                        from.number,
                        to.transaction,
                        to.number,
                        now_ms
                    ],
                )
                .await
            }
            DeadLetterAction::Discard => {
                tx.execute(
                    "DELETE FROM dead_letters \
                     WHERE webhook = $1 AND (transaction_id, change_number) > ($2, $3) \
                     AND (transaction_id, change_number) <= ($4, $5)",
                    values![
                        webhook,
                        from.transaction,
                        from.number,
                        to.transaction,
                        to.number
                    ],
                )
                .await
            }
        }
    }
}

/// Records the result of a letter's retry. Does nothing if the letter was discarded or
/// scheduled again in the meantime.
#[command]
pub async fn record_dead_letter_retry(
    tx: &mut Tx<'_>,
    webhook: &str,
    retry: DeadLetterRetry,
    outcome: RetryOutcome,
) -> Result<()> {
    let cursor = retry.letter.cursor;
    match &outcome {
        RetryOutcome::Taken => {
            tx.execute(
                "DELETE FROM dead_letters \
                 WHERE webhook = $1 AND transaction_id = $2 AND change_number = $3",
                values![webhook, cursor.transaction, cursor.number],
            )
            .await?;
        }
        RetryOutcome::Refused { reason } => {
            let now_ms = tx.now_ms();
            tx.execute(
                "UPDATE dead_letters SET asked_ms = NULL, reason = $5, at_ms = $6 \
                 WHERE webhook = $1 AND transaction_id = $2 AND change_number = $3 \
                 AND asked_ms = $4",
                values![
                    webhook,
                    cursor.transaction,
                    cursor.number,
                    retry.asked_ms,
                    reason,
                    now_ms
                ],
            )
            .await?;
        }
    }
    Ok(())
}

/// Number of letters that one command changes. With the longest keys, one command then adds a few
/// megabytes to the metadata's backup journal.
const LETTERS_PER_PAGE: usize = 500;
