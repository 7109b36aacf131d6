//! Seeded runs of imports and links between two stores in one process.
//!
//! Clients write to both stores, settings change, requests and responses are lost, and either store
//! is rolled back. No acknowledged write may disappear from both stores unless a client or an
//! operator discarded it. "Verified" and "up to date" must mean that the stores are equal.
//!
//! Fixed seeds always run. `HOLDFAST_SEED` adds others, and `HOLDFAST_LINK_MODEL_SEEDS` sets their
//! number. If that is 1, a failing run is also reduced to the steps that it needs.

#![allow(clippy::unwrap_used, reason = "a failure fails the test")]

macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        match $condition {
            true => {}
            false => return Err(format!($($message)+)),
        }
    };
}

mod oracle;
mod steps;
mod store;
mod world;

use std::collections::BTreeSet;

use steps::{Change, Fault, Kind, Setup, Side, Step};
use world::World;

const FIXED_SEEDS: u64 = 6;

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|it| it.parse().unwrap())
}

/// `kept` are seeds that once failed, or that reach a rare situation.
async fn check(kind: Kind, is_versioned: bool, kept: &[u64]) {
    let (setup, count) = (
        Setup { kind, is_versioned },
        setting("HOLDFAST_LINK_MODEL_SEEDS"),
    );
    let drawn = setting("HOLDFAST_SEED").map_or(0..0, |first| first..first + count.unwrap_or(10));
    let (mut covered, mut failures) = (BTreeSet::new(), Vec::new());
    for seed in (0..FIXED_SEEDS).chain(kept.iter().copied()).chain(drawn) {
        let (mut world, steps) = (World::new(setup).await, steps::draw(setup, seed));
        if let Err(mut failure) = world.play(&steps).await {
            if count == Some(1) {
                failure = shorten(setup, steps, failure).await;
            }
            failures.push(format!("{setup:?}, HOLDFAST_SEED={seed}: {failure}"));
        }
        println!(
            "{setup:?} seed {seed} reached {:?}",
            &world.covered - &covered
        );
        covered.append(&mut world.covered);
        if failures.len() == 6 {
            break;
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    let missed = &expected(setup) - &covered;
    assert!(missed.is_empty(), "no seed reached {missed:?}");
}

fn expected(setup: Setup) -> BTreeSet<String> {
    let mut on_each_side = vec!["Put", "Delete", "Tag", "RollBack", "Resolve"];
    let mut others = Vec::new();
    if setup.is_versioned {
        on_each_side.extend(["DeleteVersion", "Hold(true)", "Retain"]);
    }
    if setup.imports() {
        others.extend(["Verified", "Differs", "ChangedByte"]);
    }
    if setup.kind != Kind::Import {
        others.extend(["up to date", "LostRequest", "LostResponse"]);
    }
    let sided = on_each_side
        .iter()
        .flat_map(|it| [format!("{it} Here"), format!("{it} There")]);
    sided.chain(others.into_iter().map(str::to_owned)).collect()
}

/// Removes each step that is not needed to reproduce the failure.
async fn shorten(setup: Setup, mut steps: Vec<Step>, mut failure: String) -> String {
    for index in (0..steps.len()).rev() {
        let mut fewer = steps.clone();
        if fewer.remove(index) != Step::Start
            && let Err(shorter) = World::new(setup).await.play(&fewer).await
            && shorter.split([':', '\n']).next() == failure.split([':', '\n']).next()
        {
            (steps, failure) = (fewer, shorter);
        }
    }
    failure
}

#[tokio::test]
async fn link_without_versions() {
    check(Kind::Link, false, &[]).await;
}

#[tokio::test]
async fn link_with_versions() {
    check(Kind::Link, true, &[6]).await;
}

#[tokio::test]
async fn link_to_a_holdfast() {
    check(Kind::Replicas, true, &[156]).await;
}

#[tokio::test]
async fn a_tag_after_a_lost_response_is_no_conflict() {
    let steps = [
        Step::Start,
        Step::Arm("a", Fault::LostResponse),
        Step::Compare,
        Step::Client(Side::Here, "a", Change::Put),
        Step::Send,
        Step::Client(Side::Here, "a", Change::Tag),
    ];
    let setup = Setup {
        kind: Kind::Replicas,
        is_versioned: true,
    };
    World::new(setup).await.play(&steps).await.unwrap();
}

#[tokio::test]
async fn a_key_that_the_destination_had_before_the_rule_is_reported() {
    let steps = [Step::Client(Side::There, "a", Change::Put), Step::Start];
    let setup = Setup {
        kind: Kind::Link,
        is_versioned: false,
    };
    World::new(setup).await.play(&steps).await.unwrap();
}

#[tokio::test]
async fn tags_survive_a_rollback_of_the_source() {
    let [put, tag] = [Change::Put, Change::Tag].map(|it| Step::Client(Side::There, "a", it));
    let sync = Step::Sync {
        deep: true,
        delete: true,
        switched: false,
    };
    let (backup, roll_back) = (Step::Backup(Side::There), Step::RollBack(Side::There));
    let setup = Setup {
        kind: Kind::Import,
        is_versioned: true,
    };
    for steps in [
        &[put, backup, tag, Step::Start, sync, roll_back][..],
        &[
            put,
            tag,
            Step::Start,
            sync,
            backup,
            tag,
            put,
            sync,
            roll_back,
        ],
    ] {
        World::new(setup).await.play(steps).await.unwrap();
    }
}

#[tokio::test]
async fn clients_that_move_once_see_one_store_and_cause_no_conflict() {
    let first = setting("HOLDFAST_SEED").unwrap_or(0);
    for seed in first..first + setting("HOLDFAST_LINK_MODEL_SEEDS").unwrap_or(8) {
        let setup = Setup {
            kind: [Kind::Import, Kind::Mirror][seed as usize % 2],
            is_versioned: seed % 4 >= 2,
        };
        if let Err(failure) = World::new(setup)
            .await
            .play_move(&steps::draw_move(seed))
            .await
        {
            panic!("{setup:?}, HOLDFAST_SEED={seed}: {failure}");
        }
    }
}

#[tokio::test]
async fn import_without_versions() {
    check(Kind::Import, false, &[]).await;
}

#[tokio::test]
async fn import_with_versions() {
    check(Kind::Import, true, &[34]).await;
}

#[tokio::test]
async fn mirror_without_versions() {
    check(Kind::Mirror, false, &[9, 14]).await;
}

#[tokio::test]
async fn mirror_with_versions() {
    check(Kind::Mirror, true, &[6, 8, 9, 22, 270_109]).await;
}
