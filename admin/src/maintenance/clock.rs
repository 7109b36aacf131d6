//! Handlers that show whether the server's clock is trusted, and confirm it.
//!
//! While the clock is not trusted, for example after it has jumped, nothing is deleted because of
//! its age or expiry.

use holdfast_admin_api::api;
use holdfast_admin_api::maintenance::clock::ClockView;
use holdfast_metadata::cluster::clock_guard::ClockStatus;

use crate::http::route::{Call, Reply, handlers};
use crate::state::Admin;

handlers!(Admin: show, confirm);

pub(crate) fn clock_view(status: ClockStatus) -> ClockView {
    ClockView {
        trusted: status.doubt.is_none(),
        doubt: status.doubt,
        shown_ms: status.shown_ms,
        expected_ms: status.expected_ms,
        trusted_ms: status.trusted_ms,
    }
}

async fn show(admin: &Admin, _: &Call<api::GetClock>) -> Reply<ClockView> {
    Ok(clock_view(admin.metadata.clock_status()))
}

/// Marks the clock's current time as trusted. The caller's clock must roughly agree with it, or the
/// request's signature would have been refused.
async fn confirm(admin: &Admin, _: &Call<api::ConfirmClock>) -> Reply<ClockView> {
    let before = admin.metadata.clock_status();
    let now = admin.metadata.confirm_clock().await?;
    if before.doubt.is_some() {
        let (shown_ms, expected_ms) = (before.shown_ms, before.expected_ms);
        tracing::warn!(shown_ms, expected_ms, "an operator confirmed the clock");
    }
    Ok(clock_view(now))
}
