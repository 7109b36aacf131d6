//! The API for the settings of links.
//!
//! A *link* is another S3 service, registered with its address and a key.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::endpoint::route::DoneView;
use crate::grants::GrantView;

/// The default for a link's `region`.
pub const DEFAULT_REGION: &str = "us-east-1";
/// The default for a link's `parallel`.
pub const DEFAULT_PARALLEL: usize = 16;

endpoints! {
    /// Lists the links, without their secrets.
    ListLinks: GET "/admin/v1/links",
        () => LinksView;
    /// Adds a link, after a test request. If it exists with the same address and key, it is updated.
    AddLink(name): PUT "/admin/v1/links/{name}",
        LinkFields => LinkView, all_rights(), slow();
    /// Changes the given fields of a link.
    UpdateLink(name): POST "/admin/v1/links/{name}",
        LinkFields => LinkView, all_rights(), slow();
    /// Reports whether a link has this `secret_key` and `session_token`. It changes nothing.
    CompareLinkSecret(name): POST "/admin/v1/links/{name}/compare-secret",
        LinkFields => SecretComparisonView, all_rights();
    /// Removes a link that no bucket uses.
    RemoveLink(name): DELETE "/admin/v1/links/{name}",
        () => DoneView, all_rights();
}

/// The settings of a link. A new one needs `url`, `access_key` and `secret_key`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct LinkFields {
    /// The address of the service's S3 API, without a bucket. Or the absolute paths of a stopped MinIO's folders, with
    /// commas between them: that needs no key, and `secret_key` is its `MINIO_KMS_SECRET_KEY`.
    pub url: Option<String>,
    /// The region of signatures. By default `us-east-1`.
    pub region: Option<String>,
    /// The key at that service. With `-`, requests are not signed, and no `secret_key` is needed.
    pub access_key: Option<String>,
    /// Its secret.
    pub secret_key: Option<String>,
    /// The token of a temporary key. A `secret_key` without it is a permanent one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_token: Option<String>,
    /// Whether requests go to `BUCKET.HOST`. By default the bucket is in the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtual_hosted: Option<bool>,
    /// Certificates to trust instead of the machine's; empty for none.
    pub ca_pem: Option<String>,
    /// Whether the address may be in a private network.
    pub allow_private: Option<bool>,
    /// Whether the address may be a loopback address.
    pub allow_loopback: Option<bool>,
    /// The limit for background transfers; 0 for none.
    pub bytes_per_second: Option<u64>,
    /// The most keys that are transferred at once. By default 16.
    pub parallel: Option<usize>,
}

/// The result of a comparison with a link's secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SecretComparisonView {
    /// False also if the stored secret can't be decrypted.
    pub is_equal: bool,
}

/// All links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LinksView {
    /// By name.
    pub links: Vec<LinkView>,
}

/// A link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LinkView {
    /// Its name in replication rules.
    pub name: String,
    /// The address of the service.
    pub url: String,
    /// The region of signatures.
    pub region: String,
    /// The key at that service.
    pub access_key: String,
    /// The limit for background transfers.
    pub bytes_per_second: Option<u64>,
    /// Keys that are transferred at once.
    pub parallel: usize,
    /// Whether the key is a temporary one.
    pub is_temporary: bool,
    /// Whether requests go to `BUCKET.HOST`.
    pub virtual_hosted: bool,
    /// Certificates that are trusted instead of the machine's.
    pub ca_pem: Option<String>,
    /// Whether the address may be in a private network.
    pub allow_private: bool,
    /// Whether the address may be a loopback address.
    pub allow_loopback: bool,
    /// The remote buckets that other accounts than the first may replicate to.
    #[serde(default)]
    pub grants: Vec<GrantView>,
}
