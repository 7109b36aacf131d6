//! Queries for object and version listings.

mod folders;
pub(crate) mod scan;

use crate::error::Result;
use crate::model::{BucketId, ListEntry, ListPage, ListQuery, Version, VersionId};
use crate::objects::listing::scan::{Entry, Page, Position, Scan, Source};
use crate::objects::lookup::versions::{is_visible, read_listed, version_columns};
use crate::sql::{Dialect, Row, Tx, values};

/// Selects current objects from a key onwards, on PostgreSQL.
///
/// PostgreSQL does not seek on conditions that the partial index implies. With `key >=` alone, it
/// would read the index from the start of the bucket. For the same reason, the end of the range is
/// applied in an outer query. Otherwise the scan would run to the end of the bucket.
///
/// With `=` instead of `= ANY`, the planner would drop `is_current` and `is_marker` from the sort
/// order. Another index could then provide the order, with the start key as a mere filter. A page
/// of common prefixes would then read the bucket once per prefix.
macro_rules! visible_from {
    ($from:expr $(, $more:expr)?) => {
        concat!(
            "SELECT ",
            version_columns!(),
            $($more,)?
            " FROM versions WHERE bucket_id = $1 AND is_current = ANY('{1}') AND is_marker = ANY('{0}') \
             AND (is_current, is_marker, key) >= (1, 0, ",
            $from,
            ") ORDER BY is_current, is_marker, key"
        )
    };
}
pub(crate) use visible_from;

/// The source for listing current objects. Its index excludes delete markers and noncurrent
/// versions.
struct Objects(BucketId);

impl Source for Objects {
    type Item = Version;
    type Mark = ();

    async fn fetch(
        &self,
        tx: &mut Tx<'_>,
        from: &Position<()>,
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Version>> {
        let (Position::From(from) | Position::Within(from, ())) = from;
        let rows = match end {
            Some(end) => {
                let sql = tx.dialect().pick(
                    concat!(
                        "SELECT ",
                        version_columns!(),
                        " FROM versions WHERE bucket_id = $1 AND ",
                        is_visible!(),
                        " AND key >= $2 AND key < $4 ORDER BY key LIMIT $3"
                    ),
                    concat!(
                        "SELECT * FROM (",
                        visible_from!("$2"),
                        " LIMIT $3) AS page WHERE key < $4 ORDER BY is_current, is_marker, key"
                    ),
                );
                tx.fetch(sql, values![self.0.0, from, limit, end]).await?
            }
            None => {
                let sql = tx.dialect().pick(
                    concat!(
                        "SELECT ",
                        version_columns!(),
                        " FROM versions WHERE bucket_id = $1 AND ",
                        is_visible!(),
                        " AND key >= $2 ORDER BY key LIMIT $3"
                    ),
                    concat!(visible_from!("$2"), " LIMIT $3"),
                );
                tx.fetch(sql, values![self.0.0, from, limit]).await?
            }
        };
        read_all(&rows)
    }

    fn key(item: &Version) -> &[u8] {
        &item.key
    }

    fn position_after(item: &Version) -> Position<()> {
        Position::From([&item.key[..], &[0]].concat())
    }
}

/// Selects versions and delete markers in listing order.
macro_rules! versions_where {
    ($condition:expr) => {
        concat!(
            "SELECT ",
            version_columns!(),
            " FROM versions WHERE bucket_id = $1 AND ",
            $condition,
            " ORDER BY key, sequence DESC"
        )
    };
}

/// Matches the versions of a key that are older than version `$id`, or than `$sequence` if that
/// version does not exist. With `=` instead of `BETWEEN`, PostgreSQL may choose the index on the
/// sequence, and search all versions of the key.
macro_rules! older_than {
    ($key:literal, $id:literal, $sequence:literal) => {
        concat!(
            "key = ",
            $key,
            " AND sequence < COALESCE((SELECT sequence FROM versions WHERE bucket_id = $1 AND key = ",
            $key,
            " AND version_id BETWEEN ",
            $id,
            " AND ",
            $id,
            " ORDER BY version_id LIMIT 1), ",
            $sequence,
            ")"
        )
    };
}

/// Selects the older versions of a key, followed by the later keys. This is a union because neither
/// planner turns an OR into two range scans.
macro_rules! rest_of_key_and_later {
    ($end:literal) => {
        concat!(
            "SELECT * FROM (SELECT * FROM (",
            versions_where!(older_than!("$2", "$4", "$5")),
            " LIMIT $3) AS rest UNION ALL SELECT * FROM (",
            versions_where!(concat!("key > $2", $end)),
            " LIMIT $3) AS behind) AS page ORDER BY key, sequence DESC LIMIT $3"
        )
    };
}

/// The source for listing all versions and delete markers, newest first within a key.
struct Versions(BucketId);

/// A position among a key's versions: after version `id` if it exists, otherwise after `sequence`.
#[derive(Clone)]
struct OlderThan {
    id: Option<VersionId>,
    sequence: u64,
}

impl OlderThan {
    /// Continues after version `id`. If that version has been deleted, the listing restarts at the
    /// key's newest version, so a client that deletes page by page misses none.
    const fn id(id: VersionId) -> Self {
        Self {
            id: Some(id),
            sequence: NEWEST,
        }
    }
}

impl Source for Versions {
    type Item = Version;
    type Mark = OlderThan;

    async fn fetch(
        &self,
        tx: &mut Tx<'_>,
        from: &Position<OlderThan>,
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Version>> {
        let rows = match (from, end) {
            (Position::From(key), Some(end)) => {
                let sql = concat!(versions_where!("key >= $2 AND key < $4"), " LIMIT $3");
                tx.fetch(sql, values![self.0.0, key, limit, end]).await?
            }
            (Position::From(key), None) => {
                let sql = concat!(versions_where!("key >= $2"), " LIMIT $3");
                tx.fetch(sql, values![self.0.0, key, limit]).await?
            }
            (Position::Within(key, OlderThan { id, sequence }), end) => {
                let id = id.as_ref().map(|id| id.0.as_str());
                let values = values![self.0.0, key, limit, id, *sequence, end.unwrap_or_default()];
                match end {
                    Some(_) => {
                        tx.fetch(rest_of_key_and_later!(" AND key < $6"), values)
                            .await?
                    }
                    None => tx.fetch(rest_of_key_and_later!(""), &values[..5]).await?,
                }
            }
        };
        read_all(&rows)
    }

    fn key(item: &Version) -> &[u8] {
        &item.key
    }

    fn position_after(item: &Version) -> Position<OlderThan> {
        let (id, sequence) = (None, item.sequence);
        Position::Within(item.key.clone(), OlderThan { id, sequence })
    }
}

fn read_all(rows: &[Row]) -> Result<Vec<Version>> {
    let mut versions = Vec::with_capacity(rows.len());
    for row in rows {
        versions.push(read_listed(row)?);
    }
    Ok(versions)
}

/// Whether a page is read by a single statement. Such a read is consistent without a transaction.
pub(crate) fn is_one_statement(query: &ListQuery, dialect: Dialect) -> bool {
    let has_folders = query.delimiter.as_ref().is_some_and(|it| !it.is_empty());
    !has_folders || (dialect == Dialect::Postgres && folders::delimiter_successor(query).is_some())
}

/// Returns a page of current objects.
pub(crate) async fn objects(tx: &mut Tx<'_>, query: &ListQuery) -> Result<ListPage> {
    let scan = Scan::new(&query.prefix, query.delimiter.as_deref(), query.limit);
    let from = scan.start(query.after.as_deref());
    let page = match (&from, folders::delimiter_successor(query)) {
        (Some(Position::From(from)), Some(after_delimiter))
            if tx.dialect() == Dialect::Postgres && scan.limit > 0 =>
        {
            folders::objects(tx, query.bucket, &scan, from, &after_delimiter).await?
        }
        _ => scan.page(tx, &Objects(query.bucket), from).await?,
    };
    Ok(list_page(page))
}

/// Returns a page of versions.
pub(crate) async fn versions(tx: &mut Tx<'_>, query: &ListQuery) -> Result<ListPage> {
    let scan = Scan::new(&query.prefix, query.delimiter.as_deref(), query.limit);
    let from = match (&query.after, &query.after_version) {
        (Some(after), Some(version)) => scan.start_within(after, OlderThan::id(version.clone())),
        _ => scan.start(query.after.as_deref()),
    };
    let page = match (&from, folders::delimiter_successor(query)) {
        (Some(from), Some(after_delimiter))
            if tx.dialect() == Dialect::Postgres && scan.limit > 0 =>
        {
            let (from, older_than) = match from {
                Position::From(from) => (from, None),
                Position::Within(key, version) => (key, version.id.as_ref()),
            };
            folders::versions(
                tx,
                query.bucket,
                &scan,
                (from, older_than),
                &after_delimiter,
            )
            .await?
        }
        _ => scan.page(tx, &Versions(query.bucket), from).await?,
    };
    Ok(list_page(page))
}

/// A value above every sequence number.
pub(crate) const NEWEST: u64 = i64::MAX as u64;

fn list_page(page: Page<Version>) -> ListPage {
    let entries = page.entries.into_iter().map(|entry| match entry {
        Entry::Item(version) => ListEntry::Version(version),
        Entry::CommonPrefix(prefix) => ListEntry::CommonPrefix(prefix),
    });
    ListPage {
        entries: entries.collect(),
        truncated: page.truncated,
        rows_visited: page.rows_visited,
    }
}
