//! The API for the S3 settings that decide how long a bucket keeps its objects. `holdfast admin
//! apply` uses it to set them from a *cluster file*, a declarative description of the store's
//! settings.

pub mod to_s3;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::endpoint::route::DoneView;

endpoints! {
    /// Shows a bucket's versioning, object lock and lifecycle rules. This also needs their S3 actions.
    GetBucketRetention(bucket): GET "/admin/v1/buckets/{bucket}/retention",
        () => RetentionView;
    /// Changes a bucket's versioning, object lock and lifecycle rules, in this order. This also needs their S3 actions.
    ChangeBucketRetention(bucket): PUT "/admin/v1/buckets/{bucket}/retention",
        RetentionChange => DoneView;
}

/// `GET /admin/v1/buckets/NAME/retention`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RetentionView {
    /// Whether versioning is enabled, and not suspended.
    pub versioning: bool,
    /// `null` if the bucket has no object lock.
    pub object_lock: Option<ObjectLockView>,
    /// The lifecycle rules that this API can describe.
    pub lifecycle: Vec<LifecycleRuleView>,
    /// Whether there are further rules, such as disabled ones or those with a date. Only S3 shows them.
    pub has_other_rules: bool,
}

/// The body of `PUT /admin/v1/buckets/NAME/retention`. An omitted setting stays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct RetentionChange {
    /// Enables or suspends versioning.
    pub versioning: Option<bool>,
    /// Enables object lock for good, which needs versioning, and sets the default retention.
    pub object_lock: Option<ObjectLockView>,
    /// Replaces all lifecycle rules.
    pub lifecycle: Option<Vec<LifecycleRuleView>>,
}

/// The default retention of new versions: a mode with days or years, or no field.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct ObjectLockView {
    /// Who can remove a retention.
    pub mode: Option<LockMode>,
    /// Its length in days.
    pub days: Option<u32>,
    /// Its length in years.
    pub years: Option<u32>,
}

impl ObjectLockView {
    /// The rule that [`Self::is_valid`] checks, for error messages.
    pub const RULE: &'static str = "a default retention needs `mode`, and either `days` or `years`";

    /// Returns whether the view is empty, or has a mode and exactly one of `days` and `years`.
    pub fn is_valid(&self) -> bool {
        *self == Self::default() || (self.mode.is_some() && self.days.xor(self.years).is_some())
    }
}

/// The mode of a retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum LockMode {
    /// A key with `s3:BypassGovernanceRetention` can remove it.
    #[serde(alias = "GOVERNANCE")]
    Governance,
    /// No key can remove it.
    #[serde(alias = "COMPLIANCE")]
    Compliance,
}

/// An enabled lifecycle rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct LifecycleRuleView {
    /// Only keys that begin with this.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    /// Only objects with all of these tags.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// Deletes current objects at this age.
    pub expire_days: Option<u32>,
    /// Removes delete markers that hide no version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub expire_markers: bool,
    /// Deletes versions this long after they were replaced.
    pub noncurrent_days: Option<u32>,
    /// With `noncurrent_days`: keeps this many replaced versions of each key.
    pub keep_noncurrent: Option<u32>,
    /// Aborts multipart uploads at this age.
    pub abort_upload_days: Option<u32>,
    /// By storage class, the age at which current objects move to it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub transition_days: BTreeMap<String, u32>,
}

impl LifecycleRuleView {
    /// Returns the reason if the rule's fields contradict each other. [`to_s3`] applies S3's own
    /// checks.
    pub const fn contradiction(&self) -> Option<&'static str> {
        if self.keep_noncurrent.is_some() && self.noncurrent_days.is_none() {
            Some("`keep_noncurrent` needs `noncurrent_days`")
        } else if self.expire_markers && self.expire_days.is_some() {
            Some("`expire_days` removes delete markers too, so leave `expire_markers` out")
        } else {
            None
        }
    }
}
