//! Authorizes one action on one resource, by the rules of AWS IAM and S3.
//!
//! 1. A Deny in any policy wins. The only exception is the owner's root key managing the bucket
//!    policy.
//! 2. The key's *limit*, an optional policy that caps what one access key may do, must allow the
//!    request.
//! 3. Within the owner's account, one Allow is enough: the root key, the user's policies, or a
//!    statement or grant that names the user or everyone.
//! 4. From outside that account, the resource must allow the request, and a user also needs an
//!    Allow of their own.
//! 5. Deleting a snapshot or changing the audit log can be allowed only by the caller's own
//!    permissions in the owner's account.

mod acl;
mod audit_log;
mod bases;
mod search;
mod trust;

use self::acl::{AclRight, Target};
pub use self::audit_log::{CHANGE_AUDIT_LOG, is_change};
use self::search::{NamedPolicy, Search};
pub use self::trust::{TrustedRole, evaluate_assume_role, evaluate_web_identity};
use crate::conditions::Context;
use crate::decision::Reason;
use crate::policy::{Extent, Named};
use crate::{
    BucketAccess, Conditions, Decision, Identity, KeyLimit, ObjectAccess, Outcome, Principal, arn,
};

/// One action that a request needs.
#[derive(Clone, Copy)]
pub struct Query<'a> {
    /// The sender of the request.
    pub principal: &'a Principal,
    /// For example `s3:GetObject`.
    pub action: &'a str,
    /// The ARN of the resource, or `*` for an action without one.
    pub resource: &'a str,
    /// The bucket of the resource. With `None`, an S3 resource is assumed to belong to the sender's
    /// account, as for `CreateBucket`.
    pub bucket: Option<&'a BucketAccess>,
    /// The object's owner and ACL, or `None` if the object has not been read. For an object that is
    /// missing or has no stored ACL, pass [`ObjectAccess::private`] of the bucket's owner.
    pub object: Option<&'a ObjectAccess>,
    /// The request's condition keys.
    pub conditions: &'a dyn Conditions,
}

/// Evaluates a query. Allocates only for the conditions and variables of relevant statements.
pub fn evaluate<'a>(query: &Query<'a>) -> Decision<'a> {
    Evaluation::of(query, AclRight::for_action(query.action)).decide()
}

/// Evaluates an action on all resources whose ARNs begin with `query.resource`. One Allow must
/// include them all, and no Deny may apply to any of them.
pub fn evaluate_prefix<'a>(query: &Query<'a>) -> Decision<'a> {
    let mut evaluation = Evaluation::of(query, AclRight::for_action(query.action));
    evaluation.search.extent = Extent::Prefix;
    evaluation.decide()
}

/// Evaluates an action on an object that the same request creates, such as `s3:PutObjectAcl` for an
/// upload with `x-amz-acl`. WRITE on the bucket includes setting the new object's ACL and tags.
pub fn evaluate_new_object<'a>(query: &Query<'a>) -> Decision<'a> {
    let mut evaluation = Evaluation::of(query, AclRight::for_new_object(query.action));
    if evaluation.is_action(&bases::OPENS_OBJECT) {
        evaluation.search.bases = &[];
    }
    evaluation.decide()
}

/// Evaluates an action that involves no bucket, such as those of `iam:` and `admin:`.
pub fn evaluate_identity<'a>(
    identity: &'a Identity,
    action: &'a str,
    resource: &'a str,
    conditions: &'a dyn Conditions,
) -> Decision<'a> {
    let context = Context {
        identity: Some(identity),
        resource_account: Some(identity.account.id),
        request: conditions,
    };
    Evaluation::without_bucket(action, resource, context).decide()
}

struct Evaluation<'a> {
    search: Search<'a>,
    bucket: Option<&'a BucketAccess>,
    object: Option<&'a ObjectAccess>,
    /// The grant that would allow the action, if the bucket uses ACLs.
    acl_right: Option<AclRight>,
}

const BUCKET_POLICY_ACTIONS: [&str; 3] = [
    "s3:GetBucketPolicy",
    "s3:PutBucketPolicy",
    "s3:DeleteBucketPolicy",
];
/// Actions that legacy keys (limited keys from `holdfast admin key create`) may not perform
/// although their `s3:*` matches. These actions are newer than that kind of key, and an upgrade
/// must not give existing keys new rights.
const DENIED_TO_LEGACY_KEYS: [&str; 3] = [
    "s3:PutBucketPolicy",
    "s3:PutBucketWebsite",
    "s3:DeleteBucketWebsite",
];
/// A bucket policy can't allow this action. Otherwise anyone with `s3:*`, which includes writing
/// the bucket policy, could grant it to themselves.
const DELETE_SNAPSHOT: &str = "holdfast:DeleteSnapshot";
const IDENTITY_POLICY_ONLY_ACTIONS: [&str; 2] = [DELETE_SNAPSHOT, CHANGE_AUDIT_LOG];
const KEY_LIMIT: &str = "the key's limit";
const SESSION_POLICY: &str = "the session policy";

impl<'a> Evaluation<'a> {
    fn of(query: &Query<'a>, acl_right: Option<AclRight>) -> Self {
        let identity = query.principal.identity();
        let bucket = query.bucket.filter(|_| is_bucket_action(query.action));
        let owner = (bucket.map(|it| &it.owner)).or(identity.map(|it| &it.account));
        Self {
            search: Search {
                action: query.action,
                resource: query.resource,
                extent: Extent::Exact,
                bases: bucket.map_or(&[], |it| it.bases.as_slice()),
                context: Context {
                    identity,
                    resource_account: owner.map(|owner| owner.id),
                    request: query.conditions,
                },
                provider: None,
            },
            bucket,
            object: query.object,
            acl_right: acl_right.filter(|_| bucket.is_some_and(BucketAccess::uses_acls)),
        }
    }

    const fn without_bucket(action: &'a str, resource: &'a str, context: Context<'a>) -> Self {
        Self {
            search: Search {
                action,
                resource,
                extent: Extent::Exact,
                bases: &[],
                context,
                provider: None,
            },
            bucket: None,
            object: None,
            acl_right: None,
        }
    }

    fn decide(&self) -> Decision<'a> {
        let reason = self
            .fixed_rule()
            .unwrap_or_else(|| self.decide_by_policies());
        self.decision(self.guard_audit_log(reason))
    }

    const fn decision(&self, reason: Reason<'a>) -> Decision<'a> {
        Decision {
            outcome: reason.outcome(),
            identity: self.identity(),
            action: self.search.action,
            resource: self.search.resource,
            reason,
        }
    }

    const fn identity(&self) -> Option<&'a Identity> {
        self.search.context.identity
    }

    fn is_action(&self, names: &[&str]) -> bool {
        let action = self.search.action;
        names.iter().any(|name| name.eq_ignore_ascii_case(action))
    }

    /// Applies the rules that no policy or ACL can override.
    fn fixed_rule(&self) -> Option<Reason<'a>> {
        let (action, resource) = (self.search.action, self.search.resource);
        let manages_bucket_policy = self.is_action(&BUCKET_POLICY_ACTIONS);
        let is_owner_only = manages_bucket_policy || self.is_action(&IDENTITY_POLICY_ONLY_ACTIONS);
        let Some(identity) = self.identity() else {
            return (self.bucket.is_none() || is_owner_only).then_some(Reason::Unsigned);
        };
        if let Some(limit) = identity.legacy_key_policy() {
            if !limit.allows(action, resource) {
                return Some(Reason::OutsideLegacyLimit(limit));
            }
            let removes_policy =
                self.is_action(&["s3:DeleteBucketPolicy"]) && self.bucket_policy().is_some();
            let is_denied_to_legacy_keys = removes_policy || self.is_action(&DENIED_TO_LEGACY_KEYS);
            if is_denied_to_legacy_keys || !belongs_to_service(action, "s3") {
                return Some(Reason::NotForLegacyKeys);
            }
        }
        let account = identity.account.id;
        match self.bucket {
            Some(bucket) if is_owner_only && bucket.owner.id != account => {
                Some(Reason::OwnerAccountOnly)
            }
            Some(_) => (manages_bucket_policy && identity.is_unlimited_root())
                .then_some(Reason::RootManagesPolicy),
            None if belongs_to_service(action, "admin") => {
                (!account.is_first()).then_some(Reason::NotFirstAccount)
            }
            None => arn::account_of(resource)
                .is_some_and(|owner| owner != account)
                .then_some(Reason::OwnerAccountOnly),
        }
    }

    fn decide_by_policies(&self) -> Reason<'a> {
        let all = (self.user_policies())
            .chain(self.key_limit())
            .chain(self.bucket_policy());
        match self.with_base_denies(self.search.deny(all)) {
            None => self.within_limit(self.allow()),
            Some(deny) => both(deny, || self.within_limit(self.allow())),
        }
    }

    fn within_limit(&self, allow: Reason<'a>) -> Reason<'a> {
        match self.key_limit() {
            None => allow,
            limit => both(allow, || {
                (self.search.allow(limit, Named::Directly)).unwrap_or_else(Reason::OutsideKeyLimit)
            }),
        }
    }

    fn allow(&self) -> Reason<'a> {
        let Some(bucket) = self
            .bucket
            .filter(|_| !self.is_action(&IDENTITY_POLICY_ONLY_ACTIONS))
        else {
            return self.allow_by_identity();
        };
        let target = match (self.acl_right, self.object) {
            (Some(AclRight::Object(_)), Some(object)) => Target::object(object),
            (Some(AclRight::Object(_)), None) => return Reason::NeedsObject,
            _ => Target::bucket(bucket),
        };
        let by_resource = |named| {
            either(self.allow_by_bucket_policy(bucket, &target, named), || {
                target.allow(self.acl_right, self.identity(), named, bucket.block)
            })
        };
        match self.identity() {
            None => by_resource(Named::Directly),
            Some(identity) if identity.account.id == target.owner.id => {
                either(self.allow_by_identity(), || by_resource(Named::Directly))
            }
            Some(_) => both(by_resource(Named::ByAccount), || self.allow_by_identity()),
        }
    }

    fn allow_by_identity(&self) -> Reason<'a> {
        if self.identity().is_some_and(Identity::is_root) {
            return Reason::Root;
        }
        let found = self.search.allow(self.user_policies(), Named::Directly);
        found.unwrap_or_else(Reason::NoIdentityAllow)
    }

    fn allow_by_bucket_policy(
        &self,
        bucket: &BucketAccess,
        target: &Target<'a>,
        named: Named,
    ) -> Reason<'a> {
        // The bucket's owner can't give access to an object of another account.
        if target.owner.id != bucket.owner.id {
            return Reason::ForeignObject(target.owner);
        }
        let is_outsider = (self.identity()).is_none_or(|it| it.account.id != bucket.owner.id);
        let is_restricted = bucket.block.restrict_public_buckets && bucket.has_public_policy();
        match self.search.allow(self.bucket_policy(), named) {
            Ok(_) if is_outsider && is_restricted => Reason::Blocked("RestrictPublicBuckets"),
            Ok(reason) => reason,
            Err(near_miss) => Reason::NoResourceAllow(near_miss),
        }
    }

    fn user_policies(&self) -> impl Iterator<Item = NamedPolicy<'a>> + use<'a> {
        let granted = self.identity().into_iter().flat_map(|it| &it.policies);
        granted.map(|policy| (policy.source.as_str(), &*policy.document))
    }

    fn key_limit(&self) -> Option<NamedPolicy<'a>> {
        let identity = self.identity()?;
        match identity.key_limit.as_ref()? {
            KeyLimit::Policy(policy) if identity.is_assumed() => Some((SESSION_POLICY, policy)),
            KeyLimit::Policy(policy) => Some((KEY_LIMIT, policy)),
            KeyLimit::Legacy(_) => None,
        }
    }

    fn bucket_policy(&self) -> Option<NamedPolicy<'a>> {
        Some(("the bucket policy", self.bucket?.policy.as_deref()?))
    }
}

/// Allows only if both results allow, and then returns the reason of `first`.
fn both<'a>(first: Reason<'a>, second: impl FnOnce() -> Reason<'a>) -> Reason<'a> {
    if first.outcome() == Outcome::Denied {
        return first;
    }
    let second = second();
    match second.outcome() {
        Outcome::Allowed => first,
        _ => second,
    }
}

/// Allows if either allows. If both deny, returns the more helpful reason.
fn either<'a>(first: Reason<'a>, second: impl FnOnce() -> Reason<'a>) -> Reason<'a> {
    if first.outcome() == Outcome::Allowed {
        return first;
    }
    let rank = |reason: &Reason<'_>| match reason {
        _ if reason.outcome() == Outcome::Allowed => 4,
        Reason::NeedsObject => 3,
        Reason::Blocked(_) => 2,
        Reason::NoIdentityAllow(Some(_)) => 1,
        _ => 0,
    };
    match (first, second()) {
        (Reason::NoIdentityAllow(None), Reason::NoResourceAllow(near_miss)) => {
            Reason::NoIdentityAllow(near_miss)
        }
        (_, second) if rank(&second) > rank(&first) => second,
        _ => first,
    }
}

/// Whether a bucket policy can name the action. The `holdfast:` actions are Holdfast's own
/// additions to S3, such as those for a bucket's snapshots.
pub(crate) fn is_bucket_action(action: &str) -> bool {
    belongs_to_service(action, "s3") || belongs_to_service(action, "holdfast")
}

pub(crate) fn belongs_to_service(action: &str, service: &str) -> bool {
    let prefix = action.split_once(':').map(|(prefix, _)| prefix);
    prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case(service))
}
