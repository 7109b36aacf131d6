//! One statement of a policy, and the test of whether it applies to a request.

use super::condition::Condition;
use super::principals::Principals;
use super::{Named, Pattern, Truth};
use crate::conditions::depends_on_principal;
use crate::evaluate::belongs_to_service;
use crate::{AccountId, Conditions, Identity};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Allow,
    Deny,
}

/// The resources that the ARN in a query stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// One resource.
    Exact,
    /// All resources whose ARNs begin with the query's ARN.
    Prefix,
}

impl Effect {
    /// Whether a match removes permissions, as in a Deny or in an exception to an Allow.
    pub(super) fn restricts(self, is_negated: bool) -> bool {
        (self == Self::Deny) != is_negated
    }
}

/// `Action` or `Resource`, or their `Not…` forms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PatternSet {
    pub(crate) patterns: Vec<Pattern>,
    pub(crate) is_negated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Statement {
    pub(crate) sid: Option<String>,
    pub(crate) effect: Effect,
    /// `None` in an identity policy.
    pub(crate) principals: Option<Principals>,
    pub(crate) actions: PatternSet,
    pub(crate) resources: PatternSet,
    pub(crate) conditions: Vec<Condition>,
    /// The statement's first string that has an unescaped invisible character.
    pub(crate) invisible: Option<String>,
}

impl Statement {
    /// Creates a statement for every principal, action and resource.
    pub(crate) fn unconditional(effect: Effect) -> Self {
        let everything = PatternSet {
            patterns: vec![Pattern::glob("*")],
            is_negated: false,
        };
        Self {
            sid: None,
            effect,
            principals: None,
            actions: everything.clone(),
            resources: everything,
            conditions: Vec::new(),
            invisible: None,
        }
    }

    pub(crate) fn names(&self, identity: Option<&Identity>) -> Named {
        let principals = self.principals.as_ref();
        principals.map_or(Named::Directly, |it| it.name(identity, self.effect))
    }

    pub(crate) fn names_provider(&self, account: AccountId, name: &str) -> Named {
        let principals = self.principals.as_ref();
        principals.map_or(Named::No, |it| it.name_provider(account, name))
    }

    pub(super) fn has_action(&self, action: &str) -> bool {
        let mut actions = self.actions.patterns.iter();
        actions.any(|it| it.matches_action(action)) != self.actions.is_negated
            || self.denies_as_part_of_s3(action)
    }

    /// Whether `action` must be listed by name, and this statement does not list it. That applies
    /// to `sts:TagSession` in a trust policy. Callers who choose their own tags can pass every
    /// condition on `aws:PrincipalTag`, so a wildcard must not grant it.
    pub(crate) fn requires_explicit_action(&self, action: &str) -> bool {
        let mut actions = self.actions.patterns.iter();
        action == "sts:TagSession"
            && self.effect == Effect::Allow
            && self.principals.is_some()
            && !actions.any(|it| it.text().eq_ignore_ascii_case(action))
    }

    /// Whether this is a Deny of `s3:*` and `action` is a `holdfast:` action. Such a Deny, for
    /// example one for other networks, is meant to cover every request to the S3 endpoint.
    fn denies_as_part_of_s3(&self, action: &str) -> bool {
        let mut actions = self.actions.patterns.iter();
        self.effect == Effect::Deny
            && !self.actions.is_negated
            && belongs_to_service(action, "holdfast")
            && actions.any(|it| it.text().eq_ignore_ascii_case("s3:*"))
    }

    /// Tests whether the statement matches the action and the resource.
    pub(crate) fn matches_request(
        &self,
        action: &str,
        resource: &str,
        extent: Extent,
        values: &dyn Conditions,
    ) -> Truth {
        if !self.has_action(action) {
            return Truth::No;
        }
        let is_negated = self.resources.is_negated;
        let resources = self.resources.patterns.iter();
        let listed = Truth::any(resources.map(|pattern| match pattern.resolve(values) {
            Ok(tokens) if extent == Extent::Prefix => Pattern::matches_all(&tokens, resource),
            Ok(tokens) => pattern.matches_as(&tokens, resource).into(),
            Err(unresolved) => unresolved.truth(is_negated),
        }));
        if is_negated { !listed } else { listed }
    }

    pub(crate) fn conditions_hold(&self, values: &dyn Conditions) -> Truth {
        Truth::all(
            self.conditions
                .iter()
                .map(|it| it.holds(values, self.effect)),
        )
    }

    /// Returns the operator and key of the first condition that is not met.
    pub(crate) fn unmet_condition(&self, values: &dyn Conditions) -> Option<&str> {
        let mut conditions = self.conditions.iter();
        let unmet = conditions.find(|it| it.holds(values, self.effect) != Truth::Yes);
        unmet.map(Condition::label)
    }

    pub(crate) fn applies_to_all_callers(&self) -> bool {
        (self.principals.as_ref()).is_some_and(|it| !it.is_negated && it.include_everyone())
            && !self.keys().any(depends_on_principal)
    }

    pub(super) fn is_public(&self) -> bool {
        self.may_allow_anonymous() && !self.conditions.iter().any(Condition::excludes_the_public)
    }

    pub(super) fn may_allow_anonymous(&self) -> bool {
        self.effect == Effect::Allow
            && (self.principals.as_ref()).is_some_and(Principals::include_everyone)
            && !self.conditions.iter().any(Condition::excludes_anonymous)
    }

    /// Returns the keys of the statement's variables, once for each use.
    pub(super) fn variables(&self) -> impl Iterator<Item = &str> {
        let resources = self.resources.patterns.iter().flat_map(Pattern::keys);
        resources.chain(self.conditions.iter().flat_map(Condition::variables))
    }

    /// Returns the keys of the statement's conditions and variables.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        (self.conditions.iter().map(Condition::key)).chain(self.variables())
    }

    pub(super) fn is_same_rule(&self, other: &Self) -> bool {
        self.effect == other.effect
            && self.principals == other.principals
            && self.actions == other.actions
            && self.resources == other.resources
            && self.conditions == other.conditions
    }
}
