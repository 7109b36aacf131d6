//! The text output of `holdfast admin replication status`.
//!
//! In the server's view, `owed` is the backlog of copies by region and bucket, and `unsearched`
//! lists the buckets whose existing objects have not all been scanned for missing copies.
//! *Backfill* copies existing objects to a region that a policy or rule has added. The *objective*
//! is the time within which a write should be copied. A *copy on demand* is a region's cached copy
//! of an object that is often read there. A *pin* keeps copies of a prefix's objects in a region's
//! cache until it expires.

use std::collections::BTreeSet;

use comfy_table::Cell;
use holdfast_admin_api::regions::{LagView, ReplicationView};
use holdfast_admin_api::status::UnreadableView;
use holdfast_admin_api::storage::policies::DemandUsageView;
use holdfast_admin_api::units::{bytes, duration};
use holdfast_model::regions::MAX_LOST_COUNTED;

use super::safe_points;
use crate::regions::pin;
use crate::text::show::{headed, number};

pub(super) fn describe(view: &ReplicationView) -> String {
    let mut lines = Vec::new();
    if !view.owed.is_empty() {
        lines.push(table(view));
        lines.push("`holdfast admin replication pending REGION` lists the objects.".to_owned());
    } else if view.unsearched.is_empty() && view.lost_versions == 0 {
        lines.push("no replication backlog".to_owned());
    }
    if view.lost_versions > 0 {
        let at_least = if view.lost_versions < MAX_LOST_COUNTED {
            ""
        } else {
            "at least "
        };
        lines.push(format!(
            "{at_least}{} object versions were lost with a region: `holdfast admin replication lost` lists them",
            view.lost_versions
        ));
    }
    lines.extend(view.owed.iter().filter_map(backfill));
    let damaged = view.unsearched.iter().filter(|it| it.is_damaged);
    let damaged = BTreeSet::from_iter(damaged.map(|it| &it.region));
    lines.extend(damaged.into_iter().map(|region| {
        format!(
            "any bucket may lack copies in {region}: there is too much damage to find them all. \
             `holdfast admin status` there shows what is at risk"
        )
    }));
    let scans = view.unsearched.iter().filter(|it| !it.is_damaged);
    lines.extend(scans.map(|scan| {
        format!(
            "scanning bucket {} for existing objects to copy to {}: {} versions so far",
            scan.bucket, scan.region, scan.versions
        )
    }));
    lines.extend(view.missed.iter().map(|missed| {
        format!(
            "minutes in which bucket {} missed its objective in {}: {}",
            missed.bucket, missed.region, missed.minutes
        )
    }));
    lines.extend(view.going_on_without.iter().map(|(region, buckets)| {
        format!(
            "until `holdfast admin region up {region}`, these buckets acknowledge writes without that region: {}",
            buckets.join(", ")
        )
    }));
    if !view.on_demand.is_empty() {
        lines.push(format!(
            "\nregional cache (copies on demand):\n{}",
            on_demand(&view.on_demand)
        ));
    }
    if !view.pins.is_empty() {
        lines.push(format!(
            "\npins:\n{}",
            pin::table(&view.pins, view.as_of_ms)
        ));
    }
    unreadable(view.unreadable.as_ref()) + &lines.join("\n") + "\n" + &safe_points::describe(view)
}

/// Formats the first paragraph of a report about regions. It is empty if no unreadable object was
/// found.
pub(super) fn unreadable(view: Option<&UnreadableView>) -> String {
    let headline = view.and_then(UnreadableView::headline);
    headline.map_or_else(String::new, |it| {
        format!("{it}: `holdfast admin status` shows the cause.\n\n")
    })
}

fn on_demand(budgets: &[DemandUsageView]) -> String {
    let mut table = headed(&[
        "REGION", "POLICY", "COPIES", "PENDING", "USED", "BUDGET", "DROPPED",
    ]);
    for usage in budgets {
        table.add_row([
            Cell::new(&usage.region),
            Cell::new(&usage.policy),
            number(usage.blobs.to_string()),
            number(usage.pending.to_string()),
            number(bytes(usage.bytes)),
            number(bytes(usage.budget_bytes)),
            number(usage.dropped.to_string()),
        ]);
    }
    table.to_string()
}

fn table(view: &ReplicationView) -> String {
    let since = |then_ms| duration(view.as_of_ms.saturating_sub(then_ms) / 1000);
    let mut table = headed(&[
        "REGION",
        "BUCKET",
        "MISSING",
        "BYTES",
        "COMPLETE UNTIL",
        "OVERDUE",
    ]);
    for lag in &view.owed {
        let about = if lag.is_estimate { "about " } else { "" };
        let until = lag.complete_until_ms.map_or_else(
            || "older objects may be missing".to_owned(),
            |until| format!("{} ago", since(until)),
        );
        table.add_row([
            Cell::new(&lag.region),
            Cell::new(&lag.bucket),
            number(format!("{about}{}", lag.blobs)),
            number(format!("{about}{}", bytes(lag.bytes))),
            Cell::new(until),
            Cell::new(lag.overdue_since_ms.map_or_else(|| "-".to_owned(), since)),
        ]);
    }
    table.to_string()
}

/// Formats the progress of copying a bucket's existing objects to a region, if that is under way.
fn backfill(lag: &LagView) -> Option<String> {
    let backfill = lag.backfill?;
    let left = backfill
        .left_seconds
        .map(|left| format!(", about {} left", duration(left)));
    Some(format!(
        "backfill of {} to {}: {} of {}{}",
        lag.bucket,
        lag.region,
        bytes(backfill.copied_bytes),
        bytes(backfill.total_bytes),
        left.unwrap_or_default()
    ))
}
