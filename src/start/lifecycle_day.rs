//! The length of a day for lifecycle rules, which can be shortened for testing.
//!
//! An invalid value fails the start. A shortened day is logged as a warning, because it deletes
//! objects early and must not stay set after a test.

use std::ffi::OsString;

use anyhow::anyhow;
use holdfast_workers::WorkerConfig;

/// The variable that sets the length of a lifecycle day. It overrides the configuration file.
pub(crate) const LIFECYCLE_DAY_SECONDS: &str = "HOLDFAST_LIFECYCLE_DAY_SECONDS";

/// Overrides the file's setting with the value from the environment.
pub(super) fn with_environment(
    variable: Option<OsString>,
    file: WorkerConfig,
) -> anyhow::Result<WorkerConfig> {
    let Some(variable) = variable.filter(|variable| !variable.is_empty()) else {
        return Ok(file);
    };
    let seconds = holdfast_admin_cli::text::units::seconds(&variable.to_string_lossy())
        .map_err(|reason| anyhow!("{LIFECYCLE_DAY_SECONDS}: {reason}"))?;
    let config = WorkerConfig {
        lifecycle_day_seconds: Some(seconds),
        ..file
    };
    match config.check() {
        Ok(()) => Ok(config),
        Err(error) if error.field == "lifecycle_day_seconds" => {
            Err(anyhow!("{LIFECYCLE_DAY_SECONDS}: {}", error.reason))
        }
        // The other settings were already validated with the file.
        Err(error) => Err(error.into()),
    }
}

/// Logs a warning if the day is shortened, and returns the value for the metadata configuration.
pub(crate) fn announce(config: &WorkerConfig) -> Option<u64> {
    if let Some(seconds) = config.short_lifecycle_day() {
        tracing::warn!(
            lifecycle_day_seconds = seconds,
            "A LIFECYCLE DAY LASTS {seconds} SECONDS: lifecycle rules remove objects {} times as \
             early as they say. Unless this is a test, unset worker.lifecycle_day_seconds and \
             {LIFECYCLE_DAY_SECONDS}",
            WorkerConfig::DAY_SECONDS / seconds
        );
    }
    config.lifecycle_day_seconds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_overrides_the_file_and_is_validated() {
        let of = |set: &str| with_environment(Some(set.into()), WorkerConfig::default());
        assert_eq!(of("10").unwrap().lifecycle_day_seconds, Some(10));
        assert_eq!(of("2m").unwrap().lifecycle_day_seconds, Some(120));
        assert_eq!(of("").unwrap().lifecycle_day_seconds, None);
        let file = WorkerConfig {
            lifecycle_day_seconds: Some(5),
            ..WorkerConfig::default()
        };
        assert_eq!(with_environment(None, file.clone()).unwrap(), file);
        assert_eq!(
            with_environment(Some("7".into()), file)
                .unwrap()
                .lifecycle_day_seconds,
            Some(7)
        );
        for bad in ["0", "-1", "a day", "86401", "1.5"] {
            let message = of(bad).unwrap_err().to_string();
            assert!(
                message.starts_with("HOLDFAST_LIFECYCLE_DAY_SECONDS: "),
                "{message}"
            );
        }
    }
}
