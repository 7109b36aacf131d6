//! PostgreSQL with a synchronous standby: how commands and queries behave when either server fails.
//! No result may be returned that a failover could undo.

use std::assert_matches;
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_metadata::command::Published;
use holdfast_metadata::model::{Bucket, Version, Versioning};
use holdfast_metadata::{Failover, Metadata, MetadataConfig, MetadataError};
use holdfast_test_support::postgres::Pair;
use holdfast_types::SystemClock;
use tokio::task::JoinHandle;

use super::forbidden::FORBIDDEN;
use super::postgres_server;
use super::world::{World, policy, query, region, shown};

/// The two servers, which the tests use one at a time.
static PAIR: OnceLock<Option<Pair>> = OnceLock::new();
static STORIES: tokio::sync::Mutex<u32> = tokio::sync::Mutex::const_new(0);

/// Two servers, and metadata on them with a bucket `b`.
struct Stage {
    pair: &'static Pair,
    database: String,
    world: Arc<World>,
    bucket: Bucket,
}

/// Runs a test, which may leave the servers in any state.
fn on_a_pair<F: Future<Output = ()>>(story: impl FnOnce(Stage) -> F) {
    let Some(pair) = PAIR.get_or_init(Pair::start) else {
        postgres_server::skipped();
        return;
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let mut stories = STORIES.lock().await;
        *stories += 1;
        let database = format!("story_{stories}");
        pair.heal();
        pair.sql("postgres", &format!("CREATE DATABASE {database}"));
        let mut config = MetadataConfig::new(pair.url(&database));
        config.postgres_connections = 8;
        let opened = Metadata::open(&config, region(), Arc::new(SystemClock)).await;
        let world = Arc::new(World::around(opened.unwrap()).await);
        let policy = policy("standard");
        world.metadata.put_policy(policy).await.unwrap();
        let bucket = world.bucket("b").await;
        let stage = Stage {
            pair,
            database,
            world,
            bucket,
        };
        story(stage).await;
    });
}

type Answer<T> = JoinHandle<Result<T, MetadataError>>;

impl Stage {
    /// Starts a PUT in the background.
    fn put(&self, key: &str) -> Answer<Published> {
        let (metadata, put) = (
            self.world.metadata.clone(),
            self.world.put_of("b", key, 10, "e"),
        );
        tokio::spawn(async move { metadata.put_object(put).await })
    }

    /// Starts a query for a key in the background.
    fn get(&self, key: &'static str) -> Answer<Version> {
        let (world, bucket) = (Arc::clone(&self.world), self.bucket.clone());
        tokio::spawn(async move { world.current(&bucket, key).await })
    }

    /// Returns a query's result. Retries the query if it timed out on a slow machine.
    async fn answer(
        &self,
        get: Answer<Version>,
        key: &'static str,
    ) -> Result<Version, MetadataError> {
        let mut answer = get.await.unwrap();
        while matches!(answer, Err(MetadataError::Unavailable(_))) {
            answer = self.get(key).await.unwrap();
        }
        answer
    }

    /// Waits until a statement sent directly to the leader returns `expected`.
    async fn until(&self, statement: &str, expected: &str) {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        loop {
            let answer = self.pair.ask(&self.database, statement);
            if answer.as_deref() == Ok(expected) {
                return;
            }
            assert!(tokio::time::Instant::now() < deadline, "{answer:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until a commit waits for the standby.
    async fn until_a_commit_waits(&self) {
        self.until(&format!("SELECT count(*) FROM {WAITING}"), "1")
            .await;
    }

    /// Fails if the leader has forbidden rows.
    fn check(&self) {
        for (name, sql) in FORBIDDEN {
            assert_eq!(self.pair.sql(&self.database, sql), "0", "{name}");
        }
    }

    /// Waits until the metadata refuses writes, and returns the reason.
    async fn until_refused(&self) -> String {
        loop {
            match self.world.metadata.writable() {
                Ok(()) => tokio::time::sleep(Duration::from_millis(20)).await,
                Err(reason) => return reason.to_string(),
            }
        }
    }

    async fn until_writable(&self) {
        while self.world.metadata.writable().is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until a key is visible to direct queries on the leader.
    async fn until_it_shows(&self, key: &str) {
        let shown = format!("SELECT count(*) FROM versions WHERE key = '{key}'");
        self.until(&shown, "1").await;
    }
}

/// Whether the error means a 503: the write failed, or a slow machine could not determine its
/// outcome in time.
const fn is_not_done(error: &MetadataError) -> bool {
    matches!(
        error,
        MetadataError::Unavailable(_) | MetadataError::OutcomeUnknown(_)
    )
}

/// Commits that wait for a standby.
const WAITING: &str = "pg_stat_activity WHERE wait_event = 'SyncRep' AND query = 'COMMIT'";

#[test]
fn f28_a_failover_is_followed_and_loses_nothing() {
    on_a_pair(|stage| async move {
        for key in ["one", "two"] {
            stage.put(key).await.unwrap().unwrap();
        }
        stage.pair.kill_leader();
        let (put, get) = (stage.put("three"), stage.get("two"));
        stage.pair.promote();
        stage.pair.copy_leader();
        // A write that was committing may have failed permanently. Its client then sends it again.
        if let Err(error) = put.await.unwrap() {
            assert!(is_not_done(&error), "{error}");
            stage.put("three").await.unwrap().unwrap();
        }
        assert_eq!(stage.answer(get, "two").await.unwrap().size, 10);
        for key in ["one", "two", "three"] {
            stage.get(key).await.unwrap().unwrap();
        }
        stage.check();
    });
}

/// The lock that the write waits for is lost with the leader, and so is the change that holds it.
#[test]
fn f28_a_write_that_waits_for_a_change_of_its_bucket_goes_on_after_a_failover() {
    on_a_pair(|stage| async move {
        stage.pair.stop_standby();
        let metadata = stage.world.metadata.clone();
        let change =
            tokio::spawn(async move { metadata.set_versioning("b", Versioning::Enabled).await });
        stage.until_a_commit_waits().await;
        let put = stage.put("behind");
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'";
        stage.until(waiting, "1").await;
        stage.pair.kill_leader();
        stage.pair.start_standby();
        stage.pair.promote();
        stage.pair.copy_leader();
        let lost = change.await.unwrap().unwrap_err();
        assert!(is_not_done(&lost), "{lost}");
        let put = match put.await.unwrap() {
            Err(error) if is_not_done(&error) => stage.put("behind").await.unwrap(),
            put => put,
        };
        assert_eq!(put.unwrap().version_id, None);
        stage.get("behind").await.unwrap().unwrap();
        stage.check();
    });
}

#[test]
fn f30_without_its_standby_a_commit_waits_and_is_not_answered() {
    on_a_pair(|stage| async move {
        stage.pair.stop_standby();
        let put = stage.put("late");
        stage.until_a_commit_waits().await;
        assert_matches!(
            stage.get("late").await.unwrap(),
            Err(MetadataError::NoSuchKey)
        );
        assert!(!put.is_finished());
        stage.pair.start_standby();
        put.await.unwrap().unwrap();
        stage.get("late").await.unwrap().unwrap();
    });
}

#[test]
fn f30_no_write_is_taken_while_commits_wait_for_nobody() {
    on_a_pair(|stage| async move {
        stage.put("one").await.unwrap().unwrap();
        let set = |names: &str| {
            let names = format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'");
            stage.pair.sql("postgres", &names);
            stage.pair.sql("postgres", "SELECT pg_reload_conf()");
        };
        set("");
        let reason = stage.until_refused().await;
        assert!(
            reason.contains("synchronous_standby_names is empty"),
            "{reason}"
        );
        let refused = stage.put("two").await.unwrap().unwrap_err();
        assert!(
            matches!(&refused, MetadataError::Unavailable(why) if *why == reason),
            "{refused}"
        );
        stage.get("one").await.unwrap().unwrap();
        set("*");
        stage.until_writable().await;
        stage.put("two").await.unwrap().unwrap();
    });
}

#[test]
fn f30_a_role_that_commits_without_waiting_writes_nothing() {
    on_a_pair(|stage| async move {
        let alter = |what: &str| {
            let database = &stage.database;
            let alter = format!("ALTER DATABASE {database} {what}");
            stage.pair.sql("postgres", &alter);
            // The setting applies only to new connections.
            let cut = format!(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{database}'"
            );
            stage.pair.sql("postgres", &cut);
        };
        alter("SET synchronous_commit = local");
        let reason = stage.until_refused().await;
        assert!(reason.contains("synchronous_commit is `local`"), "{reason}");
        alter("RESET synchronous_commit");
        stage.until_writable().await;
        stage.put("one").await.unwrap().unwrap();
    });
}

#[test]
fn f31_without_any_standby_writes_are_refused_and_reads_go_on() {
    on_a_pair(|stage| async move {
        stage.put("one").await.unwrap().unwrap();
        stage.pair.stop_standby();
        let put = stage.put("two");
        while stage.world.metadata.writable().is_ok() {
            stage.get("one").await.unwrap().unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let refused = stage.put("three").await.unwrap().unwrap_err();
        assert!(
            matches!(refused, MetadataError::Unavailable(_)),
            "{refused}"
        );
        stage.get("one").await.unwrap().unwrap();
        stage.pair.start_standby();
        // The commit eventually succeeded, and the engine detects that.
        put.await.unwrap().unwrap();
        stage.put("three").await.unwrap().unwrap();
        stage.get("two").await.unwrap().unwrap();
    });
}

#[test]
fn f32_a_commit_whose_wait_was_cancelled_is_not_done() {
    on_a_pair(|stage| async move {
        stage.pair.stop_standby();
        let put = stage.put("cancelled");
        stage.until_a_commit_waits().await;
        let cancel = format!("SELECT pg_cancel_backend(pid) FROM {WAITING}");
        stage.pair.sql(&stage.database, &cancel);
        stage.until_it_shows("cancelled").await;
        let get = stage.get("cancelled");
        stage.pair.kill_leader();
        stage.pair.start_standby();
        stage.pair.promote();
        stage.pair.copy_leader();
        let lost = put.await.unwrap().unwrap_err();
        assert!(is_not_done(&lost), "{lost}");
        let shown = stage.answer(get, "cancelled").await;
        assert_matches!(shown, Err(MetadataError::NoSuchKey));
        stage.check();
    });
}

#[test]
fn f32_a_commit_whose_wait_was_cancelled_is_done_once_a_standby_has_it() {
    on_a_pair(|stage| async move {
        stage.pair.stop_standby();
        let put = stage.put("cancelled");
        stage.until_a_commit_waits().await;
        let cancel = format!("SELECT pg_cancel_backend(pid) FROM {WAITING}");
        stage.pair.sql(&stage.database, &cancel);
        stage.until_it_shows("cancelled").await;
        assert!(!put.is_finished());
        stage.pair.start_standby();
        put.await.unwrap().unwrap();
        stage.get("cancelled").await.unwrap().unwrap();
    });
}

#[test]
fn f33_nobody_sees_what_a_crash_exposed_and_a_failover_takes_back() {
    on_a_pair(|stage| async move {
        stage.pair.stop_standby();
        let put = stage.put("exposed");
        stage.until_a_commit_waits().await;
        let waiting = format!("SELECT pid FROM {WAITING}");
        let backend = stage.pair.sql(&stage.database, &waiting);
        let killed = std::process::Command::new("kill")
            .args(["-9", &backend])
            .status();
        assert!(killed.unwrap().success());
        stage.until_it_shows("exposed").await;
        let get = stage.get("exposed");
        // The query returns only once a standby has the data that the server shows, and no standby
        // will.
        let asks = "SELECT count(*) FROM pg_stat_activity \
             WHERE wait_event = 'SyncRep' AND query LIKE '%pg_logical_emit_message%'";
        while !get.is_finished() && stage.pair.sql(&stage.database, asks) == "0" {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        stage.pair.kill_leader();
        stage.pair.start_standby();
        stage.pair.promote();
        stage.pair.copy_leader();
        let shown = stage.answer(get, "exposed").await;
        assert_matches!(shown, Err(MetadataError::NoSuchKey));
        let lost = put.await.unwrap().unwrap_err();
        assert!(is_not_done(&lost), "{lost}");
    });
}

/// The former leader is running and still claims to lead, as after a network partition.
#[test]
fn f35_reads_leave_a_former_leader_when_another_leads() {
    on_a_pair(|stage| async move {
        stage.pair.usurp();
        let config = MetadataConfig::new(stage.pair.url(&stage.database));
        let other = Metadata::open(&config, region(), Arc::new(SystemClock)).await;
        let put = stage.world.put_of("b", "new", 10, "e");
        other.unwrap().put_object(put).await.unwrap();
        let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
        while let Err(stale) = stage.answer(stage.get("new"), "new").await {
            assert!(matches!(stale, MetadataError::NoSuchKey), "{stale}");
            let is_late = tokio::time::Instant::now() > deadline;
            assert!(!is_late, "it reads from the former leader for ever");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
}

/// A load balancer may route new connections to a different server than the first connection.
#[test]
fn a_standby_answers_no_listing_whatever_the_address_leads_to() {
    on_a_pair(|stage| async move {
        let (pair, own) = (stage.pair, "application_name = 'balanced'");
        pair.lead_to_leader();
        let config = MetadataConfig::new(pair.balanced_url(&stage.database, "balanced"));
        let opened = Metadata::open(&config, region(), Arc::new(SystemClock)).await;
        let metadata = opened.unwrap();
        pair.pause_standby();
        let put = stage.world.put_of("b", "new", 10, "e");
        metadata.put_object(put).await.unwrap();

        pair.lead_to_standby();
        // End all connections except the first, which monitors the leader.
        let cut = format!(
            "SELECT pg_terminate_backend(pid) FROM (SELECT pid FROM pg_stat_activity WHERE {own} \
             ORDER BY backend_start OFFSET 1) AS pooled"
        );
        pair.sql("postgres", &cut);
        let count = format!("SELECT count(*) FROM pg_stat_activity WHERE {own}");
        stage.until(&count, "1").await;
        let asked = query(&stage.bucket, 10);
        let listed = tokio::spawn(async move {
            loop {
                match metadata.list_objects(&asked).await {
                    Err(MetadataError::Unavailable(_)) => {}
                    listed => return shown(&listed.unwrap()).0,
                }
            }
        });
        while !listed.is_finished() && pair.ask_standby(&count).unwrap() == "0" {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        pair.lead_to_leader();
        assert_eq!(listed.await.unwrap(), ["new"]);
    });
}

/// The configuration does not show that the host name stands for several servers.
#[test]
fn requests_wait_for_a_new_leader_behind_one_name() {
    on_a_pair(|stage| async move {
        let pair = stage.pair;
        pair.lead_to_leader();
        let mut config = MetadataConfig::new(pair.balanced_url(&stage.database, "balanced"));
        let open = async |config| Metadata::open(&config, region(), Arc::new(SystemClock)).await;
        let waiting = open(config.clone()).await.unwrap();
        config.failover = Some(Failover::None);
        let refusing = open(config).await.unwrap();
        while !waiting
            .database_warnings()
            .concat()
            .contains("names one host")
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }

        pair.kill_leader();
        while refusing.healthy().is_ok() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let put = stage.world.put_of("b", "k", 10, "e");
        let mut put = tokio::spawn(async move { waiting.put_object(put).await });
        let early = tokio::time::timeout(Duration::from_millis(1500), &mut put).await;
        assert!(early.is_err(), "{early:?}");
        pair.promote();
        pair.copy_leader();
        pair.lead_to_leader();
        // On a slow machine, the request may time out first.
        if let Err(error) = put.await.unwrap() {
            assert!(matches!(error, MetadataError::Unavailable(_)), "{error}");
        }
    });
}

#[test]
fn a_former_leader_is_not_followed_when_the_new_one_is_lost() {
    on_a_pair(|stage| async move {
        stage.pair.usurp();
        let config = MetadataConfig::new(stage.pair.url(&stage.database));
        let opened = Metadata::open(&config, region(), Arc::new(SystemClock)).await;
        let metadata = opened.unwrap();
        let put = stage.world.put_of("b", "new", 10, "e");
        metadata.put_object(put).await.unwrap();
        let database = &stage.database;
        let close = format!("ALTER DATABASE {database} ALLOW_CONNECTIONS false");
        let cut = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{database}'"
        );
        for statement in [close, cut] {
            stage.pair.sql("postgres", &statement);
        }
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        while !metadata
            .healthy()
            .is_err_and(|why| why.to_string().contains("has used timeline"))
        {
            assert!(tokio::time::Instant::now() < deadline, "it is followed");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
}
