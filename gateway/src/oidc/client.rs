//! Requests to a provider.
//!
//! An account's administrator chooses these addresses. So only providers of the first account may be on private
//! networks or on this machine, and none may be link-local.

use std::path::Path;

use bytes::Bytes;
use holdfast_metadata::identity::OidcProvider;
use holdfast_net::{Allowance, HttpUrl, Trust, Wire, fetch};
use http::header::{ACCEPT, AUTHORIZATION};
use http::{Request, Response, request};
use jsonwebtoken::jwk::Jwk;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::OidcError;

const MAX_KEYS: usize = 64;

/// A provider's configuration and signing keys.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Discovered {
    issuer: String,
    jwks_uri: String,
    pub(super) authorization_endpoint: String,
    pub(super) token_endpoint: String,
    pub(super) token_endpoint_auth_methods_supported: Vec<String>,
    #[serde(skip)]
    pub(super) keys: Vec<Jwk>,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<serde_json::Value>,
}

pub(super) struct Client<'a> {
    pub(super) provider: &'a OidcProvider,
    pub(super) secrets: Option<&'a Path>,
}

/// An address of a provider: HTTPS, or HTTP on this machine.
pub(crate) fn check_url(text: &str) -> Result<HttpUrl, String> {
    let url =
        HttpUrl::parse(text).map_err(|error| format!("`{text:.200}` can't be used: {error}"))?;
    let is_here = url.host() == "localhost" || url.ip().is_some_and(|ip| ip.is_loopback());
    if url.is_tls() || is_here {
        return Ok(url);
    }
    Err(format!(
        "`{text:.200}` must begin with https://, or anyone on the network could replace the signing keys"
    ))
}

impl Client<'_> {
    pub(super) async fn discover(&self) -> Result<Discovered, OidcError> {
        let settings = &self.provider.settings;
        let issuer = settings.issuer.trim_end_matches('/');
        let mut found = Discovered::default();
        if settings.keys_url.is_none() || settings.console_client.is_some() {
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
        // A key of an unknown kind must not hide the others.
        let keys = set
            .keys
            .into_iter()
            .filter_map(|key| serde_json::from_value(key).ok());
        found.keys = keys.take(MAX_KEYS).collect();
        Ok(found)
    }

    async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T, OidcError> {
        // Kubernetes serves its keys only as the second type.
        let mut request =
            Request::builder().header(ACCEPT, "application/json, application/jwk-set+json");
        if let Some(file) = &self.provider.settings.token_file {
            request = request.header(
                AUTHORIZATION,
                format!("Bearer {}", self.secret(file).await?),
            );
        }
        let response = self.send(url, request, Bytes::new()).await?;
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
        let allowance = Allowance {
            private: is_operator,
            loopback: is_operator,
            link_local: false,
        };
        let response = fetch((&url, &wire, allowance), request, body).await;
        response.map_err(|error| failed(&error))
    }

    /// Read for each use, because Kubernetes replaces its tokens.
    pub(super) async fn secret(&self, name: &str) -> Result<String, OidcError> {
        let Some(folder) = self.secrets else {
            return Err(self.unreachable(format!(
                "it needs the file {name}, but gateway.oidc_secrets is not set"
            )));
        };
        let file = folder.join(name);
        match tokio::fs::read_to_string(&file).await {
            Ok(text) => Ok(text.trim_start_matches('\u{feff}').trim().to_owned()),
            Err(error) => Err(self.unreachable(format!("can't read {}: {error}", file.display()))),
        }
    }

    pub(super) fn unreachable(&self, cause: impl std::fmt::Display) -> OidcError {
        OidcError::Unreachable(format!("provider {}: {cause}", self.provider.name))
    }
}
