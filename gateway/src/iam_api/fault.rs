//! Maps failures to the error codes of AWS's Query API, the protocol of IAM and STS.

use holdfast_iam::IamError;
use holdfast_metadata::MAY_HAVE_TAKEN_EFFECT;
use holdfast_net::server::AbortReason;
use holdfast_s3::sigv4::AuthError;
use http::StatusCode;
use tracing::Span;

use crate::rate::Exceeded;

/// An error response.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) status: StatusCode,
    pub(super) code: &'static str,
    pub(super) message: String,
    pub(super) retry_after_seconds: Option<u64>,
    /// Why the request was refused, if the client may retry it unchanged.
    pub(super) abort_reason: Option<AbortReason>,
    /// The cause of a server error. It is logged and not sent.
    pub(super) cause: Option<String>,
}

impl Fault {
    /// Creates a client error with status 400.
    pub(super) fn client(code: &'static str, message: impl Into<String>) -> Self {
        Self {
            status: StatusCode::BAD_REQUEST,
            code,
            message: message.into(),
            retry_after_seconds: None,
            abort_reason: None,
            cause: None,
        }
    }

    pub(super) fn unavailable(cause: String) -> Self {
        Self {
            status: StatusCode::SERVICE_UNAVAILABLE,
            abort_reason: Some(AbortReason::Unavailable),
            cause: Some(cause),
            ..Self::client(
                "ServiceUnavailable",
                "The metadata store is unavailable. Repeat the request.",
            )
        }
    }

    /// Adjusts the message of a 503 for a request that has committed a change, or may have.
    pub(super) fn after_commit(mut self) -> Self {
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            MAY_HAVE_TAKEN_EFFECT.clone_into(&mut self.message);
        }
        self
    }

    pub(super) fn log(&self) {
        let (code, reason) = (self.code, self.message.as_str());
        Span::current().record("code", code);
        match &self.cause {
            Some(cause) if self.abort_reason.is_some() => {
                Span::current().record("cause", cause.as_str());
            }
            Some(cause) => tracing::warn!(code, cause, "IAM request failed"),
            None => tracing::debug!(code, reason, "IAM request refused"),
        }
    }
}

impl From<IamError> for Fault {
    fn from(error: IamError) -> Self {
        if error.status().is_server_error() {
            let mut fault = Self::unavailable(error.to_string());
            fault.message = error.public_message().unwrap_or(fault.message);
            return fault;
        }
        if let Some(message) = error.public_message() {
            return Self {
                cause: Some(error.to_string()),
                ..Self::client(error.code(), message)
            };
        }
        Self {
            status: error.status(),
            ..Self::client(error.code(), error.to_string())
        }
    }
}

impl From<AuthError> for Fault {
    fn from(error: AuthError) -> Self {
        let (status, code) = match &error {
            AuthError::Store(cause) if cause.is_public => {
                return Self {
                    message: cause.reason.clone(),
                    ..Self::unavailable(cause.to_string())
                };
            }
            AuthError::Store(cause) => return Self::unavailable(cause.to_string()),
            AuthError::Anonymous => {
                let message = "Sign the request in the Authorization header. Presigned URLs are not supported here.";
                return Self {
                    status: StatusCode::FORBIDDEN,
                    ..Self::client("MissingAuthenticationToken", message)
                };
            }
            AuthError::UnknownAccessKey { .. } | AuthError::InvalidToken => {
                (StatusCode::FORBIDDEN, "InvalidClientTokenId")
            }
            AuthError::ExpiredToken => (StatusCode::FORBIDDEN, "ExpiredToken"),
            AuthError::SignatureMismatch { .. } => (StatusCode::FORBIDDEN, "SignatureDoesNotMatch"),
            AuthError::TimeTooSkewed { .. } => (StatusCode::BAD_REQUEST, "RequestExpired"),
            _ => (StatusCode::BAD_REQUEST, "IncompleteSignature"),
        };
        Self {
            status,
            ..Self::client(code, error.to_string())
        }
    }
}

impl From<Exceeded> for Fault {
    fn from(exceeded: Exceeded) -> Self {
        Self {
            retry_after_seconds: Some(exceeded.retry_after_seconds()),
            abort_reason: Some(AbortReason::RateLimit),
            ..Self::client("Throttling", format!("Rate exceeded: {exceeded}."))
        }
    }
}
