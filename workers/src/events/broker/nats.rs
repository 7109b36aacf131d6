//! Publishes events to a NATS subject. An event is taken when a JetStream stream has stored it.
//!
//! A publication is a request, and the stream's acknowledgement is its reply. The library's feature
//! `jetstream` is not needed for that.

use std::time::Duration;

use async_nats::{Client, ConnectOptions, HeaderMap, RequestErrorKind};
use serde_json::Value;

use super::{CheckedServer, Message, PostOutcome, Refusal, Settings};

/// The connection to one server. Dropping it closes the connection.
pub(super) struct Publisher {
    client: Client,
    subject: String,
}

impl Publisher {
    /// Connects to the first of the servers that responds.
    pub(super) async fn connect(
        settings: &Settings,
        servers: &[CheckedServer],
    ) -> Result<Self, Refusal> {
        let mut failures = Vec::new();
        for server in servers {
            let urls = Vec::from_iter(server.addresses.iter().map(|it| format!("nats://{it}")));
            match options(settings, &server.host).connect(urls).await {
                Ok(client) => {
                    let subject = settings.topic.clone();
                    return Ok(Self { client, subject });
                }
                Err(error) => failures.push(format!("{}: {error}", server.host)),
            }
        }
        let failures = failures.join("; ");
        Err(Refusal(format!("can't connect to NATS at {failures}")))
    }

    pub(super) async fn publish(&self, message: &Message) -> PostOutcome {
        let mut headers = HeaderMap::new();
        // The stream drops a repeat that arrives within its duplicate window.
        headers.insert(async_nats::header::NATS_MESSAGE_ID, message.id.as_str());
        let (subject, body) = (self.subject.clone(), message.body.clone().into());
        let reply = self.client.request_with_headers(subject, headers, body);
        let error = match reply.await {
            Ok(reply) => return classify(&reply.payload),
            Err(error) => error,
        };
        let reason = match error.kind() {
            RequestErrorKind::MaxPayloadExceeded => {
                return PostOutcome::Poison(Refusal(format!("NATS refuses the event: {error}")));
            }
            RequestErrorKind::NoResponders => {
                format!(
                    "no JetStream stream has the subject {}: create one",
                    self.subject
                )
            }
            RequestErrorKind::TimedOut => format!(
                "JetStream sent no acknowledgement: check that a stream has the subject {}, and \
                 that this user may publish to it and subscribe to _INBOX.>",
                self.subject
            ),
            _ => format!("can't reach NATS: {error}"),
        };
        PostOutcome::Failing(Refusal(reason), None)
    }
}

/// The client connects only to the checked addresses of `host`.
fn options(settings: &Settings, host: &str) -> ConnectOptions {
    let mut options = ConnectOptions::new()
        .name("holdfast")
        .ignore_discovered_servers()
        .max_reconnects(1)
        .connection_timeout(CONNECT_TIMEOUT)
        .request_timeout(Some(ACK_TIMEOUT));
    if let Some(tls) = &settings.tls {
        options = options
            .require_tls(true)
            .tls_client_config(rustls::ClientConfig::clone(tls))
            .tls_server_name(host);
    }
    match (settings.user.clone(), settings.password.clone()) {
        (Some(user), password) => options.user_and_password(user, password.unwrap_or_default()),
        (None, Some(token)) => options.token(token),
        (None, None) => options,
    }
}

/// Classifies the reply to a publication.
fn classify(reply: &[u8]) -> PostOutcome {
    let reply: Value = serde_json::from_slice(reply).unwrap_or_default();
    let error = &reply["error"];
    if error.is_null() && reply["stream"].is_string() && reply["seq"].is_u64() {
        return PostOutcome::Taken;
    }
    let refusal = Refusal(match error["description"].as_str() {
        Some(cause) => format!("JetStream responded with: {cause:.200}"),
        None => "a subscriber responded instead of a JetStream stream".to_owned(),
    });
    match error["err_code"].as_u64() {
        Some(MESSAGE_TOO_LARGE) => PostOutcome::Poison(refusal),
        _ => PostOutcome::Failing(refusal, None),
    }
}

/// JetStream's code for a message above the stream's `max_msg_size`.
const MESSAGE_TOO_LARGE: u64 = 10054;
/// Leaves time for other servers within a post's deadline.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Shorter than a post's deadline, whose error would not say what to check.
const ACK_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn only_a_streams_acknowledgement_counts() {
        let of = |reply: &str| classify(reply.as_bytes());
        assert_eq!(of(r#"{"stream":"s","seq":7}"#), PostOutcome::Taken);
        assert_eq!(
            of(r#"{"stream":"s","seq":7,"duplicate":true}"#),
            PostOutcome::Taken
        );
        let error = |code| format!(r#"{{"error":{{"err_code":{code}}},"stream":"s","seq":0}}"#);
        assert_matches!(of(&error(10054)), PostOutcome::Poison(_));
        for reply in [&*error(10077), "", "ok", "{}", "[]"] {
            assert_matches!(of(reply), PostOutcome::Failing(..), "{reply}");
        }
    }
}
