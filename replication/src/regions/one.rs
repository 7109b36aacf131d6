//! One blob comes to this region: choose drives, record them, read it where it is, write, settle.

use futures::TryStreamExt as _;
use holdfast_erasure::{Blobs, GetError, PutError, PutSpec, Receipt};
use holdfast_metadata::model::Policy;
use holdfast_metadata::reencode::{Begun, Switched};
use holdfast_metadata::regions::{BeginCopy, OwedCopy, SettleCopy};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobId, BlobLocation, FragmentIndex, Generation, Layout};

/// What came of one blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Copied {
    /// It is here now.
    Whole {
        /// Its own bytes.
        bytes: u64,
    },
    /// It was here, is gone, or is not to come any more.
    Needless,
    /// Not now, and why.
    Not(String),
}

pub(super) struct Copying {
    pub(super) metadata: Metadata,
    pub(super) blobs: Blobs,
}

impl Copying {
    pub(super) async fn run(&self, owed: &OwedCopy) -> Result<Copied, MetadataError> {
        if !owed.is_needed {
            self.metadata.forget_owed(owed.blob).await?;
            return Ok(Copied::Needless);
        }
        let region = self.metadata.region();
        let policy = self.metadata.policy(&owed.policy).await?;
        let is_named = policy.as_ref().is_some_and(|policy| policy.names(region))
            || self.metadata.is_named_by_rules(owed.bucket).await?;
        let Some(policy) = policy.filter(|_| is_named) else {
            self.metadata.forget_owed(owed.blob).await?;
            return Ok(Copied::Needless);
        };
        let places = self.metadata.everywhere(owed.blob).await?;
        if places.is_empty() || places.iter().any(|it| it.placement.region == *region) {
            self.metadata.forget_owed(owed.blob).await?;
            return Ok(Copied::Needless);
        }
        let policy = self.as_for_its_key(owed.blob, policy).await?;
        let mut reason = String::new();
        for from in places {
            match self.copy(from, &policy).await? {
                Copied::Not(why) => reason = why,
                copied => return Ok(copied),
            }
        }
        Ok(Copied::Not(reason))
    }

    /// Rules of a policy are for keys: that of one of the objects that have the blob.
    async fn as_for_its_key(&self, blob: BlobId, policy: Policy) -> Result<Policy, MetadataError> {
        let owners = self.metadata.audit_owners(blob, 1).await?;
        let key = owners.into_iter().next().map(|owner| owner.key);
        Ok(policy.for_key(&key.unwrap_or_default()))
    }

    async fn copy(&self, from: BlobLocation, policy: &Policy) -> Result<Copied, MetadataError> {
        if !self.blobs.is_in_reach(&from) {
            let region = &from.placement.region;
            return Ok(Copied::Not(format!(
                "too few drives of {region} are in reach"
            )));
        }
        let region = self.metadata.region();
        let layout: Layout = policy.layout_in(region, from.len);
        let mut spec = PutSpec {
            blob: from.blob,
            len: from.len,
            layout,
            region: region.clone(),
            generation: Generation::default(),
            protect: policy.protect,
            quorum: policy.quorum_for(layout),
        };
        let drives = match self.blobs.choose(&spec) {
            Ok(drives) => drives,
            Err(few) => return Ok(Copied::Not(few.to_string())),
        };
        let targets = (0..).map(FragmentIndex).zip(&drives);
        let begin = BeginCopy {
            blob: from.blob,
            len: from.len,
            region: region.clone(),
            targets: targets
                .filter_map(|(index, drive)| Some((index, (*drive)?)))
                .collect(),
        };
        spec.generation = match self.metadata.begin_copy(begin).await? {
            Begun::Generation(generation) => generation,
            Begun::Gone => return Ok(Copied::Needless),
        };
        let (blob, len, generation) = (from.blob, from.len, spec.generation);
        let body = self.blobs.get(from, 0..len).map_err(Box::new);
        match self.blobs.put_on(spec, &drives, body).await {
            Ok(receipt) => self.settle(receipt).await,
            Err(error) => {
                self.metadata.abandon_move(blob, generation).await?;
                Ok(Copied::Not(why(error)))
            }
        }
    }

    /// The copy is durable on its write quorum.
    async fn settle(&self, receipt: Receipt) -> Result<Copied, MetadataError> {
        let (blob, bytes) = (receipt.blob, receipt.len);
        let generation = receipt.placement.generation;
        let settle = SettleCopy {
            blob,
            to: receipt.placement,
            debts: receipt
                .debts
                .into_iter()
                .map(|debt| (debt.index, debt.drive))
                .collect(),
        };
        match self.metadata.settle_copy(settle).await? {
            Switched::Made => Ok(Copied::Whole { bytes }),
            Switched::Not => {
                self.metadata.abandon_move(blob, generation).await?;
                Ok(Copied::Not(
                    "it was removed, or a drive or what was written there was given up meanwhile"
                        .to_owned(),
                ))
            }
        }
    }
}

fn why(error: PutError<Box<GetError>>) -> String {
    match error {
        PutError::Body(read) => read.to_string(),
        error => error.to_string(),
    }
}
