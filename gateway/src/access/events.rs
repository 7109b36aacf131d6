//! Authorizes notification rules. Events reveal object keys, so a caller who is denied a listing
//! must not subscribe a webhook to them.
//!
//! A rule's author is the user, role or account that saved it. The author is stored with the rule,
//! so that `holdfast admin status` can check the rule against later Deny statements.

use holdfast_identity::{Conditions, Decision, Identity, Lookup, Principal, Query, arn, evaluate};
use holdfast_metadata::events::{NotificationRule, decode_filter};
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::links::RuleAuthor;
use holdfast_s3::error::S3Error;

use super::check::{Check, refusal};
use super::needs::LIST_BUCKET;
use crate::request::Request;

/// Returns the rule's author, or refuses the rule if a Deny applies to listing its keys. As at AWS,
/// no Allow is needed.
///
/// A denied caller may resubmit the `stored` rules unchanged. The S3 API replaces all rules at
/// once, so a client must send the existing rules along with its own.
pub(crate) fn authorize_events(
    request: &Request,
    author: RuleAuthor,
    bucket: &BucketContext,
    rule: &NotificationRule,
    stored: &[NotificationRule],
) -> Result<Option<RuleAuthor>, S3Error> {
    let check =
        Check::new(request, Some(bucket.bucket.name.as_str()), None, None).in_bucket(bucket);
    let listing = Listing {
        connection: &check,
        bucket,
        rule,
    };
    listing.decide(&request.principal, |decision| {
        if !decision.is_explicit_deny() || request.identity().is_some_and(Identity::is_cluster_root)
        {
            return Ok(Some(author));
        }
        if let Some(same) = stored.iter().find(|it| it.repeats(rule)) {
            return Ok(same.author.clone());
        }
        request.trail.decision(&decision);
        let message = format!(
            "The rule's events would name keys for which {} is denied {LIST_BUCKET}. \
             Narrow the rule's prefix, or save it with a root key.",
            request.principal
        );
        Err(refusal(message, decision.to_string()))
    })
}

/// A hypothetical listing of the keys that a rule selects.
pub(super) struct Listing<'a> {
    pub(super) connection: &'a dyn Conditions,
    pub(super) bucket: &'a BucketContext,
    pub(super) rule: &'a NotificationRule,
}

impl Listing<'_> {
    pub(super) fn decide<T>(
        &self,
        principal: &Principal,
        then: impl FnOnce(Decision<'_>) -> T,
    ) -> T {
        let resource = arn::bucket(&self.bucket.bucket.name);
        let query = Query {
            principal,
            action: LIST_BUCKET,
            resource: &resource,
            bucket: Some(&self.bucket.access),
            object: None,
            conditions: self,
        };
        then(evaluate(&query))
    }
}

impl Conditions for Listing<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        if key == "s3:prefix" {
            let prefix = decode_filter(self.rule.prefix.as_deref().unwrap_or_default());
            return String::from_utf8(prefix)
                .map_or(Lookup::Unknown, |it| Lookup::StartsWith(it.into()));
        }
        Lookup::bucket_tag(&self.bucket.tags, key).unwrap_or_else(|| self.connection.get(key))
    }
}
