//! Links: other S3 services, each with a key. Changing one needs all rights, because it decides where objects go.

use std::sync::Arc;

use holdfast_links::Remote;
use holdfast_metadata::links::{Link, LinkSettings};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::route::{Call, DoneView, Reply, done};
use crate::{Admin, api};

/// The `region` of a link that names none.
pub const DEFAULT_REGION: &str = "us-east-1";
/// Likewise its `parallel`.
pub const DEFAULT_PARALLEL: usize = 16;
const MAX_PARALLEL: usize = 256;
/// With less for each transfer, stores close connections as stalled.
const MIN_RATE_PER_KEY: u64 = 8 << 10;

endpoints! {
    /// Lists the links, without their secrets.
    ListLinks: GET "/admin/v1/links",
        () => LinksView, list;
    /// Adds a link, after a test request. If it exists with the same address and key, it is updated.
    AddLink(name): PUT "/admin/v1/links/{name}",
        LinkFields => LinkView, add, all_rights(), slow();
    /// Changes the given fields of a link.
    UpdateLink(name): POST "/admin/v1/links/{name}",
        LinkFields => LinkView, update, all_rights(), slow();
    /// Reports whether a link has this `secret_key` and `session_token`. It changes nothing.
    CompareLinkSecret(name): POST "/admin/v1/links/{name}/compare-secret",
        LinkFields => SecretComparisonView, compare_secret, all_rights();
    /// Removes a link that no bucket uses.
    RemoveLink(name): DELETE "/admin/v1/links/{name}",
        () => DoneView, remove, all_rights();
}

/// The settings of a link. A new one needs `url`, `access_key` and `secret_key`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct LinkFields {
    /// The address of the service's S3 API, without a bucket.
    pub url: Option<String>,
    /// The region of signatures. By default `us-east-1`.
    pub region: Option<String>,
    /// The key at that service.
    pub access_key: Option<String>,
    /// Its secret.
    pub secret_key: Option<String>,
    /// The token of a temporary key. A `secret_key` without it is a permanent one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_token: Option<String>,
    /// Whether requests go to `BUCKET.HOST`. By default the bucket is in the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtual_hosted: Option<bool>,
    /// Certificates to trust instead of the machine's; empty for none.
    pub ca_pem: Option<String>,
    /// Whether the address may be in a private network.
    pub allow_private: Option<bool>,
    /// Whether the address may be a loopback address.
    pub allow_loopback: Option<bool>,
    /// The limit for background transfers; 0 for none.
    pub bytes_per_second: Option<u64>,
    /// The most keys that are transferred at once. By default 16.
    pub parallel: Option<usize>,
}

/// The result of a comparison with a link's secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SecretComparisonView {
    /// False also if the stored secret can't be decrypted.
    pub is_equal: bool,
}

/// All links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LinksView {
    /// By name.
    pub links: Vec<LinkView>,
}

/// A link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LinkView {
    /// Its name in replication rules.
    pub name: String,
    /// The address of the service.
    pub url: String,
    /// The region of signatures.
    pub region: String,
    /// The key at that service.
    pub access_key: String,
    /// The limit for background transfers.
    pub bytes_per_second: Option<u64>,
    /// Keys that are transferred at once.
    pub parallel: usize,
    /// Whether the key is a temporary one.
    #[serde(default)]
    pub is_temporary: bool,
    /// Whether requests go to `BUCKET.HOST`.
    #[serde(default)]
    pub virtual_hosted: bool,
    /// Certificates that are trusted instead of the machine's.
    pub ca_pem: Option<String>,
    /// Whether the address may be in a private network. Older servers don't report it.
    pub allow_private: Option<bool>,
    /// Whether the address may be a loopback address. Older servers don't report it.
    pub allow_loopback: Option<bool>,
}

impl LinkView {
    fn new(name: String, settings: LinkSettings) -> Self {
        Self {
            name,
            url: settings.url,
            region: settings.region,
            access_key: settings.access_key,
            bytes_per_second: settings.bytes_per_second,
            parallel: settings.parallel,
            is_temporary: settings.is_temporary,
            virtual_hosted: settings.is_virtual_hosted,
            ca_pem: settings.ca_pem,
            allow_private: Some(settings.allow_private),
            allow_loopback: Some(settings.allow_loopback),
        }
    }
}

impl LinkFields {
    /// The settings and the secret, with the fields that are not given taken from `old`.
    fn resolve(self, old: Option<LinkSettings>) -> Reply<(LinkSettings, String)> {
        let old = old.unwrap_or(LinkSettings {
            region: DEFAULT_REGION.to_owned(),
            parallel: DEFAULT_PARALLEL,
            ..LinkSettings::default()
        });
        let token = self.session_token.filter(|it| !it.is_empty());
        let settings = LinkSettings {
            is_temporary: token.is_some(),
            is_virtual_hosted: self.virtual_hosted.unwrap_or(old.is_virtual_hosted),
            url: self
                .url
                .unwrap_or(old.url)
                .trim()
                .trim_end_matches('/')
                .to_owned(),
            region: self.region.unwrap_or(old.region),
            access_key: self.access_key.unwrap_or(old.access_key),
            ca_pem: self.ca_pem.or(old.ca_pem).filter(|it| !it.is_empty()),
            allow_private: self.allow_private.unwrap_or(old.allow_private),
            allow_loopback: self.allow_loopback.unwrap_or(old.allow_loopback),
            bytes_per_second: self
                .bytes_per_second
                .or(old.bytes_per_second)
                .filter(|it| *it > 0),
            parallel: self.parallel.unwrap_or(old.parallel),
        };
        for (what, text) in [
            ("address", &settings.url),
            ("region", &settings.region),
            ("access key", &settings.access_key),
        ]
        .into_iter()
        .chain(token.iter().map(|it| ("session token", it)))
        {
            if text.is_empty() || !text.bytes().all(|b| b.is_ascii_graphic()) {
                return Err(AdminError::invalid(format!(
                    "the other store's {what} is missing, or has a space or a character that is not ASCII"
                )));
            }
        }
        if !(1..=MAX_PARALLEL).contains(&settings.parallel) {
            return Err(AdminError::invalid(format!(
                "`parallel` must be between 1 and {MAX_PARALLEL}"
            )));
        }
        if settings
            .bytes_per_second
            .is_some_and(|rate| rate < MIN_RATE_PER_KEY * settings.parallel as u64)
        {
            return Err(AdminError::invalid(
                "the limit must leave 8 KiB a second for each parallel transfer: raise it, or lower `parallel`",
            ));
        }
        let secret = self.secret_key.filter(|it| !it.is_empty());
        let mut secret =
            secret.ok_or_else(|| AdminError::invalid("the other store's secret key is missing"))?;
        secret.extend(token.map(|it| format!("\n{it}")));
        Ok((settings, secret))
    }

    /// The service, without storing a link.
    pub(super) async fn open(self) -> Reply<Arc<Remote>> {
        let (settings, secret) = self.resolve(None)?;
        Ok(Remote::open(settings, secret).await?)
    }
}

async fn find(admin: &Admin, name: &str) -> Reply<Option<Link>> {
    if !(1..=255).contains(&name.len())
        || !name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b))
    {
        return Err(AdminError::invalid(
            "a link's name has 1 to 255 letters, digits, `-`, `.` and `_`",
        ));
    }
    Ok(admin.metadata.links(Some(name)).await?.pop())
}

pub(super) async fn require(admin: &Admin, name: &str) -> Reply<Link> {
    let missing = || {
        AdminError::not_found(format!(
            "there is no link {name}: see `holdfast admin link list`"
        ))
    };
    find(admin, name).await?.ok_or_else(missing)
}

async fn list(admin: &Admin, _: &Call<api::ListLinks>) -> Reply<LinksView> {
    let links = admin.metadata.links(None).await?.into_iter();
    Ok(LinksView {
        links: links
            .map(|it| LinkView::new(it.name, it.settings))
            .collect(),
    })
}

async fn add(admin: &Admin, call: &Call<api::AddLink>) -> Reply<LinkView> {
    let name = &call.params.name;
    let old = find(admin, name).await?.map(|it| it.settings);
    let (settings, secret) = call.body()?.resolve(old.clone())?;
    if old.is_some_and(|old| old.url != settings.url || old.access_key != settings.access_key) {
        return Err(AdminError::exists(format!(
            "link {name} has another address or key: choose another name, or use `holdfast admin link update`"
        )));
    }
    store(admin, name, settings, secret).await
}

async fn update(admin: &Admin, call: &Call<api::UpdateLink>) -> Reply<LinkView> {
    let (old, mut fields) = (require(admin, &call.params.name).await?, call.body()?);
    if fields.secret_key.is_none()
        && let Some(secret) = admin.metadata.link_secret(&old)
    {
        let (secret_key, token) = old.settings.split_secret(&secret);
        fields.secret_key = Some(secret_key.to_owned());
        fields.session_token = fields.session_token.or(token.map(str::to_owned));
    }
    let (settings, secret) = fields.resolve(Some(old.settings))?;
    store(admin, &old.name, settings, secret).await
}

async fn compare_secret(
    admin: &Admin,
    call: &Call<api::CompareLinkSecret>,
) -> Reply<SecretComparisonView> {
    let link = require(admin, &call.params.name).await?;
    let stored = admin.metadata.link_secret(&link);
    let (_, given) = call.body()?.resolve(Some(link.settings))?;
    // Digests, so that the time of the comparison says nothing about the secret.
    Ok(SecretComparisonView {
        is_equal: stored.map(Sha256::digest) == Some(Sha256::digest(given)),
    })
}

async fn store(
    admin: &Admin,
    name: &str,
    settings: LinkSettings,
    secret: String,
) -> Reply<LinkView> {
    Remote::open(settings.clone(), secret.clone())
        .await?
        .buckets()
        .await?;
    admin
        .metadata
        .put_link(name, settings.clone(), secret)
        .await?;
    tracing::info!(link = name, url = settings.url, "stored a link");
    Ok(LinkView::new(name.to_owned(), settings))
}

async fn remove(admin: &Admin, call: &Call<api::RemoveLink>) -> Reply<DoneView> {
    let name = require(admin, &call.params.name).await?.name;
    admin.metadata.remove_link(&name).await?;
    done(format!("removed link {name}"))
}
