//! Handlers for a bucket's CORS rules, default encryption, tags, events and website. They call the
//! S3 operations, so the same validation applies as over S3.

use std::sync::Arc;

use holdfast_admin_api::api;
use holdfast_admin_api::buckets::configuration::BucketConfiguration;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_gateway::pipeline::service::S3Service as _;
use holdfast_s3::error::ErrorCode;
use holdfast_s3::op::{
    BucketInput, PutBucketCorsInput, PutBucketEncryptionInput,
    PutBucketNotificationConfigurationInput, PutBucketTaggingInput, PutBucketWebsiteInput,
};

use super::parse_name;
use super::retention::{internal_request, none_if_absent, request_as};
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};
use crate::iam::bucket_access::{acting_identity, authorize, context};

handlers!(Catalog: show, change);

async fn show(
    catalog: &Catalog,
    call: &Call<api::GetBucketConfiguration>,
) -> Reply<BucketConfiguration> {
    let bucket_context = context(catalog, &call.params.bucket).await?;
    for action in [
        "s3:GetBucketCORS",
        "s3:GetEncryptionConfiguration",
        "s3:GetBucketTagging",
        "s3:GetBucketNotification",
        "s3:GetBucketWebsite",
    ] {
        authorize(catalog, call.caller()?, &bucket_context, action).await?;
    }
    let (s3, request) = (&catalog.operations, internal_request(catalog));
    let bucket = parse_name(&call.params.bucket)?;
    let input = BucketInput { bucket };
    let cors = s3.get_bucket_cors(&request, input.clone()).await;
    let cors = none_if_absent(ErrorCode::NoSuchCORSConfiguration, cors)?;
    let encryption = s3.get_bucket_encryption(&request, input.clone()).await;
    let no_encryption = ErrorCode::ServerSideEncryptionConfigurationNotFoundError;
    let encryption = none_if_absent(no_encryption, encryption)?;
    let website = s3.get_bucket_website(&request, input.clone()).await;
    let website = none_if_absent(ErrorCode::NoSuchWebsiteConfiguration, website)?;
    let events = s3.get_bucket_notification_configuration(&request, input);
    let events = events.await?;
    let cors_rules = cors.iter().flat_map(|it| it.rules());
    Ok(BucketConfiguration {
        cors: Some(cors_rules.map(Into::into).collect()),
        encryption: Some(encryption.map(Into::into).unwrap_or_default()),
        tags: Some(bucket_context.tags.clone()),
        events: Some(events.rules().iter().map(Into::into).collect()),
        website: Some(website.map(Into::into).unwrap_or_default()),
    })
}

async fn change(catalog: &Catalog, call: &Call<api::ChangeBucketConfiguration>) -> Reply<DoneView> {
    call.audit_body();
    let (name, caller) = (call.params.bucket.as_str(), call.caller()?);
    let (bucket_context, bucket) = (context(catalog, name).await?, parse_name(name)?);
    let change = call.body()?.to_s3();
    let change = change.map_err(|error| AdminError::invalid(error.to_string()))?;
    for (is_needed, action) in [
        (change.cors.is_some(), "s3:PutBucketCORS"),
        (change.encryption.is_some(), "s3:PutEncryptionConfiguration"),
        (change.tags.is_some(), "s3:PutBucketTagging"),
        (change.events.is_some(), "s3:PutBucketNotification"),
        (change.website == Some(None), "s3:DeleteBucketWebsite"),
        (
            matches!(change.website, Some(Some(_))),
            "s3:PutBucketWebsite",
        ),
    ] {
        if is_needed {
            authorize(catalog, caller, &bucket_context, action).await?;
        }
    }
    let (s3, request) = (&catalog.operations, &internal_request(catalog));
    let bucket = || bucket.clone();
    let bucket_input = || BucketInput { bucket: bucket() };
    match change.cors {
        Some(Some(configuration)) => {
            let input = PutBucketCorsInput {
                bucket: bucket(),
                configuration,
            };
            s3.put_bucket_cors(request, input).await?;
        }
        Some(None) => s3.delete_bucket_cors(request, bucket_input()).await?,
        None => {}
    }
    match change.encryption {
        Some(Some(encryption)) => {
            let bucket = bucket();
            let input = PutBucketEncryptionInput { bucket, encryption };
            s3.put_bucket_encryption(request, input).await?;
        }
        Some(None) => s3.delete_bucket_encryption(request, bucket_input()).await?,
        None => {}
    }
    if let Some(tags) = change.tags {
        let bucket = bucket();
        let input = PutBucketTaggingInput { bucket, tags };
        s3.put_bucket_tagging(request, input).await?;
    }
    let mut warnings = Vec::new();
    if let Some(configuration) = change.events {
        let input = PutBucketNotificationConfigurationInput {
            bucket: bucket(),
            configuration,
            skip_destination_validation: false,
        };
        // Events reveal object keys. So the rules are checked against their author's rights, and
        // the author is stored with them.
        let author = match caller.identity.is_cluster_root() {
            true => Arc::clone(&caller.identity),
            false => acting_identity(catalog, caller, &bucket_context).await?,
        };
        let request = request_as(catalog, caller, author);
        let put = s3.put_bucket_notification_configuration(&request, input);
        warnings = put.await?.0;
    }
    match change.website {
        Some(Some(configuration)) => {
            let input = PutBucketWebsiteInput {
                bucket: bucket(),
                configuration,
            };
            s3.put_bucket_website(request, input).await?;
        }
        Some(None) => s3.delete_bucket_website(request, bucket_input()).await?,
        None => {}
    }
    let done = format!("changed the configuration of bucket {name}");
    Ok(DoneView { done, warnings })
}
