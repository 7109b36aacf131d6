//! The API for the server's clock.

use holdfast_model::status::ClockDoubt;
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Shows whether the clock is trusted.
    GetClock: GET "/admin/v1/clock",
        () => ClockView;
    /// Trusts the current time.
    ConfirmClock: POST "/admin/v1/clock/confirmed",
        () => ClockView;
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
