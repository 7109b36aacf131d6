//! Daily time windows and the minimum value for bandwidth limits between regions.

use std::fmt;
use std::str::FromStr;

/// The lowest allowed limit. With less, a storage node could time out while it waits for the next
/// block of a copy.
pub const MIN_BYTES_PER_SECOND: u64 = 100_000;

const MINUTES_PER_DAY: u32 = 24 * 60;

/// A daily time range in UTC, written `08:00-18:00`. It may span midnight, and does not include its
/// end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DailyWindow {
    /// The start, in minutes after midnight.
    pub start_minute: u32,
    /// The end, in minutes after midnight.
    pub end_minute: u32,
}

impl DailyWindow {
    /// `00:00-24:00`.
    pub const ALL_DAY: Self = Self {
        start_minute: 0,
        end_minute: 0,
    };

    /// Whether the time of day of `at_ms` is in the window.
    pub const fn contains(self, at_ms: u64) -> bool {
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

/// Parses a time such as `8`, `8:30` or `24:00` into the minute of the day.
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
