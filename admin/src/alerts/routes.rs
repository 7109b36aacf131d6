//! The handler that tests the alert webhook.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use http::StatusCode;

use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, done, handlers};
use crate::state::Admin;

handlers!(Admin: test);

async fn test(admin: &Admin, _: &Call<api::TestAlerts>) -> Reply<DoneView> {
    let webhook = admin.findings.webhook.get().ok_or_else(|| {
        AdminError::invalid(
            "the server has no alert webhook: set `[alerts] webhook` or HOLDFAST_ALERTS_WEBHOOK and restart it, \
             or use `holdfast cluster init --alert-webhook URL`",
        )
    })?;
    match webhook.post(&admin.facts.cluster.to_string(), &[]).await {
        Ok(()) => done(format!(
            "the webhook accepted a test message from {}",
            webhook.host
        )),
        Err(refusal) => Err(AdminError::new(
            StatusCode::BAD_GATEWAY,
            "BadGateway",
            format!(
                "{}. Check the webhook's URL and the network to it",
                refusal.cause
            ),
        )),
    }
}
