//! The quota and the rate limit of an account.

use holdfast_identity::AccountId;
use holdfast_metadata::identity::AccountRecord;
use holdfast_metadata::model::{AccountUsage, RateLimited};
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::quotas::QuotaView;
use crate::rate_limits::RateLimitView;
use crate::route::{Call, Reply};
use crate::{Catalog, api};

endpoints! {
    on Catalog;
    /// Shows the quota, rate limit and usage of an account, given by name or id.
    GetAccountLimits(account): GET "/admin/v1/accounts/{account}/limits",
        () => AccountLimitsView, show;
    /// Replaces the quota of an account.
    SetAccountQuota(account): PUT "/admin/v1/accounts/{account}/quota",
        QuotaView => AccountLimitsView, set_quota;
    /// Replaces the rate limit of an account.
    SetAccountRateLimit(account): PUT "/admin/v1/accounts/{account}/rate-limit",
        RateLimitView => AccountLimitsView, set_rate_limit;
}

/// The limits of an account, and its use of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountLimitsView {
    /// The account's name.
    pub name: String,
    /// The account's id.
    pub id: String,
    /// The quota of all its buckets together.
    pub quota: QuotaView,
    /// The bytes that count against the quota.
    pub counted_bytes: u64,
    /// The objects that count against the quota.
    pub counted_objects: u64,
    /// The rate limit of all its keys together.
    pub rate_limit: RateLimitView,
    /// How many requests the rate limit has refused in this process.
    pub rate_refused: u64,
}

async fn show(catalog: &Catalog, call: &Call<api::GetAccountLimits>) -> Reply<AccountLimitsView> {
    view(catalog, find(catalog, &call.params.account).await?).await
}

async fn set_quota(
    catalog: &Catalog,
    call: &Call<api::SetAccountQuota>,
) -> Reply<AccountLimitsView> {
    let quota = call.body()?.validate()?;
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

async fn view(catalog: &Catalog, account: AccountRecord) -> Reply<AccountLimitsView> {
    let (of, id) = (RateLimited::Account, account.id.to_string());
    let AccountUsage { quota, used } = catalog.metadata.account_usage(account.id).await?;
    let rate = catalog.rate_limit_now(of, &id, catalog.metadata.rate_limit(of, &id).await?);
    Ok(AccountLimitsView {
        name: account.name,
        id,
        quota: quota.into(),
        counted_bytes: used.bytes,
        counted_objects: used.versions,
        rate_limit: rate.limit.into(),
        rate_refused: rate.refused,
    })
}
