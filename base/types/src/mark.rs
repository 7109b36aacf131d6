//! Marks: counters that both a drive and the database record, to detect that either was rolled
//! back.
//!
//! A *mark* is an epoch and a counter. The *epoch* identifies one history of the database, and a
//! restore begins a new one. Every few seconds a process raises each drive's counter, first in the
//! database and then on the drive. If a drive's counter is ahead of the database's, the database
//! was rolled back. If it is lower than the last counter that the drive acknowledged, the drive was
//! rolled back. See `docs/internals/adr/0014-marks.md`.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::str::FromStr;

use holdfast_macros::boxed;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::id::{DriveId, InvalidId};

/// One history of the metadata. A restore or a rollback begins another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// Orders epochs. Two restores of one backup have the same number.
    pub number: u64,
    /// Identifies the history. Moving the metadata to another database keeps the id and raises
    /// `number`.
    pub id: Uuid,
}

/// The mark as it is stored on a drive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The epoch of the database that marked the drive last.
    pub epoch: Epoch,
    /// Rises each time this drive is marked. It is not reset when the epoch changes.
    pub counter: u64,
}

/// The replacement of one drive's mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkChange {
    /// The drive.
    pub drive: DriveId,
    /// The mark that the drive must currently have.
    pub from: Option<Mark>,
    /// Its new mark.
    pub to: Mark,
}

/// The results of [`MarkStore::read`] for several drives.
pub type ReadMarks = BTreeMap<DriveId, io::Result<Option<Mark>>>;

/// The marks on a set of drives.
#[boxed]
pub trait MarkStore: Send + Sync + 'static {
    /// Reads a drive's mark from its disk; `None` if it was never marked. Returns within seconds.
    ///
    /// # Errors
    /// If the drive or its node fails, or is offline.
    async fn read(&self, drive: DriveId) -> io::Result<Option<Mark>>;

    /// Durably replaces the mark `from` with `to`. Returns within seconds.
    ///
    /// # Errors
    /// If the drive's mark is not `from`. Overwriting it would hide that the drive was rolled back.
    async fn advance(&self, drive: DriveId, from: Option<Mark>, to: Mark) -> io::Result<()>;

    /// Reads the marks of several drives at once.
    async fn read_all(&self, drives: Vec<DriveId>) -> ReadMarks;

    /// Advances the marks of several drives at once. Returns the drives whose new marks are known to be durable.
    async fn advance_all(&self, changes: Vec<MarkChange>) -> Vec<DriveId>;

    /// Includes this epoch in all later requests to storage nodes.
    fn use_epoch(&self, _epoch: Epoch) {}

    /// Returns a number that changes whenever the drive's storage node restarts. `None` for a drive
    /// of this process.
    fn session(&self, _drive: DriveId) -> Option<u64> {
        None
    }
}

impl Epoch {
    /// Whether a database in this epoch may use a drive that was marked in `marked`.
    pub fn may_use(self, marked: Self) -> bool {
        self.id == marked.id || self.number > marked.number
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.number, self.id.simple())
    }
}

impl FromStr for Epoch {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let parse = || {
            let (number, id) = text.split_once('-')?;
            Some(Self {
                number: number.parse().ok()?,
                id: Uuid::try_parse(id).ok()?,
            })
        };
        parse().ok_or_else(|| InvalidId {
            what: "epoch",
            text: text.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_history_or_a_later_epoch_may_use_a_drive() {
        let epoch = |number, id| Epoch {
            number,
            id: Uuid::from_u128(id),
        };
        let marked = epoch(2, 7);
        assert!(marked.may_use(marked) && epoch(3, 8).may_use(marked));
        assert!(!epoch(1, 8).may_use(marked), "older");
        assert!(!epoch(2, 8).may_use(marked), "foreign");
        assert_eq!(marked.to_string().parse(), Ok(marked));
        assert!("2".parse::<Epoch>().is_err() && "2-x".parse::<Epoch>().is_err());
    }
}
