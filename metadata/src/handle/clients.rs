//! Creates the metadata handles for clients' requests, whose load must not delay the process's own
//! work.

use holdfast_types::caller::Caller;
use tokio_util::sync::CancellationToken;

use super::Metadata;
use crate::engine::Engine;
use crate::engine::postgres::{Access, PostgresEngine};
use crate::engine::requester::Requester;
use crate::objects::write_order::RequestTimer;

impl Metadata {
    /// A handle that uses only the clients' share of PostgreSQL's connections. Dropping the future
    /// of one of its commands rolls that command back, unless its commit has begun.
    #[must_use]
    pub fn for_clients(&self) -> Self {
        Self {
            requester: Requester::Clients,
            ..self.clone()
        }
    }

    /// Ties a handle from [`Self::for_clients`] to one request: once `disconnected` is cancelled,
    /// commands whose commit has not begun fail with `Abandoned`. Other handles are unaffected.
    /// With a `timer`, a delayed write fails with `Overtaken` if a later one has changed its key.
    /// The commands of different `caller`s take turns in the database's queue.
    #[must_use]
    pub fn for_request(
        &self,
        caller: Caller,
        disconnected: CancellationToken,
        timer: Option<RequestTimer>,
    ) -> Self {
        Self {
            timer,
            requester: self.requester.for_request(disconnected, caller),
            ..self.clone()
        }
    }

    /// False while clients' queries wait too long for PostgreSQL. A new request should then be
    /// refused before it does any work.
    pub fn admits_read(&self) -> bool {
        self.admits(Access::Reads)
    }

    /// Like `admits_read`, for a request that also sends commands.
    pub fn admits_write(&self) -> bool {
        self.admits(Access::Writes) && self.admits(Access::Reads)
    }

    /// Whether a conditional PUT should skip checking its condition before it stores its data. The
    /// commit checks the condition anyway.
    ///
    /// That is the case if the leader is in another region, the PUT would now get its own
    /// transaction, and no write condition has failed recently. The early check then costs a long
    /// round trip, and is unlikely to save other writes any delay.
    pub fn should_skip_early_condition_check(&self) -> bool {
        let engine = self.inner.engine.with_servers();
        engine.is_some_and(PostgresEngine::should_skip_early_condition_check)
    }

    /// Records that a write's condition has failed, so that conditions are checked early for a
    /// while. Clients may be polling a lock file with conditional PUTs. Those should fail before
    /// they queue for the key's lock, where they would delay the lock file's owner.
    pub fn note_refused_condition(&self) {
        if let Some(engine) = self.inner.engine.with_servers() {
            engine.note_refused_condition();
        }
    }

    fn admits(&self, access: Access) -> bool {
        match &self.inner.engine {
            // SQLite's queue is bounded, and its commit groups grow with the load.
            Engine::Sqlite(_) => true,
            Engine::Postgres(engine) => engine.admits(access),
        }
    }
}
