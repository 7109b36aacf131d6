//! Chooses the drives that hold a file of the metadata journal, and writes it to them.
//!
//! The journal is a *chain* of *segments*, each with a few seconds of changes in one or more files.
//! A recovery needs every segment of the chain, so each file is copied to several nodes. A drive's
//! *reserve* is the space that it keeps free after it refuses fragments.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use holdfast_macros::boxed;
use holdfast_metadata::recovery::row_journal::{FileName, FileSink, Survey};
use holdfast_types::{Drive, DriveId, DriveState};
use tokio::time::{Instant, timeout};

use super::JournalDrives;

/// After this time without progress, other drives get the file too.
const STALL_TIMEOUT: Duration = Duration::from_millis(1500);
/// Timeout for storing a file. The segment's database transaction is idle meanwhile, and PostgreSQL
/// ends it after 30 s without a statement.
const DEADLINE: Duration = Duration::from_secs(20);
/// How long a drive that failed or was slow is the last choice.
const AVOID_PERIOD: Duration = Duration::from_secs(60);

/// Returns whether a drive may store journal files. A full drive stores them in its reserve.
/// Deleted data is freed only after the journal has recorded the delete, so a full store could
/// otherwise never free space.
pub(super) fn can_store_journal(drive: &Drive) -> bool {
    drive.state == DriveState::Online || drive.is_full()
}

/// Adds drives to `chosen` until there are `copies`, on as many nodes and zones as possible. Ties
/// go to the `preferred` drives, and then to the lowest ids. A recovery needs every file. So if all
/// files are on the same drives, fewer combinations of lost drives can prevent a recovery.
pub(super) fn choose<'d>(
    mut chosen: Vec<&'d Drive>,
    candidates: &[&'d Drive],
    preferred: &[DriveId],
    copies: usize,
) -> Vec<&'d Drive> {
    while chosen.len() < copies {
        let unchosen = candidates
            .iter()
            .filter(|drive| chosen.iter().all(|it| it.id != drive.id));
        let best = unchosen.min_by_key(|drive| {
            let on_node = chosen.iter().filter(|it| it.node == drive.node).count();
            let in_zone = chosen.iter().filter(|it| it.zone == drive.zone).count();
            let is_new = !preferred.contains(&drive.id);
            // Use a full drive's reserve only to reach a second node, or when no drive has free
            // space.
            (
                on_node == chosen.len(),
                is_new && drive.is_full(),
                on_node,
                in_zone,
                is_new,
                drive.id,
            )
        });
        let Some(&best) = best else { break };
        chosen.push(best);
    }
    chosen
}

/// Returns whether copies on `holders` survive the loss of one node, or of one drive if there is
/// only one node. In a region with only two nodes or drives, one copy is enough while the other is
/// not writable, so that the journal continues.
pub(super) fn has_enough_copies(holders: &[&Drive], drives: &[Drive]) -> bool {
    let staying = Vec::from_iter(drives.iter().filter(|it| it.state != DriveState::Draining));
    let writable = Vec::from_iter(drives.iter().filter(|it| can_store_journal(it)));
    let nodes = |drives: &[&Drive]| BTreeSet::from_iter(drives.iter().map(|it| &it.node)).len();
    let needed = |all: usize, writable: usize| if all > 2 { 2 } else { writable.max(1) };
    nodes(holders) >= needed(nodes(&staying), nodes(&writable))
        && holders.len() >= needed(staying.len(), writable.len())
}

/// Writes each file to `copies` drives, or to fewer drives if they satisfy [`has_enough_copies`].
/// The maintenance worker adds missing copies later.
pub(super) struct Holders {
    region: JournalDrives,
    pub(super) copies: usize,
    avoided: HashMap<DriveId, Instant>,
    /// The files written so far for the current segment, by drive. They are removed if the segment
    /// is not completed.
    unfinished: Vec<(DriveId, String)>,
}

impl Holders {
    pub(super) fn new(region: JournalDrives) -> Self {
        Self {
            region,
            copies: 2,
            avoided: HashMap::new(),
            unfinished: Vec::new(),
        }
    }

    /// Whether the next file would stay out of the reserves of full drives.
    pub(super) fn have_free_space(&self, drives: &[Drive]) -> bool {
        let writable = Vec::from_iter(drives.iter().filter(|it| can_store_journal(it)));
        !self.next(&[], &writable).iter().any(|it| it.is_full())
    }

    /// Removes the files of a failed attempt, so that repeated ones don't fill the drives.
    pub(super) async fn discard_unfinished(&mut self) {
        while let Some((drive, name)) = self.unfinished.pop() {
            if !matches!(
                timeout(STALL_TIMEOUT, self.region.files.remove(drive, &name)).await,
                Ok(Ok(()))
            ) {
                // The maintenance worker deletes this drive's files later.
                self.unfinished.retain(|it| it.0 != drive);
            }
        }
    }

    /// Chooses which of the `untried` drives to write to. `counted` are the drives that already
    /// have the file or are writing it.
    fn next<'d>(&self, counted: &[&'d Drive], untried: &[&'d Drive]) -> Vec<&'d Drive> {
        let mut preferred = untried.to_vec();
        preferred.retain(|it| !self.avoided.contains_key(&it.id));
        let mut chosen = choose(counted.to_vec(), &preferred, &[], self.copies);
        if chosen.len() < self.copies || chosen.iter().all(|it| it.node == chosen[0].node) {
            let preferred: Vec<DriveId> = preferred.iter().map(|it| it.id).collect();
            chosen = choose(counted.to_vec(), untried, &preferred, self.copies);
        }
        chosen.split_off(counted.len())
    }
}

#[boxed]
impl FileSink for Holders {
    async fn survey(&mut self) -> Survey {
        self.region.survey().await
    }

    async fn store(&mut self, name: &FileName, file: Bytes) -> io::Result<()> {
        let (began, is_last, name) = (Instant::now(), name.is_last, name.to_string());
        self.avoided
            .retain(|_, since| since.elapsed() < AVOID_PERIOD);
        let (drives, files) = (self.region.drives.drives(), self.region.files.clone());
        let mut untried: Vec<&Drive> = drives.iter().filter(|it| can_store_journal(it)).collect();
        let mut failure = io::Error::other("too few nodes or drives are writable");
        if !has_enough_copies(&untried, &drives) {
            return Err(failure);
        }
        // `counted` are the drives that have the file or are expected to.
        let (mut counted, mut stored) = (Vec::new(), Vec::new());
        let mut writes = FuturesUnordered::new();
        loop {
            for drive in self.next(&counted, &untried) {
                untried.retain(|it| it.id != drive.id);
                counted.push(drive);
                let (id, write) = (drive.id, files.write(drive.id, &name, file.clone()));
                writes.push(async move { (id, write.await) });
            }
            let is_safe = has_enough_copies(
                &Vec::from_iter(drives.iter().filter(|it| stored.contains(&it.id))),
                &drives,
            );
            let is_finished = writes.is_empty() || began.elapsed() > DEADLINE;
            if is_safe && (is_finished || counted.iter().all(|it| stored.contains(&it.id))) {
                self.unfinished.retain(|_| !is_last);
                return Ok(());
            } else if is_finished {
                return Err(failure);
            }
            let abandoned: Vec<DriveId> = match timeout(STALL_TIMEOUT, writes.next()).await {
                Ok(Some((drive, Ok(())))) => {
                    stored.push(drive);
                    self.unfinished.push((drive, name.clone()));
                    continue;
                }
                Ok(Some((drive, Err(error)))) => {
                    failure = io::Error::other(format!("drive {drive}: {error}"));
                    vec![drive]
                }
                // No drive has responded yet, so the delay is probably in this process or its
                // network. Keep waiting instead of trying other drives.
                Ok(None) | Err(_) if stored.is_empty() && began.elapsed() < 3 * STALL_TIMEOUT => {
                    continue;
                }
                Ok(None) | Err(_) => {
                    failure = io::Error::other("the drives do not respond");
                    counted
                        .iter()
                        .map(|it| it.id)
                        .filter(|it| !stored.contains(it))
                        .collect()
                }
            };
            counted.retain(|it| !abandoned.contains(&it.id));
            self.avoided
                .extend(abandoned.into_iter().map(|it| (it, Instant::now())));
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{DriveClass, Region};

    use super::*;

    #[test]
    fn node_and_zone_diversity_outranks_existing_copies() {
        let drive = |number: u8| Drive {
            id: DriveId::from_bytes([number; 16]),
            region: Region::parse("here").unwrap(),
            zone: (number / 4).to_string(),
            node: (number / 2).to_string(),
            class: DriveClass::default(),
            state: DriveState::Online,
            reason: String::new(),
            path: String::new(),
            capacity_bytes: 0,
            free_bytes: 0,
            reserve_bytes: 0,
        };
        let drives: Vec<Drive> = (0..12).map(drive).collect();
        let chosen = |count: usize, have: &[u8]| {
            let have: Vec<DriveId> = have.iter().map(|it| drive(*it).id).collect();
            let chosen = choose(Vec::new(), &Vec::from_iter(&drives[..count]), &have, 3);
            Vec::from_iter(chosen.iter().map(|it| it.id.as_bytes()[0]))
        };
        assert_eq!(chosen(12, &[]), [0, 4, 8]);
        assert_eq!(chosen(12, &[1, 3, 11]), [1, 11, 4]);
        assert_eq!(chosen(4, &[]), [0, 2, 1]);
        assert_eq!(chosen(1, &[]), [0]);

        let mut cut_off = drives.clone();
        cut_off[2..]
            .iter_mut()
            .for_each(|it| it.state = DriveState::NotResponding);
        let one_node = [&drives[0], &drives[1]];
        assert!(has_enough_copies(&[&drives[0], &drives[2]], &drives));
        assert!(
            !has_enough_copies(&one_node, &cut_off) && !has_enough_copies(&one_node, &drives[..4])
        );
        assert!(
            has_enough_copies(&one_node, &cut_off[..4])
                && !has_enough_copies(&one_node[..1], &drives[..2])
        );
    }
}
