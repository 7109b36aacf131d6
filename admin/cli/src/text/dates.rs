//! Formats dates and times in UTC.

use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;

/// Returns this machine's time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    u64::try_from(OffsetDateTime::now_utc().unix_timestamp_nanos() / 1_000_000).unwrap_or(0)
}

/// Formats a time as `2013-05-24 00:00 UTC`.
pub fn minute(ms: u64) -> String {
    const FORMAT: &[BorrowedFormatItem<'_>] =
        format_description!("[year]-[month]-[day] [hour]:[minute] UTC");
    text(ms / 1000, FORMAT)
}

/// Formats a time as `2013-05-24`.
pub fn day(ms: u64) -> String {
    const FORMAT: &[BorrowedFormatItem<'_>] = format_description!("[year]-[month]-[day]");
    text(ms / 1000, FORMAT)
}

fn text(secs: u64, format: &[BorrowedFormatItem<'_>]) -> String {
    match i64::try_from(secs).map(OffsetDateTime::from_unix_timestamp) {
        Ok(Ok(at)) => at.format(format).expect("a date has all of its fields"),
        // A time after the year 9999 can't be formatted as a date.
        _ => format!("{secs} s after 1970"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_are_dates() {
        assert_eq!(minute(1_709_208_059_999), "2024-02-29 12:00 UTC");
        assert_eq!(day(1_709_251_199_000), "2024-02-29");
        assert_eq!(day(u64::MAX), "18446744073709551 s after 1970");
    }
}
