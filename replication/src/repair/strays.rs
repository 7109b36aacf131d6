//! Deletes the strays that repairs, moves and re-encodes have left, drive by drive.

use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use holdfast_metadata::MetadataError;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_metadata::repair::{Stray, StrayVerdict};
use holdfast_types::mark::Mark;
use holdfast_types::{DriveId, FragmentId, StoreError};

use crate::marks::Marks;
use crate::moves::Mover;
use crate::worker::WorkError;

/// Strays of one step.
const STRAYS: usize = 128;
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
        let strays: Vec<FragmentId> = due.into_iter().map(|it| it.fragment).collect();
        match delete(mover, drive, mark, strays.clone()).await {
            Err(MetadataError::Corrupt(_)) => {}
            done => return Ok(done.map(|()| false)?),
        }
        // A damaged row must not keep the other strays. `admin verify` reports it.
        for stray in strays {
            match delete(mover, drive, mark, vec![stray.clone()]).await {
                Err(error @ MetadataError::Corrupt(_)) => {
                    tracing::warn!(%drive, blob = %stray.blob, %error, "a surplus fragment is kept");
                }
                done => done?,
            }
        }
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

/// Deletes those of a drive's strays that nothing needs.
async fn delete(
    mover: &Mover,
    drive: DriveId,
    mark: Option<Mark>,
    strays: Vec<FragmentId>,
) -> Result<(), MetadataError> {
    let metadata = &mover.metadata;
    let surplus = surplus(mover, drive, strays).await?;
    if surplus.is_empty() {
        return Ok(());
    }
    let verdicts = metadata.judge_strays(drive, mark, surplus.clone()).await?;
    let doomed: Vec<_> = std::iter::zip(surplus, verdicts)
        .filter(|(_, verdict)| *verdict == StrayVerdict::Doomed)
        .map(|(fragment, _)| (drive, fragment))
        .collect();
    let gone = mover
        .blobs
        .under(metadata.term()?)
        .delete(doomed)
        .await
        .gone;
    if !gone.is_empty() {
        let gone = gone.into_iter().map(|(_, fragment)| fragment);
        metadata.forget_strays(drive, gone.collect()).await?;
    }
    Ok(())
}

/// The strays whose proper drive confirms that it has the fragment. Any other may be the last copy, whatever the
/// placement says. A fragment that no placement needs is surplus anyway.
async fn surplus(
    mover: &Mover,
    drive: DriveId,
    strays: Vec<FragmentId>,
) -> Result<Vec<FragmentId>, MetadataError> {
    let homes = mover.metadata.homes_of(&strays).await?;
    let mut answers = stream::iter(std::iter::zip(strays, homes))
        .map(|(fragment, home)| async move {
            let answer = match home.filter(|home| *home != drive) {
                Some(home) => mover.store.stat(home, &fragment).await.map(drop),
                None => Ok(()),
            };
            (fragment, home, answer)
        })
        .buffered(STRAYS_AT_ONCE);
    let (mut surplus, mut debts) = (Vec::new(), Vec::new());
    while let Some((fragment, drive, answer)) = answers.next().await {
        let kind = match answer {
            Ok(()) => {
                surplus.push(fragment);
                continue;
            }
            Err(StoreError::NotFound { .. }) => DebtKind::Missing,
            Err(StoreError::Corrupt { .. }) => DebtKind::Corrupt,
            Err(_) => continue,
        };
        debts.push(Debt {
            fragment,
            drive,
            kind,
        });
    }
    if !debts.is_empty() {
        mover.metadata.report_debts(ReportDebts { debts }).await?;
    }
    Ok(surplus)
}
