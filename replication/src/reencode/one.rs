//! One blob's move to another layout or drive class: choose drives, record them, read, write, read back, switch.
//!
//! Nothing of the old generation is touched. The bytes are moved as they are (sealed ones stay
//! sealed), each block verified as it is read. Killed anywhere before the switch, the blob is where
//! it was, and what was written is recorded as stray; after it, the old fragments are.

use futures::TryStreamExt;
use futures::future::try_join_all;
use holdfast_erasure::{Blobs, GetError, PutError, PutSpec, Receipt};

use holdfast_metadata::reencode::{BeginMove, Begun, SwitchPlacement, Switched};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{BlobId, BlobLocation, FragmentIndex, Generation, Region, Scheme};

use super::target::describe;
use crate::moves::{check_new, read_back_result};

/// What came of one blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It has its new layout.
    Moved {
        /// Bytes that were written for it.
        stored_bytes: u64,
    },
    /// It was removed, or moved by somebody else.
    Passed,
    /// Drives or memory are wanting: try again later.
    Blocked(String),
    /// It can't be read as it was found: look it up again.
    Unreadable(String),
    /// It can't be moved.
    Refused(String),
}

pub(super) struct Move<'a> {
    pub(super) metadata: &'a Metadata,
    pub(super) blobs: &'a Blobs,
    pub(super) region: &'a Region,
    pub(super) job: u64,
}

impl Move<'_> {
    pub(super) async fn run(
        &self,
        placed: &BlobLocation,
        wanted: &Scheme,
    ) -> Result<Outcome, MetadataError> {
        let from = placed.placement.generation;
        let mut spec = PutSpec::new(placed.blob, placed.len, wanted.clone());
        let drives = match self.blobs.choose(&spec) {
            Ok(drives) => drives,
            Err(few) => return Ok(Outcome::Blocked(few.to_string())),
        };
        // A client's write would be taken with fragments owed; what is whole need not be made worse.
        let found = drives.iter().flatten().count();
        if found < drives.len() {
            return Ok(Outcome::Blocked(format!(
                "{} needs {} drives, but only {found} are usable",
                describe(wanted.layout, &wanted.pool),
                drives.len()
            )));
        }
        let targets = (0..).map(FragmentIndex).zip(drives.iter().flatten());
        let begin = BeginMove {
            blob: placed.blob,
            region: self.region.clone(),
            from,
            targets: targets.map(|(index, drive)| (index, *drive)).collect(),
        };
        let generation = match self.metadata.begin_move(begin).await? {
            Begun::Generation(generation) => generation,
            Begun::Gone => return self.refused(placed.blob, from).await,
        };
        spec.generation = generation;
        let body = self
            .blobs
            .get(placed.clone(), 0..placed.len)
            .map_err(Box::new);
        let failure = match self.blobs.put_on(spec, &drives, body).await {
            Ok(receipt) => match self.read_back(&receipt).await {
                Ok(()) => return self.switch(placed, receipt).await,
                Err(reason) => Outcome::Blocked(reason),
            },
            Err(error) => why(error),
        };
        self.metadata.abandon_move(placed.blob, generation).await?;
        Ok(failure)
    }

    /// Verifies the new generation. If that fails it is deleted at once, so that retries don't fill the drives. That is
    /// safe because only this attempt could switch to it.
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

    /// The new generation is durable on its write quorum.
    pub(super) async fn switch(
        &self,
        placed: &BlobLocation,
        receipt: Receipt,
    ) -> Result<Outcome, MetadataError> {
        let from = placed.placement.generation;
        if mutant::active(Mutant::RemoveBeforeSwitch) {
            self.blobs.delete(placed.fragments()).await;
        }
        let (blob, generation) = (receipt.blob, receipt.placement.generation);
        let written = receipt.placement.drives.iter().flatten().count() as u64;
        let stored_bytes = written * receipt.placement.layout.fragment_len(receipt.len);
        let switch = SwitchPlacement {
            blob,
            from,
            to: receipt.placement,
            debts: receipt
                .debts
                .into_iter()
                .map(|debt| (debt.index, debt.drive))
                .collect(),
            job: self.job,
        };
        match self.metadata.switch_placement(switch).await? {
            Switched::Made => Ok(Outcome::Moved { stored_bytes }),
            Switched::Not => {
                self.metadata.abandon_move(blob, generation).await?;
                self.refused(blob, from).await
            }
        }
    }

    /// Where the blob is as it was, it was a drive that was refused: it was removed, say.
    async fn refused(&self, blob: BlobId, from: Generation) -> Result<Outcome, MetadataError> {
        Ok(match self.metadata.placement(blob, from).await? {
            None => Outcome::Passed,
            Some(_) => Outcome::Blocked(
                "a target drive was removed or the new fragments were discarded meanwhile"
                    .to_owned(),
            ),
        })
    }
}

fn why(error: PutError<Box<GetError>>) -> Outcome {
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
