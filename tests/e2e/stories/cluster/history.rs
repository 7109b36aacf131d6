//! Records client operations and checks that the history is linearizable.
//!
//! Each key is a register: writes set or remove its ETag, and reads and listings observe it. A
//! history is linearizable if each operation can be assigned an instant between its start and end,
//! such that each read returns the value of the last preceding write. A write without a response
//! may have taken effect at any time until the store settled, or never. The search is Wing and
//! Gong's algorithm with Lowe's memoization of states.

use std::collections::{BTreeMap, HashSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// The value of a key: its ETag, or `None` if it is absent.
pub(super) type Value = Option<String>;

/// An operation on a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeyOperation {
    Write(Value),
    Read(Value),
    /// A conditional write that succeeded: the value that it required, and the one that it wrote.
    Swap(Value, Value),
}

#[derive(Debug, Clone)]
struct Event {
    act: KeyOperation,
    began: u64,
    ended: u64,
    is_answered: bool,
}

/// All operations of a run, with logical timestamps from a shared counter.
#[derive(Debug, Default)]
pub(super) struct History {
    clock: AtomicU64,
    keys: Mutex<BTreeMap<String, Vec<Event>>>,
}

impl History {
    /// Returns the next logical timestamp.
    pub(super) fn now(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    /// Records an operation whose response just arrived.
    pub(super) fn record_response(&self, key: &str, began: u64, act: KeyOperation) {
        self.note(key, act, began, self.now(), true);
    }

    /// Records a write with an unknown outcome.
    pub(super) fn unanswered(&self, key: &str, began: u64, value: Value) {
        self.note(key, KeyOperation::Write(value), began, u64::MAX, false);
    }

    fn note(&self, key: &str, act: KeyOperation, began: u64, ended: u64, is_answered: bool) {
        let mut keys = self.keys.lock().unwrap();
        keys.entry(key.to_owned()).or_default().push(Event {
            act,
            began,
            ended,
            is_answered,
        });
    }

    /// Declares that writes without a response can no longer take effect, because their processes
    /// have exited or finished them.
    pub(super) fn settle(&self) {
        let now = self.now();
        for event in self.keys.lock().unwrap().values_mut().flatten() {
            event.ended = event.ended.min(now);
        }
    }

    /// Fails the test unless each key's history is linearizable. Returns the number of events.
    pub(super) fn check(&self) -> usize {
        let mut keys = self.keys.lock().unwrap();
        for (key, events) in keys.iter_mut() {
            drop_unobserved(events);
            events.sort_by_key(|event| event.began);
            if let Err(at) = explain(events) {
                let near = &events[at.saturating_sub(12)..events.len().min(at + 4)];
                panic!("{key}: nothing explains what was seen from event {at} on: {near:#?}");
            }
        }
        keys.values().map(Vec::len).sum()
    }
}

/// Drops the writes without a response whose value was never observed. They need not have happened,
/// and each would double the search.
fn drop_unobserved(events: &mut Vec<Event>) {
    let observed = events.iter().filter_map(|event| match &event.act {
        KeyOperation::Read(value) | KeyOperation::Swap(value, _) => Some(value.clone()),
        KeyOperation::Write(_) => None,
    });
    let observed: HashSet<Value> = observed.collect();
    events.retain(|it| {
        it.is_answered || matches!(&it.act, KeyOperation::Write(value) if observed.contains(value))
    });
}

/// A search state: the events linearized so far, and the key's value after them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    done: Vec<u64>,
    value: Value,
}

impl State {
    fn has(&self, at: usize) -> bool {
        self.done[at / 64] & (1 << (at % 64)) != 0
    }

    fn with(&self, at: usize, value: &Value) -> Self {
        let mut next = self.clone();
        next.done[at / 64] |= 1 << (at % 64);
        next.value.clone_from(value);
        next
    }
}

/// Searches for a linearization of `events`, which are sorted by start time. On failure, returns
/// the first event that the search never got past.
fn explain(events: &[Event]) -> Result<(), usize> {
    let mut open = vec![State {
        done: vec![0; events.len().div_ceil(64)],
        value: None,
    }];
    let mut met = HashSet::new();
    let mut furthest = 0;
    while let Some(state) = open.pop() {
        let left = || (0..events.len()).filter(|&at| !state.has(at));
        let due = left().filter(|&at| events[at].is_answered);
        let Some(first_end) = due.clone().map(|at| events[at].ended).min() else {
            return Ok(());
        };
        furthest = furthest.max(due.min().unwrap_or_default());
        // The next event must start before any remaining event ends, and must end after every
        // linearized event started.
        let latest = (0..events.len()).rev().find(|&at| state.has(at));
        let latest = latest.map_or(0, |at| events[at].began);
        let may_be_next = |at: &usize| events[*at].began < first_end && events[*at].ended > latest;
        let next: Vec<usize> = left().filter(may_be_next).collect();
        let fits = |at: &usize| match &events[*at].act {
            KeyOperation::Read(value) | KeyOperation::Swap(value, _) => *value == state.value,
            KeyOperation::Write(_) => true,
        };
        // Linearize a matching read immediately, unless that would rule out another candidate.
        let is_free = |read: usize| next.iter().all(|&at| events[at].ended > events[read].began);
        let is_read = |at: usize| matches!(events[at].act, KeyOperation::Read(_));
        let free = next.iter().copied().filter(fits);
        let free = free.clone().find(|&at| is_read(at) && is_free(at));
        let next = free.map_or(next.clone(), |at| vec![at]);
        for at in next.into_iter().filter(fits) {
            let after = match &events[at].act {
                KeyOperation::Read(value)
                | KeyOperation::Write(value)
                | KeyOperation::Swap(_, value) => state.with(at, value),
            };
            if met.insert(after.clone()) {
                open.push(after);
            }
        }
    }
    Err(furthest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(name: &str) -> Value {
        (!name.is_empty()).then(|| name.to_owned())
    }

    /// Checks a history of writes (`w`) and reads (`r`). `w?` is a write without a response, and
    /// `new` requires an absent key.
    fn explained(events: &[(&str, &str, u64, u64)]) -> bool {
        let events: Vec<Event> = events
            .iter()
            .map(|&(kind, name, began, ended)| Event {
                act: match kind {
                    "r" => KeyOperation::Read(value(name)),
                    "new" => KeyOperation::Swap(None, value(name)),
                    _ => KeyOperation::Write(value(name)),
                },
                began,
                ended,
                is_answered: kind != "w?",
            })
            .collect();
        explain(&events).is_ok()
    }

    #[test]
    fn a_history_is_right_if_one_order_explains_it() {
        assert!(explained(&[
            ("w", "a", 0, 1),
            ("r", "a", 2, 3),
            ("w", "", 4, 5),
            ("r", "", 6, 7)
        ]));
        // Two concurrent writes may take effect in either order, but all reads must agree on it.
        assert!(explained(&[
            ("w", "a", 0, 9),
            ("w", "b", 1, 8),
            ("r", "b", 10, 11)
        ]));
        assert!(!explained(&[
            ("w", "a", 0, 9),
            ("w", "b", 1, 8),
            ("r", "b", 10, 11),
            ("r", "a", 12, 13)
        ]));
        assert!(
            !explained(&[("w", "a", 0, 1), ("r", "", 2, 3)]),
            "a lost write"
        );
        assert!(
            !explained(&[("w", "a", 0, 1), ("w", "b", 2, 3), ("r", "a", 4, 5)]),
            "a stale read"
        );
    }

    #[test]
    fn two_writes_with_the_same_condition_can_not_both_succeed() {
        let (first, second) = (("new", "a", 0, 8), ("new", "b", 1, 9));
        assert!(!explained(&[first, second]));
        assert!(explained(&[first, second, ("w", "", 2, 3)]));
    }

    #[test]
    fn what_was_not_answered_may_have_happened_until_all_had_settled() {
        let (first, ghost) = (("w", "a", 0, 1), ("w?", "b", 2, 10));
        assert!(explained(&[
            first,
            ghost,
            ("r", "a", 4, 5),
            ("r", "b", 6, 7)
        ]));
        assert!(explained(&[first, ghost, ("r", "a", 11, 12)]));
        assert!(!explained(&[
            first,
            ghost,
            ("r", "a", 11, 12),
            ("r", "b", 13, 14)
        ]));
        assert!(!explained(&[
            first,
            ghost,
            ("r", "b", 4, 5),
            ("r", "a", 6, 7)
        ]));
    }
}
