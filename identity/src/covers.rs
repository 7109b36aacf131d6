//! Checks that a principal has the permissions that it is about to grant to another.
//!
//! The check is conservative: it can reject a harmless change, but never accepts one that grants
//! more than the granter has. Each granted pair of an action pattern and a resource pattern must
//! lie inside a single Allow of the granter, and outside all of the granter's Denies. The granter's
//! *key limit*, an optional policy that caps what its access key may do, must pass the same test.
//! Bucket policies and ACLs are not read.
//!
//! A granter *covers* a permission if it has that permission itself. The IAM service calls these
//! checks before it stores a policy or creates a key.

use std::slice;

use crate::conditions::{depends_on_principal, is_principal_key, principal_value};
use crate::policy::{Effect, Pattern, PatternSet, Statement};
use crate::{AccessPolicy, Conditions, Identity, KeyLimit, Lookup, arn};

/// A permission that the granter lacks, or can't be shown to have.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "this would give {action} on {resource}, which the caller's own rights do not cover; narrow \
     the change, or use a key that has these rights. If the caller has a Deny on a part of this, \
     give the receiver the same Deny, or give the new key a policy that leaves that part out"
)]
pub struct NotCovered {
    /// The action pattern.
    pub action: String,
    /// The resource pattern.
    pub resource: String,
}

/// Checks that the granter has every permission that the policy could give to any user of its
/// account.
///
/// # Errors
/// The first permission that is not covered.
pub fn covers(granter: &Identity, policy: &AccessPolicy) -> Result<(), NotCovered> {
    covers_change(granter, None, Some(policy))
}

/// Checks that the granter has every permission that the policy denies, and so may remove the
/// policy.
///
/// # Errors
/// The first permission that is not covered.
pub fn covers_removal(granter: &Identity, policy: &AccessPolicy) -> Result<(), NotCovered> {
    covers_change(granter, Some(policy), None)
}

/// Checks the Allows that replacing `old` with `new` adds, and the Denies that it removes.
///
/// # Errors
/// The first permission that is not covered.
pub fn covers_change(
    granter: &Identity,
    old: Option<&AccessPolicy>,
    new: Option<&AccessPolicy>,
) -> Result<(), NotCovered> {
    let added = only_in(new, old, Effect::Allow);
    let removed = only_in(old, new, Effect::Deny);
    (added.chain(removed)).try_for_each(|it| covers_statement(granter, it, new.as_slice()))
}

/// Checks that the granter has every permission of `target`, and so may create a key for it.
///
/// An identity in another account is covered only by an unlimited root key of the *first account*,
/// the built-in account that administers the cluster.
///
/// # Errors
/// The first permission that is not covered.
pub fn covers_identity(granter: &Identity, target: &Identity) -> Result<(), NotCovered> {
    let is_same_account = granter.account.id == target.account.id;
    let is_same_principal = is_same_account && granter.user_id() == target.user_id();
    let is_within_limit = granter.key_limit.is_none() || granter.key_limit == target.key_limit;
    if granter.is_cluster_root()
        || (is_same_account && granter.is_unlimited_root())
        || (is_same_principal && is_within_limit)
    {
        return Ok(());
    }
    // A root key has permissions that no policy can grant, such as reading metadata backups.
    if !is_same_account || target.is_root() {
        return Err(NotCovered {
            action: "*".to_owned(),
            resource: format!("the resources of account {}", target.account.id),
        });
    }
    let policies: Vec<_> = target.policies.iter().map(|it| &*it.document).collect();
    let covers_all = |policies: &[&AccessPolicy]| {
        let mut allows = policies.iter().flat_map(|it| it.with_effect(Effect::Allow));
        allows.try_for_each(|(_, allow)| covers_statement(granter, allow, policies))
    };
    // A key has only the permissions that both its user and its limit allow, so covering either one
    // suffices.
    match &target.key_limit {
        Some(KeyLimit::Policy(limit)) if covers_all(&[limit]).is_ok() => Ok(()),
        // The granter creates a key for its own user, but has a key limit itself. Bucket policies
        // may allow that user more than the user's own policies do, and the new key would get those
        // grants without the granter's limit. So the granter must have every permission.
        _ if is_same_principal => {
            covers_statement(granter, &Statement::unconditional(Effect::Allow), &[])
        }
        _ => covers_all(&policies).and_then(|()| keeps_restrictions(granter, target)),
    }
}

/// Checks that the target inherits the granter's S3 restrictions. Bucket policies and ACLs can give
/// any user more S3 access than its own policies do. Everything that the target's key limit allows
/// must therefore be inside the granter's key limit and outside the granter's Denies.
fn keeps_restrictions(granter: &Identity, target: &Identity) -> Result<(), NotCovered> {
    let single_pattern = |pattern: &str| PatternSet {
        patterns: vec![Pattern::glob(pattern)],
        is_negated: false,
    };
    let all_of_s3 = Statement {
        actions: single_pattern("s3:*"),
        resources: single_pattern(&arn::bucket("*")),
        ..Statement::unconditional(Effect::Allow)
    };
    let mut receiver: Vec<_> = target.policies.iter().map(|it| &*it.document).collect();
    let mut possible_allows = vec![&all_of_s3];
    if let Some(KeyLimit::Policy(limit)) = &target.key_limit {
        receiver.push(limit);
        possible_allows = limit.with_effect(Effect::Allow).map(|it| it.1).collect();
    }
    let s3_actions = Part::Matching(&all_of_s3.actions.patterns[0]);
    let denies: Vec<_> = (granter.policies.iter())
        .flat_map(|it| it.document.with_effect(Effect::Deny))
        .map(|(_, deny)| deny)
        .filter(|deny| !s3_actions.is_outside(&deny.actions, &Granter(granter)))
        .collect();
    let has_same_limit = matches!(&granter.key_limit, Some(KeyLimit::Policy(limit))
        if granter.key_limit == target.key_limit && !limit.condition_keys().any(depends_on_principal));
    possible_allows.into_iter().try_for_each(|given| {
        check_each_right(granter, given, &receiver, |right| {
            (has_same_limit || right.is_within_key_limit())
                && denies.iter().all(|deny| right.is_unaffected_by(deny))
        })
    })
}

/// Returns the statements with this effect that `policy` has and `other` lacks.
fn only_in<'a>(
    policy: Option<&'a AccessPolicy>,
    other: Option<&'a AccessPolicy>,
    effect: Effect,
) -> impl Iterator<Item = &'a Statement> {
    (policy.into_iter())
        .flat_map(move |policy| policy.with_effect(effect))
        .map(|(_, statement)| statement)
        .filter(move |statement| !other.is_some_and(|other| other.contains(statement)))
}

/// Checks that the granter has every permission of the statement `given`. `receiver` holds the
/// policies whose Denies will apply to the receiver of the permissions.
fn covers_statement(
    granter: &Identity,
    given: &Statement,
    receiver: &[&AccessPolicy],
) -> Result<(), NotCovered> {
    if granter.is_unlimited_root() {
        return Ok(());
    }
    let granter_policies: Vec<_> = granter.policies.iter().map(|it| &*it.document).collect();
    check_each_right(granter, given, receiver, |right| {
        right.is_within_key_limit() && (granter.is_root() || right.is_granted_by(&granter_policies))
    })
}

fn check_each_right(
    granter: &Identity,
    given: &Statement,
    receiver: &[&AccessPolicy],
    is_covered: impl Fn(&Right<'_>) -> bool,
) -> Result<(), NotCovered> {
    for action in parts(&given.actions) {
        for resource in parts(&given.resources) {
            let right = Right {
                granter: Granter(granter),
                given,
                action,
                resource,
                receiver,
            };
            if !is_covered(&right) {
                return Err(NotCovered {
                    action: action.describe(),
                    resource: resource.describe(),
                });
            }
        }
    }
    Ok(())
}

/// A set of actions or resources that is checked as a whole.
#[derive(Clone, Copy)]
enum Part<'a> {
    Matching(&'a Pattern),
    AllExcept(&'a [Pattern]),
}

fn parts(set: &PatternSet) -> Vec<Part<'_>> {
    if set.is_negated {
        vec![Part::AllExcept(&set.patterns)]
    } else {
        set.patterns.iter().map(Part::Matching).collect()
    }
}

impl Part<'_> {
    /// Whether every action or resource of this part is certainly in the granter's `set`.
    fn is_inside(self, set: &PatternSet, granter: &Granter<'_>) -> bool {
        if set.is_negated {
            // A negated set can't be evaluated if one of its policy variables has no value, and
            // then allows nothing.
            let is_evaluable = set.patterns.iter().all(has_no_variable);
            is_evaluable && self.avoids_all(&set.patterns)
        } else {
            self.is_within_one(&set.patterns, granter)
        }
    }

    /// True only if no action or resource of this part is in the granter's `set`.
    fn is_outside(self, set: &PatternSet, granter: &Granter<'_>) -> bool {
        if set.is_negated {
            self.is_within_one(&set.patterns, granter)
        } else {
            // A Deny applies to every resource if one of its variables can't be evaluated.
            let mut keys = set.patterns.iter().flat_map(Pattern::keys);
            keys.all(is_principal_key) && self.avoids_all(&set.patterns)
        }
    }

    fn is_within_one(self, patterns: &[Pattern], granter: &Granter<'_>) -> bool {
        let includes = |inner: &Pattern| patterns.iter().any(|it| it.includes(inner, granter));
        match self {
            Self::Matching(inner) => includes(inner),
            Self::AllExcept(_) => includes(&Pattern::glob("*")),
        }
    }

    fn avoids_all(self, patterns: &[Pattern]) -> bool {
        patterns.iter().all(|pattern| match self {
            Self::Matching(own) => !own.may_overlap(pattern),
            Self::AllExcept(excepted) => (excepted.iter())
                .any(|it| has_no_variable(it) && it.includes(pattern, &crate::NoConditions)),
        })
    }

    fn describe(self) -> String {
        let (prefix, patterns) = match self {
            Self::Matching(pattern) => ("", slice::from_ref(pattern)),
            Self::AllExcept(patterns) => ("everything except ", patterns),
        };
        let texts: Vec<_> = patterns.iter().map(Pattern::text).collect();
        format!("{prefix}{}", texts.join(", "))
    }
}

fn has_no_variable(pattern: &Pattern) -> bool {
    pattern.keys().next().is_none()
}

/// The granter's policy variables. Only those that are the same in every request have a value.
struct Granter<'a>(&'a Identity);

impl Conditions for Granter<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        principal_value(Some(self.0), key).unwrap_or(Lookup::Unknown)
    }
}

/// One action pattern on one resource pattern, under the conditions of the statement `given`.
struct Right<'a> {
    granter: Granter<'a>,
    given: &'a Statement,
    action: Part<'a>,
    resource: Part<'a>,
    receiver: &'a [&'a AccessPolicy],
}

impl Right<'_> {
    fn is_within_key_limit(&self) -> bool {
        match &self.granter.0.key_limit {
            None => true,
            Some(KeyLimit::Policy(limit)) => self.is_granted_by(&[limit]),
            Some(KeyLimit::Legacy(_)) => false,
        }
    }

    fn is_granted_by(&self, policies: &[&AccessPolicy]) -> bool {
        let statements = |effect| policies.iter().flat_map(move |it| it.with_effect(effect));
        statements(Effect::Allow).any(|(_, allow)| self.is_allowed_by(allow))
            && statements(Effect::Deny).all(|(_, deny)| self.is_unaffected_by(deny))
    }

    fn is_allowed_by(&self, allow: &Statement) -> bool {
        // The granter's Allow may have conditions only if the granted Allow has the same ones, and
        // they don't depend on the principal. Equal conditions are not enough for the removal of a
        // Deny, because a Deny also applies where its conditions can't be evaluated, and an Allow
        // does not.
        let are_conditions_implied = allow.conditions.iter().all(|condition| {
            self.given.effect == Effect::Allow
                && !condition.depends_on_principal()
                && self.given.conditions.contains(condition)
        });
        are_conditions_implied
            && self.action.is_inside(&allow.actions, &self.granter)
            && self.test_resource(|resource| resource.is_inside(&allow.resources, &self.granter))
    }

    fn is_unaffected_by(&self, deny: &Statement) -> bool {
        let applies_to_receiver_too = !deny.keys().any(depends_on_principal)
            && self.receiver.iter().any(|policy| policy.contains(deny));
        applies_to_receiver_too
            || self.action.is_outside(&deny.actions, &self.granter)
            || self.test_resource(|resource| resource.is_outside(&deny.resources, &self.granter))
    }

    /// Applies `test` to the resource pattern. If `given` is a Deny whose resource has a variable
    /// from the request, `test` gets all resources instead, because such a Deny can apply to any.
    fn test_resource(&self, test: impl Fn(Part<'_>) -> bool) -> bool {
        let mut keys = self.given.resources.patterns.iter().flat_map(Pattern::keys);
        if self.given.effect == Effect::Deny && !keys.all(is_principal_key) {
            return test(Part::AllExcept(&[]));
        }
        test(self.resource)
    }
}
