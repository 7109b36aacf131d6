//! The table `account_grants`. A *grant* lets an account name a webhook, or one remote bucket of a
//! link, in the rules of its buckets. The first account needs no grants.
//!
//! A grant can't be withdrawn while a rule uses it. Saving a rule and changing a grant both lock the
//! row of the webhook or link, so no rule is saved under a grant that is being withdrawn.
//!
//! Grants are IAM records: their writers first replace `meta.iam_version`. That orders them against
//! the deletion of an account, and tells a restore that a missing grant was withdrawn.

use holdfast_identity::AccountId;
use holdfast_metadata_macros::{command, query};

use crate::cluster::upgrade;
use crate::error::{MetadataError, Result};
use crate::identity::reads::account_id;
use crate::identity::{AccessRefusal, writes};
use crate::links::{Link, RoutePlan, registry};
use crate::model::{Bucket, BucketId};
use crate::sql::{Row, Tx, values};

/// The subject of a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrantKind {
    /// A webhook, which several accounts may share.
    Webhook,
    /// A remote bucket of a link. Only one account can replicate to it, through any link with that
    /// address, so that no account overwrites the replicas of another.
    Link,
}

impl GrantKind {
    const fn word(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::Link => "link",
        }
    }
}

/// One grant of a webhook or link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The account that has the grant.
    pub account: AccountId,
    /// The account's name.
    pub account_name: String,
    /// The bucket at the link. Empty for a webhook.
    pub remote_bucket: String,
}

/// Maximum number of grants of one webhook or link.
const MAX_GRANTS: usize = 1000;

/// Returns the grants of the webhook or link `target`, by remote bucket and account name.
#[query]
pub async fn account_grants(tx: &mut Tx<'_>, kind: GrantKind, target: &str) -> Result<Vec<Grant>> {
    let sql = "SELECT accounts.account_id, accounts.name, remote_bucket FROM account_grants \
               JOIN accounts ON accounts.account_id = account_grants.account_id \
               WHERE kind = $1 AND target = $2 ORDER BY remote_bucket, folded_name";
    let read = |row: &Row| {
        Ok(Grant {
            account: account_id(row, 0)?,
            account_name: row.text(1)?,
            remote_bucket: row.text(2)?,
        })
    };
    let rows = tx.fetch(sql, values![kind.word(), target]).await?;
    rows.iter().map(read).collect()
}

/// Withdraws and then adds grants of the webhook or link `target`, all or none. Adding an existing
/// grant, or withdrawing a missing one, changes nothing.
///
/// # Errors
/// `NotFound` without the target or an account; `Conflict`, with the reason.
#[command]
pub async fn change_account_grants(
    tx: &mut Tx<'_>,
    kind: GrantKind,
    target: &str,
    withdrawn: Vec<Grant>,
    added: Vec<Grant>,
) -> Result<()> {
    // Release 0.23.0 ignores grants, and would keep them when it deletes a webhook or link.
    if !added.is_empty() && !upgrade::is_upgraded(tx).await? {
        return Err(MetadataError::conflict(
            "grants work once every process of the cluster is upgraded: finish the upgrade first",
        ));
    }
    writes::replace_version(tx, None).await?;
    if !lock(tx, kind, target).await? {
        return Err(MetadataError::NotFound(kind.word()));
    }
    for grant in &withdrawn {
        withdraw(tx, kind, target, grant).await?;
    }
    for grant in &added {
        add(tx, kind, target, grant).await?;
    }
    if account_grants(tx, kind, target).await?.len() > MAX_GRANTS {
        return Err(MetadataError::conflict(format!(
            "{} {target} would have more than {MAX_GRANTS} grants: withdraw some first",
            kind.word()
        )));
    }
    Ok(())
}

async fn withdraw(tx: &mut Tx<'_>, kind: GrantKind, target: &str, grant: &Grant) -> Result<()> {
    let (id, name) = (grant.account.to_string(), &grant.account_name);
    let sql = "DELETE FROM account_grants WHERE kind = $1 AND target = $2 AND remote_bucket = $3 AND account_id = $4";
    let row = values![kind.word(), target, &grant.remote_bucket, &id];
    if tx.execute(sql, row).await? == 0 {
        return Ok(());
    }
    let mut users = users(tx, kind, target, &grant.remote_bucket).await?;
    users.retain(|it| it.0 == grant.account);
    if users.is_empty() {
        return Ok(());
    }
    Err(MetadataError::conflict(format!(
        "account {name} uses its grant of {} {target} in the rules of {}: remove those rules first. \
         If a bucket's policy denies that, delete the policy with a root key of that account",
        kind.word(),
        bucket_list(&users)
    )))
}

async fn add(tx: &mut Tx<'_>, kind: GrantKind, target: &str, grant: &Grant) -> Result<()> {
    let (id, remote_bucket) = (grant.account.to_string(), &grant.remote_bucket);
    if grant.account.is_first() {
        return Err(MetadataError::conflict(
            "the first account needs no grant: name another account",
        ));
    }
    writes::require_account(tx, grant.account).await?;
    if kind == GrantKind::Link {
        refuse_if_shared(tx, target, grant).await?;
    }
    let sql = "INSERT INTO account_grants (kind, target, remote_bucket, account_id) \
               VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING";
    let row = values![kind.word(), target, remote_bucket, &id];
    tx.execute(sql, row).await.map(drop)
}

/// Refuses the grant of a remote bucket that another account has or uses, through any link with the
/// address of `target`.
async fn refuse_if_shared(tx: &mut Tx<'_>, target: &str, grant: &Grant) -> Result<()> {
    let remote_bucket = &grant.remote_bucket;
    refuse_if_granted_to_another(tx, target, remote_bucket, grant.account).await?;
    for link in links_with_address_of(tx, target).await? {
        let mut users = users(tx, GrantKind::Link, &link, remote_bucket).await?;
        users.retain(|it| it.0 != grant.account);
        if !users.is_empty() {
            return Err(MetadataError::conflict(format!(
                "another account replicates to {link}/{remote_bucket}, from {}: grant another remote bucket",
                bucket_list(&users)
            )));
        }
    }
    Ok(())
}

/// Refuses the new address of `link` if two accounts would share a remote bucket there. The caller
/// has replaced `meta.iam_version`, and has saved the address.
pub(crate) async fn check_new_address(tx: &mut Tx<'_>, link: &str) -> Result<()> {
    let names = links_with_address_of(tx, link).await?;
    if names.len() == 1 {
        return Ok(());
    }
    for name in &names {
        lock(tx, GrantKind::Link, name).await?;
    }
    for name in &names {
        for grant in account_grants(tx, GrantKind::Link, name).await? {
            refuse_if_shared(tx, name, &grant).await?;
        }
    }
    Ok(())
}

/// Returns the owner and name of each bucket whose rules name the webhook or the remote bucket.
async fn users(
    tx: &mut Tx<'_>,
    kind: GrantKind,
    target: &str,
    remote_bucket: &str,
) -> Result<Vec<(AccountId, String)>> {
    let sql = match kind {
        GrantKind::Webhook => {
            "SELECT owner_id, name FROM buckets WHERE notification IN \
             (SELECT notification_number FROM notification_uses WHERE webhook = $1) ORDER BY name"
        }
        GrantKind::Link => {
            "SELECT owner_id, name, plan FROM buckets \
             JOIN link_routes ON link_routes.bucket_id = buckets.bucket_id WHERE link = $1 ORDER BY name"
        }
    };
    let mut users = Vec::new();
    for row in tx.fetch(sql, values![target]).await? {
        if kind == GrantKind::Webhook
            || row.json::<RoutePlan>(2)?.destination.bucket == remote_bucket
        {
            users.push((account_id(&row, 0)?, row.text(1)?));
        }
    }
    Ok(users)
}

fn bucket_list(users: &[(AccountId, String)]) -> String {
    const SHOWN: usize = 10;
    let names = users.iter().take(SHOWN);
    let names = Vec::from_iter(names.map(|it| format!("bucket {}", it.1))).join(", ");
    match users.len().saturating_sub(SHOWN) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

async fn refuse_if_granted_to_another(
    tx: &mut Tx<'_>,
    link: &str,
    remote_bucket: &str,
    account: AccountId,
) -> Result<()> {
    let is_other = |it: &Grant| it.remote_bucket == remote_bucket && it.account != account;
    for name in links_with_address_of(tx, link).await? {
        let grants = account_grants(tx, GrantKind::Link, &name).await?;
        if grants.iter().any(is_other) {
            // A team can get this error, so it does not name the other link.
            return Err(MetadataError::conflict(format!(
                "{link}/{remote_bucket} is granted to another account, through this link or one with the same address: \
                 choose another remote bucket, or withdraw that grant"
            )));
        }
    }
    Ok(())
}

/// Returns the names of the links that reach the same service as `link`, including its own.
async fn links_with_address_of(tx: &mut Tx<'_>, link: &str) -> Result<Vec<String>> {
    let address = |it: &Link| it.settings.url.trim_end_matches('/').to_ascii_lowercase();
    let mut links = registry::links(tx, None).await?;
    let own = links.iter().find(|it| it.name == link).map(address);
    links.retain(|it| Some(address(it)) == own);
    Ok(links.into_iter().map(|it| it.name).collect())
}

/// Locks the row of the webhook or link until the transaction ends. Returns whether it exists.
async fn lock(tx: &mut Tx<'_>, kind: GrantKind, target: &str) -> Result<bool> {
    let sql = match kind {
        GrantKind::Webhook => "SELECT 1 FROM webhooks WHERE name = $1 FOR UPDATE",
        GrantKind::Link => "SELECT 1 FROM links WHERE name = $1 FOR UPDATE",
    };
    tx.exists(sql, values![target]).await
}

/// Deletes the grants of a webhook or link that is being deleted, so that a later one of that name
/// has none. The caller has replaced `meta.iam_version` before it locked the target.
pub(crate) async fn delete_all(tx: &mut Tx<'_>, kind: GrantKind, target: &str) -> Result<()> {
    let sql = "DELETE FROM account_grants WHERE kind = $1 AND target = $2";
    tx.execute(sql, values![kind.word(), target])
        .await
        .map(drop)
}

/// Refuses a webhook that `account` has no grant for. The caller has locked the webhook. A missing
/// webhook gets the same refusal, so that an account can't discover names.
pub(crate) async fn check_webhook(tx: &mut Tx<'_>, account: AccountId, name: &str) -> Result<()> {
    let grants = account_grants(tx, GrantKind::Webhook, name).await?;
    if grants.iter().all(|it| it.account != account) {
        return Err(AccessRefusal::NotGranted(format!("webhook {name}")).into());
    }
    Ok(())
}

/// Refuses a route to a remote bucket that the bucket's account may not use. A missing link gets the
/// same refusal as a missing grant, so that an account can't discover names.
pub(crate) async fn check_route(tx: &mut Tx<'_>, bucket: &Bucket, plan: &RoutePlan) -> Result<()> {
    let destination = &plan.destination;
    let Some(link) = &destination.link else {
        return Ok(());
    };
    lock(tx, GrantKind::Link, link).await?;
    if lacks_grant(tx, bucket.id, plan).await? {
        return Err(AccessRefusal::NotGranted(format!("remote bucket {destination}")).into());
    }
    refuse_if_granted_to_another(tx, link, &destination.bucket, bucket.owner).await
}

/// Returns whether a bucket's route needs a grant that the bucket's account does not have. The
/// mirror of an import needs none, because only the operator starts imports.
#[query(lookup)]
pub async fn lacks_grant(tx: &mut Tx<'_>, bucket: BucketId, plan: &RoutePlan) -> Result<bool> {
    let Some(link) = plan.destination.link.as_ref().filter(|_| !plan.is_mirror()) else {
        return Ok(false);
    };
    let sql = "SELECT 1 FROM buckets WHERE bucket_id = $1 AND owner_id IS NOT NULL AND NOT EXISTS \
               (SELECT 1 FROM account_grants WHERE kind = 'link' AND target = $2 \
               AND remote_bucket = $3 AND account_id = buckets.owner_id)";
    tx.exists(sql, values![bucket.0, link, &plan.destination.bucket])
        .await
}
