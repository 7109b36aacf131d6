//! Keys in the transit engine of Vault or OpenBao.
//!
//! The token file is read for each call, so an agent can replace the token. The token needs
//! `update` on `MOUNT/datakey/plaintext/NAME` and `MOUNT/decrypt/NAME`. Neither path creates a
//! missing key.

mod token;

use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_net::{Allowance, Credentials, HttpUrl, Wire, fetch_following};
use holdfast_sealing::CustomerKey;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::{KeyService, KmsError, KmsKeyName, ObjectKey, RecentFailure};

const ALLOWED_ADDRESSES: Allowance = Allowance {
    private: true,
    loopback: true,
    link_local: false,
};

/// A key service that calls a transit engine.
#[derive(Debug)]
pub struct Vault {
    /// The server, such as `https://vault.example:8200`.
    pub url: HttpUrl,
    /// Plain TCP or TLS.
    pub wire: Wire,
    /// The engine's mount path, prefixed with its namespace if it has one.
    pub mount: String,
    /// The file that contains the token.
    pub token_file: PathBuf,
    /// Whether a missing token file is reported only when a request needs it.
    pub is_token_optional: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Reply {
    data: Keys,
    errors: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Keys {
    plaintext: String,
    ciphertext: String,
}

impl Reply {
    fn of(response: &Response<Bytes>) -> Self {
        serde_json::from_slice(response.body()).unwrap_or_default()
    }

    fn errors(&self) -> String {
        self.errors
            .join("; ")
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    }
}

impl Vault {
    fn server(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }

    /// Sends a POST, or a GET if there is no body. Follows a standby's redirect to the active
    /// server.
    async fn send(
        &self,
        path: &str,
        token: &HeaderValue,
        body: Option<Value>,
    ) -> Result<Response<Bytes>, String> {
        let url = HttpUrl::parse(&format!("{}/v1/{path}", self.server()))
            .map_err(|error| error.to_string())?;
        let request = Request::builder()
            .method(if body.is_some() {
                Method::POST
            } else {
                Method::GET
            })
            .header(CONTENT_TYPE, "application/json")
            // Vault Agent and Vault Proxy can be configured to require this header.
            .header("x-vault-request", "true")
            .header("x-vault-token", token);
        let body = body.map(|it| it.to_string()).unwrap_or_default();
        let response = fetch_following(
            (&url, &self.wire, ALLOWED_ADDRESSES),
            request,
            body.into(),
            Credentials::EveryOrigin,
        );
        response.await.map_err(|error| error.to_string())
    }

    async fn call(
        &self,
        operation: &str,
        name: &KmsKeyName,
        body: Value,
    ) -> Result<ObjectKey, KmsError> {
        let described = |cause: String| format!("Vault at {}: {cause}", self.server());
        let unavailable = |cause| KmsError::Unavailable(described(cause));
        let path = format!("{}/{operation}/{name}", self.mount.trim_matches('/'));
        let token = self.token().await.map_err(unavailable)?;
        let response = self
            .send(&path, &token, Some(body))
            .await
            .map_err(unavailable)?;
        let reply = Reply::of(&response);
        let errors = reply.errors();
        match response.status() {
            StatusCode::OK => {
                let text = Zeroizing::new(reply.data.plaintext);
                let bytes = Zeroizing::new(STANDARD.decode(&*text).unwrap_or_default());
                let plain = CustomerKey::new(&bytes)
                    .ok_or_else(|| unavailable("the response has no key".to_owned()))?;
                Ok(ObjectKey {
                    plain,
                    wrapped: reply.data.ciphertext,
                })
            }
            StatusCode::BAD_REQUEST if errors.contains("key not found") => {
                Err(KmsError::NoSuchKey(name.to_string()))
            }
            StatusCode::BAD_REQUEST => Err(KmsError::Rejected(format!(
                "Vault refuses key {name}: {errors:.300}"
            ))),
            // Vault returns this status both for a bad token and for a name outside the token's
            // policy.
            StatusCode::FORBIDDEN => {
                self.require_mount(&token).await.map_err(unavailable)?;
                Err(KmsError::Denied(described(format!(
                    "the token's policy does not allow {path}"
                ))))
            }
            status => Err(unavailable(format!("{status}: {errors:.300}"))),
        }
    }
}

#[boxed]
impl KeyService for Vault {
    async fn generate(&self, name: &KmsKeyName) -> Result<ObjectKey, KmsError> {
        let key = self
            .call("datakey/plaintext", name, json!({ "bits": 256 }))
            .await?;
        if key.wrapped.is_empty() {
            return Err(KmsError::Unavailable(
                "Vault's response has no wrapped key".to_owned(),
            ));
        }
        Ok(key)
    }

    async fn unwrap(&self, name: &KmsKeyName, wrapped: &str) -> Result<CustomerKey, KmsError> {
        let key = self
            .call("decrypt", name, json!({ "ciphertext": wrapped }))
            .await?;
        Ok(key.plain)
    }

    async fn maintain(&self, failure: &RecentFailure) {
        self.maintain_token(failure).await;
    }
}
