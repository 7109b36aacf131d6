//! Finds the keys that differ between two states of a bucket. The cost is proportional to the undo
//! log rows between them.
//!
//! Each state is a *cut*: a numbered, consistent state of the bucket. The table `history` is an
//! undo log: it saves a key's old state at the key's first change after a cut.

use holdfast_metadata_macros::query;

use super::prune::rows_after;
use super::view::{PRESENT, View};
use super::{DiffCursor, DiffEntry, DiffPage, Point, cuts};
use crate::error::Result;
use crate::model::{Attributes, Bucket, BucketId, Version};
use crate::objects::listing::scan::MAX_PAGE;
use crate::regions::copying;
use crate::sql::{Tx, values};

/// The keys that were written between two cuts, from one page of the undo log.
pub(super) struct WrittenKeys {
    /// One entry per written key, even if its objects in the two cuts are equivalent.
    pub(super) entries: Vec<DiffEntry>,
    pub(super) rows: u64,
    pub(super) next: Option<DiffCursor>,
}

/// Compares `from` with the cut `to` of the same bucket, which may be the earlier one.
pub(super) async fn written(
    tx: &mut Tx<'_>,
    from: &View,
    to: u64,
    prefix: &[u8],
    after: Option<&DiffCursor>,
    limit: usize,
) -> Result<WrittenKeys> {
    let (first, until) = (from.cut().min(to), from.cut().max(to));
    let start = DiffCursor::before(first);
    let after = after.filter(|it| it.cut >= first).unwrap_or(&start);
    // A key may have several rows between the two cuts. It is reported only at the first, which is
    // not pruned while the earlier cut exists.
    let sql = concat!(
        "SELECT key, cut, (SELECT first.cut FROM history AS first WHERE first.bucket_id = $2 AND first.key = page.key \
         AND first.cut >= $1 ORDER BY first.key, first.cut LIMIT 1) AS first_cut FROM ",
        rows_after!(),
        " AS page ORDER BY cut, key"
    );
    let rows = tx
        .fetch(
            sql,
            values![first, from.bucket().0, after.cut, &after.key, until, limit],
        )
        .await?;
    let (mut keys, mut next) = (Vec::new(), None);
    for row in &rows {
        let (key, cut) = (row.bytes(0)?, row.number(1)?);
        if cut == row.number(2)? && key.starts_with(prefix) {
            keys.push(key.clone());
        }
        next = Some(DiffCursor { cut, key });
    }
    let (mut before, mut after) = (
        from.objects(tx, &keys).await?,
        from.with_cut(to).objects(tx, &keys).await?,
    );
    let entry = |key: Vec<u8>| DiffEntry {
        from: before.remove(&key),
        to: after.remove(&key),
        key,
    };
    Ok(WrittenKeys {
        entries: keys.into_iter().map(entry).collect(),
        rows: rows.len() as u64,
        next: next.filter(|_| rows.len() == limit),
    })
}

/// Removes the keys whose two objects look the same to a client, apart from Last-Modified.
pub(super) async fn differing(tx: &mut Tx<'_>, entries: Vec<DiffEntry>) -> Result<Vec<DiffEntry>> {
    let mut differing = Vec::new();
    for entry in entries {
        let differs = match (&entry.from, &entry.to) {
            (None, None) => false,
            (Some(from), Some(to)) if are_equivalent(from, to) => {
                // The same content was written twice. The two versions still differ if the bytes of
                // only one were lost with a region.
                from.uid != to.uid
                    && tx.has_regions()
                    && copying::table::has_lost(tx, &from.uid).await?
                        != copying::table::has_lost(tx, &to.uid).await?
            }
            _ => true,
        };
        differing.extend(differs.then_some(entry));
    }
    Ok(differing)
}

/// Compares two objects, ignoring the storage class. A lifecycle transition changes the class of a
/// version in place, so cuts do not preserve it.
fn are_equivalent(a: &Version, b: &Version) -> bool {
    let compared = |it: &Version| Attributes {
        storage_class: None,
        ..it.attributes.clone()
    };
    (&a.etag, a.size) == (&b.etag, b.size) && compared(a) == compared(b)
}

/// Returns the keys below `prefix` that differ between two past states (snapshots or times), or
/// between one and the present. A page examines up to `limit` recorded changes, 1,000 at most.
///
/// # Errors
/// `NoSuchBucket`, `History`.
#[query(snapshot)]
pub async fn diff(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    points: (&Point, Option<&Point>),
    prefix: &[u8],
    after: Option<&DiffCursor>,
    limit: usize,
) -> Result<DiffPage> {
    let (from, to) = points;
    let limit = limit.clamp(1, MAX_PAGE);
    let from = View::at(tx, bucket, Some(from)).await?;
    let to = match to {
        Some(to) => cuts::resolve(tx, bucket, to).await?,
        None => PRESENT,
    };
    let WrittenKeys { entries, next, .. } = written(tx, &from, to, prefix, after, limit).await?;
    Ok(DiffPage {
        entries: differing(tx, entries).await?,
        next,
    })
}

/// Returns up to `limit` earlier objects of a key from the bucket's history, newest first.
#[query]
pub async fn past_objects(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    key: &[u8],
    limit: usize,
) -> Result<Vec<Version>> {
    let sql = "SELECT cut FROM history WHERE bucket_id = $1 AND key = $2 ORDER BY key DESC, cut DESC LIMIT $3";
    let (present, mut objects) = (View::at(tx, bucket, None).await?, Vec::new());
    for row in tx.fetch(sql, values![bucket.id.0, key, limit]).await? {
        let view = present.with_cut(row.number(0)?);
        objects.extend(view.objects(tx, &[key.to_vec()]).await?.into_values());
    }
    Ok(objects)
}

/// Counts up to `limit` rows of the undo log after a position and before the cut `until`.
pub(super) async fn count(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    after: &DiffCursor,
    until: u64,
    limit: usize,
) -> Result<(u64, Option<DiffCursor>)> {
    let sql = concat!(
        "SELECT key, cut, COUNT(*) OVER () FROM ",
        rows_after!(),
        " AS page ORDER BY cut DESC, key DESC LIMIT $1"
    );
    let Some(last) = tx
        .fetch_one(
            sql,
            values![1_u64, bucket.0, after.cut, &after.key, until, limit],
        )
        .await?
    else {
        return Ok((0, None));
    };
    let (rows, next) = (
        last.number(2)?,
        DiffCursor {
            cut: last.number(1)?,
            key: last.bytes(0)?,
        },
    );
    Ok((rows, (rows == limit as u64).then_some(next)))
}
