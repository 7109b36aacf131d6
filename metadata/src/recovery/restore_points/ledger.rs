//! The rules that create, update and expire restore points. They do not access the database.
//!
//! A *restore point* is a state that PostgreSQL has lost, for example by a rollback, but that the
//! journal on the drives still has. The event that lost it is a *break*. A point is *open* until
//! the operator chooses between it and the database, and *kept* until it expires or is released. A
//! *segment* is one increment of the journal, and the *epoch* rises with each restore or rollback.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Cause, RestorePoint, Truncation, newest_records};
use crate::error::{MetadataError, Result};
use crate::recovery::row_journal::{SegmentId, Survey, rfc3339};

pub(super) const DAY_MS: u64 = 24 * 3_600_000;
/// How long a point is kept after the operator's choice. A job that runs weekly may be the first to
/// notice the missing data, and eight days leave one day to recover it.
const RETENTION_MS: u64 = 8 * DAY_MS;
/// An ended point is remembered this long, so that an older record on a returning drive does not
/// revive it.
const ENDED_POINT_RETENTION_MS: u64 = 90 * DAY_MS;
/// Maximum lag of a standby. A database that is further behind counts as an old database.
const MAX_LAG_MS: u64 = 5 * 60_000;
/// Two states whose times differ by less than this count as the same state. Each region has its own
/// journal, and their last segments are written at slightly different times.
const SAME_STATE_MS: u64 = 5000;

/// The database's record of all points.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ledger {
    /// The points, oldest first, including those that have ended.
    pub(crate) points: Vec<RestorePoint>,
    pub(super) last_break: Option<Break>,
    /// Each region whose drives can't recover a kept point, with that point's name.
    pub(crate) incomplete: BTreeSet<(String, String)>,
    /// Whether deletions are stopped until the operator runs `reconcile --confirm`.
    #[serde(skip)]
    pub(super) is_pending: bool,
    /// The time against which points expire. After the clock has jumped forward, this time stands
    /// still until the new clock is trusted.
    #[serde(skip)]
    pub(super) now_ms: u64,
    /// How far the real clock is ahead of `now_ms`. New expiry times include it, because after
    /// loading an old dump, `now_ms` may stand still for days.
    #[serde(skip)]
    pub(super) lead_ms: u64,
}

/// The state of the database when it last began a new epoch, after a rollback or restore. It is
/// compared with the journal on the drives to find a state that the database has lost. The
/// comparison is repeated, because the drives with that state may be offline at first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Break {
    /// The random id of the database's epoch when it recorded this break. A repeated attempt with
    /// the same id is the same break.
    pub(super) claimant: Uuid,
    /// When the break was noticed, in seconds since 1970.
    pub(super) seconds: u64,
    pub(super) new_epoch: u64,
    pub(super) is_rollback: bool,
    /// The time of the database's state.
    pub(super) state_ms: u64,
    /// The last segment of each region's journal, as the database had recorded it.
    pub(super) heads: Vec<SegmentId>,
}

/// The information on restore points that was found on some drives.
#[derive(Debug, Clone, Default)]
pub(crate) struct DriveEvidence {
    pub(super) points: Vec<RestorePoint>,
    /// The point of the last break, if the drives have a state that the database lacks.
    lost: Option<RestorePoint>,
}

impl Ledger {
    /// Collects the points recorded on the drives, and derives a point for the last break if the
    /// drives have a newer state than the database had.
    pub(crate) fn evidence(&self, survey: &Survey) -> DriveEvidence {
        let lost = self.last_break.as_ref().and_then(|last_break| {
            let (last, taken_ms) =
                survey.lost_state(last_break.new_epoch, last_break.state_ms, &last_break.heads)?;
            let cause = match last_break.is_rollback {
                true if taken_ms - last_break.state_ms > MAX_LAG_MS => Cause::OldDatabase,
                true => Cause::Rollback,
                false => Cause::Replaced,
            };
            Some(self.new_point(last_break.seconds, cause, last, taken_ms))
        });
        DriveEvidence {
            points: survey.restore_points(),
            lost,
        }
    }

    /// Merges the evidence from the drives and updates the points for the current time.
    pub(crate) fn update(&mut self, evidence: &DriveEvidence) {
        let now_ms = self.now_ms;
        self.points = newest_records(self.points.iter().chain(&evidence.points).copied());
        if let Some(lost) = evidence.lost {
            match self
                .points
                .iter_mut()
                .find(|it| it.break_seconds == lost.break_seconds)
            {
                None => self.points.push(lost),
                Some(known) if known.last < lost.last && known.is_kept(now_ms) => {
                    (known.last, known.taken_ms, known.cause) =
                        (lost.last, lost.taken_ms, lost.cause);
                    known.keep_until(known.expires_ms, now_ms);
                }
                Some(_) => {}
            }
        }
        for point in self.points.iter_mut().filter(|it| it.is_open) {
            if !self.is_pending
                || self
                    .last_break
                    .as_ref()
                    .is_some_and(|it| it.restores(point))
            {
                point.is_open = false;
                point.keep_until(
                    point.expires_ms.max(now_ms + self.lead_ms + RETENTION_MS),
                    now_ms,
                );
            }
        }
        self.points
            .retain(|it| it.is_kept(now_ms.saturating_sub(ENDED_POINT_RETENTION_MS)));
        self.last_break
            .take_if(|it| !self.is_pending && it.seconds * 1000 + RETENTION_MS < now_ms);
    }

    /// Adds a point for a truncation, and returns whether it is new. Every region reports the same
    /// truncation.
    pub(super) fn add_truncation(&mut self, truncation: &Truncation) -> bool {
        let (seconds, last) = (truncation.began_ms / 1000, truncation.last);
        let is_new = self.points.iter().all(|it| it.break_seconds != seconds);
        if is_new {
            self.points
                .push(self.new_point(seconds, Cause::Truncated, last, last.stamp));
        }
        is_new
    }

    /// Adds a point after a drill (a comparison of the journal with the database) has found lost
    /// rows. The point keeps the journal up to the segment `head`. Returns false if an earlier
    /// drill's point is still open.
    pub(super) fn add_drill(&mut self, head: SegmentId) -> bool {
        let is_new = !self
            .points
            .iter()
            .any(|it| it.is_open && it.cause == Cause::Drill);
        if is_new {
            self.points.push(self.new_point(
                self.next_break_seconds(),
                Cause::Drill,
                head,
                head.stamp,
            ));
        }
        is_new
    }

    /// Returns the time that identifies a new break: the current time in seconds, raised if
    /// necessary above that of every existing point.
    pub(super) fn next_break_seconds(&self) -> u64 {
        let after_points = self.points.iter().map(|it| it.break_seconds + 1);
        after_points.fold((self.now_ms + self.lead_ms) / 1000, u64::max)
    }

    /// Records the operator's choice of the database over all open points, and returns those
    /// points. `discarded_names` must list each open point whose loss may be large.
    pub(super) fn confirm(&mut self, discarded_names: &[String]) -> Result<Vec<RestorePoint>> {
        let open = Vec::from_iter(self.points.iter().copied().filter(|it| it.is_open));
        if let Some(unknown) = discarded_names
            .iter()
            .find(|name| self.points.iter().all(|it| it.name() != **name))
        {
            return Err(MetadataError::conflict(format!(
                "there is no restore point {unknown}: `holdfast admin metadata restore-point list` shows their names"
            )));
        }
        if let Some(point) = open
            .iter()
            .find(|it| it.cause.needs_explicit_discard() && !discarded_names.contains(&it.name()))
        {
            return Err(MetadataError::conflict(format!(
                "{}, and a confirmation discards the objects and changes that only the state of {} has. `holdfast admin \
                 metadata recover-backup --point {name} --to FILE` recovers that state. To continue without it, add \
                 `--discard {name}`",
                point.cause.text(),
                rfc3339(point.taken_ms),
                name = point.name()
            )));
        }
        self.is_pending = false;
        self.update(&DriveEvidence::default());
        Ok(open)
    }

    /// Extends a point's lifetime. Never shortens it.
    pub(super) fn extend(&mut self, name: &str, keep_ms: u64) -> Result<RestorePoint> {
        let (now_ms, point) = (self.now_ms + self.lead_ms, self.kept_point(name)?);
        point.keep_until(point.expires_ms.max(now_ms.saturating_add(keep_ms)), now_ms);
        Ok(*point)
    }

    pub(super) fn release(&mut self, name: &str) -> Result<RestorePoint> {
        let (now_ms, point) = (self.now_ms, self.kept_point(name)?);
        if point.is_open {
            return Err(MetadataError::conflict(format!(
                "restore point {name} is kept until you restore it or confirm the database: `holdfast admin status` shows both ways"
            )));
        }
        // Expire the point a day ago, so that the time has passed on every machine's clock.
        point.keep_until(now_ms.saturating_sub(DAY_MS), now_ms);
        Ok(*point)
    }

    pub(crate) fn kept(&self) -> Vec<RestorePoint> {
        self.points
            .iter()
            .copied()
            .filter(|it| it.is_kept(self.now_ms))
            .collect()
    }

    /// Whether writes must be refused, because the database was rolled back by more than
    /// `MAX_LAG_MS` and the operator has not chosen between it and the lost state. Writes resume if
    /// the last break was a `restore` or `take-over`, because running that command is also a
    /// choice.
    pub(super) fn holds_writes(&self) -> bool {
        let awaits_choice = self.last_break.as_ref().is_some_and(|it| it.is_rollback);
        awaits_choice
            && self
                .points
                .iter()
                .any(|it| it.is_open && it.cause == Cause::OldDatabase)
    }

    fn kept_point(&mut self, name: &str) -> Result<&mut RestorePoint> {
        let now_ms = self.now_ms;
        let found = self
            .points
            .iter_mut()
            .find(|it| it.is_kept(now_ms) && it.name() == name);
        found.ok_or(MetadataError::NotFound("restore point"))
    }

    const fn new_point(
        &self,
        break_seconds: u64,
        cause: Cause,
        last: SegmentId,
        taken_ms: u64,
    ) -> RestorePoint {
        RestorePoint {
            break_seconds,
            cause,
            last,
            taken_ms,
            is_open: true,
            expires_ms: self.now_ms + self.lead_ms + RETENTION_MS,
            changed_ms: self.now_ms,
        }
    }
}

impl Break {
    /// Whether this break is a restore to the state of the earlier `point`.
    const fn restores(&self, point: &RestorePoint) -> bool {
        // If the point's break ended an epoch, the point's state may extend past `taken_ms`, up to
        // the break. See `RestorePoint::end`.
        let is_before_break =
            point.cause.ends_epoch() && self.state_ms / 1000 < point.break_seconds;
        !self.is_rollback
            && point.break_seconds < self.seconds
            && (self.state_ms <= point.taken_ms || is_before_break)
            && point.taken_ms.saturating_sub(self.state_ms) < SAME_STATE_MS
    }
}

impl RestorePoint {
    fn keep_until(&mut self, expires_ms: u64, now_ms: u64) {
        self.expires_ms = expires_ms;
        self.changed_ms = now_ms.max(self.changed_ms.saturating_add(1));
    }
}
