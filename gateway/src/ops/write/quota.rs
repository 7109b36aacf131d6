//! Rejects a write that is certain to exceed a quota, before its body is read.
//!
//! The publishing command makes the final decision. This check rejects only writes that replace
//! nothing and so add their full size. A write that might fit is never rejected.

use holdfast_metadata::MetadataError;
use holdfast_metadata::model::{
    AccountUsage, Bucket, ChangeCause, Usage, VersionSelector, Versioning,
};
use holdfast_metadata::snapshots::HistoryError;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::ObjectKey;
use uuid::Uuid;

use crate::ops::Handler;
use crate::ops::error::{Target, over_quota};

/// Minimum body size that justifies a query for the account's totals. The publishing command checks
/// them in any case.
const ACCOUNT_CHECK_BYTES: u64 = 16 << 20;

/// The object or part that a request body creates.
#[derive(Debug, Clone, Copy)]
pub(crate) enum WriteTarget<'k> {
    /// An object with this key.
    Object(&'k ObjectKey),
    /// A part, given by upload id and part number.
    Part(Uuid, u32),
}

impl Handler {
    /// Fails if `len` more bytes would exceed the quota of the bucket or its account, or if the
    /// bucket's snapshots and history have reached their size limit.
    pub(crate) async fn check_quota(
        &self,
        bucket: &Bucket,
        len: u64,
        write_target: WriteTarget<'_>,
        target: Target<'_>,
    ) -> Result<(), S3Error> {
        if bucket.mode.is_deleting() {
            return Err(target.error(MetadataError::NoSuchBucket));
        }
        // The length of a form's file is known only at its end.
        if self.origin.cause == ChangeCause::Form {
            return Ok(());
        }
        if bucket.mode.is_history_full() && len > 0 {
            return Err(target.error(HistoryError::Full.into()));
        }
        let context = self.request.bucket.as_ref();
        if context.is_some_and(|it| it.access.holds_audit_log) {
            return Ok(());
        }
        let added = Usage {
            versions: u64::from(matches!(write_target, WriteTarget::Object(_))),
            bytes: len,
        };
        let mut exceeded = None;
        if !bucket.quota.is_none() {
            let used = self.metadata.bucket_quota_usage(bucket.id).await;
            let used = used.map_err(|e| target.error(e))?;
            exceeded = bucket.quota.exceeded_by("bucket", used, added);
        }
        if exceeded.is_none()
            && len >= ACCOUNT_CHECK_BYTES
            && context.is_some_and(|it| it.account_has_quota)
        {
            let usage = self.metadata.account_usage(bucket.owner).await;
            let AccountUsage { quota, used } = usage.map_err(|e| target.error(e))?;
            exceeded = quota.exceeded_by("account", used, added);
        }
        match exceeded {
            Some(exceeded) if !self.may_replace(bucket, write_target).await => {
                Err(over_quota(exceeded))
            }
            _ => Ok(()),
        }
    }

    /// Whether the write may replace an object or part, and so free some quota.
    async fn may_replace(&self, bucket: &Bucket, write_target: WriteTarget<'_>) -> bool {
        match (bucket.versioning, write_target) {
            (_, WriteTarget::Part(upload, number)) => {
                let parts = self
                    .metadata
                    .parts(upload, number.saturating_sub(1), 1)
                    .await;
                parts.is_ok_and(|parts| parts.iter().any(|part| part.part_number == number))
            }
            (Versioning::Suspended, _) => true,
            (Versioning::Enabled, _) => false,
            (Versioning::Unversioned, WriteTarget::Object(key)) => {
                let current = VersionSelector::Current;
                let found = self.metadata.version(bucket.id, key.as_bytes(), &current);
                found.await.is_ok()
            }
        }
    }
}
