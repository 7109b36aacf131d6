//! One connection to an S3 endpoint, which sends signed requests sequentially.
//!
//! It uses hyper's HTTP/1.1 connection directly, because a pool and its locks would distort the
//! measurement. A connection that failed or was closed by the server is reopened for the next
//! request. A failed request is never retried, because the benchmark counts failures.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail};
use bytes::Bytes;
use holdfast_net::{Trust, Wire};
use holdfast_s3_client::{Key, Signing, UNSIGNED_PAYLOAD};
use http::header::{CONTENT_ENCODING, HOST, RANGE};
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Either, Full, Limited};
use hyper::body::Body as _;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use sha2::{Digest, Sha256};

use super::content::ContentBody;
use super::throttle::Throttled;

/// The bucket's address, and the credentials for it.
#[derive(Clone)]
pub(crate) struct Endpoint {
    /// The `host:port` to connect to.
    address: String,
    wire: Wire,
    /// The value of the `Host` header.
    host: String,
    /// The path of the bucket itself.
    bucket_path: String,
    region: String,
    key: Key,
    pub(crate) payload: PayloadSigning,
}

/// How request bodies are signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PayloadSigning {
    Unsigned,
    Hashed,
    /// Unsigned chunks, followed by a CRC32 trailer.
    Trailer,
}

/// How the bucket is addressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Addressing {
    Path,
    VirtualHost,
}

/// A request before signing.
pub(crate) struct Call<'a> {
    pub(crate) method: Method,
    /// The object's key, or `None` for a bucket request.
    pub(crate) key: Option<&'a str>,
    /// Encoded `name=value` pairs, sorted by name.
    pub(crate) query: String,
    /// The first and last byte to request.
    pub(crate) range: Option<(u64, u64)>,
    pub(crate) body: RequestBody,
    /// The body's SHA-256, if the signature covers it.
    pub(crate) body_sha256: Option<String>,
}

/// A request's body.
pub(crate) type RequestBody = Either<Full<Bytes>, ContentBody>;

/// Why an operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// The server responded with an error.
    #[error("{status} {code}: {message}")]
    Refused {
        status: u16,
        code: String,
        message: String,
    },
    /// The response had incorrect content.
    #[error("{0}")]
    WrongResponse(String),
    /// There was no response, or an incomplete one.
    #[error("{0}")]
    NoResponse(String),
}

impl Failure {
    /// Returns the code under which the failure is counted.
    pub(crate) fn code(&self) -> &str {
        match self {
            Self::Refused { code, .. } => code,
            Self::WrongResponse(_) => WRONG_RESPONSE,
            Self::NoResponse(_) => "(no answer)",
        }
    }
}

/// A connection to one endpoint, opened when it is needed.
pub(crate) struct Connection {
    endpoint: Arc<Endpoint>,
    /// Rate limit in bytes per second, or `None` for no limit.
    rate: Option<NonZeroU64>,
    sender: Option<http1::SendRequest<RequestBody>>,
}

/// Returns a TLS configuration that trusts the authority in `HOLDFAST_CA_FILE`, which a cluster's
/// `root-key.env` sets, or else the system's authorities.
fn tls(host: &str) -> anyhow::Result<Wire> {
    let trust = match std::env::var_os("HOLDFAST_CA_FILE").filter(|it| !it.is_empty()) {
        Some(file) => Trust::of_file(file.as_ref()).context("HOLDFAST_CA_FILE")?,
        None => Trust::of_machine()?,
    };
    Ok(Wire::trusting(trust, host)?)
}

impl Endpoint {
    pub(crate) fn new(
        url: &str,
        bucket: &str,
        addressing: Addressing,
        region: &str,
        key: Key,
        payload: PayloadSigning,
    ) -> anyhow::Result<Self> {
        let uri: Uri = url
            .parse()
            .with_context(|| format!("`{url}` is not an address like http://127.0.0.1:9000"))?;
        let (scheme, authority) = match (uri.scheme_str(), uri.authority(), uri.path(), uri.query())
        {
            (Some(scheme @ ("http" | "https")), Some(authority), "/" | "", None)
                if !authority.as_str().contains('@') =>
            {
                (scheme, authority)
            }
            _ => bail!("`{url}` is not an address like http://127.0.0.1:9000"),
        };
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        if bucket.is_empty() || !bucket.chars().all(is_plain) {
            bail!("`{bucket}` is not a valid bucket name");
        }
        let (default_port, wire) = match (scheme, addressing) {
            ("http", _) => (80, Wire::Plain),
            (_, Addressing::Path) => (443, tls(authority.host())?),
            (_, Addressing::VirtualHost) => (443, tls(&format!("{bucket}.{}", authority.host()))?),
        };
        Ok(Self {
            address: match authority.port_u16() {
                Some(_) => authority.as_str().to_owned(),
                None => format!("{authority}:{default_port}"),
            },
            wire,
            host: match addressing {
                Addressing::Path => authority.as_str().to_owned(),
                Addressing::VirtualHost => format!("{bucket}.{authority}"),
            },
            bucket_path: match addressing {
                Addressing::Path => format!("/{bucket}"),
                Addressing::VirtualHost => String::new(),
            },
            region: region.to_owned(),
            key,
            payload,
        })
    }

    /// Returns a request's path. The benchmark's keys need no escaping.
    fn path(&self, key: Option<&str>) -> String {
        match key {
            Some(key) => format!("{}/{key}", self.bucket_path),
            None if self.bucket_path.is_empty() => "/".to_owned(),
            None => self.bucket_path.clone(),
        }
    }

    fn request(&self, mut call: Call<'_>) -> Result<Request<RequestBody>, Failure> {
        let path = self.path(call.key);
        let mut trailer_headers = Vec::new();
        if let (Either::Right(body), PayloadSigning::Trailer) = (&mut call.body, self.payload) {
            trailer_headers = vec![
                (
                    "x-amz-decoded-content-length",
                    body.add_trailer().to_string(),
                ),
                ("x-amz-trailer", "x-amz-checksum-crc32".to_owned()),
            ];
        }
        let content_sha256 = match (&call.body_sha256, self.payload) {
            (Some(hash), PayloadSigning::Hashed) => hash.as_str(),
            _ if !trailer_headers.is_empty() => "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
            _ => UNSIGNED_PAYLOAD,
        };
        let target = match call.query.as_str() {
            "" => path,
            query => format!("{path}?{query}"),
        };
        // hyper sends no length for an empty body, and S3 requires one.
        let is_empty_put = call.method == Method::PUT && call.body.is_end_stream();
        let mut request = Request::builder()
            .method(call.method)
            .uri(&target)
            .header(HOST, &self.host);
        if !trailer_headers.is_empty() {
            request = request.header(CONTENT_ENCODING, "aws-chunked");
        }
        if is_empty_put {
            request = request.header(http::header::CONTENT_LENGTH, 0);
        }
        for (name, value) in trailer_headers {
            request = request.header(name, value);
        }
        if let Some((first, last)) = call.range {
            request = request.header(RANGE, format!("bytes={first}-{last}"));
        }
        let invalid = |error: &dyn std::fmt::Display| {
            Failure::WrongResponse(format!("can't build the request: {error}"))
        };
        let mut request = request.body(call.body).map_err(|error| invalid(&error))?;
        let signing = Signing {
            url: &target,
            payload_hash: content_sha256,
            service: "s3",
            region: &self.region,
            now: SystemTime::now(),
        };
        self.key
            .sign(&mut request, &signing)
            .map_err(|error| invalid(&error))?;
        Ok(request)
    }
}

impl<'a> Call<'a> {
    /// A request without a body.
    pub(crate) fn new(method: Method, key: Option<&'a str>) -> Self {
        Self {
            method,
            key,
            query: String::new(),
            range: None,
            body: Either::Left(Full::default()),
            body_sha256: None,
        }
    }

    pub(crate) fn query(self, query: String) -> Self {
        Self { query, ..self }
    }

    pub(crate) fn text(self, text: String) -> Self {
        Self {
            body_sha256: Some(hex::encode(Sha256::digest(&text))),
            body: Either::Left(Full::from(text)),
            ..self
        }
    }
}

impl Connection {
    pub(crate) fn new(endpoint: Arc<Endpoint>, rate: Option<NonZeroU64>) -> Self {
        Self {
            endpoint,
            rate,
            sender: None,
        }
    }

    pub(crate) fn payload(&self) -> PayloadSigning {
        self.endpoint.payload
    }

    /// Sends `call` and returns the response if it has the `expected` status.
    pub(crate) async fn send(
        &mut self,
        call: Call<'_>,
        expected: StatusCode,
    ) -> Result<Response<Incoming>, Failure> {
        let request = self.endpoint.request(call)?;
        let mut sender = self.sender().await?;
        let response = sender.send_request(request).await;
        let response = response.map_err(|error| no_response(&error))?;
        if response.status() == expected {
            self.sender = Some(sender);
            return Ok(response);
        }
        // Drop the connection, because the server may have responded before reading the entire
        // body.
        Err(read_error_response(response).await)
    }

    /// Takes the open connection, or opens a new one. Only a successful exchange puts it back.
    async fn sender(&mut self) -> Result<http1::SendRequest<RequestBody>, Failure> {
        if let Some(mut sender) = self.sender.take()
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }
        let stream = self.endpoint.wire.connect(&self.endpoint.address).await;
        let mut stream =
            stream.map_err(|error| Failure::NoResponse(format!("can't connect: {error}")))?;
        if let Some(rate) = self.rate {
            stream = Box::new(Throttled::new(stream, rate));
        }
        let opened = holdfast_net::client::open(stream, &http1::Builder::new()).await;
        Ok(opened.map_err(|error| no_response(&error))?.0)
    }

    /// Drops the connection, because any data still in flight belongs to a failed operation.
    pub(crate) fn close(&mut self) {
        self.sender = None;
    }
}

/// Reads a small response body.
pub(crate) async fn small_body(response: Response<Incoming>) -> Result<Bytes, Failure> {
    match Limited::new(response.into_body(), MAX_SMALL_BODY_LEN)
        .collect()
        .await
    {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) => Err(Failure::NoResponse(format!(
            "the response was interrupted: {error}"
        ))),
    }
}

/// Returns the text of the first element `name`, which must have no attributes.
pub(crate) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    rest.split_once(&format!("</{name}>")).map(|(text, _)| text)
}

pub(crate) fn no_response(error: &hyper::Error) -> Failure {
    let cause = std::error::Error::source(error).map(|cause| format!(": {cause}"));
    Failure::NoResponse(format!("{error}{}", cause.unwrap_or_default()))
}

async fn read_error_response(response: Response<Incoming>) -> Failure {
    let status = response.status();
    let body = tokio::time::timeout(ERROR_BODY_DEADLINE, small_body(response)).await;
    let body = body.ok().and_then(Result::ok).unwrap_or_default();
    let xml = String::from_utf8_lossy(&body);
    Failure::Refused {
        status: status.as_u16(),
        code: match element(&xml, "Code") {
            Some(code) => code.to_owned(),
            None => format!("HTTP {}", status.as_u16()),
        },
        message: element(&xml, "Message").unwrap_or_default().to_owned(),
    }
}

/// The code under which incorrect responses are counted.
pub(crate) const WRONG_RESPONSE: &str = "(wrong answer)";
/// Large enough for a page of 1,000 encoded keys of 1,024 bytes.
const MAX_SMALL_BODY_LEN: usize = 8 << 20;
const ERROR_BODY_DEADLINE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(url: &str, bucket: &str, addressing: Addressing) -> anyhow::Result<Endpoint> {
        let key = Key {
            access_key: "A".to_owned(),
            secret_key: "S".to_owned(),
        };
        let payload = PayloadSigning::Unsigned;
        Endpoint::new(url, bucket, addressing, "us-east-1", key, payload)
    }

    #[test]
    fn bucket_is_addressed_by_path_or_virtual_host() {
        let by_path = endpoint("http://s3.example:9000/", "b", Addressing::Path).unwrap();
        assert_eq!(by_path.address, "s3.example:9000");
        assert_eq!(by_path.host, "s3.example:9000");
        assert_eq!(by_path.path(Some("p/4/1")), "/b/p/4/1");
        assert_eq!(by_path.path(None), "/b");

        let by_host = endpoint("http://s3.example", "b", Addressing::VirtualHost).unwrap();
        assert_eq!(by_host.address, "s3.example:80");
        assert_eq!(by_host.host, "b.s3.example");
        assert_eq!(by_host.path(Some("p/4/1")), "/p/4/1");
        assert_eq!(by_host.path(None), "/");
    }

    #[test]
    fn invalid_urls_and_bucket_names_are_rejected() {
        for url in [
            "",
            "h:1",
            "ftp://h",
            "http://u@h",
            "http://h/x",
            "http://h/?x",
        ] {
            assert!(endpoint(url, "b", Addressing::Path).is_err(), "{url}");
        }
        for bucket in ["", "a/b", "a b", "ü"] {
            assert!(endpoint("http://h", bucket, Addressing::Path).is_err());
        }
    }

    #[test]
    fn request_has_its_query_range_and_signature() {
        let endpoint = endpoint("http://h:1", "b", Addressing::Path).unwrap();
        let mut call = Call::new(Method::GET, Some("k")).query("partNumber=1".to_owned());
        call.range = Some((5, 9));
        let request = endpoint.request(call).unwrap();
        assert_eq!(request.uri(), "/b/k?partNumber=1");
        assert_eq!(request.headers()[RANGE], "bytes=5-9");
        assert_eq!(request.headers()["x-amz-content-sha256"], UNSIGNED_PAYLOAD);
        let authorization = request.headers()["authorization"].to_str().unwrap();
        assert!(authorization.contains("/us-east-1/s3/aws4_request"));
    }

    #[test]
    fn only_complete_xml_elements_are_found() {
        let xml = "<Error><Code>NoSuchKey</Code><Message>m</Message></Error>";
        assert_eq!(element(xml, "Code"), Some("NoSuchKey"));
        assert_eq!(element(xml, "Key"), None);
        assert_eq!(element("<Code>cut", "Code"), None);
    }
}
