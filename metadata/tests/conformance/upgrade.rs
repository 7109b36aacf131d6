//! Which releases may run beside this one, and when they are locked out.

use std::assert_matches;

use holdfast_metadata::cluster::{ClusterProcess, ProcessRole};
use holdfast_metadata::{Metadata, OpenError};
use holdfast_types::release::{CURRENT_RELEASE, OLDEST_PEER};

use super::object_lock::sql;
use super::secrets::process;
use super::world::{HOUR_MS, World, on_postgres_unjournalled, region};

super::on_both! {
    the_upgrade_finishes_when_the_last_older_process_has_left,
    a_silent_older_process_counts_for_an_hour,
}

const BACK_TO_SCHEMA_21: &str = "DROP FUNCTION holdfast_refuse_older CASCADE; \
    DROP TABLE usage_traffic, usage_space, usage_folders, usage_sources, account_grants; \
    DROP TABLE caches, cache_reports, cached_objects, evicted_blobs; \
    ALTER TABLE iam_sessions DROP COLUMN signed_in_ms, DROP COLUMN links_of; \
    ALTER TABLE history DROP COLUMN last_change, DROP COLUMN earlier_changes, DROP COLUMN earlier_count; \
    ALTER TABLE heads DROP COLUMN last_arrived_ms; ALTER TABLE parts DROP COLUMN arrived_ms; \
    ALTER TABLE layout_checks DROP COLUMN owner, DROP COLUMN is_underprotected; \
    DELETE FROM settings WHERE name = 'protection-scan'; \
    UPDATE meta SET value = '21' WHERE name = 'schema_version'; \
    UPDATE meta SET value = '0.2.0' WHERE name = 'oldest_binary'";

fn gateway(number: u128, release: &str) -> ClusterProcess {
    ClusterProcess {
        version: release.to_owned(),
        ..process(number, ProcessRole::Gateway, &[])
    }
}

async fn the_upgrade_finishes_when_the_last_older_process_has_left(world: World) {
    let (metadata, older) = (&world.metadata, gateway(1, OLDEST_PEER));
    metadata.announce(older.clone()).await.unwrap();
    metadata
        .announce(gateway(2, CURRENT_RELEASE))
        .await
        .unwrap();
    assert!(!metadata.finish_upgrade().await.unwrap());
    assert!(!metadata.is_upgraded().await.unwrap());
    assert_eq!(metadata.oldest_release().await.unwrap(), OLDEST_PEER);

    metadata.leave(older.id).await.unwrap();
    assert!(metadata.finish_upgrade().await.unwrap());
    assert!(metadata.is_upgraded().await.unwrap());
    assert_eq!(metadata.oldest_release().await.unwrap(), CURRENT_RELEASE);
}

async fn a_silent_older_process_counts_for_an_hour(world: World) {
    let metadata = &world.metadata;
    metadata.announce(gateway(1, OLDEST_PEER)).await.unwrap();
    world.clock.advance_ms(HOUR_MS - 60_000);
    assert!(!metadata.finish_upgrade().await.unwrap());
    world.clock.advance_ms(120_000);
    assert!(metadata.finish_upgrade().await.unwrap());
    assert!(metadata.processes().await.unwrap().is_empty());
}

#[test]
fn an_older_process_that_had_already_connected_does_not_join_afterwards() {
    on_postgres_unjournalled(|world| async move {
        assert!(world.metadata.finish_upgrade().await.unwrap());
        let refused = world.metadata.announce(gateway(1, OLDEST_PEER)).await;
        let message = refused.unwrap_err().to_string();
        assert!(message.contains("start a newer binary"), "{message}");
        world
            .metadata
            .announce(gateway(2, CURRENT_RELEASE))
            .await
            .unwrap();
    });
}

#[test]
fn the_schema_is_migrated_only_beside_processes_of_the_previous_release() {
    on_postgres_unjournalled(|world| async move {
        let (metadata, too_old) = (&world.metadata, gateway(1, "0.22.0"));
        let _running = metadata.serve_shared().await.unwrap();
        metadata.announce(too_old.clone()).await.unwrap();
        metadata.announce(gateway(2, OLDEST_PEER)).await.unwrap();
        let now = "UPDATE processes SET seen_ms = date_part('epoch', now()) * 1000";
        sql(&world, now).await;
        sql(&world, BACK_TO_SCHEMA_21).await;
        let config = world.place.config("newer");
        let open = async || Metadata::open(&config, region(), world.clock.clone()).await;
        assert_matches!(open().await, Err(OpenError::OlderProcesses(_)));

        metadata.leave(too_old.id).await.unwrap();
        let newer = open().await.unwrap();
        assert_eq!(newer.oldest_release().await.unwrap(), OLDEST_PEER);
    });
}
