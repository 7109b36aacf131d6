//! Checks that all stored data is present and that rows and fragments agree. Each finding names the
//! violated invariant (`I1`, `I2`, …: see `docs/internals/faults.md`) and the affected objects. On
//! a live store, the verification also queues bad fragments for repair and records its result for
//! the status (`record`).
//!
//! It runs either on a stopped store, opened read-only, or on a live store alongside requests. The
//! rows of one page are read in one snapshot. A mismatch with a drive is rechecked before it is
//! reported. Memory use is that of one page, regardless of the store's size. The idea comes from
//! Dropbox and ShardStore: a program that is simpler than the production code checks the production
//! state.

mod blob_problems;
pub(crate) mod content;
mod fragments;
mod intact;
mod journal;
mod progress;
mod record;
mod rows;
mod versions;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use holdfast_erasure::Blobs;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::model::{Attributes, BucketId, VersionId, VersionSelector};
use holdfast_metadata::recovery::journal::FileStore;
use holdfast_metadata::repair::audit::{OwnerName, VersionAudit, VersionCursor};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobId, Clock, FragmentStore, Region};
use tokio_util::sync::CancellationToken;

use self::blob_problems::Severity;
use self::content::{Content, HashOutcome, Reader};
pub use self::intact::first_damage;
pub use self::progress::{Phase, Progress, Watch};
pub use self::record::Inconsistencies;
pub use holdfast_model::verification::{
    AffectedObject, Depth, DriveCheck, ExaminedCounts, Finding, Findings, Invariant,
    MAX_FINDINGS_KEPT, NotChecked, Report,
};

/// Why a verification has no result.
#[derive(Debug, Clone, thiserror::Error)]
pub enum VerifyError {
    /// A metadata query failed, or a column holds an invalid value.
    #[error("the metadata can't be read: {0}")]
    Metadata(#[from] MetadataError),
    /// The verification was cancelled.
    #[error("the verification was stopped")]
    Stopped,
}

/// The inputs of a verification. Cheap to clone.
#[derive(Clone)]
pub struct Verifier {
    /// The metadata database.
    pub metadata: Metadata,
    /// The read path.
    pub blobs: Blobs,
    /// The drives.
    pub store: Arc<dyn FragmentStore>,
    /// Returns each drive's file store for the metadata journal; empty if there is no journal.
    pub journal: Arc<dyn Fn() -> Vec<Arc<dyn FileStore>> + Send + Sync>,
    /// The source of the current time.
    pub clock: Arc<dyn Clock>,
    /// The region whose placements are checked.
    pub region: Region,
    /// A fragment that the metadata does not know is reported only if its blob's id is older than
    /// this. Until then, the inventory worker may still be about to delete it.
    pub grace_ms: u64,
    /// Whether requests and workers run concurrently. If so, suspected problems are rechecked and
    /// the work is throttled.
    pub is_live: bool,
    /// Total time that a verification of a live store may wait to recheck suspected problems.
    pub wait_budget: Duration,
}

impl Verifier {
    /// The default total wait for rechecks.
    pub const DEFAULT_WAIT_BUDGET: Duration = Duration::from_secs(60);

    /// Verifies the entire store.
    ///
    /// # Errors
    /// See [`VerifyError`]. The findings up to that point are lost.
    pub fn run<'v>(
        &'v self,
        depth: Depth,
        watch: &'v Watch,
        stop: &'v CancellationToken,
    ) -> BoxFuture<'v, Result<Report, VerifyError>> {
        Box::pin(self.verify_all(depth, watch, stop))
    }

    async fn verify_all(
        &self,
        depth: Depth,
        watch: &Watch,
        stop: &CancellationToken,
    ) -> Result<Report, VerifyError> {
        let is_reconciled = self.metadata.reconcile_pending().await?.is_none();
        let mut run = Run {
            verifier: self,
            watch,
            stop,
            is_reconciled,
            report: Report::new(depth, self.clock.now_ms()),
            wait_budget: self.wait_budget,
            worked_since: Instant::now(),
            wrong_hashes: 0,
            record_error: None,
        };
        let size = self.metadata.audit_size().await?;
        watch.change(|progress| progress.is_total_estimated = size.is_estimate);
        run.drives();
        run.record_regions().await?;
        run.check_database().await?;
        run.journal().await?;
        let version_work_total = match depth {
            Depth::Deep => size.bytes + size.versions,
            Depth::Quick | Depth::Headers => size.versions,
        };
        run.versions(version_work_total).await?;
        run.rows().await?;
        run.fragments(size.blobs).await?;
        run.limits().await?;
        run.report.skip(
            Invariant::I19,
            "account isolation is enforced on each request and can't be checked in stored data. \
             A permitted copy may share data with its source, even across accounts",
        );
        if self.is_live {
            run.record_result().await;
        }
        run.report.ended_ms = self.clock.now_ms();
        watch.begin(Phase::Ended, 0);
        Ok(run.report)
    }
}

/// The state of a running verification.
struct Run<'v> {
    verifier: &'v Verifier,
    watch: &'v Watch,
    stop: &'v CancellationToken,
    report: Report,
    /// Whether the metadata knows every write. After a restore it may lack recent writes, until an
    /// operator has reconciled it with the drives.
    is_reconciled: bool,
    /// Remaining time that may be spent waiting for rechecks.
    wait_budget: Duration,
    worked_since: Instant,
    /// Number of objects that were read completely and do not match their hashes.
    wrong_hashes: u64,
    /// The error from a failed attempt to queue a repair.
    record_error: Option<MetadataError>,
}

impl Run<'_> {
    fn drives(&mut self) {
        let drives = self.verifier.store.drives();
        self.report.drives = drives
            .into_iter()
            .map(|drive| DriveCheck {
                drive: drive.id.to_string(),
                path: drive.path,
                readable: drive.state.readable(),
                reason: if drive.state.readable() {
                    String::new()
                } else {
                    drive.reason
                },
            })
            .collect();
    }

    /// Records which region is verified, and which other regions have drives.
    async fn record_regions(&mut self) -> Result<(), VerifyError> {
        let records = self.verifier.metadata.drive_records().await?.into_iter();
        self.report.region = self.verifier.region.to_string();
        self.report.other_regions = records
            .filter(|it| it.duty != DriveDuty::Removed)
            .filter_map(|it| it.drive)
            .filter(|it| it.region != self.verifier.region)
            .map(|it| it.region.to_string())
            .collect();
        Ok(())
    }

    async fn check_database(&mut self) -> Result<(), VerifyError> {
        if self.report.depth == Depth::Quick {
            return Ok(());
        }
        for message in self
            .verifier
            .metadata
            .audit_database(MAX_DATABASE_PROBLEMS)
            .await?
        {
            self.add_row_finding(
                Invariant::Rows,
                format!("the database reports: {message}"),
                None,
            );
        }
        Ok(())
    }

    async fn versions(&mut self, total: u64) -> Result<(), VerifyError> {
        self.watch.begin(Phase::Versions, total);
        if self.report.depth != Depth::Deep {
            self.report.skip(
                Invariant::I2,
                "only a deep verification reads and hashes all bytes",
            );
        }
        let elsewhere = match self.report.depth {
            Depth::Deep => self.buckets_confined_elsewhere().await?,
            _ => HashSet::new(),
        };
        if !elsewhere.is_empty() {
            let reason = "the data of some buckets is confined to other regions: verify there too";
            self.report.skip(Invariant::I2, reason);
        }
        let mut after: Option<VersionCursor> = None;
        loop {
            let page = self
                .verifier
                .metadata
                .audit_versions(after.as_ref(), VERSIONS_PER_PAGE)
                .await?;
            let Some(last) = page.last() else {
                return Ok(());
            };
            after = Some(last.at.clone());
            for version in &page {
                self.report.looked.versions += 1;
                let now_ms = self.verifier.clock.now_ms();
                for (invariant, message) in versions::find_problems(version, now_ms) {
                    self.add_row_finding(invariant, message, Some(name(version)));
                }
                let attributes: Option<Attributes> = match serde_json::from_str(&version.attributes)
                {
                    Ok(attributes) => Some(attributes),
                    Err(error) => {
                        let message = format!("its attributes can't be read: {error}");
                        self.add_row_finding(Invariant::Rows, message, Some(name(version)));
                        None
                    }
                };
                let mut done = 1;
                if self.report.depth == Depth::Deep
                    && !elsewhere.contains(&version.at.bucket)
                    && !version.is_marker
                    && let Some(attributes) = attributes
                {
                    done += version.size;
                    self.hash(version, &attributes).await?;
                }
                self.watch.change(|progress| progress.done += done);
                self.throttle_or_stop().await?;
            }
        }
    }

    /// Returns the buckets whose data may not be read in this region.
    async fn buckets_confined_elsewhere(&self) -> Result<HashSet<BucketId>, VerifyError> {
        let metadata = &self.verifier.metadata;
        let (mut found, mut after) = (HashSet::new(), None::<String>);
        loop {
            let page = metadata
                .buckets("", after.as_deref(), VERSIONS_PER_PAGE)
                .await?;
            let Some(last) = page.last() else {
                return Ok(found);
            };
            after = Some(last.name.clone());
            let confined = page.iter().filter(|it| !it.admits(metadata.region()));
            found.extend(confined.map(|bucket| bucket.id));
        }
    }

    async fn hash(
        &mut self,
        version: &VersionAudit,
        attributes: &Attributes,
    ) -> Result<(), VerifyError> {
        let reader = Reader {
            metadata: &self.verifier.metadata,
            blobs: &self.verifier.blobs,
        };
        let content = Content::of_audit(version);
        let hashed = reader.hash(&content, attributes).await?;
        let has_wrong_hash = matches!(hashed, HashOutcome::Other(_));
        let problems = match hashed {
            HashOutcome::Match { bytes } => {
                self.report.looked.hashed += 1;
                self.report.looked.hashed_bytes += bytes;
                return Ok(());
            }
            HashOutcome::NoHash => {
                self.report.looked.unhashable += 1;
                return Ok(());
            }
            HashOutcome::Encrypted => {
                self.report.looked.encrypted += 1;
                return Ok(());
            }
            HashOutcome::Other(problems) => problems,
            HashOutcome::Unreadable(reason) => {
                // The check of the fragments reports a cache's unreadable copy, as degraded.
                let cache = reader.metadata.caches(Some(version.at.bucket)).await?;
                if !cache.is_empty() {
                    return Ok(());
                }
                vec![format!("its bytes can't be read: {reason}")]
            }
        };
        // The version and its data may have been deleted since its row was read.
        if self.verifier.is_live && self.was_deleted(version).await? {
            return Ok(());
        }
        self.wrong_hashes += u64::from(has_wrong_hash);
        if versions::is_locked(version, self.verifier.clock.now_ms()) {
            let message = format!("it is locked, and {}", problems.join("; "));
            self.add_row_finding(Invariant::I17, message, Some(name(version)));
        }
        for message in problems {
            self.add_row_finding(Invariant::I2, message, Some(name(version)));
        }
        Ok(())
    }

    async fn was_deleted(&self, version: &VersionAudit) -> Result<bool, VerifyError> {
        let exact = VersionSelector::Exact(VersionId(version.version_id.clone()));
        let current = self
            .verifier
            .metadata
            .version(version.at.bucket, &version.at.key, &exact)
            .await;
        match current {
            Ok(current) => Ok(current.uid != version.uid),
            Err(MetadataError::NoSuchKey | MetadataError::NoSuchVersion) => Ok(true),
            // A damaged row still exists.
            Err(MetadataError::Corrupt(_)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn add_row_finding(
        &mut self,
        invariant: Invariant,
        message: String,
        object: Option<AffectedObject>,
    ) {
        let finding = Finding {
            invariant,
            what: message,
            objects: object.into_iter().collect(),
            blob: None,
            drive: None,
            fragment: None,
        };
        self.add(Severity::Broken, finding);
    }

    fn add(&mut self, severity: Severity, finding: Finding) {
        match severity {
            Severity::Broken => self.report.broken.add(finding),
            Severity::Degraded => self.report.degraded.add(finding),
        }
        let (broken, degraded) = (self.report.broken.total(), self.report.degraded.total());
        self.watch.change(|progress| {
            progress.broken = broken;
            progress.degraded = degraded;
        });
    }

    /// Returns a few of the objects that use a blob.
    async fn affected(&self, blob: BlobId) -> Result<Vec<AffectedObject>, VerifyError> {
        let owners = self
            .verifier
            .metadata
            .audit_owners(blob, MAX_REPORTED_OBJECTS)
            .await?;
        Ok(owners.iter().map(affected).collect())
    }

    /// Called between units of work. Fails if the verification was cancelled. On a live store,
    /// rests as long as it worked.
    async fn throttle_or_stop(&mut self) -> Result<(), VerifyError> {
        if self.stop.is_cancelled() {
            return Err(VerifyError::Stopped);
        }
        let worked = self.worked_since.elapsed();
        if self.verifier.is_live && worked >= WORK_SLICE {
            tokio::time::sleep(worked.min(MAX_REST)).await;
            self.worked_since = Instant::now();
        }
        Ok(())
    }

    /// Waits before a recheck, unless the total wait is used up. Returns whether it waited.
    async fn wait_for_recheck(&mut self, pause: Duration) -> bool {
        let Some(left) = self.wait_budget.checked_sub(pause) else {
            return false;
        };
        self.wait_budget = left;
        tokio::time::sleep(pause).await;
        true
    }
}

fn name(version: &VersionAudit) -> AffectedObject {
    affected(&OwnerName {
        bucket: version.bucket.as_ref().map(|bucket| bucket.0.clone()),
        key: version.at.key.clone(),
        version_id: Some(version.version_id.clone()),
    })
}

fn affected(owner: &OwnerName) -> AffectedObject {
    AffectedObject {
        bucket: owner.bucket.clone().unwrap_or_else(|| "?".to_owned()),
        key: String::from_utf8_lossy(&owner.key).into_owned(),
        version: owner.version_id.clone(),
    }
}

/// Versions per page.
const VERSIONS_PER_PAGE: usize = 200;
/// Maximum number of problems taken from the database's own integrity check.
const MAX_DATABASE_PROBLEMS: usize = 1000;
/// Maximum number of objects named in a finding.
const MAX_REPORTED_OBJECTS: usize = 3;
/// Time worked between two rests on a live store.
const WORK_SLICE: Duration = Duration::from_millis(50);
/// Maximum duration of one rest.
const MAX_REST: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests;
