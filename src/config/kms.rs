//! `[kms]`: the key service of SSE-KMS.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use holdfast_gateway::kms::{KeyFile, KeyService, Kms, KmsKeyName, Vault};
use holdfast_gateway::metrics::Metrics;
use holdfast_minio::StaticKey;
use holdfast_net::HttpUrl;
use serde::Deserialize;

use super::edge::wire;
use super::path_if_set;

const MAX_CACHE_SECONDS: u64 = 86_400;

/// `[kms]`. An empty string means unset.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct KmsConfig {
    /// A file with the keys, as an alternative to Vault.
    key_file: PathBuf,
    /// The address of Vault or OpenBao.
    vault_url: String,
    /// The mount path of Vault's transit engine.
    vault_mount: String,
    /// A file with the Vault token.
    pub(crate) vault_token_file: PathBuf,
    /// The CA certificates for verifying Vault.
    vault_ca_file: PathBuf,
    /// The key for requests and buckets that name none.
    default_key: String,
    /// How long unwrapped keys stay in memory.
    cache_seconds: u64,
    /// Whether this process may start without the key and token files.
    #[serde(skip)]
    pub(crate) is_optional: bool,
    /// MinIO's static key, which `holdfast server` uses if no other key service is configured.
    #[serde(skip)]
    minio_key: Option<StaticKey>,
}

impl Default for KmsConfig {
    fn default() -> Self {
        Self {
            key_file: PathBuf::new(),
            vault_url: String::new(),
            vault_mount: "transit".to_owned(),
            vault_token_file: PathBuf::new(),
            vault_ca_file: PathBuf::new(),
            default_key: String::new(),
            cache_seconds: 300,
            is_optional: false,
            minio_key: None,
        }
    }
}

impl KmsConfig {
    /// Validates the settings. An error includes the setting's name.
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        let (has_vault, has_file) = (
            self.vault()?.is_some(),
            path_if_set(&self.key_file).is_some(),
        );
        let (has_token, has_default) = (
            path_if_set(&self.vault_token_file).is_some(),
            !self.default_key.is_empty(),
        );
        let is_path = |it: char| it.is_ascii_alphanumeric() || "/-_.".contains(it);
        let is_mount =
            !self.vault_mount.trim_matches('/').is_empty() && self.vault_mount.chars().all(is_path);
        let faults = [
            (
                has_vault && has_file,
                "key_file",
                "can't be combined with kms.vault_url: choose one key service",
            ),
            (
                has_vault && !has_token,
                "vault_url",
                "needs kms.vault_token_file",
            ),
            (
                has_token && !has_vault,
                "vault_token_file",
                "needs kms.vault_url",
            ),
            (
                !is_mount,
                "vault_mount",
                "must be the path of a transit engine, such as `transit`",
            ),
            (
                has_default && !has_vault && !has_file,
                "default_key",
                "needs kms.key_file or kms.vault_url",
            ),
            (
                has_default && KmsKeyName::of_id(&self.default_key).is_none(),
                "default_key",
                KmsKeyName::RULE,
            ),
            (
                self.cache_seconds > MAX_CACHE_SECONDS,
                "cache_seconds",
                "must be at most a day",
            ),
        ];
        match faults.into_iter().find(|it| it.0) {
            Some((_, setting, reason)) => Err((setting, reason.to_owned())),
            None => Ok(()),
        }
    }

    /// Makes MinIO's static key the key service and the default key. Does nothing if a key service
    /// is configured, or if the key's name is not a valid KMS key name in Holdfast.
    pub(crate) fn use_minio_key_by_default(&mut self, key: &StaticKey) {
        if path_if_set(&self.key_file).is_none()
            && self.vault_url.trim().is_empty()
            && KmsKeyName::of_id(key.name()).is_some()
        {
            (self.default_key, self.minio_key) = (key.name().to_owned(), Some(key.clone()));
        }
    }

    /// Creates the key service from the local files. Vault is not called, so a server can start
    /// while it is down.
    pub(crate) fn service(&self) -> anyhow::Result<Option<Box<dyn KeyService>>> {
        if let Some(key) = &self.minio_key {
            let line = format!("{}:{}", key.name(), key.derived("holdfast kms key"));
            return Ok(Some(Box::new(KeyFile::of_variable(
                "MINIO_KMS_SECRET_KEY",
                line,
            )?)));
        }
        if let Some(file) = path_if_set(&self.key_file) {
            return Ok(Some(Box::new(
                KeyFile::open(file).context("can't use the key file")?,
            )));
        }
        let (Ok(Some(url)), Some(token_file)) = (self.vault(), path_if_set(&self.vault_token_file))
        else {
            return Ok(None);
        };
        Ok(Some(Box::new(Vault {
            wire: wire(&url, &self.vault_ca_file).context("kms.vault_ca_file")?,
            url,
            mount: self.vault_mount.clone(),
            token_file,
            is_token_optional: self.is_optional,
        })))
    }

    /// Returns the key service with its cache. Needs a Tokio runtime.
    pub(crate) fn open(&self, metrics: &Metrics) -> anyhow::Result<Option<Arc<Kms>>> {
        let default_key = Some(self.default_key.clone()).filter(|it| !it.is_empty());
        let cache_time = Duration::from_secs(self.cache_seconds);
        Ok(self
            .service()?
            .map(|it| Kms::new(it, default_key, cache_time, metrics.clone())))
    }

    fn vault(&self) -> Result<Option<HttpUrl>, (&'static str, String)> {
        let text = Some(self.vault_url.trim()).filter(|it| !it.is_empty());
        let invalid = |_| {
            (
                "vault_url",
                "must be an address like https://vault.example:8200".to_owned(),
            )
        };
        text.map(HttpUrl::parse).transpose().map_err(invalid)
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn errors_name_the_invalid_setting() {
        for (text, expected) in [
            (
                "vault_url = 'vault:8200'",
                "kms.vault_url: must be an address",
            ),
            ("vault_url = 'http://v'", "needs kms.vault_token_file"),
            (
                "vault_url = 'http://v'\nkey_file = 'k'",
                "choose one key service",
            ),
            ("default_key = 'a'", "needs kms.key_file or kms.vault_url"),
            (
                "key_file = 'k'\ndefault_key = 'a b'",
                "kms.default_key: a key's name",
            ),
            ("cache_seconds = '2d'", "at most a day"),
        ] {
            let message = Config::parse(&format!("[kms]\n{text}"))
                .unwrap_err()
                .to_string();
            assert!(message.contains(expected), "{message}");
        }
    }
}
