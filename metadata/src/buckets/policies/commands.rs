//! Creates, changes and deletes storage policies, and assigns them to buckets.
//!
//! A command that assigns a policy to a bucket or begins an upload with it takes the policy's
//! shared lock. Deletion takes the lock exclusively and then checks for both uses, so no bucket or
//! upload is left without its policy.
//!
//! A change can alter which regions need an object. It then restarts the *backfill*, the scan for
//! existing objects that a region lacks.

use std::collections::BTreeSet;

use holdfast_metadata_macros::command;
use holdfast_types::Region;

use crate::error::{MetadataError, Result};
use crate::model::{Policy, PolicyUse};
use crate::objects::locks::{self, Lock};
use crate::regions::backfill;
use crate::sql::{Statement, Tx, values};

/// Creates a policy.
///
/// # Errors
/// `Exists`.
#[command]
pub async fn create_policy(tx: &mut Tx<'_>, policy: Policy) -> Result<()> {
    let detail = crate::engine::apply::json(&policy)?;
    let inserted = tx
        .execute(
            "INSERT INTO policies (name, detail) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING",
            values![&policy.name, &detail],
        )
        .await?;
    if inserted == 0 {
        return Err(MetadataError::Exists("policy"));
    }
    // Existing objects may already have the policy's name as their storage class.
    if !policy.regions.is_empty() {
        backfill::restart_all(tx).await?;
    }
    Ok(())
}

/// Changes a policy. `policy.generation` must be one more than the stored policy's generation.
///
/// # Errors
/// `NotFound`; `SourceChanged` if the policy was changed since the caller read it.
#[command(shapes_new_bytes)]
pub async fn update_policy(tx: &mut Tx<'_>, policy: Policy) -> Result<()> {
    let stored = lock_exclusive(tx, &policy.name).await?;
    if stored.generation + 1 != policy.generation {
        return Err(MetadataError::SourceChanged);
    }
    let detail = crate::engine::apply::json(&policy)?;
    tx.execute(
        "UPDATE policies SET detail = $2 WHERE name = $1",
        values![&policy.name, &detail],
    )
    .await?;
    // Removing a region also needs a backfill. The pending copies that this policy queued for the
    // region are cancelled, and the scan queues again those that another policy requires.
    let names = |policy: &Policy| -> BTreeSet<Region> {
        let regions = policy.regions.iter();
        regions.map(|named| named.region.clone()).collect()
    };
    if names(&stored) != names(&policy) || stored.filters != policy.filters {
        backfill::restart_all(tx).await?;
    }
    Ok(())
}

/// Deletes a policy, or returns the use that prevents its deletion.
///
/// # Errors
/// `NotFound`.
#[command]
pub async fn delete_policy(tx: &mut Tx<'_>, name: &str) -> Result<PolicyUse> {
    lock_exclusive(tx, name).await?;
    let bucket = tx
        .fetch_one(
            "SELECT name FROM buckets WHERE policy = $1 ORDER BY name LIMIT 1",
            values![name],
        )
        .await?;
    if let Some(row) = bucket {
        return Ok(PolicyUse::Bucket(row.text(0)?));
    }
    // A storage class such as `STANDARD_IA` maps to the policy `standard-ia`. In LIKE, `_` matches
    // any one character, so the pattern matches both spellings. A false match on other text of an
    // upload is safe: it only prevents the deletion.
    let class = format!("%\"storage_class\":\"{}\"%", name.replace('-', "_"));
    let upload = tx
        .fetch_one(
            "SELECT upload_id FROM uploads WHERE state = 'open' \
             AND (LOWER(attributes) LIKE $1 OR EXISTS (SELECT 1 FROM group_writes \
             WHERE group_id = upload_id AND LOWER(detail) LIKE $1)) LIMIT 1",
            values![&class],
        )
        .await?;
    if upload.is_some() {
        return Ok(PolicyUse::Upload);
    }
    tx.execute("DELETE FROM policies WHERE name = $1", values![name])
        .await?;
    // Objects with this name as their storage class now follow their bucket's policy.
    backfill::restart_all(tx).await?;
    Ok(PolicyUse::None)
}

/// Returns the statement that reads a policy, as JSON.
pub(crate) fn by_name(name: &str) -> Statement<'_> {
    Statement::new("SELECT detail FROM policies WHERE name = $1", values![name])
}

async fn lock_exclusive(tx: &mut Tx<'_>, name: &str) -> Result<Policy> {
    let row = locks::lock_and_fetch(tx, Lock::policy(name).exclusive(), by_name(name)).await?;
    row.ok_or(MetadataError::NotFound("policy"))?.json(0)
}

/// Assigns a policy to a bucket. The policy applies to new objects.
///
/// # Errors
/// `NoSuchBucket`; `NotFound` if there is no such policy.
#[command(shapes_new_bytes)]
pub async fn set_bucket_policy(tx: &mut Tx<'_>, bucket: &str, policy: &str) -> Result<()> {
    tx.run_sequentially(&[Lock::bucket(bucket).exclusive()])
        .await?;
    require(tx, policy).await?;
    let changed = tx
        .execute(
            "UPDATE buckets SET policy = $2 WHERE name = $1",
            values![bucket, policy],
        )
        .await?;
    if changed == 0 {
        return Err(MetadataError::NoSuchBucket);
    }
    backfill::restart_for_bucket(tx, bucket).await?;
    Ok(())
}

/// Keeps a policy from being deleted until the transaction ends.
pub(crate) async fn require(tx: &mut Tx<'_>, name: &str) -> Result<()> {
    let row = locks::lock_and_fetch(tx, Lock::policy(name).share(), by_name(name)).await?;
    row.map(|_| ()).ok_or(MetadataError::NotFound("policy"))
}
