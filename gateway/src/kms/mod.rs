//! Keys from a key service, for SSE-KMS.
//!
//! The service wraps an *object key*, which is stored with the object version. That key, combined
//! with the encryption context, wraps the data keys of the version's blobs, just as an SSE-C key
//! does. Only reads and writes of content therefore need the service. Repair, copies between
//! regions and verification work on ciphertext.
//!
//! Object keys are cached in memory for a configured time, and all objects that are written with
//! one KMS key in that time share one object key. The service therefore receives about one call per
//! KMS key and cache period. A revoked key stops working when its cache entries expire.

mod failure;
mod file;
mod key_id;
#[cfg(test)]
mod tests;
mod vault;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_sealing::CustomerKey;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};

pub use self::failure::RecentFailure;
pub use self::file::KeyFile;
pub use self::key_id::KmsKeyName;
pub use self::vault::Vault;
use crate::metrics::Metrics;

/// Maximum number of cached object keys. Further keys are not cached.
const MAX_CACHED: usize = 50_000;
/// Timeout of one lookup, including the wait for a concurrent lookup of the same key.
const DEADLINE: Duration = Duration::from_secs(6);
/// If a lookup takes this long to fail, further calls fail immediately for the same duration.
/// Otherwise a GetObjects of 5,000 keys would wait for hundreds of timeouts.
const SLOW_FAILURE_THRESHOLD: Duration = Duration::from_secs(2);
const SWEEP_PERIOD: Duration = Duration::from_secs(1);

/// Why a key service returned no key. The message is meant for the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KmsError {
    /// The service has no key of that name.
    #[error("the key service has no key named {0}")]
    NoSuchKey(String),
    /// The service has the key, but can't unwrap this object key: the key version is retired or
    /// missing.
    #[error("{0}")]
    Rejected(String),
    /// The service accepts this process's credentials, but denies access to this key name. The key
    /// may not exist.
    #[error("{0}")]
    Denied(String),
    /// The service is unreachable or sealed, or rejects this process's credentials.
    #[error("{0}")]
    Unavailable(String),
}

/// An object key in plaintext and in wrapped form.
#[derive(Debug)]
pub struct ObjectKey {
    /// The plaintext key, which is never stored.
    pub plain: CustomerKey,
    /// The wrapped key, as text that only the service can unwrap.
    pub wrapped: String,
}

/// Holds named keys, and wraps object keys with them.
#[boxed]
pub trait KeyService: Send + Sync + 'static {
    /// Generates an object key, wrapped by the newest version of the key `name`.
    ///
    /// # Errors
    /// See [`KmsError`].
    async fn generate(&self, name: &KmsKeyName) -> Result<ObjectKey, KmsError>;

    /// Unwraps an object key.
    ///
    /// # Errors
    /// See [`KmsError`].
    async fn unwrap(&self, name: &KmsKeyName, wrapped: &str) -> Result<CustomerKey, KmsError>;

    /// Keeps the service credentials valid and reports problems with them. Never returns.
    async fn maintain(&self, _failure: &RecentFailure) {
        std::future::pending::<()>().await;
    }
}

/// A key name and a wrapped object key. `None` stands for the object key of new objects.
type CacheKey = (KmsKeyName, Option<String>);
type Cached = Arc<Entry>;

struct Entry {
    expires: Instant,
    key: OnceCell<Arc<ObjectKey>>,
}

/// A key service behind a cache.
pub struct Kms {
    service: Arc<dyn KeyService>,
    pub(crate) failure: RecentFailure,
    default_key: Option<String>,
    cache_time: Duration,
    cache: Mutex<HashMap<CacheKey, Cached>>,
    slow_failure: RecentFailure,
    metrics: Metrics,
}

impl Kms {
    /// Creates the cache and starts its background task, which needs a Tokio runtime. `default_key`
    /// applies to requests and buckets that specify `aws:kms` without a key.
    pub fn new(
        service: Box<dyn KeyService>,
        default_key: Option<String>,
        cache_time: Duration,
        metrics: Metrics,
    ) -> Arc<Self> {
        let kms = Arc::new(Self {
            service: service.into(),
            failure: RecentFailure::default(),
            default_key,
            cache_time,
            cache: Mutex::default(),
            slow_failure: RecentFailure::default(),
            metrics,
        });
        let (service, failure) = (Arc::clone(&kms.service), kms.failure.clone());
        let sweep = Self::sweep(Arc::downgrade(&kms));
        tokio::spawn(async move {
            tokio::select! {
                () = sweep => {}
                () = service.maintain(&failure) => {}
            }
        });
        kms
    }

    pub(crate) fn default_key(&self) -> Option<&str> {
        self.default_key.as_deref()
    }

    /// Unwraps the object key `wrapped`. With `None`, returns the object key for a new object.
    pub(crate) async fn object_key(
        &self,
        name: &KmsKeyName,
        wrapped: Option<&str>,
    ) -> Result<Arc<ObjectKey>, KmsError> {
        let id = (name.clone(), wrapped.map(str::to_owned));
        let entry = self.entry(&id);
        let lookup = entry.key.get_or_try_init(|| self.call(name, wrapped));
        let timed_out = |_| {
            Err(KmsError::Unavailable(format!(
                "no response within {} s",
                DEADLINE.as_secs()
            )))
        };
        let began = Instant::now();
        let found = timeout(DEADLINE, lookup).await.unwrap_or_else(timed_out);
        if let Err(KmsError::Unavailable(cause)) = &found
            && began.elapsed() >= SLOW_FAILURE_THRESHOLD
        {
            self.slow_failure
                .record(cause.clone(), SLOW_FAILURE_THRESHOLD);
        }
        match &found {
            Err(_) => self.evict(&id, &entry),
            Ok(key) if wrapped.is_none() => {
                // Also cache the key by its wrapped form, so that reading the new object needs no
                // call.
                let id = (name.clone(), Some(key.wrapped.clone()));
                self.insert(&mut self.cache.lock(), id, &entry);
            }
            Ok(_) => {}
        }
        found.cloned()
    }

    async fn call(
        &self,
        name: &KmsKeyName,
        wrapped: Option<&str>,
    ) -> Result<Arc<ObjectKey>, KmsError> {
        if let Some(cause) = self.slow_failure.cause() {
            return Err(KmsError::Unavailable(cause));
        }
        let key = match wrapped.map(str::to_owned) {
            None => self.service.generate(name).await,
            Some(wrapped) => (self.service.unwrap(name, &wrapped).await)
                .map(|plain| ObjectKey { plain, wrapped }),
        };
        let outcome = if key.is_ok() { "ok" } else { "error" };
        self.metrics
            .kms_requests
            .with_label_values(&[outcome])
            .inc();
        key.map(Arc::new)
    }

    fn entry(&self, id: &CacheKey) -> Cached {
        let (mut cache, now) = (self.cache.lock(), Instant::now());
        if let Some(entry) = cache.get(id).filter(|it| now < it.expires) {
            return Arc::clone(entry);
        }
        let entry = Arc::new(Entry {
            expires: now + self.cache_time,
            key: OnceCell::new(),
        });
        self.insert(&mut cache, id.clone(), &entry);
        entry
    }

    fn insert(&self, cache: &mut HashMap<CacheKey, Cached>, id: CacheKey, entry: &Cached) {
        if !self.cache_time.is_zero() && cache.len() < MAX_CACHED {
            cache.insert(id, Arc::clone(entry));
        }
    }

    /// Periodically wipes expired keys, which would otherwise stay in memory until their next
    /// lookup.
    async fn sweep(kms: Weak<Self>) {
        loop {
            sleep(SWEEP_PERIOD).await;
            let (Some(kms), now) = (kms.upgrade(), Instant::now()) else {
                return;
            };
            kms.cache.lock().retain(|_, entry| now < entry.expires);
        }
    }

    fn evict(&self, id: &CacheKey, entry: &Cached) {
        let mut cache = self.cache.lock();
        if cache.get(id).is_some_and(|it| Arc::ptr_eq(it, entry)) {
            cache.remove(id);
        }
    }
}
