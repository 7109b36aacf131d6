//! Headers of Holdfast's own, which begin with `x-holdfast-`. One that this release does not know may be a promise
//! that the client counts on, so it is refused and not ignored.

use std::fmt::Display;
use std::str::FromStr;

use holdfast_model::read_mode::ReadMode;
use holdfast_model::session::SessionToken;
use http::{HeaderMap, HeaderName};

use crate::error::S3Error;
use crate::header;

const PREFIX: &str = "x-holdfast-";

/// In a request the read mode that it asks for; in a response the one that it got.
pub const READ: HeaderName = HeaderName::from_static("x-holdfast-read");
/// The session token, in requests and responses.
pub const SESSION: HeaderName = HeaderName::from_static("x-holdfast-session");
/// How stale a read may have been, in milliseconds.
pub const STALENESS: HeaderName = HeaderName::from_static("x-holdfast-staleness-ms");

/// How fresh a request wants its read to be.
pub struct ReadHeaders {
    /// From [`READ`].
    pub mode: Option<ReadMode>,
    /// From [`SESSION`].
    pub session: Option<SessionToken>,
}

impl ReadHeaders {
    /// # Errors
    /// `InvalidArgument`.
    pub fn of(headers: &HeaderMap) -> Result<Self, S3Error> {
        Ok(Self {
            mode: parsed(headers, &READ)?,
            session: parsed(headers, &SESSION)?,
        })
    }
}

/// A header that is sent several times counts as one with commas between its values.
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

/// Which other regions must have the bytes of a write before it is answered, beyond what the policy says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CommitWish {
    /// As the policy says.
    #[default]
    Policy,
    /// At least so many.
    AtLeast(u8),
    /// All that the policy names.
    All,
}

impl CommitWish {
    /// What a request asks for.
    ///
    /// # Errors
    /// `InvalidArgument` for a value that there is not, `NotImplemented` for another header of this kind.
    pub fn of(headers: &HeaderMap) -> Result<Self, S3Error> {
        let mut wish = Self::Policy;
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
            wish = match (&*text, regions.and_then(|it| it.parse().ok())) {
                ("async", _) => Self::Policy,
                ("sync", _) => Self::All,
                (_, Some(regions @ 1..)) => Self::AtLeast(regions),
                _ => {
                    let message = "Please give async, semi-sync:N or sync.";
                    return Err(S3Error::invalid_argument(message, name.as_str(), &value));
                }
            };
        }
        Ok(wish)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;

    fn wish(name: &'static str, value: &str) -> Result<CommitWish, ErrorCode> {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-meta-x-holdfast-commit", "1".parse().unwrap());
        headers.insert(HeaderName::from_static(name), value.parse().unwrap());
        CommitWish::of(&headers).map_err(|error| error.code())
    }

    #[test]
    fn a_promise_that_is_not_understood_is_not_taken() {
        for (value, wanted) in [
            ("async", CommitWish::Policy),
            (" Sync ", CommitWish::All),
            ("semi-sync:2", CommitWish::AtLeast(2)),
        ] {
            assert_eq!(wish("x-holdfast-commit", value), Ok(wanted));
        }
        for value in ["", "semi-sync", "semi-sync:0", "semi-sync:300", "yes"] {
            let refused = Err(ErrorCode::InvalidArgument);
            assert_eq!(wish("x-holdfast-commit", value), refused, "{value}");
        }
        let unknown = wish("x-holdfast-next-year", "7");
        assert_eq!(unknown, Err(ErrorCode::NotImplemented));
        assert_eq!(wish("x-other", "7"), Ok(CommitWish::Policy));
    }
}
