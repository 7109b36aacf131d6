//! Records object writes in the undo log of a bucket with history.
//!
//! A *cut* is a numbered, consistent state of a bucket, and a snapshot is a cut with a name. The
//! table `history` is an undo log: it saves a key's old state at the key's first change after a
//! cut. A cut therefore stays readable without copying any object.

use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use super::HistoryError;
use crate::error::{MetadataError, Result};
use crate::model::Bucket;
use crate::objects::versions::write::{NewVersion, WriteTarget};
use crate::sql::{Row, Statement, Tx, values};

/// The cut that a write is ordered after.
#[derive(Debug, Clone, Copy)]
pub(crate) enum AfterCut {
    /// The newest cut at the time when the write's statement runs.
    Newest,
    /// The cut that [`newest_cut`] returned, or 0 if there is none.
    Fixed(u64),
}

impl AfterCut {
    /// Reads the row of [`newest_cut`].
    pub(crate) fn read(bucket: &Bucket, row: Option<Row>) -> Result<Self> {
        if !bucket.mode.has_history() || mutant::active(Mutant::CutForEachKey) {
            return Ok(Self::Newest);
        }
        Ok(Self::Fixed(row.map_or(Ok(0), |row| row.number(0))?))
    }
}

/// Selects the newest cut, for a transaction that changes several keys and has locked them all. If
/// each key read the cut separately, a concurrent cut could contain only some of the changes.
pub(crate) fn newest_cut(bucket: &str) -> Statement<'_> {
    Statement::new(
        "SELECT COALESCE(MAX(cut), 0) FROM cuts WHERE bucket_id = (SELECT bucket_id FROM buckets WHERE name = $1)",
        values![bucket],
    )
}

/// Runs [`newest_cut`] in a separate round trip, if the bucket has history.
pub(crate) async fn read_newest(tx: &mut Tx<'_>, bucket: &Bucket) -> Result<AfterCut> {
    if !bucket.mode.has_history() {
        return Ok(AfterCut::Newest);
    }
    let row = tx.fetch_statement(&newest_cut(&bucket.name)).await?.pop();
    AfterCut::read(bucket, row)
}

/// Saves the key's current state in the undo log, unless an earlier change since the cut has
/// already done so. The statement must run under the key's lock, and before those that change the
/// `visible` version. Returns `None` if the bucket has no history.
///
/// If the bucket has a history window (its recent states are kept for a set time), the row also
/// records `change`, even if the row exists already. The row keeps only about 1,000 characters of
/// earlier changes, so that the row of a busy key stays small.
pub(crate) fn record<'w>(
    target: &WriteTarget<'w>,
    visible: Option<&'w Uuid>,
    cut: AfterCut,
    (changed_ms, change): (u64, Option<&'w str>),
) -> Option<Statement<'w>> {
    let WriteTarget { bucket, key, .. } = *target;
    if !bucket.mode.has_history() {
        return None;
    }
    let visible: &[u8] = visible.map_or(&[], |uid| uid.as_bytes());
    let cut = match cut {
        AfterCut::Newest => None,
        AfterCut::Fixed(cut) => Some(cut),
    };
    Some(Statement::new(
        "INSERT INTO history (bucket_id, key, cut, uid, sequence, version_id, size, etag, last_modified_ms, parts, \
         attributes, changed_ms, last_change) \
         SELECT $1, $2, newest.cut, uid, sequence, version_id, size, etag, last_modified_ms, parts, attributes, $5, \
         CASE WHEN newest.has_window = 1 THEN $6 END \
         FROM (SELECT COALESCE($4, (SELECT MAX(cut) FROM cuts WHERE bucket_id = $1)) AS cut, \
         (SELECT COUNT(window_cut) FROM histories WHERE bucket_id = $1) AS has_window) AS newest \
         LEFT JOIN versions ON versions.uid = $3 WHERE newest.cut > 0 AND COALESCE((SELECT known.cut FROM history AS known \
         WHERE known.bucket_id = $1 AND known.key = $2 ORDER BY known.key DESC, known.cut DESC LIMIT 1), 0) \
         < newest.cut + newest.has_window \
         ON CONFLICT (bucket_id, key, cut) DO UPDATE SET last_change = excluded.last_change, \
         earlier_count = COALESCE(history.earlier_count, 0) + 1, \
         earlier_changes = CASE WHEN length(history.earlier_changes) >= 1000 THEN history.earlier_changes \
         ELSE COALESCE(history.earlier_changes, '') || COALESCE(history.last_change, '') END",
        values![bucket.id.0, key, visible, cut, changed_ms, change],
    ))
}

/// Rejects a new version if the bucket's history is full. Deletes are always allowed.
pub(crate) fn check_admitted(bucket: &Bucket, new: &NewVersion<'_>) -> Result<()> {
    if bucket.mode.is_deleting() {
        return Err(MetadataError::NoSuchBucket);
    }
    if bucket.mode.is_history_full() && new.size > 0 {
        return Err(HistoryError::Full.into());
    }
    Ok(())
}

/// The columns of a row of `history` in the order of `versions::read`.
macro_rules! history_columns {
    () => {
        "history.uid, history.bucket_id, history.key, history.sequence, history.version_id, CAST(1 AS BIGINT), \
         CAST(0 AS BIGINT), history.size, history.etag, history.last_modified_ms, history.parts, history.attributes, \
         CAST(NULL AS TEXT), CAST(NULL AS BIGINT), CAST(NULL AS BIGINT)"
    };
}
pub(super) use history_columns;

/// Whether the key of a row of `history` had an object at the row's cut, or got one and changed
/// again before the next cut. Removing a delete marker counts as getting one, because it may
/// uncover a version. The patterns can't match inside an author's name, because JSON escapes its
/// quotes.
macro_rules! had_object {
    () => {
        "(uid IS NOT NULL OR earlier_changes LIKE '%\"action\":\"written\"%' \
         OR earlier_changes LIKE '%\"action\":\"marker-deleted\"%' \
         AND last_change NOT LIKE '%\"action\":\"marker-deleted\"%')"
    };
}
pub(super) use had_object;

/// Reads a version that history refers to. Any of its rows will do, because they differ only in
/// their tags, ACL and storage class.
pub(crate) fn by_uid(uid: &Uuid) -> Statement<'_> {
    Statement::new(
        concat!(
            "SELECT ",
            history_columns!(),
            " FROM history WHERE uid = $1 LIMIT 1"
        ),
        values![uid],
    )
}

#[cfg(test)]
mod tests {
    use holdfast_model::history::log::Action;

    use crate::engine::apply::json;
    use crate::snapshots::log::RecordedChange;

    #[test]
    fn had_object_matches_the_stored_actions() {
        for action in [Action::Written, Action::MarkerDeleted] {
            let member = format!("\"action\":{}", json(&action).unwrap());
            let stored = json(&RecordedChange::new(0, action, None, None, None)).unwrap();
            assert!(stored.contains(&member), "{stored}");
            assert!(had_object!().contains(&member), "{member}");
        }
    }
}
