//! Decides which object is restored to a key after the loss of a region.
//!
//! An earlier object of a key can be a noncurrent version, a fallback or a row of `history`, the
//! undo log behind snapshots. The newest one whose bytes have survived wins, whichever kind it is.
//! The list of lost objects, the dry run and the recovery all call [`newest`], so they agree.
//!
//! - Rows of `history` are considered from the cut of the bucket's loss snapshot on. An older row
//!   may belong to a key that was deleted long ago. Such a row is considered only if it is newer
//!   than one of the key's fallbacks, because deleting a key ends its fallbacks.
//! - A version that a client deleted by its id is considered only if the snapshot has it. No older
//!   object takes its place.
//! - If the snapshot lacks the key, all objects written before the snapshot count as deleted, even
//!   if no delete marker remains.
//!
//! A *fallback* is an overwritten version that is kept until its replacement has reached the other
//! regions. A *cut* is a numbered, consistent state of a bucket. The *loss snapshot* names the last
//! cut that was fully replicated before the loss.

use crate::error::Result;
use crate::model::{BucketId, Version};
use crate::objects::lookup::versions::{self, version_columns};
use crate::regions::fallbacks::fallback_columns;
use crate::regions::intact::has_source;
use crate::snapshots::undo_log::history_columns;
use crate::snapshots::view::PRESENT;
use crate::sql::{Reads, Row, Statement, Tx, values};

/// A key whose object may be lost or deleted.
#[derive(Debug, Clone)]
pub(crate) struct Lookup {
    pub(crate) bucket: BucketId,
    pub(crate) key: Vec<u8>,
    /// The cut of the loss snapshot, if the bucket has one.
    pub(crate) cut: Option<u64>,
    /// The key's object at that cut, if the bucket is a fork that inherited it.
    pub(crate) inherited: Option<Version>,
}

/// An object that can be restored to a key.
#[derive(Debug, Clone)]
pub(crate) struct Survivor {
    pub(crate) version: Version,
    pub(crate) is_fallback: bool,
    /// Whether a client has deleted the object, so that it is restored only on request.
    pub(crate) is_deleted: bool,
}

/// Whether a blob of the version or fallback `$owner` was lost with a region.
macro_rules! is_lost {
    ($owner:literal) => {
        concat!(
            "(SELECT 1 FROM slices JOIN lost_blobs ON lost_blobs.blob_id = slices.blob_id WHERE slices.owner = ",
            $owner,
            " LIMIT 1) IS NOT NULL"
        )
    };
}

/// Whether the bytes of the version or fallback `$owner` still exist. The subquery keeps the
/// planner from reading the placements of all blobs first.
macro_rules! has_survived {
    ($owner:literal) => {
        concat!(
            "(SELECT 1 WHERE ",
            has_source!($owner),
            ") IS NOT NULL AND NOT ",
            is_lost!($owner)
        )
    };
}

/// Returns the survivor of each key, in one round trip. The result is `None` if the current object
/// is not lost, or if nothing has survived. A corrupt row fails only its own key. The caller must
/// use a database snapshot or hold the keys' locks.
pub(crate) async fn newest(
    tx: &mut Tx<'_>,
    lookups: &[Lookup],
) -> Result<Vec<Result<Option<Survivor>>>> {
    if lookups.is_empty() {
        return Ok(Vec::new());
    }
    let mut reads = Reads::new();
    let handles = Vec::from_iter(
        lookups
            .iter()
            .map(|it| it.statements().map(|statement| reads.add(statement))),
    );
    let mut rows = tx.fetch_batch(&reads).await?;
    let found = lookups.iter().zip(handles);
    Ok(found
        .map(|(it, handles)| it.choose(handles.map(|handle| rows.row(handle))))
        .collect())
}

impl Lookup {
    /// Builds the queries for [`Self::choose`]. Each returns at most one row.
    fn statements(&self) -> [Statement<'_>; 7] {
        /// Whether the key's current object is lost. No row if the key has none.
        const CURRENT: &str = concat!(
            "SELECT CAST(CASE WHEN ",
            is_lost!("versions.uid"),
            " THEN 1 ELSE 0 END AS BIGINT) FROM versions WHERE bucket_id = $1 AND key = $2 AND is_current = 1 AND is_marker = 0"
        );
        /// The newest surviving row of `versions`. Delete markers count if `$3` is 1.
        const VERSION: &str = concat!(
            "SELECT ",
            version_columns!(),
            " FROM versions WHERE bucket_id = $1 AND key = $2 AND is_marker + 0 <= $3 AND ",
            has_survived!("versions.uid"),
            " ORDER BY sequence DESC LIMIT 1"
        );
        /// The newest surviving fallback.
        const FALLBACK: &str = concat!(
            "SELECT ",
            fallback_columns!(),
            " FROM fallbacks WHERE bucket_id = $1 AND key = $2 AND ended = 0 AND ",
            has_survived!("fallbacks.uid"),
            " ORDER BY sequence DESC LIMIT 1"
        );
        // The newest surviving object in `history` that may have been overwritten. Only a version
        // with the id `null` can be. Any other version that has left `versions` was deleted.
        const REPLACED: &str = concat!(
            "SELECT ",
            history_columns!(),
            " FROM history WHERE bucket_id = $1 AND key = $2 AND version_id = 'null' AND (cut >= $3 OR sequence > \
             (SELECT MIN(sequence) FROM fallbacks WHERE bucket_id = $1 AND key = $2 AND ended = 0)) AND ",
            has_survived!("history.uid"),
            " ORDER BY key DESC, cut DESC LIMIT 1"
        );
        /// The key's object in the loss snapshot, unless it is lost.
        const AT_CUT: &str = concat!(
            "SELECT ",
            history_columns!(),
            " FROM (SELECT * FROM history WHERE bucket_id = $1 AND key = $2 AND cut >= $3 ORDER BY key, cut LIMIT 1) \
             AS history WHERE uid IS NOT NULL AND NOT ",
            is_lost!("history.uid")
        );
        /// If the loss snapshot lacks the key: when the key was first written afterwards.
        const ABSENT_UNTIL: &str = "SELECT changed_ms FROM (SELECT * FROM history WHERE bucket_id = $1 AND key = $2 \
             AND cut >= $3 ORDER BY key, cut LIMIT 1) AS history WHERE uid IS NULL AND changed_ms IS NOT NULL";
        let (bucket, key, cut) = (self.bucket.0, &self.key, self.cut.unwrap_or(PRESENT));
        [
            Statement::new(CURRENT, values![bucket, key]),
            Statement::new(ABSENT_UNTIL, values![bucket, key, cut]),
            Statement::new(VERSION, values![bucket, key, 1_u64]),
            Statement::new(VERSION, values![bucket, key, 0_u64]),
            Statement::new(FALLBACK, values![bucket, key]),
            Statement::new(REPLACED, values![bucket, key, cut]),
            Statement::new(AT_CUT, values![bucket, key, cut]),
        ]
    }

    /// Picks the surviving object with the highest sequence from the results of
    /// [`Self::statements`].
    fn choose(&self, [current, absent, others @ ..]: [Option<Row>; 7]) -> Result<Option<Survivor>> {
        let is_current_lost = current.map(|row| row.truth(0)).transpose()?;
        if is_current_lost == Some(false) {
            return Ok(None);
        }
        let [version_or_marker, version, fallback, replaced, at_cut] =
            others.map(|row| row.as_ref().map(versions::read).transpose());
        let absent_until_ms = absent.map_or(Ok(0), |row| row.number(0))?;
        let marker = version_or_marker?.filter(|it| it.is_delete_marker);
        let survivor = |version: Option<Version>, is_fallback, is_removed: bool| {
            version.map(|version| Survivor {
                is_deleted: is_current_lost.is_none()
                    || version.last_modified_ms < absent_until_ms
                    || (is_removed && !version.version_id.is_null())
                    || marker
                        .as_ref()
                        .is_some_and(|it| it.sequence > version.sequence),
                version,
                is_fallback,
            })
        };
        // An inherited object is older than all of the fork's own writes. Its sequence number
        // belongs to the base bucket and can't be compared with theirs, so use 0.
        let inherited = self
            .inherited
            .clone()
            .map(|it| Version { sequence: 0, ..it });
        // If several candidates are the same version, the last has the latest tags.
        let candidates = [
            survivor(inherited, false, false),
            survivor(at_cut?, false, true),
            survivor(replaced?, false, true),
            survivor(fallback?, true, true),
            survivor(version?, false, false),
        ];
        let candidates = candidates.into_iter().flatten();
        Ok(candidates.max_by_key(|it| it.version.sequence))
    }
}
