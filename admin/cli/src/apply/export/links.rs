//! The `[[link]]` and `[[webhook]]` entries of an export, without their secrets. A *link* is another
//! S3 service, registered with its address and a key.

use std::collections::BTreeMap;

use holdfast_admin_api::api;
use holdfast_admin_api::links::caches::CacheView;
use holdfast_admin_api::links::registry::{DEFAULT_PARALLEL, DEFAULT_REGION, LinkView};
use holdfast_model::links::NO_KEY;
use toml::Value;

use super::document::{Document, Entry, duration, list, size, table};
use super::string_table;
use crate::Admin;

impl Admin {
    /// Exports the links. If the access key may not list them, only warns.
    pub(super) async fn export_links(&self, file: &mut Document) -> anyhow::Result<()> {
        let Some(view) = self.fetch_if_allowed(api::ListLinks).await? else {
            eprintln!("warning: the export has no links, because this key lacks admin:ListLinks");
            return Ok(());
        };
        for link in view.links {
            file.push(entry(link)?);
        }
        Ok(())
    }

    /// Returns the `cache` of each bucket that is one. If the access key may not list them, only
    /// warns.
    pub(super) async fn cache_values(&self) -> anyhow::Result<BTreeMap<String, Value>> {
        let response = self.client.send(api::ListCaches).await?;
        if response.is_forbidden() {
            eprintln!(
                "warning: the export shows caches as ordinary buckets, because this key lacks admin:ListCaches"
            );
        }
        // A process of an older release lacks the route. No cache can exist while it runs.
        if response.is_forbidden() || response.is_not_found() {
            return Ok(BTreeMap::new());
        }
        let view = response.error_for_status()?.json()?;
        let value = |it: CacheView| {
            let is_renamed = it.source_bucket != it.bucket;
            let max_stale = Some(it.max_stale_seconds).filter(|it| *it > 0);
            let fields = [
                ("link", Some(it.link.into())),
                ("bucket", is_renamed.then(|| it.source_bucket.into())),
                ("budget", Some(size(it.budget_bytes))),
                ("max_stale", max_stale.map(duration)),
            ];
            (it.bucket, table(fields))
        };
        Ok(view.caches.into_iter().map(value).collect())
    }

    /// Exports the webhooks. If the access key may not list them, only warns.
    pub(super) async fn export_webhooks(&self, file: &mut Document) -> anyhow::Result<()> {
        let Some(view) = self.fetch_if_allowed(api::ListWebhooks).await? else {
            eprintln!(
                "warning: the export has no webhooks, because this key lacks admin:ListWebhooks"
            );
            return Ok(());
        };
        for webhook in view.webhooks {
            let comment = match (webhook.has_token, &webhook.options.client_cert_pem) {
                (true, Some(_)) => Some(
                    "To create this webhook in another store, add token_file and client_key_file.",
                ),
                (true, None) => Some("To create this webhook in another store, add token_file."),
                (false, Some(_)) => {
                    Some("To create this webhook in another store, add client_key_file.")
                }
                (false, None) => None,
            };
            let mut entry = Entry::named("webhook", &webhook.name)
                .with("url", Some(webhook.url))
                .with("allow_private", webhook.allow_private.then_some(true))
                .with("allow_loopback", webhook.allow_loopback.then_some(true))
                .with("allow_link_local", webhook.allow_link_local.then_some(true))
                .with(
                    "grants",
                    list(webhook.grants.into_iter().map(|it| it.account)),
                );
            for (name, value) in crate::webhook::option_values(&webhook.options) {
                entry = match name {
                    "tls" => entry.with(name, Some(true)),
                    _ => entry.with(name, Some(value)),
                };
            }
            file.push(entry.with_comment(comment));
        }
        Ok(())
    }
}

fn entry(link: LinkView) -> anyhow::Result<Entry> {
    let parallel = Some(link.parallel).filter(|it| *it != DEFAULT_PARALLEL);
    let comment = match link.is_temporary {
        true => "To create this link in another store, add access_key, secret_file and token_file.",
        false => "To create this link in another store, add secret_file.",
    };
    // A link to MinIO's folders has no key either.
    let is_anonymous = link.access_key == NO_KEY && !link.url.starts_with('/');
    let grants = link.grants.into_iter();
    let grants: BTreeMap<String, String> = grants
        .filter_map(|it| Some((it.remote_bucket?, it.account)))
        .collect();
    Ok(Entry::named("link", &link.name)
        .with("url", Some(link.url))
        .with(
            "region",
            Some(link.region).filter(|it| it != DEFAULT_REGION),
        )
        .with(
            "access_key",
            (!link.is_temporary && !is_anonymous).then_some(link.access_key),
        )
        .with("anonymous", is_anonymous.then_some(true))
        .with("addressing", link.virtual_hosted.then_some("virtual"))
        .with("ca", link.ca_pem)
        .with("allow_private", link.allow_private.then_some(true))
        .with("allow_loopback", link.allow_loopback.then_some(true))
        .with("limit", link.bytes_per_second.map(size))
        .with("parallel", parallel.map(u32::try_from).transpose()?)
        .with("grants", string_table(&grants))
        .with_comment((!is_anonymous).then_some(comment)))
}
