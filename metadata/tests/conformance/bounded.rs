//! Large deletions run in bounded transactions, because on SQLite every other write waits for them.
//! The tests measure rows, not time.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_macros::boxed;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::command::CopyPart;
use holdfast_metadata::model::{Bucket, OpId, Part, Quota, Upload, UploadState, Version};
use holdfast_metadata::{MetadataError, StatementHook};
use holdfast_types::{DriveId, FragmentIndex};

use super::invariants;
use super::world::{World, complete_of};

super::on_both! {
    an_aborted_upload_goes_in_steps,
    a_bucket_with_many_uploads_is_deleted_at_once,
    old_uploads_expire_in_steps,
    a_large_object_goes_in_steps,
    parts_that_are_not_listed_go_in_steps,
    a_replaced_part_of_many_slices_goes_in_steps,
    a_drive_with_many_strays_is_removed_in_steps,
}

/// Number of parts in a large upload, which takes several steps to remove.
const PARTS: u32 = 900;

/// Maximum number of rows that one transaction may read and change. Removing [`PARTS`] parts in one
/// transaction would take over three rows per part.
const MOST_ROWS: u64 = 1100;

/// Counts the rows per transaction since the last [`Rows::take`].
#[derive(Default)]
struct Rows {
    now: AtomicU64,
    most: AtomicU64,
}

impl Rows {
    /// Returns and resets the highest row count of any transaction.
    fn take(&self) -> u64 {
        self.most.swap(0, Ordering::SeqCst)
    }

    fn assert_few(&self, what: &str) {
        let most = self.take();
        assert!(most > 0 && most <= MOST_ROWS, "{what}: {most} rows at once");
    }
}

#[boxed]
impl StatementHook for Rows {
    async fn after(&self, sql: &str, rows: u64) -> Result<(), sqlx::Error> {
        if sql.starts_with("BEGIN") {
            self.now.store(0, Ordering::SeqCst);
        }
        let now = self.now.fetch_add(rows, Ordering::SeqCst) + rows;
        self.most.fetch_max(now, Ordering::SeqCst);
        Ok(())
    }
}

async fn counted(world: World) -> (World, Arc<Rows>) {
    let rows = Arc::new(Rows::default());
    let world = world.reopened(rows.clone()).await;
    (world, rows)
}

/// Uploads one-byte parts, many at a time.
async fn parts(
    world: &World,
    upload: &Upload,
    numbers: std::ops::RangeInclusive<u32>,
) -> Vec<Part> {
    let mut made = Vec::new();
    let numbers: Vec<u32> = numbers.collect();
    for some in numbers.chunks(100) {
        let puts = some
            .iter()
            .map(|number| world.part("b", upload, *number, 1));
        made.extend(futures::future::join_all(puts).await);
    }
    made
}

async fn large_object(world: &World, bucket: &Bucket, key: &str) -> Version {
    let upload = world.upload("b", key).await;
    let parts = parts(world, &upload, 1..=PARTS).await;
    let complete = complete_of("b", &upload, &parts.iter().collect::<Vec<_>>());
    world.metadata.complete_upload(complete).await.unwrap();
    world.current(bucket, key).await.unwrap()
}

/// Runs the remaining worker steps, and checks the invariants after each.
async fn finish(world: &World, rows: &Rows) {
    let mut steps = 0;
    rows.take();
    while world.metadata.expire_uploads(200).await.unwrap() > 0 {
        rows.assert_few("a step");
        invariants::check(world).await;
        steps += 1;
    }
    assert!(steps >= 2, "{steps} steps");
}

async fn garbage(world: &World) -> u64 {
    world.metadata.totals().await.unwrap().garbage.versions
}

async fn an_aborted_upload_goes_in_steps(world: World) {
    let (world, rows) = counted(world).await;
    let bucket = world.bucket("b").await;
    let quota = Quota {
        bytes: Some(u64::from(PARTS)),
        objects: None,
    };
    world.metadata.set_quota("b", quota).await.unwrap();
    let upload = world.upload("b", "k").await;
    parts(&world, &upload, 1..=PARTS).await;
    rows.take();
    let abort = world.metadata.abort_upload(bucket.id, b"k", upload.id);
    abort.await.unwrap();
    rows.assert_few("the abort");
    invariants::check(&world).await;
    // For clients the upload is already gone: its parts are invisible and its quota is free.
    let found = world.metadata.upload(bucket.id, b"k", upload.id).await;
    assert_eq!(found.unwrap().state, UploadState::Aborted);
    let left = world.metadata.parts(upload.id, 0, 10).await.unwrap();
    assert_eq!(left, []);
    let late = world.part_of("b", &upload, 1, 1);
    let late = world.metadata.put_part(late).await;
    assert_matches!(late, Err(MetadataError::NoSuchUpload));
    world.put("b", "other", u64::from(PARTS), "e").await;
    // A restart between two steps loses no pending work.
    let (world, rows) = counted(world).await;
    finish(&world, &rows).await;
    assert_eq!(garbage(&world).await, u64::from(PARTS));
}

async fn a_bucket_with_many_uploads_is_deleted_at_once(world: World) {
    let (world, rows) = counted(world).await;
    let first = world.bucket("b").await;
    let large = world.upload("b", "large").await;
    parts(&world, &large, 1..=PARTS).await;
    for some in (0..PARTS).collect::<Vec<_>>().chunks(100) {
        let small = some.iter().map(|number| {
            let (world, key) = (&world, format!("small/{number}"));
            async move {
                let upload = world.upload("b", &key).await;
                world.part("b", &upload, 1, 1).await;
            }
        });
        futures::future::join_all(small).await;
    }
    rows.take();
    world.metadata.delete_bucket("b").await.unwrap();
    rows.assert_few("the deletion");
    invariants::check(&world).await;
    // The name is free, and a new bucket with that name sees none of the old uploads.
    let second = world.bucket("b").await;
    assert_ne!(first.id, second.id);
    let page = world.metadata.list_uploads(second.id, b"", None, None, 10);
    assert_eq!(page.await.unwrap().entries, []);
    finish(&world, &rows).await;
    assert_eq!(garbage(&world).await, 2 * u64::from(PARTS));
    assert_eq!(world.metadata.totals().await.unwrap().open_uploads, 0);
}

async fn old_uploads_expire_in_steps(world: World) {
    let (world, rows) = counted(world).await;
    world.bucket("b").await;
    for key in ["one", "two"] {
        let upload = world.upload("b", key).await;
        parts(&world, &upload, 1..=PARTS).await;
    }
    let expiry = holdfast_metadata::command::UPLOAD_EXPIRY.as_millis();
    world.clock.advance_ms(expiry as u64);
    finish(&world, &rows).await;
    assert_eq!(garbage(&world).await, 2 * u64::from(PARTS));
}

async fn a_large_object_goes_in_steps(world: World) {
    let (world, rows) = counted(world).await;
    let bucket = world.bucket("b").await;
    for (key, is_replaced) in [("deleted", false), ("replaced", true)] {
        let object = large_object(&world, &bucket, key).await;
        assert_eq!((object.size, object.parts), (u64::from(PARTS), Some(PARTS)));
        rows.take();
        if is_replaced {
            world.put("b", key, 7, "e").await;
        } else {
            world.delete("b", key).await;
        }
        rows.assert_few(key);
        invariants::check(&world).await;
        let found = world.current(&bucket, key).await;
        assert_eq!(found.map(|found| found.size).ok(), is_replaced.then_some(7));
        let usage = world.metadata.bucket_quota_usage(bucket.id).await.unwrap();
        assert_eq!(usage.bytes, if is_replaced { 7 } else { 0 });
        let (versions, slices) = (object.uid, 0..object.size);
        let left = world.metadata.slices(versions, slices).await.unwrap();
        assert!(
            left.len() < PARTS as usize,
            "the first step is taken at once"
        );
    }
    finish(&world, &rows).await;
    assert_eq!(garbage(&world).await, 2 * u64::from(PARTS));
    world.delete("b", "replaced").await;
    world.metadata.delete_bucket("b").await.unwrap();
    invariants::check(&world).await;
}

async fn parts_that_are_not_listed_go_in_steps(world: World) {
    let (world, rows) = counted(world).await;
    let bucket = world.bucket("b").await;
    let upload = world.upload("b", "k").await;
    let parts = parts(&world, &upload, 1..=PARTS).await;
    rows.take();
    let complete = complete_of("b", &upload, &[&parts[0], &parts[10]]);
    world.metadata.complete_upload(complete).await.unwrap();
    // Complete has to read all parts, and to move each unlisted part out of the upload.
    let most = rows.take();
    assert!(most <= MOST_ROWS + 2 * u64::from(PARTS), "{most} rows");
    invariants::check(&world).await;
    assert_eq!(world.current(&bucket, "k").await.unwrap().size, 2);
    let usage = world.metadata.bucket_quota_usage(bucket.id).await.unwrap();
    assert_eq!((usage.versions, usage.bytes), (1, 2));
    finish(&world, &rows).await;
    assert_eq!(garbage(&world).await, u64::from(PARTS) - 2);
}

async fn a_replaced_part_of_many_slices_goes_in_steps(world: World) {
    let (world, rows) = counted(world).await;
    let bucket = world.bucket("b").await;
    let source = large_object(&world, &bucket, "source").await;
    let upload = world.upload("b", "k").await;
    let copy = CopyPart {
        op: OpId::generate(),
        source: source.uid,
        range: 0..source.size,
        upload: upload.id,
        bucket: "b".to_owned(),
        key: upload.key.clone(),
        part_number: 1,
        etag: "copied".to_owned(),
        checksum: None,
    };
    world.metadata.copy_part(copy).await.unwrap();
    rows.take();
    let part = world.part("b", &upload, 1, 5).await;
    rows.assert_few("the part in its place");
    invariants::check(&world).await;
    finish(&world, &rows).await;
    let complete = complete_of("b", &upload, &[&part]);
    world.metadata.complete_upload(complete).await.unwrap();
    assert_eq!(world.current(&bucket, "k").await.unwrap().size, 5);
    assert_eq!(world.slices(&source).await.len(), PARTS as usize);
    invariants::check(&world).await;
}

async fn a_drive_with_many_strays_is_removed_in_steps(world: World) {
    let (world, rows) = counted(world).await;
    world.bucket("b").await;
    let gone = DriveId::generate();
    for some in (0..1200).collect::<Vec<u32>>().chunks(100) {
        let puts = some.iter().map(|number| {
            let mut put = world.put_of("b", &format!("k{number}"), 1, "e");
            if let Some(blob) = &mut put.blob {
                blob.strays = vec![(FragmentIndex(0), gone)];
            }
            world.metadata.put_object(put)
        });
        for put in futures::future::join_all(puts).await {
            put.unwrap();
        }
    }
    assert_eq!(strays(&world, gone).await, 1200);
    rows.take();
    let removed = world
        .metadata
        .set_drive_duty(gone, &[DriveDuty::InUse], DriveDuty::Removed);
    assert!(removed.await.unwrap());
    rows.assert_few("the removal");
    assert_eq!(strays(&world, gone).await, 0);
}

async fn strays(world: &World, drive: DriveId) -> usize {
    world.clock.advance_ms(1000 * super::world::HOUR_MS);
    let due = world.metadata.due_strays(drive, None, 5000).await;
    due.unwrap().len()
}
