//! The problems of a store, each with its cause, its risk and the next step.

use std::fmt;

use holdfast_types::{Drive, Region};
use serde::{Deserialize, Serialize};

/// The state of the store in one word: that of its worst finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// No finding needs action.
    Healthy,
    /// The worst finding is a warning.
    Warning,
    /// At least one finding is critical.
    Critical,
}

/// How urgent a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// No action is needed, as during planned work.
    Info,
    /// Redundancy is reduced, or something will fail unless it is corrected.
    Warning,
    /// Requests fail, or data is in danger now.
    Critical,
}

/// The kind of a finding. New kinds may be added. monitoring.md describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "docs/monitoring.md lists them")]
pub enum Code {
    RegionOffline,
    RegionDeclaredDown,
    RegionEmpty,
    ZoneOffline,
    NodeOffline,
    DriveOffline,
    DriveReadOnly,
    DriveDamaged,
    DriveDraining,
    DriveConflict,
    DriveRolledBack,
    DriveSlow,
    NodeSlow,
    SpaceLow,
    InodesLow,
    QuotaLow,
    WritesUnavailable,
    PolicyUnwritable,
    ObjectsUnreadable,
    RedundancyReduced,
    RedundancyUnknown,
    ObjectsMisplaced,
    DataDamaged,
    VersionsLost,
    ReplicationBehind,
    ReplicationBackfill,
    HistoryFull,
    HistoryLate,
    SnapshotCopyBehind,
    SafePointBehind,
    SafePointDropped,
    ReadsFailing,
    WritesFailing,
    AddressUnreachable,
    ClockSkewed,
    NoGateway,
    NoWorker,
    ProcessOffline,
    ProcessCutOff,
    ProcessRestarting,
    MixedVersions,
    CertificateExpiring,
    NoCertificateRenewal,
    AuthorityExpiring,
    HttpsCertificateExpiring,
    HttpsCertificateOutdated,
    HttpsMissing,
    NoDatabaseLeader,
    SeveralDatabaseLeaders,
    NoDatabaseStandby,
    DatabaseServerOffline,
    DatabaseStandbyBehind,
    DatabaseSettings,
    DatabaseSlow,
    DatabaseTransactionOld,
    DatabaseSpaceLow,
    DatabaseInOneRegion,
    DatabaseConnectionFailed,
    DatabaseLocked,
    DatabaseWraparound,
    DatabaseVacuumBlocked,
    DatabaseStandbyMissing,
    DatabaseLogRetained,
    DatabaseLarge,
    NoFailover,
    FailoverAtRisk,
    SingleSite,
    MetadataUnavailable,
    MetadataReadOnly,
    JournalDegraded,
    NoRecoveryPoint,
    RecoveryPointOld,
    DrillFailed,
    ReconcilePending,
    DatabaseEmpty,
    RestorePointIncomplete,
    BackupExpired,
    ClockUntrusted,
    MasterKeyMissing,
    Secrets,
    AccessPolicyIneffective,
    AlertWebhookFailing,
    AuditLogFailing,
    KeyServiceFailing,
    IdentityProviderFailing,
    DenyBypassed,
    EventBacklog,
    LinkFailing,
    ImportFailing,
    CacheFailing,
    MinioVolume,
    MinioSettingIgnored,
    HiddenFolder,
    WorkerFailing,
    WorkerPaused,
    StatusIncomplete,
    #[serde(other)]
    Unknown,
}

/// One problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Finding {
    /// Its kind.
    pub code: Code,
    /// How urgent it is.
    pub severity: Severity,
    /// The parts of the store that it concerns.
    pub subject: Subject,
    /// What happened.
    pub cause: String,
    /// The consequences for data and service.
    pub risk: String,
    /// What to do. No step loses data.
    pub next_step: String,
    /// The code of its likely cause, which is the closest finding before it without this field. Follow that one's next step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grouped_under: Option<Code>,
    /// For the first finding of a group: its page in the manual, such as `docs/runbooks/dead-drive.md`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runbook: Option<String>,
    /// For requests that fail at only some gateways of a region, such as `at one of four gateways`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extent: Option<String>,
}

/// The parts of the store that a finding concerns. Fields that don't apply are omitted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Subject {
    /// A region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// A zone of that region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Storage nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// Folders of drives on the node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<String>,
    /// A gateway or worker process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
    /// A database server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// A background worker, as `worker list` names it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
}

impl Code {
    /// Returns whether the finding comes from persistently failing requests rather than from the
    /// state of a component.
    pub const fn is_outcome(self) -> bool {
        matches!(
            self,
            Self::ReadsFailing | Self::WritesFailing | Self::AddressUnreachable
        )
    }
}

impl Verdict {
    /// Returns the verdict that corresponds to the most severe of `findings`.
    pub fn of(findings: &[Finding]) -> Self {
        match findings.iter().map(|finding| finding.severity).max() {
            Some(Severity::Critical) => Self::Critical,
            Some(Severity::Warning) => Self::Warning,
            Some(Severity::Info) | None => Self::Healthy,
        }
    }
}

impl Finding {
    /// Creates a finding about the whole store.
    pub fn new(
        severity: Severity,
        code: Code,
        cause: impl Into<String>,
        risk: impl Into<String>,
        next_step: impl Into<String>,
    ) -> Self {
        Self {
            code,
            severity,
            subject: Subject::default(),
            cause: cause.into(),
            risk: risk.into(),
            next_step: next_step.into(),
            grouped_under: None,
            runbook: None,
            extent: None,
        }
    }

    /// Sets the subject of the finding.
    #[must_use]
    pub fn about(self, subject: Subject) -> Self {
        Self { subject, ..self }
    }
}

impl Subject {
    /// Returns the subject for a whole region.
    pub fn region(region: impl fmt::Display) -> Self {
        Self {
            region: Some(region.to_string()),
            ..Self::default()
        }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The state of a region's drives, as the responding process sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RegionState {
    /// All its drives are online or draining.
    Online,
    /// Some of its drives are offline or read-only.
    Degraded,
    /// None of its drives can be read.
    Offline,
    /// It has no drives.
    Empty,
}

impl RegionState {
    /// Derives the state of `region` from the drives of all regions.
    pub fn of(region: &Region, drives: &[Drive]) -> Self {
        let states = || {
            drives
                .iter()
                .filter(|it| it.region == *region)
                .map(|it| it.state)
        };
        if states().next().is_none() {
            Self::Empty
        } else if states().all(|state| state.is_online_or_draining()) {
            Self::Online
        } else if states().any(|state| state.readable()) {
            Self::Degraded
        } else {
            Self::Offline
        }
    }
}

impl fmt::Display for RegionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
