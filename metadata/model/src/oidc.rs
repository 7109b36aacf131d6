//! The settings of an OpenID Connect provider.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The settings of an [`OidcProvider`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OidcSettings {
    /// The claim `iss` of its tokens.
    pub issuer: String,
    /// A token for STS must have one of these in its claim `aud` or `azp`.
    pub audiences: Vec<String>,
    /// The PEM certificates that its TLS certificate is checked against, in place of the machine's.
    pub ca: Option<String>,
    /// Where its signing keys are, in place of discovery.
    pub keys_url: Option<String>,
    /// The file in the gateways' folder of OIDC secrets whose bearer token is sent for discovery and keys.
    pub token_file: Option<String>,
    /// The client that the console signs in as. `None` if the console does not use this provider.
    pub console_client: Option<String>,
    /// The file in that folder with the secret of this client.
    pub client_secret_file: Option<String>,
    /// The scopes that the console requests.
    pub scopes: Vec<String>,
    /// The claim with a person's groups.
    pub groups_claim: Option<String>,
    /// Further claims by which a trust policy may name subjects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subject_claims: Vec<String>,
    /// Whether claims that a token lacks are requested from the userinfo endpoint.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub userinfo: bool,
    /// The ARNs of the policies of each group.
    pub groups: BTreeMap<String, Vec<String>>,
}
