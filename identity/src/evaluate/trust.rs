//! Decides who may assume a role.
//!
//! The trust policy must always allow it. The caller's own policies must too, unless the trust policy names the caller
//! directly and both are in one account.

use super::search::NamedPolicy;
use super::{Evaluation, both};
use crate::conditions::Context;
use crate::decision::Reason;
use crate::policy::Named;
use crate::{AccessPolicy, AccountId, Conditions, Decision, Identity};

/// A role that is to be assumed.
#[derive(Debug, Clone, Copy)]
pub struct TrustedRole<'a> {
    /// The role's account.
    pub account: AccountId,
    /// The role's ARN.
    pub arn: &'a str,
    /// The role's trust policy.
    pub trust: &'a AccessPolicy,
}

impl<'a> TrustedRole<'a> {
    const fn policy(self) -> NamedPolicy<'a> {
        ("the role's trust policy", self.trust)
    }

    const fn evaluation(
        self,
        action: &'a str,
        identity: Option<&'a Identity>,
        request: &'a dyn Conditions,
    ) -> Evaluation<'a> {
        let context = Context {
            identity,
            resource_account: Some(self.account),
            request,
        };
        Evaluation::without_bucket(action, self.arn, context)
    }
}

/// Evaluates `sts:AssumeRole` or `sts:TagSession`.
pub fn evaluate_assume_role<'a>(
    caller: &'a Identity,
    action: &'a str,
    role: TrustedRole<'a>,
    conditions: &'a dyn Conditions,
) -> Decision<'a> {
    let evaluation = role.evaluation(action, Some(caller), conditions);
    if caller.legacy_key_policy().is_some() {
        return evaluation.decision(Reason::NotForLegacyKeys);
    }
    let search = &evaluation.search;
    let policies = (evaluation.user_policies())
        .chain(evaluation.key_limit())
        .chain([role.policy()]);
    let allow_by_trust_policy = |named| search.allow([role.policy()], named);
    let reason = search.deny(policies).unwrap_or_else(|| {
        evaluation.within_limit(match allow_by_trust_policy(Named::Directly) {
            Ok(allow) if caller.account.id == role.account => allow,
            _ => both(
                allow_by_trust_policy(Named::ByAccount).unwrap_or_else(Reason::NotTrusted),
                || evaluation.allow_by_identity(),
            ),
        })
    });
    evaluation.decision(reason)
}

/// Evaluates `sts:AssumeRoleWithWebIdentity` or `sts:TagSession` for a verified token of
/// `provider`, which is in the role's account. `conditions` includes the token's claims and tags.
pub fn evaluate_web_identity<'a>(
    provider: &'a str,
    action: &'a str,
    role: TrustedRole<'a>,
    conditions: &'a dyn Conditions,
) -> Decision<'a> {
    let mut evaluation = role.evaluation(action, None, conditions);
    evaluation.search.provider = Some((role.account, provider));
    let search = &evaluation.search;
    let reason = search.deny([role.policy()]).unwrap_or_else(|| {
        (search.allow([role.policy()], Named::Directly)).unwrap_or_else(Reason::NotTrusted)
    });
    evaluation.decision(reason)
}
