//! A single request on its own connection, for a small response from a key service or an identity
//! provider.
//!
//! The server's address is checked against server-side request forgery, as for
//! [`Poster`](crate::Poster). So is the address of each redirect.

use std::time::Duration;

use bytes::Bytes;
use holdfast_macros::boxed;
use http::header::{ACCEPT, AUTHORIZATION, HOST, LOCATION, USER_AGENT};
use http::{HeaderValue, Method, Request, Response, request};
use http_body_util::{BodyExt, Full, Limited};

use crate::post::Connection;
use crate::wire::server_name;
use crate::{Allowance, HttpUrl, PostError, SystemNet, Wire};

const DEADLINE: Duration = Duration::from_secs(5);
const MAX_BODY_LEN: usize = 1 << 20;
const MAX_REDIRECTS: usize = 5;

/// Why there is no complete response.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// No response was received.
    #[error(transparent)]
    Exchange(#[from] PostError),
    /// The response body was truncated, or is longer than 1 MiB.
    #[error("the response can't be read: {0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
    /// The response is a redirect that must not be followed.
    #[error("its redirect is not followed: {0}")]
    Redirect(String),
}

/// The servers that may receive a request's credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Credentials {
    /// Only the origin of the first URL. A redirect to another origin is followed only for a GET,
    /// and without `Authorization`. A redirect to another host must also use HTTPS.
    FirstOrigin,
    /// Every server that a redirect leads to gets the same request, with its credentials.
    EveryOrigin,
}

/// Sends the method and headers of `request` to `url`, and waits up to 5 s for the whole response.
///
/// # Errors
/// See [`FetchError`].
#[boxed]
pub async fn fetch(
    server: (&HttpUrl, &Wire, Allowance),
    request: request::Builder,
    body: Bytes,
) -> Result<Response<Bytes>, FetchError> {
    let result = tokio::time::timeout(
        DEADLINE,
        exchange(server, with_common_headers(request, body)?),
    )
    .await;
    result.map_err(|_| PostError::Late(DEADLINE))?
}

/// Like [`fetch`], but follows redirects that keep the method. A redirect from HTTPS to HTTP is
/// refused. All hops share one deadline.
///
/// # Errors
/// See [`FetchError`].
#[boxed]
pub async fn fetch_following(
    (url, wire, allowance): (&HttpUrl, &Wire, Allowance),
    request: request::Builder,
    body: Bytes,
    credentials: Credentials,
) -> Result<Response<Bytes>, FetchError> {
    let mut hop = Hop {
        url: url.clone(),
        wire: wire.clone(),
        request: with_common_headers(request, body)?,
    };
    let follow_redirects = async {
        for _ in 0..=MAX_REDIRECTS {
            let response = exchange((&hop.url, &hop.wire, allowance), hop.request.clone()).await?;
            let is_redirect = match response.status().as_u16() {
                301..=303 => hop.request.method() == Method::GET,
                status => matches!(status, 307 | 308),
            };
            let location = response
                .headers()
                .get(LOCATION)
                .and_then(|it| it.to_str().ok());
            match location.filter(|_| is_redirect) {
                Some(location) => hop
                    .redirect(location, credentials)
                    .map_err(FetchError::Redirect)?,
                None => return Ok(response),
            }
        }
        Err(FetchError::Redirect(format!(
            "there are more than {MAX_REDIRECTS} in a row"
        )))
    };
    let result = tokio::time::timeout(DEADLINE, follow_redirects).await;
    result.map_err(|_| PostError::Late(DEADLINE))?
}

/// The next request of a chain of redirects.
struct Hop {
    url: HttpUrl,
    wire: Wire,
    request: Request<Bytes>,
}

impl Hop {
    fn redirect(&mut self, location: &str, credentials: Credentials) -> Result<(), String> {
        let (from, to) = (
            &self.url,
            self.url.join(location).map_err(|error| error.to_string())?,
        );
        let is_same_host = from.host().eq_ignore_ascii_case(to.host());
        let is_same_origin =
            is_same_host && (from.is_tls(), from.port()) == (to.is_tls(), to.port());
        let must_withhold_credentials = credentials == Credentials::FirstOrigin && !is_same_origin;
        if !to.is_tls() && (from.is_tls() || must_withhold_credentials && !is_same_host) {
            return Err(format!("it leads to {} without HTTPS", to.authority()));
        }
        if must_withhold_credentials {
            if self.request.method() != Method::GET {
                return Err(format!("it would send credentials to {}", to.authority()));
            }
            self.request.headers_mut().remove(AUTHORIZATION);
        }
        let wire = match &self.wire {
            Wire::Tls(connector, _) => {
                server_name(to.host()).map(|name| Wire::Tls(connector.clone(), name))
            }
            Wire::Plain => Wire::for_url(&to, None),
        };
        (self.wire, self.url) = (wire.map_err(|error| error.to_string())?, to);
        Ok(())
    }
}

fn with_common_headers(
    request: request::Builder,
    body: Bytes,
) -> Result<Request<Bytes>, PostError> {
    Ok(request
        .header(ACCEPT, "application/json")
        .header(USER_AGENT, concat!("holdfast/", env!("CARGO_PKG_VERSION")))
        .body(body)?)
}

fn with_target(mut request: Request<Bytes>, url: &HttpUrl) -> http::Result<Request<Full<Bytes>>> {
    *request.uri_mut() = url.path_and_query().parse()?;
    request
        .headers_mut()
        .insert(HOST, HeaderValue::from_str(url.authority())?);
    Ok(request.map(Full::new))
}

async fn exchange(
    (url, wire, allowance): (&HttpUrl, &Wire, Allowance),
    request: Request<Bytes>,
) -> Result<Response<Bytes>, FetchError> {
    let request = with_target(request, url).map_err(PostError::from)?;
    let mut connection = Connection::open(&SystemNet, url, wire, allowance).await?;
    let response = connection.sender.send_request(request).await;
    let (head, body) = response.map_err(PostError::from)?.into_parts();
    let body = Limited::new(body, MAX_BODY_LEN).collect().await;
    Ok(Response::from_parts(
        head,
        body.map_err(FetchError::Body)?.to_bytes(),
    ))
}

#[cfg(test)]
mod tests {
    use super::Credentials::{EveryOrigin, FirstOrigin};
    use super::*;

    #[test]
    fn a_redirect_exposes_no_credentials() {
        for (method, from, location, credentials, expected) in [
            (
                "GET",
                "http://a/x/y?q=/",
                "z#f",
                FirstOrigin,
                Some(("http://a/x/z", true)),
            ),
            (
                "POST",
                "http://a/x/y",
                "/z?u=http://b",
                FirstOrigin,
                Some(("http://a/z?u=http://b", true)),
            ),
            (
                "GET",
                "http://a/",
                "//a:81/z",
                FirstOrigin,
                Some(("http://a:81/z", false)),
            ),
            ("POST", "http://a/", "http://a:81/", FirstOrigin, None),
            ("GET", "http://a/", "http://b/", FirstOrigin, None),
            (
                "POST",
                "http://a/",
                "http://b/",
                EveryOrigin,
                Some(("http://b/", true)),
            ),
            ("GET", "https://a/", "http://a/", EveryOrigin, None),
            ("GET", "http://a/", "ftp://a/", EveryOrigin, None),
        ] {
            let request = Request::builder().method(method).header(AUTHORIZATION, "x");
            let request = with_common_headers(request, Bytes::new()).unwrap();
            let mut hop = Hop {
                url: HttpUrl::parse(from).unwrap(),
                wire: Wire::Plain,
                request,
            };
            let is_followed = hop.redirect(location, credentials).is_ok();
            let next = (
                hop.url.as_str(),
                hop.request.headers().contains_key(AUTHORIZATION),
            );
            assert_eq!(
                is_followed.then_some(next),
                expected,
                "{from} to {location}"
            );
        }
    }
}
