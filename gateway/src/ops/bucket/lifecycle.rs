//! Lifecycle configuration: stored as the client sent it, and translated into rules for the
//! metadata.
//!
//! The metadata evaluates the rules and computes when each version is due. This module only
//! translates them, and queries them for the lifecycle headers of responses.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_metadata::buckets::lifecycle::{
    Expiration, LifecycleChange, LifecycleFilter, LifecycleRule, LifecycleRules, LifecycleState,
    NoncurrentExpiration, Subject, Transition, TransitionTime,
};
use holdfast_metadata::model::{Bucket, Version};
use holdfast_metadata::storage_class::{self, is_aws_class};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::{BucketName, prefix_warning};
use holdfast_s3::op;
use holdfast_s3::op::{
    BucketInput, LifecycleConfiguration, LifecycleExpiration, LifecycleNotice, LifecycleStatus,
    PolicyWarnings, PutBucketLifecycleInput, StorageClass, TransitionMinimum,
};
use serde::{Deserialize, Serialize};

use crate::access;
use crate::ops::error::{Target, corrupt, metadata_failure};
use crate::ops::{Gateway, Handler};

/// The stored form of a bucket's lifecycle configuration.
#[derive(Serialize, Deserialize)]
struct Document {
    #[serde(flatten)]
    configuration: LifecycleConfiguration,
    /// Whether the author had permission to change the audit log's bucket.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    may_change_audit_log: bool,
}

impl Document {
    fn change(&self) -> Result<LifecycleChange, S3Error> {
        Ok(LifecycleChange {
            rules: enabled_rules(&self.configuration),
            document: serde_json::to_string(self).map_err(corrupt)?,
        })
    }
}

impl Gateway {
    /// Disables the lifecycle rules of the audit log's bucket, unless their author had permission
    /// to change that bucket.
    pub(crate) async fn guard_audit_lifecycle(&self, bucket: &Bucket) -> Result<(), S3Error> {
        if bucket.lifecycle_generation == 0 {
            return Ok(());
        }
        let stored = self.metadata.lifecycle_document(bucket.id).await;
        let Some(stored) = stored.map_err(metadata_failure)? else {
            return Ok(());
        };
        let mut document: Document = serde_json::from_str(&stored).map_err(corrupt)?;
        if document.may_change_audit_log {
            return Ok(());
        }
        document.configuration.disable();
        let change = Some(document.change()?);
        let disabled = self.metadata.set_lifecycle(&bucket.name, change).await;
        disabled.map_err(metadata_failure)?;
        tracing::warn!(
            bucket = bucket.name,
            "disabled the lifecycle rules of the audit log's bucket: to keep them, enable them with a key that has holdfast:ChangeAuditLog"
        );
        Ok(())
    }
}

impl Handler {
    pub(crate) async fn put_bucket_lifecycle(
        &self,
        input: PutBucketLifecycleInput,
    ) -> Result<PolicyWarnings, S3Error> {
        let mut warnings = self.check_transition_classes(&input).await?;
        let rules = input.configuration.rules().iter();
        let prefix_warnings = rules.filter_map(|it| prefix_warning(&it.filter().prefix?));
        warnings.extend(prefix_warnings.take(MAX_PREFIX_WARNINGS));
        let bucket = self.bucket_context(&input.bucket).await?;
        let document = Document {
            configuration: input.configuration,
            may_change_audit_log: access::may_change_audit_log(&self.request, &bucket),
        };
        let change = Some(document.change()?);
        self.set_lifecycle(&input.bucket, change).await?;
        // Log the warnings too, because few clients show the response's headers.
        for warning in &warnings {
            tracing::warn!(bucket = %input.bucket, "{warning}");
        }
        Ok(PolicyWarnings(warnings))
    }

    /// Rejects transitions to unknown storage classes. Returns a warning for each AWS storage class
    /// that has no storage policy here.
    async fn check_transition_classes(
        &self,
        input: &PutBucketLifecycleInput,
    ) -> Result<Vec<String>, S3Error> {
        let rules = input.configuration.rules().iter();
        let transitions = rules.flat_map(|rule| &rule.transitions);
        let classes: BTreeSet<&str> = transitions.map(|it| it.storage_class.as_str()).collect();
        let mut warnings = Vec::new();
        for class in classes {
            let name = storage_class::policy_name(class);
            match self.policy_named(&input.bucket, &name).await? {
                Some(_) => {}
                None if is_aws_class(class) => warnings.push(format!(
                    "a transition to {class} saves no space, because there is no policy {name}: create it with `holdfast admin policy create {name} --erasure K+M`"
                )),
                None => return Err(StorageClass::invalid(class)),
            }
        }
        Ok(warnings)
    }

    pub(crate) async fn delete_bucket_lifecycle(&self, input: BucketInput) -> Result<(), S3Error> {
        self.set_lifecycle(&input.bucket, None).await
    }

    async fn set_lifecycle(
        &self,
        bucket: &BucketName,
        change: Option<LifecycleChange>,
    ) -> Result<(), S3Error> {
        let set = self.metadata.set_lifecycle(bucket.as_str(), change).await;
        set.map_err(|e| Target::bucket(bucket).error(e))
    }

    pub(crate) async fn get_bucket_lifecycle(
        &self,
        input: &BucketInput,
    ) -> Result<LifecycleConfiguration, S3Error> {
        let bucket = self.bucket(&input.bucket).await?;
        let stored = self.metadata.lifecycle_document(bucket.id).await;
        match stored.map_err(|e| Target::bucket(&input.bucket).error(e))? {
            Some(stored) => serde_json::from_str(&stored).map_err(corrupt),
            None => Err(S3Error::new(ErrorCode::NoSuchLifecycleConfiguration)
                .with("BucketName", input.bucket.as_str())),
        }
    }

    /// Returns when a current object expires, and by which rule. If the rules can't be read,
    /// returns `None` so that the request still succeeds.
    pub(crate) async fn expiration(
        &self,
        bucket: &Bucket,
        key: &[u8],
        size: u64,
        tags: &std::collections::BTreeMap<String, String>,
        written_ms: u64,
    ) -> Option<LifecycleNotice> {
        let rules = self.rules(bucket).await?;
        let subject = Subject {
            key,
            size,
            tags: Some(tags),
            state: LifecycleState::Current { written_ms },
        };
        notice(rules.expiry_time(&subject, self.metadata.lifecycle_day()))
    }

    /// Like `expiration`, for a stored version.
    pub(crate) async fn expiration_of(
        &self,
        bucket: &Bucket,
        version: &Version,
    ) -> Option<LifecycleNotice> {
        if !version.is_current || version.is_delete_marker {
            return None;
        }
        let (tags, written_ms) = (&version.attributes.tags, version.last_modified_ms);
        self.expiration(bucket, &version.key, version.size, tags, written_ms)
            .await
    }

    /// Returns when an incomplete upload will be aborted, and by which rule.
    pub(crate) async fn abort_notice(
        &self,
        bucket: &Bucket,
        key: &[u8],
        begun_ms: u64,
    ) -> Option<LifecycleNotice> {
        let rules = self.rules(bucket).await?;
        notice(rules.upload_abort_time(key, begun_ms, self.metadata.lifecycle_day()))
    }

    async fn rules(&self, bucket: &Bucket) -> Option<Arc<LifecycleRules>> {
        match self.metadata.lifecycle_rules(bucket).await {
            Ok(rules) => rules,
            Err(error) => {
                tracing::debug!(%error, "can't read the lifecycle rules: omitting lifecycle headers from the response");
                None
            }
        }
    }
}

fn notice(due: Option<(u64, &LifecycleRule)>) -> Option<LifecycleNotice> {
    due.map(|(at_ms, rule)| LifecycleNotice {
        at: Timestamp::from_ms(at_ms),
        rule_id: rule.id.clone(),
    })
}

/// Returns the enabled rules in the metadata's form.
fn enabled_rules(configuration: &LifecycleConfiguration) -> LifecycleRules {
    let enabled_rules = configuration
        .rules()
        .iter()
        .filter(|rule| rule.status == LifecycleStatus::Enabled);
    let minimum = configuration.transition_minimum;
    LifecycleRules(enabled_rules.map(|rule| stored(rule, minimum)).collect())
}

fn stored(rule: &op::LifecycleRule, minimum: TransitionMinimum) -> LifecycleRule {
    let filter = rule.filter();
    let has_size_filter = filter.larger_than.is_some() || filter.smaller_than.is_some();
    let minimum = (!has_size_filter).then_some(minimum);
    let transitions = rule.transitions.iter();
    LifecycleRule {
        id: rule.id.clone(),
        filter: LifecycleFilter {
            prefix: filter.prefix.unwrap_or_default(),
            tags: filter.tags.into_iter().collect(),
            larger_than: filter.larger_than,
            smaller_than: filter.smaller_than,
        },
        expiration: rule.expiration.map(|expiration| match expiration {
            LifecycleExpiration::Days(days) => Expiration::Days(days),
            LifecycleExpiration::Date(at_ms) => Expiration::AtMs(at_ms),
            LifecycleExpiration::ExpiredObjectDeleteMarker => Expiration::LoneMarker,
        }),
        noncurrent: rule.noncurrent.map(|noncurrent| NoncurrentExpiration {
            days: noncurrent.days,
            keep_newer: noncurrent.newer.unwrap_or_default(),
        }),
        abort_upload_days: rule.abort_days,
        transitions: transitions
            .map(|it| stored_transition(it, minimum))
            .collect(),
    }
}

fn stored_transition(
    transition: &op::LifecycleTransition,
    minimum: Option<TransitionMinimum>,
) -> Transition {
    let is_archive = StorageClass::parse(&transition.storage_class).is_ok_and(|it| it.is_archive());
    Transition {
        storage_class: transition.storage_class.clone(),
        time: match transition.time {
            op::TransitionTime::Days(days) => TransitionTime::Days(days),
            op::TransitionTime::Date(at_ms) => TransitionTime::AtMs(at_ms),
            op::TransitionTime::Noncurrent { days, newer } => TransitionTime::Noncurrent {
                days,
                keep_newer: newer.unwrap_or_default(),
            },
        },
        at_least_bytes: match minimum {
            None => 0,
            Some(TransitionMinimum::VariesByStorageClass) if is_archive => 0,
            Some(_) => DEFAULT_MINIMUM_BYTES,
        },
    }
}

/// AWS's default: smaller objects do not transition.
const DEFAULT_MINIMUM_BYTES: u64 = 128 << 10;
/// Maximum number of warnings about prefixes. A thousand rules may have the same mistake.
const MAX_PREFIX_WARNINGS: usize = 3;
