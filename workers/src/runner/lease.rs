//! This process's leases. The runner acquires a lease before a worker's step. Leases are renewed in
//! the background and released at shutdown.
//!
//! A lease ensures that only one process at a time runs a worker that changes anything. If the
//! holder dies, another process takes over when the lease expires, within [`LeaseTiming::term`] of its
//! last renewal. If the holder froze in a transaction, that can take up to 30 s longer, the
//! database's transaction timeout. The frozen process's later writes are refused: see
//! [`holdfast_metadata::cluster::lease`].
//!
//! Only one process at a time uses the embedded database, so its leases are never waited for and
//! rarely renewed.
//!
//! A *term* is one uninterrupted period of holding a lease, numbered by its *generation*. A *fence*
//! ties a metadata handle to a term, so that the database rejects its writes afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::cluster::lease::{Fence, LeaseResponse, TakeLease, WorkerLease};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::Region;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, OnceCell};
use tokio::time::Instant;
use uuid::Uuid;

/// The timing of leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseTiming {
    /// How long a lease lasts after each renewal.
    pub term: Duration,
    /// Interval between renewals, which is also how soon another process notices a released lease.
    pub renew_every: Duration,
}

impl LeaseTiming {
    /// For a shared database. Two renewals may be lost before a lease expires.
    pub const SHARED: Self = Self {
        term: Duration::from_secs(20),
        renew_every: Duration::from_secs(5),
    };

    /// For the embedded database, where no process waits for an expiry and each renewal costs a
    /// commit.
    pub const EMBEDDED: Self = Self {
        term: Duration::from_secs(24 * 3600),
        renew_every: Duration::from_secs(8 * 3600),
    };

    fn term_ms(self) -> u64 {
        self.term.as_millis().try_into().unwrap_or(u64::MAX)
    }
}

/// The leases of a process. Cheap to clone; clones share their state.
#[derive(Debug, Clone)]
pub struct Leases(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    metadata: Metadata,
    holder: Uuid,
    holder_name: String,
    timing: LeaseTiming,
    /// The embedded database may still have leases of processes that ran before this one. They are
    /// ended once, before any lease is acquired.
    stale_leases_ended: OnceCell<()>,
    /// The region whose drives this process's workers maintain. `None` for the first region.
    region: Option<Region>,
    all: Mutex<BTreeMap<String, Lease>>,
    /// The leases of all processes, and when they were read. The workers on standby share one read.
    listed: tokio::sync::Mutex<Option<(Instant, Vec<WorkerLease>)>>,
}

/// A handle to one lease. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Lease {
    name: Arc<str>,
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    term: Mutex<Option<CurrentTerm>>,
    lost: Notify,
    /// Serialises acquisition. Otherwise, workers that share the lease would each begin a term and
    /// end the previous one.
    acquire_lock: tokio::sync::Mutex<()>,
}

#[derive(Debug, Clone)]
struct CurrentTerm {
    fence: Fence,
    generation: u64,
    since_ms: u64,
}

/// Which process holds a lease.
#[derive(Debug)]
pub(crate) enum LeaseState {
    /// This process holds it, and must make its changes under this fence.
    Ours {
        fence: Fence,
        generation: u64,
        since_ms: u64,
    },
    /// Another process holds it.
    Theirs {
        holder_name: String,
        since_ms: u64,
        retry_after: Duration,
    },
}

impl Leases {
    /// Creates an empty set of leases. `holder_name` identifies this process to an operator.
    pub fn new(metadata: Metadata, holder_name: impl Into<String>) -> Self {
        let timing = if metadata.is_embedded() {
            LeaseTiming::EMBEDDED
        } else {
            LeaseTiming::SHARED
        };
        Self::begin(metadata, holder_name, timing, OnceCell::new(), None)
    }

    /// Like `new`, for a process that maintains the drives of a region other than the first.
    pub fn in_region(metadata: Metadata, holder_name: impl Into<String>, region: Region) -> Self {
        let is_ended = OnceCell::new_with(Some(()));
        Self::begin(
            metadata,
            holder_name,
            LeaseTiming::SHARED,
            is_ended,
            Some(region),
        )
    }

    /// Like `new`, with custom terms, for a shared database.
    pub fn with_timing(
        metadata: Metadata,
        holder_name: impl Into<String>,
        timing: LeaseTiming,
    ) -> Self {
        let is_ended = OnceCell::new_with(Some(()));
        Self::begin(metadata, holder_name, timing, is_ended, None)
    }

    fn begin(
        metadata: Metadata,
        holder_name: impl Into<String>,
        timing: LeaseTiming,
        stale_leases_ended: OnceCell<()>,
        region: Option<Region>,
    ) -> Self {
        Self(Arc::new(Inner {
            metadata,
            holder: Uuid::new_v4(),
            holder_name: holder_name.into(),
            timing,
            stale_leases_ended,
            region,
            all: Mutex::default(),
            listed: tokio::sync::Mutex::default(),
        }))
    }

    pub(crate) fn metadata(&self) -> &Metadata {
        &self.0.metadata
    }

    pub(crate) fn holder_name(&self) -> &str {
        &self.0.holder_name
    }

    pub(crate) fn renew_every(&self) -> Duration {
        self.0.timing.renew_every
    }

    /// Returns the cluster-wide name of `lease`. If it `is_regional`, each region has its own.
    pub(crate) fn name(&self, lease: &str, is_regional: bool) -> String {
        Self::regional_name(lease, self.0.region.as_ref().filter(|_| is_regional))
    }

    /// Returns the name of a lease in a region. `None` means the first region.
    pub fn regional_name(lease: &str, region: Option<&Region>) -> String {
        match region {
            Some(region) => format!("{lease}@{region}"),
            None => lease.to_owned(),
        }
    }

    /// Returns the handle of a lease, without acquiring it.
    pub(crate) fn of(&self, name: &str) -> Lease {
        let mut all = self.0.all.lock();
        let lease = all.entry(name.to_owned()).or_insert_with(|| Lease {
            name: name.into(),
            state: Arc::default(),
        });
        lease.clone()
    }

    /// Keeps a lease that this process holds, or acquires it if it is free.
    pub(crate) async fn acquire(&self, lease: &Lease) -> Result<LeaseState, MetadataError> {
        let _acquire_guard = lease.state.acquire_lock.lock().await;
        let previous = lease.term().clone();
        if let Some(term) = &previous
            && term.fence.is_unexpired()
        {
            return Ok(term.ours());
        }
        let stale_leases_ended = &self.0.stale_leases_ended;
        stale_leases_ended
            .get_or_try_init(|| self.0.metadata.end_leases_of_earlier_processes())
            .await?;
        if previous.is_none()
            && let Some(theirs) = self.held_by_another(lease).await?
        {
            return Ok(theirs);
        }
        // Count the lease's duration from before the request. The database starts counting later,
        // so the lease always expires here first.
        let requested_at = Instant::now();
        let take = TakeLease {
            name: lease.name.to_string(),
            holder: self.0.holder,
            holder_name: self.0.holder_name.clone(),
            kept: previous.as_ref().map(|term| term.generation),
            term_ms: self.0.timing.term_ms(),
        };
        let valid_until = requested_at + self.0.timing.term;
        match self.0.metadata.take_lease(take).await? {
            LeaseResponse::Ours {
                generation,
                since_ms,
            } => {
                if let Some(previous) = previous {
                    if previous.generation == generation {
                        previous.fence.extend_validity(valid_until);
                        return Ok(previous.ours());
                    }
                    previous.fence.revoke();
                }
                tracing::debug!(
                    worker = &*lease.name,
                    generation,
                    "acquired a worker's lease"
                );
                let term = CurrentTerm {
                    fence: Fence::held(&*lease.name, generation, valid_until),
                    generation,
                    since_ms,
                };
                *lease.term() = Some(term.clone());
                Ok(term.ours())
            }
            LeaseResponse::Theirs {
                holder_name,
                since_ms,
                left_ms,
            } => {
                lease.lose();
                let left = Duration::from_millis(left_ms);
                Ok(LeaseState::Theirs {
                    holder_name,
                    since_ms,
                    retry_after: left.min(self.0.timing.renew_every).max(MIN_RETRY_DELAY),
                })
            }
        }
    }

    /// Returns the other holder of a lease, according to a recent read, unless its term has
    /// expired.
    async fn held_by_another(&self, lease: &Lease) -> Result<Option<LeaseState>, MetadataError> {
        let LeaseTiming { term, renew_every } = self.0.timing;
        let mut listed = self.0.listed.lock().await;
        let recent = listed
            .take()
            .filter(|(read_at, _)| read_at.elapsed() < renew_every / 5);
        let (read_at, all) = match recent {
            Some(recent) => listed.insert(recent),
            None => {
                let all = self.0.metadata.worker_leases().await?;
                listed.insert((Instant::now(), all))
            }
        };
        let Some(row) = all.iter().find(|it| *it.name == *lease.name) else {
            return Ok(None);
        };
        let (left, age) = (Duration::from_millis(row.left_ms), read_at.elapsed());
        // If more time is left than a lease can last, the clock has gone back since the renewal.
        // Don't trust that row.
        let is_theirs = row.holder != self.0.holder && age < left && left <= term;
        Ok(is_theirs.then(|| LeaseState::Theirs {
            holder_name: row.holder_name.clone(),
            since_ms: row.since_ms,
            // Counted from the read, so that all workers retry together.
            retry_after: left
                .min(renew_every)
                .saturating_sub(age)
                .max(MIN_RETRY_DELAY),
        }))
    }

    /// Renews the held leases, and notifies the workers whose lease was lost.
    pub(crate) async fn renew(&self) -> Result<(), MetadataError> {
        let held: Vec<(Lease, CurrentTerm)> = {
            let all = self.0.all.lock();
            let held = all.values().map(|lease| (lease, lease.term().clone()));
            held.filter_map(|(lease, term)| Some((lease.clone(), term?)))
                .collect()
        };
        if held.is_empty() {
            return Ok(());
        }
        let valid_until = Instant::now() + self.0.timing.term;
        let term_ms = self.0.timing.term_ms();
        let renewed = self.0.metadata.renew_leases(self.0.holder, term_ms).await?;
        for (lease, term) in held {
            let is_ours = |(name, generation): &(String, u64)| {
                **name == *lease.name && *generation == term.generation
            };
            if renewed.iter().any(is_ours) {
                term.fence.extend_validity(valid_until);
            } else if lease.generation() == Some(term.generation) {
                tracing::warn!(
                    worker = &*lease.name,
                    "another process took over a worker whose lease had expired"
                );
                lease.lose();
            }
        }
        Ok(())
    }

    /// Ends this process's term, so that another process can take the lease at once.
    pub(crate) async fn release(&self, lease: &Lease) -> Result<(), MetadataError> {
        if let Some(generation) = lease.generation() {
            self.0
                .metadata
                .bump_lease_generation(&lease.name, generation + 1)
                .await?;
            lease.lose();
        }
        Ok(())
    }

    /// Releases all leases, so that no process has to wait for their expiry.
    pub(crate) async fn end(&self) {
        self.0.all.lock().values().for_each(Lease::lose);
        let end = self.0.metadata.end_leases(self.0.holder);
        match tokio::time::timeout(RELEASE_TIMEOUT, end).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::debug!("can't release the workers' leases, so they will expire: {error}")
            }
            Err(_) => {
                tracing::debug!("timed out releasing the workers' leases, so they will expire")
            }
        }
    }
}

impl Lease {
    /// Drops the current term, if any, and signals the loss.
    pub(crate) fn lose(&self) {
        if let Some(term) = self.term().take() {
            term.fence.revoke();
            self.state.lost.notify_one();
        }
    }

    /// Waits until the lease is lost. A loss since the previous call counts too.
    pub(crate) async fn lost(&self) {
        self.state.lost.notified().await;
    }

    /// Returns the generation of the current term, if the lease is held.
    pub(crate) fn generation(&self) -> Option<u64> {
        self.term().as_ref().map(|term| term.generation)
    }

    fn term(&self) -> MutexGuard<'_, Option<CurrentTerm>> {
        self.state.term.lock()
    }
}

impl CurrentTerm {
    fn ours(&self) -> LeaseState {
        LeaseState::Ours {
            fence: self.fence.clone(),
            generation: self.generation,
            since_ms: self.since_ms,
        }
    }
}

/// How long a shutdown waits for the release of its leases.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum interval between attempts to acquire a lease.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests;
