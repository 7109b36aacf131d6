//! Findings about replication rules, notification rules and forks through which objects or their
//! names can bypass a Deny statement of an access policy.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. A *fork* is a writable bucket that starts as a past state of another bucket, its
//! *base*.

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding};

use super::facts::Facts;

/// Maximum number of rules or forks that a finding names.
const MAX_SHOWN: usize = 3;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let Some(bypassed) = facts.background.as_ref().map(|it| &it.passed_denies) else {
        return Vec::new();
    };
    let rules = finding(
        &bypassed.rules,
        "Keys that the author is certainly denied are not copied. If the author is unknown, or the Deny depends on \
         an address or a time, the rule still copies the objects that the Deny protects.",
        "If the rule is intended, put the bucket's replication configuration again with a key that may copy these \
         objects, and run `holdfast admin link retry BUCKET`. Otherwise narrow or disable the rule.",
    );
    let notifications = finding(
        &bypassed.notifications,
        "Events of keys that the author is certainly denied become dead letters. If the author is unknown, or the \
         Deny depends on an address or a time, the webhook still gets the names that the Deny hides.",
        "If the rule is intended, put the bucket's notification configuration again with a key that may list these \
         objects. Otherwise narrow or remove the rule.",
    );
    let forks = finding(
        &bypassed.forks,
        "Users who are denied the base can read its objects in the fork.",
        "Run `holdfast admin fork denies FORK keep`, or with `drop` if that is intended.",
    );
    rules
        .into_iter()
        .chain(notifications)
        .chain(forks)
        .collect()
}

fn finding(causes: &[String], risk: &str, next_step: &str) -> Option<Finding> {
    let cause = match causes.len() {
        0 => return None,
        1..=MAX_SHOWN => causes.join("; "),
        all => format!(
            "{} (and {} more)",
            causes[..MAX_SHOWN].join("; "),
            all - MAX_SHOWN
        ),
    };
    Some(Finding::new(
        Warning,
        Code::DenyBypassed,
        cause,
        risk,
        next_step,
    ))
}
