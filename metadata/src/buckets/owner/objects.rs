//! Finds the objects that keep a bucket from moving to another account: those with SSE-KMS, whose
//! key belongs to an account, and those with a stored owner and ACL.
//!
//! Both are recognized in the JSON of an object's attributes. A client's metadata and tags can't
//! imitate them, because their values are strings, in which JSON escapes quotes.

use holdfast_metadata_macros::query;

use crate::error::Result;
use crate::handle::Metadata;
use crate::model::{Bucket, BucketId};
use crate::sql::{Statement, Tx, values};

const KMS: &str = r#""encryption":{"kms":{"#;
const ACL: &str = r#""access":{"#;

/// The part of a bucket's default encryption that selects SSE-KMS.
pub(super) const KMS_DEFAULT: &str = r#""kms":{"#;

/// Number of rows in one page. A page always ends with all rows of its last key.
const ROWS_AT_ONCE: usize = 5000;

/// Sorts after every key, because keys are UTF-8.
const AFTER_ALL_KEYS: &[u8] = &[0xFF];

/// A table with objects, and the statements that scan it.
#[derive(Clone, Copy)]
pub(crate) struct Table {
    last_key_sql: &'static str,
    obstacle_sql: &'static str,
    remedy: &'static str,
}

macro_rules! table {
    ($name:literal, $remedy:literal) => {
        Table {
            last_key_sql: concat!(
                "SELECT key FROM ",
                $name,
                " WHERE bucket_id = $1 AND key > $2 ORDER BY key LIMIT 1 OFFSET $3"
            ),
            obstacle_sql: concat!(
                "SELECT key, attributes FROM ",
                $name,
                " WHERE bucket_id = $1 AND key > $2 AND key <= $3 \
                 AND (attributes LIKE $4 OR attributes LIKE $5) ORDER BY key LIMIT 1"
            ),
            remedy: $remedy,
        }
    };
}

/// `versions` comes first, because a version that is removed during the scan may enter the others.
const TABLES: [Table; 3] = [
    table!(
        "versions",
        "copy each such object onto itself with SSE-S3 and no ACL, and delete its old versions"
    ),
    table!(
        "history",
        "that version is only in the bucket's history, so delete the snapshots that have it, and wait until it leaves the history window"
    ),
    table!(
        "fallbacks",
        "that version was replaced, so wait until the other regions have its successor"
    ),
];

/// The result of scanning one page.
pub(crate) enum Scanned {
    Obstacle(String),
    UpTo(Vec<u8>),
    End,
}

/// Returns the statement that makes a running move fail, if a write stores `attributes` that are an
/// obstacle. The scan may have passed the write's key already.
pub(crate) fn interrupt_move<'b>(bucket: &'b Bucket, attributes: &str) -> Option<Statement<'b>> {
    (bucket.mode.is_moving && (attributes.contains(KMS) || attributes.contains(ACL)))
        .then(|| super::delete_token(bucket))
}

/// Describes the first object that is an obstacle.
pub(super) async fn find_obstacle(metadata: &Metadata, bucket: BucketId) -> Result<Option<String>> {
    for table in TABLES {
        let mut after = Vec::new();
        loop {
            match metadata.scan_for_obstacle(bucket, table, &after).await? {
                Scanned::Obstacle(obstacle) => return Ok(Some(obstacle)),
                Scanned::UpTo(key) => after = key,
                Scanned::End => break,
            }
        }
    }
    Ok(None)
}

#[query(lookup)]
async fn scan_for_obstacle(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    table: Table,
    after: &[u8],
) -> Result<Scanned> {
    let last = tx
        .fetch_one(table.last_key_sql, values![bucket.0, after, ROWS_AT_ONCE])
        .await?;
    let last = last.map(|row| row.bytes(0)).transpose()?;
    let until = last.as_deref().unwrap_or(AFTER_ALL_KEYS);
    let (kms, acl) = (format!("%{KMS}%"), format!("%{ACL}%"));
    let found = tx
        .fetch_one(
            table.obstacle_sql,
            values![bucket.0, after, until, &kms, &acl],
        )
        .await?;
    let Some(row) = found else {
        return Ok(last.map_or(Scanned::End, Scanned::UpTo));
    };
    let cause = match row.str(1)?.contains(KMS) {
        true => "is encrypted with a KMS key, which belongs to an account",
        false => "has a stored owner and ACL",
    };
    Ok(Scanned::Obstacle(format!(
        "a version of the object {:?} {cause}: {}",
        String::from_utf8_lossy(&row.bytes(0)?),
        table.remedy
    )))
}
