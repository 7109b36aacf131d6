//! Protects the audit log's bucket from changes that the server makes without a client's request.
//!
//! Such a change is called a server copy: a write that a replication rule or an import makes.

use holdfast_identity::{CHANGE_AUDIT_LOG, is_change};
use holdfast_metadata::identity::BucketContext;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::OperationKind;

use super::check::Check;
use super::needs::{Need, Scope, action_of};
use crate::request::Request;

/// Refuses a server copy that would change the audit log's bucket. Otherwise anyone who can write
/// to the bucket that is replicated or imported could change the log.
pub(crate) fn check_server_copy(request: &Request, kind: OperationKind) -> Result<(), S3Error> {
    let bucket = request.bucket.as_ref();
    if bucket.is_some_and(|it| it.access.holds_audit_log) && is_change(action_of(kind)) {
        return Err(S3Error::message(
            ErrorCode::AccessDenied,
            "The bucket holds the audit log, so no replication rule or import can change it. Use another bucket for one of them.",
        ));
    }
    Ok(())
}

/// Returns whether a caller who is authorized to change the bucket would still be authorized if it
/// held the audit log.
pub(crate) fn may_change_audit_log(request: &Request, bucket: &BucketContext) -> bool {
    let check = Check::new(request, Some(&bucket.bucket.name), None, None).in_bucket(bucket);
    let need = Need {
        action: CHANGE_AUDIT_LOG,
        scope: Scope::Bucket,
    };
    !request.facts.is_server_copy && (bucket.access.holds_audit_log || check.would_allow(need))
}
