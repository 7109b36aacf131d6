//! Protects the audit log's bucket. Each change to it requires an additional permission that `s3:*`
//! does not include.

use super::search::Search;
use super::{Evaluation, belongs_to_service, both};
use crate::Outcome;
use crate::decision::Reason;

/// The action that is required to change the audit log's bucket. A bucket policy can't allow it,
/// because a caller may have written that policy before the bucket held the log.
pub const CHANGE_AUDIT_LOG: &str = "holdfast:ChangeAuditLog";

impl<'a> Evaluation<'a> {
    /// Applies the audit log's protection to `reason`, which is the decision on the requested
    /// action alone. A change to the log's bucket is allowed only if [`CHANGE_AUDIT_LOG`] is
    /// allowed too.
    pub(super) fn guard_audit_log(&self, reason: Reason<'a>) -> Reason<'a> {
        if !self.bucket.is_some_and(|it| it.holds_audit_log)
            || !is_change(self.search.action)
            || matches!(reason, Reason::RootManagesPolicy)
        {
            return reason;
        }
        let guard = Self {
            search: Search {
                action: CHANGE_AUDIT_LOG,
                ..self.search
            },
            acl_right: None,
            ..*self
        };
        match guard.decide() {
            it if it.outcome != Outcome::Denied => both(reason, || it.reason),
            it if it.is_explicit_deny() => it.reason,
            _ => Reason::AuditLog,
        }
    }
}

/// Whether the action is an S3 action that does more than read.
pub fn is_change(action: &str) -> bool {
    let starts_with = |read: &str| {
        let start = action.get(..read.len());
        start.is_some_and(|it| it.eq_ignore_ascii_case(read))
    };
    belongs_to_service(action, "s3") && !starts_with("s3:Get") && !starts_with("s3:List")
}
