//! Limits on how fast one region copies from another, by time of day.

use std::fmt;
use std::str::FromStr;

use holdfast_types::Region;

/// The lowest limit. Copies that share less could leave a storage node without a block for longer than it waits.
pub const MIN_BYTES_PER_SECOND: u64 = 100_000;

const MINUTES_PER_DAY: u32 = 24 * 60;

/// A limit for one direction between two regions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BandwidthLimit {
    /// The region that is read.
    pub from: Region,
    /// The region that copies.
    pub to: Region,
    /// When it applies.
    pub during: DailyWindow,
    /// The most that is copied, on average.
    pub bytes_per_second: u64,
}

impl BandwidthLimit {
    /// Which of the limits of one direction applies at a time: a window overrides the limit for the whole day, and of
    /// overlapping windows the lowest limit wins.
    pub fn in_force<'l>(
        limits: impl IntoIterator<Item = &'l Self>,
        at_ms: u64,
    ) -> Option<&'l Self> {
        let open = limits.into_iter().filter(|it| it.during.contains(at_ms));
        open.min_by_key(|it| (it.during == DailyWindow::ALL_DAY, it.bytes_per_second))
    }
}

/// A part of each day in UTC, written `08:00-18:00`. It may span midnight, and does not include its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DailyWindow {
    pub(crate) start_minute: u32,
    pub(crate) end_minute: u32,
}

impl DailyWindow {
    /// `00:00-24:00`.
    pub const ALL_DAY: Self = Self {
        start_minute: 0,
        end_minute: 0,
    };

    const fn contains(self, at_ms: u64) -> bool {
        let minute = (at_ms / 60_000 % MINUTES_PER_DAY as u64) as u32;
        if self.start_minute < self.end_minute {
            self.start_minute <= minute && minute < self.end_minute
        } else {
            self.start_minute <= minute || minute < self.end_minute
        }
    }
}

/// A text that is not a [`DailyWindow`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a time window: give two different times in UTC, such as 08:00-18:00 or 22:00-06:00"
)]
pub struct InvalidWindow(String);

impl FromStr for DailyWindow {
    type Err = InvalidWindow;

    fn from_str(text: &str) -> Result<Self, InvalidWindow> {
        let ends = text.split_once(['-', '–']);
        match ends.and_then(|(start, end)| minute_of(start).zip(minute_of(end))) {
            Some((start, end)) if start != end && start < MINUTES_PER_DAY => Ok(Self {
                start_minute: start,
                end_minute: end % MINUTES_PER_DAY,
            }),
            _ => Err(InvalidWindow(text.to_owned())),
        }
    }
}

/// The minute of the day of `8`, `8:30` or `24:00`.
fn minute_of(time: &str) -> Option<u32> {
    let time = time.trim();
    let (hour, minute) = time.split_once(':').unwrap_or((time, "0"));
    let (hour, minute): (u8, u8) = (hour.parse().ok()?, minute.parse().ok()?);
    let of_day = u32::from(hour) * 60 + u32::from(minute);
    (minute < 60 && of_day <= MINUTES_PER_DAY).then_some(of_day)
}

impl fmt::Display for DailyWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |minute: u32| format!("{:02}:{:02}", minute / 60, minute % 60);
        let end = match self.end_minute {
            0 => MINUTES_PER_DAY,
            end => end,
        };
        write!(f, "{}-{}", time(self.start_minute), time(end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_is_read_as_people_write_it() {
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
