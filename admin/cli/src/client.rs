//! The client of the admin API. Each signed request has its own connection and a timeout.

pub mod endpoint;

use std::marker::PhantomData;
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail};
use bytes::Bytes;
use holdfast_admin_api::endpoint::ApiRequest;
use holdfast_admin_api::error::ErrorView;
use holdfast_admin_api::{ADMIN_SERVICE, DEFAULT_REGION};
use holdfast_s3_client::{Key, Signing};
use http::header::{CONTENT_TYPE, HOST};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use crate::client::endpoint::Endpoint;

/// The global options of a command. The binary implements it, because it can read a local server's configuration.
pub trait Connection {
    /// Returns the admin listener. If a file lists the trusted certificates, the certificate in
    /// `also_trusted` is trusted too.
    fn endpoint(&self, also_trusted: Option<&Path>) -> anyhow::Result<Endpoint>;
    /// Returns the key to sign with.
    fn credentials(&self) -> anyhow::Result<Credentials>;
    /// Returns the region to sign for, if the user named one.
    fn region(&self) -> Option<String>;
    /// Returns whether to print responses as JSON.
    fn wants_json(&self) -> bool;
}

/// Sends requests to one server, and signs them if it has a key.
pub(super) struct Client {
    pub(super) endpoint: Endpoint,
    /// The signing region: given by the user, or taken from the server's refusal of a signature.
    region: OnceLock<String>,
    credentials: Option<Credentials>,
}

/// A response of the admin API. If it reports success, its body is a `V`.
pub(super) struct ApiResponse<V> {
    status: StatusCode,
    body: Bytes,
    /// For a 403 response: the id of the access key that signed the request, and where that key was
    /// found.
    signer: Option<String>,
    view: PhantomData<fn() -> V>,
}

impl Client {
    pub(super) fn new(
        connection: &dyn Connection,
        credentials: Option<Credentials>,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            endpoint: connection.endpoint(None)?,
            region: connection.region().map(OnceLock::from).unwrap_or_default(),
            credentials,
        })
    }

    /// Sends a request, and fails unless the server reports success.
    pub(super) async fn call<V>(
        &self,
        request: impl Into<ApiRequest<V>>,
    ) -> anyhow::Result<ApiResponse<V>> {
        self.send(request).await?.error_for_status()
    }

    /// Sends a request and returns the response, whatever its status.
    pub(super) async fn send<V>(
        &self,
        request: impl Into<ApiRequest<V>>,
    ) -> anyhow::Result<ApiResponse<V>> {
        let request: ApiRequest<V> = request.into();
        let had_region = self.region.get().is_some();
        let response = self.send_once(&request).await?;
        // Retry with the region that the server expects. It refused the signature, so it did
        // nothing and the request can safely be sent again.
        match response.expected_region().filter(|_| !had_region) {
            Some(region) => self.region.get_or_init(|| region),
            None => return Ok(response),
        };
        self.send_once(&request).await
    }

    /// Returns whether the server refuses a signature made with this secret. The key needs no
    /// rights for this test, because only a signature error counts.
    pub(super) async fn is_secret_wrong(&self, access_key: &str, secret_key: &str) -> bool {
        let key = Key {
            access_key: access_key.to_owned(),
            secret_key: secret_key.to_owned(),
        };
        let (token, source) = (None, String::new());
        let client = Self {
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            credentials: Some(Credentials { key, token, source }),
        };
        let response = client.send(holdfast_admin_api::api::GetApplied).await;
        let error = response.map(|it| serde_json::from_slice::<ErrorView>(&it.body));
        matches!(error, Ok(Ok(it)) if it.error.code == "SignatureDoesNotMatch")
    }

    async fn send_once<V>(&self, request: &ApiRequest<V>) -> anyhow::Result<ApiResponse<V>> {
        let limit = if request.is_slow {
            LONG_TIMEOUT
        } else {
            TIMEOUT
        };
        let target = format!("the admin API at {}", self.endpoint);
        let exchange = self.exchange(request.method.clone(), &request.path, request.body.clone());
        let Ok(response) = tokio::time::timeout(limit, exchange).await else {
            bail!("{target} did not respond in {} s", limit.as_secs());
        };
        let (status, body) = response.with_context(|| format!("can't reach {target}"))?;
        let refused_credentials = self.credentials.as_ref();
        let refused_credentials = refused_credentials.filter(|_| status == StatusCode::FORBIDDEN);
        Ok(ApiResponse {
            status,
            body,
            signer: refused_credentials
                .map(|it| format!("{} from {}", it.key.access_key, it.source)),
            view: PhantomData,
        })
    }

    async fn exchange(
        &self,
        method: Method,
        path_and_query: &str,
        body: Vec<u8>,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let request = self.request(method, path_and_query, body)?;
        let stream = self.endpoint.connect().await?;
        let (mut sender, _) = holdfast_net::client::open(stream, &http1::Builder::new()).await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_LEN)
            .collect()
            .await
            .map_err(anyhow::Error::from_boxed)?;
        Ok((head.status, body.to_bytes()))
    }

    fn request(
        &self,
        method: Method,
        path_and_query: &str,
        body: Vec<u8>,
    ) -> anyhow::Result<Request<Full<Bytes>>> {
        let (path, query) = path_and_query
            .split_once('?')
            .unwrap_or((path_and_query, ""));
        let payload_hash = hex::encode(Sha256::digest(&body));
        let mut request = Request::builder()
            .method(method)
            .uri(path_and_query)
            .header(HOST, self.endpoint.authority())
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(body)))?;
        if let Some(Credentials { key, token, .. }) = &self.credentials {
            if let Some(token) = token {
                request
                    .headers_mut()
                    .insert("x-amz-security-token", token.trim().parse()?);
            }
            let signing = Signing {
                // An encoded slash in a name is signed as a plain slash.
                url: &format!("{}?{query}", path.replace("%2F", "/")),
                payload_hash: &payload_hash,
                service: ADMIN_SERVICE,
                region: self.region.get().map_or(DEFAULT_REGION, String::as_str),
                now: SystemTime::now(),
            };
            key.sign(&mut request, &signing)?;
        }
        Ok(request)
    }
}

impl<V> ApiResponse<V> {
    /// Returns the response if it reports success, and otherwise an error with the server's
    /// message.
    pub(super) fn error_for_status(self) -> anyhow::Result<Self> {
        if self.status.is_success() {
            return Ok(self);
        }
        let signer = self.signer.as_ref();
        let signer = signer.map(|it| format!(". The request was signed with the key {it}"));
        let signer = signer.unwrap_or_default();
        match serde_json::from_slice::<ErrorView>(&self.body) {
            Ok(view) => bail!(
                "{} ({}, request {}){signer}",
                view.error.message,
                view.error.code,
                view.error.request_id
            ),
            Err(_) if self.body.starts_with(b"<?xml") => bail!(
                "the endpoint answered {} like an S3 server: give --endpoint the admin port (9001 by \
                 default), not the S3 port",
                self.status
            ),
            Err(_) => bail!("the server answered {}: {}", self.status, self.text()),
        }
    }

    /// Returns the region that the server expects, if it refused a signature for another region.
    /// The message has AWS's wording.
    fn expected_region(&self) -> Option<String> {
        self.signer.as_ref()?;
        let error = serde_json::from_slice::<ErrorView>(&self.body).ok()?.error;
        let (_, rest) = error.message.split_once("' is wrong; expecting '")?;
        let (region, _) = rest.split_once('\'')?;
        (error.code == "AuthorizationHeaderMalformed").then(|| region.to_owned())
    }

    pub(super) fn is_forbidden(&self) -> bool {
        self.status == StatusCode::FORBIDDEN
    }

    pub(super) fn is_invalid(&self) -> bool {
        self.status == StatusCode::BAD_REQUEST
    }

    pub(super) fn is_not_found(&self) -> bool {
        self.status == StatusCode::NOT_FOUND
    }

    /// Returns whether the request failed temporarily and can be retried.
    pub(super) fn is_unavailable(&self) -> bool {
        matches!(
            self.status,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::BAD_GATEWAY
        )
    }

    /// Returns whether the server failed, or refused the time of the signature.
    pub(super) fn may_be_fault_of_server(&self) -> bool {
        let view = serde_json::from_slice::<ErrorView>(&self.body);
        self.status.is_server_error()
            || view.is_ok_and(|it| it.error.code == "RequestTimeTooSkewed")
    }

    /// Returns whether the request conflicts with the store's current state.
    pub(super) fn is_conflict(&self) -> bool {
        self.status == StatusCode::CONFLICT
    }

    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(super) fn json(&self) -> anyhow::Result<V>
    where
        V: DeserializeOwned,
    {
        serde_json::from_slice(&self.body).with_context(|| {
            format!(
                "unexpected response (is the endpoint the admin port?): {}: {}",
                self.status,
                self.text()
            )
        })
    }
}

/// Timeout for connecting, sending the request and reading the whole response.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a slow request, such as one that scans the locations of all stored objects, of which
/// there can be hundreds of millions.
const LONG_TIMEOUT: Duration = Duration::from_secs(3600);
/// Maximum size of a response. A status with a hundred drives is far smaller.
const MAX_RESPONSE_LEN: usize = 16 << 20;

/// A key and where it was found.
pub struct Credentials {
    pub key: Key,
    /// The session token, if the key is temporary.
    pub token: Option<String>,
    /// Where the key was found, worded to complete "the key from ...".
    pub source: String,
}
