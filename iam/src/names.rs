//! Names, paths, tags and ARNs, with the lengths and characters that AWS allows.

use std::collections::{BTreeMap, HashSet};

use holdfast_identity::AccountId;
use holdfast_metadata::identity::{
    IamEntity, IamGroup, IamRole, IamUser, ManagedPolicy, OidcProvider,
};

use super::error::{IamError, Result};
use super::limits;

pub(super) const MAX_USER_NAME_LEN: usize = 64;
pub(super) const MAX_NAME_LEN: usize = 128;
const MAX_PATH_LEN: usize = 512;

/// A user, group, role, provider or managed policy.
pub trait Entity: IamEntity + Sync + 'static {
    /// Returns the entity's name.
    fn name(&self) -> &str;
    /// Returns the entity's ARN, which includes its path.
    fn arn(&self) -> String;
    /// Returns the entity's tags, or `None` for a group, which can't have any.
    fn tags(&self) -> Option<&BTreeMap<String, String>> {
        None
    }
}

impl Entity for IamUser {
    fn name(&self) -> &str {
        &self.name
    }

    fn arn(&self) -> String {
        arn(self.account, Self::KIND, &self.path, &self.name)
    }

    fn tags(&self) -> Option<&BTreeMap<String, String>> {
        Some(&self.tags)
    }
}

impl Entity for IamGroup {
    fn name(&self) -> &str {
        &self.name
    }

    fn arn(&self) -> String {
        arn(self.account, Self::KIND, &self.path, &self.name)
    }
}

impl Entity for IamRole {
    fn name(&self) -> &str {
        &self.name
    }

    fn arn(&self) -> String {
        arn(self.account, Self::KIND, &self.path, &self.name)
    }

    fn tags(&self) -> Option<&BTreeMap<String, String>> {
        Some(&self.tags)
    }
}

impl Entity for OidcProvider {
    fn name(&self) -> &str {
        &self.name
    }

    fn arn(&self) -> String {
        arn(self.account, Self::KIND, "/", &self.name)
    }

    fn tags(&self) -> Option<&BTreeMap<String, String>> {
        Some(&self.tags)
    }
}

impl Entity for ManagedPolicy {
    fn name(&self) -> &str {
        &self.name
    }

    fn arn(&self) -> String {
        self.arn.clone()
    }

    fn tags(&self) -> Option<&BTreeMap<String, String>> {
        Some(&self.tags)
    }
}

/// Formats the ARN of an IAM entity.
pub fn arn(account: AccountId, kind: &str, path: &str, name: &str) -> String {
    format!("arn:aws:iam::{account}:{kind}{path}{name}")
}

/// Returns the last segment of an ARN, which is the entity's name.
pub fn name_in(arn: &str) -> &str {
    arn.rsplit('/').next().unwrap_or(arn)
}

pub(super) fn check_name(kind: &str, name: &str, max_len: usize) -> Result<()> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte);
    if (1..=max_len).contains(&name.len()) && name.bytes().all(allowed) {
        return Ok(());
    }
    Err(IamError::Validation(format!(
        "The {kind} name {name:.140} is invalid. Use 1 to {max_len} letters, digits and +=,.@_- characters."
    )))
}

/// Validates the path of a new entity. Unlike AWS, this rejects wildcards, which no policy could
/// match exactly.
pub(super) fn checked_path(path: Option<&str>) -> Result<String> {
    let path = path.unwrap_or("/");
    let allowed = |byte: u8| byte.is_ascii_graphic() && !b"*?".contains(&byte);
    if path.len() <= MAX_PATH_LEN
        && path.starts_with('/')
        && path.ends_with('/')
        && path.bytes().all(allowed)
    {
        return Ok(path.to_owned());
    }
    Err(IamError::Validation(format!(
        "The path is invalid. It must begin and end with / and have at most {MAX_PATH_LEN} printable ASCII \
         characters other than space, * and ?."
    )))
}

/// Whether tag keys are case-sensitive. The tag keys of users, roles and sessions are not.
#[derive(Debug, Clone, Copy)]
pub enum TagCase {
    /// Keys that differ only in case are the same key.
    Ignored,
    /// Keys that differ in case are different keys.
    Significant,
}

impl TagCase {
    fn fold(self, key: &str) -> String {
        match self {
            Self::Ignored => key.to_lowercase(),
            Self::Significant => key.to_owned(),
        }
    }

    /// Returns `tags` without the keys in `removed` and with the tags in `added`. An added tag
    /// replaces one with the same key.
    pub fn edit(
        self,
        tags: &BTreeMap<String, String>,
        added: &[(String, String)],
        removed: &[String],
    ) -> Result<BTreeMap<String, String>> {
        let mut dropped = HashSet::new();
        for (key, value) in added {
            check_tag(key, value)?;
            if !dropped.insert(self.fold(key)) {
                return Err(IamError::InvalidInput(format!(
                    "The tag key {key} is given more than once."
                )));
            }
        }
        dropped.extend(removed.iter().map(|key| self.fold(key)));
        let mut tags = tags.clone();
        tags.retain(|key, _| !dropped.contains(&self.fold(key)));
        tags.extend(added.iter().cloned());
        limits::check("TagsPerEntity", tags.len(), limits::TAGS_PER_ENTITY)?;
        Ok(tags)
    }
}

fn check_tag(key: &str, value: &str) -> Result<()> {
    let allowed = |it: char| it.is_alphanumeric() || " _.:/=+-@".contains(it);
    let fits = |text: &str, max_len| text.chars().count() <= max_len && text.chars().all(allowed);
    if key.is_empty() || !fits(key, 128) || !fits(value, 256) {
        return Err(IamError::Validation(format!(
            "The tag {key:.140} is invalid. A key has 1 to 128 and a value up to 256 letters, digits, spaces and \
             _.:/=+-@ characters."
        )));
    }
    if key.to_lowercase().starts_with("aws:") {
        return Err(IamError::InvalidInput(
            "Tag keys that begin with aws: are reserved.".to_owned(),
        ));
    }
    Ok(())
}
