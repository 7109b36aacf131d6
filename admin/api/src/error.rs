//! The body of a failed request.

use serde::{Deserialize, Serialize};

/// A refusal or a failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErrorView {
    /// What happened.
    pub error: ErrorDetail,
}

/// See [`ErrorView`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErrorDetail {
    /// A stable error code.
    pub code: String,
    /// A description for people.
    pub message: String,
    /// The request's id in the server's log.
    pub request_id: String,
}
