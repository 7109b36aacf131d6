//! The API that explains why a request would be allowed or denied.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Explains why an S3 request would be allowed or denied.
    ExplainAccess(; account): POST "/admin/v1/iam/explain",
        ExplainRequest => ExplanationView;
}

/// The request to explain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ExplainRequest {
    /// `anonymous`, or a user, an access key, an account or a role, tried in this order. `user:`, `key:`, `account:`
    /// or `role:` before the name chooses one.
    pub principal: String,
    /// An S3 action or operation, such as `GetObject`.
    pub action: String,
    /// The bucket.
    pub bucket: Option<String>,
    /// The key of the object, or the prefix of a listing.
    pub key: Option<String>,
    /// The version of the object.
    pub version_id: Option<String>,
    /// Pairs of a condition key and the value to assume.
    #[serde(default)]
    pub conditions: Vec<(String, String)>,
}

/// The decision on a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExplanationView {
    /// The principal that was found.
    pub principal: String,
    /// Whether all steps are allowed.
    pub allowed: bool,
    /// One for each action that the request needs.
    pub steps: Vec<ExplanationStep>,
    /// Protections without effect, such as the parts of the principal's and the bucket's policies that can never match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The decision on one action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExplanationStep {
    /// The action.
    pub action: String,
    /// The ARN of the resource.
    pub resource: String,
    /// Whether it is allowed.
    pub allowed: bool,
    /// The statement or grant that decided, or what would be needed.
    pub reason: String,
}
