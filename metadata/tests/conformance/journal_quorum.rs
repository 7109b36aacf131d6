//! A journal below its quorum is read-only until the operator overrides that. Two halves of the
//! drives never both commit.

use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_metadata::MetadataError;
use holdfast_metadata::recovery::journal::{JournalSize, JournalState, Permission, RecoverError};
use holdfast_types::DriveId;

use super::journal::{FolderStore, Journaled, runtime};

impl Journaled {
    fn id(&self, number: usize) -> DriveId {
        self.file_stores[number].drive
    }

    fn set_offline(&self, numbers: &[usize], is_away: bool) {
        for number in numbers {
            self.file_stores[*number]
                .away
                .store(is_away, Ordering::SeqCst);
        }
    }

    /// Restarts with one more drive.
    async fn start_with_new_drive(&mut self) {
        self.stop().await;
        let number = u8::try_from(self.file_stores.len()).unwrap() + 1;
        let folder = self.database().with_file_name("");
        self.file_stores.push(FolderStore::new(&folder, number));
        self.start().await.unwrap();
    }

    async fn assert_read_only(&self, because: &str) {
        let put = self.world.put_of("b", "refused", 1, "etag");
        let refused = self.world.metadata.put_object(put).await.unwrap_err();
        assert!(
            matches!(&refused, MetadataError::Unavailable(reason) if reason.contains(because)),
            "{refused}"
        );
        let bucket = self.world.metadata.bucket("b").await.unwrap();
        self.world.current(&bucket, "key 1").await.unwrap();
    }

    async fn continue_without(&self, number: usize) -> Result<(), String> {
        let metadata = &self.world.metadata;
        let continued = metadata.continue_journal_without(self.id(number)).await;
        continued.map_err(|error| error.to_string())
    }

    async fn assert_proves_nothing(&mut self) {
        let refused = self.start().await.unwrap_err();
        assert!(
            matches!(refused, RecoverError::NotProven { .. }),
            "{refused}"
        );
    }
}

/// Returns a stopped store with one object, whose drives `away` are offline.
async fn stopped_without(count: u8, may_lose: usize, away: &[usize]) -> Journaled {
    let store = Journaled::new(count, may_lose).await;
    store.put(1).await;
    store.stop().await;
    store.set_offline(away, true);
    store
}

#[test]
fn a_start_with_half_of_the_drives_writes_nothing_until_the_others_return() {
    runtime().block_on(async {
        for (count, may_lose, away) in [(2, 1, &[1][..]), (4, 1, &[0, 3]), (4, 2, &[0, 3])] {
            let mut store = stopped_without(count, may_lose, away).await;
            let files = |it: &Journaled| Vec::from_iter(it.file_stores.iter().map(|it| it.names()));
            let before = files(&store);
            store.start().await.unwrap();
            store.assert_read_only("can write to").await;
            let size = JournalSize::of("copies:1".parse().unwrap());
            let metadata = &store.world.metadata;
            metadata.resize_journal(size, Duration::MAX).await;
            store.assert_read_only("can write to").await;
            assert_eq!(files(&store), before);
            store.set_offline(away, false);
            store.state(JournalState::Whole).await;
            store.put(2).await;
        }
    });
}

#[test]
fn a_replaced_half_restores_nothing_and_does_no_harm_when_it_returns() {
    runtime().block_on(async {
        let mut store = stopped_without(4, 2, &[0, 1]).await;
        store.start().await.unwrap();
        store.start_with_new_drive().await;
        store.assert_read_only("needs 3 of its 4 drives").await;
        store.continue_without(0).await.unwrap();
        store.put(2).await;
        let content = store.content().await;
        store.stop().await;
        store.lose_database();
        store.set_offline(&[0, 1], false);
        store.set_offline(&[2, 3, 4], true);
        store.assert_proves_nothing().await;
        store.set_offline(&[2, 3, 4], false);
        store.start().await.unwrap();
        let mut restored = store.content().await;
        // The returned drive has joined the quorum.
        restored.insert("meta".to_owned(), content["meta"]);
        assert_eq!(restored, content);
    });
}

#[test]
fn a_majority_that_may_have_been_declared_dead_restores_nothing() {
    runtime().block_on(async {
        let mut store = stopped_without(3, 2, &[0, 1]).await;
        store.start().await.unwrap();
        store.start_with_new_drive().await;
        store.start_with_new_drive().await;
        store.continue_without(0).await.unwrap_err();
        store.continue_without(1).await.unwrap();
        store.put(2).await;
        store.stop().await;
        store.lose_database();
        store.set_offline(&[0, 1], false);
        store.set_offline(&[2, 3, 4], true);
        store.assert_proves_nothing().await;
    });
}

#[test]
fn the_group_of_a_crash_is_replayed_when_its_holders_return() {
    runtime().block_on(async {
        let mut store = Journaled::new(6, 2).await;
        store.put(1).await;
        let files = ["db", "db-wal"].map(|it| store.database().with_extension(it));
        let before_commit = files.clone().map(|it| std::fs::read(it).unwrap());
        store.put(2).await;
        store.stop().await;
        store.lose_database();
        for (file, bytes) in files.iter().zip(before_commit) {
            std::fs::write(file, bytes).unwrap();
        }
        store.set_offline(&[0, 1, 2], true);
        store.start().await.unwrap();
        store.assert_read_only("can write to 3").await;
        store.set_offline(&[0, 1, 2], false);
        store.state(JournalState::Whole).await;
        let bucket = store.world.metadata.bucket("b").await.unwrap();
        store.world.current(&bucket, "key 2").await.unwrap();
        store.put(3).await;
        let content = store.content().await;
        store.stop().await;
        store.lose_database();
        store.start().await.unwrap();
        assert_eq!(store.content().await, content);
    });
}

#[test]
fn each_further_missing_drive_needs_a_word_of_its_own() {
    runtime().block_on(async {
        let mut store = stopped_without(4, 2, &[1, 2, 3]).await;
        store.start().await.unwrap();
        for not_enough in [0, 1] {
            store.continue_without(not_enough).await.unwrap_err();
            store.assert_read_only("can write to 1").await;
        }
        store.continue_without(2).await.unwrap();
        store.put(2).await;
        store.stop().await;
        store.start().await.unwrap();
        store.assert_read_only("needs 2 of its 2 drives").await;
        store.continue_without(3).await.unwrap();
        store.put(3).await;
    });
}

#[test]
fn a_word_needs_a_drive_that_confirms_the_database() {
    runtime().block_on(async {
        // Drives 0 and 1 hold the journal.
        let mut store = stopped_without(3, 1, &[0, 1]).await;
        store.start().await.unwrap();
        let refused = store.continue_without(0).await.unwrap_err();
        assert!(refused.contains(&store.id(1).to_string()), "{refused}");
        store.continue_without(1).await.unwrap();
        store.put(2).await;
    });
}

#[test]
fn a_state_restored_from_a_stale_half_yields_to_the_drives_that_return() {
    runtime().block_on(async {
        let mut store = stopped_without(2, 1, &[1]).await;
        store.start().await.unwrap();
        store.start_with_new_drive().await;
        store.continue_without(1).await.unwrap();
        store.put(2).await;
        store.stop().await;
        store.lose_database();
        store.set_offline(&[1], false);
        store.set_offline(&[0, 2], true);
        store.assert_proves_nothing().await;
        let permission = Permission::RestoreFromDrives;
        store.start_with(permission).await.unwrap();
        store.set_offline(&[0, 2], false);
        let size = JournalSize::of("copies:2".parse().unwrap());
        let metadata = &store.world.metadata;
        metadata.resize_journal(size, Duration::MAX).await;
        store.assert_read_only("newer metadata").await;
        assert!(metadata.journal_status().unwrap().is_outdated);
    });
}

#[test]
fn an_old_copy_of_the_database_is_refused_by_a_drive_that_has_only_a_notice() {
    runtime().block_on(async {
        let mut store = stopped_without(3, 1, &[]).await;
        let old = std::fs::read(store.database()).unwrap();
        store.start().await.unwrap();
        store.put(2).await;
        store.stop().await;
        std::fs::write(store.database(), old).unwrap();
        store.set_offline(&[0, 1], true);
        let refused = store.start().await.unwrap_err();
        assert!(matches!(refused, RecoverError::OldCopy { .. }), "{refused}");
    });
}

#[test]
fn the_journal_grows_and_shrinks_with_the_layout() {
    runtime().block_on(async {
        let mut store = Journaled::new(4, 0).await;
        store.put(1).await;
        for (layout, may_lose) in [("2+2", 2), ("copies:2", 1)] {
            let size = JournalSize::of(layout.parse().unwrap());
            let metadata = &store.world.metadata;
            metadata.resize_journal(size, Duration::MAX).await;
            assert_eq!(store.holders().len(), may_lose + 1);
            store.may_lose = may_lose;
            let content = store.content().await;
            store.stop().await;
            store.lose_database();
            store.set_offline(&[0], true);
            store.start().await.unwrap();
            assert_eq!(store.content().await, content);
            store.set_offline(&[0], false);
        }
        store.state(JournalState::Whole).await;
        store.set_offline(&[0, 1], true);
        store.put(2).await;
    });
}

#[test]
fn an_old_copy_of_the_database_commits_nothing_on_the_drives_that_were_missing() {
    runtime().block_on(async {
        let mut store = Journaled::new(4, 1).await;
        store.put(1).await;
        // Save the files, as a snapshot of the system disk would.
        let files = ["db", "db-wal"].map(|it| store.database().with_extension(it));
        let old = files.clone().map(|it| std::fs::read(it).unwrap());
        store.set_offline(&[0, 1], true);
        store.put(2).await;
        store.stop().await;
        store.lose_database();
        for (file, bytes) in files.iter().zip(old) {
            std::fs::write(file, bytes).unwrap();
        }
        store.set_offline(&[0, 1], false);
        store.set_offline(&[2, 3], true);
        store.start().await.unwrap();
        store.assert_read_only("needs 3 of its 4 drives").await;
    });
}

#[test]
fn a_running_store_commits_on_half_of_its_drives_but_not_on_fewer() {
    runtime().block_on(async {
        let mut store = Journaled::new(6, 1).await;
        store.put(1).await;
        // Drives 0 and 1 hold the journal, and stay online.
        store.set_offline(&[3, 4, 5], true);
        store.state(JournalState::Degraded).await;
        store.put(2).await;
        let status = store.world.metadata.journal_status().unwrap();
        assert!(status.reason.contains("after a restart"), "{status:?}");
        assert_eq!(status.indispensable, [0, 1, 2].map(|it| store.id(it)));
        store.set_offline(&[2], true);
        store.state(JournalState::Stopped).await;
        store.assert_read_only("needs 3 of its 6 drives").await;
        store.stop().await;
        store.set_offline(&[2], false);
        store.start().await.unwrap();
        store.assert_read_only("needs 4 of its 6 drives").await;
        store.continue_without(3).await.unwrap();
        store.put(3).await;
    });
}

#[test]
fn a_start_needs_a_holder_even_with_a_majority() {
    runtime().block_on(async {
        // The database could be a copy from the middle of the term that drives 0 and 1 hold.
        let mut store = stopped_without(5, 1, &[0, 1]).await;
        store.start().await.unwrap();
        store.assert_read_only("only offline drives").await;
        store.set_offline(&[1], false);
        store.state(JournalState::Whole).await;
        store.put(2).await;
    });
}

#[test]
fn a_database_from_before_a_growth_commits_nothing_on_the_first_drives() {
    runtime().block_on(async {
        let mut store = stopped_without(2, 1, &[]).await;
        let old = std::fs::read(store.database()).unwrap();
        store.start().await.unwrap();
        for _ in 0..3 {
            store.start_with_new_drive().await;
        }
        store.set_offline(&[0, 1], true);
        store.put(2).await;
        store.state(JournalState::Whole).await;
        store.set_offline(&[0, 1], false);
        store.stop().await;
        store.start().await.unwrap();
        store.stop().await;
        store.lose_database();
        std::fs::write(store.database(), old).unwrap();
        // A copy of a running store has counted the last start.
        let mut file = std::fs::read(store.database()).unwrap();
        file[60..64].copy_from_slice(&100_u32.to_be_bytes());
        std::fs::write(store.database(), file).unwrap();
        store.file_stores.truncate(2);
        store.start().await.unwrap();
        store.assert_read_only("does not know").await;
    });
}
