//! `holdfast admin webhook`: manages the webhooks that receive bucket events.
//!
//! A *dead letter* is an event that was set aside after its webhook had refused it for an hour.

mod settings;

use anyhow::bail;
use clap::{Args, Subcommand};
use comfy_table::Cell;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DeletedView;
use holdfast_admin_api::endpoint::{ApiRequest, Endpoint as _};
use holdfast_admin_api::grants::{GrantChange, GrantView, GrantsView};
use holdfast_admin_api::units::duration;
use holdfast_admin_api::webhooks::dead_letters::{DeadLettersView, LettersAsked, LettersDoneView};
use holdfast_admin_api::webhooks::{
    CreateWebhook, WebhookStatusView, WebhookTestView, WebhookView, WebhooksView,
};
use holdfast_model::status::WebhookStatus;

use self::settings::WebhookSettings;
pub(crate) use self::settings::option_values;
use super::{Admin, out};
use crate::text::show::{headed, number};

#[derive(Debug, Subcommand)]
pub enum WebhookCommand {
    /// Create a webhook. Prints the ARN to use in a bucket's notification configuration.
    Create(Box<WebhookCreateArgs>),
    /// Change a webhook's address, secret or options. Its undelivered events are kept.
    ///
    /// Options that you omit stay as they are. An empty value removes one, and `=false` turns a switch off.
    Update(Box<WebhookUpdateArgs>),
    /// List the webhooks and their delivery status.
    List,
    /// Show a webhook, with the events that its target refused.
    Status(WebhookName),
    /// Send a test event now. Fails if the target does not accept it.
    Test(WebhookName),
    /// Delete a webhook that no bucket uses. Its undelivered events are dropped.
    Delete(WebhookName),
    /// Let an account name the webhook in the notification rules of its buckets.
    Grant(WebhookGrant),
    /// Withdraw an account's grant. Refused while a bucket of the account names the webhook.
    Withdraw(WebhookGrant),
    /// List dead letters, oldest first: events that were set aside after the target kept refusing
    /// them.
    Letters(LettersArgs),
    /// Send dead letters again. They may arrive after newer events for the same keys.
    Retry(LetterSelection),
    /// Discard dead letters. Their events are never delivered.
    Discard(LetterSelection),
}

#[derive(Debug, Args)]
pub struct WebhookGrant {
    /// The webhook's name.
    #[arg(value_name = "NAME")]
    name: String,
    /// The account, by name or id.
    account: String,
}

impl WebhookGrant {
    fn grants(&self) -> Vec<GrantView> {
        vec![GrantView {
            account: self.account.clone(),
            remote_bucket: None,
        }]
    }
}

#[derive(Debug, Args)]
pub struct LettersArgs {
    /// The webhook's name.
    #[arg(value_name = "NAME")]
    name: String,
    /// Start after this dead letter.
    #[arg(long, value_name = "LETTER")]
    after: Option<String>,
    /// The maximum number to list [default: 100].
    #[arg(long, value_name = "N")]
    limit: Option<u32>,
}

#[derive(Debug, Args)]
pub struct LetterSelection {
    /// The webhook's name.
    #[arg(value_name = "NAME")]
    name: String,
    /// The ids of the dead letters, as `admin webhook letters NAME` shows them.
    #[arg(value_name = "LETTER", required_unless_present = "all")]
    letters: Vec<String>,
    /// All dead letters of the webhook.
    #[arg(long, conflicts_with = "letters")]
    all: bool,
}

#[derive(Debug, Args)]
pub struct WebhookName {
    /// The webhook's name.
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(Debug, Args)]
pub struct WebhookCreateArgs {
    /// The webhook's name.
    #[arg(value_name = "NAME")]
    name: String,
    /// Where events are sent: an http:// or https:// URL, kafka://HOST:PORT,.../TOPIC or nats://HOST:PORT,.../SUBJECT.
    #[arg(long, value_name = "URL")]
    url: String,
    #[command(flatten)]
    settings: WebhookSettings,
}

#[derive(Debug, Args)]
pub struct WebhookUpdateArgs {
    /// The webhook's name.
    #[arg(value_name = "NAME")]
    name: String,
    /// The new address, which also gets the undelivered events.
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    #[command(flatten)]
    settings: WebhookSettings,
}

impl Admin {
    pub(super) async fn webhook(&self, command: WebhookCommand) -> anyhow::Result<()> {
        match command {
            WebhookCommand::Create(args) => self.create_webhook(*args).await,
            WebhookCommand::Update(args) => self.update_webhook(*args).await,
            WebhookCommand::List => self.show(api::ListWebhooks, list).await,
            WebhookCommand::Status(WebhookName { name }) => {
                self.show(api::GetWebhook::new(name), status).await
            }
            WebhookCommand::Test(WebhookName { name }) => self.test_webhook(&name).await,
            WebhookCommand::Grant(args) => {
                let (add, withdraw) = (args.grants(), Vec::new());
                let request = api::ChangeWebhookGrants::new(args.name);
                self.show(request.with(&GrantChange { withdraw, add }), grant_lines)
                    .await
            }
            WebhookCommand::Withdraw(args) => {
                let (add, withdraw) = (Vec::new(), args.grants());
                let request = api::ChangeWebhookGrants::new(args.name);
                self.show(request.with(&GrantChange { withdraw, add }), grant_lines)
                    .await
            }
            WebhookCommand::Letters(args) => self.list_letters(args).await,
            WebhookCommand::Retry(selection) => {
                let request = api::RetryDeadLetters::new(&selection.name).with(&selection.body());
                self.change_letters(request, "will be retried").await
            }
            WebhookCommand::Discard(selection) => {
                let request = api::DiscardDeadLetters::new(&selection.name).with(&selection.body());
                self.change_letters(request, "discarded").await
            }
            WebhookCommand::Delete(WebhookName { name }) => {
                let describe = |it: &DeletedView| format!("removed {}\n", it.deleted);
                self.show(api::DeleteWebhook::new(name), describe).await
            }
        }
    }

    async fn create_webhook(&self, args: WebhookCreateArgs) -> anyhow::Result<()> {
        let mut body = CreateWebhook {
            name: args.name,
            url: args.url,
            ..CreateWebhook::default()
        };
        args.settings.apply_to(&mut body)?;
        let response = self.client.call(api::CreateWebhook.with(&body)).await?;
        self.print(&response, |view: &WebhookView| format!("{}\n", view.arn))
    }

    async fn update_webhook(&self, args: WebhookUpdateArgs) -> anyhow::Result<()> {
        let old = self.fetch(api::GetWebhook::new(&args.name)).await?;
        let mut body = old.webhook.request();
        body.url = args.url.unwrap_or(body.url);
        args.settings.apply_to(&mut body)?;
        let request = api::UpdateWebhook::new(&args.name).with(&body);
        self.show(request, |view: &WebhookView| {
            format!("changed {}\n", view.name)
        })
        .await
    }

    async fn list_letters(&self, args: LettersArgs) -> anyhow::Result<()> {
        let page = api::ListDeadLetters::new(args.name)
            .after(args.after)
            .limit(args.limit);
        self.show(page.request(), letters).await
    }

    async fn change_letters(
        &self,
        request: ApiRequest<LettersDoneView>,
        done: &str,
    ) -> anyhow::Result<()> {
        let response = self.client.call(request).await?;
        self.print(&response, |view: &LettersDoneView| {
            format!("{} dead letters of {} {done}\n", view.letters, view.webhook)
        })
    }

    async fn test_webhook(&self, name: &str) -> anyhow::Result<()> {
        let request = api::TestWebhook::new(name).request();
        let response = self.client.call(request).await?;
        let found: WebhookTestView = response.json()?;
        if self.json {
            out(&response.text())?;
        }
        match found.error {
            None if self.json => Ok(()),
            None => out(&format!("{name} accepted a test event\n")),
            Some(error) => bail!("{name} did not accept a test event: {error}"),
        }
    }
}

impl LetterSelection {
    fn body(&self) -> LettersAsked {
        LettersAsked {
            letters: self.letters.clone(),
            all: self.all,
        }
    }
}

/// Formats the grants that a webhook or link has after a change.
pub(crate) fn grant_lines(view: &GrantsView) -> String {
    match view.grants.is_empty() {
        true => "no account has a grant\n".to_owned(),
        false => view
            .grants
            .iter()
            .map(|it| format!("granted {it}\n"))
            .collect(),
    }
}

/// Formats the output of `admin webhook letters`.
fn letters(view: &DeadLettersView) -> String {
    let mut table = headed(&["LETTER", "EVENT", "OBJECT", "FAILED", "STATE", "REASON"]);
    for letter in &view.dead_letters {
        let state = match letter.asked_ms {
            Some(_) => "retry queued",
            None => "undelivered",
        };
        table.add_row([
            Cell::new(&letter.id),
            Cell::new(&letter.event),
            Cell::new(format!("{}/{}", letter.bucket, letter.key)),
            Cell::new(format!("{} ago", age(letter.at_ms))),
            Cell::new(state),
            Cell::new(&letter.reason),
        ]);
    }
    let more = view
        .next
        .as_ref()
        .map(|next| format!("more: --after {next}\n"));
    format!("{table}\n{}", more.unwrap_or_default())
}

/// Formats the output of `admin webhook list`.
fn list(view: &WebhooksView) -> String {
    let mut table = headed(&[
        "WEBHOOK", "URL", "STATE", "SENT", "WAITING", "DEAD", "SKIPPED",
    ]);
    for webhook in &view.webhooks {
        let delivery = webhook.delivery.clone().unwrap_or_default();
        table.add_row([
            Cell::new(&webhook.name),
            Cell::new(&webhook.url),
            Cell::new(state(webhook)),
            number(delivery.sent.to_string()),
            number(waiting(&delivery, webhook)),
            number(delivery.dead_letters.to_string()),
            number(delivery.skipped.to_string()),
        ]);
    }
    let is_unknown = view.webhooks.iter().any(|it| it.delivery.is_none());
    let hint = missing_status_hint(is_unknown, view.delivered_by.as_deref());
    let mut text = format!("{table}\n");
    for webhook in &view.webhooks {
        let line = |it: &GrantView| format!("{}: granted {it}\n", webhook.name);
        text.extend(webhook.grants.iter().map(line));
    }
    text + &hint
}

/// Names the process to query if this server has no delivery status.
fn missing_status_hint(is_unknown: bool, delivered_by: Option<&str>) -> String {
    match delivered_by {
        _ if !is_unknown => String::new(),
        Some(process) => format!(
            "! this worker has no delivery status: {process} delivers the events. Query that \
             worker or a gateway\n"
        ),
        None => "! no worker is delivering events now\n".to_owned(),
    }
}

/// Formats the output of `admin webhook status`.
fn status(view: &WebhookStatusView) -> String {
    let webhook = &view.webhook;
    let delivery = webhook.delivery.clone().unwrap_or_default();
    let mut text = format!(
        "name     {}\narn      {}\nurl      {}\ntoken    {}\nstate    {}\nsent     {} since the \
         server started\nfailed   {} attempts\nwaiting  {}\n",
        webhook.name,
        webhook.arn,
        webhook.url,
        if webhook.has_token { "yes" } else { "none" },
        state(webhook),
        delivery.sent,
        delivery.failed,
        waiting(&delivery, webhook),
    );
    for (name, value) in option_values(&webhook.options) {
        let is_pem = ["ca", "client_cert"].contains(&name);
        text.push_str(&format!(
            "{name:8} {}\n",
            if is_pem { "yes" } else { value }
        ));
    }
    text.extend(webhook.grants.iter().map(|it| format!("granted  {it}\n")));
    let is_unknown = webhook.delivery.is_none();
    text.push_str(&missing_status_hint(
        is_unknown,
        view.delivered_by.as_deref(),
    ));
    if let Some(error) = &delivery.last_error {
        text.push_str(&format!("error    {error}\n"));
    }
    if delivery.skipped > 0 {
        text.push_str(&format!(
            "LOST     {} changes were skipped: the change log was trimmed before they were \
             delivered\n",
            delivery.skipped
        ));
    }
    if delivery.dead_letters > 0 {
        text.push_str(&format!(
            "DEAD     {} events became dead letters after repeated refusals, {} of them will be \
             retried; the newest:\n",
            delivery.dead_letters, delivery.dead_letters_asked
        ));
    }
    for letter in view.dead_letters.iter().take(MAX_LETTERS_SHOWN) {
        text.push_str(&format!(
            "  {} {} {}/{}: {}\n",
            letter.id, letter.event, letter.bucket, letter.key, letter.reason
        ));
    }
    text
}

fn state(webhook: &WebhookView) -> String {
    match &webhook.delivery {
        None => "starting".to_owned(),
        Some(delivery) if delivery.paused => "paused".to_owned(),
        Some(delivery) => match (delivery.failing_since_ms, delivery.blocked_since_ms) {
            (Some(since_ms), _) => format!("failing for {}", age(since_ms)),
            (None, Some(since_ms)) => {
                format!("blocked for {} by an open transaction", age(since_ms))
            }
            (None, None) => "good".to_owned(),
        },
    }
}

fn waiting(delivery: &WebhookStatus, webhook: &WebhookView) -> String {
    let more = if delivery.backlog_is_more { "+" } else { "" };
    let left = webhook
        .seconds_left
        .map(|it| format!(", {} left", duration(it)));
    let left = left.unwrap_or_default();
    match delivery.oldest_unsent_ms {
        Some(oldest_ms) => format!(
            "{}{more}, oldest {}{left}",
            delivery.backlog,
            age(oldest_ms)
        ),
        // No delivery counts the backlog, which is growing all the same.
        None if webhook.delivery.is_none() || delivery.failing_since_ms.is_some() => {
            format!("{}{more}{left}", delivery.backlog)
        }
        None => format!("{}{more}", delivery.backlog),
    }
}

fn age(since_ms: u64) -> String {
    let now = crate::text::dates::now_ms() / 1000;
    duration(now.saturating_sub(since_ms / 1000))
}

/// Maximum number of dead letters shown. `--json` has more, with their bodies.
const MAX_LETTERS_SHOWN: usize = 10;
