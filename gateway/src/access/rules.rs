//! Authorizes replication rules. A rule runs with the permissions of the bucket's owner, so it must
//! be limited to what its author may do.
//!
//! A rule covers objects that don't exist yet, so their attributes and the times of their copies
//! are unknown. The check assumes the worst: a Deny that depends on such a value applies, and an
//! Allow that depends on one does not.
//!
//! A rule's author is the principal that saves it. A route is the set of a bucket's
//! rules for one destination, which is in this store or at a link (a registered external S3
//! service).

use std::sync::Arc;

use holdfast_identity::{
    AccountId, Conditions, Decision, Identity, Lookup, ObjectAccess, Principal, Query, UserKind,
    arn, evaluate, evaluate_prefix,
};
use holdfast_metadata::Metadata;
use holdfast_metadata::identity::{BucketContext, SessionRights};
use holdfast_metadata::links::{LinkRule, Person, RoutePlan, RuleAuthor};
use holdfast_metadata::model::BucketLock;
use holdfast_s3::error::{ErrorCode, S3Error};

use super::caller_account_owns;
use super::check::{Check, refusal};
use crate::audit::Trail;
use crate::ops::metadata_failure;
use crate::request::Request;

pub(crate) const EXEMPT_COPIES: &str = r#"To exempt replication from a Deny, add the condition "Bool": {"holdfast:ServerCopy": "false"} to it."#;

/// Requires permission to name the ARN `destination` in a rule. Only a policy of a caller in the
/// bucket's own account can allow it.
pub(crate) fn authorize_destination(
    request: &Request,
    bucket: &BucketContext,
    destination: &str,
) -> Result<(), S3Error> {
    let conditions = Check::new(request, None, None, None);
    let decision = evaluate(&Query {
        principal: &request.principal,
        action: "holdfast:ReplicateTo",
        resource: destination,
        bucket: None,
        object: None,
        conditions: &conditions,
    });
    request.trail.decision(&decision);
    if !decision.is_allowed() {
        return Err(refusal(decision.client_message(), decision.to_string()));
    }
    if !caller_account_owns(request, bucket) {
        let message = "Only the bucket's own account can replicate it to another bucket.";
        return Err(S3Error::message(ErrorCode::AccessDenied, message));
    }
    Ok(())
}

/// Returns a copy of a destination bucket against which a rule's author is checked. The copy's
/// policy lacks the encryption requirements, because those are enforced when each replica is
/// written.
pub(crate) fn as_destination(bucket: &BucketContext) -> BucketContext {
    let mut bucket = bucket.clone();
    if let Some(policy) = &mut bucket.access.policy {
        *policy = Arc::new(policy.without_encryption_requirements());
    }
    bucket
}

/// A bucket's rules for one destination, with the settings that determine which permissions they
/// use.
pub(crate) struct RouteRights<'a> {
    pub(crate) plan: &'a RoutePlan,
    pub(crate) source: &'a BucketContext,
    /// `None` if the destination is at a link.
    pub(crate) destination: Option<&'a BucketContext>,
    /// The region in the ARNs of KMS keys; `None` without a key service.
    pub(crate) kms_region: Option<&'a str>,
    /// The ARN of the destination's default KMS key.
    pub(crate) destination_key: Option<String>,
}

/// An action that a rule performs.
pub(super) struct RuleAction<'a> {
    pub(super) action: &'static str,
    /// The resource's ARN. A final `*` stands for any text.
    pub(super) resource: String,
    pub(super) bucket: Option<&'a BucketContext>,
    /// If false, the action accompanies another action and needs no Allow. Only a Deny refuses it.
    needs_allow: bool,
    rule: &'a LinkRule,
}

impl<'a> RouteRights<'a> {
    /// Refuses rules that would do more than the caller may.
    pub(crate) fn authorize(mut self, request: &Request, trail: &Trail) -> Result<(), S3Error> {
        let is_root = request.identity().is_some_and(Identity::is_unlimited_root);
        // A policy can exempt the server's own copies from a Deny. Only root gets that exemption
        // here, or a user could bypass the Deny by saving a rule.
        let mut as_author = request.clone();
        as_author.facts.is_server_copy = is_root;
        as_author.facts.is_secure |= is_root;
        // For root, the destination need not be checked now, because each replicated write
        // evaluates the destination's bucket policy for the account's root.
        self.destination.take_if(|_| is_root);
        let conditions = Check::new(&as_author, None, None, None);
        for rule_action in self.actions() {
            rule_action.decide(&request.principal, &conditions, |decision| {
                if decision.is_allowed() || !(rule_action.needs_allow || decision.is_explicit_deny()) {
                    return Ok(());
                }
                let (action, resource, reason) = (rule_action.action, &rule_action.resource, decision.explanation());
                trail.refusal(action, resource, reason.clone());
                let advice = if is_root {
                    format!("{reason}. {EXEMPT_COPIES}")
                } else if rule_action.bucket.is_none() && resource.ends_with('*') {
                    "Set SseKmsEncryptedObjects to Disabled, or save the rule with a root key.".to_owned()
                } else {
                    "Get that right, narrow the rule's filter, or save the rule with a root key.".to_owned()
                };
                let message = format!(
                    "The replication rule would perform {action} on {resource}, which is more than {} may do. {advice}",
                    request.principal
                );
                Err(refusal(message, format!("{action} on {resource} is denied: {reason}")))
            })?;
        }
        Ok(())
    }

    pub(super) fn actions(&self) -> impl Iterator<Item = RuleAction<'a>> {
        let enabled = self.plan.rules.iter().filter(|it| !it.is_disabled);
        enabled.flat_map(|rule| self.actions_of(rule))
    }

    pub(super) fn actions_of(&self, rule: &'a LinkRule) -> Vec<RuleAction<'a>> {
        let mut actions = Vec::new();
        let mut add = |(bucket, resource): &(_, String),
                       needing_allow: &[&'static str],
                       implied: &[&'static str]| {
            actions.extend(
                needing_allow
                    .iter()
                    .chain(implied)
                    .map(|action| RuleAction {
                        action,
                        resource: resource.clone(),
                        bucket: *bucket,
                        needs_allow: needing_allow.contains(action),
                        rule,
                    }),
            );
        };
        let objects =
            |it: &'a BucketContext| (Some(it), arn::object(&it.bucket.name, &rule.prefix) + "*");
        let (source, source_objects) = (&self.source.bucket, objects(self.source));
        add(
            &source_objects,
            &["s3:GetObject"],
            &["s3:GetObjectVersion", "s3:GetObjectVersionForReplication"],
        );
        add(
            &source_objects,
            &[],
            &["s3:GetObjectTagging", "s3:GetObjectVersionTagging"],
        );
        add(
            &(source_objects.0, arn::bucket(&source.name)),
            &[],
            &["s3:ListBucket"],
        );
        if rule.from_ms.is_none() {
            add(&source_objects, &["s3:GetObjectVersion"], &[]);
        }
        if let Some(destination_objects) = self.destination.map(objects) {
            add(
                &destination_objects,
                &["s3:PutObject"],
                &[
                    "s3:ReplicateObject",
                    "s3:PutObjectTagging",
                    "s3:PutObjectVersionTagging",
                ],
            );
            if rule.deletes_from_ms.is_some() {
                add(
                    &destination_objects,
                    &["s3:DeleteObject"],
                    &["s3:ReplicateDelete"],
                );
            }
            if !matches!(source.object_lock, BucketLock::Off) {
                add(
                    &destination_objects,
                    &["s3:PutObjectRetention", "s3:PutObjectLegalHold"],
                    &[],
                );
            }
        }
        if let Some(key) = &self.destination_key {
            add(&(None, key.clone()), &["kms:GenerateDataKey"], &[]);
        }
        if rule.skips_kms {
            return actions;
        }
        // The writer of each object chooses its KMS key, so any key may be used.
        let any_kms_key = (None, "arn:aws:kms:*".to_owned());
        add(&any_kms_key, &[], &["kms:Decrypt"]);
        if let Some(region) = self.kms_region {
            let account_keys = (None, kms_keys_of(source.owner, region));
            add(&account_keys, &["kms:Decrypt"], &[]);
            if self.destination.is_some() && self.destination_key.is_none() {
                add(&account_keys, &["kms:GenerateDataKey"], &[]);
                add(&any_kms_key, &[], &["kms:GenerateDataKey"]);
            }
        }
        actions
    }
}

/// Returns the caller as the author of a rule.
pub(crate) async fn author_of(
    request: &Request,
    metadata: &Metadata,
) -> Result<RuleAuthor, S3Error> {
    let Some(Identity {
        user: Some(user),
        access_key_id,
        ..
    }) = request.identity()
    else {
        return Ok(RuleAuthor::Account);
    };
    let subject = match &user.kind {
        UserKind::Iam => return Ok(RuleAuthor::User(user.id.clone())),
        UserKind::Role { .. } => return Ok(RuleAuthor::Role(user.id.clone())),
        UserKind::Federated { subject, .. } => subject.clone(),
    };
    if !metadata.is_upgraded().await.map_err(metadata_failure)? {
        return Err(S3Error::invalid_request(
            "A signed-in person can save rules once the upgrade of the store is finished. Until then, use the key of a user or role.",
        ));
    }
    let session = metadata.session(access_key_id).await;
    let rights = session.map_err(metadata_failure)?.map(|it| it.rights);
    let Some(SessionRights::Groups { groups, .. }) = rights else {
        let message = "Your session has ended. Sign in again.";
        return Err(S3Error::message(ErrorCode::AccessDenied, message));
    };
    Ok(RuleAuthor::Person(Box::new(Person {
        provider_id: user.id.clone(),
        subject,
        groups,
    })))
}

/// Returns the ARN pattern of an account's KMS keys. Key names begin with the account's id, except
/// in the first account, which is the operator's.
fn kms_keys_of(account: AccountId, region: &str) -> String {
    match account.is_first() {
        true => format!("arn:aws:kms:{region}:{account}:key/*"),
        false => format!("arn:aws:kms:{region}:{account}:key/{account}-*"),
    }
}

impl RuleAction<'_> {
    /// Evaluates this action. `connection` supplies the condition keys that are the same for all
    /// objects.
    pub(super) fn decide<T>(
        &self,
        principal: &Principal,
        connection: &dyn Conditions,
        then: impl FnOnce(Decision<'_>) -> T,
    ) -> T {
        let bucket = self.bucket.map(|it| &it.access);
        let private = bucket.map(|it| ObjectAccess::private(it.owner.clone()));
        let prefix = self.resource.strip_suffix('*');
        let conditions = self.conditions(connection);
        let query = Query {
            principal,
            action: self.action,
            resource: prefix.unwrap_or(&self.resource),
            bucket,
            object: private.as_ref(),
            conditions: &conditions,
        };
        then(match prefix {
            Some(_) => evaluate_prefix(&query),
            None => evaluate(&query),
        })
    }

    pub(super) fn conditions<'c>(&'c self, connection: &'c dyn Conditions) -> AnyObject<'c> {
        AnyObject {
            rule_action: self,
            connection,
        }
    }
}

/// The condition keys for any object that a rule selects.
pub(super) struct AnyObject<'a> {
    rule_action: &'a RuleAction<'a>,
    connection: &'a dyn Conditions,
}

impl Conditions for AnyObject<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        const WRITE_KEY_PREFIXES: [&str; 6] = [
            "s3:requestobjecttag",
            "s3:object-lock-",
            "s3:objectcreationoperation",
            "s3:x-amz-server-side-encryption",
            "s3:x-amz-storage-class",
            "s3:x-amz-website-redirect-location",
        ];
        let RuleAction {
            action,
            rule,
            bucket,
            ..
        } = self.rule_action;
        if let Some(tag) = bucket.and_then(|it| Lookup::bucket_tag(&it.tags, key)) {
            return tag;
        }
        let is_read = action.starts_with("s3:Get");
        if let Some(tag) = key
            .strip_prefix("s3:existingobjecttag/")
            .filter(|_| is_read)
        {
            return rule
                .tags
                .get(tag)
                .map_or(Lookup::Unknown, |it| Lookup::One(it.into()));
        }
        let is_kms_action = action.starts_with("kms:");
        match key {
            "aws:currenttime" | "aws:epochtime" => Lookup::Unknown,
            "s3:versionid" if is_read => Lookup::Unknown,
            "s3:prefix" if *action == "s3:ListBucket" => {
                Lookup::StartsWith(rule.prefix.as_str().into())
            }
            // The headers of the request that saves the rule don't apply to the rule's copies.
            "s3:if-match" | "s3:if-none-match" | "holdfast:commitmode" | "holdfast:readmode" => {
                Lookup::Absent
            }
            "holdfast:ingroup" => Some("false").into(),
            "aws:viaawsservice" if is_kms_action => Some("true").into(),
            "kms:viaservice" if is_kms_action => match self.connection.get("aws:requestedregion") {
                Lookup::One(region) => Some(format!("s3.{region}.amazonaws.com")).into(),
                undecided => undecided,
            },
            _ if is_kms_action && key.starts_with("aws:calledvia") => {
                Some("s3.amazonaws.com").into()
            }
            _ if is_kms_action && key.starts_with("kms:") => Lookup::Unknown,
            _ if action.starts_with("s3:Put")
                && WRITE_KEY_PREFIXES.iter().any(|it| key.starts_with(it)) =>
            {
                Lookup::Unknown
            }
            _ => self.connection.get(key),
        }
    }
}
