//! Byte quotas as the default size limit of history.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_macros::boxed;
use holdfast_metadata::StatementHook;
use holdfast_metadata::identity::AUDIT_LOG_SETTING;
use holdfast_metadata::model::Quota;
use holdfast_metadata::snapshots::{BaseDenies, HistoryError, HistorySettings};

use super::{name, pass, point, refusal, restore, restore_of, settle, shown, take};
use crate::world::World;

crate::on_both! {
    history_may_be_as_large_as_the_buckets_quota,
    a_changed_quota_or_size_limit_applies_to_existing_history,
    an_accounts_quota_limits_the_history_of_all_its_buckets,
    history_that_only_a_fork_keeps_is_limited,
    a_review_does_not_sum_the_histories_of_an_account,
}

fn bytes(limit: u64) -> Quota {
    Quota {
        bytes: Some(limit),
        objects: None,
    }
}

fn window(seconds: u64) -> HistorySettings {
    HistorySettings {
        window_seconds: Some(seconds),
        ..HistorySettings::default()
    }
}

fn size_limit(max_bytes: u64) -> HistorySettings {
    HistorySettings {
        max_bytes: Some(max_bytes),
        ..HistorySettings::default()
    }
}

async fn set_history(world: &World, bucket: &str, settings: HistorySettings) {
    let set = world.metadata.set_history(bucket, settings, None);
    set.await.unwrap();
}

/// Adds an object of `len` bytes that only the new snapshot keeps.
async fn grow_history(world: &World, bucket: &str, snapshot: &str, len: u64) {
    world.put(bucket, "k", len, snapshot).await;
    take(&world.metadata, bucket, snapshot).await;
    world.delete(bucket, "k").await;
    settle(world).await;
}

async fn assert_refuses(world: &World, bucket: &str) {
    let put = world.put_of(bucket, "probe", 1, "probe");
    let refused = refusal(world.metadata.put_object(put).await);
    assert_eq!(refused, HistoryError::Full);
}

async fn assert_accepts(world: &World, bucket: &str) {
    world.put(bucket, "probe", 1, "probe").await;
    world.delete(bucket, "probe").await;
}

/// Lists the quotas that limit history, as `OF NAME USED/LIMIT`.
async fn history_levels(world: &World) -> Vec<String> {
    let levels = world.metadata.quota_levels(100).await.unwrap();
    let of_history = levels.iter().filter(|it| it.unit == "history");
    Vec::from_iter(of_history.map(|it| format!("{} {} {}/{}", it.of, it.name, it.used, it.limit)))
}

async fn history_may_be_as_large_as_the_buckets_quota(world: World) {
    let (bucket, metadata) = (world.bucket("b").await, &world.metadata);
    metadata.set_quota("b", bytes(100)).await.unwrap();
    grow_history(&world, "b", "v1", 100).await;
    assert_accepts(&world, "b").await;
    assert_eq!(history_levels(&world).await, ["bucket b 100/100"]);
    grow_history(&world, "b", "v2", 1).await;
    assert_refuses(&world, "b").await;
    let history = metadata.history(&bucket).await.unwrap();
    assert_eq!((history.kept.bytes, history.is_full), (101, true));

    // A team can set the window, which must not lift the limit even until the next review.
    set_history(&world, "b", window(60)).await;
    assert_refuses(&world, "b").await;

    restore(&world, &bucket, restore_of("b", point("v2"))).await;
    assert_eq!(shown(metadata, "b", None).await, "k=v2");
    assert_refuses(&world, "b").await;
    world.delete("b", "k").await;
    let deleted = metadata.delete_snapshots("b", vec![name("v1")]);
    deleted.await.unwrap();
    settle(&world).await;
    assert_accepts(&world, "b").await;
}

async fn a_changed_quota_or_size_limit_applies_to_existing_history(world: World) {
    let (_, metadata) = (world.bucket("b").await, &world.metadata);
    grow_history(&world, "b", "v1", 100).await;
    for (quota, is_full) in [
        (bytes(99), true),
        (bytes(100), false),
        (bytes(0), true),
        (Quota::default(), false),
        (bytes(10), true),
    ] {
        metadata.set_quota("b", quota).await.unwrap();
        settle(&world).await;
        match is_full {
            true => assert_refuses(&world, "b").await,
            false => assert_accepts(&world, "b").await,
        }
    }
    set_history(&world, "b", size_limit(1000)).await;
    settle(&world).await;
    assert_accepts(&world, "b").await;
    assert!(history_levels(&world).await.is_empty());
    set_history(&world, "b", HistorySettings::default()).await;
    settle(&world).await;
    assert_refuses(&world, "b").await;
}

async fn an_accounts_quota_limits_the_history_of_all_its_buckets(world: World) {
    let (owner, metadata) = (world.bucket("a").await.owner, &world.metadata);
    for bucket in ["b", "window", "feed", "audit"] {
        world.bucket(bucket).await;
    }
    metadata.set_account_quota(owner, bytes(100)).await.unwrap();
    let feed = HistorySettings {
        feed_seconds: Some(60),
        ..HistorySettings::default()
    };
    set_history(&world, "feed", feed).await;
    set_history(&world, "window", window(60)).await;
    set_history(&world, "audit", window(60)).await;
    let marked = metadata.set_bucket_setting("audit", AUDIT_LOG_SETTING, Some("1".to_owned()));
    marked.await.unwrap();
    grow_history(&world, "a", "v1", 60).await;
    grow_history(&world, "b", "v1", 60).await;
    for bucket in ["a", "b", "window"] {
        assert_refuses(&world, bucket).await;
    }
    for bucket in ["feed", "audit"] {
        assert_accepts(&world, bucket).await;
    }
    assert_eq!(history_levels(&world).await, ["account holdfast 120/100"]);

    // A history with its own size limit leaves the account's total.
    set_history(&world, "a", size_limit(1000)).await;
    settle(&world).await;
    assert_eq!(history_levels(&world).await, ["account holdfast 60/100"]);
    for bucket in ["a", "b", "window"] {
        assert_accepts(&world, bucket).await;
    }
}

async fn history_that_only_a_fork_keeps_is_limited(world: World) {
    let (_, metadata) = (world.bucket("b").await, &world.metadata);
    grow_history(&world, "b", "v1", 100).await;
    let forked = metadata.create_fork("fork", "b", point("v1"), BaseDenies::Keep);
    forked.await.unwrap();
    let deleted = metadata.delete_snapshots("b", vec![name("v1")]);
    deleted.await.unwrap();
    metadata.set_quota("b", bytes(50)).await.unwrap();
    settle(&world).await;
    assert_refuses(&world, "b").await;
}

/// Counts the statements that sum the accounts' histories to decide on one bucket.
#[derive(Default)]
struct CountSums(AtomicUsize);

#[boxed]
impl StatementHook for CountSums {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        if sql.starts_with("SELECT 1 FROM histories") && sql.contains("SUM(counted.kept_bytes)") {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
        Ok(())
    }
}

async fn a_review_does_not_sum_the_histories_of_an_account(world: World) {
    let sums = Arc::new(CountSums::default());
    let world = world.reopened(sums.clone()).await;
    let (owner, metadata) = (world.bucket("b").await.owner, &world.metadata);
    metadata.set_account_quota(owner, bytes(100)).await.unwrap();
    set_history(&world, "b", window(60)).await;
    grow_history(&world, "b", "v1", 100).await;
    pass(&world, 20_000).await;
    assert_eq!(sums.0.load(Ordering::SeqCst), 0);

    grow_history(&world, "b", "v2", 1).await;
    assert_refuses(&world, "b").await;
    assert_ne!(sums.0.load(Ordering::SeqCst), 0);
}
