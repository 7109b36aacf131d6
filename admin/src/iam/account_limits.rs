//! The quota and the rate limit of an account.

use holdfast_admin_api::api;
use holdfast_admin_api::iam::account_limits::AccountLimitsView;
use holdfast_identity::AccountId;
use holdfast_metadata::identity::AccountRecord;
use holdfast_metadata::model::{AccountUsage, RateLimited};

use crate::buckets::quotas::{parse_quota, quota_view};
use crate::buckets::rate_limits::rate_limit_view;
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: show, set_quota, set_rate_limit);

async fn show(catalog: &Catalog, call: &Call<api::GetAccountLimits>) -> Reply<AccountLimitsView> {
    view(catalog, find(catalog, &call.params.account).await?).await
}

async fn set_quota(
    catalog: &Catalog,
    call: &Call<api::SetAccountQuota>,
) -> Reply<AccountLimitsView> {
    let quota = parse_quota(call.body()?)?;
    let account = find(catalog, &call.params.account).await?;
    catalog
        .metadata
        .set_account_quota(account.id, quota)
        .await?;
    tracing::info!(account = %account.id, ?quota, "set an account's quota");
    view(catalog, account).await
}

async fn set_rate_limit(
    catalog: &Catalog,
    call: &Call<api::SetAccountRateLimit>,
) -> Reply<AccountLimitsView> {
    let limit = call.body()?;
    let account = find(catalog, &call.params.account).await?;
    let id = account.id.to_string();
    catalog
        .set_rate_limit(RateLimited::Account, &id, limit)
        .await?;
    view(catalog, account).await
}

pub(crate) async fn find(catalog: &Catalog, account: &str) -> Reply<AccountRecord> {
    let found = match AccountId::parse(account) {
        Some(id) => catalog.metadata.account(id).await?,
        None => catalog.metadata.account_by_name(account).await?,
    };
    found.ok_or_else(|| {
        AdminError::not_found(format!(
            "there is no account {account}; `holdfast admin iam account list` shows all"
        ))
    })
}

pub(crate) async fn view(catalog: &Catalog, account: AccountRecord) -> Reply<AccountLimitsView> {
    let (limit_kind, id) = (RateLimited::Account, account.id.to_string());
    let AccountUsage { quota, used } = catalog.metadata.account_usage(account.id).await?;
    let limit = catalog.metadata.rate_limit(limit_kind, &id).await?;
    let rate_refused = catalog.rate_refused(limit_kind, &id);
    Ok(AccountLimitsView {
        name: account.name,
        id,
        quota: quota_view(quota),
        counted_bytes: used.bytes,
        counted_objects: used.versions,
        rate_limit: rate_limit_view(limit),
        rate_refused,
    })
}
