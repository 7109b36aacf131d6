//! All kinds of steps, and how often a run takes them.

use std::collections::BTreeSet;

use self::Rate::{PerRun, Weight};
use crate::plan::Feature::{
    self, Cancellations, Concurrency, Drains, DriveFaults, Forks, Groups, Imports, KeyRotations,
    Lifecycle, Links, Locks, Multipart, Quotas, Reencodes, Regions, Restarts, Rollbacks, Sessions,
    Snapshots, Versions,
};
use crate::plan::Plan;
use crate::run::Run;
use crate::shrink::TakenStep;
use crate::support::random::Random;

#[derive(Clone, Copy)]
enum Rate {
    /// Its relative weight, out of a total of about a thousand.
    Weight(usize),
    /// A fixed count per run, for expensive steps. A short run still has them, and they don't
    /// dominate a long one.
    PerRun(u64),
}

struct Kind {
    name: &'static str,
    take: fn(&mut Run),
    rate: Rate,
    needs: &'static [Feature],
}

macro_rules! kinds {
    ($($name:ident: $rate:expr, $needs:expr;)+) => {
        &[$(Kind { name: stringify!($name), take: Run::$name, rate: $rate, needs: &$needs }),+]
    };
}

const KINDS: &[Kind] = kinds! {
    put: Weight(160), [];
    get: Weight(200), [];
    delete: Weight(80), [];
    delete_old_version: Weight(45), [];
    delete_batch: Weight(20), [];
    copy: Weight(62), [];
    rename: Weight(25), [];
    edge: Weight(70), [];
    list: Weight(60), [];
    form: Weight(12), [];
    compare_key: Weight(15), [];
    bucket_operations: Weight(12), [];
    configurations: Weight(15), [];
    multipart: Weight(100), [Multipart];
    versioning: Weight(10), [Versions];
    locks: Weight(50), [Locks];
    quota: Weight(10), [Quotas];
    group: Weight(70), [Groups];
    snapshot: Weight(10), [Snapshots];
    diff: Weight(6), [Snapshots];
    restore: Weight(1), [Snapshots];
    fork: Weight(1), [Forks];
    session: Weight(15), [Sessions];
    cancel: Weight(20), [Cancellations];
    write_concurrently: Weight(25), [Concurrency];
    read_expiring: Weight(10), [Lifecycle];
    share: PerRun(30), [];
    compare_bucket: PerRun(2), [];
    lifecycle: PerRun(2), [Lifecycle];
    transition: PerRun(1), [Lifecycle];
    restore: PerRun(2), [Snapshots];
    change_feed: PerRun(1), [Snapshots];
    fork: PerRun(4), [Forks];
    import: PerRun(3), [Imports];
    link: PerRun(3), [Links];
    restart: PerRun(1), [Restarts];
    kill_under_load: PerRun(1), [Restarts, Snapshots];
    roll_back: PerRun(1), [Rollbacks];
    drain: PerRun(1), [Drains];
    reencode: PerRun(1), [Reencodes];
    rotate_keys: PerRun(1), [KeyRotations];
    drive_fault: PerRun(24), [DriveFaults];
    compare_regions: PerRun(3), [Regions];
    break_spools: PerRun(1), [Regions];
    hold_parts: PerRun(1), [Regions, Multipart];
    pin: PerRun(1), [Regions];
    lose_region: PerRun(1), [Regions];
};

/// The kind and the seed of each step.
fn draw(plan: &Plan) -> Vec<(&'static Kind, u64)> {
    let mut random = Random::new(plan.seed);
    let (mut common, mut rare) = (Vec::new(), Vec::new());
    for kind in KINDS
        .iter()
        .filter(|it| it.needs.iter().all(|it| plan.has(*it)))
    {
        match kind.rate {
            Weight(weight) => common.extend(vec![kind; weight]),
            PerRun(count) => rare.extend((0..count).map(|_| kind)),
        }
    }
    let mut kinds: Vec<&Kind> = (rare.len() as u64..plan.steps)
        .map(|_| *random.pick(&common))
        .collect();
    for kind in rare {
        // The first steps fill the buckets, and most steps should see both regions.
        let len = kinds.len() as u64;
        let (earliest, latest) = match kind.name {
            "lose_region" => (len * 3 / 4, len),
            "break_spools" | "hold_parts" | "pin" => (len / 10, len * 2 / 3),
            _ => (len / 10, len),
        };
        kinds.insert(random.between(earliest, latest) as usize, kind);
    }
    kinds
        .into_iter()
        .map(|kind| (kind, random.next()))
        .collect()
}

impl Run {
    pub(crate) fn take_steps(&mut self) {
        for (kind, seed) in draw(&self.plan) {
            self.take(kind.name, seed, kind.take);
        }
        if self.plan.sends_every_operation && self.plan.only.is_none() {
            self.send_missing_operations();
        }
        self.take("finish", 0, Self::finish);
    }

    fn take(&mut self, name: &'static str, seed: u64, step: fn(&mut Self)) {
        self.step += 1;
        let (number, requests) = (self.step, self.coverage.requests);
        if self
            .plan
            .only
            .as_ref()
            .is_some_and(|it| !it.contains(&number))
        {
            return;
        }
        self.note(format!("step {number}: {name}"));
        self.taken.push(TakenStep {
            number,
            name,
            written: BTreeSet::new(),
        });
        self.settle_in_time();
        (self.random, self.routing) = (Random::new(seed), Random::new(!seed));
        step(self);
        self.compare_refused();
        self.coverage.steps += u64::from(self.coverage.requests > requests);
    }

    /// Sends `count` random client requests within a longer step, to `bucket` or to any bucket.
    pub(crate) fn traffic(&mut self, bucket: Option<&str>, count: u64) {
        let mut steps: Vec<fn(&mut Self)> = vec![
            Self::put,
            Self::put,
            Self::get,
            Self::delete,
            Self::copy,
            Self::rename,
            Self::tags,
        ];
        if self.plan.has(Groups) {
            steps.push(Self::group);
        }
        if self.plan.has(Multipart) {
            steps.push(Self::multipart);
        }
        self.focus = bucket.map(str::to_owned);
        let mut seeds = Random::new(self.random.next());
        for _ in 0..count {
            self.random = Random::new(seeds.next());
            seeds.pick(&steps)(self);
            self.compare_refused();
            self.extend_trail();
        }
        (self.focus, self.random) = (None, seeds);
    }

    /// Sends the operations that the run has missed. Random steps alone would need thousands of
    /// tries for the rarest.
    fn send_missing_operations(&mut self) {
        self.settle();
        for _ in 0..6000 {
            let missing = self.coverage.missing_operations();
            if missing.is_empty() {
                return;
            }
            let name = *self.random.pick(&missing);
            let has = |words: &[&str]| words.iter().any(|word| name.contains(word));
            match name {
                "CreateBucket" | "DeleteBucket" | "GetBucketLocation" | "HeadBucket"
                | "ListBuckets" => self.bucket_operations(),
                "DeleteBucketPolicy" | "PutBucketAcl" | "PutBucketPolicy" => self.share(),
                "PutBucketReplication" | "DeleteBucketReplication" => self.link(),
                "ListChanges" => self.change_feed(),
                "DeleteObjects" => self.delete_batch(),
                "PostObject" => self.form(),
                "CreatePin" | "ListPins" | "DeletePin" => self.pin(),
                _ if self.random.percent(10) => self.traffic(None, 1),
                _ if has(&["ObjectTagging", "PartCopy", "GetObjects", "Attributes"]) => self.edge(),
                _ if has(&["Retention", "LegalHold", "ObjectLock"]) => self.locks(),
                _ if has(&["Upload", "Parts"]) => self.multipart(),
                _ if has(&["Group"]) => self.group(),
                _ if has(&["Snapshot"]) => self.snapshot(),
                _ if has(&["Lifecycle"]) => {
                    self.lifecycle();
                    self.settle();
                }
                _ if has(&["Versioning"]) => self.versioning(),
                _ if has(&["Bucket", "AccessBlock", "Acl"]) => self.configurations(),
                _ => self.list(),
            }
        }
        panic!("no step sent {:?}", self.coverage.missing_operations());
    }
}
