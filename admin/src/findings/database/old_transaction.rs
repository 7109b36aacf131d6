//! The finding about a session that keeps PostgreSQL from removing deleted rows.

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_admin_api::units::duration;

use crate::findings::facts::Facts;

/// Age at which an open transaction is reported. It is longer than most backups take.
const MAX_AGE_MS: u64 = 3_600_000;
/// A transaction is also reported once this many later write transactions have begun. This limit
/// applies only if PostgreSQL hides the session's start time from Holdfast.
const MAX_LATER_TRANSACTIONS: u64 = 1_000_000;

pub(crate) fn finding(facts: &Facts) -> Option<Finding> {
    let oldest = facts.records.as_ref().ok()?.oldest_transaction.as_ref()?;
    let age = match (oldest.age_ms, oldest.later_transactions) {
        (Some(age_ms), _) if age_ms > MAX_AGE_MS => format!("for {}", duration(age_ms / 1000)),
        (None, later) if later > MAX_LATER_TRANSACTIONS => format!("during {later} others"),
        _ => return None,
    };
    let (pid, user, application) = (oldest.pid, &oldest.user, &oldest.application);
    Some(Finding::new(
        Warning,
        Code::DatabaseTransactionOld,
        format!(
            "a transaction in PostgreSQL has been open {age}: process {pid}, user {user}, application {application:?}"
        ),
        "PostgreSQL can't remove deleted rows meanwhile, so its disk fills and requests become slower.",
        format!(
            "If it is a backup, let it finish. If it is a standby, end the long query there. Otherwise close that \
             session, or roll it back with `SELECT pg_terminate_backend({pid})` on the leader."
        ),
    ))
}
