//! Why a transfer from or to another store failed.

use std::time::Duration;

use holdfast_gateway::ops::transfer::{metadata_failure, unavailable};
use holdfast_gateway::outcomes::Provoked;
use holdfast_metadata::MetadataError;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3_client::Error;

const RETRY_AFTER_MS: [u64; 6] = [0, 50, 100, 300, 1000, 2000];

/// A failed transfer. The text is for operators: it can name the other store's address.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The other store failed or refused.
    #[error("request to the other store failed: {0}")]
    Remote(#[from] Error),
    /// This store failed or refused.
    #[error("{}", .0.text())]
    Local(S3Error),
    /// The transfer can't succeed until an operator changes something.
    #[error("{0}")]
    Refused(String),
    /// One side changed meanwhile, and has to be read again.
    #[error("it changed during the transfer")]
    Changed,
}

impl TransferError {
    /// Whether the same transfer will certainly fail again.
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Self::Remote(error) => error.status() == Some(501),
            Self::Local(error) => error.code() == ErrorCode::ObjectLost,
            other => matches!(other, Self::Refused(_)),
        }
    }

    /// Whether an immediate retry may help. The error must be transient. Stalls and throttling are
    /// excluded because the failed attempt has already taken half a minute, and so is an expired
    /// temporary key.
    pub(crate) fn is_brief(&self) -> bool {
        self.is_transient()
            && !matches!(
                self,
                Self::Remote(Error::Stalled(_) | Error::Throttled { .. } | Error::Expired)
            )
    }

    /// Returns whether a client can cause the error while both stores are healthy, by its request
    /// rate or by an unusual request.
    fn client_can_cause(&self) -> bool {
        let Self::Remote(error) = self else {
            return true;
        };
        match error.status() {
            // A missing object is handled elsewhere, so this 404 means that the bucket is missing.
            Some(404 | 408) => false,
            Some(400..=499 | 501) => {
                error.header("x-minio-error-code").unwrap_or(error.code()) != "InvalidAccessKeyId"
            }
            _ => matches!(error, Error::Throttled { .. } | Error::Invalid(_)),
        }
    }

    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Remote(error) => error.is_transient(),
            Self::Local(error) => {
                error.status().is_server_error() || error.code() == ErrorCode::IncompleteBody
            }
            Self::Refused(_) => false,
            Self::Changed => true,
        }
    }
}

/// Repeats `attempt` a few times while it fails with an error for which `is_retried` is true.
/// `attempt` gets the number of the attempt, starting at 0.
pub(crate) async fn retrying<T, F>(
    is_retried: fn(&TransferError) -> bool,
    attempt: impl Fn(usize) -> F,
) -> Result<T, TransferError>
where
    F: Future<Output = Result<T, TransferError>>,
{
    let mut number = 0;
    loop {
        match (Box::pin(attempt(number)).await, RETRY_AFTER_MS.get(number)) {
            (Err(error), Some(ms)) if is_retried(&error) => {
                tokio::time::sleep(Duration::from_millis(*ms)).await
            }
            (result, _) => return result,
        }
        number += 1;
    }
}

impl From<S3Error> for TransferError {
    fn from(error: S3Error) -> Self {
        match error.code() {
            ErrorCode::PreconditionFailed | ErrorCode::NoSuchUpload => Self::Changed,
            _ => Self::Local(error),
        }
    }
}

impl From<MetadataError> for TransferError {
    fn from(error: MetadataError) -> Self {
        match error {
            MetadataError::SourceChanged => Self::Changed,
            MetadataError::History(_) | MetadataError::Conflict(_) => {
                Self::Refused(error.to_string())
            }
            other => Self::Local(metadata_failure(other)),
        }
    }
}

impl From<tokio::task::JoinError> for TransferError {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::Local(S3Error::internal(error))
    }
}

/// Converts the error for a client of a bucket that is being imported. It must never look like a
/// missing object.
impl From<TransferError> for S3Error {
    fn from(error: TransferError) -> Self {
        let failed = unavailable(
            "The bucket is being imported, and its source could not serve this request. Please retry.",
        );
        match error {
            TransferError::Local(error) if error.code() != ErrorCode::IncompleteBody => error,
            other if other.client_can_cause() => failed.because(Provoked(other.to_string())),
            other => failed.because(other),
        }
    }
}
