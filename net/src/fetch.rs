//! One request over a connection of its own, for a small response: of a key service or an identity provider.
//!
//! The address is checked as for [`Poster`](crate::Poster), and redirects are not followed.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use http::header::{ACCEPT, HOST, USER_AGENT};
use http::{Response, request};
use http_body_util::{BodyExt, Full, Limited};

use crate::post::Kept;
use crate::{Allowance, HttpUrl, PostError, SystemNet, Wire};

const DEADLINE: Duration = Duration::from_secs(5);
const MAX_BODY_LEN: usize = 1 << 20;

/// Why there is no complete response.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// No response began.
    #[error(transparent)]
    Exchange(#[from] PostError),
    /// Its body was cut off, or is longer than 1 MiB.
    #[error("the response can't be read: {0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
}

/// Sends the method and headers of `request` to `url`, and waits up to 5 s for the whole response.
///
/// # Errors
/// See [`FetchError`].
#[boxed]
pub async fn fetch(
    (url, wire, allowance): (&HttpUrl, &Wire, Allowance),
    request: request::Builder,
    body: Bytes,
) -> Result<Response<Bytes>, FetchError> {
    let request = request
        .uri(url.path_and_query())
        .header(HOST, url.authority())
        .header(ACCEPT, "application/json")
        .header(USER_AGENT, concat!("holdfast/", env!("CARGO_PKG_VERSION")))
        .body(Full::new(body))
        .map_err(PostError::from)?;
    let exchange = async {
        let mut connection = Kept::open(&SystemNet, url, wire, allowance).await?;
        let response = connection.sender.send_request(request).await;
        let (head, body) = response.map_err(PostError::from)?.into_parts();
        let body = Limited::new(body, MAX_BODY_LEN).collect().await;
        Ok(Response::from_parts(
            head,
            body.map_err(FetchError::Body)?.to_bytes(),
        ))
    };
    let in_time = tokio::time::timeout(DEADLINE, exchange).await;
    in_time.map_err(|_| PostError::Late(DEADLINE))?
}
