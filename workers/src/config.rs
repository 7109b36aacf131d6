//! The configuration of the background workers.
//!
//! There are few settings, because a constant with a reason is better than an option. The grace
//! period for deleted data is configurable, because tests need it short and some operators want it
//! longer.

use holdfast_metadata::repair::samples::{SampleRule, Share};
use serde::{Deserialize, Serialize};

/// The `[worker]` section.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct WorkerConfig {
    /// How long the bytes of a deleted object stay on their drives, so that reads that began before
    /// the delete can finish. A value below the longest request's duration is for tests only.
    pub garbage_grace_seconds: u64,
    /// How often the placements are compared with the files on the drives.
    pub inventory_period_seconds: u64,
    /// A fragment that the metadata does not know counts as an orphan only when its blob's id is
    /// this old, because a younger one may belong to a running write. A value below the longest
    /// request's duration is for tests only, because a slow write would fail.
    pub unknown_age_seconds: u64,
    /// How long an orphan is kept before it is deleted.
    pub quarantine_seconds: u64,
    /// How long a drive may be missing or faulty before its fragments are rebuilt on other drives.
    /// If this is too short, unplugging a drive briefly causes a repair of all its fragments.
    pub drive_gone_seconds: u64,
    /// The same delay when all drives of one of several zones are offline. Usually the zone is only
    /// unreachable, and returns with its data.
    pub zone_gone_seconds: u64,
    /// Rebalancing moves fragments to a drive only if the drive holds at least this many bytes less
    /// than its proportional share.
    pub rebalance_least_bytes: u64,
    /// Overrides the length of a day for lifecycle rules, so that objects expire early. For tests
    /// and for trying out rules.
    pub lifecycle_day_seconds: Option<u64>,
    /// The fraction of writes that are read back later, 0 to 1.
    pub sample_share: Share,
    /// The three delays after which a sampled write is read back, in ascending order.
    pub sample_after_seconds: [u64; 3],
    /// The fraction of blobs whose parity is checked against their data in each period, 0 to 1.
    pub parity_share: Share,
    /// The period of the parity check. See `parity_share`.
    pub parity_period_seconds: u64,
    /// How long a webhook's target may refuse an event before the event becomes a dead letter. If
    /// this is too short, a failed deployment produces dead letters that an operator has to review.
    pub webhook_patience_seconds: u64,
    /// How many changes of all buckets the change log keeps for a webhook that is behind. By default
    /// that depends on the database.
    pub event_backlog_changes: Option<u64>,
}

impl WorkerConfig {
    /// Ten minutes, so that a reboot or a cable change does not count as a loss.
    pub const DEFAULT_DRIVE_GONE_SECONDS: u64 = 600;
    /// One day: long enough to repair a network or a power line.
    pub const DEFAULT_ZONE_GONE_SECONDS: u64 = 24 * 3600;
    /// 1 GiB, which a drive writes in seconds.
    pub const DEFAULT_REBALANCE_LEAST_BYTES: u64 = 1 << 30;
    /// One day.
    pub const DEFAULT_INVENTORY_PERIOD_SECONDS: u64 = 24 * 3600;
    /// One day: far longer than any request.
    pub const DEFAULT_UNKNOWN_AGE_SECONDS: u64 = 24 * 3600;
    /// One week: long enough for a person to notice that something is wrong.
    pub const DEFAULT_QUARANTINE_SECONDS: u64 = 7 * 24 * 3600;

    /// One hour: the longest that a request may take.
    pub const DEFAULT_GARBAGE_GRACE_SECONDS: u64 =
        holdfast_metadata::command::GARBAGE_GRACE.as_secs();

    /// A day.
    pub const DAY_SECONDS: u64 = 24 * 3600;

    /// 366 days: more than that is a mistake in the unit.
    pub const MAX_SECONDS: u64 = 366 * 24 * 3600;

    /// 14 days, like the scrub.
    pub const DEFAULT_PARITY_PERIOD_SECONDS: u64 = 14 * 24 * 3600;

    /// One hour: long enough to notice and undo a failed deployment.
    pub const DEFAULT_WEBHOOK_PATIENCE_SECONDS: u64 = 3600;

    /// Returns the rule for read-back sampling.
    pub const fn sample_rule(&self) -> SampleRule {
        SampleRule {
            share: self.sample_share,
            after_seconds: self.sample_after_seconds,
        }
    }

    /// Validates the constraints that the types can't express.
    ///
    /// # Errors
    /// Names the invalid field and the reason.
    pub fn check(&self) -> Result<(), ConfigError> {
        for (field, seconds) in [
            ("garbage_grace_seconds", self.garbage_grace_seconds),
            ("drive_gone_seconds", self.drive_gone_seconds),
            ("zone_gone_seconds", self.zone_gone_seconds),
            ("inventory_period_seconds", self.inventory_period_seconds),
            ("unknown_age_seconds", self.unknown_age_seconds),
            ("quarantine_seconds", self.quarantine_seconds),
            ("sample_after_seconds", self.sample_after_seconds[2]),
            ("parity_period_seconds", self.parity_period_seconds),
            ("webhook_patience_seconds", self.webhook_patience_seconds),
        ] {
            if seconds > Self::MAX_SECONDS {
                return Err(ConfigError {
                    field,
                    reason: format!("{seconds} is more than a year ({})", Self::MAX_SECONDS),
                });
            }
        }
        if !self.sample_after_seconds.is_sorted() {
            return Err(ConfigError {
                field: "sample_after_seconds",
                reason: "the three times must be in ascending order".to_owned(),
            });
        }
        if self.event_backlog_changes == Some(0) {
            return Err(ConfigError {
                field: "event_backlog_changes",
                reason: "0 would drop every event: remove the setting to get the default"
                    .to_owned(),
            });
        }
        match self.lifecycle_day_seconds {
            None | Some(1..=Self::DAY_SECONDS) => Ok(()),
            Some(seconds) => Err(ConfigError {
                field: "lifecycle_day_seconds",
                reason: format!("{seconds} is not between 1 and {}", Self::DAY_SECONDS),
            }),
        }
    }

    /// Returns the settings that are valid but unwise in production, as (field, reason).
    pub fn warnings(&self) -> Vec<(&'static str, String)> {
        // No request takes longer than the default grace.
        let longest = Self::DEFAULT_GARBAGE_GRACE_SECONDS;
        let mut warnings = Vec::new();
        if self.garbage_grace_seconds < longest {
            warnings.push((
                "garbage_grace_seconds",
                format!(
                    "{} is shorter than the longest request ({longest}): a slow read may fail if \
                     the object is deleted meanwhile",
                    self.garbage_grace_seconds
                ),
            ));
        }
        if self.unknown_age_seconds < longest {
            warnings.push((
                "unknown_age_seconds",
                format!(
                    "{} is shorter than the longest request ({longest}): a slow write may fail \
                     because its fragments are mistaken for orphans",
                    self.unknown_age_seconds
                ),
            ));
        }
        if let Some(seconds) = self.short_lifecycle_day() {
            warnings.push((
                "lifecycle_day_seconds",
                format!(
                    "a lifecycle day lasts {seconds} seconds: objects are removed {} times as \
                     early as their rules say",
                    Self::DAY_SECONDS / seconds
                ),
            ));
        }
        warnings
    }

    /// Returns the length of a lifecycle day in seconds, if it is shorter than a real day.
    pub fn short_lifecycle_day(&self) -> Option<u64> {
        self.lifecycle_day_seconds
            .filter(|seconds| *seconds > 0 && *seconds < Self::DAY_SECONDS)
    }
}

impl Default for WorkerConfig {
    fn default() -> Self {
        Self {
            garbage_grace_seconds: Self::DEFAULT_GARBAGE_GRACE_SECONDS,
            drive_gone_seconds: Self::DEFAULT_DRIVE_GONE_SECONDS,
            zone_gone_seconds: Self::DEFAULT_ZONE_GONE_SECONDS,
            rebalance_least_bytes: Self::DEFAULT_REBALANCE_LEAST_BYTES,
            inventory_period_seconds: Self::DEFAULT_INVENTORY_PERIOD_SECONDS,
            unknown_age_seconds: Self::DEFAULT_UNKNOWN_AGE_SECONDS,
            quarantine_seconds: Self::DEFAULT_QUARANTINE_SECONDS,
            lifecycle_day_seconds: None,
            sample_share: SampleRule::default().share,
            sample_after_seconds: SampleRule::default().after_seconds,
            parity_share: Share::PERCENT,
            parity_period_seconds: Self::DEFAULT_PARITY_PERIOD_SECONDS,
            webhook_patience_seconds: Self::DEFAULT_WEBHOOK_PATIENCE_SECONDS,
            event_backlog_changes: None,
        }
    }
}

/// An invalid setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct ConfigError {
    /// The field's name.
    pub field: &'static str,
    /// Why the value is invalid.
    pub reason: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_grace_is_an_hour_without_warnings() {
        let config = WorkerConfig::default();
        assert_eq!(config.garbage_grace_seconds, 3600);
        assert_eq!(config.check(), Ok(()));
        assert!(config.warnings().is_empty());
    }

    #[test]
    fn a_short_grace_is_allowed_and_warned_of() {
        let config = WorkerConfig {
            garbage_grace_seconds: 0,
            ..WorkerConfig::default()
        };
        assert_eq!(config.check(), Ok(()));
        assert_eq!(config.warnings().len(), 1);
    }

    #[test]
    fn a_short_unknown_age_causes_a_warning() {
        let config = WorkerConfig {
            unknown_age_seconds: 60,
            ..WorkerConfig::default()
        };
        assert_eq!(config.check(), Ok(()));
        assert_eq!(config.warnings()[0].0, "unknown_age_seconds");
    }

    #[test]
    fn a_short_lifecycle_day_is_warned_of() {
        let with_day = |seconds| WorkerConfig {
            lifecycle_day_seconds: Some(seconds),
            ..WorkerConfig::default()
        };
        assert_eq!(with_day(10).check(), Ok(()));
        assert_eq!(with_day(10).warnings()[0].0, "lifecycle_day_seconds");
        assert!(with_day(10).warnings()[0].1.contains("8640 times as early"));
        assert!(with_day(86_400).warnings().is_empty(), "that is a day");
        assert_eq!(
            with_day(0).check().unwrap_err().field,
            "lifecycle_day_seconds"
        );
        assert!(with_day(86_401).check().is_err());
    }

    #[test]
    fn sample_delays_must_be_ascending() {
        let config = WorkerConfig {
            sample_after_seconds: [60, 30, 90],
            ..WorkerConfig::default()
        };
        assert_eq!(config.check().unwrap_err().field, "sample_after_seconds");
        assert_eq!(WorkerConfig::default().sample_rule(), SampleRule::default());
    }

    #[test]
    fn a_grace_of_years_is_refused() {
        let config = WorkerConfig {
            garbage_grace_seconds: u64::MAX,
            ..WorkerConfig::default()
        };
        assert_eq!(config.check().unwrap_err().field, "garbage_grace_seconds");
    }
}
