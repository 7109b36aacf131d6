//! A submitted command and the channel on which its caller waits for the result.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::oneshot;

use super::requester::Requester;
use crate::cluster::lease::commands::LeaseTerm;
use crate::engine::apply::{Apply, SetKey};
use crate::error::{MetadataError, Result};
use crate::identity::context::cache::Assumption;
use crate::model::{BucketId, OpId};
use crate::objects::authorized_target::AuthorizedTarget;
use crate::sql::{Purpose, Tx};

/// A type-erased command that an engine runs.
#[async_trait]
pub(super) trait Job: Send {
    /// Applies the command and stores its result.
    async fn apply(&mut self, tx: &mut Tx<'_>) -> Result<()>;

    /// Sends the stored result to the caller, after the group has committed.
    fn committed(&mut self);

    /// Reports that the command was not committed, and never will be. The engine must have proof of that.
    fn failed(&mut self, error: MetadataError);

    /// Reports that the outcome is [unknown](super::commits). Dropping the job does the same.
    fn unknown(&mut self);

    /// Stores an error instead of applying the command. The caller receives it once the group has
    /// committed.
    fn refuse(&mut self, error: MetadataError);

    fn requester(&self) -> &Requester;

    /// Returns the keys in whose queues the command waits. See [`Apply::locked_keys`].
    fn queued_keys(&self) -> Vec<(Option<BucketId>, &[u8])>;

    /// See [`crate::objects::write_order::WriteOrder::exclude_queue_time`].
    fn exclude_queue_time(&mut self, time: Duration);

    /// See [`Apply::set_key`].
    fn set_key(&self) -> Option<SetKey>;

    /// See [`Apply::op`].
    fn op(&self) -> Option<OpId>;

    /// See [`Apply::stores`].
    fn stores(&self) -> bool;

    /// See [`Apply::MAY_CHANGE_SETTINGS`].
    fn may_change_settings(&self) -> bool;

    /// See [`Apply::BUFFERS_WRITES`]. Applies only to client commands, whose lock waits are
    /// bounded. A long lock wait would be mistaken for a commit that no standby confirms.
    fn buffers_writes(&self) -> bool;
}

/// See [`Job`].
pub(super) struct Pending<C: Apply> {
    command: C,
    requester: Requester,
    pin: AuthorizedTarget,
    assumption: Option<Arc<Assumption>>,
    term: Option<LeaseTerm>,
    outcome: Option<Result<C::Outcome>>,
    waiting: Option<oneshot::Sender<Result<C::Outcome>>>,
}

impl<C: Apply> Pending<C> {
    /// Returns the job and the receiver for its result.
    pub(super) fn new(
        command: C,
        term: Option<LeaseTerm>,
    ) -> (Self, oneshot::Receiver<Result<C::Outcome>>) {
        let (sender, receiver) = oneshot::channel();
        let pending = Self {
            command,
            requester: Requester::Process,
            pin: AuthorizedTarget::default(),
            assumption: None,
            term,
            outcome: None,
            waiting: Some(sender),
        };
        (pending, receiver)
    }

    pub(super) fn requested_by(mut self, requester: Requester) -> Self {
        self.requester = requester;
        self
    }

    pub(super) const fn pinned(mut self, pin: AuthorizedTarget) -> Self {
        self.pin = pin;
        self
    }

    pub(super) fn assuming(mut self, assumption: Option<Arc<Assumption>>) -> Self {
        self.assumption = assumption;
        self
    }

    fn answer(&mut self, outcome: Result<C::Outcome>) {
        if let Some(waiting) = self.waiting.take() {
            // The caller may be gone. The outcome can still be read from the metadata.
            let _ = waiting.send(outcome);
        }
    }
}

#[async_trait]
impl<C: Apply> Job for Pending<C> {
    async fn apply(&mut self, tx: &mut Tx<'_>) -> Result<()> {
        tx.assume(self.assumption.as_ref(), Purpose::Command);
        let held = match &self.term {
            Some(term) => term.hold(tx).await,
            None => self.requester.check_present(),
        };
        tx.pin = self.pin;
        let outcome = match held {
            Ok(()) => self.command.apply(tx).await,
            Err(error) => Err(error),
        };
        // A client that has disconnected may have retried the write elsewhere, and written newer
        // data since. A client that disconnects after this check cannot overtake the command, which
        // already holds its locks.
        let outcome = outcome.and_then(|it| self.requester.check_present().map(|()| it));
        // Other commands may share the transaction.
        tx.pin = AuthorizedTarget::default();
        let done = outcome.as_ref().map(|_| ()).map_err(Clone::clone);
        self.outcome = Some(outcome);
        done
    }

    fn committed(&mut self) {
        if let Some(outcome) = self.outcome.take() {
            self.answer(outcome);
        }
    }

    fn failed(&mut self, error: MetadataError) {
        self.answer(Err(error));
    }

    fn unknown(&mut self) {
        self.waiting = None;
    }

    fn refuse(&mut self, error: MetadataError) {
        self.outcome = Some(Err(error));
    }

    fn requester(&self) -> &Requester {
        &self.requester
    }

    fn queued_keys(&self) -> Vec<(Option<BucketId>, &[u8])> {
        if matches!(self.requester, Requester::Process) {
            return Vec::new();
        }
        let keys = self.command.locked_keys().into_iter();
        keys.map(|key| (self.pin.bucket, key)).collect()
    }

    fn exclude_queue_time(&mut self, time: Duration) {
        if let Some(place) = &mut self.pin.place {
            place.exclude_queue_time(time);
        }
    }

    fn set_key(&self) -> Option<SetKey> {
        self.command.set_key()
    }

    fn op(&self) -> Option<OpId> {
        self.command.op()
    }

    fn stores(&self) -> bool {
        self.command.stores()
    }

    fn may_change_settings(&self) -> bool {
        C::MAY_CHANGE_SETTINGS
    }

    fn buffers_writes(&self) -> bool {
        C::BUFFERS_WRITES && !matches!(self.requester, Requester::Process)
    }
}
