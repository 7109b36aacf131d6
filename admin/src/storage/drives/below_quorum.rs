//! Changes the set of drives while SQLite's journal is below its quorum of drives, so that nothing
//! can be committed. The *journal* is the copy of the metadata on the drives, and every commit must
//! reach a quorum of them first.
//!
//! The store can't simply continue on the remaining drives: the offline ones may be running
//! elsewhere, and the two halves would diverge. So only the operator can end this state, by
//! declaring a drive dead with `drive replace` or `drive remove --lost`.

use holdfast_metadata::recovery::journal::{JournalState, JournalStatus};
use holdfast_types::{Drive, DriveId};

use super::set::{DriveSet, recording_error};
use crate::maintenance::orders::CommandError;

impl DriveSet {
    pub(super) fn stopped_journal(&self) -> Option<JournalStatus> {
        let journal = self.metadata.journal_status();
        journal.filter(|it| it.state == JournalState::Stopped)
    }

    /// Refuses a removal that would leave the journal with too few drives to restart.
    pub(super) fn check_journal_quorum_without(&self, drive: DriveId) -> Result<(), CommandError> {
        let journal = self.metadata.journal_status();
        if journal.is_none_or(|it| !it.indispensable.contains(&drive)) {
            return Ok(());
        }
        let mut offline = self.host.drives();
        offline.retain(|it| !it.state.readable());
        let offline: Vec<String> = offline.into_iter().map(|it| it.path).collect();
        Err(CommandError::Conflict(format!(
            "without drive {drive}, at most half of the drives would be online, and the store would be read-only after a \
             restart. First bring back or replace one of these drives: {}",
            offline.join(", ")
        )))
    }

    /// Adds the drive `new` in place of `old` while the journal is stopped. The usual order is to
    /// record a drive and then open it, but nothing can be recorded until the journal has moved to
    /// the new drive. After a crash in between, the new folder has no fragments and can be used
    /// again.
    pub(super) async fn open_then_record(
        &self,
        new: &Drive,
        old: DriveId,
    ) -> Result<(), CommandError> {
        self.host.open(new).await?;
        self.host.set_draining(new.id, true);
        let recorded = async {
            self.resume_journal_without(old).await?;
            let recorded = self.metadata.upsert_drives(vec![new.clone()]).await;
            recorded.map_err(recording_error)
        };
        let recorded = recorded.await;
        match recorded {
            Ok(()) => self.host.set_draining(new.id, false),
            Err(_) => self.host.close(new.id).await,
        }
        recorded
    }

    /// Lets the journal commit again without the dead drive.
    pub(super) async fn resume_journal_without(&self, dead: DriveId) -> Result<(), CommandError> {
        let Err(reason) = self.metadata.continue_journal_without(dead).await else {
            tracing::warn!(drive = %dead, "the metadata journal continues without a drive that was declared dead");
            return Ok(());
        };
        let mut others = self.host.drives();
        let missing = self.stopped_journal().map(|it| it.missing);
        others.retain(|drive| missing.iter().flatten().any(|it| *it == drive.id));
        let others: Vec<String> = others
            .iter()
            .map(|it| format!("{} ({})", it.id, it.path))
            .collect();
        let next_step = match others.is_empty() {
            true => String::new(),
            false => format!(
                ". Bring back one of the drives {}. If they are dead too, run this command for one of them, and then again \
                 for drive {dead}",
                others.join(", ")
            ),
        };
        Err(CommandError::Conflict(format!(
            "the store stays read-only: {reason}{next_step}"
        )))
    }
}

/// Returns the operator's next steps for a stopped journal. `path` stands for the folder of a new
/// disk.
pub(crate) fn stopped_journal_advice(
    journal: &JournalStatus,
    drives: &[Drive],
    path: &str,
) -> String {
    let Some(dead) = drives.iter().find(|it| journal.missing.contains(&it.id)) else {
        return "Check the drives and the log of Holdfast.".to_owned();
    };
    format!(
        "Bring the failed drives back. If {folder} is dead, mount an empty disk and run `holdfast admin drive replace {id} \
         {path}`. Without a spare disk, follow \"If the store is read-only\" in the runbook for a dead drive.",
        folder = dead.path,
        id = dead.id,
    )
}
