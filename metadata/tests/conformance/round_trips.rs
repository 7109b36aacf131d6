//! Counts the messages that frequent operations send to the database, including `BEGIN` and
//! `COMMIT`. On PostgreSQL each is a round trip, which may take 80 ms to another region. On SQLite
//! each is a statement that occupies the single writer. Before a write or a listing, the gateway
//! also looks up the bucket and its policy.

use std::sync::Arc;

use holdfast_metadata::model::{VersionId, VersionSelector};

use super::hooks::Watch;
use super::shared_locks;
use super::world::{DatabaseLocation, World, complete_of, on_postgres, query};

super::on_both! {
    hot_operations_send_few_messages,
}

/// The maximum number of messages per operation, for PostgreSQL and for SQLite. Lower a bound when
/// an operation gets cheaper.
const MOST: [(&str, usize, usize); 16] = [
    ("PUT of a small object", 3, 15),
    ("PUT of a large object", 3, 15),
    ("PUT over an object", 3, 19),
    ("PUT over a version", 3, 16),
    ("GET", 1, 1),
    ("HEAD", 1, 1),
    ("a page of a listing", 1, 1),
    ("a page with common prefixes", 1, 3),
    ("a page of versions", 1, 1),
    ("the next page of versions", 1, 1),
    ("a page of versions with common prefixes", 1, 3),
    ("DELETE of an object", 3, 16),
    ("DELETE that puts a marker", 3, 12),
    ("copy", 3, 16),
    ("UploadPart", 3, 13),
    ("CompleteMultipartUpload", 3, 18),
];

async fn hot_operations_send_few_messages(world: World) {
    world.bucket("b").await;
    world.versioned_bucket("versioned").await;
    let watch = Arc::new(Watch::default());
    let world = world.reopened(watch.clone()).await;
    let mut sent = Vec::new();
    // Warm up the handle, so that its one-time reads are not counted.
    world.put("b", "first", 1, "e").await;
    operations(&world, &watch, &mut sent).await;
    assert_eq!(sent.len(), MOST.len());
    for ((what, postgres, sqlite), (found, messages)) in MOST.iter().zip(&sent) {
        assert_eq!(what, found);
        let most = if world.is_postgres() {
            postgres
        } else {
            sqlite
        };
        // One blob in a hundred, chosen by its random id, is recorded as a sample.
        let is_regular = |sql: &&String| !sql.starts_with("INSERT INTO samples");
        let count = messages.iter().filter(is_regular).count();
        assert!(
            count <= *most,
            "{what}: {count} messages instead of {most}: {messages:#?}"
        );
    }
}

type Sent = Vec<(&'static str, Vec<String>)>;

async fn operations(world: &World, watch: &Watch, sent: &mut Sent) {
    let bucket = world.metadata.bucket("b").await.unwrap();
    let mut note = |what| sent.push((what, watch.statements()));

    watch.reset();
    world.put("b", "small", 100, "e").await;
    note("PUT of a small object");
    watch.reset();
    world.put("b", "large", 5 << 30, "e").await;
    note("PUT of a large object");
    watch.reset();
    world.put("b", "small", 200, "e").await;
    note("PUT over an object");
    world.put("versioned", "k", 100, "e").await;
    watch.reset();
    world.put("versioned", "k", 200, "e").await;
    note("PUT over a version");

    watch.reset();
    let (current, metadata) = (VersionSelector::Current, &world.metadata);
    let found = metadata.find("b", b"small", &current, Some(0)).await;
    assert_eq!(found.unwrap().first.unwrap().len, 200);
    note("GET");
    watch.reset();
    metadata.find("b", b"small", &current, None).await.unwrap();
    note("HEAD");
    watch.reset();
    world.list(query(&bucket, 1000)).await;
    note("a page of a listing");
    watch.reset();
    let mut folders = query(&bucket, 1000);
    folders.delimiter = Some(b"a".to_vec());
    assert_eq!(world.list(folders).await.0, ["first", "la*", "sma*"]);
    note("a page with common prefixes");
    watch.reset();
    world.list_versions(query(&bucket, 1)).await;
    note("a page of versions");
    watch.reset();
    let mut next = query(&bucket, 1);
    next.after = Some(b"first".to_vec());
    next.after_version = Some(VersionId::null());
    assert_eq!(world.list_versions(next).await.0, ["large"]);
    note("the next page of versions");
    watch.reset();
    let mut folders = query(&bucket, 1000);
    folders.delimiter = Some(b"a".to_vec());
    let (versions, _) = world.list_versions(folders).await;
    assert_eq!(versions, ["first", "la*", "sma*"]);
    note("a page of versions with common prefixes");

    watch.reset();
    world.delete("b", "small").await;
    note("DELETE of an object");
    watch.reset();
    world.delete("versioned", "k").await;
    note("DELETE that puts a marker");

    let large = world.current(&bucket, "large").await.unwrap();
    watch.reset();
    world.copy(&large, "b", "copy").await.unwrap();
    note("copy");

    let upload = world.upload("b", "parts").await;
    watch.reset();
    let part = world.part("b", &upload, 1, 5 << 20).await;
    note("UploadPart");
    watch.reset();
    let complete = complete_of("b", &upload, &[&part]);
    world.metadata.complete_upload(complete).await.unwrap();
    note("CompleteMultipartUpload");
}

/// A write's first message returns its results as text, whose format for bytes depends on a server
/// setting.
#[test]
fn a_database_that_writes_bytes_in_another_way_is_read_all_the_same() {
    on_postgres(|world| async move {
        let bucket = world.bucket("b").await;
        world.put("b", "k", 10, "e").await;
        let DatabaseLocation::Postgres(database) = &world.place else {
            return;
        };
        let sql = format!("ALTER DATABASE {database} SET bytea_output = 'escape'");
        let mut monitor = shared_locks::monitor(&world).await;
        let altered = sqlx::raw_sql(sqlx::AssertSqlSafe(sql));
        altered.execute(&mut monitor).await.unwrap();
        let later = world.handle("later", None).await;
        let put = world.put_of("b", "k", 20, "e");
        later.put_object(put).await.unwrap();
        assert_eq!(world.current(&bucket, "k").await.unwrap().size, 20);
    });
}
