//! Accounts, users, groups, access policies and the keys that belong to them.
//!
//! Names match without regard to ASCII case, and lists are sorted by the name in lower case.

use std::sync::Arc;

use holdfast_identity::AccountId;
use holdfast_macros::boxed;

use crate::error::{MetadataError, Result};
use crate::handle::{MAX_ROWS, Metadata, run_command, run_query};
use crate::identity::keys::RecordUse;
use crate::identity::reads::{self, AccountBy, Page, Scope};
use crate::identity::writes::change_iam;
use crate::identity::{AccountRecord, IamChange, IamEntity, IamGroup, IamUser, IamVersion, KeyUse};

/// IAM. Every query can fail with `Unavailable`, `Database` or `Corrupt`.
#[allow(clippy::missing_errors_doc)]
impl Metadata {
    /// Applies `changes` in order, all or none.
    ///
    /// # Errors
    /// `IamConflict` if an account, IAM record or key has changed since `expected`; `Exists`,
    /// `NotFound`, `Refused` (see [`IamChange`]).
    #[boxed]
    pub async fn change_iam(&self, expected: IamVersion, changes: Vec<IamChange>) -> Result<()> {
        let expected = Some(expected);
        let secrets = Arc::clone(&self.inner.secrets);
        run_command!(self, change_iam(expected, changes, secrets))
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

    /// The user, group or managed policy with this name.
    pub async fn iam_by_name<T: IamEntity>(
        &self,
        account: AccountId,
        name: &str,
    ) -> Result<Option<T>> {
        let found = run_query!(
            self.reader(Lookup),
            reads::by_name(scope::<T>(account), name)
        )?;
        Ok(parse(&found)?.pop())
    }

    /// The user, group or managed policy with this id, in any account.
    pub async fn iam_by_id<T: IamEntity>(&self, id: &str) -> Result<Option<T>> {
        Ok(parse(&run_query!(self.reader(Lookup), reads::by_id(T::KIND, id))?)?.pop())
    }

    /// Users, groups or managed policies whose paths begin with `path_prefix`, after the name
    /// `after`.
    pub async fn iam_list<T: IamEntity>(
        &self,
        account: AccountId,
        path_prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<T>> {
        let (scope, page) = (scope::<T>(account), page(after, limit));
        parse(&run_query!(
            self.reader,
            reads::list(scope, path_prefix, page)
        )?)
    }

    /// The entities of one kind in all accounts.
    pub async fn iam_of_all_accounts<T: IamEntity>(&self) -> Result<Vec<T>> {
        parse(&run_query!(self.reader, reads::of_all_accounts(T::KIND))?)
    }

    /// The number of users, groups or managed policies in an account.
    pub async fn iam_count<T: IamEntity>(&self, account: AccountId) -> Result<u64> {
        run_query!(self.reader, reads::entity_count(scope::<T>(account)))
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
        parse(&run_query!(
            self.reader,
            reads::holders(scope, policy_arn, page)
        )?)
    }

    /// All groups of a user.
    #[boxed]
    pub async fn groups_of_user(&self, user_id: &str) -> Result<Vec<IamGroup>> {
        parse(&run_query!(self.reader(Lookup), reads::groups_of(user_id))?)
    }

    /// The members of a group, after the name `after`.
    #[boxed]
    pub async fn group_members(
        &self,
        group_id: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<IamUser>> {
        parse(&run_query!(
            self.reader,
            reads::members(group_id, page(after, limit))
        )?)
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
