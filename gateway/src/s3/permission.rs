//! What an access key may do: everything, or what its policy allows.
//!
//! A policy is a document of AWS's policy language, as far as `holdfast admin key create` writes it:
//! statements that allow actions on resources, both with wildcards. One that says anything else can't
//! be read, and its key can do nothing.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::address::Target;
use super::error::{ErrorCode, S3Error};
use super::name::BucketName;
use super::op::{CopySource, Operation, OperationKind};

/// What an access key may do.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Permissions {
    /// All of S3, and the admin API.
    #[default]
    Everything,
    /// This much of S3, and nothing of the admin API.
    Policy(Arc<KeyPolicy>),
}

/// See the module.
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
    action: Vec<String>,
    resource: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Effect {
    Allow,
}

const ALL: &[&str] = &["s3:*"];
/// Each action that changes nothing begins with one of these.
const READS: &[&str] = &["s3:Get*", "s3:List*"];
const ARN: &str = "arn:aws:s3:::";

impl Permissions {
    /// Whether the admin API may be used.
    #[must_use]
    pub const fn cover_admin(&self) -> bool {
        matches!(self, Self::Everything)
    }

    /// Whether a list of buckets shows this one.
    #[must_use]
    pub fn show_bucket(&self, name: &BucketName) -> bool {
        self.allow("s3:ListBucket", name.as_str())
    }

    /// Checks what a request asks for, as far as its head says it.
    ///
    /// # Errors
    /// `AccessDenied`, with what is missing.
    pub fn check(&self, kind: OperationKind, target: &Target) -> Result<(), S3Error> {
        match target {
            // Whoever asks gets a list of what they may see.
            Target::Service => Ok(()),
            // Its keys are checked one by one.
            Target::Bucket(bucket)
                if kind == OperationKind::GetObjects && self.allow_some(kind.action(), bucket) =>
            {
                Ok(())
            }
            Target::Bucket(bucket) if is_of_objects(kind) => {
                self.require(kind.action(), &format!("{}/*", bucket.as_str()))
            }
            Target::Bucket(bucket) => self.require(kind.action(), bucket.as_str()),
            Target::Object(bucket, key) => self.require(
                kind.action(),
                &format!("{}/{}", bucket.as_str(), key.as_str()),
            ),
        }
    }

    /// Checks what else an operation needs: the source of a copy or a rename.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub fn check_source(&self, operation: &Operation) -> Result<(), S3Error> {
        let CopySource { bucket, key, .. } = match operation {
            Operation::CopyObject(input) => &input.source,
            Operation::UploadPartCopy(input) => &input.source,
            Operation::RenameObject(input) => {
                let source = format!("{}/{}", input.bucket.as_str(), input.source.as_str());
                self.require(OperationKind::GetObject.action(), &source)?;
                return self.require(OperationKind::DeleteObject.action(), &source);
            }
            _ => return Ok(()),
        };
        let object = format!("{}/{}", bucket.as_str(), key.as_str());
        self.require(OperationKind::GetObject.action(), &object)
    }

    fn allow(&self, action: &str, resource: &str) -> bool {
        match self {
            Self::Everything => true,
            Self::Policy(policy) => policy.allows(action, resource),
        }
    }

    /// Whether a statement allows the action on a resource that names objects of this bucket.
    fn allow_some(&self, action: &str, bucket: &BucketName) -> bool {
        let Self::Policy(policy) = self else {
            return true;
        };
        let objects = format!("{ARN}{}/", bucket.as_str());
        policy.statement.iter().any(|statement| {
            statement.action.iter().any(|it| matches(it, action))
                && statement.resource.iter().any(|it| it.starts_with(&objects))
        })
    }

    fn require(&self, action: &str, resource: &str) -> Result<(), S3Error> {
        match self {
            Self::Policy(policy) if !policy.allows(action, resource) => Err(S3Error::message(
                ErrorCode::AccessDenied,
                format!(
                    "This access key is not allowed to perform {action} on {ARN}{resource}. What it may \
                     use: {policy}."
                ),
            )),
            _ => Ok(()),
        }
    }
}

impl KeyPolicy {
    /// Allows all of S3, or only to read, in all buckets or, where some are named, in these.
    #[must_use]
    pub fn new(read_only: bool, buckets: &[BucketName]) -> Self {
        let texts = |all: &[&str]| all.iter().map(|text| (*text).to_owned()).collect();
        let of_bucket = |bucket: &BucketName| {
            let bucket = format!("{ARN}{}", bucket.as_str());
            [bucket.clone(), format!("{bucket}/*")]
        };
        let statement = Statement {
            effect: Effect::Allow,
            action: texts(if read_only { READS } else { ALL }),
            resource: match buckets {
                [] => vec![format!("{ARN}*")],
                _ => buckets.iter().flat_map(of_bucket).collect(),
            },
        };
        Self {
            version: LanguageVersion::Newest,
            statement: vec![statement],
        }
    }

    /// Whether it allows to read objects of a bucket.
    #[must_use]
    pub fn reads(&self, bucket: &str) -> bool {
        self.allows("s3:GetObject", &format!("{bucket}/*"))
    }

    fn allows(&self, action: &str, resource: &str) -> bool {
        let resource = format!("{ARN}{resource}");
        self.statement.iter().any(|statement| {
            let covers = |patterns: &[String], text| patterns.iter().any(|it| matches(it, text));
            covers(&statement.action, action) && covers(&statement.resource, &resource)
        })
    }
}

/// In a few words: `S3`, `S3: films, photos`, `reads: films`.
impl fmt::Display for KeyPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, statement) in self.statement.iter().enumerate() {
            let reads = statement.action == READS;
            let comma = if index > 0 { "; " } else { "" };
            write!(f, "{comma}{}", if reads { "reads" } else { "S3" })?;
            let names = statement.resource.iter();
            let names = names.filter_map(|arn| arn.strip_prefix(ARN));
            let names: Vec<&str> = names.filter(|name| !name.contains(['*', '/'])).collect();
            if !names.is_empty() {
                write!(f, ": {}", names.join(", "))?;
            }
        }
        Ok(())
    }
}

/// Whether a text fits a pattern in which `*` is any text and `?` any character.
fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text): (Vec<char>, Vec<char>) =
        (pattern.chars().collect(), text.chars().collect());
    let (mut at, mut read) = (0, 0);
    // The last star, and how far the text was when it was met: it takes one more where all else fails.
    let mut star = None;
    while read < text.len() {
        match pattern.get(at) {
            Some('*') => {
                star = Some((at, read));
                at += 1;
            }
            Some(one) if *one == '?' || *one == text[read] => {
                at += 1;
                read += 1;
            }
            _ => {
                let Some((star_at, taken)) = star else {
                    return false;
                };
                star = Some((star_at, taken + 1));
                at = star_at + 1;
                read = taken + 1;
            }
        }
    }
    pattern[at..].iter().all(|rest| *rest == '*')
}

/// Whether an operation that is addressed to a bucket is about objects in it.
const fn is_of_objects(kind: OperationKind) -> bool {
    matches!(
        kind,
        OperationKind::DeleteObjects
            | OperationKind::GetObjects
            | OperationKind::PostObject
            | OperationKind::CreateGroup
            | OperationKind::CommitGroup
            | OperationKind::AbortGroup
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::route::{OPERATIONS, Verb};

    fn bucket(name: &str) -> BucketName {
        BucketName::parse(name).unwrap()
    }

    fn of(read_only: bool, buckets: &[&str]) -> KeyPolicy {
        let buckets: Vec<_> = buckets.iter().map(|name| bucket(name)).collect();
        KeyPolicy::new(read_only, &buckets)
    }

    #[test]
    fn a_star_is_any_text_and_a_question_mark_one_character() {
        for (pattern, text, fits) in [
            ("s3:*", "s3:PutObject", true),
            ("s3:Get*", "s3:GetObject", true),
            ("s3:Get*", "s3:PutObject", false),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "a-b-b-cd", false),
            ("*/x", "a/b/x", true),
            ("a?c", "aäc", true),
            ("a?c", "ac", false),
            ("a", "", false),
            ("*", "", true),
            ("", "", true),
            ("a*", "a*b", true),
        ] {
            assert_eq!(matches(pattern, text), fits, "{pattern} {text}");
        }
        let long = format!("{}b", "a".repeat(20_000));
        assert!(!matches("*a*a*a*a*c", &long), "and soon");
    }

    /// So that `--read-only` lets each operation through that changes nothing, and no other.
    #[test]
    fn operations_that_only_read_are_called_get_or_list() {
        let reads = of(true, &[]);
        for entry in OPERATIONS {
            let Some(kind) = entry.built else { continue };
            let is_read =
                matches!(entry.verb, Verb::Get | Verb::Head) || kind == OperationKind::GetObjects;
            assert_eq!(reads.allows(kind.action(), "b"), is_read, "{}", entry.name);
        }
    }

    #[test]
    fn a_key_for_some_objects_of_a_bucket_may_send_get_objects() {
        let mut policy = of(true, &[]);
        policy.statement[0].resource = vec![format!("{ARN}photos/public/*")];
        let permissions = Permissions::Policy(Arc::new(policy));
        for (bucket, allowed) in [("photos", true), ("photo", false)] {
            let target = Target::Bucket(BucketName::parse(bucket).unwrap());
            let checked = permissions.check(OperationKind::GetObjects, &target);
            assert_eq!(checked.is_ok(), allowed, "{bucket}");
        }
    }

    #[test]
    fn a_rename_needs_to_read_and_delete_its_source() {
        let rename = Operation::RenameObject(crate::s3::op::RenameObjectInput {
            bucket: BucketName::parse("films").unwrap(),
            key: crate::s3::name::ObjectKey::parse("new/a").unwrap(),
            source: crate::s3::name::ObjectKey::parse("old/a").unwrap(),
            conditions: Default::default(),
            source_conditions: Default::default(),
            client_token: None,
        });
        for (action, resource, is_allowed) in [
            ("s3:*", "films/old/*", true),
            ("s3:*", "films/new/*", false),
            ("s3:GetObject", "films/*", false),
            ("s3:DeleteObject", "films/*", false),
        ] {
            let mut policy = of(false, &[]);
            policy.statement[0].action = vec![action.to_owned()];
            policy.statement[0].resource = vec![format!("{ARN}{resource}")];
            let checked = Permissions::Policy(Arc::new(policy)).check_source(&rename);
            assert_eq!(checked.is_ok(), is_allowed, "{action} {resource}");
        }
    }

    #[test]
    fn a_bucket_is_that_bucket_and_what_is_in_it() {
        let policy = of(false, &["photos", "films"]);
        for (resource, allowed) in [
            ("photos", true),
            ("photos/a/b", true),
            ("films/*", true),
            ("photos-old", false),
            ("photos-old/a", false),
            ("other/photos/a", false),
            ("photo", false),
        ] {
            assert_eq!(
                policy.allows("s3:PutObject", resource),
                allowed,
                "{resource}"
            );
        }
        assert!(!of(true, &["photos"]).allows("s3:PutObject", "photos/a"));
        assert!(of(true, &["photos"]).allows("s3:GetObject", "photos/a"));
    }

    #[test]
    fn it_is_kept_in_the_policy_language_and_said_in_words() {
        let policy = of(true, &["photos"]);
        let text = serde_json::to_string(&policy).unwrap();
        assert_eq!(
            text,
            r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:Get*","s3:List*"],"Resource":["arn:aws:s3:::photos","arn:aws:s3:::photos/*"]}]}"#
        );
        assert_eq!(serde_json::from_str::<KeyPolicy>(&text).unwrap(), policy);
        for wider in [
            text.replace("Allow", "Deny"),
            text.replace("\"Effect\"", "\"Condition\":{},\"Effect\""),
            text.replace("2012-10-17", "2030-01-01"),
        ] {
            assert!(
                serde_json::from_str::<KeyPolicy>(&wider).is_err(),
                "{wider}"
            );
        }
        assert_eq!(policy.to_string(), "reads: photos");
        assert_eq!(of(false, &[]).to_string(), "S3");
        assert_eq!(of(false, &["a-b", "c-d"]).to_string(), "S3: a-b, c-d");
    }
}
