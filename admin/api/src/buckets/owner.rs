//! The API that moves a bucket to another account.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::iam::account_limits::AccountLimitsView;
use crate::status::CountView;

endpoints! {
    /// Moves a bucket to another account, or with `dry_run` previews that. It checks every object, and copies none.
    MoveBucket(bucket): POST "/admin/v1/buckets/{bucket}/move",
        BucketMove => BucketMoveView, all_rights(), slow();
}

/// The body of `POST /admin/v1/buckets/NAME/move`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BucketMove {
    /// The name or id of the new owner.
    pub account: String,
    /// Whether to change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// A move of a bucket. The figures are from before the move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketMoveView {
    /// The bucket.
    pub bucket: String,
    /// The versions and bytes that will count against the new owner's quota.
    pub counted: CountView,
    /// The old owner.
    pub from: AccountLimitsView,
    /// The new owner.
    pub to: AccountLimitsView,
    /// The bucket policy, which stays in force.
    pub policy: Option<String>,
    /// The effects of the move on access and data.
    pub effects: Vec<String>,
    /// The reasons why the move would be refused, each with its remedy. Only a dry run has any.
    pub obstacles: Vec<String>,
    /// Whether the bucket was moved.
    pub moved: bool,
}
