//! A folder's deleted files and their restore, when a key changes several times within one cut.

use std::sync::Arc;

use holdfast_metadata::model::{Bucket, VersionId};
use holdfast_metadata::snapshots::{DiffCursor, HistorySettings, RestoreRequest};
use holdfast_model::history::log::{Author, HistoryEntry};

use super::{pass, point, restore_of};
use crate::world::{World, delete_of};

crate::on_both! {
    the_last_deletion_of_a_recreated_file_is_listed,
    a_file_that_no_cut_has_is_listed_as_not_kept,
    a_restore_brings_back_the_version_that_the_marker_hid,
    a_second_marker_deletes_nothing,
    a_version_that_the_marker_did_not_hide_stays_hidden,
    a_file_whose_versions_were_all_deleted_by_id_comes_back,
}

async fn start_window(world: &World) {
    let window = HistorySettings {
        window_seconds: Some(3600),
        ..HistorySettings::default()
    };
    world.metadata.set_history("b", window, None).await.unwrap();
    pass(world, 1000).await;
}

/// Writes an object that the tests recognize by its size.
async fn put(world: &World, key: &str, size: u64) -> Option<VersionId> {
    world.put("b", key, size, "e").await.version_id
}

async fn delete(world: &World, author: &str, key: &str, version: Option<&VersionId>) {
    let mut command = delete_of("b", key, version);
    command.origin.author = Some(Arc::new(Author {
        account: None,
        name: author.to_owned(),
    }));
    world.metadata.delete_object(command).await.unwrap();
}

/// Lists the deleted files as `KEY AUTHOR SIZE`, and checks that a restore would bring back exactly
/// the objects of these sizes.
async fn deleted(world: &World, bucket: &Bucket) -> Vec<String> {
    let (metadata, start) = (&world.metadata, DiffCursor::default());
    let page = metadata.deleted_keys(bucket, b"", false, &start).await;
    let entries = page.unwrap().entries;
    let request = RestoreRequest {
        point: None,
        keep_new: true,
        ..restore_of("b", point("unused"))
    };
    let preview = metadata.preview_restore(bucket, &request, &start).await;
    let restored = preview.unwrap().entries.into_iter();
    let kept = |it: &HistoryEntry| Some((it.key.as_bytes().to_vec(), it.event.size?));
    assert_eq!(
        Vec::from_iter(restored.map(|it| (it.key, it.from.unwrap().size))),
        Vec::from_iter(entries.iter().filter_map(kept))
    );
    let line = |it: &HistoryEntry| {
        let author = &it.event.author.as_ref().unwrap().name;
        format!("{} {author} {:?}", it.key, it.event.size)
    };
    entries.iter().map(line).collect()
}

async fn the_last_deletion_of_a_recreated_file_is_listed(world: World) {
    let bucket = world.bucket("b").await;
    put(&world, "k", 1).await;
    start_window(&world).await;
    delete(&world, "ann", "k", None).await;
    pass(&world, 1000).await;
    put(&world, "k", 2).await;
    delete(&world, "bob", "k", None).await;
    assert_eq!(deleted(&world, &bucket).await, ["k bob Some(1)"]);
}

async fn a_file_that_no_cut_has_is_listed_as_not_kept(world: World) {
    let bucket = world.bucket("b").await;
    start_window(&world).await;
    put(&world, "folder/k", 1).await;
    delete(&world, "bob", "folder/k", None).await;
    pass(&world, 1000).await;
    assert_eq!(deleted(&world, &bucket).await, ["folder/k bob None"]);

    let start = DiffCursor::default();
    let page = world
        .metadata
        .deleted_keys(&bucket, b"", true, &start)
        .await;
    let entries = page.unwrap().entries;
    assert_eq!(entries.len(), 1);
    assert_eq!(entries[0].folder.as_deref(), Some("folder/"));
    assert_eq!(entries[0].point, None);
}

async fn a_restore_brings_back_the_version_that_the_marker_hid(world: World) {
    let bucket = world.versioned_bucket("b").await;
    put(&world, "overwritten", 1).await;
    put(&world, "purged", 2).await;
    let purged = put(&world, "purged", 3).await;
    start_window(&world).await;
    put(&world, "overwritten", 4).await;
    delete(&world, "ann", "purged", purged.as_ref()).await;
    put(&world, "short", 5).await;
    for key in ["overwritten", "purged", "short"] {
        delete(&world, "bob", key, None).await;
    }
    assert_eq!(
        deleted(&world, &bucket).await,
        [
            "overwritten bob Some(4)",
            "purged bob Some(2)",
            "short bob Some(5)"
        ]
    );
}

async fn a_second_marker_deletes_nothing(world: World) {
    let bucket = world.versioned_bucket("b").await;
    start_window(&world).await;
    put(&world, "k", 1).await;
    delete(&world, "ann", "k", None).await;
    delete(&world, "bob", "k", None).await;
    pass(&world, 1000).await;
    for key in ["k", "k", "never-written"] {
        delete(&world, "bob", key, None).await;
    }
    assert_eq!(deleted(&world, &bucket).await, ["k ann Some(1)"]);
}

async fn a_version_that_the_marker_did_not_hide_stays_hidden(world: World) {
    let bucket = world.versioned_bucket("b").await;
    put(&world, "k", 1).await;
    let at_cut = put(&world, "k", 2).await;
    start_window(&world).await;
    let hidden = put(&world, "k", 3).await;
    delete(&world, "ann", "k", None).await;
    for version in [hidden, at_cut] {
        delete(&world, "bob", "k", version.as_ref()).await;
    }
    assert_eq!(deleted(&world, &bucket).await, ["k ann Some(2)"]);
}

async fn a_file_whose_versions_were_all_deleted_by_id_comes_back(world: World) {
    let bucket = world.versioned_bucket("b").await;
    let only = put(&world, "one", 1).await;
    let older = put(&world, "two", 2).await;
    let at_cut = put(&world, "two", 3).await;
    start_window(&world).await;
    delete(&world, "ann", "one", only.as_ref()).await;
    for version in [at_cut, None, older] {
        delete(&world, "bob", "two", version.as_ref()).await;
    }
    assert_eq!(
        deleted(&world, &bucket).await,
        ["one ann Some(1)", "two bob Some(3)"]
    );
}
