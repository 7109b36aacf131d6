//! Tracks whether the clock is trusted, and lets an operator confirm it.
//!
//! If the wall clock jumps, it is no longer trusted and time-based deletions stop. See
//! [`crate::cluster::clock_guard`].

use std::time::Duration;

use holdfast_macros::boxed;

use crate::cluster::clock_guard::{ClockStatus, Recorded};
use crate::engine::apply::json;
use crate::error::{OpenError, Result};
use crate::handle::Metadata;

/// The setting's key.
const SETTING: &str = "clock";

/// Timeout for the system's report on whether its clock is synchronised. The check is repeated
/// later.
const SYNC_QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the clock is trusted: see [`crate::cluster::clock_guard`].
impl Metadata {
    /// Returns the clock's current status.
    pub fn clock_status(&self) -> ClockStatus {
        self.inner.guard.status()
    }

    /// Returns the current time, for timestamps.
    pub fn now_ms(&self) -> u64 {
        self.inner.guard.moment().now_ms
    }

    /// Returns the time used to decide whether data is old enough to be deleted. It does not
    /// advance while the clock is not trusted.
    pub fn trusted_ms(&self) -> u64 {
        self.inner.guard.moment().trusted_ms
    }

    /// Checks whether the system clock is synchronised, if that matters now, and records the state
    /// that a restart needs. A serving process calls this every few seconds.
    ///
    /// # Errors
    /// `Unavailable`, `Database`. The next call then records the state.
    #[boxed]
    pub async fn maintain_clock(&self) -> Result<ClockStatus> {
        let guard = &self.inner.guard;
        if let Some(clock) = guard.clock_to_query() {
            let query = tokio::task::spawn_blocking(move || clock.is_synchronised());
            if let Ok(Ok(true)) = tokio::time::timeout(SYNC_QUERY_TIMEOUT, query).await {
                guard.note_synchronised();
            }
        }
        if let Some(due) = guard.to_record() {
            self.record_clock(due).await?;
            guard.note_recorded(due);
        }
        Ok(guard.status())
    }

    /// Trusts the clock's current time, after an operator has verified it.
    ///
    /// # Errors
    /// `Unavailable`, `Database`. The confirmation then has no effect.
    #[boxed]
    pub async fn confirm_clock(&self) -> Result<ClockStatus> {
        let guard = &self.inner.guard;
        let confirmed = Recorded::confirmed(guard.status());
        self.record_clock(confirmed).await?;
        guard.confirm(confirmed);
        Ok(guard.status())
    }

    /// Loads the clock state that an earlier process recorded.
    pub(crate) async fn resume_clock(&self) -> Result<(), OpenError> {
        if self.inner.guard.is_off() {
            return Ok(());
        }
        let recorded = self.setting(SETTING).await.map_err(|error| {
            OpenError::Unsafe(format!("the last trusted time can't be read: {error}"))
        })?;
        if let Some(recorded) = recorded {
            self.inner.guard.resume(Recorded::parse(&recorded));
        }
        Ok(())
    }

    async fn record_clock(&self, record: Recorded) -> Result<()> {
        self.put_setting(SETTING, &json(&record)?).await
    }
}
