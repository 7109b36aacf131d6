//! Tests which master key a cluster uses to wrap new keys: the newest one that all processes have
//! reported, even while processes start, stop and crash.

use holdfast_metadata::cluster::{ClusterProcess, MasterKeysInUse, ProcessRole};
use uuid::Uuid;

use super::seals::{OLD, admit, seal, sealed_put};
use super::shared_locks::PausedPair;
use super::world::{World, on_postgres};

super::on_both! {
    a_new_key_wraps_when_the_last_process_has_it,
    a_process_without_the_key_changes_nothing,
    beside_an_older_release_nothing_new_wraps,
    a_key_that_wraps_is_retired_only_when_it_is_lost,
}

const NEW: &str = "00000000000000bb";
const LATER: u64 = 61_000;

fn process(number: u128, keys: &[&str]) -> ClusterProcess {
    ClusterProcess {
        id: Uuid::from_u128(number),
        role: ProcessRole::Gateway,
        name: format!("g{number}"),
        version: "0".to_owned(),
        admin_address: String::new(),
        accepts_peer_tls: false,
        region: None,
        reaches: Vec::new(),
        storage: Default::default(),
        audit_failure: None,
        kms_failure: None,
        provider_failures: Vec::new(),
        slow_database: None,
        service: Default::default(),
        https: None,
        master_keys: Some(keys.iter().map(|&key| key.to_owned()).collect()),
    }
}

async fn announce_keys(world: &World, number: u128, keys: &[&str]) -> MasterKeysInUse {
    world
        .metadata
        .announce(process(number, keys))
        .await
        .unwrap()
}

/// Reports the keys of a process, and returns the key that it is told to wrap with.
async fn wraps(world: &World, number: u128, keys: &[&str]) -> Option<String> {
    announce_keys(world, number, keys).await.wraps
}

fn some(key: &str) -> Option<String> {
    Some(key.to_owned())
}

async fn a_new_key_wraps_when_the_last_process_has_it(world: World) {
    assert_eq!(
        wraps(&world, 1, &[OLD]).await,
        some(OLD),
        "the first decides"
    );
    assert_eq!(wraps(&world, 2, &[OLD]).await, some(OLD));
    // One process restarts with the new key. The other crashes without deregistering.
    world.metadata.leave(Uuid::from_u128(1)).await.unwrap();
    assert_eq!(wraps(&world, 3, &[NEW, OLD]).await, some(OLD));
    assert_eq!(wraps(&world, 4, &[NEW, OLD]).await, some(OLD));
    world.clock.advance_ms(LATER);
    // The crashed process has not reported for a minute.
    assert_eq!(wraps(&world, 3, &[NEW, OLD]).await, some(NEW));
    assert_eq!(wraps(&world, 4, &[NEW, OLD]).await, some(NEW));
    // The processes drop the old key, one after another.
    assert_eq!(wraps(&world, 3, &[NEW]).await, some(NEW));
    assert_eq!(wraps(&world, 4, &[NEW]).await, some(NEW));
}

async fn a_process_without_the_key_changes_nothing(world: World) {
    world.bucket("b").await;
    assert_eq!(wraps(&world, 1, &[NEW, OLD]).await, some(NEW));
    let unneeded = announce_keys(&world, 2, &[OLD]).await;
    assert_eq!(unneeded.wraps, some(NEW));
    assert_eq!(
        unneeded.missing,
        Vec::<String>::new(),
        "nothing is encrypted"
    );
    let put = sealed_put(&world, "k", seal(Some(NEW), 10));
    world.metadata.put_object(put).await.unwrap();
    assert_eq!(announce_keys(&world, 2, &[OLD]).await.missing, [NEW]);
    assert_eq!(wraps(&world, 1, &[NEW, OLD]).await, some(NEW));
    // The wrapping key stays even when the process without it is the only one left.
    world.metadata.leave(Uuid::from_u128(1)).await.unwrap();
    let alone = announce_keys(&world, 2, &[OLD]).await;
    assert_eq!(
        (alone.wraps, alone.missing),
        (some(NEW), vec![NEW.to_owned()])
    );
}

async fn beside_an_older_release_nothing_new_wraps(world: World) {
    world
        .metadata
        .register_master_keys(vec![OLD.to_owned()])
        .await
        .unwrap();
    let older = ClusterProcess {
        master_keys: None,
        ..process(1, &[])
    };
    let of_older = world.metadata.announce(older).await.unwrap();
    assert_eq!(of_older.missing, Vec::<String>::new());
    assert_eq!(wraps(&world, 2, &[NEW, OLD]).await, some(OLD));
    assert_eq!(wraps(&world, 3, &[NEW]).await, None);
    world.metadata.leave(Uuid::from_u128(1)).await.unwrap();
    assert_eq!(wraps(&world, 2, &[NEW, OLD]).await, some(NEW));
}

async fn a_key_that_wraps_is_retired_only_when_it_is_lost(world: World) {
    world.bucket("b").await;
    admit(&world).await;
    let metadata = &world.metadata;
    assert_eq!(wraps(&world, 1, &[OLD]).await, some(OLD));
    assert!(
        !metadata.retire_master_key(OLD).await.unwrap(),
        "it wraps next"
    );
    assert!(
        !metadata.give_up_master_key(OLD).await.unwrap(),
        "it is there"
    );
    let put = sealed_put(&world, "k", seal(Some(OLD), 10));
    metadata.put_object(put).await.unwrap();
    metadata.leave(Uuid::from_u128(1)).await.unwrap();

    let without = announce_keys(&world, 2, &[NEW]).await;
    assert_eq!(
        (without.wraps, without.missing),
        (some(OLD), vec![OLD.to_owned()])
    );
    assert!(metadata.give_up_master_key(OLD).await.unwrap());
    let after = announce_keys(&world, 2, &[NEW]).await;
    assert_eq!((after.wraps, after.missing), (some(NEW), vec![]));
}

#[test]
fn who_joins_is_waited_for_by_the_decision() {
    on_postgres(|world| async move {
        assert_eq!(wraps(&world, 1, &[OLD]).await, some(OLD));
        let mut meeting = PausedPair::new(&world).await;
        let (first, second) = (meeting.first.clone(), meeting.second.clone());
        let (joined, changed) = meeting
            .of(
                async move { first.announce(process(2, &[OLD])).await },
                async move { second.announce(process(1, &[NEW, OLD])).await },
            )
            .await;
        assert_eq!(joined.unwrap().wraps, some(OLD));
        assert_eq!(changed.unwrap().wraps, some(OLD), "the other lacks it");
    });
}

#[test]
fn whoever_joins_beside_a_decision_knows_it_or_stops_it() {
    on_postgres(|world| async move {
        let mut stopped = 0;
        for round in 0..40 {
            let (old, new) = (format!("old-{round}"), format!("new-{round}"));
            assert_eq!(wraps(&world, 1, &[&old]).await, some(&old));
            assert_eq!(wraps(&world, 2, &[&new, &old]).await, some(&old));
            let (with_new, with_old) = ([new.as_str(), &old], [old.as_str()]);
            let (changed, joined) =
                tokio::join!(wraps(&world, 1, &with_new), wraps(&world, 3, &with_old));
            let after = wraps(&world, 2, &[&new, &old]).await;
            assert_eq!(after, joined, "what the one that joins was told holds on");
            assert!(changed == after || changed == some(&old), "{changed:?}");
            stopped += u32::from(after == some(&old));
            for number in 1..=3 {
                world.metadata.leave(Uuid::from_u128(number)).await.unwrap();
            }
            for key in [old, new] {
                world.metadata.give_up_master_key(&key).await.ok();
            }
        }
        println!("{stopped} of 40 decisions were stopped");
    });
}
