//! Parses human-readable sizes and durations in flags, variables, the configuration and the cluster
//! file.

use std::time::Duration;

use bytesize::{ParseOptions, UnitSystem};

/// Why a text is refused as a size or a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    /// It is malformed, or may mean bits.
    #[error("not a size: `{0}`. Write it like 4096, 4KiB, 1.5GiB or 10MB")]
    NotSize(String),
    /// The size does not fit in 64 bits.
    #[error("`{0}` is too large for a size")]
    TooLarge(String),
    /// The size exceeds S3's limit for an object.
    #[error("more than the 5 TiB that an S3 object may have")]
    AboveObjectLimit,
    /// It is malformed, or overflows.
    #[error("not a duration: `{0}`. Write it like 30s, 10m, 1.5h or 14d")]
    NotDuration(String),
    /// It has the unit `M`, which may mean months or minutes.
    #[error("`{0}` is ambiguous: write `m` for minutes, or give days such as 30d")]
    Ambiguous(String),
    /// The duration has a fraction of a second.
    #[error("`{0}` is not a whole number of seconds")]
    Fraction(String),
}

/// Allows `?` in the parsers of compound flags, whose errors are only printed.
impl From<UnitError> for String {
    fn from(error: UnitError) -> Self {
        error.to_string()
    }
}

/// Parses `4096`, `4KiB`, `1.5 TiB` or `10MB` into bytes. `K`, `M`, `G`, `T` and `P` alone are binary. Case does not
/// matter, except that `Mb` and the like are refused: they often mean bits. A fraction of a byte is dropped.
pub fn size(text: &str) -> Result<u64, UnitError> {
    let invalid = || UnitError::NotSize(text.to_owned());
    let trimmed = text.trim();
    let unit = trimmed
        .trim_start_matches(|c: char| c.is_ascii_digit() || c == '.')
        .trim_start();
    let may_mean_bits = unit.ends_with('b') && unit.contains(char::is_uppercase);
    let is_fraction_of_bytes = trimmed.contains('.') && matches!(unit, "" | "b" | "B");
    if may_mean_bits || is_fraction_of_bytes || !trimmed.starts_with(|c: char| c.is_ascii_digit()) {
        return Err(invalid());
    }
    let options = ParseOptions::default().short_units(UnitSystem::Iec);
    let bytes = options.parse(trimmed).map_err(|_| invalid())?.as_u64();
    // `bytesize` saturates on overflow.
    if bytes == u64::MAX && trimmed.parse::<u64>().is_err() {
        return Err(UnitError::TooLarge(text.to_owned()));
    }
    Ok(bytes)
}

/// Parses `500ms`, `10m`, `1.5h`, `1h 30m` or `14 days`. A number without a unit is seconds.
pub fn duration(text: &str) -> Result<Duration, UnitError> {
    let trimmed = text.trim();
    if let Ok(seconds) = trimmed.parse() {
        return Ok(Duration::from_secs(seconds));
    }
    // humantime reads `M` as months, and many people mean minutes.
    if trimmed
        .split(|c: char| !c.is_alphabetic())
        .any(|unit| unit == "M")
    {
        return Err(UnitError::Ambiguous(text.to_owned()));
    }
    humantime::parse_duration(&trimmed.to_lowercase())
        .map_err(|_| UnitError::NotDuration(text.to_owned()))
}

/// Parses a duration that must be a whole number of seconds.
pub fn seconds(text: &str) -> Result<u64, UnitError> {
    let duration = duration(text)?;
    if duration.subsec_nanos() != 0 {
        return Err(UnitError::Fraction(text.to_owned()));
    }
    Ok(duration.as_secs())
}

/// Parses a size such as `4096`, `4KiB` or `10MB`, up to the maximum size of an S3 object.
pub fn object_size(text: &str) -> Result<u64, UnitError> {
    let size = size(text)?;
    if size > MAX_OBJECT_LEN {
        return Err(UnitError::AboveObjectLimit);
    }
    Ok(size)
}

/// S3's limit on the size of an object.
const MAX_OBJECT_LEN: u64 = 5 << 40;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_human_readable_sizes() {
        for (text, bytes) in [
            ("0", 0),
            ("4096", 4096),
            ("7B", 7),
            ("4k", 4096),
            ("4KiB", 4096),
            ("4kB", 4000),
            ("4KB", 4000),
            ("64M", 64 << 20),
            ("256Mi", 256 << 20),
            (" 256 mib ", 256 << 20),
            ("10gb", 10_000_000_000),
            ("1.5TiB", 3 << 39),
            ("0.1KiB", 102),
            ("2PiB", 2 << 50),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for text in [
            "", "MiB", "-1", "1.5", ".5G", "1.2.3G", "1,5GiB", "4KiBs", "10Mb", "1e3", "4µ",
        ] {
            let error = size(text).unwrap_err().to_string();
            assert!(error.starts_with("not a size"), "{text}: {error}");
        }
        for text in ["18446744073709551616", "16384PiB", &"9".repeat(50)] {
            assert!(
                size(text).unwrap_err().to_string().contains("too large"),
                "{text}"
            );
        }
    }

    #[test]
    fn parses_human_readable_durations() {
        for (text, millis) in [
            ("7", 7000),
            ("0s", 0),
            ("500ms", 500),
            ("10m", 600_000),
            (" 10 Min ", 600_000),
            ("1.5h", 5_400_000),
            ("1H 30m", 5_400_000),
            ("14 days", 14 * 86_400_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "s", "-1", "1.5", "soon", "99999999999999999999d"] {
            let error = duration(text).unwrap_err().to_string();
            assert!(error.starts_with("not a duration"), "{text}: {error}");
        }
        assert!(
            duration("10M")
                .unwrap_err()
                .to_string()
                .contains("ambiguous")
        );
        assert_eq!(seconds("1.5m"), Ok(90));
        assert!(
            seconds("1500ms")
                .unwrap_err()
                .to_string()
                .contains("whole number")
        );
    }
}
