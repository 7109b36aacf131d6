//! State that requests for different keys share, on PostgreSQL. A change to it is ordered before or
//! after each request that relies on it. Requests leave no trace in the shared rows.

use std::assert_matches;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use holdfast_metadata::cluster::lease::{Fence, LeaseResponse, TakeLease};
use holdfast_metadata::command::{CreateUpload, ReportDebts, SweepOutcome};
use holdfast_metadata::model::{
    Attributes, Bucket, Debt, DebtKind, DefaultRetention, PolicyUse, Quota, RetentionMode,
    RetentionPeriod, Versioning,
};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobId, FragmentId, FragmentIndex, Generation};
use sqlx::{Connection as _, PgConnection};
use uuid::Uuid;

use super::hooks::Gate;
use super::invariants;
use super::postgres_server;
use super::seals::{OLD, admit, seal, sealed_put};
use super::world::{
    DatabaseLocation, HOUR_MS, World, complete_of, copy_of, on_postgres, policy, region,
};

/// Two processes. The second starts while the first is paused before its COMMIT.
pub(super) struct PausedPair {
    gate: Arc<Gate>,
    pub(super) first: Metadata,
    pub(super) second: Metadata,
    monitor: PgConnection,
}

impl PausedPair {
    pub(super) async fn new(world: &World) -> Self {
        let gate = Arc::new(Gate::closed());
        gate.set(true);
        Self {
            first: world.handle("first", Some(gate.clone())).await,
            gate,
            second: world.handle("second", None).await,
            monitor: monitor(world).await,
        }
    }

    /// Pauses the first process before its next COMMIT.
    fn hold(&self) {
        self.gate.reached.forget_permits(usize::MAX >> 4);
        self.gate.set(false);
    }

    /// Resumes the first process as soon as the second waits for it. Returns both results.
    pub(super) async fn of<A: Send + 'static, B: Send + 'static>(
        &mut self,
        first: impl Future<Output = A> + Send + 'static,
        second: impl Future<Output = B> + Send + 'static,
    ) -> (A, B) {
        self.hold();
        let first = tokio::spawn(first);
        self.gate.reached.acquire().await.unwrap().forget();
        let second = tokio::spawn(second);
        until_it_waits(&mut self.monitor, "second").await;
        self.gate.set(true);
        (first.await.unwrap(), second.await.unwrap())
    }
}

/// Returns when a process waits for a lock.
pub(super) async fn until_it_waits(monitor: &mut PgConnection, application: &str) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !waits(monitor, application).await {
        assert!(Instant::now() < deadline, "{application} does not wait");
    }
}

/// Whether a process waits for a lock.
pub(super) async fn waits(monitor: &mut PgConnection, application: &str) -> bool {
    let waiting: i64 = sqlx::query_scalar(
        "SELECT COUNT(*) FROM pg_stat_activity WHERE datname = current_database() \
         AND application_name = $1 AND wait_event_type = 'Lock'",
    )
    .bind(application)
    .fetch_one(monitor)
    .await
    .unwrap();
    waiting > 0
}

/// Opens a connection to the test's database that bypasses all hooks.
pub(super) async fn monitor(world: &World) -> PgConnection {
    let DatabaseLocation::Postgres(database) = &world.place else {
        panic!("only PostgreSQL has more than one writer");
    };
    let url = postgres_server::server().unwrap().url(database, "monitor");
    PgConnection::connect(&url).await.unwrap()
}

#[test]
fn a_write_that_waits_for_a_change_of_its_bucket_sees_it() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        world.metadata.create_policy(policy("video")).await.unwrap();
        let mut meeting = PausedPair::new(&world).await;
        let (first, second) = (meeting.first.clone(), meeting.second.clone());
        let put = |key: &str| {
            let (put, second) = (world.put_of("b", key, 10, "e"), second.clone());
            async move { second.put_object(put).await }
        };

        let change = first.clone();
        let change = async move { change.set_versioning("b", Versioning::Enabled).await };
        let (changed, written) = meeting.of(change, put("versioned")).await;
        changed.unwrap();
        let version = written.unwrap().version_id.expect("a version of its own");
        assert!(!version.is_null());

        let change = first.clone();
        let default = DefaultRetention {
            mode: RetentionMode::Governance,
            period: RetentionPeriod::Days(3),
        };
        let change = async move { change.set_object_lock("b", Some(default)).await };
        let (changed, written) = meeting.of(change, put("locked")).await;
        changed.unwrap();
        written.unwrap();
        let bucket = world.metadata.bucket("b").await.unwrap();
        let locked = world.current(&bucket, "locked").await.unwrap();
        assert!(format!("{:?}", locked.lock).contains("Governance"));

        let change = first.clone();
        let change = async move { change.set_bucket_policy("b", "video").await };
        let (changed, written) = meeting.of(change, put("of another policy")).await;
        changed.unwrap();
        written.unwrap();

        let change = first.clone();
        let quota = Quota {
            bytes: Some(5),
            objects: None,
        };
        let change = async move { change.set_quota("b", quota).await };
        let (changed, written) = meeting.of(change, put("too large")).await;
        changed.unwrap();
        assert_matches!(written, Err(MetadataError::OverQuota(_)));

        world.bucket("gone").await;
        let put = world.put_of("gone", "k", 10, "e");
        let (_, written) = meeting
            .of(
                async move { first.delete_bucket("gone").await.unwrap() },
                async move { second.put_object(put).await },
            )
            .await;
        assert_matches!(written, Err(MetadataError::NoSuchBucket));
        invariants::check(&world).await;
    });
}

#[test]
fn a_change_of_a_bucket_waits_for_the_writes_before_it() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let mut meeting = PausedPair::new(&world).await;
        let (first, second) = (meeting.first.clone(), meeting.second.clone());
        let put = world.put_of("b", "k", 10, "e");
        let deleting = second.clone();
        let (written, deleted) = meeting
            .of(async move { first.put_object(put).await }, async move {
                deleting.delete_bucket("b").await
            })
            .await;
        written.unwrap();
        assert_matches!(deleted, Err(MetadataError::BucketNotEmpty));

        let (first, put) = (meeting.first.clone(), world.put_of("b", "k", 20, "e"));
        let (written, changed) = meeting
            .of(async move { first.put_object(put).await }, async move {
                second.set_versioning("b", Versioning::Enabled).await
            })
            .await;
        assert_eq!(written.unwrap().version_id, None);
        changed.unwrap();
        invariants::check(&world).await;
    });
}

/// A gateway that hangs in the middle of a write blocks changes to the bucket, but delays other
/// requests only briefly.
#[test]
fn writes_do_not_wait_for_a_change_that_waits_for_a_frozen_process() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let mut meeting = PausedPair::new(&world).await;
        meeting.hold();
        let (frozen, changing) = (meeting.first.clone(), meeting.second.clone());
        let put = world.put_of("b", "frozen", 10, "e");
        let frozen = tokio::spawn(async move { frozen.put_object(put).await });
        meeting.gate.reached.acquire().await.unwrap().forget();
        let change = async move { changing.set_versioning("b", Versioning::Enabled).await };
        let change = tokio::spawn(change);
        until_it_waits(&mut meeting.monitor, "second").await;
        world.put("b", "other", 10, "e").await;
        assert!(!frozen.is_finished() && !change.is_finished());
        meeting.gate.set(true);
        frozen.await.unwrap().unwrap();
        change.await.unwrap().unwrap();
        invariants::check(&world).await;
    });
}

#[test]
fn a_part_comes_before_the_end_of_its_upload_or_not_at_all() {
    on_postgres(|world| async move {
        let bucket = world.bucket("b").await;
        let mut meeting = PausedPair::new(&world).await;
        let (first, second) = (meeting.first.clone(), meeting.second.clone());

        let upload = world.upload("b", "k").await;
        let part = world.part("b", &upload, 1, 10).await;
        let complete = complete_of("b", &upload, &[&part]);
        let late = world.part_of("b", &upload, 2, 10);
        let (one, other) = (first.clone(), second.clone());
        let (completed, late) = meeting
            .of(
                async move { one.complete_upload(complete).await },
                async move { other.put_part(late).await },
            )
            .await;
        completed.unwrap();
        assert_matches!(late, Err(MetadataError::NoSuchUpload));

        let upload = world.upload("b", "k").await;
        let part = world.part("b", &upload, 1, 10).await;
        let complete = complete_of("b", &upload, &[&part]);
        let again = world.part_of("b", &upload, 1, 20);
        let (one, other) = (first.clone(), second.clone());
        let (replaced, completed) = meeting
            .of(async move { one.put_part(again).await }, async move {
                other.complete_upload(complete).await
            })
            .await;
        replaced.unwrap();
        assert_matches!(completed, Err(MetadataError::SourceChanged));

        let (id, late) = (upload.id, world.part_of("b", &upload, 2, 10));
        let (aborted, late) = meeting
            .of(
                async move { first.abort_upload(bucket.id, b"k", id).await },
                async move { second.put_part(late).await },
            )
            .await;
        aborted.unwrap();
        assert_matches!(late, Err(MetadataError::NoSuchUpload));
        invariants::check(&world).await;
    });
}

#[test]
fn a_master_key_is_retired_before_a_write_or_after_it() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        admit(&world).await;
        let mut meeting = PausedPair::new(&world).await;
        let (first, second) = (meeting.first.clone(), meeting.second.clone());
        let put = sealed_put(&world, "k", seal(Some(OLD), 10));
        let (one, other) = (first.clone(), second.clone());
        let (written, retired) = meeting
            .of(async move { one.put_object(put).await }, async move {
                other.retire_master_key(OLD).await
            })
            .await;
        written.unwrap();
        assert!(!retired.unwrap());

        let new = "00000000000000bb";
        let put = sealed_put(&world, "k", seal(Some(new), 10));
        let (retired, written) = meeting
            .of(
                async move { first.retire_master_key(new).await },
                async move { second.put_object(put).await },
            )
            .await;
        assert!(retired.unwrap());
        assert_matches!(written, Err(MetadataError::KeyRetired));
        invariants::check(&world).await;
    });
}

#[test]
fn the_bytes_of_a_source_stay_while_it_is_copied() {
    on_postgres(|world| async move {
        let bucket = world.bucket("b").await;
        world.put("b", "k", 10, "e").await;
        let source = world.current(&bucket, "k").await.unwrap();
        let blob = world.slices(&source).await[0].blob.blob;
        let mut meeting = PausedPair::new(&world).await;
        let (first, second) = (meeting.first.clone(), meeting.second.clone());
        let (copy, deleting) = (copy_of(&source, "b", "copy"), world.metadata.clone());
        let clock = world.clock.clone();
        let (copied, swept) = meeting
            .of(async move { first.copy_object(copy).await }, async move {
                let delete = super::world::delete_of("b", "k", None);
                deleting.delete_object(delete).await.unwrap();
                clock.advance_ms(1000 * HOUR_MS);
                second.begin_sweep(blob, &region()).await
            })
            .await;
        copied.unwrap();
        assert_eq!(swept.unwrap(), SweepOutcome::Referenced);
        invariants::check(&world).await;
    });
}

/// Writes single-blob objects until `how_many` of their blobs share a lock. Returns their keys.
async fn of_one_lock(world: &World, bucket: &Bucket, how_many: usize) -> Vec<String> {
    let mut by_digit: BTreeMap<u8, Vec<String>> = BTreeMap::new();
    for number in 0.. {
        let key = format!("k{number}");
        world.put(&bucket.name, &key, 10, "e").await;
        let digit = blob_of(world, bucket, &key).await.as_bytes()[15] & 15;
        let keys = by_digit.entry(digit).or_default();
        keys.push(key);
        if keys.len() == how_many {
            return std::mem::take(keys);
        }
    }
    unreachable!("there are sixteen digits")
}

async fn blob_of(world: &World, bucket: &Bucket, key: &str) -> BlobId {
    let version = world.current(bucket, key).await.unwrap();
    world.slices(&version).await[0].blob.blob
}

#[test]
fn a_sweeper_that_stands_still_delays_no_copy_and_the_next_one_deletes_no_copied_bytes() {
    on_postgres(|world| async move {
        let bucket = world.bucket("b").await;
        let keys = of_one_lock(&world, &bucket, 2).await;
        let (garbage, source) = (&keys[0], world.current(&bucket, &keys[1]).await.unwrap());
        let (dead, copied) = (
            blob_of(&world, &bucket, garbage).await,
            blob_of(&world, &bucket, &keys[1]).await,
        );
        world.delete("b", garbage).await;
        world.clock.advance_ms(1000 * HOUR_MS);
        let mut meeting = PausedPair::new(&world).await;
        let gate = Arc::new(Gate::closed());
        gate.set(true);
        let third = world.handle("third", Some(gate.clone())).await;
        gate.reached.forget_permits(usize::MAX >> 4);
        gate.set(false);

        meeting.hold();
        let sweeper = meeting.first.clone();
        let swept = tokio::spawn(async move { sweeper.begin_sweep(dead, &region()).await });
        meeting.gate.reached.acquire().await.unwrap().forget();
        let copy = copy_of(&source, "b", "copy");
        let copy = tokio::spawn(async move { third.copy_object(copy).await });
        tokio::select! {
            reached = gate.reached.acquire() => reached.unwrap().forget(),
            () = until_it_waits(&mut meeting.monitor, "third") => panic!("a copy waits"),
        }
        meeting.gate.set(true);
        assert_matches!(swept.await.unwrap(), Ok(SweepOutcome::Dead(_)));

        // The copy is paused before its COMMIT, without the lock that it failed to get.
        world.delete("b", &keys[1]).await;
        world.clock.advance_ms(1000 * HOUR_MS);
        let sweeper = meeting.second.clone();
        let swept = tokio::spawn(async move { sweeper.begin_sweep(copied, &region()).await });
        until_it_waits(&mut meeting.monitor, "second").await;
        gate.set(true);
        copy.await.unwrap().unwrap();
        assert_eq!(swept.await.unwrap().unwrap(), SweepOutcome::Referenced);
        invariants::check(&world).await;
    });
}

#[test]
fn a_policy_is_deleted_before_a_bucket_follows_it_or_not_at_all() {
    on_postgres(|world| async move {
        world.metadata.create_policy(policy("video")).await.unwrap();
        let mut meeting = PausedPair::new(&world).await;
        let (first, second) = (meeting.first.clone(), meeting.second.clone());
        let (one, other) = (first.clone(), second.clone());
        let (made, deleted) = meeting
            .of(
                async move { one.create_bucket("b", "video", None).await },
                async move { other.delete_policy("video").await },
            )
            .await;
        made.unwrap();
        assert_eq!(deleted.unwrap(), PolicyUse::Bucket("b".to_owned()));

        world.bucket("c").await;
        world.metadata.delete_bucket("b").await.unwrap();
        let (deleted, given) = meeting
            .of(
                async move { first.delete_policy("video").await },
                async move { second.set_bucket_policy("c", "video").await },
            )
            .await;
        assert_eq!(deleted.unwrap(), PolicyUse::None);
        assert_matches!(given, Err(MetadataError::NotFound("policy")));
    });
}

#[test]
fn a_policy_is_deleted_before_an_upload_names_it_or_not_at_all() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        world.metadata.create_policy(policy("video")).await.unwrap();
        let upload = CreateUpload {
            bucket: "b".to_owned(),
            key: b"k".to_vec(),
            attributes: Attributes {
                storage_class: Some("VIDEO".to_owned()),
                ..Attributes::default()
            },
            checksum: None,
            lock: Default::default(),
        };
        let mut meeting = PausedPair::new(&world).await;
        let (first, second) = (meeting.first.clone(), meeting.second.clone());
        let (one, other, again) = (first.clone(), second.clone(), upload.clone());
        let (begun, deleted) = meeting
            .of(async move { one.create_upload(upload).await }, async move {
                other.delete_policy("video").await
            })
            .await;
        let begun = begun.unwrap();
        assert_eq!(deleted.unwrap(), PolicyUse::Upload);

        let aborted = world.metadata.abort_upload(begun.bucket, b"k", begun.id);
        aborted.await.unwrap();
        let (deleted, begun) = meeting
            .of(
                async move { first.delete_policy("video").await },
                async move { second.create_upload(again).await },
            )
            .await;
        assert_eq!(deleted.unwrap(), PolicyUse::None);
        assert_matches!(begun, Err(MetadataError::NotFound("policy")));
    });
}

/// Counts a process's sessions that are idle in a transaction.
async fn standing(monitor: &mut PgConnection, application: &str) -> i64 {
    sqlx::query_scalar(
        "SELECT COUNT(*) FROM pg_stat_activity WHERE datname = current_database() \
         AND application_name = $1 AND state = 'idle in transaction'",
    )
    .bind(application)
    .fetch_one(monitor)
    .await
    .unwrap()
}

#[test]
fn who_stands_still_with_a_lock_alone_loses_it_long_before_others_are_ended() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let mut meeting = PausedPair::new(&world).await;
        let gate = Arc::new(Gate::closed());
        gate.set(true);
        let earlier = world.handle("earlier", Some(gate.clone())).await;
        gate.reached.forget_permits(usize::MAX >> 4);
        gate.set(false);
        let put = world.put_of("b", "k", 10, "e");
        let put = tokio::spawn(async move { earlier.put_object(put).await });
        gate.reached.acquire().await.unwrap().forget();

        meeting.hold();
        let first = meeting.first.clone();
        let deleting = tokio::spawn(async move { first.delete_policy("standard").await });
        meeting.gate.reached.acquire().await.unwrap().forget();
        let monitor = &mut meeting.monitor;
        assert_eq!(standing(monitor, "first").await, 1);
        while standing(monitor, "first").await > 0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(
            standing(monitor, "earlier").await,
            1,
            "it has no lock alone"
        );
        gate.set(true);
        meeting.gate.set(true);
        put.await.unwrap().unwrap();
        deleting.await.unwrap().ok();
    });
}

/// Returns the next multixact id. PostgreSQL uses one up whenever two transactions lock a row at
/// once, and can't reuse it for a long time.
async fn next_multixact(monitor: &mut PgConnection) -> String {
    sqlx::raw_sql("CHECKPOINT")
        .execute(&mut *monitor)
        .await
        .unwrap();
    sqlx::query_scalar("SELECT CAST(next_multixact_id AS TEXT) FROM pg_control_checkpoint()")
        .fetch_one(monitor)
        .await
        .unwrap()
}

#[test]
fn requests_at_once_leave_no_shared_lock_on_a_row() {
    on_postgres(|world| async move {
        let bucket = world.bucket("b").await;
        admit(&world).await;
        let mut monitor = monitor(&world).await;
        let gate = Arc::new(Gate::closed());
        let world = world.reopened_gated(&gate).await;
        let metadata = &world.metadata;
        let upload = world.upload("b", "large").await;
        let parts: Vec<_> = join_all((1..=40).map(|n| world.part("b", &upload, n, 10))).await;
        let complete = complete_of("b", &upload, &parts.iter().collect::<Vec<_>>());
        metadata.complete_upload(complete).await.unwrap();
        let source = world.current(&bucket, "large").await.unwrap();
        let upload = world.upload("b", "parts").await;
        let holder = Uuid::from_u128(1);
        let take = TakeLease {
            name: "sweep".to_owned(),
            holder,
            holder_name: String::new(),
            kept: None,
            term_ms: HOUR_MS,
        };
        let LeaseResponse::Ours { generation, .. } = metadata.take_lease(take).await.unwrap()
        else {
            panic!("nobody else asked");
        };
        let fence = Fence::held("sweep", generation, tokio::time::Instant::now());
        let fenced = metadata.under(&fence);
        let before = next_multixact(&mut monitor).await;

        // The PUTs of one process would share a transaction.
        let gateways = join_all((0..4).map(|_| world.handle("gateway", Some(gate.clone())))).await;

        // Start two requests of each kind, and pause them all before their COMMIT.
        let reached = gate.reached.available_permits();
        gate.reached.forget_permits(reached);
        gate.set(false);
        let requests = join_all((1..=2).map(|n: u32| {
            let (world, upload, source, fenced) = (&world, &upload, &source, &fenced);
            let (one, other) = (&gateways[n as usize - 1], &gateways[n as usize + 1]);
            async move {
                let name = format!("other-{n}");
                let sealed = sealed_put(world, &format!("sealed-{n}"), seal(Some(OLD), 10));
                let copy = copy_of(source, "b", &format!("copy-{n}"));
                let plain = world.put_of("b", &format!("plain-{n}"), 10, "e");
                tokio::join!(
                    async { one.put_object(plain).await.unwrap() },
                    async { other.put_object(sealed).await.unwrap() },
                    async { metadata.copy_object(copy).await.unwrap() },
                    async { world.part("b", upload, n, 10).await },
                    async { world.bucket(&name).await },
                    async { fenced.expire_outcomes(10).await.unwrap() },
                );
            }
        }));
        let all_at_once = async {
            let all = gate.reached.acquire_many(12).await.unwrap();
            let locks: i64 = sqlx::query_scalar(
                "SELECT MAX(held) FROM (SELECT COUNT(*) AS held FROM pg_locks \
                 JOIN pg_stat_activity USING (pid) \
                 WHERE NOT fastpath AND datname = current_database() GROUP BY pid) AS each",
            )
            .fetch_one(&mut monitor)
            .await
            .unwrap();
            // PostgreSQL's lock table is sized for this many locks per transaction.
            assert!(locks <= 64, "{locks} locks of one transaction");
            all.forget();
            gate.set(true);
        };
        tokio::join!(requests, all_at_once);

        // These may wait for one another.
        let placed = world.slices(&source).await.remove(0).blob;
        let debt = |index: u8| Debt {
            fragment: FragmentId {
                blob: placed.blob,
                region: region(),
                generation: Generation(0),
                index: FragmentIndex(index),
            },
            drive: Some(world.drives[usize::from(index)]),
            kind: DebtKind::Missing,
        };
        join_all((0..6).map(|n| {
            let report = ReportDebts {
                debts: vec![debt(n)],
            };
            async {
                metadata.report_debts(report).await.unwrap();
                world.put("b", "one", 10, "e").await;
                world.delete("b", "one").await;
            }
        }))
        .await;
        assert_eq!(next_multixact(&mut monitor).await, before);
        invariants::check(&world).await;
    });
}
