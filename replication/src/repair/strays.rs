//! Deletes the strays that repairs, moves and re-encodes have left, drive by drive.

use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_metadata::repair::{Stray, StrayVerdict};
use holdfast_types::mark::Mark;
use holdfast_types::{DriveId, StoreError};

use crate::marks::Marks;
use crate::moves::Mover;
use crate::worker::WorkError;

/// Strays of one step.
const STRAYS: usize = 64;
const STRAYS_AT_ONCE: usize = 16;
/// A pass reads the strays that are not due too. If that takes longer than this, passes become rarer.
const SLOW_SCAN: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// One pass over the strays.
pub(super) struct StrayPass {
    drives: Vec<DriveId>,
    /// The last stray of the last of these drives that was checked.
    after: Option<Stray>,
    scan_took: Duration,
}

impl StrayPass {
    pub(super) const fn over(drives: Vec<DriveId>) -> Self {
        Self {
            drives,
            after: None,
            scan_took: Duration::ZERO,
        }
    }

    /// Checks a page of one drive's strays; whether the pass is over.
    pub(super) async fn step(
        &mut self,
        mover: &Mover,
        marks: Option<&Marks>,
    ) -> Result<bool, WorkError> {
        let Some(&drive) = self.drives.last() else {
            return Ok(true);
        };
        let began = Instant::now();
        let due = mover
            .metadata
            .due_strays(drive, self.after.as_ref(), STRAYS);
        let due = due.await?;
        self.scan_took += began.elapsed();
        let mark = match marks {
            Some(marks) if !due.is_empty() => marks.of(drive).await,
            _ => Ok(None),
        };
        let (Some(last), Ok(mark)) = (due.last().cloned(), mark) else {
            self.drives.pop();
            self.after = None;
            return Ok(self.drives.is_empty());
        };
        self.after = Some(last);
        let results: Vec<Result<(), WorkError>> = stream::iter(due)
            .map(|stray| delete(mover, stray, mark))
            .buffer_unordered(STRAYS_AT_ONCE)
            .collect()
            .await;
        results.into_iter().collect::<Result<(), WorkError>>()?;
        Ok(false)
    }

    /// How long to wait before the next pass.
    pub(super) fn pause(&self) -> Duration {
        match self.scan_took < SLOW_SCAN {
            true => Duration::ZERO,
            false => (self.scan_took * 10).min(LONGEST_PAUSE),
        }
    }
}

async fn delete(mover: &Mover, stray: Stray, mark: Option<Mark>) -> Result<(), WorkError> {
    let metadata = &mover.metadata;
    if !is_surplus(mover, &stray).await?
        || metadata.judge_marked_stray(stray.clone(), mark).await? != StrayVerdict::Doomed
    {
        return Ok(());
    }
    let blobs = mover.blobs.under(metadata.term()?);
    let deletion = blobs.delete([(stray.drive, stray.fragment.clone())]).await;
    if deletion.unreached.is_empty() {
        metadata.forget_stray(stray).await?;
    }
    Ok(())
}

/// Whether the drive that should have the fragment confirms that it has. Otherwise this may be the last
/// one, whatever the placement says. A fragment that no placement needs is surplus anyway.
async fn is_surplus(mover: &Mover, Stray { drive, fragment }: &Stray) -> Result<bool, WorkError> {
    let placed = mover.metadata.placement(fragment.blob, fragment.generation);
    let home = placed.await?.and_then(|placed| {
        let drives = placed.placement.drives;
        drives.get(usize::from(fragment.index.0)).copied().flatten()
    });
    let Some(home) = home.filter(|home| home != drive) else {
        return Ok(true);
    };
    let kind = match mover.store.stat(home, fragment).await {
        Ok(_) => return Ok(true),
        Err(StoreError::NotFound { .. }) => DebtKind::Missing,
        Err(StoreError::Corrupt { .. }) => DebtKind::Corrupt,
        Err(_) => return Ok(false),
    };
    let debt = Debt {
        fragment: fragment.clone(),
        drive: Some(home),
        kind,
    };
    let report = ReportDebts { debts: vec![debt] };
    mover.metadata.report_debts(report).await?;
    Ok(false)
}
