//! A cache of lifecycle rules, so that a write to a bucket with rules needs no extra statement.
//!
//! The cache key is the generation, a random number that identifies one set of rules and is never
//! reused. An entry therefore stays valid forever, even if the transaction that read it is rolled
//! back. A bucket's current generation is read each time, under the bucket's lock.

use std::sync::Arc;

use holdfast_types::memory::scaled;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};

use crate::buckets::lifecycle::{LifecycleDay, LifecycleRule, LifecycleRules};

/// Enough for 250 buckets with a thousand typical rules each. Beyond that, the least used entries
/// are evicted.
const MAX_BYTES: usize = 64 << 20;
const EXPECTED_GENERATIONS: usize = 1000;
/// Memory overhead of a tag in addition to its text.
const TAG_BYTES: usize = 128;

/// Lifecycle rules by generation.
#[derive(Debug)]
pub(crate) struct RuleCache {
    day: LifecycleDay,
    by_generation: Cache<u64, Arc<LifecycleRules>, ByMemory>,
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<u64, Arc<LifecycleRules>> for ByMemory {
    fn weight(&self, _: &u64, rules: &Arc<LifecycleRules>) -> u64 {
        let bytes = |rule: &LifecycleRule| {
            let tags = rule.filter.tags.iter();
            let tags: usize = tags
                .map(|(key, value)| key.len() + value.len() + TAG_BYTES)
                .sum();
            size_of_val(rule) + rule.id.len() + rule.filter.prefix.len() + tags
        };
        (size_of::<LifecycleRule>() + rules.0.iter().map(bytes).sum::<usize>()) as u64
    }
}

impl RuleCache {
    /// Creates an empty cache. `day` is the length of a lifecycle day.
    pub(crate) fn new(day: LifecycleDay) -> Self {
        // One shard, because an entry must fit into its shard.
        let options = OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity(EXPECTED_GENERATIONS)
            .weight_capacity(scaled(MAX_BYTES) as u64)
            .build()
            .expect("both capacities are set");
        let (hasher, lifecycle) = (DefaultHashBuilder::default(), DefaultLifecycle::default());
        Self {
            day,
            by_generation: Cache::with_options(options, ByMemory, hasher, lifecycle),
        }
    }

    /// Returns the length of a lifecycle day.
    pub(crate) const fn day(&self) -> LifecycleDay {
        self.day
    }

    /// Returns the rules of a generation, if they are cached.
    pub(crate) fn get(&self, generation: u64) -> Option<Arc<LifecycleRules>> {
        self.by_generation.get(&generation)
    }

    /// Caches the rules of a generation.
    pub(crate) fn remember(&self, generation: u64, rules: LifecycleRules) -> Arc<LifecycleRules> {
        let rules = Arc::new(rules);
        self.by_generation.insert(generation, Arc::clone(&rules));
        rules
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buckets::lifecycle::LifecycleFilter;

    #[test]
    fn the_cache_stays_within_its_limit_and_keeps_entries_in_use() {
        let cache = RuleCache::new(LifecycleDay::REAL);
        let rule = LifecycleRule {
            id: "r".to_owned(),
            filter: LifecycleFilter::default(),
            expiration: None,
            noncurrent: None,
            abort_upload_days: None,
            transitions: Vec::new(),
        };
        let many = LifecycleRules(vec![rule; 1000]);
        for generation in 0..100 {
            cache.remember(generation, many.clone());
        }
        assert!((0..100).all(|it| cache.get(it).is_some()));
        for generation in 100..2000 {
            cache.remember(generation, many.clone());
            assert_eq!(cache.get(0).unwrap().0.len(), 1000, "it is in use");
        }
        assert!((100..500).contains(&cache.by_generation.len()));
    }
}
