//! A submitted command and the channel on which its caller waits for the result.
//!
//! The engines see only [`Job`], which hides the command's type, so they are compiled once for all
//! commands.

use std::sync::Arc;
use std::time::Duration;

use holdfast_macros::boxed;
use tokio::sync::oneshot;

use super::requester::Requester;
use crate::cluster::lease::commands::LeaseTerm;
use crate::engine::apply::{Apply, SetKey};
use crate::error::{MetadataError, Result};
use crate::identity::context::cache::Assumption;
use crate::model::{BucketId, OpId};
use crate::objects::authorized_target::AuthorizedTarget;
use crate::sql::{Purpose, Tx};

/// A command that an engine runs, with the conditions under which it may commit.
pub(crate) struct Job<C: ?Sized = dyn AnyCommand> {
    pub(crate) requester: Requester,
    /// The ids to which the bucket and version names in the command must resolve.
    pub(crate) pin: AuthorizedTarget,
    /// The cached rights and settings on which the request relies.
    pub(crate) assumption: Option<Arc<Assumption>>,
    /// If set, the command runs only while this lease is held.
    pub(crate) term: Option<LeaseTerm>,
    command: C,
}

impl Job {
    /// Returns a job that no client has requested, and the receiver for its result.
    pub(crate) fn new<C: Apply>(command: C) -> (Box<Self>, oneshot::Receiver<Result<C::Outcome>>) {
        let (sender, receiver) = oneshot::channel();
        let job = Job {
            requester: Requester::Process,
            pin: AuthorizedTarget::default(),
            assumption: None,
            term: None,
            command: Pending {
                command,
                outcome: None,
                caller: Some(sender),
            },
        };
        (Box::new(job), receiver)
    }

    /// Applies the command and stores its result.
    pub(super) async fn apply(&mut self, tx: &mut Tx<'_>) -> Result<()> {
        tx.assume(self.assumption.as_ref(), Purpose::Command);
        let allowed = match &self.term {
            Some(term) => Box::pin(term.hold(tx)).await,
            None => self.requester.check_connected(),
        };
        tx.pin = self.pin;
        let result = match allowed {
            Ok(()) => self.command.apply(tx).await,
            Err(error) => Err(error),
        };
        // Roll back if the client has disconnected. It may have retried the write on another
        // gateway, and written newer data since, which this command would overwrite. A disconnect
        // after this check is harmless: the command already holds its locks, so any retry is
        // ordered after it.
        let result = result.and_then(|()| self.requester.check_connected());
        // Clear the pin, because other commands may run in the same transaction afterwards.
        tx.pin = AuthorizedTarget::default();
        result.inspect_err(|error| self.refuse(error.clone()))
    }

    /// Sends the stored result to the caller, after the transaction has committed.
    pub(super) fn committed(&mut self) {
        self.command.send_result();
    }

    /// Reports that the command was not committed, and never will be. The engine must have proof of
    /// that.
    pub(super) fn failed(&mut self, error: MetadataError) {
        self.command.store_error(error);
        self.command.send_result();
    }

    /// Reports that the outcome is [unknown](super::commits). Dropping the job does the same.
    pub(super) fn unknown(&mut self) {
        self.command.close_channel();
    }

    /// Stores an error instead of applying the command. The caller receives it once the transaction
    /// has committed.
    pub(super) fn refuse(&mut self, error: MetadataError) {
        self.command.store_error(error);
    }

    /// Returns the keys in whose queues the command waits. See [`Apply::locked_keys`].
    pub(super) fn queued_keys(&self) -> Vec<(Option<BucketId>, &[u8])> {
        if matches!(self.requester, Requester::Process) {
            return Vec::new();
        }
        let keys = self.command.locked_keys().into_iter();
        keys.map(|key| (self.pin.bucket, key)).collect()
    }

    /// See [`crate::objects::write_order::WriteOrder::exclude_queue_time`].
    pub(super) fn exclude_queue_time(&mut self, time: Duration) {
        if let Some(write_order) = &mut self.pin.write_order {
            write_order.exclude_queue_time(time);
        }
    }

    /// See [`Apply::set_key`].
    pub(super) fn set_key(&self) -> Option<SetKey> {
        self.command.set_key()
    }

    /// See [`Apply::op`].
    pub(super) fn op(&self) -> Option<OpId> {
        self.command.op()
    }

    /// See [`Apply::stores`].
    pub(super) fn stores(&self) -> bool {
        self.command.stores()
    }

    /// See [`Apply::MAY_CHANGE_SETTINGS`].
    pub(super) fn may_change_settings(&self) -> bool {
        self.command.may_change_settings()
    }

    /// See [`Apply::BUFFERS_WRITES`]. Applies only to client commands, whose lock waits are
    /// bounded. A long lock wait would be mistaken for a commit that no standby confirms.
    pub(super) fn buffers_writes(&self) -> bool {
        self.command.buffers_writes() && !matches!(self.requester, Requester::Process)
    }
}

/// [`Apply`] without the type of its result, which the command keeps until it is sent.
#[boxed]
pub(crate) trait AnyCommand: Send {
    /// Sends the statements, and stores the result if they succeed.
    async fn apply(&mut self, tx: &mut Tx<'_>) -> Result<()>;
    fn store_error(&mut self, error: MetadataError);
    fn send_result(&mut self);
    fn close_channel(&mut self);
    fn locked_keys(&self) -> Vec<&[u8]>;
    fn set_key(&self) -> Option<SetKey>;
    fn op(&self) -> Option<OpId>;
    fn stores(&self) -> bool;
    fn may_change_settings(&self) -> bool;
    fn buffers_writes(&self) -> bool;
}

struct Pending<C: Apply> {
    command: C,
    outcome: Option<Result<C::Outcome>>,
    caller: Option<oneshot::Sender<Result<C::Outcome>>>,
}

#[boxed]
impl<C: Apply> AnyCommand for Pending<C> {
    async fn apply(&mut self, tx: &mut Tx<'_>) -> Result<()> {
        self.outcome = Some(Ok(self.command.apply(tx).await?));
        Ok(())
    }

    fn store_error(&mut self, error: MetadataError) {
        self.outcome = Some(Err(error));
    }

    fn send_result(&mut self) {
        if let Some(outcome) = self.outcome.take()
            && let Some(caller) = self.caller.take()
        {
            // The caller may have been cancelled. The outcome can still be read from the metadata.
            let _ = caller.send(outcome);
        }
    }

    fn close_channel(&mut self) {
        self.caller = None;
    }

    fn locked_keys(&self) -> Vec<&[u8]> {
        self.command.locked_keys()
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
        C::BUFFERS_WRITES
    }
}
