//! Holdfast's own headers, which begin with `x-holdfast-`. An unknown header with that prefix is
//! rejected, because it may request a guarantee that the client relies on.

use std::fmt::Display;
use std::str::FromStr;

use holdfast_model::read_mode::ReadMode;
use holdfast_model::session::SessionToken;
use http::{HeaderMap, HeaderName};

use crate::error::S3Error;
use crate::header;

const PREFIX: &str = "x-holdfast-";

/// The requested read mode in a request, and the mode that was used in a response.
pub const READ: HeaderName = HeaderName::from_static("x-holdfast-read");
/// The session token, in requests and responses.
pub const SESSION: HeaderName = HeaderName::from_static("x-holdfast-session");
/// The maximum staleness of a read, in milliseconds.
pub const STALENESS: HeaderName = HeaderName::from_static("x-holdfast-staleness-ms");

/// The consistency that a request asks of its read. A session token makes the read see at least the
/// client's own earlier writes.
pub struct ReadHeaders {
    /// From [`READ`].
    pub mode: Option<ReadMode>,
    /// From [`SESSION`].
    pub session: Option<SessionToken>,
}

impl ReadHeaders {
    /// Parses the read mode and the session token.
    ///
    /// # Errors
    /// `InvalidArgument`.
    pub fn of(headers: &HeaderMap) -> Result<Self, S3Error> {
        Ok(Self {
            mode: parsed(headers, &READ)?,
            session: parsed(headers, &SESSION)?,
        })
    }
}

/// Parses a header. Repeated values are first joined with commas.
fn parsed<T: FromStr<Err: Display>>(
    headers: &HeaderMap,
    name: &HeaderName,
) -> Result<Option<T>, S3Error> {
    let values = headers.get_all(name).iter();
    let values: Vec<_> = values
        .map(|value| String::from_utf8_lossy(value.as_bytes()))
        .collect();
    if values.is_empty() {
        return Ok(None);
    }
    let text = values.join(",");
    text.parse().map(Some).map_err(|error| {
        S3Error::invalid_argument(
            format!("The value of {name} is {error}."),
            name.as_str(),
            &text,
        )
    })
}

/// The other regions that must have a write's data before the write is acknowledged, in addition to
/// the regions that the storage policy requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RequestedCommitMode {
    /// Only the regions that the policy requires.
    #[default]
    Policy,
    /// At least this many other regions.
    AtLeast(u8),
    /// All regions that the policy names.
    All,
}

impl RequestedCommitMode {
    /// Parses the request's `x-holdfast-commit` header.
    ///
    /// # Errors
    /// `InvalidArgument` for an invalid value. `NotImplemented` for an unknown `x-holdfast-`
    /// header.
    pub fn of(headers: &HeaderMap) -> Result<Self, S3Error> {
        let mut requested_mode = Self::Policy;
        for (name, value) in headers {
            if !name.as_str().starts_with(PREFIX)
                || [READ, SESSION, header::AS_OF, header::GROUP].contains(name)
            {
                continue;
            }
            let value = String::from_utf8_lossy(value.as_bytes());
            if *name != header::COMMIT {
                return Err(S3Error::header_not_implemented(name.as_str(), &value));
            }
            let text = value.trim().to_ascii_lowercase();
            let regions = text.strip_prefix("semi-sync:");
            requested_mode = match (&*text, regions.and_then(|it| it.parse().ok())) {
                ("async", _) => Self::Policy,
                ("sync", _) => Self::All,
                (_, Some(regions @ 1..)) => Self::AtLeast(regions),
                _ => {
                    let message = "Please give async, semi-sync:N or sync.";
                    return Err(S3Error::invalid_argument(message, name.as_str(), &value));
                }
            };
        }
        Ok(requested_mode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;

    fn requested_mode(name: &'static str, value: &str) -> Result<RequestedCommitMode, ErrorCode> {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-meta-x-holdfast-commit", "1".parse().unwrap());
        headers.insert(HeaderName::from_static(name), value.parse().unwrap());
        RequestedCommitMode::of(&headers).map_err(|error| error.code())
    }

    #[test]
    fn a_promise_that_is_not_understood_is_not_taken() {
        for (value, wanted) in [
            ("async", RequestedCommitMode::Policy),
            (" Sync ", RequestedCommitMode::All),
            ("semi-sync:2", RequestedCommitMode::AtLeast(2)),
        ] {
            assert_eq!(requested_mode("x-holdfast-commit", value), Ok(wanted));
        }
        for value in ["", "semi-sync", "semi-sync:0", "semi-sync:300", "yes"] {
            let refused = Err(ErrorCode::InvalidArgument);
            assert_eq!(
                requested_mode("x-holdfast-commit", value),
                refused,
                "{value}"
            );
        }
        let unknown = requested_mode("x-holdfast-next-year", "7");
        assert_eq!(unknown, Err(ErrorCode::NotImplemented));
        assert_eq!(
            requested_mode("x-other", "7"),
            Ok(RequestedCommitMode::Policy)
        );
    }
}
