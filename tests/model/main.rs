//! The reference model: seeded random steps on the real binary, compared with a store that is a few maps in memory.
//!
//! A seed draws a [`Plan`]: a set of features and a list of [`steps`]. All features act on the same buckets and keys.
//! [`s3`] has the ordinary requests, [`features`] the rest of what clients do, and [`operators`] the actions on a store.
//! A failure is [shrunk](shrink), and prints the variables that repeat it.

use holdfast_test_support as support;

mod campaign;
mod cleanup;
mod coverage;
mod draws;
mod faults;
mod features;
mod operators;
mod outcome;
mod plan;
mod reference;
mod requests;
mod run;
mod s3;
mod scenarios;
mod shrink;
mod steps;

use campaign::{check, seeds};
use plan::{Feature, Plan, setting};
use support::cluster::ZONES;

#[test]
fn the_store_answers_as_the_model_does() {
    let mut plans: Vec<Plan> = seeds(1, 3).map(|seed| Plan::draw(seed, 600)).collect();
    if let [first, _, ..] = &mut plans[..] {
        first.features.extend(Feature::drawn());
        first.sends_every_operation = true;
    }
    check(plans);
}

#[test]
#[ignore = "long: use tests/run"]
fn drive_faults_change_no_answer() {
    check(seeds(1001, 2).map(|seed| Plan::draw(seed, 300).with([Feature::DriveFaults])));
}

#[test]
#[ignore = "long: use tests/run"]
fn f19_every_kind_of_request_works_without_a_zone() {
    check(seeds(1, 1).map(|seed| Plan {
        features: Feature::OF_CLIENTS.into(),
        lost_zone: Some(ZONES[(seed % 3) as usize]),
        sends_every_operation: true,
        ..Plan::draw(seed, 300)
    }));
}

/// The first seed has all features, in two regions. Further seeds add the pairs that shared no bucket by chance.
#[test]
#[ignore = "long: use tests/run"]
fn every_pair_of_features_is_combined() {
    let first = setting("FIRST_SEED").unwrap_or(1);
    let mut coverage = check([Plan::draw(first, 1500).with(Feature::all())]);
    for seed in (first + 1..).take(40) {
        let missing = coverage.missing_pairs();
        if !missing.is_empty() {
            coverage.add(check([Plan::draw(seed, 1500).with(missing.concat())]));
        }
    }
    let missing = coverage.missing_pairs();
    assert!(missing.is_empty(), "never combined: {missing:?}");
}

#[test]
#[ignore = "runs as many seeds as HOLDFAST_MODEL_SEEDS says"]
fn many_seeds() {
    check(seeds(1, 1).map(|seed| {
        let faults = (seed % 23 == 0).then_some(Feature::DriveFaults);
        Plan::draw(seed, 5000).with(faults).with_overrides()
    }));
}
