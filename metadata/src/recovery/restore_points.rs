//! Restore points: states that PostgreSQL has lost but that the journal on the drives still has.
//!
//! The database can lose rows through a rollback (such as a failover to a lagging standby), a
//! restore of an older backup, a truncated table, or a change that bypassed the journal. A recovery
//! drill, which replays the journal and compares it with the database, detects the last kind. This
//! module calls any such loss a *break*. The journal is a series of files (segments), and a restore
//! point identifies the last segment before the break.
//!
//! A new point is *open*: the operator has yet to choose between its state and the database. After
//! that choice, the point is kept until it expires or the operator releases it. While a point is
//! open or kept, its journal files are retained and no object data is deleted.
//!
//! The database may be rolled back again and lose its record of the point. So the drives also
//! record each point, and the newer record wins. See
//! `docs/internals/adr/0028-a-journal-of-postgresql.md` for the reasons.
//!
//! The *epoch* is a number that rises with each restore or rollback. The database then writes its
//! new epoch to the drives.

pub(crate) mod ledger;
mod methods;
pub(crate) mod rows;
#[cfg(test)]
mod tests;

use holdfast_types::mark::Epoch;
use serde::{Deserialize, Serialize};

use crate::cluster::marks::Claim;
use crate::recovery::row_journal::{SegmentId, rfc3339};

/// The prefix of a point's file name: a magic number and the version. Storage nodes accept only
/// hexadecimal names.
const FILE_PREFIX: &str = "ffff-1-";

/// The last state of the metadata before the database lost rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    /// When the break was noticed, in seconds since 1970. It identifies the point.
    pub(crate) break_seconds: u64,
    /// How the database lost the state.
    pub cause: Cause,
    /// The last journal segment before the break. The point's state is the newest one that any
    /// region's journal can rebuild without going past this segment.
    pub last: SegmentId,
    /// The state contains everything that was committed before this time.
    pub taken_ms: u64,
    /// Whether the operator has yet to choose between this state and the database. An open point
    /// does not expire.
    pub is_open: bool,
    /// When the point expires, unless it is open.
    pub expires_ms: u64,
    /// When this record was last changed. Of several records of one point, the latest wins.
    pub(crate) changed_ms: u64,
}

/// How the database lost a state. The numbers are part of the file names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The database was rolled back by up to five minutes, as after a failover to a lagging
    /// standby.
    Rollback = 1,
    /// The database was rolled back further, as after loading a dump.
    OldDatabase = 2,
    /// An operator chose another state with `restore` or `take-over`.
    Replaced = 3,
    /// A table was truncated.
    Truncated = 4,
    /// A drill found rows that were removed or changed without the journal's triggers.
    Drill = 5,
}

/// A database that is about to begin a new epoch and write it to the drives.
#[derive(Debug, Clone, Copy)]
pub struct NewEpoch {
    /// Its current epoch.
    pub epoch: Epoch,
    /// Whether the drives already belong to this database, or it is still waiting to take them over
    /// after a restore or rollback.
    pub claim: Claim,
    /// The number of the new epoch.
    pub number: u64,
    /// Whether the database was rolled back without a `restore` or `take-over`.
    pub is_rollback: bool,
    /// The approximate time of the database's state. The database regularly writes a counter to
    /// each drive to detect rollbacks, and this is when it last did so.
    pub marked_ms: u64,
}

/// A `TRUNCATE` of a table. The journal's writer finds it in `journal_queue`, the table in which
/// triggers collect the changes for the journal.
#[derive(Debug, Clone)]
pub(crate) struct Truncation {
    pub(crate) table: String,
    /// The start of its transaction, which is the same for all regions.
    pub(crate) began_ms: u64,
    /// The last segment before the truncation.
    pub(crate) last: SegmentId,
}

/// Why S3 requests are refused although the database is reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    /// The database has never had a drive, and no used drives have been seen. Listings and object
    /// requests are refused. The database may be replacing a lost one, and a mirroring client that
    /// gets an empty listing erases its own copy. A new cluster's buckets can still be set up.
    NoDrives,
    /// The database has never had a drive, but a storage node has drives that were already used. So
    /// the database is probably the empty replacement of a lost one. All requests are refused.
    Empty,
    /// Writes are refused, because they would be lost if the operator returns to the newer state on
    /// the drives.
    Outdated,
    /// All requests are refused, because the leader was an asynchronous standby and any object may
    /// be missing or outdated.
    Promoted,
}

impl Hold {
    /// Returns an explanation for clients and operators.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::NoDrives | Self::Empty => {
                "the database has no storage nodes with drives, because the cluster is new or its database was lost"
            }
            Self::Outdated => {
                "the database is older than the drives, and an operator must choose between them"
            }
            Self::Promoted => {
                "PostgreSQL's leader was an asynchronous standby, and may lack acknowledged writes"
            }
        }
    }
}

impl Cause {
    /// Returns a clause that describes the cause in messages.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Rollback => "the database was rolled back",
            Self::OldDatabase => "the database was rolled back by over five minutes",
            Self::Replaced => "the database was replaced by a restore or take-over",
            Self::Truncated => "a table was truncated",
            Self::Drill => "a drill found rows that the database lacks",
        }
    }

    /// Whether the database began a new epoch with this break. If so, every segment of the former
    /// epoch belongs to the lost state.
    const fn ends_epoch(self) -> bool {
        matches!(self, Self::Rollback | Self::OldDatabase | Self::Replaced)
    }

    /// Whether the operator must pass `--discard NAME` to continue with the database and give up
    /// the point's state. This is required if the loss may be large and was probably not intended.
    pub const fn needs_explicit_discard(self) -> bool {
        matches!(self, Self::OldDatabase | Self::Truncated | Self::Drill)
    }
}

impl RestorePoint {
    /// Returns a name such as `before-20270102-083501`, with the time of the break in UTC.
    pub fn name(&self) -> String {
        let time = rfc3339(self.break_seconds.saturating_mul(1000));
        format!(
            "before-{}",
            time.replace(['-', ':', 'Z'], "").replace('T', "-")
        )
    }

    /// Returns the last segment that a recovery may use. If the break began a new epoch, that is
    /// the end of the former epoch and not `last`. The journal may have continued after `last` on
    /// drives that were added later, which the old database does not know.
    pub const fn end(&self) -> SegmentId {
        match self.cause.ends_epoch() {
            true => SegmentId {
                epoch: self.last.epoch,
                stamp: u64::MAX,
                random: u64::MAX,
            },
            false => self.last,
        }
    }

    /// Whether the point has neither expired nor been released.
    pub const fn is_kept(&self, now_ms: u64) -> bool {
        self.is_open || self.expires_ms > now_ms
    }

    /// Returns the name of the empty file that records the point in the journal's folder.
    pub fn file_name(&self) -> String {
        let fields = [
            self.break_seconds,
            self.changed_ms,
            self.cause as u64,
            self.last.epoch,
            self.last.stamp,
            self.last.random,
            self.taken_ms,
            self.is_open.into(),
            self.expires_ms,
        ];
        FILE_PREFIX.to_owned() + &fields.map(|it| format!("{it:x}")).join("-")
    }

    pub(crate) fn parse_file_name(name: &str) -> Option<Self> {
        let fields = name.strip_prefix(FILE_PREFIX)?.split('-');
        let mut fields = fields.map(|it| u64::from_str_radix(it, 16).ok());
        let mut next = || fields.next().flatten();
        let point = Self {
            break_seconds: next()?,
            changed_ms: next()?,
            cause: match next()? {
                1 => Cause::Rollback,
                2 => Cause::OldDatabase,
                3 => Cause::Replaced,
                4 => Cause::Truncated,
                5 => Cause::Drill,
                _ => return None,
            },
            last: SegmentId {
                epoch: next()?,
                stamp: next()?,
                random: next()?,
            },
            taken_ms: next()?,
            is_open: next()? == 1,
            expires_ms: next()?,
        };
        (point.file_name() == name).then_some(point)
    }
}

/// Returns the newest record of each point, oldest point first.
pub(crate) fn newest_records(records: impl Iterator<Item = RestorePoint>) -> Vec<RestorePoint> {
    let mut points = Vec::from_iter(records);
    points.sort_by_key(|it| (it.break_seconds, std::cmp::Reverse(it.changed_ms)));
    points.dedup_by_key(|it| it.break_seconds);
    points
}
