//! Findings about the journal on the drives, from which the PostgreSQL database can be rebuilt.
//!
//! The *recovery point* is the time up to which the journal is complete. A journal that is
//! incomplete or lags too far is reported as a *finding*, a problem that `holdfast admin status`
//! shows.

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::units::duration;
use holdfast_metadata::cluster::ProcessRole;
use holdfast_metadata::recovery::row_journal::RegionJournal;

use crate::findings::facts::Facts;

/// Maximum age of the recovery point. It is longer than the delay that a database failover or a
/// change of workers causes.
const MAX_LAG_MS: u64 = 30_000;

const NEXT_STEP: &str = "`holdfast admin worker list` in that region shows the progress or the error of the worker \
                         `journal`. Meanwhile, take a backup with `holdfast admin metadata backup --to FILE`.";

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let Ok(records) = &facts.records else {
        return Vec::new();
    };
    // A region that is offline or has no worker has a finding of its own.
    let is_expected = |journal: &&RegionJournal| {
        let region = &journal.region;
        let mut running = facts.running_processes();
        let has_worker =
            running.any(|it| it.role == ProcessRole::Worker && it.region.as_ref() == Some(region));
        (has_worker || !facts.is_cluster)
            && !facts.is_offline(region)
            && facts.drives.iter().any(|it| it.region == *region)
    };
    let expected = records.journals.iter().filter(is_expected);
    expected.filter_map(|it| finding(facts, it)).collect()
}

fn finding(facts: &Facts, journal: &RegionJournal) -> Option<Finding> {
    let region = &journal.region;
    let (code, cause, risk) = match journal.recovery_point().age_ms {
        Some(age_ms) if age_ms > MAX_LAG_MS => (
            Code::RecoveryPointOld,
            format!(
                "the metadata journal in region {region} is {} behind the database",
                duration(age_ms / 1000)
            ),
            "If the database is lost, this region's drives can't bring back the newer changes. Space that these \
             changes freed is not reclaimed meanwhile.",
        ),
        None if facts.now_ms.abs_diff(journal.since_ms) > MAX_LAG_MS => (
            Code::NoRecoveryPoint,
            match journal.gap {
                0 => {
                    format!("the metadata journal in region {region} does not have all tables yet")
                }
                _ => {
                    format!("files of the metadata journal in region {region} are lost or offline")
                }
            },
            "If the database is lost before all tables have been copied, this region's drives can't rebuild it.",
        ),
        _ => return None,
    };
    Some(Finding::new(Warning, code, cause, risk, NEXT_STEP).about(Subject::region(region)))
}
