//! Authorization of S3 requests. `holdfast_identity` evaluates policies. This module tells it which
//! actions a request needs, on which resources, and the values of the condition keys.
//!
//! Each check runs as soon as its inputs are known:
//!
//! 1. [`authorize`] uses only the request line and headers (the head). Most refusals happen here.
//! 2. [`authorize_parsed`] checks the source of a copy or rename, and conditions on the request's
//!    document (its XML body).
//! 3. [`authorize_version`] or [`authorize_missing`] is called by the operation that looks up a
//!    version, because the ACL and tags must be those of the version that is served.
//!
//! A refusal tells the client the action and the resource. Its cause, which names the deciding
//! statement, goes only to the log.
//!
//! A past state is a bucket as of a snapshot or an earlier time. A limited key is a root key with a
//! policy, from `holdfast admin key create`. Such keys predate IAM support and keep their original
//! behavior. The module `released_keys` has their additional checks.

mod audit_log;
mod check;
mod conditions;
mod events;
pub(crate) mod explain;
mod facts;
mod held_back;
pub(crate) mod history;
mod kms;
mod needs;
pub(crate) mod passed_denies;
mod past;
mod released_keys;
mod rules;
mod stored;

use holdfast_identity::{Identity, ObjectOwnership};
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::Version;
use holdfast_metadata::snapshots::Point;
use holdfast_s3::address::Target;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::header;
use holdfast_s3::name::{BucketName, ObjectKey, VersionId};
use holdfast_s3::op::{CopyObjectInput, CopySource, Operation, OperationKind, WriteCondition};

use self::check::{Check, VersionLookup, refusal};
use self::needs::{Need, Scope};
use crate::request::Request;

pub(crate) use self::audit_log::{check_server_copy, may_change_audit_log};
pub(crate) use self::events::authorize_events;
pub use self::explain::{Explanation, Question, explain};
pub(crate) use self::facts::Facts;
pub use self::held_back::PendingCopy;
pub use self::history::check_restored_key;
pub(crate) use self::kms::{KeyUse, authorize_key_use, has_key_rights_by_object};
pub use self::needs::action_of;
pub use self::passed_denies::{BypassedDenies, deny_passed_by_fork, passed_denies};
pub use self::past::lost_protection;
pub(crate) use self::rules::{
    EXEMPT_COPIES, RouteRights, as_destination, author_of, authorize_destination,
};
pub(crate) use self::stored::{authorize_inherited, authorize_renamed, authorize_staged};

/// The result of authorizing a request's head, with the checks that remain.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Authorized {
    /// Whether a condition refers to the request's document, which has not been read yet.
    needs_document: bool,
    /// Whether the decision depends on the requested objects, so that the caller may still turn out
    /// to have no access at all.
    pub(crate) is_provisional: bool,
}

/// An object that a request names.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Object<'a> {
    pub(crate) bucket: &'a BucketContext,
    /// The past state from which the object is read.
    pub(crate) point: Option<&'a Point>,
    pub(crate) key: &'a str,
    pub(crate) version_id: Option<&'a str>,
}

impl<'a> Object<'a> {
    /// Returns an object in the current or past state of `bucket` that `name` addresses.
    pub(crate) fn named(
        name: &'a BucketName,
        bucket: &'a BucketContext,
        key: &'a ObjectKey,
        version_id: Option<&'a VersionId>,
    ) -> Self {
        Self {
            bucket,
            point: name.point(),
            key: key.as_str(),
            version_id: version_id.map(VersionId::as_str),
        }
    }
}

/// Refuses a request whose head shows that it is not allowed, or whose bucket does not exist.
pub(crate) fn authorize(request: &Request, target: &Target) -> Result<Authorized, S3Error> {
    let kind = request.facts.operation();
    let version_id = request.facts.version_id();
    let scope = needs::main(kind, version_id).scope;
    let key = target.key().map(ObjectKey::as_str);
    let check = Check::new(
        request,
        target.bucket().map(BucketName::as_str),
        key,
        version_id,
    );
    let check = match (scope, target.bucket(), request.bucket.as_deref()) {
        // A limited key from `holdfast admin key create` may list the buckets within its limit.
        _ if kind == OperationKind::ListBuckets && request.is_legacy_limited_key() => {
            return Ok(Authorized::default());
        }
        (Scope::Account | Scope::NewBucket, ..) | (_, None, _) => check,
        (_, Some(name), None) => return Err(missing_bucket(&check, kind, name)),
        (_, Some(name), Some(bucket)) => check.in_bucket(bucket).at_point(name.point()),
    };
    let needs_document = match (check.operation(kind), check.needed_unread_document()) {
        (Ok(()), _) => false,
        (Err(_), true) => true,
        (Err(denied), false) => return Err(denied),
    };
    let is_owner = request.identity().is_some_and(Identity::is_root)
        && check
            .bucket
            .is_some_and(|bucket| caller_account_owns(request, bucket));
    let authorized = Authorized {
        needs_document,
        is_provisional: matches!(scope, Scope::Version | Scope::EachKey)
            && (needs_document || check.is_provisional.get())
            && !is_owner,
    };
    if let Some(bucket) = check.bucket {
        check_owner(request, header::EXPECTED_BUCKET_OWNER, bucket)?;
    }
    released_keys::check_head(request)?;
    if request.identity().is_none() && request.facts.overrides_response() {
        // Otherwise a link could make a browser render any public object as a web page.
        return Err(S3Error::invalid_request(
            "Request specific response headers cannot be used for anonymous GET requests.",
        ));
    }
    Ok(authorized)
}

/// Runs the checks that need the parsed operation. `Facts::add_document` must already have been
/// called on the request.
pub(crate) fn authorize_parsed(
    request: &Request,
    target: &Target,
    operation: &Operation,
    head_result: Authorized,
) -> Result<(), S3Error> {
    if head_result.needs_document {
        authorize(request, target)?;
    }
    released_keys::check_document(request, operation)?;
    if let Some(source) = copy_source(operation) {
        let version_id = source.version_id.as_ref().map(VersionId::as_str);
        let bucket = authorize_source(request, &source.bucket, &source.key, version_id)?;
        check_owner(request, header::SOURCE_EXPECTED_BUCKET_OWNER, bucket)?;
    }
    if let Operation::RenameObject(rename) = operation {
        let bucket = authorize_source(request, &rename.bucket, &rename.source, None)?;
        let source = Object::named(&rename.bucket, bucket, &rename.source, None);
        let delete = needs::main(OperationKind::DeleteObject, None);
        let if_match = request.facts.header(header::RENAME_SOURCE_IF_MATCH);
        let mut delete_request = request.clone();
        delete_request.facts.if_match = if_match.map(str::to_owned);
        Check::of(&delete_request, source).require(delete)?;
    }
    Ok(())
}

/// Returns the bucket of a copy's source, if it differs from the request's bucket.
pub(crate) fn other_source_bucket<'o>(
    operation: &'o Operation,
    target: &Target,
) -> Option<&'o BucketName> {
    let source = &copy_source(operation)?.bucket;
    (Some(source.as_str()) != target.bucket().map(BucketName::as_str)).then_some(source)
}

/// Checks one key of DeleteObjects or GetObjects as if `kind` had been sent for it.
pub(crate) fn authorize_listed(
    request: &Request,
    kind: OperationKind,
    object: Object<'_>,
) -> Result<(), S3Error> {
    let check = Check::of(request, object);
    check.operation(kind)?;
    if !check.is_provisional.get() {
        request.charge();
    }
    Ok(())
}

/// Refuses GetObjects on a past state as a whole unless at least one of its keys can be allowed.
/// Otherwise the lookup would reveal to every caller whether that state exists.
pub(crate) fn authorize_any_listed<'a>(
    request: &Request,
    objects: impl Iterator<Item = Object<'a>>,
) -> Result<(), S3Error> {
    let mut first_refusal = None;
    for object in objects {
        match authorize_listed(request, OperationKind::GetObject, object) {
            Ok(()) => return Ok(()),
            Err(refusal) => first_refusal = first_refusal.or(Some(refusal)),
        }
    }
    Err(first_refusal.unwrap_or(S3Error::new(ErrorCode::AccessDenied)))
}

/// Checks one key of DeleteObjects, with the condition that the document gives it.
pub(crate) fn authorize_listed_delete(
    request: &Request,
    object: Object<'_>,
    condition: &WriteCondition,
) -> Result<(), S3Error> {
    let if_match = match condition {
        WriteCondition::Always
        | WriteCondition::IfAbsent
        | WriteCondition::Other { if_match: None, .. } => {
            return authorize_listed(request, OperationKind::DeleteObject, object);
        }
        WriteCondition::IfPresent => "*".to_owned(),
        WriteCondition::IfETag(etag) => etag.quoted(),
        WriteCondition::Other { .. } => facts::UNREADABLE.to_owned(),
    };
    let mut request = request.clone();
    request.facts.if_match = Some(if_match);
    authorize_listed(&request, OperationKind::DeleteObject, object)
}

/// Logs why a listed key was refused, because the request's own log line has status 200. Call this
/// only for the first such key.
pub(crate) fn log_refused_key(request: &Request, refusal: &S3Error) {
    let reason = refusal
        .cause()
        .map_or_else(|| refusal.text().to_owned(), ToString::to_string);
    tracing::info!(
        request_id = &*request.id,
        access_key = request.identity().map(|it| it.access_key_id.as_str()),
        code = refusal.code().as_str(),
        reason,
        "a listed key was refused"
    );
}

/// Makes the final decision, on the version that the request's operation has looked up.
pub(crate) fn authorize_version(
    request: &Request,
    object: Object<'_>,
    version: &Version,
) -> Result<(), S3Error> {
    let check = Check::of(request, object).with_stored_version(VersionLookup::Version(version));
    check.operation(needs::operation_for_lookup(request.facts.operation()))?;
    request.charge();
    crate::usage::record_read(request, object);
    Ok(())
}

/// Succeeds if the caller may learn that an object does not exist.
pub(crate) fn authorize_missing(request: &Request, object: Object<'_>) -> Result<(), S3Error> {
    let kind = needs::operation_for_lookup(request.facts.operation());
    let check = Check::of(request, object);
    check.operation(kind)?;
    if request.is_legacy_limited_key() && caller_account_owns(request, object.bucket) {
        return Ok(());
    }
    // With MinIO compatibility, permission to read implies permission to list. That must not apply
    // if the read passed only provisionally, because it depends on the object's ACL or tags.
    let without_minio_rules =
        (request.facts.is_like_minio && check.is_provisional.get()).then(|| {
            let mut without_minio_rules = request.clone();
            without_minio_rules.facts.is_like_minio = false;
            without_minio_rules
        });
    let listing =
        Check::listing(without_minio_rules.as_ref().unwrap_or(request), object).require(Need {
            action: needs::LIST_BUCKET,
            scope: Scope::Bucket,
        });
    // Refuse with the same message as for an object that exists, so that the response does not
    // reveal whether the object exists.
    listing.map_err(|denied| {
        let cause = denied.cause().map(ToString::to_string).unwrap_or_default();
        let reason = format!("the object does not exist, and {cause}");
        check.refuse(needs::main(kind, object.version_id), reason)
    })?;
    request.charge();
    Ok(())
}

/// Returns whether ListBuckets shows every bucket, rather than those that pass [`may_see_bucket`].
pub(crate) fn may_list_all_buckets(request: &Request) -> bool {
    let need = needs::main(OperationKind::ListBuckets, None);
    !request.facts.is_like_minio
        || request.is_legacy_limited_key()
        || Check::new(request, None, None, None).would_allow(need)
}

/// Returns whether the caller's own policies let it list a bucket or get its location.
pub(crate) fn may_see_bucket(request: &Request, name: &str) -> bool {
    let mut check = Check::new(request, Some(name), None, None);
    check.prefix = Some("");
    let kinds = [OperationKind::ListObjects, OperationKind::GetBucketLocation];
    kinds
        .into_iter()
        .any(|kind| check.would_allow(needs::main(kind, None)))
}

/// Returns whether the caller could also run `kind` on this version.
pub(crate) fn would_allow(
    request: &Request,
    kind: OperationKind,
    object: Object<'_>,
    version: &Version,
) -> bool {
    let check = Check::of(request, object).with_stored_version(VersionLookup::Version(version));
    check.would_allow(needs::main(kind, object.version_id))
}

/// Checks a copy that inherits its source's tags. The caller must be allowed to read them on the
/// source and to set them on the destination.
pub(crate) fn authorize_copied_tags(
    request: &Request,
    copy: &CopyObjectInput,
    (from, version): (&BucketContext, &Version),
    to: &BucketContext,
) -> Result<(), S3Error> {
    let source = Object::named(
        &copy.source.bucket,
        from,
        &copy.source.key,
        copy.source.version_id.as_ref(),
    );
    let read = needs::main(OperationKind::GetObjectTagging, source.version_id);
    Check::of(request, source)
        .with_stored_version(VersionLookup::Version(version))
        .require(read)?;
    let mut request_with_tags = request.clone();
    request_with_tags.facts.tags = version.attributes.tags.clone();
    let destination = Object::named(&copy.bucket, to, &copy.key, None);
    Check::of(&request_with_tags, destination).operation(OperationKind::CopyObject)
}

fn authorize_source<'r>(
    request: &'r Request,
    bucket: &BucketName,
    key: &ObjectKey,
    version_id: Option<&str>,
) -> Result<&'r BucketContext, S3Error> {
    let kind = OperationKind::GetObject;
    let check = Check::new(
        request,
        Some(bucket.as_str()),
        Some(key.as_str()),
        version_id,
    );
    let Some(found) = request.bucket_named(bucket) else {
        return Err(missing_bucket(&check, kind, bucket));
    };
    check
        .in_bucket(found)
        .at_point(bucket.point())
        .operation(kind)?;
    Ok(found)
}

const fn copy_source(operation: &Operation) -> Option<&CopySource> {
    match operation {
        Operation::CopyObject(input) => Some(&input.source),
        Operation::UploadPartCopy(input) => Some(&input.source),
        _ => None,
    }
}

/// Returns the error for a missing bucket. It is 404, except that a limited key from
/// `holdfast admin key create` gets 403 for buckets outside its limit.
fn missing_bucket(check: &Check<'_>, kind: OperationKind, name: &BucketName) -> S3Error {
    if check.request.is_legacy_limited_key()
        && let Err(denied) = check.operation(kind)
    {
        return denied;
    }
    S3Error::no_such_bucket(name)
}

fn check_owner(
    request: &Request,
    header: http::HeaderName,
    bucket: &BucketContext,
) -> Result<(), S3Error> {
    let owner = &bucket.access.owner;
    match request.facts.header(header.clone()) {
        Some(expected) if expected != owner.canonical_id && expected != owner.id.to_string() => {
            let reason = format!("{header} does not name the owner, account {}", owner.id);
            Err(refusal("Access Denied".to_owned(), reason))
        }
        _ => Ok(()),
    }
}

fn caller_account_owns(request: &Request, bucket: &BucketContext) -> bool {
    let owns = |caller: &Identity| caller.account.id == bucket.access.owner.id;
    request.identity().is_some_and(owns)
}

pub(crate) fn uses_acls(bucket: &BucketContext) -> bool {
    bucket.access.ownership != ObjectOwnership::BucketOwnerEnforced
}
