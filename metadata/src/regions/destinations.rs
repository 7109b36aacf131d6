//! Decides which regions get an object's bytes, and by when.
//!
//! An object goes to the regions of its bucket's policy and of its storage class's policy, provided
//! that it passes that policy's filters. A storage class never removes a region. The object also
//! goes to the region of each replication rule that it matches. It never leaves the regions that
//! the bucket is confined to.
//!
//! Gateways, transactions and backfills all call [`destinations`] for this decision.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use holdfast_model::policy::Policy;
pub use holdfast_model::regions::ObjectFilter;
use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use crate::model::{Attributes, Bucket};
use crate::storage_class;

/// A bucket's own replication settings, which add to those of its policies.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketReplication {
    /// Its enabled replication rules, the highest priority first.
    pub rules: Vec<ReplicationRule>,
    /// Regions that are down and that the bucket's writes do not wait for. Copies to them are still
    /// queued.
    pub waived: Vec<Region>,
    /// Whether the bucket has opted out of safe points, the automatic snapshots of which a region
    /// has every object.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_no_safe_points: bool,
}

/// Sends some objects of a bucket to a region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationRule {
    /// The destination region.
    pub region: Region,
    /// Selects the objects to copy.
    pub filter: ObjectFilter,
    /// Target time from a write until the object is in the region.
    pub objective_seconds: Option<u64>,
    /// The rule covers only versions written at or after this time. `None` includes existing
    /// versions.
    pub from_ms: Option<u64>,
}

/// The properties of an object that filters test.
#[derive(Debug, Clone)]
pub struct Candidate<'o> {
    /// Its key.
    pub key: &'o [u8],
    /// Its tags and storage class.
    pub attributes: &'o Attributes,
    /// The possible sizes, since a part or a POST form does not reveal the object's size. A filter
    /// matches if any of them passes.
    pub sizes: RangeInclusive<u64>,
    /// When the object was written, or `None` for a write in progress.
    pub written_ms: Option<u64>,
}

/// A region that gets an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    /// The region.
    pub region: Region,
    /// Target time from the write until the object is in the region.
    pub objective_seconds: Option<u64>,
}

/// Returns the regions that get an object, ordered by name. Among a bucket's rules for one region,
/// the first match applies. If policies also set an objective, the shortest applies.
pub fn destinations<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
    bucket: &Bucket,
    object: &Candidate<'_>,
) -> Vec<Destination> {
    let mut objectives = BTreeMap::new();
    for rule in &bucket.replication.rules {
        if rule.matches(object) {
            objectives
                .entry(&rule.region)
                .or_insert(rule.objective_seconds);
        }
    }
    let passes_filters = |policy: &&Policy| {
        policy.filters.is_empty() || policy.filters.iter().any(|it| matches_filter(it, object))
    };
    for policy in policies.into_iter().filter(passes_filters) {
        for policy_region in &policy.regions {
            let objective = objectives.entry(&policy_region.region).or_default();
            *objective = [*objective, policy.objective_seconds]
                .into_iter()
                .flatten()
                .min();
        }
    }
    objectives
        .into_iter()
        .filter(|(region, _)| bucket.admits(region))
        .map(|(region, objective_seconds)| Destination {
            region: region.clone(),
            objective_seconds,
        })
        .collect()
}

/// Whether [`destinations`] can return `region` for some object of a bucket. `policies` are those
/// of the bucket and of the relevant storage classes.
pub fn may_copy_to<'p>(
    policies: impl IntoIterator<Item = &'p Policy>,
    bucket: &Bucket,
    region: &Region,
) -> bool {
    bucket.admits(region)
        && (bucket.replication.names(region) || policies.into_iter().any(|it| it.names(region)))
}

impl<'o> Candidate<'o> {
    /// Describes a write in progress whose size is known.
    pub const fn new(key: &'o [u8], attributes: &'o Attributes, size: u64) -> Self {
        Self {
            key,
            attributes,
            sizes: size..=size,
            written_ms: None,
        }
    }

    /// Describes an unfinished object of at least `size` bytes. A filter matches only if all
    /// possible sizes pass.
    pub const fn at_every_size_from(key: &'o [u8], attributes: &'o Attributes, size: u64) -> Self {
        // The range is reversed on purpose. Filters compare their lower bound with the range's end,
        // and their upper bound with its start. So a lower bound is tested against `size`, and any
        // upper bound fails.
        let sizes = RangeInclusive::new(u64::MAX, size);
        Self {
            key,
            attributes,
            sizes,
            written_ms: None,
        }
    }

    /// Sets the time at which the object was written.
    #[must_use]
    pub const fn written_at(mut self, written_ms: u64) -> Self {
        self.written_ms = Some(written_ms);
        self
    }
}

impl BucketReplication {
    /// Whether a rule sends anything to this region.
    pub fn names(&self, region: &Region) -> bool {
        self.rules.iter().any(|rule| rule.region == *region)
    }
}

impl ReplicationRule {
    fn matches(&self, object: &Candidate<'_>) -> bool {
        let times = self.from_ms.zip(object.written_ms);
        times.is_none_or(|(from, written)| written >= from) && matches_filter(&self.filter, object)
    }
}

fn matches_filter(filter: &ObjectFilter, object: &Candidate<'_>) -> bool {
    let Attributes {
        tags,
        storage_class,
        ..
    } = object.attributes;
    let class = storage_class.as_deref().unwrap_or("STANDARD");
    let is_class = |wanted| storage_class::policy_name(wanted) == storage_class::policy_name(class);
    object.key.starts_with(filter.prefix.as_bytes())
        && filter
            .tags
            .iter()
            .all(|(key, value)| tags.get(key) == Some(value))
        && *object.sizes.end() >= filter.at_least_bytes
        && filter
            .below_bytes
            .is_none_or(|below| *object.sizes.start() < below)
        && filter.storage_class.as_deref().is_none_or(is_class)
}
