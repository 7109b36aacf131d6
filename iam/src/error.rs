//! Why an IAM call failed. The variants are the error codes of AWS IAM.

use holdfast_metadata::MetadataError;
use http::StatusCode;

use crate::keys::pair::InvalidKey;
use crate::ldap::DirectoryError;
use crate::oidc::OidcError;

/// Why an IAM call failed. The message goes to the client and never contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum IamError {
    /// The caller may not perform the action, or lacks a permission that the call would grant.
    #[error("{0}")]
    AccessDenied(String),
    /// The account, user, group, policy, version or key does not exist.
    #[error("{0}")]
    NoSuchEntity(String),
    /// The name is taken.
    #[error("{0}")]
    EntityAlreadyExists(String),
    /// Something that depends on the entity must be removed first.
    #[error("{0}")]
    DeleteConflict(String),
    /// A limit on a count or a size would be exceeded.
    #[error("{0}")]
    LimitExceeded(String),
    /// A policy can't be parsed. The message gives the location and the cause.
    #[error("{0}")]
    MalformedPolicyDocument(String),
    /// A parameter is missing, or has the wrong length or characters.
    #[error("{0}")]
    Validation(String),
    /// A parameter is well formed but can't be used.
    #[error("{0}")]
    InvalidInput(String),
    /// The call would change the server's root key, or rename or delete the built-in first account.
    #[error("{0}")]
    UnmodifiableEntity(String),
    /// Every attempt conflicted with a concurrent change. The call can be retried.
    #[error("Other IAM changes were made at the same time. Repeat the request.")]
    ConcurrentModification,
    /// A token of an OpenID Connect provider was not accepted.
    #[error(transparent)]
    WebIdentity(#[from] OidcError),
    /// A sign-in through a directory failed. The message does not reveal whether the name exists.
    #[error("The name or the password is wrong, or the account is disabled.")]
    WrongPassword,
    /// The client has had too many failed sign-ins.
    #[error("Too many failed sign-ins. Try again in {minutes} min.")]
    TooManyAttempts {
        /// The time until the client may try again.
        minutes: u64,
    },
    /// No server of the directory can be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The metadata store failed or rejected the change.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

impl IamError {
    /// Returns the AWS IAM error code.
    pub const fn code(&self) -> &'static str {
        self.code_and_status().0
    }

    /// Returns the HTTP status that AWS sends with the code.
    pub const fn status(&self) -> StatusCode {
        self.code_and_status().1
    }

    const fn code_and_status(&self) -> (&'static str, StatusCode) {
        match self {
            Self::AccessDenied(_) | Self::WrongPassword => ("AccessDenied", StatusCode::FORBIDDEN),
            Self::NoSuchEntity(_) => ("NoSuchEntity", StatusCode::NOT_FOUND),
            Self::EntityAlreadyExists(_) => ("EntityAlreadyExists", StatusCode::CONFLICT),
            Self::DeleteConflict(_) => ("DeleteConflict", StatusCode::CONFLICT),
            Self::LimitExceeded(_) => ("LimitExceeded", StatusCode::CONFLICT),
            Self::MalformedPolicyDocument(_) => {
                ("MalformedPolicyDocument", StatusCode::BAD_REQUEST)
            }
            Self::Validation(_) => ("ValidationError", StatusCode::BAD_REQUEST),
            Self::InvalidInput(_) => ("InvalidInput", StatusCode::BAD_REQUEST),
            Self::UnmodifiableEntity(_) => ("UnmodifiableEntity", StatusCode::BAD_REQUEST),
            Self::ConcurrentModification => ("ConcurrentModification", StatusCode::CONFLICT),
            Self::WebIdentity(error) => {
                let code = match error {
                    OidcError::Invalid(_) => "InvalidIdentityToken",
                    OidcError::Expired => "ExpiredTokenException",
                    OidcError::Unreachable(_) => "IDPCommunicationError",
                };
                (code, StatusCode::BAD_REQUEST)
            }
            Self::TooManyAttempts { .. } => ("TooManyAttempts", StatusCode::TOO_MANY_REQUESTS),
            Self::Directory(_) | Self::Metadata(_) => {
                ("ServiceUnavailable", StatusCode::SERVICE_UNAVAILABLE)
            }
        }
    }

    /// Returns a replacement message for the client if the error's own text can name hosts and so
    /// is only for the log.
    pub fn public_message(&self) -> Option<String> {
        match self {
            Self::WebIdentity(OidcError::Unreachable(_)) => Some(
                "The identity provider can't be reached, or its response can't be used. The server's log has the cause."
                    .to_owned(),
            ),
            Self::Directory(_) => Some(
                "The directory can't be used at the moment. Try again later. `holdfast admin status` shows the cause."
                    .to_owned(),
            ),
            _ => None,
        }
    }

    pub(super) fn not_found(kind: &str, name: &str) -> Self {
        Self::NoSuchEntity(format!("The {kind} with name {name} cannot be found."))
    }

    pub(super) fn exists(kind: &str, name: &str) -> Self {
        Self::EntityAlreadyExists(format!("The {kind} with name {name} already exists."))
    }

    pub(super) fn revoked() -> Self {
        Self::AccessDenied("The key that signed this request has been revoked.".to_owned())
    }

    pub(super) fn delete_conflict(step: &str) -> Self {
        Self::DeleteConflict(format!("Cannot delete entity, must {step} first."))
    }
}

impl From<InvalidKey> for IamError {
    fn from(rule: InvalidKey) -> Self {
        Self::Validation(rule.to_string())
    }
}

/// The result of a call.
pub type Result<T, E = IamError> = std::result::Result<T, E>;
