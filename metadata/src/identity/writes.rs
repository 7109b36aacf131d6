//! The one command that changes IAM records.
//!
//! Every writer of accounts, IAM records or keys first replaces `meta.iam_version`. That row's lock
//! serializes them, so the checks here need no other lock.

use std::sync::Arc;

use holdfast_identity::{AccountId, builtin};
use uuid::Uuid;

use super::reads::{self, AccountBy, account_id, fold};
use super::rule_authors::Removal;
use super::secrets::Secrets;
use super::{
    AccessRefusal, AccountRecord, IamChange, IamEntity, IamGroup, IamRole, IamUser, IamVersion,
    InlinePolicy, ManagedPolicy, OidcProvider, PolicyVersion, directory, former_names, keys,
    rule_authors, sessions,
};
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::model::AccessKey;
use crate::sql::{Tx, Value, values};

/// Applies changes in order, all or none.
/// Without `expected`, any state is accepted.
pub(crate) async fn change_iam(
    tx: &mut Tx<'_>,
    expected: Option<IamVersion>,
    changes: Vec<IamChange>,
    secrets: Arc<Secrets>,
) -> Result<()> {
    replace_version(tx, expected.as_ref()).await?;
    for change in &changes {
        apply(tx, change, &secrets).await?;
    }
    for change in &changes {
        if let IamChange::PutPolicy(ManagedPolicy { id, .. })
        | IamChange::DeletePolicyVersion { policy_id: id, .. } = change
        {
            check_default_version(tx, id).await?;
        }
    }
    Ok(())
}

/// Takes the lock of all IAM writers. `IamConflict` if the version is not the expected one.
pub(crate) async fn replace_version(tx: &mut Tx<'_>, expected: Option<&IamVersion>) -> Result<()> {
    let sql =
        "UPDATE meta SET value = $1 WHERE name = 'iam_version' AND value = COALESCE($2, value)";
    let next = Uuid::new_v4().simple().to_string();
    let expected = expected.map(|version| version.0.as_str());
    match tx.execute(sql, values![&next, expected]).await? {
        0 => Err(MetadataError::IamConflict),
        _ => Ok(()),
    }
}

async fn apply(tx: &mut Tx<'_>, change: &IamChange, secrets: &Secrets) -> Result<()> {
    // A provider's earlier Denies stay when it is deleted, because some of its people may have lost
    // all their policies before.
    if let IamChange::Detach { holder_id: id, .. }
    | IamChange::DeleteProvider(id)
    | IamChange::DeleteInlinePolicy { holder_id: id, .. }
    | IamChange::RemoveMember { user_id: id, .. }
    | IamChange::DeleteGroup(id) = change
    {
        rule_authors::save_denies(tx, id, Removal::Policies).await?;
    }
    match change {
        IamChange::PutAccount(account) => put_account(tx, account).await,
        IamChange::DeleteAccount(account) => delete_account(tx, *account).await,
        IamChange::PutUser(user) => {
            let row = EntityRow::new(user, &user.id, user.account, &user.name, &user.path)?;
            former_names::release(tx, &user.id, Some(&row.folded_name)).await?;
            row.put(tx).await
        }
        IamChange::PutGroup(group) => {
            let row = EntityRow::new(group, &group.id, group.account, &group.name, &group.path)?;
            row.put(tx).await
        }
        IamChange::PutRole(role) => {
            let row = EntityRow::new(role, &role.id, role.account, &role.name, &role.path)?;
            row.put(tx).await
        }
        IamChange::PutProvider(provider) => put_provider(tx, provider).await,
        IamChange::SetBindPassword {
            provider_id,
            password,
        } => directory::set_password(tx, provider_id, password, secrets).await,
        IamChange::DeleteRole(id) => {
            delete_principal(tx, IamRole::KIND, id).await?;
            sessions::revoke_for_entity(tx, id).await
        }
        IamChange::DeleteProvider(id) => {
            delete_entity(tx, OidcProvider::KIND, id).await?;
            sessions::revoke_for_entity(tx, id).await
        }
        IamChange::PutPolicy(policy) => {
            let mut row = EntityRow::new(
                policy,
                &policy.id,
                policy.account,
                &policy.name,
                &policy.path,
            )?;
            row.arn = Some(&policy.arn);
            row.default_version = Some(policy.default_version);
            row.put(tx).await
        }
        IamChange::DeleteUser(id) => delete_principal(tx, IamUser::KIND, id).await,
        IamChange::DeleteGroup(id) => delete_entity(tx, IamGroup::KIND, id).await,
        IamChange::DeletePolicy(id) => delete_entity(tx, ManagedPolicy::KIND, id).await,
        IamChange::PutPolicyVersion { policy_id, version } => {
            put_version(tx, policy_id, version).await
        }
        IamChange::DeletePolicyVersion { policy_id, number } => {
            let sql = "DELETE FROM iam_policy_versions WHERE policy_id = $1 AND version = $2";
            delete(tx, "policy version", sql, values![policy_id, *number]).await
        }
        IamChange::AddMember { group_id, user_id } => add_member(tx, group_id, user_id).await,
        IamChange::RemoveMember { group_id, user_id } => {
            let sql = "DELETE FROM iam_members WHERE user_id = $1 AND group_id = $2";
            delete(tx, "group member", sql, values![user_id, group_id]).await
        }
        IamChange::PutInlinePolicy { holder_id, policy } => put_inline(tx, holder_id, policy).await,
        IamChange::DeleteInlinePolicy { holder_id, name } => {
            let sql = "DELETE FROM iam_inline_policies WHERE holder_id = $1 AND folded_name = $2";
            delete(tx, "inline policy", sql, values![holder_id, &fold(name)]).await
        }
        IamChange::Attach {
            holder_id,
            policy_arn,
        } => attach(tx, holder_id, policy_arn).await,
        IamChange::Detach {
            holder_id,
            policy_arn,
        } => {
            let sql = "DELETE FROM iam_attachments WHERE holder_id = $1 AND policy_arn = $2";
            delete(tx, "attachment", sql, values![holder_id, policy_arn]).await
        }
        IamChange::CreateKey(key) => create_key(tx, key, secrets).await,
        IamChange::SetKeyDisabled {
            access_key,
            disabled,
        } => keys::set_disabled(tx, access_key, *disabled).await,
        IamChange::DeleteKey(access_key) => keys::delete(tx, access_key).await,
    }
}

async fn delete(
    tx: &mut Tx<'_>,
    what: &'static str,
    sql: &'static str,
    values: &[Value<'_>],
) -> Result<()> {
    match tx.execute(sql, values).await? {
        0 => Err(MetadataError::NotFound(what)),
        _ => Ok(()),
    }
}

pub(crate) async fn require_account(tx: &mut Tx<'_>, account: AccountId) -> Result<()> {
    let found = reads::account_by(tx, AccountBy::Id(account)).await?;
    found.map(drop).ok_or(MetadataError::NotFound("account"))
}

/// The account of an entity of this kind.
async fn account_of(tx: &mut Tx<'_>, kind: &'static str, id: &str) -> Result<AccountId> {
    let sql = "SELECT account_id FROM iam_entities WHERE entity_id = $1 AND kind = $2";
    let row = tx.fetch_one(sql, values![id, kind]).await?;
    account_id(&row.ok_or(MetadataError::NotFound(kind))?, 0)
}

async fn account_of_holder(tx: &mut Tx<'_>, id: &str) -> Result<AccountId> {
    let sql = "SELECT account_id FROM iam_entities WHERE entity_id = $1 AND kind <> 'policy'";
    let row = tx.fetch_one(sql, values![id]).await?;
    account_id(&row.ok_or(MetadataError::NotFound("user or group"))?, 0)
}

async fn require_user(tx: &mut Tx<'_>, account: AccountId, user_id: &str) -> Result<()> {
    if account_of(tx, IamUser::KIND, user_id).await? == account {
        Ok(())
    } else {
        Err(MetadataError::NotFound(IamUser::KIND))
    }
}

async fn put_account(tx: &mut Tx<'_>, account: &AccountRecord) -> Result<()> {
    if account.id == AccountId::FIRST {
        return Err(AccessRefusal::FirstAccount.into());
    }
    let (id, folded) = (account.id.to_string(), fold(&account.name));
    // Another account with this name or canonical id, or this one with another canonical id.
    let clash = "SELECT 1 FROM accounts WHERE (account_id <> $1 AND (folded_name = $2 OR canonical_id = $3)) \
                 OR (account_id = $1 AND canonical_id <> $3) LIMIT 1";
    if tx
        .exists(clash, values![&id, &folded, &account.canonical_id])
        .await?
    {
        return Err(MetadataError::Exists("account"));
    }
    tx.execute(
        "INSERT INTO accounts (account_id, canonical_id, name, folded_name, created_ms) \
         VALUES ($1, $2, $3, $4, $5) ON CONFLICT (account_id) \
         DO UPDATE SET name = excluded.name, folded_name = excluded.folded_name",
        values![
            &id,
            &account.canonical_id,
            &account.name,
            &folded,
            account.created_ms
        ],
    )
    .await
    .map(drop)
}

async fn delete_account(tx: &mut Tx<'_>, account: AccountId) -> Result<()> {
    if account == AccountId::FIRST {
        return Err(AccessRefusal::FirstAccount.into());
    }
    let id = account.to_string();
    // Usage and grants outlive the account under its id, so no other team may be given that id.
    let record_deleted_id = "INSERT INTO settings (name, value) \
                    SELECT 'deleted-account/' || account_id, name FROM accounts WHERE account_id = $1 \
                    ON CONFLICT (name) DO UPDATE SET value = excluded.value";
    tx.execute(record_deleted_id, values![&id]).await?;
    // Delete the row before the search, because this waits for any CreateBucket that has locked it.
    delete(
        tx,
        "account",
        "DELETE FROM accounts WHERE account_id = $1",
        values![&id],
    )
    .await?;
    let buckets = "SELECT 1 FROM buckets WHERE owner_id = $1 LIMIT 1";
    if tx.exists(buckets, values![&id]).await? {
        return Err(AccessRefusal::AccountHasBuckets.into());
    }
    macro_rules! of_account {
        ($delete:literal) => {
            concat!(
                $delete,
                " IN (SELECT entity_id FROM iam_entities WHERE account_id = $1)"
            )
        };
    }
    for sql in [
        "DELETE FROM key_uses WHERE access_key IN (SELECT access_key FROM access_keys WHERE account_id = $1)",
        "DELETE FROM rate_limits WHERE kind = 'key' \
         AND name IN (SELECT access_key FROM access_keys WHERE account_id = $1)",
        "DELETE FROM iam_sessions WHERE source IN (SELECT access_key FROM access_keys WHERE account_id = $1)",
        "DELETE FROM access_keys WHERE account_id = $1",
        of_account!("DELETE FROM iam_members WHERE user_id"),
        of_account!("DELETE FROM iam_inline_policies WHERE holder_id"),
        of_account!("DELETE FROM iam_attachments WHERE holder_id"),
        of_account!("DELETE FROM iam_policy_versions WHERE policy_id"),
        "DELETE FROM iam_entities WHERE account_id = $1",
        "DELETE FROM account_grants WHERE account_id = $1",
    ] {
        tx.execute(sql, values![&id]).await?;
    }
    Ok(())
}

/// A row of `iam_entities`.
struct EntityRow<'e> {
    id: &'e str,
    account: AccountId,
    kind: &'static str,
    folded_name: String,
    path: &'e str,
    arn: Option<&'e str>,
    default_version: Option<u32>,
    detail: String,
}

impl<'e> EntityRow<'e> {
    fn new<T: IamEntity>(
        entity: &T,
        id: &'e str,
        account: AccountId,
        name: &str,
        path: &'e str,
    ) -> Result<Self> {
        Ok(Self {
            id,
            account,
            kind: T::KIND,
            folded_name: fold(name),
            path,
            arn: None,
            default_version: None,
            detail: json(entity)?,
        })
    }

    async fn put(self, tx: &mut Tx<'_>) -> Result<()> {
        require_account(tx, self.account).await?;
        let account = self.account.to_string();
        // The name or ARN is taken, or the id belongs to another account, kind or ARN.
        let clash = "SELECT 1 FROM iam_entities WHERE (entity_id <> $1 AND \
                     ((account_id = $2 AND kind = $3 AND folded_name = $4) OR arn = $5)) \
                     OR (entity_id = $1 AND (account_id <> $2 OR kind <> $3 OR arn <> $5)) LIMIT 1";
        let names = values![self.id, &account, self.kind, &self.folded_name, self.arn];
        if tx.exists(clash, names).await? {
            return Err(MetadataError::Exists(self.kind));
        }
        tx.execute(
            "INSERT INTO iam_entities (entity_id, account_id, kind, folded_name, path, arn, \
             default_version, detail) VALUES ($1, $2, $3, $4, $5, $6, $7, $8) ON CONFLICT (entity_id) \
             DO UPDATE SET folded_name = excluded.folded_name, path = excluded.path, \
             default_version = excluded.default_version, detail = excluded.detail",
            values![self.id, &account, self.kind, &self.folded_name, self.path, self.arn, self.default_version, &self.detail],
        )
        .await
        .map(drop)
    }
}

/// Stores a provider and attaches the policies of its groups. Because of these attachments, the
/// policies are loaded with each request of the provider's sessions, and can't be deleted.
async fn put_provider(tx: &mut Tx<'_>, provider: &OidcProvider) -> Result<()> {
    let id = &provider.id;
    rule_authors::save_denies(tx, id, Removal::Policies).await?;
    let row = EntityRow::new(provider, id, provider.account, &provider.name, "/")?;
    row.put(tx).await?;
    tx.execute(
        "DELETE FROM iam_attachments WHERE holder_id = $1",
        values![id],
    )
    .await?;
    for arn in provider.settings.groups.values().flatten() {
        attach(tx, id, arn).await?;
    }
    sessions::personal::shorten(tx, provider).await
}

async fn delete_principal(tx: &mut Tx<'_>, kind: &'static str, id: &str) -> Result<()> {
    former_names::release(tx, id, None).await?;
    rule_authors::save_denies(tx, id, Removal::Principal).await?;
    delete_entity(tx, kind, id).await
}

async fn delete_entity(tx: &mut Tx<'_>, kind: &'static str, id: &str) -> Result<()> {
    let account = account_of(tx, kind, id).await?;
    for key in keys::keys_of(tx, account, Some(id)).await? {
        keys::delete(tx, &key.access_key).await?;
    }
    for sql in [
        "DELETE FROM iam_members WHERE user_id = $1 OR group_id = $1",
        "DELETE FROM iam_inline_policies WHERE holder_id = $1",
        "DELETE FROM iam_attachments WHERE holder_id = $1 \
         OR policy_arn = (SELECT arn FROM iam_entities WHERE entity_id = $1)",
        "DELETE FROM iam_policy_versions WHERE policy_id = $1",
        "DELETE FROM iam_entities WHERE entity_id = $1",
    ] {
        tx.execute(sql, values![id]).await?;
    }
    Ok(())
}

async fn put_version(tx: &mut Tx<'_>, policy_id: &str, version: &PolicyVersion) -> Result<()> {
    account_of(tx, ManagedPolicy::KIND, policy_id).await?;
    let sql = "INSERT INTO iam_policy_versions (policy_id, version, document, created_ms) \
               VALUES ($1, $2, $3, $4) ON CONFLICT (policy_id, version) DO NOTHING";
    let row = values![
        policy_id,
        version.number,
        &version.document,
        version.created_ms
    ];
    match tx.execute(sql, row).await? {
        0 => Err(MetadataError::Exists("policy version")),
        _ => Ok(()),
    }
}

async fn check_default_version(tx: &mut Tx<'_>, policy_id: &str) -> Result<()> {
    let missing_version = "SELECT 1 FROM iam_entities WHERE entity_id = $1 AND NOT EXISTS \
                 (SELECT 1 FROM iam_policy_versions WHERE policy_id = $1 AND version = default_version)";
    match tx.fetch_one(missing_version, values![policy_id]).await? {
        Some(_) => Err(MetadataError::NotFound("default policy version")),
        None => Ok(()),
    }
}

async fn add_member(tx: &mut Tx<'_>, group_id: &str, user_id: &str) -> Result<()> {
    let account = account_of(tx, IamGroup::KIND, group_id).await?;
    require_user(tx, account, user_id).await?;
    let sql = "INSERT INTO iam_members (user_id, group_id) VALUES ($1, $2) ON CONFLICT DO NOTHING";
    tx.execute(sql, values![user_id, group_id]).await.map(drop)
}

async fn put_inline(tx: &mut Tx<'_>, holder_id: &str, policy: &InlinePolicy) -> Result<()> {
    account_of_holder(tx, holder_id).await?;
    tx.execute(
        "INSERT INTO iam_inline_policies (holder_id, folded_name, name, document) VALUES ($1, $2, $3, $4) \
         ON CONFLICT (holder_id, folded_name) DO UPDATE SET name = excluded.name, document = excluded.document",
        values![holder_id, &fold(&policy.name), &policy.name, &policy.document],
    )
    .await
    .map(drop)
}

async fn attach(tx: &mut Tx<'_>, holder_id: &str, arn: &str) -> Result<()> {
    let account = account_of_holder(tx, holder_id).await?.to_string();
    let is_builtin = builtin::all().iter().any(|policy| policy.arn == arn);
    let managed = "SELECT 1 FROM iam_entities WHERE arn = $1 AND account_id = $2";
    if !is_builtin && !tx.exists(managed, values![arn, &account]).await? {
        return Err(MetadataError::NotFound(ManagedPolicy::KIND));
    }
    let sql = "INSERT INTO iam_attachments (holder_id, policy_arn) VALUES ($1, $2) ON CONFLICT DO NOTHING";
    tx.execute(sql, values![holder_id, arn]).await.map(drop)
}

async fn create_key(tx: &mut Tx<'_>, key: &AccessKey, secrets: &Secrets) -> Result<()> {
    match &key.user {
        Some(user_id) => require_user(tx, key.account, user_id).await?,
        None => require_account(tx, key.account).await?,
    }
    let secret = secrets.store(tx, key).await?;
    keys::insert(tx, key, &secret).await
}
