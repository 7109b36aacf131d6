//! Webhooks, the notification rules of buckets, and consumers of the change log.

use holdfast_macros::boxed;

use crate::error::Result;
use crate::events::change_log::{AdvanceConsumer, TrimChanges};
use crate::events::commands::SetNotifications;
use crate::events::{LogBounds, NotificationRule, TrimOutcome};
use crate::handle::Metadata;
use crate::model::ChangeCursor;

/// Webhooks and notifications.
impl Metadata {
    /// Replaces or removes a bucket's notification rules. The new rules apply to every change
    /// committed after this call returns, and to no change committed before it began. If `test` is
    /// set, each webhook gets a test message with that request id.
    ///
    /// Returns the webhooks that do not exist. If there are any, nothing was changed.
    ///
    /// # Errors
    /// `NoSuchBucket`.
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
}

/// Readers of the change log.
impl Metadata {
    /// Records that a consumer has processed all changes up to `cursor`. Its position never moves
    /// back.
    #[boxed]
    pub async fn advance_consumer(&self, consumer: &str, cursor: ChangeCursor) -> Result<()> {
        self.run(AdvanceConsumer {
            consumer: consumer.to_owned(),
            cursor,
        })
        .await
    }

    /// Removes about `limit` rows of the change log. A row is removed once every consumer has
    /// passed it, or when it is outside `bounds`, even if a consumer has not read it.
    #[boxed]
    pub async fn trim_changes(&self, bounds: LogBounds, limit: usize) -> Result<TrimOutcome> {
        let floor = self.queue_floors().changes;
        self.run(TrimChanges {
            bounds,
            limit,
            floor,
        })
        .await
    }
}
