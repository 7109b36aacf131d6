//! The request and response bodies for a bucket's CORS rules, default encryption, tags, events and
//! website. `holdfast admin apply` parses these settings from its TOML file into the same types.

pub mod s3;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `GET` and `PUT /admin/v1/buckets/NAME/configuration`. A GET returns all settings. A PUT keeps
/// those that it omits, and removes those that are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct BucketConfiguration {
    /// The CORS rules. The first that matches a request applies.
    pub cors: Option<Vec<CorsRuleView>>,
    /// The encryption of new objects.
    pub encryption: Option<EncryptionView>,
    /// The bucket's tags.
    pub tags: Option<BTreeMap<String, String>>,
    /// The notification rules.
    pub events: Option<Vec<EventRuleView>>,
    /// The website.
    pub website: Option<WebsiteView>,
}

impl BucketConfiguration {
    /// Returns the settings of a new bucket.
    pub fn empty() -> Self {
        Self {
            cors: Some(Vec::new()),
            encryption: Some(EncryptionView::default()),
            tags: Some(BTreeMap::new()),
            events: Some(Vec::new()),
            website: Some(WebsiteView::default()),
        }
    }
}

/// A CORS rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CorsRuleView {
    /// The sites whose scripts may read responses, each with at most one `*`.
    pub origins: Vec<String>,
    /// Any of `GET`, `HEAD`, `PUT`, `POST` and `DELETE`.
    pub methods: Vec<String>,
    /// The request headers that a script may send.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
    /// The response headers that a script may read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expose: Vec<String>,
    /// How long a browser may cache the response to a preflight.
    pub max_age_seconds: Option<u32>,
}

/// The encryption of new objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct EncryptionView {
    /// `AES256` or `aws:kms`, for objects whose request names no encryption.
    pub algorithm: Option<String>,
    /// With `aws:kms`: the key. By default the server's.
    pub kms_key: Option<String>,
    /// Whether writes with a customer's key (SSE-C) are refused.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refuse_customer_keys: bool,
}

/// A notification rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct EventRuleView {
    /// The name of the webhook that receives the events.
    pub webhook: String,
    /// S3's event names, such as `s3:ObjectCreated:*`.
    pub on: Vec<String>,
    /// Only keys that begin with this text. It is not URL-encoded.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    /// Only keys that end with this text.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub suffix: String,
}

/// A bucket's website.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct WebsiteView {
    /// The file that is served for a folder, such as `index.html`.
    pub index: Option<String>,
    /// The object that is sent with 403 and 404.
    pub error: Option<String>,
    /// Whether the website has redirects, which only the S3 operations show and set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_redirects: bool,
}
