//! Upper bounds on the permissions of a single access key. A *key limit* is a policy that must
//! allow each request of its key, and grants nothing itself.
//!
//! There are two kinds. Keys from IAM can have any identity policy. Keys from `holdfast admin key
//! create` have a restricted form, [`KeyPolicy`], whose stored JSON older releases must be able to
//! read.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::arn::{self, S3_PREFIX};
use crate::policy::Pattern;
use crate::{AccessPolicy, PolicyKind};

/// An upper bound on a key's permissions. It must allow a request, whatever other policies and ACLs
/// allow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyLimit {
    /// The limit of a *legacy* key: a root key made by `holdfast admin key create`, in the form
    /// that earlier releases stored. The key can use S3 only, and can't set a bucket policy or a
    /// website.
    Legacy(Arc<KeyPolicy>),
    /// Any identity policy.
    Policy(Arc<AccessPolicy>),
}

impl KeyLimit {
    /// Reads the policy that `holdfast admin key create` stored. An unreadable policy allows nothing.
    pub fn from_root_key_policy(stored: &str) -> Self {
        match serde_json::from_str(stored) {
            Ok(policy) => Self::Legacy(Arc::new(policy)),
            Err(_) => Self::from_iam_policy(stored),
        }
    }

    /// Parses a key's policy that was set through IAM. An unreadable policy allows nothing.
    pub fn from_iam_policy(stored: &str) -> Self {
        let policy = AccessPolicy::parse_stored(stored, PolicyKind::Identity);
        Self::Policy(Arc::new(policy))
    }
}

impl fmt::Display for KeyLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Legacy(policy) => policy.fmt(f),
            Self::Policy(policy) if policy.is_unreadable() => {
                f.write_str("nothing: its policy can't be read")
            }
            Self::Policy(_) => f.write_str("limited by a policy"),
        }
    }
}

/// The subset of the policy language that `holdfast admin key create` writes: statements that
/// allow actions on resources. Its JSON is stored, and older releases read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct KeyPolicy {
    version: LanguageVersion,
    statement: Vec<Statement>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum LanguageVersion {
    #[serde(rename = "2012-10-17")]
    Newest,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Statement {
    effect: Effect,
    action: Vec<Glob>,
    resource: Vec<Glob>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Effect {
    Allow,
}

/// A pattern without variables that is stored as its text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
struct Glob(Pattern);

impl From<String> for Glob {
    fn from(text: String) -> Self {
        Self(Pattern::glob(&text))
    }
}

impl From<Glob> for String {
    fn from(glob: Glob) -> Self {
        glob.0.text().to_owned()
    }
}

const ALL: &[&str] = &["s3:*"];
/// Every read-only action matches one of these patterns.
const READS: &[&str] = &["s3:Get*", "s3:List*"];

impl KeyPolicy {
    /// Creates a policy that allows all S3 actions, or only reads, on the named buckets. An empty
    /// list means all buckets.
    pub fn new(read_only: bool, buckets: &[impl AsRef<str>]) -> Self {
        let actions = if read_only { READS } else { ALL };
        let names = buckets.iter().map(AsRef::as_ref);
        let resources = match buckets {
            [] => vec![arn::bucket("*")],
            _ => names
                .flat_map(|name| [arn::bucket(name), arn::object(name, "*")])
                .collect(),
        };
        let statement = Statement {
            effect: Effect::Allow,
            action: actions.iter().map(|it| Glob(Pattern::glob(it))).collect(),
            resource: resources.into_iter().map(Glob::from).collect(),
        };
        Self {
            version: LanguageVersion::Newest,
            statement: vec![statement],
        }
    }

    /// Whether it allows reading all objects of a bucket.
    pub fn reads(&self, bucket: &str) -> bool {
        self.allows("s3:GetObject", &arn::object(bucket, "*"))
    }

    /// Whether it allows the action on the resource with this ARN.
    pub fn allows(&self, action: &str, resource: &str) -> bool {
        self.resources(action).any(|it| it.matches_text(resource))
    }

    /// Whether it allows the action on at least some objects of a bucket.
    pub fn allows_some_objects(&self, action: &str, bucket: &str) -> bool {
        let prefix = arn::object(bucket, "");
        self.allows(action, &arn::object(bucket, "*"))
            || (self.resources(action)).any(|it| it.text().starts_with(&prefix))
    }

    fn resources<'a>(&'a self, action: &'a str) -> impl Iterator<Item = &'a Pattern> {
        self.statement
            .iter()
            .filter(move |it| it.action.iter().any(|glob| glob.0.matches_text(action)))
            .flat_map(|it| it.resource.iter().map(|glob| &glob.0))
    }
}

/// Formats a short description, such as `S3`, `S3: films, photos` or `reads: films`.
impl fmt::Display for KeyPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, statement) in self.statement.iter().enumerate() {
            let actions = statement.action.iter().map(|glob| glob.0.text());
            let reads = actions.eq(READS.iter().copied());
            let separator = if index > 0 { "; " } else { "" };
            write!(f, "{separator}{}", if reads { "reads" } else { "S3" })?;
            let names = statement.resource.iter();
            let names = names.filter_map(|glob| glob.0.text().strip_prefix(S3_PREFIX));
            let names: Vec<&str> = names.filter(|name| !name.contains(['*', '/'])).collect();
            if !names.is_empty() {
                write!(f, ": {}", names.join(", "))?;
            }
        }
        Ok(())
    }
}
