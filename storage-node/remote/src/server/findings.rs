//! Queues the missing and damaged fragments (findings) that the scrubs report, until a worker
//! records them.
//!
//! A node has no database, so a worker fetches its findings in batches and queues them for repair.
//! A scrub waits for the worker when the batch is full, and also before it saves its position. A
//! finding that is lost in a crash of the node is therefore found again.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_storage_node::{Finding, ReportFailed, ScrubReport};
use holdfast_types::{DriveId, FragmentId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// A missing or damaged fragment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BadFragment {
    /// The drive.
    pub drive: DriveId,
    /// The fragment.
    pub fragment: FragmentId,
    /// Whether the fragment was listed but is absent. Otherwise it is present and damaged.
    pub is_missing: bool,
}

/// The findings that are waiting for a worker.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    waiting: Mutex<BTreeSet<BadFragment>>,
    acknowledged: Notify,
}

impl Findings {
    pub(super) fn all(&self) -> Vec<BadFragment> {
        self.waiting.lock().iter().cloned().collect()
    }

    pub(super) fn acknowledge(&self, findings: Vec<BadFragment>) {
        for finding in findings {
            self.waiting.lock().remove(&finding);
        }
        self.acknowledged.notify_waiters();
    }

    async fn wait_until(&self, condition: impl Fn() -> bool) -> Result<(), ReportFailed> {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let change = self.acknowledged.notified();
            if condition() {
                return Ok(());
            }
            let change = tokio::time::timeout_at(deadline, change).await;
            change
                .map_err(|_| ReportFailed("no worker has collected the findings yet".to_owned()))?;
        }
    }
}

#[boxed]
impl ScrubReport for Findings {
    async fn bad(
        &self,
        drive: DriveId,
        fragment: &FragmentId,
        finding: Finding,
    ) -> Result<(), ReportFailed> {
        self.wait_until(|| self.waiting.lock().len() < MAX_QUEUED)
            .await?;
        self.waiting.lock().insert(BadFragment {
            drive,
            fragment: fragment.clone(),
            is_missing: finding == Finding::Missing,
        });
        Ok(())
    }

    async fn flush(&self, drive: DriveId) -> Result<(), ReportFailed> {
        self.wait_until(|| self.waiting.lock().iter().all(|it| it.drive != drive))
            .await
    }
}

/// A scrub waits while this many findings are queued. A worker records them in one transaction.
/// Concurrent scrubs may each exceed the limit by one.
const MAX_QUEUED: usize = 500;
/// How long a scrub waits for a worker to collect the findings. It then repeats its step.
const TIMEOUT: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use holdfast_types::BlobId;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_scrub_waits_only_for_a_full_batch_and_for_a_flush() {
        let (findings, drive) = (Findings::default(), DriveId::generate());
        let report = async || {
            let fragment = format!("{}.north.1.0", BlobId::generate()).parse().unwrap();
            findings.bad(drive, &fragment, Finding::Corrupt).await
        };
        for _ in 0..MAX_QUEUED {
            report().await.unwrap();
        }
        assert!(report().await.is_err());
        let mut other = findings.all().remove(0);
        other.is_missing = true;
        findings.acknowledge(vec![other]);
        assert_eq!(
            findings.all().len(),
            MAX_QUEUED,
            "another finding was noted"
        );

        let (reported, ()) = tokio::join!(report(), async { findings.acknowledge(findings.all()) });
        assert_eq!((reported, findings.all().len()), (Ok(()), 1));
        assert!(findings.flush(drive).await.is_err());
        assert_eq!(findings.flush(DriveId::generate()).await, Ok(()));
        findings.acknowledge(findings.all());
        assert_eq!(findings.flush(drive).await, Ok(()));
    }
}
