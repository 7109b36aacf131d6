//! Builds and posts the webhook's request: one JSON body that chat services show as text and
//! programs can parse.

use std::time::Duration;

use holdfast_net::Poster;
use http::StatusCode;
use serde_json::{Value, json};

use super::ledger::{Change, Event};

/// Maximum length of the text. Discord accepts 2,000 characters.
const MAX_TEXT_LEN: usize = 1900;

pub(crate) struct Webhook {
    pub(super) poster: Poster,
    /// The name of this machine.
    pub(super) host: String,
}

pub(super) struct PostError {
    /// The error message. It never contains the URL's path, which is a secret.
    pub(super) cause: String,
    pub(super) retry_after: Option<Duration>,
}

impl Webhook {
    /// Posts `events`, or a test message if there are none.
    pub(super) async fn post(&self, cluster: &str, events: &[Event]) -> Result<(), PostError> {
        let text = text(&self.host, events);
        let alert =
            |it: &Event| json!({"id": it.id, "state": it.change, "finding": it.problem.finding});
        let alerts: Vec<Value> = events.iter().map(alert).collect();
        // Slack and compatible services read `text`, and Discord reads `content`.
        let body = json!({"text": text, "content": text, "cluster": cluster, "host": self.host, "alerts": alerts});
        let mut reply = self.poster.post(body.to_string().into()).await;
        // Google Chat refuses fields that it does not know.
        if reply.as_ref().is_ok_and(|it| {
            [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE].contains(&it.status)
        }) {
            reply = self
                .poster
                .post(json!({"text": text}).to_string().into())
                .await;
        }
        let (cause, retry_after) = match reply {
            Ok(reply) if reply.status.is_success() => return Ok(()),
            Ok(reply) => (
                format!("it responded with {}", reply.status),
                reply.retry_after,
            ),
            Err(error) => (error.to_string(), None),
        };
        Err(PostError {
            cause: format!("{} can't post to the alert webhook: {cause}", self.host),
            retry_after,
        })
    }
}

/// Formats the events as text. To fit the limit, it first drops the advice of the less urgent
/// events, and then truncates the list.
fn text(host: &str, events: &[Event]) -> String {
    if events.is_empty() {
        return escape_markup(&format!(
            "Holdfast on {host}: this is a test. Findings will be posted here."
        ));
    }
    let mut lines: Vec<String> = events.iter().map(headline).collect();
    let mut len = host.len() + lines.iter().map(|it| it.len() + 1).sum::<usize>();
    for (line, event) in lines
        .iter_mut()
        .zip(events)
        .filter(|it| it.1.change.is_open())
    {
        let finding = &event.problem.finding;
        let advice = format!(
            "\n    Risk: {}\n    Next: {}",
            finding.risk, finding.next_step
        );
        len += advice.len();
        if len + "Holdfast on :".len() <= MAX_TEXT_LEN {
            line.push_str(&advice);
        }
    }
    let mut text = escape_markup(&format!("Holdfast on {host}:\n{}", lines.join("\n")));
    if text.len() > MAX_TEXT_LEN {
        text.truncate(text.floor_char_boundary(MAX_TEXT_LEN));
        text.push_str("…\n`holdfast admin status` shows all findings.");
    }
    text
}

fn headline(event: &Event) -> String {
    let finding = &event.problem.finding;
    let (severity, cause) = (finding.severity.to_string().to_uppercase(), &finding.cause);
    match event.change {
        Change::Began => format!("{severity}: {cause}"),
        Change::Worsened => format!("{severity}, worse than before: {cause}"),
        Change::Ended => format!("ENDED: {cause}"),
        Change::Unknown => {
            format!("UNKNOWN, because the process that found it has stopped: {cause}")
        }
    }
}

/// Escapes chat markup. Findings quote users' names and keys, which a chat must not interpret as
/// mentions or labelled links.
fn escape_markup(text: &str) -> String {
    text.replace('<', "‹")
        .replace('>', "›")
        .replace('@', "@\u{200b}")
        .replace("](", "] (")
}
