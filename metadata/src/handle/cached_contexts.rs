//! Lets a metadata handle take a request's context from the cache. The handle's first statement
//! then checks that the cached context is still current. Until then, the context is called an
//! *assumption*.
//!
//! A request's *context* is everything needed to authorize it: the caller with its policies, and
//! the bucket with its settings.

use std::sync::Arc;
use std::time::Duration;

use holdfast_macros::boxed;
use tokio::time::Instant;

use super::{Metadata, run_query};
use crate::engine::requester::Requester;
use crate::error::{MetadataError, Result};
use crate::identity::Context;
use crate::identity::context::cache::{Assumption, CacheUse, ContextStatus, RECENT};
use crate::sql::Tx;

/// Added to the wait for cached contexts to expire, because the clocks of two machines may run at
/// different rates.
const CLOCK_MARGIN: Duration = Duration::from_millis(10);

impl Metadata {
    /// Returns the caller and the bucket of a request, read from the same snapshot. On PostgreSQL
    /// this costs one statement, unless the handle is from [`Metadata::with_cached_contexts`]. On
    /// SQLite it usually costs none.
    ///
    /// # Errors
    /// `StaleContext`; `Secret` if the key's secret can't be decrypted.
    #[boxed]
    pub async fn request_context(
        &self,
        access_key: Option<&str>,
        bucket: Option<&str>,
    ) -> Result<Context> {
        let take_unconfirmed = || self.assumption.as_ref()?.take(access_key, bucket);
        if let Some(cached) = take_unconfirmed() {
            return Ok(cached.without_expired(self.now_ms()));
        }
        if !self.caches_contexts() {
            return self.load_context(access_key, bucket).await;
        }
        let (cache, began) = (&self.inner.contexts, Instant::now());
        let _permit = match self.requester {
            Requester::Process => None,
            _ => cache.load_permit().await,
        };
        // While this call waited for its permit, another request may have confirmed the cached
        // context. If that request's statement was sent after this call began, the context is as
        // current as a newly loaded one.
        let current = cache.get(access_key, bucket, |confirmed| confirmed > began);
        let current = current.filter(|_| self.context_status() == ContextStatus::Current);
        if let Some(cached) = take_unconfirmed().or(current) {
            return Ok(cached.without_expired(self.now_ms()));
        }
        let sent = Instant::now();
        let context = self.load_context(access_key, bucket).await?;
        cache.insert(access_key, &context, sent);
        Ok(context)
    }

    /// Returns a handle for one request whose [`Metadata::request_context`] may come from the
    /// cache. Returns `None` with SQLite and for reads from a standby, where the cache is not used.
    ///
    /// If the context is outdated, every query and command of the returned handle and its clones
    /// fails with `StaleContext`. The caller must then run the request again with the original
    /// handle. Call [`Metadata::confirm_context`] before you respond.
    pub fn with_cached_contexts(&self, usage: CacheUse) -> Option<Self> {
        self.caches_contexts().then(|| {
            let assumption = Assumption::new(Arc::clone(&self.inner.contexts), usage);
            Self {
                assumption: Some(Arc::new(assumption)),
                ..self.clone()
            }
        })
    }

    /// Returns the validity of the contexts that this handle has returned.
    pub fn context_status(&self) -> ContextStatus {
        let assumption = self.assumption.as_deref();
        assumption.map_or(ContextStatus::Current, Assumption::status)
    }

    /// Checks that the cached contexts that this handle has returned were current. It costs a query
    /// only if the handle has sent no statement yet, because its first statement includes the
    /// check.
    ///
    /// # Errors
    /// `StaleContext`.
    #[boxed]
    pub async fn confirm_context(&self) -> Result<()> {
        match self.context_status() {
            ContextStatus::Current => Ok(()),
            ContextStatus::Stale => Err(MetadataError::StaleContext),
            ContextStatus::Unconfirmed => run_query!(self.reader(Key), Tx::confirm_context()),
        }
    }

    /// Returns a handle that does not check the cached context, and is not tied to the request. It
    /// is for cleanup and bookkeeping, which must run whatever the outcome of the request.
    pub(crate) fn without_assumption(&self) -> Self {
        Self {
            assumption: None,
            requester: self.requester.detached(),
            ..self.clone()
        }
    }

    /// Waits until no gateway can start a write with a context from before the command that was
    /// just committed. `RECENT` is the maximum age of a cached context that such a write accepts.
    pub(crate) async fn wait_for_cached_contexts(&self) {
        if !self.inner.engine.is_embedded() {
            tokio::time::sleep(RECENT + CLOCK_MARGIN).await;
        }
    }

    /// Whether this handle uses the cache. A handle that reads from a standby does not, because
    /// such a read must take the access key, the rights and the object from the same server.
    fn caches_contexts(&self) -> bool {
        !self.inner.engine.is_embedded() && self.replica.is_none()
    }
}
