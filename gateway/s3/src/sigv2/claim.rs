//! Parses the access key, signature and time of a request with Signature Version 2. `Claim` holds
//! these values before the signature is verified.

use http::HeaderMap;
use http::header::{AUTHORIZATION, DATE};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use super::malformed;
use crate::query::Query;
use crate::sigv4::{AmzDate, AuthError, AuthMethod, MAX_CLOCK_SKEW_SECS};

pub(super) struct Claim<'r> {
    pub(super) access_key: &'r str,
    pub(super) signature: &'r str,
    /// The `Expires` of a URL. A request that is signed in its header has none.
    expires: Option<&'r str>,
}

impl<'r> Claim<'r> {
    pub(super) fn of(headers: &'r HeaderMap, query: &'r Query) -> Result<Self, AuthError> {
        match headers.get(AUTHORIZATION) {
            Some(value) => Self::from_header(value.to_str().unwrap_or_default()).ok_or_else(|| {
                malformed("AWS authorization header is invalid.  Expected AwsAccessKeyId:signature")
            }),
            None => Self::from_query(query).ok_or_else(|| {
                malformed(
                    "Query-string authentication requires the Signature, Expires and \
                     AWSAccessKeyId parameters, each of them once",
                )
            }),
        }
    }

    fn from_header(value: &'r str) -> Option<Self> {
        let (access_key, signature) = value.strip_prefix("AWS ")?.rsplit_once(':')?;
        Some(Self {
            access_key,
            signature,
            expires: None,
        })
    }

    fn from_query(query: &'r Query) -> Option<Self> {
        let single = |name| query.get(name).ok().flatten();
        Some(Self {
            access_key: single("AWSAccessKeyId")?,
            signature: single("Signature")?,
            expires: Some(single("Expires")?),
        })
    }

    pub(super) const fn method(&self) -> AuthMethod {
        match self.expires {
            Some(_) => AuthMethod::Query,
            None => AuthMethod::Header,
        }
    }

    /// Checks that the request is valid now. Returns the date line of its string to sign.
    pub(super) fn check_time(
        &self,
        headers: &'r HeaderMap,
        now_ms: u64,
    ) -> Result<&'r str, AuthError> {
        if let Some(expires) = self.expires {
            return check_expiry(expires, now_ms).map(|()| expires);
        }
        // `x-amz-date` is signed with the other `x-amz-*` headers, and leaves the date line empty.
        let amz_date = headers.get("x-amz-date");
        let date = amz_date.or_else(|| headers.get(DATE));
        let date = date.and_then(|date| date.to_str().ok()).unwrap_or_default();
        check_skew(date, now_ms)?;
        Ok(if amz_date.is_some() { "" } else { date })
    }
}

fn check_expiry(expires: &str, now_ms: u64) -> Result<(), AuthError> {
    let seconds: u64 = expires
        .parse()
        .map_err(|_| malformed("Expires must be a number of seconds since 1970."))?;
    let expires_ms = seconds.saturating_mul(1000);
    if now_ms > expires_ms {
        return Err(AuthError::Version2Expired {
            expires_ms,
            server_time_ms: now_ms,
        });
    }
    Ok(())
}

fn check_skew(date: &str, now_ms: u64) -> Result<(), AuthError> {
    let signed_ms = unix_secs(date).ok_or(AuthError::DateMissing)? * 1000;
    let max_skew_ms = MAX_CLOCK_SKEW_SECS * 1000;
    if now_ms.abs_diff(signed_ms) > max_skew_ms {
        return Err(AuthError::TimeTooSkewed {
            request_time: date.to_owned(),
            server_time_ms: now_ms,
            max_skew_ms,
        });
    }
    Ok(())
}

/// Parses a date into seconds since 1970. Clients write the zone as `GMT`, `+0000` or (rclone)
/// `UTC`.
fn unix_secs(date: &str) -> Option<u64> {
    match OffsetDateTime::parse(&date.replace(" UTC", " GMT"), &Rfc2822) {
        Ok(at) => u64::try_from(at.unix_timestamp()).ok(),
        Err(_) => AmzDate::parse(date).map(AmzDate::unix_secs),
    }
}
