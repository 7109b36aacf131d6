//! The `[[link]]` sections of a cluster file. A *link* is another S3 service, registered with its
//! address and a key. The secrets are read from separate files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use holdfast_admin_api::grants::GrantView;
use holdfast_admin_api::links::registry::LinkFields;
use holdfast_model::links::NO_KEY;
use holdfast_runtime::read_text;
use serde::{Deserialize, Deserializer};
use toml::Spanned;

use super::ClusterFile;
use super::values::Quantity;

/// `[[link]]`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct LinkEntry {
    pub(super) name: Spanned<String>,
    url: String,
    region: Option<String>,
    access_key: Option<String>,
    /// Whether requests are not signed.
    #[serde(default)]
    anonymous: bool,
    secret_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    addressing: Option<Addressing>,
    /// PEM text or a path. An empty string selects the system's certificates.
    ca: Option<String>,
    allow_private: Option<bool>,
    allow_loopback: Option<bool>,
    #[serde(default, deserialize_with = "limit")]
    limit: Option<u64>,
    parallel: Option<usize>,
    /// For each remote bucket, the account that may replicate to it, by name or id.
    grants: Option<BTreeMap<String, String>>,
    #[serde(skip)]
    secret: Option<String>,
    #[serde(skip)]
    token: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Addressing {
    Path,
    Virtual,
}

impl LinkEntry {
    pub(in crate::apply) fn name(&self) -> &str {
        self.name.get_ref()
    }

    pub(in crate::apply) fn grants(&self) -> Option<Vec<GrantView>> {
        let grant = |(bucket, account): (&String, &String)| GrantView {
            account: account.clone(),
            remote_bucket: Some(bucket.clone()),
        };
        Some(self.grants.as_ref()?.iter().map(grant).collect())
    }

    /// Returns the link's settings in the form that the server stores.
    pub(in crate::apply) fn fields(&self) -> LinkFields {
        LinkFields {
            url: Some(self.url.trim().trim_end_matches('/').to_owned()),
            region: self.region.clone(),
            access_key: self.access_key.clone(),
            secret_key: self.secret.clone(),
            session_token: self.token.clone(),
            virtual_hosted: self.addressing.map(|it| it == Addressing::Virtual),
            ca_pem: self.ca.clone(),
            allow_private: self.allow_private,
            allow_loopback: self.allow_loopback,
            bytes_per_second: self.limit,
            parallel: self.parallel,
        }
    }

    fn load(&mut self, folder: &Path) -> anyhow::Result<()> {
        let load = |file: &PathBuf| read(&folder.join(file));
        self.secret = self.secret_file.as_ref().map(load).transpose()?;
        self.token = self.token_file.as_ref().map(load).transpose()?;
        if self.anonymous {
            ensure!(
                self.access_key.is_none() && self.secret.is_none() && self.token.is_none(),
                "with `anonymous = true`, leave out `access_key`, `secret_file` and `token_file`"
            );
            (self.access_key, self.secret) = (Some(NO_KEY.to_owned()), Some(NO_KEY.to_owned()));
        }
        if let Some(ca) = self
            .ca
            .as_mut()
            .filter(|it| !it.is_empty() && !it.contains("-----BEGIN"))
        {
            *ca = read(&folder.join(&*ca))?;
        }
        Ok(())
    }
}

impl ClusterFile {
    /// Reads the files that the link entries refer to, relative to `folder`.
    pub(super) fn load_links(&mut self, folder: &Path) -> anyhow::Result<()> {
        for link in &mut self.link {
            link.load(folder)
                .with_context(|| format!("link {}", link.name()))?;
        }
        Ok(())
    }
}

pub(super) fn read(file: &Path) -> anyhow::Result<String> {
    let name = file.display();
    let text = read_text(file).with_context(|| format!("can't read {name}"))?;
    let text = text.trim();
    ensure!(!text.is_empty(), "{name} is empty");
    Ok(text.to_owned())
}

fn limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let limit = Quantity {
        expected: "a rate like \"50MiB\", or \"off\"",
        parse: crate::link::limit,
    };
    deserializer.deserialize_any(limit).map(Some)
}
