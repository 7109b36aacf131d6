//! Tests data folders that were copied, moved or reached through a link.

use std::os::unix::fs::symlink;
use std::process::Command;

use super::*;

/// Copies a folder with `cp -a`.
fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.unwrap().success());
}

/// Clears the recorded data folder, as in metadata from a release that did not record it.
async fn forget_data_folder(root: &Path) {
    let store = Store::open_at(root).await;
    let forgotten = store.metadata.put_setting("data_folder", "").await;
    forgotten.unwrap();
    store.close().await;
}

/// Starts and stops the store in `root`. Returns the folders of its drives.
async fn served(root: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let store = Store::open_at(root).await;
    let started = store.start(&RequestedSettings::default()).await;
    store.close().await;
    let paths = started?.1.into_iter().map(|drive| drive.path);
    let mut paths: Vec<PathBuf> = paths.collect();
    paths.sort();
    Ok(paths)
}

fn drives_in(root: &Path, names: &[&str]) -> Vec<PathBuf> {
    let drives = fs::canonicalize(root).unwrap().join("drives");
    names.iter().map(|name| drives.join(name)).collect()
}

const ALL: [&str; 3] = ["01", "02", "03"];

#[tokio::test]
async fn a_copy_has_its_own_drives_whoever_served_the_original_last() {
    for knows_its_folder in [true, false] {
        let folder = TempDir::new().unwrap();
        load_existing_store(&folder).await;
        let (original, copied) = (folder.path().join("data"), folder.path().join("copy"));
        if !knows_its_folder {
            forget_data_folder(&original).await;
        }
        copy(&original, &copied);
        for start in ["the first", "the second"] {
            let drives = served(&copied).await.unwrap();
            assert_eq!(
                drives,
                drives_in(&copied, &ALL),
                "{start} start of the copy"
            );
        }
        let drives = served(&original).await.unwrap();
        assert_eq!(drives, drives_in(&original, &ALL));
    }
}

#[tokio::test]
async fn a_start_of_a_copy_that_is_cut_between_its_steps_is_still_one_of_a_copy() {
    let folder = TempDir::new().unwrap();
    load_existing_store(&folder).await;
    let (original, copied) = (folder.path().join("data"), folder.path().join("copy"));
    copy(&original, &copied);
    served(&copied).await.unwrap();
    // Simulate a crash after the drives' new paths were recorded, but before the data folder was.
    let store = Store::open_at(&copied).await;
    let old = fs::canonicalize(&original).unwrap();
    let put = store
        .metadata
        .put_setting("data_folder", old.to_str().unwrap());
    put.await.unwrap();
    store.close().await;
    let drives = served(&copied).await.unwrap();
    assert_eq!(drives, drives_in(&copied, &ALL));
}

#[tokio::test]
async fn a_copy_without_one_of_its_drives_is_refused_while_the_original_is_there() {
    let folder = TempDir::new().unwrap();
    load_existing_store(&folder).await;
    let (original, copied) = (folder.path().join("data"), folder.path().join("copy"));
    // A drive outside the data folder, as `drive add` creates it.
    let outside = fs::canonicalize(folder.path()).unwrap().join("disk");
    let last = drives_in(&original, &ALL).pop().unwrap();
    fs::rename(&last, &outside).unwrap();
    symlink(&outside, &last).unwrap();
    served(&original).await.unwrap();
    let store = Store::open_at(&original).await;
    let mut known = store.metadata.drives().await.unwrap();
    let drive = known
        .iter_mut()
        .find(|drive| Path::new(&drive.path) == last)
        .unwrap();
    drive.path = outside.display().to_string();
    store.metadata.upsert_drives(known).await.unwrap();
    store.close().await;
    fs::remove_file(&last).unwrap();
    copy(&original, &copied);

    let message = served(&copied).await.unwrap_err().to_string();
    for folder in [&original, &copied] {
        let folder = fs::canonicalize(folder).unwrap();
        assert!(message.contains(folder.to_str().unwrap()), "{message}");
    }
    assert!(message.contains(outside.to_str().unwrap()), "{message}");
    let mut all = drives_in(&original, &ALL[..2]);
    all.push(outside.clone());
    all.sort();
    assert_eq!(
        served(&original).await.unwrap(),
        all,
        "the original is whole"
    );

    // Follow the error message's advice and copy the drive too.
    copy(&outside, &copied.join("drives/03"));
    assert_eq!(served(&copied).await.unwrap(), drives_in(&copied, &ALL));

    // Moving the original works too.
    let moved = folder.path().join("moved");
    fs::rename(&original, &moved).unwrap();
    let mut all = drives_in(&moved, &ALL[..2]);
    all.push(outside);
    all.sort();
    assert_eq!(served(&moved).await.unwrap(), all);
}

#[tokio::test]
async fn a_copy_of_links_leads_to_the_originals_disks_and_is_refused() {
    let folder = TempDir::new().unwrap();
    load_existing_store(&folder).await;
    let (original, copied) = (folder.path().join("data"), folder.path().join("copy"));
    for (disk, drive) in ["a", "b", "c"].iter().zip(drives_in(&original, &ALL)) {
        let disk = folder.path().join(disk);
        fs::rename(&drive, &disk).unwrap();
        symlink(&disk, &drive).unwrap();
    }
    assert_eq!(served(&original).await.unwrap(), drives_in(&original, &ALL));
    for knows_its_folder in [true, false] {
        if !knows_its_folder {
            forget_data_folder(&original).await;
        }
        copy(&original, &copied);
        let message = served(&copied).await.unwrap_err().to_string();
        assert!(message.contains("is a copy of"), "{message}");
        fs::remove_dir_all(&copied).unwrap();
    }
    copy(&original, &copied);
    fs::remove_dir_all(&original).unwrap();
    assert_eq!(
        served(&copied).await.unwrap(),
        drives_in(&copied, &ALL),
        "without the original it is the store"
    );
}

#[tokio::test]
async fn a_moved_folder_takes_its_drives_along_and_expects_the_missing_one_there() {
    let folder = TempDir::new().unwrap();
    load_existing_store(&folder).await;
    let (old, new) = (folder.path().join("data"), folder.path().join("new"));
    fs::remove_dir_all(old.join("drives/02")).unwrap();
    fs::rename(&old, &new).unwrap();
    // A different store at the old location must not affect the moved store.
    load_existing_store(&folder).await;
    for _start in 0..2 {
        assert_eq!(served(&new).await.unwrap(), drives_in(&new, &ALL));
    }
}

#[tokio::test]
async fn a_link_to_the_data_folder_or_to_a_drive_is_not_a_second_one() {
    let folder = TempDir::new().unwrap();
    load_existing_store(&folder).await;
    let (data, link) = (folder.path().join("data"), folder.path().join("link"));
    symlink(&data, &link).unwrap();
    assert_eq!(served(&link).await.unwrap(), drives_in(&data, &ALL));

    let drives = drives_in(&data, &["01", "05", "06"]);
    fs::rename(&drives[0], &drives[1]).unwrap();
    symlink(&drives[1], &drives[2]).unwrap();
    assert_eq!(
        served(&data).await.unwrap(),
        drives_in(&data, &["02", "03", "05"]),
        "neither is the folder where it was, and both are one"
    );
}
