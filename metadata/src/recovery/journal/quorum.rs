//! How many drives hold the journal, and how many a commit needs.
//!
//! The *holders* are the drives that store the journal. A *term* is a period with one set of
//! holders, and a *notice* is the file that announces a term on each drive. The *members* are the
//! drives that count towards the quorum.
//!
//! A term commits only when at least half of the members have its notice. A starting server needs
//! more than half of the members, so at least one of its drives has the newest notice. It therefore
//! learns of the newest term even if its database is missing or an old copy, and two halves of the
//! drives never both commit.
//!
//! A notice lists the members and a number, `needed`. It guarantees that every later term reaches
//! that many members before it commits. Notices of release 0.22 and earlier may guarantee fewer
//! than half.
//!
//! A change of the quorum must not break that guarantee, so it uses joint consensus (Ongaro and
//! Ousterhout, "In Search of an Understandable Consensus Algorithm", section 6). One commit records
//! both the old and the new quorum in the database. Only then do notices name the new quorum, and
//! each term must meet both. A second commit removes the old quorum. After a crash at any point,
//! the database therefore still enforces the guarantee of every notice that may be the newest on
//! some drive.

use std::collections::BTreeSet;

use holdfast_macros::boxed;
use holdfast_types::{DriveId, Layout};
use serde::{Deserialize, Serialize};
use sqlx::SqliteConnection;

use super::notice::Notice;
use crate::cluster::marks;
use crate::engine::apply::{Apply, json};
use crate::sql::Tx;

/// The journal's size as required by the policies, the stored data and the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalSize {
    /// The store's default erasure layout. No other layout affects the quorum. A quorum sized for a
    /// stronger layout would stop all writes when it is not met, even writes of objects that need
    /// fewer drives.
    pub layout: Layout,
    /// The largest number of lost drives that any layout survives. The journal is kept on `may_lose
    /// + 1` drives.
    pub may_lose: usize,
    /// Drives that are being emptied. If such a drive goes offline, it leaves the quorum
    /// permanently.
    pub draining: BTreeSet<DriveId>,
    /// Drives that were removed, and may still be open.
    pub removed: BTreeSet<DriveId>,
}

impl JournalSize {
    /// Returns the size for a store that has only this layout.
    pub fn of(layout: Layout) -> Self {
        Self {
            layout,
            may_lose: layout.m().into(),
            draining: BTreeSet::new(),
            removed: BTreeSet::new(),
        }
    }

    /// How many of `count` drives a commit needs.
    pub fn drives_to_commit(&self, count: usize) -> usize {
        let by_layout = (self.layout.m() + 1).min(self.layout.write_quorum());
        count.min(by_layout.into()).max(count.div_ceil(2)).max(1)
    }

    /// How many of `count` drives a starting server needs before it accepts writes.
    pub fn drives_to_start(&self, count: usize) -> usize {
        self.drives_to_commit(count).max(count / 2 + 1)
    }

    /// The quorum of these drives when all are online.
    pub(super) fn quorum(&self, drives: BTreeSet<DriveId>) -> Quorum {
        let (m, count) = (usize::from(self.layout.m()), drives.len());
        Quorum {
            notices: self.drives_to_commit(count),
            holders: (1 + m.div_ceil(2)).min(count).max(1),
            drives,
        }
    }

    /// Returns the quorum for a database that has recorded none: the quorum of its newest notice,
    /// limited to the drives that are still `registered`.
    pub(super) fn inherited(
        &self,
        registered: BTreeSet<DriveId>,
        notice: Option<&Notice>,
    ) -> Quorum {
        let listed = notice.iter().flat_map(|it| &it.drives).copied();
        let remaining_members: BTreeSet<DriveId> =
            listed.filter(|it| registered.contains(it)).collect();
        let Some(notice) = notice.filter(|_| !remaining_members.is_empty()) else {
            return self.quorum(registered);
        };
        let (notices, wanted) = (
            notice.needed.clamp(1, remaining_members.len()),
            self.quorum(remaining_members),
        );
        Quorum {
            notices,
            holders: wanted.holders.min(notices),
            drives: wanted.drives,
        }
    }
}

/// The drives that a commit needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Quorum {
    /// The members, online or not.
    pub(super) drives: BTreeSet<DriveId>,
    /// The number of members that must have the term's notice.
    pub(super) notices: usize,
    /// The number of drives that must have each record.
    pub(super) holders: usize,
}

impl Quorum {
    /// Checks whether the `notified` drives may commit. With `needs_majority`, half of the members
    /// are not enough.
    ///
    /// A `lost` member can't commit elsewhere, so it is not counted. A notified drive that is not a
    /// member yet may replace a lost member in the count.
    pub(super) fn check(
        &self,
        notified: &BTreeSet<DriveId>,
        lost: &BTreeSet<DriveId>,
        needs_majority: bool,
    ) -> Result<(), String> {
        let notified_members = self.drives.intersection(notified).count();
        let lost = (&self.drives - notified).intersection(lost).count();
        let replacements = notified.difference(&self.drives).count().min(lost);
        let members = self.drives.len() - lost + replacements;
        let required_share = (members + usize::from(needs_majority)).div_ceil(2);
        let needed = (required_share.saturating_sub(replacements))
            .max(self.notices.saturating_sub(lost))
            .max(1);
        if notified_members >= needed {
            return Ok(());
        }
        Err(format!(
            "the metadata journal needs {needed} of its {} drives, but can write to {notified_members}",
            self.drives.len()
        ))
    }
}

/// The row `journal_quorum` of `meta`, and the command that writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Quorums {
    /// The epoch of these quorums. A restored or migrated database begins a new journal, and
    /// ignores a row from another epoch.
    pub(super) epoch: u64,
    /// The quorum that notices name.
    pub(super) current: Quorum,
    /// The previous quorum, until enough of its members have a notice that names the current one.
    pub(super) previous: Option<Quorum>,
}

const ROW: &str = "journal_quorum";

impl Quorums {
    pub(super) async fn read(
        connection: &mut SqliteConnection,
        epoch: u64,
    ) -> Result<Option<Self>, String> {
        let failed = |error: String| format!("can't read the journal's quorum: {error}");
        let row = sqlx::query_scalar("SELECT value FROM meta WHERE name = $1").bind(ROW);
        let text: Option<String> =
            (row.fetch_optional(connection).await).map_err(|error| failed(error.to_string()))?;
        let found = text.map(|it| serde_json::from_str::<Self>(&it)).transpose();
        let found = found.map_err(|error| failed(error.to_string()))?;
        Ok(found.filter(|it| it.epoch == epoch))
    }

    /// Each quorum that a term must meet.
    pub(super) fn all(&self) -> impl Iterator<Item = &Quorum> {
        std::iter::once(&self.current).chain(&self.previous)
    }

    pub(super) fn has(&self, drive: DriveId) -> bool {
        self.all().any(|it| it.drives.contains(&drive))
    }
}

#[boxed]
impl Apply for Quorums {
    type Outcome = ();

    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> crate::error::Result<()> {
        marks::commands::set(tx, ROW, &json(self)?).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drives(count: u8) -> BTreeSet<DriveId> {
        let numbers = 1..=count;
        numbers.map(|it| DriveId::from_bytes([it; 16])).collect()
    }

    /// The notices and holders that a commit needs.
    fn needs(count: u8, layout: &str) -> (usize, usize) {
        let quorum = JournalSize::of(layout.parse().unwrap()).quorum(drives(count));
        (quorum.notices, quorum.holders)
    }

    #[test]
    fn the_default_layout_and_the_number_of_drives_set_the_quorum() {
        assert_eq!(needs(1, "copies:1"), (1, 1));
        assert_eq!(needs(2, "copies:2"), (2, 2));
        assert_eq!(needs(3, "copies:3"), (2, 2));
        assert_eq!(needs(4, "2+2"), (3, 2));
        assert_eq!(needs(6, "3+3"), (4, 3));
        assert_eq!(needs(20, "4+2"), (10, 2));
        assert_eq!(needs(2, "4+2"), (2, 2));
    }

    #[test]
    fn the_other_drives_cannot_start_while_a_quorum_commits() {
        let layouts = ["copies:1", "copies:2", "copies:3", "2+2", "4+2", "3+3"];
        for (count, layout) in (1..=7).flat_map(|count| layouts.map(|it| (count, it))) {
            let all = drives(count);
            let quorum = JournalSize::of(layout.parse().unwrap()).quorum(all.clone());
            for (running, lost) in (0..=count).flat_map(|it| (it..=count).map(move |to| (it, to))) {
                let (running, lost) = (drives(running), &drives(lost) - &drives(running));
                let others = &(&all - &running) - &lost;
                if quorum.check(&running, &lost, false).is_ok() {
                    // The other drives' database may date from before or after the lost drives left
                    // the quorum.
                    let smaller = JournalSize::of(layout.parse().unwrap()).quorum(&all - &lost);
                    for theirs in [&quorum, &smaller] {
                        let start = theirs.check(&others, &BTreeSet::new(), true);
                        assert!(start.is_err(), "{layout}: {running:?} and {others:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn drives_to_commit_and_to_start_match_the_quorum_check() {
        let layouts = ["copies:1", "copies:2", "copies:3", "2+2", "4+2", "3+3"];
        for (count, layout) in (1..=9).flat_map(|count| layouts.map(|it| (count, it))) {
            let size = JournalSize::of(layout.parse().unwrap());
            let (quorum, none) = (size.quorum(drives(count)), BTreeSet::new());
            let min = |is_start| {
                let accepts = |it: &u8| quorum.check(&drives(*it), &none, is_start).is_ok();
                usize::from((0..=count).find(accepts).unwrap())
            };
            assert_eq!(size.drives_to_commit(count.into()), min(false));
            assert_eq!(size.drives_to_start(count.into()), min(true));
        }
    }

    #[test]
    fn the_stored_json_format_is_stable() {
        let quorums = Quorums {
            epoch: 2,
            current: JournalSize::of("copies:1".parse().unwrap()).quorum(drives(1)),
            previous: None,
        };
        let text = r#"{"epoch":2,"current":{"drives":["01010101-0101-0101-0101-010101010101"],"notices":1,"holders":1},"previous":null}"#;
        assert_eq!(json(&quorums).unwrap(), text);
    }
}
