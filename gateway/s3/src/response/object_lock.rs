//! The responses that report a version's retention and legal hold.

use http::Response;

use super::{ResponseBody, document};
use crate::error::{ErrorCode, S3Error};
use crate::op::ObjectLock;
use crate::xml::object_lock::{legal_hold_document, retention_document};

/// The response of GetObjectRetention.
///
/// # Errors
/// `NoSuchObjectLockConfiguration` if the version has no retention.
pub fn get_object_retention(lock: &ObjectLock) -> Result<Response<ResponseBody>, S3Error> {
    let retention = lock.retention.ok_or_else(not_locked)?;
    Ok(document(retention_document(&retention)))
}

/// The response of GetObjectLegalHold.
///
/// # Errors
/// `NoSuchObjectLockConfiguration` if no legal hold was ever set on the version.
pub fn get_object_legal_hold(lock: &ObjectLock) -> Result<Response<ResponseBody>, S3Error> {
    let hold = lock.legal_hold.ok_or_else(not_locked)?;
    Ok(document(legal_hold_document(hold)))
}

const fn not_locked() -> S3Error {
    S3Error::new(ErrorCode::NoSuchObjectLockConfiguration)
}
