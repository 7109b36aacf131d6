//! The database's records for detecting that it, or a drive, was restored to an earlier state.
//!
//! The database regularly *issues* a higher counter for each drive, and the drive stores it
//! together with the database's epoch. That pair is the drive's *mark*. If the two sides disagree
//! later, one of them was rolled back. See `docs/internals/adr/0014-marks.md`.
//!
//! The *epoch* rises with each restore or rollback of the database. The *claim* says whether the
//! drives belong to this database. A restored database must obtain the claim again, because the
//! original may still be using the drives. A drive is *behind* if its counter is lower than one
//! that it is known to have stored, which means that the drive was rolled back.

pub(crate) mod commands;
mod methods;
pub(crate) mod queries;

use std::collections::BTreeMap;

use holdfast_types::DriveId;
use holdfast_types::mark::Epoch;
use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use crate::recovery::restore_points::Hold;

/// Whether the drives belong to this database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// The drives belong to this database.
    Held,
    /// This database was restored or rolled back. It gets the drives unless another database is
    /// using them.
    Waiting,
    /// An operator has assigned the drives to this database, even if another database is using
    /// them.
    Forced,
    /// The drives belong to another database. No process serves from this one.
    Refused,
}

/// The database's epoch and its records of all drives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarkRecords {
    /// The epoch.
    pub epoch: Epoch,
    /// Whether the drives belong to this database.
    pub claim: Claim,
    /// See [`crate::Metadata::reconcile_pending`].
    pub reconcile_pending_since_ms: Option<u64>,
    /// Why S3 requests are refused, if they are.
    pub hold: Option<Hold>,
    /// The drives that were ever marked.
    pub drives: BTreeMap<DriveId, MarkRecord>,
}

/// The database's record of one drive's mark. It is all zeros if the drive was never marked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MarkRecord {
    /// The last counter issued. A drive with a higher counter shows that the database was rolled
    /// back.
    pub issued: u64,
    /// The last counter known to be durable on the drive. A drive with a lower counter was itself
    /// rolled back.
    pub acknowledged: u64,
    /// When the last counter was issued.
    pub issued_ms: u64,
    /// When the drive was found to be behind. Cleared once its files have been compared with the
    /// metadata, or the drive was removed.
    pub behind_since_ms: Option<u64>,
}

/// A request for a drive's next counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkRequest {
    /// The drive.
    pub drive: DriveId,
    /// The database's record of the drive, read *before* the mark on the drive was read. The
    /// request is refused if the record has changed since.
    pub record: MarkRecord,
    /// The counter on the drive; 0 if it has none.
    pub counter: u64,
}

impl MarkRecords {
    /// The record of a drive.
    pub fn of(&self, drive: DriveId) -> MarkRecord {
        self.drives.get(&drive).copied().unwrap_or_default()
    }

    /// The drives that are behind, and since when.
    pub fn behind(&self) -> impl Iterator<Item = (DriveId, u64)> {
        let drives = self.drives.iter();
        drives.filter_map(|(drive, record)| Some((*drive, record.behind_since_ms?)))
    }
}

impl MarkRequest {
    /// Returns whether the drive's counter is lower than the one that it acknowledged.
    pub fn is_behind(&self) -> bool {
        self.counter < self.record.acknowledged && !mutant::active(Mutant::IgnoreDriveRollback)
    }

    /// The counter that the request issues.
    pub fn next_counter(&self) -> u64 {
        self.counter.max(self.record.issued).saturating_add(1)
    }
}

/// The name of the row in `meta` that stores the epoch's id and the claim. The epoch's number is in
/// the row `cluster_epoch`.
pub(crate) const EPOCH_ROW: &str = "drive_epoch";

impl Claim {
    const fn name(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Waiting => "waiting",
            Self::Forced => "forced",
            Self::Refused => "refused",
        }
    }

    /// The value of [`EPOCH_ROW`].
    pub(crate) fn row(self, id: Uuid) -> String {
        format!("{} {}", id.simple(), self.name())
    }

    pub(crate) fn parse_row(row: &str) -> Option<(Uuid, Self)> {
        let (id, name) = row.split_once(' ')?;
        let mut all = [Self::Held, Self::Waiting, Self::Forced, Self::Refused].into_iter();
        Some((id.parse().ok()?, all.find(|claim| claim.name() == name)?))
    }
}
