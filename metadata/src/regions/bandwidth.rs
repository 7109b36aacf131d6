//! Limits on how fast one region copies from another, by time of day.

pub(crate) mod commands;

pub use holdfast_model::bandwidth::{DailyWindow, InvalidWindow, MIN_BYTES_PER_SECOND};
use holdfast_types::Region;

/// A limit for one direction between two regions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BandwidthLimit {
    /// The source region.
    pub from: Region,
    /// The destination region.
    pub to: Region,
    /// The time of day when the limit applies.
    pub during: DailyWindow,
    /// Maximum average copy rate.
    pub bytes_per_second: u64,
}

impl BandwidthLimit {
    /// Returns which of one direction's limits applies at `at_ms`. A time window overrides an
    /// all-day limit. Among overlapping windows, the lowest limit wins.
    pub fn in_force<'l>(
        limits: impl IntoIterator<Item = &'l Self>,
        at_ms: u64,
    ) -> Option<&'l Self> {
        let active = limits.into_iter().filter(|it| it.during.contains(at_ms));
        active.min_by_key(|it| (it.during == DailyWindow::ALL_DAY, it.bytes_per_second))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daily_windows_are_parsed_and_formatted() {
        for (text, shown) in [
            ("8-18", "08:00-18:00"),
            ("22:30 - 6:00", "22:30-06:00"),
            ("18:00-00:00", "18:00-24:00"),
        ] {
            assert_eq!(text.parse::<DailyWindow>().unwrap().to_string(), shown);
        }
        assert_eq!("00:00-24:00".parse(), Ok(DailyWindow::ALL_DAY));
        for text in ["", "8", "8-8", "24-0", "8-24:01", "8:60-10", "8am-6pm"] {
            assert!(text.parse::<DailyWindow>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_window_overrides_the_whole_day_and_the_lowest_window_wins() {
        let limits = [("0-24", 5), ("22-6", 9), ("5-7", 2)].map(|(during, rate)| BandwidthLimit {
            from: Region::parse("a").unwrap(),
            to: Region::parse("b").unwrap(),
            during: during.parse().unwrap(),
            bytes_per_second: rate,
        });
        let at = |limits: &[BandwidthLimit], hour: u64| {
            BandwidthLimit::in_force(limits, (48 + hour) * 3_600_000).map(|it| it.bytes_per_second)
        };
        let rates = [21, 22, 0, 5, 6, 7].map(|hour| at(&limits, hour).unwrap());
        assert_eq!(rates, [5, 9, 9, 2, 2, 5]);
        assert_eq!(at(&limits[1..], 12), None);
    }
}
