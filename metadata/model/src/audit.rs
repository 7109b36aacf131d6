//! One line of the audit log. `docs/audit.md` describes the fields. Fields may be added, but never
//! removed.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Whether a character controls a terminal, ends a line or changes the direction of text.
pub fn is_unprintable(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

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
    /// A message from the audit log itself.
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
    /// The authenticated sender, if any. The holder of a share link is not authenticated.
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
    /// The HTTP status, or `None` if the client disconnected before the response.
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
    /// The sender's ARN. Absent if the sender has only an OpenID Connect token, and has not yet
    /// exchanged it for a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arn: Option<String>,
    /// The permanent key that a session was obtained with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_key: Option<String>,
    /// The OpenID Connect provider whose token a session was obtained with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// The claim `sub` of that token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The name of a person who signed in through that provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// The share link that a request used. A *share link* is a presigned URL that the console can
/// revoke.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditShare {
    /// The link's id.
    pub id: String,
    /// The link's creator, whose permissions it has.
    pub owner: AuditPrincipal,
}

/// The decision on one action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditDecision {
    /// The action, such as `s3:GetObject`.
    pub action: String,
    /// The ARN of the resource.
    pub resource: String,
    /// Whether the action was allowed.
    pub allowed: bool,
    /// The deciding statement, or the missing permission.
    pub reason: String,
}
