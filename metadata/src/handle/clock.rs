//! Whether the clock is trusted, and who says so.

use std::time::Duration;

use async_recursion::async_recursion as boxed;

use super::{Metadata, Result};
use crate::clock_guard::{ClockStatus, Recorded};
use crate::commands::settings::put_setting;
use crate::error::{MetadataError, OpenError};

/// The setting's key.
const SETTING: &str = "clock";

/// How long the system may take to say whether its clock is synchronised; it is asked again.
const PATIENCE: Duration = Duration::from_secs(2);

/// Whether the clock is trusted: see [`crate::clock_guard`].
impl Metadata {
    /// How the clock is now.
    #[must_use]
    pub fn clock_status(&self) -> ClockStatus {
        self.inner.guard.status()
    }

    /// What time it is, for dating things.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.inner.guard.moment().now_ms
    }

    /// By which it is judged whether something is old enough to be deleted. It stands still while the
    /// clock is not trusted.
    #[must_use]
    pub fn trusted_ms(&self) -> u64 {
        self.inner.guard.moment().trusted_ms
    }

    /// Asks the system about its clock where that matters, and records what a restart must know. To be
    /// called every few seconds by a process that serves.
    ///
    /// # Errors
    /// `Unavailable`, `Database`: it is recorded the next time.
    #[boxed]
    pub async fn tend_clock(&self) -> Result<ClockStatus> {
        let guard = &self.inner.guard;
        if let Some(clock) = guard.to_ask() {
            let asked = tokio::task::spawn_blocking(move || clock.is_synchronised());
            if let Ok(Ok(true)) = tokio::time::timeout(PATIENCE, asked).await {
                guard.note_synchronised();
            }
        }
        if let Some(due) = guard.to_record() {
            self.record_clock(due).await?;
            guard.note_recorded(due);
        }
        Ok(guard.status())
    }

    /// Trusts what the clock shows now, for a person who has looked.
    ///
    /// # Errors
    /// `Unavailable`, `Database`: it is not trusted.
    #[boxed]
    pub async fn confirm_clock(&self) -> Result<ClockStatus> {
        let guard = &self.inner.guard;
        let confirmed = Recorded::confirmed(guard.status());
        self.record_clock(confirmed).await?;
        guard.confirm(confirmed);
        Ok(guard.status())
    }

    /// Takes up what an earlier process recorded.
    pub(super) async fn resume_clock(&self) -> Result<(), OpenError> {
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

    async fn record_clock(&self, what: Recorded) -> Result<()> {
        let value = serde_json::to_string(&what)
            .map_err(|error| MetadataError::Corrupt(error.to_string()))?;
        let name = SETTING;
        command!(self, put_setting(name, value))
    }
}
