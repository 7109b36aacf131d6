//! Links and routes. All methods can fail with `Unavailable`, `Database` and `Corrupt`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use uuid::Uuid;

use crate::error::Result;
use crate::handle::{Metadata, command, query};
use crate::links::differences::{self, Choose, ClearDifference, RecordDifference};
use crate::links::extra_keys::{self, QueueExtraKeys};
use crate::links::mirror::MirrorChange;
use crate::links::queue::{self, Feed, QueueCompared, Visit};
use crate::links::registry::{self, put_link, remove_link};
use crate::links::routes::{self, Prune, RouteChange};
use crate::links::{
    Choice, Comparison, Conflict, Difference, DifferenceRecord, Link, LinkSettings, Pair,
    QueuedKey, Receipt, Route, RouteStatus, Subject, place, status,
};
use crate::model::{BucketId, Version};
use crate::regions::{Replication, copying};

/// Links.
impl Metadata {
    /// Returns all links, or only the one with the given name.
    #[boxed]
    pub async fn links(&self, only: Option<&str>) -> Result<Vec<Link>> {
        query!(self.reader, registry::list(only))
    }

    /// Decrypts a link's secret. Returns `None` if this process lacks the master key.
    #[must_use]
    pub fn link_secret(&self, link: &Link) -> Option<String> {
        registry::open_secret(&self.inner.secrets, link)
    }

    /// Adds or replaces a link.
    #[boxed]
    pub async fn put_link(&self, name: &str, settings: LinkSettings, secret: String) -> Result<()> {
        let secrets = Arc::clone(&self.inner.secrets);
        command!(self, put_link(name, settings, secret, secrets))
    }

    /// Removes a link, unless a bucket uses it.
    #[boxed]
    pub async fn remove_link(&self, name: &str) -> Result<()> {
        command!(self, remove_link(name))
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

    /// Like `routes`, with each route's backlog.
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
        query!(self.reader(Lookup), copying::table::has_lost(&version.uid))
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

    /// Stores a difference. Returns the operator's choice for its fingerprint.
    #[boxed]
    pub async fn record_difference(
        &self,
        pair: Pair,
        difference: Difference,
    ) -> Result<Option<Choice>> {
        self.run(RecordDifference(pair, difference)).await
    }

    /// Removes the record of a difference that is repaired.
    #[boxed]
    pub async fn clear_difference(&self, pair: Pair, subject: Subject) -> Result<()> {
        self.run(ClearDifference(pair, subject)).await
    }

    /// The record for one key or setting.
    #[boxed]
    pub async fn difference(
        &self,
        pair: Pair,
        subject: &Subject,
    ) -> Result<Option<DifferenceRecord>> {
        query!(self.reader, differences::find(pair, subject))
    }

    /// The records for those `keys` that have one.
    #[boxed]
    pub async fn differences_of_keys(
        &self,
        pair: Pair,
        keys: &[&str],
    ) -> Result<BTreeMap<String, DifferenceRecord>> {
        query!(self.reader, differences::of_keys(pair, keys))
    }

    /// A page of records, including accepted ones: keys first, then settings.
    #[boxed]
    pub async fn differences(
        &self,
        pair: Pair,
        after: Option<&Subject>,
        limit: usize,
    ) -> Result<Vec<DifferenceRecord>> {
        query!(self.reader, differences::page(pair, after, limit))
    }

    /// Counts the differences that are not accepted, up to [`crate::model::MOST_COUNTED`].
    #[boxed]
    pub async fn open_differences(&self, pair: Pair) -> Result<u64> {
        query!(self.reader, differences::count_open(pair))
    }

    /// Stores a choice for those `differences` that are unchanged, and returns their number. A route queues the keys.
    #[boxed]
    pub async fn choose(
        &self,
        pair: Pair,
        differences: Vec<Difference>,
        choice: Choice,
    ) -> Result<u64> {
        self.run(Choose(pair, differences, choice)).await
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

    /// Returns the cursor at which a comparison continues to list the destination, once all local
    /// keys are queued. The cursor is empty at first.
    #[boxed]
    pub async fn destination_cursor(&self, route: Uuid) -> Result<Option<Vec<u8>>> {
        query!(self.reader, extra_keys::cursor(&route))
    }

    /// Queues those `keys` of the destination's page at `cursor` that are unknown here. Without `next` the comparison ends.
    #[boxed]
    pub async fn queue_extra_keys(
        &self,
        route: Uuid,
        cursor: Vec<u8>,
        keys: Vec<String>,
        next: Option<Vec<u8>>,
    ) -> Result<()> {
        self.run(QueueExtraKeys {
            route,
            cursor,
            keys,
            next,
        })
        .await
    }

    /// Returns the keys that have waited longest, or no keys if the route's rules have changed.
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
