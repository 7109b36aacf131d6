//! Truncates the replication backlog to its most urgent rows, and adds the totals of the full
//! backlog.
//!
//! A row of `owed` counts the blobs (the stored bytes of PUTs and parts) that one bucket has yet to
//! copy to one region. A row of `unsearched` is a bucket whose existing objects are still being
//! scanned for missing copies. A *pin* keeps copies of a prefix's objects in a region's cache until
//! it expires.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::ReplicationView;

/// The totals of `GET /admin/v1/replication` before `limit` shortened its lists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BacklogTotals {
    /// The rows of `owed`.
    pub owed: u64,
    /// The buckets in `unsearched`.
    pub unsearched_buckets: u64,
    /// The buckets in `going_on_without`, by region.
    pub going_on_without: BTreeMap<String, u64>,
    /// The largest lag of any bucket; `null` if that of some bucket is unknown.
    pub largest_lag_ms: Option<u64>,
}

impl ReplicationView {
    /// Keeps `limit` entries of each list. The backlog is sorted first: missed objectives, then the
    /// largest lags.
    pub fn shorten(&mut self, limit: usize) {
        let as_of_ms = self.as_of_ms;
        let lag_ms = |until_ms: Option<u64>| until_ms.map(|it| as_of_ms.saturating_sub(it));
        let mut lags = self.owed.iter().map(|it| lag_ms(it.complete_until_ms));
        let largest_lag_ms = lags.try_fold(0, |largest, lag| Some(lag?.max(largest)));
        let unsearched: BTreeSet<_> = self.unsearched.iter().map(|it| &it.bucket).collect();
        let waived = self.going_on_without.iter();
        self.totals = Some(BacklogTotals {
            owed: self.owed.len() as u64,
            unsearched_buckets: unsearched.len() as u64,
            going_on_without: waived
                .map(|(region, buckets)| (region.clone(), buckets.len() as u64))
                .collect(),
            largest_lag_ms: largest_lag_ms.filter(|_| unsearched.is_empty()),
        });
        self.owed.sort_by_key(|it| {
            Reverse((it.overdue_since_ms.is_some(), lag_ms(it.complete_until_ms)))
        });
        self.owed.truncate(limit);
        self.unsearched.truncate(limit);
        self.missed.truncate(limit);
        self.on_demand.truncate(limit);
        self.safe_points.truncate(limit);
        self.loss_points.truncate(limit);
        self.pins.truncate(limit);
        for buckets in self.going_on_without.values_mut() {
            buckets.truncate(limit);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each row is a bucket, its `complete_until_ms` and its `overdue_since_ms`.
    fn shortened(rows: &[(&str, Option<u64>, Option<u64>)]) -> (Vec<String>, BacklogTotals) {
        let row = |(bucket, until, overdue): &(&str, _, _)| {
            json!({"region": "west", "bucket": bucket, "blobs": 1, "bytes": 1, "older": 0, "is_estimate": false,
                   "complete_until_ms": until, "overdue_since_ms": overdue})
        };
        let owed: Vec<_> = rows.iter().map(row).collect();
        let view = json!({"as_of_ms": 100, "owed": owed, "unsearched": [], "missed": [], "going_on_without": {}, "lost_versions": 0});
        let mut view: ReplicationView = serde_json::from_value(view).unwrap();
        view.shorten(2);
        (
            view.owed.into_iter().map(|it| it.bucket).collect(),
            view.totals.unwrap(),
        )
    }

    #[test]
    fn shorten_keeps_the_most_urgent_rows() {
        let (buckets, totals) = shortened(&[
            ("a", Some(90), None),
            ("b", Some(20), None),
            ("c", Some(95), Some(99)),
        ]);
        assert_eq!(buckets, ["c", "b"]);
        assert_eq!((totals.owed, totals.largest_lag_ms), (3, Some(80)));
    }

    #[test]
    fn largest_lag_is_unknown_if_a_truncated_row_has_unknown_lag() {
        let (buckets, totals) = shortened(&[
            ("a", None, None),
            ("b", Some(20), None),
            ("c", Some(95), None),
        ]);
        assert_eq!(buckets, ["b", "c"]);
        assert_eq!(totals.largest_lag_ms, None);
    }
}
