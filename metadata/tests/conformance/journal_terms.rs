//! Starts with different drives online, and unreadable files: an older history is never mistaken
//! for the newest.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use holdfast_metadata::recovery::journal::{JournalState, Permission, RecoverError, Recovered};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::journal::{self, Journaled, open, restore, runtime};

impl Journaled {
    /// Takes all drives offline except these.
    fn only(&self, there: &[usize]) {
        for (number, shelf) in self.file_stores.iter().enumerate() {
            shelf.away.store(!there.contains(&number), Ordering::SeqCst);
        }
    }
}

const ALL: [usize; 6] = [0, 1, 2, 3, 4, 5];

#[test]
fn starts_with_different_majorities_of_the_drives_lose_nothing() {
    runtime().block_on(async {
        let mut store = Journaled::new(6, 2).await;
        store.put(1).await;
        store.stop().await;
        // Begin several terms while two drives are offline, without writing anything.
        store.only(&ALL[..4]);
        for _ in 0..3 {
            store.start().await.unwrap();
            store.stop().await;
        }
        store.only(&ALL[2..]);
        store.start().await.unwrap();
        store.put(2).await;
        store.only(&ALL);
        store.put(3).await;
        let before = store.content().await;
        store.stop().await;
        assert_eq!(store.start().await.unwrap(), Recovered::Kept);
        assert_eq!(store.content().await, before);
        store.stop().await;
        store.lose_database();
        store.start().await.unwrap();
        assert_eq!(store.content().await, before);
    });
}

/// Each start sees three or more of six drives, and some starts have no database. The store
/// continues with the newest state, or refuses to start. It accepts writes if it sees more than
/// half of the drives.
#[test]
fn random_starts_never_go_back() {
    runtime().block_on(async {
        for seed in 0..12 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut store = Journaled::new(6, 2).await;
            let mut content = store.content().await;
            store.stop().await;
            for step in 0..12 {
                let what = format!("seed {seed}, step {step}");
                let mut there = BTreeSet::new();
                while there.len() < 3 {
                    there.insert(random.random_range(0..6));
                }
                while there.len() < 6 && random.random_bool(0.5) {
                    there.insert(random.random_range(0..6));
                }
                let has_majority = there.len() > 3;
                store.only(&there.into_iter().collect::<Vec<_>>());
                let lost = random.random_bool(0.25).then(|| {
                    let database = std::fs::read(store.database()).unwrap();
                    store.lose_database();
                    database
                });
                match (store.start().await, lost) {
                    (Ok(_), _) => {}
                    (Err(RecoverError::NotProven { .. }), Some(database)) => {
                        std::fs::write(store.database(), database).unwrap();
                        store.start().await.unwrap();
                    }
                    (Err(error), _) => panic!("{what}: {error}"),
                }
                assert_eq!(store.content().await, content, "{what}");
                let state = store.world.metadata.journal_status().unwrap().state;
                assert_eq!(state != JournalState::Stopped, has_majority, "{what}");
                for _ in 0..random.random_range(0..3) * u32::from(has_majority) {
                    store.put(random.random_range(0..100)).await;
                }
                content = store.content().await;
                store.stop().await;
            }
        }
    });
}

/// Once the operator continues without drives that may have a newer state, those drives are not
/// trusted when they return.
#[test]
fn what_a_person_gave_up_does_not_come_back() {
    runtime().block_on(async {
        let mut store = Journaled::new(6, 2).await;
        store.stop().await;
        store.only(&ALL[2..]);
        store.start().await.unwrap();
        store.put(1).await;
        store.stop().await;
        store.only(&ALL[..4]);
        store.start().await.unwrap();
        for _ in 0..4 {
            store.stop().await;
            store.start().await.unwrap();
        }
        for number in 2..9 {
            store.put(number).await;
        }
        store.stop().await;
        store.lose_database();
        store.only(&ALL[4..]);
        let refused = store.start().await.unwrap_err();
        assert!(
            matches!(refused, RecoverError::NotProven { .. }),
            "{refused}"
        );
        store
            .start_with(Permission::RestoreFromDrives)
            .await
            .unwrap();
        let metadata = &store.world.metadata;
        for (lost, is_enough) in [(0, false), (1, true)] {
            let word = metadata.continue_journal_without(store.file_stores[lost].drive);
            assert_eq!(word.await.is_ok(), is_enough);
        }
        store.put(10).await;
        store.only(&ALL);
        store.put(11).await;
        store.state(JournalState::Whole).await;
        let before = store.content().await;
        store.stop().await;
        assert_eq!(store.start().await.unwrap(), Recovered::Kept);
        assert_eq!(store.content().await, before);
    });
}

#[test]
fn records_that_can_not_be_read_are_not_passed_over() {
    runtime().block_on(async {
        let mut store = Journaled::new(4, 1).await;
        store.put(1).await;
        store.stop().await;
        store.start().await.unwrap();
        store.put(2).await;
        let before = store.content().await;
        let holders = store.holders();
        store.stop().await;
        holders[0].damage_newest_records();
        store.lose_database();
        holders[1].away.store(true, Ordering::SeqCst);
        let refused = store.start().await.unwrap_err();
        assert!(
            matches!(&refused, RecoverError::UnreadableFiles { files, others }
                if files.len() == 1 && others.len() == 1),
            "{refused}"
        );
        holders[1].away.store(false, Ordering::SeqCst);
        store.start().await.unwrap();
        assert_eq!(store.content().await, before);
    });
}

/// If every holder is needed, a holder with corrupt files gets new files while writes continue.
#[test]
fn a_rotten_holder_that_is_needed_is_written_anew() {
    runtime().block_on(async {
        let store = Journaled::new(2, 1).await;
        store.put(0).await;
        store.state(JournalState::Whole).await;
        let holder = &store.file_stores[0];
        let rotten = holder.images();
        assert_eq!(holder.damage_images(), rotten.len());
        let is_rotten = |name: &String| rotten.contains(name);
        let limit = Instant::now() + Duration::from_secs(60);
        for number in 1.. {
            // No write is refused.
            store.put(number).await;
            let images = holder.images();
            if !images.is_empty() && !images.iter().any(is_rotten) {
                break;
            }
            assert!(Instant::now() < limit, "it stays as it is: {images:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let content = store.content().await;
        store.stop().await;
        store.lose_database();
        store.file_stores[1].away.store(true, Ordering::SeqCst);
        // One of two drives is not enough for an automatic restore.
        let permission = Permission::RestoreFromDrives;
        let restored = restore(&store.database(), &store.file_stores, permission).await;
        restored.unwrap();
        let metadata = open(&store.database()).await;
        assert_eq!(journal::content(&metadata).await, content);
    });
}

/// Nothing else reads a holder's files until they are needed. The journal therefore checks them,
/// and copies the metadata to another drive while it still can.
#[test]
fn a_holder_whose_files_rot_is_replaced() {
    runtime().block_on(async {
        let mut store = Journaled::new(5, 2).await;
        store.put(1).await;
        store.state(JournalState::Whole).await;
        let before = store.holders();
        assert_eq!(before[0].damage_images(), 1);
        let limit = Instant::now() + Duration::from_secs(60);
        while store
            .holders()
            .iter()
            .any(|holder| Arc::ptr_eq(holder, &before[0]))
        {
            assert!(Instant::now() < limit, "the rotten holder is not noticed");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        store.state(JournalState::Whole).await;
        store.put(2).await;
        let content = store.content().await;
        store.stop().await;
        // Lose the database and the other holders, which is the failure that the corrupt holder had
        // to cover.
        store.lose_database();
        for holder in &before[1..] {
            holder.away.store(true, Ordering::SeqCst);
        }
        store.start().await.unwrap();
        assert_eq!(store.content().await, content);
    });
}
