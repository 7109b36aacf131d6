//! Change notifications: webhooks, the notification rules of buckets, and the positions of the
//! change log's consumers.
//!
//! Each set of a bucket's rules is stored in a row with a number of its own. Each row of the change
//! log carries the number of the rules that were in force when the change was committed. A write
//! reads that number under the bucket's shared lock, and the rules change only under the exclusive
//! lock. A change is therefore always matched against the right rules, however late the log is
//! read.

pub(crate) mod backlogs;
pub(crate) mod change_log;
pub(crate) mod commands;
mod dead_letters;
mod methods;
pub(crate) mod queries;
pub(crate) mod webhooks;

use serde::{Deserialize, Serialize};

use crate::links::RuleAuthor;
use crate::model::{BucketId, ChangeCursor};

pub use self::backlogs::{BACKLOG_LIMIT_SETTING, CHANGE_LOG_BOUNDS, WebhookBacklog};
pub use crate::identity::rule_authors::reader::ObjectReader;
pub use holdfast_model::notification::{EventFormat, WebhookOptions, decode_filter};

/// An HTTP endpoint or a broker to which events are sent. An operator creates it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Webhook {
    /// Its name, as used in ARNs.
    pub name: String,
    /// Its number, which unlike its name is never reused. 0 before the webhook is created.
    pub number: u64,
    /// Its address and settings.
    pub detail: WebhookDetail,
    /// Its secrets. `None` if this process can't decrypt them, and in an update that keeps them.
    pub secrets: Option<WebhookSecrets>,
}

/// The secrets of a [`Webhook`].
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WebhookSecrets {
    /// The token, or the password of a broker's user.
    pub token: Option<String>,
    /// The private key of the client certificate, in PEM.
    pub client_key: Option<String>,
}

impl std::fmt::Debug for WebhookSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WebhookSecrets").finish_non_exhaustive()
    }
}

/// The address and settings of a [`Webhook`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookDetail {
    /// The address.
    pub url: String,
    /// Whether the address may be in a private network.
    #[serde(default)]
    pub allow_private: bool,
    /// Whether the address may be a loopback address.
    #[serde(default)]
    pub allow_loopback: bool,
    /// Whether the address may be link-local, or that of a cloud's metadata service.
    #[serde(default)]
    pub allow_link_local: bool,
    /// When the webhook was created.
    pub created_ms: u64,
    /// Its format, TLS settings and sign-in.
    #[serde(default, skip_serializing_if = "WebhookOptions::is_default")]
    pub options: WebhookOptions,
}

impl WebhookDetail {
    /// Whether the address is that of Kafka or NATS.
    pub fn is_broker(&self) -> bool {
        self.url.starts_with("kafka:") || self.url.starts_with("nats:")
    }
}

/// One notification rule of a bucket: the events to report, and the webhook that receives them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationRule {
    /// The rule's id, which its events carry.
    pub id: String,
    /// The webhook's name.
    pub webhook: String,
    /// The webhook's number, which is looked up when the rule is set.
    #[serde(default)]
    pub webhook_number: u64,
    /// The kind of target that the client specified. Only the S3 layer reads it.
    pub kind: String,
    /// The target as the client wrote it. Only the S3 layer reads it.
    pub arn: String,
    /// S3 event names. A name that ends with `:*` matches all events with that prefix.
    pub events: Vec<String>,
    /// The prefix that keys must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The suffix that keys must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suffix: Option<String>,
    /// Whether the client capitalized the names of both filters. Only the S3 layer reads it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_capitalized: bool,
    /// The rule's author, or `None` if an older release stored the rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<RuleAuthor>,
    /// The canonical id of the bucket's owner, which its events carry. `None` if an older release
    /// stored the rule, which allowed only the first account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner_id: Option<String>,
    /// Whether the key that saved the rule had all rights of the author, and no limit of its own.
    /// Only then do the author's rights decide whether events carry the objects' metadata.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_author_rights: bool,
}

impl NotificationRule {
    /// Whether both rules send the same events to the same webhook.
    pub fn repeats(&self, other: &Self) -> bool {
        (&self.webhook, &self.events, &self.prefix, &self.suffix)
            == (&other.webhook, &other.events, &other.prefix, &other.suffix)
    }
}

/// A bucket's notification rules during one period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notifications {
    /// The bucket's name.
    pub bucket_name: String,
    /// Its rules.
    pub rules: Vec<NotificationRule>,
}

/// A consumer of the change log, with its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeConsumer {
    /// Its name.
    pub name: String,
    /// Its position. The consumer no longer needs the rows up to here.
    pub cursor: ChangeCursor,
    /// Number of changes with notification rules that it missed, because the log was trimmed before
    /// it read them.
    pub skipped: u64,
    /// When it last missed changes.
    pub skipped_ms: Option<u64>,
}

/// An event that its webhook refused for so long that it was set aside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetter {
    /// The webhook, named as by [`webhook_consumer`].
    pub webhook: String,
    /// The position of the event's change in the log.
    pub cursor: ChangeCursor,
    /// The bucket.
    pub bucket: BucketId,
    /// The bucket's name.
    pub bucket_name: String,
    /// The key.
    pub key: Vec<u8>,
    /// S3's name of the event.
    pub event: String,
    /// The body that would have been posted.
    pub body: String,
    /// The webhook's last error.
    pub reason: String,
    /// When the event was set aside.
    pub at_ms: u64,
    /// When an operator requested a retry, while that retry is pending.
    pub asked_ms: Option<u64>,
}

/// A dead letter that is scheduled for a retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetterRetry {
    /// The letter.
    pub letter: DeadLetter,
    /// The time of the retry request, which identifies it. A later request has a greater value.
    pub asked_ms: u64,
}

/// A selection of a webhook's dead letters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LetterSelection {
    /// The letters at these positions.
    AtPositions(Vec<ChangeCursor>),
    /// All letters after this position.
    After(ChangeCursor),
}

/// The result of retrying a dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RetryOutcome {
    /// The webhook acknowledged the event.
    Taken,
    /// The webhook refused the event, which is set aside again.
    Refused {
        /// The webhook's error.
        reason: String,
    },
}

/// The number of a webhook's dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LetterCount {
    /// The total number.
    pub all: u64,
    /// Number of dead letters for which an operator has requested a retry.
    pub asked: u64,
}

/// A test message, which announces that a bucket will send events to a webhook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TestMessage {
    /// Its number.
    pub number: u64,
    /// The bucket's name.
    pub bucket_name: String,
    /// The id of the request that set the rules.
    pub request_id: String,
    /// When the message was created.
    pub at_ms: u64,
}

/// The changes that a consumer has not processed yet, counted up to a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Backlog {
    /// Number of changes in buckets that had notification rules.
    pub changes: u64,
    /// Whether there are more than were counted.
    pub more: bool,
    /// When the oldest counted change happened.
    pub oldest_ms: Option<u64>,
}

/// The limits up to which the change log is kept for a consumer that is not reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogBounds {
    /// Maximum age of a row.
    pub age_ms: u64,
    /// Maximum number of rows.
    pub rows: u64,
}

/// The result of one step of trimming the change log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TrimOutcome {
    /// Number of removed rows that every consumer had passed.
    pub passed: u64,
    /// Number of rows that were removed although a consumer had not passed them.
    pub forced: u64,
    /// The consumers that missed rows, in their current state.
    pub late: Vec<ChangeConsumer>,
}

/// Maximum number of dead letters per webhook. The oldest are deleted first.
pub const MAX_DEAD_LETTERS: u64 = 10_000;

/// Returns the name that identifies a webhook as a consumer of the change log and as the owner of
/// pending events. Unlike the webhook's own name, it is never reused.
pub fn webhook_consumer(name: &str, number: u64) -> String {
    format!("webhook/{number}/{name}")
}

impl Webhook {
    /// See [`webhook_consumer`].
    pub fn consumer(&self) -> String {
        webhook_consumer(&self.name, self.number)
    }
}
