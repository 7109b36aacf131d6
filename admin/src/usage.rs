//! The handlers that report the usage of all accounts.

use holdfast_admin_api::api;
use holdfast_admin_api::usage::{FolderPageView, UsageView};
use holdfast_identity::AccountId;
use holdfast_metadata::usage::Audience;
use holdfast_model::usage::UsageParameters;

use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};
use crate::iam::account_limits::find;
use crate::snapshots::find_bucket;

handlers!(Catalog: report, folders);

async fn report(catalog: &Catalog, call: &Call<api::GetUsage>) -> Reply<UsageView> {
    let params = call.params.clone();
    let parameters = UsageParameters {
        by: params.by,
        from: params.from,
        to: params.to,
        minutes: params.minutes,
        bucket: params.bucket,
    };
    let query = parameters
        .resolve(catalog.metadata.now_ms())
        .map_err(|error| AdminError::invalid(error.to_string()))?;
    // An id need not exist, because a deleted account keeps its usage.
    let account = match params.account.as_deref() {
        Some(name) if AccountId::parse(name).is_none() => Some(find(catalog, name).await?.id),
        id => id.and_then(AccountId::parse),
    };
    let audience = Audience::Operator(account);
    let report = catalog.metadata.usage_report(&query, audience).await?;
    Ok(UsageView(report))
}

async fn folders(catalog: &Catalog, call: &Call<api::GetFolderUsage>) -> Reply<FolderPageView> {
    let (metadata, params) = (&catalog.metadata, &call.params);
    let bucket = find_bucket(catalog, &params.bucket).await?;
    call.caller()?
        .authorize_listing(metadata, &bucket.name, &["s3:ListBucket"], &[])
        .await?;
    let with_sizes = params.sizes.as_deref() == Some("true");
    let page = metadata.folder_usage(&bucket, params.after.as_deref(), with_sizes);
    Ok(FolderPageView(page.await?))
}
