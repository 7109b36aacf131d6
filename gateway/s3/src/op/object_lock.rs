//! Object lock in requests and responses: the retention and legal hold that protect a version from
//! deletion.

use holdfast_model::timestamp::Timestamp;

use crate::name::{BucketName, ObjectKey, VersionId};

/// How strict a retention is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetentionMode {
    /// A caller with the bypass permission can shorten the retention or delete the version.
    Governance,
    /// The retention can only be extended.
    Compliance,
}

impl RetentionMode {
    /// Returns AWS's name for the mode.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Governance => "GOVERNANCE",
            Self::Compliance => "COMPLIANCE",
        }
    }

    /// Looks up a mode by AWS's name.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Governance, Self::Compliance]
            .into_iter()
            .find(|mode| mode.as_str() == name)
    }
}

/// Protects a version from deletion until a given time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// The retention mode.
    pub mode: RetentionMode,
    /// The end of the retention.
    pub until: Timestamp,
}

/// A legal hold, which protects a version until it is explicitly removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LegalHold {
    /// The version is held.
    On,
    /// The version is not held.
    Off,
}

impl LegalHold {
    /// Returns AWS's name for the status.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::On => "ON",
            Self::Off => "OFF",
        }
    }

    /// Looks up a status by AWS's name.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::On, Self::Off]
            .into_iter()
            .find(|hold| hold.as_str() == name)
    }
}

/// The lock of an existing version, or the lock requested for a new one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ObjectLock {
    /// The retention.
    pub retention: Option<Retention>,
    /// The legal hold, if one was ever set.
    pub legal_hold: Option<LegalHold>,
}

impl ObjectLock {
    /// Returns whether neither a retention nor a legal hold is set.
    pub const fn is_empty(&self) -> bool {
        self.retention.is_none() && self.legal_hold.is_none()
    }
}

/// Whether a request asks to bypass governance retention
/// (`x-amz-bypass-governance-retention: true`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum GovernanceBypass {
    /// The bypass is requested.
    Asked,
    /// The bypass is not requested.
    #[default]
    NotAsked,
}

/// The retention period of new versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetentionPeriod {
    /// A number of days.
    Days(u32),
    /// A number of years.
    Years(u32),
}

impl RetentionPeriod {
    /// Maximum number of days, as at AWS.
    pub const MAX_DAYS: u32 = 36_500;
    /// Maximum number of years, as at AWS.
    pub const MAX_YEARS: u32 = 100;
}

/// The retention that a bucket applies to new versions whose request specifies none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefaultRetention {
    /// The retention mode.
    pub mode: RetentionMode,
    /// The retention period.
    pub period: RetentionPeriod,
}

/// The configuration of a bucket that has object lock enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectLockConfiguration {
    /// The default retention of new versions.
    pub default: Option<DefaultRetention>,
}

/// PutObjectLockConfiguration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutObjectLockConfigurationInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The new configuration.
    pub configuration: ObjectLockConfiguration,
}

/// GetObjectRetention and GetObjectLegalHold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectLockInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The version, or `None` for the current one.
    pub version_id: Option<VersionId>,
}

/// PutObjectRetention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutObjectRetentionInput {
    /// The version to change.
    pub object: ObjectLockInput,
    /// The new retention. `None` removes it.
    pub retention: Option<Retention>,
    /// Whether to bypass governance retention.
    pub bypass: GovernanceBypass,
}

/// PutObjectLegalHold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutObjectLegalHoldInput {
    /// The version to change.
    pub object: ObjectLockInput,
    /// The new legal hold status.
    pub hold: LegalHold,
}
