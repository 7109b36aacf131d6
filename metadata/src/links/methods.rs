//! The handle's methods for replication to other buckets. See [`crate::links`].
//!
//! A *route* replicates one bucket to one other bucket, and a *link* is a registered S3 service at
//! which that bucket may be. A *receipt* records the state of a version that the destination has
//! acknowledged. A *mirror* is the route that sends an importing bucket's changes back to the
//! import's source. A key that keeps failing is *set aside* and retried rarely.

use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use uuid::Uuid;

use crate::error::Result;
use crate::handle::{Metadata, run_command, run_query};
use crate::links::mirror::MirrorChange;
use crate::links::queue::{self, Feed, Visit};
use crate::links::registry::{self, put_link};
use crate::links::routes::{self, Prune, RouteChange};
use crate::links::{Comparison, Link, LinkSettings, QueuedKey, Receipt};
use crate::model::{BucketId, Version};
use crate::regions::copying;

/// Links.
impl Metadata {
    /// Decrypts a link's secret. Returns `None` if this process lacks the master key.
    pub fn link_secret(&self, link: &Link) -> Option<String> {
        registry::open_secret(&self.inner.secrets, link)
    }

    /// Adds or replaces a link.
    #[boxed]
    pub async fn put_link(&self, name: &str, settings: LinkSettings, secret: String) -> Result<()> {
        let secrets = Arc::clone(&self.inner.secrets);
        run_command!(self, put_link(name, settings, secret, secrets))
    }

    /// Whether bytes of the version were lost with a region.
    #[boxed]
    pub async fn is_lost(&self, version: &Version) -> Result<bool> {
        run_query!(self.reader(Lookup), copying::table::has_lost(&version.uid))
    }

    /// Lets the bucket's mirror replace the source's object with this ETag, because a client has read it.
    #[boxed]
    pub async fn note_seen(&self, bucket: BucketId, key: &str, etag: &str) -> Result<()> {
        self.run(MirrorChange::Read(bucket, key.into(), etag.to_owned()))
            .await
    }

    /// Queues a key for a comparison by the bucket's mirror, if it has one.
    #[boxed]
    pub async fn compare_mirrored_key(&self, bucket: BucketId, key: &str) -> Result<()> {
        self.run(MirrorChange::Compare(bucket, key.into())).await
    }

    /// Starts to compare all keys with the destination.
    #[boxed]
    pub async fn compare_route(&self, route: Uuid, kind: Comparison) -> Result<()> {
        self.run(RouteChange::Compare(route, kind)).await
    }

    /// Schedules an immediate retry for up to 10,000 keys that were set aside.
    #[boxed]
    pub async fn retry_route(&self, route: Uuid) -> Result<()> {
        self.run(RouteChange::Retry(route)).await
    }

    /// Records the error with which a destination refuses all writes. `None` clears it.
    #[boxed]
    pub async fn set_route_error(&self, route: Uuid, error: Option<String>) -> Result<()> {
        self.run(RouteChange::SetError(route, error)).await
    }

    /// Queues the keys of the next changes. Returns whether more may follow.
    #[boxed]
    pub async fn feed_routes(&self) -> Result<bool> {
        Ok(run_query!(self.reader, queue::has_changes())? && self.run(Feed).await?)
    }

    /// Deletes some rows of removed routes and old conflicts. Returns whether more may follow.
    #[boxed]
    pub async fn prune_routes(&self) -> Result<bool> {
        Ok(run_query!(self.reader, routes::needs_pruning())?
            && self.run(Prune).await.map(|()| true)?)
    }

    /// Stores or removes receipts by uid, in one transaction.
    #[boxed]
    pub async fn set_receipts(
        &self,
        queued: &QueuedKey,
        receipts: Vec<(Uuid, Option<Receipt>)>,
    ) -> Result<()> {
        self.run(Visit::Receipts(queued.clone(), receipts)).await
    }

    /// Sets a key with a recorded difference aside, unless it was queued again.
    #[boxed]
    pub async fn set_key_aside(&self, queued: &QueuedKey, reason: String) -> Result<()> {
        self.run(Visit::Differs(queued.clone(), reason)).await
    }

    /// Takes a key off the queue, unless it was queued again. It was read at `as_of_ms`.
    #[boxed]
    pub async fn finish_key(&self, queued: &QueuedKey, as_of_ms: u64) -> Result<()> {
        self.run(Visit::Done(queued.clone(), as_of_ms)).await
    }

    /// Postpones a key, and sets it aside if it keeps failing.
    #[boxed]
    pub async fn fail_key(&self, queued: &QueuedKey, error: String) -> Result<()> {
        self.run(Visit::Failed(queued.clone(), error)).await
    }
}
