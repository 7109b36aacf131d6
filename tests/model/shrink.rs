//! Catches the failure of a run, and shrinks it to the steps that reproduce it.
//!
//! Each step has its own seed, and picks buckets and keys by their names. It therefore usually
//! behaves the same when other steps are removed.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;
use std::time::{Duration, Instant};

use crate::coverage::Coverage;
use crate::plan::{Plan, setting};
use crate::run::Run;
use crate::support::server::Server;

/// A step that was begun.
#[derive(Debug, Clone)]
pub(crate) struct TakenStep {
    pub(crate) number: u64,
    pub(crate) name: &'static str,
    /// The buckets to which it sent a write. The admin API counts as the bucket `admin`.
    pub(crate) written: BTreeSet<String>,
}

pub(crate) struct Failure {
    plan: Plan,
    /// The line of the assertion, which identifies the failure while it is shrunk.
    location: String,
    message: String,
    taken: Vec<TakenStep>,
    log: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = &self.taken[self.taken.len().saturating_sub(12)..];
        let names: Vec<_> = last.iter().map(|it| it.name).collect();
        writeln!(f, "{}: {}\n{}", self.location, self.message, self.log)?;
        // A scenario has no numbered steps, so no seed reproduces it.
        if self.taken.is_empty() {
            return Ok(());
        }
        writeln!(
            f,
            "after {} steps, the last of them {names:?}",
            self.taken.len()
        )?;
        write!(
            f,
            "repeat: {} cargo test --test model -- --ignored many_seeds",
            self.plan.variables()
        )
    }
}

thread_local! {
    /// Present while this thread catches panics: the location and message of the last one.
    static CAUGHT: RefCell<Option<(String, String)>> = const { RefCell::new(None) };
}

fn catch(work: impl FnOnce()) -> Result<(), (String, String)> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let location = info.location().map(ToString::to_string).unwrap_or_default();
            CAUGHT.with_borrow_mut(|caught| match caught {
                Some(caught) => {
                    *caught = (
                        location,
                        info.payload_as_str().unwrap_or_default().to_owned(),
                    )
                }
                None => print(info),
            });
        }));
    });
    CAUGHT.set(Some(Default::default()));
    let outcome = panic::catch_unwind(AssertUnwindSafe(work));
    let caught = CAUGHT.take().unwrap_or_default();
    outcome.map_err(|_| caught)
}

/// Starts a store and runs `script` on it.
pub(crate) fn attempt(
    plan: &Plan,
    script: impl FnOnce(&mut Run),
) -> Result<Coverage, Box<Failure>> {
    let mut run = Run::prepare(plan.clone(), Server::prepare("model"));
    let outcome = catch(|| {
        run.start();
        script(&mut run);
        run.check_log();
    });
    match outcome {
        Ok(()) => Ok(run.coverage),
        Err((location, message)) => Err(Box::new(Failure {
            log: run.log_end(),
            plan: run.plan,
            location,
            message,
            taken: run.taken,
        })),
    }
}

/// Returns a shorter run with the same failure, or `None` if none is found within
/// `HOLDFAST_MODEL_SHRINK_SECONDS`.
pub(crate) fn shrink(failure: &Failure) -> Option<Box<Failure>> {
    let deadline = Instant::now() + Duration::from_secs(setting("SHRINK_SECONDS").unwrap_or(120));
    let (last, earlier) = failure.taken.split_last()?;
    let mut smallest = None;
    let mut fails = |steps: &[&TakenStep]| {
        if Instant::now() >= deadline {
            return false;
        }
        let only = steps.iter().chain([&last]).map(|it| it.number).collect();
        let plan = Plan {
            only: Some(only),
            ..failure.plan.clone()
        };
        let same = attempt(&plan, Run::take_steps)
            .err()
            .filter(|it| it.location == failure.location);
        same.map(|it| smallest = Some(it)).is_some()
    };
    let mut steps: Vec<&TakenStep> = earlier.iter().collect();
    // Short attempts are the cheapest, and the cause is often recent.
    let mut starts = [2, 16, 128]
        .into_iter()
        .filter_map(|len| steps.len().checked_sub(len));
    if let Some(start) = starts.find(|&start| fails(&steps[start..])) {
        steps.drain(..start);
    }
    // Reads and other buckets rarely matter, and one attempt drops many of them.
    let buckets: BTreeSet<&String> = earlier.iter().flat_map(|it| &it.written).collect();
    for bucket in [None].into_iter().chain(buckets.into_iter().map(Some)) {
        let mut rest = steps.clone();
        rest.retain(|it| bucket.map_or(!it.written.is_empty(), |name| !it.written.contains(name)));
        if rest.len() < steps.len() && fails(&rest) {
            steps = rest;
        }
    }
    minimize(steps, fails);
    smallest
}

/// Removes ever shorter ranges of `items`, as long as the rest `fails`.
fn minimize<T: Copy>(mut items: Vec<T>, mut fails: impl FnMut(&[T]) -> bool) -> Vec<T> {
    let mut len = items.len().div_ceil(2);
    while len > 0 {
        let mut end = items.len();
        while end > 0 {
            let start = end.saturating_sub(len);
            let rest = [&items[..start], &items[end..]].concat();
            if fails(&rest) {
                items = rest;
            }
            end = start;
        }
        len /= 2;
    }
    items
}

#[test]
fn only_the_steps_that_a_failure_needs_are_left() {
    let needed = [0, 17, 18, 999];
    let fails = |steps: &[u64]| needed.iter().all(|it| steps.contains(it));
    assert_eq!(minimize((0..1000).collect(), fails), needed);
}
