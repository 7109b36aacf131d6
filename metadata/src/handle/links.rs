//! Links and routes. All methods can fail with `Unavailable`, `Database` and `Corrupt`.

use std::collections::HashMap;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use uuid::Uuid;

use super::{Metadata, Result};
use crate::links::queue::{self, Feed, QueueCompared, Visit};
use crate::links::registry::{self, PutLink, RemoveLink};
use crate::links::routes::{self, Prune, RouteChange};
use crate::links::{
    Comparison, Conflict, Link, LinkSettings, MirroredKey, QueuedKey, Receipt, Route, RouteStatus,
    place, status,
};
use crate::model::{BucketId, Version};
use crate::regions::Replication;
use crate::tables::copies;

/// Links.
impl Metadata {
    /// All links, or the one of a name.
    #[boxed]
    pub async fn links(&self, only: Option<&str>) -> Result<Vec<Link>> {
        query!(self.reader, registry::list(only))
    }

    /// `None` if this process lacks the master key.
    #[must_use]
    pub fn link_secret(&self, link: &Link) -> Option<String> {
        registry::open_secret(&self.inner.secrets, link)
    }

    /// Adds or replaces a link.
    #[boxed]
    pub async fn put_link(&self, name: &str, settings: LinkSettings, secret: String) -> Result<()> {
        self.run(PutLink {
            name: name.to_owned(),
            settings,
            secret,
            secrets: Arc::clone(&self.inner.secrets),
        })
        .await
    }

    /// Removes a link, unless a bucket uses it.
    #[boxed]
    pub async fn remove_link(&self, name: &str) -> Result<()> {
        self.run(RemoveLink(name.to_owned())).await
    }

    /// The id of this store, as in `x-amz-id-2`.
    #[boxed]
    pub async fn store_id(&self) -> Result<String> {
        query!(self.reader, place::store_id())
    }

    /// The name of this store and bucket in the replicas that it sends.
    #[boxed]
    pub async fn replica_origin(&self, bucket: BucketId) -> Result<String> {
        query!(self.reader, place::own_origin(bucket))
    }

    /// All routes, or those of one bucket.
    #[boxed]
    pub async fn routes(&self, only: Option<BucketId>) -> Result<Vec<Route>> {
        query!(self.reader, routes::list(only))
    }

    /// The same with their backlogs.
    #[boxed]
    pub async fn route_statuses(&self, only: Option<BucketId>) -> Result<Vec<RouteStatus>> {
        query!(self.snapshot, status::of_routes(only))
    }

    /// A version's state on each route that sends it.
    #[boxed]
    pub async fn route_states_of(&self, version: &Version) -> Result<Vec<Replication>> {
        query!(self.reader(Lookup), status::of_version(version))
    }

    /// Whether bytes of the version were lost with a region.
    #[boxed]
    pub async fn is_lost(&self, version: &Version) -> Result<bool> {
        query!(self.reader(Lookup), copies::has_lost(&version.uid))
    }

    /// `None` while the mirror of the bucket's import may still change the key at the source.
    #[boxed]
    pub async fn mirrored_key(&self, bucket: BucketId, key: &[u8]) -> Result<Option<MirroredKey>> {
        query!(self.snapshot, status::mirrored(bucket, key))
    }

    /// The first keys that a route has set aside, each with its last error.
    #[boxed]
    pub async fn failed_keys(&self, route: Uuid, limit: usize) -> Result<Vec<(Vec<u8>, String)>> {
        query!(self.reader, status::failed_keys(&route, limit))
    }

    /// The conflicts that were noticed here, the oldest first.
    #[boxed]
    pub async fn conflicts(
        &self,
        bucket: BucketId,
        after: Uuid,
        limit: usize,
    ) -> Result<Vec<Conflict>> {
        query!(self.reader, status::conflicts(bucket, &after, limit))
    }

    /// Starts to compare all keys with the destination.
    #[boxed]
    pub async fn compare_route(&self, route: Uuid, kind: Comparison) -> Result<()> {
        self.run(RouteChange::Compare(route, kind)).await
    }

    /// Makes up to 10,000 keys due that are set aside.
    #[boxed]
    pub async fn retry_route(&self, route: Uuid) -> Result<()> {
        self.run(RouteChange::Retry(route)).await
    }

    /// Records why a destination takes nothing, or that it does again.
    #[boxed]
    pub async fn set_route_error(&self, route: Uuid, error: Option<String>) -> Result<()> {
        self.run(RouteChange::SetError(route, error)).await
    }

    /// Queues the keys of the next changes. Returns whether more may follow.
    #[boxed]
    pub async fn feed_routes(&self) -> Result<bool> {
        Ok(query!(self.reader, queue::has_changes())? && self.run(Feed).await?)
    }

    /// Deletes some rows of removed routes and old conflicts. Returns whether more may follow.
    #[boxed]
    pub async fn prune_routes(&self) -> Result<bool> {
        Ok(
            query!(self.reader, routes::needs_pruning())?
                && self.run(Prune).await.map(|()| true)?,
        )
    }

    /// Queues the next keys of a route's comparison. Returns whether more may follow.
    #[boxed]
    pub async fn queue_compared_keys(&self, route: Uuid) -> Result<bool> {
        self.run(QueueCompared(route)).await
    }

    /// The keys that have waited longest. None once the route's rules have changed.
    #[boxed]
    pub async fn due_keys(&self, route: &Route, limit: usize) -> Result<Vec<QueuedKey>> {
        query!(self.reader, queue::due(route, limit))
    }

    /// A key's versions, the oldest first, and the route's receipts by uid.
    #[boxed]
    pub async fn queued_key_state(
        &self,
        bucket: BucketId,
        queued: &QueuedKey,
    ) -> Result<(Vec<Version>, HashMap<Uuid, Receipt>)> {
        query!(self.reader, queue::key_state(bucket, queued))
    }

    /// When a queued key was last changed.
    #[boxed]
    pub async fn last_change_ms(&self, bucket: BucketId, queued: &QueuedKey) -> Result<u64> {
        query!(self.reader, queue::last_change_ms(bucket, queued))
    }

    /// Stores or removes the receipt for a version.
    #[boxed]
    pub async fn set_receipt(
        &self,
        queued: &QueuedKey,
        uid: Uuid,
        receipt: Option<Receipt>,
    ) -> Result<()> {
        self.run(Visit::Receipt(queued.clone(), uid, receipt)).await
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
