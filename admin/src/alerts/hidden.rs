//! Decides whether a finding that was absent in the last round has really ended. It may instead be
//! *hidden*: it can't be computed now, or a wider failure replaces it, as an offline node does for
//! its drives. The alert of a hidden finding stays open.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step.

use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_types::Region;

use super::tracker::names;
use crate::findings::facts::Facts;
use crate::status::outcomes::explains;

/// Returns whether `old` may still be true, although it is not among the `current` findings.
pub(super) fn is_hidden(old: &Finding, facts: &Facts, current: &[Finding]) -> bool {
    !facts.has_database()
        || is_count_inconclusive(old, facts)
        || current.iter().any(|new| hides(new, old))
}

/// Returns whether `old` is about blobs with missing fragments, and the background count of such
/// blobs can't confirm that `old` has ended. The count is inconclusive if it is missing, outdated
/// or partial, or if it still shows such blobs in the finding's region.
fn is_count_inconclusive(old: &Finding, facts: &Facts) -> bool {
    let background = facts.background.as_ref().filter(|it| !it.is_risk_outdated);
    let mut counts = background
        .and_then(|it| it.risk.as_ref())
        .zip(facts.availability())
        .into_iter();
    match old.code {
        Code::ObjectsUnreadable => counts.all(|(_, all)| all.unreadable.is_partial),
        Code::RedundancyReduced | Code::ObjectsMisplaced | Code::RedundancyUnknown => {
            let is_subject_region =
                |region: &Region| old.subject.region.as_deref() == Some(region.as_str());
            counts.all(|(here, all)| {
                (is_subject_region(&facts.region) && here.at_risk() > 0)
                    || all.at_risk.keys().any(is_subject_region)
            })
        }
        _ => false,
    }
}

/// Returns whether the finding `new` is reported in place of `old`.
fn hides(new: &Finding, old: &Finding) -> bool {
    let (new_subject, old_subject) = (&new.subject, &old.subject);
    let is_related = overlaps(new_subject, old_subject);
    match (new.code, old.code) {
        // The same problem, now with more or fewer drives, nodes or workers.
        (new, old) if new == old => is_related,
        (_, Code::ReadsFailing | Code::WritesFailing) => {
            explains(new, old.code, old_subject.region.as_deref())
        }
        (_, Code::RegionOffline) | (Code::NodeOffline, Code::ZoneOffline) => false,
        (
            Code::RegionOffline,
            Code::WorkerFailing | Code::WritesUnavailable | Code::PolicyUnwritable,
        )
        | (
            Code::RegionOffline | Code::DatabaseServerOffline,
            Code::FailoverAtRisk | Code::NoFailover,
        )
        | (Code::SingleSite, Code::DatabaseServerOffline | Code::DatabaseStandbyBehind) => true,
        (Code::RegionOffline | Code::ProcessOffline, old) if is_from_heartbeats(old) => true,
        (Code::RegionOffline, _) if old_subject.process.is_some() => is_related,
        (Code::RegionOffline, _) => {
            is_related && (old_subject.region.is_some() || !old_subject.nodes.is_empty())
        }
        (Code::ZoneOffline | Code::NodeOffline, _) => is_related && !old_subject.nodes.is_empty(),
        (Code::DriveOffline, _) => is_related && !old_subject.folders.is_empty(),
        (Code::ProcessOffline, _) => is_related && old_subject.process.is_some(),
        (Code::DatabaseServerOffline, Code::DatabaseStandbyBehind)
        | (Code::NoWorker, Code::NoRecoveryPoint | Code::RecoveryPointOld)
        | (Code::NoRecoveryPoint, Code::RecoveryPointOld)
        | (Code::DriveReadOnly | Code::DriveDraining, Code::SpaceLow | Code::InodesLow)
        | (Code::SpaceLow | Code::DriveDamaged, Code::InodesLow)
        | (Code::NodeSlow, Code::DriveSlow)
        | (Code::AuthorityExpiring, Code::CertificateExpiring)
        | (Code::NoWorker, Code::NoCertificateRenewal)
        | (Code::WritesUnavailable, Code::PolicyUnwritable)
        | (Code::ReplicationBehind, Code::ReplicationBackfill)
        | (Code::NoFailover | Code::SingleSite, Code::FailoverAtRisk | Code::NoFailover) => {
            is_related
        }
        _ => false,
    }
}

/// Returns whether the finding is computed from the processes' heartbeats. It disappears when its
/// process goes offline, and its subject does not say which process that is. So any offline process
/// may hide it.
const fn is_from_heartbeats(code: Code) -> bool {
    matches!(
        code,
        Code::CertificateExpiring
            | Code::HttpsCertificateExpiring
            | Code::HttpsCertificateOutdated
            | Code::HttpsMissing
            | Code::IdentityProviderFailing
            | Code::MixedVersions
            | Code::ProcessRestarting
    )
}

/// Returns whether two subjects overlap. An unset field matches any value.
fn overlaps(a: &Subject, b: &Subject) -> bool {
    let share = |a: &[String], b: &[String]| {
        a.is_empty() || b.is_empty() || a.iter().any(|it| b.contains(it))
    };
    let mut pairs = names(a).into_iter().zip(names(b));
    pairs.all(|(a, b)| a.is_none() || b.is_none() || a == b)
        && share(&a.nodes, &b.nodes)
        && share(&a.folders, &b.folders)
}
