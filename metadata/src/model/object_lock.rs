//! Object lock: until when a version must not be removed, and who may override that.
//!
//! A version can have a retention (a mode and a time) and a legal hold, independently of each
//! other. The rules for both are pure functions here. An unreadable lock counts as permanent.
//!
//! Only the current time is compared with the retention, and earlier clock readings play no part. A
//! version is locked while its retention time is in the future, so a clock that goes back locks it
//! for longer.

use serde::{Deserialize, Serialize};

/// How strict a retention is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RetentionMode {
    /// A caller with the right to bypass it can shorten or remove the retention, or remove the
    /// version.
    Governance,
    /// The retention can only be extended, whoever the caller is.
    Compliance,
}

impl RetentionMode {
    /// Returns the mode as it is stored in the database.
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::Governance => "governance",
            Self::Compliance => "compliance",
        }
    }

    /// Parses a mode as it is stored in the database.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        [Self::Governance, Self::Compliance]
            .into_iter()
            .find(|mode| mode.text() == text)
    }
}

/// Protects a version from removal until a given time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The retention mode.
    pub mode: RetentionMode,
    /// The first moment at which the version may be removed.
    pub until_ms: u64,
}

/// The retention and legal hold of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LockState {
    /// Its retention, expired or not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// Its legal hold: on, off, or never set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub legal_hold: Option<bool>,
}

impl LockState {
    /// Returns whether neither a retention nor a legal hold is set.
    pub const fn is_empty(&self) -> bool {
        self.retention.is_none() && self.legal_hold.is_none()
    }
}

/// A version's lock as read from its row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionLock {
    /// A lock that was read successfully.
    Known(LockState),
    /// The stored lock is invalid. The version counts as locked, and its lock cannot be changed.
    Unreadable,
}

impl Default for VersionLock {
    fn default() -> Self {
        Self::Known(LockState::default())
    }
}

/// The lock of a removed version, as the change log stores it with the removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedLock {
    /// The lock, whether in force or expired. `None` if it could not be read.
    pub lock: Option<LockState>,
    /// Whether governance was bypassed.
    pub bypassed: bool,
}

impl RemovedLock {
    /// Returns the record of a lock, or `None` if the version never had one.
    pub fn of(lock: &VersionLock, bypass: Bypass) -> Option<Self> {
        let lock = match lock {
            VersionLock::Known(lock) if lock.is_empty() => return None,
            VersionLock::Known(lock) => Some(*lock),
            VersionLock::Unreadable => None,
        };
        let bypassed = bypass == Bypass::Governance;
        Some(Self { lock, bypassed })
    }

    /// Returns the reason why the lock forbade removing the version at `at_ms`, or `None` if the
    /// removal was allowed. The audit of the change log uses this as an independent check. It
    /// shares no code with the check that allowed the removal.
    pub fn forbids(&self, at_ms: u64) -> Option<&'static str> {
        let Some(lock) = &self.lock else {
            return Some("a lock that could not be read");
        };
        if lock.legal_hold.unwrap_or(false) {
            return Some("a legal hold");
        }
        match lock.retention {
            Some(Retention { mode, until_ms }) if until_ms > at_ms => match (mode, self.bypassed) {
                (RetentionMode::Compliance, _) => Some("a retention in compliance mode"),
                (RetentionMode::Governance, false) => Some("a retention that was not bypassed"),
                (RetentionMode::Governance, true) => None,
            },
            _ => None,
        }
    }
}

/// Whether a request bypasses governance retention. The S3 layer decides whether it is allowed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Bypass {
    /// The request does not bypass retention.
    #[default]
    No,
    /// The request bypasses governance retention, and is allowed to.
    Governance,
}

impl VersionLock {
    /// Returns whether the version is protected from removal at `now_ms`.
    pub fn is_locked(&self, now_ms: u64, bypass: Bypass) -> bool {
        match self {
            Self::Unreadable => true,
            Self::Known(state) if state.legal_hold == Some(true) => true,
            Self::Known(LockState {
                retention: Some(retention),
                ..
            }) => retention.holds(now_ms) && !retention.is_bypassed(bypass),
            Self::Known(_) => false,
        }
    }

    /// Returns whether `new` may replace the version's retention. `None` removes the retention.
    pub fn allows_retention_change(
        &self,
        new: Option<&Retention>,
        now_ms: u64,
        bypass: Bypass,
    ) -> bool {
        let old = match self {
            Self::Unreadable => return false,
            Self::Known(state) => state.retention,
        };
        match (old, new) {
            (Some(old), _) if !old.holds(now_ms) => true,
            (Some(old), Some(new)) if new.mode == old.mode && new.until_ms >= old.until_ms => true,
            (Some(old), _) => old.is_bypassed(bypass),
            (None, _) => true,
        }
    }
}

impl Retention {
    /// Returns whether the retention is still in force.
    pub const fn holds(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms
    }

    fn is_bypassed(&self, bypass: Bypass) -> bool {
        self.mode == RetentionMode::Governance && bypass == Bypass::Governance
    }
}

/// The retention that a bucket gives to new versions that do not request their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultRetention {
    /// The retention mode.
    pub mode: RetentionMode,
    /// The duration, counted from the version's creation.
    pub period: RetentionPeriod,
}

/// How long a default retention is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RetentionPeriod {
    /// Days of 24 hours.
    Days(u32),
    /// Years, never shorter than calendar years: 365 days each, plus one day for every four years
    /// or part of four years.
    Years(u32),
}

/// A day.
const DAY_MS: u64 = 24 * 3600 * 1000;

impl DefaultRetention {
    /// Returns the retention of a version that is created at `now_ms`.
    pub fn from(&self, now_ms: u64) -> Retention {
        let days = match self.period {
            RetentionPeriod::Days(days) => u64::from(days),
            RetentionPeriod::Years(years) => {
                let years = u64::from(years);
                years * 365 + years.div_ceil(4)
            }
        };
        Retention {
            mode: self.mode,
            until_ms: now_ms.saturating_add(days.saturating_mul(DAY_MS)),
        }
    }
}

/// Whether a bucket's versions can be locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BucketLock {
    /// Object lock is disabled.
    #[default]
    Off,
    /// Object lock is permanently enabled, with this default retention for new versions.
    On(Option<DefaultRetention>),
    /// The stored setting is invalid. Nothing is written to the bucket, and none of its versions is
    /// removed.
    Unreadable,
}

/// A bucket's lock as its column holds it (as JSON).
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredBucketLock {
    default: Option<DefaultRetention>,
}

impl BucketLock {
    /// Returns the value for the bucket's column.
    pub(crate) fn stored(default: Option<DefaultRetention>) -> StoredLock {
        StoredLock(StoredBucketLock { default })
    }

    /// Parses the bucket's column.
    pub(crate) fn read(column: Option<&str>) -> Self {
        column.map_or(Self::Off, |text| {
            serde_json::from_str(text).map_or(Self::Unreadable, |stored: StoredBucketLock| {
                Self::On(stored.default)
            })
        })
    }
}

/// The value that is written to a bucket's column.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct StoredLock(StoredBucketLock);

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_000_000;

    #[test]
    fn audit_check_agrees_with_is_locked() {
        let holds = [None, Some(false), Some(true)];
        let modes = [RetentionMode::Governance, RetentionMode::Compliance];
        let mut retentions = vec![None];
        for mode in modes {
            for until_ms in [NOW - 1, NOW, NOW + 1] {
                retentions.push(Some(Retention { mode, until_ms }));
            }
        }
        let mut locks = vec![VersionLock::Unreadable];
        for retention in retentions {
            locks.extend(holds.map(|legal_hold| {
                VersionLock::Known(LockState {
                    retention,
                    legal_hold,
                })
            }));
        }
        for lock in locks {
            for bypass in [Bypass::No, Bypass::Governance] {
                let removed_lock = RemovedLock::of(&lock, bypass);
                let forbidden = removed_lock.and_then(|removed_lock| removed_lock.forbids(NOW));
                let is_locked = lock.is_locked(NOW, bypass);
                assert_eq!(forbidden.is_some(), is_locked, "{lock:?} {bypass:?}");
            }
        }
        assert_eq!(RemovedLock::of(&VersionLock::default(), Bypass::No), None);
    }

    fn lock(mode: RetentionMode, until_ms: u64) -> VersionLock {
        VersionLock::Known(LockState {
            retention: Some(Retention { mode, until_ms }),
            legal_hold: None,
        })
    }

    #[test]
    fn a_version_is_locked_until_its_retention_expires() {
        use RetentionMode::{Compliance, Governance};
        for mode in [Governance, Compliance] {
            assert!(lock(mode, NOW + 1).is_locked(NOW, Bypass::No));
            assert!(!lock(mode, NOW).is_locked(NOW, Bypass::No));
        }
        assert!(!lock(Governance, NOW + 1).is_locked(NOW, Bypass::Governance));
        assert!(lock(Compliance, NOW + 1).is_locked(NOW, Bypass::Governance));
        assert!(VersionLock::Unreadable.is_locked(u64::MAX, Bypass::Governance));
        let held = VersionLock::Known(LockState {
            retention: None,
            legal_hold: Some(true),
        });
        assert!(held.is_locked(u64::MAX, Bypass::Governance));
        assert!(!VersionLock::default().is_locked(NOW, Bypass::No));
    }

    #[test]
    fn a_retention_only_grows_unless_governance_is_bypassed() {
        use RetentionMode::{Compliance, Governance};
        let new = |mode, until_ms| Retention { mode, until_ms };
        let is_allowed = |old: VersionLock, new: Option<Retention>, bypass| {
            old.allows_retention_change(new.as_ref(), NOW, bypass)
        };
        for mode in [Governance, Compliance] {
            let old = lock(mode, NOW + 10);
            assert!(is_allowed(old, Some(new(mode, NOW + 10)), Bypass::No));
            assert!(is_allowed(old, Some(new(mode, NOW + 11)), Bypass::No));
            assert!(!is_allowed(old, Some(new(mode, NOW + 9)), Bypass::No));
            assert!(!is_allowed(old, None, Bypass::No));
            let expired = lock(mode, NOW);
            assert!(is_allowed(expired, None, Bypass::No));
            assert!(is_allowed(
                expired,
                Some(new(Governance, NOW + 1)),
                Bypass::No
            ));
        }
        let governance = lock(Governance, NOW + 10);
        assert!(!is_allowed(
            governance,
            Some(new(Compliance, NOW + 99)),
            Bypass::No
        ));
        assert!(is_allowed(
            governance,
            Some(new(Compliance, NOW + 1)),
            Bypass::Governance
        ));
        assert!(is_allowed(governance, None, Bypass::Governance));
        let compliance = lock(Compliance, NOW + 10);
        assert!(!is_allowed(
            compliance,
            Some(new(Governance, NOW + 99)),
            Bypass::Governance
        ));
        assert!(!is_allowed(
            compliance,
            Some(new(Compliance, NOW + 9)),
            Bypass::Governance
        ));
        assert!(!is_allowed(compliance, None, Bypass::Governance));
        assert!(!is_allowed(
            VersionLock::Unreadable,
            Some(new(Compliance, u64::MAX)),
            Bypass::Governance
        ));
        assert!(is_allowed(
            VersionLock::default(),
            Some(new(Compliance, NOW + 1)),
            Bypass::No
        ));
    }

    #[test]
    fn retention_years_are_never_shorter_than_calendar_years() {
        let days_in = |period| {
            let default = DefaultRetention {
                mode: RetentionMode::Governance,
                period,
            };
            default.from(0).until_ms / DAY_MS
        };
        assert_eq!(days_in(RetentionPeriod::Days(30)), 30);
        assert_eq!(days_in(RetentionPeriod::Years(1)), 366);
        assert_eq!(days_in(RetentionPeriod::Years(4)), 1461);
        assert_eq!(days_in(RetentionPeriod::Years(5)), 1827);
    }

    #[test]
    fn bucket_lock_round_trips_and_invalid_json_is_unreadable() {
        let default = DefaultRetention {
            mode: RetentionMode::Compliance,
            period: RetentionPeriod::Years(7),
        };
        for default in [None, Some(default)] {
            let text = serde_json::to_string(&BucketLock::stored(default)).unwrap();
            assert_eq!(BucketLock::read(Some(&text)), BucketLock::On(default));
        }
        assert_eq!(BucketLock::read(None), BucketLock::Off);
        for broken in [
            "",
            "{",
            "{}x",
            "{\"mode\":1}",
            "{\"default\":{\"mode\":\"x\"}}",
        ] {
            assert_eq!(
                BucketLock::read(Some(broken)),
                BucketLock::Unreadable,
                "{broken}"
            );
        }
    }
}
