//! Handlers that create, change, show, test and delete webhooks. A webhook's secrets are stored but never
//! shown.

pub(crate) mod dead_letters;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DeletedView;
use holdfast_admin_api::grants::GrantsView;
use holdfast_admin_api::links::registry::SecretComparisonView;
use holdfast_admin_api::webhooks::{
    CreateWebhook, EventFormat, WebhookStatusView, WebhookTestView, WebhookView, WebhooksView,
    webhook_arn,
};
use holdfast_macros::boxed;
use holdfast_metadata::MetadataError;
use holdfast_metadata::events::{Webhook, WebhookBacklog, WebhookDetail, WebhookSecrets};
use holdfast_metadata::grants::GrantKind;
use holdfast_workers::{Notifier, check_webhook};
use sha2::{Digest as _, Sha256};

use crate::grants;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, deleted, handlers};
use crate::maintenance::workers::lease_holder;
use crate::state::Admin;

handlers!(Admin: list, create, update, compare_token, show, change_grants, delete, test);

async fn list(admin: &Admin, _: &Call<api::ListWebhooks>) -> Reply<WebhooksView> {
    let (mut webhooks, backlogs) = (Vec::new(), admin.metadata.webhook_backlogs().await?);
    for webhook in admin.metadata.webhooks().await? {
        webhooks.push(admin.webhook_view(webhook, &backlogs).await?);
    }
    Ok(WebhooksView {
        webhooks,
        delivered_by: lease_holder(&admin.metadata, Notifier::NAME).await?,
    })
}

async fn create(admin: &Admin, call: &Call<api::CreateWebhook>) -> Reply<WebhookView> {
    // The error for an unparsable body does not quote the body, which may hold the token.
    let webhook = admin.create_webhook(call.body()?).await?;
    admin.webhook_view(webhook, &[]).await
}

async fn update(admin: &Admin, call: &Call<api::UpdateWebhook>) -> Reply<WebhookView> {
    let old = admin.webhook(&call.params.webhook).await?;
    admin.update_webhook(old, call.body()?).await?;
    let changed = admin.webhook(&call.params.webhook).await?;
    admin
        .webhook_view(changed, &admin.metadata.webhook_backlogs().await?)
        .await
}

async fn compare_token(
    admin: &Admin,
    call: &Call<api::CompareWebhookToken>,
) -> Reply<SecretComparisonView> {
    let stored = admin.webhook(&call.params.webhook).await?.secrets;
    let request: CreateWebhook = call.body()?;
    // Compare hashes, so that the timing reveals nothing about the secrets.
    let digests = |it: WebhookSecrets| {
        [it.token, it.client_key].map(|it| Sha256::digest(it.unwrap_or_default()))
    };
    Ok(SecretComparisonView {
        is_equal: stored.is_some_and(|it| digests(secrets_of(&request, it.clone())) == digests(it)),
    })
}

/// Applies a request to the `old` secrets: an omitted secret stays, and an empty one is removed.
fn secrets_of(request: &CreateWebhook, old: WebhookSecrets) -> WebhookSecrets {
    let merge = |new: &Option<String>, old| new.clone().or(old).filter(|it| !it.is_empty());
    WebhookSecrets {
        token: merge(&request.token, old.token),
        client_key: merge(&request.client_secret_key, old.client_key),
    }
}

/// Checks a request, and returns the webhook that it describes.
async fn webhook_of(
    request: CreateWebhook,
    secrets: Option<WebhookSecrets>,
    (number, created_ms): (u64, u64),
) -> Result<Webhook, AdminError> {
    check(&request)?;
    let webhook = Webhook {
        name: request.name,
        number,
        detail: WebhookDetail {
            url: request.url,
            allow_private: request.allow_private,
            allow_loopback: request.allow_loopback,
            allow_link_local: request.allow_link_local,
            created_ms,
            options: request.options,
        },
        secrets,
    };
    let checked = check_webhook(&webhook).await;
    checked.map_err(|error| AdminError::invalid(error.to_string()))?;
    Ok(webhook)
}

async fn show(admin: &Admin, call: &Call<api::GetWebhook>) -> Reply<WebhookStatusView> {
    let found = admin.webhook(&call.params.webhook).await?;
    let letters = admin
        .metadata
        .dead_letters(&found.consumer(), SHOWN_LETTERS)
        .await?;
    Ok(WebhookStatusView {
        webhook: admin
            .webhook_view(found, &admin.metadata.webhook_backlogs().await?)
            .await?,
        dead_letters: dead_letters::views(admin, call.caller()?, letters).await?,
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

    /// Creates or changes the webhook that MinIO's variables describe.
    ///
    /// # Errors
    /// A message for the operator.
    #[boxed]
    pub async fn put_minio_target(&self, request: CreateWebhook) -> Result<(), String> {
        let all = self
            .metadata
            .webhooks()
            .await
            .map_err(|it| it.to_string())?;
        let result = match all.into_iter().find(|it| it.name == request.name) {
            None => self.create_webhook(request).await.map(drop),
            Some(old) if old.detail.options.format == EventFormat::Minio => {
                self.update_webhook(old, request).await
            }
            // Its receiver may depend on AWS's format.
            Some(_) => Err(AdminError::conflict(
                "a webhook of that name has AWS's format: give it the format minio, or remove the variables",
            )),
        };
        result.map_err(|error| error.message)
    }

    async fn create_webhook(&self, request: CreateWebhook) -> Result<Webhook, AdminError> {
        let secrets = secrets_of(&request, WebhookSecrets::default());
        let webhook = webhook_of(request, Some(secrets), (0, self.clock.now_ms())).await?;
        if self.metadata.webhooks().await?.len() >= MAX_WEBHOOKS {
            return Err(AdminError::conflict(format!(
                "the limit of {MAX_WEBHOOKS} webhooks is reached: remove one first"
            )));
        }
        match self.metadata.create_webhook(webhook.clone()).await {
            Ok(number) => {
                tracing::info!(webhook = webhook.name, "created a webhook");
                Ok(Webhook { number, ..webhook })
            }
            Err(MetadataError::Exists(_)) => Err(AdminError::conflict(format!(
                "webhook {} already exists",
                webhook.name
            ))),
            Err(error) => Err(error.into()),
        }
    }

    async fn update_webhook(
        &self,
        old: Webhook,
        mut request: CreateWebhook,
    ) -> Result<(), AdminError> {
        request.name.clone_from(&old.name);
        let secrets = match request.token.is_some() || request.client_secret_key.is_some() {
            true => Some(secrets_of(
                &request,
                old.secrets.clone().unwrap_or_default(),
            )),
            false => old.secrets.clone(),
        };
        let mut new = webhook_of(request, secrets, (old.number, old.detail.created_ms)).await?;
        if new != old {
            // Keep the stored secrets, so that a concurrent change of them is not undone.
            new.secrets.take_if(|it| old.secrets.as_ref() == Some(&*it));
            self.metadata.update_webhook(new).await?;
            tracing::info!(webhook = old.name, "changed a webhook");
        }
        Ok(())
    }

    async fn webhook_view(
        &self,
        webhook: Webhook,
        backlogs: &[WebhookBacklog],
    ) -> Reply<WebhookView> {
        let backlog = backlogs.iter().find(|it| it.webhook == webhook.name);
        let grants = grants::views(self, GrantKind::Webhook, &webhook.name).await?;
        let mut deliveries = self.webhooks.list().into_iter();
        let delivery = deliveries.find(|delivery| delivery.name == webhook.name);
        Ok(WebhookView {
            arn: webhook_arn(&webhook.name),
            name: webhook.name,
            url: webhook.detail.url,
            has_token: webhook.secrets.is_none_or(|it| it.token.is_some()),
            options: webhook.detail.options,
            seconds_left: backlog.map(|it| it.seconds_left(self.metadata.now_ms())),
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
    let options = &request.options;
    let is_line = |text: &String| text.len() <= 1024 && !text.contains(char::is_control);
    if !request.token.iter().chain(&options.user).all(is_line) {
        return Err(AdminError::invalid(
            "a token, password or user is one line of at most 1024 bytes",
        ));
    }
    let pems = [
        &options.ca_pem,
        &options.client_cert_pem,
        &request.client_secret_key,
    ];
    if pems.into_iter().flatten().any(|it| it.len() > MAX_PEM_LEN) {
        return Err(AdminError::invalid(
            "a certificate or key is longer than 32 KiB: leave out the certificates that are not needed",
        ));
    }
    let mut shown = pems[..2].iter().copied().flatten();
    if shown.any(|it| it.contains("PRIVATE KEY")) {
        return Err(AdminError::invalid(
            "a certificate's file also has a private key, which would be shown: give the key a file of its own",
        ));
    }
    let has_key = request
        .client_secret_key
        .as_ref()
        .is_some_and(|it| !it.is_empty());
    if has_key && options.client_cert_pem.is_none() {
        return Err(AdminError::invalid("the client key needs its certificate"));
    }
    Ok(())
}

/// Maximum length of a PEM text. The delivering worker reads all webhooks each second.
const MAX_PEM_LEN: usize = 32 << 10;
/// Maximum number of webhooks. Each has its own reader of the change log.
const MAX_WEBHOOKS: usize = 100;
/// Maximum number of dead letters (events that the webhook refused) in a webhook's status.
const SHOWN_LETTERS: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_and_tokens_are_rejected() {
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
        for token in ["a\r\nx: y", "a\0b", &"x".repeat(1025)] {
            let refused = with(&|request| request.token = Some(token.to_owned())).unwrap_err();
            assert!(!refused.contains(token), "{refused}");
        }
    }
}
