//! Keeps object keys out of responses, if a policy denies the caller `s3:ListBucket` on their
//! bucket.
//!
//! A request for a list of one bucket's keys is refused, because its cursors contain keys too.
//! Other reports keep their rows and counts, and hide the names.

use std::collections::HashMap;
use std::sync::Arc;

use holdfast_identity::{Conditions, Decision, Lookup, Principal, Query, arn, evaluate};
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::{Metadata, MetadataError};

use crate::http::access::{Caller, has_all_rights};
use crate::http::error::AdminError;
use crate::http::route::Reply;

pub(crate) const LIST_BUCKET: &str = "s3:ListBucket";
const HIDDEN: &str = "(hidden: s3:ListBucket is denied)";

impl Caller {
    /// Authorizes a response that can show any key of a bucket. The actions in `needed` must be
    /// allowed for every prefix. `s3:ListBucket` and the actions in `implied` need no Allow, but
    /// must not be denied for any prefix.
    pub(crate) async fn authorize_listing(
        &self,
        metadata: &Metadata,
        name: &str,
        needed: &[&str],
        implied: &[&str],
    ) -> Reply<()> {
        // Root is exempt. It could replace any policy anyway, and it needs previews that show every
        // key.
        if self.identity.is_cluster_root() {
            return Ok(());
        }
        let bucket = metadata.request_context(None, Some(name)).await?.bucket;
        let bucket = bucket.ok_or(MetadataError::NoSuchBucket)?;
        // An administrator also manages the buckets of other accounts.
        let is_administrator = has_all_rights(&self.identity);
        for action in needed.iter().chain(&[LIST_BUCKET]).chain(implied) {
            let needs_allow = needed.contains(action) && !is_administrator;
            self.decide_listing(action, name, Some(&bucket), |decision| {
                if decision.is_explicit_deny() || (needs_allow && !decision.is_allowed()) {
                    self.trail.decision(decision);
                    return Err(self.listing_refusal(name, action));
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    pub(crate) fn listing_refusal(&self, name: &str, action: &str) -> AdminError {
        AdminError::denied(format!(
            "{}: this request can show any key of bucket {name}, so it needs {action} for every \
             prefix; use a key that has this right",
            self.identity.arn()
        ))
    }

    pub(crate) fn key_filter<'a>(&'a self, metadata: &'a Metadata) -> KeyFilter<'a> {
        KeyFilter {
            caller: self,
            metadata,
            denied: HashMap::new(),
        }
    }

    /// Evaluates `action` with an unknown prefix, so that the decision holds for every prefix.
    /// `bucket` is `None` if it has been deleted, and the caller's own Deny statements then still
    /// apply.
    fn decide_listing<T>(
        &self,
        action: &str,
        name: &str,
        bucket: Option<&BucketContext>,
        inspect: impl FnOnce(&Decision<'_>) -> T,
    ) -> T {
        let (principal, resource) = (
            Principal::Signed(Arc::clone(&self.identity)),
            arn::bucket(name),
        );
        let conditions = UnknownPrefixConditions(self, bucket);
        inspect(&evaluate(&Query {
            principal: &principal,
            action,
            resource: &resource,
            bucket: bucket.map(|it| &it.access),
            object: None,
            conditions: &conditions,
        }))
    }
}

/// Hides object keys in one response, and caches the decision for each bucket.
pub(crate) struct KeyFilter<'a> {
    caller: &'a Caller,
    metadata: &'a Metadata,
    denied: HashMap<String, bool>,
}

impl KeyFilter<'_> {
    pub(crate) async fn is_denied(&mut self, name: &str) -> Reply<bool> {
        if self.caller.identity.is_cluster_root() {
            return Ok(false);
        }
        if let Some(is_denied) = self.denied.get(name) {
            return Ok(*is_denied);
        }
        let bucket = self
            .metadata
            .request_context(None, Some(name))
            .await?
            .bucket;
        let is_denied = self
            .caller
            .decide_listing(LIST_BUCKET, name, bucket.as_deref(), |it| {
                it.is_explicit_deny()
            });
        self.denied.insert(name.to_owned(), is_denied);
        Ok(is_denied)
    }

    /// Replaces texts that can name a key of `bucket`, if its listing is denied.
    pub(crate) async fn hide<const N: usize>(
        &mut self,
        bucket: &str,
        texts: [&mut String; N],
    ) -> Reply<()> {
        if self.is_denied(bucket).await? {
            for text in texts {
                HIDDEN.clone_into(text);
            }
        }
        Ok(())
    }
}

struct UnknownPrefixConditions<'a>(&'a Caller, Option<&'a BucketContext>);

impl Conditions for UnknownPrefixConditions<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        match key {
            "s3:prefix" | "s3:delimiter" => Lookup::Unknown,
            "holdfast:servercopy" => Some("false").into(),
            _ => self
                .1
                .and_then(|it| Lookup::bucket_tag(&it.tags, key))
                .unwrap_or_else(|| self.0.get(key)),
        }
    }
}
