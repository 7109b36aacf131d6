//! First and later starts with a list of drive folders.

use std::os::unix::fs::symlink;

use super::*;

fn folders(folder: &TempDir, names: &[&str]) -> Vec<PathBuf> {
    let root = fs::canonicalize(folder.path()).unwrap();
    let create = |name| {
        fs::create_dir_all(root.join(name)).unwrap();
        root.join(name)
    };
    names.iter().map(create).collect()
}

fn listing(folders: &[PathBuf]) -> RequestedSettings {
    RequestedSettings {
        folders: folders.to_vec(),
        shared_disk: true,
        ..RequestedSettings::default()
    }
}

fn paths(drives: Vec<FoundDrive>) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = drives.into_iter().map(|drive| drive.path).collect();
    paths.sort();
    paths
}

#[test]
fn every_number_of_drives_gets_a_layout_that_fits() {
    for drives in 1..=MAX_DRIVES {
        let requested = RequestedSettings {
            drives: Some(drives),
            ..RequestedSettings::default()
        };
        let layout = plan(&requested).unwrap().layout;
        assert_eq!(layout.m() > 0, drives > 1, "{layout} on {drives}");
        let writes_with_one_offline = u16::from(layout.write_quorum()) < drives;
        assert_eq!(writes_with_one_offline, drives > 2, "{layout} on {drives}");
    }
}

#[test]
fn a_wrong_list_is_refused_before_anything_is_created() {
    let folder = TempDir::new().unwrap();
    let root = folder.path().join("data");
    let at = |name: &str| folder.path().join(name);
    folders(&folder, &["a/lost+found", "b", "c/inner", "used/photos"]);
    symlink(at("b"), at("link")).unwrap();
    fs::write(at("file"), "").unwrap();
    let refusal =
        |requested: RequestedSettings| check_plan(&root, &requested).unwrap_err().to_string();
    for (names, expected) in [
        (["a", "a"], "are the same folder"),
        (["b", "link"], "are the same folder"),
        (["c/inner", "c"], "one must not be inside another"),
        (["a", "."], "and the data folder"),
        (["a", "typo"], "typo does not exist"),
        (["a", "file"], "is not a folder"),
        (["a", "used"], "it contains `photos`"),
    ] {
        let message = refusal(listing(&names.map(at)));
        assert!(message.contains(expected), "{names:?}: {message}");
    }
    let good = listing(&["a", "link"].map(at));
    check_plan(&root, &good).unwrap();
    let one_disk = refusal(RequestedSettings {
        shared_disk: false,
        ..good.clone()
    });
    assert!(one_disk.contains("are on the same disk"), "{one_disk}");
    let other_count = refusal(RequestedSettings {
        drives: Some(6),
        ..good
    });
    assert!(other_count.contains("folders has 2"), "{other_count}");
    assert!(!root.exists() && !at("typo").exists());
}

#[tokio::test]
async fn an_interrupted_first_start_keeps_to_its_list() {
    let folder = TempDir::new().unwrap();
    let listed = folders(&folder, &["a", "b", "c"]);
    let store = Store::open(&folder).await;
    let requested = listing(&listed);
    let fixed = load_or_init_settings(&store.metadata, &store.data, &requested)
        .await
        .unwrap();
    format_or_reuse(&listed[0], fixed.cluster).unwrap();

    let shorter = store.start(&listing(&listed[..2])).await.unwrap_err();
    assert!(shorter.to_string().contains("began with 3"), "{shorter}");
    let (_, drives) = store.start(&listing(&[])).await.unwrap();
    assert_eq!(paths(drives), listed);
    assert!(!store.data.drive(1).exists());
    store.close().await;
}

#[tokio::test]
async fn folders_that_are_numbered_drives_get_no_second_link() {
    let folder = TempDir::new().unwrap();
    let listed = folders(&folder, &["data/drives/01", "b"]);
    let store = Store::open(&folder).await;
    symlink(&listed[1], store.data.drive(2)).unwrap();
    let (_, drives) = store.start(&listing(&listed)).await.unwrap();
    assert_eq!(paths(drives), [store.data.drive(1), store.data.drive(2)]);
    assert_eq!(identities(store.data.root()).unwrap().len(), 2);
    store.close().await;
}

#[tokio::test]
async fn a_drive_that_is_mounted_elsewhere_is_found_through_the_list() {
    let folder = TempDir::new().unwrap();
    let mut listed = folders(&folder, &["a", "b"]);
    let store = Store::open(&folder).await;
    store.start(&listing(&listed)).await.unwrap();
    let moved = listed[1].with_file_name("c");
    fs::rename(&listed[1], &moved).unwrap();
    listed[1] = moved;

    links::add_listed(&store.data, &listed).unwrap();
    let (_, drives) = store.start(&listing(&listed)).await.unwrap();
    links::prune(&store.data, &drives);
    assert_eq!(paths(drives), listed);
    assert_eq!(links::targets(&store.data), listed);
    store.close().await;
}

/// Earlier releases ignored `storage_node.drives`, so it can name anything.
#[tokio::test]
async fn a_list_does_not_change_a_store_that_began_without_one() {
    let folder = TempDir::new().unwrap();
    let (_, first) = load_existing_store(&folder).await;
    let mut listed = folders(&folder, &["empty", "foreign"]);
    format_drive(&listed[1], ClusterId::generate(), DriveId::generate()).unwrap();
    listed.push(folder.path().join("absent"));
    let requested = RequestedSettings {
        folders: listed.clone(),
        ..requested("2+1", 3)
    };

    let store = Store::open(&folder).await;
    check_plan(store.data.root(), &requested).unwrap();
    links::add_listed(&store.data, &listed).unwrap();
    let (_, drives) = store.start(&requested).await.unwrap();
    assert_eq!(sorted(drives), sorted(first));
    assert!(links::targets(&store.data).is_empty());
    assert_eq!(fs::read_dir(&listed[0]).unwrap().count(), 0);
    store.close().await;
}
