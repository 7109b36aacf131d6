//! Findings about webhooks whose undelivered events will be dropped.

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_admin_api::units::duration;

use super::facts::Facts;

/// Returns one finding for all webhooks whose backlogs have used half of a limit.
pub(super) fn finding(facts: &Facts) -> Option<Finding> {
    let backlogs = facts.records.as_ref().ok()?.webhook_backlogs.iter();
    let late = Vec::from_iter(backlogs.filter(|it| it.is_half_full(facts.now_ms)));
    let seconds = late.iter().map(|it| it.seconds_left(facts.now_ms)).min()?;
    let names = Vec::from_iter(late.iter().map(|it| it.webhook.as_str())).join(", ");
    Some(Finding::new(
        Warning,
        Code::EventBacklog,
        format!("the backlog of webhook {names} has used half of its limit or more"),
        match seconds {
            0 => "The oldest undelivered events are being dropped.".to_owned(),
            _ => format!(
                "In about {}, the oldest undelivered events will be dropped.",
                duration(seconds)
            ),
        },
        "Repair the target, or give the webhook another address: its status has the last error. If \
         the database has space for more changes, raise worker.event_backlog_changes.",
    ))
}
