//! The latest failure to get a key, for a limited time.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The cause of a recent failure. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct RecentFailure(Arc<Mutex<Option<(Instant, String)>>>);

impl RecentFailure {
    pub(crate) fn record(&self, cause: String, lasts: Duration) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((Instant::now() + lasts, cause));
    }

    /// `None` if there was no failure, or its time is over.
    #[must_use]
    pub fn cause(&self) -> Option<String> {
        let latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (until, cause) = latest.as_ref()?;
        (Instant::now() < *until).then(|| cause.clone())
    }
}
