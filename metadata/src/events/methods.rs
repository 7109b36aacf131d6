//! Webhooks, the notification rules of buckets, and consumers of the change log.

use std::sync::Arc;

use holdfast_macros::boxed;

use crate::engine::Engine;
use crate::error::Result;
use crate::events::change_log::TrimChanges;
use crate::events::webhooks::{self, create, update};
use crate::events::{LogBounds, TrimOutcome, Webhook};
use crate::handle::{Metadata, run_command, run_query};

/// Webhooks.
impl Metadata {
    /// All webhooks, by name. Operators create them manually, so there are few.
    #[boxed]
    pub async fn webhooks(&self) -> Result<Vec<Webhook>> {
        run_query!(self.reader, webhooks::all(&self.inner.secrets))
    }

    /// Creates a webhook and returns its number. The webhook is notified of changes committed from
    /// now on.
    ///
    /// # Errors
    /// `Exists`; `Conflict` if a process could not use it.
    #[boxed]
    pub async fn create_webhook(&self, webhook: Webhook) -> Result<u64> {
        let keys = Arc::clone(&self.inner.secrets);
        run_command!(self, create(webhook, keys))
    }

    /// Replaces the settings of the webhook with this number. Its cursor and dead letters stay.
    ///
    /// # Errors
    /// `NotFound`; `Conflict` if a process could not use it.
    #[boxed]
    pub async fn update_webhook(&self, webhook: Webhook) -> Result<()> {
        let keys = Arc::clone(&self.inner.secrets);
        run_command!(self, update(webhook, keys))
    }
}

/// Readers of the change log.
impl Metadata {
    /// The free space of the embedded database's file system. PostgreSQL does not report its own.
    #[boxed]
    pub async fn free_database_bytes(&self) -> Option<u64> {
        let Engine::Sqlite(engine) = &self.inner.engine else {
            return None;
        };
        let path = engine.path().to_owned();
        let space = tokio::task::spawn_blocking(move || rustix::fs::statvfs(path.as_path()));
        let space = space.await.ok()?.ok()?;
        Some(space.f_bavail.saturating_mul(space.f_frsize))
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
