//! Decides which objects a cache keeps. Does no I/O.
//!
//! While the cache has free space, an object is copied once its reads add up to its size. A full
//! cache admits an object at its third read, and evicts for it only objects that were not read since
//! the first of the three ([`Plan`](holdfast_workers::Plan)). Three reads span a whole shuffled epoch,
//! so the objects of a running job never evict each other. A single scan evicts nothing.

use std::collections::BTreeMap;

use holdfast_metadata::imports::caches::CachedObject;
use holdfast_metadata::regions::demand::ReadCount;
use holdfast_types::BlobId;
use holdfast_workers::{Evictable, ReadCounts, Victim, WantedBlob};
use md5::{Digest, Md5};

/// Number of the coldest objects that are considered at once.
pub(super) const PAGE_LEN: usize = 100;

const READS_TO_EVICT: u32 = 3;

/// The recent reads of one cache.
#[derive(Default)]
pub(super) struct Admission(ReadCounts);

/// Returns the id under which the reads of a key are counted.
fn id_of(key: &str) -> BlobId {
    BlobId::from_bytes(Md5::digest(key).into())
}

impl Admission {
    pub(super) fn hit(&mut self, key: &str, read_ms: u64) {
        self.0.record(id_of(key), ReadCount::default(), read_ms);
    }

    /// Counts the reads of one report, as at most one read of the whole object. Returns the object if
    /// it should be copied.
    pub(super) fn miss(
        &mut self,
        key: &str,
        read_bytes: u64,
        size: u64,
        read_ms: u64,
    ) -> Option<WantedBlob> {
        let (blob, count) = (id_of(key), ReadCount::of_range(read_bytes.max(1), size));
        let reads = self.0.record(blob, count, read_ms);
        let is_wanted = reads.count >= ReadCount::whole(1);
        // With this time, the object takes only free space.
        let mut first_ms = 0;
        if reads.count >= ReadCount::whole(READS_TO_EVICT) {
            // If it is not admitted now, it competes again with its next three reads.
            (first_ms, reads.count) = (reads.first_ms, ReadCount::default());
        }
        is_wanted.then_some(WantedBlob {
            blob,
            len: size,
            first_ms,
        })
    }

    /// Returns the victims, by key, on a page of the objects with the oldest recorded reads. Objects
    /// that were read at `before_ms` or later are no victims.
    ///
    /// Also returns the read times to record. A hit is recorded only here, when its object is
    /// considered for eviction.
    pub(super) fn evictable(
        &self,
        mut page: Vec<CachedObject>,
        before_ms: u64,
        is_pinned: impl Fn(&str) -> bool,
    ) -> (Evictable<String>, BTreeMap<String, u64>) {
        page.retain(|it| it.read_ms < before_ms);
        // If the page is full, objects beyond it may have been last read as early as this.
        let page_end_ms = page.get(PAGE_LEN - 1).map(|last| last.read_ms);
        let (mut victims, mut later_reads) = (Vec::new(), BTreeMap::new());
        for object in page {
            let read_ms = match is_pinned(&object.key) {
                true => CachedObject::PINNED_MS,
                false => object.read_ms.max(self.0.last_read_ms(id_of(&object.key))),
            };
            if read_ms > object.read_ms {
                later_reads.insert(object.key.clone(), read_ms);
            }
            if read_ms <= page_end_ms.unwrap_or(CachedObject::PINNED_MS - 1) {
                victims.push(Victim {
                    len: object.size,
                    read_ms,
                    copy: object.key,
                });
            }
        }
        victims.sort_by_key(|victim| victim.read_ms);
        let evictable = Evictable {
            victims,
            is_partial: page_end_ms.is_some(),
        };
        (evictable, later_reads)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use holdfast_workers::{Plan, Space};
    use uuid::Uuid;

    use super::*;

    /// The budget, in objects of one byte.
    const BUDGET: usize = 300;

    /// A cache whose clients read one object each second.
    #[derive(Default)]
    struct Simulation {
        admission: Admission,
        /// The recorded read time of each cached key.
        cached: BTreeMap<String, u64>,
        pinned: &'static str,
        now_ms: u64,
    }

    impl Simulation {
        /// Returns the percentage of hits.
        fn read(&mut self, keys: &[String]) -> usize {
            keys.iter().filter(|key| self.read_one(key)).count() * 100 / keys.len()
        }

        fn read_one(&mut self, key: &str) -> bool {
            self.now_ms += 1000;
            if self.cached.contains_key(key) {
                self.admission.hit(key, self.now_ms);
                return true;
            }
            let mut wanted = Vec::from_iter(self.admission.miss(key, 1, 1, self.now_ms));
            while let Some(first) = wanted.first().copied() {
                let space = Space {
                    used_bytes: self.cached.len() as u64,
                    budget_bytes: BUDGET as u64,
                };
                let plan = Plan::new(space, &wanted, self.evictable(first.first_ms));
                for victim in &plan.drop {
                    self.cached.remove(&victim.copy);
                }
                if !plan.queue.is_empty() {
                    self.cached.insert(key.to_owned(), self.now_ms);
                }
                wanted = plan.retry;
            }
            false
        }

        fn evictable(&mut self, before_ms: u64) -> Evictable<String> {
            let old = self.cached.iter().filter(|it| *it.1 < before_ms);
            let mut page = Vec::from_iter(old.map(|(key, read_ms)| CachedObject {
                key: key.clone(),
                uid: Uuid::nil(),
                size: 1,
                read_ms: *read_ms,
            }));
            page.sort_by_key(|it| it.read_ms);
            page.truncate(PAGE_LEN);
            let is_pinned = |key: &str| key.split('/').next() == Some(self.pinned);
            let (evictable, later_reads) = self.admission.evictable(page, before_ms, is_pinned);
            self.cached.extend(later_reads);
            evictable
        }
    }

    /// Returns the keys of a dataset, in another order for each epoch.
    fn epoch(dataset: &str, len: usize, number: usize) -> Vec<String> {
        let mut keys = Vec::from_iter((0..len).map(|index| format!("{dataset}/{index}")));
        keys.sort_by_cached_key(|key| id_of(&format!("{number} {key}")));
        keys
    }

    #[test]
    fn shuffled_epochs_over_twice_the_budget_hit_half_and_lru_a_sixth() {
        let (mut cache, mut lru) = (Simulation::default(), VecDeque::new());
        for number in 0..8 {
            let (keys, mut lru_hits) = (epoch("a", 2 * BUDGET, number), 0);
            for key in &keys {
                let position = lru.iter().position(|it| it == key);
                lru_hits += usize::from(position.and_then(|at| lru.remove(at)).is_some());
                lru.push_front(key.clone());
                lru.truncate(BUDGET);
            }
            let (hits, lru_hits) = (cache.read(&keys), lru_hits * 100 / keys.len());
            println!("epoch {number}: {hits} % hits, and {lru_hits} % with LRU");
            assert_eq!(hits, if number == 0 { 0 } else { 50 });
            assert!(lru_hits < 22);
        }
    }

    #[test]
    fn a_scan_displaces_nothing_and_a_new_dataset_replaces_an_unused_one() {
        let mut cache = Simulation::default();
        assert_eq!(cache.read(&epoch("a", BUDGET, 0)), 0);
        assert_eq!(cache.read(&epoch("scan", 10 * BUDGET, 0)), 0);
        assert_eq!(cache.read(&epoch("a", BUDGET, 1)), 100);
        let hits = [0, 1, 2, 3].map(|number| cache.read(&epoch("b", BUDGET, number)));
        assert!(hits[..3] == [0; 3] && hits[3] >= 99, "{hits:?}");
    }

    #[test]
    fn pinned_objects_are_never_victims() {
        let mut cache = Simulation {
            pinned: "a",
            ..Simulation::default()
        };
        cache.read(&epoch("a", BUDGET / 2, 0));
        for dataset in ["b", "c"] {
            let hits = [0, 1, 2, 3].map(|number| cache.read(&epoch(dataset, BUDGET, number)));
            assert_eq!(hits[3], 50);
        }
        assert_eq!(cache.read(&epoch("a", BUDGET / 2, 1)), 100);
    }

    #[test]
    fn ranges_count_once_they_add_up_to_the_size() {
        let mut admission = Admission::default();
        let wanted = [1, 2, 3, 4].map(|ms| admission.miss("big", 25, 100, ms).is_some());
        assert_eq!(wanted, [false, false, false, true]);
        assert!(admission.miss("empty", 0, 0, 5).is_some());
    }
}
