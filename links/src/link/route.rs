//! Processes the queue of changed keys of one *route*: a bucket and one destination bucket to which
//! it is replicated.
//!
//! A *visit* brings one key up to date at the destination. A key is never visited twice at once,
//! which keeps its versions in order. A periodic *comparison* queues all keys again. A *mirror* is
//! a route that sends an imported bucket's changes back to its source.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_gateway::ops::transfer;
use holdfast_metadata::Metadata;
use holdfast_metadata::links::{QueuedKey, Route};
use holdfast_s3::header::REPLICA;
use holdfast_s3::name::BucketName;
use holdfast_s3_client::{Client, LONGEST_UPLOAD_STALL, Request, Response, is_from_aws};
use http::Method;
use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::leased::LeasedTransport;
use super::visit::{Visit, Write};
use crate::Engine;
use crate::remote::{Remote, Result, TransferError};

/// How often the queue is read while only long transfers run.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// How often a running route is checked for progress.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A route whose destination has responded.
pub(super) struct OpenRoute {
    pub(super) engine: Engine,
    pub(super) route: Route,
    pub(super) name: BucketName,
    pub(super) remote: Arc<Remote>,
    pub(super) client: Client,
    /// Set if the destination is a versioned bucket of another Holdfast, which accepts replicas
    /// with their version ids. The value identifies this bucket as the origin of those replicas.
    pub(super) origin: Option<String>,
    /// Whether the destination is known not to interpret keys as paths, in which `..` or `//` would
    /// be normalized.
    pub(super) has_literal_keys: bool,
    /// Whether the destination is a Holdfast, with or without versioning.
    pub(super) is_holdfast: bool,
    /// Whether the destination does not support conditional requests: index 0 for deletes, index 1
    /// for uploads. Set when it refuses a condition that was true.
    pub(super) lacks_conditions: [AtomicBool; 2],
    /// For a mirror: when the import began, by the source's clock. Clients here could see the
    /// source's objects up to this date, so the mirror may replace those objects.
    pub(super) import_began_ms: OnceCell<Option<u64>>,
    has_default_kms: OnceCell<bool>,
    is_minio: OnceCell<bool>,
    pub(super) stopping: CancellationToken,
}

impl Engine {
    /// Sends a route's queued keys. Returns when no key is due, or when the destination as a whole
    /// fails. Can be cancelled at any time. `lease` is a metadata handle that is bound to the
    /// worker's lease.
    pub fn run_route(self, route: Route, lease: Metadata) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let mut status = ErrorStatus {
                metadata: &self.metadata,
                lease: &lease,
                route: route.id,
                recorded: route.error.clone(),
            };
            let run = async {
                let name = BucketName::parse(&route.name)?;
                // A restore of the metadata brings rules back, but no grant that was withdrawn since.
                if self.metadata.lacks_grant(route.bucket, &route.plan).await? {
                    return Err(TransferError::Refused(
                        "the bucket's account has no grant for this destination: run `holdfast admin link grant`, or remove the rule"
                            .to_owned(),
                    ));
                }
                let remote = match &route.plan.destination.link {
                    Some(link) => self.remote(link).await?,
                    None => {
                        self.local_remote(self.gateway.existing_bucket(&name).await?.bucket.owner)
                    }
                };
                let open = OpenRoute::open(self.clone(), route, Arc::clone(&remote), lease.clone());
                let earlier = status.recorded.clone();
                let open = status
                    .during(open.boxed(), || {
                        remote.obstacle().or_else(|| earlier.clone())
                    })
                    .await?;
                status.set(remote.obstacle()).await?;
                status
                    .during(Arc::new(open).drain().boxed(), || remote.obstacle())
                    .await
            };
            let result = run.await;
            status
                .set(result.as_ref().err().map(ToString::to_string))
                .await?;
            result
        })
    }
}

/// Maintains the error in a route's status.
struct ErrorStatus<'a> {
    metadata: &'a Metadata,
    lease: &'a Metadata,
    route: uuid::Uuid,
    recorded: Option<String>,
}

impl ErrorStatus<'_> {
    async fn set(&mut self, error: Option<String>) -> Result<()> {
        if error != self.recorded && self.lease.may_act() {
            self.metadata
                .set_route_error(self.route, error.clone())
                .await?;
            self.recorded = error;
        }
        Ok(())
    }

    /// Runs `work`. Meanwhile it regularly stores the result of `obstacle`, the reason for a lack
    /// of progress, as the route's error.
    async fn during<T>(
        &mut self,
        work: BoxFuture<'_, T>,
        obstacle: impl Fn() -> Option<String>,
    ) -> T {
        let ended = CancellationToken::new();
        let watch = async {
            while tokio::time::timeout(CHECK_EVERY, ended.cancelled())
                .await
                .is_err()
            {
                let _retried_at_the_next_check = self.set(obstacle()).await;
            }
        };
        tokio::join!(work.inspect(|_| ended.cancel()), watch).0
    }
}

impl OpenRoute {
    async fn open(
        engine: Engine,
        route: Route,
        remote: Arc<Remote>,
        lease: Metadata,
    ) -> Result<Self> {
        let name = BucketName::parse(&route.name)?;
        let stopping = CancellationToken::new();
        let mut client = remote.client.in_background().through(LeasedTransport {
            stopping: stopping.clone(),
            client: remote.client.clone(),
            lease,
        });
        if route.plan.is_mirror() {
            client = engine.import_client(&client).await?;
        }
        let mut open = Self {
            client,
            engine,
            route,
            name,
            remote,
            origin: None,
            has_literal_keys: false,
            is_holdfast: false,
            import_began_ms: OnceCell::new(),
            lacks_conditions: Default::default(),
            has_default_kms: OnceCell::new(),
            is_minio: OnceCell::new(),
            stopping,
        };
        let response = open.probe().await?;
        open.is_holdfast = response.headers.contains_key(REPLICA);
        open.has_literal_keys = open.is_holdfast || is_from_aws(&response.headers);
        if open.accepts_replicas(&response) {
            let origin = open
                .engine
                .metadata
                .replica_origin(open.route.bucket)
                .await?;
            if response.header("x-amz-id-2") == origin.split('/').next()
                && open.route.plan.destination.bucket == open.route.name
            {
                return Err(TransferError::Refused("the destination is this bucket itself, or in a copy of this store: check the link's address".to_owned()));
            }
            open.origin = Some(origin);
        }
        open.check_not_restored().await?;
        Ok(open)
    }

    /// Fails if the metadata was restored from a backup and the operator has not reconciled it yet.
    /// Restored metadata can have rules and mirrors that were removed since, and objects whose
    /// bytes are gone.
    async fn check_not_restored(&self) -> Result<()> {
        if self.origin.is_some() || self.engine.metadata.reconcile_pending().await?.is_none() {
            return Ok(());
        }
        Err(TransferError::Refused(
            "this store's metadata was restored: run `holdfast admin metadata reconcile` and confirm it. Newer objects \
             at the destination are then reported as conflicts".to_owned(),
        ))
    }

    /// The word for the other bucket in messages.
    pub(super) const fn other_side(&self) -> &'static str {
        if self.route.plan.is_mirror() {
            "source"
        } else {
            "destination"
        }
    }

    pub(super) fn lacks_tags(&self) -> bool {
        self.remote.limitations.lacks_tags()
    }

    pub(super) fn request(&self, method: Method, key: &str) -> Request {
        self.client
            .request(method, &self.route.plan.destination.bucket, key)
    }

    /// Returns whether the destination has a default KMS key. Returns false if this store's access
    /// key may not read the setting.
    pub(super) async fn has_default_kms(&self) -> Result<bool> {
        let read = || async {
            match self
                .request(Method::GET, "")
                .query("encryption", "")
                .send()
                .await
            {
                Err(error) if !error.is_transient() => Ok(false),
                response => Ok(response?.text().await?.contains(">aws:kms")),
            }
        };
        self.has_default_kms.get_or_try_init(read).await.copied()
    }

    pub(super) async fn is_minio(&self) -> Result<bool> {
        let probe = || {
            self.remote
                .is_minio(&self.client, &self.route.plan.destination.bucket)
        };
        Ok(!self.has_literal_keys && *self.is_minio.get_or_try_init(probe).await?)
    }

    fn accepts_replicas(&self, probed: &Response) -> bool {
        probed.header(REPLICA.as_str()) == Some("accepted") && !self.route.plan.is_mirror()
    }

    pub(super) async fn probe(&self) -> Result<Response> {
        let advice = match self
            .request(Method::HEAD, "")
            .header(REPLICA.as_str(), "probe")
            .send()
            .await
        {
            Ok(response) => {
                return Ok(response);
            }
            Err(error) if error.status() == Some(404) => "does not exist: create it",
            // A refusal by this store names the policy statement, so pass it on.
            Err(error)
                if error.status() == Some(403) && self.route.plan.destination.link.is_none() =>
            {
                &format!("refuses access: {error}")
            }
            Err(error) if error.status() == Some(403) => {
                "refuses access: check the link's key, and its right s3:ListBucket"
            }
            Err(error) if error.status() == Some(409) && self.route.plan.is_mirror() => {
                "is this bucket itself: check the link's address"
            }
            Err(error) => return Err(error.into()),
        };
        Err(TransferError::Refused(format!(
            "the destination bucket {advice}"
        )))
    }

    async fn drain(self: Arc<Self>) -> Result<()> {
        let mut visits = JoinSet::new();
        let result = self.visit_due_keys(&mut visits).await;
        // Let running writes finish. The destination would still carry out an abandoned write, and
        // the next run might not see it yet and repeat it.
        self.stopping.cancel();
        let ended = async { while visits.join_next().await.is_some() {} };
        let _remaining_visits_are_aborted = tokio::time::timeout(LONGEST_UPLOAD_STALL, ended).await;
        result
    }

    async fn visit_due_keys(self: &Arc<Self>, visits: &mut JoinSet<Result<Vec<u8>>>) -> Result<()> {
        let (metadata, parallel) = (&self.engine.metadata, self.remote.parallel);
        let mut busy = HashSet::new();
        let mut is_comparing = self.route.is_comparing;
        loop {
            if busy.len() <= parallel {
                let due = metadata.due_keys(&self.route, 3 * parallel).await?;
                self.check_not_restored().await?;
                // A comparison queues more keys only when few are waiting, so that it hardly delays
                // new writes.
                let has_capacity = due.len() < 3 * parallel;
                for queued in due {
                    if busy.insert(queued.key.clone()) {
                        visits.spawn(Arc::clone(self).visit(queued));
                    }
                }
                if is_comparing && has_capacity {
                    is_comparing = metadata.queue_compared_keys(self.route.id).await?
                        || self.queue_extra_keys().boxed().await?;
                    continue;
                }
            }
            match tokio::time::timeout(POLL_EVERY, visits.join_next()).await {
                Ok(Some(visited)) => drop(busy.remove(&visited??)),
                Ok(None) => return Ok(()),
                Err(_) => {}
            }
        }
    }

    /// Visits a key and returns it. An error means that the destination as a whole has failed.
    async fn visit(self: Arc<Self>, queued: QueuedKey) -> Result<Vec<u8>> {
        let slot = self.remote.slots.acquire();
        let Some(_slot) = self.stopping.run_until_cancelled(slot).await else {
            return Ok(queued.key);
        };
        let metadata = &self.engine.metadata;
        let (key, began_ms) = (transfer::text(queued.key.clone())?, metadata.now_ms());
        let (owner, bucket) = self
            .engine
            .gateway
            .as_owner(&self.name, self.route.bucket)
            .await?;
        let visit = Visit {
            to: &self,
            owner: &owner,
            bucket: &bucket,
            write: Write::Replica,
            queued: &queued,
            key: &key,
        };
        match visit.run().boxed().await {
            Ok(Some(reason)) => metadata.set_key_aside(&queued, reason).await?,
            Ok(None) => metadata.finish_key(&queued, began_ms).await?,
            Err(_) if self.stopping.is_cancelled() => {}
            Err(error) => {
                if self.accepts_replicas(&self.probe().await?) != self.origin.is_some() {
                    return Err(TransferError::Refused(
                        "the destination's versioning has changed".to_owned(),
                    ));
                }
                let destination = &self.route.plan.destination;
                tracing::warn!(bucket = self.route.name, key, %destination, %error, "a key could not be replicated");
                metadata.fail_key(&queued, error.to_string()).await?;
            }
        }
        Ok(queued.key)
    }
}
