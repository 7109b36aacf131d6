//! Writes a blob as a new *generation* (a fresh set of fragments that can't be confused with the
//! old ones), for a re-encode or for a copy from another region.
//!
//! The target drives are reserved before the first byte is written, and the generation is committed
//! once it is durable on its write quorum. A failed attempt abandons the reservation, and the
//! repair worker later deletes its fragments.

use holdfast_erasure::{PutSpec, Receipt};
use holdfast_macros::boxed;
use holdfast_metadata::MetadataError;
use holdfast_metadata::placement::reencode::{BeginOutcome, SwitchOutcome};
use holdfast_types::{BlobId, DriveId, FragmentIndex, Generation, Placement};

use crate::placement::moves::Targets;

pub(crate) type Result<T, E = MetadataError> = std::result::Result<T, E>;
/// The drive for each fragment.
pub(crate) type Drives = [Option<DriveId>];
/// The fragments that were not written, and their intended drives.
pub(crate) type Debts = Vec<(FragmentIndex, Option<DriveId>)>;

/// How a rewrite ended, unless its write failed.
pub(crate) enum RewriteResult {
    NotReserved,
    NotCommitted,
    Committed { stored_bytes: u64 },
}

/// The steps of rewriting a blob `B`, with an outcome of type `O`.
#[boxed]
pub(crate) trait Rewrite<B: Sync, O: Send>: Sync {
    /// Records the target drives in the metadata, and returns the new generation.
    async fn reserve(&self, blob: &B, targets: Targets) -> Result<BeginOutcome>;
    /// Writes the fragments. An error is the outcome of the entire rewrite.
    async fn write(&self, blob: &B, spec: PutSpec, drives: &Drives) -> Result<Receipt, O>;
    /// Makes the new placement current.
    async fn commit(&self, blob: &B, to: Placement, debts: Debts) -> Result<SwitchOutcome>;
    /// Releases the reservation of a generation that will not be committed.
    async fn abandon(&self, blob: BlobId, generation: Generation) -> Result<()>;
    /// Converts the way in which the rewrite ended to the implementor's outcome.
    async fn outcome(&self, blob: &B, end: RewriteResult) -> Result<O>;

    /// Runs all steps in order.
    async fn rewrite(&self, blob: &B, mut spec: PutSpec, drives: &Drives) -> Result<O> {
        let targets: Targets = ((0..).map(FragmentIndex).zip(drives))
            .filter_map(|(index, drive)| Some((index, (*drive)?)))
            .collect();
        let BeginOutcome::Generation(generation) = self.reserve(blob, targets).await? else {
            return self.outcome(blob, RewriteResult::NotReserved).await;
        };
        spec.generation = generation;
        let id = spec.blob;
        match self.write(blob, spec, drives).await {
            Ok(receipt) => self.switch(blob, receipt).await,
            Err(failure) => self.abandon(id, generation).await.map(|()| failure),
        }
    }

    /// Commits a generation that was written, or abandons it.
    async fn switch(&self, blob: &B, receipt: Receipt) -> Result<O> {
        let (generation, to) = (receipt.placement.generation, receipt.placement);
        let written = to.drives.iter().flatten().count() as u64;
        let stored_bytes = written * to.layout.fragment_len(receipt.len);
        let debts = Vec::from_iter(receipt.debts.iter().map(|it| (it.index, it.drive)));
        if let SwitchOutcome::Applied = self.commit(blob, to, debts).await? {
            return self
                .outcome(blob, RewriteResult::Committed { stored_bytes })
                .await;
        }
        self.abandon(receipt.blob, generation).await?;
        self.outcome(blob, RewriteResult::NotCommitted).await
    }
}
