//! Access keys of users, and root keys of accounts.
//!
//! The caller receives the secret of a new key. So the new key may neither have more permissions
//! nor expire later than the key that signed the call. The same applies to a reactivated key.
//!
//! If the caller is a role session, the limit is the expiry of the key that assumed the role, and
//! not that of the session. Otherwise an administrator who signs in through an identity provider,
//! and so has a short session, could not create a long-lived key.

pub(crate) mod pair;

use holdfast_identity::{AccountId, PolicyKind, arn};
use holdfast_macros::boxed;
use holdfast_metadata::identity::{IamChange, IamUser, KeyUse, SessionRights};
use holdfast_metadata::model::AccessKey;
use holdfast_model::timestamp::Timestamp;

use super::error::{IamError, Result};
use super::names::Entity;
use super::{Page, PageRequest, Session, limits, rights};
use pair::{KeyPair, ROOT_KEY_DESCRIPTION, check_description};

/// The end of the year 9999. Later dates can't be written as ISO 8601.
const LATEST_EXPIRY_MS: u64 = 253_402_300_799_000;

/// An access key to create. By default it is generated and has all its owner's permissions.
#[derive(Debug, Clone, Default)]
pub struct NewKey {
    /// An existing pair to import.
    pub pair: Option<KeyPair>,
    /// The key's purpose, as free text.
    pub description: String,
    /// The expiry time. Defaults to that of the caller's key.
    pub expires_ms: Option<u64>,
    /// A policy that limits the key's permissions. Defaults to that of the caller's key.
    pub policy: Option<String>,
    /// Whether it starts inactive.
    pub disabled: bool,
}

/// The expiry and policy that a new key inherits from its creator.
#[derive(Debug, Clone, Default)]
pub struct KeyBounds {
    /// The latest allowed expiry.
    pub expires_ms: Option<u64>,
    policy: Option<String>,
}

/// Whether a key is accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyStatus {
    /// The key is accepted until it expires.
    Active,
    /// The key is rejected.
    Inactive,
}

/// An access key without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyInfo {
    /// The access key id.
    pub access_key: String,
    /// The name of the key's user, or `None` for a root key.
    pub user_name: Option<String>,
    /// The key's purpose, as free text.
    pub description: String,
    /// Whether the key is active.
    pub status: KeyStatus,
    /// When it was created.
    pub created_ms: u64,
    /// When it expires.
    pub expires_ms: Option<u64>,
    /// The policy that limits the key's permissions.
    pub policy: Option<String>,
}

impl KeyInfo {
    fn new(key: AccessKey, user: Option<&IamUser>) -> Self {
        Self {
            access_key: key.access_key,
            user_name: user.map(|user| user.name.clone()),
            description: key.description,
            status: if key.disabled {
                KeyStatus::Inactive
            } else {
                KeyStatus::Active
            },
            created_ms: key.created_ms,
            expires_ms: key.expires_ms,
            policy: key.policy,
        }
    }
}

impl Session {
    /// Creates a key for `user`. In all key calls, `None` means the caller's user, or the account
    /// if the caller acts as root.
    #[boxed]
    pub async fn create_access_key(&self, user: Option<&str>, new: &NewKey) -> Result<AccessKey> {
        const ACTION: &str = "iam:CreateAccessKey";
        check_description(&new.description)?;
        let target = user.unwrap_or("the caller");
        let key = self
            .change(ACTION, target, || async {
                let owner = self.key_owner(ACTION, user).await?;
                let key = self.derive_key(owner.as_ref(), new).await?;
                self.check_key_count(&key).await?;
                if self.metadata().key(&key.access_key).await?.is_some() {
                    return Err(IamError::exists("access key", &key.access_key));
                }
                Ok((key.clone(), vec![IamChange::CreateKey(key)]))
            })
            .await?;
        let (id, account) = (&key.access_key, self.account);
        self.connection
            .trail
            .detail(format!("{ACTION} {target} ({id}) in account {account}"));
        Ok(key)
    }

    /// Lists the keys of `user`, ordered by id.
    #[boxed]
    pub async fn list_access_keys(
        &self,
        user: Option<&str>,
        page: &PageRequest,
    ) -> Result<Page<KeyInfo>> {
        let owner = self.key_owner("iam:ListAccessKeys", user).await?;
        let keys = self
            .metadata()
            .keys_of(self.account, id_of(owner.as_ref()))
            .await?;
        let keys: Vec<_> = keys
            .into_iter()
            .map(|key| KeyInfo::new(key, owner.as_ref()))
            .collect();
        page.select(keys, |key| key.access_key.clone())
    }

    /// Deactivates or reactivates a key.
    #[boxed]
    pub async fn update_access_key(
        &self,
        user: Option<&str>,
        access_key: &str,
        status: KeyStatus,
    ) -> Result<()> {
        const ACTION: &str = "iam:UpdateAccessKey";
        let disabled = status == KeyStatus::Inactive;
        self.change(ACTION, access_key, || async {
            let owner = self.key_owner(ACTION, user).await?;
            let key = self.modifiable_key(owner.as_ref(), access_key).await?;
            if key.disabled == disabled {
                return Ok(((), Vec::new()));
            }
            if !disabled {
                self.check_within_caller(&self.key_bounds().await?, &key, owner.as_ref())
                    .await?;
            }
            let access_key = key.access_key;
            Ok((
                (),
                vec![IamChange::SetKeyDisabled {
                    access_key,
                    disabled,
                }],
            ))
        })
        .await
    }

    /// Deletes a key.
    #[boxed]
    pub async fn delete_access_key(&self, user: Option<&str>, access_key: &str) -> Result<()> {
        const ACTION: &str = "iam:DeleteAccessKey";
        self.change(ACTION, access_key, || async {
            let owner = self.key_owner(ACTION, user).await?;
            let key = self.modifiable_key(owner.as_ref(), access_key).await?;
            Ok(((), vec![IamChange::DeleteKey(key.access_key)]))
        })
        .await
    }

    /// Returns a key of the account and its last recorded use.
    #[boxed]
    pub async fn access_key_last_used(
        &self,
        access_key: &str,
    ) -> Result<(KeyInfo, Option<KeyUse>)> {
        let key = self.metadata().key(access_key).await?;
        let key = key.filter(|key| key.account == self.account);
        let owner = match key.as_ref().and_then(|key| key.user.as_deref()) {
            Some(id) => self.metadata().iam_by_id::<IamUser>(id).await?,
            None => None,
        };
        let arn = owner
            .as_ref()
            .map_or_else(|| arn::root(self.account), Entity::arn);
        self.authorize_tagged(
            "iam:GetAccessKeyLastUsed",
            &arn,
            owner.as_ref().and_then(Entity::tags),
            None,
        )?;
        let key = key.ok_or_else(|| no_such_key(access_key))?;
        let used = self.metadata().key_use(access_key).await?;
        Ok((KeyInfo::new(key, owner.as_ref()), used))
    }

    /// Builds the row of a new key. The key inherits the expiry and policy of the caller's key,
    /// unless `new` narrows them.
    pub(super) async fn derive_key(
        &self,
        owner: Option<&IamUser>,
        new: &NewKey,
    ) -> Result<AccessKey> {
        let created_ms = self.now_ms();
        if new
            .expires_ms
            .is_some_and(|at| at <= created_ms || at > LATEST_EXPIRY_MS)
        {
            return Err(IamError::InvalidInput(
                "The expiry must be in the future and before the year 10000.".to_owned(),
            ));
        }
        if let Some(policy) = &new.policy {
            limits::check(
                "KeyPolicySize",
                limits::policy_chars(policy),
                limits::KEY_LIMIT_CHARS,
            )?;
            rights::check_syntax(policy)?;
            // Don't reject an imported key for a Deny that can never match. The key is already in
            // use with this policy.
            if new.pair.is_none() {
                rights::check_denies(policy, None, PolicyKind::Identity)?;
            }
        }
        let creator_bounds = self.key_bounds().await?;
        let pair = new.pair.clone().unwrap_or_else(KeyPair::generate);
        let policy = new.policy.clone().or_else(|| creator_bounds.policy.clone());
        let key = AccessKey {
            access_key: pair.access_key,
            secret_key: pair.secret_key,
            description: new.description.clone(),
            created_ms,
            disabled: new.disabled,
            has_iam_limit: owner.is_none() && policy.is_some(),
            policy,
            account: self.account,
            user: id_of(owner).map(str::to_owned),
            expires_ms: new.expires_ms.or(creator_bounds.expires_ms),
        };
        self.check_within_caller(&creator_bounds, &key, owner)
            .await?;
        Ok(key)
    }

    async fn check_within_caller(
        &self,
        creator_bounds: &KeyBounds,
        key: &AccessKey,
        owner: Option<&IamUser>,
    ) -> Result<()> {
        if let Some(limit_ms) = creator_bounds.expires_ms
            && key.expires_ms.is_none_or(|at| at > limit_ms)
        {
            return Err(IamError::AccessDenied(format!(
                "The key would outlive the key that signed this request, which expires at {}.",
                Timestamp::from_ms(limit_ms).iso8601()
            )));
        }
        self.check_may_hold(key, owner).await
    }

    /// Returns the bounds on keys that the caller creates. Fails if the caller's own key has been
    /// revoked.
    #[boxed]
    pub async fn key_bounds(&self) -> Result<KeyBounds> {
        let mut bounds = KeyBounds::default();
        if let Some(id) = self.caller.permanent_key() {
            let key = self.metadata().key(id).await?;
            let key = key
                .filter(|key| !key.disabled)
                .ok_or_else(IamError::revoked)?;
            bounds.expires_ms = key.expires_ms;
            bounds.policy = key.policy.filter(|_| !self.caller.is_assumed());
        }
        if let Some(session) = self
            .own_session()
            .await?
            .filter(|_| !self.caller.is_assumed())
        {
            if matches!(session.rights, SessionRights::KeyWithin(_)) {
                return Err(IamError::AccessDenied(
                    "A session with a session policy can't manage keys. Use a permanent key."
                        .to_owned(),
                ));
            }
            bounds.expires_ms = Some(session.expires_ms);
        }
        Ok(bounds)
    }

    /// Returns the user whose keys a call is about, and authorizes `action` on that user. Returns
    /// `None` for the account's root keys. A user that acts in its own account never gets `None`.
    #[boxed]
    pub async fn key_owner(&self, action: &str, user: Option<&str>) -> Result<Option<IamUser>> {
        let caller_user = self
            .caller
            .user
            .as_ref()
            .filter(|_| !self.is_in_other_account());
        match (user, caller_user) {
            (Some(name), _) => self.find(action, name).await.map(Some),
            (None, Some(_)) if self.caller.is_assumed() => Err(IamError::Validation(
                "Name a user: a role or a signed-in person has no user and no access keys. For a root key of \
                 the first account, run `holdfast admin key create`."
                    .to_owned(),
            )),
            (None, Some(caller_user)) => {
                let user = self.metadata().iam_by_id::<IamUser>(&caller_user.id).await?;
                let user = user.ok_or_else(|| IamError::not_found("user", &caller_user.name))?;
                self.authorize_on(action, &user)?;
                Ok(Some(user))
            }
            (None, None) => self
                .authorize(action, &arn::root(self.account))
                .map(|()| None),
        }
    }

    async fn modifiable_key(&self, owner: Option<&IamUser>, access_key: &str) -> Result<AccessKey> {
        let key = self.metadata().key(access_key).await?;
        let key = key
            .filter(|key| key.account == self.account && key.user.as_deref() == id_of(owner))
            .ok_or_else(|| no_such_key(access_key))?;
        let has_root_description =
            key.account == AccountId::FIRST && key.description == ROOT_KEY_DESCRIPTION;
        if has_root_description || self.iam.root_key.as_deref() == Some(access_key) {
            return Err(IamError::UnmodifiableEntity(format!(
                "{access_key} is the server's root key, which is restored at every start. Change it with \
                 HOLDFAST_ACCESS_KEY and HOLDFAST_SECRET_KEY."
            )));
        }
        Ok(key)
    }

    async fn check_key_count(&self, key: &AccessKey) -> Result<()> {
        let keys = self
            .metadata()
            .keys_of(key.account, key.user.as_deref())
            .await?;
        if key.user.is_none() {
            return limits::check(
                "RootKeysPerAccount",
                keys.len() + 1,
                limits::ROOT_KEYS_PER_ACCOUNT,
            );
        }
        let is_restricted = |key: &AccessKey| key.expires_ms.is_some() || key.policy.is_some();
        let same_kind_count = keys
            .iter()
            .filter(|it| is_restricted(it) == is_restricted(key))
            .count();
        if is_restricted(key) {
            limits::check(
                "RestrictedKeysPerUser",
                same_kind_count + 1,
                limits::RESTRICTED_KEYS_PER_USER,
            )
        } else {
            limits::check(
                "AccessKeysPerUser",
                same_kind_count + 1,
                limits::KEYS_PER_USER,
            )
        }
    }
}

fn id_of(user: Option<&IamUser>) -> Option<&str> {
    user.map(|user| user.id.as_str())
}

fn no_such_key(access_key: &str) -> IamError {
    IamError::NoSuchEntity(format!(
        "The Access Key with id {access_key:.128} cannot be found."
    ))
}
