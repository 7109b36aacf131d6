//! Maps each finding to the page of the manual with its further steps.

use holdfast_admin_api::findings::Code;

pub(super) fn runbook(code: Code) -> &'static str {
    match code {
        Code::DriveOffline | Code::DriveReadOnly | Code::DriveDamaged | Code::JournalDegraded => {
            "docs/runbooks/dead-drive.md"
        }
        Code::NodeOffline
        | Code::ZoneOffline
        | Code::ProcessOffline
        | Code::DatabaseServerOffline => "docs/runbooks/dead-machine.md",
        Code::NoDatabaseLeader | Code::DatabaseEmpty | Code::ReconcilePending => {
            "docs/runbooks/lost-database.md"
        }
        Code::RegionOffline | Code::SingleSite | Code::VersionsLost => "docs/runbooks/lost-site.md",
        Code::MixedVersions => "docs/runbooks/upgrade.md",
        Code::ProcessRestarting => "docs/troubleshooting.md#a-process-keeps-restarting",
        Code::ProcessCutOff => "docs/troubleshooting.md#a-machine-is-cut-off",
        Code::ReadsFailing | Code::WritesFailing => "docs/troubleshooting.md#a-request-fails",
        Code::ClockUntrusted => "docs/troubleshooting.md#the-clock-is-not-trusted",
        Code::RedundancyReduced => "docs/troubleshooting.md#repair-does-not-progress",
        Code::SpaceLow | Code::DriveDraining | Code::DriveSlow => {
            "docs/drives.md#add-empty-replace-remove"
        }
        Code::DriveConflict => "docs/cluster.md#cloned-nodes-and-moved-disks",
        Code::DatabaseSpaceLow => "docs/database.md#a-full-disk",
        Code::DatabaseStandbyBehind => "docs/database.md#a-standby-that-fell-behind",
        Code::NoDatabaseStandby | Code::NoFailover | Code::FailoverAtRisk => {
            "docs/database.md#failover"
        }
        Code::DatabaseWraparound | Code::DatabaseVacuumBlocked | Code::DatabaseTransactionOld => {
            "docs/database.md#vacuum"
        }
        Code::DatabaseConnectionFailed
        | Code::DatabaseLocked
        | Code::DatabaseStandbyMissing
        | Code::DatabaseLogRetained
        | Code::DatabaseLarge => "docs/database.md",
        Code::ReplicationBehind => "docs/regions.md#watch-the-replication",
        Code::DrillFailed => "docs/backup-and-restore.md#if-a-drill-fails",
        Code::CertificateExpiring | Code::NoCertificateRenewal => "docs/peers.md#renewal",
        Code::HttpsCertificateExpiring => "docs/edge.md#replace-the-certificate",
        Code::EventBacklog => "docs/webhooks.md#how-long-events-are-kept",
        Code::QuotaLow => "docs/buckets.md#quotas",
        _ => "docs/monitoring.md#findings",
    }
}
