//! HTTP requests to an OpenID Connect provider.
//!
//! An account's administrator chooses these addresses, and must not be able to reach the store's
//! internal network through them. So only providers of the *first account*, which belongs to the
//! store's operator, may be on private networks or on this machine. No provider may be link-local.
//!
//! The operator can make an exception for the host and port of another account's issuer. It covers
//! neither redirects nor other hosts in the discovery document, because the account controls those.

use std::path::Path;

use bytes::Bytes;
use holdfast_metadata::identity::OidcProvider;
use holdfast_net::{
    Allowance, Credentials, HttpUrl, Trust, UrlError, Wire, fetch, fetch_following,
};
use holdfast_runtime::decode_text;
use http::header::{ACCEPT, AUTHORIZATION};
use http::{Method, Request, Response, request};
use jsonwebtoken::jwk::Jwk;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::OidcError;
use super::health::Failures;

const MAX_KEYS: usize = 64;
/// Size limit for a userinfo response, because each session stores its claims.
const MAX_USERINFO_LEN: usize = 64 << 10;

/// A provider's configuration and signing keys.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ProviderMetadata {
    issuer: String,
    jwks_uri: String,
    pub(super) userinfo_endpoint: Option<String>,
    pub(super) authorization_endpoint: String,
    pub(super) token_endpoint: String,
    pub(super) token_endpoint_auth_methods_supported: Vec<String>,
    #[serde(skip)]
    pub(super) keys: Vec<Jwk>,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

pub(super) struct Client<'a> {
    pub(super) provider: &'a OidcProvider,
    pub(super) secrets: Option<&'a Path>,
    pub(super) failures: &'a Failures,
}

/// Why a URL is not valid for a provider.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("`{0:.200}` can't be used: {1}")]
    Invalid(String, UrlError),
    #[error(
        "`{0:.200}` must begin with https://, or anyone on the network could replace the signing keys"
    )]
    Insecure(String),
}

/// Parses a provider URL, which must use HTTPS unless it is on this machine.
pub(crate) fn check_url(text: &str) -> Result<HttpUrl, AddressError> {
    let url =
        HttpUrl::parse(text).map_err(|error| AddressError::Invalid(text.to_owned(), error))?;
    let is_loopback = url.host() == "localhost" || url.ip().is_some_and(|ip| ip.is_loopback());
    if url.is_tls() || is_loopback {
        return Ok(url);
    }
    Err(AddressError::Insecure(text.to_owned()))
}

impl Client<'_> {
    pub(super) async fn discover(&self) -> Result<ProviderMetadata, OidcError> {
        let settings = &self.provider.settings;
        let issuer = settings.issuer.trim_end_matches('/');
        let mut found = ProviderMetadata::default();
        if settings.keys_url.is_none() || settings.console_client.is_some() || settings.userinfo {
            found = self
                .get(&format!("{issuer}/.well-known/openid-configuration"))
                .await?;
            if found.issuer.trim_end_matches('/') != issuer {
                return Err(self.unreachable(format!(
                    "its discovery document names the issuer `{:.200}`",
                    found.issuer
                )));
            }
        }
        let set: KeySet = self
            .get(settings.keys_url.as_ref().unwrap_or(&found.jwks_uri))
            .await?;
        // Skip keys of an unknown type, so that the other keys stay usable.
        let keys = set
            .keys
            .into_iter()
            .filter_map(|key| serde_json::from_value(key).ok());
        found.keys = keys.take(MAX_KEYS).collect();
        Ok(found)
    }

    /// Fetches the userinfo claims for `access_token`. Fails unless they describe `subject`.
    pub(super) async fn userinfo(
        &self,
        url: &str,
        access_token: &str,
        subject: &str,
    ) -> Result<Map<String, Value>, OidcError> {
        let request = Request::builder().header(AUTHORIZATION, format!("Bearer {access_token}"));
        let response = self.send(url, request, Bytes::new()).await?;
        if response.body().len() > MAX_USERINFO_LEN {
            return Err(self.unreachable(format!("the response of {url} exceeds 64 KiB")));
        }
        let claims: Map<String, Value> = self.parse(url, &response)?;
        if claims.get("sub").and_then(Value::as_str) != Some(subject) {
            return Err(self.unreachable(format!("{url} describes another subject than the token")));
        }
        Ok(claims)
    }

    async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T, OidcError> {
        // Kubernetes serves its keys only as `application/jwk-set+json`.
        let mut request =
            Request::builder().header(ACCEPT, "application/json, application/jwk-set+json");
        if let Some(file) = &self.provider.settings.token_file {
            request = request.header(
                AUTHORIZATION,
                format!("Bearer {}", self.secret(file).await?),
            );
        }
        let response = self.send(url, request, Bytes::new()).await?;
        self.parse(url, &response)
    }

    fn parse<T: DeserializeOwned>(
        &self,
        url: &str,
        response: &Response<Bytes>,
    ) -> Result<T, OidcError> {
        if !response.status().is_success() {
            return Err(self.unreachable(format!("{url} responded with {}", response.status())));
        }
        serde_json::from_slice(response.body()).map_err(|error| {
            self.unreachable(format!("the response of {url} can't be read: {error}"))
        })
    }

    pub(super) async fn send(
        &self,
        url: &str,
        request: request::Builder,
        body: Bytes,
    ) -> Result<Response<Bytes>, OidcError> {
        let url = check_url(url).map_err(|cause| self.unreachable(cause))?;
        let failed =
            |error: &dyn std::fmt::Display| self.unreachable(format!("{}: {error}", url.as_str()));
        let trust = self
            .provider
            .settings
            .ca
            .as_deref()
            .map(Trust::of_pem)
            .transpose();
        let wire = trust
            .and_then(|trust| Wire::for_url(&url, trust))
            .map_err(|error| failed(&error))?;
        let is_operator = self.provider.account.is_first();
        let is_exception = !is_operator && self.is_private_issuer(&url);
        let allowance = Allowance {
            private: is_operator || is_exception,
            loopback: is_operator || is_exception,
            link_local: false,
        };
        let target = (&url, &wire, allowance);
        // The body of a POST can hold the client's secret, which must not follow a redirect.
        let response = match request.method_ref() == Some(&Method::GET) && !is_exception {
            true => fetch_following(target, request, body, Credentials::FirstOrigin).await,
            false => fetch(target, request, body).await,
        };
        response.map_err(|error| failed(&error))
    }

    /// Returns whether `url` is at the issuer's host and port, and the operator lets those be private.
    fn is_private_issuer(&self, url: &HttpUrl) -> bool {
        let settings = &self.provider.settings;
        settings.private_network
            && check_url(&settings.issuer).is_ok_and(|issuer| {
                issuer.host().eq_ignore_ascii_case(url.host()) && issuer.port() == url.port()
            })
    }

    /// Reads a secret file. It is read for each use, because Kubernetes rotates its tokens.
    pub(super) async fn secret(&self, name: &str) -> Result<String, OidcError> {
        let Some(folder) = self.secrets else {
            return Err(self.unreachable(format!(
                "it needs the file {name}, but gateway.oidc_secrets is not set"
            )));
        };
        let file = folder.join(name);
        match tokio::fs::read(&file).await.and_then(|it| decode_text(&it)) {
            Ok(text) => Ok(text.trim().to_owned()),
            Err(error) => Err(self.unreachable(format!("can't read {}: {error}", file.display()))),
        }
    }

    pub(super) fn unreachable(&self, cause: impl std::fmt::Display) -> OidcError {
        OidcError::Unreachable(format!("provider {}: {cause}", self.provider.name))
    }
}
