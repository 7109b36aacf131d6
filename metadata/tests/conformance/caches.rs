//! The copies of caches, their pins, and the early sweep of what they evict.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::MetadataError;
use holdfast_metadata::command::{GARBAGE_GRACE, ReportDebts, SweepOutcome};
use holdfast_metadata::imports::caches::{Cache, CacheReport, CachedObject, KeyRead};
use holdfast_metadata::model::{Bucket, Debt, DebtKind, VersionId};
use holdfast_metadata::objects::foreign::{Arrival, Foreign, ForeignWrite, ImportPosition};
use holdfast_metadata::regions::pins::{CachePin, PinKey, PinState};
use holdfast_types::{BlobId, FragmentId, FragmentIndex, Generation};
use uuid::Uuid;

use super::invariants;
use super::links::add_link;
use super::world::{World, region};

super::on_both! {
    only_evicted_blobs_are_swept_in_spite_of_a_backup,
    a_pin_keeps_its_copies_until_it_ends,
    an_unreadable_copy_is_dropped_and_its_pin_begins_again,
    reports_add_up_and_a_removed_cache_leaves_no_rows,
}

/// Makes `b` a cache with a budget of 100 bytes.
async fn start_cache(world: &World) -> Bucket {
    add_link(world).await;
    assert!(world.metadata.finish_upgrade().await.unwrap());
    world.bucket("b").await;
    let cache = Cache {
        link: "old".to_owned(),
        source_bucket: "there".to_owned(),
        region: region(),
        budget_bytes: 100,
        max_stale_seconds: 0,
        is_minio: false,
        is_unsorted: false,
        is_removed: false,
        pins: Vec::new(),
    };
    world.metadata.start_cache("b", cache).await.unwrap();
    world.metadata.bucket("b").await.unwrap()
}

/// Gives the cache a copy of 10 bytes.
async fn copy(world: &World, key: &str) -> BlobId {
    let foreign = Foreign {
        version_id: VersionId::null(),
        last_modified_ms: 1000,
        etag: "e".to_owned(),
        arrival: Arrival::Import(ImportPosition::default()),
    };
    let put = world.put_of("b", key, 10, "e");
    let blob = put.blob.as_ref().unwrap().id;
    let put = ForeignWrite::Put(Box::new(put));
    world.metadata.insert_foreign(foreign, put).await.unwrap();
    blob
}

fn keys(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|it| (*it).to_owned()).collect()
}

async fn coldest(world: &World, bucket: &Bucket) -> Vec<String> {
    let page = world.metadata.coldest_cached(bucket.id, 10).await.unwrap();
    page.into_iter().map(|it| it.key).collect()
}

fn pin_key() -> PinKey {
    PinKey {
        bucket: "b".to_owned(),
        region: region(),
        prefix: "set/".to_owned(),
        name: String::new(),
    }
}

async fn only_pin(world: &World, bucket: &Bucket) -> CachePin {
    let mut pins = world.metadata.cache_pins(bucket.id).await.unwrap();
    assert_eq!(pins.len(), 1);
    pins.remove(0)
}

/// Pins `set/`, and records a pass that has copied it.
async fn serve_pin(world: &World, bucket: &Bucket) -> CachePin {
    let metadata = &world.metadata;
    metadata.create_pin(pin_key(), 3600).await.unwrap();
    let mut pin = only_pin(world, bucket).await;
    for (bytes, stored) in [(101, PinState::OverBudget), (100, PinState::Copying)] {
        (pin.state, pin.bytes) = (PinState::Copying, bytes);
        assert_eq!(metadata.save_cache_pin(&pin).await.unwrap(), stored);
    }
    pin.state = PinState::Ready;
    metadata.settle_cache_pin(&pin).await.unwrap();
    pin
}

async fn only_evicted_blobs_are_swept_in_spite_of_a_backup(world: World) {
    let (metadata, bucket) = (&world.metadata, start_cache(&world).await);
    let (evicted, kept) = (copy(&world, "a").await, copy(&world, "b").await);
    let uid = world.current(&bucket, "a").await.unwrap().uid;
    world.bucket("own").await;
    let put = world.put_of("own", "k", 10, "e");
    let ordinary = put.blob.as_ref().unwrap().id;
    metadata.put_object(put).await.unwrap();
    let day = Duration::from_secs(24 * 3600);
    let backup = metadata.begin_backup("/there", day).await.unwrap();
    metadata.finish_backup(backup.id, 7).await.unwrap();
    world.delete("own", "k").await;
    let evicting = metadata.evict_cached(bucket.id, keys(&["a"]));
    evicting.await.unwrap();
    let cached = metadata.cached_blobs(&[evicted, kept, ordinary]).await;
    assert_eq!(cached.unwrap(), BTreeSet::from([evicted, kept]));
    assert_eq!(metadata.unswept_cache_bytes(bucket.id).await.unwrap(), 10);

    let sooner_ms = GARBAGE_GRACE.as_millis() as i64 - 1000;
    let due = async || metadata.due_evicted(None, 10, sooner_ms).await.unwrap();
    assert!(due().await.is_empty(), "a read may have just begun");
    world.clock.advance_ms(1000);
    assert_eq!(due().await, BTreeSet::from([evicted]));
    let garbage = metadata.due_garbage_sooner(None, 10, sooner_ms).await;
    assert!(garbage.unwrap().is_empty());

    let here = region();
    let sweep = async |being_read: BTreeSet<Uuid>| {
        let (blobs, being_read) = (BTreeSet::from([evicted, kept]), Arc::new(being_read));
        let begun = metadata.begin_evicted_sweeps(blobs, &here, sooner_ms, being_read);
        begun.await.unwrap()
    };
    assert_eq!(
        sweep([uid].into()).await[&evicted],
        SweepOutcome::Referenced
    );
    let outcomes = sweep(BTreeSet::new()).await;
    assert_matches!(outcomes[&evicted], SweepOutcome::Dead(_));
    assert_eq!(outcomes[&kept], SweepOutcome::Referenced);
    assert_eq!(metadata.unswept_cache_bytes(bucket.id).await.unwrap(), 0);
    metadata.finish_sweeps([evicted].into()).await.unwrap();
    assert!(due().await.is_empty());
    invariants::check(&world).await;
}

async fn a_pin_keeps_its_copies_until_it_ends(world: World) {
    let (metadata, bucket) = (&world.metadata, start_cache(&world).await);
    let all = ["other", "set", "set/a"];
    for key in all {
        copy(&world, key).await;
    }
    let reads = [("other", 9), ("set", CachedObject::PINNED_MS), ("set/a", 8)];
    let reads = BTreeMap::from(reads.map(|(key, ms)| (key.to_owned(), ms)));
    let recording = metadata.record_cached_reads(bucket.id, reads);
    recording.await.unwrap();
    assert_eq!(coldest(&world, &bucket).await, ["set/a", "other"]);

    let pin = serve_pin(&world, &bucket).await;
    let evict_all = async || {
        metadata.evict_cached(bucket.id, keys(&all)).await.unwrap();
        let left = metadata.cached_under(bucket.id, "", "", 10).await.unwrap();
        Vec::from_iter(left.into_iter().map(|it| it.key))
    };
    assert_eq!(evict_all().await, ["set", "set/a"]);
    metadata.create_pin(pin_key(), 3600).await.unwrap();
    let settled = metadata.settle_cache_pin(&pin).await;
    assert_matches!(settled, Err(MetadataError::SourceChanged));
    assert_eq!(evict_all().await, ["set", "set/a"], "during the renewal");

    assert!(metadata.release_pin(pin_key()).await.unwrap());
    metadata.end_cache_pin(&pin).await.unwrap();
    assert!(metadata.cache_pins(bucket.id).await.unwrap().is_empty());
    assert!(evict_all().await.is_empty());
    invariants::check(&world).await;
}

async fn an_unreadable_copy_is_dropped_and_its_pin_begins_again(world: World) {
    let (metadata, bucket) = (&world.metadata, start_cache(&world).await);
    let (lost, repairable) = (copy(&world, "set/a").await, copy(&world, "set/b").await);
    world.bucket("own").await;
    let put = world.put_of("own", "set/c", 10, "e");
    let ordinary = put.blob.as_ref().unwrap().id;
    metadata.put_object(put).await.unwrap();
    serve_pin(&world, &bucket).await;
    for (blob, missing) in [(lost, 3), (repairable, 2), (ordinary, 3)] {
        let debts = (0..missing).zip(&world.drives).map(|(index, drive)| Debt {
            fragment: FragmentId {
                blob,
                region: region(),
                generation: Generation(0),
                index: FragmentIndex(index),
            },
            drive: Some(*drive),
            kind: DebtKind::Missing,
        });
        let debts = debts.collect();
        metadata.report_debts(ReportDebts { debts }).await.unwrap();
    }

    let damaged = metadata.damaged_cached(bucket.id, None).await.unwrap();
    assert_eq!(damaged.keys, keys(&["set/a"]));
    assert_eq!(damaged.blobs, BTreeSet::from([lost]));
    let dropping = metadata.drop_unusable_cached(bucket.id, damaged.keys);
    dropping.await.unwrap();
    metadata.give_up_cached(damaged.blobs).await.unwrap();
    let damaged = metadata.damaged_cached(bucket.id, None).await.unwrap();
    assert!(damaged.blobs.is_empty());
    assert_eq!(coldest(&world, &bucket).await, ["set/b"]);
    assert_eq!(only_pin(&world, &bucket).await.state, PinState::Listing);
    let record = metadata.caches(None).await.unwrap().remove(0);
    assert_eq!(record.cache.pins[0].complete_since_ms, None);
    invariants::check(&world).await;
}

async fn reports_add_up_and_a_removed_cache_leaves_no_rows(world: World) {
    let (metadata, bucket) = (&world.metadata, start_cache(&world).await);
    copy(&world, "set/a").await;
    serve_pin(&world, &bucket).await;
    for error in [Some("down".to_owned()), None] {
        let mut report = CacheReport {
            error,
            reads: [("k".to_owned(), KeyRead::default())].into(),
            ..CacheReport::default()
        };
        report.counts.hits = 2;
        let reporting = metadata.report_cache_reads(bucket.id, report);
        reporting.await.unwrap();
    }
    let record = async || metadata.caches(Some(bucket.id)).await.unwrap().remove(0);
    assert_eq!(record().await.counts.hits, 4);
    assert_eq!(record().await.error.as_deref(), Some("down"));
    world.clock.advance_ms(61_000);
    assert_eq!(record().await.error, None);
    metadata.delete_cache_reports(bucket.id, 1).await.unwrap();
    assert_eq!(metadata.cache_reports(bucket.id).await.unwrap().len(), 1);

    metadata.remove_cache(bucket.id).await.unwrap();
    let deleted = metadata.delete_cache(bucket.id).await;
    assert_matches!(deleted, Err(MetadataError::BucketNotEmpty));
    let dropping = metadata.drop_cached(bucket.id, keys(&["set/a"]));
    dropping.await.unwrap();
    metadata.delete_cache(bucket.id).await.unwrap();
    let rows = "SELECT COUNT(*) FROM (SELECT 1 FROM caches UNION ALL SELECT 1 FROM cache_reports \
                UNION ALL SELECT 1 FROM cached_objects UNION ALL SELECT 1 FROM pins) AS found";
    invariants::check_none(&world, &[("rows of the removed cache", rows)]).await;
    invariants::check(&world).await;
}
