//! Finds the next entries of a listing with a delimiter in two round trips, regardless of how many
//! keys each folder has.
//!
//! The listing is of a *view*: the objects that a bucket had in a past state, or that a fork
//! inherits. They are spread over several tables, not every row of which is in the view.
//!
//! A skip scan of each table finds the first key of each entry. If one of these keys has an object
//! in the view, the entry exists. Only the other folders have to be searched.

use std::collections::{BTreeMap, VecDeque};

use crate::error::Result;
use crate::model::{BucketId, Version};
use crate::objects::listing::scan::{Scan, successor};
use crate::objects::listing::visible_from;
use crate::objects::lookup::versions::{is_visible, version_columns};
use crate::placement::reencode::queries::end_of;
use crate::snapshots::undo_log::had_object;
use crate::snapshots::view::{PRESENT, View};
use crate::sql::{Reads, Statement, Tx, values};

/// A key or a folder that the view may have.
pub(crate) struct Candidate {
    /// The key, or the common prefix.
    pub(crate) name: Vec<u8>,
    pub(super) is_folder: bool,
    /// An object that proves that the entry exists in the view.
    pub(crate) object: Option<Version>,
}

impl Candidate {
    /// Whether all keys of this entry sort before `key`.
    pub(super) fn is_before(&self, key: &[u8]) -> bool {
        self.name.as_slice() < key && !(self.is_folder && key.starts_with(&self.name))
    }
}

/// Selects the first key of each of up to `$6` entries from `$2` up to `$7`. The prefix ends before
/// byte `$3`, `$4` is the delimiter and `$5` its successor. `$first` is a subquery for the first
/// key at or after a given key.
macro_rules! skip_scan {
    ($first:ident, $behind:ident) => {
        concat!(
            "WITH RECURSIVE page (number, name) AS (SELECT 1, ",
            $first!("$2"),
            " UNION ALL SELECT number + 1, ",
            $first!($behind!()),
            " FROM page WHERE number < $6 AND name < $7) SELECT name FROM page WHERE name < $7 ORDER BY number"
        )
    };
}

/// The lowest key after the entry of `page.name`: after its whole folder if the key has a
/// delimiter, and otherwise directly after the key.
macro_rules! after_entry_on_sqlite {
    () => {
        "CAST(CASE WHEN instr(substr(page.name, $3), $4) > 0 \
         THEN substr(page.name, 1, $3 + instr(substr(page.name, $3), $4) - 2) || $5 ELSE page.name || x'00' END AS BLOB)"
    };
}

macro_rules! after_entry_on_postgres {
    () => {
        "CASE WHEN position($4 IN substr(page.name, CAST($3 AS INTEGER))) > 0 \
         THEN substr(page.name, 1, CAST($3 AS INTEGER) + position($4 IN substr(page.name, CAST($3 AS INTEGER))) - 2) || $5 \
         ELSE page.name || decode('00', 'hex') END"
    };
}

macro_rules! visible_on_sqlite {
    ($from:expr) => {
        concat!(
            "(SELECT key FROM versions WHERE bucket_id = $1 AND ",
            is_visible!(),
            " AND key >= ",
            $from,
            " ORDER BY key LIMIT 1)"
        )
    };
}

macro_rules! visible_on_postgres {
    ($from:expr) => {
        concat!(
            "(SELECT key FROM (",
            visible_from!($from),
            " LIMIT 1) AS first)"
        )
    };
}

macro_rules! in_history {
    ($from:expr) => {
        concat!(
            "(SELECT key FROM history WHERE bucket_id = $1 AND key >= ",
            $from,
            " ORDER BY key LIMIT 1)"
        )
    };
}

/// Returns up to `limit` candidates from `from` up to `end`, in order. The view has no entry
/// between them, and none at all if the list is empty. Returns `None` if there is no delimiter or
/// it has no successor.
pub(crate) async fn candidates(
    tx: &mut Tx<'_>,
    view: &View,
    scan: &Scan<'_>,
    (from, end): (&[u8], &[u8]),
    limit: usize,
) -> Result<Option<VecDeque<Candidate>>> {
    let Some((delimiter, delimiter_successor)) =
        scan.delimiter.and_then(|it| Some((it, successor(it)?)))
    else {
        return Ok(None);
    };
    let visible = tx.dialect().pick(
        skip_scan!(visible_on_sqlite, after_entry_on_sqlite),
        skip_scan!(visible_on_postgres, after_entry_on_postgres),
    );
    let past = tx.dialect().pick(
        skip_scan!(in_history, after_entry_on_sqlite),
        skip_scan!(in_history, after_entry_on_postgres),
    );
    let (mut reads, mut scans, suffix_start) = (Reads::new(), Vec::new(), scan.prefix.len() + 1);
    for (bucket, cut) in view.layers() {
        let values = values![
            bucket.0,
            from,
            suffix_start,
            delimiter,
            &delimiter_successor,
            limit,
            end
        ];
        scans.push(reads.add(Statement::new(visible, values)));
        scans.extend((cut != PRESENT).then(|| reads.add(Statement::new(past, values))));
    }
    let mut rows = tx.fetch_batch(&reads).await?;
    let mut first_keys: BTreeMap<Vec<u8>, Vec<Vec<u8>>> = BTreeMap::new();
    for row in scans.into_iter().flat_map(|it| rows.take(it)) {
        let key = row.bytes(0)?;
        let name = scan.common_prefix(&key).unwrap_or(&key).to_vec();
        first_keys.entry(name).or_default().push(key);
    }
    // Each scan has read at least as far as the first `limit` entries of the merged result.
    let entries = Vec::from_iter(first_keys.into_iter().take(limit));
    let mut keys = Vec::from_iter(entries.iter().flat_map(|it| it.1.clone()));
    keys.dedup();
    let mut objects = view.objects(tx, &keys).await?;
    let candidate = |(name, keys): (Vec<u8>, Vec<Vec<u8>>)| Candidate {
        is_folder: scan.common_prefix(&name).is_some(),
        object: keys.iter().find_map(|key| objects.remove(key)),
        name,
    };
    Ok(Some(entries.into_iter().map(candidate).collect()))
}

/// Returns up to `limit` keys below `prefix` that have rows in `history` (the undo log), starting
/// at `from`. With `by_folder`, it returns only the first such key of each subfolder.
pub(crate) async fn keys_in_history(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    (prefix, from): (&[u8], &[u8]),
    by_folder: bool,
    limit: usize,
) -> Result<Vec<Vec<u8>>> {
    // No key contains the byte 0xFE, because keys are UTF-8.
    let [delimiter, delimiter_successor]: [&[u8]; 2] = if by_folder {
        [b"/", b"0"]
    } else {
        [b"\xfe", b"\xff"]
    };
    let sql = tx.dialect().pick(
        skip_scan!(in_history, after_entry_on_sqlite),
        skip_scan!(in_history, after_entry_on_postgres),
    );
    let (from, suffix_start, end) = (from.max(prefix), prefix.len() + 1, end_of(prefix));
    let rows = tx
        .fetch(
            sql,
            values![
                bucket.0,
                from,
                suffix_start,
                delimiter,
                delimiter_successor,
                limit,
                &end
            ],
        )
        .await?;
    rows.iter().map(|row| row.bytes(0)).collect()
}

/// Returns a key for each of these folders that has no object now, but had one in the past state
/// `cut` or later.
pub(crate) async fn keys_of_deleted_folders(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    folders: &[Vec<u8>],
    cut: u64,
) -> Result<Vec<Vec<u8>>> {
    // The range is empty if the folder has a visible object, so that its rows are not read.
    macro_rules! first_deleted {
        ($visible:ident) => {
            concat!(
                "SELECT key FROM history WHERE bucket_id = $1 AND key >= $2 AND key < CASE WHEN ",
                $visible!("$2"),
                " < $3 THEN $2 ELSE $3 END AND cut + 0 >= $4 AND ",
                had_object!(),
                " ORDER BY key, cut LIMIT 1"
            )
        };
    }
    if folders.is_empty() {
        return Ok(Vec::new());
    }
    let sql = tx.dialect().pick(
        first_deleted!(visible_on_sqlite),
        first_deleted!(visible_on_postgres),
    );
    let (ends, mut reads) = (
        Vec::from_iter(folders.iter().map(|it| end_of(it))),
        Reads::new(),
    );
    let mut handles = Vec::new();
    for (folder, end) in folders.iter().zip(&ends) {
        handles.push(reads.add(Statement::new(sql, values![bucket.0, folder, end, cut])));
    }
    let mut rows = tx.fetch_batch(&reads).await?;
    let found = handles.into_iter().filter_map(|it| rows.row(it));
    found.map(|row| row.bytes(0)).collect()
}
