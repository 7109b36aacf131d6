//! Keeps this process's rate limits in sync with the metadata.

use std::sync::Arc;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::{Metadata, MetadataError};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::RateLimits;

/// Reloads all limits periodically, and immediately after this process changes one. Requests never
/// query the limits.
#[derive(Debug)]
pub struct RateLimitReloader {
    metadata: Metadata,
    limits: RateLimits,
    /// Held from the query until the update, so that an older result never replaces a newer one.
    reload_lock: Mutex<()>,
}

impl RateLimitReloader {
    /// Creates an instance that enforces no limits until [`RateLimitReloader::read`] is called.
    pub fn new(metadata: Metadata) -> Self {
        Self {
            metadata,
            limits: RateLimits::default(),
            reload_lock: Mutex::new(()),
        }
    }

    /// Returns the limits against which requests are checked.
    pub const fn limits(&self) -> &RateLimits {
        &self.limits
    }

    /// Loads all limits once and starts enforcing them.
    ///
    /// # Errors
    /// The errors of [`Metadata::all_rate_limits`]. The previous limits then stay in effect.
    #[boxed]
    pub async fn read(&self) -> Result<(), MetadataError> {
        let _reading = self.reload_lock.lock().await;
        let all = self.metadata.all_rate_limits().await?;
        self.limits.set_all(all, Instant::now());
        Ok(())
    }

    /// Reloads the limits every few seconds to pick up changes by other processes. Never returns.
    #[boxed]
    pub async fn run(self: Arc<Self>) {
        let mut is_failing = false;
        loop {
            tokio::time::sleep(PERIOD).await;
            match self.read().await {
                Ok(()) => is_failing = false,
                Err(error) if is_failing => tracing::debug!(%error, "rate limits can't be read"),
                Err(error) => {
                    is_failing = true;
                    tracing::warn!(%error, "can't read the rate limits: keeping the previous ones");
                }
            }
        }
    }
}

/// Interval between reloads.
const PERIOD: Duration = Duration::from_secs(5);
