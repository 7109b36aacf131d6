//! The sections of a cluster file for temporary credentials: roles and OpenID Connect providers.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::anyhow;
use holdfast_admin_api::iam::roles::{RoleSettings, web_identity_trust};
use holdfast_identity::arn::provider_name;
use holdfast_identity::limits::MAX_SESSION_SECONDS;
use holdfast_identity::{AccessPolicy, PolicyKind};
use holdfast_model::oidc::{MAX_KEY_LIFETIME_SECONDS, OidcSettings};
use serde::{Deserialize, Deserializer};
use toml::Spanned;

use super::iam::load;
use super::values::Quantity;
use super::{ClusterFile, HolderEntry, invalid_at};
use crate::iam::document::read_text;
use crate::text::invalid::Invalid;
use crate::text::units;

/// `[[role]]`. An omitted setting is left unchanged.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct RoleEntry {
    pub(in crate::apply) name: Spanned<String>,
    pub(in crate::apply) account: Option<String>,
    policies: Option<Vec<String>>,
    pub(super) inline: Option<BTreeMap<String, String>>,
    trust: Option<String>,
    /// An alternative to `trust`, used together with `subjects` or `groups`.
    issuer: Option<String>,
    #[serde(default)]
    subjects: Vec<String>,
    #[serde(default)]
    groups: Vec<String>,
    /// Copied from the issuer's `[[oidc_provider]]` entry in the same file.
    #[serde(skip)]
    groups_claim: Option<String>,
    description: Option<String>,
    #[serde(default, deserialize_with = "max_session")]
    max_session: Option<u32>,
}

/// `[[oidc_provider]]`. The entry replaces all settings of the provider.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct ProviderEntry {
    pub(in crate::apply) issuer: Spanned<String>,
    pub(in crate::apply) account: Option<String>,
    #[serde(default)]
    audiences: Vec<String>,
    ca: Option<String>,
    keys_url: Option<String>,
    token_file: Option<String>,
    console_client: Option<String>,
    client_secret_file: Option<String>,
    #[serde(default)]
    scopes: Vec<String>,
    groups_claim: Option<String>,
    #[serde(default)]
    subject_claims: Vec<String>,
    #[serde(default)]
    userinfo: bool,
    /// The policies of each group.
    #[serde(default)]
    groups: BTreeMap<String, Vec<String>>,
    #[serde(default, deserialize_with = "key_lifetime")]
    key_lifetime: Option<u32>,
    #[serde(default)]
    private_network: bool,
}

impl RoleEntry {
    /// Returns the fields that a role has in common with users and groups.
    pub(in crate::apply) fn holder(&self) -> HolderEntry {
        HolderEntry {
            name: self.name.clone(),
            account: self.account.clone(),
            groups: None,
            keys: None,
            policies: self.policies.clone(),
            inline: self.inline.clone(),
        }
    }

    pub(in crate::apply) fn settings(&self) -> RoleSettings {
        let issuer_trust = self.issuer.as_ref().map(|it| {
            web_identity_trust(
                it,
                &self.subjects,
                &self.groups,
                self.groups_claim.as_deref(),
            )
        });
        RoleSettings {
            trust: issuer_trust.or_else(|| self.trust.clone()),
            description: self.description.clone(),
            max_session_seconds: self.max_session,
        }
    }

    fn check(&self) -> Result<(), String> {
        let has_subjects = !self.subjects.is_empty() || !self.groups.is_empty();
        match (&self.issuer, &self.trust) {
            (Some(_), Some(_)) => Err("give either `trust` or `issuer`".to_owned()),
            (Some(_), None) if !has_subjects => {
                Err("`issuer` needs `subjects` or `groups`: otherwise anyone with a token could assume the role".to_owned())
            }
            (Some(issuer), None) => {
                let trust = web_identity_trust(issuer, &self.subjects, &self.groups, None);
                AccessPolicy::parse(&trust, PolicyKind::Trust).map(drop).map_err(|error| error.to_string())
            }
            (None, _) if has_subjects => Err("`subjects` and `groups` need an `issuer`".to_owned()),
            (None, _) => Ok(()),
        }
    }
}

impl ProviderEntry {
    pub(in crate::apply) fn settings(&self) -> OidcSettings {
        let entry = self.clone();
        OidcSettings {
            issuer: entry.issuer.into_inner(),
            audiences: entry.audiences,
            ca: entry.ca,
            keys_url: entry.keys_url,
            token_file: entry.token_file,
            console_client: entry.console_client,
            client_secret_file: entry.client_secret_file,
            scopes: entry.scopes,
            groups_claim: entry.groups_claim,
            subject_claims: entry.subject_claims,
            userinfo: entry.userinfo,
            groups: entry.groups,
            key_lifetime_seconds: entry.key_lifetime,
            private_network: entry.private_network,
        }
    }
}

impl ClusterFile {
    pub(super) fn check_roles(&self, text: &str) -> Result<(), Invalid> {
        for role in &self.role {
            role.check()
                .map_err(|reason| invalid_at(text, &role.name, reason))?;
        }
        let is_url = |it: &str| it.starts_with("https://") || it.starts_with("http://");
        match self
            .oidc_provider
            .iter()
            .find(|it| !is_url(it.issuer.get_ref()))
        {
            Some(it) => Err(invalid_at(
                text,
                &it.issuer,
                "`issuer` is a URL, such as https://id.example.com".to_owned(),
            )),
            None => Ok(()),
        }
    }

    /// Replaces the file names of trust policies and certificates by the files' contents. A role
    /// that names an issuer gets the `groups_claim` of that provider.
    pub(super) fn load_trust(&mut self, folder: &Path) -> anyhow::Result<()> {
        for role in &mut self.role {
            let name = role.issuer.as_deref().map(provider_name);
            let provider = self.oidc_provider.iter().find(|it| {
                it.account == role.account && name == Some(provider_name(it.issuer.get_ref()))
            });
            role.groups_claim = provider.and_then(|it| it.groups_claim.clone());
            if let Some(trust) = &mut role.trust {
                let title = format!("trust of role {}", role.name.get_ref());
                load(&title, trust, folder, PolicyKind::Trust, &mut self.warnings)?;
            }
        }
        for provider in &mut self.oidc_provider {
            if let Some(ca) = provider.ca.as_mut().filter(|it| !it.contains("-----BEGIN")) {
                let issuer = provider.issuer.get_ref();
                *ca = read_text(&folder.join(&*ca))
                    .map_err(|error| anyhow!("ca of {issuer}: {error:#}"))?;
            }
        }
        Ok(())
    }
}

pub(super) fn key_lifetime<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<u32>, D::Error> {
    let seconds = deserializer.deserialize_any(Quantity {
        expected: "a duration like \"30d\"",
        parse: |text| Ok(units::seconds(text)?),
    })?;
    match u32::try_from(seconds) {
        Ok(seconds) if seconds <= MAX_KEY_LIFETIME_SECONDS => Ok(Some(seconds)),
        _ => Err(serde::de::Error::custom("key_lifetime is at most 365 days")),
    }
}

fn max_session<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u32>, D::Error> {
    let seconds = deserializer.deserialize_any(Quantity {
        expected: "a duration like \"4h\"",
        parse: |text| Ok(units::seconds(text)?),
    })?;
    match u32::try_from(seconds) {
        Ok(seconds) if MAX_SESSION_SECONDS.contains(&seconds) => Ok(Some(seconds)),
        _ => Err(serde::de::Error::custom(
            "max_session must be from 1 to 12 hours",
        )),
    }
}
