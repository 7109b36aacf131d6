//! The S3 operations, built on the metadata database and on `erasure`, which stores the data.
//!
//! [`Gateway`] implements [`S3Service`](crate::pipeline::service::S3Service) with one `Handler` method
//! per operation. Related operations share a file.
//!
//! Every write follows the same order. Its data becomes durable on a write quorum, one metadata
//! command makes it visible, and then the response is sent. Each write runs in its own task, so
//! that a client's disconnect never cancels it halfway. After a disconnect, the metadata rejects
//! the write's command, and the task deletes the data.
//!
//! The gateway does not address storage nodes directly. It deletes the data of a failed write only
//! after ensuring that this data can never be committed.

mod acl;
mod bucket;
mod convert;
mod copy;
mod data_probe;
mod delete;
mod encryption;
mod error;
mod get;
mod group;
mod handler;
mod history;
mod import;
mod list;
mod multipart;
mod object_lock;
mod put;
mod service;
mod tags;
pub mod transfer;
mod usage;
mod write;

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use holdfast_erasure::Blobs;
use holdfast_identity::ObjectOwnership;
use holdfast_macros::boxed;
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

pub(crate) use bucket::cors::stored_cors_rules;
pub(crate) use bucket::website::stored_website;
pub use data_probe::{DataFault, DataProbe};
pub(crate) use error::{may_have_taken_effect, metadata_failure};
pub use get::debts::{DebtReporter, DebtWriter};
pub use put::from_stream::NewObject;

/// Serves the S3 operations of one region. Cheap to clone.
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
    batch_memory: Arc<get::many::BatchMemory>,
    maps: Arc<get::SliceMapCache>,
    stream_slots: put::streamed::StreamSlots,
    read_counter: Arc<get::demand::ReadCounter>,
    new_bucket_ownership: ObjectOwnership,
    compatibility: Compatibility,
}

/// Options that accept requests which AWS rejects.
#[derive(Debug, Clone, Copy, Default)]
pub struct Compatibility {
    /// CreateBucket may name any region.
    pub any_region: bool,
    /// Behave like MinIO: new buckets have no public access block, requested ACLs are ignored where
    /// ACLs are disabled, and locked objects need no digest.
    pub minio: bool,
    /// Uploads that specify no encryption get SSE-S3.
    pub encrypts_all: bool,
}

impl std::ops::Deref for Gateway {
    type Target = GatewayState;

    fn deref(&self) -> &GatewayState {
        &self.state
    }
}

/// The dependencies and settings of a gateway.
pub struct GatewayParts {
    /// The metadata database.
    pub metadata: Metadata,
    /// The store for object data.
    pub blobs: Blobs,
    /// The region name that clients see.
    pub region: Region,
    /// The storage policy of buckets that are created without one.
    pub default_policy: String,
    /// The gateway's counters.
    pub metrics: Metrics,
    /// The master keys. The newest one wraps new data keys.
    pub keyring: Keyring,
    /// The object ownership of a bucket that is created without one. With any value but
    /// `BucketOwnerEnforced`, the bucket also gets no public access block.
    pub new_bucket_ownership: ObjectOwnership,
}

impl Gateway {
    /// Creates a gateway.
    pub fn new(parts: GatewayParts) -> Self {
        let state = GatewayState {
            read_counter: get::demand::ReadCounter::new(parts.metadata.clone()),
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
            stream_slots: put::streamed::StreamSlots::default(),
            new_bucket_ownership: parts.new_bucket_ownership,
            compatibility: Compatibility::default(),
        };
        Self {
            metadata: parts.metadata,
            blobs: parts.blobs,
            state: Arc::new(state),
        }
    }

    /// Enables SSE-KMS with this key service.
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

    /// Sets the compatibility options.
    #[must_use]
    pub fn with_compatibility(mut self, compatibility: Compatibility) -> Self {
        Arc::make_mut(&mut self.state).compatibility = compatibility;
        self
    }

    /// Whether this process runs in MinIO compatibility mode.
    pub fn is_like_minio(&self) -> bool {
        self.compatibility.minio
    }

    /// Sets the access to other S3 services, from which a bucket's objects are read while it is
    /// being imported.
    #[must_use]
    pub fn with_import_source(mut self, source: Arc<dyn import::ImportSource>) -> Self {
        Arc::make_mut(&mut self.state).import_source = Some(source);
        self
    }

    /// Returns a clone for serving client requests. See [`Metadata::for_clients`].
    #[must_use]
    pub fn for_clients(&self) -> Self {
        Self {
            metadata: self.metadata.for_clients(),
            ..self.clone()
        }
    }

    /// Returns the record of the latest failure to get an SSE-KMS key.
    pub fn kms_failure(&self) -> RecentFailure {
        self.kms_failure.clone()
    }

    /// Returns the gateway's counters.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Waits for all running writes and clean-ups to finish. Call this after the last request has
    /// been accepted and before the metadata is closed.
    #[boxed]
    pub async fn drain(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Returns the wall-clock time, against which date conditions are evaluated.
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

    /// Runs `work` to completion even if the caller's future is dropped.
    async fn run_to_completion<T: Send + 'static>(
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
