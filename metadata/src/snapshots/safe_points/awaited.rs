//! Finds the objects that the check of the next safe point is waiting for. A region's copy worker
//! copies them first.
//!
//! A *safe point* is the newest cut of a bucket whose objects have all reached a region. The *next*
//! safe point is a later cut (a numbered, consistent state of the bucket) whose objects are still
//! arriving.

use holdfast_types::Region;

use super::advance::{OBJECTS_AT_ONCE, Progress};
use crate::error::Result;
use crate::model::{BucketId, Version};
use crate::snapshots::copies;
use crate::snapshots::cuts::Cut;
use crate::sql::{Tx, values};

pub(crate) struct Awaited {
    /// The next page of objects that the check examines. Some may have arrived already.
    pub(crate) objects: Vec<Version>,
    /// Whether the check covers all keys, and not only those written since the point.
    pub(crate) is_whole_bucket: bool,
}

/// Returns the awaited objects, or `None` if no cut is pending. The result only prioritizes copies,
/// so it needs neither a database snapshot nor a confirmed cut.
pub(crate) async fn objects(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    region: &Region,
) -> Result<Option<Awaited>> {
    let sql = "SELECT next_cut, CASE WHEN is_outdated = 0 THEN cut END, progress FROM safe_points \
               WHERE bucket_id = $1 AND region = $2 AND selection <> '' AND next_cut IS NOT NULL";
    let Some(row) = tx
        .fetch_one(sql, values![bucket.0, region.as_str()])
        .await?
    else {
        return Ok(None);
    };
    let (number, since) = (row.number(0)?, row.optional_number(1)?);
    let progress: Progress = row.optional_json(2)?.unwrap_or_default();
    let cut = Cut { bucket, number };
    let (objects, _) = copies::next_objects(tx, cut, since, &progress.at, OBJECTS_AT_ONCE).await?;
    Ok(Some(Awaited {
        objects,
        is_whole_bucket: since.is_none(),
    }))
}
