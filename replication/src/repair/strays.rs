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
            return Ok(self.next_drive());
        };
        self.after = Some(last);
        let strays = due.into_iter().map(|it| it.fragment).collect();
        match delete_around_damage(mover, drive, mark, strays).await {
            // A row that stays locked must not delay the other drives. Other errors, such as a lost lease, end the pass.
            Err(error @ MetadataError::Unavailable(_)) => {
                tracing::warn!(%drive, %error, "surplus fragments stay on this drive until the next pass");
                Ok(self.next_drive())
            }
            done => Ok(done.map(|()| false)?),
        }
    }

    /// Whether the pass is over.
    fn next_drive(&mut self) -> bool {
        self.drives.pop();
        self.after = None;
        self.drives.is_empty()
    }

    /// How long to wait before the next pass.
    pub(super) fn pause(&self) -> Duration {
        match self.scan_took < SLOW_SCAN {
            true => Duration::ZERO,
            false => (self.scan_took * 10).min(LONGEST_PAUSE),
        }
    }
}

/// [`delete`], one stray at a time if a blob's rows are damaged.
async fn delete_around_damage(
    mover: &Mover,
    drive: DriveId,
    mark: Option<Mark>,
    strays: Vec<FragmentId>,
) -> Result<(), MetadataError> {
    match delete(mover, drive, mark, strays.clone()).await {
        Err(MetadataError::Corrupt(_)) => {}
        done => return done,
    }
    for stray in strays {
        match delete(mover, drive, mark, vec![stray.clone()]).await {
            Err(error @ MetadataError::Corrupt(_)) => {
                tracing::warn!(%drive, blob = %stray.blob, %error, "a surplus fragment is kept");
            }
            done => done?,
        }
    }
    Ok(())
}

/// Deletes those of a drive's strays that nothing needs.
async fn delete(
    mover: &Mover,
    drive: DriveId,
    mark: Option<Mark>,
    mut strays: Vec<FragmentId>,
) -> Result<(), MetadataError> {
    let metadata = &mover.metadata;
    let surplus = surplus(mover, drive, strays.clone()).await?;
    let mut doomed = Vec::new();
    if !surplus.is_empty() {
        let verdicts = metadata.judge_strays(drive, mark, surplus.clone()).await?;
        let judged = std::iter::zip(surplus, verdicts);
        doomed.extend(
            judged.filter_map(|(it, verdict)| (verdict == StrayVerdict::Doomed).then_some(it)),
        );
    }
    strays.retain(|stray| !doomed.contains(stray));
    doomed.extend(blocking_a_repair(mover, drive, mark, &strays).await?);
    if doomed.is_empty() {
        return Ok(());
    }
    let doomed = doomed.into_iter().map(|it| (drive, it)).collect::<Vec<_>>();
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

/// Those of the `kept` strays whose deletion was interrupted, and whose fragment has been lost since. The repair can't
/// use a doomed stray or write to its drive, which may be the only one left. So the deletion is finished, provided that
/// k other fragments are present.
async fn blocking_a_repair(
    mover: &Mover,
    drive: DriveId,
    mark: Option<Mark>,
    kept: &[FragmentId],
) -> Result<Vec<FragmentId>, MetadataError> {
    if kept.is_empty() {
        return Ok(Vec::new());
    }
    let mut blocking = Vec::new();
    for stray in mover.metadata.doomed_strays(drive, mark, kept).await? {
        let Some(placed) = mover.metadata.placed_blobs(&[stray.blob]).await?.pop() else {
            continue;
        };
        let has_debt = |index| placed.owed.iter().any(|debt| debt.index == index);
        let placement = &placed.blob.placement;
        if (&placement.region, placement.generation) != (&stray.region, stray.generation)
            || placed
                .blob
                .fragments()
                .any(|it| it == (drive, stray.clone()))
            || !has_debt(stray.index)
        {
            continue;
        }
        let mut present = 0;
        for (home, other) in placed.blob.fragments() {
            if !has_debt(other.index) && mover.store.stat(home, &other).await.is_ok() {
                present += 1;
            }
        }
        if present >= placement.layout.k() {
            blocking.push(stray);
        }
    }
    Ok(blocking)
}

/// The strays whose proper drive confirms that it has the fragment's header. Any other may be the last copy, whatever the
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
