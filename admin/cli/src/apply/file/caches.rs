//! Parses the `cache` of a `[[bucket]]` in a cluster file. A *cache* is a read-only bucket that
//! serves a bucket of a link.

use serde::{Deserialize, Deserializer};

use super::BucketEntry;
use super::values::{self, Quantity};
use crate::text::units;

/// `cache = { … }`.
#[derive(Debug, Clone, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "{ link = \"aws\", budget = \"2TiB\" }"
)]
pub(in crate::apply) struct CacheEntry {
    pub(in crate::apply) link: String,
    /// The bucket at the link, if its name differs.
    pub(in crate::apply) bucket: Option<String>,
    #[serde(deserialize_with = "values::size")]
    pub(in crate::apply) budget: Option<u64>,
    #[serde(default, deserialize_with = "seconds")]
    pub(in crate::apply) max_stale: u64,
}

impl BucketEntry {
    /// Returns whether the entry switches on something that a cache can't have.
    pub(super) fn is_unfit_for_cache(&self) -> bool {
        let mut periods = [self.history_window, self.change_feed]
            .into_iter()
            .flatten();
        self.versioning() == Some(true)
            || periods.any(|it| it.0.is_some())
            || self.snapshot_schedules.iter().any(|it| !it.is_empty())
            || self.lifecycle.iter().any(|it| !it.is_empty())
            || self.events.iter().any(|it| !it.is_empty())
    }
}

fn seconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    deserializer.deserialize_any(Quantity {
        expected: "a duration like \"10m\"",
        parse: |text| Ok(units::seconds(text)?),
    })
}
