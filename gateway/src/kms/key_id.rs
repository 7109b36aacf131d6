//! KMS key names, and the key id formats that clients use.

use std::fmt;

use holdfast_identity::AccountId;

/// The name of a key in the key service. It needs no escaping in a URL or an ARN.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct KmsKeyName(String);

impl KmsKeyName {
    /// Describes the rule that [`Self::parse`] applies, for error messages.
    pub const RULE: &str = "a key's name has 1 to 128 letters, digits, `-`, `_` and `.`, and begins with a letter or digit";

    /// Parses a bare key name.
    pub fn parse(name: &str) -> Option<Self> {
        let is_valid = name.len() <= 128
            && name.starts_with(|it: char| it.is_ascii_alphanumeric())
            && name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
        is_valid.then(|| Self(name.to_owned()))
    }

    /// Parses `NAME`, `alias/NAME`, the ARN of a key or alias, or MinIO's `arn:aws:kms:NAME`. The
    /// region and account in an ARN are ignored: only the name selects the key.
    pub fn of_id(key_id: &str) -> Option<Self> {
        if key_id.len() > 256 || !key_id.bytes().all(|it| it.is_ascii_graphic()) {
            return None;
        }
        let resource = match key_id.strip_prefix("arn:aws:kms:") {
            Some(rest) => rest.splitn(3, ':').last()?,
            None => key_id,
        };
        let name = ["key/", "alias/"]
            .iter()
            .find_map(|it| resource.strip_prefix(it));
        Self::parse(name.unwrap_or(resource))
    }

    /// Whether `key_id` is the alias of the AWS-managed key for S3. That alias selects the server's
    /// default key.
    pub(crate) fn is_default_alias(key_id: &str) -> bool {
        key_id.rsplit(':').next() == Some("alias/aws/s3")
    }

    /// Returns the name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the key's ARN for use in policies. If the name begins with an account's id and `-`,
    /// the key belongs to that account. Otherwise it belongs to the first account, which is the
    /// operator's.
    pub fn arn(&self, region: &str) -> String {
        let account = self
            .0
            .split_once('-')
            .and_then(|(id, _)| AccountId::parse(id));
        format!(
            "arn:aws:kms:{region}:{}:key/{self}",
            account.unwrap_or(AccountId::FIRST)
        )
    }
}

impl fmt::Display for KmsKeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
