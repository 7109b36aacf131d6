//! Lifecycle: the rules, the versions and uploads that are due, and the walk that sets the due
//! times of rows older than the rules.
//!
//! Each version and upload has a *due time*, at which the lifecycle worker applies the rules to it.

use std::sync::Arc;

use holdfast_macros::boxed;
use uuid::Uuid;

use crate::buckets::lifecycle::commands::apply_rules::{ApplyToUpload, ApplyToVersion};
use crate::buckets::lifecycle::commands::rules::{SETTING, set_lifecycle};
use crate::buckets::lifecycle::{
    DueLifecycle, LifecycleChange, LifecycleDay, LifecycleOutcome, LifecycleRules, LifecycleSubject,
};
use crate::error::Result;
use crate::handle::{Metadata, run_command, run_query};
use crate::model::{Bucket, BucketId};
use crate::objects::versions::dating::rules_of;

/// Lifecycle.
impl Metadata {
    /// Returns the length of a day in lifecycle rules.
    pub fn lifecycle_day(&self) -> LifecycleDay {
        self.inner.rules.day()
    }

    /// Replaces or removes a bucket's lifecycle rules.
    ///
    /// # Errors
    /// `NoSuchBucket`.
    #[boxed]
    pub async fn set_lifecycle(&self, bucket: &str, change: Option<LifecycleChange>) -> Result<()> {
        let generation = new_generation();
        run_command!(self, set_lifecycle(bucket, change, generation))
    }

    /// Returns a bucket's lifecycle rules as the S3 layer wrote them.
    #[boxed]
    pub async fn lifecycle_document(&self, bucket: BucketId) -> Result<Option<String>> {
        self.bucket_setting(bucket, SETTING).await
    }

    /// Returns a bucket's enabled rules, if it has any. Rules that were read before come from a
    /// cache.
    #[boxed]
    pub async fn lifecycle_rules(&self, bucket: &Bucket) -> Result<Option<Arc<LifecycleRules>>> {
        match bucket.lifecycle_generation {
            0 => return Ok(None),
            generation => {
                if let Some(rules) = self.inner.rules.get(generation) {
                    return Ok(Some(rules));
                }
            }
        }
        run_query!(self.reader, rules_of(bucket))
    }

    /// Applies the current rules to the current state of a version or upload that is due.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`. The entry then stays due, and the call is safe to
    /// repeat.
    #[boxed]
    pub async fn apply_lifecycle(&self, due: DueLifecycle) -> Result<LifecycleOutcome> {
        match due.subject {
            LifecycleSubject::Version => {
                self.run(ApplyToVersion {
                    bucket: due.bucket,
                    key: due.key,
                    uid: due.id,
                })
                .await
            }
            LifecycleSubject::Upload => {
                self.run(ApplyToUpload {
                    bucket: due.bucket,
                    key: due.key,
                    id: due.id,
                })
                .await
            }
        }
    }
}

/// Returns 62 random bits with a leading 1 bit, so that the number fits a BIGINT and is never 0.
fn new_generation() -> u64 {
    let random = Uuid::new_v4().as_u64_pair().1;
    (random & (u64::MAX >> 2)) | (1 << 62)
}
