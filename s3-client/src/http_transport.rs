//! Signed requests over a pool of connections to a checked address.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use aws_smithy_types::date_time::{DateTime, Format};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_net::client::{CheckedConnector, pool};
use holdfast_net::{Allowance, HttpUrl, Trust, Wire};
use http::header::{CONTENT_LENGTH, DATE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper_util::client::legacy;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::{Body, Error, Key, Signing, Transport, UNSIGNED_PAYLOAD};

/// How long a request may make no progress.
const STALL: Duration = Duration::from_secs(30);
/// The same for CompleteMultipartUpload, which some services answer only after they have joined the parts.
const STALL_OF_COMPLETION: Duration = Duration::from_secs(600);
/// Below the 20 s after which AWS closes an idle connection.
const IDLE: Duration = Duration::from_secs(15);

/// Where a service is, and the key for it.
pub struct Endpoint<'a> {
    /// `http://HOST:PORT` or `https://HOST:PORT`.
    pub url: &'a str,
    /// The address ranges that may be connected to, besides public ones.
    pub allowance: Allowance,
    /// Certificates to trust instead of the machine's.
    pub ca_pem: Option<&'a str>,
    /// The region of the signature.
    pub region: &'a str,
    /// The public half of the key.
    pub access_key: &'a str,
    /// Its secret.
    pub secret_key: &'a str,
}

/// The transport to a service on the network.
pub struct HttpTransport {
    pool: legacy::Client<CheckedConnector, UnsyncBoxBody<Bytes, Error>>,
    origin: String,
    region: String,
    key: Key,
    /// How far the service's clock was ahead at its last refusal. Signatures expire after 15 minutes.
    skew_seconds: AtomicI64,
}

impl HttpTransport {
    /// Opens no connection yet. May read the machine's certificates, which blocks.
    ///
    /// # Errors
    /// `Invalid` for the URL or the certificates.
    pub fn new(endpoint: &Endpoint<'_>) -> Result<Self, Error> {
        let invalid = |cause: &dyn std::fmt::Display| {
            Error::Invalid(format!("the address is not valid: {cause}"))
        };
        if endpoint.url.contains('@') {
            return Err(invalid(
                &"it contains a key, which must be given separately",
            ));
        }
        let url = HttpUrl::parse(endpoint.url).map_err(|error| invalid(&error))?;
        if url.path_and_query() != "/" {
            return Err(invalid(
                &"it must end after the host and port, without a bucket",
            ));
        }
        let trust = endpoint
            .ca_pem
            .map(Trust::of_pem)
            .transpose()
            .map_err(Error::invalid)?;
        let connector = CheckedConnector {
            wire: Wire::for_url(&url, trust).map_err(Error::invalid)?,
            url,
            allowance: endpoint.allowance,
        };
        Ok(Self {
            pool: pool()
                .pool_idle_timeout(IDLE)
                // 2 KiB of user metadata can be that many headers.
                .http1_max_headers(1100)
                .build(connector),
            origin: endpoint.url.trim_end_matches('/').to_owned(),
            region: endpoint.region.to_owned(),
            key: Key {
                access_key: endpoint.access_key.to_owned(),
                secret_key: endpoint.secret_key.to_owned(),
            },
            skew_seconds: AtomicI64::new(0),
        })
    }

    fn sign(&self, request: &mut Request<Body>) -> Result<(), Error> {
        let now = DateTime::from_secs(now_seconds() + self.skew_seconds.load(Ordering::Relaxed));
        let url = format!("{}{}", self.origin, request.uri());
        let signing = Signing {
            url: &url,
            payload_hash: UNSIGNED_PAYLOAD,
            service: "s3",
            region: &self.region,
            now: now.try_into().map_err(Error::invalid)?,
        };
        self.key.sign(request, &signing)?;
        *request.uri_mut() = url.parse().map_err(Error::invalid)?;
        Ok(())
    }

    /// Returns whether the service's clock is more than a minute from where it was assumed to be.
    fn correct_skew(&self, headers: &HeaderMap) -> bool {
        let date = headers
            .get(DATE)
            .and_then(|it| DateTime::from_str(it.to_str().ok()?, Format::HttpDate).ok());
        date.map(|it| it.secs() - now_seconds())
            .is_some_and(|skew| {
                self.skew_seconds
                    .swap(skew, Ordering::Relaxed)
                    .abs_diff(skew)
                    > 60
            })
    }
}

#[async_trait]
impl Transport for HttpTransport {
    async fn send(&self, mut request: Request<Body>) -> Result<Response<Body>, Error> {
        self.sign(&mut request)?;
        let agent = HeaderValue::from_static(concat!("holdfast/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(USER_AGENT, agent);
        let stall = if request.method() == Method::POST
            && request
                .uri()
                .query()
                .is_some_and(|it| it.contains("uploadId="))
        {
            STALL_OF_COMPLETION
        } else {
            STALL
        };
        let stalled = move || Error::Stalled(stall.as_secs());
        let has_body = request.headers().contains_key(CONTENT_LENGTH);
        let progress = Arc::new(Notify::new());
        let sent = Arc::clone(&progress);
        let mut pending = self.pool.request(request.map(|body| {
            match has_body {
                true => {
                    StreamBody::new(body.inspect(move |_| sent.notify_one()).map_ok(Frame::data))
                        .boxed_unsync()
                }
                false => UnsyncBoxBody::default(),
            }
        }));
        let response = loop {
            tokio::select! {
                response = &mut pending => break response,
                in_time = timeout(stall, progress.notified()) => in_time.map_err(|_| stalled())?,
            }
        };
        let response = response.map_err(|error| {
            Error::connection(std::error::Error::source(&error).unwrap_or(&error))
        })?;
        if response.status() == StatusCode::FORBIDDEN && self.correct_skew(response.headers()) {
            return Err(Error::Connection(
                "the clocks of the two stores differ".to_owned(),
            ));
        }
        Ok(response.map(|body| {
            stream::try_unfold(body.into_data_stream(), move |mut body| async move {
                let piece = timeout(stall, body.try_next())
                    .await
                    .map_err(|_| stalled())?;
                Ok(piece
                    .map_err(|error| Error::connection(&error))?
                    .map(|piece| (piece, body)))
            })
            .boxed()
        }))
    }
}

fn now_seconds() -> i64 {
    DateTime::from(SystemTime::now()).secs()
}

#[cfg(test)]
mod tests;
