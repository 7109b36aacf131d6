//! Reports the parts of the status that are outdated.
//!
//! Slow queries run in the background, and the status uses their last result, a *sample*. This
//! module collects the ages of those samples, and adds a warning if one is too old.

use std::collections::BTreeMap;

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_admin_api::units::duration;

use super::facts::Facts;
use super::text::format_names;
use crate::state::Admin;
use crate::status::sampled::MAX_AGE;

impl Admin {
    pub(super) fn sample_ages_seconds(&self) -> BTreeMap<String, u64> {
        let sources = &self.findings;
        let ages = [
            ("access_policies", sources.access_policies.sampled.age()),
            ("bypassed_denies", sources.passed_denies.age()),
            ("history", sources.history.histories.age()),
            ("links", sources.links.age()),
            ("old_copies", sources.old_copies.age()),
            ("quotas", sources.quotas.age()),
            ("replication_backlog", self.metrics.lag.age()),
            ("secrets", sources.secret_warnings.age()),
            ("snapshot_copies", sources.history.copies.age()),
            ("safe_points", sources.history.points.age()),
        ];
        ages.into_iter()
            .filter_map(|(name, age)| Some((name.to_owned(), age?.as_secs())))
            .collect()
    }
}

pub(super) fn finding(facts: &Facts) -> Option<Finding> {
    let ages = facts.background.as_ref()?.sample_ages_seconds.iter();
    let outdated: Vec<String> = ages
        .filter(|(_, seconds)| **seconds > MAX_AGE.as_secs())
        .map(|(name, seconds)| format!("{} ({} old)", name.replace('_', " "), duration(*seconds)))
        .collect();
    (!outdated.is_empty()).then(|| {
        Finding::new(
            Warning,
            Code::StatusIncomplete,
            format!("parts of the status are outdated, because their queries are slow or fail: {}", format_names(&outdated)),
            "Their numbers and findings may have changed since.",
            "Run `holdfast admin status` again. If this persists, check the load and the log of the database.",
        )
    })
}
