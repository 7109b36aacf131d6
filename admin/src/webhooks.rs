//! Handlers that create, change, show, test and delete webhooks. A webhook's token is stored but never
//! shown.
//!
//! A forbidden address is refused here if the URL has it literally. If a host name resolves to such
//! an address, the connection is refused later.

pub(crate) mod dead_letters;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DeletedView;
use holdfast_admin_api::grants::GrantsView;
use holdfast_admin_api::links::registry::SecretComparisonView;
use holdfast_admin_api::webhooks::{
    CreateWebhook, WebhookStatusView, WebhookTestView, WebhookView, WebhooksView, webhook_arn,
};
use holdfast_metadata::MetadataError;
use holdfast_metadata::events::{Webhook, WebhookDetail};
use holdfast_metadata::grants::GrantKind;
use holdfast_net::{Allowance, HttpUrl};
use holdfast_workers::Notifier;
use sha2::{Digest as _, Sha256};

use crate::grants;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, deleted, handlers};
use crate::maintenance::workers::lease_holder;
use crate::state::Admin;

handlers!(Admin: list, create, update, compare_token, show, change_grants, delete, test);

async fn list(admin: &Admin, _: &Call<api::ListWebhooks>) -> Reply<WebhooksView> {
    let mut webhooks = Vec::new();
    for webhook in admin.metadata.webhooks().await? {
        webhooks.push(admin.webhook_view(webhook).await?);
    }
    Ok(WebhooksView {
        webhooks,
        delivered_by: lease_holder(&admin.metadata, Notifier::NAME).await?,
    })
}

async fn create(admin: &Admin, call: &Call<api::CreateWebhook>) -> Reply<WebhookView> {
    // The error for an unparsable body does not quote the body, which may hold the token.
    let request: CreateWebhook = call.body()?;
    check(&request)?;
    let mut webhook = webhook_of(request, 0, admin.clock.now_ms());
    if admin.metadata.webhooks().await?.len() >= MAX_WEBHOOKS {
        return Err(AdminError::conflict(format!(
            "the limit of {MAX_WEBHOOKS} webhooks is reached: remove one first"
        )));
    }
    match admin.metadata.create_webhook(webhook.clone()).await {
        Ok(number) => {
            tracing::info!(webhook = webhook.name, "created a webhook");
            webhook.number = number;
            admin.webhook_view(webhook).await
        }
        Err(MetadataError::Exists(_)) => Err(AdminError::conflict(format!(
            "webhook {} already exists",
            webhook.name
        ))),
        Err(error) => Err(error.into()),
    }
}

async fn update(admin: &Admin, call: &Call<api::UpdateWebhook>) -> Reply<WebhookView> {
    let old = admin.webhook(&call.params.webhook).await?;
    let request = CreateWebhook {
        name: old.name,
        ..call.body()?
    };
    check(&CreateWebhook {
        token: request.token.clone().filter(|it| !it.is_empty()),
        ..request.clone()
    })?;
    let new = webhook_of(request, old.number, old.detail.created_ms);
    admin.metadata.update_webhook(new).await?;
    tracing::info!(webhook = call.params.webhook, "changed a webhook");
    let changed = admin.webhook(&call.params.webhook).await?;
    admin.webhook_view(changed).await
}

async fn compare_token(
    admin: &Admin,
    call: &Call<api::CompareWebhookToken>,
) -> Reply<SecretComparisonView> {
    let stored = admin.webhook(&call.params.webhook).await?.token;
    // Compare hashes, so that the timing reveals nothing about the token.
    let [stored, given] =
        [stored, call.body()?.token].map(|it| Sha256::digest(it.unwrap_or_default()));
    Ok(SecretComparisonView {
        is_equal: stored == given,
    })
}

fn webhook_of(request: CreateWebhook, number: u64, created_ms: u64) -> Webhook {
    Webhook {
        name: request.name,
        number,
        detail: WebhookDetail {
            url: request.url,
            allow_private: request.allow_private,
            allow_loopback: request.allow_loopback,
            allow_link_local: request.allow_link_local,
            created_ms,
        },
        token: request.token,
    }
}

async fn show(admin: &Admin, call: &Call<api::GetWebhook>) -> Reply<WebhookStatusView> {
    let found = admin.webhook(&call.params.webhook).await?;
    let letters = admin
        .metadata
        .dead_letters(&found.consumer(), SHOWN_LETTERS)
        .await?;
    Ok(WebhookStatusView {
        webhook: admin.webhook_view(found).await?,
        dead_letters: dead_letters::views(letters, call.caller()?.key_filter(&admin.metadata))
            .await?,
        delivered_by: lease_holder(&admin.metadata, Notifier::NAME).await?,
    })
}

async fn change_grants(admin: &Admin, call: &Call<api::ChangeWebhookGrants>) -> Reply<GrantsView> {
    call.audit_body();
    let name = admin.webhook(&call.params.webhook).await?.name;
    grants::change(admin, GrantKind::Webhook, &name, call.body()?).await
}

async fn delete(admin: &Admin, call: &Call<api::DeleteWebhook>) -> Reply<DeletedView> {
    let name = call.params.webhook.as_str();
    if let Some(bucket) = admin.metadata.delete_webhook(name).await? {
        return Err(AdminError::conflict(format!(
            "bucket {bucket} sends events to {name}: change its notification configuration first"
        )));
    }
    tracing::info!(webhook = name, "a webhook was removed");
    deleted(name)
}

async fn test(admin: &Admin, call: &Call<api::TestWebhook>) -> Reply<WebhookTestView> {
    let webhook = call.params.webhook.clone();
    let error = admin.webhooks.test(&webhook).await?.err();
    Ok(WebhookTestView {
        webhook,
        taken: error.is_none(),
        error: error.map(|it| it.to_string()),
    })
}

impl Admin {
    /// Returns the webhook with this name, or a not-found error.
    pub(super) async fn webhook(&self, name: &str) -> Result<Webhook, AdminError> {
        let all = self.metadata.webhooks().await?;
        let found = all.into_iter().find(|hook| hook.name == name);
        Ok(found.ok_or(MetadataError::NotFound("webhook"))?)
    }

    async fn webhook_view(&self, webhook: Webhook) -> Reply<WebhookView> {
        let grants = grants::views(self, GrantKind::Webhook, &webhook.name).await?;
        let mut deliveries = self.webhooks.list().into_iter();
        let delivery = deliveries.find(|delivery| delivery.name == webhook.name);
        Ok(WebhookView {
            arn: webhook_arn(&webhook.name),
            name: webhook.name,
            url: webhook.detail.url,
            has_token: webhook.token.is_some(),
            allow_private: webhook.detail.allow_private,
            allow_loopback: webhook.detail.allow_loopback,
            allow_link_local: webhook.detail.allow_link_local,
            created_ms: webhook.detail.created_ms,
            grants,
            delivery,
        })
    }
}

fn check(request: &CreateWebhook) -> Result<(), AdminError> {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    if !(1..=64).contains(&request.name.len()) || !request.name.bytes().all(is_plain) {
        return Err(AdminError::invalid(
            "a webhook's name is 1 to 64 letters, digits, `.`, `_` or `-`",
        ));
    }
    let is_token = |token: &String| {
        (1..=1024).contains(&token.len()) && token.bytes().all(|b| b.is_ascii_graphic())
    };
    if !request.token.as_ref().is_none_or(is_token) {
        return Err(AdminError::invalid(
            "a token is 1 to 1024 printable ASCII characters without spaces",
        ));
    }
    let url = HttpUrl::parse(&request.url)
        .map_err(|error| AdminError::invalid(format!("the address can't be used: {error}")))?;
    let allowance = Allowance {
        private: request.allow_private,
        loopback: request.allow_loopback,
        link_local: request.allow_link_local,
    };
    if url.ip().is_some_and(|ip| !allowance.admits(ip)) {
        return Err(AdminError::invalid(format!(
            "{} is a blocked address: if this is intended, allow its address range \
             (allow_private, allow_loopback or allow_link_local)",
            url.host()
        )));
    }
    Ok(())
}

/// Maximum number of webhooks. Each has its own reader of the change log.
const MAX_WEBHOOKS: usize = 100;
/// Maximum number of dead letters (events that the webhook refused) in a webhook's status.
const SHOWN_LETTERS: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_tokens_and_urls_are_rejected() {
        let good = CreateWebhook {
            name: "hook".to_owned(),
            url: "https://events.example/hook".to_owned(),
            token: Some("secret-token".to_owned()),
            ..CreateWebhook::default()
        };
        let with = |change: &dyn Fn(&mut CreateWebhook)| {
            let mut request = good.clone();
            change(&mut request);
            check(&request).map_err(|error| error.message)
        };
        assert_eq!(with(&|_| {}), Ok(()));
        for name in ["", "a b", "a/b", "a:b", "é", &"x".repeat(65)] {
            assert!(
                with(&|request| request.name = name.to_owned()).is_err(),
                "{name}"
            );
        }
        for token in ["", "a b", "a\r\nx: y", "é", &"x".repeat(1025)] {
            let refused = with(&|request| request.token = Some(token.to_owned())).unwrap_err();
            assert!(token.is_empty() || !refused.contains(token), "{refused}");
        }
        for url in [
            "",
            "ftp://h/",
            "http://u:p@h/",
            "http://127.0.0.1/",
            "http://[::1]/",
            "http://10.0.0.1/",
            "http://169.254.169.254/latest/meta-data/",
            "http://0.0.0.0/",
        ] {
            assert!(
                with(&|request| request.url = url.to_owned()).is_err(),
                "{url}"
            );
        }
        for (url, allow) in [
            ("http://127.0.0.1/", "loopback"),
            ("http://10.0.0.1/", "private"),
            ("http://169.254.169.254/", "link-local"),
        ] {
            let allowed = with(&|request| {
                request.url = url.to_owned();
                request.allow_loopback = allow == "loopback";
                request.allow_private = allow == "private";
                request.allow_link_local = allow == "link-local";
            });
            assert_eq!(allowed, Ok(()), "{url}");
        }
    }
}
