//! One line of the audit log. `docs/audit.md` describes the fields, which are only ever added.
//!
//! No field holds a secret or the content of an object.

use bytes::Bytes;
use holdfast_identity::{Identity, SessionOrigin, UserKind};
use holdfast_model::timestamp::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::printable_json;

/// The interface that a request was sent to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "docs/audit.md lists them")]
pub enum AuditService {
    S3,
    Website,
    Iam,
    Sts,
    Admin,
    Console,
    /// A notice of the log itself.
    #[default]
    #[serde(other)]
    Audit,
}

/// The record of one request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "docs/audit.md describes them")]
pub struct AuditEvent {
    pub time: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub request_id: String,
    pub process: String,
    pub service: AuditService,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub via_console: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub operation: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub method: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub arguments: Map<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<AuditShare>,
    /// `None` unless the sender was authenticated. The holder of a share link is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<AuditPrincipal>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<std::net::IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_agent: Option<String>,
    /// `None` if the client disconnected before the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub elapsed_ms: Option<f64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<AuditDecision>,
}

/// The sender of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditPrincipal {
    /// Absent for the bearer of a provider's token who has no session yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arn: Option<String>,
    /// The permanent key that a session was obtained with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_key: Option<String>,
    /// The provider whose token a session was obtained with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// The claim `sub` of that token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The name of a person who signed in through that provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// The share link that a request used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditShare {
    /// Its id.
    pub id: String,
    /// Its creator, whose rights it has.
    pub owner: AuditPrincipal,
}

/// The decision on one action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditDecision {
    /// Such as `s3:GetObject`.
    pub action: String,
    /// Its ARN.
    pub resource: String,
    /// Whether the request could proceed.
    pub allowed: bool,
    /// The deciding statement, or the missing right.
    pub reason: String,
}

impl AuditEvent {
    /// An event about the log itself.
    pub(super) fn notice(
        now_ms: u64,
        process: &str,
        operation: &str,
        detail: Option<String>,
    ) -> Self {
        Self {
            time: Timestamp::from_ms(now_ms).iso8601_exact(),
            process: process.to_owned(),
            operation: operation.to_owned(),
            detail,
            ..Self::default()
        }
    }

    /// A client that mangles a presigned URL sends its valid signature as part of a key, version id or copy source.
    /// The names in a successful request stay complete: they identify the object that was read or changed.
    pub(super) fn without_misplaced_signature(mut self) -> Self {
        if self.status.is_some_and(|it| it < 400) {
            return self;
        }
        let names = [
            &mut self.key,
            &mut self.version_id,
            &mut self.source,
            &mut self.detail,
        ];
        let decisions = self
            .decisions
            .iter_mut()
            .flat_map(|it| [&mut it.resource, &mut it.reason]);
        (names.into_iter().flatten().chain(decisions))
            .chain([&mut self.path])
            .for_each(cut_at_credential);
        self
    }

    /// No text of a user can end the line or control a terminal.
    pub(super) fn line(&self) -> Bytes {
        let mut line = Vec::with_capacity(768);
        serde_json::to_writer(&mut line, self)
            .expect("an event has only text keys and plain values");
        line.push(b'\n');
        printable_json(&line).unwrap_or(line).into()
    }

    /// The event of a line, if it is that of this request.
    pub(super) fn of_request(line: &[u8], request_id: &str) -> Option<Self> {
        // The id is the second field. Parsing every line would take a hundred times as long.
        let start = &line[..line.len().min(96)];
        let mut places = start.windows(request_id.len().max(1));
        places.find(|it| *it == request_id.as_bytes())?;
        let event: Self = serde_json::from_slice(line).ok()?;
        (event.request_id == request_id).then_some(event)
    }
}

/// Ends `text` before the value of its first signature or token parameter, however often that was percent-encoded.
fn cut_at_credential(text: &mut String) {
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

impl AuditPrincipal {
    pub(super) fn of(identity: &Identity) -> Self {
        let person = identity
            .user
            .as_ref()
            .filter(|it| matches!(it.kind, UserKind::Federated { .. }));
        let mut principal = Self {
            name: person.map(|it| it.name.clone()),
            arn: Some(identity.arn()),
            ..Self::default()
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
}
