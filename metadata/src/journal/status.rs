//! The journal's status, and the damage that was found and is not repaired yet.

use std::collections::BTreeMap;

use holdfast_types::DriveId;

use super::Position;

/// How the journal is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JournalState {
    /// On as many drives as it should be.
    Whole,
    /// On fewer, or damaged on one of them: losing drives and the database may lose what was acknowledged.
    Degraded,
    /// On too few: nothing is committed.
    Stopped,
}

/// What can be said of the journal.
#[derive(Debug, Clone)]
pub struct JournalStatus {
    /// How it is.
    pub state: JournalState,
    /// Why it is not whole.
    pub reason: String,
    /// Whether a drive that returned after the start has shown the database to be an old copy.
    pub is_outdated: bool,
    /// Drives that it is on.
    pub holders: Vec<DriveId>,
    /// How many it should be on.
    pub holders_wanted: usize,
    /// The loss of drives that it is sized for.
    pub may_lose: usize,
    /// Members of its quorum that lack the term's notice, and were not declared lost.
    pub missing: Vec<DriveId>,
    /// Online members whose removal would leave too few for a start.
    pub indispensable: Vec<DriveId>,
    /// Rises with every change of holders.
    pub term: u64,
    /// Where the history is.
    pub position: Position,
    /// Bytes of records since the last image.
    pub record_bytes: u64,
    /// Bytes of the last image.
    pub image_bytes: u64,
    /// When the last image was begun, in milliseconds since 1970: a start reads it and the records
    /// since. `None`: this process knows of none yet.
    pub image_ms: Option<u64>,
    /// Since when it is not whole; `None` while it is.
    pub not_whole_since_ms: Option<u64>,
}

/// Shared by the keeper, by those who ask for the status, and by those who find damage.
#[derive(Debug)]
pub(crate) struct JournalBoard {
    pub(crate) status: JournalStatus,
    /// Drives whose damaged files are not replaced yet, each with a description of the damage.
    pub(super) damaged: BTreeMap<DriveId, String>,
    /// A holder that is about to be removed, until the keeper has moved the journal off it or has no drive to move it to.
    pub(crate) leaving: Option<DriveId>,
    /// A drill needs an image with the current schema.
    pub(crate) wants_image: bool,
}

impl JournalBoard {
    /// Records damage, which the keeper repairs when it next tends the journal.
    pub(crate) fn note_damage(&mut self, drive: DriveId, damage: String, now_ms: u64) {
        self.damaged.insert(drive, damage);
        if self.status.state == JournalState::Whole
            && let Some(reason) = self.damage_on(&self.status.holders)
        {
            self.status.state = JournalState::Degraded;
            self.status.reason = reason;
            self.status.not_whole_since_ms = Some(now_ms);
        }
    }

    /// The damage on the first of `holders` that has any.
    pub(super) fn damage_on(&self, holders: &[DriveId]) -> Option<String> {
        let (drive, damage) = self.damaged.iter().find(|it| holders.contains(it.0))?;
        Some(format!(
            "the metadata journal is damaged on drive {drive}: {damage}"
        ))
    }
}
