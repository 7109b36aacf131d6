//! A put: a body becomes fragments on `k + m` drives, all written at once.
//!
//! The body is cut into stripes, each is encoded and handed to the fragments' writers, each of which
//! has a queue of one block: three stripes are in memory at most, whatever the blob's length. A put
//! reserves one of them. The others are spare memory, which it has only while its body comes fast:
//! without them each stripe is on the drives before the next is begun.
//! Nothing is asked to commit before the body has ended as it should, so a wrong, short or broken
//! body, or a client that leaves, leaves nothing visible.
//!
//! **A drive that fails** is replaced by a spare while the first two stripes are at hand (the first one,
//! of a slow body; blobs of up to three stripes can be re-placed until their very commit); later it is a debt, or, where the
//! put would fail for want of it, rebuilt at the end from those that are durable. Where no spare
//! is left and the put would fail, the drives that failed are asked once more, for as long as the
//! stripes are at hand. One that stalls, or is many times slower, while the others could finish
//! without it is given up.
//!
//! **Acknowledgement.** The put ends well when the durable fragments meet the write rule
//! (`quorum.rs`) and the others have had a grace, which follows how long the quorum took. A
//! straggler's commit goes on behind the receipt's back: its fragment is a debt *with its drive*,
//! and a repair that writes it there finds it already done. A fragment is in the placement only if
//! it was durable when the receipt was made.

use std::fmt;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use holdfast_types::{
    BlobId, Drive, DriveId, FailureDomain, FragmentId, FragmentIndex, Generation, Layout,
    LayoutError, Placement, Pool, Scheme,
};
use tokio::time::timeout;

use crate::blobs::Blobs;
use crate::budget::{Busy, Share};
use crate::failure::{FragmentFailure, Reasons};
use crate::health::Use;
use crate::placement::{Plan, TooFewDrives, Want};
use crate::quorum::write_quorum;
use crate::stripe::{BodyError, StripeReader};

mod together;
mod writing;

pub use together::NotTogether;
use writing::Writing;

/// Stripes that a put holds: one being filled, one waiting in the queues, one being written. (A
/// fragment that was just re-placed may hold two blocks more.)
const STRIPES_IN_MEMORY: u64 = 3;

/// A body that takes longer for a stripe gains nothing from filling one while another is written.
const SLOW_STRIPE: Duration = Duration::from_secs(1);

/// Stripes of slow bodies that are encoded and written at one time. Uploads that start together also complete their
/// stripes together. Writing hundreds at once would need memory for all their parity and delay every other request.
pub(crate) const SLOW_STRIPES_AT_ONCE: usize = 16;

/// The longest wait for one of these turns, which a hanging drive may hold up. The socket buffers the body meanwhile.
pub(crate) const TURN_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a fragment may take no block while the write rule could be met without it. Busy
/// drives pause for a second or two while they flush; a debt costs a repair. (One that is only
/// somewhat slow is waited for over and over: see `SLOW_FACTOR`.)
pub(crate) const STALL: Duration = Duration::from_secs(5);

/// The same for a drive that has just failed or stalled in another put.
pub(crate) const STALL_SUSPECT: Duration = Duration::from_millis(250);

/// How long a put waits for drives without which it can't end well.
pub(crate) const WRITE_DEADLINE: Duration = Duration::from_secs(30);

/// What is to be put.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutSpec {
    /// The blob's id, never used before.
    pub blob: BlobId,
    /// The body's exact length; not 0.
    pub len: u64,
    /// How it is to be kept.
    pub layout: Layout,
    /// The drives that may take it.
    pub pool: Pool,
    /// The generation of the placement that comes out.
    pub generation: Generation,
    /// The failure domain whose loss must leave it readable.
    pub protect: FailureDomain,
    /// How many fragments must be durable for it to end well, where it is not as many as the
    /// layout says. Never taken for fewer than `k + 1` where there is parity.
    pub quorum: Option<u8>,
}

impl PutSpec {
    /// A put of a blob's first generation.
    #[must_use]
    pub fn new(blob: BlobId, len: u64, scheme: Scheme) -> Self {
        Self {
            blob,
            len,
            layout: scheme.layout,
            pool: scheme.pool,
            generation: Generation::default(),
            protect: scheme.protect,
            quorum: scheme.quorum,
        }
    }

    /// How many fragments must be durable at least.
    #[must_use]
    pub fn write_quorum(&self) -> u8 {
        write_quorum(self.layout, self.quorum)
    }
}

/// What a put has made durable. It is not visible to anyone until it is recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The blob.
    pub blob: BlobId,
    /// Its length in bytes.
    pub len: u64,
    /// The drive of each fragment that is durable.
    pub placement: Placement,
    /// The fragments that are not, one entry for each `None` in the placement.
    pub debts: Vec<Debt>,
    /// Fragments that may also lie on a drive that is not in the placement: garbage.
    pub strays: Vec<Stray>,
}

/// A fragment that is still to be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Debt {
    /// Which.
    pub index: FragmentIndex,
    /// The drive that was to take it, and may even have it; `None` if there was none.
    pub drive: Option<DriveId>,
    /// Why it is owed.
    pub reason: String,
}

/// A fragment that was written elsewhere after this drive failed to commit it, perhaps wrongly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stray {
    /// Which fragment.
    pub index: FragmentIndex,
    /// The drive that may have it.
    pub drive: DriveId,
}

/// Why nothing was put, by what the caller does now. `E` is the body's own error.
#[derive(Debug, thiserror::Error)]
pub enum PutError<E> {
    /// The body's stream failed. The client's fault, or its leaving.
    #[error("can't read the request body")]
    Body(#[source] E),
    /// The body is shorter or longer than announced. The client's fault.
    #[error("expected a body of {expected} bytes, received {found}")]
    LengthMismatch {
        /// As announced.
        expected: u64,
        /// What came; of a body that is too long, what was seen of it.
        found: u64,
    },
    /// An empty blob has no fragments: do not store it. The caller's fault.
    #[error("can't write an empty blob")]
    Empty,
    /// No such layout. The caller's fault.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// The drives there are can't take a blob of this layout. Nothing of the body was read. 503.
    #[error(transparent)]
    TooFewDrives(#[from] TooFewDrives),
    /// Too many drives failed on the way. What is durable is garbage. 503.
    #[error(transparent)]
    Quorum(#[from] QuorumLost),
    /// The memory budget is used up. Nothing of the body was read. 503, slow down.
    #[error(transparent)]
    Busy(#[from] Busy),
}

/// Too few fragments could be made durable, or too many of them in one failure domain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct QuorumLost {
    /// The layout of the blob.
    pub layout: Layout,
    /// The failure domain whose loss must leave the blob readable.
    pub protect: FailureDomain,
    /// How many durable fragments are needed at least.
    pub needed: usize,
    /// How many were, or could still have become, durable.
    pub durable: usize,
    /// What happened to the others.
    pub reasons: Vec<FragmentFailure>,
    /// Garbage: where fragments of the blob lie, or may lie.
    pub left: Vec<(DriveId, FragmentId)>,
}

/// Whether fragments may go to drives that were not planned for the put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Others {
    Allowed,
    /// Somebody relies on it that nothing is written elsewhere.
    Forbidden,
}

impl fmt::Display for QuorumLost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            layout,
            needed,
            durable,
            ..
        } = self;
        write!(
            f,
            "a write of {layout} needs {needed} durable fragments, but only {durable} were written"
        )?;
        match self.protect {
            FailureDomain::Drive => {}
            FailureDomain::Node => {
                f.write_str(" (the object must survive the loss of one node)")?
            }
            FailureDomain::Zone => {
                f.write_str(" (the object must survive the loss of one zone)")?
            }
        }
        write!(f, "{}", Reasons(&self.reasons))
    }
}

impl<E> From<BodyErrorOf<E>> for PutError<E> {
    fn from(BodyErrorOf { error, expected }: BodyErrorOf<E>) -> Self {
        match error {
            BodyError::Body(error) => Self::Body(error),
            BodyError::Length { found } => Self::LengthMismatch { expected, found },
        }
    }
}

struct BodyErrorOf<E> {
    error: BodyError<E>,
    expected: u64,
}

impl Blobs {
    /// Puts a body of exactly `spec.len` bytes on the pool's drives.
    ///
    /// Memory: one to three stripes of `k + m` blocks (less for a shorter blob), out of the budget.
    /// Cancelled at any point it leaves garbage at most and blocks nobody.
    ///
    /// # Errors
    /// See [`PutError`]. `TooFewDrives` and `Busy` come before the body is touched.
    pub async fn put<S, E>(&self, spec: PutSpec, body: S) -> Result<Receipt, PutError<E>>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
    {
        spec.layout.checked()?;
        if spec.len == 0 {
            return Err(PutError::Empty);
        }
        let plan = self.plan_patiently(&spec).await?;
        self.put_as_planned(spec, plan, Others::Allowed, body).await
    }

    /// That drives are away may be old news.
    async fn plan_patiently(&self, spec: &PutSpec) -> Result<Plan, TooFewDrives> {
        match self.plan(spec, spec.layout) {
            Ok(plan) => Ok(plan),
            Err(_) => {
                self.shared.store.look_again().await;
                self.plan(spec, spec.layout)
            }
        }
    }

    fn plan(&self, spec: &PutSpec, layout: Layout) -> Result<Plan, TooFewDrives> {
        let shared = &self.shared;
        let want = Want {
            layout,
            blob_len: spec.len,
            pool: &spec.pool,
            protect: spec.protect,
            quorum: spec.quorum,
        };
        let drives = shared.store.known_drives();
        let index = shared.drive_index.of(&drives, &spec.pool);
        let avoid = |drive| shared.health.suspect(drive, Use::Write);
        let mut plan = index.plan(&want, avoid, &shared.rng)?;
        let planned = plan.chosen.iter().flatten().map(|drive| drive.id);
        let slow = shared.slow_drives.to_avoid(planned);
        if !slow.is_empty() || plan.chosen.iter().flatten().any(Drive::is_damaged) {
            let is_unwanted =
                |drive: &Drive| slow.contains(&drive.id) || drive.is_damaged() || avoid(drive.id);
            plan.substitute(&drives, &want, is_unwanted, &shared.rng);
        }
        Ok(plan)
    }

    /// Chooses drives for a put that must name them before it writes: see [`Blobs::put_on`].
    ///
    /// # Errors
    /// `TooFewDrives` if the drives there are can't take a blob of this layout.
    pub fn choose(&self, spec: &PutSpec) -> Result<Vec<Option<DriveId>>, TooFewDrives> {
        let plan = self.plan(spec, spec.layout)?;
        let chosen = plan.chosen.into_iter();
        Ok(chosen.map(|drive| drive.map(|drive| drive.id)).collect())
    }

    /// Like [`Blobs::put`], on the drives that [`Blobs::choose`] gave, one for each fragment, and on
    /// no others: a drive that fails is not replaced, its fragment is a debt.
    ///
    /// # Errors
    /// See [`PutError`].
    pub async fn put_on<S, E>(
        &self,
        spec: PutSpec,
        drives: &[Option<DriveId>],
        body: S,
    ) -> Result<Receipt, PutError<E>>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
    {
        spec.layout.checked()?;
        if spec.len == 0 {
            return Err(PutError::Empty);
        }
        let known = self.shared.store.drives();
        let of_id = |id: &DriveId| known.iter().find(|drive| drive.id == *id).cloned();
        let width = usize::from(spec.layout.width());
        let chosen = (0..width)
            .map(|index| drives.get(index)?.as_ref().and_then(of_id))
            .collect();
        let plan = Plan {
            chosen,
            spares: Vec::new(),
        };
        self.put_as_planned(spec, plan, Others::Forbidden, body)
            .await
    }

    async fn put_as_planned<S, E>(
        &self,
        spec: PutSpec,
        plan: Plan,
        others: Others,
        body: S,
    ) -> Result<Receipt, PutError<E>>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
    {
        let memory = memory_reserved(spec.layout, spec.len);
        let _share = self.shared.writes.acquire(memory, self.sharer).await?;
        self.write(spec, plan, others, body).await
    }

    /// The same for a caller that has [`memory_reserved`].
    async fn write<S, E>(
        &self,
        spec: PutSpec,
        plan: Plan,
        others: Others,
        body: S,
    ) -> Result<Receipt, PutError<E>>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
    {
        let shared = &self.shared;
        let (layout, expected) = (spec.layout, spec.len);
        let body = pin!(body);
        let mut body = StripeReader::new(body, layout, spec.len);
        let mut writing = Writing::start(shared, self.store_for_puts(others), spec, plan, others);
        let of_body = |error| BodyErrorOf { error, expected };
        let overlap_bytes = memory_needed(layout, expected) - memory_reserved(layout, expected);
        // The memory of the stripes that are written while the next one is filled.
        let mut overlap: Option<Share> = None;
        loop {
            let mut next = pin!(body.next());
            let (data, is_slow) = match timeout(SLOW_STRIPE, &mut next).await {
                Ok(data) => (data, false),
                Err(_slow) => {
                    if overlap.is_some() {
                        writing.settle().await?;
                        overlap = None;
                    }
                    (next.await, true)
                }
            };
            let Some(data) = data.map_err(of_body)? else {
                break;
            };
            if overlap_bytes > 0 && overlap.is_none() && !is_slow {
                overlap = shared.writes.take_spare(overlap_bytes, self.sharer);
            }
            let _turn = match is_slow && overlap_bytes > 0 {
                true => timeout(TURN_TIMEOUT, shared.slow_stripes.acquire())
                    .await
                    .ok(),
                false => None,
            };
            writing
                .send(shared.coder.encode(layout, data).await)
                .await?;
            if overlap_bytes > 0 && (overlap.is_none() || shared.writes.is_waited_for()) {
                writing.settle().await?;
                overlap = None;
            }
        }
        body.finish().await.map_err(of_body)?;
        Ok(writing.commit().await?)
    }
}

/// Bytes that a put waits for, and holds until it ends: one stripe. All of a short blob, because drives keep the
/// fragments that they pack in memory until the commit.
pub(crate) fn memory_reserved(layout: Layout, len: u64) -> u64 {
    match layout.stripes(len) <= STRIPES_IN_MEMORY {
        true => memory_needed(layout, len),
        false => memory_needed(layout, len) / STRIPES_IN_MEMORY,
    }
}

/// Bytes that a put of a blob holds at most.
pub(crate) fn memory_needed(layout: Layout, len: u64) -> u64 {
    let blocks = match layout {
        Layout::Copies { .. } => 1, // All copies are one block in memory.
        Layout::Erasure { .. } => u64::from(layout.width()),
    };
    let stripes = layout.stripes(len).min(STRIPES_IN_MEMORY);
    stripes * blocks * u64::from(layout.block_len_at(0, len))
}
