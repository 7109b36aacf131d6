//! Keys in the transit engine of Vault or OpenBao.
//!
//! The token file is read for each call, so an agent can replace the token. The token needs `update` on
//! `MOUNT/datakey/plaintext/NAME` and `MOUNT/decrypt/NAME`. Neither path creates a key that is missing.

use std::path::PathBuf;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_net::{Allowance, HttpUrl, Wire, fetch};
use holdfast_sealing::CustomerKey;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::{KeyService, KmsError, KmsKeyName, ObjectKey};

const ALLOWANCE: Allowance = Allowance {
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
    /// The engine's path, after its namespace if it has one.
    pub mount: String,
    /// Holds the token.
    pub token_file: PathBuf,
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

impl Vault {
    async fn token(&self) -> Result<HeaderValue, String> {
        let file = self.token_file.display();
        let text = tokio::fs::read_to_string(&self.token_file).await;
        let text = Zeroizing::new(
            text.map_err(|error| format!("can't read its token in {file}: {error}"))?,
        );
        let token = HeaderValue::from_str(text.trim_start_matches('\u{feff}').trim());
        token.map_err(|_| format!("{file} must hold only the token"))
    }

    async fn call(
        &self,
        operation: &str,
        name: &KmsKeyName,
        body: Value,
    ) -> Result<ObjectKey, KmsError> {
        let server = self.url.as_str().trim_end_matches('/');
        let unavailable =
            |cause: String| KmsError::Unavailable(format!("Vault at {server}: {cause}"));
        let url = format!(
            "{server}/v1/{}/{operation}/{name}",
            self.mount.trim_matches('/')
        );
        let url = HttpUrl::parse(&url).map_err(|error| unavailable(error.to_string()))?;
        let request = Request::builder()
            .method("POST")
            .header(CONTENT_TYPE, "application/json")
            .header("x-vault-token", self.token().await.map_err(unavailable)?);
        let response = fetch(
            (&url, &self.wire, ALLOWANCE),
            request,
            body.to_string().into(),
        )
        .await;
        let response = response.map_err(|error| unavailable(error.to_string()))?;
        let reply: Reply = serde_json::from_slice(response.body()).unwrap_or_default();
        let errors = reply
            .errors
            .join("; ")
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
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
            StatusCode::FORBIDDEN => Err(unavailable(format!(
                "the token in {} has expired, or its policy does not allow {}",
                self.token_file.display(),
                url.path_and_query()
            ))),
            status => Err(unavailable(format!("{status}: {errors:.300}"))),
        }
    }
}

#[async_trait]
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
}
