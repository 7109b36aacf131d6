//! Handlers that list the differences between a bucket and another store, and resolve them in
//! favour of one side.
//!
//! A *difference* is a key or setting that differs from an import's source or from a replication
//! destination, and waits for the operator's choice. A *mirror* is the route that sends an imported
//! bucket's changes back to its source.

use holdfast_admin_api::api;
use holdfast_admin_api::links::differences::{
    DifferencesView, LinkDifferenceView, Resolution, ResolvedView,
};
use holdfast_metadata::links::{Choice, DifferenceKind, DifferenceRecord, Pair, Subject};

use super::imports::cursor;
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::listing::LIST_BUCKET;
use crate::http::route::{Call, Reply, handlers, page_limit};
use crate::snapshots::{find_bucket, truncate_page};

const MAX_PAGE: usize = 500;

handlers!(Catalog: list, resolve);

/// The other store in a comparison: the source of a bucket's import, or one of its replication
/// destinations.
struct Side {
    pair: Pair,
    destination: Option<String>,
    /// Whether the destination is a bucket of this store.
    is_local: bool,
    /// Whether this side is the source of the import, or the mirror to that source.
    is_import: bool,
}

type Entry<'a> = (&'a Side, DifferenceRecord);

/// Returns the bucket's import source, then its destinations in the order of their routes' ids.
async fn sides(catalog: &Catalog, name: &str) -> Reply<Vec<Side>> {
    let bucket = find_bucket(catalog, name).await?.id;
    let mut sides = vec![Side {
        pair: Pair::import(bucket),
        destination: None,
        is_local: false,
        is_import: true,
    }];
    let routes = catalog.metadata.routes(Some(bucket)).await?;
    sides.extend(routes.iter().map(|it| Side {
        pair: it.pair(),
        destination: Some(it.plan.destination.to_string()),
        is_local: it.plan.destination.link.is_none(),
        is_import: it.plan.is_mirror(),
    }));
    Ok(sides)
}

impl Side {
    /// Returns the text that orders the sides, and that a cursor uses to name one.
    fn position(&self) -> String {
        self.pair.route.unwrap_or_default().to_string()
    }
}

/// Returns one page of the differences of all `sides`, and the cursor of the next page.
async fn page<'a>(
    catalog: &Catalog,
    sides: &'a [Side],
    after: Option<&str>,
    limit: usize,
) -> Reply<(Vec<Entry<'a>>, Option<String>)> {
    let (cursor_position, subject) = cursor::<(String, Subject)>(after)?.unzip();
    let mut found = Vec::new();
    for side in sides {
        let position = Some(side.position());
        if position >= cursor_position && found.len() <= limit {
            let after = subject.as_ref().filter(|_| position == cursor_position);
            let records = catalog
                .metadata
                .differences(side.pair, after, limit + 1 - found.len())
                .await?;
            found.extend(records.into_iter().map(|it| (side, it)));
        }
    }
    let next = truncate_page(&mut found, limit, |(side, last)| {
        serde_json::json!([side.position(), last.difference.subject]).to_string()
    });
    Ok((found, next))
}

async fn list(catalog: &Catalog, call: &Call<api::ListLinkDifferences>) -> Reply<DifferencesView> {
    let mut sides = sides(catalog, &call.params.name).await?;
    sides.retain(|it| it.is_import || call.params.only_import.is_none());
    call.caller()?
        .authorize_listing(&catalog.metadata, &call.params.name, &[], &[])
        .await?;
    // The differences can name keys that only the destination has. So if a destination is a bucket
    // of this store, the caller must not be denied listing it either.
    let mut filter = call.caller()?.key_filter(&catalog.metadata);
    for side in &sides {
        if let Some(name) = &side.destination
            && side.is_local
            && filter.is_denied(name).await?
        {
            return Err(call.caller()?.listing_refusal(name, LIST_BUCKET));
        }
    }
    let limit = page_limit(call.params.limit.as_deref(), MAX_PAGE, MAX_PAGE)?;
    let (found, next) = page(catalog, &sides, call.params.after.as_deref(), limit).await?;
    Ok(DifferencesView {
        differences: found.into_iter().map(view).collect(),
        next,
    })
}

fn view((side, record): Entry<'_>) -> LinkDifferenceView {
    let (key, setting) = match record.difference.subject {
        Subject::Key(key) => (Some(key), None),
        Subject::Setting(name) => (None, Some(name)),
    };
    LinkDifferenceView {
        destination: side.destination.clone(),
        key,
        setting,
        kind: record.difference.kind,
        reason: record.difference.reason,
        keep: record.choice,
        at_ms: record.at_ms,
    }
}

async fn resolve(catalog: &Catalog, call: &Call<api::ResolveDifferences>) -> Reply<ResolvedView> {
    let (name, request) = (&call.params.name, call.body()?);
    call.audit_body();
    let mut sides = sides(catalog, name).await?;
    sides.retain(|it| it.is_import || !request.only_import);
    sides.retain(|it| request.destination.is_none() || it.destination == request.destination);
    if sides.is_empty() {
        return Err(AdminError::not_found(format!(
            "bucket {name} has no such destination: see `holdfast admin link status {name}`"
        )));
    }
    if request.keep == Choice::There
        && sides.iter().filter(|it| it.destination.is_some()).count() > 1
    {
        return Err(AdminError::invalid(format!(
            "bucket {name} has several destinations: name the one to keep with --destination"
        )));
    }
    let (mut found, next) = select(catalog, name, &sides, &request).await?;
    let (total, mut chosen) = (found.len() as u64, 0);
    found.retain(|(side, it)| match (it.difference.kind, request.keep) {
        (DifferenceKind::LeftOut, Choice::There) => side.destination.is_none(),
        (DifferenceKind::LeftOut | DifferenceKind::OnlyThere, Choice::Here) => false,
        _ => true,
    });
    for entries in found
        .chunk_by(|a, b| a.0.pair == b.0.pair)
        .collect::<Vec<_>>()
    {
        let (pair, differences) = (
            entries[0].0.pair,
            entries.iter().map(|it| it.1.difference.clone()).collect(),
        );
        chosen += catalog
            .metadata
            .choose(pair, differences, request.keep)
            .await?;
        if pair.route.is_none() {
            catalog.metadata.apply_import_choices(pair.bucket).await?;
        }
    }
    Ok(ResolvedView {
        chosen,
        skipped: total - chosen,
        next,
    })
}

/// Returns the differences that `request` names: one key, one setting, or a page of all.
async fn select<'a>(
    catalog: &Catalog,
    name: &str,
    sides: &'a [Side],
    request: &Resolution,
) -> Reply<(Vec<Entry<'a>>, Option<String>)> {
    let subject = match (request.key.clone(), request.setting.clone(), request.all) {
        (Some(key), None, false) => Subject::Key(key),
        (None, Some(setting), false) => Subject::Setting(setting),
        (None, None, true) => {
            let (mut found, next) =
                page(catalog, sides, request.after.as_deref(), MAX_PAGE).await?;
            found.retain(|it| it.1.choice != Some(Choice::Both));
            return Ok((found, next));
        }
        _ => {
            return Err(AdminError::invalid(
                "give exactly one of `key`, `setting` and `all`",
            ));
        }
    };
    let mut found = Vec::new();
    for side in sides {
        found.extend(
            catalog
                .metadata
                .difference(side.pair, &subject)
                .await?
                .map(|it| (side, it)),
        );
    }
    if found.is_empty() {
        let command = if request.only_import {
            "import"
        } else {
            "link"
        };
        return Err(AdminError::not_found(format!(
            "bucket {name} has no such conflict: see `holdfast admin {command} conflicts {name}`"
        )));
    }
    Ok((found, None))
}
