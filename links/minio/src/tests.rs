//! Reads the volumes in `samples`, which MinIO's releases of 2023 and 2025 wrote with compression and a KMS key.

#![allow(clippy::unwrap_used, reason = "a failure fails the test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use proptest::sample::Index;

use crate::folder_names::Window;
use crate::{Error, ListQuery, StaticKey, Volume, s2, xl_meta};

const KMS_KEY: &str = "main:MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=";

fn objects() -> BTreeMap<&'static str, Vec<u8>> {
    BTreeMap::from([
        ("big.txt", b"line of text 123\n".repeat(200_000)),
        ("empty", Vec::new()),
        ("kms.txt", b"secret".repeat(20_000)),
        ("s3.txt", b"secret".repeat(20_000)),
        ("small", b"hello".to_vec()),
    ])
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(folder)
        .unwrap()
        .map(|it| it.unwrap().path())
        .collect();
    paths.sort();
    paths
        .into_iter()
        .flat_map(|it| if it.is_dir() { files(&it) } else { vec![it] })
        .collect()
}

/// A copy of a sample, and its drives.
fn sample(release: &str) -> (tempfile::TempDir, Vec<PathBuf>) {
    let (from, to) = (
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("samples")
            .join(release),
        tempfile::tempdir().unwrap(),
    );
    for file in files(&from) {
        let copy = to.path().join(file.strip_prefix(&from).unwrap());
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::copy(file, copy).unwrap();
    }
    let drives = fs::read_dir(to.path())
        .unwrap()
        .map(|it| it.unwrap().path())
        .collect::<BTreeSet<_>>();
    (to, drives.into_iter().collect())
}

fn open(drives: &[PathBuf]) -> Result<Volume, Error> {
    Volume::open(drives, Some(StaticKey::parse(KMS_KEY).unwrap()))
}

/// `Ok(None)` if the key is absent.
fn read(volume: &Volume, key: &str, from: u64) -> Result<Option<Vec<u8>>, String> {
    let versions = volume.versions("plain", key).map_err(|it| it.to_string())?;
    let Some(object) = versions.into_iter().next() else {
        return Ok(None);
    };
    let size = object.summary.size;
    let pieces: Result<Vec<_>, _> = object.read(from.min(size)..size).collect();
    Ok(Some(pieces.map_err(|it| it.to_string())?.concat()))
}

#[test]
fn both_releases_open_with_their_objects_settings_and_users() {
    for release in ["2023", "2025"] {
        let (_folder, drives) = sample(release);
        let volume = open(&drives).unwrap();
        for (key, bytes) in objects() {
            for from in [0, 3, 70_000, 2_500_000] {
                let rest = bytes.get(from..).unwrap_or_default();
                assert!(
                    read(&volume, key, from as u64).unwrap().unwrap() == rest,
                    "{release} {key} {from}"
                );
            }
        }
        let locked = volume.versions("locked", "a").unwrap();
        assert_eq!(
            Vec::from_iter(locked.iter().map(|it| it.summary.is_marker)),
            [true, false, false]
        );
        assert!(
            locked[2]
                .headers()
                .any(|it| it == ("x-amz-object-lock-legal-hold", b"ON"))
        );
        assert!(
            volume
                .bucket("locked")
                .unwrap()
                .documents
                .contains_key("object-lock")
        );
        assert_eq!(
            volume.settings().unwrap()["MINIO_API_CORS_ALLOW_ORIGIN"],
            "https://a.example"
        );
        let identities = volume.identities().unwrap();
        assert_eq!(identities["users.json"]["ann"]["secretKey"], "annsecret123");
        assert!(
            identities["svcaccts.json"]["svc1"]["sessionPolicy"]
                .to_string()
                .contains("plain/*")
        );

        let without_key = Volume::open(&drives, None).unwrap();
        assert!(
            without_key
                .identities()
                .unwrap_err()
                .to_string()
                .contains("MINIO_KMS_SECRET_KEY")
        );
        assert!(
            read(&without_key, "kms.txt", 0)
                .unwrap_err()
                .contains("MINIO_KMS_SECRET_KEY")
        );
    }
}

#[test]
fn a_release_deletes_only_the_files_of_verified_versions() {
    let (_folder, drives) = sample("2025");
    fs::write(drives[0].join("plain/big.txt/note"), "loose").unwrap();
    fs::create_dir(drives[1].join("plain/dangling")).unwrap();
    fs::copy(
        drives[1].join("plain/small/xl.meta"),
        drives[1].join("plain/dangling/xl.meta"),
    )
    .unwrap();
    let volume = open(&drives).unwrap();
    assert_eq!(read(&volume, "dangling", 0), Ok(None));
    let leftovers = volume.leftovers(|_| false).unwrap();
    assert_eq!(
        (leftovers.loose_files.count, leftovers.remnants.count),
        (1, 1)
    );
    assert!(
        volume
            .remove_key(
                "plain",
                "big.txt",
                &volume.summaries("plain", "small").unwrap()
            )
            .is_err()
    );
    for key in objects().into_keys().chain(["dangling"]) {
        volume
            .remove_key("plain", key, &volume.summaries("plain", key).unwrap())
            .unwrap();
    }
    let left = Vec::from_iter(drives.iter().flat_map(|it| files(&it.join("plain"))));
    assert_eq!(
        left,
        [
            drives[0].join("plain/big.txt/note"),
            drives[1].join("plain/dangling/xl.meta")
        ]
    );
}

#[test]
fn windows_of_names_cover_a_folder_once() {
    let (_folder, drives) = sample("2025");
    let names = Vec::from_iter((0..200).map(|it| format!("{it:03}")));
    for (index, name) in names.iter().enumerate() {
        for drive in &drives[index % 4..] {
            fs::create_dir_all(drive.join("many").join(name)).unwrap();
        }
    }
    let (sets, mut found, mut next) =
        (open(&drives).unwrap().sets, Vec::new(), Some(String::new()));
    while let Some(first) = next {
        let window = Window::read(&sets, "many", &first, 300).unwrap();
        found.extend(window.names_from(&first).map(str::to_owned));
        next = window.end;
    }
    assert_eq!(found, names);
}

fn damage(file: &Path, (kind, at, byte): (u8, Index, u8)) {
    let mut bytes = fs::read(file).unwrap();
    let at = at.index(bytes.len().max(1));
    match kind {
        0 => bytes.truncate(at),
        1 => bytes.iter_mut().skip(at).take(40).for_each(|it| *it = byte),
        _ => bytes
            .iter_mut()
            .skip(at)
            .take(1)
            .for_each(|it| *it ^= byte | 1),
    }
    fs::write(file, bytes).unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    /// The sample has two parity shards on four drives, and one for `small`.
    #[test]
    fn damage_is_repaired_or_reported_and_never_hides_a_key(
        worn in 1..=4_usize,
        blows in prop::collection::vec((any::<Index>(), (0..3_u8, any::<Index>(), any::<u8>())), 1..150),
    ) {
        let (_folder, drives) = sample("2025");
        let identities = open(&drives).unwrap().identities().unwrap();
        let exposed = Vec::from_iter(drives[..worn].iter().flat_map(|it| files(it)));
        for (file, blow) in blows {
            damage(file.get::<PathBuf>(&exposed), blow);
        }
        let volume = match open(&drives) {
            Ok(volume) => volume,
            // A changed digit can make a drive appear to belong to another MinIO.
            Err(_) => return Ok(()),
        };
        for (key, bytes) in objects() {
            match read(&volume, key, 0) {
                Ok(found) => prop_assert!(found == Some(bytes), "{key} is wrong or absent"),
                Err(error) => prop_assert!(worn > if key == "small" { 1 } else { 2 }, "{key}: {error}"),
            }
        }
        if let Ok(found) = volume.identities() {
            prop_assert_eq!(found, identities);
        }
    }

    #[test]
    fn a_listing_is_that_of_a_sorted_set(
        keys in prop::collection::btree_set("[a0-]{1,2}(/[a0-]{1,2}){0,2}/?", 0..25),
        prefix in "[a/-]{0,3}",
        delimiter in prop::option::of("[/-]"),
        limit in 1..5_usize,
    ) {
        let (_folder, drives) = sample("2023");
        for key in &keys {
            let folder = drives[0].join("listed").join(crate::votes::folder_of(key).unwrap());
            fs::create_dir_all(&folder).unwrap();
            fs::copy(drives[0].join("plain/small/xl.meta"), folder.join("xl.meta")).unwrap();
        }
        fs::create_dir_all(drives[0].join("listed/a/empty")).unwrap();
        let group = |key: &String| {
            let rest = key.strip_prefix(&prefix)?;
            let end = delimiter.as_ref().and_then(|it| rest.find(it)).map_or(rest.len(), |at| at + 1);
            Some(format!("{prefix}{}", &rest[..end]))
        };
        let (volume, mut found, mut next) = (open(&drives).unwrap(), Vec::new(), Some(String::new()));
        while let Some(after) = next {
            let query = ListQuery { bucket: "listed", prefix: &prefix, delimiter: delimiter.as_deref(), after: &after, has_versions: false, limit };
            let page = volume.list(query).unwrap();
            found.extend(BTreeSet::from_iter(page.keys.into_iter().map(|it| it.0).chain(page.prefixes)));
            next = page.next;
        }
        prop_assert_eq!(found, Vec::from_iter(BTreeSet::from_iter(keys.iter().filter_map(group))));
    }
}

proptest! {
    /// The checksum is recomputed, so that the damage reaches the parser and the reader.
    #[test]
    fn no_metadata_makes_the_reader_panic(key in any::<Index>(), changes in prop::collection::vec((any::<Index>(), any::<u8>()), 1..4)) {
        let (folder, key) = (tempfile::tempdir().unwrap(), *key.get(&["small", "kms.txt", "s3.txt"]));
        let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("samples/2023/data");
        let mut bytes = fs::read(from.join("plain").join(key).join(xl_meta::FILE)).unwrap();
        let end = 13 + u32::from_be_bytes(bytes[9..13].try_into().unwrap()) as usize;
        for (at, byte) in changes {
            bytes[13 + at.index(end - 13)] = byte;
        }
        let checksum = twox_hash::XxHash64::oneshot(0, &bytes[13..end]) as u32;
        bytes[end + 1..end + 5].copy_from_slice(&checksum.to_be_bytes());
        for (name, content) in [(format!("plain/{key}/xl.meta"), bytes), (".minio.sys/format.json".to_owned(), fs::read(from.join(".minio.sys/format.json")).unwrap())] {
            let file = folder.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, content).unwrap();
        }
        if let Ok(Some(found)) = read(&open(&[folder.path().to_owned()]).unwrap(), key, 0) {
            prop_assert!(found.len() < 1 << 20, "a length from the file was trusted");
        }
    }

    #[test]
    fn a_compressed_block_has_its_length_or_is_refused(input in prop::collection::vec(any::<u8>(), 0..40), len in 0..200_usize) {
        prop_assert!(s2::decode_block(&input, len).is_none_or(|it| it.len() == len));
    }
}
