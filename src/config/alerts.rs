//! `[alerts]`: the webhook that receives the *findings*, the problems that `holdfast admin status`
//! reports.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use holdfast_admin::alerts::{AlertSettings, Alerts};
use holdfast_net::{HttpUrl, Poster};
use holdfast_runtime::read_text;
use serde::Deserialize;

use super::audit::webhook_poster;
use super::path_if_set;

/// The variable that overrides `webhook` and `webhook_file`.
pub(crate) const ALERTS_WEBHOOK: &str = "HOLDFAST_ALERTS_WEBHOOK";

/// `[alerts]`. An empty string means unset.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct AlertsConfig {
    webhook: String,
    /// A file with the URL, which is a secret for most chat services.
    webhook_file: PathBuf,
    token_file: PathBuf,
    ca_file: PathBuf,
    delay_seconds: u64,
}

impl Default for AlertsConfig {
    fn default() -> Self {
        Self {
            webhook: String::new(),
            webhook_file: PathBuf::new(),
            token_file: PathBuf::new(),
            ca_file: PathBuf::new(),
            delay_seconds: 60,
        }
    }
}

impl AlertsConfig {
    /// Validates the settings. An error includes the setting's name.
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        if !(1..=3600).contains(&self.delay_seconds) {
            return Err(("delay_seconds", "must be 1 to 3600".to_owned()));
        }
        match self.webhook.trim() {
            "" => Ok(()),
            _ if path_if_set(&self.webhook_file).is_some() => Err((
                "webhook_file",
                "can't be combined with alerts.webhook".to_owned(),
            )),
            url => HttpUrl::parse(url)
                .map(drop)
                .map_err(|it| ("webhook", it.to_string())),
        }
    }

    pub(crate) const fn delay(&self) -> Duration {
        Duration::from_secs(self.delay_seconds)
    }

    fn url(&self) -> anyhow::Result<Option<HttpUrl>> {
        let variable = std::env::var(ALERTS_WEBHOOK).unwrap_or_default();
        let (source, text) = match path_if_set(&self.webhook_file) {
            _ if !variable.trim().is_empty() => (ALERTS_WEBHOOK, variable),
            Some(file) => {
                let unreadable = || format!("alerts.webhook_file: can't read {}", file.display());
                (
                    "alerts.webhook_file",
                    read_text(&file).with_context(unreadable)?,
                )
            }
            None if self.webhook.trim().is_empty() => return Ok(None),
            None => ("alerts.webhook", self.webhook.clone()),
        };
        HttpUrl::parse(text.trim()).map(Some).context(source)
    }

    /// Creates the webhook client from the local files, without calling the webhook.
    pub(crate) fn poster(&self) -> anyhow::Result<Option<Poster>> {
        let poster = |url| webhook_poster("alerts", url, &self.token_file, &self.ca_file);
        self.url()?.map(poster).transpose()
    }

    /// Starts the alerts, or returns `None` if there is no webhook. `address` is the admin listener
    /// of a cluster's process.
    pub(crate) fn start(
        &self,
        data: &Path,
        address: Option<String>,
    ) -> anyhow::Result<Option<Alerts>> {
        Ok(self.poster()?.map(|poster| {
            Alerts::start(AlertSettings {
                poster,
                delay: self.delay(),
                host: crate::host::name().unwrap_or_else(|| "localhost".to_owned()),
                address,
                file: data.join("alerts.json"),
            })
        }))
    }
}
