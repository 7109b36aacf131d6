//! Moves one blob to another layout or drive class: choose drives, record them, read, write, read
//! back, switch.
//!
//! The new fragments form a new *generation*, and the old one is not touched. The bytes are moved
//! unchanged, so encrypted ones stay encrypted, and each block is verified as it is read. After a
//! crash before the switch, the blob is where it was, and the new fragments are *strays*, which are
//! deleted later. After the switch, the old fragments are strays.

use futures::TryStreamExt;
use futures::future::try_join_all;
use holdfast_erasure::{Blobs, GetError, PutError, PutSpec, Receipt};
use holdfast_macros::boxed;

use holdfast_metadata::Metadata;
use holdfast_metadata::placement::reencode::{
    BeginMove, BeginOutcome, SwitchOutcome, SwitchPlacement,
};
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{BlobId, BlobLocation, Generation, Placement, Region, Scheme};

use super::target::describe;
use crate::placement::moves::{Targets, check_new, read_back_result};
use crate::placement::rewrite::{Debts, Drives, Result, Rewrite, RewriteResult};

/// The result of moving one blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The blob has its new layout.
    Moved {
        /// Bytes that were written for it.
        stored_bytes: u64,
    },
    /// The blob was deleted, or another worker has moved it.
    Skipped,
    /// Drives or memory are lacking. Try again later.
    Blocked(String),
    /// The blob can't be read at its known placement. Look it up again.
    Unreadable(String),
    /// The blob can't be moved.
    Refused(String),
}

pub(super) struct Move<'a> {
    pub(super) metadata: &'a Metadata,
    pub(super) blobs: &'a Blobs,
    pub(super) region: &'a Region,
    pub(super) job: u64,
}

impl Move<'_> {
    pub(super) async fn run(&self, placed: &BlobLocation, wanted: &Scheme) -> Result<Outcome> {
        let spec = PutSpec::new(placed.blob, placed.len, wanted.clone());
        let drives = match self.blobs.choose(&spec) {
            Ok(drives) => drives,
            Err(error) => return Ok(Outcome::Blocked(error.to_string())),
        };
        // A client's write would be accepted with missing fragments, but a move must not make an
        // intact blob worse.
        let usable = drives.iter().flatten().count();
        if usable < drives.len() {
            return Ok(Outcome::Blocked(format!(
                "{} needs {} drives, but only {usable} are usable",
                describe(wanted.layout, &wanted.pool),
                drives.len()
            )));
        }
        self.rewrite(placed, spec, &drives).await
    }

    /// Verifies the new generation. If the verification fails, its fragments are deleted at once,
    /// so that retries don't fill the drives. The delete is safe because only this attempt could
    /// switch to that generation.
    async fn read_back(&self, receipt: &Receipt) -> Result<(), String> {
        let new = &BlobLocation {
            blob: receipt.blob,
            len: receipt.len,
            placement: receipt.placement.clone(),
        };
        let fragments: Vec<_> = new.fragments().collect();
        let mut checks = Vec::with_capacity(fragments.len());
        for (drive, id) in fragments.clone() {
            checks.push(async move {
                let check = check_new(self.blobs, new, id.index, drive).await;
                read_back_result(check, drive, &id)
            });
        }
        let result = try_join_all(checks).await;
        if result.is_err() {
            self.blobs.delete(fragments).await;
        }
        result.map(drop)
    }
}

#[boxed]
impl Rewrite<BlobLocation, Outcome> for Move<'_> {
    async fn reserve(&self, old: &BlobLocation, targets: Targets) -> Result<BeginOutcome> {
        let begin = BeginMove {
            blob: old.blob,
            region: self.region.clone(),
            from: old.placement.generation,
            targets,
        };
        self.metadata.begin_move(begin).await
    }

    async fn write(
        &self,
        old: &BlobLocation,
        spec: PutSpec,
        drives: &Drives,
    ) -> Result<Receipt, Outcome> {
        let body = self.blobs.get(old.clone(), 0..old.len).map_err(Box::new);
        let receipt = self
            .blobs
            .put_on(spec, drives, body)
            .await
            .map_err(outcome_of_error)?;
        self.read_back(&receipt).await.map_err(Outcome::Blocked)?;
        Ok(receipt)
    }

    async fn commit(
        &self,
        old: &BlobLocation,
        to: Placement,
        debts: Debts,
    ) -> Result<SwitchOutcome> {
        if mutant::active(Mutant::RemoveBeforeSwitch) {
            self.blobs.delete(old.fragments()).await;
        }
        let switch = SwitchPlacement {
            blob: old.blob,
            from: old.placement.generation,
            to,
            debts,
            job: self.job,
        };
        self.metadata.switch_placement(switch).await
    }

    async fn abandon(&self, blob: BlobId, generation: Generation) -> Result<()> {
        self.metadata.abandon_move(blob, generation).await
    }

    async fn outcome(&self, old: &BlobLocation, end: RewriteResult) -> Result<Outcome> {
        if let RewriteResult::Committed { stored_bytes } = end {
            return Ok(Outcome::Moved { stored_bytes });
        }
        // The move was not committed. If the old generation is still current, no other move or
        // delete interfered, so the cause is on the target side. Try again later.
        let current = self.metadata.placement(old.blob, old.placement.generation);
        Ok(match current.await? {
            None => Outcome::Skipped,
            Some(_) => Outcome::Blocked(
                "a target drive was removed or the new fragments were discarded meanwhile"
                    .to_owned(),
            ),
        })
    }
}

fn outcome_of_error(error: PutError<Box<GetError>>) -> Outcome {
    match error {
        PutError::Body(read) => match *read {
            GetError::Busy(busy) => Outcome::Blocked(busy.to_string()),
            GetError::Unavailable { .. } => Outcome::Unreadable(read.to_string()),
            GetError::Range { .. } | GetError::Placement(_) => Outcome::Refused(read.to_string()),
        },
        PutError::TooFewDrives(_) | PutError::Quorum(_) | PutError::Busy(_) => {
            Outcome::Blocked(error.to_string())
        }
        PutError::LengthMismatch { .. } | PutError::Empty | PutError::Layout(_) => {
            Outcome::Refused(error.to_string())
        }
    }
}
