//! How fresh a read must be. `docs/consistency.md` states what each mode guarantees.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The name of a bucket's default mode in `bucket_settings`.
pub const SETTING: &str = "read-mode";

/// The consistency mode of a read, written as `strong`, `session`, `bounded=5s` or `local`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReadMode {
    /// Sees every write that was acknowledged before the read began.
    #[default]
    Strong,
    /// Sees everything that its [`SessionToken`](crate::session::SessionToken) covers.
    Session,
    /// Sees every write that was acknowledged at least this long before the read began.
    Bounded(Duration),
    /// Sees whatever the region's own database server has.
    Local,
}

/// A text that is not a [`ReadMode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "not a read mode: write strong, session, local, or bounded=DURATION with a unit, such as \
     bounded=500ms, bounded=5s, bounded=2m or bounded=1h"
)]
pub struct InvalidReadMode;

impl FromStr for ReadMode {
    type Err = InvalidReadMode;

    fn from_str(text: &str) -> Result<Self, InvalidReadMode> {
        let text = text.trim().to_ascii_lowercase();
        match (text.as_str(), text.split_once('=')) {
            ("strong", _) => Ok(Self::Strong),
            ("session", _) => Ok(Self::Session),
            ("local", _) => Ok(Self::Local),
            (_, Some((name, bound))) if name.trim() == "bounded" => {
                duration(bound).map(Self::Bounded).ok_or(InvalidReadMode)
            }
            _ => Err(InvalidReadMode),
        }
    }
}

impl fmt::Display for ReadMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Strong => f.write_str("strong"),
            Self::Session => f.write_str("session"),
            Self::Local => f.write_str("local"),
            Self::Bounded(bound) => {
                let ms = bound.as_millis();
                let mut units = UNITS_MS
                    .into_iter()
                    .map(|(unit, len)| (unit, u128::from(len)));
                let whole = units.find(|(_, len)| ms > 0 && ms.is_multiple_of(*len));
                let (unit, len) = whole.unwrap_or(("s", 1000));
                write!(f, "bounded={}{unit}", ms / len)
            }
        }
    }
}

/// Parses a number with a unit, rounded to milliseconds. Clients compute these numbers, so any
/// decimal is accepted. `humantime` refuses `.5s` and `0.333h`.
fn duration(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic())?);
    let (_, unit_ms) = UNITS_MS.into_iter().find(|(name, _)| *name == unit)?;
    let ms = number.trim().parse::<f64>().ok()? * f64::from(unit_ms);
    (ms >= 0.0).then(|| Duration::from_millis(ms.round() as u64))
}

const UNITS_MS: [(&str, u32); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1000),
    ("ms", 1),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_parse_leniently_and_print_canonically() {
        for (text, shown) in [
            (" Strong", "strong"),
            ("session", "session"),
            ("LOCAL", "local"),
            ("bounded = 1.5 s", "bounded=1500ms"),
            ("bounded=.5s", "bounded=500ms"),
            ("bounded=0.333h", "bounded=1198800ms"),
            ("bounded=120s", "bounded=2m"),
            ("bounded=0ms", "bounded=0s"),
        ] {
            let mode: ReadMode = text.parse().unwrap();
            assert_eq!(mode.to_string(), shown);
            assert_eq!(shown.parse(), Ok(mode));
        }
        for text in [
            "",
            "bounded",
            "bounded=5",
            "bounded=-1s",
            "bounded=s",
            "local=1s",
        ] {
            assert_eq!(text.parse::<ReadMode>(), Err(InvalidReadMode), "{text}");
        }
    }
}
