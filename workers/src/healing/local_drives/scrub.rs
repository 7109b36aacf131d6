//! Runs each drive's scrub as a throttled background worker, and records its findings as pending
//! repairs.

use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_storage_node::{Finding, ReportFailed, Scrub, ScrubReport, ScrubStep};
use holdfast_types::{Clock, DriveId, FragmentId};
use parking_lot::Mutex;

use crate::worker::{Progress, ProgressCounts, WorkError, Worker};

/// Scrubs one drive.
pub struct DriveScrub {
    scrub: Scrub,
    reporter: DebtReporter,
    clock: Arc<dyn Clock>,
}

impl DriveScrub {
    /// Creates the worker for one drive. Each drive has its own, so a hanging drive blocks no
    /// other.
    pub fn new(scrub: Scrub, metadata: &Metadata, clock: &Arc<dyn Clock>) -> Self {
        Self {
            scrub,
            reporter: DebtReporter {
                metadata: metadata.clone(),
                last_error: Mutex::default(),
            },
            clock: Arc::clone(clock),
        }
    }

    /// Runs one step of the scrub, and records its findings.
    ///
    /// # Errors
    /// If a finding can't be recorded.
    pub async fn step(&mut self) -> Result<ScrubStep, ReportFailed> {
        self.scrub.step(&self.reporter).await
    }
}

#[boxed]
impl Worker for DriveScrub {
    fn name(&self) -> &'static str {
        "scrub"
    }

    /// Needs no lease, because only the process that has locked a drive uses it.
    fn leased(&mut self) -> Option<&mut Metadata> {
        None
    }

    fn subject(&self) -> Option<String> {
        Some(self.scrub.location())
    }

    fn advance(&self) -> Option<ProgressCounts> {
        let progress = self.scrub.progress();
        (progress.fragments > 0 && !progress.is_resting).then(|| ProgressCounts {
            done: progress.verified.min(progress.fragments),
            total: progress.fragments,
            unit: "fragments",
        })
    }

    fn default_pace(&self) -> u8 {
        Scrub::DEFAULT_SHARE_PERCENT
    }

    fn set_pace(&mut self, percent: u8) {
        self.scrub.set_share(percent);
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        match self.step().await {
            // The scrub throttles itself, with a pause after each piece.
            Ok(ScrubStep::More | ScrubStep::Done | ScrubStep::DriveOffline) => Ok(Progress::Idle),
            Err(ReportFailed(reason)) => Err(WorkError::Metadata(
                self.reporter
                    .take_error()
                    .unwrap_or(MetadataError::Unavailable(reason)),
            )),
        }
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.scrub.pause()).await;
    }

    fn doing(&self) -> String {
        let progress = self.scrub.progress();
        let location = self.scrub.location();
        if self.scrub.is_drive_offline() {
            return format!("{location}: waiting for the drive");
        }
        let hours = self
            .clock
            .now_ms()
            .saturating_sub(progress.verified_since_ms.max(1)) as f64
            / 3_600_000.0;
        let verified = match progress.verified_since_ms {
            0 => "no complete cycle yet".to_owned(),
            _ => format!("all verified within the last {hours:.1} hours"),
        };
        format!(
            "{location}: {} of {} fragments verified in cycle {}, {} of them bad; {verified}",
            progress.verified,
            progress.fragments,
            progress.cycles + u64::from(!progress.is_resting),
            progress.bad,
        )
    }
}

/// Records findings as debts (pending repairs). The metadata accepts only those whose placement
/// still names the drive.
struct DebtReporter {
    metadata: Metadata,
    last_error: Mutex<Option<MetadataError>>,
}

impl DebtReporter {
    fn take_error(&self) -> Option<MetadataError> {
        self.last_error.lock().take()
    }
}

#[boxed]
impl ScrubReport for DebtReporter {
    async fn bad(
        &self,
        drive: DriveId,
        fragment: &FragmentId,
        finding: Finding,
    ) -> Result<(), ReportFailed> {
        let debt = Debt {
            fragment: fragment.clone(),
            drive: Some(drive),
            kind: match finding {
                Finding::Missing => DebtKind::Missing,
                Finding::Corrupt => DebtKind::Corrupt,
            },
        };
        let report = ReportDebts { debts: vec![debt] };
        self.metadata.report_debts(report).await.map_err(|error| {
            let reason = error.to_string();
            *self.last_error.lock() = Some(error);
            ReportFailed(reason)
        })
    }
}
