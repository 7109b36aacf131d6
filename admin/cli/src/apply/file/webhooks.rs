//! The `[[webhook]]` sections of a cluster file. The tokens are read from separate files.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use holdfast_admin_api::grants::GrantView;
use holdfast_admin_api::webhooks::{CreateWebhook, EventFormat, SaslMechanism, WebhookOptions};
use serde::Deserialize;
use toml::Spanned;

use super::ClusterFile;
use super::links::read;

/// `[[webhook]]`. The entry replaces every setting but an omitted secret.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct WebhookEntry {
    pub(super) name: Spanned<String>,
    url: String,
    /// An empty path removes the token.
    token_file: Option<PathBuf>,
    #[serde(default)]
    format: EventFormat,
    #[serde(default)]
    tls: bool,
    /// A file, or the PEM text itself.
    ca: Option<String>,
    /// The same.
    client_cert: Option<String>,
    client_key_file: Option<PathBuf>,
    user: Option<String>,
    #[serde(default)]
    sasl: SaslMechanism,
    #[serde(default)]
    allow_private: bool,
    #[serde(default)]
    allow_loopback: bool,
    #[serde(default)]
    allow_link_local: bool,
    /// The accounts that may use the webhook, by name or id.
    grants: Option<Vec<String>>,
    #[serde(skip)]
    token: Option<String>,
    #[serde(skip)]
    client_key: Option<String>,
}

impl WebhookEntry {
    pub(in crate::apply) fn name(&self) -> &str {
        self.name.get_ref()
    }

    pub(in crate::apply) fn grants(&self) -> Option<Vec<GrantView>> {
        let grant = |account: &String| GrantView {
            account: account.clone(),
            remote_bucket: None,
        };
        Some(self.grants.as_ref()?.iter().map(grant).collect())
    }

    fn load(&mut self, folder: &Path) -> anyhow::Result<()> {
        let load = |file: &PathBuf| match file.as_os_str().is_empty() {
            true => Ok(String::new()),
            false => read(&folder.join(file)),
        };
        self.token = self.token_file.as_ref().map(load).transpose()?;
        self.client_key = self.client_key_file.as_ref().map(load).transpose()?;
        for pem in [&mut self.ca, &mut self.client_cert].into_iter().flatten() {
            if !pem.contains("-----BEGIN") {
                *pem = load(&PathBuf::from(pem.as_str()))?;
            }
        }
        Ok(())
    }

    pub(in crate::apply) fn request(&self) -> CreateWebhook {
        let text = |it: &Option<String>| it.clone().filter(|it| !it.is_empty());
        CreateWebhook {
            name: self.name().to_owned(),
            url: self.url.clone(),
            token: self.token.clone(),
            client_secret_key: self.client_key.clone(),
            options: WebhookOptions {
                format: self.format,
                tls: self.tls,
                ca_pem: text(&self.ca),
                client_cert_pem: text(&self.client_cert),
                user: text(&self.user),
                sasl: self.sasl,
            },
            allow_private: self.allow_private,
            allow_loopback: self.allow_loopback,
            allow_link_local: self.allow_link_local,
        }
    }
}

impl ClusterFile {
    /// Reads the files that the webhook entries refer to, relative to `folder`.
    pub(super) fn load_webhooks(&mut self, folder: &Path) -> anyhow::Result<()> {
        for webhook in &mut self.webhook {
            let loaded = webhook.load(folder);
            loaded.with_context(|| format!("webhook {}", webhook.name()))?;
        }
        Ok(())
    }
}
