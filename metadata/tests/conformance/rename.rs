//! Renames: atomic, without new bytes, and safe to repeat with a client token.

use std::assert_matches;

use futures::future::join_all;
use holdfast_metadata::MetadataError;
use holdfast_metadata::command::{ClientToken, ExpectedObject, RenameObject, SweepOutcome};
use holdfast_metadata::model::{ChangeEvent, OpId, Origin, PolicyRule, Quota, Version, Versioning};

use super::invariants;
use super::world::{HOUR_MS, World, policy, query, region};

super::on_both! {
    the_object_moves_with_its_blobs_even_in_a_full_bucket,
    a_bucket_with_versions_keeps_them_below_a_marker,
    a_key_that_changed_since_it_was_read_refuses_the_rename,
    a_token_makes_a_rename_happen_once,
    only_a_rename_across_a_rule_queues_a_layout_check,
    of_concurrent_renames_of_one_object_one_wins,
}

pub(crate) fn rename_of(source: &Version, key: &str) -> RenameObject {
    RenameObject {
        op: OpId::generate(),
        bucket: "b".to_owned(),
        source_key: source.key.clone(),
        source: source.uid,
        key: key.as_bytes().to_vec(),
        destination: ExpectedObject::Any,
        token: None,
        origin: Origin::default(),
    }
}

async fn the_object_moves_with_its_blobs_even_in_a_full_bucket(world: World) {
    let (bucket, metadata) = (world.bucket("b").await, &world.metadata);
    let mut put = world.put_of("b", "m", 10, "e");
    put.attributes.tags.insert("a".to_owned(), "b".to_owned());
    let blob = put.blob.as_ref().unwrap().id;
    metadata.put_object(put).await.unwrap();
    world.put("b", "z", 7, "replaced").await;
    let quota = Quota {
        bytes: Some(1),
        objects: Some(1),
    };
    metadata.set_quota("b", quota).await.unwrap();
    let first = world.current(&bucket, "m").await.unwrap();
    let mut source = first.clone();
    for (key, listed) in [("a", &["a", "z"][..]), ("z", &["z"])] {
        metadata
            .rename_object(rename_of(&source, key))
            .await
            .unwrap();
        source = world.current(&bucket, key).await.unwrap();
        assert_eq!(
            (&source.etag, &source.attributes),
            (&first.etag, &first.attributes)
        );
        assert_eq!(world.slices(&source).await[0].blob.blob, blob);
        assert_eq!(world.list_versions(query(&bucket, 10)).await.0, listed);
    }
    let stored = metadata.bucket_quota_usage(bucket.id).await.unwrap();
    assert_eq!((stored.versions, stored.bytes), (1, 10));
    let changes = world.changes_after(Default::default(), 6).await;
    let logged: Vec<_> = changes[2..4]
        .iter()
        .map(|it| (it.event, it.key[0]))
        .collect();
    assert_eq!(
        logged,
        [(ChangeEvent::Copy, b'a'), (ChangeEvent::Delete, b'm')]
    );
    world.clock.advance_ms(2 * HOUR_MS);
    let swept = metadata.begin_sweep(blob, &region()).await.unwrap();
    assert_eq!(swept, SweepOutcome::Referenced);
    invariants::check(&world).await;
}

async fn only_a_rename_across_a_rule_queues_a_layout_check(world: World) {
    let (metadata, mut ruled) = (&world.metadata, policy("ruled"));
    ruled.rules.push(PolicyRule {
        prefix: "tmp/".to_owned(),
        at_least_bytes: 0,
        below_bytes: None,
        layout: "5+1".parse().unwrap(),
        class: None,
    });
    metadata.create_policy(ruled).await.unwrap();
    let bucket = metadata.create_bucket("b", "ruled", None).await.unwrap();
    world.put("b", "tmp/a", 10, "e").await;
    for (from, to, checks) in [("tmp/a", "tmp/b", 0), ("tmp/b", "final/b", 1)] {
        let source = world.current(&bucket, from).await.unwrap();
        metadata
            .rename_object(rename_of(&source, to))
            .await
            .unwrap();
        assert_eq!(metadata.pending_layout_checks().await.unwrap(), checks);
    }
}

async fn a_bucket_with_versions_keeps_them_below_a_marker(world: World) {
    let (bucket, metadata) = (world.versioned_bucket("b").await, &world.metadata);
    let id = world.put("b", "a", 10, "e").await.version_id.unwrap();
    for (from, to) in [("a", "b"), ("b", "c"), ("c", "d"), ("d", "c")] {
        let source = world.current(&bucket, from).await.unwrap();
        metadata
            .rename_object(rename_of(&source, to))
            .await
            .unwrap();
        assert_eq!(world.list(query(&bucket, 10)).await.0, [to]);
        metadata
            .set_versioning("b", Versioning::Suspended)
            .await
            .unwrap();
    }
    assert_eq!(world.exact(&bucket, "a", &id).await.unwrap().etag, "e");
    // `a` and `b` keep a version each; the null versions of `c` and `d` were replaced.
    assert_eq!(
        metadata
            .bucket_quota_usage(bucket.id)
            .await
            .unwrap()
            .versions,
        3
    );
    invariants::check(&world).await;
}

async fn a_key_that_changed_since_it_was_read_refuses_the_rename(world: World) {
    let bucket = world.bucket("b").await;
    world.put("b", "a", 10, "1").await;
    let stale = world.current(&bucket, "a").await.unwrap();
    world.put("b", "a", 10, "2").await;
    world.put("b", "b", 10, "3").await;
    let source = world.current(&bucket, "a").await.unwrap();
    for (source, destination) in [
        (&stale, ExpectedObject::Any),
        (&source, ExpectedObject::Absent),
        (&source, ExpectedObject::Version(stale.uid)),
    ] {
        let rename = RenameObject {
            destination,
            ..rename_of(source, "b")
        };
        let refused = world.metadata.rename_object(rename).await;
        assert_matches!(refused, Err(MetadataError::SourceChanged));
    }
    assert_eq!(world.current(&bucket, "a").await.unwrap().etag, "2");
    assert_eq!(world.current(&bucket, "b").await.unwrap().etag, "3");
}

async fn a_token_makes_a_rename_happen_once(world: World) {
    let (bucket, metadata) = (world.bucket("b").await, &world.metadata);
    world.put("b", "a", 10, "first").await;
    let token = ClientToken {
        token: OpId::generate(),
        request: OpId::generate(),
    };
    let rename = async |token| {
        let source = world.current(&bucket, "a").await.unwrap();
        let rename = RenameObject {
            token: Some(token),
            ..rename_of(&source, "b")
        };
        metadata.rename_object(rename).await
    };
    assert!(!metadata.was_renamed(&token).await.unwrap());
    rename(token).await.unwrap();
    assert!(metadata.was_renamed(&token).await.unwrap());
    world.put("b", "a", 10, "second").await;
    rename(token).await.unwrap();
    let reused = ClientToken {
        request: OpId::generate(),
        ..token
    };
    assert_matches!(rename(reused).await, Err(MetadataError::TokenReused));
    let asked = metadata.was_renamed(&reused).await;
    assert_matches!(asked, Err(MetadataError::TokenReused));
    assert_eq!(world.current(&bucket, "a").await.unwrap().etag, "second");
    assert_eq!(world.current(&bucket, "b").await.unwrap().etag, "first");
}

async fn of_concurrent_renames_of_one_object_one_wins(world: World) {
    let bucket = world.bucket("b").await;
    world.put("b", "m", 10, "e").await;
    let source = world.current(&bucket, "m").await.unwrap();
    let keys = ["a", "b", "y", "z"];
    let renames = keys.map(|key| world.metadata.rename_object(rename_of(&source, key)));
    let mut winners = Vec::new();
    for (key, result) in keys.into_iter().zip(join_all(renames).await) {
        match result {
            Ok(()) => winners.push(key),
            Err(error) => assert!(matches!(error, MetadataError::SourceChanged), "{error}"),
        }
    }
    assert_eq!(winners.len(), 1);
    assert_eq!(world.list(query(&bucket, 10)).await.0, winners);
    invariants::check(&world).await;
}
