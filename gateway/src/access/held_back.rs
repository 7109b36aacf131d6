//! Stops the replication of an object key if a policy now denies the user who set up the
//! replication access to that key.
//!
//! A route is the set of a bucket's replication rules for one destination bucket. Its author is the
//! user, role or account that saved the rules. The replication task calls this module before it
//! sends a key. Only a Deny that certainly applies stops the key. A Deny that depends on a client's
//! address or on the time is only reported in `holdfast admin status`.

use holdfast_identity::{Identity, arn};
use holdfast_macros::boxed;
use holdfast_metadata::identity::{Author, AuthoredKey, BucketContext};
use holdfast_metadata::links::{LinkRule, RoutePlan, RuleAuthor};
use holdfast_metadata::model::{Encryption, Version, VersionLock};
use holdfast_metadata::{Metadata, MetadataError};

use super::needs::LIST_BUCKET;
use super::rules::{RouteRights, as_destination};
use crate::kms::KmsKeyName;

/// The versions of one key that a replication route is about to send.
#[derive(Debug)]
pub struct PendingCopy<'a> {
    /// The route's rules.
    pub plan: &'a RoutePlan,
    /// The bucket that is replicated.
    pub source: &'a BucketContext,
    /// The region in the ARNs of KMS keys.
    pub region: &'a str,
    /// The key.
    pub key: &'a str,
    /// Each version with the rule that selects it.
    pub versions: Vec<(&'a Version, &'a LinkRule)>,
}

impl PendingCopy<'_> {
    /// Returns why the key must not be replicated, if the author is denied an action needed to copy
    /// one of its versions.
    ///
    /// # Errors
    /// If the metadata can't be read.
    #[boxed]
    pub async fn denial(&self, metadata: &Metadata) -> Result<Option<String>, MetadataError> {
        let (plan, source) = (self.plan, self.source);
        let mut destination = None;
        let author = match &plan.author {
            None => None,
            // The rules were saved with a root key. The destination need not be checked here,
            // because each replicated write evaluates the destination's bucket policy for the
            // account's root.
            Some(RuleAuthor::Account) => Some(Author::from(Identity::root(
                source.access.owner.clone(),
                "",
            ))),
            Some(author) => {
                if plan.destination.link.is_none() {
                    let found = metadata.request_context(None, Some(&plan.destination.bucket));
                    destination = found.await?.bucket.as_deref().map(as_destination);
                }
                metadata.rule_author(source.bucket.id, author).await?
            }
        };
        let rights = RouteRights {
            plan,
            source,
            destination: destination.as_ref(),
            kms_region: None,
            destination_key: None,
        };
        Ok(author.and_then(|author| {
            let mut versions = self.versions.iter();
            versions.find_map(|(version, rule)| self.denial_of(&author, &rights, version, rule))
        }))
    }

    fn denial_of<'r>(
        &self,
        author: &Author,
        rights: &RouteRights<'r>,
        version: &Version,
        rule: &'r LinkRule,
    ) -> Option<String> {
        let key = AuthoredKey {
            author,
            key: self.key,
            tags: Some(&version.attributes.tags),
        };
        let actions = rights.actions_of(rule).into_iter();
        actions
            .filter(|it| is_needed(it.action, version))
            .find_map(|rule_action| {
                let resource = match (rule_action.bucket, &version.attributes.encryption) {
                    (Some(_), _) if rule_action.action == LIST_BUCKET => rule_action.resource,
                    (Some(it), _) => arn::object(&it.bucket.name, self.key),
                    (None, Some(Encryption::Kms(kms))) => {
                        KmsKeyName::of_id(&kms.key_id)?.arn(self.region)
                    }
                    (None, _) => return None,
                };
                key.denial(rule_action.action, &resource, rule_action.bucket)
            })
    }
}

/// Returns whether copying this version needs `action`.
fn is_needed(action: &str, version: &Version) -> bool {
    match action {
        LIST_BUCKET => true,
        "s3:DeleteObject" | "s3:ReplicateDelete" => version.is_delete_marker,
        _ if version.is_delete_marker => false,
        "s3:GetObjectVersion" => !version.is_current,
        "s3:PutObjectRetention" | "s3:PutObjectLegalHold" => version.lock != VersionLock::default(),
        _ if action.ends_with("Tagging") => !version.attributes.tags.is_empty(),
        _ => true,
    }
}
