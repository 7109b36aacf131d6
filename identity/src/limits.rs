//! Limits on the size and number of policies. They bound the work of one evaluation.
//!
//! The parser enforces the limits of one document. The IAM service enforces the others.

use std::ops::RangeInclusive;

/// The size of a bucket policy, with white space.
pub const BUCKET_POLICY_BYTES: usize = 20 * 1024;
/// The size of an identity policy, with white space.
pub const POLICY_TEXT_BYTES: usize = 128 * 1024;
/// The size of any identity policy, by [`policy_chars`].
pub const IDENTITY_POLICY_CHARS: usize = 10_240;
/// The size of a managed policy, by [`policy_chars`].
pub const MANAGED_POLICY_CHARS: usize = 6144;
/// The size of the policy that limits a key, by [`policy_chars`].
pub const KEY_LIMIT_CHARS: usize = 2048;
/// The managed policies attached to one user or group.
pub const ATTACHED_POLICIES: usize = 10;
/// The groups of one user.
pub const GROUPS_PER_USER: usize = 10;
/// The versions of one managed policy.
pub const POLICY_VERSIONS: usize = 5;
/// The grants in one ACL.
pub const ACL_GRANTS: usize = 100;
/// The uses of policy variables in one policy.
pub const POLICY_VARIABLES: usize = 100;
/// The value of a policy variable. A statement with a longer one can't be evaluated.
pub const VARIABLE_VALUE_BYTES: usize = 1024;

const _: () = assert!(MANAGED_POLICY_CHARS <= IDENTITY_POLICY_CHARS);

/// The size of a policy as IAM counts it: characters without white space.
#[must_use]
pub fn policy_chars(text: &str) -> usize {
    text.chars().filter(|c| !c.is_ascii_whitespace()).count()
}

/// From one to twelve hours, as at AWS.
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
