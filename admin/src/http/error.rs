//! The error responses of the admin API.

use bytes::Bytes;
use holdfast_admin_api::error::{ErrorDetail, ErrorView};
use holdfast_gateway::audit::{AuditUnavailable, Trail};
use holdfast_iam::InvalidKey;
use holdfast_metadata::snapshots::HistoryError;
use holdfast_metadata::{ErrorKind, MAY_HAVE_TAKEN_EFFECT, MetadataError};
use holdfast_net::server::RequestId;
use holdfast_s3::error::S3Error;
use holdfast_s3::sigv4::AuthError;
use http::{Response, StatusCode};
use http_body_util::Full;

use crate::http::response::json;

/// The status, code and message of a refused or failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AdminError {
    pub(crate) status: StatusCode,
    pub(crate) code: &'static str,
    pub(crate) message: String,
}

impl AdminError {
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "InvalidRequest", message)
    }

    pub(crate) fn denied(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "AccessDenied", message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "NotFound", message)
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "Conflict", message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "ServiceUnavailable",
            message,
        )
    }

    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "InternalError", message)
    }

    pub(crate) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self {
            status,
            code,
            message: message.into(),
        }
    }

    /// Appends to the message of a 503 that the request may have taken effect. Use it for requests
    /// that may have committed a change.
    pub(crate) fn with_uncertain_outcome(mut self) -> Self {
        if self.status == StatusCode::SERVICE_UNAVAILABLE
            && !self.message.contains(MAY_HAVE_TAKEN_EFFECT)
        {
            self.message = format!("{}. {MAY_HAVE_TAKEN_EFFECT}", self.message);
        }
        self
    }

    /// Records the error in the audit trail. Only the message of a 403 is recorded, because other
    /// messages may quote the body, which can hold a secret.
    pub(crate) fn audit(&self, trail: &Trail) {
        trail.error(self.code);
        if self.status == StatusCode::FORBIDDEN {
            trail.refusal_unless_decided(|| self.message.clone());
        }
    }

    pub(crate) fn response(&self, request_id: RequestId) -> Response<Full<Bytes>> {
        let view = ErrorView {
            error: ErrorDetail {
                code: self.code.to_owned(),
                message: self.message.clone(),
                request_id: request_id.to_string(),
            },
        };
        json(self.status, &view)
    }
}

impl From<AuthError> for AdminError {
    /// Maps every authentication failure to 403, with the reason in the message. A failure to read
    /// the keys is a 503.
    fn from(error: AuthError) -> Self {
        if let AuthError::Store(cause) = &error {
            tracing::error!("admin requests can't be authenticated: {error}");
            return Self::unavailable(if cause.is_public {
                cause.reason.as_str()
            } else {
                "access keys can't be read from the metadata: see `holdfast admin status`"
            });
        }
        let message = error.to_string();
        let code = S3Error::from(error).code().as_str();
        Self::new(StatusCode::FORBIDDEN, code, message)
    }
}

impl From<S3Error> for AdminError {
    fn from(error: S3Error) -> Self {
        Self::new(error.status(), error.code().as_str(), error.text())
    }
}

impl From<AuditUnavailable> for AdminError {
    fn from(_: AuditUnavailable) -> Self {
        Self::unavailable(
            "the audit log can't be written, so requests are refused: `holdfast admin ready` shows the cause",
        )
    }
}

impl From<InvalidKey> for AdminError {
    fn from(broken: InvalidKey) -> Self {
        Self::invalid(broken.to_string())
    }
}

impl From<HistoryError> for AdminError {
    fn from(error: HistoryError) -> Self {
        MetadataError::from(error).into()
    }
}

impl From<MetadataError> for AdminError {
    fn from(error: MetadataError) -> Self {
        let message = error.to_string();
        match (error.kind(), &error) {
            (_, MetadataError::History(HistoryError::Invalid(_))) => Self::invalid(message),
            (_, MetadataError::History(HistoryError::CursorTooOld)) => {
                Self::new(StatusCode::GONE, "CursorTooOld", message)
            }
            (ErrorKind::NotFound, _) => Self::not_found(message),
            (ErrorKind::Conflict, _) => Self::conflict(message),
            (ErrorKind::Unavailable | ErrorKind::OutcomeUnknown, _) => Self::unavailable(message),
            (ErrorKind::Refused | ErrorKind::Corrupt, _) => {
                tracing::error!("a metadata operation failed in an admin request: {error}");
                Self::internal("a metadata operation failed; see the server's log")
            }
        }
    }
}
