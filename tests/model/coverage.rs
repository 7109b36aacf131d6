//! The operations that runs have sent, and the pairs of features that they have used on one bucket.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use crate::plan::Feature;
use crate::run::Run;
use crate::support::client::Call;

/// Each has a name, a method, a path, and the parameters or header that select it. `stories::operations` of the
/// end-to-end tests compares the file with the router.
static OPERATIONS: LazyLock<Vec<Vec<&str>>> = LazyLock::new(|| {
    let lines = include_str!("operations.txt").lines();
    lines.map(|line| line.split(' ').collect()).collect()
});

#[derive(Debug, Default)]
pub(crate) struct Coverage {
    /// Steps that found nothing to do are not counted.
    pub(crate) steps: u64,
    pub(crate) requests: u64,
    /// Complete conditional writes that were cancelled before their response: without and with an effect.
    pub(crate) interrupted: [u64; 2],
    pub(crate) operations: BTreeSet<&'static str>,
    pairs: BTreeSet<[Feature; 2]>,
}

impl Coverage {
    pub(crate) fn add(&mut self, other: Self) {
        self.steps += other.steps;
        self.requests += other.requests;
        self.interrupted = [0, 1].map(|at| self.interrupted[at] + other.interrupted[at]);
        self.operations.extend(other.operations);
        self.pairs.extend(other.pairs);
    }

    pub(crate) fn missing_operations(&self) -> Vec<&'static str> {
        let names = OPERATIONS.iter().map(|it| it[0]);
        names.filter(|it| !self.operations.contains(it)).collect()
    }

    pub(crate) fn missing_pairs(&self) -> Vec<[Feature; 2]> {
        let pairs = Feature::all().flat_map(|a| Feature::all().map(move |b| [a, b]));
        pairs
            .filter(|it| it[0] < it[1] && !self.pairs.contains(it))
            .collect()
    }
}

impl Run {
    /// Records that a feature has had an effect on a bucket. Forks and imports start with the features of their source.
    pub(crate) fn used(&mut self, bucket: &str, feature: Feature) {
        if self.bucket_mut(bucket).features.insert(feature) {
            let others = self.buckets[bucket].features.iter();
            self.coverage
                .pairs
                .extend(others.map(|&it| [it.min(feature), it.max(feature)]));
        }
    }

    pub(crate) fn used_everywhere(&mut self, feature: Feature) {
        for bucket in self.buckets_where(|it| !it.keys.is_empty()) {
            self.used(&bucket, feature);
        }
    }
}

/// Returns the AWS name of a request's operation.
pub(crate) fn operation(call: &Call) -> &'static str {
    let path = match call.path[1..].split_once('/') {
        _ if call.path == "/" => "/",
        Some(_) => "/bucket/key",
        None => "/bucket",
    };
    let has = |word: &&str| match *word {
        "x-amz-copy-source" => call.headers.iter().any(|it| it.0 == *word),
        _ => call.query.iter().any(|it| it.0 == *word),
    };
    let matching = OPERATIONS
        .iter()
        .filter(|it| it[1] == call.method && it[2] == path && it[3..].iter().all(has));
    matching
        .max_by_key(|it| it.len())
        .expect("the operation is listed")[0]
}
