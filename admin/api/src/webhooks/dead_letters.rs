//! The API for events that a webhook did not accept.
//!
//! A *dead letter* is an event that was set aside after its webhook had refused it for an hour.

use serde::{Deserialize, Serialize};

use crate::endpoint::{WorkerChoice, endpoints};

endpoints! {
    /// Lists one page of a webhook's dead letters, oldest first.
    ListDeadLetters(webhook; after, limit): GET "/admin/v1/webhooks/{webhook}/dead-letters",
        () => DeadLettersView, worker(WorkerChoice::Notifier);
    /// Sends 1 to 1,000 dead `letters` again, or `all`.
    RetryDeadLetters(webhook): POST "/admin/v1/webhooks/{webhook}/dead-letters/retry",
        LettersAsked => LettersDoneView, worker(WorkerChoice::Notifier);
    /// Deletes 1 to 1,000 dead `letters`, or `all`.
    DiscardDeadLetters(webhook): POST "/admin/v1/webhooks/{webhook}/dead-letters/discard",
        LettersAsked => LettersDoneView, worker(WorkerChoice::Notifier);
}

/// `GET /admin/v1/webhooks/NAME/dead-letters?after=ID&limit=N`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeadLettersView {
    /// Oldest first.
    pub dead_letters: Vec<DeadLetterView>,
    /// The `after` of the next page, if there is one.
    pub next: Option<String>,
}

/// An event that was set aside after the target kept refusing it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeadLetterView {
    /// Its id among the webhook's dead letters.
    pub id: String,
    /// The bucket.
    pub bucket: String,
    /// The key, as far as it is text.
    pub key: String,
    /// S3's name of the event.
    pub event: String,
    /// The last delivery error.
    pub reason: String,
    /// When it became a dead letter, in milliseconds since 1970.
    pub at_ms: u64,
    /// When a retry was requested, in milliseconds since 1970; `null` if no retry is pending.
    pub asked_ms: Option<u64>,
    /// The event's body.
    pub body: String,
}

/// The body of `POST /admin/v1/webhooks/NAME/dead-letters/retry` and `.../discard`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LettersAsked {
    /// The ids of the dead letters. The request applies to all of them or to none.
    #[serde(default)]
    pub letters: Vec<String>,
    /// Select all dead letters of the webhook.
    #[serde(default)]
    pub all: bool,
}

/// The response to retrying or discarding dead letters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LettersDoneView {
    /// The webhook's name.
    pub webhook: String,
    /// The number of dead letters affected.
    pub letters: u64,
}
