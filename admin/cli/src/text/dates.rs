//! Formats dates and times in UTC.

use holdfast_model::timestamp::Timestamp;
use time::OffsetDateTime;

/// Returns this machine's time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    u64::try_from(OffsetDateTime::now_utc().unix_timestamp_nanos() / 1_000_000).unwrap_or(0)
}

/// Formats a time as `2013-05-24 00:00 UTC`.
pub fn minute(ms: u64) -> String {
    let iso = Timestamp::from_ms(ms).iso8601();
    format!("{} {} UTC", &iso[..10], &iso[11..16])
}

/// Formats a time as `2013-05-24`.
pub fn day(ms: u64) -> String {
    Timestamp::from_ms(ms).iso8601()[..10].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn milliseconds_are_formatted_as_utc_dates() {
        assert_eq!(minute(1_709_208_059_999), "2024-02-29 12:00 UTC");
        assert_eq!(day(1_709_251_199_000), "2024-02-29");
        assert_eq!(day(u64::MAX), "9999-12-31");
    }
}
