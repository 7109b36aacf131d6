//! Maps the errors of the metadata and the data path to S3's codes.
//!
//! The message gives a short reason that a client can act on, such as too few drives. It never names a
//! drive, a node or a host: those go to the request's log line as the error's cause.

use std::error::Error as StdError;

use holdfast_erasure::{GetError, PutError};
use holdfast_metadata::model::OverQuota;
use holdfast_metadata::objects::groups::MAX_GROUP_WRITES;
use holdfast_metadata::snapshots::HistoryError;
use holdfast_metadata::{ErrorKind, MAY_HAVE_TAKEN_EFFECT, MetadataError};
use holdfast_net::server::AbortReason;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::{BucketName, ObjectKey, UploadId, VersionId};
use holdfast_types::{Drive, FailureDomain, Layout, Region};

use crate::metrics::PutFailure;
use crate::outcomes::Provoked;

/// The resource that a request refers to. Its names appear in error details.
#[derive(Debug, Clone, Copy)]
pub(super) struct Target<'a> {
    bucket: &'a BucketName,
    key: Option<&'a ObjectKey>,
    version: Option<&'a VersionId>,
    upload: Option<&'a UploadId>,
}

impl<'a> Target<'a> {
    /// Returns the object's ARN, if the target has a key.
    pub(super) fn object_arn(&self) -> Option<String> {
        self.key
            .map(|key| holdfast_identity::arn::object(self.bucket.as_str(), key.as_str()))
    }

    /// Creates a target for a bucket.
    pub(super) const fn bucket(bucket: &'a BucketName) -> Self {
        Self {
            bucket,
            key: None,
            version: None,
            upload: None,
        }
    }

    /// Creates a target for an object.
    pub(super) const fn object(
        bucket: &'a BucketName,
        key: &'a ObjectKey,
        version: Option<&'a VersionId>,
    ) -> Self {
        Self {
            bucket,
            key: Some(key),
            version,
            upload: None,
        }
    }

    /// Creates a target for a multipart upload.
    pub(super) const fn upload(
        bucket: &'a BucketName,
        key: &'a ObjectKey,
        upload: &'a UploadId,
    ) -> Self {
        Self {
            bucket,
            key: Some(key),
            version: None,
            upload: Some(upload),
        }
    }

    /// Converts a metadata error about this target to an S3 error.
    pub(super) fn error(&self, error: MetadataError) -> S3Error {
        match error {
            MetadataError::NoSuchBucket => S3Error::no_such_bucket(self.bucket),
            MetadataError::NoSuchKey => match self.key {
                Some(key) => S3Error::no_such_key(key),
                None => S3Error::new(ErrorCode::NoSuchKey),
            },
            MetadataError::NoSuchVersion => match (self.key, self.version) {
                (Some(key), Some(version)) => S3Error::no_such_version(key, version),
                _ => S3Error::new(ErrorCode::NoSuchVersion),
            },
            MetadataError::NoSuchUpload => match self.upload {
                Some(upload) => S3Error::no_such_upload(upload),
                None => S3Error::new(ErrorCode::NoSuchUpload),
            },
            MetadataError::NoSuchGroup => S3Error::new(ErrorCode::NoSuchGroup),
            MetadataError::GroupFull => {
                S3Error::invalid_request(format!("A group has at most {MAX_GROUP_WRITES} writes."))
            }
            MetadataError::GroupWrite { key, cause } => self
                .error(*cause)
                .with("Key", String::from_utf8_lossy(&key).into_owned()),
            MetadataError::TokenReused => S3Error::new(ErrorCode::IdempotencyParameterMismatch),
            MetadataError::Lost => S3Error::new(ErrorCode::ObjectLost),
            MetadataError::Confined => S3Error::message(
                ErrorCode::AccessDenied,
                "This bucket is confined to other regions.",
            ),
            MetadataError::BucketExists => self.bucket_error(ErrorCode::BucketAlreadyOwnedByYou),
            MetadataError::BucketNotEmpty => self.bucket_error(ErrorCode::BucketNotEmpty),
            MetadataError::PreconditionFailed { condition } => {
                S3Error::precondition_failed(condition)
            }
            MetadataError::ChangedDuringUpload => {
                S3Error::new(ErrorCode::ConditionalRequestConflict)
            }
            MetadataError::Locked => S3Error::message(
                ErrorCode::AccessDenied,
                "Access Denied because object protected by object lock.",
            ),
            MetadataError::NoObjectLock => no_object_lock(),
            MetadataError::OverQuota(over) => over_quota(over),
            MetadataError::VersioningNotEnabled => S3Error::message(
                ErrorCode::InvalidBucketState,
                "Versioning must be 'Enabled' on the bucket to apply a Object Lock configuration",
            ),
            MetadataError::HasObjectLock => S3Error::message(
                ErrorCode::InvalidBucketState,
                "An Object Lock configuration is present on this bucket, so the versioning state \
                 cannot be changed.",
            ),
            MetadataError::SourceChanged | MetadataError::PlainParts(_) => provoked(
                "Concurrent writes kept changing the data that this request reads. Please retry.",
            ),
            MetadataError::Fenced => provoked("The write timed out and was aborted. Please retry."),
            MetadataError::Overtaken => provoked(
                "The write was delayed, and a request that arrived later has changed the key. Retry if it still applies.",
            ),
            MetadataError::DrivesRemoved => {
                unavailable("A drive was removed during the write. Please retry.").because(error)
            }
            MetadataError::KeyRetired => {
                unavailable("A master key was replaced during the write. Please retry.")
                    .because(error)
            }
            MetadataError::Unavailable(_)
            | MetadataError::OutcomeUnknown(_)
            | MetadataError::Abandoned
            | MetadataError::KeyBusy
            | MetadataError::StaleContext
            | MetadataError::Secret(_) => metadata_failure(error),
            MetadataError::Refused(refusal) => super::bucket::public_access::refusal(&refusal),
            MetadataError::History(error) => self.history_error(&error),
            MetadataError::Conflict(message) => {
                S3Error::message(ErrorCode::InvalidBucketState, message)
                    .with("BucketName", self.bucket.to_string())
            }
            MetadataError::NoSpace(_) => unavailable(crate::outcomes::METADATA_FULL).because(error),
            MetadataError::NotFound(_)
            | MetadataError::Exists(_)
            | MetadataError::IamConflict
            | MetadataError::LeaseLost(_)
            | MetadataError::Database(_)
            | MetadataError::Corrupt(_) => S3Error::internal(error),
        }
    }

    /// Like [`Self::error`], for a request that manages a snapshot.
    pub(super) fn snapshot_error(&self, error: MetadataError) -> S3Error {
        match error {
            MetadataError::History(missing @ HistoryError::NoSuchSnapshot { .. }) => {
                S3Error::message(ErrorCode::NoSuchSnapshot, missing.to_string())
            }
            other => self.error(other),
        }
    }

    fn history_error(&self, error: &HistoryError) -> S3Error {
        let code = match error {
            // Clients give up on `NoSuchBucket`. They could mistake a 404 with an unknown code for
            // a missing key.
            HistoryError::NoSuchSnapshot { .. } | HistoryError::OutsideWindow(_) => {
                ErrorCode::NoSuchBucket
            }
            HistoryError::SnapshotExists { .. } => ErrorCode::SnapshotAlreadyExists,
            HistoryError::Locked { .. } => ErrorCode::AccessDenied,
            HistoryError::Invalid(_) => ErrorCode::InvalidArgument,
            HistoryError::CursorTooOld => ErrorCode::CursorTooOld,
            HistoryError::Full => ErrorCode::QuotaExceeded,
        };
        S3Error::message(code, error.to_string()).with("BucketName", self.bucket.to_string())
    }

    fn bucket_error(&self, code: ErrorCode) -> S3Error {
        S3Error::new(code).with("BucketName", self.bucket.as_str())
    }
}

/// Converts a metadata error that concerns no particular bucket or object.
pub fn metadata_failure(error: MetadataError) -> S3Error {
    match error {
        MetadataError::Unavailable(_) | MetadataError::Abandoned | MetadataError::StaleContext => {
            unavailable("The metadata store is unavailable. Please retry.").because(error)
        }
        MetadataError::OutcomeUnknown(_) => unavailable(MAY_HAVE_TAKEN_EFFECT).because(error),
        MetadataError::KeyBusy => {
            S3Error::slow_down(AbortReason::DatabaseBusy, &error.to_string(), 1)
        }
        MetadataError::Secret(_) => {
            let message = format!("Not authenticated: {error}.");
            S3Error::message(ErrorCode::ServiceUnavailable, message).because(error)
        }
        other => S3Error::internal(other),
    }
}

/// Adjusts the error of a request that has, or may have, committed a transaction. If the metadata
/// became unavailable after that, the message says that the request may have taken effect. Other
/// errors stay unchanged: they can follow only preparatory commits, not the commit that applies the
/// request.
pub(super) fn after_commit(error: S3Error) -> S3Error {
    let cause = error
        .source()
        .and_then(|it| it.downcast_ref::<MetadataError>());
    match cause.filter(|it| it.kind() == ErrorKind::Unavailable) {
        Some(cause) => unavailable(MAY_HAVE_TAKEN_EFFECT).because(cause.clone()),
        None => error,
    }
}

/// Whether a request that failed with this error may still have changed something.
pub(crate) fn may_have_taken_effect(error: &S3Error) -> bool {
    error.text() == MAY_HAVE_TAKEN_EFFECT
}

/// Returns the 400 error for a bucket without Object Lock.
pub(super) fn no_object_lock() -> S3Error {
    S3Error::invalid_request("Bucket is missing Object Lock Configuration")
}

/// Returns the quota error. Its status is 403, because a retry can't succeed until something is
/// deleted.
pub(super) fn over_quota(over: OverQuota) -> S3Error {
    let OverQuota { of, what, limit } = over;
    let message =
        format!("The quota of the {of} does not allow this request: at most {limit} {what}.");
    S3Error::message(ErrorCode::QuotaExceeded, message)
        .with("QuotaOf", what)
        .with("Quota", limit.to_string())
}

/// Returns a 503 error with a reason. Clients retry it automatically.
pub fn unavailable(reason: impl Into<std::borrow::Cow<'static, str>>) -> S3Error {
    S3Error::message(ErrorCode::ServiceUnavailable, reason)
}

/// Like [`unavailable`], for a condition that a client can cause, such as conflicting writes. The
/// status report does not count this error as a failure of the store.
pub fn provoked(reason: impl Into<String>) -> S3Error {
    let reason = reason.into();
    unavailable(reason.clone()).because(Provoked(reason))
}

/// Returns the 500 error for a corrupt row or internal value.
pub(super) fn corrupt(cause: impl StdError + Send + Sync + 'static) -> S3Error {
    S3Error::internal(cause)
}

/// Returns the metric label for a failed commit.
pub(super) fn commit_failure(error: &MetadataError) -> PutFailure {
    match error {
        MetadataError::OutcomeUnknown(_)
        | MetadataError::Unavailable(_)
        | MetadataError::NoSpace(_) => PutFailure::Metadata,
        _ if error.kind() == ErrorKind::Corrupt => PutFailure::Internal,
        _ => PutFailure::Refused,
    }
}

/// Converts a failed data write to a metric label and an S3 error.
pub(super) fn put_error(error: PutError<S3Error>) -> (PutFailure, S3Error) {
    match error {
        PutError::Body(error) => (PutFailure::Body, error),
        PutError::LengthMismatch { .. } => (
            PutFailure::Body,
            S3Error::new(ErrorCode::IncompleteBody).closing(),
        ),
        PutError::Busy(busy) => (
            PutFailure::Busy,
            S3Error::new(ErrorCode::SlowDown).because(busy),
        ),
        PutError::TooFewDrives(shortage) => {
            let message = if shortage.full > 0 {
                store_full_message(shortage.full)
            } else if shortage.eligible >= shortage.needed {
                unprotected_message(shortage.layout, shortage.protect)
            } else {
                format!(
                    "Not enough drives{}: a write with layout {} needs {}, and {} are available.",
                    match shortage.class.is_default() {
                        true => String::new(),
                        false => format!(" of class {}", shortage.class),
                    },
                    shortage.layout,
                    shortage.needed,
                    shortage.eligible
                )
            };
            (PutFailure::Quorum, drives_failed(message).because(shortage))
        }
        PutError::Quorum(quorum_error) => {
            let reasons = quorum_error.reasons.iter();
            let full_drives = reasons.filter(|it| it.reason.contains(Drive::FULL)).count();
            let message = if full_drives > 0
                && quorum_error.durable + full_drives >= quorum_error.needed
            {
                store_full_message(full_drives)
            } else if quorum_error.durable >= quorum_error.needed {
                unprotected_message(quorum_error.layout, quorum_error.protect)
            } else {
                format!(
                    "Drives failed during the write: layout {} needs {} fragments, and {} were written. Please retry.",
                    quorum_error.layout, quorum_error.needed, quorum_error.durable
                )
            };
            (
                PutFailure::Quorum,
                drives_failed(message).because(quorum_error),
            )
        }
        bug @ (PutError::Empty | PutError::Layout(_)) => {
            (PutFailure::Internal, S3Error::internal(bug))
        }
    }
}

fn store_full_message(drives: usize) -> String {
    format!(
        "The store is full: {drives} drives have no space or no inodes for this object. Deleting objects frees space \
         within minutes, unless a metadata backup retains it: see `holdfast admin metadata backups list`."
    )
}

/// Returns the message for a write that has enough drives, but too many of them in one node or
/// zone.
fn unprotected_message(layout: Layout, protect: FailureDomain) -> String {
    let domain = match protect {
        FailureDomain::Drive => "drive",
        FailureDomain::Node => "node",
        FailureDomain::Zone => "zone",
    };
    format!(
        "Too few {domain}s are available: the storage policy requires a write with layout {layout} to \
         survive the loss of any one {domain}."
    )
}

fn drives_failed(message: String) -> S3Error {
    S3Error::message(ErrorCode::ServiceUnavailable, message)
}

/// Converts a failed data read to an S3 error.
pub(super) fn get_error(error: GetError) -> S3Error {
    match error {
        GetError::Busy(busy) => S3Error::new(ErrorCode::SlowDown).because(busy),
        GetError::Unavailable { have, need, .. } => drives_failed(format!(
            "The object is unavailable: {need} fragments are needed, and {have} are readable."
        ))
        .because(error),
        bug @ (GetError::Range { .. } | GetError::Placement(_)) => S3Error::internal(bug),
    }
}

/// Returns the 503 error for data that none of its regions can serve.
pub(super) fn unavailable_in(regions: &[Region]) -> S3Error {
    let names: Vec<&str> = regions.iter().map(Region::as_str).collect();
    let noun = if names.len() == 1 {
        "region"
    } else {
        "regions"
    };
    drives_failed(format!(
        "The object is unavailable: its data is stored only in {noun} {}, where too few fragments are reachable. \
         Please retry later.",
        names.join(" and ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_few_drives_error_names_the_cause() {
        let message = |eligible, full| {
            let shortage = holdfast_erasure::TooFewDrives {
                class: holdfast_types::DriveClass::DEFAULT,
                layout: "4+2".parse().unwrap(),
                protect: FailureDomain::Zone,
                needed: 5,
                eligible,
                full,
                reasons: Vec::new(),
            };
            put_error(PutError::TooFewDrives(shortage)).1.to_string()
        };
        for (eligible, full, expected) in [
            (4, 2, "The store is full: 2 drives"),
            (8, 0, "the loss of any one zone"),
            (3, 0, "needs 5, and 3 are available"),
        ] {
            let message = message(eligible, full);
            assert!(message.contains(expected), "{message}");
        }
    }
}
