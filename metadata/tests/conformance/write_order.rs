//! A stalled write does not undo a later one.

use std::assert_matches;
use std::time::Duration;

use futures::future::join_all;
use holdfast_metadata::command::PutTags;
use holdfast_metadata::model::{OpId, Origin, VersionId, VersionSelector};
use holdfast_metadata::objects::groups::CommitGroup;
use holdfast_metadata::objects::write_order::RequestTimer;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::caller::Caller;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::rename::rename_of;
use super::world::{HOUR_MS, START_MS, World, complete_of, copy_of, delete_of, if_none_match};

super::on_both! {
    every_kind_of_stalled_write_yields_to_a_later_one,
    a_stalled_write_yields_to_nothing_else,
}

/// Returns a handle for a request that arrived `seconds` ago.
fn request(world: &World, seconds: u64) -> Metadata {
    let arrived = Instant::now().checked_sub(Duration::from_secs(seconds));
    let timer = arrived.map(RequestTimer::new);
    let clients = world.metadata.for_clients();
    clients.for_request(Caller::UNNAMED, CancellationToken::new(), timer)
}

#[track_caller]
fn assert_overtaken<T: std::fmt::Debug>(result: Result<T, MetadataError>) {
    assert_matches!(result, Err(MetadataError::Overtaken));
}

async fn every_kind_of_stalled_write_yields_to_a_later_one(world: World) {
    let (bucket, stalled) = (world.bucket("b").await, request(&world, 30));
    let later = || request(&world, 0);
    let put = |key| world.put_of("b", key, 10, "stalled");
    world.put("b", "source", 10, "source").await;
    let (upload, group) = (world.upload("b", "k").await, stalled.open_group("b").await);
    let (part, group) = (world.part_of("b", &upload, 1, 10), group.unwrap());
    let part = later().put_part(part).await.unwrap();
    later().stage_put(group, put("k")).await.unwrap();
    let newer = world.put_of("b", "k", 10, "newer");
    later().put_object(newer).await.unwrap();
    let absent = delete_of("b", "absent", None);
    later().delete_object(absent).await.unwrap();
    let source = world.current(&bucket, "source").await.unwrap();
    let newer = world.current(&bucket, "k").await.unwrap();

    // On PostgreSQL these writes share a set. Each is a new request, because the test's clock
    // stands still: after 100 ms, a reused request would mistake its own first write for a later
    // one.
    let stalled_put = async |key| request(&world, 30).put_object(put(key)).await;
    let puts = join_all(["k", "absent", "free"].map(stalled_put)).await;
    assert_matches!(
        puts[..],
        [
            Err(MetadataError::Overtaken),
            Err(MetadataError::Overtaken),
            Ok(_)
        ]
    );
    for version in [None, Some(&VersionId::null())] {
        assert_overtaken(stalled.delete_object(delete_of("b", "k", version)).await);
    }
    assert_overtaken(stalled.copy_object(copy_of(&source, "b", "k")).await);
    assert_overtaken(stalled.rename_object(rename_of(&source, "k")).await);
    assert_overtaken(stalled.rename_object(rename_of(&newer, "away")).await);
    assert_overtaken(stalled.put_part(world.part_of("b", &upload, 1, 9)).await);
    let complete = complete_of("b", &upload, &[&part]);
    assert_overtaken(stalled.complete_upload(complete).await);
    assert_overtaken(stalled.stage_put(group, put("k")).await);
    let tags = PutTags {
        bucket: "b".to_owned(),
        key: b"k".to_vec(),
        version: VersionSelector::Current,
        tags: [("a".to_owned(), "b".to_owned())].into(),
        origin: Origin::default(),
    };
    assert_overtaken(stalled.put_tags(tags).await);
    let commit = CommitGroup {
        op: OpId::generate(),
        bucket: "b".to_owned(),
        group,
        awaited: None,
        origin: Origin::default(),
    };
    assert_matches!(
        stalled.commit_group(commit).await,
        Err(MetadataError::GroupWrite { cause, .. }) if matches!(*cause, MetadataError::Overtaken)
    );
    let mut conditional = put("k");
    conditional.condition = if_none_match("newer");
    assert_matches!(
        stalled.put_object(conditional).await,
        Err(MetadataError::PreconditionFailed { .. })
    );
    assert_eq!(world.current(&bucket, "k").await.unwrap(), newer);
}

async fn a_stalled_write_yields_to_nothing_else(world: World) {
    world.versioned_bucket("b").await;
    let put = async |seconds, key| {
        let put = world.put_of("b", key, 10, "e");
        request(&world, seconds).put_object(put).await
    };
    // None of these overtakes a write: an earlier request, an internal change, and a refused write.
    let old = put(60, "k").await.unwrap().version_id;
    world.put("b", "k", 10, "own").await;
    let mut refused = world.put_of("b", "k", 10, "e");
    refused.condition = if_none_match("own");
    request(&world, 0).put_object(refused).await.unwrap_err();
    put(30, "k").await.unwrap();

    // A delete by version id is never overtaken, because no later write can have that id.
    put(0, "k").await.unwrap();
    let delete = delete_of("b", "k", old.as_ref());
    request(&world, 30).delete_object(delete).await.unwrap();

    world.clock.set_ms(START_MS + HOUR_MS);
    put(0, "dated by a wrong clock").await.unwrap();
    world.clock.set_ms(START_MS);
    put(30, "dated by a wrong clock").await.unwrap();
}
