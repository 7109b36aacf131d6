//! One webhook's delivery loop: reads the change log into a window of pending events, posts those
//! that are ready, and saves its cursor.
//!
//! The loop may be cancelled at any await. The cursor advances only after the acknowledgements, so
//! unfinished events are posted again.
//!
//! There are two kinds of failure:
//!
//! - A refusal of one event blocks only that event's key. Eventually the event becomes a *dead
//!   letter*: it is stored for an operator, and delivery continues without it.
//! - A failure of the target pauses all keys. The target is then probed with one event at a time
//!   until it accepts one. An event that failed in this way becomes a dead letter only if the
//!   target has since accepted other events, which shows that the event is the cause. At a broker
//!   it never does, because there one partition can fail while others work.
//!
//! Dead letters that an operator retries are posted alongside the events: see [`letters`].

mod letters;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::MetadataError;
use holdfast_metadata::events::{
    DeadLetter, DeadLetterRetry, EventFormat, Notifications, TestMessage, webhook_consumer,
};
use holdfast_metadata::model::{BucketId, Change, ChangeCursor};
use holdfast_types::Clock;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::letters::DeadLetterState;
use super::event::{RecordFields, name, rule_for, test_message};
use super::log::{Log, SavedState};
use super::status::StatusCell;
use super::target::{PostOutcome, Refusal, Target};
use super::window::{Event, Slot, Window};
use super::{CommonEventFields, minio};
use crate::worker::RETRY;

/// The state of one webhook's delivery loop.
pub(super) struct Delivery<L> {
    log: Arc<L>,
    target: Arc<dyn Target>,
    common_fields: Arc<CommonEventFields>,
    status_cell: Arc<StatusCell>,
    clock: Arc<dyn Clock>,
    window: Window,
    /// The cursor that was last saved.
    saved: ChangeCursor,
    save_at: Instant,
    /// The time of the next save if nothing was posted since the last one.
    idle_save_at: Instant,
    has_posted_since_save: bool,
    read_at: Instant,
    next_check_at: Instant,
    /// Whether more rows may be ready to read.
    has_more_rows: bool,
    /// A cache of the buckets' notification rules, by the number that a change records for them.
    /// The rules with a given number never change.
    rules: HashMap<u64, Option<Arc<Notifications>>>,
    posts: JoinSet<(Post, Instant, PostOutcome)>,
    in_flight: usize,
    message: TestMessageState,
    letters: DeadLetterState,
    breaker: Breaker,
    last_accepted_at: Option<Instant>,
    /// Nothing is posted while this is true.
    paused: watch::Receiver<bool>,
    refusal_timeout: Duration,
    format: EventFormat,
    is_broker: bool,
}

/// The context that a delivery gets from its worker.
pub(super) struct DeliveryContext {
    pub(super) common_fields: Arc<CommonEventFields>,
    pub(super) status_cell: Arc<StatusCell>,
    pub(super) clock: Arc<dyn Clock>,
    /// Whether an operator paused all deliveries.
    pub(super) paused: watch::Receiver<bool>,
    /// How long an event may be refused before it becomes a dead letter.
    pub(super) refusal_timeout: Duration,
    pub(super) format: EventFormat,
    pub(super) is_broker: bool,
}

/// The subject of a POST.
enum Post {
    Event(Slot, Arc<Event>),
    Message(TestMessage),
    Letter(DeadLetterRetry),
}

/// The state of test messages, which are posted one at a time alongside the events.
struct TestMessageState {
    in_flight: bool,
    tries: u32,
    next_check_at: Instant,
}

/// A circuit breaker that pauses posting while the target fails.
#[derive(Debug, Clone, Copy)]
struct Breaker {
    /// The limit on posts in flight while the target works.
    max_in_flight: usize,
    failures: u32,
    /// Nothing is posted before this time.
    open_until: Instant,
    /// When the breaker last opened. Failures of posts that began earlier are not counted again.
    opened_at: Instant,
}

impl Breaker {
    /// Records a failure. `wait` is the target's `Retry-After`.
    fn failed(&mut self, began: Instant, now: Instant, wait: Option<Duration>) {
        let requested = now + wait.unwrap_or_default().min(MAX_RETRY_AFTER);
        self.open_until = self.open_until.max(requested);
        if self.failures > 0 && began < self.opened_at {
            return;
        }
        self.failures = self.failures.saturating_add(1);
        self.opened_at = now;
        self.open_until = requested.max(now + RETRY.pause(self.failures));
    }

    /// Returns the number of posts that may be in flight now.
    fn limit(&self, now: Instant) -> usize {
        match self.failures {
            0 => self.max_in_flight,
            _ if now < self.open_until => 0,
            _ => 1,
        }
    }
}

impl<L: Log> Delivery<L> {
    pub(super) fn new(
        log: Arc<L>,
        target: Arc<dyn Target>,
        context: DeliveryContext,
        begin: SavedState,
    ) -> Self {
        let now = Instant::now();
        let DeliveryContext {
            common_fields,
            status_cell,
            clock,
            paused,
            refusal_timeout,
            format,
            is_broker,
        } = context;
        status_cell.count_letters(begin.letters);
        Self {
            log,
            target,
            common_fields,
            status_cell,
            clock,
            window: Window::new(begin.cursor),
            saved: begin.cursor,
            save_at: now,
            idle_save_at: now,
            has_posted_since_save: false,
            read_at: now,
            next_check_at: now,
            has_more_rows: true,
            rules: HashMap::new(),
            posts: JoinSet::new(),
            in_flight: 0,
            message: TestMessageState {
                in_flight: false,
                tries: 0,
                next_check_at: now,
            },
            letters: DeadLetterState::new(begin.letters, now),
            breaker: Breaker {
                max_in_flight: match is_broker {
                    true => MAX_IN_FLIGHT_AT_BROKER,
                    false => MAX_IN_FLIGHT,
                },
                failures: 0,
                open_until: now,
                opened_at: now,
            },
            last_accepted_at: None,
            paused,
            refusal_timeout,
            format,
            is_broker,
        }
    }

    /// Delivers until it is dropped.
    pub(super) async fn run(mut self) {
        let mut failures = 0;
        loop {
            match self.run_once().await {
                Ok(()) => failures = 0,
                Err(error) => {
                    failures += 1;
                    if failures == 1 {
                        let webhook = self.log.webhook();
                        tracing::warn!(
                            webhook,
                            "webhook delivery is waiting for the metadata: {error}"
                        );
                    }
                    tokio::time::sleep(RETRY.pause(failures)).await;
                }
            }
        }
    }

    /// Does all work that is ready, and then waits for a response or a timer.
    async fn run_once(&mut self) -> Result<(), MetadataError> {
        self.read().await?;
        self.post_test_message().await?;
        self.post_dead_letter().await?;
        self.post();
        self.save().await?;
        self.update_status().await?;
        let next = self.next_wake_at();
        let outcome = tokio::select! {
            Some(joined) = self.posts.join_next() => Some(joined),
            () = tokio::time::sleep_until(next) => None,
            Ok(()) = self.paused.changed() => {
                if !self.is_paused() {
                    // Resuming overrides an earlier `Retry-After`.
                    self.breaker.open_until = Instant::now();
                }
                None
            }
        };
        let Some(joined) = outcome else {
            return Ok(());
        };
        let (post, began, outcome) = match joined {
            Ok(done) => done,
            // A panic in a post is a bug, and its event is lost to this delivery. Panic too, so
            // that a new delivery posts the event again from the saved cursor.
            Err(died) => std::panic::resume_unwind(died.into_panic()),
        };
        match post {
            Post::Event(slot, event) => {
                self.handle_event_response(slot, &event, began, outcome)
                    .await
            }
            Post::Message(message) => self.handle_message_response(&message, outcome).await,
            Post::Letter(requested) => self.handle_letter_response(requested, began, outcome).await,
        }
    }

    fn is_paused(&self) -> bool {
        *self.paused.borrow()
    }

    /// Returns the number of posts that may be in flight now.
    fn limit(&self, now: Instant) -> usize {
        if self.is_paused() {
            0
        } else {
            self.breaker.limit(now)
        }
    }

    /// Returns when an item that is ready at `ready` can be posted. Returns `None` if it must wait
    /// for a resume or a response.
    fn postable_at(&self, ready: Instant, now: Instant) -> Option<Instant> {
        if self.is_paused() {
            return None;
        }
        match self.breaker.limit(now) {
            0 => Some(ready.max(self.breaker.open_until)),
            limit => (self.in_flight < limit).then_some(ready),
        }
    }

    fn next_wake_at(&self) -> Instant {
        let now = Instant::now();
        if !self.log.may_post() {
            // Wait until the lease is renewed or this delivery is cancelled.
            return now + READ_EVERY;
        }
        let mut next = self.next_check_at;
        if !self.is_paused() && !self.message.in_flight {
            next = next.min(self.message.next_check_at);
        }
        if self.window.len() < WINDOW {
            next = next.min(if self.has_more_rows {
                now
            } else {
                self.read_at
            });
        }
        if let Some(due) = self.save_due() {
            next = next.min(due);
        }
        for ready in [self.window.next_at(), self.letters.next_wake_at()] {
            if let Some(at) = ready.and_then(|ready| self.postable_at(ready, now)) {
                next = next.min(at);
            }
        }
        next
    }

    /// Reads more changes, if the window has space.
    async fn read(&mut self) -> Result<(), MetadataError> {
        let now = Instant::now();
        if self.window.len() >= WINDOW || (!self.has_more_rows && now < self.read_at) {
            return Ok(());
        }
        let changes = self.log.changes(self.window.read_to(), PAGE).await?;
        self.has_more_rows = changes.len() == PAGE;
        for change in &changes {
            self.add_to_window(change, &changes).await?;
        }
        self.read_at = Instant::now() + READ_EVERY;
        Ok(())
    }

    async fn add_to_window(
        &mut self,
        change: &Change,
        page: &[Change],
    ) -> Result<(), MetadataError> {
        let event = self.event_of(change, page).await?;
        match event {
            None => self.window.pass(change.cursor),
            Some(event) => {
                let key = (change.bucket, change.key.as_slice().into());
                self.window.push(key, event, Instant::now());
            }
        }
        Ok(())
    }

    /// Returns the event for a change, if a rule matches. If an access policy denies the event to
    /// the rule's author, the event becomes a dead letter instead.
    async fn event_of(
        &mut self,
        change: &Change,
        page: &[Change],
    ) -> Result<Option<Event>, MetadataError> {
        if change.notification == 0 {
            return Ok(None);
        }
        let rules = match self.rules.get(&change.notification) {
            Some(known) => known.clone(),
            None => {
                let found = self.log.rules(change.notification).await?;
                if self.rules.len() >= MAX_CACHED_RULES {
                    self.rules.clear();
                }
                self.rules.insert(change.notification, found.clone());
                found
            }
        };
        let found = rules.as_deref().and_then(|notifications| {
            let rule = rule_for(notifications, self.log.number(), change, self.format)?;
            Some((&notifications.bucket_name, rule, name(change.event)?))
        });
        let Some((bucket_name, rule, name)) = found else {
            return Ok(None);
        };
        let has_attributes = self.format == EventFormat::Minio
            && rule.has_author_rights
            && minio::has_content(change);
        let attributes = match &rule.author {
            Some(author) if has_attributes => {
                self.log
                    .attributes(author, bucket_name, change, page)
                    .await?
            }
            _ => None,
        };
        let fields = RecordFields::new(&self.common_fields, change, bucket_name, rule);
        let event = Event {
            cursor: change.cursor,
            name,
            bucket_name: bucket_name.clone(),
            message: fields.message(self.format, attributes.as_ref()),
            at_ms: change.at_ms,
        };
        if let Some(author) = &rule.author
            && let Some(reason) = self.log.denial(author, bucket_name, change).await?
        {
            self.store_letter((change.bucket, &change.key), &event, reason)
                .await?;
            return Ok(None);
        }
        Ok(Some(event))
    }

    /// Posts the events that are ready, up to the concurrency limit.
    fn post(&mut self) {
        let now = Instant::now();
        if !self.log.may_post() {
            return;
        }
        while self.in_flight < self.limit(now) {
            let Some((slot, event)) = self.window.take(now) else {
                return;
            };
            self.in_flight += 1;
            let target = Arc::clone(&self.target);
            self.posts.spawn(async move {
                let outcome = target.post(&event.message).await;
                (Post::Event(slot, event), now, outcome)
            });
        }
    }

    async fn handle_event_response(
        &mut self,
        slot: Slot,
        event: &Event,
        began: Instant,
        outcome: PostOutcome,
    ) -> Result<(), MetadataError> {
        self.in_flight -= 1;
        let now = Instant::now();
        let (refusal, is_poison) = match outcome {
            PostOutcome::Taken => {
                self.breaker.failures = 0;
                self.last_accepted_at = Some(now);
                self.has_posted_since_save = true;
                self.window.done(slot, now);
                self.status_cell.sent(self.clock.now_ms());
                return Ok(());
            }
            PostOutcome::Poison(refusal) => {
                // The target responds, so it may accept other events.
                self.breaker.failures = 0;
                (refusal, true)
            }
            PostOutcome::Failing(refusal, wait) => {
                self.breaker.failed(began, now, wait);
                (refusal, false)
            }
        };
        if is_poison {
            self.status_cell.refused(&refusal.0);
        } else {
            self.status_cell.failed(&refusal.0, self.clock.now_ms());
        }
        let Some(refusals) = self.window.refused(slot, now) else {
            return Ok(());
        };
        let accepts_others = self
            .last_accepted_at
            .is_some_and(|taken| taken > refusals.since);
        let has_timed_out = now.duration_since(refusals.since) >= self.refusal_timeout;
        // Schedule a retry first, in case the event does not become a dead letter.
        self.window
            .schedule_retry(slot, now + RETRY.pause(refusals.tries));
        if has_timed_out && (is_poison || (accepts_others && !self.is_broker)) {
            self.store_dead_letter(slot, event, &refusal).await?;
        }
        Ok(())
    }

    /// Stores an event as a dead letter, and continues without it.
    async fn store_dead_letter(
        &mut self,
        slot: Slot,
        event: &Event,
        refusal: &Refusal,
    ) -> Result<(), MetadataError> {
        let Some((bucket, key)) = self.window.key(slot).cloned() else {
            return Ok(());
        };
        self.store_letter((bucket, &key), event, refusal.to_string())
            .await?;
        tracing::error!(
            webhook = self.log.webhook(),
            bucket = event.bucket_name,
            event = event.name,
            "moved an event to the dead letters after repeated refusals: {refusal}"
        );
        self.window.drop_retry(slot);
        self.window.done(slot, Instant::now());
        Ok(())
    }

    async fn store_letter(
        &mut self,
        (bucket, key): (BucketId, &[u8]),
        event: &Event,
        reason: String,
    ) -> Result<(), MetadataError> {
        let letter = DeadLetter {
            webhook: webhook_consumer(self.log.webhook(), self.log.number()),
            cursor: event.cursor,
            bucket,
            bucket_name: event.bucket_name.clone(),
            key: key.to_vec(),
            event: event.name.to_owned(),
            body: event.message.body.clone(),
            reason,
            at_ms: self.clock.now_ms(),
            asked_ms: None,
        };
        self.log.store_dead_letter(letter).await?;
        self.status_cell.change(|status| status.parked += 1);
        self.letters.increment_count();
        self.status_cell.count_letters(self.letters.count());
        self.has_posted_since_save = true;
        Ok(())
    }

    /// Saves the cursor if that is due, so that there is no commit for each event.
    async fn save(&mut self) -> Result<(), MetadataError> {
        let now = Instant::now();
        if self.save_due().is_none_or(|due| now < due) {
            return Ok(());
        }
        let done_to = self.window.done_to();
        self.save_at = now + SAVE_EVERY;
        self.idle_save_at = now + IDLE_SAVE_EVERY;
        self.log.pass(done_to).await?;
        self.saved = done_to;
        self.has_posted_since_save = false;
        Ok(())
    }

    fn save_due(&self) -> Option<Instant> {
        let due = if self.has_posted_since_save {
            self.save_at
        } else {
            self.idle_save_at
        };
        (self.window.done_to() > self.saved).then_some(due)
    }

    async fn post_test_message(&mut self) -> Result<(), MetadataError> {
        let now = Instant::now();
        if self.is_paused()
            || self.message.in_flight
            || now < self.message.next_check_at
            || !self.log.may_post()
        {
            return Ok(());
        }
        self.message.next_check_at = now + MESSAGES_EVERY;
        let Some(message) = self.log.message().await? else {
            return Ok(());
        };
        if self.format == EventFormat::Minio {
            // MinIO announces no rules, so its receivers don't expect this message.
            self.message.next_check_at = now;
            return self.log.drop_message(message.number).await;
        }
        self.message.in_flight = true;
        let target = Arc::clone(&self.target);
        self.posts.spawn(async move {
            let outcome = target.post(&test_message(&message, EventFormat::Aws)).await;
            (Post::Message(message), now, outcome)
        });
        Ok(())
    }

    /// Handles the response to a test message. A message that is refused, or is a day old, is
    /// dropped, because nothing waits for it.
    async fn handle_message_response(
        &mut self,
        message: &TestMessage,
        outcome: PostOutcome,
    ) -> Result<(), MetadataError> {
        self.message.in_flight = false;
        let now_ms = self.clock.now_ms();
        let is_old = now_ms.saturating_sub(message.at_ms) > TEST_MESSAGE_TTL_MS;
        if let PostOutcome::Poison(refusal) | PostOutcome::Failing(refusal, _) = &outcome {
            self.status_cell.failed(&refusal.0, now_ms);
        }
        if let PostOutcome::Failing(_, wait) = outcome
            && !is_old
        {
            self.message.tries = self.message.tries.saturating_add(1);
            let wait = wait.unwrap_or_default().min(MAX_RETRY_AFTER);
            self.message.next_check_at = Instant::now() + wait.max(RETRY.pause(self.message.tries));
            return Ok(());
        }
        self.message.tries = 0;
        self.message.next_check_at = Instant::now();
        if outcome == PostOutcome::Taken {
            self.status_cell
                .change(|status| status.failing_since_ms = None);
        }
        self.log.drop_message(message.number).await
    }

    /// Updates the status for operators, at most every `STATUS_EVERY`.
    async fn update_status(&mut self) -> Result<(), MetadataError> {
        let now = Instant::now();
        if now < self.next_check_at {
            return Ok(());
        }
        self.next_check_at = now + STATUS_EVERY;
        let backlog = self
            .log
            .backlog(self.window.read_to(), MAX_COUNTED_ROWS)
            .await?;
        // If the last read reached the end of the log and old rows still remain, an open
        // transaction is hiding them from the reader.
        let has_read_all = !self.has_more_rows && self.window.len() < WINDOW;
        let is_old = |at_ms: &u64| self.clock.now_ms().saturating_sub(*at_ms) > BLOCKED_AFTER_MS;
        let blocked_since_ms = backlog.oldest_ms.filter(is_old).filter(|_| has_read_all);
        let letters = self.log.letter_count().await?;
        self.letters.set_count(letters);
        self.status_cell.count_letters(letters);
        let skipped = self.log.consumer().await?.map_or(0, |one| one.skipped);
        let oldest = self.window.oldest().map(|event| event.at_ms);
        let waiting = self.window.len() as u64 + backlog.changes;
        self.status_cell.change(|status| {
            status.backlog = waiting;
            status.backlog_is_more = backlog.more;
            status.oldest_unsent_ms = oldest.or(backlog.oldest_ms);
            status.skipped = skipped;
            if blocked_since_ms.is_some() && status.blocked_since_ms.is_none() {
                tracing::warn!(
                    webhook = status.name,
                    "events are blocked by an open transaction in the metadata database: find it \
                     in pg_stat_activity or pg_prepared_xacts"
                );
            }
            status.blocked_since_ms = blocked_since_ms;
        });
        Ok(())
    }
}

/// Maximum number of events that are read ahead, plus at most one page. It limits a dead target's
/// memory use to a few megabytes, and how far other keys can run ahead of a refused event.
const WINDOW: usize = 1000;
/// Rows of the log per read.
const PAGE: usize = 250;
/// Maximum number of keys with an event in flight.
const MAX_IN_FLIGHT: usize = 32;
/// The same for a broker, whose posts share connections and batches.
const MAX_IN_FLIGHT_AT_BROKER: usize = 512;
/// The longest `Retry-After` that is honoured. A longer one is shortened to this.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);
/// Maximum number of cached rule sets.
const MAX_CACHED_RULES: usize = 1000;
/// Interval between polls of the change log.
const READ_EVERY: Duration = Duration::from_millis(250);
/// Interval between saves of the cursor. After a crash, the events of the last interval are posted
/// again, and so are all events after the oldest unacknowledged one.
const SAVE_EVERY: Duration = Duration::from_millis(200);
/// Interval between saves while nothing was posted. A crash would repeat nothing then, and each
/// save is a commit.
const IDLE_SAVE_EVERY: Duration = Duration::from_secs(5);
/// Interval between polls for test messages.
const MESSAGES_EVERY: Duration = Duration::from_secs(1);
/// How long a test message is retried: a day.
const TEST_MESSAGE_TTL_MS: u64 = 24 * 3600 * 1000;
/// Maximum age of the status that operators see.
const STATUS_EVERY: Duration = Duration::from_secs(2);
/// Age at which unread rows are reported as blocked. It exceeds the duration of a request's
/// transaction.
const BLOCKED_AFTER_MS: u64 = 5000;
/// Maximum number of rows that are counted for the backlog beyond the window.
const MAX_COUNTED_ROWS: usize = 10_000;

#[cfg(test)]
mod tests;
