//! Gathers clients' concurrent lookups into sets, each of which is one statement
//! (`sql/set/shared.rs`).
//!
//! A lookup holds a connection for a round trip, so a gateway 80 ms from the leader could serve
//! only 300 a second. While few lookups run, each has a connection of its own. Further ones join a
//! set, which takes members for a fraction of a round trip and while it waits for a connection.
//! Without that pause the first sets would take all connections together, and later reads would
//! wait a whole round trip.
//!
//! For consistency, a read's statement must be sent after the read began, to a server that was
//! known to lead after that moment. So a read never joins a statement that is already running, even
//! for the same key.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

use super::leader::AbortCause;
use super::{Access, CLOSED, Leader, PooledConnection, Shared};
use crate::engine::requester::Requester;
use crate::engine::{BorrowedConnection, DEADLINE, EngineContext, QueryLimits, Reader};
use crate::error::{MetadataError, Result};
use crate::sql::set::shared::{self, ReadSharing, SharedRead};
use crate::sql::{Connection, RowsWithGeneration};

/// With this many statements running, further lookups join sets.
const MAX_SINGLE_LOOKUPS: usize = 8;

const MAX_MEMBERS: usize = 128;

/// How many sets start during one round trip, which determines how long each accepts members.
/// Together with [`MAX_SINGLE_LOOKUPS`], they use all connections that clients get in a pool of the
/// default size.
const SETS_PER_ROUND_TRIP: u32 = 16;

/// Upper limit on the measured round trip. A longer statement has waited for something other than
/// the network.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(400);

#[derive(Default)]
pub(super) struct ReadSets {
    /// The set that currently accepts members, for each SQL text.
    open: Mutex<HashMap<&'static str, Arc<OpenSet>>>,
    /// Number of running or waiting statements, both single lookups and sets.
    running: AtomicUsize,
    /// Number of members in sets that have no connection yet.
    waiting: AtomicU32,
    /// How long the most recent lookup or set held its connection.
    round_trip_us: AtomicU32,
}

#[derive(Default)]
struct OpenSet {
    members: Mutex<Vec<Member>>,
    full: Notify,
}

struct Member {
    read: SharedRead,
    response: oneshot::Sender<Result<RowsWithGeneration>>,
}

/// Counts as a running statement until it is dropped.
struct RunningStatement(Arc<Shared>);

/// The connection of a lookup that runs outside a set.
struct SingleLookup {
    connection: PooledConnection,
    running: RunningStatement,
    since: Instant,
}

/// Takes the place of a connection for a lookup that joins sets.
struct SetLookup(Arc<Shared>);

impl Shared {
    /// A reader for a client's query whose statements each find a few rows by a key.
    pub(super) async fn lookup(self: &Arc<Self>, requester: &Requester) -> Result<Reader> {
        let sets = &self.read_sets;
        if sets.running.load(Ordering::Relaxed) >= MAX_SINGLE_LOOKUPS
            || !sets.open.lock().is_empty()
        {
            return Ok(Reader {
                // The set's own statement calls the test hook and applies the deadlines.
                engine_context: EngineContext {
                    hook: None,
                    ..self.engine_context.clone()
                },
                bounds: QueryLimits::None,
                borrowed_connection: Box::new(SetLookup(Arc::clone(self))),
            });
        }
        let running = RunningStatement::new(self);
        let (leader, connection) = self.connection(requester).await?;
        Ok(Reader {
            engine_context: self.engine_context.clone(),
            bounds: QueryLimits::Leader(leader, connection.silent()),
            borrowed_connection: Box::new(SingleLookup {
                connection,
                running,
                since: Instant::now(),
            }),
        })
    }

    /// Adds the member to the open set for its SQL text, or starts a new set.
    fn join_read_set(self: &Arc<Self>, member: Member) {
        let (sql, is_mergeable) = (member.read.sql, member.read.is_mergeable());
        let mut open = self.read_sets.open.lock();
        let set = Arc::clone(open.entry(sql).or_insert_with(|| {
            let set = Arc::new(OpenSet::default());
            tokio::spawn(RunningStatement::new(self).run_set(sql, Arc::clone(&set)));
            set
        }));
        let mut members = set.members.lock();
        members.push(member);
        self.read_sets.waiting.fetch_add(1, Ordering::Relaxed);
        if members.len() == MAX_MEMBERS || !is_mergeable {
            open.remove(sql);
            set.full.notify_one();
        }
    }
}

impl ReadSets {
    pub(super) fn waiting_members(&self) -> u32 {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Closes a set, and returns the members that are still waiting.
    fn close(&self, sql: &str, set: &Arc<OpenSet>) -> Vec<Member> {
        let mut open = self.open.lock();
        if open.get(sql).is_some_and(|it| Arc::ptr_eq(it, set)) {
            open.remove(sql);
        }
        let mut members = std::mem::take(&mut *set.members.lock());
        self.waiting
            .fetch_sub(members.len() as u32, Ordering::Relaxed);
        members.retain(|it| !it.response.is_closed());
        members
    }

    fn record_round_trip(&self, since: Instant) {
        let round_trip_us = since.elapsed().min(MAX_ROUND_TRIP).as_micros() as u32;
        self.round_trip_us.store(round_trip_us, Ordering::Relaxed);
    }

    fn pause(&self) -> Duration {
        Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed).into())
            / SETS_PER_ROUND_TRIP
    }
}

impl RunningStatement {
    fn new(shared: &Arc<Shared>) -> Self {
        shared.read_sets.running.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(shared))
    }

    async fn run_set(self, sql: &'static str, set: Arc<OpenSet>) {
        let _ = timeout(self.0.read_sets.pause(), set.full.notified()).await;
        let borrowed = self.0.connection(&Requester::Clients).await;
        let members = self.0.read_sets.close(sql, &set);
        match self.send(borrowed, &members).await {
            // One member's values may have caused the error, so retry each member alone.
            Err(MetadataError::Database(_)) if members.len() > 1 => {
                join_all(members.into_iter().map(|it| self.run_individually(it))).await;
            }
            results => respond(members, results),
        }
    }

    async fn run_individually(&self, member: Member) {
        let (borrowed, members) = (self.0.connection(&Requester::Clients).await, vec![member]);
        let results = self.send(borrowed, &members).await;
        respond(members, results);
    }

    /// Runs the members' lookups as one statement, and returns a result for each.
    async fn send(
        &self,
        borrowed: Result<(Arc<Leader>, PooledConnection)>,
        members: &[Member],
    ) -> Result<Vec<RowsWithGeneration>> {
        let (leader, mut connection) = borrowed?;
        // Check the leader again. Members have joined since it was chosen, and it may have stopped
        // being trusted as the leader before they did.
        let current = self
            .0
            .leader_state
            .leader(Access::Reads, Instant::now() + DEADLINE);
        if !Arc::ptr_eq(&leader, &current.await?) {
            return Err(AbortCause::Replaced.into());
        }
        let reads = Vec::from_iter(members.iter().map(|it| &it.read));
        let mut results = Vec::new();
        if !reads.is_empty() {
            let (bounds, since) = (
                QueryLimits::Leader(leader, connection.silent()),
                Instant::now(),
            );
            let mut tx = self
                .0
                .engine_context
                .tx(Connection::Postgres(&mut connection));
            results = bounds
                .keep(pin!(shared::fetch_all(&mut tx, &reads)))
                .await?;
            self.0.read_sets.record_round_trip(since);
        }
        connection.return_to_pool();
        Ok(results)
    }
}

impl Drop for RunningStatement {
    fn drop(&mut self) {
        self.0.read_sets.running.fetch_sub(1, Ordering::Relaxed);
    }
}

fn respond(members: Vec<Member>, results: Result<Vec<RowsWithGeneration>>) {
    let results = match results {
        Ok(results) => results.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error); members.len()],
    };
    for (member, result) in members.into_iter().zip(results) {
        let _ = member.response.send(result);
    }
}

impl BorrowedConnection for SingleLookup {
    fn connection(&mut self) -> Connection<'_> {
        Connection::Postgres(&mut self.connection)
    }

    fn finish(self: Box<Self>) {
        self.running.0.read_sets.record_round_trip(self.since);
        self.connection.return_to_pool();
    }
}

impl BorrowedConnection for SetLookup {
    fn connection(&mut self) -> Connection<'_> {
        Connection::Shared(self)
    }
}

impl ReadSharing for SetLookup {
    fn fetch(&self, read: SharedRead) -> BoxFuture<'_, Result<RowsWithGeneration>> {
        let (response, result) = oneshot::channel();
        self.0.join_read_set(Member { read, response });
        let closed = |_| Err(MetadataError::Unavailable(CLOSED.to_owned()));
        Box::pin(async move { result.await.unwrap_or_else(closed) })
    }
}
