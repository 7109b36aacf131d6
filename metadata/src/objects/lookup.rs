//! The lookup that starts a read. One statement fetches the bucket, the version and the location of
//! the first bytes.
//!
//! A *slice* is a version's or part's reference to a byte range of a blob. A *placement* records
//! which drives hold a blob's fragments in one region. A *packed* result still has drive numbers in
//! place of drive ids.

use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_types::Region;

use crate::buckets;
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, Detail, Version, VersionSelector};
use crate::objects::lookup::slices::{
    PackedSlice, join_any_placement, join_local_placement, slice_columns,
};
use crate::regions::Replication;
use crate::regions::replication_status::{self, status_columns};
use crate::sql::{Row, Tx, values};

/// Qualifies column names with their table, for use in a join.
macro_rules! of_table {
    ($table:literal, $first:literal $(, $column:literal)*) => {
        concat!($table, ".", $first $(, ", ", $table, ".", $column)*)
    };
}

pub(crate) mod many;
mod methods;
pub(crate) mod row_check;
pub(crate) mod slices;
pub(crate) mod versions;

/// Selects the bucket named $1, the version of key $2 that `$version` chooses, and the columns
/// `$more` of the tables `$joined`.
macro_rules! select_version_with {
    ($version:literal, $joined:expr $(, $more:expr)*) => {
        concat!(
            "SELECT ",
            of_table!(
                "buckets", "bucket_id", "name", "created_ms", "versioning", "policy", "location",
                "encryption", "lifecycle_generation", "object_lock", "quota_bytes", "quota_objects",
                "regions", "replication", "owner_id", "history_flags"
            ),
            ", ",
            of_table!(
                "versions", "uid", "bucket_id", "key", "sequence", "version_id", "is_current",
                "is_marker", "size", "etag", "last_modified_ms", "parts", "attributes",
                "lock_mode", "retain_until_ms", "legal_hold"
            ),
            $(", ", $more,)*
            " FROM buckets LEFT JOIN versions ON versions.uid = (SELECT found.uid \
             FROM versions AS found WHERE found.bucket_id = buckets.bucket_id AND found.key = $2 ",
            $version,
            ") ",
            $joined,
            "WHERE buckets.name = $1"
        )
    };
}

/// Like `select_version_with!`, and also selects the slice that contains byte $3. A negative $3
/// counts from the end. `$placed` is the join that adds the slice's placement (see [`slices`]).
macro_rules! found {
    ($version:literal, $placed:expr $(, $more:expr)*) => {
        select_version_with!(
            $version,
            concat!(
                "LEFT JOIN slices ON slices.owner = versions.uid AND slices.start = \
                 (SELECT MAX(first.start) FROM slices AS first \
                 WHERE first.owner = versions.uid AND first.start <= \
                 CASE WHEN $3 >= 0 THEN $3 WHEN versions.size + $3 > 0 THEN versions.size + $3 ELSE 0 END) \
                 LEFT JOIN blobs ON blobs.blob_id = slices.blob_id ",
                $placed
            ),
            slice_columns!()
            $(, $more)*
        )
    };
}

/// A column that is non-NULL if any policy may name a region. The JSON of a policy without regions
/// has no `regions` member.
macro_rules! names_regions {
    () => {
        "(SELECT name FROM policies WHERE detail LIKE '%\"regions\"%' LIMIT 1)"
    };
}

/// Number of bucket columns.
const BUCKET_COLUMN_COUNT: usize = 15;
/// Number of version columns.
const VERSION_COLUMN_COUNT: usize = 15;
/// Number of slice columns.
const SLICE_COLUMN_COUNT: usize = 15;

/// `found!` for a store with several regions. `$with_status` adds the columns that show which
/// regions have the version.
macro_rules! select_multi_region {
    ($tx:ident, $with_status:ident, $version:literal) => {
        match $with_status {
            false => found!($version, join_any_placement!()),
            true => $tx.dialect().pick(
                found!($version, join_any_placement!(), status_columns!(sqlite)),
                found!($version, join_any_placement!(), status_columns!(postgres)),
            ),
        }
    };
}

/// The requested version (an object or a delete marker) and its bucket.
pub(crate) struct PackedLookup {
    pub(crate) bucket: Bucket,
    pub(crate) version: Version,
    /// The slice that contains byte `at`, if a slice was requested and the version is long enough.
    pub(crate) slice: Option<PackedSlice>,
    /// See [`crate::model::LookupResult::replication`].
    pub(crate) replication: Option<Replication>,
    /// See [`crate::model::LookupResult::durable_in`].
    pub(crate) durable_in: Vec<Region>,
}

/// Whether this process has seen a policy or a bucket that replicates objects to other regions.
/// Until then, a lookup omits the replication status columns, which cost more than the rest of the
/// query.
#[derive(Debug, Default)]
pub(crate) struct ReplicationHint(AtomicBool);

/// The columns that a lookup without a slice reads in addition to the bucket and the version: none,
/// `names_regions!`, or the replication status.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExtraColumns {
    Nothing,
    NamesRegions,
    Status,
}

/// Looks up a version and the slice that contains its byte `at`.
pub(crate) async fn with_slice(
    tx: &mut Tx<'_>,
    bucket: &str,
    key: &[u8],
    selector: &VersionSelector,
    at: i64,
    detail: Detail,
    region: &Region,
) -> Result<PackedLookup> {
    let has_regions = tx.has_regions();
    let with_status = has_regions && detail == Detail::WithRegions;
    let rows = match selector {
        VersionSelector::Current => {
            let sql = if has_regions {
                select_multi_region!(tx, with_status, "ORDER BY found.sequence DESC LIMIT 1")
            } else {
                found!(
                    "ORDER BY found.sequence DESC LIMIT 1",
                    join_local_placement!()
                )
            };
            let values = values![bucket, key, at, region.as_str()];
            tx.fetch(sql, values).await?
        }
        VersionSelector::Exact(id) => {
            let sql = if has_regions {
                select_multi_region!(tx, with_status, "AND found.version_id = $5")
            } else {
                found!("AND found.version_id = $5", join_local_placement!())
            };
            let values = values![bucket, key, at, region.as_str(), &id.0];
            tx.fetch(sql, values).await?
        }
    };
    let (mut found, row) = PackedLookup::read(rows, selector)?;
    if row.optional_number(0)?.is_some() {
        found.slice = Some(slices::placed(tx, &row, &found.version.uid, region).await?);
    }
    if with_status {
        found
            .add_status(tx, &row.without(SLICE_COLUMN_COUNT), at, detail)
            .await?;
    }
    Ok(found)
}

/// Looks up a version without a slice, for HEAD. The first call that finds replication in use sets
/// `hint`, and repeats its query with the status columns.
pub(crate) async fn without_slice(
    tx: &mut Tx<'_>,
    bucket: &str,
    key: &[u8],
    selector: &VersionSelector,
    detail: Detail,
    hint: &ReplicationHint,
) -> Result<PackedLookup> {
    if !tx.has_regions() {
        return Ok(fetch(tx, bucket, key, selector, ExtraColumns::Nothing)
            .await?
            .0);
    }
    if detail == Detail::Plain && !hint.0.load(Ordering::Relaxed) {
        let (found, row) = fetch(tx, bucket, key, selector, ExtraColumns::NamesRegions).await?;
        if row.optional_text(0)?.is_none() && found.bucket.replication.rules.is_empty() {
            return Ok(found);
        }
        hint.0.store(true, Ordering::Relaxed);
    }
    let (mut found, row) = fetch(tx, bucket, key, selector, ExtraColumns::Status).await?;
    found.add_status(tx, &row, 0, detail).await?;
    Ok(found)
}

async fn fetch(
    tx: &mut Tx<'_>,
    bucket: &str,
    key: &[u8],
    selector: &VersionSelector,
    extra: ExtraColumns,
) -> Result<(PackedLookup, Row)> {
    let dialect = tx.dialect();
    macro_rules! of_version {
        ($version:literal) => {
            match extra {
                ExtraColumns::Nothing => select_version_with!($version, ""),
                ExtraColumns::NamesRegions => select_version_with!($version, "", names_regions!()),
                ExtraColumns::Status => dialect.pick(
                    select_version_with!($version, "", status_columns!(sqlite)),
                    select_version_with!($version, "", status_columns!(postgres)),
                ),
            }
        };
    }
    let sql = match selector {
        VersionSelector::Current => of_version!("ORDER BY found.sequence DESC LIMIT 1"),
        VersionSelector::Exact(_) => of_version!("AND found.version_id = $4"),
    };
    // The replication status columns expect the read's first byte in $3, so pass 0.
    let id = selector.exact().map(|id| id.0.as_str());
    let rows = tx.fetch(sql, values![bucket, key, 0_u64, id]).await?;
    PackedLookup::read(rows, selector)
}

impl PackedLookup {
    /// Reads the bucket and the version, and returns the remaining columns.
    fn read(mut rows: Vec<Row>, selector: &VersionSelector) -> Result<(Self, Row)> {
        let row = rows.pop().ok_or(MetadataError::NoSuchBucket)?;
        let bucket = buckets::commands::read(&row)?;
        let row = row.without(BUCKET_COLUMN_COUNT);
        if row.optional_bytes(0)?.is_none() {
            return Err(selector.not_found());
        }
        let found = Self {
            bucket,
            version: versions::read(&row)?,
            slice: None,
            replication: None,
            durable_in: Vec::new(),
        };
        Ok((found, row.without(VERSION_COLUMN_COUNT)))
    }

    /// Reads [`status_columns!`] for a read that begins at byte `at`.
    async fn add_status(
        &mut self,
        tx: &mut Tx<'_>,
        row: &Row,
        at: i64,
        detail: Detail,
    ) -> Result<()> {
        if at <= 0 {
            self.replication =
                replication_status::read(tx, row, &self.bucket, &self.version).await?;
        }
        if detail == Detail::WithRegions {
            self.durable_in = replication_status::durable_in(row)?;
        }
        Ok(())
    }
}
