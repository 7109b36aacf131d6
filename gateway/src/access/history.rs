//! Authorizes reading an object key's history (its deleted and overwritten objects), and restoring
//! objects from that history.
//!
//! A restore runs in a background worker. The worker checks each key as if the requester had sent
//! the equivalent copy or delete. It uses the requester's current policies, and the connection's
//! properties (such as the address) from the original request.

use std::sync::Arc;

use holdfast_identity::{ConditionValues, Conditions, Identity, Lookup, Principal, arn};
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::Encryption;
use holdfast_metadata::snapshots::{DiffEntry, Requester};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::OperationKind;

use super::check::{Check, VersionLookup};
use super::needs;
use super::{Facts, KeyUse, Object, authorize_inherited, authorize_key_use};
use crate::kms::KmsKeyName;
use crate::request::Request;

const REGION: &str = "aws:requestedregion";

/// The condition keys that describe a request's connection and signature.
const CONNECTION_KEYS: [&str; 10] = [
    REGION,
    "aws:referer",
    "aws:securetransport",
    "aws:sourceip",
    "aws:useragent",
    "s3:authtype",
    "s3:signatureage",
    "s3:signatureversion",
    "s3:tlsversion",
    "s3:x-amz-content-sha256",
];

const fn object<'a>(bucket: &'a BucketContext, key: &'a str) -> Object<'a> {
    Object {
        bucket,
        point: None,
        key,
        version_id: None,
    }
}

/// Fails if a Deny keeps the caller from reading the key's history. No Allow on the key is needed,
/// as for a listing.
pub(crate) fn check_history_of(
    request: &Request,
    bucket: &BucketContext,
    key: &str,
) -> Result<(), S3Error> {
    let check = Check::of(request, object(bucket, key));
    let need = needs::main(OperationKind::GetObject, None).on_past_state();
    match check.decide(need, check.resource(), |it| it.is_explicit_deny()) {
        true => check.require(need),
        false => Ok(()),
    }
}

/// Returns whether the caller may run a listing with this prefix.
pub(crate) fn may_list(
    request: &Request,
    kind: OperationKind,
    bucket: &BucketContext,
    prefix: &str,
) -> bool {
    Check::listing(request, object(bucket, prefix)).would_allow(needs::main(kind, None))
}

/// Requires the IAM action of the operation `kind` on the bucket, in addition to the request's own
/// action.
pub(crate) fn authorize_also(
    request: &Request,
    kind: OperationKind,
    bucket: &BucketContext,
) -> Result<(), S3Error> {
    let check = Check::new(request, Some(&bucket.bucket.name), None, None);
    check.in_bucket(bucket).require(needs::main(kind, None))
}

/// Requires `s3:PutObject` on a path. A bucket runs one restore at a time, so a caller who may only
/// read must neither start nor cancel one.
pub(crate) fn authorize_restore_of(
    request: &Request,
    bucket: &BucketContext,
    path: &str,
) -> Result<(), S3Error> {
    Check::of(request, object(bucket, path)).require(needs::main(OperationKind::PutObject, None))
}

/// Returns the caller, and the request's properties that [`check_restored_key`] needs later.
pub(crate) fn requester<'r>(
    request: &'r Request,
    bucket: &BucketContext,
) -> Result<(&'r Arc<Identity>, Requester), S3Error> {
    let Principal::Signed(identity) = &request.principal else {
        return Err(S3Error::message(
            ErrorCode::AccessDenied,
            "A restore needs a signed request.",
        ));
    };
    let check = Check::new(request, None, None, None);
    let value = |key: &str| match check.get(key) {
        Lookup::Absent => None,
        Lookup::One(value) => Some((key.to_owned(), Some(value.into_owned()))),
        _ => Some((key.to_owned(), None)),
    };
    let requester = Requester {
        access_key: identity.access_key_id.clone(),
        bucket: bucket.bucket.name.clone(),
        conditions: CONNECTION_KEYS.into_iter().filter_map(value).collect(),
        is_like_minio: request.facts.is_like_minio,
    };
    Ok((identity, requester))
}

/// Decides whether a requester may restore a key to the past object `entry.from`, or delete the key
/// if `entry.from` is `None`.
///
/// # Errors
/// A message that names the missing permission. It names no user, because other accounts may read a
/// restore's report.
pub fn check_restored_key(
    identity: &Arc<Identity>,
    bucket: &Arc<BucketContext>,
    requester: &Requester,
    now_ms: u64,
    entry: &DiffEntry,
) -> Result<(), String> {
    let mut request = Request::internal("restore", "", Timestamp::from_ms(now_ms));
    (request.principal, request.bucket) = (
        Principal::Signed(Arc::clone(identity)),
        Some(Arc::clone(bucket)),
    );
    request.facts = Facts::bare(OperationKind::StartRestore);
    request.facts.is_like_minio = requester.is_like_minio;
    let region = requester.conditions.get(REGION).and_then(Option::as_deref);
    request.facts.region = region.map(Arc::from);
    let conditions = requester.conditions.iter();
    request.facts.condition_overrides = conditions.fold(
        ConditionValues::default(),
        |all, (key, value)| match value {
            Some(value) => all.with(key, value),
            None => all.with_unknown(key),
        },
    );

    let key = String::from_utf8_lossy(&entry.key);
    let object = object(bucket, &key);
    let denied_for = |right: &'static str| move |_| format!("access denied: it needs {right}");
    let Some(old) = &entry.from else {
        let delete = needs::main(OperationKind::DeleteObject, None);
        return Check::of(&request, object)
            .require(delete)
            .map_err(denied_for(delete.action));
    };
    let read = needs::main(OperationKind::GetObject, None);
    let source = Check::of(&request, object).with_stored_version(VersionLookup::Version(old));
    for need in [read, read.on_past_state()] {
        source.require(need).map_err(denied_for(need.action))?;
    }
    authorize_inherited(&request, object, &old.attributes).map_err(denied_for(
        "s3:PutObject, and the rights to set its tags and ACL",
    ))?;
    if let Some(Encryption::Kms(kms)) = &old.attributes.encryption {
        let name = KmsKeyName::of_id(&kms.key_name).ok_or("its KMS key has no valid name")?;
        let (kms_key, object) = (
            name.arn(region.unwrap_or_default()),
            arn::object(&requester.bucket, &key),
        );
        for usage in [KeyUse::Decrypt, KeyUse::Encrypt] {
            authorize_key_use(&request, usage, &kms_key, &kms.context, Some(&object)).map_err(
                denied_for("kms:Decrypt and kms:GenerateDataKey on its KMS key"),
            )?;
        }
    }
    Ok(())
}
