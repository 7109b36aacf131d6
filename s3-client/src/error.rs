//! Request errors, classified by whether a retry can help.

use std::time::{Duration, SystemTime};

use aws_smithy_types::date_time::{DateTime, Format};
use http::{HeaderMap, StatusCode};

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No complete response was received. A write may still have taken effect.
    #[error("{0}")]
    Connection(String),
    /// Like `Connection`, after this many seconds without progress.
    #[error("no response for {0} s")]
    Stalled(u64),
    /// The service is throttling requests.
    #[error("it is throttling requests ({cause})")]
    Throttled {
        /// The response's status, code and message.
        cause: String,
        /// The pause that the service requested.
        retry_after: Option<Duration>,
    },
    /// The temporary key has expired. Every request fails until it is renewed.
    #[error("the temporary key has expired: give a new one with `holdfast admin link update`")]
    Expired,
    /// The service returned another error.
    #[error("{} {code}{}{message}", status.as_u16(), if message.is_empty() { "" } else { ": " })]
    Status {
        /// The HTTP status.
        status: StatusCode,
        /// S3's error code, or the name of the status if the response has no body.
        code: String,
        /// The service's message, shortened.
        message: String,
        /// The response's headers.
        headers: Box<HeaderMap>,
    },
    /// The request can't be expressed in HTTP, or the response is not S3.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    /// Creates a connection error whose message includes all causes of `error`.
    pub fn connection(error: &dyn std::error::Error) -> Self {
        let mut text = error.to_string();
        for cause in std::iter::successors(error.source(), |it| it.source()) {
            let cause = cause.to_string();
            if !text.contains(&cause) {
                text = format!("{text}: {cause}");
            }
        }
        if ["UnknownIssuer", "CaUsedAsEndEntity"]
            .iter()
            .any(|it| text.contains(it))
        {
            text += ". Its certificate is not trusted: give the authority's with --remote-ca-file";
        }
        Self::Connection(text)
    }

    pub(crate) fn invalid(error: impl std::fmt::Display) -> Self {
        Self::Invalid(error.to_string())
    }

    /// Converts responses that are unrelated to the request itself (throttling, an expired key, a
    /// timeout) to their own variants. AWS sends some of them with status 400.
    pub(crate) fn classified(self) -> Self {
        let retry_after = self.retry_after();
        let code = self.header("x-minio-error-code").unwrap_or(self.code());
        let is_throttled = match code {
            "ExpiredToken" | "TokenRefreshRequired" => return Self::Expired,
            "RequestTimeout" => return Self::Connection(self.to_string()),
            "SlowDown" | "RequestLimitExceeded" => true,
            // The response has no error document, as for a HEAD. A proxy sends the same response
            // during an outage, so it counts as throttling only if it has `Retry-After` or S3's
            // request id.
            "Service Unavailable" => retry_after.is_some() || !self.may_be_from_proxy(),
            // Outside AWS, this code can refer to a single damaged object, even with `Retry-After`.
            "ServiceUnavailable" => {
                matches!(&self, Self::Status { headers, .. } if crate::is_from_aws(headers))
            }
            _ => code.contains("Throttl") || self.status() == Some(429),
        };
        match is_throttled {
            true => Self::Throttled {
                cause: self.to_string(),
                retry_after,
            },
            false => self,
        }
    }

    /// Parses `Retry-After`, which holds either seconds or a date on the service's clock.
    fn retry_after(&self) -> Option<Duration> {
        let date = |name| DateTime::from_str(self.header(name)?, Format::HttpDate).ok();
        let seconds = self.header("retry-after")?.parse().ok().or_else(|| {
            let now = date("date").unwrap_or_else(|| SystemTime::now().into());
            u64::try_from(date("retry-after")?.secs() - now.secs()).ok()
        });
        seconds.map(Duration::from_secs)
    }

    /// The HTTP status, if the service responded with an error.
    pub const fn status(&self) -> Option<u16> {
        match self {
            Self::Status { status, .. } => Some(status.as_u16()),
            _ => None,
        }
    }

    /// S3's error code; empty if there is none.
    pub fn code(&self) -> &str {
        match self {
            Self::Status { code, .. } => code,
            _ => "",
        }
    }

    /// A header of the error response.
    pub fn header(&self, name: &str) -> Option<&str> {
        match self {
            Self::Status { headers, .. } => headers.get(name)?.to_str().ok(),
            _ => None,
        }
    }

    /// Returns whether the response lacks S3's request id. A 404 may then come from a proxy without
    /// a route.
    pub fn may_be_from_proxy(&self) -> bool {
        self.header("x-amz-request-id").is_none()
    }

    /// Whether the same request may succeed later.
    pub const fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Connection(_) | Self::Stalled(_) | Self::Throttled { .. } | Self::Expired
        ) || matches!(self.status(), Some(408 | 429 | 500 | 502..))
    }
}
