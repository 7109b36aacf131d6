//! The metadata moves from one kind of database to the other and back. All rows are preserved, and
//! change log consumers continue at the same position.

use std::assert_matches;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use holdfast_metadata::cluster::lease::{LeaseResponse, TakeLease};
use holdfast_metadata::events::{Webhook, WebhookDetail, webhook_consumer};
use holdfast_metadata::model::ChangeCursor;
use holdfast_metadata::recovery::transfer::{
    Left, Rows, Transfer, TransferError, into_postgres, into_sqlite, set_aside,
};
use holdfast_metadata::{Metadata, MetadataConfig};
use holdfast_types::SystemClock;
use sqlx::Connection as _;

use super::journal::{CLUSTER, Journaled, content, runtime};
use super::postgres_server;
use super::world::{START_MS, World, region};

async fn opened(url: &str) -> Metadata {
    let config = MetadataConfig::new(url);
    Metadata::open(&config, region(), Arc::new(SystemClock))
        .await
        .unwrap()
}

fn transfer(drives_epoch: u64) -> Transfer {
    Transfer {
        cluster: CLUSTER,
        drives_epoch,
        rows: Rows::default(),
    }
}

/// Returns the digests of all tables except those in `but_for`.
async fn rows(metadata: &Metadata, but_for: &[&str]) -> BTreeMap<String, (u64, u64)> {
    let mut content = content(metadata).await;
    content.retain(|name, _| !but_for.contains(&name.as_str()));
    content
}

async fn lease(metadata: &Metadata) -> u64 {
    let take = TakeLease {
        name: "sweep".to_owned(),
        holder: uuid::Uuid::new_v4(),
        holder_name: "a process".to_owned(),
        kept: None,
        term_ms: u64::MAX >> 2,
    };
    match metadata.take_lease(take).await.unwrap() {
        LeaseResponse::Ours { generation, .. } => generation,
        other => panic!("{other:?}"),
    }
}

async fn consumer(metadata: &Metadata, name: &str) -> String {
    let webhook = Webhook {
        name: name.to_owned(),
        number: 0,
        detail: WebhookDetail {
            url: "https://events.example/hook".to_owned(),
            allow_private: false,
            allow_loopback: true,
            allow_link_local: false,
            created_ms: START_MS,
            options: Default::default(),
        },
        secrets: None,
    };
    webhook_consumer(name, metadata.create_webhook(webhook).await.unwrap())
}

/// Returns the keys and sequences that a consumer has not read yet, in order.
async fn ahead(world: &World, consumer: &str, count: usize) -> Vec<(Vec<u8>, u64)> {
    let at = world.metadata.change_consumer(consumer).await.unwrap();
    let changes = world.changes_after(at.unwrap().cursor, count).await;
    let changes = changes.into_iter();
    changes.map(|one| (one.key, one.sequence)).collect()
}

async fn sql(url: &str, statement: &'static str) {
    let mut connection = sqlx::PgConnection::connect(url).await.unwrap();
    sqlx::raw_sql(statement)
        .execute(&mut connection)
        .await
        .unwrap();
    connection.close().await.unwrap();
}

const ELSEWHERE: [&str; 2] = ["meta", "worker_leases"];
/// The tables with positions, mostly in the change log, that differ between the databases.
const LOG: [&str; 6] = [
    "meta",
    "worker_leases",
    "changes",
    "change_consumers",
    "heads",
    "notifications",
];

#[test]
fn it_moves_to_postgres_and_back_row_by_row_and_no_reader_loses_its_place() {
    let Some(server) = postgres_server::server() else {
        return;
    };
    runtime().block_on(async {
        let store = Journaled::new(3, 1).await;
        let here = &store.world;
        let reader = consumer(&here.metadata, "reader").await;
        for number in 0..10 {
            store.put(number).await;
        }
        let log = here.changes_after(ChangeCursor::default(), 10).await;
        here.metadata.advance_consumer(&reader, log[3].cursor).await.unwrap();
        let generation = lease(&here.metadata).await;
        let before = rows(&here.metadata, &ELSEWHERE).await;
        let unseen = ahead(here, &reader, 6).await;

        let url = server.url(&server.database().await, "moved");
        let copied = into_postgres(&here.metadata, &url, &transfer(4)).await.unwrap();
        assert_eq!(copied.epoch, 5, "above all that the drives know");
        // Simulate a move that was interrupted before the store switched to the copy.
        store.put(10).await;
        let before = {
            into_postgres(&here.metadata, &url, &transfer(4)).await.unwrap();
            let now = rows(&here.metadata, &ELSEWHERE).await;
            assert_ne!(now, before);
            now
        };
        let there = World::moved(opened(&url).await);
        assert!(there.metadata.is_copy().await.unwrap());
        there.metadata.confirm_copy().await.unwrap();
        assert_eq!(rows(&there.metadata, &ELSEWHERE).await, before);
        assert!(there.metadata.activate_copy().await.unwrap());
        let refused = into_postgres(&here.metadata, &url, &transfer(4)).await;
        assert_matches!(refused, Err(TransferError::NotEmpty));
        assert_eq!(lease(&there.metadata).await, generation + 1);
        assert_eq!(ahead(&there, &reader, 7).await[..6], unseen);

        // Write more changes there, and simulate a transaction that ends after one that began
        // later.
        for number in 11..16 {
            there.put("b", &format!("key {number}"), 1, "etag").await;
        }
        ahead(&there, &reader, 12).await;
        sql(
            &url,
            "UPDATE changes SET transaction_id = (SELECT MIN(transaction_id) FROM changes \
             WHERE transaction_id > 0) WHERE change_number = (SELECT MAX(change_number) FROM changes)",
        )
        .await;
        let log = there.changes_after(ChangeCursor::default(), 16).await;
        assert!(log[15].cursor.number < log[12].cursor.number, "{log:?}");
        there.metadata.advance_consumer(&reader, log[12].cursor).await.unwrap();
        let late = consumer(&there.metadata, "late").await;
        // A new consumer may start earlier if another test's transaction is still running.
        there.metadata.advance_consumer(&late, log[15].cursor).await.unwrap();
        let unseen = ahead(&there, &reader, 3).await;
        let before = rows(&there.metadata, &LOG).await;

        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("back.db");
        let copied = into_sqlite(&there.metadata, &file, &transfer(5)).await.unwrap();
        assert_eq!(copied.epoch, 6);
        there.metadata.close().await;
        let back = World::moved(opened(&format!("sqlite:{}", file.display())).await);
        assert_eq!(rows(&back.metadata, &LOG).await, before);
        assert_eq!(back.metadata.epoch().await.unwrap(), 6);
        assert_eq!(lease(&back.metadata).await, generation + 2);
        assert_eq!(ahead(&back, &reader, 3).await, unseen);
        assert_eq!(ahead(&back, &late, 0).await, []);
        back.put("b", "after all", 1, "etag").await;
        let new = ahead(&back, &late, 1).await;
        assert_eq!(new[0].0, b"after all");
        assert_eq!(ahead(&back, &reader, 4).await[3], new[0]);
        back.metadata.close().await;
        leave(&url, &file).await;
    });
}

/// Checks that the tables that a store has left can't be used, and that the database accepts
/// another move.
async fn leave(url: &str, file: &Path) {
    let metadata = opened(&format!("sqlite:{}", file.display())).await;
    let left = |epoch, value| Left {
        setting: ("cluster", value),
        epoch,
    };
    sql(url, "INSERT INTO settings VALUES ('cluster', 'ours')").await;
    let newer = set_aside(url, left(5, "ours")).await;
    assert_matches!(newer, Err(TransferError::Newer { .. }));
    assert_eq!(set_aside(url, left(6, "theirs")).await.unwrap(), None);
    sql(url, "CREATE SCHEMA holdfast_left_5").await;
    let name = set_aside(url, left(6, "ours")).await.unwrap();
    assert_eq!(name.as_deref(), Some("holdfast_left_5_2"));
    assert_eq!(set_aside(url, left(6, "ours")).await.unwrap(), None);
    into_postgres(&metadata, url, &transfer(0)).await.unwrap();
    metadata.close().await;
}
