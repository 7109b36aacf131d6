//! Names for past states of a bucket: snapshots and points in time.

use std::fmt;

use holdfast_types::Region;
use serde::{Deserialize, Serialize};
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

use crate::history::error::HistoryError;

/// A snapshot's name: `a-z`, `0-9` and single hyphens. It must fit into an alias, the bucket name
/// under which S3 clients read the snapshot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SnapshotName(String);

impl SnapshotName {
    /// Maximum length of a name, in bytes.
    pub const MAX_LEN: usize = 48;

    /// Parses a snapshot name.
    ///
    /// # Errors
    /// `Invalid`, with the rule that the name breaks.
    pub fn parse(text: &str) -> Result<Self, HistoryError> {
        let is_word = |word: &str| {
            !word.is_empty() && word.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9'))
        };
        let rule = if text.len() > Self::MAX_LEN || !text.split('-').all(is_word) {
            "use 1 to 48 of a-z, 0-9 and single hyphens, with no hyphen at either end"
        } else if looks_like_time(text) {
            "it would be taken for a time"
        } else {
            return Ok(Self(text.to_owned()));
        };
        Err(HistoryError::Invalid(format!(
            "{text:?} is not a valid snapshot name: {rule}"
        )))
    }

    /// Builds a name from `prefix` and a time, such as `1h-20261226t091500z`.
    pub fn timed(prefix: &str, ms: u64) -> Self {
        Self(format!("{prefix}-{}", compact_time(ms)))
    }

    /// Whether the name has the form that schedules generate.
    pub fn is_schedule_name(&self) -> bool {
        self.0.split_once('-').is_some_and(|(interval, time)| {
            let number = interval.strip_suffix(['s', 'm', 'h', 'd']);
            number.is_some_and(|it| it.parse::<u64>().is_ok()) && looks_like_time(time)
        })
    }

    /// Returns the name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for SnapshotName {
    type Error = HistoryError;

    fn try_from(text: String) -> Result<Self, HistoryError> {
        Self::parse(&text)
    }
}

impl From<SnapshotName> for String {
    fn from(name: SnapshotName) -> Self {
        name.0
    }
}

impl fmt::Display for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A past state of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Point {
    /// A snapshot.
    Snapshot(SnapshotName),
    /// A point in time, in seconds since 1970. It selects the newest consistent state (*cut*) that
    /// the bucket's history had recorded by then.
    Moment(u64),
    /// The bucket's safe point in a region: the newest state of the bucket for which that region
    /// has the data of every object. It advances every few seconds, so S3 clients can read it only
    /// after it is saved as a named snapshot.
    SafeIn(Region),
    /// A consistent state (cut) in the history window, by its number. A key's history uses this
    /// form, because a time in whole seconds can't select every cut.
    Cut(u64),
}

impl Point {
    /// Parses a snapshot's name, `@REGION`, `cut.NUMBER`, or a time as `20261226t091500z` or by RFC 3339.
    ///
    /// # Errors
    /// `Invalid`.
    pub fn parse(text: &str) -> Result<Self, HistoryError> {
        let (text, lower) = (text.trim(), text.trim().to_ascii_lowercase());
        if let Some(region) = text.strip_prefix('@') {
            let invalid = |_| {
                HistoryError::Invalid(format!(
                    "{text:?} is not a valid safe point: write it like @west"
                ))
            };
            return Region::parse(region).map(Self::SafeIn).map_err(invalid);
        }
        if let Some(Ok(number @ 1..)) = text.strip_prefix("cut.").map(str::parse::<i64>) {
            return Ok(Self::Cut(number.unsigned_abs()));
        }
        let time = if looks_like_time(&lower) {
            let format = format_description!("[year][month][day]t[hour][minute][second]z");
            PrimitiveDateTime::parse(&lower, format).map(PrimitiveDateTime::assume_utc)
        } else if text.contains(':') {
            OffsetDateTime::parse(text, &Rfc3339)
        } else {
            return SnapshotName::parse(text).map(Self::Snapshot);
        };
        let seconds = time
            .ok()
            .and_then(|time| u64::try_from(time.unix_timestamp()).ok());
        seconds.map(Self::Moment).ok_or_else(|| {
            HistoryError::Invalid(format!(
                "{text:?} is not a valid time: write it like 20261226t091500z or 2026-12-26T09:15:00Z, with its zone"
            ))
        })
    }

    /// Parses a point that does not change between requests, which excludes safe points.
    ///
    /// # Errors
    /// `Invalid`.
    pub fn parse_fixed(text: &str) -> Result<Self, HistoryError> {
        match Self::parse(text)? {
            point @ Self::SafeIn(_) => Err(HistoryError::Invalid(format!(
                "a safe point moves on within seconds: name it with `holdfast admin snapshot create BUCKET NAME --from \
                 {point}`, and read that snapshot"
            ))),
            point => Ok(point),
        }
    }

    /// Returns the bucket name under which S3 clients read `bucket` at this point.
    pub fn alias(&self, bucket: &str) -> String {
        format!("{bucket}--{self}-s3alias")
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Snapshot(name) => name.fmt(f),
            Self::SafeIn(region) => write!(f, "@{region}"),
            Self::Cut(number) => write!(f, "cut.{number}"),
            Self::Moment(seconds) => f.write_str(&compact_time(seconds.saturating_mul(1000))),
        }
    }
}

fn looks_like_time(text: &str) -> bool {
    let fits = |(byte, shape): (u8, u8)| {
        if shape == b'0' {
            byte.is_ascii_digit()
        } else {
            byte == shape
        }
    };
    text.len() == 16 && text.bytes().zip(*b"00000000t000000z").all(fits)
}

fn compact_time(ms: u64) -> String {
    time_text(ms).replace(['-', ':'], "").to_ascii_lowercase()
}

/// Formats a time like `2026-12-26T09:15:00Z`.
pub fn time_text(ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp((ms / 1000).cast_signed()).ok();
    time.and_then(|time| time.format(&Rfc3339).ok())
        .unwrap_or_else(|| "the year 10000 or later".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_of_a_time_give_the_same_alias() {
        for text in [
            "20261226t091500z",
            "20261226T091500Z",
            " 2026-12-26T10:15:00+01:00",
            "2026-12-26 09:15:00.7Z",
        ] {
            let alias = Point::parse(text).unwrap().alias("films");
            assert_eq!(alias, "films--20261226t091500z-s3alias", "{text}");
        }
    }

    #[test]
    fn names_that_are_ambiguous_in_an_alias_or_look_like_times_are_rejected() {
        assert_eq!(
            Point::parse("run-7").unwrap().alias("a--b"),
            "a--b--run-7-s3alias"
        );
        for bad in [
            "",
            "V1",
            "a--b",
            "-a",
            "a-",
            "a.b",
            "cut.0",
            "cut.9223372036854775808",
            "20261326t091500z",
            "2026-12-26T09:15:00",
            &"a".repeat(49),
        ] {
            assert!(Point::parse(bad).is_err(), "{bad}");
        }
        assert!(SnapshotName::parse("20261226t091500z").is_err());
    }
}
