//! The API for webhooks.
//!
//! A *dead letter* is an event that was set aside after its webhook had refused it for an hour.

pub mod dead_letters;

use holdfast_model::status::WebhookStatus;
use serde::{Deserialize, Serialize};

use self::dead_letters::DeadLetterView;
use crate::endpoint::route::DeletedView;
use crate::endpoint::{WorkerChoice, endpoints};
use crate::grants::GrantView;
use crate::links::registry::SecretComparisonView;

pub use holdfast_model::notification::{EventFormat, SaslMechanism, WebhookOptions};

endpoints! {
    /// Lists the webhooks.
    ListWebhooks: GET "/admin/v1/webhooks",
        () => WebhooksView, worker(WorkerChoice::Notifier);
    /// Creates a webhook.
    CreateWebhook: POST "/admin/v1/webhooks",
        CreateWebhook => WebhookView, created(), worker(WorkerChoice::Notifier);
    /// Shows a webhook and its newest 100 dead letters.
    GetWebhook(webhook): GET "/admin/v1/webhooks/{webhook}",
        () => WebhookStatusView, worker(WorkerChoice::Notifier);
    /// Replaces a webhook's address, allowances and options, and keeps its pending events. An omitted `token` or `client_secret_key` stays, and an empty one is removed.
    UpdateWebhook(webhook): PUT "/admin/v1/webhooks/{webhook}",
        CreateWebhook => WebhookView, all_rights(), worker(WorkerChoice::Notifier);
    /// Reports whether a webhook has this `token` and `client_secret_key`. It changes nothing.
    CompareWebhookToken(webhook): POST "/admin/v1/webhooks/{webhook}/compare-token",
        CreateWebhook => SecretComparisonView, worker(WorkerChoice::Notifier);
    /// Deletes a webhook that no bucket uses.
    DeleteWebhook(webhook): DELETE "/admin/v1/webhooks/{webhook}",
        () => DeletedView, worker(WorkerChoice::Notifier);
    /// Posts a test event.
    TestWebhook(webhook): POST "/admin/v1/webhooks/{webhook}/test",
        () => WebhookTestView, worker(WorkerChoice::Notifier);
}

/// Returns the ARN by which a notification rule names a webhook.
pub fn webhook_arn(name: &str) -> String {
    format!("arn:holdfast:sqs::{name}:webhook")
}

/// `GET /admin/v1/webhooks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WebhooksView {
    /// All webhooks, by name.
    pub webhooks: Vec<WebhookView>,
    /// The process that delivers the events and knows their status; `null` while none does.
    pub delivered_by: Option<String>,
}

/// A webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WebhookView {
    /// Its name.
    pub name: String,
    /// The ARN to use in a bucket's notification configuration.
    pub arn: String,
    /// The address that events are sent to.
    pub url: String,
    /// Whether it has a token or password.
    pub has_token: bool,
    /// `format` (`aws` or `minio`), `tls`, `ca_pem`, `client_cert_pem`, `user` and `sasl` (`plain`, `scram-sha-256` or `scram-sha-512`).
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "crate::api::JsonObject"))]
    pub options: WebhookOptions,
    /// The estimated time until its oldest undelivered events are dropped; `null` without a backlog.
    #[serde(default)]
    pub seconds_left: Option<u64>,
    /// Whether it may be in a private network.
    pub allow_private: bool,
    /// Whether its address may be a loopback address.
    pub allow_loopback: bool,
    /// Whether its address may be link-local.
    pub allow_link_local: bool,
    /// When it was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// The accounts that may use it, besides the first.
    #[serde(default)]
    pub grants: Vec<GrantView>,
    /// Its delivery status; `null` before delivery has started, and at a worker that does not
    /// deliver.
    #[cfg_attr(test, schemars(with = "Option<crate::api::JsonObject>"))]
    pub delivery: Option<WebhookStatus>,
}

impl WebhookView {
    /// Returns the request that would change nothing.
    pub fn request(&self) -> CreateWebhook {
        CreateWebhook {
            url: self.url.clone(),
            options: self.options.clone(),
            allow_private: self.allow_private,
            allow_loopback: self.allow_loopback,
            allow_link_local: self.allow_link_local,
            ..CreateWebhook::default()
        }
    }
}

/// `GET /admin/v1/webhooks/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WebhookStatusView {
    /// The webhook.
    pub webhook: WebhookView,
    /// The newest dead letters, newest first.
    pub dead_letters: Vec<DeadLetterView>,
    /// See [`WebhooksView::delivered_by`].
    pub delivered_by: Option<String>,
}

/// The body of `POST /admin/v1/webhooks`, and without `name` of the routes that change or compare a webhook.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct CreateWebhook {
    /// Its name.
    pub name: String,
    /// An HTTP URL, `kafka://SERVERS/TOPIC` or `nats://SERVERS/SUBJECT`.
    pub url: String,
    /// The token to send, or the password of a broker's user.
    pub token: Option<String>,
    /// The private key of `options.client_cert_pem`, in PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_secret_key: Option<String>,
    /// See [`WebhookView`].
    #[serde(skip_serializing_if = "WebhookOptions::is_default")]
    #[cfg_attr(test, schemars(with = "crate::api::JsonObject"))]
    pub options: WebhookOptions,
    /// See [`WebhookView`].
    pub allow_private: bool,
    /// See [`WebhookView`].
    pub allow_loopback: bool,
    /// See [`WebhookView`].
    pub allow_link_local: bool,
}

/// The response to `POST /admin/v1/webhooks/NAME/test`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WebhookTestView {
    /// The webhook's name.
    pub webhook: String,
    /// Whether the target accepted the test event.
    pub taken: bool,
    /// The error, if it did not.
    pub error: Option<String>,
}
