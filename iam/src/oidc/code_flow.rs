//! The authorization code flow with PKCE, for the console.
//!
//! The browser keeps the state and the verifier, so any gateway can finish a sign-in that another began. The nonce is
//! derived from the verifier, which binds the ID token to that browser even if the provider ignores PKCE.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use holdfast_metadata::identity::OidcProvider;
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{Claims, Issuers, OidcError, check_url, groups_claim};

/// All but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const DEFAULT_SCOPES: [&str; 2] = ["profile", "email"];

/// The start of a sign-in.
#[derive(Serialize)]
pub struct Authorization {
    /// The provider URL to which the browser is sent.
    pub url: String,
    /// The provider returns this value, and the browser must check that it matches.
    pub state: String,
    /// The browser keeps this for the [`AuthorizationCode`].
    pub verifier: String,
}

/// The values that the browser sends after its return from the provider.
#[derive(Deserialize)]
pub struct AuthorizationCode {
    /// The authorization code from the provider.
    pub code: String,
    /// The verifier from the [`Authorization`].
    pub verifier: String,
    /// The redirect URI with which the sign-in began.
    pub redirect_uri: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TokenResponse {
    id_token: Option<String>,
    access_token: Option<String>,
    error: String,
    error_description: String,
}

impl Issuers {
    /// Begins a sign-in. The provider validates `redirect_uri` against those registered for its
    /// client.
    pub(crate) async fn authorization(
        &self,
        provider: &OidcProvider,
        redirect_uri: &str,
    ) -> Result<Authorization, OidcError> {
        let (client, settings) = (self.client(provider), &provider.settings);
        let found = self.slot(provider).current(&client).await?;
        let endpoint =
            check_url(&found.authorization_endpoint).map_err(|cause| client.unreachable(cause))?;
        let [state, verifier] = [(); 2].map(|()| hex::encode(rand::random::<[u8; 32]>()));
        let mut scopes = vec!["openid"];
        scopes.extend(
            settings
                .scopes
                .iter()
                .map(String::as_str)
                .filter(|it| *it != "openid"),
        );
        if settings.scopes.is_empty() {
            scopes.extend(DEFAULT_SCOPES);
        }
        let query = form(&[
            ("response_type", "code"),
            ("client_id", client_id(provider)?),
            ("redirect_uri", redirect_uri),
            ("scope", &scopes.join(" ")),
            ("state", &state),
            ("nonce", &nonce(&verifier)),
            ("code_challenge", &digest(&verifier)),
            ("code_challenge_method", "S256"),
        ]);
        let separator = if endpoint.as_str().contains('?') {
            '&'
        } else {
            '?'
        };
        let url = format!("{}{separator}{query}", endpoint.as_str());
        Ok(Authorization {
            url,
            state,
            verifier,
        })
    }

    /// Exchanges a code for an ID token, and verifies the token.
    pub(crate) async fn redeem(
        &self,
        provider: &OidcProvider,
        code: &AuthorizationCode,
    ) -> Result<Claims, OidcError> {
        let (client, id) = (self.client(provider), client_id(provider)?);
        let found = self.slot(provider).current(&client).await?;
        let secret = match &provider.settings.client_secret_file {
            Some(file) => Some(client.secret(file).await?),
            None => None,
        };
        let mut request = Request::builder()
            .method("POST")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", &code.code),
            ("redirect_uri", &code.redirect_uri),
            ("code_verifier", &code.verifier),
        ];
        let methods = &found.token_endpoint_auth_methods_supported;
        match &secret {
            Some(secret)
                if methods.is_empty() || methods.iter().any(|it| it == "client_secret_basic") =>
            {
                let pair = [id, secret]
                    .map(|it| utf8_percent_encode(it, RESERVED).to_string())
                    .join(":");
                request = request.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(pair)));
            }
            Some(secret) => fields.extend([("client_id", id), ("client_secret", secret)]),
            None => fields.push(("client_id", id)),
        }
        let response = client
            .send(&found.token_endpoint, request, form(&fields).into())
            .await?;
        let reply: TokenResponse = serde_json::from_slice(response.body()).unwrap_or_default();
        let Some(token) = reply.id_token else {
            return Err(OidcError::Invalid(format!(
                "The provider issued no ID token ({}): {:.100} {:.200}",
                response.status(),
                reply.error,
                reply.error_description
            )));
        };
        let mut claims = self.verify(provider, &token, &[id.to_owned()]).await?;
        if claims.all.values("nonce") != [nonce(&code.verifier)] {
            return Err(OidcError::Invalid(
                "The ID token belongs to another sign-in. Start again.".to_owned(),
            ));
        }
        let lacks_groups = claims.all.values(groups_claim(provider)).is_empty();
        if provider.settings.userinfo || (lacks_groups && found.userinfo_endpoint.is_some()) {
            let access_token = reply.access_token.as_ref().unwrap_or(&token);
            self.add_userinfo(provider, &mut claims, access_token).await;
        }
        Ok(claims)
    }
}

impl std::fmt::Debug for Authorization {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Authorization")
    }
}

impl std::fmt::Debug for AuthorizationCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AuthorizationCode")
    }
}

fn client_id(provider: &OidcProvider) -> Result<&str, OidcError> {
    let id = provider.settings.console_client.as_deref();
    id.ok_or_else(|| {
        OidcError::Invalid(format!(
            "The console does not sign in through {}.",
            provider.name
        ))
    })
}

fn form(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(fields)
        .finish()
}

fn digest(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}

fn nonce(verifier: &str) -> String {
    digest(&format!("nonce {verifier}"))
}
