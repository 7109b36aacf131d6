//! The API for usage by account, bucket, user and key.

use holdfast_model::usage::{FolderPage, UsageReport};
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Shows space and traffic `by` `account`, `bucket` (the default), `user` or `key`: of the days `from` to `to` (default:
    /// this month), or of the last `minutes`. `account` and `bucket` select a part.
    GetUsage(; by, from, to, minutes, account, bucket): GET "/admin/v1/usage",
        () => UsageView, slow();
    /// Lists a page of a bucket's top-level folders with the day of their last read, and with `sizes=true` their sizes.
    GetFolderUsage(bucket; after, sizes): GET "/admin/v1/buckets/{bucket}/usage",
        () => FolderPageView;
}

/// `GET /admin/v1/usage`. `docs/usage.md` describes its fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UsageView(#[cfg_attr(test, schemars(with = "crate::api::JsonObject"))] pub UsageReport);

/// `GET /admin/v1/buckets/{bucket}/usage`. `docs/usage.md` describes its fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FolderPageView(
    #[cfg_attr(test, schemars(with = "crate::api::JsonObject"))] pub FolderPage,
);
