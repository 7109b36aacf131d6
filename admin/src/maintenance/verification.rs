//! Handlers that start, query and stop a verification, which checks the metadata and the stored
//! fragments of the running store.
//!
//! A verification may take hours, so no request waits for it. One request starts it, and later
//! requests poll its progress. Only one verification runs at a time ([`LiveVerification`]).

pub(crate) mod live;

use axum::body::Body;
use holdfast_admin_api::api;
use holdfast_admin_api::maintenance::verification::{BeginVerify, VerifyState, VerifyView};
use http::Response;
use http_body_util::BodyExt as _;
use serde_json::Value;

pub use self::live::LiveVerification;
use crate::http::error::AdminError;
use crate::http::listing::KeyFilter;
use crate::http::route::{Call, Reply, handlers};
use crate::state::Admin;

handlers!(Admin: show, begin, stop);

/// Buffers a worker's response, and returns it with whether that worker has ever run a
/// verification. A gateway uses this to find the worker that runs it.
pub(crate) async fn has_run_verification(
    response: Response<Body>,
) -> Result<(Response<Body>, bool), AdminError> {
    let (head, body) = response.into_parts();
    let body = body.collect().await.map_err(|error| {
        let message = format!("the worker's response was interrupted: {error}");
        AdminError::unavailable(message)
    })?;
    let body = body.to_bytes();
    let view = serde_json::from_slice::<VerifyView>(&body);
    let has_run_verification = !view.is_ok_and(|view| view.state == VerifyState::Never);
    Ok((
        Response::from_parts(head, Body::from(body)),
        has_run_verification,
    ))
}

/// Hides the object keys that the caller may not list. A report names objects in several places,
/// always by `bucket` and `key`.
async fn hide_denied_keys(mut view: VerifyView, mut filter: KeyFilter<'_>) -> Reply<VerifyView> {
    let mut pending = Vec::from_iter(view.report.as_mut());
    while let Some(value) = pending.pop() {
        if let Some(bucket) = value
            .get("bucket")
            .and_then(Value::as_str)
            .map(str::to_owned)
            && let Some(Value::String(key)) = value.get_mut("key")
        {
            filter.hide(&bucket, [key]).await?;
        }
        match value {
            Value::Array(items) => pending.extend(items),
            Value::Object(members) => pending.extend(members.values_mut()),
            _ => {}
        }
    }
    Ok(view)
}

async fn show(admin: &Admin, call: &Call<api::GetVerification>) -> Reply<VerifyView> {
    hide_denied_keys(
        admin.verification.status(),
        call.caller()?.key_filter(&admin.metadata),
    )
    .await
}

async fn begin(admin: &Admin, call: &Call<api::StartVerification>) -> Reply<VerifyView> {
    let BeginVerify { depth } = call.body_or_default()?;
    let workers = admin.maintenance_control.workers.clone();
    let begun = admin.verification.begin(depth, workers).ok_or_else(|| {
        AdminError::conflict(
            "a verification is already running: follow it with `holdfast admin verify --last`, \
             or stop it with --stop",
        )
    })?;
    tracing::info!(?depth, "started a verification");
    Ok(begun)
}

async fn stop(admin: &Admin, call: &Call<api::StopVerification>) -> Reply<VerifyView> {
    hide_denied_keys(
        admin.verification.stop(),
        call.caller()?.key_filter(&admin.metadata),
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_state_never_means_no_verification_has_run() {
        let response = |state: &str| {
            let view = format!(
                r#"{{"state": "{state}", "depth": "deep", "phase": "", "done": 0, "total": 0, "is_total_estimated": false,
                "left_seconds": null, "broken": 0, "degraded": 0, "error": null, "report": null}}"#
            );
            Response::new(Body::from(view))
        };
        for (state, is_known) in [("never", false), ("running", true), ("ended", true)] {
            let (response, has_run_verification) =
                has_run_verification(response(state)).await.unwrap();
            assert_eq!(has_run_verification, is_known, "{state}");
            let body = response.into_body().collect().await.unwrap().to_bytes();
            let view: VerifyView = serde_json::from_slice(&body).unwrap();
            assert_eq!(view.state != VerifyState::Never, is_known);
        }
    }
}
