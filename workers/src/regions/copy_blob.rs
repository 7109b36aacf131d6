//! Copies one blob from another region to this one: chooses drives, records them, reads the source,
//! writes the fragments and commits the placement.
//!
//! Recording the drives takes five round trips to the database, so a large blob is read ahead
//! meanwhile. Nothing is written before the drives are recorded.
//!
//! One process of the region holds the *lease* for copying, and others may help it. A *term* is one
//! uninterrupted period of holding the lease. A *lane* limits the concurrent copies from one source
//! region.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use holdfast_erasure::{Blobs, PutError, PutSpec, Receipt};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::model::Policy;
use holdfast_metadata::placement::reencode::{BeginOutcome, BlobOwners, SwitchOutcome};
use holdfast_metadata::regions::copying::QueuedCopy;
use holdfast_metadata::regions::demand::DEMAND_QUEUE;
use holdfast_metadata::regions::{BeginCopy, CopyPriority, SettleCopy};
use holdfast_types::{BlobId, DriveId, Generation, Placement, Scheme};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;

use super::batch::Batches;
use super::lane::{Lane, LaneId, Slot};
use super::pause::Pause;
use super::source::{Source, unreachable_message};
use super::throttle::Throttles;
use crate::placement::moves::{Role, Targets};
use crate::placement::reencode::target::{Policies, scheme_of};
use crate::placement::rewrite::{Debts, Drives, Result, Rewrite, RewriteResult};

/// Interval between renewals of a copy's reservation of its target drives. A reservation lasts at
/// least an hour.
const RENEW_EVERY_MS: u64 = 10 * 60 * 1000;
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The outcome of one attempt to copy a blob. Workers of different releases exchange it as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Copied {
    /// The blob is now stored in this region.
    #[serde(rename = "Whole")]
    Complete {
        /// The blob's size.
        bytes: u64,
    },
    /// The blob was already here, was deleted, or is no longer wanted in this region.
    #[serde(rename = "Needless")]
    NotNeeded,
    /// The attempt failed for this reason and will be retried.
    #[serde(rename = "Not")]
    Failed(String),
    /// Like `Failed`, but bytes had already crossed the link.
    Discarded(String),
    /// The worker lost its lease or was paused for too long. This does not count as a failure of
    /// the copy.
    Suspended,
}

impl Copied {
    pub(super) const fn has_failed(&self) -> bool {
        matches!(self, Self::Failed(_) | Self::Discarded(_))
    }
}

/// The state that all copies of one worker share.
#[derive(Default)]
pub(super) struct Shared {
    /// The metadata handle for the lease's current term, if the lease is held.
    pub(super) leased: watch::Sender<Option<Metadata>>,
    pub(super) pause: Pause,
    pub(super) batches: Arc<Batches>,
    pub(super) throttles: Arc<Throttles>,
    policies: Arc<Policies>,
}

impl Shared {
    /// Reads the policies and bandwidth limits.
    pub(super) async fn refresh(&mut self, metadata: &Metadata) -> Result<()> {
        let (policies, limits) =
            tokio::try_join!(metadata.policies(), metadata.bandwidth_limits())?;
        self.policies = Arc::new(Policies::new(policies));
        self.throttles.set_limits(metadata.region(), limits);
        Ok(())
    }

    /// Returns the bandwidth limit for a lane's source, in bytes per second.
    pub(super) fn limit(&self, lane: &Lane, metadata: &Metadata) -> Option<u64> {
        self.throttles.rate(lane.source()?, metadata.now_ms())
    }

    /// Takes a slot in `lane` for a blob of `len` bytes, and returns the state of the copy. The
    /// state describes a first attempt by the lease holder. Callers override these fields if
    /// needed.
    pub(super) fn admit(
        &self,
        metadata: &Metadata,
        blobs: &Blobs,
        lane: &Arc<Lane>,
        priority: CopyPriority,
        len: u64,
    ) -> BlobCopy {
        let round_trip = lane.source().map(|from| blobs.round_trip(from));
        BlobCopy {
            metadata: metadata.clone(),
            leased: self.leased.subscribe(),
            pause: self.pause.clone(),
            blobs: blobs.clone(),
            policies: Arc::clone(&self.policies),
            batches: Arc::clone(&self.batches),
            throttles: Arc::clone(&self.throttles),
            slot: lane.admit(priority, len, round_trip.unwrap_or_default()),
            priority,
            role: Role::Holder,
            failures: 0,
        }
    }
}

pub(super) struct BlobCopy {
    pub(super) metadata: Metadata,
    /// The metadata handle for the lease's current term, which may be later than that of
    /// `metadata`.
    pub(super) leased: watch::Receiver<Option<Metadata>>,
    pub(super) pause: Pause,
    pub(super) blobs: Blobs,
    pub(super) policies: Arc<Policies>,
    pub(super) batches: Arc<Batches>,
    pub(super) throttles: Arc<Throttles>,
    pub(super) slot: Slot,
    pub(super) priority: CopyPriority,
    pub(super) role: Role,
    /// Number of earlier attempts that were discarded.
    pub(super) failures: u32,
}

impl BlobCopy {
    pub(super) async fn run(&self, pending_copy: &QueuedCopy) -> Result<Copied> {
        if !pending_copy.is_needed {
            return self.cancel_copy(pending_copy).await;
        }
        let region = self.metadata.region();
        let policy = self.policies.named(&pending_copy.policy);
        let names_region = |policy: &&Policy| match pending_copy.bucket {
            DEMAND_QUEUE => policy.demand_in(region).is_some(),
            _ => policy.names(region) || pending_copy.is_named_by_bucket,
        };
        let Some(policy) = policy.filter(names_region) else {
            return self.cancel_copy(pending_copy).await;
        };
        let locations = &pending_copy.places;
        if locations.is_empty() || locations.iter().any(|it| it.placement.region == *region) {
            return self.cancel_copy(pending_copy).await;
        }
        if *self.slot.lane() == LaneId::NoSource
            || LaneId::of(pending_copy, &self.blobs) == LaneId::NoSource
        {
            return Ok(Copied::Failed(unreachable_message(pending_copy)));
        }
        match self.plan(pending_copy, policy) {
            Ok((spec, drives)) => {
                let attempt = Attempt {
                    copying: self,
                    source: Mutex::new(Some(Source::new(self, pending_copy))),
                };
                attempt.rewrite(pending_copy, spec, &drives).await
            }
            Err(reason) => Ok(Copied::Failed(reason)),
        }
    }

    /// Returns the metadata handle for commands. If the lease has been lost, this is the handle of
    /// an old term, so the database rejects its commands.
    fn fenced(&self) -> Metadata {
        self.leased
            .borrow()
            .as_ref()
            .unwrap_or(&self.metadata)
            .clone()
    }

    /// Removes a pending copy that is no longer needed.
    async fn cancel_copy(&self, pending_copy: &QueuedCopy) -> Result<Copied> {
        self.batches
            .single(self.fenced().cancel_pending_copy(pending_copy.blob))
            .await?;
        Ok(Copied::NotNeeded)
    }

    /// Chooses the blob's layout and drives in this region, or returns why that is impossible. The
    /// blob's *owners*, the objects that share it, decide the layout. `policy`, which queued the
    /// copy, decides instead if the blob is not shared or belongs only to overwritten versions.
    fn plan(
        &self,
        pending_copy: &QueuedCopy,
        policy: &Policy,
    ) -> Result<(PutSpec, Vec<Option<DriveId>>), String> {
        let region = self.metadata.region();
        let queued_scheme = || scheme_of(policy, &pending_copy.key, region, pending_copy.len);
        let owners_scheme = |owners: &BlobOwners| {
            self.policies
                .scheme_for_new_copy(region, pending_copy.len, owners)
        };
        let place = |scheme: Scheme| {
            let spec = PutSpec::new(pending_copy.blob, pending_copy.len, scheme);
            let drives = self.blobs.choose(&spec).map_err(|error| error.to_string());
            drives.map(|drives| (spec, drives))
        };
        place(owners_scheme(&pending_copy.owners).unwrap_or_else(queued_scheme)).or_else(|_| {
            // The chosen layout may need more drives than this region has. Try again with only the
            // owners that are replicated here, so that another owner does not block the copy.
            let mut replicated_owners = pending_copy.owners.clone();
            replicated_owners
                .known
                .retain(|owner| self.policies.replicates_to(owner, region));
            let (queued_scheme, replicated_scheme) =
                (queued_scheme(), owners_scheme(&replicated_owners));
            let stronger = replicated_scheme.filter(|it| it.layout.m() >= queued_scheme.layout.m());
            place(stronger.unwrap_or(queued_scheme))
        })
    }

    async fn transfer(
        &self,
        pending_copy: &QueuedCopy,
        mut source: Source<'_>,
        spec: PutSpec,
        drives: &Drives,
    ) -> Result<Receipt, Copied> {
        if !self.pause.wait_for_resume().await {
            return Err(Copied::Suspended);
        }
        source.prefetch().await;
        tokio::select! {
            biased;
            () = source.await_permit() => {}
            () = self.wait_for_lane_change(pending_copy) => return Err(Copied::Failed("its nearest source has changed".to_owned())),
        }
        // Boxed, so that the thousands of waiting copies stay small.
        let reason = match Box::pin(self.blobs.put_on(spec, drives, source.stream())).await {
            Ok(receipt) => return Ok(receipt),
            Err(PutError::Body(_)) if source.was_suspended() => return Err(Copied::Suspended),
            Err(PutError::Body(read)) => read.to_string(),
            Err(error) => error.to_string(),
        };
        Err(match source.has_begun() {
            true => Copied::Discarded(reason),
            false => Copied::Failed(reason),
        })
    }

    /// Returns once the blob belongs in another lane, so that it does not stay queued behind copies
    /// from an offline region.
    async fn wait_for_lane_change(&self, pending_copy: &QueuedCopy) {
        while LaneId::of(pending_copy, &self.blobs) == *self.slot.lane() {
            sleep(CHECK_EVERY).await;
        }
    }

    async fn keep_reserved(&self, blob: BlobId, generation: Generation) -> ! {
        let mut renewed_ms = self.metadata.now_ms();
        loop {
            sleep(CHECK_EVERY).await;
            let now_ms = self.metadata.now_ms();
            if now_ms.abs_diff(renewed_ms) < RENEW_EVERY_MS {
                continue;
            }
            match self
                .batches
                .single(self.fenced().renew_copy(blob, generation))
                .await
            {
                Ok(()) => renewed_ms = now_ms,
                Err(error) => {
                    tracing::debug!(%blob, "can't renew a copy's reservation: {error}")
                }
            }
        }
    }
}

/// One attempt to copy a blob.
struct Attempt<'c> {
    copying: &'c BlobCopy,
    /// The source is kept here until `write` takes it. It is then dropped with the write, which
    /// releases its transfer permit before the copy is committed.
    source: Mutex<Option<Source<'c>>>,
}

#[boxed]
impl Rewrite<QueuedCopy, Copied> for Attempt<'_> {
    async fn reserve(&self, copy: &QueuedCopy, targets: Targets) -> Result<BeginOutcome> {
        let begin = BeginCopy {
            blob: copy.blob,
            len: copy.len,
            region: self.copying.metadata.region().clone(),
            targets,
        };
        let read_ahead = async {
            if let Some(source) = &mut *self.source.lock().await {
                source.read_ahead().await;
            }
            pending().await
        };
        let fenced = self.copying.fenced();
        tokio::select! {
            biased;
            begun = self.copying.batches.begin(&fenced, begin) => begun,
            never = read_ahead => never,
        }
    }

    async fn write(
        &self,
        copy: &QueuedCopy,
        spec: PutSpec,
        to: &Drives,
    ) -> Result<Receipt, Copied> {
        let source = self.source.lock().await.take();
        let source = source.expect("an attempt writes once");
        tokio::select! {
            never = self.copying.keep_reserved(spec.blob, spec.generation) => match never {},
            written = self.copying.transfer(copy, source, spec, to) => written,
        }
    }

    async fn commit(
        &self,
        copy: &QueuedCopy,
        to: Placement,
        debts: Debts,
    ) -> Result<SwitchOutcome> {
        let blob = copy.blob;
        let settle = SettleCopy { blob, to, debts };
        self.copying
            .batches
            .settle(&self.copying.fenced(), settle)
            .await
    }

    async fn abandon(&self, blob: BlobId, generation: Generation) -> Result<()> {
        self.copying
            .batches
            .single(self.copying.fenced().abandon_move(blob, generation))
            .await
    }

    async fn outcome(&self, copy: &QueuedCopy, end: RewriteResult) -> Result<Copied> {
        Ok(match end {
            RewriteResult::Committed { .. } => Copied::Complete { bytes: copy.len },
            RewriteResult::NotReserved => Copied::NotNeeded,
            RewriteResult::NotCommitted => Copied::Discarded(
                "the blob was deleted, a target drive was removed, or the new fragments were \
                 discarded meanwhile"
                    .to_owned(),
            ),
        })
    }
}
