//! Views: the objects of a bucket at a cut, including those that a fork inherits.
//!
//! A *cut* is a numbered, consistent state of a bucket. The table `history` is an undo log: it
//! saves a key's old state at the key's first change after a cut. A *fork* inherits the objects of
//! a cut of its *base* bucket, and `fork_keys` lists the keys that it has taken over.
//!
//! A view is a stack of layers: the bucket, its base if it is a fork, and so on. A layer's own
//! objects and its `fork_keys` hide the objects of lower layers. Every function here must run in a
//! database snapshot.

use std::collections::BTreeMap;

use super::log::{LogRow, log_columns};
use super::undo_log::{had_object, history_columns};
use super::{Point, cuts};
use crate::buckets;
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, BucketId, Version, VersionId, VersionLock};
use crate::objects::listing::visible_from;
use crate::objects::lookup::versions::{self, is_visible, version_columns};
use crate::sql::{Column, Dialect, ListSql, Reads, Row, RowsHandle, Statement, Tx, list, values};

/// Maximum number of layers: a bucket and four forks.
pub(super) const MAX_LAYERS: usize = 5;

/// The cut of the present state. No row of `history` is at or after it.
pub(super) const PRESENT: u64 = i64::MAX as u64;

/// Objects by key.
pub(crate) type Objects = BTreeMap<Vec<u8>, Version>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Layer {
    bucket: BucketId,
    cut: u64,
    has_base: bool,
}

/// The layers of a view, top layer first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct View(Vec<Layer>);

/// Whether the key of the row `$row` has not changed since the cut `$cut` of the bucket `$bucket`.
macro_rules! is_unchanged {
    ($row:literal, $bucket:literal, $cut:literal) => {
        concat!(
            "(SELECT 1 FROM history WHERE history.bucket_id = ",
            $bucket,
            " AND history.key = ",
            $row,
            ".key AND history.cut >= ",
            $cut,
            " ORDER BY history.key, history.cut LIMIT 1) IS NULL"
        )
    };
}

const KEY: &[Column] = &[Column::Bytes("wanted")];

/// Builds the SQLite and the PostgreSQL statement that look up one row of `$table` for each
/// listed key.
macro_rules! of_each_key {
    ($columns:expr, $table:literal, $which:expr, $also:expr) => {
        [
            ListSql::new(
                KEY,
                concat!(
                    "SELECT ",
                    $columns,
                    " FROM listed CROSS JOIN ",
                    $table,
                    " ON ",
                    $table,
                    ".rowid = (SELECT rowid FROM ",
                    $table,
                    " WHERE bucket_id = $2 AND key = wanted ",
                    $which,
                    " LIMIT 1) WHERE ",
                    $also
                ),
            ),
            ListSql::new(
                KEY,
                concat!(
                    "SELECT ",
                    $columns,
                    " FROM listed CROSS JOIN LATERAL (SELECT * FROM ",
                    $table,
                    " WHERE bucket_id = $2 AND key = wanted ",
                    $which,
                    " LIMIT 1) AS ",
                    $table,
                    " WHERE ",
                    $also
                ),
            ),
        ]
    };
}

/// The statements of one layer.
struct LayerRead {
    hidden: Option<RowsHandle>,
    objects: Vec<RowsHandle>,
}

impl View {
    /// Returns the view of a bucket at a point, or of its present state.
    pub(crate) async fn at(
        tx: &mut Tx<'_>,
        bucket: &Bucket,
        point: Option<&Point>,
    ) -> Result<Self> {
        let cut = match point {
            Some(point) => cuts::resolve(tx, bucket, point).await,
            None => Ok(PRESENT),
        };
        match cut {
            // The point is missing because the bucket was deleted. Report that, because the error
            // names the bucket, and another bucket may have this name by now.
            Err(MetadataError::History(_))
                if buckets::queries::of_id(tx, bucket.id).await?.is_none() =>
            {
                Err(MetadataError::NoSuchBucket)
            }
            cut if bucket.mode.is_fork() => Self::of_cut(tx, bucket.id, cut?).await,
            cut => Ok(Self(vec![Layer {
                bucket: bucket.id,
                cut: cut?,
                has_base: false,
            }])),
        }
    }

    /// Returns the view at an existing cut.
    pub(super) async fn of_cut(
        tx: &mut Tx<'_>,
        mut bucket: BucketId,
        mut cut: u64,
    ) -> Result<Self> {
        let mut layers = Vec::new();
        while layers.len() < MAX_LAYERS {
            let sql = "SELECT base_bucket_id, base_cut FROM forks WHERE bucket_id = $1 AND base_cut IS NOT NULL";
            let base = tx.fetch_one(sql, values![bucket.0]).await?;
            layers.push(Layer {
                bucket,
                cut,
                has_base: base.is_some(),
            });
            let Some(base) = base else {
                return Ok(Self(layers));
            };
            (bucket, cut) = (BucketId(base.signed(0)?), base.number(1)?);
        }
        Err(MetadataError::Corrupt(format!(
            "bucket number {} is below too many forks",
            bucket.0
        )))
    }

    /// Returns the view of the same bucket at another cut.
    pub(super) fn with_cut(&self, cut: u64) -> Self {
        let mut layers = self.0.clone();
        layers[0].cut = cut;
        Self(layers)
    }

    pub(super) fn bucket(&self) -> BucketId {
        self.0[0].bucket
    }

    pub(super) fn cut(&self) -> u64 {
        self.0[0].cut
    }

    /// The bucket and the cut of each layer.
    pub(crate) fn layers(&self) -> impl Iterator<Item = (BucketId, u64)> {
        self.0.iter().map(|it| (it.bucket, it.cut))
    }

    pub(super) fn depth(&self) -> usize {
        self.0.len()
    }

    /// Returns the objects of these keys. The field `bucket` of an inherited object is the base
    /// that it comes from.
    pub(crate) async fn objects(&self, tx: &mut Tx<'_>, keys: &[Vec<u8>]) -> Result<Objects> {
        static CURRENT: [ListSql; 2] = of_each_key!(
            version_columns!(),
            "versions",
            "ORDER BY sequence DESC",
            concat!(
                is_visible!(),
                " AND ",
                is_unchanged!("versions", "$2", "$3")
            )
        );
        static PAST: [ListSql; 2] = of_each_key!(
            history_columns!(),
            "history",
            "AND cut >= $3 ORDER BY key, cut",
            "history.uid IS NOT NULL"
        );
        static HIDDEN: ListSql = ListSql::new(
            KEY,
            "SELECT key FROM fork_keys WHERE bucket_id = $2 AND key {IN_LIST}",
        );
        if keys.is_empty() {
            return Ok(Objects::new());
        }
        let (keys, dialect) = (
            list(keys.iter().map(|key| [hex::encode(key)]))?,
            tx.dialect(),
        );
        let text = |by_dialect: &'static [ListSql; 2]| {
            by_dialect[usize::from(dialect == Dialect::Postgres)].text(dialect)
        };
        let statements = |layer: &Layer| {
            let values = values![&keys, layer.bucket.0, layer.cut];
            let hidden = Statement::new(HIDDEN.text(dialect), &values[..2]);
            [
                hidden,
                Statement::new(text(&CURRENT), values),
                Statement::new(text(&PAST), values),
            ]
        };
        self.merge(tx, statements, versions::read).await
    }

    /// Returns the last row of `history` that has an object, for each of these keys that has one
    /// from the view's cut up to `until`.
    pub(super) async fn last_objects(
        &self,
        tx: &mut Tx<'_>,
        keys: &[Vec<u8>],
        until: u64,
    ) -> Result<Vec<LogRow>> {
        static LAST: [ListSql; 2] = of_each_key!(
            log_columns!(),
            "history",
            "AND cut >= $3 AND cut < $4 AND uid IS NOT NULL ORDER BY key DESC, cut DESC",
            "TRUE"
        );
        self.log_rows(tx, &LAST, keys, until).await
    }

    /// Like [`Self::last_objects`], but an object that lived only between two cuts counts too.
    pub(super) async fn last_rows_that_had_objects(
        &self,
        tx: &mut Tx<'_>,
        keys: &[Vec<u8>],
        until: u64,
    ) -> Result<Vec<LogRow>> {
        static LAST: [ListSql; 2] = of_each_key!(
            log_columns!(),
            "history",
            concat!(
                "AND cut >= $3 AND cut < $4 AND ",
                had_object!(),
                " ORDER BY key DESC, cut DESC"
            ),
            "TRUE"
        );
        self.log_rows(tx, &LAST, keys, until).await
    }

    async fn log_rows(
        &self,
        tx: &mut Tx<'_>,
        by_dialect: &'static [ListSql; 2],
        keys: &[Vec<u8>],
        until: u64,
    ) -> Result<Vec<LogRow>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let (keys, dialect) = (
            list(keys.iter().map(|key| [hex::encode(key)]))?,
            tx.dialect(),
        );
        let sql = by_dialect[usize::from(dialect == Dialect::Postgres)].text(dialect);
        let rows = tx
            .fetch(sql, values![&keys, self.bucket().0, self.cut(), until])
            .await?;
        rows.iter().map(LogRow::read).collect()
    }

    /// Returns the end of a key range that starts at `from`, and in which no table of any layer has
    /// more than `rows` rows. The result is at most `end`.
    pub(super) async fn bound(
        &self,
        tx: &mut Tx<'_>,
        from: &[u8],
        end: &[u8],
        rows: usize,
    ) -> Result<Vec<u8>> {
        let visible = tx.dialect().pick(
            concat!(
                "SELECT key FROM versions WHERE bucket_id = $1 AND ",
                is_visible!(),
                " AND key >= $2 ORDER BY key LIMIT 1 OFFSET $3"
            ),
            concat!(
                "SELECT key FROM (",
                visible_from!("$2"),
                " LIMIT 1 OFFSET $3) AS page"
            ),
        );
        let (mut reads, mut bounds) = (Reads::new(), Vec::new());
        for layer in &self.0 {
            let past = "SELECT key FROM history WHERE bucket_id = $1 AND key >= $2 ORDER BY key LIMIT 1 OFFSET $3";
            let hidden = "SELECT key FROM fork_keys WHERE bucket_id = $1 AND key >= $2 ORDER BY key LIMIT 1 OFFSET $3";
            let queries = [
                Some(visible),
                (layer.cut != PRESENT).then_some(past),
                layer.has_base.then_some(hidden),
            ];
            for sql in queries.into_iter().flatten() {
                bounds.push(reads.add(Statement::new(sql, values![layer.bucket.0, from, rows])));
            }
        }
        let (mut found, mut min) = (tx.fetch_batch(&reads).await?, end.to_vec());
        for row in bounds.into_iter().filter_map(|bound| found.row(bound)) {
            min = min.min(row.bytes(0)?);
        }
        Ok(min)
    }

    /// Returns the objects from `from` up to `until`, which must be the [`Self::bound`] for `rows`.
    pub(super) async fn range(
        &self,
        tx: &mut Tx<'_>,
        from: &[u8],
        until: &[u8],
        rows: usize,
    ) -> Result<Objects> {
        let current = tx.dialect().pick(
            concat!(
                "SELECT ",
                version_columns!(),
                " FROM versions WHERE bucket_id = $1 AND ",
                is_visible!(),
                " AND key >= $2 AND key < $3 AND ",
                is_unchanged!("versions", "$1", "$4"),
                " ORDER BY key LIMIT $5"
            ),
            concat!(
                "SELECT * FROM (",
                visible_from!("$2"),
                " LIMIT $5) AS page WHERE key < $3 AND ",
                is_unchanged!("page", "$1", "$4")
            ),
        );
        // The inner limit keeps PostgreSQL on the primary key, and off the index by cut.
        let past = concat!(
            "SELECT ",
            history_columns!(),
            " FROM (SELECT * FROM history WHERE bucket_id = $1 AND key >= $2 AND key < $3 \
             ORDER BY key, cut LIMIT $5) AS history WHERE history.uid IS NOT NULL AND history.cut >= $4 \
             AND history.cut = (SELECT first.cut FROM history AS first WHERE first.bucket_id = $1 \
             AND first.key = history.key AND first.cut >= $4 ORDER BY first.key, first.cut LIMIT 1)"
        );
        let hidden = "SELECT key FROM fork_keys WHERE bucket_id = $1 AND key >= $2 AND key < $3";
        let statements = |layer: &Layer| {
            let values = values![layer.bucket.0, from, until, layer.cut, rows];
            [
                Statement::new(hidden, &values[..3]),
                Statement::new(current, values),
                Statement::new(past, values),
            ]
        };
        self.merge(tx, statements, versions::read_listed).await
    }

    /// Merges the layers. `statements` selects a layer's hidden keys, its unchanged objects, and
    /// its objects in `history`.
    async fn merge<'v>(
        &self,
        tx: &mut Tx<'_>,
        statements: impl Fn(&Layer) -> [Statement<'v>; 3],
        read: fn(&Row) -> Result<Version>,
    ) -> Result<Objects> {
        let (mut reads, mut layers) = (Reads::new(), Vec::new());
        for layer in self.0.iter().rev() {
            let [hidden, current, past] = statements(layer);
            let mut objects = vec![reads.add(current)];
            objects.extend((layer.cut != PRESENT).then(|| reads.add(past)));
            layers.push(LayerRead {
                hidden: layer.has_base.then(|| reads.add(hidden)),
                objects,
            });
        }
        let (mut rows, mut objects) = (tx.fetch_batch(&reads).await?, Objects::new());
        for layer in layers {
            for row in layer.hidden.map(|it| rows.take(it)).unwrap_or_default() {
                objects.remove(&row.bytes(0)?);
            }
            for row in layer.objects.into_iter().flat_map(|it| rows.take(it)) {
                let version = self.as_seen_in_view(read(&row)?);
                objects.insert(version.key.clone(), version);
            }
        }
        Ok(objects)
    }

    /// Strips the version id and the lock, which a view does not have, and the ACL of an inherited
    /// object.
    fn as_seen_in_view(&self, mut version: Version) -> Version {
        if version.bucket != self.bucket() {
            version.attributes.access = None;
        }
        Version {
            version_id: VersionId::null(),
            lock: VersionLock::default(),
            ..version
        }
    }
}
