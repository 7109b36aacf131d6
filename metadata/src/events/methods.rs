//! Webhooks, the notification rules of buckets, and consumers of the change log.

use async_recursion::async_recursion as boxed;

use super::queries;
use crate::error::Result;
use crate::events::change_log::{AdvanceConsumer, TrimChanges};
use crate::events::commands::{SetNotifications, create_webhook, delete_webhook, drop_message};
use crate::events::{
    Backlog, ChangeConsumer, LogBounds, NotificationRule, Notifications, TestMessage, Trimmed,
    Webhook,
};
use crate::handle::{MAX_ROWS, Metadata, command, query};
use crate::model::{BucketId, ChangeCursor};

/// Webhooks and notifications.
impl Metadata {
    /// Creates a webhook and returns its number. The webhook is notified of changes committed from
    /// now on.
    ///
    /// # Errors
    /// `Exists`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn create_webhook(&self, webhook: Webhook) -> Result<u64> {
        command!(self, create_webhook(webhook))
    }

    /// All webhooks, by name.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn webhooks(&self) -> Result<Vec<Webhook>> {
        query!(self.reader, queries::webhooks())
    }

    /// Deletes a webhook and its pending events. If a bucket still sends events to the webhook,
    /// deletes nothing and returns that bucket's name.
    ///
    /// # Errors
    /// `NotFound`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn delete_webhook(&self, name: &str) -> Result<Option<String>> {
        command!(self, delete_webhook(name))
    }

    /// Replaces or removes a bucket's notification rules. The new rules apply to every change
    /// committed after this call returns, and to no change committed before it began. If `test` is
    /// set, each webhook gets a test message with that request id.
    ///
    /// Returns the webhooks that do not exist. If there are any, nothing was changed.
    ///
    /// # Errors
    /// `NoSuchBucket`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn set_notifications(
        &self,
        bucket: &str,
        rules: Vec<NotificationRule>,
        test: Option<String>,
    ) -> Result<Vec<String>> {
        self.run(SetNotifications {
            bucket: bucket.to_owned(),
            rules,
            test,
        })
        .await
    }

    /// Returns a bucket's notification rules.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn notifications(&self, bucket: BucketId) -> Result<Vec<NotificationRule>> {
        query!(self.reader, queries::of_bucket(bucket))
    }

    /// The current rules of each bucket that has any.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn all_notifications(&self) -> Result<Vec<Notifications>> {
        query!(self.reader, queries::current())
    }

    /// Returns the rules with the number that a row of the change log carries. Numbered rules never
    /// change.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn numbered_notifications(&self, number: u64) -> Result<Option<Notifications>> {
        query!(self.reader, queries::numbered(number))
    }

    /// Returns a webhook's pending test messages, oldest first.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn webhook_messages(&self, webhook: &str, limit: usize) -> Result<Vec<TestMessage>> {
        query!(self.reader, queries::messages(webhook, limit.min(MAX_ROWS)))
    }

    /// Records that a message was delivered.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn drop_webhook_message(&self, webhook: &str, number: u64) -> Result<()> {
        command!(self, drop_message(webhook, number))
    }
}

/// Readers of the change log.
impl Metadata {
    /// Returns a consumer of the change log, with its position.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn change_consumer(&self, name: &str) -> Result<Option<ChangeConsumer>> {
        query!(self.reader, queries::consumer(name))
    }

    /// Records that a consumer has processed all changes up to `cursor`. Its position never moves
    /// back.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn pass_changes(&self, consumer: &str, cursor: ChangeCursor) -> Result<()> {
        self.run(AdvanceConsumer {
            consumer: consumer.to_owned(),
            cursor,
        })
        .await
    }

    /// Measures the backlog of changes after a cursor, reading at most `limit` rows.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn change_backlog(&self, after: ChangeCursor, limit: usize) -> Result<Backlog> {
        query!(self.reader, queries::backlog(after, limit.min(MAX_ROWS)))
    }

    /// Removes about `limit` rows of the change log. A row is removed once every consumer has
    /// passed it, or when it is outside `bounds`, even if a consumer has not read it.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn trim_changes(&self, bounds: LogBounds, limit: usize) -> Result<Trimmed> {
        let floor = self.queue_floors().changes;
        self.run(TrimChanges {
            bounds,
            limit,
            floor,
        })
        .await
    }
}
