//! The changes of a bucket: the diff between two points, and the change feed. Both reveal keys, sizes and ETags, so
//! the caller must be allowed to list the whole bucket.
//!
//! A *point* is a snapshot's name, or a time within the history window.

use holdfast_admin_api::api;
use holdfast_admin_api::snapshots::changes::{
    DiffEntryView, DiffObjectView, DiffView, Difference, FeedView,
};
use holdfast_gateway::access::lost_protection;
use holdfast_metadata::model::Version;
use holdfast_metadata::snapshots::{DiffCursor, DiffEntry, FeedCursor, Point};

use super::find_bucket;
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers, page_limit};

handlers!(Catalog: diff, feed);

/// Maximum number of changes that one page examines.
const MAX_CHANGES: usize = 1000;

fn diff_entry_view(entry: DiffEntry) -> DiffEntryView {
    let object = |version: Version| DiffObjectView {
        size: version.size,
        etag: version.etag,
        last_modified_ms: version.last_modified_ms,
    };
    let both = entry.from.iter().zip(&entry.to);
    let lost = both.flat_map(|(from, to)| lost_protection(&from.attributes, &to.attributes));
    DiffEntryView {
        protections: lost.map(str::to_owned).collect(),
        key: String::from_utf8_lossy(&entry.key).into_owned(),
        change: match (&entry.from, &entry.to) {
            (None, _) => Difference::Added,
            (_, None) => Difference::Removed,
            _ => Difference::Changed,
        },
        from: entry.from.map(object),
        to: entry.to.map(object),
    }
}

async fn diff(catalog: &Catalog, call: &Call<api::ListDifferences>) -> Reply<DiffView> {
    let params = &call.params;
    let limit = page_limit(params.limit.as_deref(), MAX_CHANGES, MAX_CHANGES)?;
    let Some(from) = &params.from else {
        return Err(AdminError::invalid(
            "the parameter `from` is required: a snapshot's name or a time",
        ));
    };
    let from = Point::parse(from)?;
    let to = params.to.as_deref().map(Point::parse).transpose()?;
    let after = params.after.as_deref().map(DiffCursor::parse).transpose()?;
    let prefix = params.prefix.as_deref().unwrap_or_default().as_bytes();
    let bucket = find_bucket(catalog, &params.bucket).await?;
    let (metadata, points) = (&catalog.metadata, (&from, to.as_ref()));
    call.caller()?
        .authorize_listing(
            metadata,
            &bucket.name,
            &["s3:ListBucket"],
            &["holdfast:ReadHistory"],
        )
        .await?;
    let page = metadata.diff(&bucket, points, prefix, after.as_ref(), limit);
    let page = page.await?;
    Ok(DiffView {
        entries: page.entries.into_iter().map(diff_entry_view).collect(),
        next: page.next.map(|next| next.to_string()),
    })
}

async fn feed(catalog: &Catalog, call: &Call<api::ListChanges>) -> Reply<FeedView> {
    let params = &call.params;
    let limit = page_limit(params.limit.as_deref(), MAX_CHANGES, MAX_CHANGES)?;
    let after = params.after.as_deref().map(FeedCursor::parse).transpose()?;
    let bucket = find_bucket(catalog, &params.bucket).await?;
    call.caller()?
        .authorize_listing(
            &catalog.metadata,
            &bucket.name,
            &["s3:ListBucket"],
            &["holdfast:ReadChanges"],
        )
        .await?;
    let page = catalog.metadata.feed(&bucket, after, limit).await?;
    Ok(FeedView {
        changes: page.changes.into_iter().map(Into::into).collect(),
        next: page.next.to_string(),
        has_more: page.has_more,
    })
}
