//! The IAM calls on accounts. An account owns buckets and users. The *first account* is the
//! built-in account that administers the store. Only its principals have the `admin:` actions that
//! manage the other accounts.
//!
//! A [`Session`] is one authenticated request. Its method `change` takes a closure that validates
//! the call and returns the changes to commit. The closure runs again after a concurrent change.

use holdfast_identity::AccountId;
use holdfast_macros::boxed;
use holdfast_metadata::MetadataError;
use holdfast_metadata::identity::{
    AccessRefusal, AccountRecord, IamChange, IamGroup, IamRole, IamUser, ManagedPolicy,
    OidcProvider,
};
use holdfast_metadata::model::AccessKey;
use rand::RngExt;

use super::error::{IamError, Result};
use super::names::{self, MAX_USER_NAME_LEN};
use super::{NewKey, Page, PageRequest, Session};

impl Session {
    /// Returns a session for calls in `account`, given by name or id. In another account the caller
    /// acts as that account's root, so it must have full permissions.
    #[boxed]
    pub async fn in_account(&self, account: &str) -> Result<Self> {
        let caller_account = &self.caller.account;
        let account = if caller_account.id.to_string() == account
            || caller_account.name.eq_ignore_ascii_case(account)
        {
            caller_account.id
        } else {
            self.authorize_administrator("admin:ManageAccount")?;
            self.account_named(account).await?.id
        };
        Ok(Self {
            account,
            ..self.clone()
        })
    }

    /// Creates an account and its first root key, which expires no later than the caller's key.
    /// Without `id`, the account gets a random one.
    #[boxed]
    pub async fn create_account(
        &self,
        name: &str,
        id: Option<&str>,
    ) -> Result<(AccountRecord, AccessKey)> {
        const ACTION: &str = "admin:CreateAccount";
        self.authorize_administrator(ACTION)?;
        self.change(ACTION, name, || async {
            self.check_account_name(name, None).await?;
            let account = AccountRecord {
                id: match id {
                    Some(id) => self.chosen_account_id(id, name).await?,
                    None => self.unused_account_id().await?,
                },
                canonical_id: hex::encode(rand::random::<[u8; 32]>()),
                name: name.to_owned(),
                created_ms: self.now_ms(),
            };
            let new_account_session = Self {
                account: account.id,
                ..self.clone()
            };
            let key = new_account_session
                .derive_key(None, &NewKey::default())
                .await?;
            let changes = vec![
                IamChange::PutAccount(account.clone()),
                IamChange::CreateKey(key.clone()),
            ];
            Ok(((account, key), changes))
        })
        .await
    }

    /// Returns an account, given its name or id.
    #[boxed]
    pub async fn get_account(&self, account: &str) -> Result<AccountRecord> {
        self.authorize_admin_action("admin:GetAccount")?;
        self.account_named(account).await
    }

    /// Lists the accounts, ordered by name.
    #[boxed]
    pub async fn list_accounts(&self, page: &PageRequest) -> Result<Page<AccountRecord>> {
        self.authorize_admin_action("admin:ListAccounts")?;
        let accounts = self
            .metadata()
            .accounts(page.after(), page.fetch_limit()?)
            .await?;
        page.build_page(accounts, |account| account.name.to_ascii_lowercase())
    }

    /// Changes the display name of an account other than the first.
    #[boxed]
    pub async fn rename_account(&self, account: &str, new_name: &str) -> Result<()> {
        const ACTION: &str = "admin:UpdateAccount";
        self.authorize_administrator(ACTION)?;
        self.change(ACTION, account, || async {
            let mut record = self.non_first_account(account).await?;
            self.check_account_name(new_name, Some(record.id)).await?;
            record.name = new_name.to_owned();
            Ok(((), vec![IamChange::PutAccount(record)]))
        })
        .await
    }

    /// Deletes an account that has no buckets, users, groups or policies, with its root keys.
    #[boxed]
    pub async fn delete_account(&self, account: &str) -> Result<()> {
        const ACTION: &str = "admin:DeleteAccount";
        self.authorize_administrator(ACTION)?;
        let deleted = self.change(ACTION, account, || async {
            let id = self.non_first_account(account).await?.id;
            let metadata = self.metadata();
            let entities = metadata.iam_count::<IamUser>(id).await?
                + metadata.iam_count::<IamGroup>(id).await?
                + metadata.iam_count::<IamRole>(id).await?
                + metadata.iam_count::<OidcProvider>(id).await?
                + metadata.iam_count::<ManagedPolicy>(id).await?;
            if entities > 0 {
                return Err(IamError::delete_conflict(
                    "delete the account's users, groups, roles, providers and policies",
                ));
            }
            Ok(((), vec![IamChange::DeleteAccount(id)]))
        });
        match deleted.await {
            Err(IamError::Metadata(MetadataError::Refused(AccessRefusal::AccountHasBuckets))) => {
                Err(IamError::delete_conflict("delete the account's buckets"))
            }
            other => other,
        }
    }

    async fn account_named(&self, account: &str) -> Result<AccountRecord> {
        names::check_name("account", account, MAX_USER_NAME_LEN)?;
        let found = match AccountId::parse(account) {
            Some(id) => self.metadata().account(id).await?,
            None => self.metadata().account_by_name(account).await?,
        };
        found.ok_or_else(|| IamError::not_found("account", account))
    }

    async fn non_first_account(&self, account: &str) -> Result<AccountRecord> {
        let record = self.account_named(account).await?;
        if record.id == AccountId::FIRST {
            return Err(IamError::UnmodifiableEntity(
                "The first account administers the cluster. It can't be renamed or deleted."
                    .to_owned(),
            ));
        }
        Ok(record)
    }

    async fn check_account_name(&self, name: &str, owner: Option<AccountId>) -> Result<()> {
        names::check_name("account", name, MAX_USER_NAME_LEN)?;
        if AccountId::parse(name).is_some() {
            return Err(IamError::Validation(format!(
                "The account name {name} looks like an account id. Choose another."
            )));
        }
        match self.metadata().account_by_name(name).await? {
            Some(taken) if Some(taken.id) != owner => Err(IamError::exists("account", &taken.name)),
            _ => Ok(()),
        }
    }

    /// Validates an account id that the caller chose. The id of a deleted account can be reused
    /// only with that account's last name, because the new account inherits its usage records and
    /// the grants in policies that name the id.
    async fn chosen_account_id(&self, text: &str, name: &str) -> Result<AccountId> {
        let id = AccountId::parse(text).ok_or_else(|| {
            IamError::Validation(format!("The account id {text:?} must have 12 digits."))
        })?;
        if self.metadata().account(id).await?.is_some() {
            return Err(IamError::exists("account", text));
        }
        let setting = format!("deleted-account/{id}");
        match self.metadata().setting(&setting).await? {
            Some(old) if !old.eq_ignore_ascii_case(name) => Err(IamError::Validation(format!(
                "The id {id} belonged to the deleted account {old}, whose usage and rights would pass on. Choose another id."
            ))),
            _ => Ok(id),
        }
    }

    /// Generates an account id. Ids are random, so that a new account does not inherit the grants
    /// to a deleted one.
    async fn unused_account_id(&self) -> Result<AccountId> {
        loop {
            let digits = rand::rng().random_range(200_000_000_000_u64..=999_999_999_999);
            let id = AccountId::new(digits).expect("the range has only numbers of 12 digits");
            if self.metadata().account(id).await?.is_none() {
                return Ok(id);
            }
        }
    }
}
