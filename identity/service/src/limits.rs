//! Limits on counts and sizes. Those that bound the cost of evaluation come from the identity crate.

pub use holdfast_identity::limits::{
    ATTACHED_POLICIES, GROUPS_PER_USER, KEY_LIMIT_CHARS, MANAGED_POLICY_CHARS, POLICY_VERSIONS,
    policy_chars,
};

use super::error::{IamError, Result};

/// The total size of the inline policies of a user, group or role, by [`policy_chars`]. AWS's 2,048 for a user would
/// hold four grants of the console. This is a third of the size that attached policies can have.
pub const INLINE_CHARS: usize = 20_480;
/// Users in an account.
pub const USERS_PER_ACCOUNT: usize = 5000;
/// Groups in an account.
pub const GROUPS_PER_ACCOUNT: usize = 500;
/// Roles in an account.
pub const ROLES_PER_ACCOUNT: usize = 1000;
/// OpenID Connect providers in an account.
pub const PROVIDERS_PER_ACCOUNT: usize = 100;
/// Audiences, thumbprints and scopes of a provider, each.
pub const ITEMS_PER_PROVIDER: usize = 100;
/// Groups that a provider maps to policies.
pub const GROUPS_PER_PROVIDER: usize = 500;
/// Different policies that those groups have.
pub const POLICIES_PER_PROVIDER: usize = 100;
/// Managed policies in an account.
pub const POLICIES_PER_ACCOUNT: usize = 5000;
/// Root keys of an account.
pub const ROOT_KEYS_PER_ACCOUNT: usize = 1000;
/// Keys of a user that have neither an expiry nor a policy.
pub const KEYS_PER_USER: usize = 2;
/// Keys of a user that have an expiry or a policy.
pub const RESTRICTED_KEYS_PER_USER: usize = 100;
/// Tags of a user or a policy.
pub const TAGS_PER_ENTITY: usize = 50;

/// Refuses a change that would bring the quota `name` to `total`.
pub(super) fn check(name: &str, total: impl TryInto<usize>, limit: usize) -> Result<()> {
    if total.try_into().is_ok_and(|total| total <= limit) {
        return Ok(());
    }
    Err(IamError::LimitExceeded(format!(
        "Cannot exceed quota for {name}: {limit}"
    )))
}
