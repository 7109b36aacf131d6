//! The date and credential scope of a signature, such as `20130524/us-east-1/s3/aws4_request`.

use std::fmt;

use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

const ISO_8601_BASIC: &[BorrowedFormatItem<'_>] =
    format_description!("[year][month][day]T[hour][minute][second]Z");
const RFC_7231: &[BorrowedFormatItem<'_>] = format_description!(
    "[weekday repr:short], [day] [month repr:short] [year] [hour]:[minute]:[second] GMT"
);

/// A timestamp in SigV4's format, `20130524T000000Z`: whole seconds in UTC.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AmzDate(OffsetDateTime);

impl AmzDate {
    /// Parses `20130524T000000Z`.
    pub fn parse(text: &str) -> Option<Self> {
        // The format alone would accept a signed year with more digits.
        if text.len() != 16 {
            return None;
        }
        PrimitiveDateTime::parse(text, ISO_8601_BASIC)
            .ok()
            .map(|at| Self(at.assume_utc()))
    }

    /// Parses a `Date` header: `Fri, 24 May 2013 00:00:00 GMT`.
    pub fn parse_http_date(text: &str) -> Option<Self> {
        PrimitiveDateTime::parse(text, RFC_7231)
            .ok()
            .map(|at| Self(at.assume_utc()))
    }

    /// Returns the seconds since 1970, or 0 for an earlier time.
    pub fn unix_secs(self) -> u64 {
        u64::try_from(self.0.unix_timestamp()).unwrap_or(0)
    }

    /// Returns the day in the format of a scope: `20130524`.
    pub fn day(self) -> String {
        let (year, month, day) = self.0.to_calendar_date();
        format!("{year:04}{:02}{day:02}", u8::from(month))
    }
}

impl fmt::Display for AmzDate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.0;
        write!(
            f,
            "{:04}{:02}{:02}T{:02}{:02}{:02}Z",
            at.year(),
            u8::from(at.month()),
            at.day(),
            at.hour(),
            at.minute(),
            at.second()
        )
    }
}

/// The day, region and service for which a signing key is valid.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CredentialScope {
    /// `YYYYMMDD`.
    pub day: String,
    /// The region that the client signed for.
    pub region: String,
    /// The service that the client signed for.
    pub service: String,
}

impl fmt::Display for CredentialScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}/{}/{}/{TERMINATOR}",
            self.day, self.region, self.service
        )
    }
}

/// Splits `ACCESS-KEY/20130524/us-east-1/s3/aws4_request`. An access key may contain slashes, so
/// the scope is the last four parts.
pub(super) fn split_credential(text: &str) -> Option<[&str; 5]> {
    let (mut parts, mut found) = ([""; 5], text.rsplitn(5, '/'));
    for part in parts.iter_mut().rev() {
        *part = found.next()?;
    }
    Some(parts)
}

/// Parses a credential into its access key and validated scope.
pub(super) fn parse_credential(text: &str) -> Result<(String, CredentialScope), &'static str> {
    const FORMAT_ERROR: &str = "the Credential is mal-formed; expecting \"<YOUR-AKID>/YYYYMMDD/REGION/SERVICE/aws4_request\".";
    let [access_key, day, region, service, terminator] =
        split_credential(text).ok_or(FORMAT_ERROR)?;
    if terminator != TERMINATOR || access_key.is_empty() {
        return Err(FORMAT_ERROR);
    }
    if day.len() != 8 || !day.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(
            "incorrect date format. This date in the credential must be in the format \
                    \"yyyyMMdd\".",
        );
    }
    let scope = CredentialScope {
        day: day.to_owned(),
        region: region.to_owned(),
        service: service.to_owned(),
    };
    Ok((access_key.to_owned(), scope))
}

const TERMINATOR: &str = "aws4_request";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_reads_back_as_it_is_written() {
        let date = AmzDate::parse("20130524T123456Z").unwrap();
        assert_eq!(date.to_string(), "20130524T123456Z");
        assert_eq!(date.day(), "20130524");
        assert_eq!(date.unix_secs(), 1_369_398_896);
        assert_eq!(
            AmzDate::parse_http_date("Fri, 24 May 2013 12:34:56 GMT"),
            Some(date)
        );
    }

    #[test]
    fn invalid_dates_are_rejected() {
        for text in [
            "",
            "20130524",
            "20130524T000000",
            "20131324T000000Z",
            "20130524T240000Z",
            "20130524T000000+",
            "20130524t000000Z",
            "+2013524T000000Z",
            "2013-05-24T00:00:00Z",
        ] {
            assert_eq!(AmzDate::parse(text), None, "{text}");
        }
        assert_eq!(
            AmzDate::parse_http_date("Fri, 24 May 2013 12:34:56 +0000"),
            None
        );
    }

    #[test]
    fn a_credential_is_five_parts() {
        let (key, scope) = parse_credential("A/B/20130524/us-east-1/s3/aws4_request").unwrap();
        assert_eq!(key, "A/B");
        assert_eq!(scope.to_string(), "20130524/us-east-1/s3/aws4_request");
        for text in [
            "",
            "A",
            "A/20130524/us-east-1/s3",
            "/20130524/us-east-1/s3/aws4_request",
            "A/20130524/us-east-1/s3/aws5_request",
            "A/2013052/us-east-1/s3/aws4_request",
            "A/2013052x/us-east-1/s3/aws4_request",
            "20130524/us-east-1/s3/aws4_request",
        ] {
            assert!(parse_credential(text).is_err(), "{text}");
        }
    }
}
