//! Accounts, users, groups, roles, policies, access keys and sessions: one service behind the AWS
//! IAM API and the admin API.
//!
//! A [`Session`] makes the calls of one caller. Each call validates its input, is authorized by its
//! action and resource, and may not grant a permission that the caller lacks. A change is computed
//! from one version of the IAM records, and commits only if that version is still current. Limits,
//! conflicts and permissions are therefore also enforced when several gateways make changes
//! concurrently.

mod accounts;
mod error;
mod groups;
mod holders;
mod keys;
pub mod ldap;
pub mod limits;
pub mod names;
pub mod oidc;
mod page;
mod policies;
mod providers;
mod removal;
mod rights;
mod roles;
mod sessions;
mod sign_in_limit;
#[cfg(test)]
mod tests;
mod users;

use std::sync::Arc;
use std::time::Duration;

use holdfast_identity::{AccountId, Identity};
use holdfast_metadata::identity::IamChange;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{Clock, Region};

pub use self::error::{IamError, Result};
pub use self::holders::Holder;
pub use self::keys::pair::{InvalidKey, KeyPair, ROOT_KEY_DESCRIPTION, check_description};
pub use self::keys::{KeyBounds, KeyInfo, KeyStatus, NewKey};
pub use self::names::Entity;
pub use self::page::{Page, PageRequest};
pub use self::policies::attachments::PolicyHolder;
pub use self::policies::checker::PolicyChecker;
pub use self::policies::versions::{Activation, VersionInfo};
pub use self::policies::{NewPolicy, PolicyInfo, PolicyScope};
pub use self::providers::provider_name;
pub use self::rights::{AuditNotes, Connection};
pub use self::roles::{MAX_SESSION_SECONDS, NewRole, RoleUpdate, account_trust};
pub use self::sessions::{
    AssumeRole, ListedSession, PersonalKeys, SessionSelector, TemporaryCredentials,
};
pub use self::sign_in_limit::{SignInAttempt, SignInLimit};
use crate::oidc::Issuers;

/// Maximum number of attempts for a change, enough for dozens of busy gateways. Each failed attempt
/// means that another process has committed a change.
const MAX_ATTEMPTS: usize = 500;
/// Maximum wait for the lock `Iam::change_lock`. After that, a change runs without the lock,
/// concurrently with the change that holds it.
const MAX_LOCK_WAIT: Duration = Duration::from_secs(20);

/// The IAM service. Cheap to clone.
#[derive(Clone)]
pub struct Iam {
    metadata: Metadata,
    clock: Arc<dyn Clock>,
    root_key: Option<Arc<str>>,
    region: Option<Region>,
    issuers: Arc<Issuers>,
    sign_ins: Arc<ldap::SignIns>,
    /// Serializes this process's changes, because one of any two concurrent changes would have to
    /// retry.
    change_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Iam {
    /// Creates the service.
    pub fn new(metadata: Metadata, clock: Arc<dyn Clock>) -> Self {
        Self {
            metadata,
            clock,
            root_key: None,
            region: None,
            issuers: Arc::default(),
            sign_ins: Arc::default(),
            change_lock: Arc::default(),
        }
    }

    /// Names this process's root key, so that no call can deactivate or delete it. A key with the
    /// description [`ROOT_KEY_DESCRIPTION`] is protected anyway.
    #[must_use]
    pub fn with_root_key(mut self, access_key: impl AsRef<str>) -> Self {
        self.root_key = Some(access_key.as_ref().into());
        self
    }

    /// Sets the region name that clients see.
    #[must_use]
    pub fn with_region(mut self, region: Region) -> Self {
        self.region = Some(region);
        self
    }

    /// Sets the cache of provider keys that verifies tokens.
    #[must_use]
    pub fn with_issuers(mut self, issuers: Arc<Issuers>) -> Self {
        self.issuers = issuers;
        self
    }

    /// Returns the clock by which keys and sessions expire.
    pub const fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// Refuses a feature that an older release would mishandle, while that release may still run.
    async fn check_upgraded(&self, features: &str) -> Result<()> {
        if self.metadata.is_upgraded().await? {
            return Ok(());
        }
        Err(IamError::InvalidInput(format!(
            "{features} are available once the upgrade of the store is finished. Try again when all its processes run the new release."
        )))
    }

    /// Returns a session for `caller` in its own account.
    pub fn session(&self, caller: Arc<Identity>, connection: Connection) -> Session {
        Session {
            iam: self.clone(),
            account: caller.account.id,
            caller,
            connection,
            request_tags: Vec::new(),
        }
    }
}

impl std::fmt::Debug for Iam {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Iam").finish_non_exhaustive()
    }
}

/// Makes IAM calls for one caller in one account. A session lasts for one request, because it holds
/// the permissions that the caller had at authentication. Methods fail with the errors of the AWS
/// calls that they are named after.
#[derive(Debug, Clone)]
pub struct Session {
    iam: Iam,
    caller: Arc<Identity>,
    connection: Connection,
    /// Differs from the caller's account only after [`Session::in_account`].
    account: AccountId,
    /// The tags that the call sets. A tag without a value is one that it removes.
    request_tags: Vec<(String, Option<String>)>,
}

impl Session {
    /// Sets the tags that the call adds, or removes if they have no value. Policies see them as
    /// condition keys.
    #[must_use]
    pub fn with_request_tags(mut self, tags: Vec<(String, Option<String>)>) -> Self {
        self.request_tags = tags;
        self
    }

    /// Returns the caller's identity.
    pub fn caller(&self) -> &Identity {
        &self.caller
    }

    /// Returns the account that the calls apply to.
    pub const fn account(&self) -> AccountId {
        self.account
    }

    /// Returns the checker for the account's policies.
    pub fn policy_checker(&self) -> PolicyChecker<'_> {
        PolicyChecker {
            metadata: self.metadata(),
            region: self.iam.region.as_ref().map(Region::as_str),
            account: self.account,
            reader: Some(&self.caller),
        }
    }

    /// Returns the metadata handle. Reads through it bypass authorization.
    pub const fn metadata(&self) -> &Metadata {
        &self.iam.metadata
    }

    /// Returns the current time from the service's clock.
    pub fn now_ms(&self) -> u64 {
        self.iam.clock.now_ms()
    }

    /// Commits the changes that `plan` computes, and plans again if another change came first.
    /// `action` and `target` are for the log.
    async fn change<T, F>(&self, action: &str, target: &str, plan: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<(T, Vec<IamChange>)>>,
    {
        let _guard = tokio::time::timeout(MAX_LOCK_WAIT, self.iam.change_lock.lock()).await;
        for _ in 0..MAX_ATTEMPTS {
            let version = self.metadata().iam_version().await?;
            let (result, changes) = plan().await?;
            if changes.is_empty() {
                return Ok(result);
            }
            match self.metadata().change_iam(version, changes).await {
                Ok(()) => {
                    let caller = &*self.caller.access_key_id;
                    self.connection
                        .trail
                        .detail(format!("{action} {target} in account {}", self.account));
                    tracing::info!(action, entity = target, account = %self.account, caller, "changed IAM records");
                    return Ok(result);
                }
                Err(MetadataError::IamConflict) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(IamError::ConcurrentModification)
    }
}
