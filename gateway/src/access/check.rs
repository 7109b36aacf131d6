//! Evaluates the IAM actions that an operation needs on one bucket or object. A [`Need`] is one
//! such action with the kind of resource that it applies to.
//!
//! Some decisions depend on the stored version's ACL or tags, which are not loaded yet when the
//! request line and headers are checked. Such an action passes provisionally, and is checked again
//! once the version is loaded. Decisions are recorded in the request's `trail`, which collects the
//! details of its audit event.
//!
//! A past state is the bucket as of a snapshot or an earlier time. A request's document is its XML
//! body.

use std::cell::{Cell, OnceCell};

use holdfast_identity::{
    Decision, Identity, ObjectAccess, Outcome, Query, arn, evaluate, evaluate_new_object,
    minio_habits,
};
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::Version;
use holdfast_metadata::snapshots::Point;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::OperationKind;

use super::needs::{self, Need, Scope};
use super::{Object, caller_account_owns, uses_acls};
use crate::request::Request;

/// The authorization of one request on one resource. It also supplies the values of the policies'
/// condition keys, in `conditions.rs`.
pub(super) struct Check<'a> {
    pub(super) request: &'a Request,
    /// `None` if only the caller's own policies apply.
    pub(super) bucket: Option<&'a BucketContext>,
    /// The snapshot or time at which the bucket is read. `None` for its current state.
    point: Option<&'a Point>,
    pub(super) version_id: Option<&'a str>,
    pub(super) stored: VersionLookup<'a>,
    /// The value of `s3:prefix`, if it overrides the request's.
    pub(super) prefix: Option<&'a str>,
    resource: String,
    key: Option<&'a str>,
    /// The scope of the action that is being evaluated.
    pub(super) scope: Cell<Scope>,
    /// Whether a condition needed the request's XML document before that was read.
    pub(super) needed_unread_document: Cell<bool>,
    /// Whether an action passed only provisionally, so that a later check must make the final
    /// decision.
    pub(super) is_provisional: Cell<bool>,
    /// The cached value of `aws:SourceIp`, which a policy may test many times.
    pub(super) source_ip: OnceCell<String>,
}

/// The lookup state of the version that a request names.
#[derive(Clone, Copy)]
pub(super) enum VersionLookup<'a> {
    Unread,
    Missing,
    Version(&'a Version),
}

/// Why a request was refused, for the log.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Denial(String);

/// Builds a 403 with a message for the client and a reason for the log.
pub(super) fn refusal(message: String, reason: String) -> S3Error {
    S3Error::message(ErrorCode::AccessDenied, message).because(Denial(reason))
}

/// Builds the 403 for a decision. If a proxy hides the client address that a policy tests, the
/// message says so.
pub(super) fn denial(request: &Request, decision: &Decision<'_>) -> S3Error {
    let with_note = |text| decision.with_address_note(text, request.facts.unknown_client);
    refusal(
        with_note(decision.client_message()),
        with_note(decision.to_string()),
    )
}

const BACKUP_REFUSAL: &str =
    "the object is a metadata backup, which only unlimited root keys of the first account can read";

impl<'a> Check<'a> {
    pub(super) fn new(
        request: &'a Request,
        bucket: Option<&str>,
        key: Option<&'a str>,
        version_id: Option<&'a str>,
    ) -> Self {
        Self {
            request,
            bucket: None,
            point: None,
            version_id,
            stored: VersionLookup::Unread,
            prefix: None,
            key,
            resource: match (bucket, key) {
                (Some(bucket), Some(key)) => arn::object(bucket, key),
                (Some(bucket), None) => arn::bucket(bucket),
                (None, _) => arn::bucket("*"),
            },
            scope: Cell::new(Scope::Bucket),
            needed_unread_document: Cell::new(false),
            is_provisional: Cell::new(false),
            source_ip: OnceCell::new(),
        }
    }

    pub(super) fn of(request: &'a Request, object: Object<'a>) -> Self {
        let name = object.bucket.bucket.name.as_str();
        Self::new(request, Some(name), Some(object.key), object.version_id)
            .in_bucket(object.bucket)
            .at_point(object.point)
    }

    /// Creates the check for listing the object's bucket with the object's key as the prefix.
    pub(super) fn listing(request: &'a Request, object: Object<'a>) -> Self {
        let name = object.bucket.bucket.name.as_str();
        Self {
            prefix: Some(object.key),
            point: object.point,
            ..Self::new(request, Some(name), None, None).in_bucket(object.bucket)
        }
    }

    pub(super) const fn in_bucket(mut self, bucket: &'a BucketContext) -> Self {
        self.bucket = Some(bucket);
        self
    }

    pub(super) const fn at_point(mut self, point: Option<&'a Point>) -> Self {
        self.point = point;
        self
    }

    pub(super) const fn with_stored_version(mut self, stored: VersionLookup<'a>) -> Self {
        self.stored = stored;
        self
    }

    pub(super) fn resource(&self) -> &str {
        &self.resource
    }

    pub(super) const fn needed_unread_document(&self) -> bool {
        self.needed_unread_document.get()
    }

    /// Requires all actions of an operation.
    pub(super) fn operation(&self, kind: OperationKind) -> Result<(), S3Error> {
        let mut needs_of_operation = needs::all(kind, self.version_id, &self.request.facts);
        needs_of_operation.try_for_each(|need| match need.scope {
            Scope::EachKey => self.require_any_key(need),
            _ => self.require(need),
        })
    }

    /// Requires one action, and on a past state also `holdfast:ReadHistory`. A decision that
    /// depends on the version passes provisionally until the version is read.
    pub(super) fn require(&self, need: Need) -> Result<(), S3Error> {
        self.require_on(need, &self.resource)?;
        match self.point {
            Some(_) => self.require_on(need.on_past_state(), &self.resource),
            None => Ok(()),
        }
    }

    /// Returns whether [`Self::require`] would pass, without recording it in the audit log.
    pub(super) fn would_allow(&self, need: Need) -> bool {
        let allows = |need: Need| {
            self.decide(need, &self.resource, |it| self.passes(it.outcome))
                && self.backup_refusal(need.action, need.scope).is_none()
        };
        allows(need) && (self.point.is_none() || allows(need.on_past_state()))
    }

    fn require_on(&self, need: Need, resource: &str) -> Result<(), S3Error> {
        self.decide(need, resource, |decision| {
            if !decision.is_allowed() && self.is_implied(need, &decision) {
                return Ok(());
            }
            let trail = &self.request.trail;
            trail.decision(&decision);
            if !self.passes(decision.outcome) {
                return Err(denial(self.request, &decision));
            }
            if decision.outcome == Outcome::DependsOnObject {
                self.is_provisional.set(true);
            }
            match self.backup_refusal(need.action, need.scope) {
                Some(reason) => {
                    trail.refusal(need.action, resource, reason.to_owned());
                    Err(refusal(decision.client_message(), reason.to_owned()))
                }
                None => Ok(()),
            }
        })
    }

    /// Returns whether the action needs no Allow, because MinIO compatibility is on and MinIO
    /// grants the action implicitly. An explicit Deny still applies.
    pub(super) fn is_implied(&self, need: Need, decision: &Decision<'_>) -> bool {
        let facts = &self.request.facts;
        facts.is_like_minio
            && !decision.is_explicit_deny()
            && minio_habits::is_implied(need.action, facts.operation().name())
            && !(need.action == needs::PUT_OBJECT_ACL && self.bucket.is_some_and(uses_acls))
    }

    /// Builds the refusal of an action for a reason other than its own evaluation.
    pub(super) fn refuse(&self, need: Need, reason: String) -> S3Error {
        let message = self.decide(need, &self.resource, |it| it.client_message());
        refusal(message, reason)
    }

    /// Returns whether the request may continue to its next check.
    pub(super) const fn passes(&self, outcome: Outcome) -> bool {
        match outcome {
            Outcome::Allowed => true,
            Outcome::DependsOnObject => matches!(self.stored, VersionLookup::Unread),
            Outcome::Denied => false,
        }
    }

    /// Returns the reason if the action is refused regardless of policies and ACLs. Such a refusal
    /// protects metadata backups, which contain all secrets.
    pub(super) fn backup_refusal(&self, action: &str, scope: Scope) -> Option<&'static str> {
        // With this scope, `s3:GetObject` is needed only for a write's ETag condition, which reads
        // no content. Limited keys (root keys with a policy, from `holdfast admin key create`) must
        // remain able to send such writes.
        if scope == Scope::Key {
            return None;
        }
        let key = self.key?.as_bytes();
        let is_guarded = self.bucket?.is_backup(key)
            && ["s3:GetObject", "s3:GetObjectVersion"]
                .iter()
                .any(|read| read.eq_ignore_ascii_case(action))
            && !self
                .request
                .identity()
                .is_some_and(Identity::is_cluster_root);
        is_guarded.then_some(BACKUP_REFUSAL)
    }

    /// Evaluates one action and passes the decision to `then`.
    pub(super) fn decide<T>(
        &self,
        need: Need,
        resource: &str,
        then: impl FnOnce(Decision<'_>) -> T,
    ) -> T {
        self.scope.set(need.scope);
        let stored = match self.stored {
            VersionLookup::Version(version) => version.attributes.access.as_ref(),
            VersionLookup::Unread | VersionLookup::Missing => None,
        };
        let is_access_known =
            need.scope != Scope::Version || !matches!(self.stored, VersionLookup::Unread);
        let default_access = self
            .bucket
            .filter(|bucket| is_access_known && stored.is_none() && uses_acls(bucket))
            .map(|bucket| ObjectAccess::private(bucket.access.owner.clone()));
        let query = Query {
            principal: &self.request.principal,
            action: need.action,
            resource,
            bucket: self.bucket.map(|it| &it.access),
            object: stored.or(default_access.as_ref()),
            conditions: self,
        };
        then(match need.scope {
            Scope::Key => evaluate_new_object(&query),
            _ => evaluate(&query),
        })
    }

    /// Refuses DeleteObjects or GetObjects as a whole if the action can't be allowed on any object
    /// key. The request's document then need not be read.
    fn require_any_key(&self, need: Need) -> Result<(), S3Error> {
        let caller = self.request.identity();
        let name = self
            .resource
            .strip_prefix(arn::S3_PREFIX)
            .unwrap_or_default();
        let may_be_allowed = match (caller.and_then(Identity::legacy_key_policy), self.bucket) {
            (Some(key_policy), _) => key_policy.allows_some_objects(need.action, name),
            (None, Some(bucket)) => {
                let has_rights = caller.is_some_and(|it| it.is_root() || !it.policies.is_empty());
                bucket.access.policy.is_some()
                    || uses_acls(bucket)
                    || (has_rights && caller_account_owns(self.request, bucket))
            }
            (None, None) => false,
        };
        if may_be_allowed {
            self.is_provisional.set(true);
            return Ok(());
        }
        self.require_on(need, &arn::object(name, "*"))
    }
}
