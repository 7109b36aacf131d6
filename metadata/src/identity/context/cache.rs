//! Request contexts that were read from PostgreSQL's leader, and the requests that rely on them.
//!
//! A request's *context* is everything needed to authorize it: the caller with its policies, and
//! the bucket with its settings. The *generation* is a token that is replaced whenever any context
//! may have changed.
//!
//! A cached context may be outdated. A request that takes one holds an [`Assumption`], and its
//! first statement also reads the generation. Until that statement has confirmed the context, the
//! request gets no rows and commits nothing. See
//! `docs/internals/adr/0016-cached-request-contexts.md`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::error::{MetadataError, Result};
use crate::identity::{BucketContext, Caller, Context, Generation};

/// [`CacheUse::Recent`] accepts cached contexts only if their generation was confirmed within this
/// time.
pub(crate) const RECENT: Duration = Duration::from_millis(250);

/// Maximum number of cached callers, and of cached buckets. Each may hold tens of kilobytes of
/// policies.
const MAX_ENTRIES: usize = 1024;

/// Maximum wait for a permit to load a context. After that the request loads without one, and waits
/// for a database connection like any other. That queue is where an overload is detected.
const MAX_LOAD_WAIT: Duration = Duration::from_secs(1);

/// Which cached contexts a request may start with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheUse {
    /// Any cached context. This suits a request that has no effect before its first statement
    /// checks the context.
    Any,
    /// Only those confirmed in the last 250 ms. This is for a request that writes bytes to drives
    /// before its first statement. A command that changes how bytes are written (such as a bucket's
    /// encryption) waits 250 ms before it returns, so no later request writes with the old setting.
    Recent,
}

/// Caches the callers and buckets of one generation. Names that do not exist are not cached.
pub(crate) struct ContextCache {
    entries: RwLock<Option<Entries>>,
    loads: Semaphore,
}

struct Entries {
    generation: Generation,
    /// When the last statement that found this generation was sent.
    confirmed: Instant,
    callers: HashMap<String, Arc<Caller>>,
    buckets: HashMap<String, Arc<BucketContext>>,
}

impl ContextCache {
    pub(crate) fn new(pool_size: u32) -> Self {
        Self {
            entries: RwLock::default(),
            loads: Semaphore::new(pool_size.div_ceil(2) as usize),
        }
    }

    /// Waits while half the pool is loading contexts. One of those loads may fetch the context that
    /// the caller needs.
    pub(crate) async fn load_permit(&self) -> Option<SemaphorePermit<'_>> {
        timeout(MAX_LOAD_WAIT, self.loads.acquire())
            .await
            .ok()?
            .ok()
    }

    /// Caches a context that was returned by a statement sent at `sent`.
    pub(crate) fn insert(&self, access_key: Option<&str>, context: &Context, sent: Instant) {
        self.observe(context.generation, sent, |entries| {
            if let (Some(name), Some(caller)) = (access_key, &context.caller) {
                insert_bounded(&mut entries.callers, name, caller);
            }
            if let Some(bucket) = &context.bucket {
                insert_bounded(&mut entries.buckets, &bucket.bucket.name, bucket);
            }
        });
    }

    /// Records the generation found by a statement sent at `sent`, and passes its entries to `add`.
    fn observe(&self, generation: Generation, sent: Instant, add: impl FnOnce(&mut Entries)) {
        let mut entries = self.entries.write();
        match &mut *entries {
            Some(same) if same.generation == generation => {
                same.confirmed = same.confirmed.max(sent);
                add(same);
            }
            // Generations have no order, and responses may arrive out of order. Keep the generation
            // that was seen by the statement sent later.
            Some(other) if other.confirmed > sent => {}
            outdated => add(outdated.insert(Entries {
                generation,
                confirmed: sent,
                callers: HashMap::new(),
                buckets: HashMap::new(),
            })),
        }
    }

    /// Returns the cached context, if `accepts` returns true for the time of its last confirmation.
    pub(crate) fn get(
        &self,
        access_key: Option<&str>,
        bucket: Option<&str>,
        accepts: impl FnOnce(Instant) -> bool,
    ) -> Option<Context> {
        let entries = self.entries.read();
        let entries = entries.as_ref()?;
        if !accepts(entries.confirmed) {
            return None;
        }
        Some(Context {
            key_has_expired: false,
            generation: entries.generation,
            caller: match access_key {
                Some(name) => Some(Arc::clone(entries.callers.get(name)?)),
                None => None,
            },
            bucket: match bucket {
                Some(name) => Some(Arc::clone(entries.buckets.get(name)?)),
                None => None,
            },
        })
    }
}

fn insert_bounded<T>(entries: &mut HashMap<String, Arc<T>>, name: &str, entry: &Arc<T>) {
    if entries.contains_key(name) {
        return;
    }
    if entries.len() >= MAX_ENTRIES
        && let Some(evicted) = entries.keys().next().cloned()
    {
        entries.remove(&evicted);
    }
    entries.insert(name.to_owned(), Arc::clone(entry));
}

/// The cached contexts on which one request relies.
pub(crate) struct Assumption {
    cache: Arc<ContextCache>,
    usage: CacheUse,
    state: Mutex<State>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The request has taken no context and sent no statement.
    Unused,
    /// It has taken contexts of this generation.
    Assumed(Generation),
    /// The request's contexts were current after it began. It takes no more from the cache, because
    /// it may already have had effects and could not be retried.
    Confirmed,
    /// Its contexts were outdated. Every further statement fails.
    Stale,
}

impl Assumption {
    pub(crate) const fn new(cache: Arc<ContextCache>, usage: CacheUse) -> Self {
        Self {
            cache,
            usage,
            state: Mutex::new(State::Unused),
        }
    }

    /// The cached context, if there is one that this request may take.
    pub(crate) fn take(&self, access_key: Option<&str>, bucket: Option<&str>) -> Option<Context> {
        let accepts = |at: Instant| self.usage == CacheUse::Any || at.elapsed() < RECENT;
        let context = self.cache.get(access_key, bucket, accepts)?;
        let (mut state, assumed) = (self.state.lock(), State::Assumed(context.generation));
        (*state == State::Unused || *state == assumed).then(|| {
            *state = assumed;
            context
        })
    }

    /// Whether the request's next statement must read the generation.
    pub(crate) fn needs_check(&self) -> Result<bool> {
        let mut state = self.state.lock();
        match *state {
            State::Assumed(_) => Ok(true),
            State::Stale => Err(MetadataError::StaleContext),
            State::Unused | State::Confirmed => {
                *state = State::Confirmed;
                Ok(false)
            }
        }
    }

    /// Confirms or rejects the assumption, given the generation found by a statement sent at
    /// `sent`. The first decision is final.
    pub(crate) fn check(&self, found: Generation, sent: Instant) -> Result<()> {
        self.cache.observe(found, sent, |_| ());
        let mut state = self.state.lock();
        match *state {
            State::Assumed(assumed) if assumed == found => *state = State::Confirmed,
            State::Assumed(_) | State::Stale => {
                *state = State::Stale;
                return Err(MetadataError::StaleContext);
            }
            State::Unused | State::Confirmed => {}
        }
        Ok(())
    }

    pub(crate) fn status(&self) -> ContextStatus {
        match *self.state.lock() {
            State::Unused | State::Confirmed => ContextStatus::Current,
            State::Assumed(_) => ContextStatus::Unconfirmed,
            State::Stale => ContextStatus::Stale,
        }
    }
}

/// The validity of the contexts that a handle has returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContextStatus {
    /// They were current at some time after the handle was created.
    Current,
    /// They came from the cache, and no statement has checked them yet.
    Unconfirmed,
    /// They were outdated. The handle has returned no rows and committed nothing.
    Stale,
}
