//! Usage is added exactly once, outlives its bucket and account, and expires after 13 months.

use std::sync::Arc;

use holdfast_identity::AccountId;
use holdfast_metadata::model::{Bucket, Quota};
use holdfast_metadata::recovery::backup::{Restore, RestoreTarget, Revocations, restore};
use holdfast_metadata::snapshots::BaseDenies;
use holdfast_metadata::usage::{Audience, Consumer, FolderRead, UsageBatch};
use holdfast_metadata::{Metadata, MetadataConfig};
use holdfast_model::usage::{
    DAY_MS, Grouping, KEPT_DAYS, MAX_FOLDERS, MINUTE_MS, UsageQuery, UsageReport, start_of_day,
};
use uuid::Uuid;

use super::hooks::{Loss, LostCommit};
use super::journal::image;
use super::snapshots::{point, take};
use super::world::{START_MS, World, on_postgres_unjournalled, on_sqlite, policy, region};

super::on_both! {
    a_batch_is_added_once_and_a_member_sees_only_its_account,
    space_is_the_peak_of_each_day_and_expires,
    no_folder_looks_colder_than_it_is,
    a_fork_has_the_folders_that_it_inherits,
}

const TEAM: AccountId = AccountId::new(7).unwrap();
const ALL: Audience = Audience::Operator(None);

fn batch(world: &World, number: u64) -> UsageBatch {
    UsageBatch {
        source: Uuid::from_u128(1),
        started_ms: world.metadata.now_ms(),
        number,
        at_ms: world.metadata.now_ms(),
        traffic: Vec::new(),
        reads: Vec::new(),
    }
}

fn consumer(account: AccountId, user: &str) -> Consumer {
    Consumer {
        account,
        account_name: "deleted".to_owned(),
        bucket: "films".to_owned(),
        user: user.to_owned(),
        access_key: format!("key of {user}"),
    }
}

/// The report of the last `count` periods.
async fn report(world: &World, of: Audience, by: Grouping, period: u64, count: u64) -> UsageReport {
    let last_ms = world.metadata.now_ms() / period * period;
    let query = UsageQuery {
        by,
        period_ms: period,
        first_ms: last_ms - (count - 1) * period,
        last_ms,
        bucket: None,
    };
    world.metadata.usage_report(&query, of).await.unwrap()
}

async fn a_batch_is_added_once_and_a_member_sees_only_its_account(world: World) {
    let hook = Arc::new(LostCommit::default());
    let world = world.reopened(hook.clone()).await;
    let guest = "arn:aws:iam::100000000001:root";
    for (number, loss) in [(1, Loss::Reply), (2, Loss::Request)] {
        let mut batch = batch(&world, number);
        batch.traffic = vec![
            (consumer(TEAM, "user/ann"), [6, 1, 2, 3, 40, 50]),
            (consumer(TEAM, guest), [2, 0, 0, 0, 0, 0]),
            (consumer(AccountId::FIRST, "root"), [1, 0, 0, 0, 0, 0]),
        ];
        hook.lose(loss);
        let _lost = world.metadata.add_usage(&batch).await;
        let repeated = [(); 2].map(|()| world.metadata.add_usage(&batch));
        futures::future::try_join_all(repeated).await.unwrap();
    }
    let shown = |report: UsageReport| {
        let rows = report.rows.into_iter();
        let rows = rows.map(|it| [it.account, it.user, it.key, it.figures.requests.to_string()]);
        Vec::from_iter(rows.map(|it| it.join("|")))
    };
    for period in [MINUTE_MS, DAY_MS] {
        let own = report(&world, Audience::Member(TEAM), Grouping::Key, period, 2).await;
        let total = own.total;
        assert_eq!(
            [total.requests, total.client_errors, total.server_errors],
            [16, 2, 4]
        );
        assert_eq!(
            [total.throttled, total.received_bytes, total.sent_bytes],
            [6, 80, 100]
        );
        assert_eq!(
            shown(own),
            [
                "deleted|user/ann|key of user/ann|12",
                "deleted|(other accounts)||4"
            ]
        );
    }
    let all = shown(report(&world, ALL, Grouping::User, DAY_MS, 1).await);
    assert_eq!(
        all[1..],
        [&format!("deleted|{guest}||4"), "holdfast|root||2"]
    );

    world.clock.advance_ms(61 * MINUTE_MS);
    assert_eq!(world.metadata.expire_usage(2).await.unwrap(), 2);
    assert_eq!(world.metadata.expire_usage(2).await.unwrap(), 1);
    let days = report(&world, ALL, Grouping::Account, DAY_MS, 2).await;
    assert_eq!(shown(days), ["deleted|||16", "holdfast|||2"]);
    world.clock.advance_ms((KEPT_DAYS + 1) * DAY_MS);
    assert_eq!(world.metadata.expire_usage(9).await.unwrap(), 3 + 1);
}

async fn space_is_the_peak_of_each_day_and_expires(world: World) {
    const MB: u64 = 1_000_000;
    let metadata = &world.metadata;
    let record = async || while metadata.record_space(&region()).await.unwrap() {};
    metadata.put_policy(policy("standard")).await.unwrap();
    for (bucket, len) in [("films", 4 * MB), ("gone", 1000), ("empty", 0)] {
        world.bucket(bucket).await;
        world.put(bucket, "k", len, "e").await;
    }
    record().await;
    world.put("films", "k", 2 * MB, "e").await;
    world.delete("gone", "k").await;
    metadata.delete_bucket("gone").await.unwrap();
    record().await;
    // No worker runs for two days, and a bucket is created after them.
    world.clock.advance_ms(3 * DAY_MS);
    world.bucket("new").await;
    world.put("new", "k", 4 * MB, "e").await;
    record().await;

    let all = report(&world, ALL, Grouping::Bucket, DAY_MS, 4).await;
    let days = all.periods.iter().map(|it| it.figures.stored_bytes);
    assert_eq!(
        Vec::from_iter(days),
        [4 * MB + 1000, 2 * MB, 2 * MB, 6 * MB]
    );
    let rows = all.rows.iter().map(|it| (&*it.bucket, it.figures));
    let rows = rows.map(|(name, it)| {
        (
            name,
            it.stored_bytes,
            it.average_stored_bytes,
            it.average_raw_bytes,
        )
    });
    assert_eq!(
        Vec::from_iter(rows),
        [
            ("films", 2 * MB, 2_500_000, 3_750_000),
            ("new", 4 * MB, MB, 1_500_000),
            ("gone", 0, 250, 750)
        ]
    );
    assert_eq!(
        (all.total.raw_bytes, all.total.average_stored_bytes),
        (9 * MB, 3_500_250)
    );

    for (bucket, bytes, objects) in [("films", 8 * MB, 1), ("empty", 0, 5)] {
        let (bytes, objects) = (Some(bytes), Some(objects));
        let quota = Quota { bytes, objects };
        metadata.set_quota(bucket, quota).await.unwrap();
    }
    let (bytes, objects) = (Some(12 * MB), None);
    let set = metadata.set_account_quota(AccountId::FIRST, Quota { bytes, objects });
    set.await.unwrap();
    let levels = metadata.quota_levels(9).await.unwrap();
    assert_eq!(
        Vec::from_iter(levels.iter().map(|it| (&*it.name, it.unit, it.percent()))),
        [
            ("films", "objects", 100),
            ("holdfast", "bytes", 50),
            ("films", "bytes", 25),
            ("empty", "objects", 20)
        ]
    );

    world.clock.advance_ms((KEPT_DAYS - 3) * DAY_MS);
    assert_eq!(metadata.expire_usage(9).await.unwrap(), 0);
    world.clock.advance_ms(DAY_MS);
    assert_eq!(metadata.expire_usage(9).await.unwrap(), 3);
}

async fn a_fork_has_the_folders_that_it_inherits(world: World) {
    let metadata = &world.metadata;
    world.bucket("base").await;
    for key in ["both/1", "inherited/1"] {
        world.put("base", key, 10, "e").await;
    }
    take(metadata, "base", "v1").await;
    let forked = metadata.create_fork("fork", "base", point("v1"), BaseDenies::Keep);
    forked.await.unwrap();
    world.put("base", "later/1", 10, "e").await;
    world.put("fork", "both/2", 5, "e").await;
    let fork = metadata.bucket("fork").await.unwrap();
    for with_sizes in [false, true] {
        let page = metadata.folder_usage(&fork, None, with_sizes).await;
        let folders = page.unwrap().folders;
        assert_eq!(
            Vec::from_iter(folders.iter().map(|it| (&*it.folder, it.bytes))),
            [
                ("both/", with_sizes.then_some(15)),
                ("inherited/", with_sizes.then_some(10))
            ]
        );
    }
}

async fn no_folder_looks_colder_than_it_is(world: World) {
    let (metadata, first_ms) = (&world.metadata, start_of_day(world.metadata.now_ms()));
    let old = world.bucket("old").await;
    world.clock.advance_ms(1);
    metadata.add_usage(&batch(&world, 1)).await.unwrap();
    let new = world.bucket("new").await;
    for key in ["a/1", "a/2", "b\0/1", "c/1", "top"] {
        world.put("new", key, 10, "e").await;
    }
    world.put("old", "a/1", 10, "e").await;
    let read = async |number, bucket: &Bucket, day: u64, folders: Vec<String>| {
        let (bucket, day_ms) = (bucket.id, first_ms + day * DAY_MS);
        let mut batch = batch(&world, number);
        let read = |folder| FolderRead {
            bucket,
            folder,
            day_ms,
        };
        batch.reads = folders.into_iter().map(read).collect();
        metadata.add_usage(&batch).await.unwrap();
    };
    let days = async |bucket| {
        let page = metadata.folder_usage(bucket, None, false).await.unwrap();
        let day = |ms| (ms - first_ms) / DAY_MS;
        Vec::from_iter(
            page.folders
                .iter()
                .map(|it| (it.last_read_ms.map(day), it.is_exact)),
        )
    };
    assert_eq!(
        days(&old).await,
        [(Some(0), false)],
        "it is older than the counting"
    );
    read(2, &new, 1, vec!["a/".to_owned()]).await;
    read(3, &new, 3, vec!["b\0/".to_owned()]).await;
    read(4, &new, 2, vec!["b\0/".to_owned()]).await;
    let (never, b) = ((None, true), (Some(3), true));
    assert_eq!(days(&new).await, [never, (Some(1), true), b, never]);

    let many = (1..MAX_FOLDERS).map(|it| format!("{it}/"));
    read(5, &new, 2, many.collect()).await;
    let evicted = (Some(1), false);
    assert_eq!(days(&new).await, [evicted, evicted, b, evicted]);

    let page = metadata
        .folder_usage(&new, Some("a/1"), true)
        .await
        .unwrap();
    let sizes = page
        .folders
        .iter()
        .map(|it| (&*it.folder, it.bytes.unwrap()));
    assert_eq!(
        Vec::from_iter(sizes),
        [("", 10), ("a/", 10), ("b\0/", 10), ("c/", 10)]
    );

    read(6, &old, 1, vec!["a/".to_owned()]).await;
    world.delete("old", "a/1").await;
    metadata.delete_bucket("old").await.unwrap();
    assert_eq!(metadata.expire_usage(9).await.unwrap(), 1);
    assert_eq!(metadata.expire_usage(9).await.unwrap(), 0);
}

/// Records a read of `folder` at the current time.
async fn read_now(world: &World, metadata: &Metadata, number: u64, folder: &str) {
    let mut batch = batch(world, number);
    batch.reads = vec![FolderRead {
        bucket: metadata.bucket("films").await.unwrap().id,
        folder: folder.to_owned(),
        day_ms: start_of_day(batch.at_ms),
    }];
    metadata.add_usage(&batch).await.unwrap();
}

/// The day of each folder's last read, counted from the start of the story, and whether it is exact.
async fn last_reads(metadata: &Metadata, bucket: &str) -> Vec<(Option<u64>, bool)> {
    let bucket = metadata.bucket(bucket).await.unwrap();
    let page = metadata.folder_usage(&bucket, None, false).await.unwrap();
    let day = |ms: u64| (ms - start_of_day(START_MS)) / DAY_MS;
    let folders = page.folders.iter();
    Vec::from_iter(folders.map(|it| (it.last_read_ms.map(day), it.is_exact)))
}

/// Creates the bucket `films`, with a folder that was read on day 0 and one that was never read.
async fn create_films(world: &World) {
    world.metadata.add_usage(&batch(world, 1)).await.unwrap();
    world.bucket("films").await;
    world.put("films", "a/1", 10, "e").await;
    world.put("films", "b/1", 10, "e").await;
    read_now(world, &world.metadata, 2, "a/").await;
    let reads = last_reads(&world.metadata, "films").await;
    assert_eq!(reads, [(Some(0), true), (None, true)]);
}

#[test]
fn no_folder_looks_colder_after_a_restore() {
    on_sqlite(|world| async move {
        create_films(&world).await;
        let folder = tempfile::tempdir().unwrap();
        let (file, database) = (folder.path().join("backup"), folder.path().join("new.db"));
        std::fs::write(&file, image(&world.metadata).await).unwrap();
        world.clock.advance_ms(DAY_MS);
        read_now(&world, &world.metadata, 3, "b/").await;
        world.clock.advance_ms(DAY_MS);
        let restored = restore(Restore {
            content: std::fs::File::open(&file).unwrap(),
            file,
            into: RestoreTarget::Sqlite(database.clone()),
            file_stores: Vec::new(),
            cluster: None,
            now_ms: world.metadata.now_ms(),
            revocations: Revocations::default(),
        });
        restored.await.unwrap();
        let config = MetadataConfig::new(format!("sqlite:{}", database.display()));
        let opened = Metadata::open(&config, region(), world.clock.clone());
        let metadata = opened.await.unwrap();

        world.clock.advance_ms(DAY_MS);
        let bound = (Some(2), false);
        assert_eq!(last_reads(&metadata, "films").await, [bound, bound]);
        assert!(metadata.confirm_reconciled().await.unwrap());
        assert_eq!(last_reads(&metadata, "films").await, [bound, bound]);
        read_now(&world, &metadata, 4, "a/").await;
        let reads = last_reads(&metadata, "films").await;
        assert_eq!(reads, [(Some(3), true), bound]);
        metadata.close().await;
    });
}

#[test]
fn lost_reads_bound_only_older_buckets_on_sqlite() {
    on_sqlite(lost_reads_bound_only_older_buckets);
}

/// The journal of PostgreSQL pauses while a claim is open.
#[test]
fn lost_reads_bound_only_older_buckets_on_postgres() {
    on_postgres_unjournalled(lost_reads_bound_only_older_buckets);
}

/// A forced claim enters the reconcile state in the same way as a detected rollback.
async fn lost_reads_bound_only_older_buckets(world: World) {
    let metadata = &world.metadata;
    create_films(&world).await;
    world.clock.advance_ms(DAY_MS);
    metadata.force_claim().await.unwrap();
    world.clock.advance_ms(DAY_MS);
    world.bucket("later").await;
    world.put("later", "a/1", 10, "e").await;
    for is_pending in [true, false] {
        assert_eq!(last_reads(metadata, "films").await, [(Some(1), false); 2]);
        assert_eq!(last_reads(metadata, "later").await, [(None, true)]);
        assert_eq!(metadata.confirm_reconciled().await.unwrap(), is_pending);
    }
}
