//! Snapshots, history windows, diffs, restores, forks and change feeds.
//!
//! These routes only read and write rows, so gateways answer them too. The workers `history` and `history-cuts` do the
//! background work. A *point* is a snapshot's name, or a time as `20261226t091500z` or by RFC 3339.

pub mod changes;
pub mod forks;
pub mod history;
pub mod named;
pub mod restores;

use holdfast_metadata::MetadataError;
use holdfast_metadata::model::Bucket;
use holdfast_types::Region;

use crate::Catalog;
use crate::error::AdminError;
use crate::route::Reply;

/// The most snapshots, histories or forks on a page.
const MAX_PAGE: usize = 500;

/// The bucket of this name. The error names it, because a request may have several.
async fn find_bucket(catalog: &Catalog, name: &str) -> Reply<Bucket> {
    let missing = || AdminError::not_found(format!("there is no bucket `{name}`"));
    if name.contains(char::is_control) {
        return Err(missing());
    }
    match catalog.metadata.bucket(name).await {
        Err(MetadataError::NoSuchBucket) => Err(missing()),
        found => Ok(found?),
    }
}

/// Parses the names of regions that snapshots are to be copied to, and checks that they exist.
async fn destinations(catalog: &Catalog, names: &[String]) -> Reply<Vec<Region>> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let known = catalog.regions().await?;
    let find = |name: &String| {
        let found = known.iter().find(|it| it.as_str() == name).cloned();
        found.ok_or_else(|| {
            AdminError::not_found(format!(
                "there is no region {name}: see `holdfast admin region list`"
            ))
        })
    };
    let mut regions = names.iter().map(find).collect::<Reply<Vec<Region>>>()?;
    regions.sort();
    regions.dedup();
    Ok(regions)
}

/// The parameter `after` of a list that is ordered by bucket name.
fn after_name(after: Option<&str>) -> Reply<&str> {
    match after {
        Some(name) if name.contains(char::is_control) => {
            Err(AdminError::invalid("`after` has a control character"))
        }
        after => Ok(after.unwrap_or_default()),
    }
}

/// Cuts `found`, which was read with a limit of `limit + 1`, to a page. Returns the position of the next page.
fn end_page<T>(found: &mut Vec<T>, limit: usize, position: fn(&T) -> String) -> Option<String> {
    let has_more = found.len() > limit;
    found.truncate(limit);
    found.last().filter(|_| has_more).map(position)
}
