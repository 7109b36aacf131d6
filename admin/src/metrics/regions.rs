//! What regions do not have yet.

use std::time::{Duration, Instant};

use holdfast_metadata::Metadata;
use holdfast_metadata::regions::{Lag, Lags};
use tokio::sync::Mutex;

use super::{Page, Row, counter, gauge, label, seconds_since};
use crate::Admin;

/// Read from what a region lacks of a bucket, and the time of the count.
const LAG: [Row<(Lag, u64)>; 4] = [
    gauge(
        "holdfast_replication_missing_blobs",
        "Objects, or parts of objects, that a region is to get and does not have yet, by bucket.",
        |(lag, _)| lag.blobs,
    ),
    gauge(
        "holdfast_replication_missing_bytes",
        "Their bytes.",
        |(lag, _)| lag.bytes,
    ),
    gauge(
        "holdfast_replication_lag_seconds",
        "For how long the region has waited for the oldest of them, but for those from before its policy named it.",
        |(lag, as_of_ms)| {
            lag.oldest_ms
                .map_or(0, |then| seconds_since(then, *as_of_ms))
        },
    ),
    gauge(
        "holdfast_replication_overdue_seconds",
        "For how long the bucket has been missing its recovery point objective in the region; 0 if it is not.",
        |(lag, as_of_ms)| {
            lag.overdue_since_ms
                .map_or(0, |then| seconds_since(then, *as_of_ms))
        },
    ),
];

const MISSED: [Row<u64>; 1] = [counter(
    "holdfast_replication_missed_minutes_total",
    "Minutes in which the bucket missed its recovery point objective in the region.",
    |minutes| *minutes,
)];

/// The last count. It reads all that is owed, so where that is much it is made seldom.
#[derive(Debug, Default)]
pub struct LagCount(Mutex<Option<Counted>>);

#[derive(Debug)]
struct Counted {
    /// As the last count that did not fail has it.
    lags: Lags,
    ended: Instant,
    took: Duration,
}

impl LagCount {
    async fn get(&self, metadata: &Metadata) -> Lags {
        let mut last = self.0.lock().await;
        if let Some(counted) = &*last
            && counted.ended.elapsed() < counted.took * RESTS
        {
            return counted.lags.clone();
        }
        let began = Instant::now();
        let lags = metadata.lags().await.unwrap_or_else(|error| {
            tracing::warn!("how far regions are behind could not be counted: {error}");
            let before = last.take();
            before.map(|counted| counted.lags).unwrap_or_default()
        });
        *last = Some(Counted {
            lags: lags.clone(),
            ended: Instant::now(),
            took: began.elapsed(),
        });
        lags
    }
}

/// So many times as long as a count takes is it before the next.
const RESTS: u32 = 20;

pub(super) async fn show(admin: &Admin, page: &mut Page) {
    let lags = match admin.nodes {
        Some(_) => admin.metrics.lag.get(&admin.metadata).await,
        // There is one region.
        None => Lags::default(),
    };
    let as_of_ms = lags.as_of_ms;
    let labelled = lags.owed.into_iter().map(|lag| {
        let labels = [label("region", &lag.region), label("bucket", &lag.bucket)];
        (labels.join(","), (lag, as_of_ms))
    });
    page.show_each(&LAG, labelled);
    let missed = lags.missed.into_iter().map(|missed| {
        let labels = [
            label("region", &missed.region),
            label("bucket", &missed.bucket),
        ];
        (labels.join(","), missed.minutes)
    });
    page.show_each(&MISSED, missed);
}
