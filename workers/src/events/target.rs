//! Posts events to a webhook, and classifies its responses.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_metadata::events::{Webhook, WebhookDetail};
use holdfast_model::notification::SaslMechanism;
use holdfast_net::guard::allowed_addresses;
use holdfast_net::{
    Allowance, DialError, Net, Poster, Reply, SystemNet, TlsError, UrlError, Wire, client_tls,
};
use http::HeaderValue;
use tokio::task::JoinError;

use super::address::{Address, BrokerKind};
use super::broker::{BrokerTarget, Settings};

/// An event as a target gets it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Message {
    /// The same in every repetition of the event.
    pub(super) id: String,
    /// `BUCKET/KEY`.
    pub(super) key: String,
    /// The record, in JSON.
    pub(super) body: String,
}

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
    #[error("the address can't be used: {0}")]
    Url(#[from] UrlError),
    /// Its settings are invalid, or can't be read.
    #[error("{0}")]
    Invalid(&'static str),
    /// Its address is in a range that is not allowed.
    #[error(
        "{0} is a blocked address: if this is intended, allow its address range (allow_private, \
         allow_loopback or allow_link_local)"
    )]
    Blocked(String),
    /// A certificate or key can't be used.
    #[error("{0}")]
    Certificate(String),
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
    async fn post(&self, message: &Message) -> PostOutcome;
}

/// Creates the target of a webhook. It connects at its first post.
pub(super) async fn open(
    webhook: &Webhook,
    net: Arc<dyn Net>,
) -> Result<Arc<dyn Target>, WebhookError> {
    let (options, allowance) = (&webhook.detail.options, allowance(&webhook.detail));
    let secrets = webhook.secrets.as_ref().ok_or(WebhookError::Invalid(
        "its secret is encrypted under a master key that this process lacks: supply that key, or \
         set the secret again with `holdfast admin webhook update`",
    ))?;
    let token = secrets.token.clone();
    let url = match Address::parse(&webhook.detail.url)? {
        Address::Http(url) => url,
        Address::Broker {
            kind,
            servers,
            topic,
        } => {
            let tls = match options.tls || options.has_certificate() {
                true => Some(Arc::new(tls_settings(webhook).await?)),
                false => None,
            };
            let settings = Settings {
                kind,
                servers,
                allowance,
                topic,
                tls,
                user: options.user.clone(),
                password: token,
                sasl: options.sasl,
            };
            return Ok(Arc::new(BrokerTarget::new(settings, net)));
        }
    };
    let header = |token: String| match token.contains(' ') {
        true => HeaderValue::try_from(token),
        false => HeaderValue::try_from(format!("Bearer {token}")),
    };
    let authorization = token.map(header).transpose();
    let authorization = authorization
        .map_err(|_| WebhookError::Invalid("its token is not a valid header value"))?;
    let wire = match url.is_tls() {
        true => Wire::with_settings(tls_settings(webhook).await?, url.host())?,
        false => Wire::Plain,
    };
    let poster = Poster::new(url, wire, allowance, authorization, net, POST_DEADLINE);
    Ok(Arc::new(HttpTarget(poster)))
}

/// Checks a new or changed webhook, without connecting to it. A name that can't be resolved now is
/// accepted. Each connection checks the addresses again.
///
/// # Errors
/// If it could never get an event.
#[boxed]
pub async fn check_webhook(webhook: &Webhook) -> Result<(), WebhookError> {
    let address = Address::parse(&webhook.detail.url)?;
    if let Some(conflict) = conflict(webhook, &address) {
        return Err(WebhookError::Invalid(conflict));
    }
    if webhook.detail.options.has_certificate() && webhook.secrets.is_some() {
        tls_settings(webhook).await?;
    }
    let (servers, allowance, mut lookups) = (address.servers(), allowance(&webhook.detail), vec![]);
    for server in &servers {
        let lookup = allowed_addresses(&SystemNet, &server.host, server.port, allowance);
        lookups.push(tokio::time::timeout(LOOKUP_DEADLINE, lookup));
    }
    for result in join_all(lookups).await {
        if let Ok(Err(DialError::Blocked { host, address })) = result {
            return Err(WebhookError::Blocked(match host == address.to_string() {
                true => host,
                false => format!("{host} ({address})"),
            }));
        }
    }
    Ok(())
}

/// Returns why an option would have no effect at this address.
fn conflict(webhook: &Webhook, address: &Address) -> Option<&'static str> {
    let options = &webhook.detail.options;
    let has_token = webhook.secrets.as_ref().map(|it| it.token.is_some());
    let is_kafka = matches!(
        address,
        Address::Broker {
            kind: BrokerKind::Kafka,
            ..
        }
    );
    Some(match (address, &options.user) {
        (Address::Http(url), _) if !url.is_tls() && (options.tls || options.has_certificate()) => {
            "TLS and certificates need an address that begins with https://"
        }
        (Address::Http(_), Some(_)) => "only a broker has a user: for HTTP, set only a token",
        (_, Some(_)) if has_token == Some(false) => {
            "the user needs a password: set it as the token"
        }
        (_, None) if is_kafka && has_token == Some(true) => "a password for Kafka needs a user",
        (_, user) if options.sasl != SaslMechanism::Plain && (!is_kafka || user.is_none()) => {
            "a SASL mechanism needs a kafka:// address and a user"
        }
        _ => return None,
    })
}

const fn allowance(detail: &WebhookDetail) -> Allowance {
    Allowance {
        private: detail.allow_private,
        loopback: detail.allow_loopback,
        link_local: detail.allow_link_local,
    }
}

async fn tls_settings(webhook: &Webhook) -> Result<rustls::ClientConfig, WebhookError> {
    let options = webhook.detail.options.clone();
    let key = webhook.secrets.clone().and_then(|it| it.client_key);
    if options.client_cert_pem.is_some() && key.is_none() {
        return Err(WebhookError::Invalid(
            "the client certificate needs its key",
        ));
    }
    // It may read the certificates that this machine trusts.
    let built = tokio::task::spawn_blocking(move || {
        let identity = options.client_cert_pem.as_deref().zip(key.as_deref());
        client_tls(options.ca_pem.as_deref(), identity)
    });
    built.await?.map_err(WebhookError::Certificate)
}

/// A webhook over HTTP.
struct HttpTarget(Poster);

#[boxed]
impl Target for HttpTarget {
    async fn post(&self, message: &Message) -> PostOutcome {
        match self.0.post(Bytes::from(message.body.clone())).await {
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

/// Timeout for one post, from the name lookup to the response's headers or the acknowledgement.
pub(super) const POST_DEADLINE: Duration = Duration::from_secs(10);
/// How long a check of a new address waits for its name to be resolved.
const LOOKUP_DEADLINE: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    /// The addresses are literal, so nothing is looked up or connected to.
    #[tokio::test]
    async fn blocked_addresses_and_options_without_effect_are_refused() {
        let (none, own) = ("", r#","allow_loopback":true"#);
        for (url, allowed, options, token, expected) in [
            (
                "http://127.0.0.1/",
                none,
                "",
                false,
                "127.0.0.1 is a blocked address",
            ),
            (
                "nats://[::1]/s",
                none,
                "",
                false,
                "::1 is a blocked address",
            ),
            (
                "kafka://127.0.0.1/t",
                r#","allow_private":true"#,
                "",
                false,
                "blocked",
            ),
            ("http://127.0.0.1/", own, "", true, "ok"),
            ("http://127.0.0.1/", own, r#""tls":true"#, false, "https://"),
            (
                "http://127.0.0.1/",
                own,
                r#""user":"u""#,
                true,
                "only a broker",
            ),
            ("nats://127.0.0.1/s", own, "", true, "ok"),
            (
                "nats://127.0.0.1/s",
                own,
                r#""user":"u""#,
                false,
                "needs a password",
            ),
            (
                "nats://127.0.0.1/s",
                own,
                r#""user":"u","sasl":"scram-sha-256""#,
                true,
                "SASL",
            ),
            (
                "nats://127.0.0.1/s",
                own,
                r#""ca_pem":"x""#,
                false,
                "no certificate",
            ),
            (
                "nats://127.0.0.1/s",
                own,
                r#""client_cert_pem":"x""#,
                false,
                "needs its key",
            ),
            ("kafka://127.0.0.1/t", own, "", true, "needs a user"),
            (
                "kafka://127.0.0.1/t",
                own,
                r#""user":"u","sasl":"scram-sha-512""#,
                true,
                "ok",
            ),
        ] {
            let detail =
                format!(r#"{{"url":"{url}","created_ms":0,"options":{{{options}}}{allowed}}}"#);
            let webhook = Webhook {
                name: "hook".to_owned(),
                number: 0,
                detail: serde_json::from_str(&detail).unwrap(),
                secrets: Some(holdfast_metadata::events::WebhookSecrets {
                    token: token.then(|| "secret".to_owned()),
                    client_key: None,
                }),
            };
            let found = check_webhook(&webhook).await;
            let found = found.map_or_else(|error| error.to_string(), |()| "ok".to_owned());
            assert_eq!(found == "ok", expected == "ok", "{detail}: {found}");
            assert!(found.contains(expected), "{detail}: {found}");
        }
    }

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
