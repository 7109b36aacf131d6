//! Stores the master keys of a single server, which encrypt its objects' data keys. The keys are
//! split into secret shares, one per drive. The *threshold* is the number of shares needed to
//! rebuild them. The keys are also kept in the key file, unless that file is on the same disk as a
//! drive.
//!
//! A *set* is a group of shares that were generated together. The *promised loss* is the number of
//! drives that the storage policies allow to fail.
//!
//! A *pass* reads every file that holds a key, generates a new set if no existing set is suitable,
//! and only then erases obsolete shares. These rules make a crash, a failing drive or a returning
//! drive safe at any point:
//!
//! - A key that is found is kept until it is retired or an environment variable supplies it.
//! - Nothing is erased until one durable set has all kept keys and survives the promised loss.
//! - A set or a key file is left in place if it has a key that is not kept but may still be needed.
//!   Returning drives can then complete such a set.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use holdfast_metadata::model::MasterKeyUse;
use holdfast_sealing::MasterKey;
use holdfast_storage_node::folders::{DiskId, disk_of};
use holdfast_types::{ClusterId, DriveId};

use super::error::MasterKeysError;
use super::file;
use super::holder::{ShareDrive, in_parallel};
use super::plan::{SharePlan, StoreShape};
use super::share::{SetHeader, ids};
use super::survey::{Coverage, ShareScan, merge};

/// The state of the store during a pass.
#[derive(Clone, Default)]
pub(super) struct StoreState {
    pub(super) shape: StoreShape,
    /// The store's drives that may be online. New shares are written to these drives.
    pub(super) holders: Vec<ShareDrive>,
    /// Drives that the metadata does not know, such as after a restore. They are read but never
    /// written.
    pub(super) unrecorded_drives: Vec<ShareDrive>,
    /// The master keys that the metadata lists, with the blobs and secrets that each protects.
    pub(super) known: Vec<MasterKeyUse>,
    /// Whether the upgrade is finished, so that no older release can open the store. Older releases
    /// can't read shares, so the key files must stay until then.
    pub(super) is_upgraded: bool,
    pub(super) now_ms: u64,
}

/// The master keys of a single server, and the file that may hold them.
#[derive(Clone)]
pub(super) struct KeyStorage {
    pub(super) cluster: ClusterId,
    pub(super) file: PathBuf,
    /// Whether the key file is inside one of the drive folders of `holdfast server`. The file then
    /// counts as being on a drive's disk, even while that drive is offline.
    pub(super) is_file_in_drive_folder: bool,
    /// The ids of the environment's keys.
    pub(super) supplied: BTreeSet<String>,
    /// The *kept* keys, newest first: all keys that the environment does not supply.
    pub(super) keys: Vec<MasterKey>,
}

/// One pass of a [`KeyStorage`]. All its steps block on the disks.
pub(super) struct ResharePass<'a> {
    pub(super) storage: &'a mut KeyStorage,
    store: &'a StoreState,
    scan: ShareScan,
    pub(super) plan: SharePlan,
}

impl KeyStorage {
    /// Begins a pass by adding the keys found in the file and on the drives.
    pub(super) fn gather<'a>(
        &'a mut self,
        store: &'a StoreState,
    ) -> Result<ResharePass<'a>, MasterKeysError> {
        let all = [&store.unrecorded_drives[..], &store.holders[..]].concat();
        let scan = ShareScan::take(self.cluster, &all);
        let usage_of = |key: &MasterKey| store.use_of(key.id().as_str());
        let is_retired = |key: &MasterKey| usage_of(key).is_some_and(|it| it.retired);
        // Accept a retired key from only two sources. One is the key file, where an operator may
        // have put the key to read an old backup. The other is the newest readable set, to which a
        // pass then added the key. In older sets, a retired key is a leftover.
        let mut found = vec![file::read(&self.file)?];
        let mut unfinished = Vec::new();
        for set in &scan.sets {
            let Some(mut keys) = set.keys.clone() else {
                continue;
            };
            keys.retain(|it| found.len() == 1 || !is_retired(it));
            if set.intact.len() < set.header.drives.len() {
                unfinished.extend(keys.extract_if(.., |it| usage_of(it).is_none()));
            }
            found.push(keys);
        }
        for drive in scan.drives.values() {
            let keys = drive.copy.iter().filter(|it| !is_retired(it));
            found.push(keys.cloned().collect());
        }
        for mut keys in found {
            keys.retain(|it| !self.supplied.contains(it.id().as_str()));
            merge(&mut self.keys, keys);
        }
        // The key of an interrupted rotation may be on too few drives, so it goes last and does not
        // become the wrapping key.
        for key in unfinished {
            if !self.has(key.id().as_str()) {
                self.keys.push(key);
            }
        }
        self.keys.sort_by_key(is_retired);
        let newest = scan.sets.first().map(|it| &it.header);
        Ok(ResharePass {
            plan: SharePlan::new(&store.shape, newest),
            storage: self,
            store,
            scan,
        })
    }

    fn has(&self, id: &str) -> bool {
        self.supplied.contains(id) || self.keys.iter().any(|it| it.id().as_str() == id)
    }
}

impl StoreState {
    fn use_of(&self, key: &str) -> Option<&MasterKeyUse> {
        self.known.iter().find(|it| it.key == key)
    }
}

impl ResharePass<'_> {
    /// Returns whether some shares belong to a key that the store uses but lacks. The missing
    /// shares may be on offline drives.
    pub(super) fn awaits_drives(&self) -> bool {
        let mut keys = self.scan.sets.iter().flat_map(|it| &it.header.keys);
        keys.any(|key| {
            !self.storage.has(key) && self.store.use_of(key).is_some_and(|it| !it.retired)
        })
    }

    /// Ensures that the drives hold a set with all keys. Returns the set if it survives the
    /// promised loss, and `None` if too few drives work for that. In that case, `allow_degraded`
    /// still writes a set to the working drives.
    pub(super) fn share(&self, allow_degraded: bool) -> Option<SetHeader> {
        let mut holders = self.store.holders.clone();
        holders.retain(|it| self.scan.drives.contains_key(&it.id));
        holders.sort_by_key(|it| it.id);
        holders.truncate(u8::MAX.into());
        loop {
            let wanted = self.new_header(holders.iter().map(|it| it.id).collect());
            let is_enough = holders.len() >= wanted.threshold + wanted.may_lose;
            if holders.len() < wanted.threshold || !(is_enough || allow_degraded) {
                return None;
            }
            let (set, results) = match self.matching_set(&wanted, is_enough) {
                Some(set) => (set, in_parallel(&holders, |it| it.sync(&set.file_name()))),
                None => (&wanted, self.write_new_set(&wanted, &holders)),
            };
            if results.iter().all(Result::is_ok) {
                return is_enough.then(|| set.clone());
            }
            let results = holders.into_iter().zip(results);
            let written = results.filter(|(holder, result)| succeeded(holder, result));
            holders = written.map(|it| it.0).collect();
        }
    }

    /// Returns the header of a new set for these drives.
    fn new_header(&self, drives: BTreeSet<DriveId>) -> SetHeader {
        let newest = self.scan.sets.first().map_or(0, |it| it.header.generation);
        let on_one_disk = self.scan.most_on_one_disk(&drives);
        SetHeader {
            cluster: self.storage.cluster,
            // The generation is at least the current time, so that this set is also newer than any
            // set on offline drives.
            generation: newest.saturating_add(1).max(self.store.now_ms),
            id: uuid::Uuid::now_v7(),
            threshold: self.plan.threshold(drives.len(), on_one_disk),
            may_lose: self.plan.may_lose,
            keys: ids(&self.storage.keys),
            drives: drives.into_iter().collect(),
        }
    }

    /// Returns an existing set that makes writing `wanted` unnecessary. `is_enough` says whether
    /// `wanted` survives the promised loss. If it does, a set that also has shares on other drives
    /// does not match, and will be replaced.
    fn matching_set(&self, wanted: &SetHeader, is_enough: bool) -> Option<&SetHeader> {
        let mut sets = self.scan.sets.iter().filter(|it| it.keys.is_some());
        let found = sets.find(|set| {
            let it = &set.header;
            (it.threshold, it.may_lose, &it.keys)
                == (wanted.threshold, wanted.may_lose, &wanted.keys)
                && wanted.drives.iter().all(|drive| set.intact.contains(drive))
                && (!is_enough || it.drives == wanted.drives)
        });
        found.map(|it| &it.header)
    }

    /// Generates and writes a set, and removes it again if any drive fails.
    fn write_new_set(&self, set: &SetHeader, holders: &[ShareDrive]) -> Vec<io::Result<()>> {
        let shares = Vec::from_iter(holders.iter().zip(set.split(&self.storage.keys)));
        let results = in_parallel(&shares, |(holder, share)| holder.write(share));
        if results.iter().all(Result::is_ok) {
            let (drives, threshold) = (holders.len(), set.threshold);
            tracing::info!(drives, threshold, "drew new shares of the master keys");
        } else {
            // A later pass erases any share that can't be removed now.
            in_parallel(holders, |it| it.remove(&set.file_name()));
        }
        results
    }

    /// Erases the shares and key file copies that the set `current` makes obsolete, and updates the
    /// key file. `current` is the result of [`ResharePass::share`].
    pub(super) fn finish(&self, current: Option<&SetHeader>) -> Result<(), MasterKeysError> {
        let (storage, file) = (&*self.storage, &self.storage.file);
        let is_safe = current.is_some() || storage.keys.is_empty();
        if is_safe {
            self.erase_from_drives(current);
        }
        let in_file = file::read(file)?;
        if !in_file.iter().all(|it| self.is_erasable(it.id().as_str())) {
            // The operator has just added a key, which the next pass gathers.
            return Ok(());
        }
        let is_on_drive = self.is_file_on_drive();
        if is_on_drive && is_safe && self.store.is_upgraded {
            return file::erase(file).map_err(|it| MasterKeysError::Write(file.clone(), it));
        }
        // An offline drive may be on the data folder's disk, so create the file only when all
        // drives are online.
        let all_online = self.online().len() == self.store.shape.drives;
        if !in_file.is_empty() || (!is_on_drive && all_online) {
            self.write_file(in_file)?;
        }
        Ok(())
    }

    /// Writes the kept keys to the file. Keys in the file that the environment also supplies stay
    /// in it.
    pub(super) fn write_file(&self, mut in_file: Vec<MasterKey>) -> Result<(), MasterKeysError> {
        let KeyStorage {
            file,
            keys,
            supplied,
            ..
        } = &*self.storage;
        let also_supplied = in_file.extract_if(.., |it| supplied.contains(it.id().as_str()));
        let all = Vec::from_iter(keys.iter().cloned().chain(also_supplied));
        if ids(&in_file) == ids(keys) {
            return Ok(());
        }
        file::write(file, &all).map_err(|error| MasterKeysError::Write(file.clone(), error))
    }

    fn erase_from_drives(&self, current: Option<&SetHeader>) {
        let is_obsolete = |set: &&SetHeader| {
            let is_abandoned =
                |key: &str| self.store.use_of(key).is_none() && self.scan.is_unrecoverable(set);
            Some(*set) != current
                && set
                    .keys
                    .iter()
                    .all(|it| self.is_erasable(it) || is_abandoned(it))
        };
        let sets = self.scan.sets.iter().map(|it| &it.header);
        let obsolete = Vec::from_iter(sets.filter(is_obsolete));
        let supplied = obsolete.iter().flat_map(|it| &it.keys);
        for key in BTreeSet::from_iter(supplied.filter(|it| self.storage.supplied.contains(*it))) {
            tracing::warn!(
                "master key {key} comes from the environment now, so its shares are erased: keep supplying it"
            );
        }
        let names = Vec::from_iter(obsolete.iter().map(|it| it.file_name()));
        let drives = Vec::from_iter(self.online().iter().map(|it| &self.scan.drives[it]));
        in_parallel(&drives, |drive| {
            for name in drive.names.iter().filter(|it| names.contains(it)) {
                succeeded(&drive.holder, &drive.holder.remove(name));
            }
            let is_erasable = ids(&drive.copy).iter().all(|it| self.is_erasable(it));
            if self.store.is_upgraded && !drive.copy.is_empty() && is_erasable {
                succeeded(&drive.holder, &drive.holder.erase_copy());
            }
        });
    }

    /// Returns whether an old share or copy of this key can be erased: the key is kept or supplied,
    /// or it is retired and unused. Being retired is not enough, because a key that was given up as
    /// lost may still encrypt objects.
    fn is_erasable(&self, key: &str) -> bool {
        let usage = self.store.use_of(key);
        self.storage.has(key) || usage.is_some_and(|it| it.retired && it.blobs + it.secrets == 0)
    }

    fn online(&self) -> BTreeSet<DriveId> {
        let holders = self.store.holders.iter().map(|it| it.id);
        holders
            .filter(|it| self.scan.drives.contains_key(it))
            .collect()
    }

    /// Returns the data folder's disk, or `None` if the operator has linked or mounted the key file
    /// from elsewhere.
    fn file_disk(&self) -> Option<DiskId> {
        let file = &self.storage.file;
        let disk = disk_of(file.parent()?).ok()?;
        let is_elsewhere =
            file.is_symlink() || disk_of(file).is_ok_and(|it| !it.shares_disk_with(&disk));
        (!is_elsewhere).then_some(disk)
    }

    /// Returns whether the key file is on the same disk as a drive, so that this disk alone reveals
    /// the keys. Returns false if the disk has enough shares to reveal them even without the file,
    /// because erasing the file would then not help.
    fn is_file_on_drive(&self) -> bool {
        let online = self.online();
        let threshold = self.new_header(online.clone()).threshold;
        self.file_disk().is_some_and(|disk| {
            self.storage.is_file_in_drive_folder
                || (1..threshold).contains(&self.scan.count_on(&disk, &online))
        })
    }

    /// Reads the drives again, and returns which of them can rebuild the keys after the pass.
    pub(super) fn coverage(&self) -> Coverage {
        let scan = ShareScan::take(self.storage.cluster, &self.store.holders);
        let mut coverage = scan.coverage(&self.storage.keys);
        coverage.is_exposed_by_one_disk |= self.storage.file.exists() && self.is_file_on_drive();
        coverage
    }
}

/// Returns whether a drive operation succeeded. A failure is only logged, because the store must
/// work with a full or broken drive.
fn succeeded(holder: &ShareDrive, result: &io::Result<()>) -> bool {
    if let Err(error) = result {
        let drive = holder.path.display();
        tracing::warn!("can't update the shares of the master keys on {drive}: {error}");
    }
    result.is_ok()
}

#[cfg(test)]
mod tests;
