//! Caches: imports that copy only the objects that are read or pinned, and never finish.
//!
//! - This file starts a cache, and answers the gateway's lookups outside pins.
//! - `blocks` reads from the source, so that all readers of an object share one transfer.
//! - `counter` reports each process's reads, and `job` is the worker's side. It decides with
//!   `admission` which objects to keep, and runs a pass for each pin (`pins`).
//!
//! [`holdfast_metadata::imports::caches`] states the rules that these modules rely on.

mod admission;
mod blocks;
mod counter;
mod job;
mod pins;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_gateway::ops::transfer::{CacheLookup, SourceLookup, provoked};
use holdfast_gateway::request::Request;
use holdfast_metadata::Metadata;
use holdfast_metadata::imports::SourceInfo;
use holdfast_metadata::imports::caches::Cache;
use holdfast_metadata::model::{BucketId, LookupResult, Version, VersionLock};
use holdfast_s3::error::ErrorCode;
use holdfast_s3::name::BucketName;
use holdfast_s3_client::Error;
use holdfast_types::spool::Spool;
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use self::blocks::Sharing;
use self::counter::Counter;
use super::ImportOptions;
use super::source::Source;
use super::sync_key::is_same_write;
use crate::Engine;
use crate::remote::{Description, Result, TransferError};

/// A process remembers this many confirmations. It then forgets all, and asks the source again.
const MAX_CONFIRMATIONS: usize = 200_000;

/// The operator's choices for a cache.
pub struct CacheOptions {
    /// The bucket here.
    pub bucket: BucketName,
    /// The link that has the source.
    pub link: String,
    /// The bucket at the link.
    pub source_bucket: BucketName,
    /// See [`Cache::budget_bytes`].
    pub budget_bytes: u64,
    /// See [`Cache::max_stale_seconds`].
    pub max_stale_seconds: u64,
}

/// The state that one process keeps for all caches.
pub(crate) struct Caches {
    pub(super) counter: Arc<Counter>,
    spool: Option<Arc<dyn Spool>>,
    /// When the source last confirmed each copy, by uid. Only caches with a staleness use it.
    confirmations: Mutex<HashMap<Uuid, Instant>>,
}

impl Caches {
    pub(crate) fn new(metadata: Metadata, spool: Option<Arc<dyn Spool>>) -> Self {
        Self {
            counter: Counter::new(metadata),
            spool,
            confirmations: Mutex::default(),
        }
    }

    fn is_confirmed(&self, copy: &Version, max_stale: Duration) -> bool {
        let confirmed_at = self.confirmations.lock().get(&copy.uid).copied();
        confirmed_at.is_some_and(|at| at.elapsed() < max_stale)
    }

    fn confirm(&self, copy: &Version, asked_at: Instant) {
        let mut confirmations = self.confirmations.lock();
        if confirmations.len() >= MAX_CONFIRMATIONS {
            confirmations.clear();
        }
        confirmations.insert(copy.uid, asked_at);
    }
}

/// The part of a [`Source`] that only a cache has.
#[derive(Clone)]
pub(crate) struct CacheAccess {
    counter: Arc<Counter>,
    /// `None` if this process has no spool, or no master key for its blocks.
    sharing: Option<Sharing>,
}

impl CacheAccess {
    pub(super) fn count_fetched(&self, bucket: BucketId, bytes: usize) {
        self.counter.count_fetched(bucket, bytes);
    }
}

impl Engine {
    /// Checks that the source can be listed, creates the bucket unless it exists, and makes it a
    /// cache.
    pub fn start_cache(&self, options: CacheOptions) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let (name, remote) = (&options.bucket, self.remote(&options.link).await?);
            if remote.volume.is_some() {
                return Err(TransferError::Refused(format!(
                    "link {} is the folders of a stopped MinIO: use `holdfast admin import start`",
                    options.link
                )));
            }
            let import = ImportOptions {
                bucket: name.clone(),
                source_bucket: options.source_bucket.clone(),
                skipped_settings: vec!["versioning".to_owned()],
                mirrors_back: false,
            };
            let source = Source::connect(self, remote, &import).await;
            let source = source.map_err(|error| match error {
                TransferError::Remote(error) if !error.is_transient() => {
                    TransferError::Refused(format!(
                        "can't list bucket {} at link {}. Check its name, and the key's rights: {error}",
                        options.source_bucket.as_str(),
                        options.link
                    ))
                }
                other => other,
            })?;
            let cache = Cache {
                link: options.link.clone(),
                source_bucket: source.remote_name.clone(),
                region: self.metadata.region().clone(),
                budget_bytes: options.budget_bytes,
                max_stale_seconds: options.max_stale_seconds,
                is_minio: source.is_minio().await?,
                is_unsorted: source.is_unsorted,
                is_removed: false,
                pins: Vec::new(),
            };
            let existing = self.metadata.request_context(None, Some(name.as_str()));
            let is_new = existing.await?.bucket.is_none();
            if is_new {
                let request = Request::internal("cache", "cache", self.now());
                self.gateway.own_bucket(&request, name).await?;
            }
            let started = self.metadata.start_cache(name.as_str(), cache).await;
            if started.is_err() && is_new {
                // To clients, an empty bucket would look as if their data were gone.
                let _kept_if_in_use = self.metadata.delete_bucket(name.as_str()).await;
            }
            Ok(started?)
        })
    }

    pub(super) async fn cache_source(
        &self,
        bucket: BucketId,
        name: &str,
        cache: &Cache,
    ) -> Result<Source> {
        let (remote, name) = (self.remote(&cache.link).await?, BucketName::parse(name)?);
        let facts = SourceInfo {
            hides_keys: cache.is_minio,
            // The rights in this store decide who reads, so an object with SSE-KMS gets SSE-S3.
            skipped_settings: vec![SourceInfo::KMS.to_owned()],
            ..SourceInfo::default()
        };
        let source = Source::new(self, remote, name, &cache.source_bucket, facts).await?;
        let (caches, master) = (&self.remotes.caches, self.gateway.keyring().wrapping().ok());
        let sharing = caches.spool.clone().zip(master);
        Ok(Source {
            bucket,
            is_unsorted: cache.is_unsorted,
            cache: Some(CacheAccess {
                counter: Arc::clone(&caches.counter),
                sharing: sharing.map(|(spool, master)| Sharing { spool, master }),
            }),
            ..source
        })
    }

    /// Asks the source for a key outside the pins, unless it has confirmed the copy recently enough.
    pub(super) async fn find_cached(&self, lookup: CacheLookup<'_>) -> Result<SourceLookup> {
        let (bucket, key, caches) = (lookup.bucket, lookup.key, &self.remotes.caches);
        let max_stale = Duration::from_secs(lookup.cache.max_stale_seconds);
        if lookup
            .own
            .is_some_and(|it| caches.is_confirmed(it, max_stale))
        {
            return Ok(SourceLookup::Here);
        }
        let source = self.cache_source(bucket.id, &bucket.name, lookup.cache);
        let (source, asked_at) = (source.await?, Instant::now());
        let theirs = match (lookup.own, lookup.wanted) {
            (None, Some(wanted)) => source.find_and_prefetch(key, wanted).await,
            _ => source.find(key, None).await,
        };
        let theirs = theirs.map_err(|error| source.explain(error))?;
        match lookup.own {
            Some(own) if theirs.as_ref().is_some_and(|it| is_up_to_date(own, it)) => {
                if !max_stale.is_zero() {
                    caches.confirm(own, asked_at);
                }
                return Ok(SourceLookup::Here);
            }
            Some(own) => caches.counter.note_outdated(own),
            None => {}
        }
        Ok(theirs.map_or(SourceLookup::Deleted, |theirs| {
            SourceLookup::Found(Box::new(LookupResult {
                bucket: bucket.clone(),
                // The copy won't have the lock, and both must look the same.
                version: Version {
                    lock: VersionLock::default(),
                    ..theirs
                },
                first: None,
                replication: None,
                durable_in: Vec::new(),
            }))
        }))
    }
}

/// Returns whether a copy has the content, the headers and the tags of the source's object.
fn is_up_to_date(own: &Version, theirs: &Version) -> bool {
    is_same_write(own, theirs)
        && own.size == theirs.size
        && own.attributes.tags == theirs.attributes.tags
        && Description::metadata_headers(&own.attributes)
            == Description::metadata_headers(&theirs.attributes)
}

impl Source {
    /// For a cache, records a failure of its source for the status, and returns the 503 for the
    /// client. That names the kind of failure, but not the source's address. Other errors are
    /// unchanged.
    pub(super) fn explain(&self, error: TransferError) -> TransferError {
        let cause = match &error {
            _ if self.cache.is_none() => return error,
            TransferError::Changed => return error,
            TransferError::Local(it) if it.code() != ErrorCode::IncompleteBody => return error,
            TransferError::Local(_) => "broke off its response".to_owned(),
            TransferError::Refused(_) => "refuses to serve the object".to_owned(),
            TransferError::Remote(remote) => match remote {
                Error::Throttled { .. } => "is throttling requests".to_owned(),
                Error::Stalled(_) => "does not respond".to_owned(),
                Error::Connection(_) => "can't be reached".to_owned(),
                Error::Expired => "no longer accepts the cache's temporary key".to_owned(),
                Error::Invalid(_) => "sent an invalid response".to_owned(),
                Error::Status { status, code, .. } => {
                    format!("returned {} {code}", status.as_u16())
                }
            },
        };
        self.note_failure(error.to_string());
        TransferError::Local(provoked(format!(
            "The bucket is a cache, and its source {cause}. Please retry. Pinned prefixes don't need the source."
        )))
    }

    /// Shows a failure in the status of the cache.
    fn note_failure(&self, text: String) {
        if let Some(cache) = &self.cache {
            cache.counter.note_failure(self.bucket, text);
        }
    }
}
