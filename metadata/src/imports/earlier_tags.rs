//! Remembers the tags that an imported version had earlier, to detect that the source was rolled
//! back, for example to a backup. S3 does not date tags, so the only sign of such a rollback is
//! that earlier tags reappear.
//!
//! An import copies a bucket from another S3 service, its *source*. The table `import_seen` records
//! the source's versions as this store last saw them.
//!
//! The earlier tags are stored in a separate row of that table. They can't go into the version's
//! own row, because the existence of that row means that clients have seen the version.

use holdfast_metadata_macros::query;

use super::SourceState;
use super::seen::UPSERT;
use crate::engine::apply::json;
use crate::error::Result;
use crate::model::Version;
use crate::sql::{Tx, values};

/// The prefix of the version id in the row that holds earlier tags.
pub(super) const ID_PREFIX: &str = "earlier tags of ";
/// Number of a version's earlier states that are remembered.
const MAX_EARLIER: usize = 16;
const SELECT: &str =
    "SELECT seen FROM import_seen WHERE bucket_id = $1 AND key = $2 AND version_id = $3";

fn row_id(local: &Version) -> String {
    format!("{ID_PREFIX}{}", local.version_id.0)
}

/// Returns the earlier states of `local` whose tags [`crate::Metadata::relabel_imported`] has
/// replaced.
///
/// States with another ETag are left out, because they belong to an object that was overwritten
/// since.
#[query]
pub async fn earlier_import_tags(tx: &mut Tx<'_>, local: &Version) -> Result<Vec<SourceState>> {
    let row = tx
        .fetch_one(SELECT, values![local.bucket.0, &local.key, &row_id(local)])
        .await?;
    let mut earlier: Vec<SourceState> = row.map_or(Ok(Vec::new()), |it| it.json(0))?;
    earlier.retain(|it| it.etag == local.etag);
    Ok(earlier)
}

/// Records the tags of `local` and of its `import_seen` row, if the source now has different tags.
/// The caller holds the key's lock.
pub(super) async fn remember(
    tx: &mut Tx<'_>,
    local: &Version,
    at_source: &SourceState,
) -> Result<()> {
    let row = tx
        .fetch_one(
            SELECT,
            values![local.bucket.0, &local.key, &local.version_id.0],
        )
        .await?;
    let mut earlier = vec![SourceState::from(local)];
    earlier.extend(row.map(|it| it.json::<SourceState>(0)).transpose()?);
    earlier.retain(|it| !it.tags.is_empty() && it.tags != at_source.tags);
    if earlier.is_empty() {
        return Ok(());
    }
    earlier.extend(earlier_import_tags(tx, local).await?);
    earlier.dedup();
    earlier.truncate(MAX_EARLIER);
    tx.execute(
        UPSERT,
        values![local.bucket.0, &local.key, &row_id(local), &json(&earlier)?],
    )
    .await
    .map(drop)
}
