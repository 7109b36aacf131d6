//! Fuzzes every parser that a client can reach: signatures in headers and queries, routes and
//! headers, documents, framed bodies, browser forms and their policies, preflights, access
//! policies, ACLs, IAM forms and website configurations.
//!
//! A seeded random generator mutates, truncates and splices valid requests, and inserts tokens that
//! often break parsers. A failure prints the target, seed and input, and is reproducible. No input
//! may cause a panic or take long. Each target also checks its own invariant, such as that an
//! altered request or body never passes verification.
//!
//! `HOLDFAST_FUZZ_SECONDS` (default 20, for all targets together) sets the duration, and
//! `HOLDFAST_FUZZ_SEED` (default 1) sets the seed. The fuzzer is not coverage-guided, so it needs
//! no special toolchain.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on says where")]

mod access;
mod bodies;
mod documents;
mod forms;
mod heads;
mod lifecycle;
mod mutate;
mod origins;
mod signing;
mod sigv2;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::{Duration, Instant};

use mutate::Mutator;
use rustix::time::{ClockId, clock_gettime};

/// Number of targets that share the time budget.
const TARGETS: u32 = 16;
/// CPU time limit per input. Exceeding it indicates a superlinear parser, since linear ones need
/// milliseconds.
const SLOWEST: Duration = Duration::from_secs(2);
const MAX_INPUT_LEN: usize = 64 << 10;

/// Returns the thread's CPU time, which does not depend on machine load.
fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

/// Runs a target until its time is used up. `accepted` counts the inputs that parsed. If it were 0,
/// only the target's first check would have been tested.
fn fuzz(name: &str, seeds: &[Vec<u8>], words: &[&str], mut target: impl FnMut(&[u8]) -> bool) {
    let number = |name: &str, default: u64| {
        std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
    };
    let seed = number("HOLDFAST_FUZZ_SEED", 1);
    let time = Duration::from_secs(number("HOLDFAST_FUZZ_SECONDS", 20)) / TARGETS;
    let mut mutator = Mutator::new(seed, seeds, words, MAX_INPUT_LEN);
    let began = Instant::now();
    let (mut inputs, mut accepted, mut slowest) = (0_u64, 0_u64, Duration::ZERO);
    for seed in seeds {
        assert!(
            target(seed),
            "{name}: a valid input: {}",
            seed.escape_ascii()
        );
    }
    while began.elapsed() < time {
        let input = mutator.input();
        let started = cpu_time();
        match catch_unwind(AssertUnwindSafe(|| target(&input))) {
            Ok(good) => accepted += u64::from(good),
            Err(panic) => {
                println!(
                    "{name}, seed {seed}, input {inputs}: {}",
                    input.escape_ascii()
                );
                resume_unwind(panic);
            }
        }
        let took = cpu_time() - started;
        assert!(
            took < SLOWEST,
            "{name}, seed {seed}, input {inputs} took {took:?}"
        );
        slowest = slowest.max(took);
        inputs += 1;
    }
    println!(
        "fuzz {name}: seed {seed}, {inputs} inputs, {accepted} accepted, 0 panics, slowest {slowest:?}"
    );
    assert!(accepted > 0, "{name}: of {inputs} inputs none was accepted");
}
