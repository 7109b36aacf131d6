//! Determines the bucket and key that a request addresses.
//!
//! Path style always works. Virtual-host style works for the configured domains, and for existing
//! buckets under `localhost`. The path is split at its first slash, and each half is decoded once.
//! The key is not normalized, except that an optional setting drops its leading slashes.

use std::net::IpAddr;

use http::header::HOST;
use http::request::Parts;

use super::encode::decode_path;
use super::error::{ErrorCode, S3Error};
use super::header;
use super::name::{BucketName, ObjectKey};

/// Addressing settings, including the domains for virtual-host style requests. By default there are
/// no domains.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Addressing {
    domains: Vec<String>,
    drops_leading_slashes: bool,
    reserves_minio: bool,
}

impl Addressing {
    /// Creates the settings. With the domain `s3.example.com`, a request to `b.s3.example.com`
    /// addresses bucket `b`.
    pub fn new(domains: impl IntoIterator<Item = String>) -> Self {
        Self {
            domains: domains
                .into_iter()
                .map(|domain| domain.to_ascii_lowercase())
                .collect(),
            drops_leading_slashes: false,
            reserves_minio: false,
        }
    }

    /// Sets whether the key `/a` means `a`, as in MinIO.
    #[must_use]
    pub const fn dropping_leading_slashes(mut self, drops: bool) -> Self {
        self.drops_leading_slashes = drops;
        self
    }

    /// Sets whether the host `minio.DOMAIN` is path style, as in MinIO.
    #[must_use]
    pub const fn reserving_minio(mut self, reserves: bool) -> Self {
        self.reserves_minio = reserves;
        self
    }

    /// Returns whether leading slashes are dropped from keys.
    pub const fn drops_leading_slashes(&self) -> bool {
        self.drops_leading_slashes
    }

    /// Returns whether the host is one of the domains or a subdomain of one.
    fn covers(&self, host: &str) -> bool {
        most_specific_domain(host, &self.domains).is_some()
    }

    /// Returns the bucket that the request would address if [`LOCALHOST`] were a configured domain.
    /// Returns `None` for hosts within a configured domain.
    pub fn below_localhost(&self, head: &Parts) -> Option<BucketName> {
        let host = normalize_host(host(head)?);
        if self.covers(&host) {
            return None;
        }
        let bucket = host.strip_suffix(LOCALHOST)?.strip_suffix('.')?;
        BucketName::parse_addressed(bucket).ok()
    }

    /// Returns a copy of the settings with [`LOCALHOST`] added as a domain.
    #[must_use]
    pub fn with_localhost(&self) -> Self {
        let mut domains = self.domains.clone();
        domains.push(LOCALHOST.to_owned());
        Self { domains, ..*self }
    }

    /// Returns the request's host, and the leading parts of the host that are valid bucket names.
    /// The list is empty for an IP address and for a host within a configured domain.
    pub fn possible_buckets(&self, head: &Parts) -> (String, Vec<BucketName>) {
        let host = normalize_host(host(head).unwrap_or_default());
        if self.covers(&host) || host.parse::<IpAddr>().is_ok() {
            return (host, Vec::new());
        }
        let names = host.match_indices('.').map(|(at, _)| &host[..at]);
        let buckets = names.filter_map(|name| BucketName::parse_addressed(name).ok());
        let buckets = buckets.take(MAX_CANDIDATE_BUCKETS).collect();
        (host, buckets)
    }

    /// Returns the bucket that the request's host names, if the request uses virtual-host style.
    pub fn bucket_in_host(&self, head: &Parts) -> Option<String> {
        self.bucket_of(host(head)?)
    }

    /// Returns the bucket whose website the request's host names under one of `website_domains`. If
    /// a website domain and an S3 domain are nested, the host belongs to the more specific one.
    pub fn website_in_host(&self, head: &Parts, website_domains: &[String]) -> Option<String> {
        let host = normalize_host(host(head)?);
        let domain = most_specific_domain(&host, website_domains)?;
        if most_specific_domain(&host, &self.domains).is_some_and(|s3| s3.len() >= domain.len()) {
            return None;
        }
        Some(host.strip_suffix(domain)?.strip_suffix('.')?.to_owned())
    }

    /// Returns the bucket that the host names, if any. Of nested domains, the more specific one
    /// applies. A configured domain is never treated as a bucket of another domain.
    fn bucket_of(&self, host: &str) -> Option<String> {
        let host = normalize_host(host);
        if self.domains.contains(&host) {
            return None;
        }
        self.domains
            .iter()
            .filter_map(|domain| host.strip_suffix(domain.as_str())?.strip_suffix('.'))
            .filter(|bucket| !bucket.is_empty())
            .min_by_key(|bucket| bucket.len())
            .filter(|bucket| !(self.reserves_minio && *bucket == "minio"))
            .map(str::to_owned)
    }
}

/// Subdomains of this name resolve to the local machine (RFC 6761). SDKs put the bucket there by
/// default.
const LOCALHOST: &str = "localhost";
/// The path prefix of AWS's S3 Control API, whose host names begin with an account number.
const CONTROL_API_PREFIX: &str = "/v20180820/";
/// Maximum number of candidate buckets taken from one host name.
const MAX_CANDIDATE_BUCKETS: usize = 8;

/// Returns the longest of `domains` that equals `host` or is a parent domain of it.
fn most_specific_domain<'d>(host: &str, domains: &'d [String]) -> Option<&'d str> {
    let covers = |domain: &&str| {
        host.strip_suffix(*domain)
            .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    domains
        .iter()
        .map(String::as_str)
        .filter(covers)
        .max_by_key(|domain| domain.len())
}

/// Normalizes a host: removes the port and a final dot, and converts it to lower case.
fn normalize_host(host: &str) -> String {
    let host = without_port(host);
    host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase()
}

/// Returns the name or address in a `Host` header, without the port.
pub fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
        _ => host,
    }
}

/// The resource that a request addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// The service: `/`.
    Service,
    /// A bucket.
    Bucket(BucketName),
    /// An object, which need not exist.
    Object(BucketName, ObjectKey),
}

impl Target {
    /// Parses the target from a request's head.
    ///
    /// # Errors
    /// `InvalidURI`, `InvalidBucketName`, `KeyTooLongError`. `MethodNotAllowed` for requests to the
    /// S3 Control API, whose clients then fall back to S3.
    pub fn of(head: &Parts, addressing: &Addressing) -> Result<Self, S3Error> {
        let path = head.uri.path();
        if path.starts_with(CONTROL_API_PREFIX) && head.headers.contains_key(header::ACCOUNT_ID) {
            return Err(S3Error::new(ErrorCode::MethodNotAllowed).for_control_api());
        }
        let path = path.strip_prefix('/').unwrap_or(path);
        let in_host = addressing.bucket_in_host(head);
        let (bucket, key) = match &in_host {
            Some(bucket) => (bucket.as_str(), path),
            None => path.split_once('/').unwrap_or((path, "")),
        };
        if bucket.is_empty() && key.is_empty() {
            return Ok(Self::Service);
        }
        let bucket = BucketName::parse_addressed(&decode_path(bucket)?)?;
        if key.is_empty() {
            return Ok(Self::Bucket(bucket));
        }
        let mut key = ObjectKey::parse(&decode_path(key)?)?;
        if addressing.drops_leading_slashes {
            key.drop_leading_slashes();
        }
        Ok(Self::Object(bucket, key))
    }

    /// Returns the bucket, if the target has one.
    pub const fn bucket(&self) -> Option<&BucketName> {
        match self {
            Self::Service => None,
            Self::Bucket(bucket) | Self::Object(bucket, _) => Some(bucket),
        }
    }

    /// Returns the key, if the target has one.
    pub const fn key(&self) -> Option<&ObjectKey> {
        match self {
            Self::Object(_, key) => Some(key),
            _ => None,
        }
    }
}

/// Returns the host that a request was sent to.
pub fn host(head: &Parts) -> Option<&str> {
    head.uri
        .host()
        .or_else(|| head.headers.get(HOST).and_then(|value| value.to_str().ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(uri: &str, host: &str, domains: &[&str]) -> Result<Target, S3Error> {
        let (head, ()) = http::Request::get(uri)
            .header(HOST, host)
            .body(())
            .unwrap()
            .into_parts();
        Target::of(
            &head,
            &Addressing::new(domains.iter().map(|d| (*d).to_owned())),
        )
    }

    fn object(bucket: &str, key: &str) -> Target {
        Target::Object(
            BucketName::parse(bucket).unwrap(),
            ObjectKey::parse(key).unwrap(),
        )
    }

    #[test]
    fn most_specific_of_s3_and_website_domains_applies() {
        let addressing = Addressing::new(["s3.example.org".to_owned()]);
        let websites = ["example.org", "web.s3.example.org"].map(str::to_owned);
        for (host, bucket) in [
            ("WWW.example.org.:9000", Some("www")),
            ("a.b.web.s3.example.org", Some("a.b")),
            ("example.org", None),
            ("s3.example.org", None),
            ("films.s3.example.org", None),
            ("notexample.org", None),
        ] {
            let request = http::Request::get("/").header(HOST, host);
            let (head, ()) = request.body(()).unwrap().into_parts();
            assert_eq!(
                addressing.website_in_host(&head, &websites).as_deref(),
                bucket,
                "{host}"
            );
        }
    }

    #[test]
    fn a_path_names_bucket_and_key() {
        let bucket = Target::Bucket(BucketName::parse("buc").unwrap());
        for (path, expected) in [
            ("/", Target::Service),
            ("/buc", bucket.clone()),
            ("/buc/", bucket),
            ("/buc/k", object("buc", "k")),
            ("/buc//", object("buc", "/")),
            ("/buc//k", object("buc", "/k")),
            ("/buc/a//b/", object("buc", "a//b/")),
            ("/buc/../other/k", object("buc", "../other/k")),
            ("/buc/%2e%2e/%2E", object("buc", "../.")),
            ("/buc/./k", object("buc", "./k")),
            ("/buc/a+b%2Bc%2520", object("buc", "a+b+c%20")),
            ("/buc/%F0%9F%A6%80%00", object("buc", "🦀\0")),
        ] {
            assert_eq!(
                target(path, "localhost:9000", &[]).unwrap(),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn invalid_buckets_and_keys_are_rejected() {
        let long = format!("/buc/{}", "k".repeat(1025));
        for (path, code) in [
            ("/BUC/k", ErrorCode::InvalidBucketName),
            ("//k", ErrorCode::InvalidBucketName),
            ("/b%2Fc/k", ErrorCode::InvalidBucketName),
            ("/../k", ErrorCode::InvalidBucketName),
            ("/buc/%FF", ErrorCode::InvalidURI),
            ("/buc/%C3%28", ErrorCode::InvalidURI),
            ("/buc/100%", ErrorCode::InvalidURI),
            (&long, ErrorCode::KeyTooLongError),
        ] {
            assert_eq!(
                target(path, "localhost", &[]).unwrap_err().code(),
                code,
                "{path}"
            );
        }
        let longest = format!("/buc/{}", "%6B".repeat(1024));
        assert!(
            target(&longest, "localhost", &[]).is_ok(),
            "the decoded key counts"
        );
    }

    #[test]
    fn control_api_requests_are_rejected() {
        let uri = "/v20180820/tags/arn%3Aaws%3As3%3A%3A%3Abuc";
        let of = |account: Option<&str>| {
            let mut request = http::Request::get(uri).header(HOST, "123456789012.s3.example.com");
            if let Some(account) = account {
                request = request.header(header::ACCOUNT_ID, account);
            }
            let (head, ()) = request.body(()).unwrap().into_parts();
            let domains = ["s3.example.com".to_owned()];
            Target::of(&head, &Addressing::new(domains)).map_err(|error| error.code())
        };
        assert_eq!(of(Some("123456789012")), Err(ErrorCode::MethodNotAllowed));
        let key = "v20180820/tags/arn:aws:s3:::buc";
        assert_eq!(of(None), Ok(object("123456789012", key)));
    }

    #[test]
    fn a_host_names_a_bucket_only_under_a_configured_domain() {
        let domains = ["s3.example.com"];
        let cases = [
            ("buc.s3.example.com", "/k", object("buc", "k")),
            (
                "BUC.S3.example.com:9000",
                "/other/k",
                object("buc", "other/k"),
            ),
            ("a.b.s3.example.com", "/k", object("a.b", "k")),
            ("s3.example.com", "/buc/k", object("buc", "k")),
            ("xs3.example.com", "/buc/k", object("buc", "k")),
            ("buc.elsewhere.com", "/buc/k", object("buc", "k")),
        ];
        for (host, path, expected) in cases {
            assert_eq!(
                target(path, host, &domains).unwrap(),
                expected,
                "{host}{path}"
            );
        }
        let nested = ["example.com", "s3.example.com"];
        for (host, expected) in [
            ("buc.s3.example.com", object("buc", "other/k")),
            ("s3.example.com:80", object("other", "k")),
            ("example.com", object("other", "k")),
            ("buc.example.com.", object("buc", "other/k")),
            ("a.b.example.com", object("a.b", "other/k")),
            ("[::1]:9000", object("other", "k")),
            ("", object("other", "k")),
        ] {
            for domains in [nested, [nested[1], nested[0]]] {
                let found = target("/other/k", host, &domains);
                assert_eq!(found.unwrap(), expected, "{host} {domains:?}");
            }
        }
        let bucket = Target::Bucket(BucketName::parse("buc").unwrap());
        assert_eq!(target("/", "buc.s3.example.com", &domains).unwrap(), bucket);
        assert_eq!(
            target("//", "buc.s3.example.com", &domains).unwrap(),
            object("buc", "/")
        );
    }
}
