//! Compares a database with its journal on the drives: which of the two is ahead, and whether one
//! continues the other's history.
//!
//! SQLite commits commands in *groups*. Each group has a number, a random id (its *mark*) and one
//! journal record. Each record also has the mark of the previous group, so the records form a
//! history. The database also counts how often a server has started on it, and the journal records
//! that count (see `terms`). A database with a lower count than the journal's is an old copy. The
//! *epoch* rises each time the metadata is restored or moved to another database. A `Survey` is the
//! summary of the journal files on all available drives.

use std::collections::{HashMap, HashSet};

use uuid::Uuid;

use super::Position;
use super::survey::Survey;
use super::terms::start_of;

/// The relation of a database to a journal of the same epoch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lineage {
    /// The database has every group that is on the drives.
    Current,
    /// The drives have further records that continue the database's history. These are their marks,
    /// in order.
    Behind(Vec<Uuid>),
    /// The drives are at this position, which does not continue the database's history.
    Diverged(Position),
}

impl Survey {
    /// Compares the journal with a database at position `database_position` that was started
    /// `starts` times (0 if starts were not counted).
    ///
    /// Records of earlier groups do not contradict the database, even if they were written in a
    /// later term (a period with one set of journal drives). They come from drives that were
    /// offline.
    pub(super) fn lineage(&self, database_position: &Position, starts: u64) -> Lineage {
        let descendants = self.descendants_of(database_position.mark);
        let ends = self.ends().into_iter().filter(|(_, end)| {
            end.epoch == database_position.epoch
                && (end.group >= database_position.group || descendants.contains(&end.mark))
        });
        match ends.max_by_key(|(position_order, _)| *position_order) {
            Some((_, newest)) if newest.mark == database_position.mark => Lineage::Current,
            Some((_, newest)) => match self.marks_between(database_position.mark, newest.mark) {
                Some(marks) => Lineage::Behind(marks),
                None => Lineage::Diverged(newest),
            },
            // The drives record more server starts than this database has counted. So a server has
            // since run on another database, which was rebuilt from the journal.
            None if starts > 0 && start_of(self.newest_term(database_position.epoch)) > starts => {
                self.end().map_or(Lineage::Current, Lineage::Diverged)
            }
            None => Lineage::Current,
        }
    }

    /// Returns whether the database may be an old copy although no available record shows it. That
    /// is the case if the drives record a server start that the database has not counted, and the
    /// drives that would hold the commits since that start are missing.
    pub(super) fn may_miss_later_start(&self, epoch: u64, starts: u64) -> bool {
        let notice = self.newest_notice().filter(|it| it.epoch == epoch);
        starts > 0
            && notice.is_some_and(|it| start_of(it.term) > starts)
            && self.prove_newest().is_err()
    }

    /// Returns the marks of all records that descend from `mark`, directly or indirectly.
    fn descendants_of(&self, mark: Uuid) -> HashSet<Uuid> {
        let mut children: HashMap<Uuid, Vec<Uuid>> = HashMap::new();
        for (mark, parent) in self.links() {
            children.entry(parent).or_default().push(mark);
        }
        let (mut found, mut pending) = (HashSet::new(), vec![mark]);
        while let Some(mark) = pending.pop() {
            for mark in children.remove(&mark).into_iter().flatten() {
                found.insert(mark);
                pending.push(mark);
            }
        }
        found
    }

    /// Returns the marks of the records that lead from `from` to `to`, in order. Returns `None` if
    /// `from` is not an ancestor of `to`, or a record is missing.
    fn marks_between(&self, from: Uuid, to: Uuid) -> Option<Vec<Uuid>> {
        let mut marks = Vec::new();
        let mut mark = to;
        while mark != from {
            marks.push(mark);
            mark = self.before(mark)?;
        }
        marks.reverse();
        Some(marks)
    }
}
