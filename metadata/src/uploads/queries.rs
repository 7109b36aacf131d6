//! Queries for multipart uploads and their parts.

use holdfast_metadata_macros::query;
use uuid::Uuid;

use crate::error::{MetadataError, Result};
use crate::handle::{MAX_ROWS, UploadEntry, UploadPage};
use crate::model::{BucketId, Part, Upload, UploadState};
use crate::objects::groups::GROUP_KEY;
use crate::objects::listing::scan::{Entry, Position, Scan, Source};
use crate::sql::{Reads, Row, Statement, Tx, values};

macro_rules! upload_columns {
    () => {
        "upload_id, bucket_id, key, created_ms, state, attributes, checksum, outcome, \
         object_lock"
    };
}

fn read(row: &Row) -> Result<Upload> {
    let state = match row.text(4)?.as_str() {
        "open" => UploadState::Open,
        "completed" => UploadState::Completed(row.json(7)?),
        "aborted" => UploadState::Aborted,
        other => {
            return Err(MetadataError::Corrupt(format!("an upload is `{other}`")));
        }
    };
    Ok(Upload {
        id: row.uuid(0)?,
        bucket: BucketId(row.signed(1)?),
        key: row.bytes(2)?,
        created_ms: row.number(3)?,
        state,
        attributes: row.json(5)?,
        checksum: row.optional_json(6)?,
        lock: row.optional_json(8)?.unwrap_or_default(),
    })
}

/// Returns the upload with this bucket, key and id, in any state.
///
/// # Errors
/// `NoSuchUpload`.
#[query(key)]
pub async fn upload(tx: &mut Tx<'_>, bucket: BucketId, key: &[u8], id: Uuid) -> Result<Upload> {
    let row = tx.fetch_statement(&by_id(bucket, key, &id)).await?.pop();
    read(&row.ok_or(MetadataError::NoSuchUpload)?)
}

/// Returns an upload with all its parts, in one round trip. An upload has at most 10,000 parts.
///
/// # Errors
/// `NoSuchUpload`.
#[query]
pub async fn upload_with_parts(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    key: &[u8],
    id: Uuid,
) -> Result<(Upload, Vec<Part>)> {
    let limit = MAX_ROWS;
    let mut reads = Reads::new();
    // Read the parts first. If the upload is still open afterwards, no Complete or Abort has
    // removed any of them.
    let parts = reads.add(parts_after(&id, 0, limit));
    let upload = reads.add(by_id(bucket, key, &id));
    let mut rows = tx.fetch_batch(&reads).await?;
    let upload = read(&rows.row(upload).ok_or(MetadataError::NoSuchUpload)?)?;
    Ok((upload, read_parts(&rows.take(parts))?))
}

fn by_id<'v>(bucket: BucketId, key: &'v [u8], id: &'v Uuid) -> Statement<'v> {
    Statement::new(
        concat!(
            "SELECT ",
            upload_columns!(),
            " FROM uploads WHERE upload_id = $1 AND bucket_id = $2 AND key = $3"
        ),
        values![id, bucket.0, key],
    )
}

/// Returns the parts of an open upload after a part number. Empty once the upload is completed or
/// aborted.
#[query]
pub async fn parts(
    tx: &mut Tx<'_>,
    upload: Uuid,
    after_part: u32,
    limit: usize,
) -> Result<Vec<Part>> {
    let upload = &upload;
    let limit = limit.min(MAX_ROWS);
    read_parts(
        &tx.fetch_statement(&parts_after(upload, after_part, limit))
            .await?,
    )
}

fn parts_after(upload: &Uuid, after_part: u32, limit: usize) -> Statement<'_> {
    Statement::new(
        "SELECT part_number, uid, size, etag, last_modified_ms, checksum FROM parts \
             WHERE upload_id = $1 AND part_number > $2 AND EXISTS \
             (SELECT 1 FROM uploads WHERE uploads.upload_id = $1 AND uploads.state = 'open') \
             ORDER BY part_number LIMIT $3",
        values![upload, after_part, limit],
    )
}

fn read_parts(rows: &[Row]) -> Result<Vec<Part>> {
    rows.iter()
        .map(|row| {
            Ok(Part {
                part_number: row.small(0)?,
                uid: row.uuid(1)?,
                size: row.number(2)?,
                etag: row.text(3)?,
                last_modified_ms: row.number(4)?,
                checksum: row.optional_json(5)?,
            })
        })
        .collect()
}

/// Returns a page of open uploads. It starts after all uploads of a key, or after one upload of a
/// key.
#[query(snapshot)]
pub async fn list_uploads(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    prefix: &[u8],
    delimiter: Option<&[u8]>,
    after: Option<(&[u8], Option<Uuid>)>,
    limit: usize,
) -> Result<UploadPage> {
    let scan = Scan::new(prefix, delimiter, limit);
    let from = match after {
        Some((key, Some(id))) => scan.start_within(key, id),
        Some((key, None)) => scan.start(Some(key)),
        None => scan.start(None),
    };
    let page = scan.page(tx, &OpenUploads(bucket), from).await?;
    let entries = page.entries.into_iter().map(|entry| match entry {
        Entry::Item(upload) => UploadEntry::Upload(upload),
        Entry::CommonPrefix(prefix) => UploadEntry::CommonPrefix(prefix),
    });
    Ok(UploadPage {
        entries: entries.collect(),
        truncated: page.truncated,
        rows_visited: page.rows_visited,
    })
}

/// Selects the first `$4` open uploads of bucket `$1` after the key `$2` and the id `$3`.
///
/// PostgreSQL drops `state = 'open'`, which the index implies, and would then scan the bucket's
/// entries from the start. The second row comparison gives PostgreSQL a starting point. The first
/// is for SQLite.
macro_rules! open_uploads_after {
    ($columns:expr) => {
        concat!(
            "SELECT ",
            $columns,
            " FROM uploads WHERE bucket_id = $1 AND state = 'open' AND (key, upload_id) > ($2, $3) \
             AND (state, key, upload_id) > ('open', $2, $3) ORDER BY key, upload_id LIMIT $4"
        )
    };
}
pub(crate) use open_uploads_after;

/// Open uploads, by key and then by id.
struct OpenUploads(BucketId);

impl Source for OpenUploads {
    type Item = Upload;
    type Mark = Uuid;

    async fn fetch(
        &self,
        tx: &mut Tx<'_>,
        from: &Position<Uuid>,
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Upload>> {
        let (key, id): (&[u8], &[u8]) = match from {
            // An atomic group of writes is stored as an upload with a key that sorts before all
            // real keys. It is not listed.
            Position::From(key) | Position::Within(key, _) if key == GROUP_KEY => (&[0], &[]),
            Position::From(key) => (key, &[]),
            Position::Within(key, id) => (key, id.as_bytes()),
        };
        let values = values![self.0.0, key, id, limit, end.unwrap_or_default()];
        let rows = match end {
            // In the inner query, the end key would not stop PostgreSQL's scan.
            Some(_) => {
                let sql = concat!(
                    "SELECT ",
                    upload_columns!(),
                    " FROM (",
                    open_uploads_after!("*"),
                    ") AS uploads WHERE key < $5 ORDER BY key, upload_id"
                );
                tx.fetch(sql, values).await?
            }
            None => {
                tx.fetch(open_uploads_after!(upload_columns!()), &values[..4])
                    .await?
            }
        };
        rows.iter().map(read).collect()
    }

    fn key(item: &Upload) -> &[u8] {
        &item.key
    }

    fn position_after(item: &Upload) -> Position<Uuid> {
        Position::Within(item.key.clone(), item.id)
    }
}
