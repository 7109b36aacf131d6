//! A bucket's policy, ACL, ownership controls, public access block and website, as rows of
//! `bucket_settings`.
//!
//! A missing row is the default: no policy, private, BucketOwnerEnforced, everything blocked, no
//! website. A bucket without such rows is therefore served correctly by older releases.

use std::collections::BTreeMap;

use holdfast_identity::{
    AccessPolicy, Account, AccountId, Acl, ObjectOwnership, PolicyKind, PublicAccessBlock,
};
use holdfast_metadata_macros::command;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::buckets;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::identity::reads::{self, AccountBy};
use crate::identity::{AccessRefusal, BucketAccessChange, NewBucketAccess};
use crate::model::{Bucket, BucketId};
use crate::sql::{Tx, values};

pub(crate) const POLICY: &str = "bucket_policy";
pub(crate) const WEBSITE: &str = "website";
pub(crate) const ACL: &str = "acl";
pub(crate) const OWNERSHIP: &str = "ownership_controls";
pub(crate) const BLOCK: &str = "public_access_block";

/// The names above as an SQL list.
macro_rules! access_setting_names {
    () => {
        "'bucket_policy', 'website', 'acl', 'ownership_controls', 'public_access_block'"
    };
}
pub(crate) use access_setting_names;

/// The value that releases up to 0.5 stored for deleted ownership controls or a deleted block.
/// Deleting had no effect in those releases, so the setting reads back as absent and the default
/// stays in force.
const DELETED_WITHOUT_EFFECT: &str = "\"deleted\"";

/// A setting's two values: the one that S3's Get request returns (`None` if it was deleted), and
/// the one that is enforced.
pub(crate) struct EffectiveSetting<T> {
    pub(crate) reported: Option<T>,
    pub(crate) in_force: T,
}

/// The stored settings of one bucket, by name.
#[derive(Clone, Default)]
pub(crate) struct Settings(pub(crate) BTreeMap<String, String>);

impl Settings {
    async fn load(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Self> {
        let sql = concat!(
            "SELECT name, value FROM bucket_settings WHERE bucket_id = $1 AND name IN (",
            access_setting_names!(),
            ")"
        );
        let rows = tx.fetch(sql, values![bucket.0]).await?;
        let settings = rows.iter().map(|row| Ok((row.text(0)?, row.text(1)?)));
        settings.collect::<Result<_>>().map(Self)
    }

    pub(crate) fn acl(&self, owner: &Account) -> Result<Acl> {
        self.0
            .get(ACL)
            .map_or_else(|| Ok(Acl::private(owner)), |text| parse(ACL, text))
    }

    pub(crate) fn tags(&self) -> Result<BTreeMap<String, String>> {
        self.0
            .get("tags")
            .map_or_else(|| Ok(BTreeMap::new()), |text| parse("tags", text))
    }

    pub(crate) fn ownership(&self) -> Result<EffectiveSetting<ObjectOwnership>> {
        self.effective(
            OWNERSHIP,
            ObjectOwnership::BucketOwnerEnforced,
            ObjectOwnership::ObjectWriter,
        )
    }

    pub(crate) fn block(&self) -> Result<EffectiveSetting<PublicAccessBlock>> {
        self.effective(BLOCK, PublicAccessBlock::ALL, PublicAccessBlock::NONE)
    }

    /// Reads a setting. `default` applies if it was never set, and `deleted` after it was deleted.
    fn effective<T: DeserializeOwned + Copy>(
        &self,
        name: &str,
        default: T,
        deleted: T,
    ) -> Result<EffectiveSetting<T>> {
        let (reported, in_force) = match self.0.get(name).map(String::as_str) {
            None => (Some(default), default),
            Some(DELETED_WITHOUT_EFFECT) => (None, default),
            Some(text) => {
                let stored: Option<T> = parse(name, text)?;
                (stored, stored.unwrap_or(deleted))
            }
        };
        Ok(EffectiveSetting { reported, in_force })
    }

    /// Whether an ACL may be set on the bucket or on one of its objects.
    fn check_acl(&self, acl: &Acl) -> Result<()> {
        if self.ownership()?.in_force == ObjectOwnership::BucketOwnerEnforced {
            return Err(AccessRefusal::AclsDisabled.into());
        }
        if acl.is_public() && self.block()?.in_force.block_public_acls {
            return Err(AccessRefusal::PublicAclBlocked.into());
        }
        Ok(())
    }

    fn check_policy(&self, text: &str) -> Result<()> {
        let policy = AccessPolicy::parse(text, PolicyKind::Bucket)
            .map_err(|error| AccessRefusal::MalformedPolicy(error.to_string()))?;
        if policy.is_public() && self.block()?.in_force.block_public_policy {
            return Err(AccessRefusal::PublicPolicyBlocked.into());
        }
        Ok(())
    }

    fn change(&mut self, owner: &Account, change: &BucketAccessChange) -> Result<()> {
        let (name, value) = match change {
            BucketAccessChange::All(changes) => {
                return changes
                    .iter()
                    .try_for_each(|change| self.change(owner, change));
            }
            BucketAccessChange::Expect { policy, block } => {
                let is_unchanged =
                    self.0.get(POLICY) == policy.as_ref() && self.block()?.in_force == *block;
                return is_unchanged.then_some(()).ok_or(MetadataError::IamConflict);
            }
            BucketAccessChange::Policy(text) => {
                text.iter().try_for_each(|text| self.check_policy(text))?;
                (POLICY, text.clone())
            }
            BucketAccessChange::Acl(acl) => {
                if acl.is_private(owner.id) {
                    (ACL, None)
                } else {
                    self.check_acl(acl)?;
                    (ACL, Some(json(acl)?))
                }
            }
            BucketAccessChange::Ownership(ownership) => {
                let enforced = Some(ObjectOwnership::BucketOwnerEnforced);
                if *ownership == enforced && self.acl(owner)?.grants_to_others(owner.id) {
                    return Err(AccessRefusal::AclGrantsOthers.into());
                }
                (OWNERSHIP, unless_default(ownership, &enforced)?)
            }
            BucketAccessChange::Block(block) => {
                (BLOCK, unless_default(block, &Some(PublicAccessBlock::ALL))?)
            }
            BucketAccessChange::Website(website) => (WEBSITE, website.clone()),
        };
        match value {
            Some(value) => self.0.insert(name.to_owned(), value),
            None => self.0.remove(name),
        };
        Ok(())
    }
}

fn parse<T: DeserializeOwned>(name: &str, text: &str) -> Result<T> {
    serde_json::from_str(text)
        .map_err(|error| MetadataError::Corrupt(format!("the bucket setting {name}: {error}")))
}

fn unless_default<T: Serialize + PartialEq>(value: &T, default: &T) -> Result<Option<String>> {
    (value != default).then(|| json(value)).transpose()
}

async fn account(tx: &mut Tx<'_>, id: AccountId) -> Result<Account> {
    let found = reads::account_by(tx, AccountBy::Id(id)).await?;
    Ok(found.ok_or(MetadataError::NotFound("account"))?.account())
}

/// Checks the access settings of a new bucket and returns their rows. Its owner can't be deleted
/// until the transaction ends.
pub(crate) async fn initial_settings(
    tx: &mut Tx<'_>,
    access: &NewBucketAccess,
) -> Result<BTreeMap<String, String>> {
    if *access == NewBucketAccess::default() {
        return Ok(BTreeMap::new());
    }
    let lock = "SELECT 1 FROM accounts WHERE account_id = $1 FOR UPDATE";
    tx.fetch(lock, values![&access.owner.to_string()]).await?;
    let owner = account(tx, access.owner).await?;
    let mut settings = Settings::default();
    settings.change(&owner, &BucketAccessChange::Block(access.block))?;
    settings.change(
        &owner,
        &BucketAccessChange::Ownership(Some(access.ownership)),
    )?;
    if let Some(acl) = &access.acl {
        if access.ownership != ObjectOwnership::BucketOwnerEnforced {
            settings.change(&owner, &BucketAccessChange::Acl(acl.clone()))?;
        } else if acl.grants_to_others(owner.id) {
            return Err(AccessRefusal::AclGrantsOthers.into());
        }
    }
    Ok(settings.0)
}

/// Checks an object's new ACL against the settings of its bucket, whose lock the caller holds.
pub(crate) async fn check_object_acl(tx: &mut Tx<'_>, bucket: BucketId, acl: &Acl) -> Result<()> {
    Settings::load(tx, bucket).await?.check_acl(acl)
}

/// Changes a bucket's policy, ACL, ownership controls, public access block or website. It holds the
/// bucket's exclusive lock, so that two changes can't both pass their checks.
///
/// # Errors
/// `NoSuchBucket`, also if another bucket has its name by now; `Refused` if the block or the
/// ownership controls forbid the change.
#[command]
pub async fn change_bucket_access(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    change: BucketAccessChange,
) -> Result<()> {
    let bucket = lock(tx, bucket).await?;
    let owner = account(tx, bucket.owner).await?;
    let before = Settings::load(tx, bucket.id).await?;
    let mut after = before.clone();
    after.change(&owner, &change)?;
    for name in before.0.keys().filter(|name| !after.0.contains_key(*name)) {
        buckets::settings::store(tx, bucket.id, name, None).await?;
    }
    for (name, value) in &after.0 {
        if before.0.get(name) != Some(value) {
            buckets::settings::store(tx, bucket.id, name, Some(value)).await?;
        }
    }
    Ok(())
}

/// Locks the bucket exclusively. Fails with `NoSuchBucket` also if another bucket has taken its
/// name.
async fn lock(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Bucket> {
    let found = crate::buckets::queries::of_id(tx, bucket).await?;
    let name = found.ok_or(MetadataError::NoSuchBucket)?.name;
    let locked = buckets::commands::lock_exclusive(tx, &name).await?;
    (locked.id == bucket)
        .then_some(locked)
        .ok_or(MetadataError::NoSuchBucket)
}
