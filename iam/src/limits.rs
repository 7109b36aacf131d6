//! Limits on counts and sizes. The limits that bound the cost of policy evaluation come from the
//! identity crate.

pub use holdfast_identity::limits::{
    ATTACHED_POLICIES, GROUPS_PER_USER, KEY_LIMIT_CHARS, MANAGED_POLICY_CHARS, POLICY_VERSIONS,
    policy_chars,
};

use super::error::{IamError, Result};

/// Maximum total size of the inline policies of a user, group or role, measured by
/// [`policy_chars`]. AWS's limit of 2,048 for a user would hold only four of the bucket grants that
/// the console writes. This value is a third of the total size that attached policies can have.
pub const INLINE_CHARS: usize = 20_480;
/// Maximum number of users in an account.
pub const USERS_PER_ACCOUNT: usize = 5000;
/// Maximum number of groups in an account.
pub const GROUPS_PER_ACCOUNT: usize = 500;
/// Maximum number of roles in an account.
pub const ROLES_PER_ACCOUNT: usize = 1000;
/// Maximum number of OpenID Connect providers in an account.
pub const PROVIDERS_PER_ACCOUNT: usize = 100;
/// Maximum length of each of a provider's lists of audiences, thumbprints and scopes.
pub const ITEMS_PER_PROVIDER: usize = 100;
/// Maximum number of groups that a provider maps to policies.
pub const GROUPS_PER_PROVIDER: usize = 500;
/// Maximum number of distinct policies that a provider's groups map to.
pub const POLICIES_PER_PROVIDER: usize = 100;
/// Maximum number of managed policies in an account.
pub const POLICIES_PER_ACCOUNT: usize = 5000;
/// Maximum number of root keys of an account.
pub const ROOT_KEYS_PER_ACCOUNT: usize = 1000;
/// Maximum number of a user's keys that have neither an expiry nor a policy.
pub const KEYS_PER_USER: usize = 2;
/// Maximum number of a user's keys that have an expiry or a policy.
pub const RESTRICTED_KEYS_PER_USER: usize = 100;
/// Maximum number of tags on an IAM entity.
pub const TAGS_PER_ENTITY: usize = 50;

/// Fails with `LimitExceeded` for the quota `name` if `total` is above `limit`.
pub(super) fn check(name: &str, total: impl TryInto<usize>, limit: usize) -> Result<()> {
    if total.try_into().is_ok_and(|total| total <= limit) {
        return Ok(());
    }
    Err(IamError::LimitExceeded(format!(
        "Cannot exceed quota for {name}: {limit}"
    )))
}
