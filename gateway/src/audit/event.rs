//! Builds, redacts and encodes the lines of the audit log.
//!
//! No field holds a secret or the content of an object.

use bytes::Bytes;
use holdfast_identity::{Identity, SessionOrigin, UserKind};
pub use holdfast_model::audit::{
    AuditDecision, AuditEvent, AuditPrincipal, AuditService, AuditShare,
};
use holdfast_model::timestamp::Timestamp;
use holdfast_net::server::without_share_token;

use super::printable_json;

/// Builds an event about the log itself.
pub(super) fn log_notice(
    now_ms: u64,
    process: &str,
    operation: &str,
    detail: Option<String>,
) -> AuditEvent {
    AuditEvent {
        time: Timestamp::from_ms(now_ms).iso8601_exact(),
        process: process.to_owned(),
        operation: operation.to_owned(),
        detail,
        ..AuditEvent::default()
    }
}

/// Redacts signatures from the names in a failed request. A client that mangles a presigned URL
/// sends its valid signature as part of a key, version id or copy source.
///
/// The names in a successful request stay complete, because they identify the object that was read
/// or changed.
pub(super) fn without_misplaced_signature(mut event: AuditEvent) -> AuditEvent {
    if event.status.is_some_and(|it| it < 400) {
        return event;
    }
    let names = [
        &mut event.key,
        &mut event.version_id,
        &mut event.source,
        &mut event.detail,
    ];
    let decisions = event
        .decisions
        .iter_mut()
        .flat_map(|it| [&mut it.resource, &mut it.reason]);
    (names.into_iter().flatten().chain(decisions))
        .chain([&mut event.path])
        .for_each(truncate_at_credential);
    event
}

/// Encodes an event as one line, escaped so that user text can't end the line or control a
/// terminal.
pub(super) fn encode_line(event: &AuditEvent) -> Bytes {
    let mut line = Vec::with_capacity(768);
    serde_json::to_writer(&mut line, event).expect("an event has only text keys and plain values");
    line.push(b'\n');
    printable_json(&line).unwrap_or(line).into()
}

/// Parses a line and returns its event, if it belongs to this request.
pub(super) fn event_of_request(line: &[u8], request_id: &str) -> Option<AuditEvent> {
    // Search only the start of the line, where the id is the second field. Parsing every line would
    // take a hundred times as long.
    let start = &line[..line.len().min(96)];
    let mut windows = start.windows(request_id.len().max(1));
    windows.find(|it| *it == request_id.as_bytes())?;
    let event: AuditEvent = serde_json::from_slice(line).ok()?;
    (event.request_id == request_id).then_some(event)
}

/// Truncates `text` before the value of its first signature or token parameter, even if that was
/// percent-encoded several times. Also hides the token of a share link that was sent to a bucket's host.
fn truncate_at_credential(text: &mut String) {
    *text = without_share_token(text).into_owned();
    let lower = text.to_ascii_lowercase();
    let names = ["signature", "security-token"].into_iter();
    let ends = names.flat_map(|name| lower.match_indices(name).map(|(at, name)| at + name.len()));
    let has_value = |end: &usize| {
        ["=", "%3d", "%25"]
            .iter()
            .any(|it| lower[*end..].starts_with(it))
    };
    if let Some(end) = ends.filter(has_value).min() {
        text.replace_range(end.., "=REDACTED");
    }
}

pub(super) fn principal_of(identity: &Identity) -> AuditPrincipal {
    let person = identity
        .user
        .as_ref()
        .filter(|it| matches!(it.kind, UserKind::Federated { .. }));
    let mut principal = AuditPrincipal {
        name: person.map(|it| it.name.clone()),
        arn: Some(identity.arn()),
        ..AuditPrincipal::default()
    };
    match identity.session.as_ref().map(|it| it.origin.clone()) {
        None => {}
        Some(SessionOrigin::Key(key)) => principal.source_key = Some(key),
        Some(SessionOrigin::WebIdentity { provider, subject }) => {
            (principal.provider, principal.subject) = (Some(provider), Some(subject));
        }
    }
    principal
}
