//! Reads the secret shares of the master keys from the reachable drives, and rebuilds the keys.
//!
//! A *set* is a group of shares that were generated together, one per drive. Its *threshold* is the
//! number of shares needed to rebuild its keys.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use holdfast_sealing::MasterKey;
use holdfast_storage_node::folders::DiskId;
use holdfast_types::{ClusterId, DriveId};

use super::holder::{DriveContents, ShareDrive, in_parallel};
use super::share::{SetHeader, ids};

#[derive(Default)]
pub(super) struct ShareScan {
    /// The drives that responded.
    pub(super) drives: BTreeMap<DriveId, DriveContents>,
    /// The sets that were found, newest first.
    pub(super) sets: Vec<ShareSet>,
}

pub(super) struct ShareSet {
    pub(super) header: SetHeader,
    /// The drives that have an undamaged share that was generated for them.
    pub(super) intact: BTreeSet<DriveId>,
    /// The rebuilt keys, or `None` if too few shares were found.
    pub(super) keys: Option<Vec<MasterKey>>,
}

impl ShareScan {
    /// Reads the shares of all `holders`. Blocks on disk I/O.
    pub(super) fn take(cluster: ClusterId, holders: &[ShareDrive]) -> Self {
        let read = in_parallel(holders, ShareDrive::read).into_iter().flatten();
        let drives: BTreeMap<DriveId, DriveContents> = read.map(|it| (it.holder.id, it)).collect();
        let shares = || {
            let drives = drives.iter();
            drives.flat_map(|(id, it)| it.shares.iter().map(move |share| (*id, share)))
        };
        let mut sets: Vec<ShareSet> = Vec::new();
        for (_, share) in shares() {
            let header = &share.set;
            if header.cluster != cluster || sets.iter().any(|it| it.header == *header) {
                continue;
            }
            let shares_of_set = || shares().filter(|it| it.1.set == *header);
            let numbered =
                BTreeMap::from_iter(shares_of_set().map(|it| (it.1.number, &it.1.bytes[..])));
            let intact = shares_of_set().filter(|it| it.1.drive() == Some(it.0));
            sets.push(ShareSet {
                header: header.clone(),
                intact: intact.map(|it| it.0).collect(),
                keys: header.combine(&Vec::from_iter(numbered)),
            });
        }
        sets.sort_by_key(|it| Reverse(it.header.generation));
        Self { drives, sets }
    }

    /// Returns whether a set can never be rebuilt: all its drives have responded, and fewer than
    /// the threshold have its share file, even counting damaged files. A crash while writing a set
    /// leaves it in this state.
    pub(super) fn is_unrecoverable(&self, set: &SetHeader) -> bool {
        let name = set.file_name();
        let holding = self.drives.values().filter(|it| it.names.contains(&name));
        holding.count() < set.threshold && set.drives.iter().all(|it| self.drives.contains_key(it))
    }

    /// Returns how many of `drives` are on `disk`.
    pub(super) fn count_on(&self, disk: &DiskId, drives: &BTreeSet<DriveId>) -> usize {
        let found = drives.iter().filter_map(|it| self.drives.get(it));
        let disks = found.filter_map(|it| it.disk.as_ref());
        disks.filter(|it| it.shares_disk_with(disk)).count()
    }

    /// Returns the largest number of `drives` that are on one disk.
    pub(super) fn most_on_one_disk(&self, drives: &BTreeSet<DriveId>) -> usize {
        let disks = self.drives.values().filter_map(|it| it.disk.as_ref());
        let max = disks.map(|disk| self.count_on(disk, drives)).max();
        max.unwrap_or(0).max(drives.len().min(1))
    }

    /// Returns the sets of shares, and the copies of the key file on the drives, from which `keys`
    /// can be rebuilt.
    pub(super) fn coverage(&self, keys: &[MasterKey]) -> Coverage {
        let sets = self.sets.iter().map(|it| Source {
            keys: it.header.keys.clone(),
            threshold: it.header.threshold,
            drives: it.intact.clone(),
        });
        let copies = ids(keys).into_iter().map(|key| {
            let holding = (self.drives.iter()).filter(|it| ids(&it.1.copy).contains(&key));
            Source {
                drives: holding.map(|it| *it.0).collect(),
                threshold: 1,
                keys: vec![key],
            }
        });
        let (keys, sources) = (ids(keys), Vec::from_iter(sets.chain(copies)));
        let reveals = |it: &Source| {
            it.keys.iter().any(|key| keys.contains(key))
                && self.most_on_one_disk(&it.drives) >= it.threshold
        };
        Coverage {
            is_exposed_by_one_disk: sources.iter().any(reveals),
            keys,
            sources,
        }
    }
}

/// A summary of which drives can rebuild which keys. It contains no secret.
#[derive(Default)]
pub(super) struct Coverage {
    keys: Vec<String>,
    sources: Vec<Source>,
    /// Whether a single disk is enough to read a key.
    pub(super) is_exposed_by_one_disk: bool,
}

/// A set of shares or the copies of a key file: any `threshold` of `drives` can rebuild `keys`.
struct Source {
    keys: Vec<String>,
    threshold: usize,
    drives: BTreeSet<DriveId>,
}

impl Coverage {
    /// Returns how many of the `online` drives can be lost without losing a key. The result is
    /// negative if those drives can't rebuild some key, and `None` without keys.
    pub(super) fn spares(&self, online: &BTreeSet<DriveId>) -> Option<isize> {
        let spares = |it: &Source| {
            it.drives.intersection(online).count().cast_signed() - it.threshold.cast_signed()
        };
        let spares_of_key = |key: &String| {
            let sources = self.sources.iter().filter(|it| it.keys.contains(key));
            sources.map(spares).max().unwrap_or(-1)
        };
        self.keys.iter().map(spares_of_key).min()
    }
}

/// Adds the keys of `other_keys` that `keys` lacks. If either list has all keys, its order is kept.
/// Otherwise the keys are sorted by creation time.
pub(super) fn merge(keys: &mut Vec<MasterKey>, mut other_keys: Vec<MasterKey>) {
    let has = |keys: &[MasterKey], key: &MasterKey| keys.iter().any(|it| it.id() == key.id());
    if other_keys.iter().all(|it| has(keys, it)) {
        return;
    }
    if keys.iter().all(|it| has(&other_keys, it)) {
        *keys = other_keys;
        return;
    }
    other_keys.retain(|it| !has(keys, it));
    keys.extend(other_keys);
    keys.sort_by_key(|it| Reverse(it.created_ms()));
}
