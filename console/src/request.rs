//! A request to `api/` that has passed the cross-origin check.

use std::net::SocketAddr;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use holdfast_admin::Origin;
use holdfast_gateway::audit::Trail;
use holdfast_net::server::{Scheme, UnknownClient};
use http::header::AsHeaderName;
use http::request::Parts;
use http::{Method, Request, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{ConsoleError, Reply};

/// Another origin can't send this header without a CORS preflight, and no preflight is ever
/// allowed. `SameSite` is not enough: a page on the S3 port of the same host is the same site.
const CSRF_HEADER: &str = "x-holdfast-console";

const MAX_JSON_LEN: usize = 64 << 10;

/// The browser's side of the connection, which policy conditions see.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    is_tls: bool,
    /// Whether `address` belongs to a proxy that is not trusted to report the browser's address.
    #[serde(default)]
    is_proxy: bool,
}

impl Client {
    pub(crate) const fn origin(self) -> Origin {
        Origin {
            address: self.address.ip().to_canonical(),
            is_tls: self.is_tls,
            is_proxy: self.is_proxy,
        }
    }

    pub(crate) const fn scheme(self) -> Scheme {
        if self.is_tls {
            Scheme::Https
        } else {
            Scheme::Http
        }
    }
}

pub(crate) struct ApiRequest {
    pub(crate) head: Parts,
    pub(crate) client: Client,
}

impl ApiRequest {
    pub(crate) fn new(request: Request<Body>) -> Reply<(Self, Body)> {
        let (head, body) = request.into_parts();
        let peer = head
            .extensions
            .get()
            .copied()
            .zip(head.extensions.get().copied());
        let (address, scheme): (SocketAddr, Scheme) =
            peer.ok_or_else(|| ConsoleError::internal("the request has no peer"))?;
        let client = Client {
            address,
            is_tls: scheme == Scheme::Https,
            is_proxy: head.extensions.get::<UnknownClient>().is_some(),
        };
        let request = Self { head, client };
        request.trail().client(address.ip(), client.is_tls);
        if request.is_cross_origin() {
            let message = "The console accepts requests only from its own pages.";
            return Err(ConsoleError::new(
                StatusCode::FORBIDDEN,
                "CrossOrigin",
                message,
            ));
        }
        Ok((request, body))
    }

    /// Returns whether the request may come from another origin. Reads need no `CSRF_HEADER` header,
    /// because images and downloads are plain GETs, and other origins can't read their responses.
    fn is_cross_origin(&self) -> bool {
        let is_read = [Method::GET, Method::HEAD].contains(&self.head.method);
        let site = self.header("sec-fetch-site");
        site.is_some_and(|it| !["same-origin", "none"].contains(&it))
            || !is_read && self.header(CSRF_HEADER).is_none()
    }

    /// Returns the handle that collects this request's details for the audit log.
    pub(crate) fn trail(&self) -> Trail {
        Trail::of(&self.head)
    }

    pub(crate) fn header(&self, name: impl AsHeaderName) -> Option<&str> {
        self.head.headers.get(name)?.to_str().ok()
    }

    /// Returns the decoded query parameters.
    pub(crate) fn parameters(&self) -> form_urlencoded::Parse<'_> {
        form_urlencoded::parse(self.head.uri.query().unwrap_or_default().as_bytes())
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<String> {
        self.parameters()
            .find(|it| it.0 == name)
            .map(|it| it.1.into_owned())
    }
}

pub(crate) async fn read_body(body: Body, limit: usize) -> Reply<Bytes> {
    to_bytes(body, limit).await.map_err(|_| {
        ConsoleError::invalid(format!(
            "The request's body was interrupted or is longer than {} KiB.",
            limit >> 10
        ))
    })
}

pub(crate) async fn read_json<T: DeserializeOwned>(body: Body) -> Reply<T> {
    let parsed = serde_json::from_slice(&read_body(body, MAX_JSON_LEN).await?);
    parsed.map_err(|error| {
        ConsoleError::invalid(format!("The request's body can't be read: {error}"))
    })
}
