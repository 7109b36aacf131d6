//! Formats safe points for `replication status`, `region plan` and `region forget`.
//!
//! A *safe point* is the newest automatic snapshot of a bucket of which a region has every object.
//! A *loss point* is a safe point that was kept as a named snapshot when a region was given up.

use comfy_table::Cell;
use holdfast_admin_api::regions::ReplicationView;
use holdfast_admin_api::regions::safe_points::{LossPointView, SafePointView};
use holdfast_admin_api::units::{bytes, duration};
use holdfast_model::history::point::time_text;

use crate::text::show::{headed, number};

/// Maximum number of rows in a table. `--json` has all rows.
const MAX_ROWS: usize = 20;

/// Formats the last part of `replication status`.
pub(super) fn describe(view: &ReplicationView) -> String {
    let mut text = describe_loss_points(&view.loss_points);
    if !view.safe_points.is_empty() {
        text += &format!(
            "\nautomatic snapshots (safe points):\n{}",
            table(&view.safe_points, view.as_of_ms)
        );
    }
    text
}

/// Formats the part of `region plan` that lists the surviving safe points of the buckets that would
/// lose objects.
pub(super) fn surviving(points: &[SafePointView], now_ms: u64) -> String {
    let Some(first) = points
        .iter()
        .find(|it| it.as_of_ms.is_some() && !it.is_damaged)
    else {
        return String::new();
    };
    format!(
        "these safe points would survive:\n{}To continue from one now: `holdfast admin fork create {} @{} NEW-BUCKET`\n",
        table(points, now_ms),
        first.bucket,
        first.region
    )
}

/// Formats one line for each safe point that was kept as a snapshot when a region was lost.
pub(super) fn describe_loss_points(points: &[LossPointView]) -> String {
    let line = |it: &LossPointView| {
        format!(
            "snapshot {} keeps bucket {} as it was at {}{}, for `holdfast admin replication restore`; the bucket's points \
             hold {}, so delete it after the recovery\n",
            it.snapshot,
            it.bucket,
            time_text(it.taken_ms),
            except_lost(it.lost),
            bytes(it.kept_bytes)
        )
    };
    points.iter().map(line).collect()
}

fn except_lost(lost: u64) -> String {
    match lost {
        0 => String::new(),
        _ => format!(", except {lost} lost objects"),
    }
}

/// Describes a safe point's state: its time, formatted with `time`, and any data that it lacks.
pub(crate) fn state(point: &SafePointView, time: impl FnOnce(u64) -> String) -> String {
    let mut text = match (point.as_of_ms, point.dropped_ms) {
        (Some(as_of_ms), _) => time(as_of_ms),
        (None, Some(_)) => "dropped for space".to_owned(),
        (None, None) => "none yet".to_owned(),
    };
    if point.is_outdated && point.as_of_ms.is_some() {
        text += ", by earlier rules";
    }
    text += &except_lost(point.lost);
    if point.is_damaged {
        text += ", except damaged copies";
    }
    text
}

fn table(points: &[SafePointView], now_ms: u64) -> String {
    let mut table = headed(&[
        "BUCKET",
        "REGION",
        "INTACT AS OF",
        "HOLDS",
        "CHANGES SINCE",
        "WAITS FOR",
    ]);
    let mut buckets = std::collections::BTreeSet::new();
    for point in points.iter().take(MAX_ROWS) {
        let age = state(point, |as_of_ms| {
            format!("{} ago", duration(now_ms.saturating_sub(as_of_ms) / 1000))
        });
        table.add_row([
            Cell::new(&point.bucket),
            Cell::new(&point.region),
            Cell::new(age),
            // A bucket's safe points share their data, so its size is shown only once.
            number(if buckets.insert(&point.bucket) {
                bytes(point.kept.bytes)
            } else {
                "the same".to_owned()
            }),
            number(format!(
                "{}{}",
                point.changes,
                if point.changes < 1000 { "" } else { "+" }
            )),
            Cell::new(
                point
                    .waits_for
                    .as_ref()
                    .map_or_else(|| "-".to_owned(), |key| key.escape_debug().to_string()),
            ),
        ]);
    }
    match points.len().saturating_sub(MAX_ROWS) {
        0 => format!("{table}\n"),
        omitted => format!("{table}\nand {omitted} that are no older: `--json` lists all\n"),
    }
}
