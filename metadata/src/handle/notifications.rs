//! Webhooks, what buckets want to be told of, and readers of the change log.

use async_recursion::async_recursion as boxed;

use super::{MAX_ROWS, Metadata, Result};
use crate::commands::change_log::{PassChanges, TrimChanges};
use crate::commands::notifications::{
    SetNotifications, create_webhook, delete_webhook, drop_message,
};
use crate::model::{BucketId, ChangeCursor};
use crate::notification::{
    Backlog, ChangeConsumer, LogBounds, NotificationRule, Notifications, TestMessage, Trimmed,
    Webhook,
};
use crate::queries::notifications;

/// Webhooks and notifications.
impl Metadata {
    /// Makes a webhook; its number. It is told of what is committed from now on.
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
        query!(self.reader, notifications::webhooks())
    }

    /// Removes a webhook and what waits for it. `Some`: a bucket that still sends events to it, and
    /// nothing was removed.
    ///
    /// # Errors
    /// `NotFound`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn delete_webhook(&self, name: &str) -> Result<Option<String>> {
        command!(self, delete_webhook(name))
    }

    /// Gives a bucket other rules, or none. Every change that is committed after this has returned
    /// follows them, and none that was committed before it began. With `test` each webhook is sent a
    /// message in the name of that request. The answer names the webhooks that are not there: if
    /// there are some, nothing was changed.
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

    /// What a bucket wants to be told of.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn notifications(&self, bucket: BucketId) -> Result<Vec<NotificationRule>> {
        query!(self.reader, notifications::of_bucket(bucket))
    }

    /// The current rules of each bucket that has any.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn all_notifications(&self) -> Result<Vec<Notifications>> {
        query!(self.reader, notifications::current())
    }

    /// The rules of a number that a row of the change log carries. They never change.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn numbered_notifications(&self, number: u64) -> Result<Option<Notifications>> {
        query!(self.reader, notifications::numbered(number))
    }

    /// Messages that a webhook is yet to be sent, oldest first.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn webhook_messages(&self, webhook: &str, limit: usize) -> Result<Vec<TestMessage>> {
        query!(
            self.reader,
            notifications::messages(webhook, limit.min(MAX_ROWS))
        )
    }

    /// Says that a message was delivered.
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
    /// A consumer of the change log, and how far it has come.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn change_consumer(&self, name: &str) -> Result<Option<ChangeConsumer>> {
        query!(self.reader, notifications::consumer(name))
    }

    /// Says that a consumer needs nothing up to `cursor` any more. It never goes back.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn pass_changes(&self, consumer: &str, cursor: ChangeCursor) -> Result<()> {
        self.run(PassChanges {
            consumer: consumer.to_owned(),
            cursor,
        })
        .await
    }

    /// What comes after a cursor, looking at `limit` rows at most.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn change_backlog(&self, after: ChangeCursor, limit: usize) -> Result<Backlog> {
        query!(
            self.reader,
            notifications::backlog(after, limit.min(MAX_ROWS))
        )
    }

    /// Removes rows of the change log that every consumer has passed and, beyond `bounds`, those
    /// that one has not: about `limit` rows.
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
