//! Runs many plans, continues after failures, and prints the totals.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::thread;

use crate::coverage::Coverage;
use crate::plan::{Plan, setting};
use crate::run::Run;
use crate::shrink::{attempt, shrink};

#[derive(Default)]
struct Totals {
    coverage: Coverage,
    steps_by_backend: BTreeMap<String, u64>,
    failures: Vec<String>,
}

/// Returns this range of seeds, unless environment variables override it.
pub(crate) fn seeds(first: u64, count: u64) -> Range<u64> {
    let first = setting("FIRST_SEED").unwrap_or(first);
    first..first + setting("SEEDS").unwrap_or(count)
}

/// Runs all plans, each on its own store, and then fails if any failed.
pub(crate) fn check(plans: impl IntoIterator<Item = Plan, IntoIter: Send>) -> Coverage {
    let (plans, totals) = (Mutex::new(plans.into_iter()), Mutex::default());
    let next = || plans.lock().unwrap().next();
    thread::scope(|scope| {
        // A run spends most of its time waiting for background workers.
        for _ in 0..setting("THREADS").unwrap_or(4) {
            scope.spawn(|| std::iter::from_fn(next).for_each(|plan| run(&plan, &totals)));
        }
    });
    let Totals {
        coverage,
        steps_by_backend,
        failures,
    } = totals.into_inner().unwrap();
    let [undone, committed] = coverage.interrupted;
    println!("interrupted writes: {undone} had no effect, {committed} were committed");
    println!("steps of the seeds that passed: {steps_by_backend:?}");
    println!(
        "pairs of features never combined: {:?}",
        coverage.missing_pairs()
    );
    // The runner shows only the panic of a failed test.
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    coverage
}

fn run(plan: &Plan, totals: &Mutex<Totals>) {
    let (seed, backend) = (plan.seed, plan.backend());
    match attempt(plan, Run::take_steps) {
        Ok(coverage) => {
            let Coverage {
                steps, requests, ..
            } = coverage;
            println!(
                "seed {seed} passed on {backend}: {steps} steps, {requests} requests, {:?}",
                plan.features
            );
            let mut totals = totals.lock().unwrap();
            *totals.steps_by_backend.entry(backend).or_default() += steps;
            totals.coverage.add(coverage);
        }
        Err(failure) => {
            let report = format!("seed {seed} FAILED on {backend}: {failure}");
            println!("{report}");
            totals.lock().unwrap().failures.push(report);
            if let Some(shrunk) = shrink(&failure) {
                println!("seed {seed} shrunk: {shrunk}");
            }
        }
    }
}
