//! The redirects of a website.
//!
//! A redirect that changes neither host nor protocol has a relative `Location`, so it also works
//! behind a proxy that rewrites the host.

use holdfast_net::server::Scheme;
use http::header::{HOST, LOCATION};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response, StatusCode};

use super::Outcome;
use crate::address::without_port;
use crate::encode::encode_name;
use crate::error::{ErrorCode, S3Error};
use crate::header;
use crate::op::{KeyReplacement, RedirectProtocol, RoutingRule};
use crate::response::{ResponseBody, bare};

/// Returns the first rule that matches `key` and `error`. `error` is `None` before the object is
/// read.
pub(super) fn matching_rule<'r>(
    rules: &'r [RoutingRule],
    key: &str,
    error: Option<StatusCode>,
) -> Option<&'r RoutingRule> {
    let error = error.map(|status| status.as_u16());
    rules
        .iter()
        .find(|rule| rule.error_status == error && key.starts_with(prefix(rule)))
}

fn prefix(rule: &RoutingRule) -> &str {
    rule.key_prefix.as_deref().unwrap_or_default()
}

/// Returns the redirect of a rule that matches `key`.
pub(super) fn by_rule(head: &Parts, rule: &RoutingRule, key: &str) -> Outcome {
    let target = match &rule.replace {
        None => format!("{}{}", path(&encode_name(key)), query(head)),
        Some(KeyReplacement::Prefix(new)) => {
            let rest = encode_name(key.strip_prefix(prefix(rule)).unwrap_or(key));
            let target = path(&format!("{}{rest}", encode_replacement(new)));
            if new.contains(['?', '#']) {
                target
            } else {
                target + &query(head)
            }
        }
        Some(KeyReplacement::Key(new)) => path(&encode_replacement(new)),
    };
    let status = rule
        .status
        .and_then(|status| StatusCode::from_u16(status).ok());
    let origin = origin(head, rule.host.as_deref(), rule.protocol);
    respond(
        status.unwrap_or(StatusCode::MOVED_PERMANENTLY),
        &format!("{origin}{target}"),
    )
}

/// Returns the redirect for `RedirectAllRequestsTo`.
pub(super) fn to_host(head: &Parts, host: &str, protocol: Option<RedirectProtocol>) -> Outcome {
    let origin = origin(head, Some(host), protocol);
    let path = head.uri.path();
    let path = if path.starts_with('/') { path } else { "/" };
    respond(
        StatusCode::MOVED_PERMANENTLY,
        &format!("{origin}{path}{}", query(head)),
    )
}

/// Redirects from `/folder` to `/folder/`, so that relative links in its index document work.
pub(super) fn to_folder(head: &Parts, key: &str) -> Outcome {
    respond(
        StatusCode::FOUND,
        &format!("{}/{}", path(&encode_name(key)), query(head)),
    )
}

/// Returns the redirect in an object's `x-amz-website-redirect-location`, if it has one.
pub(super) fn stored(object: &HeaderMap) -> Option<Response<ResponseBody>> {
    let location = object.get(header::WEBSITE_REDIRECT_LOCATION)?;
    Some(response(StatusCode::MOVED_PERMANENTLY, location.clone()))
}

/// Returns the scheme and host of the target, or an empty string if both equal the request's.
fn origin(head: &Parts, host: Option<&str>, protocol: Option<RedirectProtocol>) -> String {
    let requested = head
        .extensions
        .get::<Scheme>()
        .map_or("http", |scheme| scheme.as_str());
    let scheme = protocol.map_or(requested, |protocol| protocol.as_str());
    match host {
        Some(host) => format!("{scheme}://{}", host.trim_end_matches('/')),
        None if scheme == requested => String::new(),
        // Drop the request's port, which does not serve the other protocol.
        None => {
            let in_header = || head.headers.get(HOST)?.to_str().ok();
            let host = head.uri.host().or_else(in_header).unwrap_or_default();
            format!("{scheme}://{}", without_port(host))
        }
    }
}

/// Returns the path of a key. A leading slash is escaped, because a browser would read two leading
/// slashes as another host.
fn path(encoded_key: &str) -> String {
    match encoded_key.strip_prefix('/') {
        Some(rest) => format!("/%2F{rest}"),
        None => format!("/{encoded_key}"),
    }
}

fn query(head: &Parts) -> String {
    head.uri
        .query()
        .map_or_else(String::new, |query| format!("?{query}"))
}

/// Encodes a rule's replacement text but preserves URL syntax, because single-page applications
/// redirect to `#!/`.
fn encode_replacement(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_ascii_graphic() && character != '\\' {
            encoded.push(character);
        } else {
            encoded.push_str(&encode_name(character.encode_utf8(&mut [0; 4])));
        }
    }
    encoded
}

fn respond(status: StatusCode, location: &str) -> Outcome {
    let location = HeaderValue::from_bytes(location.as_bytes());
    Ok(response(
        status,
        location.map_err(|_| S3Error::new(ErrorCode::InvalidURI))?,
    ))
}

fn response(status: StatusCode, location: HeaderValue) -> Response<ResponseBody> {
    let mut response = bare(status);
    response.headers_mut().insert(LOCATION, location);
    response
}
