//! The on-disk index. Its costs stay flat as fragments are added, and a missing, stale or damaged
//! index never loses or resurrects a fragment.

use std::sync::Arc;

use crate::common::{Lab, drive, drive_config, large, run, small};
use futures::future::join_all;
use holdfast_storage_node::conformance::Sample;
use holdfast_storage_node::disk::{Disk, Fault, ReadOnlyDisk, SimOp, Survival};
use holdfast_storage_node::{DriveStats, LocalStore};
use holdfast_types::{Deleted, DriveState, FragmentId, FragmentStore, StoreError};
use rustix::io::Errno;

fn tiny(seed: u64) -> Sample {
    Sample::new("copies:2", 100 + seed % 100, seed)
}

fn stats(store: &LocalStore) -> DriveStats {
    store.stats()[0].1
}

fn file_of(id: &FragmentId) -> String {
    format!("fragments/{:02x}/{id}", id.blob.as_bytes()[15])
}

/// The checkpoint and the runs, with their bytes.
fn index_files(lab: &Lab) -> Vec<(String, Vec<u8>)> {
    let paths = ["staging", "index"].into_iter().flat_map(|folder| {
        let names = lab.disk.names(folder).into_iter();
        names.map(move |name| format!("{folder}/{name}"))
    });
    let read = |path: String| Some((path.clone(), lab.disk.peek(&path)?));
    paths.filter_map(read).collect()
}

/// Lists in short pages.
async fn list(lab: &Lab, store: &LocalStore) -> Result<Vec<FragmentId>, StoreError> {
    let mut all = Vec::new();
    loop {
        match store.list(lab.id, all.last(), 7).await? {
            page if page.is_empty() => return Ok(all),
            page => all.extend(page),
        }
    }
}

#[derive(Default)]
struct Contents {
    kept: Vec<Sample>,
    gone: Vec<Sample>,
}

impl Contents {
    /// Opens the store, adds small and large fragments, and then deletes a third of all fragments.
    async fn change(&mut self, lab: &Lab) {
        let store = lab.open().await;
        for round in 0..6 {
            let samples: Vec<_> = (0..20).map(tiny).chain([large(round)]).collect();
            let done = join_all(samples.iter().map(|it| lab.put(&store, it))).await;
            assert!(done.iter().all(Result::is_ok), "{done:?}");
            self.kept.extend(samples);
        }
        for (at, sample) in std::mem::take(&mut self.kept).into_iter().enumerate() {
            if matches!(at % 6, 1 | 2) {
                store.delete(lab.id, &sample.header.id).await.unwrap();
                self.gone.push(sample);
            } else {
                self.kept.push(sample);
            }
        }
        drop(store);
        lab.disk.power_cycle(Survival::Nothing);
    }

    /// Checks the store's contents. Panics on a wrong result, and returns any store error.
    async fn check(&self, lab: &Lab, store: &LocalStore, story: &str) -> Result<(), StoreError> {
        let mut ids: Vec<_> = self.kept.iter().map(|it| it.header.id.clone()).collect();
        ids.sort();
        assert_eq!(list(lab, store).await?, ids, "{story}");
        for sample in &self.kept {
            assert_eq!(store.stat(lab.id, &sample.header.id).await?, sample.header);
        }
        for sample in &self.gone {
            match store.stat(lab.id, &sample.header.id).await {
                Err(StoreError::NotFound { .. }) => {}
                other => panic!("{story}: a removed fragment gives {:?}", other?),
            }
        }
        Ok(())
    }
}

async fn drive_with_index() -> (Lab, Contents) {
    let mut lab = Lab::new();
    lab.config.index_changes = 16;
    let mut contents = Contents::default();
    contents.change(&lab).await;
    assert!(index_files(&lab).len() >= 2, "a checkpoint and a run");
    (lab, contents)
}

/// Measures the index's memory, the disk calls at startup, and the disk calls to list a page, with
/// `count` fragments of each kind.
async fn costs(count: u64) -> [u64; 3] {
    let mut lab = Lab::new();
    lab.config.index_changes = 32;
    let volume = lab.disk.attach().unwrap();
    volume.make_folder("fragments/00").unwrap();
    let id = |number: u64| -> FragmentId { format!("{number:030x}00.local.1.0").parse().unwrap() };
    // Create files without an index, as an older release would. Opening the drive reads only their
    // names.
    (0..count).for_each(|number| drop(volume.create_new(&file_of(&id(number))).unwrap()));
    let store = lab.open().await;
    // Write one at a time, so that checkpoints fall at fixed points. The last five come after a
    // checkpoint.
    for seed in 0..count + 5 {
        lab.put(&store, &tiny(seed)).await.unwrap();
    }
    drop(store);
    lab.disk.kill();
    // A startup that listed the folders would find this file.
    lab.disk.poke(&file_of(&id(count)), &[]);
    // Nothing runs in the background on a disk that can't be written.
    let store = open_read_only(&lab).await;
    let started = stats(&store);
    let page = store.list(lab.id, Some(&id(count / 2)), 10).await.unwrap();
    assert_eq!(page, Vec::from_iter((1..=10).map(|it| id(count / 2 + it))));
    let listing_calls = stats(&store).disk_calls - started.disk_calls;
    let all = store.list(lab.id, None, usize::MAX).await.unwrap();
    assert_eq!(all.len() as u64, 2 * count + 5);
    [started.index_bytes, started.disk_calls, listing_calls]
}

async fn open_read_only(lab: &Lab) -> LocalStore {
    let disk: Arc<dyn Disk> = Arc::new(ReadOnlyDisk::new(lab.disk.clone()));
    let drives = vec![(drive_config(lab.id), disk)];
    let store = LocalStore::open_on(lab.cluster, drives, lab.config.clone());
    store.await.unwrap()
}

#[test]
fn memory_and_the_calls_of_a_start_and_of_a_page_stay_flat() {
    run(async {
        let (few, many) = (costs(192).await, costs(1920).await);
        let both = format!("{few:?} with 389 fragments, {many:?} with 3845");
        // Allow 8 bytes for each additional fragment. Short runs are in memory, a page or two each.
        assert!(many[0] < few[0] + 8 * 3456, "bytes of memory: {both}");
        // A run costs up to 6 calls. Scanning the 250 additional segments would cost 5 each.
        assert!(many[1] < few[1] + 60, "calls of a start: {both}");
        assert!(many[2] < 20, "calls of a page: {both}");
    });
}

/// Damages each index file of a new drive in turn. Returns how often the damage was found only
/// after startup.
async fn damage_each_index_file() -> usize {
    let (lab, contents) = drive_with_index().await;
    let mut found_while_open = 0;
    for (path, bytes) in index_files(&lab) {
        let flips = [20, bytes.len() / 2, bytes.len() - 90, bytes.len() - 30];
        let flips = flips.into_iter().map(Some);
        for flip in flips.chain([None]) {
            let (lab, story) = (lab.fork(), format!("{path}, byte {flip:?}"));
            match flip {
                Some(byte) => lab.disk.flip_bit(&path, byte, 0),
                None => lab.disk.erase(&path),
            }
            let store = lab.open().await;
            if let Err(error) = contents.check(&lab, &store, &story).await {
                assert!(matches!(error, StoreError::Unavailable { .. }), "{error}");
                assert!(drive(&store).reason.contains("index is being rebuilt"));
                found_while_open += 1;
                store.refresh().await;
                contents.check(&lab, &store, &story).await.unwrap();
            }
            assert_eq!(drive(&store).state, DriveState::Online, "{story}");
        }
    }
    found_while_open
}

#[test]
fn a_missing_or_damaged_index_is_rebuilt() {
    run(async {
        // The runs depend on the timing of background merges. With some sets of runs, all damage is
        // found at startup.
        for _ in 0..10 {
            if damage_each_index_file().await > 0 {
                return;
            }
        }
        panic!("no damage was found while the drive was open");
    });
}

#[test]
fn records_that_a_rebuild_could_not_read_are_found_once_they_can_be_read() {
    run(async {
        let lab = Lab::new().indexed();
        // Three full segments, none of which is compacted if it loses a record.
        let kept: Vec<_> = (0..12).map(|number| small(3 + 7 * number)).collect();
        let store = lab.open().await;
        for sample in &kept {
            lab.put(&store, sample).await.unwrap();
        }
        drop(store);
        lab.disk.kill();
        lab.forget_checkpoint();

        let flip = || (lab.disk).flip_bit("segments/0000000000000001.seg", 4096 + 10, 0);
        flip();
        let mut indexes = Vec::new();
        for _start in 0..2 {
            let store = open_and_count(&lab, kept.len() - 1).await;
            assert_eq!(stats(&store).bad_records, 1);
            drop(store);
            lab.disk.kill();
            let mut files = index_files(&lab);
            files.retain(|(path, _)| path.starts_with("staging/checkpoint-"));
            indexes.push(files);
        }
        assert!(!indexes[0].is_empty());
        assert!(indexes[0] == indexes[1], "lasting damage causes no rebuild");

        flip();
        let store = open_and_count(&lab, kept.len()).await;
        assert!(kept[0].read(&store, lab.id).await.unwrap() == kept[0].whole());
    });
}

async fn open_and_count(lab: &Lab, fragments: usize) -> LocalStore {
    let store = lab.open().await;
    assert_eq!(list(lab, &store).await.unwrap().len(), fragments);
    store
}

#[test]
fn a_drive_that_lost_all_its_fragment_files_lists_none_of_them() {
    run(async {
        let (lab, mut contents) = drive_with_index().await;
        let is_file = |it: &Sample| lab.disk.peek(&file_of(&it.header.id)).is_some();
        (contents.gone, contents.kept) = contents.kept.into_iter().partition(is_file);
        assert!(!contents.gone.is_empty());
        lab.disk.erase("fragments");
        let store = lab.open().await;
        contents.check(&lab, &store, "no files").await.unwrap();
    });
}

#[test]
fn a_drive_that_an_older_release_wrote_to_again_is_right() {
    run(async {
        let (mut lab, mut contents) = drive_with_index().await;
        let mut runs = index_files(&lab);
        // Release 0.4.0 empties `staging/`, writes no index, and leaves `index/` alone.
        lab.forget_checkpoint();
        runs.retain(|(path, _)| path.starts_with("index/"));
        lab.config.index_changes = 1 << 17;
        contents.change(&lab).await;
        assert_eq!(index_files(&lab), []);
        (runs.iter()).for_each(|(path, bytes)| lab.disk.poke(path, bytes));

        lab.config.index_changes = 16;
        for story in ["rebuilt", "from the new checkpoint"] {
            let store = lab.open().await;
            contents.check(&lab, &store, story).await.unwrap();
        }
    });
}

#[test]
fn an_older_index_that_is_put_back_is_caught_up_or_rebuilt() {
    run(async {
        let (lab, mut contents) = drive_with_index().await;
        let older = index_files(&lab);
        contents.change(&lab).await;
        (index_files(&lab).iter()).for_each(|(path, _)| lab.disk.erase(path));
        (older.iter()).for_each(|(path, bytes)| lab.disk.poke(path, bytes));
        let store = lab.open().await;
        contents.check(&lab, &store, "older").await.unwrap();
    });
}

#[test]
fn a_drive_that_is_read_only_or_full_opens_without_writing_an_index() {
    run(async {
        let (lab, contents) = drive_with_index().await;
        (index_files(&lab).iter()).for_each(|(path, _)| lab.disk.erase(path));
        let store = open_read_only(&lab).await;
        contents.check(&lab, &store, "read-only").await.unwrap();
        drop(store);

        let space = lab.disk.attach().unwrap().space().unwrap();
        (lab.disk).set_capacity(space.capacity_bytes - space.free_bytes + (64 << 10));
        let store = lab.open().await;
        contents.check(&lab, &store, "full").await.unwrap();
        assert_eq!(lab.disk.names("index"), Vec::<String>::new());
    });
}

#[test]
fn a_file_that_the_index_missed_is_found_and_one_is_removed_without_space_for_a_note() {
    run(async {
        let (lab, _) = drive_with_index().await;
        let (store, sample) = (lab.open().await, large(9));
        let (id, path) = (&sample.header.id, file_of(&sample.header.id));
        lab.put(&store, &sample).await.unwrap();
        let bytes = lab.disk.peek(&path).unwrap();
        store.delete(lab.id, id).await.unwrap();
        lab.disk.poke(&path, &bytes);
        assert!(sample.read(&store, lab.id).await.unwrap() == sample.whole());
        assert!(list(&lab, &store).await.unwrap().contains(id));

        (lab.disk).inject(Fault::always(SimOp::Write).errno(Errno::NOSPC.raw_os_error()));
        assert_eq!(store.delete(lab.id, id).await.unwrap(), Deleted::Removed);
        assert_eq!(lab.disk.peek(&path), None);
    });
}
