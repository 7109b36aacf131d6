//! Writes a body as fragments to `k + m` drives concurrently.
//!
//! The body is split into stripes. Each stripe is encoded and passed to the fragment writers, which
//! queue one block each. At most three stripes are in memory, whatever the blob's length. A put
//! reserves memory for one stripe, and uses spare memory for the other two only while the body
//! arrives quickly. Without spare memory, each stripe is written before the next one begins. No
//! fragment is committed before the body has ended correctly, so an invalid, short or interrupted
//! body leaves nothing visible.
//!
//! **Drive failures.** A failed drive is replaced by a spare while the stripes sent so far are
//! still in memory. That covers the first two stripes (only the first for a slow body), and blobs
//! of up to three stripes until their commit. If no spare is left and the put would fail, the
//! failed drives are retried once in that period. After it, the fragment becomes a debt (a pending
//! repair). If the put would fail without the fragment, it is instead rebuilt at the end from the
//! durable ones. A drive that stalls or is many times slower than the others is abandoned, if the
//! put can succeed without it.
//!
//! **Acknowledgement.** The put succeeds when the durable fragments meet the write rule
//! (`quorum.rs`) and the others have had a grace period, which depends on how long the quorum took.
//! Slower commits finish in the background. The put's result (the *receipt*) lists each of them as
//! a debt, *with its drive*. If the commit does finish, the repair finds the fragment on that drive
//! and need not rebuild it. The placement contains only fragments that were durable when the
//! receipt was created.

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
use crate::health::Access;
use crate::placement::{PlacementRequest, Plan, TooFewDrives};
use crate::put::quorum::write_quorum;
use crate::stripe::{BodyError, StripeReader};

pub(crate) mod quorum;
pub(crate) mod slow_drives;
mod together;
mod writer;
mod writing;

pub use together::MultiRegionPutError;
use writing::BlobWrite;

/// Stripes that a put holds: one being filled, one queued, and one being written. A fragment that
/// has just moved to a spare drive may hold two more blocks.
const STRIPES_IN_MEMORY: u64 = 3;

/// A body that takes longer than this per stripe gains nothing from filling one stripe while
/// another is written.
const SLOW_STRIPE: Duration = Duration::from_secs(1);

/// Maximum stripes of slow bodies that are encoded and written concurrently. Uploads that start
/// together also complete their stripes together. Writing hundreds at once would need memory for
/// all their parity and delay every other request.
pub(crate) const SLOW_STRIPES_AT_ONCE: usize = 16;

/// Maximum wait for one of the `SLOW_STRIPES_AT_ONCE` permits, all of which a hanging drive could
/// hold up. The put then continues without one. The socket buffers the body meanwhile.
pub(crate) const SLOW_STRIPE_PERMIT_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a fragment may accept no block before it is abandoned, if the write rule can be met
/// without it. Busy drives pause for a second or two while they flush, and a debt costs a repair.
/// For a drive that is slow on every block, see `SLOW_FACTOR`.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The stall timeout for a drive that recently failed or stalled in another put.
pub(crate) const SUSPECT_STALL_TIMEOUT: Duration = Duration::from_millis(250);

/// How long a put waits for drives without which it can't succeed.
pub(crate) const WRITE_DEADLINE: Duration = Duration::from_secs(30);

/// The parameters of a put.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutSpec {
    /// The blob's id, which must never have been used before.
    pub blob: BlobId,
    /// The body's exact length in bytes, which must not be 0.
    pub len: u64,
    /// The layout in which the blob is stored.
    pub layout: Layout,
    /// The pool of drives that may store the blob.
    pub pool: Pool,
    /// The generation of the resulting placement.
    pub generation: Generation,
    /// The failure domain whose loss must leave the blob readable.
    pub protect: FailureDomain,
    /// Overrides the layout's write quorum, the number of fragments that must be durable. For a
    /// layout with parity, it is raised to at least `k + 1`.
    pub quorum: Option<u8>,
}

impl PutSpec {
    /// Creates the parameters for a blob's first generation.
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

    /// Returns the minimum number of fragments that must be durable.
    pub fn write_quorum(&self) -> u8 {
        write_quorum(self.layout, self.quorum)
    }
}

/// The result of a put: the fragments that are durable. The blob is invisible until this is
/// recorded in the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The blob's id.
    pub blob: BlobId,
    /// The blob's length in bytes.
    pub len: u64,
    /// The drive of each durable fragment.
    pub placement: Placement,
    /// The fragments that are not durable, one for each `None` in the placement.
    pub debts: Vec<Debt>,
    /// Possible extra copies of fragments on drives outside the placement. They are garbage.
    pub strays: Vec<Stray>,
}

/// A fragment that is not durable and that repair must write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Debt {
    /// The fragment's index.
    pub index: FragmentIndex,
    /// The drive that was chosen for the fragment and may even have it. `None` if no drive was
    /// available.
    pub drive: Option<DriveId>,
    /// Why the fragment is not durable.
    pub reason: String,
}

/// A possible leftover copy of a fragment. Its commit on this drive appeared to fail, so the
/// fragment was written elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stray {
    /// The fragment's index.
    pub index: FragmentIndex,
    /// The drive that may have the copy.
    pub drive: DriveId,
}

/// The reason why a put failed. `E` is the error type of the body.
#[derive(Debug, thiserror::Error)]
pub enum PutError<E> {
    /// The body's stream failed, through a client error or a disconnect.
    #[error("can't read the request body")]
    Body(#[source] E),
    /// The client sent a body that is shorter or longer than declared.
    #[error("expected a body of {expected} bytes, received {found}")]
    LengthMismatch {
        /// The declared length.
        expected: u64,
        /// The bytes received. For a body that is too long, only those read before the put stopped.
        found: u64,
    },
    /// The caller passed an empty blob, which has no fragments and must not be stored.
    #[error("can't write an empty blob")]
    Empty,
    /// The caller passed an invalid layout.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// The available drives can't store a blob of this layout. The body was not read. The client
    /// should get a 503 response.
    #[error(transparent)]
    TooFewDrives(#[from] TooFewDrives),
    /// Too many drives failed during the write. Any durable fragments are garbage. The client
    /// should get a 503 response.
    #[error(transparent)]
    Quorum(#[from] QuorumLost),
    /// The memory budget is exhausted. The body was not read. Respond with 503 (slow down).
    #[error(transparent)]
    Busy(#[from] Busy),
}

/// Too few fragments became durable, or too many of them are in one failure domain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct QuorumLost {
    /// The layout of the blob.
    pub layout: Layout,
    /// The failure domain whose loss must leave the blob readable.
    pub protect: FailureDomain,
    /// Minimum number of durable fragments needed.
    pub needed: usize,
    /// Number of fragments that were durable or could still have become durable.
    pub durable: usize,
    /// The failures of the other fragments.
    pub reasons: Vec<FragmentFailure>,
    /// Fragments that the put may have left on drives. They are garbage.
    pub left: Vec<(DriveId, FragmentId)>,
}

/// Whether fragments may go to drives that were not planned for the put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpareDrives {
    Allowed,
    /// The caller relies on nothing being written to other drives.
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

impl<E> From<BodyErrorWithLength<E>> for PutError<E> {
    fn from(BodyErrorWithLength { error, expected }: BodyErrorWithLength<E>) -> Self {
        match error {
            BodyError::Body(error) => Self::Body(error),
            BodyError::Length { found } => Self::LengthMismatch { expected, found },
        }
    }
}

struct BodyErrorWithLength<E> {
    error: BodyError<E>,
    expected: u64,
}

impl Blobs {
    /// Writes a body of exactly `spec.len` bytes to the pool's drives.
    ///
    /// Memory: one to three stripes of `k + m` blocks (less for a shorter blob), from the budget.
    /// Cancelling at any point leaves at most garbage and blocks no other request.
    ///
    /// # Errors
    /// See [`PutError`]. `TooFewDrives` and `Busy` occur before the body is read.
    pub async fn put<S, E>(&self, spec: PutSpec, body: S) -> Result<Receipt, PutError<E>>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
    {
        spec.layout.checked()?;
        if spec.len == 0 {
            return Err(PutError::Empty);
        }
        let plan = self.plan_with_refresh(&spec).await?;
        self.put_as_planned(spec, plan, SpareDrives::Allowed, body)
            .await
    }

    /// Plans a put. On failure, refreshes the drive states, which may be stale, and tries once
    /// more.
    async fn plan_with_refresh(&self, spec: &PutSpec) -> Result<Plan, TooFewDrives> {
        match self.plan(spec, spec.layout) {
            Ok(plan) => Ok(plan),
            Err(_) => {
                self.shared.store.probe_offline_drives().await;
                self.plan(spec, spec.layout)
            }
        }
    }

    fn plan(&self, spec: &PutSpec, layout: Layout) -> Result<Plan, TooFewDrives> {
        let shared = &self.shared;
        let request = PlacementRequest {
            layout,
            blob_len: spec.len,
            pool: &spec.pool,
            protect: spec.protect,
            quorum: spec.quorum,
        };
        let drives = shared.store.known_drives();
        let index = shared.drive_index.of(&drives, &spec.pool);
        let avoid = |drive| shared.health.is_suspect(drive, Access::Write);
        let mut plan = index.plan(&request, avoid, &shared.rng)?;
        let planned = plan.chosen.iter().flatten().map(|drive| drive.id);
        let slow = shared.slow_drives.to_avoid(planned);
        if !slow.is_empty() || plan.chosen.iter().flatten().any(Drive::is_damaged) {
            let is_unwanted =
                |drive: &Drive| slow.contains(&drive.id) || drive.is_damaged() || avoid(drive.id);
            plan.substitute(&drives, &request, is_unwanted, &shared.rng);
        }
        Ok(plan)
    }

    /// Chooses drives for a put that must record them before it writes. See [`Blobs::put_on`].
    ///
    /// # Errors
    /// `TooFewDrives` if the available drives can't store a blob of this layout.
    pub fn choose(&self, spec: &PutSpec) -> Result<Vec<Option<DriveId>>, TooFewDrives> {
        let plan = self.plan(spec, spec.layout)?;
        let chosen = plan.chosen.into_iter();
        Ok(chosen.map(|drive| drive.map(|drive| drive.id)).collect())
    }

    /// Like [`Blobs::put`], but writes only to the drives that [`Blobs::choose`] returned, one per
    /// fragment. A failed drive is not replaced, and its fragment becomes a debt.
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
        self.put_as_planned(spec, plan, SpareDrives::Forbidden, body)
            .await
    }

    async fn put_as_planned<S, E>(
        &self,
        spec: PutSpec,
        plan: Plan,
        spares: SpareDrives,
        body: S,
    ) -> Result<Receipt, PutError<E>>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
    {
        let memory = memory_reserved(spec.layout, spec.len);
        let _share = self.shared.writes.acquire(memory, self.sharer).await?;
        self.write(spec, plan, spares, body).await
    }

    /// Writes the body according to `plan`. The caller must already hold [`memory_reserved`] bytes
    /// of the budget.
    async fn write<S, E>(
        &self,
        spec: PutSpec,
        plan: Plan,
        spares: SpareDrives,
        body: S,
    ) -> Result<Receipt, PutError<E>>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
    {
        let shared = &self.shared;
        let (layout, expected) = (spec.layout, spec.len);
        let body = pin!(body);
        let mut body = StripeReader::new(body, layout, spec.len);
        let mut writing = BlobWrite::start(shared, self.store_for_puts(spares), spec, plan, spares);
        let with_length = |error| BodyErrorWithLength { error, expected };
        let overlap_bytes = memory_needed(layout, expected) - memory_reserved(layout, expected);
        // The memory of the stripes that are written while the next one is filled.
        let mut overlap: Option<Share> = None;
        loop {
            let mut next = pin!(body.next());
            let (data, is_slow) = match timeout(SLOW_STRIPE, &mut next).await {
                Ok(data) => (data, false),
                Err(_slow) => {
                    if overlap.is_some() {
                        writing.drain().await?;
                        overlap = None;
                    }
                    (next.await, true)
                }
            };
            let Some(data) = data.map_err(with_length)? else {
                break;
            };
            if overlap_bytes > 0 && overlap.is_none() && !is_slow {
                overlap = shared.writes.take_spare(overlap_bytes, self.sharer);
            }
            let _permit = match is_slow && overlap_bytes > 0 {
                true => timeout(
                    SLOW_STRIPE_PERMIT_TIMEOUT,
                    shared.slow_stripe_permits.acquire(),
                )
                .await
                .ok(),
                false => None,
            };
            writing
                .send(shared.coder.encode(layout, data).await)
                .await?;
            if overlap_bytes > 0 && (overlap.is_none() || shared.writes.has_waiters()) {
                writing.drain().await?;
                overlap = None;
            }
        }
        body.finish().await.map_err(with_length)?;
        Ok(writing.commit().await?)
    }
}

/// Returns the bytes that a put waits for and holds until it ends. That is one stripe, or all of a
/// short blob, because drives keep small fragments in memory until the commit packs them into a
/// segment (a file shared by many fragments).
pub(crate) fn memory_reserved(layout: Layout, len: u64) -> u64 {
    match layout.stripes(len) <= STRIPES_IN_MEMORY {
        true => memory_needed(layout, len),
        false => memory_needed(layout, len) / STRIPES_IN_MEMORY,
    }
}

/// Returns the maximum bytes that a put of this blob holds.
pub(crate) fn memory_needed(layout: Layout, len: u64) -> u64 {
    let blocks = match layout {
        Layout::Copies { .. } => 1, // All copies are one block in memory.
        Layout::Erasure { .. } => u64::from(layout.width()),
    };
    let stripes = layout.stripes(len).min(STRIPES_IN_MEMORY);
    stripes * blocks * u64::from(layout.block_len_at(0, len))
}
