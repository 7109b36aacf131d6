//! Fallbacks: overwritten versions that are kept while a region still lacks the new version.
//!
//! In an unversioned bucket, an overwrite could otherwise lose both versions: the old one
//! immediately, and the new one if its region fails. The old version therefore stays until each
//! destination region has the new version or a complete later fallback. A fallback ends (is marked
//! as unneeded) when its key is deleted. Creating, ending or dropping a fallback requires its key's
//! lock.
//!
//! Before an operator gives up a failed region, they remove it from the policies. That may cancel
//! all pending copies, just when the fallbacks are needed. A fallback therefore also stays for some
//! days while only one region has the new version.
//!
//! **Lag is tracked per key, not per version.** A key may be overwritten faster than it is copied.
//! The oldest fallback that is pending for a region is therefore kept and copied like a version.
//! Fallbacks between it and the current version are skipped. Each skipped fallback passes its age
//! and deadline to the next pending version ([`transfer_backlog_age`]) before its own pending copies may be
//! deleted.
//!
//! A fallback's *successor* is the version that replaced it. A region's *backlog* is its pending
//! copies, the rows of `owed_copies`. A worker *reviews* each fallback from time to time, and drops
//! it once no region needs it.

pub(crate) mod commands;

use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use crate::error::Result;
use crate::model::BucketId;
use crate::regions::intact::{is_complete, is_held};
use crate::sql::{Statement, Tx, values};

/// Whether a blob has an owner other than a fallback. A fallback counts too if the bucket's history
/// (a snapshot, for example) needs it.
macro_rules! is_in_use {
    ($blob:literal) => {
        concat!(
            "EXISTS (SELECT 1 FROM slices WHERE slices.blob_id = ",
            $blob,
            " AND ((SELECT 1 FROM fallbacks WHERE fallbacks.uid = slices.owner LIMIT 1) IS NULL \
             OR (SELECT 1 FROM history WHERE history.uid = slices.owner LIMIT 1) IS NOT NULL))"
        )
    };
}

/// Whether a region has a fallback of the same key that is later than the row `kept`.
macro_rules! has_later_fallback {
    ($region:literal) => {
        concat!(
            "EXISTS (SELECT 1 FROM fallbacks AS later WHERE later.bucket_id = kept.bucket_id \
             AND later.key = kept.key AND later.sequence > kept.sequence AND later.ended = 0 AND ",
            $crate::regions::intact::is_complete!("later.uid", $region),
            ")"
        )
    };
}

/// Whether the key of the fallback `kept` exists, and a region lacks its current version.
macro_rules! lacks_current {
    ($region:literal) => {
        concat!(
            "kept.ended = 0 AND EXISTS (SELECT 1 FROM versions AS newest \
             WHERE newest.bucket_id = kept.bucket_id AND newest.key = kept.key \
             AND newest.version_id = 'null' AND NOT ",
            $crate::regions::intact::is_complete!("newest.uid", $region),
            ")"
        )
    };
}

/// Whether the fallback `kept` counts towards a region's backlog: its key exists, and the region
/// has no newer version of the key.
macro_rules! is_pending {
    ($region:literal) => {
        concat!(
            $crate::regions::fallbacks::lacks_current!($region),
            " AND NOT ",
            $crate::regions::fallbacks::has_later_fallback!($region)
        )
    };
}

/// Whether the fallback `kept` is the oldest of its key that is pending for the region. A fallback
/// that is unreadable in every region is skipped. It could never be copied, and would block the
/// later fallbacks of its key.
///
/// `CASE` fixes the evaluation order. `has_later_fallback!` reads all later fallbacks of the key,
/// so it must run for only a few rows.
macro_rules! is_next_to_copy {
    ($region:literal) => {
        concat!(
            "CASE WHEN EXISTS (SELECT 1 FROM fallbacks AS earlier \
             JOIN slices AS piece ON piece.owner = earlier.uid \
             JOIN owed_copies AS ahead ON ahead.blob_id = piece.blob_id \
             WHERE earlier.bucket_id = kept.bucket_id AND earlier.key = kept.key \
             AND earlier.sequence < kept.sequence AND earlier.ended = 0 \
             AND ahead.bucket_id = kept.bucket_id AND ahead.region = ",
            $region,
            " AND ",
            $crate::regions::intact::has_source!("earlier.uid"),
            ") THEN FALSE ELSE ",
            $crate::regions::intact::has_source!("kept.uid"),
            " AND ",
            $crate::regions::fallbacks::is_pending!($region),
            " END"
        )
    };
}

/// Whether a blob belongs to a fallback `kept` that meets a condition.
macro_rules! is_of_fallback {
    ($blob:literal, $condition:expr) => {
        concat!(
            "EXISTS (SELECT 1 FROM slices JOIN fallbacks AS kept ON kept.uid = slices.owner \
             WHERE slices.blob_id = ",
            $blob,
            " AND ",
            $condition,
            ")"
        )
    };
}

/// The columns of a fallback in the order of `versions::read`.
macro_rules! fallback_columns {
    () => {
        "uid, bucket_id, key, sequence, 'null', CAST(0 AS BIGINT), CAST(0 AS BIGINT), size, etag, last_modified_ms, parts, \
         attributes, CAST(NULL AS TEXT), CAST(NULL AS BIGINT), CAST(NULL AS BIGINT)"
    };
}
pub(crate) use {
    fallback_columns, has_later_fallback, is_in_use, is_next_to_copy, is_of_fallback, is_pending,
    lacks_current,
};

/// Reads a fallback as the version that it was.
pub(crate) fn by_uid(uid: &Uuid) -> Statement<'_> {
    let sql = concat!(
        "SELECT ",
        fallback_columns!(),
        " FROM fallbacks WHERE uid = $1"
    );
    Statement::new(sql, values![uid])
}

/// Saves a version as a fallback. The same transaction removes the version.
pub(crate) fn keep(uid: &Uuid, now_ms: u64) -> Statement<'_> {
    Statement::new(
        "INSERT INTO fallbacks (uid, bucket_id, key, sequence, size, etag, last_modified_ms, parts, \
         attributes, replaced_ms, due_ms) SELECT uid, bucket_id, key, sequence, size, etag, \
         last_modified_ms, parts, attributes, $2, $3 FROM versions WHERE uid = $1",
        values![uid, now_ms, now_ms + MIN_REVIEW_INTERVAL_MS],
    )
}

/// Marks the fallbacks of a deleted key as no longer needed.
pub(crate) fn end(bucket: BucketId, key: &[u8]) -> Statement<'_> {
    Statement::new(
        "UPDATE fallbacks SET ended = 1, due_ms = 0 WHERE bucket_id = $1 AND key = $2 AND ended = 0",
        values![bucket.0, key],
    ).in_sets(
        "UPDATE fallbacks SET ended = 1, due_ms = 0 WHERE uid = ANY(ARRAY(SELECT found.uid \
         FROM generate_subscripts($1, 1) AS member, LATERAL (SELECT uid FROM fallbacks \
         WHERE bucket_id = $1[member] AND key = $2[member] OFFSET 0) AS found)) AND ended = 0",
    )
}

/// The reason why a fallback is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeepReason {
    /// A copy of its key is still pending for a region, or its successor is lost.
    Backlog,
    /// No copy is pending, but its successor is in only one region. This lasts for
    /// [`SINGLE_COPY_RETENTION_MS`].
    SingleCopy,
}

/// Whether the fallback `kept` is the latest that a region has.
macro_rules! is_latest_in {
    ($region:literal) => {
        concat!(
            "CASE WHEN ",
            is_complete!("kept.uid", $region),
            " THEN NOT ",
            has_later_fallback!($region),
            " ELSE FALSE END"
        )
    };
}

/// Returns why a region still needs a fallback, if any does. The caller must hold the key's lock.
pub(crate) async fn keep_reason(tx: &mut Tx<'_>, uid: &Uuid) -> Result<Option<KeepReason>> {
    // The query returns 1 for `Backlog`, 2 for `SingleCopy` and 0 if the fallback is not needed.
    // `unowed_ms` is the time since which no copy has been pending.
    let retention_start_ms = tx.now_ms().saturating_sub(SINGLE_COPY_RETENTION_MS);
    let row = tx
        .fetch_one(
            concat!(
                "SELECT CAST(CASE WHEN EXISTS (SELECT 1 FROM slices \
                 JOIN lost_blobs ON lost_blobs.blob_id = slices.blob_id \
                 WHERE slices.owner = successor.uid) \
                 OR EXISTS (SELECT 1 FROM (SELECT DISTINCT owed_copies.region FROM slices \
                 JOIN owed_copies ON owed_copies.blob_id = slices.blob_id \
                 WHERE slices.owner = kept.uid AND owed_copies.bucket_id = kept.bucket_id) AS lacking \
                 WHERE ",
                is_next_to_copy!("lacking.region"),
                // A region with a pending full copy of the successor.
                ") OR EXISTS (SELECT 1 FROM (SELECT DISTINCT owed_copies.region FROM slices \
                 JOIN owed_copies ON owed_copies.blob_id = slices.blob_id \
                 WHERE slices.owner = successor.uid AND owed_copies.bucket_id <> 0) AS lacking WHERE ",
                is_latest_in!("lacking.region"),
                // Some of the successor's bytes are in only one region, and this fallback is the
                // latest that another region (`spare`) has.
                ") THEN 1 WHEN (kept.unowed_ms IS NULL OR kept.unowed_ms > $2) \
                 AND EXISTS (SELECT 1 FROM slices AS opening \
                 JOIN placements AS spare ON spare.blob_id = opening.blob_id \
                 WHERE opening.owner = kept.uid AND opening.start = 0 \
                 AND EXISTS (SELECT 1 FROM slices JOIN placements AS alone \
                 ON alone.blob_id = slices.blob_id AND alone.region <> spare.region \
                 WHERE slices.owner = successor.uid AND NOT ",
                is_held!("alone.blob_id", "<> alone.region"),
                ") AND ",
                is_latest_in!("spare.region"),
                ") THEN 2 ELSE 0 END AS BIGINT) FROM fallbacks AS kept JOIN versions AS successor \
                 ON successor.bucket_id = kept.bucket_id AND successor.key = kept.key \
                 AND successor.version_id = 'null' AND successor.is_marker = 0 \
                 WHERE kept.uid = $1 AND kept.ended = 0"
            ),
            values![uid, retention_start_ms],
        )
        .await?;
    Ok(match row.map(|row| row.number(0)).transpose()? {
        Some(1) => Some(KeepReason::Backlog),
        Some(2) => Some(KeepReason::SingleCopy),
        _ => None,
    })
}

/// Schedules the next review of a fallback that stays.
pub(crate) async fn postpone(
    tx: &mut Tx<'_>,
    uid: &Uuid,
    keep_reason: KeepReason,
    replaced_ms: u64,
) -> Result<()> {
    let now_ms = tx.now_ms();
    tx.execute(
        "UPDATE fallbacks SET due_ms = $2, \
         unowed_ms = CASE WHEN $3 = 1 THEN COALESCE(unowed_ms, $4) END WHERE uid = $1",
        values![
            uid,
            next_review_ms(now_ms, replaced_ms),
            u32::from(keep_reason == KeepReason::SingleCopy),
            now_ms
        ],
    )
    .await?;
    Ok(())
}

/// Passes the age and deadline of a fallback's pending copies to the next version of its key that
/// is pending for each region. The caller holds the key's lock and removes the fallback afterwards.
///
/// The age goes to the next version and not to the newest. On a frequently overwritten key, the
/// newest version is replaced before it is copied, so the age would be passed on forever. If the
/// region already has a later fallback, the search stops there and nothing is passed on.
pub(crate) async fn transfer_backlog_age(tx: &mut Tx<'_>, uid: &Uuid) -> Result<()> {
    if mutant::active(Mutant::ForgetBacklogAge) {
        return Ok(());
    }
    /// Whether the row `heir` (a later version of the key) has a pending copy to the same region as
    /// the row `pending` (the fallback's pending copies to one region).
    macro_rules! is_pending_too {
        () => {
            "EXISTS (SELECT 1 FROM slices \
             JOIN owed_copies ON owed_copies.blob_id = slices.blob_id WHERE slices.owner = heir.uid \
             AND owed_copies.region = debt.region AND owed_copies.bucket_id = kept.bucket_id)"
        };
    }
    // One row for each region that lacks the fallback: the version that inherits its age (the
    // heir), the region, the bucket, and the age and deadline.
    let pending_by_region = tx
        .fetch(
            concat!(
                "SELECT COALESCE((SELECT CASE WHEN ",
                is_complete!("heir.uid", "debt.region"),
                " THEN kept.uid ELSE heir.uid END FROM fallbacks AS heir \
                 WHERE heir.bucket_id = kept.bucket_id AND heir.key = kept.key \
                 AND heir.sequence > kept.sequence AND heir.ended = 0 AND (",
                is_pending_too!(),
                " OR ",
                is_complete!("heir.uid", "debt.region"),
                ") ORDER BY heir.sequence LIMIT 1), \
                 (SELECT heir.uid FROM versions AS heir WHERE heir.bucket_id = kept.bucket_id \
                 AND heir.key = kept.key AND heir.version_id = 'null' AND ",
                is_pending_too!(),
                ")), debt.region, kept.bucket_id, debt.since_ms, debt.due_ms FROM fallbacks AS kept \
                 JOIN (SELECT owed_copies.region, owed_copies.bucket_id, \
                 MIN(owed_copies.since_ms) AS since_ms, MIN(owed_copies.due_ms) AS due_ms FROM slices \
                 JOIN owed_copies ON owed_copies.blob_id = slices.blob_id WHERE slices.owner = $1 \
                 GROUP BY owed_copies.region, owed_copies.bucket_id) AS debt \
                 ON debt.bucket_id = kept.bucket_id WHERE kept.uid = $1 AND ",
                lacks_current!("debt.region"),
                " ORDER BY debt.region"
            ),
            values![uid],
        )
        .await?;
    macro_rules! of_heir {
        () => {
            " WHERE blob_id IN (SELECT blob_id FROM slices WHERE owner = $1) \
             AND region = $2 AND bucket_id = $3"
        };
    }
    for pending in pending_by_region {
        let Some(heir) = pending.optional_uuid(0)?.filter(|heir| heir != uid) else {
            continue;
        };
        let (region, bucket) = (pending.text(1)?, pending.signed(2)?);
        // Lock the rows in blob order, as the commit of a batch of copies does, to avoid deadlocks.
        let lock = concat!(
            "SELECT 1 FROM owed_copies",
            of_heir!(),
            " ORDER BY blob_id FOR UPDATE"
        );
        tx.fetch(lock, values![&heir, &region, bucket]).await?;
        let (since_ms, due_ms) = (pending.number(3)?, pending.optional_number(4)?);
        tx.execute(
            concat!(
                "UPDATE owed_copies SET since_ms = CASE WHEN $4 < since_ms THEN $4 ELSE since_ms END, \
                 due_ms = CASE WHEN $5 < due_ms THEN $5 ELSE COALESCE(due_ms, $5) END",
                of_heir!()
            ),
            values![&heir, &region, bucket, since_ms, due_ms],
        )
        .await?;
    }
    Ok(())
}

/// Returns the time of a needed fallback's next review. The interval grows with the fallback's age.
fn next_review_ms(now_ms: u64, replaced_ms: u64) -> u64 {
    let kept_ms = now_ms.saturating_sub(replaced_ms);
    now_ms + (kept_ms / 4).clamp(MIN_REVIEW_INTERVAL_MS, MAX_REVIEW_INTERVAL_MS)
}

const MIN_REVIEW_INTERVAL_MS: u64 = 5_000;
const MAX_REVIEW_INTERVAL_MS: u64 = 24 * 3_600_000;
/// How long a fallback is kept only because its successor is in a single region. A week gives the
/// operator time to find out what is lost.
const SINGLE_COPY_RETENTION_MS: u64 = 7 * 24 * 3_600_000;
