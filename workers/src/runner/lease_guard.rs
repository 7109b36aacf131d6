//! Manages a worker's lease for the runner: acquires it before a step, fences the worker's metadata
//! changes with it, and renews it in the background.
//!
//! A *term* is one uninterrupted period of holding the lease. A *fence* ties a metadata handle to a
//! term, so that the database rejects its writes afterwards.

use std::time::Duration;

use holdfast_metadata::cluster::lease::Fence;
use holdfast_metadata::recovery::journal::JournalState;
use holdfast_metadata::{Metadata, MetadataError};

use super::RunContext;
use super::table::{LeaseStatus, WorkerState, WorkerTable};
use crate::runner::lease::{Lease, LeaseState, Leases};
use crate::worker::Worker;

/// One worker's lease and the term that the worker currently runs under.
pub(super) struct LeaseGuard {
    leases: Leases,
    lease: Lease,
    /// The worker's original handle, without a fence.
    metadata: Metadata,
    /// The lease generation that the worker currently runs under.
    generation: Option<u64>,
}

/// The result of trying to acquire the lease.
pub(super) enum LeaseAttempt {
    /// This process holds the lease, and the worker is fenced by it.
    Ours,
    /// Another process holds the lease. Retry after this time.
    Theirs(Duration),
    /// The database query failed.
    Unknown(MetadataError),
}

impl LeaseGuard {
    /// Returns `None` unless leases are in use and the worker needs one. The worker can't change
    /// any metadata until it first acquires the lease.
    pub(super) fn new(leases: Option<&Leases>, worker: &mut dyn Worker) -> Option<Self> {
        let leases = leases?.clone();
        let name = leases.name(worker.lease(), worker.is_regional());
        let handle = worker.leased()?;
        let metadata = handle.clone();
        *handle = metadata.under(&Fence::new(name.clone()));
        Some(Self {
            lease: leases.of(&name),
            leases,
            metadata,
            generation: None,
        })
    }

    /// Tries to acquire the lease, and updates the worker's fence and status accordingly.
    pub(super) async fn try_acquire(
        &mut self,
        worker: &mut dyn Worker,
        context: &RunContext<'_>,
    ) -> LeaseAttempt {
        // While the metadata's journal is stopped, no lease can be taken. Don't count that as this
        // worker's failure: the status reports it once for all workers, and a backoff would delay
        // the urgent repairs afterwards.
        if self.generation.is_none() && self.is_journal_stopped() {
            show_standby(context, None);
            return LeaseAttempt::Theirs(Duration::from_secs(1));
        }
        match worker.declines_lease().await {
            Ok(false) => {}
            Ok(true) => return self.stand_by(worker, context).await,
            Err(error) => return LeaseAttempt::Unknown(error),
        }
        match self.leases.acquire(&self.lease).await {
            Ok(LeaseState::Ours {
                fence,
                generation,
                since_ms,
            }) => {
                if self.generation != Some(generation) {
                    self.reset_worker(worker);
                    if let Some(handle) = worker.leased() {
                        *handle = self.metadata.under(&fence);
                    }
                    self.generation = Some(generation);
                    let lease = LeaseStatus {
                        holder: self.leases.holder_name().to_owned(),
                        is_ours: true,
                        since_ms,
                    };
                    context
                        .table
                        .change(context.row, |status| status.lease = Some(lease));
                }
                LeaseAttempt::Ours
            }
            Ok(LeaseState::Theirs {
                holder_name,
                since_ms,
                retry_after,
            }) => {
                self.reset_worker(worker);
                let lease = LeaseStatus {
                    holder: holder_name,
                    is_ours: false,
                    since_ms,
                };
                show_standby(context, Some(lease));
                LeaseAttempt::Theirs(retry_after)
            }
            Err(error) => LeaseAttempt::Unknown(error),
        }
    }

    fn is_journal_stopped(&self) -> bool {
        let journal = self.metadata.journal_status();
        journal.is_some_and(|it| it.state == JournalState::Stopped)
    }

    async fn stand_by(
        &mut self,
        worker: &mut dyn Worker,
        context: &RunContext<'_>,
    ) -> LeaseAttempt {
        self.reset_worker(worker);
        if let Err(error) = self.leases.release(&self.lease).await {
            return LeaseAttempt::Unknown(error);
        }
        show_standby(context, None);
        LeaseAttempt::Theirs(self.leases.renew_every())
    }

    /// Notifies the worker if its lease has been lost.
    pub(super) fn check_lease(&mut self, worker: &mut dyn Worker, context: &RunContext<'_>) {
        if self.lease.generation() != self.generation {
            self.reset_worker(worker);
            context
                .table
                .change(context.row, |status| status.lease = None);
        }
    }

    /// Treats the lease as lost, even if it still appears valid locally.
    pub(super) fn give_up(&mut self, worker: &mut dyn Worker) {
        self.lease.lose();
        self.reset_worker(worker);
    }

    fn reset_worker(&mut self, worker: &mut dyn Worker) {
        if self.generation.take().is_some() {
            worker.lease_lost();
        }
    }
}

fn show_standby(context: &RunContext<'_>, lease: Option<LeaseStatus>) {
    context.table.change(context.row, |status| {
        status.state = WorkerState::Standby;
        status.advance = None;
        status.eta = None;
        status.last_error = None;
        status.lease = lease;
    });
}

/// Returns once the lease is lost. Never returns for a worker without a lease.
pub(super) async fn lost(lease_guard: Option<&LeaseGuard>) {
    match lease_guard {
        Some(lease_guard) => lease_guard.lease.lost().await,
        None => std::future::pending().await,
    }
}

/// Renews the leases of this process until cancelled, and picks up the pace and pause settings that
/// operators gave through other processes.
pub(super) async fn renew_leases(leases: Leases, table: WorkerTable) {
    loop {
        tokio::time::sleep(leases.renew_every()).await;
        if let Err(error) = leases.renew().await {
            tracing::warn!("the workers' leases could not be renewed: {error}");
        }
        if leases.metadata().is_embedded() {
            continue;
        }
        if let Err(error) = table.adopt(leases.metadata().worker_orders()).await {
            tracing::debug!("can't read the workers' settings: {error}");
        }
    }
}
