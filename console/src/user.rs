//! A signed-in user, and the requests that the console sends with their key.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::body::{Body, to_bytes};
use holdfast_gateway::audit::ViaConsole;
use holdfast_gateway::pipeline::InternalBody;
use holdfast_identity::session_token;
use holdfast_metadata::identity::Caller;
use holdfast_s3::response::ResponseBody;
use holdfast_s3::sigv4::{encode_path, encode_query_component};
use holdfast_s3::xml::Element;
use holdfast_s3_client::{Key, Signing, UNSIGNED_PAYLOAD};
use http::header::HOST;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response};
use http_body_util::{BodyExt as _, Empty};
use sha2::{Digest as _, Sha256};

use crate::Console;
use crate::error::{ConsoleError, Reply};
use crate::request::Client;

/// Large enough for a page of 1,000 percent-encoded keys of 1,024 bytes each.
const MAX_DOCUMENT_LEN: usize = 8 << 20;

/// A valid access key, as loaded for this request, and the client that uses it.
#[derive(Clone)]
pub(crate) struct User {
    pub(crate) key: Arc<Caller>,
    pub(crate) secret: String,
    /// The session token of a person who signed in through a provider.
    pub(crate) token: Option<String>,
    pub(crate) client: Client,
}

impl User {
    fn new(key: Arc<Caller>, token: Option<String>, client: Client) -> Option<Self> {
        let secret = key.signing_secret(token.as_deref())?;
        Some(Self {
            key,
            secret,
            token,
            client,
        })
    }

    pub(crate) fn access_key(&self) -> &str {
        &self.key.identity.access_key_id
    }

    /// Returns the owner id for this key's jobs. The metadata deletes those records when
    /// the key is recreated.
    pub(crate) fn owner(&self) -> String {
        self.access_key().to_owned()
    }
}

impl Console {
    /// Loads the user of an access key. Returns `None` if the key is unknown, disabled or expired.
    /// A temporary key also needs the `seed` of its session token.
    pub(crate) async fn user(
        &self,
        access_key: &str,
        seed: Option<&str>,
        client: Client,
    ) -> Reply<Option<User>> {
        let Some(key) = self.key(access_key).await? else {
            return Ok(None);
        };
        let expires_ms = key.expires_ms.filter(|_| key.identity.session.is_some());
        let token = expires_ms
            .zip(seed)
            .map(|(expires_ms, seed)| session_token(expires_ms, seed));
        Ok(User::new(key, token, client))
    }

    /// Reloads a user's key. Returns `None` if it is no longer valid.
    pub(crate) async fn reload_user(&self, user: &User, client: Client) -> Reply<Option<User>> {
        let key = self.key(user.access_key()).await?;
        let current = key.and_then(|key| User::new(key, user.token.clone(), client));
        Ok(current.filter(|it| it.secret == user.secret))
    }

    async fn key(&self, access_key: &str) -> Reply<Option<Arc<Caller>>> {
        // PostgreSQL refuses text with a NUL.
        if access_key.contains(char::is_control) {
            return Ok(None);
        }
        let context = self
            .metadata()
            .request_context(Some(access_key), None)
            .await?;
        Ok(context.caller)
    }

    /// Signs `head` as a request from `user` to `service`. Without a `body`, the payload is
    /// unsigned.
    pub(crate) fn sign(
        &self,
        user: &User,
        service: &str,
        head: &mut Parts,
        body: Option<&[u8]>,
    ) -> Reply<()> {
        // Use an IP address, because a host name could be mistaken for a bucket name.
        head.headers
            .insert(HOST, HeaderValue::from_static("127.0.0.1"));
        head.extensions.insert(user.client.address);
        head.extensions.insert(user.client.scheme());
        if let Some(unknown) = user.client.origin().unknown_client() {
            head.extensions.insert(unknown);
        }
        head.extensions.insert(ViaConsole);
        if let Some(token) = &user.token {
            let token = HeaderValue::try_from(token).map_err(ConsoleError::internal)?;
            head.headers.insert("x-amz-security-token", token);
        }
        let key = Key {
            access_key: user.access_key().to_owned(),
            secret_key: user.secret.clone(),
        };
        // The signer takes the path as it is, but a browser's path may not be in canonical form.
        let path = encode_path(head.uri.path());
        let hash = body.map(|body| hex::encode(Sha256::digest(body)));
        let signing = Signing {
            url: &format!("{path}?{}", head.uri.query().unwrap_or_default()),
            payload_hash: hash.as_deref().unwrap_or(UNSIGNED_PAYLOAD),
            service,
            region: &self.parts.region,
            now: UNIX_EPOCH + Duration::from_millis(self.metadata().now_ms()),
        };
        let mut request = Request::from_parts(head.clone(), ());
        key.sign(&mut request, &signing)
            .map_err(ConsoleError::internal)?;
        head.headers = request.into_parts().0.headers;
        Ok(())
    }

    pub(crate) async fn send_to_s3(
        &self,
        user: &User,
        mut head: Parts,
        body: InternalBody,
    ) -> Reply<Response<ResponseBody>> {
        self.sign(user, "s3", &mut head, None)?;
        Ok(self.parts.s3.send(Request::from_parts(head, body)).await)
    }

    /// Sends a request without a body. A status other than 2xx is an error.
    pub(crate) async fn call_s3(&self, user: &User, head: Parts) -> Reply<Response<ResponseBody>> {
        let body = Empty::new().map_err(|never| match never {}).boxed_unsync();
        let response = self.send_to_s3(user, head, body).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let mut error = document(response, "Error").await.unwrap_or_default();
        let mut text = |name| {
            error
                .take_text(name)
                .ok()
                .flatten()
                .unwrap_or_else(|| status.to_string())
        };
        Err(ConsoleError::new(status, &text("Code"), text("Message")))
    }
}

/// Retries a request that gets 503, such as from a rate limit. Each pause is 250 ms longer than the
/// previous one.
pub(crate) async fn with_retries<T, F: Future<Output = Reply<T>>>(
    attempts: u32,
    request: impl Fn() -> F,
) -> Reply<T> {
    for attempt in 1..attempts {
        match request().await {
            Err(error) if error.is_temporary() => {}
            result => return result,
        }
        tokio::time::sleep(Duration::from_millis(250) * attempt).await;
    }
    request().await
}

/// Parses the XML body of a response.
pub(crate) async fn document(response: Response<ResponseBody>, root: &str) -> Reply<Element> {
    let body = to_bytes(Body::new(response.into_body()), MAX_DOCUMENT_LEN).await;
    Ok(Element::parse(
        &body.map_err(ConsoleError::internal)?,
        root,
    )?)
}

/// Returns the encoded path of an object, or of the bucket if `key` is empty.
pub(crate) fn s3_path(bucket: &str, key: &str) -> String {
    let segments = [bucket]
        .into_iter()
        .chain(key.split('/').filter(|_| !key.is_empty()));
    segments.map(|it| format!("/{}", encode(it))).collect()
}

/// Builds the head of an S3 request, without headers.
pub(crate) fn s3_head(
    method: Method,
    bucket: &str,
    key: &str,
    query: &[(&str, &str)],
) -> Reply<Parts> {
    let pairs = query
        .iter()
        .map(|(name, value)| format!("{}={}", encode(name), encode(value)));
    let query = pairs.collect::<Vec<_>>().join("&");
    let separator = if query.is_empty() { "" } else { "?" };
    head(
        method,
        &format!("{}{separator}{query}", s3_path(bucket, key)),
    )
}

pub(crate) fn head(method: Method, target: &str) -> Reply<Parts> {
    let request = Request::builder().method(method).uri(target).body(());
    let request = request
        .map_err(|error| ConsoleError::invalid(format!("The address is not valid: {error}")))?;
    Ok(request.into_parts().0)
}

pub(crate) fn encode(text: &str) -> String {
    encode_query_component(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_keeps_every_byte_of_its_key() {
        assert_eq!(s3_path("", ""), "/");
        assert_eq!(s3_path("b", ""), "/b");
        assert_eq!(s3_path("b/c", "../a b//?/"), "/b%2Fc/../a%20b//%3F/");
    }
}
