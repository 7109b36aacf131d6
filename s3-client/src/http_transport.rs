//! Sends signed requests over a pool of connections. The connector refuses addresses outside the
//! allowed ranges. The transport also follows a bucket to its region, and corrects for the
//! service's clock skew.

mod address;
mod deadline;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use aws_smithy_types::date_time::{DateTime, Format};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_macros::boxed;
use holdfast_net::client::{CheckedConnector, pool};
use holdfast_net::{Allowance, HttpUrl, Trust, Wire};
use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, DATE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper_util::client::legacy;
use parking_lot::Mutex;
use tokio::time::timeout;

use self::address::{is_label, regional_host, split_bucket};
use self::deadline::Deadline;
use crate::request::read_text;
use crate::{Body, Error, Key, Signing, Transport, UNSIGNED_PAYLOAD, xml};

/// How long a request may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The stall timeout for CompleteMultipartUpload, to which some services respond only after joining
/// the parts.
const COMPLETION_STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a large upload may show no progress while network buffers drain.
pub const LONGEST_UPLOAD_STALL: Duration = Duration::from_secs(300);
/// Idle timeout for pooled connections. AWS closes an idle connection after 20 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// A service's address and credentials.
pub struct Endpoint<'a> {
    /// `http://HOST:PORT` or `https://HOST:PORT`.
    pub url: &'a str,
    /// The address ranges that may be connected to, besides public ones.
    pub allowance: Allowance,
    /// Certificates to trust instead of the machine's.
    pub ca_pem: Option<&'a str>,
    /// The signing region, used until the service names a different one for a bucket.
    pub region: &'a str,
    /// Whether requests go to `BUCKET.HOST`.
    pub is_virtual_hosted: bool,
    /// The credentials for signing requests.
    pub credentials: Credentials,
}

/// A permanent or temporary key.
#[derive(Clone)]
pub struct Credentials {
    /// The access key and its secret. With an empty access key, requests are not signed.
    pub key: Key,
    /// The token of a temporary key.
    pub session_token: Option<String>,
}

/// A host, and the region that it expects in signatures.
struct Host {
    pool: legacy::Client<CheckedConnector, UnsyncBoxBody<Bytes, Error>>,
    origin: String,
    region: String,
}

impl Host {
    fn new(connector: CheckedConnector, origin: &str, region: &str) -> Arc<Self> {
        Arc::new(Self {
            pool: pool()
                .pool_idle_timeout(IDLE_TIMEOUT)
                // 2 KiB of user metadata can take this many headers.
                .http1_max_headers(1100)
                .build(connector),
            origin: origin.trim_end_matches('/').to_owned(),
            region: region.to_owned(),
        })
    }
}

/// The transport to a service on the network.
pub struct HttpTransport {
    connector: CheckedConnector,
    configured: Arc<Host>,
    /// The buckets whose host or region differs from the configured one.
    by_bucket: Mutex<HashMap<String, Arc<Host>>>,
    is_virtual_hosted: bool,
    credentials: Mutex<Credentials>,
    /// How far the service's clock was ahead when it last rejected a request. Signatures expire
    /// after 15 minutes.
    skew_seconds: AtomicI64,
}

impl HttpTransport {
    /// Creates the transport without opening a connection. May block to read the system's
    /// certificates.
    ///
    /// # Errors
    /// `Invalid` if the URL or the certificates are not valid.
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
        if endpoint.is_virtual_hosted && url.ip().is_some() {
            return Err(invalid(
                &"virtual-hosted addressing needs a host name instead of an IP address",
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
            configured: Host::new(connector.clone(), endpoint.url, endpoint.region),
            connector,
            by_bucket: Mutex::default(),
            is_virtual_hosted: endpoint.is_virtual_hosted,
            credentials: Mutex::new(endpoint.credentials.clone()),
            skew_seconds: AtomicI64::new(0),
        })
    }

    /// Signs all further requests with this key.
    pub fn renew(&self, credentials: Credentials) {
        *self.credentials.lock() = credentials;
    }

    /// Returns whether the bucket goes into the host name. With TLS, a name with a dot would not
    /// match a wildcard certificate.
    fn is_bucket_in_host_name(&self, bucket: &str) -> bool {
        self.is_virtual_hosted
            && (is_label(bucket) || !self.connector.url.is_tls() && bucket.split('.').all(is_label))
    }

    fn host_of(&self, bucket: &str) -> Result<Arc<Host>, Error> {
        let known = self.by_bucket.lock().get(bucket).cloned();
        match known {
            Some(host) => Ok(host),
            None if self.is_bucket_in_host_name(bucket) => self.set_host(bucket, None),
            None => Ok(Arc::clone(&self.configured)),
        }
    }

    /// Creates and caches the host for a bucket. `region` is the region that the service named, if
    /// any.
    fn set_host(&self, bucket: &str, region: Option<&str>) -> Result<Arc<Host>, Error> {
        let (url, configured) = (&self.connector.url, self.configured.region.as_str());
        let mut name = match region {
            Some(region) => regional_host(url.host(), configured, region),
            None => url.host().to_owned(),
        };
        if self.is_bucket_in_host_name(bucket) {
            name = format!("{bucket}.{name}");
        }
        let scheme = if url.is_tls() { "https" } else { "http" };
        let origin = format!(
            "{scheme}://{}",
            url.authority().replacen(url.host(), &name, 1)
        );
        let mut connector = self.connector.clone();
        // Names below `localhost` are this machine (RFC 6761), but not every resolver knows that.
        if url.host() != "localhost" {
            connector.url = HttpUrl::parse(&origin).map_err(Error::invalid)?;
        }
        if let Wire::Tls(_, server_name) = &mut connector.wire {
            *server_name = name.try_into().map_err(Error::invalid)?;
        }
        let host = Host::new(connector, &origin, region.unwrap_or(configured));
        self.by_bucket
            .lock()
            .insert(bucket.to_owned(), Arc::clone(&host));
        Ok(host)
    }

    fn sign(&self, request: &mut Request<Body>, url: &str, region: &str) -> Result<(), Error> {
        let now = DateTime::from_secs(now_seconds() + self.skew_seconds.load(Ordering::Relaxed));
        let signing = Signing {
            url,
            payload_hash: UNSIGNED_PAYLOAD,
            service: "s3",
            region,
            now: now.try_into().map_err(Error::invalid)?,
        };
        let Credentials { key, session_token } = self.credentials.lock().clone();
        if let Some(token) = session_token {
            let token = HeaderValue::try_from(token).map_err(Error::invalid)?;
            request.headers_mut().insert("x-amz-security-token", token);
        }
        // Proxies rewrite this header, so it is not signed.
        let encoding = request.headers_mut().remove(ACCEPT_ENCODING);
        if !key.access_key.is_empty() {
            key.sign(request, &signing)?;
        }
        request
            .headers_mut()
            .extend(encoding.map(|it| (ACCEPT_ENCODING, it)));
        *request.uri_mut() = url.parse().map_err(Error::invalid)?;
        Ok(())
    }

    /// Handles a response that may redirect to the bucket's region. If it names another region,
    /// records that region for the next request, and fails with a transient error so that the
    /// caller retries.
    async fn follow_region(
        &self,
        bucket: &str,
        used_host: &Host,
        response: Response<Body>,
    ) -> Result<Response<Body>, Error> {
        let (head, body) = response.into_parts();
        let text = read_text(body).await.unwrap_or_default();
        let header = head.headers.get("x-amz-bucket-region");
        let region = header
            .and_then(|it| Some(it.to_str().ok()?.to_owned()))
            .or_else(|| xml::texts(&text, "Error", "Region").ok()?.pop())
            .filter(|it| is_label(it) && (*it != used_host.region || head.status.is_redirection()));
        if let Some(region) = region {
            let host = self.set_host(bucket, Some(&region))?;
            if host.region != used_host.region || host.origin != used_host.origin {
                return Err(Error::Connection(format!("redirected to region {region}")));
            }
        }
        if head.status.is_redirection() {
            return Err(Error::Invalid(format!(
                "{}: the bucket is not served at {}. Use the address of its region, or --remote-addressing virtual",
                head.status, used_host.origin
            )));
        }
        Ok(Response::from_parts(
            head,
            stream::iter([Ok(text.into())]).boxed(),
        ))
    }

    /// Updates the clock skew from a response's date. Returns whether it changed by more than a
    /// minute.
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

#[boxed]
impl Transport for HttpTransport {
    async fn send(&self, mut request: Request<Body>) -> Result<Response<Body>, Error> {
        let target = request.uri().to_string();
        let (bucket, rest) = split_bucket(&target);
        let host = self.host_of(bucket)?;
        let url = match self.is_bucket_in_host_name(bucket) {
            true => format!("{}/{rest}", host.origin),
            false => format!("{}{target}", host.origin),
        };
        self.sign(&mut request, &url, &host.region)?;
        let agent = HeaderValue::from_static(concat!("holdfast/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(USER_AGENT, agent);
        let stall = if request.method() == Method::POST
            && request
                .uri()
                .query()
                .is_some_and(|it| it.contains("uploadId="))
        {
            COMPLETION_STALL_TIMEOUT
        } else {
            STALL_TIMEOUT
        };
        let stalled = move || Error::Stalled(stall.as_secs());
        let has_body = request.headers().contains_key(CONTENT_LENGTH);
        let deadline = Arc::new(Deadline::new(stall));
        let progress = Arc::clone(&deadline);
        let pending = host.pool.request(request.map(|body| {
            let body = body.inspect_ok(move |piece| progress.sent(piece.len()));
            match has_body {
                true => StreamBody::new(body.map_ok(Frame::data)).boxed_unsync(),
                false => UnsyncBoxBody::default(),
            }
        }));
        let response = tokio::select! {
            response = pending => response,
            error = deadline.expired() => return Err(error),
        };
        let response = response.map_err(|error| {
            Error::connection(std::error::Error::source(&error).unwrap_or(&error))
        })?;
        if response.status() == StatusCode::FORBIDDEN && self.correct_skew(response.headers()) {
            return Err(Error::Connection(
                "the clocks of the two stores differ".to_owned(),
            ));
        }
        let response = response.map(|body| {
            stream::try_unfold(body.into_data_stream(), move |mut body| async move {
                let piece = timeout(stall, body.try_next())
                    .await
                    .map_err(|_| stalled())?;
                Ok(piece
                    .map_err(|error| Error::connection(&error))?
                    .map(|piece| (piece, body)))
            })
            .boxed()
        });
        match response.status().as_u16() {
            301 | 307 | 400 => self.follow_region(bucket, &host, response).await,
            _ => Ok(response),
        }
    }
}

fn now_seconds() -> i64 {
    DateTime::from(SystemTime::now()).secs()
}

#[cfg(test)]
mod tests;
