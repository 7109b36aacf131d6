//! Applies the Denies of a fork's base buckets. A *fork* is a bucket that starts with the objects
//! of another bucket, its *base*. A read of the fork is denied if a Deny applies to the same read
//! of a base, because forking would otherwise bypass that Deny.
//!
//! Writes are not restricted, except for those that *open* the fork or an object: they make it
//! readable in a way that escapes the Deny, for example anonymously.

use super::Evaluation;
use super::search::{NamedPolicy, Search};
use crate::conditions::Context;
use crate::decision::Reason;
use crate::policy::{Effect, Extent, Statement, Truth};
use crate::{BaseBucket, Conditions, Lookup, Outcome, arn};

const READS: [&str; 12] = [
    "s3:GetObject",
    "s3:GetObjectVersion",
    "s3:GetObjectAttributes",
    "s3:GetObjectVersionAttributes",
    "s3:GetObjectTagging",
    "s3:GetObjectVersionTagging",
    "s3:GetObjectAcl",
    "s3:GetObjectVersionAcl",
    "s3:ListBucket",
    "s3:ListBucketVersions",
    "holdfast:ReadHistory",
    "holdfast:ReadChanges",
];
/// Actions that could make the fork public, so that the caller could read it anonymously.
const OPENS_BUCKET: [&str; 2] = ["s3:PutBucketPolicy", "s3:PutBucketAcl"];
/// The reads that a public bucket can allow.
const OPENED_READS: [(&str, Extent); 4] = [
    ("s3:GetObject", Extent::Prefix),
    ("s3:GetObjectVersion", Extent::Prefix),
    ("s3:ListBucket", Extent::Exact),
    ("s3:ListBucketVersions", Extent::Exact),
];
/// Actions that change an object's tags or ACL, and so could make it readable. They are denied on
/// an existing object if the caller is denied reading that object in a base.
pub(super) const OPENS_OBJECT: [&str; 6] = [
    "s3:PutObjectTagging",
    "s3:PutObjectVersionTagging",
    "s3:DeleteObjectTagging",
    "s3:DeleteObjectVersionTagging",
    "s3:PutObjectAcl",
    "s3:PutObjectVersionAcl",
];

/// The request's condition keys, with the base's tags in place of the fork's.
struct BaseConditions<'a> {
    base: &'a BaseBucket,
    request: &'a dyn Conditions,
}

impl Conditions for BaseConditions<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        Lookup::bucket_tag(&self.base.tags, key).unwrap_or_else(|| self.request.get(key))
    }
}

/// The condition keys of a read of any object or prefix.
struct AnyRead<'a>(BaseConditions<'a>);

impl Conditions for AnyRead<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        match key {
            "s3:prefix" | "s3:delimiter" | "s3:versionid" => Lookup::Unknown,
            _ if key.starts_with("s3:existingobjecttag/") => Lookup::Unknown,
            _ => self.0.get(key),
        }
    }
}

impl Search<'_> {
    /// Whether a statement that matches the fork also matches its bases. Only an Allow with
    /// `NotResource` can fail this test. If such an Allow excludes a read of a base, it does not
    /// allow the same read of the fork, nor making the fork public.
    pub(super) fn includes_bases(&self, statement: &Statement, values: &dyn Conditions) -> Truth {
        if statement.effect == Effect::Deny || !statement.resources.is_negated {
            return Truth::Yes;
        }
        let is_action = |name: &&str| name.eq_ignore_ascii_case(self.action);
        if OPENS_BUCKET.iter().any(is_action) {
            let objects = self.bases.iter().map(|base| arn::object(&base.name, ""));
            return Truth::all(
                objects
                    .map(|it| statement.matches_request(self.action, &it, Extent::Prefix, values)),
            );
        }
        if !READS.iter().any(is_action) {
            return Truth::Yes;
        }
        let resources = self.bases.iter().map(|base| self.resource_in(base));
        Truth::all(
            resources.map(|it| statement.matches_request(self.action, &it, self.extent, values)),
        )
    }

    fn resource_in(&self, base: &BaseBucket) -> String {
        match self.resource.split_once('/') {
            Some((_, key)) => arn::object(&base.name, key),
            None => arn::bucket(&base.name),
        }
    }
}

impl<'a> Evaluation<'a> {
    /// Combines the result of the Deny search on the bucket itself with the results for its bases.
    pub(super) fn with_base_denies(&self, bucket_deny: Option<Reason<'a>>) -> Option<Reason<'a>> {
        let bases = self.search.bases.iter();
        let all = bucket_deny
            .into_iter()
            .chain(bases.filter_map(|it| self.inherited_deny(it)));
        all.min_by_key(|it| it.outcome() != Outcome::Denied)
    }

    fn inherited_deny(&self, base: &'a BaseBucket) -> Option<Reason<'a>> {
        if self.is_action(&OPENS_BUCKET) {
            self.caller_specific_read_deny(base)
                .or_else(|| self.deny_in(base, self.search.action))
        } else if self.is_action(&READS) {
            self.deny_in(base, self.search.action)
        } else if self.is_action(&OPENS_OBJECT) {
            self.deny_in(base, "s3:GetObject")
        } else {
            None
        }
    }

    fn policies_in(&self, base: &'a BaseBucket) -> impl Iterator<Item = NamedPolicy<'a>> + use<'a> {
        let bucket_policy = base.policy.as_deref().map(|it| ("the bucket policy", it));
        self.user_policies()
            .chain(self.key_limit())
            .chain(bucket_policy)
    }

    /// Finds a Deny on reading the base that the caller could escape by reading anonymously.
    fn caller_specific_read_deny(&self, base: &'a BaseBucket) -> Option<Reason<'a>> {
        let request = AnyRead(BaseConditions {
            base,
            request: self.search.context.request,
        });
        OPENED_READS.into_iter().find_map(|(action, extent)| {
            let resource = match extent {
                Extent::Prefix => arn::object(&base.name, ""),
                Extent::Exact => arn::bucket(&base.name),
            };
            let search = Search {
                action,
                resource: &resource,
                extent,
                context: Context {
                    request: &request,
                    ..self.search.context
                },
                ..self.search
            };
            Some(Reason::OpensBase(
                search.caller_specific_deny(self.policies_in(base))?,
                &base.name,
            ))
        })
    }

    fn deny_in(&self, base: &'a BaseBucket, action: &str) -> Option<Reason<'a>> {
        let resource = self.search.resource_in(base);
        let request = BaseConditions {
            base,
            request: self.search.context.request,
        };
        let search = Search {
            action,
            resource: &resource,
            context: Context {
                request: &request,
                ..self.search.context
            },
            ..self.search
        };
        Some(match search.deny(self.policies_in(base))? {
            Reason::Deny(cited) | Reason::UnevaluableDeny(cited) | Reason::PartialDeny(cited) => {
                Reason::BaseDeny(cited, &base.name)
            }
            undecided => undecided,
        })
    }
}
