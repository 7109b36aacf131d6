//! Passes the properties of an HTTP request to the IAM service, and the service's details to the
//! audit log.

use std::sync::Arc;

use holdfast_iam::{AuditNotes, Connection};
use holdfast_identity::Decision;
use holdfast_net::server::{Scheme, client_address};
use http::header::{REFERER, USER_AGENT};
use http::request::Parts;

use crate::audit::Trail;

/// Describes a request's connection. The address and scheme come from the HTTP server, which
/// accepts forwarding headers only from trusted proxies.
pub fn connection_of(head: &Parts) -> Connection {
    let text =
        |name| Some(String::from_utf8_lossy(head.headers.get(name)?.as_bytes()).into_owned());
    Connection {
        source: client_address(head),
        unknown_client: head.extensions.get().copied(),
        is_secure: head.extensions.get() == Some(&Scheme::Https),
        user_agent: text(USER_AGENT),
        referer: text(REFERER),
        trail: Arc::new(Trail::of(head)),
    }
}

impl AuditNotes for Trail {
    fn detail(&self, text: String) {
        Self::detail(self, text);
    }

    fn decision(&self, decision: &Decision<'_>) {
        Self::decision(self, decision);
    }

    fn refusal(&self, action: &str, resource: &str, reason: String) {
        Self::refusal(self, action, resource, reason);
    }

    fn web_identity(&self, provider: &str, subject: &str) {
        Self::web_identity(self, provider, subject);
    }
}
