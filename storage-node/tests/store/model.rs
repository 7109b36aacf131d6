//! Runs seeded random operations against a reference model: a map of the acknowledged fragments.
//!
//! The operations are puts, deletes, reads, listings and restarts, with kills and power cuts in the
//! middle of them. Segments are tiny, so that rotation and compaction run constantly.
//! `HOLDFAST_MODEL_SEEDS=1000` runs more seeds. A failure prints its seed, which should be added to
//! `KEPT`.

use std::collections::BTreeMap;

use crate::common::{Lab, drive, run};
use holdfast_storage_node::LocalStore;
use holdfast_storage_node::conformance::Sample;
use holdfast_storage_node::disk::Survival;
use holdfast_types::{Deleted, DriveState, FragmentId, FragmentStore, StoreError};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const SEEDS: u64 = 24;
const STEPS: usize = 250;
/// Seeds that once failed.
const KEPT: &[u64] = &[];

/// Whether a fragment must exist, must not exist, or may do either.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Told {
    There,
    Gone,
    Unknown,
}

struct World {
    seed: u64,
    random: StdRng,
    lab: Lab,
    store: Option<LocalStore>,
    known: BTreeMap<FragmentId, (Sample, Told)>,
}

impl World {
    async fn new(seed: u64) -> Self {
        let mut lab = Lab::new();
        lab.config.segment_bytes = 24 << 10;
        if seed % 2 == 1 {
            lab = Lab::packing_long();
        }
        lab.config.index_changes = [4, 30, 1 << 17][seed as usize % 3];
        let store = Some(lab.open().await);
        let random = StdRng::seed_from_u64(seed);
        Self {
            seed,
            random,
            lab,
            store,
            known: BTreeMap::new(),
        }
    }

    fn store(&self) -> &LocalStore {
        self.store.as_ref().unwrap()
    }

    fn any_known(&mut self) -> Option<Sample> {
        let at = self.random.random_range(0..self.known.len().max(1));
        self.known
            .values()
            .nth(at)
            .map(|(sample, _)| sample.clone())
    }

    fn tell(&mut self, sample: Sample, told: Told) {
        self.known.insert(sample.header.id.clone(), (sample, told));
    }

    async fn step(&mut self) {
        match self.random.random_range(0..100) {
            0..40 => self.put_some().await,
            40..70 => self.delete_one().await,
            70..85 => self.read_one().await,
            85..88 => self.list().await,
            88..94 => {
                let operations = self.random.random_range(0..12);
                self.lab.disk.cut_after(operations);
            }
            94..97 => self.restart(None).await,
            _ => {
                let survival = match self.random.random_range(0..4) {
                    0 => Survival::Nothing,
                    1 => Survival::Everything,
                    _ => Survival::Random(self.random.random()),
                };
                self.restart(Some(survival)).await;
            }
        }
        if self.lab.disk.is_cut() {
            let survival = Survival::Random(self.random.random());
            self.restart(Some(survival)).await;
        }
    }

    async fn put_some(&mut self) {
        let mut samples: Vec<Sample> = (0..self.random.random_range(1..6))
            .map(|_| self.new_sample())
            .collect();
        samples.sort_by(|one, other| one.header.id.cmp(&other.header.id));
        samples.dedup_by(|one, other| one.header.id == other.header.id);
        let puts = samples
            .iter()
            .map(|sample| self.lab.put(self.store(), sample));
        let done = futures::future::join_all(puts).await;
        for (sample, done) in samples.into_iter().zip(done) {
            match done {
                Ok(()) => self.tell(sample, Told::There),
                Err(StoreError::Io { .. } | StoreError::Unavailable { .. }) => {
                    self.tell(sample, Told::Unknown);
                }
                Err(other) => panic!("seed {}: {other}", self.seed),
            }
        }
    }

    fn new_sample(&mut self) -> Sample {
        let layout = ["1+0/4096", "copies:3", "4+2/4096", "2+1/65536"];
        let layout = layout[self.random.random_range(0..layout.len())];
        let len = match self.random.random_range(0..10) {
            0 => self.random.random_range(131_000..800_000),
            1..4 => self.random.random_range(1..40_000),
            _ => self.random.random_range(1..3000),
        };
        let seed = self.random.random();
        // Sometimes reuse the id of a deleted fragment.
        let reused = self.any_known().filter(|_| self.random.random_bool(0.2));
        match reused.filter(|old| self.known[&old.header.id].1 == Told::Gone) {
            Some(old) => Sample::of(old.header.id.blob, layout, len, seed),
            None => Sample::new(layout, len, seed),
        }
    }

    async fn delete_one(&mut self) {
        let Some(sample) = self.any_known() else {
            return;
        };
        let was = self.known[&sample.header.id].1;
        let done = self.store().delete(self.lab.id, &sample.header.id).await;
        let told = match (done, was) {
            (Ok(Deleted::Absent), Told::There) => panic!("seed {}: it was there", self.seed),
            (Ok(Deleted::Removed), Told::Gone) => panic!("seed {}: it was gone", self.seed),
            (Ok(_), _) | (Err(_), Told::Gone) => Told::Gone,
            (Err(StoreError::Io { .. } | StoreError::Unavailable { .. }), _) => Told::Unknown,
            (Err(other), _) => panic!("seed {}: {other}", self.seed),
        };
        self.tell(sample, told);
    }

    async fn read_one(&mut self) {
        let Some(sample) = self.any_known() else {
            return;
        };
        let blocks = sample.header.blocks();
        let first = self.random.random_range(0..blocks);
        let count = self.random.random_range(0..=blocks - first);
        let read = self
            .store()
            .read(self.lab.id, &sample.header, first, count)
            .await;
        let told = self.known[&sample.header.id].1;
        let seed = self.seed;
        match read {
            Ok(read) => {
                let whole = sample.whole();
                let expected = &whole[first as usize..(first + count) as usize];
                assert_eq!(read.blocks, expected, "seed {seed}");
                assert_ne!(told, Told::Gone, "seed {seed}: it is back");
            }
            Err(StoreError::NotFound { .. }) => assert_ne!(told, Told::There, "seed {seed}: lost"),
            Err(StoreError::Io { .. } | StoreError::Unavailable { .. })
                if self.lab.disk.is_cut() => {}
            Err(other) => panic!("seed {seed}: {other}"),
        }
    }

    async fn list(&self) {
        let Ok(listed) = self.store().list(self.lab.id, None, usize::MAX).await else {
            assert!(self.lab.disk.is_cut(), "seed {}", self.seed);
            return;
        };
        for (id, (_, told)) in &self.known {
            let found = listed.binary_search(id).is_ok();
            match told {
                Told::There => assert!(found, "seed {}: {id} is lost", self.seed),
                Told::Gone => assert!(!found, "seed {}: {id} is back", self.seed),
                Told::Unknown => {}
            }
        }
        assert!(
            listed.iter().all(|id| self.known.contains_key(id)),
            "seed {}",
            self.seed
        );
    }

    /// Stops the store, cleanly or not, reopens it, and checks all fragments.
    async fn restart(&mut self, survival: Option<Survival>) {
        if let Some(survival) = survival {
            self.lab.disk.power_cycle(survival);
        } else if self.random.random_bool(0.5) {
            self.lab.disk.kill();
        }
        self.store = None;
        self.lab.disk.kill();
        if self.random.random_bool(0.1) {
            self.lab.forget_checkpoint();
        }
        let store = self.lab.open().await;
        assert_eq!(
            drive(&store).state,
            DriveState::Online,
            "seed {}",
            self.seed
        );
        self.store = Some(store);
        self.list().await;
        for (sample, told) in self.known.clone().into_values() {
            let now = match sample.read(self.store(), self.lab.id).await {
                Ok(read) => {
                    assert_eq!(read, sample.whole(), "seed {}", self.seed);
                    Told::There
                }
                Err(StoreError::NotFound { .. }) => Told::Gone,
                Err(other) => panic!("seed {}: {other}", self.seed),
            };
            assert!(
                told == Told::Unknown || told == now,
                "seed {}: {told:?} {now:?}",
                self.seed
            );
            self.tell(sample, now);
        }
    }
}

#[test]
fn random_stories_agree_with_the_model() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first = setting("HOLDFAST_MODEL_FIRST_SEED", 0);
    let seeds = first..first + setting("HOLDFAST_MODEL_SEEDS", SEEDS);
    for seed in KEPT.iter().copied().chain(seeds) {
        run(async move {
            let mut world = World::new(seed).await;
            for _ in 0..STEPS {
                world.step().await;
            }
            world.restart(Some(Survival::Nothing)).await;
        });
    }
}
