//! Leases of workers: see [`crate::lease`].

use async_recursion::async_recursion as boxed;
use futures::future::BoxFuture;
use uuid::Uuid;

use super::{Metadata, Result};
use crate::commands::leases::{EndLeases, RenewLeases, raise_lease};
use crate::engine::sole_server::{Sharing, SoleServer};
use crate::error::{MetadataError, OpenError};
use crate::lease::{Fence, LeaseAnswer, TakeLease, WorkerLease};
use crate::queries::leases;

/// Leases of workers.
impl Metadata {
    /// A handle whose every command happens only while the fence's lease is of the generation that
    /// is held when the command is sent; else it is answered `LeaseLost`, and nothing is changed.
    /// Queries are answered as ever.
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

    /// The generation of the lease that this handle is under, which goes with what is done beside the
    /// metadata; `None` for a handle under none.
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

    /// Makes sure that the next taking of a lease has a generation above `seen`: a restored database may
    /// have forgotten some. Whoever holds a lower one loses it.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn raise_lease(&self, name: &str, seen: u64) -> Result<()> {
        command!(self, raise_lease(name, seen))
    }

    /// Whether what can't be fenced may be begun now: see [`Fence::is_good`]. Always, for a handle
    /// that is under none.
    #[must_use]
    pub fn may_act(&self) -> bool {
        self.fence.as_ref().is_none_or(Fence::is_good)
    }

    /// Whether no other process can work over the same database.
    #[must_use]
    pub fn is_embedded(&self) -> bool {
        self.inner.engine.is_embedded()
    }

    /// Keeps everybody else from the metadata for as long as the answer is kept, and ends the leases
    /// of those that were there before. `None` for the embedded database, which only one process can
    /// open.
    ///
    /// # Errors
    /// `InUse` and `InUseByCluster` where others live, after a wait that is long enough for one that was
    /// killed.
    pub fn serve_alone(&self) -> BoxFuture<'_, Result<Option<SoleServer>, OpenError>> {
        Box::pin(async {
            let alone = self.inner.engine.serve(Sharing::Alone).await?;
            if alone.is_some()
                && let Err(error) = self.end_leases_of(None).await
            {
                tracing::warn!(%error, "can't release the previous server's leases: background work starts when \
                     they expire");
            }
            Ok(alone)
        })
    }

    /// The same for a process of a cluster, which has the metadata together with the others: only a
    /// server that wants it alone is kept out.
    ///
    /// # Errors
    /// `InUse` where such a server lives.
    pub fn serve_together(&self) -> BoxFuture<'_, Result<Option<SoleServer>, OpenError>> {
        Box::pin(self.inner.engine.serve(Sharing::Together))
    }

    /// Takes a lease that nobody holds, or keeps one. On PostgreSQL it waits for the changes that
    /// the one before has under way.
    ///
    /// # Errors
    /// `Unavailable`, `Database`. After `OutcomeUnknown` it can be requested again.
    #[boxed]
    pub async fn take_lease(&self, take: TakeLease) -> Result<LeaseAnswer> {
        self.inner
            .engine
            .run(take, &self.requester, self.pin, None, None)
            .await
    }

    /// Renews all leases of a holder; which ones, with their generations. Those that are not among
    /// them it has lost.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn renew_leases(&self, holder: Uuid, term_ms: u64) -> Result<Vec<(String, u64)>> {
        self.inner
            .engine
            .run(
                RenewLeases { holder, term_ms },
                &self.requester,
                self.pin,
                None,
                None,
            )
            .await
    }

    /// Gives up all leases of a holder, so that another need not wait for their end.
    ///
    /// # Errors
    /// `Unavailable`, `Database`: then they end by themselves.
    #[boxed]
    pub async fn end_leases(&self, holder: Uuid) -> Result<()> {
        self.end_leases_of(Some(holder)).await
    }

    /// `None`: those of everybody.
    async fn end_leases_of(&self, holder: Option<Uuid>) -> Result<()> {
        self.inner
            .engine
            .run(EndLeases { holder }, &self.requester, self.pin, None, None)
            .await
    }

    /// Ends the leases that processes held which had the embedded database before this one: it is
    /// this one's alone now, so they are gone. A shared database may have others, and there it does
    /// nothing.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn end_leases_of_the_dead(&self) -> Result<()> {
        if !self.is_embedded() {
            return Ok(());
        }
        self.end_leases_of(None).await
    }

    /// All leases that ever were, by name.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn worker_leases(&self) -> Result<Vec<WorkerLease>> {
        query!(self.reader, leases::all())
    }
}
