//! Tests changes of shares on simulated drives, with a power cut after each operation and with
//! failing and returning drives.

use std::sync::Arc;

use holdfast_storage_node::disk::{Fault, SimDisk, SimOp, Survival};
use holdfast_storage_node::{DriveIdentity, format_disk};

use super::*;

const CLUSTER: ClusterId = ClusterId::from_bytes([0xC1; 16]);

/// A simulated store of `holdfast server`, which has no key file.
struct Lab {
    disks: Vec<SimDisk>,
    /// The numbers of the disks that are drives of the store. `offline` lists the disks that are
    /// offline.
    members: Vec<usize>,
    offline: Vec<usize>,
    layout: &'static str,
    known: Vec<MasterKeyUse>,
    folder: Arc<tempfile::TempDir>,
}

const fn id(number: usize) -> DriveId {
    DriveId::from_bytes([number as u8 + 1; 16])
}

impl Lab {
    /// Creates a store with one key and three spare disks.
    fn new(layout: &'static str, drives: usize) -> (Self, MasterKey) {
        let disks = Vec::from_iter((0..drives + 3).map(|_| SimDisk::new(1 << 30)));
        for (number, disk) in disks.iter().enumerate() {
            let (cluster, drive) = (CLUSTER, id(number));
            format_disk(disk, DriveIdentity { cluster, drive }).unwrap();
        }
        let mut lab = Self {
            disks,
            members: (0..drives).collect(),
            offline: Vec::new(),
            layout,
            known: Vec::new(),
            folder: Arc::new(tempfile::tempdir().unwrap()),
        };
        let key = MasterKey::random(1);
        assert!(lab.pass(Some(&key)).1);
        lab.admit(&key);
        (lab, key)
    }

    fn fork(&self) -> Self {
        Self {
            disks: self.disks.iter().map(SimDisk::fork).collect(),
            members: self.members.clone(),
            offline: self.offline.clone(),
            layout: self.layout,
            known: self.known.clone(),
            folder: Arc::clone(&self.folder),
        }
    }

    fn admit(&mut self, key: &MasterKey) {
        self.known.push(MasterKeyUse {
            key: key.id().to_string(),
            retired: false,
            blobs: 1,
            secrets: 0,
        });
    }

    fn holders(&self, numbers: &[usize]) -> Vec<ShareDrive> {
        let holder = |number: &usize| ShareDrive {
            id: id(*number),
            path: self.folder.path().join(format!("absent-{number}")),
            disk: Arc::new(self.disks[*number].clone()),
        };
        numbers.iter().map(holder).collect()
    }

    fn online(&self) -> Vec<usize> {
        let members = self.members.iter().copied();
        members.filter(|it| !self.offline.contains(it)).collect()
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("master-keys")
    }

    /// Runs the pass of a new process, which rotates to `new` if given. Returns its keys, and
    /// whether their shares survive the promised loss.
    fn pass(&self, new: Option<&MasterKey>) -> (Vec<String>, bool) {
        let store_state = StoreState {
            shape: StoreShape {
                drives: self.members.len(),
                layouts: vec![self.layout.parse().unwrap()],
                stored_parity: Some(0),
                lost: 0,
            },
            holders: self.holders(&self.online()),
            known: self.known.clone(),
            is_upgraded: true,
            ..StoreState::default()
        };
        let mut storage = KeyStorage {
            cluster: CLUSTER,
            file: self.file(),
            is_file_in_drive_folder: true,
            supplied: BTreeSet::new(),
            keys: Vec::new(),
        };
        let pass = storage.gather(&store_state).unwrap();
        pass.storage.keys.splice(0..0, new.cloned());
        let has_keys = !pass.storage.keys.is_empty();
        let set = has_keys.then(|| pass.share(new.is_none())).flatten();
        pass.finish(set.as_ref()).unwrap();
        (ids(&storage.keys), set.is_some())
    }

    /// Returns how many of these disks the key can lose. Negative if they can't rebuild it.
    fn spares(&self, key: &MasterKey, numbers: &[usize]) -> isize {
        let scan = ShareScan::take(CLUSTER, &self.holders(numbers));
        let coverage = scan.coverage(std::slice::from_ref(key));
        let spares = coverage.spares(&numbers.iter().map(|it| id(*it)).collect());
        let mut rebuilt = scan.sets.iter().flat_map(|it| it.keys.iter().flatten());
        assert_eq!(rebuilt.any(|it| it.line() == key.line()), spares >= Some(0));
        spares.unwrap()
    }

    /// Returns the names of the share files on the online drives.
    fn sets(&self) -> BTreeSet<String> {
        let online = self.online().into_iter();
        let names = online.flat_map(|it| self.disks[it].names("keys"));
        names.filter(|it| it != ".gitignore").collect()
    }

    fn operations(&self) -> u64 {
        self.disks.iter().map(SimDisk::operations).sum()
    }
}

/// Applies `change`, then interrupts the next pass at each operation in turn. The old key must
/// always survive the loss of `kept` drives.
fn cut_everywhere(
    (mut lab, key): (Lab, MasterKey),
    change: fn(&mut Lab),
    new: Option<&MasterKey>,
    [kept, promised]: [isize; 2],
) {
    change(&mut lab);
    let uninterrupted = lab.fork();
    let before = uninterrupted.operations();
    assert!(uninterrupted.pass(new).1);
    for cut in 0..=uninterrupted.operations() - before {
        // `None` kills only the process, so the next process reads shares that are not durable.
        for survival in [Some(Survival::Nothing), Some(Survival::Random(cut)), None] {
            let lab = lab.fork();
            SimDisk::cut_all_after(&lab.disks, cut);
            let is_confirmed = lab.pass(new).1;
            for disk in &lab.disks {
                survival.map_or_else(|| disk.kill(), |it| disk.power_cycle(it));
            }
            let case = format!("cut after {cut}, {survival:?}");
            assert!(lab.spares(&key, &lab.members) >= kept, "{case}");
            if let Some(new) = new.filter(|_| is_confirmed) {
                assert!(lab.spares(new, &lab.members) >= promised, "{case}");
            }
            assert!(lab.pass(None).1, "{case}");
            (lab.disks.iter()).for_each(|it| it.power_cycle(Survival::Nothing));
            assert!(lab.spares(&key, &lab.members) >= promised, "{case}");
            let sets = ShareScan::take(CLUSTER, &lab.holders(&lab.members)).sets;
            let rebuilt = sets.iter().filter(|it| it.keys.is_some());
            // A removal that the killed process did not sync may be undone.
            assert!(rebuilt.count() == 1 || survival.is_none(), "{case}");
        }
    }
}

#[test]
fn a_power_cut_during_a_rotation_loses_no_key() {
    let new = MasterKey::random(2);
    cut_everywhere(Lab::new("2+2", 4), |_| {}, Some(&new), [2, 2]);
}

#[test]
fn a_power_cut_after_a_change_of_drives_or_of_the_promise_loses_no_key() {
    cut_everywhere(Lab::new("2+2", 4), |it| it.members[0] = 4, None, [1, 2]);
    cut_everywhere(
        Lab::new("copies:2", 2),
        |it| it.members.push(2),
        None,
        [0, 1],
    );
    cut_everywhere(
        Lab::new("copies:2", 3),
        |it| it.layout = "copies:3",
        None,
        [1, 2],
    );
}

#[test]
fn disks_that_are_replaced_one_after_another_never_add_up() {
    let (mut lab, key) = Lab::new("2+2", 4);
    for dead in 0..3 {
        lab.offline = vec![dead];
        assert!(!lab.pass(None).1);
        lab.members[dead] = 4 + dead;
        assert!(lab.pass(None).1);
        assert_eq!((lab.spares(&key, &lab.members), lab.sets().len()), (2, 1));
    }
    assert_eq!(lab.spares(&key, &[0, 1, 2]), -1);
}

#[test]
fn an_offline_drive_keeps_its_use_until_the_others_can_do_without_it() {
    let (mut lab, key) = Lab::new("2+2", 4);
    let (before, new) = (lab.sets(), MasterKey::random(2));
    lab.offline = vec![3];
    assert!(!lab.pass(None).1 && !lab.pass(Some(&new)).1);
    assert_eq!((lab.sets(), lab.spares(&key, &[2, 3])), (before, 0));

    let (mut lab, key) = Lab::new("4+2", 6);
    let before = lab.sets();
    lab.offline = vec![5];
    assert!(lab.pass(None).1 && lab.sets().is_disjoint(&before));
    assert_eq!(lab.spares(&key, &lab.online()), 2);
    lab.offline.clear();
    assert!(lab.pass(None).1);
    assert_eq!((lab.spares(&key, &lab.members), lab.sets().len()), (3, 1));
}

#[test]
fn shares_of_a_key_that_can_not_be_rebuilt_now_are_never_erased() {
    let (mut lab, key) = Lab::new("4+2", 6);
    // The operator gives up on four drives, adds three, and continues with another key.
    (lab.members, lab.offline) = ((0..9).collect(), vec![0, 1, 2, 3]);
    let other = MasterKey::random(2);
    assert_eq!(lab.pass(Some(&other)), (vec![other.id().to_string()], true));
    lab.admit(&other);
    lab.known[0].retired = true;
    assert!(lab.pass(None).1);
    lab.known[0].retired = false;
    lab.offline = vec![0, 1, 2];
    assert_eq!(lab.pass(None), (ids(&[other, key]), true));
    assert_eq!(lab.sets().len(), 1);
}

#[test]
fn the_key_of_an_interrupted_rotation_does_not_wrap() {
    let (lab, key) = Lab::new("2+2", 4);
    let (new, mut done) = (MasterKey::random(2), lab.fork());
    assert!(done.pass(Some(&new)).1);
    let path = format!("keys/{}", done.sets().pop_first().unwrap());
    for number in 0..2 {
        lab.disks[number].poke(&path, &done.disks[number].peek(&path).unwrap());
    }
    assert_eq!(lab.pass(None).0, ids(&[key.clone(), new.clone()]));
    done.admit(&new);
    done.offline = vec![0];
    assert_eq!(done.pass(None).0, ids(&[new, key]));
}

#[test]
fn a_drive_that_fails_leaves_no_growing_pile_and_a_damaged_share_is_replaced() {
    let (mut lab, key) = Lab::new("4+2", 6);
    lab.members.push(6);
    lab.disks[6].inject(Fault::always(SimOp::Write));
    let before = lab.sets();
    assert!(lab.pass(None).1 && lab.pass(None).1);
    assert_eq!(lab.sets(), before);
    lab.disks[6].heal();
    lab.disks[0].flip_bit(&format!("keys/{}", before.first().unwrap()), 400, 1);
    assert_eq!(lab.spares(&key, &lab.members), 2);
    assert!(lab.pass(None).1);
    assert_eq!((lab.spares(&key, &lab.members), lab.sets().len()), (4, 1));
}

#[test]
fn a_supplied_file_is_erased_only_when_the_drives_have_its_keys_even_a_retired_one() {
    let (mut lab, key) = Lab::new("2+2", 4);
    let old = MasterKey::random(5);
    lab.admit(&old);
    (lab.known[1].retired, lab.known[1].blobs) = (true, 0);
    file::write(&lab.file(), std::slice::from_ref(&old)).unwrap();
    let both = ids(&[key, old]);
    lab.offline = vec![0];
    assert_eq!(lab.pass(None), (both.clone(), false));
    assert!(lab.file().exists());
    lab.offline.clear();
    assert_eq!(lab.pass(None), (both.clone(), true));
    assert!(!lab.file().exists());
    assert_eq!(lab.pass(None), (both, true));
}
