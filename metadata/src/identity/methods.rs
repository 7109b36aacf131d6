//! Accounts, users, groups, access policies and the keys that belong to them.
//!
//! Names match without regard to ASCII case, and lists are sorted by the name in lower case.

use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use holdfast_identity::AccountId;

use crate::error::{MetadataError, Result};
use crate::handle::{MAX_ROWS, Metadata, command, query};
use crate::identity::keys::{self, RecordUse};
use crate::identity::reads::{self, AccountBy, Page, Scope};
use crate::identity::stored_policies::{self, PolicyPlace, StoredPolicy};
use crate::identity::writes::change_iam;
use crate::identity::{
    AccountRecord, IamChange, IamEntity, IamGroup, IamUser, IamVersion, InlinePolicy, KeyUse,
    PolicyVersion,
};
use crate::model::AccessKey;

/// IAM. Every query can fail with `Unavailable`, `Database` or `Corrupt`.
#[allow(clippy::missing_errors_doc)]
impl Metadata {
    /// The current state's version. Read it before the records that a change is validated against.
    #[boxed]
    pub async fn iam_version(&self) -> Result<IamVersion> {
        query!(self.reader(Lookup), reads::version())
    }

    /// Applies `changes` in order, all or none.
    ///
    /// # Errors
    /// `IamConflict` if an account, IAM record or key has changed since `expected`; `Exists`, `NotFound`, `Refused`
    /// (see [`IamChange`]); `Unavailable`, `Database`.
    #[boxed]
    pub async fn change_iam(&self, expected: IamVersion, changes: Vec<IamChange>) -> Result<()> {
        let expected = Some(expected);
        let secrets = Arc::clone(&self.inner.secrets);
        command!(self, change_iam(expected, changes, secrets))
    }

    /// The account with this id.
    #[boxed]
    pub async fn account(&self, id: AccountId) -> Result<Option<AccountRecord>> {
        self.account_by(AccountBy::Id(id)).await
    }

    /// The account with this canonical id.
    #[boxed]
    pub async fn account_by_canonical_id(&self, id: &str) -> Result<Option<AccountRecord>> {
        self.account_by(AccountBy::CanonicalId(id)).await
    }

    /// The account with this name.
    #[boxed]
    pub async fn account_by_name(&self, name: &str) -> Result<Option<AccountRecord>> {
        self.account_by(AccountBy::Name(name)).await
    }

    async fn account_by(&self, by: AccountBy<'_>) -> Result<Option<AccountRecord>> {
        query!(self.reader(Lookup), reads::account(by))
    }

    /// Accounts after the name `after`.
    #[boxed]
    pub async fn accounts(&self, after: Option<&str>, limit: usize) -> Result<Vec<AccountRecord>> {
        query!(self.reader, reads::accounts(after, limit.min(MAX_ROWS)))
    }

    /// The user, group or managed policy with this name.
    pub async fn iam_by_name<T: IamEntity>(
        &self,
        account: AccountId,
        name: &str,
    ) -> Result<Option<T>> {
        let found = query!(
            self.reader(Lookup),
            reads::by_name(scope::<T>(account), name)
        )?;
        Ok(parse(&found)?.pop())
    }

    /// The user, group or managed policy with this id, in any account.
    pub async fn iam_by_id<T: IamEntity>(&self, id: &str) -> Result<Option<T>> {
        Ok(parse(&query!(self.reader(Lookup), reads::by_id(T::KIND, id))?)?.pop())
    }

    /// Users, groups or managed policies whose paths begin with `path_prefix`, after the name `after`.
    pub async fn iam_list<T: IamEntity>(
        &self,
        account: AccountId,
        path_prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<T>> {
        let (scope, page) = (scope::<T>(account), page(after, limit));
        parse(&query!(self.reader, reads::list(scope, path_prefix, page))?)
    }

    /// The entities of one kind in all accounts.
    pub async fn iam_of_all_accounts<T: IamEntity>(&self) -> Result<Vec<T>> {
        parse(&query!(self.reader, reads::of_all_accounts(T::KIND))?)
    }

    /// The number of users, groups or managed policies in an account.
    pub async fn iam_count<T: IamEntity>(&self, account: AccountId) -> Result<u64> {
        query!(self.reader, reads::entity_count(scope::<T>(account)))
    }

    /// The users or groups of an account that a policy is attached to, after the name `after`.
    pub async fn policy_holders<T: IamEntity>(
        &self,
        account: AccountId,
        policy_arn: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<T>> {
        let (scope, page) = (scope::<T>(account), page(after, limit));
        parse(&query!(
            self.reader,
            reads::holders(scope, policy_arn, page)
        )?)
    }

    /// The number of users and groups of an account that a policy is attached to.
    #[boxed]
    pub async fn attachment_count(&self, account: AccountId, policy_arn: &str) -> Result<u64> {
        query!(self.reader, reads::attachment_count(account, policy_arn))
    }

    /// All groups of a user.
    #[boxed]
    pub async fn groups_of_user(&self, user_id: &str) -> Result<Vec<IamGroup>> {
        parse(&query!(self.reader(Lookup), reads::groups_of(user_id))?)
    }

    /// The members of a group, after the name `after`.
    #[boxed]
    pub async fn group_members(
        &self,
        group_id: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<IamUser>> {
        parse(&query!(
            self.reader,
            reads::members(group_id, page(after, limit))
        )?)
    }

    /// All inline policies of a user or group.
    #[boxed]
    pub async fn inline_policies(&self, holder_id: &str) -> Result<Vec<InlinePolicy>> {
        query!(self.reader(Lookup), reads::inline_policies(holder_id))
    }

    /// The ARNs of all policies that are attached to a user or group, sorted.
    #[boxed]
    pub async fn attached_policies(&self, holder_id: &str) -> Result<Vec<String>> {
        query!(self.reader(Lookup), reads::attached(holder_id))
    }

    /// All versions of a managed policy, oldest first.
    #[boxed]
    pub async fn policy_versions(&self, policy_id: &str) -> Result<Vec<PolicyVersion>> {
        query!(self.reader(Lookup), reads::policy_versions(policy_id))
    }

    /// A page of the policies of all accounts. `after` is the last cursor, or empty. An empty page is the end.
    #[boxed]
    pub async fn stored_policies(
        &self,
        place: PolicyPlace,
        after: &str,
    ) -> Result<Vec<StoredPolicy>> {
        query!(self.reader, stored_policies::page(place, after))
    }

    /// All keys of a user, or with `None` all root keys of the account, by key id.
    #[boxed]
    pub async fn keys_of(
        &self,
        account: AccountId,
        user_id: Option<&str>,
    ) -> Result<Vec<AccessKey>> {
        query!(self.reader, keys::of_owner(account, user_id))
    }

    /// The last recorded use of a key.
    #[boxed]
    pub async fn key_use(&self, access_key: &str) -> Result<Option<KeyUse>> {
        query!(self.reader(Lookup), keys::last_use(access_key))
    }

    /// Records that a key has authenticated a request. The record is written in the background, at
    /// most once per [`crate::identity::KEY_USE_INTERVAL`] for each key. A failed write is not
    /// retried.
    pub fn record_key_use(&self, access_key: &str, service: &'static str) {
        let used_ms = self.now_ms();
        if !self.inner.key_uses.claim(access_key, used_ms) {
            return;
        }
        let record = RecordUse {
            access_key: access_key.to_owned(),
            used: KeyUse {
                used_ms,
                service: service.to_owned(),
                region: self.inner.region.as_str().to_owned(),
            },
        };
        let metadata = self.without_assumption();
        tokio::spawn(async move {
            if let Err(error) = metadata.run(record).await {
                tracing::debug!(%error, "the last use of an access key was not recorded");
            }
        });
    }
}

const fn scope<T: IamEntity>(account: AccountId) -> Scope {
    Scope {
        account,
        kind: T::KIND,
    }
}

fn page(after: Option<&str>, limit: usize) -> Page<'_> {
    Page {
        after,
        limit: limit.min(MAX_ROWS),
    }
}

fn parse<T: IamEntity>(details: &[String]) -> Result<Vec<T>> {
    let corrupt = |error| MetadataError::Corrupt(format!("an IAM {}: {error}", T::KIND));
    details
        .iter()
        .map(|detail| serde_json::from_str(detail).map_err(corrupt))
        .collect()
}
