//! The position of a replica among the versions of its key.
//!
//! A *replica* is a version that arrives from another bucket, and its *origin* is the store and
//! bucket where it was first written. A key's versions are ordered by *sequence* number, and its
//! *head* holds the highest.
//!
//! Last-Modified is a hybrid logical clock for each key: in a bucket with routes, a write is dated
//! after every local version. Versions are ordered by that date, then by origin, then in the order
//! in which their origin sent them. Stores that have the same versions therefore have them in the
//! same order.

use holdfast_metadata_macros::query;
use holdfast_types::ClusterId;
use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use crate::buckets::mode::Capability;
use crate::error::{MetadataError, Result};
use crate::model::{BucketId, Version, Versioning};
use crate::objects::foreign::Foreign;
use crate::objects::foreign::insert::Slot;
use crate::objects::lookup::versions;
use crate::objects::versions::write::{self, WriteTarget};
use crate::objects::versions::{KeyChange, Kind};
use crate::sql::{Tx, values};

/// Number of sequences left free below each version that `move_above_head` moves. After a network partition
/// many older replicas arrive, and they then fit in without further moves.
const SEQUENCE_GAP: u64 = 1 << 12;
/// How far in the future a replica may be dated. The key's next writes inherit its date, so a wrong
/// clock must not move it far.
const MAX_AHEAD_MS: u64 = 24 * 3_600_000;
const ALREADY_HERE: MetadataError = MetadataError::PreconditionFailed {
    condition: "x-amz-holdfast-replica",
};

/// The name of this store and bucket in the replicas that it sends.
#[query]
pub async fn replica_origin(tx: &mut Tx<'_>, bucket: BucketId) -> Result<String> {
    Ok(format!("{}/{}", store_id(tx).await?, bucket.0))
}

/// The id of this store, as in `x-amz-id-2`.
#[query]
pub async fn store_id(tx: &mut Tx<'_>) -> Result<String> {
    let row = tx
        .fetch_one(
            "SELECT value FROM settings WHERE name = 'cluster'",
            values![],
        )
        .await?;
    let cluster_settings: serde_json::Value =
        row.map(|row| row.json(0)).transpose()?.unwrap_or_default();
    // Format the id as in the response header `x-amz-id-2`. Comparing the two shows whether a link
    // points back to this store.
    let cluster = serde_json::from_value::<ClusterId>(cluster_settings["cluster"].clone())
        .map(|it| it.to_string());
    Ok(cluster.unwrap_or_default())
}

/// Returns the position of a replica. Fails with `PreconditionFailed` if the key already has the
/// version. `own_origin` is the origin of this bucket.
pub(crate) async fn find_slot(
    tx: &mut Tx<'_>,
    target: WriteTarget<'_>,
    replica: &Foreign,
    origin: &str,
    own_origin: &str,
) -> Result<Slot> {
    let (bucket, key, at_ms) = (target.bucket.id, target.key, replica.last_modified_ms);
    check(tx, &target, replica).await?;
    // The replica may be one of this bucket's own versions coming back. A null or imported version
    // was sent with its uid as the version id, so look for that uid too.
    if origin == own_origin
        && let Ok(uid) = Uuid::try_parse(&replica.version_id.0)
        && versions::of_uid(tx, &uid)
            .await?
            .is_some_and(|it| it.bucket == bucket && it.key == key)
    {
        return Err(ALREADY_HERE);
    }
    let origin_of = |version: &Version| version.replica_origin().unwrap_or(own_origin).to_owned();
    let mut older = versions::next_older(tx, bucket, key, u64::MAX, at_ms).await?;
    while let Some(tied) =
        older.take_if(|it| it.last_modified_ms == at_ms && origin_of(it).as_str() > origin)
    {
        older = versions::next_older(tx, bucket, key, tied.sequence, at_ms).await?;
    }
    let mut lower_sequence = older.map_or(0, |it| it.sequence);
    let mut newer = versions::next_newer(tx, bucket, key, lower_sequence).await?;
    // Place the replica above any delete markers of lifecycle rules. Such a marker exists only in
    // this store, and must hide only the version that it expired.
    while let Some(marker) = newer.take_if(|it| it.is_expiry()) {
        lower_sequence = marker.sequence;
        newer = versions::next_newer(tx, bucket, key, lower_sequence).await?;
    }
    let Some(newer) = newer.filter(|_| !mutant::active(Mutant::LastArrivalWins)) else {
        return Ok(Slot::Logged);
    };
    if origin_of(&newer) != origin && origin != own_origin {
        let sql = "INSERT INTO link_conflicts (bucket_id, uid, key, loser, winner, at_ms) VALUES ($1, $2, $3, $4, $5, $6)";
        let now_ms = tx.now_ms();
        tx.execute(
            sql,
            values![
                bucket.0,
                &Uuid::now_v7(),
                key,
                &replica.version_id.0,
                &newer.version_id.0,
                now_ms
            ],
        )
        .await?;
    }
    // If this replica was deleted here and now arrives again, the change log has its delete. The
    // replica then needs a higher sequence than that delete.
    let sql = "SELECT 1 FROM changes WHERE bucket_id = $1 AND key = $2 AND version_id = $3 LIMIT 1";
    let was_deleted = tx
        .exists(sql, values![bucket.0, key, &replica.version_id.0])
        .await?;
    let mut sequence = lower_sequence + 1;
    if sequence == newer.sequence || was_deleted {
        move_above_head(tx, target, lower_sequence).await?;
        sequence = target.head.sequence;
    }
    // The version counts as noncurrent from its arrival, so that lifecycle does not remove the
    // loser of a conflict at once.
    Ok(Slot::Noncurrent {
        sequence,
        since_ms: tx.now_ms(),
    })
}

/// Rejects a replica that the bucket can't accept, that is dated too far ahead, or that it already
/// has.
async fn check(tx: &mut Tx<'_>, target: &WriteTarget<'_>, replica: &Foreign) -> Result<()> {
    let bucket = target.bucket;
    bucket.check_allows(Capability::ReceiveReplicas)?;
    if bucket.versioning != Versioning::Enabled {
        return Err(MetadataError::conflict(format!(
            "bucket {} needs versioning to receive replicas",
            bucket.name
        )));
    }
    if replica.last_modified_ms > tx.now_ms() + MAX_AHEAD_MS {
        return Err(MetadataError::conflict(
            "the replica is dated more than a day ahead: check the clocks of both stores",
        ));
    }
    match write::exact(tx, bucket.id, target.key, &replica.version_id).await? {
        Some(_) => Err(ALREADY_HERE),
        None => Ok(()),
    }
}

/// Moves the versions above `floor` to sequences above the head's. Each is logged again, without a
/// notification.
async fn move_above_head(tx: &mut Tx<'_>, mut target: WriteTarget<'_>, floor: u64) -> Result<()> {
    let WriteTarget { bucket, key, .. } = target;
    for version in versions::all_newer(tx, bucket.id, key, floor).await? {
        target.head.sequence += SEQUENCE_GAP;
        KeyChange::apply(tx, target, Kind::Reorder(&version)).await?;
    }
    let sql = "UPDATE heads SET last_sequence = $3 WHERE bucket_id = $1 AND key = $2";
    tx.execute(sql, values![bucket.id.0, key, target.head.sequence])
        .await
        .map(drop)
}
