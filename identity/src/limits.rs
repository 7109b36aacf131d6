//! Limits on the size and number of policies. They bound the work of one evaluation.
//!
//! The parser enforces the limits of one document. The IAM service enforces the others.

use std::ops::RangeInclusive;

/// Maximum size of a bucket policy, including white space.
pub const BUCKET_POLICY_BYTES: usize = 20 * 1024;
/// Maximum size of an identity policy, including white space.
pub const POLICY_TEXT_BYTES: usize = 128 * 1024;
/// Maximum size of any identity policy, measured by [`policy_chars`].
pub const IDENTITY_POLICY_CHARS: usize = 10_240;
/// Maximum size of a managed policy, measured by [`policy_chars`].
pub const MANAGED_POLICY_CHARS: usize = 6144;
/// Maximum size of the policy that limits a key, measured by [`policy_chars`].
pub const KEY_LIMIT_CHARS: usize = 2048;
/// Maximum number of managed policies attached to one user, group or role.
pub const ATTACHED_POLICIES: usize = 10;
/// Maximum number of groups of one user.
pub const GROUPS_PER_USER: usize = 10;
/// Maximum number of versions of one managed policy.
pub const POLICY_VERSIONS: usize = 5;
/// Maximum number of grants in one ACL.
pub const ACL_GRANTS: usize = 100;
/// Maximum number of variable references in one policy.
pub const POLICY_VARIABLES: usize = 100;
/// Maximum length of a policy variable's value. A statement with a longer value can't be evaluated.
pub const VARIABLE_VALUE_BYTES: usize = 1024;

const _: () = assert!(MANAGED_POLICY_CHARS <= IDENTITY_POLICY_CHARS);

/// Returns the size of a policy as IAM counts it: characters excluding white space.
pub fn policy_chars(text: &str) -> usize {
    text.chars().filter(|c| !c.is_ascii_whitespace()).count()
}

/// The valid values of a role's maximum session duration: one to twelve hours, as on AWS.
pub const MAX_SESSION_SECONDS: RangeInclusive<u32> = 3600..=43_200;

/// A key pair of another store that can't be used here.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "an access key is 3 to 128 letters, digits or `.@_+-`, and its secret is 8 to 256 bytes without control characters"
)]
pub struct InvalidMigratedKey;

/// Checks a key pair that another store issued.
pub fn check_migrated_key(access_key: &str, secret_key: &str) -> Result<(), InvalidMigratedKey> {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b".@_+-".contains(&b);
    let is_valid = (3..=128).contains(&access_key.len())
        && access_key.bytes().all(is_plain)
        && (8..=256).contains(&secret_key.len())
        && !secret_key.contains(char::is_control);
    is_valid.then_some(()).ok_or(InvalidMigratedKey)
}
