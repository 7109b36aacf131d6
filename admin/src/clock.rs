//! Whether the clock is trusted.

use holdfast_admin_api::api;
use holdfast_admin_api::clock::ClockView;
use holdfast_metadata::clock_guard::ClockStatus;

use crate::route::{Call, Reply, handlers};
use crate::state::Admin;

handlers!(Admin: look, confirm);

pub(crate) fn clock_view(status: ClockStatus) -> ClockView {
    ClockView {
        trusted: status.doubt.is_none(),
        doubt: status.doubt,
        shown_ms: status.shown_ms,
        expected_ms: status.expected_ms,
        trusted_ms: status.trusted_ms,
    }
}

async fn look(admin: &Admin, _: &Call<api::GetClock>) -> Reply<ClockView> {
    Ok(clock_view(admin.metadata.clock_status()))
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
    Ok(clock_view(now))
}
