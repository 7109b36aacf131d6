//! A bucket's website configuration. It is stored as the JSON of these types.

use serde::{Deserialize, Serialize};

use crate::error::{ErrorCode, S3Error};
use crate::name::BucketName;

/// PutBucketWebsite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutBucketWebsiteInput {
    /// The bucket.
    pub bucket: BucketName,
    /// Replaces the bucket's configuration.
    pub configuration: WebsiteConfiguration,
}

/// How the website endpoint handles requests for a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WebsiteConfiguration {
    /// Sends every request to the same path on another host.
    RedirectAll {
        /// The other host.
        host: String,
        /// The scheme of the redirect. `None` keeps the request's.
        protocol: Option<RedirectProtocol>,
    },
    /// Serves the bucket's objects.
    Documents(WebsiteDocuments),
}

impl WebsiteConfiguration {
    /// The size limit of the XML document, as at AWS.
    pub const MAX_DOCUMENT_LEN: usize = 128 * 1024;
    /// Maximum number of routing rules, as at AWS.
    pub const MAX_RULES: usize = 50;
}

/// A website that serves objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebsiteDocuments {
    /// Appended to a path that ends with a slash. It is not empty and contains no slash.
    pub index_suffix: String,
    /// The object that is sent with 403 and 404.
    pub error_key: Option<String>,
    /// The first rule that matches applies.
    pub rules: Vec<RoutingRule>,
}

/// A redirect and the requests that it applies to. Without conditions it applies to all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutingRule {
    /// Condition: the requested key begins with this.
    pub key_prefix: Option<String>,
    /// Condition: reading the object fails with this status.
    pub error_status: Option<u16>,
    /// The scheme of the redirect. `None` keeps the request's.
    pub protocol: Option<RedirectProtocol>,
    /// The host of the redirect. `None` keeps the request's.
    pub host: Option<String>,
    /// The change to the key. `None` keeps the key.
    pub replace: Option<KeyReplacement>,
    /// The status of the redirect. `None` means 301.
    pub status: Option<u16>,
}

/// How a routing rule changes the key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyReplacement {
    /// Replaces the prefix of the rule's condition.
    Prefix(String),
    /// Replaces the whole key.
    Key(String),
}

/// The scheme of a redirect's target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RedirectProtocol {
    /// `http`.
    Http,
    /// `https`.
    Https,
}

impl RedirectProtocol {
    /// Returns the name used in documents and URLs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }
}

/// The size limit of `x-amz-website-redirect-location`, as at AWS.
const MAX_LOCATION_LEN: usize = 2048;

/// Checks a value of `x-amz-website-redirect-location`.
///
/// # Errors
/// `InvalidRedirectLocation` unless it is a path or an HTTP URL of at most 2 KiB.
pub fn check_redirect_location(location: &str) -> Result<(), S3Error> {
    if location.len() > MAX_LOCATION_LEN {
        let message = "The length of website redirect location cannot exceed 2,048 characters.";
        return Err(S3Error::message(
            ErrorCode::InvalidRedirectLocation,
            message,
        ));
    }
    let prefixes = ["/", "http://", "https://"];
    if !prefixes.iter().any(|prefix| location.starts_with(prefix)) {
        return Err(S3Error::new(ErrorCode::InvalidRedirectLocation));
    }
    Ok(())
}
