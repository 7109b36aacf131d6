//! Handles that take request contexts from the cache. Only PostgreSQL has them.

use std::assert_matches;
use std::sync::Arc;

use futures::future::join_all;
use holdfast_metadata::model::{VersionSelector, Versioning};
use holdfast_metadata::{CacheUse, ContextStatus, Metadata, MetadataError};

use super::hooks::Watch;
use super::world::{World, on_postgres, query};

/// Returns a handle that has taken the context of the bucket `b` from the cache.
async fn assuming(world: &World) -> Metadata {
    world
        .metadata
        .request_context(None, Some("b"))
        .await
        .unwrap();
    let handle = world.metadata.with_cached_contexts(CacheUse::Any).unwrap();
    handle.request_context(None, Some("b")).await.unwrap();
    assert_eq!(handle.context_status(), ContextStatus::Unconfirmed);
    handle
}

#[track_caller]
fn assert_stale<T: std::fmt::Debug>(result: Result<T, MetadataError>) {
    assert_matches!(result, Err(MetadataError::StaleContext));
}

#[test]
fn the_first_statement_confirms_a_cached_context_and_keeps_its_rows() {
    on_postgres(|world| async move {
        let bucket = world.bucket("b").await;
        for key in ["c", "a/1", "B", "a/2"] {
            world.put("b", key, 1, "e").await;
        }
        let watch = Arc::new(Watch::default());
        let world = world.reopened(watch.clone()).await;
        let (mut folders, mut nothing) = (query(&bucket, 10), query(&bucket, 10));
        folders.delimiter = Some(b"/".to_vec());
        nothing.prefix = b"z".to_vec();
        for query in [query(&bucket, 10), query(&bucket, 1), folders, nothing] {
            let expected = world.metadata.list_objects(&query).await.unwrap();
            let handle = assuming(&world).await;
            watch.reset();
            assert_eq!(handle.list_objects(&query).await.unwrap(), expected);
            handle.confirm_context().await.unwrap();
            assert_eq!(watch.statements().len(), 1);
        }

        // Later changes do not affect a request whose context was confirmed.
        let handle = assuming(&world).await;
        handle.confirm_context().await.unwrap();
        world.bucket("other").await;
        handle
            .put_object(world.put_of("b", "c", 2, "e"))
            .await
            .unwrap();
    });
}

#[test]
fn a_stale_context_reads_and_commits_nothing() {
    on_postgres(|world| async move {
        let bucket = world.bucket("b").await;
        world.put("b", "k", 1, "e").await;
        let reader = assuming(&world).await;
        let writer = assuming(&world).await;
        let other_writer = assuming(&world).await;
        let refuser = assuming(&world).await;
        world.bucket("other").await;

        assert_stale(
            reader
                .find("b", b"k", &VersionSelector::Current, None)
                .await,
        );
        assert_stale(reader.bucket("b").await);
        let put = world.put_of("b", "k", 2, "e");
        let blob = put.blob.as_ref().unwrap().id;
        assert_stale(writer.put_object(put).await);
        assert_stale(other_writer.finish_upgrade().await);
        assert_stale(refuser.confirm_context().await);
        assert_eq!(world.current(&bucket, "k").await.unwrap().size, 1);

        // The refused bytes can be removed, and the next request does not take the same context.
        writer.condemn(blob).await.unwrap();
        let next = world.metadata.with_cached_contexts(CacheUse::Any).unwrap();
        next.request_context(None, Some("b")).await.unwrap();
        assert_eq!(next.context_status(), ContextStatus::Current);
    });
}

#[test]
fn no_write_begins_with_the_encryption_setting_of_before_a_change() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let other = world.handle("other", None).await;
        world
            .metadata
            .request_context(None, Some("b"))
            .await
            .unwrap();
        let setting = Some("AES256".to_owned());
        other.set_default_encryption("b", setting).await.unwrap();
        let writer = world
            .metadata
            .with_cached_contexts(CacheUse::Recent)
            .unwrap();
        let context = writer.request_context(None, Some("b")).await.unwrap();
        assert!(context.bucket.unwrap().bucket.encryption.is_some());
    });
}

#[test]
fn a_burst_of_requests_shares_its_loads_and_sees_earlier_changes() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let watch = Arc::new(Watch::default());
        let clients = world.handle("far", Some(watch.clone())).await.for_clients();
        for versioning in [Versioning::Enabled, Versioning::Suspended] {
            world
                .metadata
                .set_versioning("b", versioning)
                .await
                .unwrap();
            watch.reset();
            let burst = join_all((0..200).map(|_| clients.request_context(None, Some("b"))));
            for context in tokio::task::unconstrained(burst).await {
                assert_eq!(
                    context.unwrap().bucket.unwrap().bucket.versioning,
                    versioning
                );
            }
        }
        assert!(watch.statements().len() < 100);
    });
}
