//! Adjusts the journal's number of holders and its quorum to the drives and the layouts. See
//! [`crate::recovery::journal::quorum`].
//!
//! The *holders* are the drives that store the journal. A *term* is a period with one set of
//! holders, and a *notice* is the file that announces a term on each drive. The quorum's *members*
//! are the drives of which enough must have that notice before a commit.
//!
//! A quorum changes only while the old quorum is met, and only to a quorum that is also met. A
//! member that is merely offline stays in it. If too few members are online, commits stop until
//! some return or the operator declares some lost. Lost members do not count, and the next quorum
//! leaves them out.

use std::collections::BTreeSet;

use holdfast_types::DriveId;

use super::JournalManager;
use crate::recovery::journal::quorum::{JournalSize, Quorum, Quorums};

impl JournalManager {
    pub(crate) fn resize(&mut self, size: JournalSize) {
        self.config.size = size;
    }

    /// Records the operator's declaration that `drive` will not return. It is ignored while the
    /// journal can commit, because it is needed only when too few members are online.
    pub(crate) fn declare_lost(&mut self, drive: DriveId) {
        if self.check_ready().is_err() {
            self.lost.insert(drive);
        }
    }

    /// Reloads the list of drives. Members that are missing from the list were removed.
    pub(super) fn refresh_file_stores(&mut self) {
        self.file_stores = (self.config.file_stores)();
        let (registered, mut working) = (self.registered(), self.writable());
        // A lost drive counts again once it works. Being writable does not prove that: a full or
        // hung drive appears writable, but fails to store the term's notice.
        working.retain(|it| self.postponed.is_some() || self.notified_drives.contains(it));
        let members = self.quorums.all().flat_map(|it| &it.drives);
        let removed = members.filter(|it| !registered.contains(it));
        self.lost.extend(removed);
        self.lost.retain(|it| !working.contains(it));
    }

    pub(super) fn registered(&self) -> BTreeSet<DriveId> {
        self.file_stores
            .iter()
            .map(|file_store| file_store.drive())
            .collect()
    }

    pub(super) fn writable(&self) -> BTreeSet<DriveId> {
        let writable = self
            .file_stores
            .iter()
            .filter(|file_store| file_store.is_writable());
        writable.map(|file_store| file_store.drive()).collect()
    }

    /// Returns the members that lack the term's notice and were not declared lost. See
    /// [`crate::recovery::journal::JournalStatus::missing`].
    pub(super) fn missing(&self) -> Vec<DriveId> {
        let not_notified = self
            .file_stores
            .iter()
            .filter(|it| !self.notified_drives.contains(&it.drive()));
        let failed = not_notified
            .filter(|it| self.postponed.is_none() || !it.is_writable())
            .map(|it| it.drive());
        failed
            .filter(|it| self.quorums.has(*it) && !self.lost.contains(it))
            .collect()
    }

    /// Whether `drive` may be a member and a holder.
    pub(super) fn is_eligible(&self, drive: DriveId) -> bool {
        let size = &self.config.size;
        let has_left_quorum = size.draining.contains(&drive) && !self.quorums.has(drive);
        !has_left_quorum && !size.removed.contains(&drive) && !self.lost.contains(&drive)
    }

    /// Returns the number of holders in a healthy journal.
    pub(super) fn holders_wanted(&self) -> usize {
        let eligible = self
            .file_stores
            .iter()
            .filter(|it| self.is_eligible(it.drive()));
        eligible.count().clamp(1, self.config.size.may_lose + 1)
    }

    /// Returns the minimum number of holders for a commit.
    pub(super) fn holders_needed(&self) -> usize {
        let needed = self.quorums.all().map(|it| it.holders).max().unwrap_or(1);
        let needed = needed.min(self.holders_wanted());
        if self.lost.is_empty() {
            return needed;
        }
        // A replacement drive gets its image before the first commit. If there is no replacement,
        // the remaining drives must suffice.
        let mut usable = self.writable();
        usable.retain(|it| self.is_eligible(*it));
        needed.min(usable.len()).max(1)
    }

    /// Checks whether a term may commit when the `notified` drives have its notice.
    pub(super) fn check_quorum(&self, notified: &BTreeSet<DriveId>) -> Result<(), String> {
        self.check_quorums(notified, &self.lost, false)
    }

    /// Checks whether a process may begin its first term on the `writable` drives. This needs a
    /// majority of the members. Exactly half is enough only if the operator has chosen that half,
    /// by declaring another member lost.
    pub(super) fn check_start_quorum(&self, writable: &BTreeSet<DriveId>) -> Result<(), String> {
        let has_declared_loss = self.lost.iter().any(|it| self.quorums.has(*it));
        self.check_quorums(writable, &self.lost, !has_declared_loss)
    }

    /// Returns the online members without which a restarted server could not accept writes. See
    /// [`crate::recovery::journal::JournalStatus::indispensable`].
    pub(super) fn indispensable(&self) -> Vec<DriveId> {
        let online = &self.notified_drives & &self.writable();
        // This runs at each commit, so the common case is decided first.
        if online.len() * 2 > self.file_stores.len() + 1 {
            return Vec::new();
        }
        let is_needed = |drive: &DriveId| {
            let removed = BTreeSet::from([*drive]);
            let (notified, lost) = (&online - &removed, &self.lost | &removed);
            self.quorums.has(*drive) && self.check_quorums(&notified, &lost, true).is_err()
        };
        online.iter().copied().filter(is_needed).collect()
    }

    /// Returns whether a new process could begin a term on the drives that have the current term's
    /// notice.
    pub(super) fn survives_restart(&self) -> bool {
        self.check_start_quorum(&self.notified_drives).is_ok()
    }

    fn check_quorums(
        &self,
        notified: &BTreeSet<DriveId>,
        lost: &BTreeSet<DriveId>,
        needs_majority: bool,
    ) -> Result<(), String> {
        let mut notified = notified.clone();
        notified.retain(|it| self.quorums.has(*it) || self.is_eligible(*it));
        (self.quorums.all()).try_for_each(|it| it.check(&notified, lost, needs_majority))
    }

    /// Releases holders that are not eligible or not needed. Returns whether there were any.
    pub(super) fn release_surplus(&mut self) -> bool {
        let mut retained_holders: Vec<DriveId> = self.segments.keys().copied().collect();
        retained_holders.retain(|it| self.is_eligible(*it));
        retained_holders.sort_by_key(|it| self.config.size.draining.contains(it));
        retained_holders.truncate(self.holders_wanted());
        let has_surplus =
            !retained_holders.is_empty() && retained_holders.len() < self.segments.len();
        if has_surplus {
            self.segments
                .retain(|drive, _| retained_holders.contains(drive));
        }
        has_surplus
    }

    /// Returns the next step towards the quorum that the store should have. The first step adds the
    /// new quorum beside the old one, and the second removes the old one. The caller commits the
    /// result, and then calls [`JournalManager::adopt`].
    pub(crate) fn next_quorums(&self) -> Option<Quorums> {
        self.check_ready().ok()?;
        let Quorums {
            epoch,
            current,
            previous,
        } = self.quorums.clone();
        let (current, previous) = match previous {
            Some(_) => (current, None),
            None => (
                self.reachable_quorum().filter(|it| *it != current)?,
                Some(current),
            ),
        };
        Some(Quorums {
            epoch,
            current,
            previous,
        })
    }

    /// Returns the quorum that the store should have, with its numbers lowered to what the online
    /// drives can meet. Returns `None` if fewer than half of its members are online.
    fn reachable_quorum(&self) -> Option<Quorum> {
        let remains_member =
            |it: &DriveId| self.quorums.has(*it) && !self.config.size.draining.contains(it);
        // The change begins a new term, whose notice only these drives will get.
        let online = &self.notified_drives & &self.writable();
        let mut members = self.registered();
        members.retain(|it| self.is_eligible(*it) && (online.contains(it) || remains_member(it)));
        // An operator may unplug a drained drive before removing it. So a draining drive leaves the
        // quorum as soon as two conditions hold: it is no longer a holder, and a majority of the
        // other members is online. A restart needs that majority.
        let mut remaining_members = members.clone();
        remaining_members
            .retain(|it| !self.config.size.draining.contains(it) || self.segments.contains_key(it));
        if remaining_members.intersection(&online).count() * 2 > remaining_members.len() {
            members = remaining_members;
        }
        let notified = members.intersection(&online).count();
        let wanted = self.config.size.quorum(members);
        (notified > 0 && notified * 2 >= wanted.drives.len()).then(|| Quorum {
            notices: wanted.notices.min(notified),
            holders: wanted.holders.min(self.holders().len()),
            drives: wanted.drives,
        })
    }

    /// Switches to `quorums`, which the database has committed.
    pub(crate) async fn adopt(&mut self, quorums: Quorums) {
        let is_new = quorums.current != self.quorums.current;
        self.lost.retain(|it| quorums.has(*it));
        self.quorums = quorums;
        if is_new {
            let Quorum {
                drives, notices, ..
            } = &self.quorums.current;
            tracing::info!(
                drives = drives.len(),
                needed = notices,
                "changed the quorum of the metadata journal"
            );
            self.new_term().await;
        }
        self.publish_status();
    }

    /// Returns whether the journal has reached its wanted size: `Ok(false)` while drives are still
    /// joining or the quorum is still changing, and `Err` if nothing can be committed.
    pub(crate) fn is_resized(&self) -> Result<bool, String> {
        if self
            .segments
            .values()
            .any(|open_segment| !open_segment.has_image)
        {
            return Ok(false);
        }
        self.check_ready()?;
        let can_grow =
            self.segments.len() < self.holders_wanted() && self.candidates().next().is_some();
        Ok(!can_grow && self.next_quorums().is_none())
    }
}
