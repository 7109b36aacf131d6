//! The window of one webhook's events from the oldest unfinished one to the last one read from the
//! change log. It tracks which events may be posted now, and how far delivery is complete.
//!
//! Events are kept in log order. Events of one object key are posted one after another, and events
//! of different keys are independent. A finished event stays in the window until all earlier ones
//! are done, because the durable position is a single cursor. After a crash, every event after the
//! cursor is posted again.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use holdfast_metadata::model::{BucketId, ChangeCursor};
use holdfast_types::mutant::{self, Mutant};
use tokio::time::Instant;

use super::target::Message;

/// A bucket and a key in it.
pub(super) type KeyName = (BucketId, Arc<[u8]>);

/// The position of an event, counted from the creation of the window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Slot(u64);

/// An event that was built from a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Event {
    /// The change's position in the log.
    pub(super) cursor: ChangeCursor,
    /// The S3 name of the event.
    pub(super) name: &'static str,
    /// The bucket's name.
    pub(super) bucket_name: String,
    /// The message to post.
    pub(super) message: Message,
    /// When the change happened.
    pub(super) at_ms: u64,
}

/// The events between the completed position in the log and the read position.
#[derive(Debug)]
pub(super) struct Window {
    /// The events in log order. The first is not done.
    entries: VecDeque<Entry>,
    /// The slot of the first entry.
    first: u64,
    /// Each key's unfinished slots, in order. Only the first may be posted.
    keys: HashMap<KeyName, VecDeque<Slot>>,
    /// Each key's first event, unless it is in flight, ordered by when it may be posted.
    ready: BTreeSet<(Instant, Slot)>,
    /// A key whose events are held back while one of its dead letters (events that were set aside)
    /// is posted again.
    held: Option<HeldKey>,
    /// How far the log was read.
    read_to: ChangeCursor,
}

#[derive(Debug)]
struct HeldKey {
    key: KeyName,
    /// The key's first event and its due time. `None` if that event is in flight or the key has no
    /// event.
    first: Option<(Instant, Slot)>,
}

#[derive(Debug)]
struct Entry {
    /// The log position just before this event. The saved cursor can't pass it until the event is
    /// done.
    before: ChangeCursor,
    /// The event, until it is done.
    waiting: Option<PendingEvent>,
}

#[derive(Debug)]
struct PendingEvent {
    key: KeyName,
    event: Arc<Event>,
    tries: u32,
    first_refused: Option<Instant>,
}

/// The failed attempts to post an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FailedAttempts {
    /// Number of failed attempts.
    pub(super) tries: u32,
    /// The time of the first failure.
    pub(super) since: Instant,
}

impl Window {
    /// Creates an empty window that begins after `cursor`.
    pub(super) fn new(cursor: ChangeCursor) -> Self {
        Self {
            entries: VecDeque::new(),
            first: 0,
            keys: HashMap::new(),
            ready: BTreeSet::new(),
            held: None,
            read_to: cursor,
        }
    }

    /// Returns the number of events that are unfinished or follow an unfinished one.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the cursor after which to read next.
    pub(super) const fn read_to(&self) -> ChangeCursor {
        self.read_to
    }

    /// Returns the cursor up to which all events are done.
    pub(super) fn done_to(&self) -> ChangeCursor {
        if mutant::active(Mutant::CursorFirst) {
            return self.read_to;
        }
        self.entries
            .front()
            .map_or(self.read_to, |entry| entry.before)
    }

    /// The oldest event that is not done.
    pub(super) fn oldest(&self) -> Option<&Event> {
        let waiting = self.entries.front()?.waiting.as_ref()?;
        Some(&waiting.event)
    }

    /// Skips a row that causes no event.
    pub(super) fn pass(&mut self, cursor: ChangeCursor) {
        self.read_to = cursor;
    }

    /// Adds an event that was read from the log.
    pub(super) fn push(&mut self, key: KeyName, event: Event, now: Instant) {
        let slot = Slot(self.first + self.entries.len() as u64);
        let before = std::mem::replace(&mut self.read_to, event.cursor);
        let queue = self.keys.entry(key.clone()).or_default();
        queue.push_back(slot);
        if queue.len() == 1 {
            self.make_ready(&key, Some((now, slot)));
        }
        self.entries.push_back(Entry {
            before,
            waiting: Some(PendingEvent {
                key,
                event: Arc::new(event),
                tries: 0,
                first_refused: None,
            }),
        });
    }

    /// Returns the earliest time at which a ready event may be posted.
    pub(super) fn next_at(&self) -> Option<Instant> {
        self.ready.first().map(|(at, _)| *at)
    }

    /// Takes an event that may be posted now. No other event of its key is returned until `done` or
    /// `schedule_retry` is called.
    pub(super) fn take(&mut self, now: Instant) -> Option<(Slot, Arc<Event>)> {
        let (at, slot) = *self.ready.first()?;
        if at > now {
            return None;
        }
        self.ready.pop_first();
        let event = Arc::clone(&self.waiting(slot)?.event);
        Some((slot, event))
    }

    /// The event's key.
    pub(super) fn key(&self, slot: Slot) -> Option<&KeyName> {
        let entry = self.entries.get(self.index(slot)?)?;
        Some(&entry.waiting.as_ref()?.key)
    }

    /// Holds back the events of this key until `release`. Only one key can be held at a time.
    pub(super) fn hold(&mut self, key: KeyName) {
        self.release();
        let first = self.keys.get(&key).and_then(|queue| queue.front());
        let first = first.and_then(|slot| self.ready.iter().find(|(_, one)| one == slot));
        let first = first.copied();
        if let Some(first) = first {
            self.ready.remove(&first);
        }
        self.held = Some(HeldKey { key, first });
    }

    /// Returns whether the held key has no event in flight.
    pub(super) fn is_free(&self) -> bool {
        let is_free = |held: &HeldKey| held.first.is_some() || !self.keys.contains_key(&held.key);
        self.held.as_ref().is_none_or(is_free)
    }

    /// Lets the events of the held key continue.
    pub(super) fn release(&mut self) {
        let held = self.held.take();
        self.ready.extend(held.and_then(|held| held.first));
    }

    /// Schedules a key's first event, unless the key is held.
    fn make_ready(&mut self, key: &KeyName, first: Option<(Instant, Slot)>) {
        match &mut self.held {
            Some(held) if held.key == *key => held.first = first,
            _ => self.ready.extend(first),
        }
    }

    /// Records a failed attempt, and returns the event's failures so far.
    pub(super) fn refused(&mut self, slot: Slot, now: Instant) -> Option<FailedAttempts> {
        let waiting = self.waiting(slot)?;
        waiting.tries = waiting.tries.saturating_add(1);
        Some(FailedAttempts {
            tries: waiting.tries,
            since: *waiting.first_refused.get_or_insert(now),
        })
    }

    /// Schedules a retry of the event at `at` or later.
    pub(super) fn schedule_retry(&mut self, slot: Slot, at: Instant) {
        if let Some(key) = self.key(slot).cloned() {
            self.make_ready(&key, Some((at, slot)));
        }
    }

    /// Cancels the event's scheduled retry.
    pub(super) fn drop_retry(&mut self, slot: Slot) {
        self.ready.retain(|(_, waiting)| *waiting != slot);
        if let Some(held) = &mut self.held {
            held.first.take_if(|(_, waiting)| *waiting == slot);
        }
    }

    /// Marks the event as acknowledged or stored as a dead letter, and schedules its key's next
    /// event.
    pub(super) fn done(&mut self, slot: Slot, now: Instant) {
        let Some(entry) = self.index(slot).and_then(|at| self.entries.get_mut(at)) else {
            return;
        };
        let Some(waiting) = entry.waiting.take() else {
            return;
        };
        if let Some(queue) = self.keys.get_mut(&waiting.key) {
            queue.pop_front();
            let next = queue.front().map(|next| (now, *next));
            if next.is_none() {
                self.keys.remove(&waiting.key);
            }
            self.make_ready(&waiting.key, next);
        }
        while self
            .entries
            .front()
            .is_some_and(|entry| entry.waiting.is_none())
        {
            self.entries.pop_front();
            self.first += 1;
        }
    }

    fn index(&self, slot: Slot) -> Option<usize> {
        usize::try_from(slot.0.checked_sub(self.first)?).ok()
    }

    fn waiting(&mut self, slot: Slot) -> Option<&mut PendingEvent> {
        let at = self.index(slot)?;
        self.entries.get_mut(at)?.waiting.as_mut()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(number: u64) -> ChangeCursor {
        ChangeCursor {
            transaction: 0,
            number,
        }
    }

    fn push(window: &mut Window, number: u64, key: &str, now: Instant) {
        let event = Event {
            cursor: at(number),
            name: "s3:ObjectCreated:Put",
            bucket_name: "b".to_owned(),
            message: Message {
                id: String::new(),
                key: key.to_owned(),
                body: format!("{key}{number}"),
            },
            at_ms: number,
        };
        window.push((BucketId(1), key.as_bytes().into()), event, now);
    }

    fn take(window: &mut Window, now: Instant) -> Option<(Slot, String)> {
        let (slot, event) = window.take(now)?;
        Some((slot, event.message.body.clone()))
    }

    #[tokio::test(start_paused = true)]
    async fn events_are_ordered_per_key_and_the_cursor_waits_for_all_keys() {
        let now = Instant::now();
        let mut window = Window::new(at(10));
        push(&mut window, 11, "a", now);
        push(&mut window, 12, "b", now);
        window.pass(at(13));
        push(&mut window, 14, "a", now);
        window.pass(at(15));
        assert_eq!((window.read_to(), window.done_to()), (at(15), at(10)));

        let (a1, body) = take(&mut window, now).unwrap();
        assert_eq!(body, "a11");
        let (b1, body) = take(&mut window, now).unwrap();
        assert_eq!(body, "b12");
        assert_eq!(take(&mut window, now), None, "a14 waits for a11");
        window.done(b1, now);
        assert_eq!(window.done_to(), at(10), "a11 is not done");
        assert_eq!(take(&mut window, now), None);

        let refusals = window.refused(a1, now).unwrap();
        assert_eq!((refusals.tries, refusals.since), (1, now));
        let later = now + Duration::from_secs(1);
        window.schedule_retry(a1, later);
        assert_eq!(window.next_at(), Some(later));
        assert_eq!(take(&mut window, now), None);
        let (again, body) = take(&mut window, later).unwrap();
        assert_eq!((again, body.as_str()), (a1, "a11"));
        let refusals = window.refused(a1, later).unwrap();
        assert_eq!((refusals.tries, refusals.since), (2, now));
        assert_eq!(window.oldest().unwrap().at_ms, 11);

        window.done(a1, later);
        assert_eq!(window.done_to(), at(13), "b12 is done, and 13 was nothing");
        let (a2, body) = take(&mut window, later).unwrap();
        assert_eq!(body, "a14");
        window.done(a2, later);
        assert_eq!(window.done_to(), at(15));
        assert_eq!((window.len(), window.next_at()), (0, None));
        assert!(window.keys.is_empty(), "nothing is kept of keys");
        window.done(a2, later);
        window.schedule_retry(a1, later);
        assert_eq!(window.next_at(), None, "late words mean nothing");
    }

    #[tokio::test(start_paused = true)]
    async fn holding_a_key_blocks_only_its_events() {
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        let key = |name: &str| (BucketId(1), name.as_bytes().into());
        let mut window = Window::new(at(10));
        push(&mut window, 11, "a", now);
        push(&mut window, 12, "b", now);
        push(&mut window, 13, "a", now);
        let (a1, _) = take(&mut window, now).unwrap();
        window.hold(key("a"));
        assert!(!window.is_free(), "a11 is under way");
        let (b1, body) = take(&mut window, now).unwrap();
        assert_eq!(body, "b12");
        window.schedule_retry(a1, later);
        assert!(window.is_free());
        assert_eq!(take(&mut window, later), None, "a is held");
        window.release();
        assert_eq!(take(&mut window, now), None, "a11 keeps its time");
        let (a1, body) = take(&mut window, later).unwrap();
        assert_eq!(body, "a11");

        window.hold(key("a"));
        window.done(a1, later);
        assert!(window.is_free());
        assert_eq!(take(&mut window, later), None, "a13 waits");
        window.release();
        let (a2, body) = take(&mut window, later).unwrap();
        assert_eq!(body, "a13");
        window.hold(key("a"));
        window.schedule_retry(a2, later);
        window.drop_retry(a2);
        window.done(a2, later);
        assert!(window.is_free(), "there is none of it");
        push(&mut window, 14, "a", later);
        assert!(window.is_free());
        assert_eq!(
            take(&mut window, later),
            None,
            "nor is what comes meanwhile"
        );
        window.release();
        let (a3, body) = take(&mut window, later).unwrap();
        assert_eq!(body, "a14");

        window.done(b1, later);
        window.done(a3, later);
        assert_eq!(window.done_to(), at(14));
        window.hold(key("c"));
        assert!(window.is_free(), "a key of which nothing is known");
        window.release();
        assert_eq!((window.len(), window.next_at()), (0, None));
    }
}
