//! S3's operations over the rooms behind the gateway: metadata decides, `erasure` moves the bytes.
//!
//! [`Gateway`] implements [`S3Service`](crate::s3::service::S3Service), with a method of `Handler` for each
//! operation; each group of them is a file of its own. The order is the same everywhere: bytes first,
//! truth second. A write's bytes are durable on their quorum before the one metadata command that
//! makes them visible, and the answer follows that command. Everything that writes runs in a task of
//! its own, so that a client that leaves never cancels half of it: the metadata refuses its command, and the
//! task removes the bytes. The gateway knows no storage node
//! and deletes nothing but the fragments of a blob that it has first made sure can never be published.

mod acl;
mod bucket;
mod bucket_policy;
mod complete;
mod convert;
mod copy;
mod copy_bytes;
mod copy_part;
mod cors;
mod data_probe;
mod debts;
mod delete;
mod demand;
mod encryption;
mod error;
mod get_objects;
mod group;
mod handler;
mod import;
mod import_moves;
mod kms;
mod lifecycle;
mod list;
mod list_metadata;
mod list_uploads;
mod list_versions;
mod notifications;
mod object_attributes;
mod object_lock;
mod overlay;
mod owners;
mod part;
mod pins;
mod plan;
mod public_access;
mod put;
mod quota;
mod read;
mod receive;
mod regions;
mod rename;
mod replication;
mod restore;
mod service;
mod sharing;
mod snapshots;
mod stream_in;
mod streamed;
mod tags;
pub mod transfer;
mod upload;
mod version;
mod website;
mod whole;
mod write;

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use holdfast_erasure::Blobs;
use holdfast_identity::ObjectOwnership;
use holdfast_metadata::identity::Context;
use holdfast_metadata::{Metadata, watch_commits};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::BucketName;
use holdfast_sealing::Keyring;
use holdfast_types::Region;
use tokio_util::task::TaskTracker;
use tracing::Instrument;

use self::handler::Handler;
use crate::kms::{Kms, RecentFailure};
use crate::metrics::Metrics;

pub(crate) use cors::stored_cors_rules;
pub use data_probe::{DataFault, DataProbe};
pub use debts::{DebtReporter, DebtWriter};
pub(crate) use error::{may_have_taken_effect, metadata_failure};
pub use stream_in::NewObject;
pub(crate) use website::stored_website;

/// The store behind S3, of one region. Cheap to clone.
#[derive(Clone)]
pub struct Gateway {
    metadata: Metadata,
    blobs: Blobs,
    state: Arc<GatewayState>,
}

/// The fields of a [`Gateway`] that are the same for all requests, behind one reference count because each request
/// clones the gateway.
#[derive(Clone)]
pub struct GatewayState {
    region: Region,
    default_policy: Arc<str>,
    metrics: Metrics,
    keyring: Keyring,
    kms: Option<Arc<Kms>>,
    kms_failure: RecentFailure,
    tasks: TaskTracker,
    import_source: Option<Arc<dyn import::ImportSource>>,
    batch_memory: Arc<get_objects::BatchMemory>,
    maps: Arc<read::Maps>,
    stream_slots: streamed::StreamSlots,
    read_counter: Arc<demand::ReadCounter>,
    new_bucket_ownership: ObjectOwnership,
    compatibility: Compatibility,
}

/// Requests that are accepted although AWS refuses them.
#[derive(Debug, Clone, Copy, Default)]
pub struct Compatibility {
    /// CreateBucket may name any region.
    pub any_region: bool,
    /// As at MinIO, new buckets have no public access block, requested ACLs are ignored where ACLs are disabled, and
    /// locked objects need no digest.
    pub minio: bool,
    /// Uploads that ask for no encryption get SSE-S3.
    pub encrypts_all: bool,
}

impl std::ops::Deref for Gateway {
    type Target = GatewayState;

    fn deref(&self) -> &GatewayState {
        &self.state
    }
}

/// What a gateway is made of.
pub struct GatewayParts {
    /// The truth.
    pub metadata: Metadata,
    /// The bytes.
    pub blobs: Blobs,
    /// The region that clients know the store by.
    pub region: Region,
    /// The policy of buckets that are made without naming one.
    pub default_policy: String,
    /// What it counts.
    pub metrics: Metrics,
    /// The master keys, of which the newest wraps the keys of what is encrypted.
    pub keyring: Keyring,
    /// The ownership of a bucket that is created without one. With any but `BucketOwnerEnforced` the
    /// bucket also has no public access block.
    pub new_bucket_ownership: ObjectOwnership,
}

impl Gateway {
    /// A gateway over these parts.
    #[must_use]
    pub fn new(parts: GatewayParts) -> Self {
        let state = GatewayState {
            read_counter: demand::ReadCounter::new(parts.metadata.clone()),
            region: parts.region,
            default_policy: parts.default_policy.into(),
            metrics: parts.metrics,
            keyring: parts.keyring,
            kms: None,
            kms_failure: RecentFailure::default(),
            tasks: TaskTracker::new(),
            import_source: None,
            batch_memory: Arc::default(),
            maps: Arc::default(),
            stream_slots: streamed::StreamSlots::default(),
            new_bucket_ownership: parts.new_bucket_ownership,
            compatibility: Compatibility::default(),
        };
        Self {
            metadata: parts.metadata,
            blobs: parts.blobs,
            state: Arc::new(state),
        }
    }

    /// Serves SSE-KMS with these keys.
    #[must_use]
    pub fn with_kms(mut self, kms: Option<Arc<Kms>>) -> Self {
        let state = Arc::make_mut(&mut self.state);
        state.kms_failure = kms
            .as_ref()
            .map(|it| it.failure.clone())
            .unwrap_or_default();
        state.kms = kms;
        self
    }

    /// Accepts these requests too.
    #[must_use]
    pub fn with_compatibility(mut self, compatibility: Compatibility) -> Self {
        Arc::make_mut(&mut self.state).compatibility = compatibility;
        self
    }

    /// Whether this process was started with MinIO's behaviour.
    #[must_use]
    pub fn is_like_minio(&self) -> bool {
        self.compatibility.minio
    }

    /// Serves buckets that are being imported.
    #[must_use]
    pub fn with_import_source(mut self, source: Arc<dyn import::ImportSource>) -> Self {
        Arc::make_mut(&mut self.state).import_source = Some(source);
        self
    }

    /// The same gateway for the requests of clients: see [`Metadata::for_clients`].
    #[must_use]
    pub fn for_clients(&self) -> Self {
        Self {
            metadata: self.metadata.for_clients(),
            ..self.clone()
        }
    }

    /// Its latest failure to get a key of SSE-KMS.
    #[must_use]
    pub fn kms_failure(&self) -> RecentFailure {
        self.kms_failure.clone()
    }

    /// What it counts.
    #[must_use]
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Waits until all writes and clean-ups that have begun are over. Call it after the last
    /// request has been taken and before the metadata is closed.
    #[boxed]
    pub async fn drain(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// The time of day, by which dates of conditions are judged.
    fn now(&self) -> Timestamp {
        Timestamp::from_ms(self.metadata.now_ms())
    }

    async fn load_context(
        &self,
        access_key: Option<&str>,
        bucket: Option<&BucketName>,
    ) -> Result<Context, S3Error> {
        let bucket = bucket.map(BucketName::as_str);
        let context = self.metadata.request_context(access_key, bucket).await;
        context.map_err(metadata_failure)
    }

    /// Runs `work` to its end even if the caller goes away.
    async fn to_its_end<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, S3Error>> + Send + 'static,
    ) -> Result<T, S3Error> {
        let task = self.tasks.spawn(watch_commits(work).in_current_span());
        // Only a panic ends the task without a result: it is never aborted.
        match task.await.map_err(S3Error::internal)? {
            (result, true) => result.map_err(error::after_commit),
            (result, false) => result,
        }
    }
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway")
            .field("region", &self.region)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for GatewayParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GatewayParts")
            .field("region", &self.region)
            .finish_non_exhaustive()
    }
}
