//! Creates, changes and deletes storage policies, and assigns them to buckets.
//!
//! A command that assigns a policy to a bucket or begins an upload with it takes the policy's
//! shared lock. Deletion takes the lock exclusively and then checks for both uses, so no bucket or
//! upload is left without its policy.

use std::collections::BTreeSet;

use async_trait::async_trait;
use holdfast_types::Region;

use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::{Policy, PolicyUse};
use crate::objects::locks::{self, Lock};
use crate::regions::backfill;
use crate::sql::{Statement, Tx, values};

/// Creates a policy.
pub(crate) async fn create_policy(tx: &mut Tx<'_>, policy: Policy) -> Result<()> {
    let detail = crate::engine::apply::json(&policy)?;
    let made = tx
        .execute(
            "INSERT INTO policies (name, detail) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING",
            values![&policy.name, &detail],
        )
        .await?;
    if made == 0 {
        return Err(MetadataError::Exists("policy"));
    }
    // Existing objects may already have the policy's name as their storage class.
    if !policy.regions.is_empty() {
        backfill::begin_anew(tx).await?;
    }
    Ok(())
}

/// Updates a policy, provided that the stored policy has the preceding generation.
pub(crate) struct UpdatePolicy(pub(crate) Policy);

#[async_trait]
impl Apply for UpdatePolicy {
    type Outcome = ();
    const SHAPES_NEW_BYTES: bool = true;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let now = locked(tx, &self.0.name).await?;
        if now.generation + 1 != self.0.generation {
            return Err(MetadataError::SourceChanged);
        }
        let detail = crate::engine::apply::json(&self.0)?;
        tx.execute(
            "UPDATE policies SET detail = $2 WHERE name = $1",
            values![&self.0.name, &detail],
        )
        .await?;
        // A removed region also needs a backfill: copies pending there under this policy may be
        // required by another policy.
        let names = |policy: &Policy| -> BTreeSet<Region> {
            let regions = policy.regions.iter();
            regions.map(|named| named.region.clone()).collect()
        };
        if names(&now) != names(&self.0) || now.filters != self.0.filters {
            backfill::begin_anew(tx).await?;
        }
        Ok(())
    }
}

/// Deletes a policy that no bucket and no open upload uses.
pub(crate) async fn delete_policy(tx: &mut Tx<'_>, name: String) -> Result<PolicyUse> {
    locked(tx, &name).await?;
    let bucket = tx
        .fetch_one(
            "SELECT name FROM buckets WHERE policy = $1 ORDER BY name LIMIT 1",
            values![&name],
        )
        .await?;
    if let Some(row) = bucket {
        return Ok(PolicyUse::Bucket(row.text(0)?));
    }
    // In LIKE, `_` matches any one character, so it covers whatever a class has in place of `-`. A
    // false match on other text of an upload is safe: it only prevents the deletion.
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
    tx.execute("DELETE FROM policies WHERE name = $1", values![&name])
        .await?;
    // Objects with this name as their storage class now follow their bucket's policy.
    backfill::begin_anew(tx).await?;
    Ok(PolicyUse::None)
}

/// Reads a policy, as JSON.
pub(crate) fn by_name(name: &str) -> Statement<'_> {
    Statement::new("SELECT detail FROM policies WHERE name = $1", values![name])
}

async fn locked(tx: &mut Tx<'_>, name: &str) -> Result<Policy> {
    let row = locks::fetch_under(tx, Lock::policy(name).alone(), by_name(name)).await?;
    row.ok_or(MetadataError::NotFound("policy"))?.json(0)
}

/// Assigns a policy to a bucket. The policy applies to new objects.
pub(crate) struct SetBucketPolicy {
    pub(crate) bucket: String,
    pub(crate) policy: String,
}

#[async_trait]
impl Apply for SetBucketPolicy {
    type Outcome = ();
    const SHAPES_NEW_BYTES: bool = true;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        tx.fetch_in_turn(&[Lock::bucket(&self.bucket).alone()])
            .await?;
        require(tx, &self.policy).await?;
        let changed = tx
            .execute(
                "UPDATE buckets SET policy = $2 WHERE name = $1",
                values![&self.bucket, &self.policy],
            )
            .await?;
        if changed == 0 {
            return Err(MetadataError::NoSuchBucket);
        }
        backfill::begin_anew_in(tx, &self.bucket).await?;
        Ok(())
    }
}

/// Keeps a policy from being deleted until the transaction ends.
pub(crate) async fn require(tx: &mut Tx<'_>, name: &str) -> Result<()> {
    let row = locks::fetch_under(tx, Lock::policy(name).share(), by_name(name)).await?;
    row.map(|_| ()).ok_or(MetadataError::NotFound("policy"))
}
