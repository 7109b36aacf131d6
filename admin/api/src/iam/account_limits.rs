//! The API for the limits of accounts.

use serde::{Deserialize, Serialize};

use crate::buckets::quotas::QuotaView;
use crate::buckets::rate_limits::RateLimitView;
use crate::endpoint::endpoints;

endpoints! {
    /// Shows the quota, rate limit and usage of an account, given by name or id.
    GetAccountLimits(account): GET "/admin/v1/accounts/{account}/limits",
        () => AccountLimitsView;
    /// Replaces the quota of an account.
    SetAccountQuota(account): PUT "/admin/v1/accounts/{account}/quota",
        QuotaView => AccountLimitsView;
    /// Replaces the rate limit of an account.
    SetAccountRateLimit(account): PUT "/admin/v1/accounts/{account}/rate-limit",
        RateLimitView => AccountLimitsView;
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
