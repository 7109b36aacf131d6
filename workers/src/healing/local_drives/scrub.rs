//! Runs each drive's scrub as a throttled background worker, and records its findings as pending
//! repairs.

use std::sync::Arc;

use async_trait::async_trait;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_storage_node::{Finding, NotTaken, Scrub, ScrubReport, ScrubStep};
use holdfast_types::{Clock, DriveId, FragmentId};
use parking_lot::Mutex;

use crate::worker::{Advance, Progress, WorkError, Worker};

/// Scrubs one drive.
pub struct DriveScrub {
    scrub: Scrub,
    notes: Notes,
    clock: Arc<dyn Clock>,
}

impl DriveScrub {
    /// Creates the worker for one drive. Each drive has its own, so a hanging drive blocks no
    /// other.
    pub fn new(scrub: Scrub, metadata: &Metadata, clock: &Arc<dyn Clock>) -> Self {
        Self {
            scrub,
            notes: Notes {
                metadata: metadata.clone(),
                refused: Mutex::default(),
            },
            clock: Arc::clone(clock),
        }
    }

    /// Runs one step of the scrub, and records its findings.
    ///
    /// # Errors
    /// If a finding can't be recorded.
    pub async fn step(&mut self) -> Result<ScrubStep, NotTaken> {
        self.scrub.step(&self.notes).await
    }
}

#[async_trait]
impl Worker for DriveScrub {
    fn name(&self) -> &'static str {
        "scrub"
    }

    /// Needs no lease, because only the process that has locked a drive uses it.
    fn leased(&mut self) -> Option<&mut Metadata> {
        None
    }

    fn subject(&self) -> Option<String> {
        Some(self.scrub.place())
    }

    fn advance(&self) -> Option<Advance> {
        let at = self.scrub.progress();
        (at.fragments > 0 && !at.is_resting).then(|| Advance {
            done: at.verified.min(at.fragments),
            total: at.fragments,
            unit: "fragments",
        })
    }

    fn usual_pace(&self) -> u8 {
        Scrub::USUAL_SHARE_PERCENT
    }

    fn set_pace(&mut self, percent: u8) {
        self.scrub.set_share(percent);
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        match self.step().await {
            // The scrub throttles itself, with a pause after each piece.
            Ok(ScrubStep::More | ScrubStep::Done | ScrubStep::Away) => Ok(Progress::Idle),
            Err(NotTaken(reason)) => Err(WorkError::Metadata(
                self.notes
                    .take_refused()
                    .unwrap_or(MetadataError::Unavailable(reason)),
            )),
        }
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.scrub.pause()).await;
    }

    fn doing(&self) -> String {
        let at = self.scrub.progress();
        let place = self.scrub.place();
        if self.scrub.is_away() {
            return format!("{place}: waiting for the drive");
        }
        let hours = self
            .clock
            .now_ms()
            .saturating_sub(at.verified_since_ms.max(1)) as f64
            / 3_600_000.0;
        let verified = match at.verified_since_ms {
            0 => "no complete cycle yet".to_owned(),
            _ => format!("all verified within the last {hours:.1} hours"),
        };
        format!(
            "{place}: {} of {} fragments verified in cycle {}, {} of them bad; {verified}",
            at.verified,
            at.fragments,
            at.cycles + u64::from(!at.is_resting),
            at.bad,
        )
    }
}

/// Records findings as debts. The metadata accepts only those whose placement still names the
/// drive.
struct Notes {
    metadata: Metadata,
    refused: Mutex<Option<MetadataError>>,
}

impl Notes {
    fn take_refused(&self) -> Option<MetadataError> {
        self.refused.lock().take()
    }
}

#[async_trait]
impl ScrubReport for Notes {
    async fn bad(
        &self,
        drive: DriveId,
        fragment: &FragmentId,
        finding: Finding,
    ) -> Result<(), NotTaken> {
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
            *self.refused.lock() = Some(error);
            NotTaken(reason)
        })
    }
}
