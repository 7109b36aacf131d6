//! Records key service failures for the status report.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The cause of a recent failure. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct RecentFailure(Arc<Mutex<Causes>>);

#[derive(Debug, Default)]
struct Causes {
    request_failure: Option<(Instant, String)>,
    check_failure: Option<String>,
}

impl RecentFailure {
    pub(crate) fn record(&self, cause: String, valid_for: Duration) {
        self.0.lock().request_failure = Some((Instant::now() + valid_for, cause));
    }

    /// Records the result of a periodic check. It stays valid until the next check.
    pub(super) fn record_check(&self, cause: Option<String>) {
        self.0.lock().check_failure = cause;
    }

    /// Returns the cause, or `None` if there was no failure or its record has expired.
    pub fn cause(&self) -> Option<String> {
        let causes = self.0.lock();
        let recent = causes
            .request_failure
            .as_ref()
            .filter(|(until, _)| Instant::now() < *until);
        recent
            .map(|(_, cause)| cause)
            .or(causes.check_failure.as_ref())
            .cloned()
    }
}
