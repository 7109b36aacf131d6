//! The sections of a cluster file for regions and the bandwidth limits between them.

use std::collections::BTreeSet;

use holdfast_model::bandwidth::{DailyWindow, MIN_BYTES_PER_SECOND};
use holdfast_types::Region;
use serde::Deserialize;
use toml::Spanned;

use super::{ClusterFile, check_names, invalid_at, values};
use crate::text::invalid::Invalid;

/// `[[region]]`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct RegionEntry {
    name: Spanned<String>,
}

impl RegionEntry {
    pub(in crate::apply) fn name(&self) -> &str {
        self.name.get_ref()
    }
}

/// `[[bandwidth_limit]]`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct BandwidthEntry {
    from: Spanned<String>,
    to: Spanned<String>,
    #[serde(default, deserialize_with = "values::canonical::<_, DailyWindow>")]
    during: Option<String>,
    #[serde(deserialize_with = "values::rate")]
    pub(in crate::apply) bytes_per_second: u64,
}

impl BandwidthEntry {
    /// Returns the source, destination and time window, which together identify a limit.
    pub(in crate::apply) fn key(&self) -> [String; 3] {
        let all_day = || DailyWindow::ALL_DAY.to_string();
        let during = self.during.clone().unwrap_or_else(all_day);
        [
            self.from.get_ref().clone(),
            self.to.get_ref().clone(),
            during,
        ]
    }
}

impl ClusterFile {
    /// Returns whether the plan needs the store's list of regions.
    pub(in crate::apply) fn has_regions(&self) -> bool {
        !self.region.is_empty()
            || self.node.iter().any(|it| it.region.is_some())
            || self.policy.iter().any(|it| it.region_copies.is_some())
            || self.policy.iter().any(|it| it.copies_on_demand.is_some())
    }

    /// Returns whether the file manages bandwidth limits. If so, `--prune` removes the limits that
    /// the file omits.
    pub(in crate::apply) fn has_bandwidth(&self) -> bool {
        !self.region.is_empty() || !self.bandwidth_limit.is_empty()
    }

    pub(super) fn check_regions(&self, text: &str) -> Result<(), Invalid> {
        let names = || self.region.iter().map(|it| &it.name);
        check_names("region", text, names())?;
        let limit_regions = self
            .bandwidth_limit
            .iter()
            .flat_map(|it| [&it.from, &it.to]);
        for name in names().chain(limit_regions) {
            Region::parse(name.get_ref())
                .map_err(|error| invalid_at(text, name, error.to_string()))?;
        }
        let mut seen = BTreeSet::new();
        for limit in &self.bandwidth_limit {
            let [from, to, during] = limit.key();
            let reason = if from == to {
                "`from` and `to` must be different regions".to_owned()
            } else if limit.bytes_per_second < MIN_BYTES_PER_SECOND {
                format!("a bandwidth limit must be at least {MIN_BYTES_PER_SECOND} bytes a second")
            } else if !seen.insert(limit.key()) {
                format!("the limit from {from} to {to} during {during} is defined twice")
            } else {
                continue;
            };
            return Err(invalid_at(text, &limit.from, reason));
        }
        Ok(())
    }
}
