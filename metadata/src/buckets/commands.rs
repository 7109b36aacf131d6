//! Creates, deletes and configures buckets, and locks them for writes.

use holdfast_identity::AccountId;
use holdfast_macros::boxed;
use holdfast_metadata_macros::command;
use holdfast_types::Region;

use crate::buckets::mode::{BucketMode, Capability};
use crate::buckets::quota::account::{self, remaining_quota_columns};
use crate::buckets::rate_limits;
use crate::command::CreateBucket;
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::identity::access::bucket;
use crate::identity::reads;
use crate::links::routes;
use crate::model::{Bucket, BucketId, BucketLock, Quota, RateLimited, RemainingQuota, Versioning};
use crate::objects::locks::{self, Lock};
use crate::regions::destinations::BucketReplication;
use crate::regions::{backfill, copying};
use crate::snapshots::{forks, histories, safe_points};
use crate::sql::{Row, Statement, Tx, values};
use crate::uploads::release;

#[boxed]
impl Apply for CreateBucket {
    type Outcome = Bucket;

    fn stores(&self) -> bool {
        true
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Bucket> {
        super::policies::commands::require(tx, &self.policy).await?;
        let access_settings = bucket::initial_settings(tx, &self.access).await?;
        let owner = self.access.owner;
        let owner_id = (owner != AccountId::FIRST).then(|| owner.to_string());
        let created_ms = tx.now_ms();
        let (versioning, object_lock) = if self.object_lock {
            (Versioning::Enabled, BucketLock::On(None))
        } else {
            (Versioning::Unversioned, BucketLock::Off)
        };
        let stored = self
            .object_lock
            .then(|| crate::engine::apply::json(&BucketLock::stored(None)))
            .transpose()?;
        let row = tx
            .fetch_one(
                "INSERT INTO buckets \
                 (name, created_ms, versioning, policy, location, object_lock, owner_id) \
                 VALUES ($1, $2, $5, $3, $4, $6, $7) \
                 ON CONFLICT (name) DO NOTHING RETURNING bucket_id",
                values![
                    &self.name,
                    created_ms,
                    &self.policy,
                    self.location.as_deref(),
                    versioning_text(versioning),
                    stored.as_deref(),
                    owner_id.as_deref()
                ],
            )
            .await?;
        let row = row.ok_or(MetadataError::BucketExists)?;
        let id = row.signed(0)?;
        for (name, value) in self.settings.iter().chain(&access_settings) {
            tx.execute(
                "INSERT INTO bucket_settings (bucket_id, name, value) VALUES ($1, $2, $3)",
                values![id, name, value],
            )
            .await?;
        }
        Ok(Bucket {
            id: BucketId(id),
            name: self.name.clone(),
            created_ms,
            versioning,
            policy: self.policy.clone(),
            location: self.location.clone(),
            object_lock,
            quota: Quota::default(),
            lifecycle_generation: 0,
            encryption: None,
            regions: Vec::new(),
            replication: BucketReplication::default(),
            owner,
            mode: BucketMode::default(),
            account_remaining: RemainingQuota::default(),
        })
    }
}

/// Deletes a bucket that has no versions or delete markers. As on AWS, its open uploads are
/// aborted. Very many or very large uploads are removed in later steps (`expire_uploads`).
///
/// # Errors
/// `NoSuchBucket`, `BucketNotEmpty`.
#[command]
pub async fn delete_bucket(tx: &mut Tx<'_>, name: &str) -> Result<()> {
    let (BucketId(bucket), notification) = lock_with_notification(tx, name).await?;
    let row = crate::buckets::queries::of_id(tx, BucketId(bucket)).await?;
    // No client can empty a cache, so `BucketNotEmpty` would be misleading.
    if let Some(cache) = row.as_ref().filter(|it| it.mode.is_cache()) {
        cache.check_allows(Capability::Deletion)?;
    }
    let remaining_version = tx
        .fetch_one(
            "SELECT sequence FROM versions WHERE bucket_id = $1 LIMIT 1",
            values![bucket],
        )
        .await?;
    if remaining_version.is_some() {
        return Err(MetadataError::BucketNotEmpty);
    }
    if let Some(row) = row {
        row.check_allows(Capability::Deletion)?;
        routes::replace(tx, &row, &[], |_| true).await?;
    }
    histories::end_with_bucket(tx, BucketId(bucket)).await?;
    forks::end_with_bucket(tx, BucketId(bucket)).await?;
    release::abort_all(tx, bucket).await?;
    for sql in [
        "DELETE FROM bucket_settings WHERE bucket_id = $1",
        "DELETE FROM lifecycle_rules WHERE bucket_id = $1",
        "DELETE FROM reencode_jobs WHERE bucket_id = $1",
        "DELETE FROM missed_objectives WHERE bucket_id = $1",
    ] {
        tx.execute(sql, values![bucket]).await?;
    }
    crate::events::commands::end(tx, notification).await?;
    rate_limits::commands::remove(tx, RateLimited::Bucket, name).await?;
    tx.execute("DELETE FROM buckets WHERE bucket_id = $1", values![bucket])
        .await?;
    Ok(())
}

/// Enables or suspends versioning.
///
/// # Errors
/// `NoSuchBucket`; `PreconditionFailed` for `Unversioned` if versioning was ever enabled;
/// `HasObjectLock` for any state but `Enabled` if the bucket has object lock.
#[command]
pub async fn set_versioning(tx: &mut Tx<'_>, name: &str, versioning: Versioning) -> Result<()> {
    let bucket = lock_exclusive(tx, name).await?;
    let current = bucket.versioning;
    if versioning != current {
        bucket.check_allows(Capability::Versioning)?;
        routes::refuse_if_any(tx, &bucket, "suspend versioning", |it| !it.is_mirror()).await?;
    }
    if bucket.object_lock != BucketLock::Off && versioning != Versioning::Enabled {
        return Err(MetadataError::HasObjectLock);
    }
    if versioning == Versioning::Unversioned && current != Versioning::Unversioned {
        return Err(MetadataError::PreconditionFailed {
            condition: "versioning was never enabled",
        });
    }
    tx.execute(
        "UPDATE buckets SET versioning = $2 WHERE name = $1",
        values![name, versioning_text(versioning)],
    )
    .await?;
    Ok(())
}

/// Confines a bucket's bytes to `regions`. An empty list allows any region.
///
/// # Errors
/// `NoSuchBucket`; `BucketNotEmpty` if the bucket may already have bytes elsewhere.
#[command]
pub async fn confine_bucket(tx: &mut Tx<'_>, bucket: &str, mut regions: Vec<Region>) -> Result<()> {
    regions.sort();
    regions.dedup();
    let bucket = lock_exclusive(tx, bucket).await?;
    if bucket.mode.is_cache() && regions != bucket.regions {
        bucket.check_allows(Capability::Confinement)?;
    }
    let is_still_allowed = |region: &Region| regions.contains(region);
    let keeps_all_regions =
        !bucket.regions.is_empty() && bucket.regions.iter().all(is_still_allowed);
    if !regions.is_empty() && !keeps_all_regions {
        bucket.check_allows(Capability::Confinement)?;
        routes::refuse_if_any(tx, &bucket, "be confined to regions", |_| true).await?;
        let existing_data = tx
            .fetch_one(
                "SELECT 1 FROM versions WHERE bucket_id = $1 UNION ALL \
                 SELECT 1 FROM uploads WHERE bucket_id = $1 AND state = 'open' LIMIT 1",
                values![bucket.id.0],
            )
            .await?;
        if existing_data.is_none() {
            safe_points::recover::refuse_if_loss_snapshot(tx, &bucket).await?;
        }
        if existing_data.is_some() || !safe_points::drop_unless_user_history(tx, bucket.id).await? {
            return Err(MetadataError::BucketNotEmpty);
        }
    }
    let names = copying::table::names(&regions);
    let names = (!regions.is_empty()).then_some(names.as_str());
    tx.execute(
        "UPDATE buckets SET regions = $2 WHERE bucket_id = $1",
        values![bucket.id.0, names],
    )
    .await?;
    backfill::restart_for_bucket(tx, &bucket.name).await
}

/// Sets a bucket's default encryption, for writes that do not specify any. Only the S3 layer
/// interprets `value`. `None` means no encryption.
///
/// A write in progress may still use the previous setting.
///
/// # Errors
/// `NoSuchBucket`.
#[command(shapes_new_bytes)]
pub async fn set_default_encryption(
    tx: &mut Tx<'_>,
    bucket: &str,
    value: Option<String>,
) -> Result<()> {
    lock_exclusive(tx, bucket).await?;
    let sql = "UPDATE buckets SET encryption = $2 WHERE name = $1";
    tx.execute(sql, values![bucket, value.as_deref()]).await?;
    Ok(())
}

/// The columns of a bucket, in the order of [`read`].
macro_rules! bucket_columns {
    () => {
        "bucket_id, name, created_ms, versioning, policy, location, encryption, \
         lifecycle_generation, object_lock, quota_bytes, quota_objects, regions, replication, \
         owner_id, history_flags"
    };
}
pub(crate) use bucket_columns;

/// Returns the statement that reads a bucket by name.
pub(crate) fn by_name(name: &str) -> Statement<'_> {
    Statement::new(
        concat!(
            "SELECT ",
            bucket_columns!(),
            ", ",
            remaining_quota_columns!(),
            " FROM buckets WHERE name = $1"
        ),
        values![name],
    )
}

/// Returns the statement that reads a bucket by id.
pub(crate) fn by_id(bucket: BucketId) -> Statement<'static> {
    Statement::new(
        concat!(
            "SELECT ",
            bucket_columns!(),
            ", ",
            remaining_quota_columns!(),
            " FROM buckets WHERE bucket_id = $1"
        ),
        values![bucket.0],
    )
}

/// Takes the bucket's shared lock, for a transaction that commits a write. Until the transaction
/// ends, the bucket can't be deleted or its versioning changed.
pub(crate) async fn lock_shared(tx: &mut Tx<'_>, name: &str) -> Result<Bucket> {
    let row = locks::lock_and_fetch(tx, Lock::bucket(name).share(), by_name(name)).await?;
    let bucket = read_for_write(&row.ok_or(MetadataError::NoSuchBucket)?)?;
    tx.pin.check_bucket(bucket.id, bucket.owner)?;
    Ok(bucket)
}

/// Like [`lock_shared`], by id. Returns `None` if the bucket no longer exists.
pub(crate) async fn lock_by_id(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Option<Bucket>> {
    let row = locks::lock_and_fetch(tx, locks::share_bucket_by_id(bucket), by_id(bucket)).await?;
    row.as_ref().map(read_for_write).transpose()
}

/// Takes the bucket's exclusive lock, to change a setting that writes depend on. No write to the
/// bucket can commit meanwhile.
pub(crate) async fn lock_exclusive(tx: &mut Tx<'_>, name: &str) -> Result<Bucket> {
    let row = locks::lock_and_fetch(tx, Lock::bucket(name).exclusive(), by_name(name)).await?;
    let bucket = read_for_write(&row.ok_or(MetadataError::NoSuchBucket)?)?;
    tx.pin.check_bucket(bucket.id, bucket.owner)?;
    Ok(bucket)
}

/// Like [`lock_exclusive`], by id. Returns `None` if the bucket no longer exists.
pub(crate) async fn lock_exclusive_by_id(
    tx: &mut Tx<'_>,
    bucket: BucketId,
) -> Result<Option<Bucket>> {
    let row =
        locks::lock_and_fetch(tx, locks::exclusive_bucket_by_id(bucket), by_id(bucket)).await?;
    row.as_ref().map(read_for_write).transpose()
}

/// Like [`lock_exclusive`], but returns the bucket's id and the number of its notification
/// configuration.
pub(crate) async fn lock_with_notification(tx: &mut Tx<'_>, name: &str) -> Result<(BucketId, i64)> {
    let statement = Statement::new(
        "SELECT bucket_id, notification, owner_id FROM buckets WHERE name = $1",
        values![name],
    );
    let row = locks::lock_and_fetch(tx, Lock::bucket(name).exclusive(), statement).await?;
    let row = row.ok_or(MetadataError::NoSuchBucket)?;
    let bucket = BucketId(row.signed(0)?);
    tx.pin.check_bucket(bucket, reads::account_id(&row, 2)?)?;
    Ok((bucket, row.signed(1)?))
}

/// Parses a bucket's row.
pub(crate) fn read(row: &Row) -> Result<Bucket> {
    Ok(Bucket {
        id: BucketId(row.signed(0)?),
        name: row.text(1)?,
        created_ms: row.number(2)?,
        versioning: versioning(&row.text(3)?)?,
        policy: row.text(4)?,
        location: row.optional_text(5)?,
        object_lock: BucketLock::read(row.optional_text(8)?.as_deref()),
        quota: Quota {
            bytes: row.optional_small(9)?,
            objects: row.optional_small(10)?,
        },
        encryption: row.optional_text(6)?,
        lifecycle_generation: row.number(7)?,
        regions: copying::table::parse_names(&row.optional_text(11)?.unwrap_or_default())?,
        replication: row.optional_json(12)?.unwrap_or_default(),
        owner: reads::account_id(row, 13)?,
        mode: BucketMode::from_bits(row.optional_number(14)?),
        account_remaining: RemainingQuota::default(),
    })
}

/// Parses a row from [`by_name`] or [`by_id`], including the account's remaining quota.
pub(crate) fn read_for_write(row: &Row) -> Result<Bucket> {
    Ok(Bucket {
        account_remaining: account::read_remaining_quota(row, 15)?,
        ..read(row)?
    })
}

fn versioning(text: &str) -> Result<Versioning> {
    match text {
        "unversioned" => Ok(Versioning::Unversioned),
        "enabled" => Ok(Versioning::Enabled),
        "suspended" => Ok(Versioning::Suspended),
        other => Err(MetadataError::Corrupt(format!("versioning is `{other}`"))),
    }
}

const fn versioning_text(versioning: Versioning) -> &'static str {
    match versioning {
        Versioning::Unversioned => "unversioned",
        Versioning::Enabled => "enabled",
        Versioning::Suspended => "suspended",
    }
}
