//! Records the missing and corrupt fragments that reads find as debts (pending repairs) in the
//! metadata.
//!
//! A read puts its report on a bounded queue and continues without waiting. One task writes the
//! reports in batches. If the queue is full, the report is counted and dropped, because the next
//! read or scrub finds the same fragment again. Recent reports are not repeated, so that a hot
//! object on a missing drive does not cause a metadata write for each read.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_erasure::{Damage, DebtObserver, FragmentReport};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_types::{Clock, FragmentId};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::metrics::Metrics;

/// Maximum number of queued reports, which take about a megabyte.
const QUEUE_LEN: usize = 4096;

/// Maximum number of reports in one command.
const BATCH_LEN: usize = 256;

/// Maximum size of the set of recently reported fragments. A full set is cleared.
const MAX_RECENT: usize = 65_536;

/// A fragment that is still damaged after this time is reported again, because its debt may have
/// been cleared by mistake.
const RECENT_TTL: Duration = Duration::from_secs(600);

/// Delay between attempts to write a batch while the metadata is unavailable.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Number of attempts to write a batch before it is dropped.
const ATTEMPTS: u32 = 5;

/// Queues damage reports from reads. Cheap to clone, and never blocks.
#[derive(Clone)]
pub struct DebtReporter {
    queue: mpsc::Sender<Debt>,
    recent: Arc<Mutex<RecentReports>>,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
}

/// Writes the queued reports to the metadata. [`DebtWriter::run`] runs as a separate task.
pub struct DebtWriter {
    queue: mpsc::Receiver<Debt>,
    recent: Arc<Mutex<RecentReports>>,
    metrics: Metrics,
}

impl DebtReporter {
    /// Creates a reporter and the writer that drains its queue.
    pub fn new(clock: Arc<dyn Clock>, metrics: Metrics) -> (Self, DebtWriter) {
        let (sender, receiver) = mpsc::channel(QUEUE_LEN);
        let recent = Arc::default();
        let writer = DebtWriter {
            queue: receiver,
            recent: Arc::clone(&recent),
            metrics: metrics.clone(),
        };
        (
            Self {
                queue: sender,
                recent,
                clock,
                metrics,
            },
            writer,
        )
    }
}

impl DebtObserver for DebtReporter {
    fn report(&self, report: FragmentReport) {
        let now_ms = self.clock.now_ms();
        if !self.recent.lock().is_new(report.fragment.clone(), now_ms) {
            return;
        }
        if let Err(full) = self.queue.try_send(debt_of(report)) {
            self.recent.lock().forget(&full.into_inner().fragment);
            self.metrics.debts_dropped.inc();
        }
    }
}

impl DebtWriter {
    /// Writes reports until all reporters have been dropped and the queue is empty.
    #[boxed]
    pub async fn run(mut self, metadata: Metadata) {
        let mut batch = Vec::with_capacity(BATCH_LEN);
        while self.queue.recv_many(&mut batch, BATCH_LEN).await > 0 {
            self.write(&metadata, std::mem::take(&mut batch)).await;
        }
    }

    async fn write(&self, metadata: &Metadata, debts: Vec<Debt>) {
        for attempt in 1..=ATTEMPTS {
            match metadata
                .report_debts(ReportDebts {
                    debts: debts.clone(),
                })
                .await
            {
                Ok(()) => return self.count(&debts),
                Err(error) if error.is_outage() && attempt < ATTEMPTS => {
                    tracing::debug!(%error, attempt, "the metadata is unavailable: retrying a report of damaged fragments");
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                Err(error) => {
                    let dropped = debts.len();
                    tracing::warn!(%error, dropped, "reports of damaged fragments were dropped");
                    break;
                }
            }
        }
        // Allow the next read to report these fragments again.
        let mut recent = self.recent.lock();
        debts.iter().for_each(|debt| recent.forget(&debt.fragment));
        self.metrics.debts_dropped.inc_by(debts.len() as u64);
    }

    fn count(&self, debts: &[Debt]) {
        for debt in debts {
            self.metrics.debts_reported(kind_name(debt.kind), 1);
        }
    }
}

/// The recently reported fragments.
#[derive(Debug, Default)]
struct RecentReports {
    fragments: HashSet<FragmentId>,
    since_ms: u64,
}

impl RecentReports {
    fn is_new(&mut self, fragment: FragmentId, now_ms: u64) -> bool {
        let age_ms = u128::from(now_ms.saturating_sub(self.since_ms));
        if age_ms > RECENT_TTL.as_millis() || self.fragments.len() >= MAX_RECENT {
            self.fragments.clear();
            self.since_ms = now_ms;
        }
        self.fragments.insert(fragment)
    }

    fn forget(&mut self, fragment: &FragmentId) {
        self.fragments.remove(fragment);
    }
}

fn debt_of(report: FragmentReport) -> Debt {
    Debt {
        fragment: report.fragment,
        drive: Some(report.drive),
        kind: match report.damage {
            Damage::Missing => DebtKind::Missing,
            Damage::Corrupt => DebtKind::Corrupt,
        },
    }
}

const fn kind_name(kind: DebtKind) -> &'static str {
    match kind {
        DebtKind::Unwritten => "unwritten",
        DebtKind::Missing => "missing",
        DebtKind::Corrupt => "corrupt",
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{BlobId, DriveId, FragmentIndex, Generation, ManualClock, Region};

    use super::*;

    fn report(index: u8) -> FragmentReport {
        FragmentReport {
            fragment: FragmentId {
                blob: BlobId::from_bytes([7; 16]),
                region: Region::parse("here").unwrap(),
                generation: Generation(1),
                index: FragmentIndex(index),
            },
            drive: DriveId::from_bytes([9; 16]),
            damage: Damage::Missing,
        }
    }

    #[test]
    fn repeated_reports_are_suppressed_until_the_ttl_expires() {
        let clock = Arc::new(ManualClock::new(1_000_000));
        let (reporter, mut writer) =
            DebtReporter::new(Arc::<ManualClock>::clone(&clock), Metrics::new());
        reporter.report(report(0));
        reporter.report(report(0));
        reporter.report(report(1));
        assert_eq!(writer.queue.try_recv().unwrap(), debt_of(report(0)));
        assert_eq!(writer.queue.try_recv().unwrap(), debt_of(report(1)));
        assert!(writer.queue.try_recv().is_err());

        clock.advance_ms(RECENT_TTL.as_millis() as u64 + 1);
        reporter.report(report(0));
        assert_eq!(
            writer.queue.try_recv().unwrap().fragment.index,
            FragmentIndex(0)
        );
    }

    #[test]
    fn a_report_dropped_by_a_full_queue_can_be_sent_again() {
        let clock = Arc::new(ManualClock::new(1_000_000));
        let metrics = Metrics::new();
        let (reporter, mut writer) = DebtReporter::new(clock, metrics.clone());
        let report_for_blob = |n: usize| FragmentReport {
            fragment: FragmentId {
                blob: BlobId::from_bytes((n as u128).to_be_bytes()),
                ..report(0).fragment
            },
            ..report(0)
        };
        (0..=QUEUE_LEN).for_each(|n| reporter.report(report_for_blob(n)));
        assert_eq!(metrics.debts_dropped.get(), 1);
        while writer.queue.try_recv().is_ok() {}
        reporter.report(report_for_blob(QUEUE_LEN));
        assert_eq!(
            writer.queue.try_recv().unwrap().fragment,
            report_for_blob(QUEUE_LEN).fragment
        );
    }
}
