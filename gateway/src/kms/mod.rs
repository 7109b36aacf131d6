//! Keys from a key service, for SSE-KMS.
//!
//! The service wraps an *object key*, which the version stores. That key, combined with the encryption context, wraps
//! the data keys of the version's blobs as a customer's key does. So only reads and writes of content need the
//! service: repair, copies between regions and verification handle ciphertext.
//!
//! Object keys stay in memory for the cache time, and new objects share one for that long. The service therefore sees
//! about one call for each key and cache time, and a key that it revokes stops working within that time.

mod failure;
mod file;
mod key_id;
#[cfg(test)]
mod tests;
mod vault;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_sealing::CustomerKey;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};

pub use self::failure::RecentFailure;
pub use self::file::KeyFile;
pub use self::key_id::KmsKeyName;
pub use self::vault::Vault;
use crate::metrics::Metrics;

/// With more object keys than this in use, the others are not cached.
const MAX_CACHED: usize = 50_000;
/// For one lookup, with the time that it waits for an equal one.
const DEADLINE: Duration = Duration::from_secs(6);
/// After a lookup that took this long to fail, calls fail at once for as long. Otherwise a GetObjects of 5,000 keys
/// would wait out hundreds of deadlines.
const HANG: Duration = Duration::from_secs(2);
const SWEEP_PERIOD: Duration = Duration::from_secs(1);

/// Why a key service gave no key. The text is for the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KmsError {
    /// The service has no key of that name.
    #[error("the key service has no key named {0}")]
    NoSuchKey(String),
    /// It has the key, but can't unwrap this object key: the key's version is retired or missing.
    #[error("{0}")]
    Rejected(String),
    /// It accepts this process, but not for a key of that name. The key may not exist.
    #[error("{0}")]
    Denied(String),
    /// It is unreachable or sealed, or refuses this process.
    #[error("{0}")]
    Unavailable(String),
}

/// A key in both forms.
#[derive(Debug)]
pub struct ObjectKey {
    /// Never stored.
    pub plain: CustomerKey,
    /// Text that only the service can unwrap.
    pub wrapped: String,
}

/// Holds named keys, and wraps object keys with them.
#[async_trait]
pub trait KeyService: Send + Sync + 'static {
    /// A new object key, wrapped by the newest version of the key `name`.
    ///
    /// # Errors
    /// See [`KmsError`].
    async fn generate(&self, name: &KmsKeyName) -> Result<ObjectKey, KmsError>;

    /// Unwraps an object key.
    ///
    /// # Errors
    /// See [`KmsError`].
    async fn unwrap(&self, name: &KmsKeyName, wrapped: &str) -> Result<CustomerKey, KmsError>;

    /// Keeps its credentials valid and reports their problems. Never returns.
    async fn maintain(&self, _failure: &RecentFailure) {
        std::future::pending::<()>().await;
    }
}

/// A key's name, and a wrapped object key or `None` for the one that new objects get.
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
    hang: RecentFailure,
    metrics: Metrics,
}

impl Kms {
    /// `default_key` is for requests and buckets that ask for `aws:kms` without a key. Needs a Tokio runtime.
    #[must_use]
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
            hang: RecentFailure::default(),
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

    /// The object key that `wrapped` holds, or with `None` the one for a new object.
    pub(crate) async fn object_key(
        &self,
        name: &KmsKeyName,
        wrapped: Option<&str>,
    ) -> Result<Arc<ObjectKey>, KmsError> {
        let id = (name.clone(), wrapped.map(str::to_owned));
        let entry = self.entry(&id);
        let lookup = entry.key.get_or_try_init(|| self.call(name, wrapped));
        let late = |_| {
            Err(KmsError::Unavailable(format!(
                "no response within {} s",
                DEADLINE.as_secs()
            )))
        };
        let began = Instant::now();
        let found = timeout(DEADLINE, lookup).await.unwrap_or_else(late);
        if let Err(KmsError::Unavailable(cause)) = &found
            && began.elapsed() >= HANG
        {
            self.hang.record(cause.clone(), HANG);
        }
        match &found {
            Err(_) => self.forget(&id, &entry),
            Ok(key) if wrapped.is_none() => {
                // So that a new object can be read without a call.
                let id = (name.clone(), Some(key.wrapped.clone()));
                self.keep(&mut self.cache.lock(), id, &entry);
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
        if let Some(cause) = self.hang.cause() {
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
        self.keep(&mut cache, id.clone(), &entry);
        entry
    }

    fn keep(&self, cache: &mut HashMap<CacheKey, Cached>, id: CacheKey, entry: &Cached) {
        if !self.cache_time.is_zero() && cache.len() < MAX_CACHED {
            cache.insert(id, Arc::clone(entry));
        }
    }

    /// Wipes expired keys that are not looked up again.
    async fn sweep(kms: Weak<Self>) {
        loop {
            sleep(SWEEP_PERIOD).await;
            let (Some(kms), now) = (kms.upgrade(), Instant::now()) else {
                return;
            };
            kms.cache.lock().retain(|_, entry| now < entry.expires);
        }
    }

    fn forget(&self, id: &CacheKey, entry: &Cached) {
        let mut cache = self.cache.lock();
        if cache.get(id).is_some_and(|it| Arc::ptr_eq(it, entry)) {
            cache.remove(id);
        }
    }
}
