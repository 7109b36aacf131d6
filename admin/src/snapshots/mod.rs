//! Snapshots, history windows, diffs, restores, forks and change feeds.
//!
//! These routes only read and write metadata rows, so gateways handle them too. The workers
//! `history` and `history-cuts` do the background work. A *point* is a snapshot's name, or a time
//! written as `20261226t091500z` or in RFC 3339.

pub(crate) mod changes;
pub(crate) mod forks;
pub(crate) mod history;
pub(crate) mod named;
pub(crate) mod restores;

use holdfast_erasure::forecast::what_if::Writes;
use holdfast_metadata::MetadataError;
use holdfast_metadata::model::Bucket;
use holdfast_types::Region;

use crate::catalog::{Catalog, find_region};
use crate::http::error::AdminError;
use crate::http::route::Reply;
use crate::storage::placement::shortfall;

/// Maximum number of snapshots, histories or forks per page.
const MAX_PAGE: usize = 500;

/// Returns the bucket with this name. The error includes the name, because a request may refer to
/// several buckets.
pub(crate) async fn find_bucket(catalog: &Catalog, name: &str) -> Reply<Bucket> {
    if name.contains(char::is_control) {
        return Err(bucket_error(name, MetadataError::NoSuchBucket));
    }
    let found = catalog.metadata.bucket(name).await;
    found.map_err(|error| bucket_error(name, error))
}

/// Converts the error of a bucket's lookup, and names the bucket if it does not exist.
pub(crate) fn bucket_error(name: &str, error: MetadataError) -> AdminError {
    match error {
        MetadataError::NoSuchBucket => {
            AdminError::not_found(format!("there is no bucket `{name}`"))
        }
        error => error.into(),
    }
}

/// Parses the names of regions that snapshots are to be copied to, and checks that they exist.
async fn destinations(catalog: &Catalog, names: &[String]) -> Reply<Vec<Region>> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let known = catalog.regions().await?;
    let find = |name: &String| find_region(&known, name);
    let mut regions = names.iter().map(find).collect::<Reply<Vec<Region>>>()?;
    regions.sort();
    regions.dedup();
    Ok(regions)
}

/// Refuses a region whose drives can't hold the bucket's layouts: a copy to it would never be complete.
async fn check_drives(catalog: &Catalog, bucket: &Bucket, regions: &[Region]) -> Reply<()> {
    if regions.is_empty() {
        return Ok(());
    }
    let policy = catalog.policy(&bucket.policy).await?;
    let drives = catalog.recorded_drives_as_if_healthy().await?;
    for region in regions {
        if let Some(shortfall_text) = shortfall(&policy, region, &drives, Writes::Whole) {
            return Err(AdminError::invalid(format!(
                "region {region} can't hold the objects of bucket {}: {shortfall_text}; add drives there first",
                bucket.name
            )));
        }
    }
    Ok(())
}

/// Validates the parameter `after` of a list that is ordered by bucket name.
fn after_name(after: Option<&str>) -> Reply<&str> {
    match after {
        Some(name) if name.contains(char::is_control) => {
            Err(AdminError::invalid("`after` has a control character"))
        }
        after => Ok(after.unwrap_or_default()),
    }
}

/// Truncates `found`, which was read with a limit of `limit + 1`, to one page. Returns the cursor
/// of the next page.
pub(crate) fn truncate_page<T>(
    found: &mut Vec<T>,
    limit: usize,
    position: fn(&T) -> String,
) -> Option<String> {
    let has_more = found.len() > limit;
    found.truncate(limit);
    found.last().filter(|_| has_more).map(position)
}
