//! Whether the clock is trusted.

use holdfast_metadata::clock_guard::{ClockDoubt, ClockStatus};
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::route::{Call, Reply};
use crate::{Admin, api};

endpoints! {
    /// Shows whether the clock is trusted.
    GetClock: GET "/admin/v1/clock",
        () => ClockView, look;
    /// Trusts the current time.
    ConfirmClock: POST "/admin/v1/clock/confirmed",
        () => ClockView, confirm;
}

/// `GET /admin/v1/clock`, and a part of `GET /admin/v1/status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClockView {
    /// Whether the clock is trusted. If not, time-based deletion is paused and no lock or pin
    /// expires.
    pub trusted: bool,
    /// Why the clock is not trusted. `unsynchronised`: until the system reports a synchronised
    /// clock or an operator confirms it. `jumped`: until an operator confirms or corrects it.
    /// `null` if it is trusted.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub doubt: Option<ClockDoubt>,
    /// The clock's time, in milliseconds since 1970.
    pub shown_ms: u64,
    /// The expected time.
    pub expected_ms: u64,
    /// The last trusted time. Deletions that were due by then still happen.
    pub trusted_ms: u64,
}

impl From<ClockStatus> for ClockView {
    fn from(status: ClockStatus) -> Self {
        Self {
            trusted: status.doubt.is_none(),
            doubt: status.doubt,
            shown_ms: status.shown_ms,
            expected_ms: status.expected_ms,
            trusted_ms: status.trusted_ms,
        }
    }
}

async fn look(admin: &Admin, _: &Call<api::GetClock>) -> Reply<ClockView> {
    Ok(ClockView::from(admin.metadata.clock_status()))
}

/// Trusts what it shows. Whoever asks has a clock that agrees with this one, or their signature would be
/// too old.
async fn confirm(admin: &Admin, _: &Call<api::ConfirmClock>) -> Reply<ClockView> {
    let before = admin.metadata.clock_status();
    let now = admin.metadata.confirm_clock().await?;
    if before.doubt.is_some() {
        let (shown_ms, expected_ms) = (before.shown_ms, before.expected_ms);
        tracing::warn!(shown_ms, expected_ms, "an operator confirmed the clock");
    }
    Ok(ClockView::from(now))
}
