//! The journal's status, and the damage that was found and is not repaired yet.
//!
//! The *holders* are the drives that store the journal. A *term* is a period with one set of
//! holders, and a *notice* is the file that announces a term on each drive. An *image* is a
//! complete copy of the metadata in one stream.

use std::collections::BTreeMap;

use holdfast_types::DriveId;

use super::Position;

/// The health of the journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JournalState {
    /// The journal is on as many drives as it should be.
    Whole,
    /// The journal is on fewer drives, or is damaged on one of them. If the database and further
    /// drives are lost now, acknowledged writes may be lost too.
    Degraded,
    /// The journal is on too few drives, so nothing is committed.
    Stopped,
}

/// The status of the journal.
#[derive(Debug, Clone)]
pub struct JournalStatus {
    /// The journal's health.
    pub state: JournalState,
    /// Why the journal is degraded or stopped.
    pub reason: String,
    /// Whether the database has turned out to be an old copy, because a drive that returned after
    /// the server started has newer metadata.
    pub is_outdated: bool,
    /// The drives that hold the journal.
    pub holders: Vec<DriveId>,
    /// Number of drives that should hold it.
    pub holders_wanted: usize,
    /// Number of lost drives that the journal is sized to survive.
    pub may_lose: usize,
    /// The drives that count towards the journal's quorum but lack the term's notice, and were not
    /// declared lost.
    pub missing: Vec<DriveId>,
    /// Online drives of the quorum without which a restarted server would have too few drives to
    /// accept writes.
    pub indispensable: Vec<DriveId>,
    /// The current term, which increases with every change of holders.
    pub term: u64,
    /// The position of the last journaled commit.
    pub position: Position,
    /// Bytes of records since the last image.
    pub record_bytes: u64,
    /// Bytes of the last image.
    pub image_bytes: u64,
    /// When the last image was begun, in milliseconds since 1970. A starting server reads that
    /// image and the records after it. `None` if this process knows of no image yet.
    pub image_ms: Option<u64>,
    /// Since when the journal has been degraded or stopped. `None` while it is healthy.
    pub not_whole_since_ms: Option<u64>,
}

/// The state that the journal's manager shares with readers of the status and with reporters of
/// damage.
#[derive(Debug)]
pub(crate) struct SharedJournalState {
    pub(crate) status: JournalStatus,
    /// Drives whose damaged files are not replaced yet, each with a description of the damage.
    pub(super) damaged: BTreeMap<DriveId, String>,
    /// A holder that is about to be removed. Cleared once the journal has moved off it, or if there
    /// is no drive to move to.
    pub(crate) leaving: Option<DriveId>,
    /// Set when a drill (a test replay of the journal) needs an image with the current schema.
    pub(crate) wants_image: bool,
}

impl SharedJournalState {
    /// Records damage, which the journal's next maintenance repairs.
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
