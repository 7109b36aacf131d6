//! The journal of PostgreSQL after a crash, with lost changes, and while its files are merged.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::recovery::backup::{Restore, RestoreTarget, Revocations, restore};
use holdfast_metadata::recovery::row_journal::{RebuildProgress, Run, Survey, rebuild};
use holdfast_types::DriveId;
use sqlx::{Connection as _, PgConnection};

use super::journal::open;
use super::row_journal::{Chain, Files, connect, run};
use super::world::{START_MS, World, on_own_postgres, on_postgres_unjournalled, query};

async fn survey(files: &Files) -> Survey {
    Survey::take(files, vec![DriveId::generate()]).await
}

/// Rebuilds and restores the database. Returns it with the rebuild's warnings.
async fn recover(
    files: &Files,
    survey: Survey,
    folder: &tempfile::TempDir,
) -> (World, Vec<String>) {
    let [staging, file, database] =
        ["staging", "image", "database"].map(|it| folder.path().join(it));
    let progress = Arc::<RebuildProgress>::default();
    rebuild(
        files,
        survey,
        u64::MAX,
        &staging,
        File::create(&file).unwrap(),
        Arc::clone(&progress),
    )
    .await
    .unwrap();
    let request = Restore {
        revocations: Revocations::default(),
        content: File::open(&file).unwrap(),
        file,
        into: RestoreTarget::Sqlite(database.clone()),
        file_stores: Vec::new(),
        cluster: None,
        now_ms: START_MS,
    };
    restore(request).await.unwrap();
    (World::moved(open(&database).await), progress.warnings())
}

/// The postmaster survives, and reuses the ids of the aborted transactions.
#[test]
fn a_segment_from_before_a_backends_crash_is_not_confirmed() {
    on_own_postgres(|world, url| async move {
        let mut chain = Chain::begin(&world.metadata, "west").await;
        let mut sql = PgConnection::connect(&url).await.unwrap();
        run(&mut sql, "DO $$ BEGIN FOR i IN 1..50 LOOP PERFORM pg_current_xact_id(); ROLLBACK; END LOOP; END $$").await;
        let segment = chain.write(0).await.unwrap();
        let mut victim = PgConnection::connect(&url).await.unwrap();
        let pid: i32 = sqlx::query_scalar("SELECT pg_backend_pid()")
            .fetch_one(&mut victim)
            .await
            .unwrap();
        assert!(
            std::process::Command::new("kill")
                .args(["-9", &pid.to_string()])
                .status()
                .unwrap()
                .success()
        );
        let restarted = async {
            while sql.ping().await.is_ok() || PgConnection::connect(&url).await.is_err() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(120), restarted)
            .await
            .unwrap();
        let config = holdfast_metadata::MetadataConfig::new(url);
        let metadata =
            holdfast_metadata::Metadata::open(&config, super::world::region(), world.clock.clone())
                .await
                .unwrap();
        metadata.put_setting("after", "the crash").await.unwrap();
        assert!(!metadata.confirm_segment(segment).await.unwrap());
        chain.through(&metadata).assert_rebuilds().await;
    });
}

#[test]
fn a_truncated_queue_begins_a_new_chain() {
    on_postgres_unjournalled(|world| async move {
        world.bucket("b").await;
        world.put("b", "k", 10, "first").await;
        let mut chain = Chain::begin(&world.metadata, "west").await;
        world.put("b", "k", 10, "second").await;
        run(&mut connect(&world).await, "TRUNCATE journal_queue").await;
        world.put("b", "k", 10, "third").await;
        assert_eq!(
            world.metadata.recovery_points().await.unwrap()[0].age_ms,
            None
        );
        assert!(chain.write(0).await.is_none());
        while !chain.step(usize::MAX).await {}
        chain.assert_rebuilds().await;
    });
}

#[test]
fn rows_that_violate_a_unique_index_do_not_block_a_recovery() {
    on_postgres_unjournalled(|world| async move {
        let buckets = [
            world.bucket("plain").await,
            world.versioned_bucket("versioned").await,
        ];
        world.put("plain", "other", 10, "e").await;
        let mut chain = Chain::begin(&world.metadata, "west").await;
        for etag in ["first", "lost", "third"] {
            world.put("plain", "k", 10, etag).await;
            world.put("versioned", "k", 10, etag).await;
            if etag == "lost" {
                run(&mut connect(&world).await, "DELETE FROM journal_queue").await;
            }
            chain.step(0).await;
        }
        let folder = tempfile::tempdir().unwrap();
        let (restored, warnings) = recover(&chain.files, survey(&chain.files).await, &folder).await;
        for bucket in &buckets {
            assert_eq!(restored.current(bucket, "k").await.unwrap().etag, "third");
            assert_eq!(
                restored.list_versions(query(bucket, 9)).await,
                world.list_versions(query(bucket, 9)).await
            );
        }
        let named = |outcome| {
            format!(
                "a row of table versions for \"k\" conflicts with a newer one, and was {outcome}"
            )
        };
        assert_eq!(warnings[..2], ["made noncurrent", "left out"].map(named));
    });
}

#[test]
fn a_merge_keeps_the_state_at_every_step_and_pinned_states_too() {
    on_postgres_unjournalled(|world| async move {
        let bucket = world.bucket("b").await;
        let mut chain = Chain::begin(&world.metadata, "west").await;
        let mut heads = Vec::new();
        for etag in 0..9 {
            world.put("b", "k", 10, &etag.to_string()).await;
            chain.step(0).await;
            heads.extend(world.metadata.region_journals().await.unwrap()[0].head());
        }
        let (before, listed) = (
            chain.rebuilt(u64::MAX).await.unwrap(),
            survey(&chain.files).await,
        );
        let (head, pinned) = (heads[8], [heads[3], heads[8]]);
        assert!(Run::all(&listed, head, heads[0].stamp, &pinned).is_empty());
        for mut run in Run::all(&listed, head, u64::MAX, &pinned) {
            let merged = run
                .merge_next(&chain.files, &listed)
                .await
                .unwrap()
                .unwrap();
            chain
                .files
                .0
                .insert(merged.name.to_string(), merged.content);
            for name in merged.replaces {
                assert_eq!(chain.rebuilt(u64::MAX).await.unwrap(), before);
                chain.files.0.remove(&name.to_string()).unwrap();
            }
        }
        // One more if a window ends inside a run.
        assert!(chain.files.0.len() <= 6, "{:?}", chain.files.0.keys());
        let mut earlier = survey(&chain.files).await;
        earlier.end_at(pinned[0]);
        // The first recovery has listed the drives before the merge.
        for (survey, etag) in [(listed, "8"), (earlier, "3")] {
            let folder = tempfile::tempdir().unwrap();
            let (restored, warnings) = recover(&chain.files, survey, &folder).await;
            assert_eq!(restored.current(&bucket, "k").await.unwrap().etag, etag);
            assert!(warnings.is_empty(), "{warnings:?}");
        }
        chain.assert_rebuilds().await;
    });
}
