//! Checks parity against data for a sample of all blobs, with a different sample in each cycle.
//!
//! A scrub finds bits that changed after they were written. This check finds parity that was
//! already wrong when it was written. No checksum shows that, and it would otherwise surface only
//! when a drive is lost. A mismatch is logged as an error and not repaired, because an operator
//! must decide whether the parity or a codec is wrong.

use std::time::Duration;

use holdfast_erasure::{Blobs, ParityCheck};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::placement::walk::PlacementWalk;
use holdfast_metadata::repair::samples::Share;
use holdfast_types::{BlobId, BlobLocation};
use tokio::sync::watch;

use crate::healing::object_names;
use crate::worker::{Progress, WorkError, Worker};

/// The results of the checks since the process started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ParityReport {
    /// Number of complete walks over all blobs.
    pub cycles: u64,
    /// Number of blobs whose parity was compared with their data.
    pub checked: u64,
    /// Number of checked blobs whose parity does not match.
    pub wrong: u64,
    /// Number of sampled blobs with a missing, corrupt or unreachable fragment.
    pub incomplete_blobs: u64,
}

/// The worker that checks parity.
pub struct ParitySampler {
    metadata: Metadata,
    blobs: Blobs,
    share: Share,
    period: Duration,
    /// Gives each cycle another sample.
    salt: u8,
    /// `None` between two cycles.
    walk: Option<PlacementWalk>,
    /// The sampled blobs of the last page that are still to be checked, with the next one last.
    sampled: Vec<BlobLocation>,
    report: watch::Sender<ParityReport>,
    began: tokio::time::Instant,
}

impl ParitySampler {
    /// Creates a worker that checks `share` of all blobs in each `period`, and a receiver for its
    /// report.
    pub fn new(
        metadata: Metadata,
        blobs: Blobs,
        share: Share,
        period: Duration,
    ) -> (Self, watch::Receiver<ParityReport>) {
        let (report, receiver) = watch::channel(ParityReport::default());
        let sampler = Self {
            metadata,
            blobs,
            share,
            period,
            salt: 0,
            walk: None,
            sampled: Vec::new(),
            report,
            began: tokio::time::Instant::now(),
        };
        (sampler, receiver)
    }

    async fn next_page(&mut self) -> Result<Progress, WorkError> {
        let walk = self.walk.get_or_insert(PlacementWalk::from_start());
        let Some(page) = self.metadata.next_placements(walk, PAGE).await? else {
            self.walk = None;
            self.salt = self.salt.wrapping_add(1);
            self.report.send_modify(|report| report.cycles += 1);
            return Ok(Progress::Idle);
        };
        walk.pass(&page);
        self.sampled = page
            .placed
            .into_iter()
            .filter(|placed| placed.len > 0 && placed.placement.layout.m() > 0)
            .filter(|placed| is_sampled(self.share, self.salt, &placed.blob))
            .collect();
        self.sampled.reverse();
        Ok(Progress::Busy)
    }

    async fn check(&self, location: BlobLocation) -> Result<(), WorkError> {
        match self.blobs.check_parity(&location).await {
            ParityCheck::Consistent => self.report.send_modify(|report| report.checked += 1),
            ParityCheck::Incomplete(reason) => {
                tracing::debug!(blob = %location.blob, "skipped a blob's parity check: {reason}");
                self.report
                    .send_modify(|report| report.incomplete_blobs += 1);
            }
            ParityCheck::Wrong { stripe, fragments } => {
                let objects = object_names(&self.metadata, location.blob).await?;
                tracing::error!(
                    blob = %location.blob, stripe, ?fragments, ?objects,
                    "a blob's parity does not match its data: a lost fragment would be rebuilt \
                     incorrectly"
                );
                self.report.send_modify(|report| {
                    report.checked += 1;
                    report.wrong += 1;
                });
            }
        }
        Ok(())
    }
}

#[boxed]
impl Worker for ParitySampler {
    fn name(&self) -> &'static str {
        "parity-check"
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        if self.walk.is_none() && self.sampled.is_empty() {
            self.began = tokio::time::Instant::now();
        }
        match self.sampled.pop() {
            Some(placed) => {
                self.check(placed).await?;
                Ok(Progress::Busy)
            }
            None => self.next_page().await,
        }
    }

    async fn wait(&mut self) {
        let due = self.began + self.period;
        let left = due.saturating_duration_since(tokio::time::Instant::now());
        tokio::time::sleep(left.max(MIN_PAUSE)).await;
    }

    fn doing(&self) -> String {
        let report = *self.report.borrow();
        format!(
            "cycle {}: checked the parity of {} blobs, {} of them wrong; {} skipped as incomplete",
            report.cycles + 1,
            report.checked,
            report.wrong,
            report.incomplete_blobs
        )
    }
}

/// Number of blobs per page.
const PAGE: usize = 500;
/// Minimum pause between two cycles.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// Returns whether a blob is in the sample of the cycle that has this salt.
fn is_sampled(share: Share, salt: u8, blob: &BlobId) -> bool {
    let mut bytes = *blob.as_bytes();
    // The last bytes of the id decide whether a blob is sampled. Mix the salt into them, so that
    // each cycle samples other blobs.
    bytes[12..].rotate_left(usize::from(salt) % 4);
    bytes[12] ^= salt;
    share.has(&BlobId::from_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;

    #[tokio::test]
    async fn sampled_blobs_are_checked_and_a_missing_fragment_counts_as_incomplete() {
        let world = World::new().await;
        for number in 0..5 {
            world.put(&format!("object {number}")).await;
        }
        let blob = world.put("thin").await;
        let (mut worker, report) = ParitySampler::new(
            world.metadata.clone(),
            world.blobs.clone(),
            Share::ALL,
            Duration::from_secs(1),
        );
        let id = holdfast_types::FragmentId {
            blob,
            region: world.region.clone(),
            generation: holdfast_types::Generation(0),
            index: holdfast_types::FragmentIndex(5),
        };
        let version = world.version("thin").await;
        let slices = world.metadata.slices(version.uid, 0..1).await.unwrap();
        let drive = slices[0].blob.placement.drives[5].unwrap();
        assert!(holdfast_storage_node::memory::MemoryStore::lose(
            &world.store,
            drive,
            &id
        ));
        while worker.work().await.unwrap() == Progress::Busy {}
        assert_eq!(
            *report.borrow(),
            ParityReport {
                cycles: 1,
                checked: 5,
                wrong: 0,
                incomplete_blobs: 1
            }
        );
    }

    #[test]
    fn each_cycle_has_another_sample() {
        let blobs: Vec<BlobId> = (0..10_000).map(|_| BlobId::generate()).collect();
        let sample = |salt: u8| {
            let sampled = blobs
                .iter()
                .filter(|it| is_sampled(Share::PERCENT, salt, it));
            Vec::from_iter(sampled)
        };
        for salt in [0, 1, 2, 3, 4, 77] {
            let (this, next) = (sample(salt), sample(salt + 1));
            assert!((40..180).contains(&this.len()), "{salt}: {}", this.len());
            let repeated = this.iter().filter(|it| next.contains(it)).count();
            assert!(repeated < 20, "{salt}: {repeated}");
        }
    }
}
