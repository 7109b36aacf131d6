//! Timestamps in S3's formats.
//!
//! Times are stored in milliseconds, but shown in whole seconds, as on AWS. XML uses ISO 8601
//! (`2009-10-12T17:50:30.000Z`) and headers use RFC 1123 (`Mon, 12 Oct 2009 17:50:30 GMT`), so both
//! forms give the same time. Date conditions compare whole seconds, because the client never sees
//! the milliseconds.

use std::ops::Range;
use std::time::UNIX_EPOCH;

use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use time::UtcDateTime;

/// A point in time, in milliseconds since 1970-01-01T00:00:00Z.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Timestamp(u64);

impl Timestamp {
    /// Creates a timestamp from milliseconds since 1970.
    pub const fn from_ms(ms: u64) -> Self {
        Self(ms)
    }

    /// Returns the milliseconds since 1970.
    pub const fn as_ms(self) -> u64 {
        self.0
    }

    /// Returns the whole seconds since 1970.
    pub const fn as_seconds(self) -> u64 {
        self.0 / 1000
    }

    /// Formats the time for XML in whole seconds: `2009-10-12T17:50:30.000Z`.
    pub fn iso8601(self) -> String {
        Self(self.0 / 1000 * 1000).iso8601_exact()
    }

    /// Like `iso8601`, but keeps the milliseconds. Used for times that a client has set.
    pub fn iso8601_exact(self) -> String {
        self.iso8601_bytes().into_iter().map(char::from).collect()
    }

    /// Like [`Self::iso8601_exact`], but without allocating, because a listing formats a thousand
    /// timestamps.
    pub fn iso8601_bytes(self) -> [u8; 24] {
        let at = UtcDateTime::from_unix_timestamp(self.seconds()).unwrap_or(UtcDateTime::MAX);
        let (year, month, day) = at.to_calendar_date();
        let mut text = *b"0000-00-00T00:00:00.000Z";
        let mut write = |places: Range<usize>, mut number: u32| {
            for digit in text[places].iter_mut().rev() {
                *digit = b'0' + (number % 10) as u8;
                number /= 10;
            }
        };
        write(0..4, year.unsigned_abs());
        write(5..7, u8::from(month).into());
        write(8..10, day.into());
        write(11..13, at.hour().into());
        write(14..16, at.minute().into());
        write(17..19, at.second().into());
        write(20..23, (self.0 % 1000) as u32);
        text
    }

    /// Formats the time for headers: `Mon, 12 Oct 2009 17:50:30 GMT`.
    pub fn http_date(self) -> String {
        DateTime::from_secs(self.seconds())
            .fmt(Format::HttpDate)
            .unwrap_or_else(|_| LAST_SECOND_HTTP.to_owned())
    }

    /// Parses a header date in any of the three forms of RFC 9110 (5.6.7). The day may have one
    /// digit, as AWS's SDK for Java writes it. Returns `None` for an invalid date or one before
    /// 1970.
    pub fn from_http_date(text: &str) -> Option<Self> {
        let text = text.trim();
        let padded = match text.split_once(", ") {
            Some((weekday, rest)) if rest.as_bytes().get(1) == Some(&b' ') => {
                format!("{weekday}, 0{rest}")
            }
            _ => text.to_owned(),
        };
        let date = httpdate::parse_http_date(&padded).ok()?;
        let since = date.duration_since(UNIX_EPOCH).ok()?;
        Some(Self(since.as_secs().checked_mul(1000)?))
    }

    /// Parses a date from a query or XML. Returns `None` for an invalid date or one before 1970.
    pub fn from_iso8601(text: &str) -> Option<Self> {
        let date = DateTime::from_str(text.trim(), Format::DateTimeWithOffset).ok()?;
        u64::try_from(date.to_millis().ok()?).ok().map(Self)
    }

    fn seconds(self) -> i64 {
        i64::try_from(self.as_seconds()).unwrap_or(i64::MAX)
    }
}

/// The latest time that a header can express. Later times, as from a faulty clock, are shown as
/// this.
const LAST_SECOND_HTTP: &str = "Fri, 31 Dec 9999 23:59:59 GMT";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_aws_writes_them() {
        let time = Timestamp::from_ms(1_255_369_830_000);
        assert_eq!(time.iso8601(), "2009-10-12T17:50:30.000Z");
        assert_eq!(time.http_date(), "Mon, 12 Oct 2009 17:50:30 GMT");
        let later = Timestamp::from_ms(1_255_369_830_007);
        assert_eq!(later.iso8601(), "2009-10-12T17:50:30.000Z");
        assert_eq!(later.iso8601_exact(), "2009-10-12T17:50:30.007Z");
        assert_eq!(Timestamp::from_ms(0).iso8601(), "1970-01-01T00:00:00.000Z");
    }

    #[test]
    fn out_of_range_times_are_clamped() {
        let never = Timestamp::from_ms(u64::MAX);
        assert!(never.iso8601().starts_with("9999-12-31T23:59:59."));
        assert_eq!(never.http_date(), LAST_SECOND_HTTP);
    }

    #[test]
    fn valid_dates_parse_and_invalid_ones_do_not() {
        let time = Timestamp::from_ms(1_255_369_830_000);
        assert_eq!(
            Timestamp::from_http_date("Mon, 12 Oct 2009 17:50:30 GMT"),
            Some(time)
        );
        for other in ["Monday, 12-Oct-09 17:50:30 GMT", "Mon Oct 12 17:50:30 2009"] {
            assert_eq!(Timestamp::from_http_date(other), Some(time), "{other}");
        }
        let third = Timestamp::from_ms(1_751_514_028_000);
        for other in ["Thu, 3 Jul 2025 03:40:28 GMT", "Thu Jul  3 03:40:28 2025"] {
            assert_eq!(Timestamp::from_http_date(other), Some(third), "{other}");
        }
        assert_eq!(Timestamp::from_iso8601("2009-10-12T17:50:30Z"), Some(time));
        assert_eq!(
            Timestamp::from_iso8601("2009-10-12T19:50:30.000+02:00"),
            Some(time)
        );
        for bad in ["", "yesterday", "Mon, 12 Oct 1969 17:50:30 GMT", "12345"] {
            assert_eq!(Timestamp::from_http_date(bad), None, "{bad:?}");
            assert_eq!(Timestamp::from_iso8601(bad), None, "{bad:?}");
        }
    }
}
