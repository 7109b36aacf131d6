//! Reads audit events, for tracing live requests and for looking up one past request.
//!
//! A process knows only its own events. A gateway adds those of the other gateways and the workers
//! (see `http/front/gather.rs`).

use holdfast_admin_api::api;
use holdfast_admin_api::audit::{FoundEventView, TraceView, advanced, process_of};
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_gateway::audit::{AuditEvent, AuditService};
use holdfast_s3::name::BucketName;

use crate::catalog::Catalog;
use crate::http::access::Caller;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: trace, find);

async fn trace(catalog: &Catalog, call: &Call<api::TraceRequests>) -> Reply<TraceView> {
    let params = &call.params;
    let statuses = params.status.as_deref().map(status_patterns).transpose()?;
    let is_wanted = |event: &AuditEvent| {
        let source_key = event
            .principal
            .as_ref()
            .and_then(|it| it.source_key.as_ref());
        let has_access_key =
            |key: &String| [event.access_key.as_ref(), source_key].contains(&Some(key));
        let is_selected = |bucket: Option<&str>, keys: &[&str]| {
            let has_key = |prefix: &String| keys.iter().any(|it| it.starts_with(prefix));
            params.bucket.as_deref().is_none_or(|it| bucket == Some(it))
                && params.key.as_ref().is_none_or(has_key)
        };
        let keys: Vec<&str> = event
            .key
            .iter()
            .chain(&event.keys)
            .map(String::as_str)
            .collect();
        let source = event.source.as_deref().and_then(|it| it.split_once('/'));
        let source =
            source.and_then(|(name, key)| Some((BucketName::parse_addressed(name).ok()?, key)));
        event.operation != api::TraceRequests::ACTION.trim_start_matches("admin:")
            && (is_selected(event.bucket.as_deref(), &keys)
                || source.is_some_and(|(bucket, key)| is_selected(Some(bucket.as_str()), &[key])))
            && params.access_key.as_ref().is_none_or(has_access_key)
            && statuses
                .as_ref()
                .is_none_or(|all| all.iter().any(|it| matches(it, event.status)))
    };
    let cursor = params.cursor.as_deref().unwrap_or_default();
    let page = catalog.audit.trace(cursor, is_wanted);
    Ok(TraceView {
        events: visible(catalog, call.caller()?, page.events).await?,
        cursor: advanced(cursor, &page.cursor),
        has_more: page.has_more,
        missed: page.missed,
        sources: [process_of(&page.cursor).to_owned()].into(),
        missing_processes: 0,
    })
}

/// Removes other callers' requests to buckets that `caller` may not list because of a Deny. Hiding
/// only the object keys would not be enough, because the `key` filter could be used to guess them.
async fn visible(
    catalog: &Catalog,
    caller: &Caller,
    events: Vec<AuditEvent>,
) -> Reply<Vec<AuditEvent>> {
    let (mut filter, mut visible) = (caller.key_filter(&catalog.metadata), Vec::new());
    for event in events {
        let mut is_denied = false;
        for bucket in buckets_of(&event) {
            is_denied |= filter.is_denied(bucket.as_str()).await?;
        }
        if !is_denied || event.access_key.as_ref() == Some(&caller.identity.access_key_id) {
            visible.push(event);
        }
    }
    Ok(visible)
}

/// Returns the buckets that an event refers to. A request that failed before routing has its bucket
/// only in the path.
fn buckets_of(event: &AuditEvent) -> Vec<BucketName> {
    let in_path = match event.service {
        AuditService::S3 => event.path.strip_prefix('/'),
        _ => event.path.strip_prefix("/admin/v1/imports/"),
    };
    [event.bucket.as_deref().or(in_path), event.source.as_deref()]
        .into_iter()
        .filter_map(|it| BucketName::parse_addressed(it?.split('/').next()?).ok())
        .collect()
}

/// Parses a list such as `403,5xx`.
fn status_patterns(text: &str) -> Reply<Vec<String>> {
    let patterns: Vec<String> = text
        .split(',')
        .map(|it| it.trim().to_ascii_lowercase())
        .collect();
    let is_valid = |it: &String| {
        matches!(
            it.as_bytes(),
            [b'1'..=b'5', b'0'..=b'9' | b'x', b'0'..=b'9' | b'x']
        )
    };
    match patterns.iter().all(is_valid) {
        true => Ok(patterns),
        false => Err(AdminError::invalid(
            "`status` is a list of HTTP statuses, such as 403 or 403,5xx",
        )),
    }
}

fn matches(pattern: &str, status: Option<u16>) -> bool {
    let fits = |(wanted, digit)| wanted == b'x' || wanted == digit;
    status.is_some_and(|it| pattern.bytes().zip(it.to_string().into_bytes()).all(fits))
}

async fn find(catalog: &Catalog, call: &Call<api::FindAuditEvent>) -> Reply<FoundEventView> {
    let id = call.params.request.trim().to_ascii_uppercase();
    if id.len() != 16 || !id.bytes().all(|it| it.is_ascii_hexdigit()) {
        return Err(AdminError::invalid(
            "a request id has 16 hexadecimal digits: see RequestId in the error, or the header x-amz-request-id",
        ));
    }
    let found = Vec::from_iter(catalog.audit.find(&id).await);
    Ok(FoundEventView {
        event: visible(catalog, call.caller()?, found).await?.pop(),
        missing_processes: 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_filter_matches_codes_and_wildcards() {
        let patterns = status_patterns("403, 5XX").unwrap();
        let selected = |status| patterns.iter().any(|it| matches(it, status));
        assert_eq!(
            [Some(403), Some(503), Some(404), None].map(selected),
            [true, true, false, false]
        );
        for bad in ["", "40", "denied", "403,"] {
            assert!(status_patterns(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_process_that_misses_a_page_keeps_its_position() {
        let page = |position: &str| TraceView {
            events: Vec::new(),
            cursor: advanced("a-1.b-1.c-1", position),
            has_more: false,
            missed: 0,
            sources: [process_of(position).to_owned()].into(),
            missing_processes: 0,
        };
        let mut all = page("a-2");
        for other in [Some(page("b-7")), None, Some(page("b-8"))] {
            all.add(other);
        }
        assert_eq!(
            (all.cursor.as_str(), all.missing_processes),
            ("b-7.a-2.c-1", 2)
        );
    }
}
