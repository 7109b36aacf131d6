//! The `[[webhook]]` sections of a cluster file. The tokens are read from separate files.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use holdfast_admin_api::grants::GrantView;
use holdfast_admin_api::webhooks::CreateWebhook;
use serde::Deserialize;
use toml::Spanned;

use super::ClusterFile;
use super::links::read;

/// `[[webhook]]`. The entry replaces the URL and all `allow_*` flags.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct WebhookEntry {
    pub(super) name: Spanned<String>,
    url: String,
    /// An empty path removes the token.
    token_file: Option<PathBuf>,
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

    pub(in crate::apply) fn request(&self) -> CreateWebhook {
        CreateWebhook {
            name: self.name().to_owned(),
            url: self.url.clone(),
            token: self.token.clone(),
            allow_private: self.allow_private,
            allow_loopback: self.allow_loopback,
            allow_link_local: self.allow_link_local,
        }
    }
}

impl ClusterFile {
    /// Reads the files that the webhook entries refer to, relative to `folder`.
    pub(super) fn load_webhooks(&mut self, folder: &Path) -> anyhow::Result<()> {
        let load = |file: &PathBuf| match file.as_os_str().is_empty() {
            true => Ok(String::new()),
            false => read(&folder.join(file)),
        };
        for webhook in &mut self.webhook {
            let token = webhook.token_file.as_ref().map(load).transpose();
            webhook.token = token.with_context(|| format!("webhook {}", webhook.name()))?;
        }
        Ok(())
    }
}
