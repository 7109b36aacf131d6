//! The API for access keys.

use serde::{Deserialize, Serialize};

use crate::buckets::rate_limits::RateLimitView;
use crate::endpoint::endpoints;
use crate::endpoint::route::DeletedView;

endpoints! {
    /// Lists the access keys of all accounts, without their secrets.
    ListKeys: GET "/admin/v1/keys",
        () => KeysView;
    /// Creates or imports a key of the first account that belongs to no user. It expires with the caller's key.
    CreateKey: POST "/admin/v1/keys",
        CreateKey => NewKeyView, created(), all_rights();
    /// Deletes an access key of any account or user.
    DeleteKey(key): DELETE "/admin/v1/keys/{key}",
        () => DeletedView, all_rights();
}

/// `GET /admin/v1/keys`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeysView {
    /// All keys.
    pub keys: Vec<KeyView>,
}

/// An access key. Its secret is shown only when it is created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyView {
    /// The access key id.
    pub access_key: String,
    /// What it is for.
    pub description: String,
    /// When it was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// Whether requests signed with it are refused.
    pub disabled: bool,
    /// Whether it is the root key, which comes from the environment or the data folder.
    pub root: bool,
    /// Its limit, as a policy document. Without one it has all rights of its user or account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<serde_json::Value>,
    /// A short summary of that limit.
    pub may: String,
    /// Its rate limit.
    pub rate_limit: RateLimitView,
    /// Requests that this limit has refused since the server started or the limit was set.
    pub rate_refused: u64,
    /// The id of its account.
    pub account: String,
    /// The name of its user; `null` for a key of the account itself.
    pub user: Option<String>,
    /// When it expires, in milliseconds since 1970; `null` if it never does.
    pub expires_ms: Option<u64>,
}

/// The body of `POST /admin/v1/keys`. Give both `access_key` and `secret_key` to import a pair, or
/// neither to generate one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct CreateKey {
    /// The access key id.
    pub access_key: Option<String>,
    /// The secret key.
    pub secret_key: Option<String>,
    /// What it is for.
    pub description: String,
    /// Whether the key is limited to S3 and can't use the admin API. `read_only` and `buckets`
    /// imply this.
    #[serde(skip_serializing_if = "is_default")]
    pub s3_only: bool,
    /// Whether it may only read.
    #[serde(skip_serializing_if = "is_default")]
    pub read_only: bool,
    /// The buckets that it may use; all buckets if empty.
    #[serde(skip_serializing_if = "is_default")]
    pub buckets: Vec<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The response to `POST /admin/v1/keys`, the only one that contains the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NewKeyView {
    /// The access key id.
    pub access_key: String,
    /// The secret key.
    pub secret_key: String,
}
