//! Handlers for a bucket's versioning, object lock and lifecycle rules. They call the S3
//! operations, so the same validation applies as over S3.

use std::sync::Arc;

use holdfast_admin_api::buckets::retention::{
    LifecycleRuleView, LockMode, ObjectLockView, RetentionView, to_s3,
};
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::{ADMIN_SERVICE, api};
use holdfast_gateway::pipeline::service::S3Service as _;
use holdfast_gateway::request::Request;
use holdfast_identity::{Identity, Principal};
use holdfast_metadata::model::Versioning;
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{
    BucketInput, DefaultRetention, LifecycleConfiguration, LifecycleExpiration, LifecycleRule,
    LifecycleStatus, ObjectLockConfiguration, PutBucketLifecycleInput, PutBucketVersioningInput,
    PutObjectLockConfigurationInput, RetentionMode, RetentionPeriod, TransitionTime,
    VersioningStatus,
};

use crate::buckets::parse_name;
use crate::catalog::Catalog;
use crate::http::access::Caller;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};
use crate::iam::bucket_access::{authorize, context};

handlers!(Catalog: show, change);

async fn show(catalog: &Catalog, call: &Call<api::GetBucketRetention>) -> Reply<RetentionView> {
    let bucket_context = context(catalog, &call.params.bucket).await?;
    for action in [
        "s3:GetBucketVersioning",
        "s3:GetBucketObjectLockConfiguration",
        "s3:GetLifecycleConfiguration",
    ] {
        authorize(catalog, call.caller()?, &bucket_context, action).await?;
    }
    let (s3, request) = (&catalog.operations, internal_request(catalog));
    let input = BucketInput {
        bucket: parse_name(&call.params.bucket)?,
    };
    let lock = s3.get_object_lock_configuration(&request, input.clone());
    let lock = none_if_absent(ErrorCode::ObjectLockConfigurationNotFoundError, lock.await)?;
    let lifecycle = s3.get_bucket_lifecycle(&request, input).await;
    let lifecycle = none_if_absent(ErrorCode::NoSuchLifecycleConfiguration, lifecycle)?;
    let rules = lifecycle.as_ref().map_or(&[][..], |it| it.rules());
    let views = Vec::from_iter(rules.iter().filter_map(rule_view));
    Ok(RetentionView {
        versioning: bucket_context.bucket.versioning == Versioning::Enabled,
        object_lock: lock.map(lock_view),
        has_other_rules: views.len() < rules.len(),
        lifecycle: views,
    })
}

async fn change(catalog: &Catalog, call: &Call<api::ChangeBucketRetention>) -> Reply<DoneView> {
    call.audit_body();
    let (name, change) = (call.params.bucket.as_str(), call.body()?);
    let (bucket_context, bucket) = (context(catalog, name).await?, parse_name(name)?);
    for (is_needed, action) in [
        (change.versioning.is_some(), "s3:PutBucketVersioning"),
        (
            change.object_lock.is_some(),
            "s3:PutBucketObjectLockConfiguration",
        ),
        (change.lifecycle.is_some(), "s3:PutLifecycleConfiguration"),
    ] {
        if is_needed {
            authorize(catalog, call.caller()?, &bucket_context, action).await?;
        }
    }
    let lock = change.object_lock.map(lock_of).transpose()?;
    let lifecycle = change.lifecycle.as_deref().map(lifecycle_of).transpose()?;
    let (s3, request) = (&catalog.operations, internal_request(catalog));
    let was_versioned = bucket_context.bucket.versioning != Versioning::Unversioned;
    if let Some(is_on) = change.versioning.filter(|is_on| *is_on || was_versioned) {
        let status = match is_on {
            true => VersioningStatus::Enabled,
            false => VersioningStatus::Suspended,
        };
        let bucket = bucket.clone();
        let input = PutBucketVersioningInput { bucket, status };
        s3.put_bucket_versioning(&request, input).await?;
    }
    if let Some(configuration) = lock {
        let bucket = bucket.clone();
        let input = PutObjectLockConfigurationInput {
            bucket,
            configuration,
        };
        s3.put_object_lock_configuration(&request, input).await?;
    }
    let mut warnings = Vec::new();
    match lifecycle {
        Some(Some(configuration)) => {
            let input = PutBucketLifecycleInput {
                bucket,
                configuration,
            };
            // Make this request as the caller, because stored lifecycle rules record whether their
            // author may change the audit log.
            let as_caller = request_as(catalog, call.caller()?, Arc::clone(call.identity()?));
            warnings = s3.put_bucket_lifecycle(&as_caller, input).await?.0;
        }
        Some(None) => {
            s3.delete_bucket_lifecycle(&request, BucketInput { bucket })
                .await?;
        }
        None => {}
    }
    let done = format!("changed the retention of bucket {name}");
    Ok(DoneView { done, warnings })
}

pub(super) fn internal_request(catalog: &Catalog) -> Arc<Request> {
    let now = Timestamp::from_ms(catalog.clock.now_ms());
    Arc::new(Request::internal("bucket-settings", ADMIN_SERVICE, now))
}

/// Returns an internal request of `identity`, over the connection of `caller`.
pub(super) fn request_as(
    catalog: &Catalog,
    caller: &Caller,
    identity: Arc<Identity>,
) -> Arc<Request> {
    let mut request = Arc::unwrap_or_clone(internal_request(catalog));
    if let Some(origin) = caller.origin {
        let proxy = origin.unknown_client();
        request.set_connection(origin.address, proxy, origin.is_tls, &caller.region);
    }
    request.principal = Principal::Signed(identity);
    Arc::new(request)
}

pub(super) fn none_if_absent<T>(absent: ErrorCode, found: Result<T, S3Error>) -> Reply<Option<T>> {
    match found {
        Err(error) if error.code() == absent => Ok(None),
        found => Ok(Some(found?)),
    }
}

fn lock_view(lock: ObjectLockConfiguration) -> ObjectLockView {
    let Some(DefaultRetention { mode, period }) = lock.default else {
        return ObjectLockView::default();
    };
    let (days, years) = match period {
        RetentionPeriod::Days(days) => (Some(days), None),
        RetentionPeriod::Years(years) => (None, Some(years)),
    };
    let mode = Some(match mode {
        RetentionMode::Governance => LockMode::Governance,
        RetentionMode::Compliance => LockMode::Compliance,
    });
    ObjectLockView { mode, days, years }
}

/// Converts a rule to its view. Returns `None` if the view can't represent the whole rule.
fn rule_view(rule: &LifecycleRule) -> Option<LifecycleRuleView> {
    let filter = rule.filter();
    let has_sizes = filter.larger_than.or(filter.smaller_than).is_some();
    let deletes = rule.expiration.is_some() || rule.noncurrent.is_some();
    let has_action = deletes || rule.abort_days.is_some() || !rule.transitions.is_empty();
    if has_sizes || !has_action || rule.status != LifecycleStatus::Enabled {
        return None;
    }
    let transitions = rule.transitions.iter().map(|it| match it.time {
        TransitionTime::Days(days) => Some((it.storage_class.clone(), days)),
        TransitionTime::Date(_) | TransitionTime::Noncurrent { .. } => None,
    });
    Some(LifecycleRuleView {
        prefix: filter.prefix.unwrap_or_default(),
        tags: filter.tags.into_iter().collect(),
        expire_days: match rule.expiration {
            Some(LifecycleExpiration::Days(days)) => Some(days),
            Some(LifecycleExpiration::Date(_)) => return None,
            Some(LifecycleExpiration::ExpiredObjectDeleteMarker) | None => None,
        },
        expire_markers: rule.expiration == Some(LifecycleExpiration::ExpiredObjectDeleteMarker),
        noncurrent_days: rule.noncurrent.map(|it| it.days),
        keep_noncurrent: rule.noncurrent.and_then(|it| it.newer),
        abort_upload_days: rule.abort_days,
        transition_days: transitions.collect::<Option<_>>()?,
    })
}

fn lock_of(view: ObjectLockView) -> Reply<ObjectLockConfiguration> {
    if !view.is_valid() {
        return Err(AdminError::invalid(ObjectLockView::RULE));
    }
    Ok(to_s3::lock_of(view)?)
}

/// Validates and converts the rules. Returns `None` if there are none.
fn lifecycle_of(views: &[LifecycleRuleView]) -> Reply<Option<LifecycleConfiguration>> {
    if let Some(reason) = views.iter().find_map(LifecycleRuleView::contradiction) {
        return Err(AdminError::invalid(reason));
    }
    Ok(to_s3::lifecycle_of(views)?)
}
