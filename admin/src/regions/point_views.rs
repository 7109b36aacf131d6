//! Builds the API views of safe points, and of the snapshots that were kept when a region was lost.
//!
//! A *safe point* is a bucket's newest automatic snapshot whose objects are all stored in a given
//! region. When another region is given up as lost, the safe point is kept as a named snapshot,
//! called a *loss point*.

use std::collections::BTreeSet;

use holdfast_admin_api::regions::safe_points::{LossPointView, SafePointView};
use holdfast_metadata::Metadata;
use holdfast_metadata::snapshots::SafePoint;
use holdfast_types::Region;

use crate::http::listing::KeyFilter;
use crate::http::route::Reply;
use crate::snapshots::history::kept_view;

/// Returns the views of `points`, the oldest first.
pub(crate) async fn views(
    points: Vec<SafePoint>,
    damaged: &BTreeSet<(Region, String)>,
    filter: &mut KeyFilter<'_>,
) -> Reply<Vec<SafePointView>> {
    let mut views = Vec::new();
    for point in points {
        let mut waits_for = point
            .waits_for
            .as_deref()
            .map(|key| String::from_utf8_lossy(key).into_owned());
        if let Some(key) = &mut waits_for {
            filter.hide(&point.bucket, [key]).await?;
        }
        views.push(SafePointView {
            is_damaged: damaged.contains(&(point.region.clone(), point.bucket.clone())),
            lost: point.lost,
            bucket: point.bucket,
            region: point.region.to_string(),
            as_of_ms: point.as_of_ms,
            waits_for,
            is_outdated: point.is_outdated,
            dropped_ms: point.dropped_ms,
            kept: kept_view(point.kept),
            changes: point.changes,
        });
    }
    views.sort_by_key(|it| it.as_of_ms);
    Ok(views)
}

pub(super) async fn loss_views(metadata: &Metadata) -> Reply<Vec<LossPointView>> {
    let points = metadata.loss_points().await?.into_iter();
    Ok(points
        .map(|it| LossPointView {
            bucket: it.bucket,
            snapshot: it.snapshot,
            taken_ms: it.taken_ms,
            named_ms: it.named_ms,
            lost: it.lost,
            kept_bytes: it.kept_bytes,
            is_used: it.is_used,
        })
        .collect())
}
