//! Rebuilds fragments on target drives from any `k` other fragments of the blob.
//!
//! It reads, verifies and hedges like a get (`get/run.rs`), one *run* of consecutive stripes at a
//! time, so a blob of any length needs only the memory of one run. The fragments being rebuilt are
//! never read.

mod background;
pub(crate) mod check;
mod copy;
mod encode;
pub(crate) mod parity;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_types::{BlobLocation, DriveId, FragmentIndex, FragmentWriter, StoreError};
use tokio::time::{Instant, sleep, timeout};

use crate::blobs::Blobs;
use crate::budget::Busy;
use crate::failure::{FragmentFailure, Reasons};
use crate::get::reading::{ReadState, Unavailable, WantedBlock};
use crate::get::run::{ResponseBegun, Run};
use crate::location::{BlobLocationExt as _, MalformedPlacement};
use crate::rebuild::background::{Reads, Runs};

pub use self::copy::CopyError;

/// Timeout for a drive to write one block or to commit.
const WRITE_DEADLINE: Duration = Duration::from_secs(60);

/// A throttled rebuild pauses only if a client's read began within this time. The time is short, so
/// that a few requests per second don't slow a repair.
const BUSY_WINDOW: Duration = Duration::from_millis(20);
/// Maximum pause after a run, so that a run that waited for a slow drive does not cause a pause
/// many times as long.
const MAX_PAUSE: Duration = Duration::from_millis(50);

/// The outcome of rebuilding one fragment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RebuildOutcome {
    /// The fragment is durable on its drive.
    Written,
    /// The drive already has this fragment with a correct header, because an abandoned write
    /// succeeded after all. A fragment that is known to be corrupt must be deleted before it is
    /// rebuilt.
    AlreadyExists,
    /// The drive could not store the fragment. Try another drive.
    Failed(String),
}

/// The reason why no fragment could be rebuilt.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RebuildError {
    /// Too few fragments are currently readable. The data is at risk; retry later.
    #[error(
        "at most {have} blocks of a stripe can be read, {need} are needed{}",
        Reasons(reasons)
    )]
    Unavailable {
        /// Number of the stripe's blocks that are not known to be lost.
        have: usize,
        /// Number of blocks needed.
        need: usize,
        /// The failures of the other fragments.
        reasons: Vec<FragmentFailure>,
    },
    /// The memory budget is exhausted. Retry later.
    #[error(transparent)]
    Busy(#[from] Busy),
    /// The caller passed a malformed location.
    #[error(transparent)]
    Placement(#[from] MalformedPlacement),
    /// A target is not in the placement, or is named twice, or the blob is empty.
    #[error("fragment {} can't be rebuilt: it does not exist or was listed twice", .0.0)]
    NoSuchFragment(FragmentIndex),
    /// The data can't be read from another region either. Retry later.
    #[error("can't read the data from region {region}: {reason}")]
    Elsewhere {
        /// The region that was tried.
        region: String,
        /// The reason for the failure.
        reason: String,
    },
}

/// A fragment that is being written to a drive.
struct Target {
    index: usize,
    drive: DriveId,
    state: State,
}

enum State {
    Open(Box<dyn FragmentWriter>),
    /// The drive already has a fragment with this id.
    Exists,
    Failed(String),
}

impl Blobs {
    /// Rebuilds fragments of a blob, each on the drive paired with it in `targets`, and returns
    /// their outcomes in the same order. The caller must record the intended writes beforehand.
    ///
    /// # Errors
    /// See [`RebuildError`]. After an error, no new fragment is visible.
    #[boxed]
    pub async fn rebuild(
        &self,
        location: BlobLocation,
        targets: &[(FragmentIndex, DriveId)],
    ) -> Result<Vec<RebuildOutcome>, RebuildError> {
        location.check()?;
        check_targets(&location, targets)?;
        let mut runs = Runs::reserve(self, &location, Reads::AnyFragments).await?;
        let indices: Vec<usize> = targets
            .iter()
            .map(|target| usize::from(target.0.0))
            .collect();
        let mut open = self.open_all(&location, targets).await;
        let reading = ReadState::new(Arc::clone(&self.shared), location.clone(), &indices);
        let reading = Arc::new(reading);
        while open.iter().any(Target::is_open) {
            let is_throttled = self.rest_factor > 0 && self.readers().began_within(BUSY_WINDOW);
            let run = match is_throttled {
                true => runs.next_short(),
                false => runs.next_long(),
            };
            let Some(run) = run else { break };
            let began = Instant::now();
            let wanted = run.clone().flat_map(|stripe| {
                indices
                    .iter()
                    .map(move |&fragment| WantedBlock { fragment, stripe })
            });
            let wanted: Vec<_> = wanted.collect();
            let mut run = Run::start(Arc::clone(&reading), run, wanted, ResponseBegun::No);
            while let Some(block) = run.next().await {
                let (wanted, block) = block?;
                let target = open
                    .iter_mut()
                    .find(|target| target.index == wanted.fragment);
                target.expect("only targets are wanted").write(block).await;
            }
            if is_throttled && !runs.is_at_end() {
                sleep((began.elapsed() * self.rest_factor).min(MAX_PAUSE)).await;
            }
        }
        Ok(self.commit_all(&location, open).await)
    }

    async fn open_all(
        &self,
        location: &BlobLocation,
        targets: &[(FragmentIndex, DriveId)],
    ) -> Vec<Target> {
        let mut open = Vec::with_capacity(targets.len());
        for &(index, drive) in targets {
            let index = usize::from(index.0);
            let state = self.open(location, index, drive).await;
            open.push(Target {
                index,
                drive,
                state,
            });
        }
        open
    }

    async fn commit_all(
        &self,
        location: &BlobLocation,
        targets: Vec<Target>,
    ) -> Vec<RebuildOutcome> {
        let mut outcomes = Vec::with_capacity(targets.len());
        for target in targets {
            outcomes.push(self.commit(location, target).await);
        }
        outcomes
    }

    async fn open(&self, location: &BlobLocation, index: usize, drive: DriveId) -> State {
        match with_timeout(self.store().create(drive, location.header(index))).await {
            Ok(writer) => State::Open(writer),
            Err(error) => State::after(drive, error),
        }
    }

    async fn commit(&self, location: &BlobLocation, target: Target) -> RebuildOutcome {
        let drive = target.drive;
        let state = match target.state {
            State::Open(writer) => match with_timeout(writer.commit()).await {
                Ok(()) => return RebuildOutcome::Written,
                Err(error) => State::after(drive, error),
            },
            ended => ended,
        };
        if let State::Failed(reason) = state {
            return RebuildOutcome::Failed(reason);
        }
        let header = location.header(target.index);
        match with_timeout(self.store().stat(drive, &header.id)).await {
            Ok(found) if found == header => RebuildOutcome::AlreadyExists,
            Ok(_) => RebuildOutcome::Failed(format!(
                "drive {drive} already has the fragment with a different header"
            )),
            Err(error) => RebuildOutcome::Failed(describe_error(drive, error)),
        }
    }
}

impl State {
    /// Returns the state that results from a drive's error.
    fn after(drive: DriveId, error: Option<StoreError>) -> Self {
        match error {
            Some(StoreError::Exists { .. }) => Self::Exists,
            error => Self::Failed(describe_error(drive, error)),
        }
    }
}

impl Target {
    const fn is_open(&self) -> bool {
        matches!(self.state, State::Open(_))
    }

    async fn write(&mut self, block: Bytes) {
        if let State::Open(writer) = &mut self.state
            && let Err(error) = with_timeout(writer.write_block(block)).await
        {
            self.state = State::after(self.drive, error);
        }
    }
}

/// Runs a store call with a timeout. The error is `None` if it timed out.
async fn with_timeout<T>(
    call: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, Option<StoreError>> {
    match timeout(WRITE_DEADLINE, call).await {
        Ok(result) => result.map_err(Some),
        Err(_) => Err(None),
    }
}

fn describe_error(drive: DriveId, error: Option<StoreError>) -> String {
    match error {
        Some(error) => error.to_string(),
        None => format!(
            "drive {drive} did not respond within {} s",
            WRITE_DEADLINE.as_secs()
        ),
    }
}

fn check_targets(
    location: &BlobLocation,
    targets: &[(FragmentIndex, DriveId)],
) -> Result<(), RebuildError> {
    let mut seen = std::collections::BTreeSet::new();
    for &(index, _) in targets {
        let known = index.0 < location.placement.layout.width() && location.len > 0;
        if !known || !seen.insert(index) {
            return Err(RebuildError::NoSuchFragment(index));
        }
    }
    Ok(())
}

impl From<Unavailable> for RebuildError {
    fn from(
        Unavailable {
            have,
            need,
            reasons,
        }: Unavailable,
    ) -> Self {
        Self::Unavailable {
            have,
            need,
            reasons,
        }
    }
}
