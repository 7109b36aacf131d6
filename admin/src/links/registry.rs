//! Handlers that add, change, list and remove links. A *link* is another S3 service, registered
//! with its address and a key. Changing a link needs all rights, because it decides where objects
//! go.

use std::sync::Arc;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::grants::GrantsView;
use holdfast_admin_api::links::registry::{
    DEFAULT_PARALLEL, DEFAULT_REGION, LinkFields, LinkView, LinksView, SecretComparisonView,
};
use holdfast_links::{NO_KMS_KEY, Remote, is_volume};
use holdfast_metadata::grants::GrantKind;
use holdfast_metadata::links::{Link, LinkSettings};
use holdfast_model::bucket_name::is_remote_name;
use holdfast_model::links::NO_KEY;
use sha2::{Digest as _, Sha256};

use crate::grants;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, done, handlers};
use crate::state::Admin;

const MAX_PARALLEL: usize = 256;
/// Minimum rate of each transfer in bytes per second. Stores close slower connections as stalled.
const MIN_RATE_PER_KEY: u64 = 8 << 10;

handlers!(Admin: list, add, update, compare_secret, change_grants, remove);

async fn link_view(admin: &Admin, name: String, settings: LinkSettings) -> Reply<LinkView> {
    Ok(LinkView {
        grants: grants::views(admin, GrantKind::Link, &name).await?,
        name,
        url: settings.url,
        region: settings.region,
        access_key: settings.access_key,
        bytes_per_second: settings.bytes_per_second,
        parallel: settings.parallel,
        is_temporary: settings.is_temporary,
        virtual_hosted: settings.is_virtual_hosted,
        ca_pem: settings.ca_pem,
        allow_private: settings.allow_private,
        allow_loopback: settings.allow_loopback,
    })
}

/// Returns the link's settings and secret. Omitted fields are taken from `old`.
fn resolve_fields(fields: LinkFields, old: Option<LinkSettings>) -> Reply<(LinkSettings, String)> {
    let old = old.unwrap_or(LinkSettings {
        region: DEFAULT_REGION.to_owned(),
        parallel: DEFAULT_PARALLEL,
        ..LinkSettings::default()
    });
    let token = fields.session_token.filter(|it| !it.is_empty());
    let mut settings = LinkSettings {
        is_temporary: token.is_some(),
        is_virtual_hosted: fields.virtual_hosted.unwrap_or(old.is_virtual_hosted),
        url: fields
            .url
            .unwrap_or(old.url)
            .trim()
            .trim_end_matches('/')
            .to_owned(),
        region: fields.region.unwrap_or(old.region),
        access_key: fields.access_key.unwrap_or(old.access_key),
        ca_pem: fields.ca_pem.or(old.ca_pem).filter(|it| !it.is_empty()),
        allow_private: fields.allow_private.unwrap_or(old.allow_private),
        allow_loopback: fields.allow_loopback.unwrap_or(old.allow_loopback),
        bytes_per_second: fields
            .bytes_per_second
            .or(old.bytes_per_second)
            .filter(|it| *it > 0),
        parallel: fields.parallel.unwrap_or(old.parallel),
    };
    let is_volume = is_volume(&settings.url);
    if is_volume {
        settings.access_key = NO_KEY.to_owned();
    }
    for (what, text) in (!is_volume)
        .then_some(("address", &settings.url))
        .into_iter()
        .chain([
            ("region", &settings.region),
            ("access key", &settings.access_key),
        ])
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
    let secret = fields.secret_key.filter(|it| !it.is_empty());
    let secret = secret.or_else(|| is_volume.then(|| NO_KMS_KEY.to_owned()));
    let secret = secret.or_else(|| (settings.access_key == NO_KEY).then(|| NO_KEY.to_owned()));
    let mut secret =
        secret.ok_or_else(|| AdminError::invalid("the other store's secret key is missing"))?;
    secret.extend(token.map(|it| format!("\n{it}")));
    Ok((settings, secret))
}

/// Connects to the remote service without storing a link.
pub(super) async fn open_remote(fields: LinkFields) -> Reply<Arc<Remote>> {
    let (settings, secret) = resolve_fields(fields, None)?;
    Ok(Remote::open(settings, secret).await?)
}

async fn find(admin: &Admin, name: &str) -> Reply<Option<Link>> {
    if !is_remote_name(name) {
        return Err(AdminError::invalid(
            "a link's name has 1 to 255 letters, digits, `-`, `.` and `_`",
        ));
    }
    Ok(admin.metadata.links(Some(name)).await?.pop())
}

pub(crate) async fn require(admin: &Admin, name: &str) -> Reply<Link> {
    let missing = || {
        AdminError::not_found(format!(
            "there is no link {name}: see `holdfast admin link list`"
        ))
    };
    find(admin, name).await?.ok_or_else(missing)
}

async fn list(admin: &Admin, _: &Call<api::ListLinks>) -> Reply<LinksView> {
    let mut links = Vec::new();
    for link in admin.metadata.links(None).await? {
        links.push(link_view(admin, link.name, link.settings).await?);
    }
    Ok(LinksView { links })
}

async fn add(admin: &Admin, call: &Call<api::AddLink>) -> Reply<LinkView> {
    let name = &call.params.name;
    let old = find(admin, name).await?.map(|it| it.settings);
    let (settings, secret) = resolve_fields(call.body()?, old.clone())?;
    if old.is_some_and(|old| old.url != settings.url || old.access_key != settings.access_key) {
        return Err(AdminError::conflict(format!(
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
    let (settings, secret) = resolve_fields(fields, Some(old.settings))?;
    store(admin, &old.name, settings, secret).await
}

async fn compare_secret(
    admin: &Admin,
    call: &Call<api::CompareLinkSecret>,
) -> Reply<SecretComparisonView> {
    let link = require(admin, &call.params.name).await?;
    let stored = admin.metadata.link_secret(&link);
    let (_, given) = resolve_fields(call.body()?, Some(link.settings))?;
    // Compare hashes, so that the timing reveals nothing about the secret.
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
    let remote = Remote::open(settings.clone(), secret.clone()).await?;
    if settings.access_key != NO_KEY || is_volume(&settings.url) {
        // No store lists its buckets without a key, so only a link with one can be tested.
        remote.buckets().await?;
    } else if !admin.metadata.is_upgraded().await? {
        return Err(AdminError::conflict(
            "processes of an older release may still run, and they can't use a link without a key: upgrade them all first",
        ));
    }
    admin
        .metadata
        .put_link(name, settings.clone(), secret)
        .await?;
    tracing::info!(link = name, url = settings.url, "stored a link");
    link_view(admin, name.to_owned(), settings).await
}

async fn change_grants(admin: &Admin, call: &Call<api::ChangeLinkGrants>) -> Reply<GrantsView> {
    call.audit_body();
    let name = require(admin, &call.params.name).await?.name;
    grants::change(admin, GrantKind::Link, &name, call.body()?).await
}

async fn remove(admin: &Admin, call: &Call<api::RemoveLink>) -> Reply<DoneView> {
    let name = require(admin, &call.params.name).await?.name;
    admin.metadata.remove_link(&name).await?;
    done(format!("removed link {name}"))
}
