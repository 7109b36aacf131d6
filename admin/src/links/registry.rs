//! Links: other S3 services, each with a key. Changing one needs all rights, because it decides where objects go.

use std::sync::Arc;

use holdfast_links::Remote;
use holdfast_metadata::links::{Link, LinkSettings};
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::route::{Call, DoneView, Reply, done};
use crate::{Admin, api};

const DEFAULT_PARALLEL: usize = 16;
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
    /// Certificates to trust instead of the machine's.
    pub ca_pem: Option<String>,
    /// Whether the address may be in a private network.
    pub allow_private: Option<bool>,
    /// Whether the address may be a loopback address.
    pub allow_loopback: Option<bool>,
    /// The limit for background transfers; 0 for none.
    pub bytes_per_second: Option<u64>,
    /// Keys that are transferred at once. By default 16.
    pub parallel: Option<usize>,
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
}

impl LinkView {
    fn new(name: String, settings: LinkSettings) -> Self {
        let LinkSettings {
            url,
            region,
            access_key,
            bytes_per_second,
            parallel,
            ..
        } = settings;
        Self {
            name,
            url,
            region,
            access_key,
            bytes_per_second,
            parallel,
        }
    }
}

impl LinkFields {
    /// The settings and the secret, with the fields that are not given taken from `old`.
    fn resolve(self, old: Option<LinkSettings>) -> Reply<(LinkSettings, String)> {
        let old = old.unwrap_or(LinkSettings {
            region: "us-east-1".to_owned(),
            parallel: DEFAULT_PARALLEL,
            ..LinkSettings::default()
        });
        let settings = LinkSettings {
            url: self
                .url
                .unwrap_or(old.url)
                .trim()
                .trim_end_matches('/')
                .to_owned(),
            region: self.region.unwrap_or(old.region),
            access_key: self.access_key.unwrap_or(old.access_key),
            ca_pem: self.ca_pem.or(old.ca_pem),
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
        ] {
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
        Ok((
            settings,
            secret.ok_or_else(|| AdminError::invalid("the other store's secret key is missing"))?,
        ))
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
    fields.secret_key = fields
        .secret_key
        .or_else(|| admin.metadata.link_secret(&old));
    let (settings, secret) = fields.resolve(Some(old.settings))?;
    store(admin, &old.name, settings, secret).await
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
