//! What clients did and saw, and whether one order of it all explains it.
//!
//! Each key is a register: writes set its ETag or remove it, reads and listings show it. A history is
//! right if every operation can be given a moment between its beginning and its end so that each read
//! shows what the last write before it left (linearizability). What was not answered may have happened at
//! any moment until the store had settled, or not at all. The search is Wing and Gong's with Lowe's memory
//! of states.

use std::collections::{BTreeMap, HashSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// What a key holds: an ETag, or nothing.
pub(super) type Value = Option<String>;

/// What was done to a key, or seen of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Act {
    Write(Value),
    Read(Value),
    /// A conditional write that succeeded: the value that it required, and the one that it wrote.
    Swap(Value, Value),
}

#[derive(Debug, Clone)]
struct Event {
    act: Act,
    began: u64,
    ended: u64,
    is_answered: bool,
}

/// All operations of a run. Time is a counter: what ended before another began has the smaller number.
#[derive(Debug, Default)]
pub(super) struct History {
    clock: AtomicU64,
    keys: Mutex<BTreeMap<String, Vec<Event>>>,
}

impl History {
    /// The next moment.
    pub(super) fn now(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    /// Notes what was answered just now.
    pub(super) fn answered(&self, key: &str, began: u64, act: Act) {
        self.note(key, act, began, self.now(), true);
    }

    /// Notes a write whose outcome nobody knows.
    pub(super) fn unanswered(&self, key: &str, began: u64, value: Value) {
        self.note(key, Act::Write(value), began, u64::MAX, false);
    }

    fn note(&self, key: &str, act: Act, began: u64, ended: u64, is_answered: bool) {
        let mut keys = self.keys.lock().unwrap();
        keys.entry(key.to_owned()).or_default().push(Event {
            act,
            began,
            ended,
            is_answered,
        });
    }

    /// Writes without an answer can't happen any more: those who were to do them are gone, or done.
    pub(super) fn settle(&self) {
        let now = self.now();
        for event in self.keys.lock().unwrap().values_mut().flatten() {
            event.ended = event.ended.min(now);
        }
    }

    /// Fails the test unless the history of each key can be explained. How many events it has.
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

/// An unanswered write whose value nobody saw may as well not have happened. Each would double the search.
fn drop_unobserved(events: &mut Vec<Event>) {
    let observed = events.iter().filter_map(|event| match &event.act {
        Act::Read(value) | Act::Swap(value, _) => Some(value.clone()),
        Act::Write(_) => None,
    });
    let observed: HashSet<Value> = observed.collect();
    events.retain(|it| {
        it.is_answered || matches!(&it.act, Act::Write(value) if observed.contains(value))
    });
}

/// Events that have got their moment, and what the key holds after them.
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

/// Searches for an order of events, which are sorted by their beginning. Without one: the first event that
/// the search never got past.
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
        // What is next began before anything that is left has ended, and did not end before something
        // began that has had its moment.
        let latest = (0..events.len()).rev().find(|&at| state.has(at));
        let latest = latest.map_or(0, |at| events[at].began);
        let may_be_next = |at: &usize| events[*at].began < first_end && events[*at].ended > latest;
        let next: Vec<usize> = left().filter(may_be_next).collect();
        let fits = |at: &usize| match &events[*at].act {
            Act::Read(value) | Act::Swap(value, _) => *value == state.value,
            Act::Write(_) => true,
        };
        // A read that fits has its moment now, unless that would be too late for something else.
        let is_free = |read: usize| next.iter().all(|&at| events[at].ended > events[read].began);
        let is_read = |at: usize| matches!(events[at].act, Act::Read(_));
        let free = next.iter().copied().filter(fits);
        let free = free.clone().find(|&at| is_read(at) && is_free(at));
        let next = free.map_or(next.clone(), |at| vec![at]);
        for at in next.into_iter().filter(fits) {
            let after = match &events[at].act {
                Act::Read(value) | Act::Write(value) | Act::Swap(_, value) => state.with(at, value),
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

    /// `w` and `r` with a value; `w?` is a write without an answer, `new` one that requires an absent key.
    fn explained(events: &[(&str, &str, u64, u64)]) -> bool {
        let events: Vec<Event> = events
            .iter()
            .map(|&(kind, name, began, ended)| Event {
                act: match kind {
                    "r" => Act::Read(value(name)),
                    "new" => Act::Swap(None, value(name)),
                    _ => Act::Write(value(name)),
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
        // Two writes at once, in either order, but in one.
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
