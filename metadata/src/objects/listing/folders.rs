//! Reads a listing page with a delimiter in a single PostgreSQL statement.
//!
//! On PostgreSQL each statement is a round trip, and `scan.rs` may send one per common prefix. The
//! recursive queries here step through the index row by row. Each step finds the next key after the
//! previous key, or after all keys with the previous common prefix.

use crate::error::Result;
use crate::model::{BucketId, ListQuery, Version, VersionId};
use crate::objects::listing::scan::{Entry, Page, Scan, successor};
use crate::objects::listing::{NEWEST, visible_from};
use crate::objects::lookup::versions::{read_listed, version_columns};
use crate::sql::{Row, Tx, values};

/// The column `at`: the position of the delimiter $4 in the part of the key after the prefix, or 0
/// if that part has no delimiter. The part starts at byte $3 (1-based).
macro_rules! at {
    () => {
        "position($4 IN substr(key, CAST($3 AS INTEGER))) AS at"
    };
}

/// The smallest key that can follow an entry of the page: the first key after its common prefix if
/// it has one, otherwise the first key after its own. $5 is the smallest string after all strings
/// that start with the delimiter.
macro_rules! behind {
    ($key:literal) => {
        concat!(
            "CASE WHEN page.at > 0 THEN substr(",
            $key,
            ", 1, CAST($3 AS INTEGER) + page.at - 2) || $5 ELSE ",
            $key,
            " || decode('00', 'hex') END"
        )
    };
}

/// Lists objects: one row per entry, starting at key $2, with at most $6 rows.
macro_rules! objects {
    ($first_end:literal, $end:literal) => {
        concat!(
            "WITH RECURSIVE page AS (SELECT 1 AS number, first.* FROM (",
            visible_from!("$2", concat!(", ", at!())),
            " LIMIT 1) AS first",
            $first_end,
            " UNION ALL SELECT page.number + 1, next.* FROM page, LATERAL (",
            visible_from!(behind!("page.key"), concat!(", ", at!())),
            " LIMIT 1) AS next WHERE page.number < $6",
            $end,
            ") SELECT ",
            version_columns!(),
            ", key FROM page ORDER BY number"
        )
    };
}

/// Lists versions like `objects!`, starting after version $7 of key $2. The recursion carries only
/// keys and ids, and the listed columns are read at the end.
macro_rules! versions {
    ($end:literal) => {
        concat!(
            "WITH RECURSIVE page (number, name, older_than, at, listed) AS (\
             SELECT 0, CAST($2 AS BYTEA), COALESCE((SELECT sequence FROM versions \
             WHERE bucket_id = $1 AND key = $2 AND version_id BETWEEN $7 AND $7 \
             ORDER BY version_id LIMIT 1), $8), 0, CAST(NULL AS BYTEA) \
             UNION ALL SELECT page.number + 1, next.key, next.sequence, next.at, \
             CASE WHEN next.at = 0 THEN next.uid END FROM page, LATERAL (SELECT key, sequence, uid, ",
            at!(),
            " FROM (SELECT * FROM (SELECT key, sequence, uid FROM versions WHERE bucket_id = $1 \
             AND key = page.name AND page.at = 0 AND sequence < page.older_than \
             ORDER BY sequence DESC LIMIT 1) AS older \
             UNION ALL SELECT * FROM (SELECT key, sequence, uid FROM versions WHERE bucket_id = $1 \
             AND key >= ",
            behind!("page.name"),
            " ORDER BY key, sequence DESC LIMIT 1) AS behind) AS either \
             ORDER BY key, sequence DESC LIMIT 1) AS next WHERE page.number < $6",
            $end,
            ") SELECT ",
            version_columns!(),
            ", name FROM page LEFT JOIN versions ON uid = listed WHERE number > 0 ORDER BY number"
        )
    };
}

/// The column with the row's key, which is also set for a common prefix.
const KEY_COLUMN: usize = 15;

/// Returns the smallest string after all strings that start with the query's delimiter. `None` if
/// there is no delimiter or no such string.
pub(crate) fn delimiter_successor(query: &ListQuery) -> Option<Vec<u8>> {
    successor(query.delimiter.as_deref()?)
}

/// Returns the page of objects that starts at key `from`. `after_delimiter` is the result of
/// `delimiter_successor`.
pub(crate) async fn objects(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    scan: &Scan<'_>,
    from: &[u8],
    after_delimiter: &[u8],
) -> Result<Page<Version>> {
    let (suffix_start, limit) = (scan.prefix.len() + 1, scan.limit + 1);
    let delimiter = scan.delimiter.unwrap_or_default();
    let rows = match successor(scan.prefix) {
        Some(end) => {
            let values = values![
                bucket.0,
                from,
                suffix_start,
                delimiter,
                after_delimiter,
                limit,
                &end
            ];
            let sql = objects!(" WHERE first.key < $7", " AND next.key < $7");
            tx.fetch(sql, values).await?
        }
        None => {
            let values = values![
                bucket.0,
                from,
                suffix_start,
                delimiter,
                after_delimiter,
                limit
            ];
            tx.fetch(objects!("", ""), values).await?
        }
    };
    page(tx, scan, &rows)
}

/// Returns the page of versions that starts at key `from`, or after its version `older_than`.
pub(crate) async fn versions(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    scan: &Scan<'_>,
    (from, older_than): (&[u8], Option<&VersionId>),
    after_delimiter: &[u8],
) -> Result<Page<Version>> {
    let (suffix_start, limit) = (scan.prefix.len() + 1, scan.limit + 1);
    let delimiter = scan.delimiter.unwrap_or_default();
    let id = older_than.map(|id| id.0.as_str());
    let end = successor(scan.prefix);
    let end_key = end.as_deref().unwrap_or_default();
    let values = values![
        bucket.0,
        from,
        suffix_start,
        delimiter,
        after_delimiter,
        limit,
        id,
        NEWEST,
        end_key
    ];
    let rows = match end {
        Some(_) => tx.fetch(versions!(" AND next.key < $9"), values).await?,
        None => tx.fetch(versions!(""), &values[..8]).await?,
    };
    page(tx, scan, &rows)
}

fn page(tx: &Tx<'_>, scan: &Scan<'_>, rows: &[Row]) -> Result<Page<Version>> {
    let shown = rows.iter().take(scan.limit).map(|row| {
        let key = row.bytes(KEY_COLUMN)?;
        Ok(match scan.common_prefix(&key) {
            Some(common) => Entry::CommonPrefix(common.to_vec()),
            None => Entry::Item(read_listed(row)?),
        })
    });
    Ok(Page {
        entries: shown.collect::<Result<_>>()?,
        truncated: rows.len() > scan.limit,
        rows_visited: tx.rows_visited(),
    })
}
