//! The handle's methods for leases. A *lease* is a time-limited right of one process to run a
//! background task. Its *generation* rises with each new holder. A *fence* carries that generation
//! with each command, so that a former holder can change nothing. See [`crate::cluster::lease`].

use futures::future::BoxFuture;
use holdfast_macros::boxed;
use uuid::Uuid;

use crate::cluster::lease::commands::{EndLeases, RenewLeases};
use crate::cluster::lease::{Fence, LeaseResponse, TakeLease};
use crate::engine::apply::Apply;
use crate::engine::job::Job;
use crate::engine::sole_server::{Sharing, SoleServer};
use crate::error::{MetadataError, OpenError, Result};
use crate::handle::Metadata;

/// Leases of workers.
impl Metadata {
    /// Returns a handle whose commands are fenced by a lease. A command runs only if the lease
    /// still has the generation that was held when the command was sent. Otherwise it fails with
    /// `LeaseLost` and changes nothing. Queries are not affected.
    #[must_use]
    pub fn under(&self, fence: &Fence) -> Self {
        Self {
            inner: self.inner.clone(),
            fence: Some(fence.clone()),
            pin: self.pin,
            assumption: self.assumption.clone(),
            replica: None,
            requester: self.requester.clone(),
            timer: None,
        }
    }

    /// Returns the generation of this handle's lease. Requests to drives carry it, so that a drive
    /// can refuse a former holder. Returns `None` for a handle without a lease.
    ///
    /// # Errors
    /// `LeaseLost`.
    pub fn term(&self) -> Result<Option<u64>> {
        let Some(fence) = &self.fence else {
            return Ok(None);
        };
        match fence.generation() {
            Some(generation) => Ok(Some(generation)),
            None => Err(MetadataError::LeaseLost(fence.name().to_owned())),
        }
    }

    /// Returns whether an action that cannot be fenced may begin now. See [`Fence::is_unexpired`].
    /// Always true for a handle without a lease.
    pub fn may_act(&self) -> bool {
        self.fence.as_ref().is_none_or(Fence::is_unexpired)
    }

    /// Returns whether the database is embedded, so that no other process can use it.
    pub fn is_embedded(&self) -> bool {
        self.inner.engine.is_embedded()
    }

    /// Locks all other processes out of the metadata for as long as the returned guard lives, and
    /// ends the leases of earlier processes. Returns `None` for the embedded database, which only
    /// one process can open.
    ///
    /// # Errors
    /// `InUse` or `InUseByCluster` if other processes are running. The error comes after a wait
    /// that is long enough for a killed process to disappear.
    pub fn serve_exclusively(&self) -> BoxFuture<'_, Result<Option<SoleServer>, OpenError>> {
        Box::pin(async {
            let guard = self.inner.engine.serve(Sharing::Exclusive).await?;
            if guard.is_some()
                && let Err(error) = self.end_leases_of(None).await
            {
                tracing::warn!(%error, "can't release the previous server's leases: background work starts when \
                     they expire");
            }
            Ok(guard)
        })
    }

    /// Like `serve_exclusively`, for a process of a cluster, which shares the metadata with the others.
    /// Only a standalone server is locked out.
    ///
    /// # Errors
    /// `InUse` if a standalone server is running.
    pub fn serve_shared(&self) -> BoxFuture<'_, Result<Option<SoleServer>, OpenError>> {
        Box::pin(self.inner.engine.serve(Sharing::Shared))
    }

    /// Runs a command that does not depend on this handle's lease or cached context.
    async fn run_unfenced<C: Apply>(&self, command: C) -> Result<C::Outcome> {
        let engine = &self.inner.engine;
        engine.run(Job::new(command), &self.requester).await
    }

    /// Takes a free lease, or keeps one that this process holds. On PostgreSQL it waits for the
    /// previous holder's running commands.
    ///
    /// # Errors
    /// `Unavailable`, `Database`. After `OutcomeUnknown` the lease can be requested again.
    #[boxed]
    pub async fn take_lease(&self, take: TakeLease) -> Result<LeaseResponse> {
        self.run_unfenced(take).await
    }

    /// Renews all leases of a holder, and returns their names and generations. The holder has lost
    /// any lease that is not in the result.
    #[boxed]
    pub async fn renew_leases(&self, holder: Uuid, term_ms: u64) -> Result<Vec<(String, u64)>> {
        self.run_unfenced(RenewLeases { holder, term_ms }).await
    }

    /// Releases all leases of a holder, so that other processes need not wait for them to expire.
    ///
    /// # Errors
    /// `Unavailable`, `Database`. The leases then expire normally.
    #[boxed]
    pub async fn end_leases(&self, holder: Uuid) -> Result<()> {
        self.end_leases_of(Some(holder)).await
    }

    /// Ends the leases of `holder`, or of all processes if it is `None`.
    async fn end_leases_of(&self, holder: Option<Uuid>) -> Result<()> {
        self.run_unfenced(EndLeases { holder }).await
    }

    /// Ends the leases of the processes that used the embedded database before this one. This
    /// process now has exclusive access, so they are gone. Does nothing on a shared database, where
    /// other holders may be alive.
    #[boxed]
    pub async fn end_leases_of_earlier_processes(&self) -> Result<()> {
        if !self.is_embedded() {
            return Ok(());
        }
        self.end_leases_of(None).await
    }
}
