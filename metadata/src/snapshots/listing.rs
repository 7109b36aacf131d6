//! Lists the objects of a [`View`] in pages.
//!
//! A *cut* is a numbered, consistent state of a bucket. A *view* is the set of objects that a
//! bucket had at a cut, including those that it inherits as a fork.
//!
//! A view is read in key ranges that are short enough for one statement. Where the bucket has grown
//! since the cut, a range is *sparse*: it has many rows but few objects. A page ends early at such
//! a range, and the range's keys are stored in `cut_ranges`, so that later listings read only those
//! keys. A cut never changes, so the stored keys stay valid.
//!
//! In a listing of folders, `folders.rs` finds most entries without reading ranges.

pub(super) mod folders;

use std::collections::VecDeque;

use holdfast_macros::boxed;

use super::view::{Objects, PRESENT, View};
use crate::engine::apply::{Apply, json};
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, BucketId, ListEntry, ListQuery};
use crate::objects::listing::scan::{Position, Scan, successor};
use crate::placement::reencode::queries::end_of;
use crate::snapshots::Point;
use crate::sql::{Tx, values};
use folders::Candidate;

/// Maximum number of rows per table that one statement reads.
const MAX_ROWS: usize = 8192;

/// A range is sparse if it has at least this many rows, and at least four rows per object.
const SPARSE_ROWS: usize = 2048;

/// Maximum number of keys in a stored range.
const MAX_RANGE_KEYS: usize = 1000;

/// Approximate number of rows that one transaction reads. Each range counts as 100 extra rows.
const ROWS_AT_ONCE: usize = 50_000;

/// A listing with a delimiter first reads this many entries or rows, to see whether they are keys
/// or folders.
const FIRST_ROWS: usize = 16;

/// A page that is being read, in one transaction or several.
#[derive(Debug, Clone)]
pub(crate) struct Listing {
    pub(crate) entries: Vec<ListEntry>,
    pub(crate) is_truncated: bool,
    /// The sparse ranges that were read since they were last stored.
    pub(crate) sparse: Vec<SparseRange>,
    pub(crate) rows_visited: u64,
    /// The next key to read, or `None` once the page is complete.
    from: Option<Vec<u8>>,
    /// The number of rows in the next range.
    rows: usize,
    /// Whether the last entry was a folder, so that a skip scan should find the next entries.
    uses_skip_scan: bool,
    cut: Option<u64>,
    /// Whether the page may end early.
    pub(crate) may_end_early: bool,
}

/// All keys from `from` up to `until` that have an object at a cut.
#[derive(Debug, Clone)]
pub(crate) struct SparseRange {
    cut: u64,
    from: Vec<u8>,
    until: Vec<u8>,
    keys: Vec<String>,
}

fn scan(query: &ListQuery) -> Scan<'_> {
    Scan::new(&query.prefix, query.delimiter.as_deref(), query.limit)
}

impl Listing {
    pub(crate) fn new(query: &ListQuery) -> Self {
        let scan = scan(query);
        let from = scan
            .start::<()>(query.after.as_deref())
            .filter(|_| scan.limit > 0);
        Self {
            entries: Vec::new(),
            is_truncated: false,
            sparse: Vec::new(),
            rows_visited: 0,
            from: from.map(|(Position::From(key) | Position::Within(key, ()))| key),
            rows: if scan.delimiter.is_some() {
                FIRST_ROWS
            } else {
                scan.limit + 1
            },
            uses_skip_scan: scan.delimiter.is_some(),
            cut: None,
            may_end_early: false,
        }
    }

    pub(crate) const fn is_complete(&self) -> bool {
        self.from.is_none()
    }

    /// Whether the page ends here, because the rest would cost far more than its entries. Such a
    /// page is never empty, because some clients treat an empty page as the last.
    pub(crate) const fn ends_early(&self) -> bool {
        self.may_end_early
            && !self.is_complete()
            && !self.sparse.is_empty()
            && !self.entries.is_empty()
    }

    /// Continues reading until the page is complete or the transaction has reached its row limit.
    pub(super) async fn read(
        mut self,
        tx: &mut Tx<'_>,
        view: &View,
        query: &ListQuery,
    ) -> Result<Self> {
        if *self.cut.get_or_insert(view.cut()) != view.cut() {
            return Err(MetadataError::SourceChanged);
        }
        let (scan, end, mut work) = (scan(query), end_of(&query.prefix), 0);
        let mut queued_candidates = VecDeque::new();
        while work < ROWS_AT_ONCE
            && !self.ends_early()
            && let Some(mut from) = self.from.take().filter(|from| *from < end)
        {
            while queued_candidates
                .pop_front_if(|it: &mut Candidate| it.is_before(&from))
                .is_some()
            {}
            if queued_candidates.is_empty() && self.uses_skip_scan {
                let limit = match self.entries.len() {
                    0 => FIRST_ROWS.min(scan.limit + 1),
                    listed => (scan.limit + 1 - listed).max(FIRST_ROWS.min(scan.limit)),
                };
                work += 4 * limit + 100;
                match folders::candidates(tx, view, &scan, (&from, &end), limit).await? {
                    Some(found) if found.is_empty() => break,
                    found => queued_candidates = found.unwrap_or_default(),
                }
                self.uses_skip_scan = queued_candidates.iter().any(|it| it.is_folder);
            }
            if let Some(candidate) =
                queued_candidates.pop_front_if(|it| !it.is_folder || it.object.is_some())
            {
                let objects = candidate.object.map(|it| (it.key.clone(), it));
                self.add(
                    &scan,
                    Objects::from_iter(objects),
                    [&candidate.name[..], &[0]].concat(),
                );
                continue;
            }
            if let Some(folder) = queued_candidates.front() {
                from = from.max(folder.name.clone());
            }
            work += self.rows + 100;
            let (objects, until) = self.next_range(tx, view, from, &end).await?;
            self.add_range(&scan, objects, until);
        }
        self.rows_visited += tx.rows_visited();
        Ok(self)
    }

    /// Returns the objects and the end of a range that begins at `from`.
    async fn next_range(
        &mut self,
        tx: &mut Tx<'_>,
        view: &View,
        from: Vec<u8>,
        end: &[u8],
    ) -> Result<(Objects, Vec<u8>)> {
        if let Some((mut keys, until)) = stored_range(tx, view, &from).await? {
            keys.retain(|key| *key >= from && key.as_slice() < end);
            let until = keys.get(self.rows).cloned().unwrap_or(until);
            keys.truncate(self.rows);
            return Ok((view.objects(tx, &keys).await?, until));
        }
        let mut until = view.bound(tx, &from, end, self.rows).await?;
        let objects = if until == from {
            // A single key has more rows in `history` than fit in a range.
            until.push(0);
            view.objects(tx, std::slice::from_ref(&from)).await?
        } else {
            view.range(tx, &from, &until, self.rows).await?
        };
        let is_sparse = self.rows >= SPARSE_ROWS
            && until != end
            && objects.len() <= MAX_RANGE_KEYS.min(self.rows / 4);
        if is_sparse && view.cut() != PRESENT {
            let keys = objects.keys().map(hex::encode).collect();
            self.record_sparse_range(SparseRange {
                cut: view.cut(),
                from,
                until: until.clone(),
                keys,
            });
        }
        Ok((objects, until))
    }

    fn record_sparse_range(&mut self, range: SparseRange) {
        match self.sparse.last_mut() {
            Some(last)
                if last.until == range.from
                    && last.keys.len() + range.keys.len() <= MAX_RANGE_KEYS =>
            {
                last.until = range.until;
                last.keys.extend(range.keys);
            }
            _ => self.sparse.push(range),
        }
    }

    /// Adds the objects of a range that ends before `until`, and chooses the size of the next.
    fn add_range(&mut self, scan: &Scan<'_>, objects: Objects, until: Vec<u8>) {
        let (found, before) = (objects.len(), self.entries.len());
        self.add(scan, objects, until.clone());
        let added = self.entries.len() - before;
        let remaining = scan.limit + 1 - self.entries.len();
        self.uses_skip_scan = self.from.as_ref().is_some_and(|from| *from > until);
        self.rows = if self.uses_skip_scan {
            (added * 2).clamp(2, remaining + 1)
        } else {
            // Estimate the rows for the rest of the page from this density, but grow at most
            // fourfold.
            (remaining * self.rows / found.max(1)).clamp(2, MAX_ROWS.min(self.rows * 4))
        };
    }

    /// Adds entries. Unless the page is complete, the listing continues at `until` or after the
    /// last folder.
    fn add(&mut self, scan: &Scan<'_>, objects: Objects, until: Vec<u8>) {
        let mut skip_to = Vec::new();
        for (key, version) in objects {
            if key < skip_to {
                continue;
            }
            if self.entries.len() == scan.limit {
                self.is_truncated = true;
                return;
            }
            let Some(common) = scan.common_prefix(&key) else {
                self.entries.push(ListEntry::Version(version));
                continue;
            };
            self.entries.push(ListEntry::CommonPrefix(common.to_vec()));
            let Some(next) = successor(common) else {
                return;
            };
            skip_to = next;
        }
        self.from = Some(until.max(skip_to));
    }
}

/// Continues a listing of a bucket at a point, or of its present state.
pub(crate) async fn advance(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    point: Option<&Point>,
    query: &ListQuery,
    listing: Listing,
) -> Result<Listing> {
    let view = View::at(tx, bucket, point).await?;
    listing.read(tx, &view, query).await
}

/// Returns up to `limit` objects of a view starting at `from`, and the key at which to continue.
/// The result may be empty although more follow.
pub(crate) async fn walk(
    tx: &mut Tx<'_>,
    view: &View,
    from: &[u8],
    limit: usize,
) -> Result<(Vec<crate::model::Version>, Option<Vec<u8>>)> {
    let query = ListQuery {
        bucket: view.bucket(),
        prefix: Vec::new(),
        delimiter: None,
        after: None,
        after_version: None,
        limit,
    };
    let listing = Listing {
        from: Some(from.to_vec()),
        ..Listing::new(&query)
    };
    let listing = listing.read(tx, view, &query).await?;
    let mut objects = Vec::new();
    for entry in listing.entries {
        if let ListEntry::Version(version) = entry {
            objects.push(version);
        }
    }
    let after_last = objects.last().map(|last| [&last.key[..], &[0]].concat());
    Ok((
        objects,
        if listing.is_truncated {
            after_last
        } else {
            listing.from
        },
    ))
}

/// Returns the keys and the end of a stored range that contains `at`.
async fn stored_range(
    tx: &mut Tx<'_>,
    view: &View,
    at: &[u8],
) -> Result<Option<(Vec<Vec<u8>>, Vec<u8>)>> {
    if view.cut() == PRESENT {
        return Ok(None);
    }
    let sql = "SELECT keys, until_key FROM (SELECT keys, until_key FROM cut_ranges WHERE bucket_id = $1 AND cut = $2 \
               AND from_key <= $3 ORDER BY from_key DESC LIMIT 1) AS nearest WHERE until_key > $3";
    let Some(row) = tx
        .fetch_one(sql, values![view.bucket().0, view.cut(), at])
        .await?
    else {
        return Ok(None);
    };
    let keys: Result<_, _> = row
        .json::<Vec<String>>(0)?
        .iter()
        .map(hex::decode)
        .collect();
    let keys =
        keys.map_err(|error| MetadataError::Corrupt(format!("a row of cut_ranges: {error}")))?;
    Ok(Some((keys, row.bytes(1)?)))
}

/// Stores sparse ranges of a bucket, if their cut still exists.
pub(crate) struct StoreRanges(pub(crate) BucketId, pub(crate) Vec<SparseRange>);

#[boxed]
impl Apply for StoreRanges {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    fn stores(&self) -> bool {
        true
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        super::histories::HistoryRow::lock(tx, self.0).await?;
        for range in &self.1 {
            tx.execute(
                "INSERT INTO cut_ranges (bucket_id, cut, from_key, until_key, keys) SELECT bucket_id, cut, $3, $4, $5 \
                 FROM cuts WHERE bucket_id = $1 AND cut = $2 ON CONFLICT (bucket_id, cut, from_key) DO NOTHING",
                values![self.0.0, range.cut, &range.from, &range.until, &json(&range.keys)?],
            )
            .await?;
        }
        Ok(())
    }
}
