//! The finding about a recovery drill that failed.
//!
//! A *drill* rehearses the recovery of the metadata from its journal on the drives, and compares
//! the result with the database. A *finding* is one problem that `holdfast admin status` reports,
//! with its cause, its risk and the next step.

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_types::Region;

use crate::findings::facts::Facts;

const RISK: &str = "The journal or the database is wrong. If the database is lost, a recovery from these drives may fail or give other objects.";

const ON_POSTGRES: &str = "Run `holdfast admin verify` to check the database. The journal copies all tables again by itself. \
    The drill repeats later, or with `holdfast admin worker run drill` in that region.";

const ON_SQLITE: &str = "Take a backup with `holdfast admin metadata backup --to FILE`, and run `holdfast admin verify`. \
    Then see \"If a drill fails\" in docs/backup-and-restore.md.";

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let finding = |region: &Region| {
        let failure = facts
            .records
            .as_ref()
            .ok()?
            .drills
            .get(region.as_str())?
            .failure
            .as_ref()?;
        let (age, cause) = (facts.age(failure.at_ms), &failure.cause);
        let cause = format!("the recovery drill in region {region} failed {age} ago: {cause}");
        let next_step = if facts.database.is_some() {
            ON_POSTGRES
        } else {
            ON_SQLITE
        };
        Some(
            Finding::new(Warning, Code::DrillFailed, cause, RISK, next_step)
                .about(Subject::region(region)),
        )
    };
    facts.regions().into_iter().filter_map(finding).collect()
}
