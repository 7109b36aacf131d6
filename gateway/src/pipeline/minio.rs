//! Handles requests meant for MinIO: health checks, its admin API, and signatures from older
//! releases of curl.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use holdfast_net::server::{AbortReason, Routine};
use holdfast_s3::body::read_small;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::minio::unsupported;
use holdfast_s3::op::BodyClaims;
use holdfast_s3::response::{ResponseBody, bare};
use holdfast_s3::sigv4::{BufferedBody, Payload, is_signed};
use http::header::{AUTHORIZATION, USER_AGENT};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use http_body::Body;
use http_body_util::{BodyExt, Full};

use super::{InternalBody, Pipeline};

/// Maximum length of a body that is read before its sender is authenticated.
const MAX_BUFFERED_LEN: u32 = 1 << 20;

/// Returns the HTTP status of the given path on the admin listener.
pub type HealthProbe = Arc<dyn Fn(&'static str) -> BoxFuture<'static, StatusCode> + Send + Sync>;

impl Pipeline {
    /// Serves MinIO's health checks, and allows `origins` on buckets that have no CORS rules. An
    /// empty list allows all origins.
    #[must_use]
    pub fn with_minio_compat(mut self, probe: HealthProbe, origins: &[String]) -> Self {
        (self.minio, self.minio_origins) = (Some(probe), origins.to_vec());
        self
    }

    /// Whether the request's origin needs no CORS rule.
    pub(super) fn allows_origin(&self, head: &Parts) -> bool {
        let origin = head
            .headers
            .get(http::header::ORIGIN)
            .and_then(|it| it.to_str().ok());
        let matches = |pattern: &String| {
            origin.is_some_and(|it| holdfast_identity::action_matches(pattern, it))
        };
        self.minio.is_some()
            && (self.minio_origins.is_empty() || self.minio_origins.iter().any(matches))
    }

    /// Returns the response if the request is a health check. Signed requests go to a bucket named
    /// `minio` instead.
    pub(super) fn minio_health(
        &self,
        head: &Parts,
    ) -> Option<BoxFuture<'static, Response<ResponseBody>>> {
        let probe = self.minio.as_ref()?;
        let check = head.uri.path().strip_prefix("/minio/health/")?;
        if !matches!(head.method, Method::GET | Method::HEAD) || is_signed(head) {
            return None;
        }
        let status = match check.trim_end_matches('/') {
            // This query asks whether the machine can be stopped safely. A 200 would say yes,
            // although nothing has checked that.
            _ if head
                .uri
                .query()
                .is_some_and(|it| it.contains("maintenance=true")) =>
            {
                ready(StatusCode::NOT_IMPLEMENTED).boxed()
            }
            "live" => probe("/healthz"),
            "ready" | "cluster/read" => probe("/readyz"),
            "cluster" => probe("/readyz?writes"),
            _ => return None,
        };
        Some(Box::pin(async move {
            let mut response = bare(status.await);
            response.extensions_mut().insert(Routine);
            response
        }))
    }

    /// Reads the body into memory, and returns the same request with a [`BufferedBody`].
    pub(super) async fn buffer_body(
        &self,
        head: &Parts,
        body: InternalBody,
    ) -> Result<(Parts, InternalBody), S3Error> {
        let len = body
            .size_hint()
            .upper()
            .and_then(|it| u32::try_from(it).ok());
        let Some(len) = len.filter(|it| *it <= MAX_BUFFERED_LEN) else {
            let message = "The signature does not match. Check your key. A signed body over 1 MiB also needs the header \
                           x-amz-content-sha256; with curl, upload it with -T.";
            return Err(S3Error::message(ErrorCode::SignatureDoesNotMatch, message));
        };
        let Ok(_memory) = self.copy_budget.0.try_acquire_many(len) else {
            return Err(S3Error::slow_down(
                AbortReason::Memory,
                "too many request bodies are buffered",
                1,
            ));
        };
        let payload = Payload::unsigned(&head.headers)?;
        let bytes = read_small(
            &head.headers,
            payload,
            BodyClaims::default(),
            body,
            len.into(),
        )
        .await?;
        let mut head = head.clone();
        head.extensions.insert(BufferedBody(bytes.clone()));
        let body = Full::new(bytes).map_err(|never| match never {});
        Ok((head, InternalBody::new(body)))
    }
}

/// Whether the signature may cover an undeclared body hash. curl 7.88 signs the hash of a
/// `--data-binary` body, but does not send that hash.
pub(super) fn may_have_signed_body(head: &Parts, body: &InternalBody, error: &S3Error) -> bool {
    error.code() == ErrorCode::SignatureDoesNotMatch
        && !body.is_end_stream()
        && !head.headers.contains_key("x-amz-content-sha256")
        && head
            .headers
            .get(AUTHORIZATION)
            .is_some_and(|it| it.as_bytes().starts_with(b"AWS4-"))
}

/// Replaces the error for a request to MinIO's own APIs with a pointer to Holdfast's equivalent. S3
/// clients of a bucket named `minio` keep their errors.
pub(super) fn with_hint(head: &Parts, error: S3Error) -> S3Error {
    let agent = head.headers.get(USER_AGENT).and_then(|it| it.to_str().ok());
    let is_admin_client =
        agent.is_some_and(|it| it.contains("madmin-go")) || error.code() == ErrorCode::NoSuchBucket;
    let Some(path) = head
        .uri
        .path()
        .strip_prefix("/minio/")
        .filter(|_| is_admin_client)
    else {
        return error;
    };
    if path.starts_with("admin/v") {
        let found = COMMANDS.iter().find(|(word, _)| path.contains(word));
        let command = found.map_or("--help", |(_, command)| command);
        unsupported(
            "admin API",
            &format!("Use `holdfast admin {command}`. docs/migrate.md lists the other commands."),
        )
    } else if path.starts_with("health/") {
        S3Error::message(
            error.code(),
            "For MinIO's health checks, start Holdfast with --minio-compat.",
        )
    } else if path.starts_with("v2/metrics/") || path.starts_with("metrics/v3") {
        unsupported("metrics", "Scrape /metrics on the admin listener.")
    } else {
        error
    }
}

/// Substrings of MinIO's admin API paths, with the equivalent commands. The first match is used.
const COMMANDS: &[(&str, &str)] = &[
    (
        "add-user",
        "iam user create USER` and `holdfast admin iam key create --user USER --access-key USER --secret-key SECRET",
    ),
    (
        "add-service-account",
        "iam key create --user USER --access-key KEY --secret-key SECRET",
    ),
    ("policy/attach", "iam user attach USER POLICY"),
    ("ldap", "iam ldap"),
    ("set-user-or-group-policy", "iam user attach USER POLICY"),
    ("service-account", "iam key"),
    ("access-key", "iam key"),
    ("polic", "iam policy"),
    ("group", "iam group"),
    ("user", "iam user"),
    ("idp", "iam oidc-provider"),
    ("quota", "bucket quota"),
    ("remote-target", "link"),
    ("decommission", "drive drain"),
    ("heal/", "repair"),
    ("trace", "trace"),
    ("info", "status"),
];
