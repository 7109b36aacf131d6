//! The `Date` header of responses.
//!
//! S3 clients correct their clocks by it. hyper adds the header if it is missing, but after the
//! clock is set back, hyper's value freezes until the clock has caught up. So every response of a
//! service gets its `Date` here. hyper's value is used only in its own responses to invalid
//! HTTP/1.1.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::HeaderValue;
use parking_lot::Mutex;

/// Caches the formatted date, which changes once a second.
#[derive(Debug)]
pub(super) struct DateCache(Mutex<FormattedDate>);

#[derive(Debug)]
struct FormattedDate {
    /// Seconds since 1970.
    second: u64,
    date: HeaderValue,
}

impl DateCache {
    pub(super) fn new() -> Self {
        Self(Mutex::new(FormattedDate::new(0)))
    }

    /// Returns the `Date` for a response that is sent at `now`.
    pub(super) fn at(&self, now: SystemTime) -> HeaderValue {
        let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut latest = self.0.lock();
        if latest.second != second {
            *latest = FormattedDate::new(second);
        }
        latest.date.clone()
    }
}

impl FormattedDate {
    fn new(second: u64) -> Self {
        let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second));
        let date = HeaderValue::try_from(date).expect("a date is ASCII");
        Self { second, date }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_follows_the_clock_even_when_it_is_set_back() {
        let dates = DateCache::new();
        let noon = UNIX_EPOCH + Duration::from_secs(784_122_720);
        let hour = Duration::from_secs(3600);
        for (now, date) in [
            (UNIX_EPOCH, "Thu, 01 Jan 1970 00:00:00 GMT"),
            (noon, "Sun, 06 Nov 1994 11:52:00 GMT"),
            (
                noon + Duration::from_millis(999),
                "Sun, 06 Nov 1994 11:52:00 GMT",
            ),
            (
                noon + Duration::from_millis(1000),
                "Sun, 06 Nov 1994 11:52:01 GMT",
            ),
            (noon - hour, "Sun, 06 Nov 1994 10:52:00 GMT"),
            (
                noon - hour - Duration::from_secs(1),
                "Sun, 06 Nov 1994 10:51:59 GMT",
            ),
            (noon + hour, "Sun, 06 Nov 1994 12:52:00 GMT"),
        ] {
            assert_eq!(dates.at(now), date);
        }
    }
}
