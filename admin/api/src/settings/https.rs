//! The API for the HTTPS certificate.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::endpoint::route::DoneView;

endpoints! {
    /// Shows the HTTPS certificate of each running process.
    GetHttps: GET "/admin/v1/https",
        () => HttpsView;
    /// Replaces the HTTPS certificate. The other processes fetch it within seconds, or when they start.
    SetHttpsCertificate: PUT "/admin/v1/https",
        NewCertificate => DoneView, all_rights();
}

/// `GET /admin/v1/https`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HttpsView {
    /// The running gateways, and the running workers with HTTPS.
    pub servers: Vec<HttpsServerView>,
}

/// The certificate of one process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HttpsServerView {
    /// Its admin listener, or `this server` outside a cluster.
    pub address: String,
    /// The certificate's SHA-256. `null` with plain HTTP, and for a release that does not report it.
    pub fingerprint: Option<String>,
    /// The certificate's DNS names and IP addresses.
    pub names: Vec<String>,
    /// When the certificate expires.
    pub expires_ms: Option<u64>,
    /// Why the process can't get the latest certificate.
    pub failure: Option<String>,
}

/// The body of `PUT /admin/v1/https`.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewCertificate {
    /// The certificate, its intermediates and its private key, as PEM.
    // The audit log redacts this field because its name contains `secret`.
    pub secret_pem: String,
    /// Accept a certificate that lacks a name of the current one.
    #[serde(default)]
    pub drop_names: bool,
}
