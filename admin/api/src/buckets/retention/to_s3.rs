//! Converts the admin API's JSON types (*views*) for object lock and lifecycle rules to S3
//! configurations. The conversion writes S3's XML documents and parses them again, because those
//! parsers enforce the limits.
//!
//! The server shares this module with `holdfast admin apply`, which reads settings from a cluster
//! file. An invalid file is therefore refused before it changes anything.

use holdfast_s3::error::S3Error;
use holdfast_s3::op::{
    DefaultRetention, LifecycleConfiguration, LifecycleExpiration, LifecycleFilter, LifecycleRule,
    LifecycleScope, LifecycleStatus, LifecycleTransition, NoncurrentVersionExpiration,
    ObjectLockConfiguration, RetentionMode, RetentionPeriod, TransitionMinimum, TransitionTime,
};
use holdfast_s3::xml::lifecycle::{lifecycle_configuration, lifecycle_document};
use holdfast_s3::xml::object_lock::{object_lock_configuration, object_lock_document};

use super::{LifecycleRuleView, LockMode, ObjectLockView};

/// Converts a view that [is valid](ObjectLockView::is_valid) to an object lock configuration.
///
/// # Errors
/// The same as for PutObjectLockConfiguration.
pub fn lock_of(view: ObjectLockView) -> Result<ObjectLockConfiguration, S3Error> {
    let mode = view.mode.map(|it| match it {
        LockMode::Governance => RetentionMode::Governance,
        LockMode::Compliance => RetentionMode::Compliance,
    });
    let days = view.days.map(RetentionPeriod::Days);
    let period = days.or(view.years.map(RetentionPeriod::Years));
    let default = mode
        .zip(period)
        .map(|(mode, period)| DefaultRetention { mode, period });
    let document = object_lock_document(&ObjectLockConfiguration { default });
    object_lock_configuration(document.as_bytes())
}

/// Converts rules that have no [contradiction](LifecycleRuleView::contradiction) to a lifecycle
/// configuration. Returns `None` if there are no rules.
///
/// # Errors
/// The errors of PutBucketLifecycleConfiguration that don't depend on the store.
pub fn lifecycle_of(
    views: &[LifecycleRuleView],
) -> Result<Option<LifecycleConfiguration>, S3Error> {
    if views.is_empty() {
        return Ok(None);
    }
    let minimum = TransitionMinimum::default();
    let unchecked = LifecycleConfiguration::new(views.iter().map(rule_of).collect(), minimum);
    let document = lifecycle_document(&unchecked?);
    let checked = lifecycle_configuration(document.as_bytes(), minimum);
    checked.map(Some)
}

fn rule_of(view: &LifecycleRuleView) -> LifecycleRule {
    let filter = LifecycleFilter {
        prefix: Some(view.prefix.clone()).filter(|it| !it.is_empty()),
        tags: view.tags.clone().into_iter().collect(),
        ..LifecycleFilter::default()
    };
    let markers = view
        .expire_markers
        .then_some(LifecycleExpiration::ExpiredObjectDeleteMarker);
    let transition = |(class, days): (&String, &u32)| LifecycleTransition {
        storage_class: class.clone(),
        time: TransitionTime::Days(*days),
    };
    let newer = view.keep_noncurrent;
    LifecycleRule {
        id: String::new(),
        status: LifecycleStatus::Enabled,
        scope: match filter.conditions() {
            0 => LifecycleScope::All,
            1 => LifecycleScope::One(filter),
            _ => LifecycleScope::And(filter),
        },
        expiration: view.expire_days.map(LifecycleExpiration::Days).or(markers),
        has_marker_false: false,
        noncurrent: view
            .noncurrent_days
            .map(|days| NoncurrentVersionExpiration { days, newer }),
        abort_days: view.abort_upload_days,
        transitions: view.transition_days.iter().map(transition).collect(),
    }
}
