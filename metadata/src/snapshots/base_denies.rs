//! The bucket setting `base_denies`: whether the Deny statements in the policy of a fork's base
//! also apply to the fork.
//!
//! A *fork* is a bucket that inherits the objects of a past state of another bucket, its *base*.
//! *Detaching* copies the inherited objects and makes it an ordinary bucket.
//!
//! Until a fork is detached, the current policy of its base applies. The base may itself be a fork,
//! so there can be several bases. Detaching copies their names, tags and policies into the setting,
//! because a base can be deleted from then on. Forks created by older releases have no such
//! setting.

use std::collections::BTreeMap;

use holdfast_identity::without_grants_to;
use holdfast_metadata_macros::command;
use serde::{Deserialize, Serialize};

use crate::buckets;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::identity::access::bucket::Settings;
use crate::model::BucketId;
use crate::sql::{Tx, values};

pub(crate) const SETTING: &str = "base_denies";

/// Whether a fork keeps the statements by which its base denies reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BaseDenies {
    /// The base's Deny statements apply to the fork.
    Keep,
    /// Only Deny statements that name the fork apply.
    Drop,
}

/// The setting's value: the fork follows its base's current policy, has copies of its former bases'
/// policies, or ignores their Deny statements.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StoredDenies {
    Followed,
    Copied(Vec<Base>),
    Dropped,
}

#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct Base {
    pub(crate) name: String,
    pub(crate) policy: Option<String>,
    pub(crate) tags: BTreeMap<String, String>,
}

impl StoredDenies {
    pub(super) const fn choice(&self) -> BaseDenies {
        match self {
            Self::Followed | Self::Copied(_) => BaseDenies::Keep,
            Self::Dropped => BaseDenies::Drop,
        }
    }

    async fn write(&self, tx: &mut Tx<'_>, fork: BucketId) -> Result<()> {
        buckets::settings::store(tx, fork, SETTING, Some(&json(self)?)).await
    }
}

/// Returns the buckets whose Deny statements apply to `fork`, nearest first. One query reads them,
/// so a concurrent detach can't hide any.
pub(crate) async fn bases(tx: &mut Tx<'_>, fork: BucketId) -> Result<Vec<Base>> {
    let sql = "WITH RECURSIVE lineage (id, hops) AS (SELECT CAST($1 AS BIGINT), 0 UNION ALL \
               SELECT (SELECT base_bucket_id FROM forks WHERE bucket_id = lineage.id), hops + 1 FROM lineage WHERE id IS NOT NULL) \
               SELECT (SELECT name FROM buckets WHERE bucket_id = lineage.id), \
               (SELECT value FROM bucket_settings WHERE bucket_id = lineage.id AND name = 'bucket_policy'), \
               (SELECT value FROM bucket_settings WHERE bucket_id = lineage.id AND name = 'base_denies'), \
               (SELECT value FROM bucket_settings WHERE bucket_id = lineage.id AND name = 'tags') \
               FROM lineage WHERE id IS NOT NULL ORDER BY hops";
    let mut bases = Vec::new();
    for (hops, row) in tx.fetch(sql, values![fork.0]).await?.iter().enumerate() {
        if hops > 0 {
            let tags = row.optional_text(3)?.map(|it| ("tags".to_owned(), it));
            bases.push(Base {
                tags: Settings(tags.into_iter().collect()).tags()?,
                name: row.text(0)?,
                policy: row.optional_text(1)?,
            });
        }
        match row.optional_json(2)? {
            Some(StoredDenies::Followed) => {}
            Some(StoredDenies::Copied(mut copied)) => {
                copied.retain(|it| !bases.contains(it));
                bases.extend(copied);
                break;
            }
            Some(StoredDenies::Dropped) | None => break,
        }
    }
    Ok(bases)
}

/// Edits the Deny statements copied into a detached fork's setting, so that they no longer exempt
/// `former`, the ARN of a deleted or renamed user or role. Returns `None` if none exempted it.
pub(crate) fn without_exemptions_of(setting: &str, former: &str) -> Option<String> {
    let StoredDenies::Copied(mut bases) = serde_json::from_str(setting).ok()? else {
        return None;
    };
    let mut is_changed = false;
    for policy in bases.iter_mut().filter_map(|it| it.policy.as_mut()) {
        if let Some(edited) = without_grants_to(policy, former) {
            *policy = edited;
            is_changed = true;
        }
    }
    json(&StoredDenies::Copied(bases))
        .ok()
        .filter(|_| is_changed)
}

/// Copies the bases' policies into the fork's setting. The caller holds the fork's lock
/// exclusively, and then releases its base.
pub(super) async fn copy(tx: &mut Tx<'_>, fork: BucketId) -> Result<()> {
    let bases = bases(tx, fork).await?;
    if bases.is_empty() {
        return Ok(());
    }
    StoredDenies::Copied(bases).write(tx, fork).await
}

pub(super) async fn set(tx: &mut Tx<'_>, fork: BucketId, denies: BaseDenies) -> Result<()> {
    if denies == BaseDenies::Drop {
        return StoredDenies::Dropped.write(tx, fork).await;
    }
    StoredDenies::Followed.write(tx, fork).await
}

/// Sets whether the Deny statements of a fork's base bucket also apply to the fork. A detached fork
/// can only drop them.
///
/// # Errors
/// `NoSuchBucket`, `History`.
#[command]
pub async fn set_base_denies(tx: &mut Tx<'_>, name: &str, denies: BaseDenies) -> Result<()> {
    let fork = buckets::commands::lock_exclusive(tx, name).await?;
    if !fork.mode.is_fork() {
        if bases(tx, fork.id).await?.is_empty() {
            return Err(MetadataError::conflict(format!(
                "bucket {} is not a fork, and has no Denies of a former base: use its own bucket policy",
                fork.name
            )));
        }
        if denies == BaseDenies::Keep {
            return Ok(());
        }
    }
    set(tx, fork.id, denies).await
}
