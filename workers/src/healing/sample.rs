//! Reads back a sample of all writes after a minute, an hour and a day, both through the normal
//! read path and fragment by fragment. Logs an error if anything differs from what was written.
//!
//! Each write's own transaction decides whether it is sampled (see
//! [`holdfast_metadata::repair::samples`]), so no sample is lost or chosen twice. Damage is queued
//! for repair, but is still logged as an ERROR, because damage within a day points to a bug or a
//! failing drive, not to bit rot.

use std::time::Duration;

use futures::StreamExt as _;
use holdfast_erasure::{Blobs, FragmentCheck};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind, VersionId, VersionSelector};
use holdfast_metadata::repair::audit::OwnerName;
use holdfast_metadata::repair::samples::Sample;
use holdfast_types::{BlobId, BlobLocation, Placement, Region};
use tokio::sync::watch;

use crate::healing::verify::content::{Content, HashOutcome, Reader};
use crate::healing::{debt_on, object_names};
use crate::worker::{Progress, WorkError, Worker};

/// Results of read-back sampling since the process started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SampleReport {
    /// Number of checks that found the data and all fragments intact.
    pub good: u64,
    /// Number of checks that found damage.
    pub failed: u64,
    /// Number of checks that could not reach some fragments and found the others intact.
    pub unreached: u64,
    /// Number of blobs that were deleted before their check.
    pub gone: u64,
    /// Number of objects that were hashed and compared with their ETag or checksum.
    pub hashed: u64,
    /// Number of pending checks, including those not yet due.
    pub pending: u64,
}

/// The worker that reads back sampled writes.
pub struct Sampler {
    metadata: Metadata,
    blobs: Blobs,
    region: Region,
    report: watch::Sender<SampleReport>,
}

/// The result of one check.
enum SampleOutcome {
    Valid,
    Deleted,
    Unreachable(String),
    /// Descriptions of the damage, and the debts (pending repairs) to record.
    Damaged(Vec<String>, Vec<Debt>),
}

impl Sampler {
    /// Creates a worker that checks the samples of `region`. The receiver provides the results so
    /// far.
    pub fn new(
        metadata: Metadata,
        blobs: Blobs,
        region: Region,
    ) -> (Self, watch::Receiver<SampleReport>) {
        let (report, receiver) = watch::channel(SampleReport::default());
        let sampler = Self {
            metadata,
            blobs,
            region,
            report,
        };
        (sampler, receiver)
    }

    /// Returns the blob's current location, or `None` if it is not live or has no readable
    /// placement.
    async fn locate(&self, blob: BlobId) -> Result<Option<BlobLocation>, WorkError> {
        let Some(audit) = self.metadata.audit_blob(blob).await? else {
            return Ok(None);
        };
        let is_live = audit.state.as_deref() == Some("live");
        let newest = audit.placements.last().filter(|_| is_live);
        let Some((placement, layout)) =
            newest.and_then(|newest| Some((newest, *newest.layout.as_ref().ok()?)))
        else {
            return Ok(None);
        };
        Ok(Some(BlobLocation {
            blob,
            len: audit.len,
            placement: Placement {
                region: self.region.clone(),
                generation: placement.generation,
                layout,
                drives: placement.drives.iter().map(|named| named.drive()).collect(),
            },
        }))
    }

    async fn check(&self, sample: &Sample) -> Result<SampleOutcome, WorkError> {
        let Some(mut location) = self.locate(sample.blob).await? else {
            return Ok(SampleOutcome::Deleted);
        };
        let mut outcome = self.read(&location).await?;
        if matches!(outcome, SampleOutcome::Damaged(..)) {
            // The blob may have been deleted, moved or repaired meanwhile. Only its current state
            // counts.
            match self.locate(sample.blob).await? {
                None => return Ok(SampleOutcome::Deleted),
                Some(current_location) if current_location != location => {
                    location = current_location;
                    outcome = self.read(&location).await?;
                }
                Some(_) => {}
            }
        }
        Ok(outcome)
    }

    async fn read(&self, location: &BlobLocation) -> Result<SampleOutcome, WorkError> {
        let mut problems = Vec::new();
        let mut debts = Vec::new();
        let mut unreached = None;
        let mut stream = self.blobs.get(location.clone(), 0..location.len);
        while let Some(bytes) = stream.next().await {
            if let Err(error) = bytes {
                problems.push(format!("it can't be read: {error}"));
            }
        }
        drop(stream);
        for (drive, fragment) in location.fragments() {
            let kind = match self
                .blobs
                .check_fragment(location, fragment.index, drive)
                .await
            {
                FragmentCheck::Valid => continue,
                FragmentCheck::Unreadable(reason) => {
                    unreached = Some(reason);
                    continue;
                }
                FragmentCheck::Missing => {
                    problems.push(format!("fragment {fragment} is not on drive {drive}"));
                    DebtKind::Missing
                }
                FragmentCheck::Corrupt(reason) => {
                    problems.push(format!("fragment {fragment} on drive {drive}: {reason}"));
                    DebtKind::Corrupt
                }
            };
            debts.push(debt_on(drive, fragment, kind));
        }
        problems.extend(self.hash(location).await?);
        Ok(match (problems.is_empty(), unreached) {
            (false, _) => SampleOutcome::Damaged(problems, debts),
            (true, Some(reason)) => SampleOutcome::Unreachable(reason),
            (true, None) => SampleOutcome::Valid,
        })
    }

    /// Compares the object's data with its stored ETag and checksum, if the blob is the entire
    /// content of a single-part object.
    async fn hash(&self, location: &BlobLocation) -> Result<Vec<String>, WorkError> {
        let owners = self.metadata.audit_owners(location.blob, 1).await?;
        let Some(OwnerName {
            bucket: Some(bucket),
            key,
            version_id: Some(version_id),
        }) = owners.into_iter().next()
        else {
            return Ok(Vec::new());
        };
        let exact = VersionSelector::Exact(VersionId(version_id));
        // A bucket or version that is not found was just deleted.
        let Ok(bucket) = self.metadata.bucket(&bucket).await else {
            return Ok(Vec::new());
        };
        let Ok(version) = self.metadata.version(bucket.id, &key, &exact).await else {
            return Ok(Vec::new());
        };
        // Skip multipart objects, which would be read in full once for each sampled part.
        if version.parts.is_some() || version.size != location.len {
            return Ok(Vec::new());
        }
        let reader = Reader {
            metadata: &self.metadata,
            blobs: &self.blobs,
        };
        let content = Content::of_version(&version);
        match reader.hash(&content, &version.attributes).await? {
            HashOutcome::Match { .. } => {
                self.report.send_modify(|report| report.hashed += 1);
                Ok(Vec::new())
            }
            HashOutcome::Other(problems) => Ok(problems),
            // The preceding read has already reported an unreadable blob.
            HashOutcome::Unreadable(_) | HashOutcome::NoHash | HashOutcome::Encrypted => {
                Ok(Vec::new())
            }
        }
    }

    async fn record_outcome(
        &self,
        sample: &Sample,
        outcome: SampleOutcome,
    ) -> Result<(), WorkError> {
        let (blob, stage) = (sample.blob, sample.stage);
        match outcome {
            SampleOutcome::Valid => self.report.send_modify(|report| report.good += 1),
            SampleOutcome::Deleted => self.report.send_modify(|report| report.gone += 1),
            SampleOutcome::Unreachable(reason) => {
                tracing::debug!(%blob, stage, "can't read back a sampled write completely: {reason}");
                self.report.send_modify(|report| report.unreached += 1);
            }
            SampleOutcome::Damaged(problems, debts) => {
                let objects = object_names(&self.metadata, blob).await?;
                tracing::error!(
                    %blob, stage, ?objects, wrong = ?problems,
                    "a sampled write failed its read-back check"
                );
                if !debts.is_empty() {
                    self.metadata.report_debts(ReportDebts { debts }).await?;
                }
                self.report.send_modify(|report| report.failed += 1);
            }
        }
        Ok(())
    }
}

#[boxed]
impl Worker for Sampler {
    fn name(&self) -> &'static str {
        "sample"
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let due = self.metadata.due_samples(1).await?;
        let pending = self.metadata.pending_samples().await?;
        self.report.send_modify(|report| report.pending = pending);
        let Some(sample) = due.into_iter().next() else {
            return Ok(Progress::Idle);
        };
        let outcome = self.check(&sample).await?;
        self.record_outcome(&sample, outcome).await?;
        self.metadata.settle_sample(sample).await?;
        Ok(Progress::Busy)
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        Some(Queue::Samples)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(PAUSE).await;
    }

    fn doing(&self) -> String {
        let report = *self.report.borrow();
        format!(
            "{} writes read back, {} of them failed the check; {} unreachable, {} deleted, {} \
             queued",
            report.good + report.failed,
            report.failed,
            report.unreached,
            report.gone,
            report.pending
        )
    }
}

/// Interval between polls for due samples.
const PAUSE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
