//! The settings of an OpenID Connect provider.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The default key lifetime equals the length of a sign-in, so that by default personal keys and
/// share links don't extend a person's access.
pub const DEFAULT_KEY_LIFETIME_SECONDS: u32 = 12 * 3600;

/// The longest key lifetime.
pub const MAX_KEY_LIFETIME_SECONDS: u32 = 365 * 24 * 3600;

/// The settings of an [`OidcProvider`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OidcSettings {
    /// The `iss` claim of the provider's tokens.
    pub issuer: String,
    /// A token for STS must have one of these in its claim `aud` or `azp`.
    pub audiences: Vec<String>,
    /// PEM certificates for verifying the provider's TLS certificate, instead of the system's
    /// roots.
    pub ca: Option<String>,
    /// The URL of the signing keys, instead of the discovered one.
    pub keys_url: Option<String>,
    /// A file in the gateways' OIDC secrets folder. It holds the bearer token for discovery and key
    /// requests.
    pub token_file: Option<String>,
    /// The console's client id. `None` if the console does not use this provider.
    pub console_client: Option<String>,
    /// A file in the same folder that holds the console's client secret.
    pub client_secret_file: Option<String>,
    /// The scopes that the console requests.
    pub scopes: Vec<String>,
    /// The claim that lists a person's groups.
    pub groups_claim: Option<String>,
    /// Additional claims by which a trust policy may identify subjects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subject_claims: Vec<String>,
    /// Whether claims that a token lacks are requested from the userinfo endpoint.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub userinfo: bool,
    /// Maps each group in a person's `groups_claim` to the ARNs of the policies that its members
    /// get.
    pub groups: BTreeMap<String, Vec<String>>,
    /// For how long after a sign-in to the console its personal keys and share links may last. 0
    /// turns personal keys off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_lifetime_seconds: Option<u32>,
    /// Whether the issuer's own host and port may be on a private network or on this machine. The
    /// providers of the first account don't need this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub private_network: bool,
}
