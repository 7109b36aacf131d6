//! Amazon Resource Names. An IAM `path` begins and ends with `/`.

use crate::AccountId;

/// The start of the ARN of every bucket and object.
pub const S3_PREFIX: &str = "arn:aws:s3:::";
/// The start of the ARN of every built-in policy.
pub const BUILTIN_PREFIX: &str = "arn:aws:iam::aws:policy/";
pub(crate) const IAM_PREFIX: &str = "arn:aws:iam::";
pub(crate) const STS_PREFIX: &str = "arn:aws:sts::";

/// `arn:aws:s3:::NAME`
pub fn bucket(name: &str) -> String {
    [S3_PREFIX, name].concat()
}

/// `arn:aws:s3:::BUCKET/KEY`
pub fn object(bucket: &str, key: &str) -> String {
    [S3_PREFIX, bucket, "/", key].concat()
}

/// `arn:aws:iam::ACCOUNT:root`
pub fn root(account: AccountId) -> String {
    format!("{IAM_PREFIX}{account}:root")
}

/// `arn:aws:iam::ACCOUNT:user/PATH/NAME`
pub fn user(account: AccountId, path: &str, name: &str) -> String {
    format!("{IAM_PREFIX}{account}:user{path}{name}")
}

/// `arn:aws:iam::ACCOUNT:group/PATH/NAME`
pub fn group(account: AccountId, path: &str, name: &str) -> String {
    format!("{IAM_PREFIX}{account}:group{path}{name}")
}

/// `arn:aws:iam::ACCOUNT:role/PATH/NAME`
pub fn role(account: AccountId, path: &str, name: &str) -> String {
    format!("{IAM_PREFIX}{account}:role{path}{name}")
}

/// `arn:aws:sts::ACCOUNT:assumed-role/ROLE/SESSION`
pub fn assumed_role(account: AccountId, role: &str, session_name: &str) -> String {
    format!("{STS_PREFIX}{account}:assumed-role/{role}/{session_name}")
}

/// `arn:aws:iam::ACCOUNT:policy/PATH/NAME`
pub fn policy(account: AccountId, path: &str, name: &str) -> String {
    format!("{IAM_PREFIX}{account}:policy{path}{name}")
}

/// Returns the account in an ARN. The ARNs of buckets, objects and built-in policies have none.
pub fn account_of(arn: &str) -> Option<AccountId> {
    AccountId::parse(arn.strip_prefix("arn:")?.split(':').nth(3)?)
}

/// Whether two ARNs name the same user or role, ignoring paths and letter case.
pub fn is_same_entity(one: &str, other: &str) -> bool {
    fn prefix_and_name(arn: &str) -> Option<(&str, &str)> {
        let (kind, path) = arn.strip_prefix(IAM_PREFIX)?.split_once('/')?;
        Some((kind, path.rsplit('/').next()?))
    }
    let both = prefix_and_name(one).zip(prefix_and_name(other));
    both.is_some_and(|(one, other)| one.0 == other.0 && one.1.eq_ignore_ascii_case(other.1))
}

/// Returns a provider's name, given its issuer, name or ARN.
pub fn provider_name(text: &str) -> &str {
    let name = match text.split_once(":oidc-provider/") {
        Some((_, name)) if text.starts_with("arn:") => name,
        _ => text.split_once("://").map_or(text, |(_, name)| name),
    };
    name.trim_end_matches('/')
}
