//! Writes a request body to the drives, then commits its metadata.
//!
//! The body becomes a *blob*, which is stored as one *fragment* on each of several drives. The
//! *commit mode* says which regions must have it before the response. If that can't be met, the
//! write fails with a 503 that names the region. It never falls back to a weaker mode.
//!
//! A body that fails validation is never stored. To publish a blob is to commit it to the metadata.
//! If that commit is rejected, the fragments are deleted in two steps. First the blob's id is
//! *condemned*: it is inserted into the table of blob ids, so that a later attempt to publish it
//! conflicts. Only then are the fragments deleted. If the outcome of a commit is unknown, nothing
//! is deleted.
//!
//! The *inventory*, a daily comparison of the drives with the metadata, finds the fragments that a
//! crash leaves behind and those that the write did not report.

pub(crate) mod plan;
pub(crate) mod quota;
mod regions;

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt};
use holdfast_erasure::{MultiRegionPutError, PutError, PutSpec, QuorumLost, Receipt};
use holdfast_metadata::command::{CondemnOutcome, NewBlob, NewCopy};
use holdfast_metadata::model::OpId;
use holdfast_metadata::{MetadataError, may_have_committed};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{BodyDigests, MAX_SINGLE_BODY_LEN, ObjectBody};
use holdfast_sealing::{Seal, sealed_len};
use holdfast_types::{BlobId, BlobLocation, DriveId, FragmentId, Region};

use self::plan::WritePlan;
use super::Handler;
use super::encryption::ChosenEncryption;
use super::error::{commit_failure, corrupt, put_error, unavailable};
use crate::metrics::PutFailure;
use crate::outcomes::RegionFailed;

/// A body that is durable but not yet published.
pub(super) struct WrittenBody {
    /// The id of the operation that publishes the body.
    pub(super) op: OpId,
    /// The blob, or `None` for an empty body.
    pub(super) blob: Option<NewBlob>,
    /// The digests computed over the body.
    pub(super) digests: BodyDigests,
    /// The body's length, if the blob has padding after it.
    pub(super) prefix_len: Option<u64>,
    /// The fragments to delete if the body is never published.
    pub(super) unpublished: Option<Unpublished>,
}

/// The fragments of a blob that is not published yet.
#[derive(Debug)]
pub(super) struct Unpublished {
    blob: BlobId,
    pub(super) fragments: Vec<(DriveId, FragmentId)>,
}

impl Unpublished {
    /// Collects all fragments that a write may have left on the drives. The write's `receipt` lists
    /// the completed fragments, the `debts` (here, fragments that slow drives were still writing),
    /// and the `strays` (fragments whose drive failed at the end).
    pub(super) fn of(receipt: &Receipt) -> Self {
        let location = BlobLocation {
            blob: receipt.blob,
            len: receipt.len,
            placement: receipt.placement.clone(),
        };
        let unfinished = receipt
            .debts
            .iter()
            .filter_map(|debt| Some((debt.drive?, debt.index)));
        let strays = receipt
            .strays
            .iter()
            .map(|stray| (stray.drive, stray.index));
        let outside_placement = unfinished
            .chain(strays)
            .map(|(drive, index)| (drive, location.fragment_id(index)));
        let fragments = location.fragments().chain(outside_placement).collect();
        Self {
            blob: receipt.blob,
            fragments,
        }
    }

    /// Adds the blob's fragments in another region.
    pub(super) fn and(mut self, other: Self) -> Self {
        self.fragments.extend(other.fragments);
        self
    }

    /// Collects the fragments of a write that failed at the end because too few drives stored
    /// theirs.
    pub(super) fn left_by(lost: &QuorumLost) -> Option<Self> {
        let (_, first) = lost.left.first()?;
        Some(Self {
            blob: first.blob,
            fragments: lost.left.clone(),
        })
    }
}

impl Handler {
    /// Reads a body to its end and makes it durable on its write quorum.
    #[tracing::instrument(level = "debug", skip_all, fields(len = body.len))]
    pub(super) async fn write(
        &self,
        plan: &WritePlan,
        body: ObjectBody,
        chosen: &ChosenEncryption,
    ) -> Result<WrittenBody, S3Error> {
        let written = match self.wait_for_metadata().await {
            Ok(()) => self.write_body(plan, body, chosen).await,
            Err(error) => Err((PutFailure::Metadata, error)),
        };
        written.map_err(|(reason, error)| {
            self.metrics.put_failed(reason);
            error
        })
    }

    /// Waits briefly for the metadata to become writable, and fails otherwise. A body that can't be
    /// published would stay on the drives for days.
    async fn wait_for_metadata(&self) -> Result<(), S3Error> {
        for _ in 0..12 {
            if self.metadata.writable().is_ok() {
                return Ok(());
            }
            // Wait 1.2 s in all, because read-only metadata tries to write again every second.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        self.metadata.writable().map_err(|reason| {
            unavailable("The metadata is read-only at the moment. Please retry later.")
                .because(MetadataError::Unavailable(reason.to_string()))
        })
    }

    async fn write_body(
        &self,
        plan: &WritePlan,
        body: ObjectBody,
        chosen: &ChosenEncryption,
    ) -> Result<WrittenBody, (PutFailure, S3Error)> {
        let ObjectBody {
            len,
            stream,
            digests,
        } = body;
        if len > MAX_SINGLE_BODY_LEN {
            return Err((PutFailure::Body, too_large(len)));
        }
        let received = self.metrics.bytes_in.clone();
        let stream = stream.inspect_ok(move |piece| received.inc_by(piece.len() as u64));
        let key = chosen.data_key();
        if len > 0 {
            self.check_wrapping(chosen)
                .map_err(|error| (PutFailure::Internal, error))?;
        }
        let receipts = if len == 0 {
            finish_empty_body(stream)
                .await
                .map_err(|error| (PutFailure::Body, error))?;
            None
        } else {
            let put = match &key {
                None => self.write_fragments(plan, len, stream).await,
                Some(key) => {
                    let sealed = Seal::new(stream, key, len);
                    self.write_fragments(plan, sealed_len(len), sealed).await
                }
            };
            Some(put?)
        };
        let unpublished = receipts.as_ref().map(|(local_receipt, others)| {
            let others = others.iter().map(Unpublished::of);
            others.fold(Unpublished::of(local_receipt), Unpublished::and)
        });
        let mut blob = receipts.map(new_blob);
        if let (Some(blob), Some(key)) = (&mut blob, &key) {
            // Wrap with the current master key, which may have changed since the body began.
            match self.seal(chosen, blob.id, key, len) {
                Ok(seal) => blob.seal = seal,
                Err(error) => {
                    self.discard(unpublished);
                    return Err((PutFailure::Internal, error));
                }
            }
        }
        let op = blob
            .as_ref()
            .map_or_else(OpId::generate, |blob| blob.id.into());
        match digests.take().await {
            Some(digests) if digests.object_len == 0 => {
                // The blob contains only padding.
                self.discard(unpublished);
                Ok(WrittenBody {
                    op: OpId::generate(),
                    blob: None,
                    digests,
                    prefix_len: None,
                    unpublished: None,
                })
            }
            Some(digests) => Ok(WrittenBody {
                op,
                blob,
                prefix_len: (digests.object_len < len).then_some(digests.object_len),
                digests,
                unpublished,
            }),
            None => {
                self.discard(unpublished);
                Err((PutFailure::Internal, corrupt(NoDigests)))
            }
        }
    }

    /// Writes a body durably to this region and to the other regions that must have it before it is
    /// published.
    async fn write_fragments(
        &self,
        plan: &WritePlan,
        len: u64,
        body: impl Stream<Item = Result<Bytes, S3Error>> + Send,
    ) -> Result<(Receipt, Vec<Receipt>), (PutFailure, S3Error)> {
        let policy = &plan.policy;
        let (blob, here) = (BlobId::generate(), self.metadata.region());
        let in_region = |region: &Region| PutSpec::new(blob, len, policy.scheme_in(region, len));
        let local_spec = in_region(here);
        let (mut others, required_count) = plan.awaited_regions(here);
        if required_count == 0 {
            return match self.blobs.put(local_spec, body).await {
                Ok(receipt) => Ok((receipt, Vec::new())),
                Err(error) => Err(self.clean_up_failed_put(error, &[])),
            };
        }
        // Prefer regions that can accept the write now, and among those the nearest.
        others.sort_by_cached_key(|region| {
            let is_unavailable = self.blobs.choose(&in_region(region)).is_err();
            (is_unavailable, self.blobs.round_trip(region))
        });
        let others = others.iter().take(required_count).map(in_region);
        let specs = std::iter::once(local_spec).chain(others).collect();
        match self.blobs.put_together(specs, body).await {
            Ok(mut receipts) => {
                let others = receipts.split_off(1);
                match receipts.pop() {
                    Some(receipt) => Ok((receipt, others)),
                    None => Err(self.clean_up_failed_put(PutError::Empty, &others)),
                }
            }
            Err(MultiRegionPutError {
                region,
                error,
                left: leftovers,
            }) => {
                let is_other_region = region != *here && !is_client_side(&error);
                let cause = error.to_string();
                let (failure, error) = self.clean_up_failed_put(error, &leftovers);
                match is_other_region {
                    true => Err((failure, region_unavailable(&region, &cause))),
                    false => Err((failure, error)),
                }
            }
        }
    }

    /// Discards the fragments that a failed write left behind, and converts its error.
    fn clean_up_failed_put(
        &self,
        error: PutError<S3Error>,
        leftovers: &[Receipt],
    ) -> (PutFailure, S3Error) {
        let lost = match &error {
            PutError::Quorum(lost) => Unpublished::left_by(lost),
            _ => None,
        };
        let leftovers = leftovers.iter().map(Unpublished::of);
        self.discard(lost.into_iter().chain(leftovers).reduce(Unpublished::and));
        put_error(error)
    }

    /// Awaits the publishing command, and discards the fragments if the command definitely failed.
    #[tracing::instrument(level = "debug", skip_all)]
    pub(super) async fn publish<T>(
        &self,
        unpublished: Option<Unpublished>,
        commit: impl Future<Output = Result<T, MetadataError>>,
    ) -> Result<T, MetadataError> {
        let committed = commit.await;
        if let Err(error) = &committed {
            // Don't count `StaleContext` as a failure. It means that the cached permissions or
            // bucket settings were outdated, and the request is run again with fresh ones.
            if !matches!(error, MetadataError::StaleContext) {
                self.metrics.put_failed(commit_failure(error));
            }
        }
        if !may_have_committed(&committed) {
            self.discard(unpublished);
        }
        committed
    }

    /// Removes fragments that were not published, in the background.
    pub(super) fn discard(&self, unpublished: Option<Unpublished>) {
        if let Some(unpublished) = unpublished {
            let gateway = self.clone();
            self.tasks
                .spawn(async move { gateway.condemn_and_delete(unpublished).await });
        }
    }

    async fn condemn_and_delete(&self, unpublished: Unpublished) {
        let Unpublished { blob, fragments } = unpublished;
        match self.metadata.condemn(blob).await {
            Ok(CondemnOutcome::Condemned) => {
                let deletion = self.blobs.delete(fragments).await;
                let (gone, unreached) = (deletion.gone.len(), deletion.unreached.len());
                tracing::debug!(%blob, gone, unreached, "removed the fragments of a failed write");
            }
            Ok(CondemnOutcome::Known) => {
                tracing::warn!(%blob, "keeping a blob that was published although its commit reported an error");
            }
            // The fragments stay until the inventory finds that the metadata has no such blob.
            Err(error) => {
                tracing::info!(%blob, %error, "can't remove the fragments of a failed write now")
            }
        }
    }
}

const fn is_client_side(error: &PutError<S3Error>) -> bool {
    matches!(
        error,
        PutError::Body(_) | PutError::LengthMismatch { .. } | PutError::Busy(_)
    )
}

/// Returns the 503 error for a required region that is unavailable. `cause` names drives and hosts,
/// so it goes only to the log.
fn region_unavailable(region: &Region, cause: &str) -> S3Error {
    let message = format!(
        "Region {region} is unavailable for writes, and the commit mode requires a copy there. Please retry later."
    );
    S3Error::message(ErrorCode::ServiceUnavailable, message)
        .because(RegionFailed(format!("region {region}: {cause}")))
}

/// Reads an empty body to its end, which is where its digests are verified.
async fn finish_empty_body(
    stream: impl Stream<Item = Result<Bytes, S3Error>> + Send,
) -> Result<(), S3Error> {
    let mut stream = std::pin::pin!(stream);
    while let Some(piece) = stream.next().await {
        if !piece?.is_empty() {
            return Err(S3Error::new(ErrorCode::IncompleteBody).closing());
        }
    }
    Ok(())
}

fn new_blob((local_receipt, others): (Receipt, Vec<Receipt>)) -> NewBlob {
    let (id, len) = (local_receipt.blob, local_receipt.len);
    let NewCopy {
        placement,
        debts,
        strays,
    } = new_copy(local_receipt);
    NewBlob {
        id,
        len,
        seal: None,
        placement,
        debts,
        strays,
        copies: others.into_iter().map(new_copy).collect(),
    }
}

fn new_copy(receipt: Receipt) -> NewCopy {
    let debts = receipt.debts.into_iter();
    let strays = receipt.strays.into_iter();
    NewCopy {
        placement: receipt.placement,
        debts: debts.map(|debt| (debt.index, debt.drive)).collect(),
        strays: strays.map(|stray| (stray.index, stray.drive)).collect(),
    }
}

fn too_large(len: u64) -> S3Error {
    S3Error::new(ErrorCode::EntityTooLarge)
        .with("ProposedSize", len.to_string())
        .with("MaxSizeAllowed", MAX_SINGLE_BODY_LEN.to_string())
        .closing()
}

/// Error for a body reader that ended without providing its digests.
#[derive(Debug, thiserror::Error)]
#[error("a request body ended without its digests")]
struct NoDigests;
