//! Webhooks, the notification rules of buckets, and consumers of the change log.

use holdfast_macros::boxed;

use crate::error::Result;
use crate::events::change_log::TrimChanges;
use crate::events::{LogBounds, TrimOutcome};
use crate::handle::Metadata;

/// Readers of the change log.
impl Metadata {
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
