//! A parsed document of AWS's policy language.

mod check;
mod condition;
mod exposure;
mod invisible;
mod json;
mod operator;
mod parse;
mod pattern;
mod principals;
mod spellings;
mod statement;
mod trust;
mod truth;

pub use check::{Impact, PolicyWarning, StoreFacts};
pub use invisible::escape_invisible;
pub use parse::policy_json;
pub(crate) use pattern::Pattern;
pub use pattern::action_matches;
pub(crate) use principals::Named;
pub(crate) use statement::{Effect, Extent, PatternSet, Statement};
pub(crate) use truth::Truth;

use crate::arn;

/// The kind of entity that a policy is attached to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyKind {
    /// A user, a group or a key. The statements have no principal.
    Identity,
    /// A bucket. Each statement has a principal.
    Bucket,
    /// A role, to specify who may assume it. Each statement has a principal, and none has a
    /// resource.
    Trust,
}

/// Why a policy document is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {cause}")]
pub struct PolicyError {
    /// A path such as `Statement[0].Action`, or a line and column.
    pub place: String,
    /// The mistake, and how to correct it.
    pub cause: String,
    /// Selects the error code of the response.
    pub kind: PolicyErrorKind,
}

/// The class of a [`PolicyError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyErrorKind {
    /// The document is not a valid policy.
    Malformed,
    /// The document exceeds one of the [`limits`](crate::limits).
    TooLarge,
}

impl PolicyError {
    fn malformed(place: &str, cause: impl Into<String>) -> Self {
        Self {
            place: place.to_owned(),
            cause: cause.into(),
            kind: PolicyErrorKind::Malformed,
        }
    }
}

/// A valid policy. The text is not kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessPolicy {
    statements: Vec<Statement>,
    is_public: bool,
    is_unreadable: bool,
}

impl AccessPolicy {
    /// Parses and validates a document.
    ///
    /// Accepts a string in place of a list, actions in any letter case, a byte order mark and a
    /// missing `Version`. As on AWS, `${…}` is a variable only with the version `2012-10-17`.
    ///
    /// # Errors
    /// The first error, with its location. Unknown and repeated elements are errors.
    pub fn parse(text: &str, kind: PolicyKind) -> Result<Self, PolicyError> {
        let statements = parse::document(text, kind)?;
        Ok(Self {
            is_public: exposure::is_public(&statements),
            is_unreadable: false,
            statements,
        })
    }

    /// Parses a stored document. An unreadable one may contain a Deny, so it denies everything.
    pub fn parse_stored(text: &str, kind: PolicyKind) -> Self {
        Self::parse(text, kind).unwrap_or_else(|_| Self::deny_all())
    }

    /// Combines the statements of several policies into one, because a session's policies apply
    /// together.
    pub fn union<'a>(policies: impl IntoIterator<Item = &'a Self>) -> Self {
        let statements = policies.into_iter().flat_map(|it| &it.statements);
        Self {
            statements: statements.cloned().collect(),
            is_public: false,
            is_unreadable: false,
        }
    }

    /// Returns the policy that stands in for an unreadable stored one.
    pub fn deny_all() -> Self {
        Self {
            statements: vec![Statement::unconditional(Effect::Deny)],
            is_public: false,
            is_unreadable: true,
        }
    }

    /// Whether a bucket policy is public by AWS's definition: it has an Allow for the principal `*`
    /// that no condition restricts to fixed principals, sources or narrow networks. Unlike on AWS,
    /// narrow networks that add up to a large part of the internet count as public.
    pub const fn is_public(&self) -> bool {
        self.is_public
    }

    /// Whether it has a Deny statement.
    pub fn has_deny(&self) -> bool {
        self.with_effect(Effect::Deny).next().is_some()
    }

    /// Returns a copy without the Denies that apply to all callers and test only a write's
    /// encryption. The other statements keep their indexes.
    #[must_use]
    pub fn without_encryption_requirements(&self) -> Self {
        let mut rest = self.clone();
        for statement in &mut rest.statements {
            let is_for_all = (statement.principals.as_ref())
                .is_some_and(|it| !it.is_negated && it.include_everyone());
            let tests_encryption = !statement.conditions.is_empty()
                && statement
                    .keys()
                    .all(|it| it.starts_with("s3:x-amz-server-side-encryption"));
            if statement.effect == Effect::Deny && is_for_all && tests_encryption {
                statement.actions = PatternSet {
                    patterns: Vec::new(),
                    is_negated: false,
                };
            }
        }
        rest
    }

    /// Returns the indexes of the Denies that can apply, for some caller, to the action on
    /// `resource`. A final `*` in `resource` stands for any text.
    pub fn possible_denies(
        &self,
        action: &str,
        resource: &str,
        values: &dyn crate::Conditions,
    ) -> Vec<usize> {
        let prefix = resource.strip_suffix('*').map(|it| (it, Extent::Prefix));
        let (resource, extent) = prefix.unwrap_or((resource, Extent::Exact));
        let possible = self.with_effect(Effect::Deny).filter(|(_, it)| {
            it.matches_request(action, resource, extent, values) != Truth::No
                && it.conditions_hold(values) != Truth::No
        });
        possible.map(|(index, _)| index).collect()
    }

    /// Returns the `Resource` patterns of the Allow statements, as they were written.
    pub fn allowed_resources(&self) -> impl Iterator<Item = &str> {
        let allows = self.with_effect(Effect::Allow).map(|(_, it)| &it.resources);
        let listed = allows.filter(|it| !it.is_negated);
        listed.flat_map(|it| &it.patterns).map(Pattern::text)
    }

    /// Returns the condition keys and variables that the policy uses, spelled as for
    /// [`Conditions::get`](crate::Conditions::get). Keys may repeat.
    pub fn condition_keys(&self) -> impl Iterator<Item = &str> {
        self.statements.iter().flat_map(Statement::keys)
    }

    /// Checks that a bucket policy is about this bucket.
    ///
    /// # Errors
    /// A `Resource` can match neither the bucket nor an object in it, or an action without
    /// wildcards applies to none of the resources of its statement.
    pub fn check_bucket(&self, name: &str) -> Result<(), PolicyError> {
        let own = [arn::bucket(name), arn::object(name, "*")];
        let patterns = own.each_ref().map(|arn| Pattern::glob(arn));
        for (index, statement) in self.statements.iter().enumerate() {
            let mut resources = statement.resources.patterns.iter();
            let foreign = resources.find(|it| !patterns.iter().any(|own| own.may_overlap(it)));
            if let Some(foreign) = foreign.filter(|_| !statement.resources.is_negated) {
                return Err(PolicyError::malformed(
                    &format!("Statement[{index}].Resource"),
                    format!(
                        "`{}` is not in the bucket {name}; use `{}` or `{}`",
                        foreign.text(),
                        own[0],
                        own[1]
                    ),
                ));
            }
            let (actions, resources) = (&statement.actions, &statement.resources);
            if actions.is_negated || resources.is_negated {
                continue;
            }
            for action in actions.patterns.iter().filter(|it| it.is_fixed()) {
                let needed = match ActionTarget::of(action.text()) {
                    Some(ActionTarget::Bucket) => &patterns[0],
                    Some(ActionTarget::Object) => &patterns[1],
                    None => continue,
                };
                if !resources.patterns.iter().any(|it| needed.may_overlap(it)) {
                    return Err(PolicyError::malformed(
                        &format!("Statement[{index}].Action"),
                        format!(
                            "Action does not apply to any resource(s) in statement; `{}` needs a \
                             resource such as `{}`",
                            action.text(),
                            needed.text()
                        ),
                    ));
                }
            }
        }
        Ok(())
    }

    pub(crate) const fn is_unreadable(&self) -> bool {
        self.is_unreadable
    }

    /// Returns the statements with this effect, each with its index in the document.
    pub(crate) fn with_effect(&self, effect: Effect) -> impl Iterator<Item = (usize, &Statement)> {
        let all = self.statements.iter().enumerate();
        all.filter(move |(_, statement)| statement.effect == effect)
    }

    /// Whether the policy has this statement, ignoring its `Sid`.
    pub(crate) fn contains(&self, statement: &Statement) -> bool {
        self.statements.iter().any(|it| it.is_same_rule(statement))
    }
}

/// The kind of resource that an S3 action applies to.
enum ActionTarget {
    Bucket,
    Object,
}

impl ActionTarget {
    /// Infers the kind from AWS's naming of actions. Returns `None` if the name indicates neither
    /// kind.
    fn of(action: &str) -> Option<Self> {
        let action = action.to_ascii_lowercase();
        let has_any = |words: &[&str]| words.iter().any(|word| action.contains(word));
        let is_override = action.ends_with("objectowneroverridetobucketowner");
        if !is_override
            && has_any(&[
                "bucket",
                "configuration",
                "atomicgroup",
                "snapshot",
                "readchanges",
                "pinobjects",
            ])
        {
            return Some(Self::Bucket);
        }
        has_any(&["object", "multipartupload", "governanceretention"]).then_some(Self::Object)
    }
}
