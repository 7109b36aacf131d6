//! Concurrent lookups of clients that share a statement.

use std::sync::Arc;

use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_metadata::model::VersionSelector;
use holdfast_metadata::{CacheUse, Metadata, MetadataError, StatementHook};

use super::{in_sets, watched};
use crate::hooks::Gate;

/// The object's ETag, or the name of the error.
async fn found(metadata: &Metadata, bucket: &str, key: &str) -> String {
    let find = metadata.find(bucket, key.as_bytes(), &VersionSelector::Current, Some(-1));
    match find.await {
        Ok(found) => format!("{} of {}", found.version.etag, found.first.unwrap().len),
        Err(MetadataError::Database(_)) => "Database".to_owned(),
        Err(error) => format!("{error:?}"),
    }
}

#[test]
fn concurrent_lookups_share_statements_and_each_gets_its_own_result() {
    watched(async |world, watch| {
        let keys = Vec::from_iter((1..=100).map(|len| (len.to_string(), len)));
        join_all(keys.iter().map(|(key, len)| world.put("b", key, *len, key))).await;
        let clients = world.metadata.for_clients();
        clients.request_context(None, Some("b")).await.unwrap();
        let stale = clients.with_cached_contexts(CacheUse::Any).unwrap();
        stale.request_context(None, Some("b")).await.unwrap();
        world.bucket("other").await;

        let hits = keys.iter().cycle().take(200);
        let mut reads = Vec::from_iter(
            hits.map(|(key, len)| (&clients, "b", key.as_str(), format!("{key} of {len}"))),
        );
        for (metadata, bucket, key, error) in [
            (&clients, "b", "missing", "NoSuchKey"),
            (&clients, "missing", "1", "NoSuchBucket"),
            (&stale, "b", "missing", "StaleContext"),
        ] {
            reads.push((metadata, bucket, key, error.to_owned()));
        }
        watch.reset();
        let results = join_all(reads.iter().map(|it| found(it.0, it.1, it.2))).await;
        assert_eq!(results, Vec::from_iter(reads.iter().map(|it| it.3.clone())));
        assert!(
            watch.statements().len() <= 16,
            "{}",
            watch.statements().len()
        );

        reads.truncate(20);
        reads.push((&clients, "\0", "1", "Database".to_owned()));
        let results = join_all(reads.iter().map(|it| found(it.0, it.1, it.2))).await;
        assert_eq!(results, Vec::from_iter(reads.iter().map(|it| it.3.clone())));
    });
}

/// Delays the responses to lookups.
struct SlowLookups(Gate);

#[boxed]
impl StatementHook for SlowLookups {
    async fn after(&self, sql: &str, _rows: u64) -> Result<(), sqlx::Error> {
        match sql.contains("LEFT JOIN slices") {
            true => self.0.before("COMMIT").await,
            false => Ok(()),
        }
    }
}

#[test]
fn a_lookup_never_joins_a_running_statement() {
    in_sets(
        Arc::new(SlowLookups(Gate::closed())),
        async |world, hook| {
            world.put("b", "k", 1, "old").await;
            let clients = world.metadata.for_clients();
            let early = join_all([(); 20].map(|()| found(&clients, "b", "k")));
            let late = async {
                // Eight single lookups, and one set.
                hook.0.reached.acquire_many(9).await.unwrap().forget();
                world.put("b", "k", 2, "new").await;
                let release = async {
                    hook.0.reached.acquire().await.unwrap().forget();
                    hook.0.set(true);
                };
                tokio::join!(found(&clients, "b", "k"), release).0
            };
            let (early, late) = tokio::join!(early, late);
            assert_eq!(early, ["old of 1"; 20]);
            assert_eq!(late, "new of 2");
        },
    );
}
