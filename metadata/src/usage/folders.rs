//! The day of the last read in each top-level folder.
//!
//! A bucket keeps the rows of the [`MAX_FOLDERS`] folders that were read last. A folder's last read
//! must never be reported as earlier than it was. So the row [`UNRECORDED`] has the last day of any
//! read that was dropped, here or in a gateway. A folder whose own day is older reports that row's
//! day, as an upper bound.
//!
//! A restore or a rollback of the database loses reads too. Until the operator has confirmed the
//! reconciliation of the database with the drives, the time of the restore is the upper bound. The
//! confirmation deletes that time, and moves the bound into [`UNRECORDED`].

use std::collections::BTreeMap;

use holdfast_macros::boxed;
use holdfast_metadata_macros::query;
use holdfast_model::usage::{FolderPage, FolderUsage, MAX_FOLDERS, start_of_day, top_folder};

use crate::cleanup::horizon;
use crate::error::Result;
use crate::handle::Metadata;
use crate::model::{Bucket, BucketId, ListEntry, ListQuery};
use crate::sql::Column::{Bytes, Number};
use crate::sql::{ListSql, Tx, list, values};

/// The folder name under which reads without a row of their own are recorded. No real folder has
/// this name, because it has no slash.
pub const UNRECORDED: &str = "*";

/// Entries in one page of the listing, as in S3.
const PAGE_ENTRIES: usize = 1000;

/// A folder that was read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FolderRead {
    /// Its bucket.
    pub bucket: BucketId,
    /// Its name, or [`UNRECORDED`].
    pub folder: String,
    /// The start of the day of the read.
    pub day_ms: u64,
}

static RECORD: ListSql = ListSql::new(
    &[Number("bucket_id"), Bytes("folder"), Number("day_ms")],
    "INSERT INTO usage_folders (bucket_id, folder, day_ms) \
     SELECT bucket_id, folder, MAX(day_ms) FROM listed WHERE true GROUP BY 1, 2 ORDER BY 1, 2 \
     ON CONFLICT (bucket_id, folder) DO UPDATE SET day_ms = excluded.day_ms \
     WHERE usage_folders.day_ms < excluded.day_ms",
);

static EVICT: ListSql = ListSql::new(
    &[Number("bucket_id")],
    "DELETE FROM usage_folders WHERE bucket_id {IN_LIST} AND (bucket_id, folder) IN (SELECT bucket_id, folder FROM \
     (SELECT bucket_id, folder, ROW_NUMBER() OVER (PARTITION BY bucket_id ORDER BY day_ms DESC, folder) AS place \
     FROM usage_folders WHERE bucket_id {IN_LIST} AND folder <> $2) AS ranked WHERE place > $3) \
     RETURNING bucket_id, day_ms",
);

/// Selects the day of the last read of each listed folder. An extra last row has the time at which
/// counting began.
static LAST_READS: ListSql = ListSql::new(
    &[Bytes("folder")],
    "SELECT folder, day_ms FROM usage_folders WHERE bucket_id = $2 AND folder {IN_LIST} \
     UNION ALL SELECT NULL, MIN(started_ms) FROM usage_sources",
);

pub(super) async fn add(tx: &mut Tx<'_>, reads: &[FolderRead]) -> Result<()> {
    if reads.is_empty() {
        return Ok(());
    }
    let row = |it: &FolderRead| (it.bucket, hex::encode(&it.folder), it.day_ms);
    let (record, evict) = (RECORD.text(tx.dialect()), EVICT.text(tx.dialect()));
    let rows = list(reads.iter().map(row))?;
    tx.execute(record, values![&rows]).await?;
    let buckets = list(reads.iter().map(|it| [it.bucket]))?;
    let values = values![&buckets, UNRECORDED.as_bytes(), MAX_FOLDERS];
    let mut evicted = Vec::new();
    for it in tx.fetch(evict, values).await? {
        evicted.push((it.signed(0)?, hex::encode(UNRECORDED), it.number(1)?));
    }
    if !evicted.is_empty() {
        tx.execute(record, values![&list(evicted)?]).await?;
    }
    Ok(())
}

/// Records that each bucket that existed at `until_ms` may have lost reads up to that time.
pub(crate) async fn note_lost_reads(tx: &mut Tx<'_>, until_ms: u64) -> Result<()> {
    let sql = "INSERT INTO usage_folders (bucket_id, folder, day_ms) \
               SELECT bucket_id, $1, $2 FROM buckets WHERE created_ms <= $3 ORDER BY bucket_id \
               ON CONFLICT (bucket_id, folder) DO UPDATE SET day_ms = excluded.day_ms \
               WHERE usage_folders.day_ms < excluded.day_ms";
    let values = values![UNRECORDED.as_bytes(), start_of_day(until_ms), until_ms];
    tx.execute(sql, values).await.map(drop)
}

/// Deletes the rows of one deleted bucket. The search takes one index lookup per bucket.
pub(super) async fn delete_orphans(tx: &mut Tx<'_>) -> Result<u64> {
    let sql = "WITH RECURSIVE ids (id) AS (SELECT MIN(bucket_id) FROM usage_folders UNION ALL \
               SELECT (SELECT MIN(bucket_id) FROM usage_folders WHERE bucket_id > id) FROM ids WHERE id IS NOT NULL) \
               DELETE FROM usage_folders WHERE bucket_id = \
               (SELECT MIN(id) FROM ids WHERE NOT EXISTS (SELECT 1 FROM buckets WHERE bucket_id = id))";
    tx.execute(sql, values![]).await
}

/// Fills in the last read of each folder.
#[query]
pub(crate) async fn with_last_reads(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    folders: Vec<FolderUsage>,
) -> Result<Vec<FolderUsage>> {
    // Read this first, so that a concurrent confirmation can't hide the bound from both statements.
    let restored_ms = horizon::reconcile_pending(tx).await?;
    let lost_until_ms = restored_ms.filter(|it| bucket.created_ms <= *it);
    let names = folders.iter().map(|it| it.folder.as_str());
    let names = list(names.chain([UNRECORDED]).map(|it| [hex::encode(it)]))?;
    let sql = LAST_READS.text(tx.dialect());
    let (mut days, mut began_ms) = (BTreeMap::new(), tx.now_ms());
    for row in tx.fetch(sql, values![&names, bucket.id.0]).await? {
        match row.optional_bytes(0)? {
            Some(folder) => drop(days.insert(folder, row.number(1)?)),
            None => began_ms = row.optional_number(1)?.unwrap_or(began_ms),
        }
    }
    let before_counting = (bucket.created_ms < began_ms).then(|| start_of_day(began_ms));
    let unrecorded = days.get(UNRECORDED.as_bytes()).copied();
    let unrecorded = unrecorded.max(lost_until_ms.map(start_of_day));
    let with_last_read = |it: FolderUsage| {
        let recorded = days.get(it.folder.as_bytes()).copied();
        let last_read_ms = recorded.or(before_counting).max(unrecorded);
        FolderUsage {
            last_read_ms,
            is_exact: last_read_ms == recorded,
            ..it
        }
    };
    Ok(folders.into_iter().map(with_last_read).collect())
}

impl Metadata {
    /// Lists one page of a bucket, and returns its top-level folders. Without `with_sizes`, the
    /// listing skips their contents.
    #[boxed]
    pub async fn folder_usage(
        &self,
        bucket: &Bucket,
        after: Option<&str>,
        with_sizes: bool,
    ) -> Result<FolderPage> {
        let query = ListQuery {
            bucket: bucket.id,
            prefix: Vec::new(),
            delimiter: (!with_sizes).then(|| b"/".to_vec()),
            after: after.map(|it| it.as_bytes().to_vec()),
            after_version: None,
            limit: PAGE_ENTRIES,
        };
        let page = match bucket.mode.is_fork() {
            true => self.list_at(bucket, None, &query).await?,
            false => self.list_objects(&query).await?,
        };
        let (mut sizes, mut last_key) = (BTreeMap::<String, (u64, u64)>::new(), None);
        for entry in &page.entries {
            let (key, size) = match entry {
                ListEntry::Version(version) => (&version.key, version.size),
                ListEntry::CommonPrefix(prefix) => (prefix, 0),
            };
            let key = last_key.insert(String::from_utf8_lossy(key));
            let sum = sizes.entry(top_folder(key).to_owned()).or_default();
            *sum = (sum.0 + 1, sum.1 + size);
        }
        let folder = |(folder, (objects, bytes))| FolderUsage {
            folder,
            objects: with_sizes.then_some(objects),
            bytes: with_sizes.then_some(bytes),
            ..FolderUsage::default()
        };
        let folders = sizes.into_iter().map(folder).collect();
        Ok(FolderPage {
            next: last_key.filter(|_| page.truncated).map(String::from),
            folders: self.with_last_reads(bucket, folders).await?,
        })
    }
}
