//! Posts events to a webhook, and classifies its responses.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_metadata::events::Webhook;
use holdfast_net::{Allowance, HttpUrl, Net, Poster, Reply, TlsError, UrlError, Wire};
use http::HeaderValue;
use tokio::task::JoinError;

/// The result of a POST.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PostOutcome {
    /// The target accepted the event with a 2xx.
    Taken,
    /// The target refuses this event, and a retry would not help.
    Poison(Refusal),
    /// The target is faulty or unreachable, so other events would fail too. Includes its
    /// `Retry-After`, if any.
    Failing(Refusal, Option<Duration>),
}

/// Why an event was not accepted, as a message for an operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub(super) String);

/// Why a webhook can't be used.
#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    /// Its URL is invalid.
    #[error(transparent)]
    Url(#[from] UrlError),
    /// Its token can't be sent.
    #[error("its token is not a valid header value")]
    Token,
    /// No TLS client can be set up for it.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The task that reads the trusted certificates panicked or was cancelled.
    #[error(transparent)]
    Task(#[from] JoinError),
    /// It did not accept an event.
    #[error(transparent)]
    Refused(Refusal),
}

/// A destination for events.
#[boxed]
pub(super) trait Target: Send + Sync + 'static {
    /// Posts once, with a timeout. The target may have received the event even if the post fails.
    async fn post(&self, body: String) -> PostOutcome;
}

/// A webhook over HTTP.
pub(super) struct HttpTarget(Poster);

impl HttpTarget {
    /// Creates the target of a webhook.
    pub(super) async fn new(webhook: &Webhook, net: Arc<dyn Net>) -> Result<Self, WebhookError> {
        let detail = &webhook.detail;
        let url = HttpUrl::parse(&detail.url)?;
        let allowance = Allowance {
            private: detail.allow_private,
            loopback: detail.allow_loopback,
            link_local: detail.allow_link_local,
        };
        let authorization = webhook
            .token
            .as_ref()
            .map(|token| HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()))
            .transpose()
            .map_err(|_| WebhookError::Token)?;
        let wire = if url.is_tls() {
            let host = url.host().to_owned();
            // Reads the certificates that this machine trusts.
            tokio::task::spawn_blocking(move || Wire::tls(&host)).await??
        } else {
            Wire::Plain
        };
        Ok(Self(Poster::new(
            url,
            wire,
            allowance,
            authorization,
            net,
            POST_DEADLINE,
        )))
    }
}

#[boxed]
impl Target for HttpTarget {
    async fn post(&self, body: String) -> PostOutcome {
        match self.0.post(Bytes::from(body)).await {
            Ok(reply) => classify_reply(reply),
            Err(error) => PostOutcome::Failing(Refusal(error.to_string()), None),
        }
    }
}

/// Classifies a response. A 4xx status blames the event, unless it means that access is denied, the
/// address is wrong, or the target is temporarily unavailable.
pub(super) fn classify_reply(reply: Reply) -> PostOutcome {
    let status = reply.status;
    if status.is_success() {
        return PostOutcome::Taken;
    }
    let refusal = Refusal(format!("the target responded with {status}"));
    let target_failure_statuses = [401, 402, 403, 404, 405, 407, 408, 410, 421, 423, 425, 429];
    if status.is_client_error() && !target_failure_statuses.contains(&status.as_u16()) {
        PostOutcome::Poison(refusal)
    } else {
        PostOutcome::Failing(refusal, reply.retry_after)
    }
}

/// Timeout for one POST, from the name lookup to the response's headers.
const POST_DEADLINE: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    #[test]
    fn statuses_are_classified_as_event_or_target_failures() {
        for (status, taken, poison) in [
            (200, true, false),
            (204, true, false),
            (299, true, false),
            (301, false, false),
            (307, false, false),
            (400, false, true),
            (401, false, false),
            (403, false, false),
            (404, false, false),
            (408, false, false),
            (413, false, true),
            (415, false, true),
            (422, false, true),
            (429, false, false),
            (500, false, false),
            (503, false, false),
        ] {
            let outcome = classify_reply(Reply {
                status: StatusCode::from_u16(status).unwrap(),
                retry_after: None,
            });
            assert_eq!(outcome == PostOutcome::Taken, taken, "{status}");
            assert_eq!(
                matches!(outcome, PostOutcome::Poison(_)),
                poison,
                "{status}"
            );
        }
    }
}
