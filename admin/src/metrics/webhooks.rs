//! Metrics on the deliveries to each webhook.
//!
//! A *dead letter* is an event that was set aside after its webhook had refused it for an hour.

use holdfast_workers::WebhookStatus;

use super::page::{Page, Row, counter, gauge, label, seconds_since};
use crate::state::Admin;

/// The input of each row is a webhook's status and the current time.
const WEBHOOKS: [Row<(WebhookStatus, u64)>; 10] = [
    counter(
        "holdfast_webhook_sent_total",
        "Events that the target acknowledged.",
        |(s, _)| s.sent,
    ),
    counter(
        "holdfast_webhook_failed_total",
        "Delivery attempts that the target did not acknowledge.",
        |(s, _)| s.failed,
    ),
    counter(
        "holdfast_webhook_parked_total",
        "Events that became dead letters.",
        |(s, _)| s.parked,
    ),
    gauge(
        "holdfast_webhook_dead_letters",
        "Dead letters currently stored.",
        |(s, _)| s.dead_letters,
    ),
    gauge(
        "holdfast_webhook_dead_letters_asked",
        "Dead letters queued for another delivery attempt.",
        |(s, _)| s.dead_letters_asked,
    ),
    counter(
        "holdfast_webhook_retried_total",
        "Dead letters that were sent again and acknowledged.",
        |(s, _)| s.retried,
    ),
    counter(
        "holdfast_webhook_skipped_changes_total",
        "Changes that left the change log before this webhook processed them.",
        |(s, _)| s.skipped,
    ),
    gauge(
        "holdfast_webhook_backlog",
        "Undelivered events, including changes that are not filtered yet; counted up to about 10,000.",
        |(s, _)| s.backlog,
    ),
    gauge(
        "holdfast_webhook_oldest_unsent_age_seconds",
        "Age of the oldest undelivered event; 0 if there is none.",
        |(s, now_ms)| {
            s.oldest_unsent_ms
                .map_or(0, |oldest_ms| seconds_since(oldest_ms, *now_ms))
        },
    ),
    gauge(
        "holdfast_webhook_failing",
        "1 while the target accepts no events.",
        |(s, _)| u64::from(s.failing_since_ms.is_some()),
    ),
];

pub(super) fn export(admin: &Admin, page: &mut Page) {
    let (all, now_ms) = (admin.webhooks.list().into_iter(), admin.clock.now_ms());
    page.export_each(
        &WEBHOOKS,
        all.map(|status| (label("webhook", &status.name), (status, now_ms))),
    );
}
