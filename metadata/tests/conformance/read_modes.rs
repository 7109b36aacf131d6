//! A leader in the east and its standby in the west: when the standby may serve reads, and which
//! standbys commits must wait for.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_macros::boxed;
use holdfast_metadata::model::VersionSelector;
use holdfast_metadata::{
    DatabaseServer, LocalView, Metadata, MetadataConfig, MetadataError, ReadMode, SessionToken,
    StatementHook,
};
use holdfast_test_support::postgres::Pair;
use holdfast_types::{Region, SystemClock};
use tokio::time::{sleep, timeout};

use super::world::{World, on_sqlite, policy};
use super::{far, postgres_server};

const DATABASE: &str = "postgres";
const HOUR: ReadMode = ReadMode::Bounded(Duration::from_secs(3600));
/// How long a test waits to confirm that something does not happen.
const A_WHILE: Duration = Duration::from_millis(500);

fn on_a_pair(story: impl AsyncFnOnce(Arc<Pair>)) {
    let Some(pair) = Pair::start() else {
        postgres_server::skipped();
        return;
    };
    // As in production, the role has no rights to monitor the server.
    pair.sql(
        DATABASE,
        "CREATE ROLE plain LOGIN; GRANT ALL ON SCHEMA public TO plain",
    );
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(story(Arc::new(pair)));
}

fn server(name: &str, region: &str, host: String) -> DatabaseServer {
    DatabaseServer {
        name: name.to_owned(),
        region: Region::parse(region).unwrap(),
        host: Some(host),
    }
}

fn config(pair: &Pair, url: String) -> MetadataConfig {
    MetadataConfig {
        servers: vec![
            server("e1", "east", pair.socket(0)),
            server("w1", "west", pair.socket(1)),
        ],
        local_reads: true,
        postgres_connections: 4,
        ..MetadataConfig::new(url.replace("//holdfast@", "//plain@"))
    }
}

async fn open(config: &MetadataConfig, region: &str) -> Metadata {
    let opened = Metadata::open(
        config,
        Region::parse(region).unwrap(),
        Arc::new(SystemClock),
    );
    opened.await.unwrap()
}

async fn with_bucket(metadata: &Metadata) -> World {
    let world = World::around(metadata.clone()).await;
    metadata.put_policy(policy("standard")).await.unwrap();
    world.bucket("b").await;
    world
}

async fn until<T>(what: &str, mut found: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(90);
    loop {
        if let Some(found) = found().await {
            return found;
        }
        assert!(Instant::now() < deadline, "never: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

async fn view(metadata: &Metadata, mode: ReadMode, token: Option<SessionToken>) -> LocalView {
    until("the local server qualifies", async || {
        metadata.local_view(mode, token).await
    })
    .await
}

async fn is_local(metadata: &Metadata, token: SessionToken) -> bool {
    metadata
        .local_view(ReadMode::Session, Some(token))
        .await
        .is_some()
}

/// Overwrites the one key, and returns the writer's token.
async fn write(world: &World, etag: &str) -> SessionToken {
    until("a write succeeds", async || {
        world
            .metadata
            .put_object(world.put_of("b", "k", 10, etag))
            .await
            .ok()
    })
    .await;
    world.metadata.session_token(SessionToken::NEW).await
}

async fn read(metadata: &Metadata) -> String {
    let found = metadata
        .find("b", b"k", &VersionSelector::Current, None)
        .await;
    found.unwrap().version.etag
}

#[test]
fn a_bucket_keeps_its_default_mode_and_sqlite_reads_are_strong() {
    on_sqlite(|world| async move {
        let metadata = &world.metadata;
        world.bucket("b").await;
        for mode in [ReadMode::Local, ReadMode::Strong, ReadMode::Session, HOUR] {
            metadata.set_read_mode("b", mode).await.unwrap();
            assert_eq!(metadata.read_mode("b").await.unwrap(), mode);
            assert!(metadata.local_view(mode, None).await.is_none());
        }
        metadata.delete_bucket("b").await.unwrap();
        assert_matches!(
            metadata.read_mode("b").await,
            Err(MetadataError::NoSuchBucket)
        );
        world.bucket("b").await;
        assert_eq!(metadata.read_mode("b").await.unwrap(), ReadMode::Strong);
    });
}

#[test]
fn a_lagging_standby_serves_only_the_modes_that_it_meets() {
    on_a_pair(async |pair| {
        let west = open(&config(&pair, pair.leader_url(DATABASE)), "west").await;
        let world = with_bucket(&west).await;
        let first = write(&world, "1").await;
        view(&west, ReadMode::Session, Some(first)).await;
        assert!(west.local_view(ReadMode::Strong, None).await.is_none());
        assert!(!is_local(&west, SessionToken::NEW).await);
        assert!(
            !is_local(&west, "v1.7.1.0.0".parse().unwrap()).await,
            "of another cluster"
        );

        pair.pause_standby();
        let second = write(&world, "2").await;
        sleep(A_WHILE).await;
        assert!(!is_local(&west, second).await);
        assert!(
            west.local_view(ReadMode::Bounded(A_WHILE), None)
                .await
                .is_none()
        );
        assert!(
            west.local_view(ReadMode::Local, Some(second))
                .await
                .is_none()
        );
        for (mode, token) in [
            (ReadMode::Local, None),
            (HOUR, None),
            (ReadMode::Session, Some(first)),
        ] {
            let stale = view(&west, mode, token).await;
            assert_eq!(read(&stale.metadata).await, "1", "{mode}");
            assert!(stale.staleness.unwrap() >= A_WHILE);
        }

        pair.resume_standby();
        let fresh = view(&west, ReadMode::Session, Some(second)).await;
        assert_eq!(read(&fresh.metadata).await, "2");

        // A restart may roll a standby back, so a view from before the restart must not serve
        // reads.
        pair.kill_leader();
        pair.stop_standby();
        until("it is missed", async || {
            (!west.serves_local_reads()).then_some(())
        })
        .await;
        pair.start_standby();
        let again = view(&west, HOUR, Some(second)).await;
        assert_eq!(read(&again.metadata).await, "2");
        assert_matches!(
            fresh.metadata.bucket("b").await,
            Err(MetadataError::Unavailable(_))
        );
    });
}

#[test]
fn a_session_waits_at_the_leader_for_a_commit_that_it_saw_on_a_standby() {
    a_session_waits_for_a_commit(async |west| west.clone());
}

#[test]
fn a_session_also_waits_for_a_commit_behind_buffered_writes() {
    a_session_waits_for_a_commit(async |west| {
        far::until_far(west).await;
        west.for_clients()
    });
}

fn a_session_waits_for_a_commit(writer: impl AsyncFnOnce(&Metadata) -> Metadata) {
    on_a_pair(async |pair| {
        let west = open(&config(&pair, pair.url(DATABASE)), "west").await;
        let world = with_bucket(&writer(&west).await).await;
        let first = write(&world, "1").await;
        let standby = view(&west, ReadMode::Session, Some(first)).await.metadata;
        let before = standby.session_token(first).await;
        pair.set_standby_names("2 (*)");
        let session = async {
            until("the standby shows it", async || {
                (read(&standby).await == "2").then_some(())
            })
            .await;
            let after = standby.session_token(before).await;
            assert_eq!(
                read(&west).await,
                "1",
                "the leader still waits for a second standby"
            );
            west.catch_up(before).await.unwrap();
            let mut caught_up = west.catch_up(after);
            assert!(timeout(A_WHILE, &mut caught_up).await.is_err());
            pair.set_standby_names("*");
            // Commits are released by the standby's next reply.
            pair.sql(DATABASE, "SELECT pg_logical_emit_message(true, 'test', '')");
            caught_up.await.unwrap();
            assert_eq!(read(&west).await, "2");
        };
        tokio::join!(write(&world, "2"), session);
    });
}

#[test]
fn after_a_failover_a_higher_lsn_on_the_old_timeline_satisfies_nobody() {
    on_a_pair(async |pair| {
        let both = config(&pair, pair.url(DATABASE));
        let (east, west) = (open(&both, "east").await, open(&both, "west").await);
        let left_behind = open(&config(&pair, pair.leader_url(DATABASE)), "east").await;
        let world = with_bucket(&west).await;
        let old = write(&world, "1").await;
        view(&west, ReadMode::Session, Some(old)).await;

        pair.usurp();
        let new = write(&world, "2").await;
        assert_matches!(
            left_behind.catch_up(new).await,
            Err(MetadataError::Unavailable(_))
        );
        west.catch_up(old).await.unwrap();
        until("the promoted server is read as the leader", async || {
            (!is_local(&west, old).await).then_some(())
        })
        .await;

        pair.restart_diverged();
        let diverged = view(&east, ReadMode::Session, Some(old)).await;
        assert_eq!(read(&diverged.metadata).await, "1");
        until("the east follows", async || east.catch_up(new).await.ok()).await;
        sleep(2 * A_WHILE).await;
        assert!(!is_local(&east, new).await);
        assert!(
            east.local_view(ReadMode::Bounded(2 * A_WHILE), None)
                .await
                .is_none()
        );

        pair.copy_leader();
        for token in [new, old] {
            let rejoined = view(&east, ReadMode::Session, Some(token)).await;
            assert_eq!(read(&rejoined.metadata).await, "2");
        }
    });
}

/// Makes the setting unsafe just before one COMMIT, after the write was admitted.
struct ReloadBeforeCommit(Arc<Pair>, AtomicBool);

#[boxed]
impl StatementHook for ReloadBeforeCommit {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        if sql == "COMMIT" && self.1.swap(false, Ordering::SeqCst) {
            self.0.set_standby_names("ANY 1 (walreceiver, e2)");
        }
        Ok(())
    }
}

#[test]
fn no_write_is_acknowledged_that_the_leaders_region_could_confirm_alone() {
    on_a_pair(async |pair| {
        let mut config = config(&pair, pair.url(DATABASE));
        config.servers[1].name = "walreceiver".to_owned();
        config.servers.push(server("e2", "east", pair.socket(2)));
        let hook = Arc::new(ReloadBeforeCommit(
            Arc::clone(&pair),
            AtomicBool::new(false),
        ));
        let open = || {
            let region = Region::parse("west").unwrap();
            Metadata::open_hooked(&config, region, Arc::new(SystemClock), Some(hook.clone()))
        };
        let refused = open().await.unwrap_err().to_string();
        assert!(
            refused.contains("is `*`, so a commit may reach only e1 and e2 and be lost"),
            "{refused}"
        );

        pair.set_standby_names("walreceiver");
        let west = open().await.unwrap();
        let world = with_bucket(&west).await;
        hook.1.store(true, Ordering::SeqCst);
        let (writer, put) = (west.clone(), world.put_of("b", "k", 10, "1"));
        let mut racing = tokio::spawn(async move { writer.put_object(put).await });
        let reason = until("writes are refused", async || west.writable().err()).await;
        let reason = reason.to_string();
        let refused = west.put_object(world.put_of("b", "k", 10, "2")).await;
        assert_matches!(refused, Err(MetadataError::Unavailable(why)) if why == reason);
        west.bucket("b").await.unwrap();
        assert!(timeout(A_WHILE, &mut racing).await.is_err());

        pair.set_standby_names("walreceiver");
        racing.await.unwrap().unwrap();
        assert_eq!(read(&west).await, "1");
    });
}
