//! Searches a list of policies for the statement that allows or denies a request. `evaluate`
//! combines the results.
//!
//! Testing a statement has four possible results (see [`Truth`]). A Deny that can't be evaluated
//! applies, but an Allow that can't be evaluated does not. If a test needs the object's tags, the
//! caller reads the object and evaluates again.

use crate::arn::IAM_PREFIX;
use crate::conditions::Context;
use crate::decision::{CitedStatement, NearMiss, Reason};
use crate::policy::{Effect, Extent, Named, Statement, Truth};
use crate::{AccessPolicy, AccountId, BaseBucket, Conditions, Lookup};

/// A policy with its name for explanations.
pub(super) type NamedPolicy<'a> = (&'a str, &'a AccessPolicy);

/// The request that statements are tested against.
pub(super) struct Search<'a> {
    pub(super) action: &'a str,
    pub(super) resource: &'a str,
    pub(super) extent: Extent,
    /// For a resource in a fork (a bucket that inherits another's objects): the base buckets whose
    /// read restrictions apply to it.
    pub(super) bases: &'a [BaseBucket],
    pub(super) context: Context<'a>,
    /// If the sender has an OpenID Connect token instead of an identity: the account and name of
    /// the token's provider.
    pub(super) provider: Option<(AccountId, &'a str)>,
}

/// The condition keys as one statement sees them. A token's claims count only in policies of the
/// account that registered the token's provider, so their values depend on whose policy has the
/// statement.
struct StatementValues<'s, 'a>(&'s Search<'a>, &'s Statement);

impl Conditions for StatementValues<'_, '_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        let (context, statement) = (&self.0.context, self.1);
        // The bearer of a token has no identity yet. Its principal tags are the tags in the
        // request.
        if let (Some(_), Some(name)) = (self.0.provider, key.strip_prefix("aws:principaltag/")) {
            return context.request.get(&format!("aws:requesttag/{name}"));
        }
        if let (Some((account, name)), "aws:federatedprovider") = (self.0.provider, key) {
            return Some(format!("{IAM_PREFIX}{account}:oidc-provider/{name}")).into();
        }
        let claim = context.identity.and_then(|identity| {
            let policy_account = context
                .resource_account
                .filter(|_| statement.principals.is_some());
            identity
                .claims()?
                .condition(key, policy_account.unwrap_or(identity.account.id))
        });
        claim.unwrap_or_else(|| context.get(key))
    }
}

impl<'a> Search<'a> {
    /// Returns the Deny that applies, `NeedsObject` if that depends on the object, or `None`.
    pub(super) fn deny<'p>(
        &self,
        policies: impl IntoIterator<Item = NamedPolicy<'p>>,
    ) -> Option<Reason<'p>> {
        let mut undecided = None;
        for (cited, truth) in self.relevant_statements(policies, Effect::Deny, Named::ByAccount) {
            match truth {
                Truth::Yes => return Some(Reason::Deny(cited)),
                Truth::Unknown if self.extent == Extent::Prefix => {
                    return Some(Reason::PartialDeny(cited));
                }
                Truth::Unknown => return Some(Reason::UnevaluableDeny(cited)),
                Truth::NeedsObject => undecided = Some(Reason::NeedsObject),
                Truth::No => {}
            }
        }
        undecided
    }

    /// Returns a Deny that may apply to the sender but does not apply to all callers alike.
    pub(super) fn caller_specific_deny<'p>(
        &self,
        policies: impl IntoIterator<Item = NamedPolicy<'p>>,
    ) -> Option<CitedStatement<'p>> {
        self.relevant_statements(policies, Effect::Deny, Named::ByAccount)
            .find(|(cited, truth)| *truth != Truth::No && !cited.statement.applies_to_all_callers())
            .map(|(cited, _)| cited)
    }

    /// Returns an Allow that applies and names the sender at least as directly as `named`, or
    /// `NeedsObject` if that depends on the object. Otherwise the error has the first Allow that
    /// failed only on a condition, if there is one.
    pub(super) fn allow(
        &self,
        policies: impl IntoIterator<Item = NamedPolicy<'a>>,
        named: Named,
    ) -> Result<Reason<'a>, NearMiss<'a>> {
        let (mut undecided, mut near_miss) = (None, None);
        for (cited, truth) in self.relevant_statements(policies, Effect::Allow, named) {
            match truth {
                Truth::Yes => return Ok(Reason::Allow(cited)),
                Truth::NeedsObject => undecided = Some(Reason::NeedsObject),
                Truth::No | Truth::Unknown => near_miss = near_miss.or(Some(cited)),
            }
        }
        undecided.ok_or_else(|| {
            near_miss.and_then(|cited| {
                Some((
                    cited,
                    cited
                        .statement
                        .unmet_condition(&StatementValues(self, cited.statement))?,
                ))
            })
        })
    }

    /// Returns the statements about this sender, action and resource, each with whether it applies.
    fn relevant_statements<'p>(
        &self,
        policies: impl IntoIterator<Item = NamedPolicy<'p>>,
        effect: Effect,
        named: Named,
    ) -> impl Iterator<Item = (CitedStatement<'p>, Truth)> {
        let statements = policies.into_iter().flat_map(move |(source, policy)| {
            policy
                .with_effect(effect)
                .map(move |(index, statement)| CitedStatement {
                    source,
                    policy,
                    index,
                    statement,
                })
        });
        statements
            .filter(move |cited| match self.provider {
                Some((account, name)) => cited.statement.names_provider(account, name) >= named,
                None => {
                    cited.statement.names(self.context.identity) >= named
                        && !cited.statement.requires_explicit_action(self.action)
                }
            })
            .filter_map(move |cited| {
                let statement = cited.statement;
                let values = StatementValues(self, statement);
                let matches_request =
                    statement.matches_request(self.action, self.resource, self.extent, &values);
                let matches_request =
                    Truth::all([matches_request, self.includes_bases(statement, &values)]);
                let applies = || Truth::all([matches_request, statement.conditions_hold(&values)]);
                (matches_request != Truth::No).then(|| (cited, applies()))
            })
    }
}
