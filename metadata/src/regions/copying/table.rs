//! The table `owed_copies`: pending copies of blobs to regions.
//!
//! A region's *watermark* is the time up to which it has all writes, and an *objective* is the time
//! allowed for a copy. A *copy on demand* is a region's cached copy of a blob. It can be evicted,
//! unlike the *full copy* that a policy requires. A *fallback* is an overwritten version that is
//! kept until its replacement has reached the other regions.
//!
//! - **The transaction that creates a version queues its copies**, using the policy at that moment
//!   and not the one that the gateway read earlier. A backfill scan (`backfill.rs`) queues the
//!   objects that predate the region in their policy.
//! - **The transaction that creates the placement in the region removes the pending copy**, for all
//!   buckets at once.
//! - A copy on demand is queued under the bucket id 0. It does not satisfy a bucket's pending copy
//!   until it is promoted (`demand.rs`).
//! - A part of an open upload is queued under its bucket's negated id, so no backlog, watermark or
//!   objective includes it. CompleteMultipartUpload adds the bucket's own rows for the blobs that
//!   have not arrived.
//! - A deleted or lost blob has no pending copies. An overwritten blob stays queued while the
//!   region has no newer version of its key (`fallbacks.rs`). If the copy worker or the sweep
//!   removed that row, the watermark would advance although nothing was copied.
//! - The parts of an open upload are copied before it completes, but only to the regions that were
//!   its destinations when it began. The object must also pass the region's filters at every
//!   possible final size.

use std::collections::BTreeSet;

use holdfast_types::{BlobId, Region};
use uuid::Uuid;

use crate::command::NewBlob;
use crate::error::{MetadataError, Result};
use crate::model::{Attributes, Bucket, BucketId, Policy, Version};
use crate::placement::BLOB;
use crate::regions::copying::{is_upload_parts_queue, upload_parts_queue};
use crate::regions::demand::table::has_full_copy;
use crate::regions::destinations::{
    BucketReplication, Candidate, Destination, destinations, may_copy_to,
};
use crate::regions::fallbacks::{is_in_use, is_of_fallback, is_pending};
use crate::regions::intact::is_intact;
use crate::regions::{CopyPriority, StoredBytes, backfill, classes, demand, objectives};
use crate::snapshots::copies::is_snapshot_pending;
use crate::sql::{ListSql, Row, Statement, Tx, Value, Writes, values};
use crate::storage_class;

/// The policies that a transaction read after taking its bucket's lock.
#[derive(Default)]
pub(crate) struct Policies(Vec<Policy>);

impl Policies {
    /// Selects all policies. Returns `None` if the store has no regions to copy to.
    pub(crate) fn all(tx: &Tx<'_>) -> Option<Statement<'static>> {
        tx.has_regions().then(Self::all_even_without_regions)
    }

    /// Selects all policies, even if the store has no regions.
    pub(crate) fn all_even_without_regions() -> Statement<'static> {
        Statement::new("SELECT detail FROM policies", values![])
    }

    /// Like `all`, but selects only the two policies that a write needs: those of its bucket and of
    /// its storage class ([`class_of`]).
    pub(crate) fn of_write<'v>(
        tx: &Tx<'_>,
        bucket: &'v str,
        class: &'v str,
    ) -> Option<Statement<'v>> {
        tx.has_regions()
            .then(|| Self::of_bucket_and_class(bucket, class))
    }

    /// The statement of [`Self::of_write`].
    pub(crate) fn of_bucket_and_class<'v>(bucket: &'v str, class: &'v str) -> Statement<'v> {
        let sql = "SELECT detail FROM policies \
                   WHERE name IN ($2, (SELECT policy FROM buckets WHERE buckets.name = $1))";
        Statement::new(sql, values![bucket, class])
    }

    /// Parses the rows from one of the statements above.
    pub(crate) fn read(rows: Option<Vec<Row>>) -> Result<Self> {
        let policies = rows.iter().flatten().map(|row| row.json(0));
        policies.collect::<Result<_, _>>().map(Self)
    }

    /// Fetches all policies in a separate round trip.
    pub(crate) async fn fetch(tx: &mut Tx<'_>) -> Result<Self> {
        match Self::all(tx) {
            Some(all) => Self::read(Some(tx.fetch_statement(&all).await?)),
            None => Ok(Self::default()),
        }
    }

    fn find_by_name(&self, name: &str) -> Option<&Policy> {
        self.0.iter().find(|policy| policy.name == name)
    }

    /// Returns the policy that determines how an object is stored: its storage class's, or else its
    /// bucket's.
    pub(crate) fn storage_policy(
        &self,
        bucket: &Bucket,
        attributes: &Attributes,
    ) -> Option<&Policy> {
        self.find_by_name(&class_of(attributes))
            .or_else(|| self.find_by_name(&bucket.policy))
    }

    /// Returns the regions that any policy names.
    pub(crate) fn regions(&self) -> BTreeSet<&Region> {
        let policy_regions = self.0.iter().flat_map(|policy| &policy.regions);
        policy_regions.map(|it| &it.region).collect()
    }

    /// Returns the policies that name `region`.
    pub(crate) fn with_region(&self, region: &Region) -> impl Iterator<Item = &Policy> {
        self.0.iter().filter(move |policy| policy.names(region))
    }

    /// Whether a bucket's own policy, its rules or one of its storage [`classes`] send objects to a
    /// region.
    pub(crate) fn replicates(&self, bucket: &Bucket, classes: &[String], region: &Region) -> bool {
        let names = classes.iter().chain([&bucket.policy]);
        may_copy_to(
            names.filter_map(|name| self.find_by_name(name)),
            bucket,
            region,
        )
    }

    /// Whether `region` is a destination of a stored object.
    pub(crate) fn selects(&self, bucket: &Bucket, object: &Version, region: &Region) -> bool {
        let candidate = Candidate::new(&object.key, &object.attributes, object.size);
        let copy_plan = self.owed(bucket, &candidate.written_at(object.last_modified_ms));
        copy_plan.to.iter().any(|it| it.region == *region)
    }

    /// Returns the destinations of bytes that are not part of a version yet, such as the parts of
    /// an open upload. These copies have their own queue and no deadline.
    pub(crate) fn early_destinations(&self, bucket: &Bucket, object: &Candidate<'_>) -> CopyPlan {
        CopyPlan {
            bucket: upload_parts_queue(bucket.id),
            class: None,
            ..self.owed(bucket, object)
        }
    }

    /// Returns an object's destinations under the policies of its storage class and its bucket. The
    /// class's policy, if any, determines how it is stored.
    pub(crate) fn owed(&self, bucket: &Bucket, object: &Candidate<'_>) -> CopyPlan {
        let class_policy = self.find_by_name(&class_of(object.attributes));
        let bucket_policy = self.find_by_name(&bucket.policy);
        let layout_policy = self.storage_policy(bucket, object.attributes);
        let to = destinations(
            class_policy.into_iter().chain(bucket_policy),
            bucket,
            object,
        );
        let class = class_policy.filter(|class| to.iter().any(|it| class.names(&it.region)));
        CopyPlan {
            bucket: bucket.id,
            class: class.map(|it| it.name.clone()),
            policy: layout_policy.map(|it| it.name.clone()).unwrap_or_default(),
            to,
        }
    }
}

/// Returns the name of the storage class's policy, or an empty string for `STANDARD`.
pub(crate) fn class_of(attributes: &Attributes) -> String {
    let class = attributes.storage_class.as_deref();
    let class = class.map(storage_class::policy_name);
    class.filter(|class| class != STANDARD).unwrap_or_default()
}

/// The storage class that has no policy of its own.
const STANDARD: &str = "standard";

/// Queues copies of the blobs and lengths that `$select` yields, with the parameters of
/// [`CopyPlan::statements`]. A blob that is already queued keeps the higher priority and the
/// earlier deadline.
macro_rules! queue_blobs {
    ($select:expr) => {
        concat!(
            "INSERT INTO owed_copies (region, bucket_id, policy, turn, since_ms, due_ms, blob_id, len) \
             SELECT DISTINCT $1, $2, $3, $4, $5, $6, ",
            $select,
            " ON CONFLICT (blob_id, region, bucket_id) DO UPDATE SET policy = excluded.policy, \
             turn = CASE WHEN excluded.turn < owed_copies.turn THEN excluded.turn \
             ELSE owed_copies.turn END, \
             due_ms = CASE WHEN excluded.due_ms < owed_copies.due_ms THEN excluded.due_ms \
             ELSE COALESCE(owed_copies.due_ms, excluded.due_ms) END \
             WHERE owed_copies.policy <> excluded.policy OR excluded.turn < owed_copies.turn \
             OR excluded.due_ms < owed_copies.due_ms \
             OR (excluded.due_ms IS NOT NULL AND owed_copies.due_ms IS NULL)"
        )
    };
}

/// Like `queue_blobs!`, for the blobs of `$owners` that the region lacks. Inserts in blob order to
/// avoid deadlocks.
macro_rules! queue_slices {
    ($owners:literal) => {
        queue_blobs!(concat!(
            "blobs.blob_id, blobs.len FROM slices JOIN blobs ON blobs.blob_id = slices.blob_id \
             WHERE slices.owner ",
            $owners,
            " AND NOT EXISTS (SELECT 1 FROM lost_blobs WHERE lost_blobs.blob_id = slices.blob_id) \
             AND NOT ",
            has_full_copy!("slices.blob_id", "$1"),
            " ORDER BY 7"
        ))
    };
}

/// The destination regions of some bytes, with the bucket and policy under which the copies are
/// queued.
pub(crate) struct CopyPlan {
    pub(crate) bucket: BucketId,
    pub(crate) policy: String,
    pub(crate) to: Vec<Destination>,
    /// The policy of the object's storage class, if that names one of the regions.
    pub(crate) class: Option<String>,
}

impl CopyPlan {
    /// Queues copies of a blob that this transaction commits, except to the regions that it was
    /// written to.
    pub(crate) fn new_blob<'v>(&'v self, blob: &'v NewBlob, now_ms: u64) -> Vec<Statement<'v>> {
        let priority = if is_upload_parts_queue(self.bucket) {
            CopyPriority::Older
        } else {
            CopyPriority::Written
        };
        let lacks = |to: &&Destination| placed_in(blob).all(|region| *region != to.region);
        let (sql, bytes) = (
            queue_blobs!("$7, $8 WHERE true"),
            values![&blob.id, blob.len],
        );
        self.statements(self.to.iter().filter(lacks), sql, bytes, priority, now_ms)
    }

    /// Queues copies of bytes that are already stored, except to the regions that have them.
    pub(crate) fn stored<'v>(
        &'v self,
        bytes: &'v StoredBytes,
        priority: CopyPriority,
        now_ms: u64,
    ) -> Vec<Statement<'v>> {
        let (sql, id) = match bytes {
            StoredBytes::Version(uid) => (queue_slices!("= $7"), uid),
            StoredBytes::Upload(id) => (
                queue_slices!("IN (SELECT uid FROM parts WHERE upload_id = $7)"),
                id,
            ),
        };
        self.statements(self.to.iter(), sql, values![id], priority, now_ms)
    }

    /// Builds one statement from `sql` for each destination, plus one that records the storage
    /// class, if needed.
    fn statements<'v>(
        &'v self,
        to: impl Iterator<Item = &'v Destination>,
        sql: &'static str,
        bytes: &[Value<'v>],
        priority: CopyPriority,
        now_ms: u64,
    ) -> Vec<Statement<'v>> {
        let inserts = to.map(|to| {
            // An objective applies only to acknowledged writes, so neither a backfill nor a waiting
            // request can miss it.
            let objective = to
                .objective_seconds
                .filter(|_| priority == CopyPriority::Written);
            let due_ms =
                objective.map(|seconds| now_ms.saturating_add(seconds.saturating_mul(1000)));
            let copy_values = values![
                to.region.as_str(),
                self.bucket.0,
                &self.policy,
                priority.number(),
                now_ms,
                due_ms
            ];
            Statement::new(sql, &[&copy_values[..], bytes].concat())
        });
        let class = self.class.iter().map(|it| classes::record(self.bucket, it));
        class.chain(inserts).collect()
    }
}

/// Queues copies of the stored bytes of many objects, in one round trip.
pub(crate) async fn queue_all(
    tx: &mut Tx<'_>,
    plans: &[(CopyPlan, StoredBytes)],
    priority: CopyPriority,
) -> Result<()> {
    let mut writes = Vec::new();
    for (copy_plan, bytes) in plans {
        writes.extend(copy_plan.stored(bytes, priority, tx.now_ms()));
    }
    if !writes.is_empty() {
        tx.run_sequentially(&writes).await?;
    }
    Ok(())
}

/// Formats regions for matching in SQL, with a space before and after each name.
pub(crate) fn names<'r>(regions: impl IntoIterator<Item = &'r Region>) -> String {
    let mut names = " ".to_owned();
    for region in regions {
        names += region.as_str();
        names += " ";
    }
    names
}

/// Parses a space-separated list of regions.
pub(crate) fn parse_names(names: &str) -> Result<Vec<Region>> {
    let regions = names.split_whitespace().map(Region::parse);
    let regions: Result<_, _> = regions.collect();
    regions.map_err(|error| MetadataError::Corrupt(error.to_string()))
}

fn placed_in(blob: &NewBlob) -> impl Iterator<Item = &Region> {
    let copies = blob.copies.iter().map(|copy| &copy.placement);
    let all = std::iter::once(&blob.placement).chain(copies);
    all.map(|placement| &placement.region)
}

/// Checks that a new blob is stored only in regions that the bucket allows. The gateway has already
/// checked, but the bucket may have been restricted to other regions since.
pub(crate) fn check_admitted(bucket: &Bucket, blob: Option<&NewBlob>) -> Result<()> {
    let mut placed_in = blob.into_iter().flat_map(placed_in);
    match placed_in.all(|region| bucket.admits(region)) {
        true => Ok(()),
        false => Err(MetadataError::Confined),
    }
}

/// Selects a row if a version can't share its bytes with the bucket `to`. See
/// [`Bucket::shares_with`].
pub(crate) fn sharing_conflict<'v>(version: &'v Uuid, to: &'v str) -> Statement<'v> {
    Statement::new(
        "SELECT 1 FROM buckets AS source JOIN buckets AS target ON target.name = $2 \
         WHERE source.bucket_id = COALESCE((SELECT bucket_id FROM versions WHERE uid = $1), \
         (SELECT bucket_id FROM history WHERE uid = $1 LIMIT 1)) \
         AND source.bucket_id <> target.bucket_id \
         AND (source.regions IS NOT NULL OR target.regions IS NOT NULL)",
        values![version, to],
    )
}

/// Deletes the pending copies of a list of dead blobs. The caller must have recorded the objectives
/// that they missed.
pub(crate) fn cancel_for_dead_blobs<'v>(tx: &Tx<'_>, blobs: &'v str) -> [Statement<'v>; 3] {
    static DELETE_PENDING: ListSql =
        ListSql::new(BLOB, "DELETE FROM owed_copies WHERE blob_id {IN_LIST}");
    static LOST: ListSql = ListSql::new(BLOB, "DELETE FROM lost_blobs WHERE blob_id {IN_LIST}");
    [&DELETE_PENDING, &LOST, &demand::table::END_DEAD].map(|sql| sql.with(tx, values![blobs]))
}

/// Transfers the age and deadline of an old version's pending copies to the pending copies of the
/// next version of its key. The same transaction deletes the old version.
///
/// Suppose that a client deletes each version right after writing the next. Without this rule, the
/// key's pending copy would always look young, and the watermark would advance although no version
/// of the key is ever copied.
pub(crate) fn pass_age_to_next_version<'v>(
    bucket: BucketId,
    key: &'v [u8],
    old: &'v uuid::Uuid,
) -> Statement<'v> {
    Statement::new(
        "UPDATE owed_copies SET \
         since_ms = CASE WHEN debt.since_ms < owed_copies.since_ms THEN debt.since_ms ELSE owed_copies.since_ms END, \
         due_ms = CASE WHEN debt.due_ms < owed_copies.due_ms THEN debt.due_ms \
         ELSE COALESCE(owed_copies.due_ms, debt.due_ms) END \
         FROM (SELECT owed.region, MIN(owed.since_ms) AS since_ms, MIN(owed.due_ms) AS due_ms \
         FROM slices JOIN owed_copies AS owed ON owed.blob_id = slices.blob_id \
         WHERE slices.owner = $3 AND owed.bucket_id = $1 AND owed.turn < 2 GROUP BY owed.region) AS debt \
         WHERE owed_copies.region = debt.region AND owed_copies.bucket_id = $1 \
         AND owed_copies.blob_id IN (SELECT blob_id FROM slices WHERE owner = \
         (SELECT uid FROM versions WHERE bucket_id = $1 AND key = $2 \
         AND sequence > (SELECT sequence FROM versions WHERE uid = $3) ORDER BY sequence LIMIT 1))",
        values![bucket.0, key, old],
    )
    // This form of the statement runs for several commands at once. It groups its rows a second
    // time, because the versions of two keys may share a blob. It is written as an upsert with
    // `BETWEEN` ranges to force the use of the primary key, because the query plan is usually made
    // while the table is empty. It never inserts, because the rows that it selects exist and are
    // locked.
    .in_sets(
        "INSERT INTO owed_copies (blob_id, region, bucket_id, policy, turn, len, since_ms, due_ms) \
         SELECT heir.*, MIN(age.since_ms), MIN(age.due_ms) FROM unnest($1, $2, $3) AS member (bucket, name, removed), \
         LATERAL (SELECT region, MIN(since_ms) AS since_ms, MIN(due_ms) AS due_ms \
         FROM (SELECT blob_id FROM slices WHERE owner = removed ORDER BY start OFFSET 0) AS piece, \
         LATERAL (SELECT * FROM owed_copies WHERE blob_id BETWEEN piece.blob_id AND piece.blob_id \
         ORDER BY blob_id OFFSET 0) AS owed WHERE bucket_id = bucket AND turn < 2 GROUP BY region) AS age, \
         LATERAL (SELECT blob_id FROM slices WHERE owner = (SELECT uid FROM versions WHERE bucket_id = bucket \
         AND key = name AND sequence > (SELECT sequence FROM versions WHERE uid = removed) \
         ORDER BY sequence LIMIT 1) OFFSET 0) AS next, \
         LATERAL (SELECT blob_id, region, bucket_id, policy, turn, len FROM owed_copies \
         WHERE blob_id BETWEEN next.blob_id AND next.blob_id AND region || '' = age.region AND bucket_id + 0 = bucket \
         ORDER BY blob_id FOR UPDATE) AS heir GROUP BY 1, 2, 3, 4, 5, 6 \
         ON CONFLICT (blob_id, region, bucket_id) DO UPDATE SET \
         since_ms = LEAST(excluded.since_ms, owed_copies.since_ms), due_ms = LEAST(excluded.due_ms, owed_copies.due_ms)",
    )
}

/// Clears a blob's lost state if repair has found enough of its fragments. The caller must have
/// locked its row.
pub(crate) async fn revive(tx: &mut Tx<'_>, blob: &BlobId) -> Result<()> {
    let sql = concat!(
        "DELETE FROM lost_blobs WHERE blob_id = $1 AND EXISTS (SELECT 1 FROM placements \
         WHERE placements.blob_id = $1 AND ",
        is_intact!("placements"),
        ")"
    );
    if tx.execute(sql, values![blob]).await? > 0 {
        // No copies of the blob were queued while it was lost.
        backfill::restart_all(tx).await?;
    }
    Ok(())
}

/// Whether a blob is lost: its last copy was in a region that an operator has given up for good.
pub(crate) async fn is_lost(tx: &mut Tx<'_>, blob: &BlobId) -> Result<bool> {
    tx.exists("SELECT 1 FROM lost_blobs WHERE blob_id = $1", values![blob])
        .await
}

/// Whether any blob of a version or part is lost.
pub(crate) async fn has_lost(tx: &mut Tx<'_>, owner: &Uuid) -> Result<bool> {
    tx.exists(
        "SELECT 1 FROM slices JOIN lost_blobs ON lost_blobs.blob_id = slices.blob_id \
         WHERE slices.owner = $1 LIMIT 1",
        values![owner],
    )
    .await
}

/// Cancels a pending copy if the region is no longer a destination, already has the blob, or no
/// version needs the blob.
///
/// Uses the current policies and not those that the caller read, because a backfill may have queued
/// the blob again. The caller must have locked the blob's row. A write that reuses the blob takes
/// the same lock in shared mode.
pub(crate) async fn cancel_if_unneeded(
    tx: &mut Tx<'_>,
    blob: &BlobId,
    region: &Region,
) -> Result<()> {
    let delete_unneeded = Statement::new(
        concat!(
            "DELETE FROM owed_copies WHERE blob_id = $1 AND region = $2 AND (",
            has_full_copy!("$1", "$2"),
            " OR EXISTS (SELECT 1 FROM lost_blobs WHERE lost_blobs.blob_id = $1) OR NOT (",
            is_in_use!("$1"),
            " OR ",
            is_of_fallback!("$1", is_pending!("$2")),
            "))"
        ),
        values![blob, region.as_str()],
    );
    let mut writes = Writes::new();
    writes.push(objectives::record_missed(blob, tx.now_ms()));
    let delete_unneeded = writes.add(delete_unneeded);
    if tx.execute_batch(&writes).await?.take(delete_unneeded) == 0 {
        cancel_unwanted_between(tx, region, blob, blob).await?;
    }
    Ok(())
}

/// Cancels the pending copies to a region that no policy, rule or snapshot requires any more.
/// Examines `limit` blobs after `after` and returns the last.
pub(crate) async fn cancel_unwanted_copies(
    tx: &mut Tx<'_>,
    region: &Region,
    after: Option<BlobId>,
    limit: usize,
) -> Result<Option<BlobId>> {
    let after: &[u8] = after.as_ref().map_or(&[], |blob| blob.as_bytes());
    let page = tx
        .fetch(
            "SELECT blob_id FROM owed_copies WHERE region = $1 AND blob_id > $2 \
             ORDER BY blob_id LIMIT $3",
            values![region.as_str(), after, limit],
        )
        .await?;
    let (Some(first), Some(last)) = (page.first(), page.last()) else {
        return Ok(None);
    };
    let (first, last) = (first.blob(0)?, last.blob(0)?);
    cancel_unwanted_between(tx, region, &first, &last).await?;
    Ok(Some(last))
}

/// Cancels the unwanted copies from `first` to `last`. The caller holds a lock and therefore has a
/// transaction id. If the region is named again after this has read the policies, the resulting
/// backfill waits for this transaction and queues the copies again.
async fn cancel_unwanted_between(
    tx: &mut Tx<'_>,
    region: &Region,
    first: &BlobId,
    last: &BlobId,
) -> Result<()> {
    let reasons = tx
        .fetch(
            concat!("SELECT owed.bucket_id, owed.policy, policies.detail, buckets.replication, of_bucket.detail, ",
             is_snapshot_pending!("owed.bucket_id", "$1"),
             " FROM (SELECT DISTINCT bucket_id, policy FROM owed_copies \
             WHERE region = $1 AND blob_id BETWEEN $2 AND $3 AND bucket_id <> 0) AS owed \
             LEFT JOIN policies ON policies.name = owed.policy \
             LEFT JOIN buckets ON buckets.bucket_id = ABS(owed.bucket_id) \
             LEFT JOIN policies AS of_bucket ON of_bucket.name = buckets.policy"),
            values![region.as_str(), first, last],
        )
        .await?;
    for row in reasons {
        let policy: Option<Policy> = row.optional_json(2)?;
        let rules: BucketReplication = row.optional_json(3)?.unwrap_or_default();
        let bucket_policy: Option<Policy> = row.optional_json(4)?;
        let is_named_by_bucket = row.truth(5)?
            || rules.names(region)
            || bucket_policy.is_some_and(|it| it.names(region));
        if policy.is_some_and(|policy| policy.names(region) || is_named_by_bucket) {
            continue;
        }
        let (bucket, policy) = (row.signed(0)?, row.text(1)?);
        let first_due = tx
            .fetch_one(
                "SELECT blob_id FROM owed_copies WHERE region = $1 AND blob_id BETWEEN $2 AND $3 \
                 AND bucket_id = $4 AND due_ms IS NOT NULL ORDER BY due_ms LIMIT 1",
                values![region.as_str(), first, last, bucket],
            )
            .await?;
        if let Some(blob) = first_due.map(|row| row.blob(0)).transpose()? {
            let missed = objectives::record_missed(&blob, tx.now_ms());
            tx.execute_all(&[missed]).await?;
        }
        tx.execute(
            "DELETE FROM owed_copies WHERE region = $1 AND blob_id BETWEEN $2 AND $3 \
             AND bucket_id = $4 AND policy = $5",
            values![region.as_str(), first, last, bucket, &policy],
        )
        .await?;
    }
    Ok(())
}
