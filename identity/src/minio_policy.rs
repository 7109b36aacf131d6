//! Rewrites a MinIO policy so that it grants the same S3 permissions here.
//!
//! MinIO interprets AWS's policy language differently, so an unchanged document would both lose and
//! gain permissions. Where no exact rewrite exists, the result allows less.
//! `tests/identity/test_minio_import.py` and `tests/links/test_minio_rights.py` compare the rules
//! with a real MinIO.

mod anonymous;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::anonymous::items;
use crate::limits::policy_chars;
use crate::minio_habits::{ALSO_ALLOWED, ALSO_DENIED, AUTHORIZED_BY, OWN_SESSION_ACTIONS};
use crate::{AccessPolicy, PolicyError, PolicyKind, action_matches};

/// Actions of other services, which an Allow with `NotAction` must not grant.
const OTHER_SERVICES: [&str; 5] = ["admin:*", "holdfast:*", "iam:*", "kms:*", "sts:*"];

/// Condition keys whose values differ in MinIO, so that a Deny could lose its effect.
const DIFFERENT_KEYS: [&str; 5] = [
    "aws:groups",
    "aws:principaltype",
    "aws:userid",
    "s3:versionid",
    "s3:x-amz-copy-source",
];

const PUT_RETENTION: &str = "s3:PutObjectRetention";

type Patterns = BTreeSet<String>;

/// The scope of the resource `BUCKET/*`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    /// Only the objects, as in a bucket policy.
    Objects,
    /// The objects and the bucket. In other policies, MinIO matches a request about a bucket as
    /// `BUCKET/`.
    ObjectsAndBucket,
}

/// Replaces the characters that the name of a user, group or policy can't have.
pub fn valid_name(name: &str) -> String {
    name.replace(
        |it: char| !it.is_ascii_alphanumeric() && !"+=,.@_-".contains(it),
        "-",
    )
}

/// Returns the name that MinIO's policy gets here. The prefix avoids confusion with the built-in
/// policies: `read-only` may list, but MinIO's `readonly` may not.
pub fn imported_name(source: &str) -> String {
    format!("minio-{}", valid_name(source))
}

/// Why a policy can't be rewritten.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum TranslationError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Invalid(#[from] PolicyError),
    #[error("the condition key {0} has other values in Holdfast. Write the policy without it")]
    DifferentKey(&'static str),
    #[error(
        "the policy needs {chars} characters, and the limit is {max_chars}. Shorten or split it"
    )]
    TooLong { chars: usize, max_chars: usize },
    #[error("a statement needs either Action or NotAction")]
    NoAction,
    #[error("the action {0} must begin with its service, such as s3:")]
    NoService(String),
    #[error(
        "a wildcard matches {implied}, which MinIO grants only by {deciding}. List the actions by name"
    )]
    Wildcard {
        implied: &'static str,
        deciding: &'static str,
    },
}

/// A rewritten policy.
pub struct Translation {
    /// The rewritten policy, or `None` if no statement is about S3. Equal policies give equal text,
    /// although MinIO reorders their lists.
    pub document: Option<String>,
    /// The actions of other services, which were left out.
    pub dropped: Patterns,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Effect {
    Allow,
    Deny,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Statement {
    #[serde(skip_serializing_if = "Option::is_none")]
    sid: Option<String>,
    effect: Effect,
    #[serde(skip_serializing_if = "Option::is_none")]
    principal: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    action: Option<Patterns>,
    #[serde(skip_serializing_if = "Option::is_none")]
    not_action: Option<Patterns>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource: Option<Patterns>,
    #[serde(skip_serializing_if = "Option::is_none")]
    not_resource: Option<Patterns>,
    #[serde(skip_serializing_if = "Option::is_none")]
    condition: Option<Value>,
}

/// Rewrites a policy. Fails if the result would be invalid, longer than `max_chars`, or more
/// permissive than the original.
pub fn translate(
    policy: &Value,
    kind: PolicyKind,
    max_chars: usize,
) -> Result<Translation, TranslationError> {
    let coverage = match kind {
        PolicyKind::Bucket => Coverage::Objects,
        _ => Coverage::ObjectsAndBucket,
    };
    let (mut s3_statements, dropped) = rewrite(policy, kind, coverage)?;
    if s3_statements.is_empty() {
        return Ok(Translation {
            document: None,
            dropped,
        });
    }
    let text = document(&s3_statements);
    if let Some(key) = DIFFERENT_KEYS.iter().find(|key| text.contains(**key)) {
        return Err(TranslationError::DifferentKey(key));
    }
    if kind == PolicyKind::Bucket {
        restrict_to_anonymous_requests(&mut s3_statements)?;
    }
    let document = document(&s3_statements);
    let chars = policy_chars(&document);
    if chars > max_chars {
        return Err(TranslationError::TooLong { chars, max_chars });
    }
    AccessPolicy::parse(&document, kind)?;
    Ok(Translation {
        document: Some(document),
        dropped,
    })
}

/// Returns the text that releases up to 0.22 stored for a MinIO bucket policy. That text could
/// allow more than the original.
pub fn rewrite_of_0_22(policy: &Value) -> Option<String> {
    let (s3_statements, _) =
        rewrite(policy, PolicyKind::Bucket, Coverage::ObjectsAndBucket).ok()?;
    Some(document(&s3_statements))
}

/// Whether [`rewrite_of_0_22`] may have added a bucket-level permission to a stored bucket policy.
/// If the bucket is not among the resources, MinIO accepts a bucket action only through a wildcard
/// or `NotAction`.
pub fn may_be_widened(stored: &str) -> bool {
    let policy: Value = serde_json::from_str(stored).unwrap_or_default();
    items(&policy["Statement"]).iter().any(|statement| {
        let (actions, resources) = (texts(&statement["Action"]), texts(&statement["Resource"]));
        let mut buckets = resources
            .iter()
            .filter_map(|it| it.trim_end_matches('*').strip_suffix('/'));
        statement["Effect"] == "Allow"
            && (actions.is_empty() || actions.iter().any(|it| it.contains(['*', '?'])))
            && buckets.any(|it| resources.contains(&it))
    })
}

/// Whether a rewritten bucket policy has a Deny that can apply to signed requests. In MinIO, bucket
/// policies never apply to those.
pub fn denies_users(document: &str) -> bool {
    let policy: Value = serde_json::from_str(document).unwrap_or_default();
    let mut statements = items(&policy["Statement"]).iter();
    statements.any(|it| it["Effect"] == "Deny" && !anonymous::requires_anonymous(&it["Condition"]))
}

fn texts(value: &Value) -> Vec<&str> {
    items(value).iter().filter_map(Value::as_str).collect()
}

fn document(statements: &[Statement]) -> String {
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

/// Returns the rewritten S3 statements, and the dropped actions of other services.
fn rewrite(
    policy: &Value,
    kind: PolicyKind,
    coverage: Coverage,
) -> Result<(Vec<Statement>, Patterns), TranslationError> {
    let text = policy["Statement"].to_string();
    // In MinIO, `aws:userid` is the user's name.
    let statements: Option<Vec<Statement>> =
        serde_json::from_str(&text.replace("${aws:userid}", "${aws:username}"))?;
    let (mut s3_statements, mut dropped) = (Vec::new(), Patterns::new());
    for statement in statements.into_iter().flatten() {
        let mut statement_dropped = Patterns::new();
        let session_deny = statement
            .session_deny()
            .filter(|_| kind == PolicyKind::Identity);
        s3_statements.extend(statement.translate(coverage, &mut statement_dropped)?);
        statement_dropped
            .retain(|it| session_deny.is_none() || !action_matches(it, OWN_SESSION_ACTIONS[0]));
        dropped.extend(statement_dropped);
        s3_statements.extend(session_deny);
    }
    Ok((s3_statements, dropped))
}

/// Restricts a bucket policy to anonymous requests where necessary. MinIO applies a bucket policy
/// only to unsigned requests, and Holdfast applies it to all. That is harmless if the policy treats
/// signed and unsigned requests alike, because a caller could get the same access by not signing.
/// Such a policy is left in the form that `mc anonymous` recognizes.
fn restrict_to_anonymous_requests(statements: &mut Vec<Statement>) -> Result<(), TranslationError> {
    for statement in &*statements {
        let (condition, is_allow) = (
            statement.condition.as_ref(),
            statement.effect == Effect::Allow,
        );
        if let Some(key) = condition.and_then(|it| anonymous::key_that_differs(it, is_allow)) {
            return Err(TranslationError::DifferentKey(key));
        }
    }
    let denies = Vec::from_iter(statements.iter().filter_map(Statement::retention_deny));
    statements.extend(denies);
    if !statements.iter().all(Statement::ignores_signature) {
        let allows = statements
            .iter_mut()
            .filter(|it| it.effect == Effect::Allow);
        allows.for_each(|it| anonymous::require_anonymous(&mut it.condition));
    }
    Ok(())
}

impl Statement {
    /// Returns a Deny of anonymous retention changes if this Allow covers them. MinIO never permits
    /// those, whatever the policy says.
    fn retention_deny(&self) -> Option<Self> {
        let covers = |list: &Option<Patterns>| {
            list.as_ref()
                .map(|it| matches_any_pattern(it, PUT_RETENTION))
        };
        let is_covered = covers(&self.action).unwrap_or(covers(&self.not_action) == Some(false));
        let mut condition = None;
        anonymous::require_anonymous(&mut condition);
        (self.effect == Effect::Allow && is_covered).then(|| Self {
            sid: None,
            effect: Effect::Deny,
            principal: Some(json!("*")),
            action: Some([PUT_RETENTION.to_owned()].into()),
            not_action: None,
            resource: self.resource.clone(),
            not_resource: self.not_resource.clone(),
            condition,
        })
    }

    fn ignores_signature(&self) -> bool {
        let everyone = [json!("*"), json!({"AWS": "*"}), json!({"AWS": ["*"]})];
        self.principal
            .as_ref()
            .is_some_and(|it| everyone.contains(it))
            && self.condition.iter().all(anonymous::tests_only_prefix)
            && !json!(self).to_string().contains("${")
    }

    /// If the statement denies getting temporary keys, returns that part as a statement of its own.
    /// Getting a temporary key needs no Allow, so dropping the Deny would grant a permission.
    fn session_deny(&self) -> Option<Self> {
        let mut actions = self.action.iter().flatten();
        let denies = self.effect == Effect::Deny
            && actions
                .any(|it| it.starts_with("sts:") && action_matches(it, OWN_SESSION_ACTIONS[0]));
        let mut condition = self.condition.clone();
        condition.iter_mut().for_each(sort_lists);
        denies.then(|| Self {
            sid: None,
            effect: Effect::Deny,
            principal: None,
            action: Some(OWN_SESSION_ACTIONS.map(str::to_owned).into()),
            not_action: None,
            resource: Some(["*".to_owned()].into()),
            not_resource: None,
            condition,
        })
    }

    /// Rewrites the statement. Returns `None` if it is not about S3.
    fn translate(
        mut self,
        coverage: Coverage,
        dropped: &mut Patterns,
    ) -> Result<Option<Self>, TranslationError> {
        // The effect of being listed in `NotAction` or `NotResource`.
        let exception = match self.effect {
            Effect::Allow => Effect::Deny,
            Effect::Deny => Effect::Allow,
        };
        let take_nonempty = |list: &mut Option<Patterns>| list.take().filter(|it| !it.is_empty());
        match (
            take_nonempty(&mut self.action),
            take_nonempty(&mut self.not_action),
        ) {
            (Some(listed), None) => self.action = Some(actions(listed, self.effect, dropped)?),
            (None, Some(listed)) => {
                let mut excepted = actions(listed, exception, &mut Patterns::new())?;
                excepted.extend(OTHER_SERVICES.map(str::to_owned));
                self.not_action = Some(excepted);
            }
            _ => return Err(TranslationError::NoAction),
        }
        let resources = |listed, effect| match coverage {
            Coverage::Objects => listed,
            Coverage::ObjectsAndBucket => with_buckets(listed, effect),
        };
        self.resource = take_nonempty(&mut self.resource).map(|it| resources(it, self.effect));
        self.not_resource =
            take_nonempty(&mut self.not_resource).map(|it| resources(it, exception));
        self.condition.iter_mut().for_each(sort_lists);
        Ok(Some(self).filter(|it| !it.action.as_ref().is_some_and(Patterns::is_empty)))
    }
}

fn actions(
    listed: Patterns,
    effect: Effect,
    dropped: &mut Patterns,
) -> Result<Patterns, TranslationError> {
    let mut s3_actions = Patterns::new();
    for action in listed {
        match action.split_once(':') {
            Some(("s3", _)) => s3_actions.insert(action),
            Some((service, _)) if !service.contains(['*', '?']) => dropped.insert(action),
            None if action == "*" => s3_actions.insert("s3:*".to_owned()),
            _ => return Err(TranslationError::NoService(action)),
        };
    }
    // MinIO treats this action as an alias of GetObject.
    if s3_actions.contains("s3:GetObjectVersion") {
        s3_actions.insert("s3:GetObject".to_owned());
    }
    let implied_pairs = match effect {
        Effect::Allow => {
            s3_actions.retain(|action| AUTHORIZED_BY.iter().all(|it| it.1 != action));
            if let Some((deciding, implied)) = AUTHORIZED_BY.iter().find(|it| {
                matches_any_pattern(&s3_actions, it.1) && !matches_any_pattern(&s3_actions, it.0)
            }) {
                return Err(TranslationError::Wildcard { implied, deciding });
            }
            &ALSO_ALLOWED[..]
        }
        Effect::Deny => &ALSO_DENIED[..],
    };
    for (deciding, implied) in AUTHORIZED_BY.iter().chain(implied_pairs) {
        if matches_any_pattern(&s3_actions, deciding) && !matches_any_pattern(&s3_actions, implied)
        {
            s3_actions.insert((*implied).to_owned());
        }
    }
    Ok(s3_actions)
}

fn matches_any_pattern(patterns: &Patterns, action: &str) -> bool {
    patterns.iter().any(|it| action_matches(it, action))
}

/// Adds `BUCKET` for each `BUCKET/*`.
fn with_buckets(mut listed: Patterns, effect: Effect) -> Patterns {
    let bucket_of = |pattern: &String| {
        let bucket = pattern.trim_end_matches('*').strip_suffix('/')?;
        // A wildcard also matches slashes. For `*-logs/*`, adding `*-logs` would also match the
        // object `films/old-logs`. So a bucket name with such a wildcard is added only to a Deny.
        let fixed = if pattern.ends_with('*') {
            bucket.trim_end_matches('*')
        } else {
            bucket
        };
        let is_safe = effect == Effect::Deny || !fixed.contains(['*', '?']);
        (is_safe && !bucket.contains('/')).then(|| bucket.to_owned())
    };
    let buckets: Vec<String> = listed.iter().filter_map(bucket_of).collect();
    listed.extend(buckets);
    listed
}

fn sort_lists(value: &mut Value) {
    match value {
        Value::Array(items) => items.sort_by_key(Value::to_string),
        Value::Object(members) => members.values_mut().for_each(sort_lists),
        _ => {}
    }
}
