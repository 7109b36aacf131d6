//! Responses of the console's own routes: JSON, with errors in the admin API's form.

use axum::body::Body;
use holdfast_admin_api::error::{ErrorDetail, ErrorView};
use holdfast_gateway::audit::{AuditUnavailable, Trail};
use holdfast_metadata::{ErrorKind, MAY_HAVE_TAKEN_EFFECT, MetadataError};
use holdfast_net::server::RequestId;
use holdfast_s3::error::S3Error;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use serde::Serialize;

pub(crate) type Reply<T = Response<Body>> = Result<T, ConsoleError>;

/// A refusal or a failure. The message is shown to the user.
#[derive(Debug, Clone)]
pub(crate) struct ConsoleError {
    pub(crate) status: StatusCode,
    pub(crate) code: String,
    pub(crate) message: String,
}

impl ConsoleError {
    pub(crate) fn new(status: StatusCode, code: &str, message: impl Into<String>) -> Self {
        Self {
            status,
            code: code.to_owned(),
            message: message.into(),
        }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "InvalidRequest", message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "NotFound", message)
    }

    pub(crate) fn signed_out(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "NotSignedIn", message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "ServiceUnavailable",
            message,
        )
    }

    pub(crate) fn internal(cause: impl std::fmt::Display) -> Self {
        tracing::error!("a console request failed: {cause}");
        Self::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "InternalError",
            "The request failed. The server's log has the cause.",
        )
    }

    pub(crate) fn is_temporary(&self) -> bool {
        self.status == StatusCode::SERVICE_UNAVAILABLE
    }

    /// Adds the error to the request's audit log entry.
    pub(crate) fn record_in(&self, trail: &Trail) {
        trail.error(self.code.clone());
        if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&self.status) {
            trail.refusal_unless_decided(|| self.message.clone());
        }
    }

    pub(crate) fn response(self, id: RequestId) -> Response<Body> {
        tracing::Span::current().record("code", &self.code);
        let error = ErrorDetail {
            code: self.code,
            message: self.message,
            request_id: id.to_string(),
        };
        let mut response = json(&ErrorView { error });
        *response.status_mut() = self.status;
        response
    }
}

impl From<MetadataError> for ConsoleError {
    /// Hides the cause, because it may name hosts and the client may not be signed in.
    fn from(error: MetadataError) -> Self {
        tracing::warn!("the console can't use the metadata: {error}");
        if error.kind() == ErrorKind::OutcomeUnknown {
            return Self::unavailable(MAY_HAVE_TAKEN_EFFECT);
        }
        Self::unavailable(
            "The metadata database is unavailable or takes no writes. `holdfast admin status` shows the cause.",
        )
    }
}

impl From<AuditUnavailable> for ConsoleError {
    fn from(error: AuditUnavailable) -> Self {
        Self::unavailable(error.to_string())
    }
}

impl From<S3Error> for ConsoleError {
    fn from(error: S3Error) -> Self {
        Self::new(error.status(), error.code().as_str(), error.text())
    }
}

pub(crate) fn json(view: &impl Serialize) -> Response<Body> {
    let mut response = Response::new(Body::from(to_json(view)));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("views and records are maps with text keys")
}
