//! The checksum in a version's row: every command that writes or changes a version keeps it valid,
//! and reading an altered row is an error.
//!
//! On SQLite, each journalled test of this suite ends with [`check`], on both the database and the
//! rows restored from the journal. That covers every command that those tests run.

use std::assert_matches;

use holdfast_metadata::command::PutTags;
use holdfast_metadata::model::{
    Attributes, Bypass, LockState, Origin, RetentionMode, StoredChecksum, VersionId,
    VersionSelector, Versioning,
};
use holdfast_metadata::{Metadata, MetadataError};

use super::lifecycle::{drops, expires, set_rules, turn};
use super::object_lock::{hold, lockable, retain, sql, until};
use super::world::{HOUR_MS, START_MS, World, complete_of, copy_of, query};

super::on_both! {
    every_command_that_changes_a_version_leaves_its_row_right,
    an_altered_row_is_an_error_and_hides_no_other,
    an_altered_row_is_made_right_by_nobody,
    a_row_from_before_is_believed,
    an_altered_slice_or_part_is_an_error,
}

/// Fails unless each version's row has a matching checksum.
pub(crate) async fn check(metadata: &Metadata) {
    let mut after = None;
    loop {
        let page = metadata.audit_versions(after.as_ref(), 1000).await.unwrap();
        let Some(last) = page.last() else { return };
        after = Some(last.at.clone());
        for version in &page {
            let key = String::from_utf8_lossy(&version.at.key);
            let row = format!("{key} {}: {}", version.version_id, version.attributes);
            assert!(version.attributes.contains("\"row_check\":\""), "{row}");
            assert!(!version.is_altered, "{row}");
        }
    }
}

fn tagged(key: &str, version: VersionSelector, tag: Option<&str>) -> PutTags {
    PutTags {
        bucket: "b".to_owned(),
        key: key.as_bytes().to_vec(),
        version,
        tags: tag
            .map(|tag| ("tag".to_owned(), tag.to_owned()))
            .into_iter()
            .collect(),
        origin: Origin::default(),
    }
}

fn described() -> Attributes {
    Attributes {
        headers: [("content-type".to_owned(), "text/plain".to_owned())].into(),
        user: [("owner".to_owned(), "zo\u{eb} \"\\".to_owned())].into(),
        checksum: Some(StoredChecksum {
            algorithm: "CRC64NVME".to_owned(),
            value: "AAAAAAAAAAA=".to_owned(),
            composite: false,
        }),
        ..Attributes::default()
    }
}

async fn every_command_that_changes_a_version_leaves_its_row_right(world: World) {
    let bucket = lockable(&world, None).await;
    let metadata = &world.metadata;
    // PutObject: plain, with attributes, empty, and locked.
    world.put("b", "plain", 10, "e").await;
    let mut put = world.put_of("b", "described", 20, "e");
    put.attributes = described();
    metadata.put_object(put).await.unwrap();
    world.put("b", "empty", 0, "e").await;
    let mut put = world.put_of("b", "locked", 30, "e");
    put.lock = LockState {
        retention: Some(until(RetentionMode::Governance, START_MS + HOUR_MS)),
        legal_hold: Some(true),
    };
    let locked = metadata.put_object(put).await.unwrap().version_id.unwrap();
    check(metadata).await;

    // CompleteUpload, CopyObject.
    let upload = world.upload("b", "parts").await;
    let one = world.part("b", &upload, 1, 100).await;
    let two = world.part("b", &upload, 2, 50).await;
    let complete = complete_of("b", &upload, &[&one, &two]);
    metadata.complete_upload(complete).await.unwrap();
    for key in ["described", "parts", "empty"] {
        let source = world.current(&bucket, key).await.unwrap();
        let mut copy = copy_of(&source, "b", &format!("{key}-copy"));
        copy.attributes = source.attributes.clone();
        metadata.copy_object(copy).await.unwrap();
    }
    check(metadata).await;

    // PutTags and their removal, of old versions too; PutRetention, PutLegalHold.
    for tag in [Some("one"), Some("two"), None] {
        for key in ["plain", "described", "parts-copy"] {
            let put = tagged(key, VersionSelector::Current, tag);
            metadata.put_tags(put).await.unwrap();
        }
        let put = tagged("locked", VersionSelector::Exact(locked.clone()), tag);
        metadata.put_tags(put).await.unwrap();
        check(metadata).await;
    }
    let later = until(RetentionMode::Governance, START_MS + 2 * HOUR_MS);
    let retained = retain(&world, "locked", &locked, Some(later), Bypass::No);
    retained.await.unwrap();
    hold(&world, "locked", &locked, false).await.unwrap();
    check(metadata).await;

    // DeleteObject: add a delete marker, remove it again, and remove a version.
    let marker = world.delete("b", "plain").await.version_id.unwrap();
    check(metadata).await;
    world.delete_version("b", "plain", &marker).await;
    let newer = world.put("b", "plain", 11, "e2").await.version_id.unwrap();
    world.delete_version("b", "plain", &newer).await;
    assert_eq!(world.current(&bucket, "plain").await.unwrap().etag, "e");
    check(metadata).await;

    // Null versions that replace each other, and that stay when versioning is enabled.
    world.bucket("null").await;
    for etag in ["one", "two"] {
        world.put("null", "k", 5, etag).await;
    }
    for versioning in [Versioning::Enabled, Versioning::Suspended] {
        metadata.set_versioning("null", versioning).await.unwrap();
        world.put("null", "k", 6, "three").await;
        world.delete("null", "k").await;
        check(metadata).await;
    }

    // Lifecycle: scheduled by a walk, hidden by a delete marker, and removed.
    set_rules(metadata, "b", vec![expires(1), drops(1, 0)]).await;
    for _ in 0..3 {
        turn(metadata).await;
        check(metadata).await;
        world.clock.advance_ms(24 * HOUR_MS);
    }
    assert!(
        world
            .current(&bucket, "plain")
            .await
            .unwrap()
            .is_delete_marker
    );
}

/// Corruptions that a flipped bit can cause, column by column.
const ALTERED: [&str; 8] = [
    "size = 144474",
    "etag = 'f'",
    "last_modified_ms = last_modified_ms + 4096",
    "parts = 1",
    "is_marker = 1",
    "sequence = sequence + 8",
    "attributes = REPLACE(attributes, 'text/plain', 'text/qlain')",
    "attributes = REPLACE(attributes, 'AAAAAAAAAAA=', 'AAAAAAAAAAE=')",
];

async fn an_altered_row_is_an_error_and_hides_no_other(world: World) {
    let bucket = world.bucket("b").await;
    for (number, altered) in ALTERED.iter().enumerate() {
        let (key, other) = (format!("{number}"), format!("{number}-other"));
        for key in [&key, &other] {
            let mut put = world.put_of("b", key, 1_193_050, "e");
            put.attributes = described();
            world.metadata.put_object(put).await.unwrap();
        }
        let hex: String = key.bytes().map(|byte| format!("{byte:02x}")).collect();
        let column = match world.is_postgres() {
            true => format!("'\\x{hex}'::BYTEA"),
            false => format!("X'{hex}'"),
        };
        sql(
            &world,
            &format!("UPDATE versions SET {altered} WHERE key = {column}"),
        )
        .await;
        for found in [
            world.current(&bucket, &key).await,
            world.exact(&bucket, &key, &VersionId::null()).await,
        ] {
            let Err(MetadataError::Corrupt(what)) = found else {
                panic!("{altered}: {found:?}");
            };
            assert!(what.contains(&format!("`{key}`")), "{what}");
            assert!(what.contains("docs/backup-and-restore.md"), "{what}");
        }
        let right = world.current(&bucket, &other).await.unwrap();
        assert_eq!((right.size, right.attributes), (1_193_050, described()));
        let listed = world.list(query(&bucket, 100)).await.0;
        assert!(listed.contains(&other), "{altered}: {listed:?}");
        // A row that is flagged as a delete marker is not in object listings.
        assert_eq!(
            listed.contains(&key),
            *altered != "is_marker = 1",
            "{altered}"
        );
        // Overwriting the object replaces the corrupt row.
        world.put("b", &key, 5, "new").await;
        assert_eq!(world.current(&bucket, &key).await.unwrap().etag, "new");
    }
    check(&world.metadata).await;
}

async fn an_altered_row_is_made_right_by_nobody(world: World) {
    let bucket = world.bucket("b").await;
    world.put("b", "k", 100, "e").await;
    let source = world.current(&bucket, "k").await.unwrap();
    sql(&world, "UPDATE versions SET etag = 'f'").await;
    let put = tagged("k", VersionSelector::Current, Some("x"));
    let refused = world.metadata.put_tags(put).await;
    assert_matches!(refused, Err(MetadataError::Corrupt(_)));
    let refused = world.copy(&source, "b", "copy").await;
    assert_matches!(refused, Err(MetadataError::Corrupt(_)));
    // Lifecycle does not trust an altered date either.
    set_rules(&world.metadata, "b", vec![expires(1)]).await;
    sql(&world, "UPDATE versions SET last_modified_ms = 1").await;
    for _ in 0..3 {
        turn(&world.metadata).await;
        world.clock.advance_ms(24 * HOUR_MS);
    }
    assert_eq!(world.list(query(&bucket, 10)).await.0, ["k"]);
    sql(
        &world,
        &format!("UPDATE versions SET etag = 'e', last_modified_ms = {START_MS}"),
    )
    .await;
    assert_eq!(world.current(&bucket, "k").await.unwrap(), source);
    turn(&world.metadata).await;
    assert!(world.list(query(&bucket, 10)).await.0.is_empty());
}

async fn a_row_from_before_is_believed(world: World) {
    let bucket = world.bucket("b").await;
    let mut put = world.put_of("b", "k", 100, "e");
    put.attributes = described();
    world.metadata.put_object(put).await.unwrap();
    let text = serde_json::to_string(&described()).unwrap();
    let text = text.replace('\'', "''");
    sql(
        &world,
        &format!("UPDATE versions SET attributes = '{text}'"),
    )
    .await;
    let version = world.current(&bucket, "k").await.unwrap();
    assert_eq!(version.attributes, described());
    world.copy(&version, "b", "copy").await.unwrap();
    // The next change of its tags gives it a checksum.
    let put = tagged("k", VersionSelector::Current, Some("x"));
    world.metadata.put_tags(put).await.unwrap();
    check(&world.metadata).await;
}

async fn an_altered_slice_or_part_is_an_error(world: World) {
    let bucket = world.bucket("b").await;
    let upload = world.upload("b", "k").await;
    let mut parts = Vec::new();
    for number in 1..=3 {
        parts.push(world.part("b", &upload, number, 4096).await);
    }
    let complete = complete_of("b", &upload, &parts.iter().collect::<Vec<_>>());
    world.metadata.complete_upload(complete).await.unwrap();
    let version = world.current(&bucket, "k").await.unwrap();
    // Alter the middle slice and read a range inside it, so that its neighbours are not part of the
    // result.
    let range = 5000..5010;
    for altered in ["start = 4097", "start = 4608", "len = 4095", "len = 8192"] {
        let middle = "WHERE start > 0 AND start < 8000";
        sql(&world, &format!("UPDATE slices SET {altered} {middle}")).await;
        let found = world.metadata.slices(version.uid, range.clone()).await;
        assert!(
            matches!(found, Err(MetadataError::Corrupt(_))),
            "{altered}: {found:?}"
        );
        let size = altered.replace("len", "size");
        sql(&world, &format!("UPDATE object_parts SET {size} {middle}")).await;
        let found = world.metadata.object_part(version.uid, 2).await;
        assert!(
            matches!(found, Err(MetadataError::Corrupt(_))),
            "{size}: {found:?}"
        );
        for (table, len) in [("slices", "len"), ("object_parts", "size")] {
            let right = format!("UPDATE {table} SET start = 4096, {len} = 4096 {middle}");
            sql(&world, &right).await;
        }
        assert_eq!(world.slices(&version).await.len(), 3);
        for number in 1..=3 {
            let part = world.metadata.object_part(version.uid, number).await;
            assert_eq!(part.unwrap().unwrap().size, 4096);
        }
    }
    world.put("b", "whole", 100, "e").await;
    let whole = world.current(&bucket, "whole").await.unwrap();
    sql(&world, "UPDATE slices SET blob_offset = 1 WHERE len = 100").await;
    let found = world.metadata.slices(whole.uid, 5..6).await;
    assert_matches!(found, Err(MetadataError::Corrupt(_)));
}
