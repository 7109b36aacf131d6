//! Tests the *marks*: numbers on the drives that show whether the database was restored or rolled
//! back. The metadata is real. The marks are in memory, and a test can set them to any earlier or
//! foreign state.

use std::time::Duration;

use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_metadata::cluster::marks::{Claim, MarkRequest};
use holdfast_types::mark::{Epoch, MarkChange, ReadMarks};
use holdfast_types::{BlobId, Clock, DriveState, SystemClock};
use uuid::Uuid;

use super::marker::{PERIOD_MS, Round};
use super::*;
use crate::testing::{HOUR_MS, World, rounds};
use crate::{Census, Inventory, InventoryTiming, Progress, Repairer, Risk, Worker};

#[derive(Default)]
struct MemoryMarks(Mutex<Memory>);

#[derive(Default)]
struct Memory {
    marks: BTreeMap<DriveId, Mark>,
    session: u64,
    loses_requests: bool,
    loses_replies: bool,
    fails_reads: bool,
}

#[boxed]
impl MarkStore for MemoryMarks {
    async fn read(&self, drive: DriveId) -> io::Result<Option<Mark>> {
        let memory = self.0.lock();
        if memory.fails_reads {
            return Err(io::Error::other("no response"));
        }
        Ok(memory.marks.get(&drive).copied())
    }

    async fn advance(&self, drive: DriveId, from: Option<Mark>, to: Mark) -> io::Result<()> {
        let mut memory = self.0.lock();
        if memory.loses_requests || memory.marks.get(&drive).copied() != from {
            return Err(io::Error::other("not written"));
        }
        memory.marks.insert(drive, to);
        match memory.loses_replies {
            true => Err(io::Error::other("no reply")),
            false => Ok(()),
        }
    }

    async fn read_all(&self, drives: Vec<DriveId>) -> ReadMarks {
        let read = |drive| async move { (drive, self.read(drive).await) };
        let reads: Vec<_> = drives.into_iter().map(read).collect();
        join_all(reads).await.into_iter().collect()
    }

    async fn advance_all(&self, changes: Vec<MarkChange>) -> Vec<DriveId> {
        let advance = |MarkChange { drive, from, to }| async move {
            self.advance(drive, from, to).await.ok().map(|()| drive)
        };
        let writes: Vec<_> = changes.into_iter().map(advance).collect();
        join_all(writes).await.into_iter().flatten().collect()
    }

    fn session(&self, _: DriveId) -> Option<u64> {
        Some(self.0.lock().session)
    }
}

struct Marked {
    world: World,
    store: Arc<MemoryMarks>,
    marks: Marks,
    marker: Marker,
}

impl Marked {
    /// Creates a world in which each drive has been marked twice.
    async fn new() -> Self {
        let (world, store) = (World::new().await, Arc::new(MemoryMarks::default()));
        world.clock.set_ms(SystemClock.now_ms());
        let fragments = Arc::new(world.store.clone());
        let marks = Marks::new(world.metadata.clone(), fragments, Arc::clone(&store) as _);
        let marker = Marker::of_own_drives(marks.clone());
        let mut marked = Self {
            world,
            store,
            marks,
            marker,
        };
        for _ in 0..2 {
            assert_eq!(marked.round().await, Claim::Held);
        }
        marked
    }

    async fn round(&mut self) -> Claim {
        self.world.clock.advance_ms(PERIOD_MS);
        self.marker.round(Round::Mark).await.unwrap()
    }

    async fn records(&self) -> MarkRecords {
        self.marks.records().await.unwrap()
    }

    fn change(&self, change: impl FnOnce(&mut Memory)) {
        change(&mut self.store.0.lock());
    }

    /// Advances the marks without the database, as a later state or a copy of it would.
    fn mark_behind_its_back(&self) {
        self.change(|memory| memory.marks.values_mut().for_each(|it| it.counter += 1));
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.world.clock) as _
    }

    fn inventory(&self) -> Inventory {
        let World {
            metadata,
            store,
            region,
            ..
        } = &self.world;
        let patience = InventoryTiming {
            unknown_age_ms: HOUR_MS,
            quarantine_ms: HOUR_MS,
            period: Duration::from_secs(3600),
        };
        let store = Arc::new(store.clone());
        let (inventory, _) = Inventory::new(
            metadata.clone(),
            store,
            self.clock(),
            region.clone(),
            patience,
        );
        inventory.with_marks(Some(self.marks.clone()))
    }

    async fn repair(&self) {
        let World {
            metadata,
            store,
            blobs,
            ..
        } = &self.world;
        let store = Arc::new(store.clone());
        let (repairer, _) = Repairer::new(metadata.clone(), blobs.clone(), store, self.clock());
        rounds(&mut repairer.with_marks(Some(self.marks.clone()))).await;
    }

    async fn risk(&self) -> Risk {
        let store = Arc::new(self.world.store.clone());
        let (census, risk) = Census::new(self.world.metadata.clone(), store, self.clock());
        rounds(&mut census.with_marks(Some(self.marks.clone()))).await;
        risk.borrow().clone().unwrap()
    }

    async fn lose(&self, drive: DriveId, blob: BlobId) {
        let listed = self.world.store.list(drive, None, 10_000).await.unwrap();
        let fragment = listed.iter().find(|it| it.blob == blob).unwrap();
        assert!(self.world.store.lose(drive, fragment));
    }

    async fn blobs_with_debts(&self) -> Vec<BlobId> {
        let debts = self.world.metadata.debts(None, 1000).await.unwrap();
        debts.iter().map(|debt| debt.fragment.blob).collect()
    }
}

#[tokio::test]
async fn lost_messages_and_offline_drives_raise_no_alarm() {
    let mut marked = Marked::new().await;
    let (before, drive) = (marked.records().await, marked.world.drive(0));
    for step in 0..24 {
        marked.change(|memory| {
            memory.loses_replies = step % 3 == 0;
            memory.loses_requests = step % 5 == 0;
            memory.fails_reads = step % 7 == 0;
        });
        let state = match step {
            4..12 => DriveState::Missing,
            _ => DriveState::Online,
        };
        marked.world.store.set_state(drive, state, "");
        // Two processes at once.
        let mut other = Marker::of_nodes(marked.marks.clone());
        let (one, other) = tokio::join!(marked.round(), other.round(Round::Mark));
        assert_eq!((one, other.unwrap()), (Claim::Held, Claim::Held));
    }
    let after = marked.records().await;
    assert_eq!(after.epoch, before.epoch);
    assert_eq!(
        (after.reconcile_pending_since_ms, after.behind().count()),
        (None, 0)
    );
    assert!(after.of(drive).acknowledged > before.of(drive).acknowledged + 10);
}

#[tokio::test]
async fn the_loser_of_a_race_shortens_one_pause() {
    let mut marked = Marked::new().await;
    let (stale, drive) = (marked.records().await, marked.world.drive(0));
    let found = BTreeMap::from([(drive, marked.marks.of(drive).await.unwrap())]);
    marked.round().await;
    let usual = marked.marker.next_pause();
    marked.marker.mark(&stale, &found).await.unwrap();
    assert!(marked.marker.next_pause() < usual);
    assert_eq!(marked.marker.next_pause(), usual);
}

#[tokio::test]
async fn a_counter_is_granted_once_and_only_in_the_held_epoch() {
    let marked = Marked::new().await;
    let (before, metadata) = (marked.records().await, &marked.world.metadata);
    let requests = [marked.world.drive(0), DriveId::generate()].map(|drive| MarkRequest {
        drive,
        record: before.of(drive),
        counter: before.of(drive).issued,
    });
    let foreign = Epoch {
        id: Uuid::new_v4(),
        ..before.epoch
    };
    for (epoch, is_granted) in [
        (foreign, false),
        (before.epoch, true),
        (before.epoch, false),
    ] {
        let granted = metadata.issue_marks(epoch, requests.to_vec()).await;
        assert_eq!(granted.unwrap(), [is_granted; 2]);
    }
    let new = requests[1].drive;
    for (epoch, counter, recorded) in [(foreign, 1, 0), (before.epoch, 2, 0), (before.epoch, 1, 1)]
    {
        metadata
            .acknowledge_marks(epoch, vec![(new, counter)])
            .await
            .unwrap();
        assert_eq!(marked.records().await.of(new).acknowledged, recorded);
    }
}

#[tokio::test]
async fn a_database_that_went_back_awaits_reconcile_in_a_new_epoch() {
    let mut marked = Marked::new().await;
    let before = marked.records().await.epoch;
    marked.mark_behind_its_back();
    assert_eq!(marked.round().await, Claim::Waiting);
    assert!(marked.records().await.reconcile_pending_since_ms.is_some());
    assert_eq!(marked.round().await, Claim::Held);
    let epoch = marked.records().await.epoch;
    assert!(epoch.may_use(before) && !before.may_use(epoch));
    let mark = marked.marks.of(marked.world.drive(0)).await.unwrap();
    assert_eq!(mark.unwrap().epoch, epoch);

    assert!(marked.world.metadata.confirm_reconciled().await.unwrap());
    assert_eq!(marked.round().await, Claim::Held);
    let after = marked.records().await;
    assert_eq!(
        (after.reconcile_pending_since_ms, after.behind().count()),
        (None, 0)
    );
}

#[tokio::test]
async fn no_stray_is_deleted_before_a_rollback_of_the_database_is_detected() {
    let mut marked = Marked::new().await;
    let unknown = marked.world.write(BlobId::generate()).await.blob;
    marked.mark_behind_its_back();
    marked.world.clock.advance_ms(2 * HOUR_MS);
    rounds(&mut marked.inventory()).await;
    marked.world.clock.advance_ms(2 * HOUR_MS);
    marked.repair().await;
    assert_eq!(marked.world.fragments(unknown).await, 6);

    while marked.round().await != Claim::Held {}
    marked.repair().await;
    assert_eq!(marked.world.fragments(unknown).await, 6);
    assert!(marked.world.metadata.confirm_reconciled().await.unwrap());
    marked.repair().await;
    assert_eq!(marked.world.fragments(unknown).await, 0);
}

#[tokio::test]
async fn a_copy_is_refused_while_another_database_marks_the_drives() {
    let mut marked = Marked::new().await;
    marked.marker = Marker::new(marked.marks.clone(), Duration::from_secs(3600));
    let mut claims = Vec::new();
    for _ in 0..4 {
        marked.mark_behind_its_back();
        claims.push(marked.round().await);
    }
    assert_eq!(
        claims,
        [
            Claim::Waiting,
            Claim::Waiting,
            Claim::Waiting,
            Claim::Refused
        ]
    );
    // The refusal persists even if the other database has stopped since.
    let restarted = Marker::of_own_drives(marked.marks.clone()).start().await;
    assert!(matches!(restarted, Err(MarkError::Refused)));
}

#[tokio::test]
async fn an_older_or_foreign_database_is_refused_until_an_operator_takes_over() {
    for later_by in [0, 3] {
        let mut marked = Marked::new().await;
        let other = Epoch {
            number: marked.records().await.epoch.number + later_by,
            id: Uuid::new_v4(),
        };
        marked.change(|memory| memory.marks.values_mut().for_each(|it| it.epoch = other));
        assert_eq!(marked.round().await, Claim::Refused);

        marked.world.metadata.force_claim().await.unwrap();
        assert_eq!(marked.round().await, Claim::Held);
        let records = marked.records().await;
        assert_eq!(records.epoch.number, other.number + 1);
        assert!(records.reconcile_pending_since_ms.is_some());
    }
}

#[tokio::test]
async fn a_drive_that_went_back_is_at_risk_until_it_was_compared_newest_first() {
    let mut marked = Marked::new().await;
    let drive = marked.world.drive(3);
    // More than one page.
    let mut blobs = Vec::new();
    for number in 0..502 {
        blobs.push(marked.world.put(&format!("film {number}")).await);
    }
    let snapshot = marked.marks.of(drive).await.unwrap().unwrap();
    marked.round().await;
    let (oldest, newest) = (blobs[0], blobs[501]);
    for blob in [oldest, newest] {
        marked.lose(drive, blob).await;
    }
    marked.change(|memory| memory.marks.extend([(drive, snapshot)]));
    assert_eq!(
        marked.risk().await.at_risk(),
        502,
        "before the marker has seen it"
    );
    marked.round().await;
    assert_eq!(marked.risk().await.at_risk(), 502, "with a new mark");

    let mut inventory = marked.inventory();
    assert_eq!(inventory.work().await.unwrap(), Progress::Busy);
    assert_eq!(marked.blobs_with_debts().await, [newest]);
    assert_eq!(marked.records().await.behind().count(), 1);
    for _rest_and_end in 0..2 {
        inventory.work().await.unwrap();
    }
    assert_eq!(marked.blobs_with_debts().await, [oldest, newest]);
    assert_eq!(marked.risk().await.at_risk(), 2);
}

#[tokio::test]
async fn drives_that_are_behind_leave_no_spares_but_make_nothing_unreadable() {
    let marked = Marked::new().await;
    marked.world.put("film").await;
    marked.change(|memory| memory.marks.clear());
    let risk = marked.risk().await;
    assert_eq!(risk.at_risk_by_spares, BTreeMap::from([(0, 1)]));
}

#[tokio::test]
async fn the_last_minutes_of_a_restarted_node_are_compared_without_an_alarm() {
    let marked = Marked::new().await;
    let blob = marked.world.put("film").await;
    let mut inventory = marked.inventory();
    rounds(&mut inventory).await;
    marked.lose(marked.world.drive(1), blob).await;
    marked.change(|memory| memory.session += 1);
    let woken = tokio::time::timeout(Duration::from_secs(60), inventory.wait());
    woken.await.unwrap();
    rounds(&mut inventory).await;
    assert_eq!(marked.blobs_with_debts().await, [blob]);
    assert_eq!(marked.records().await.behind().count(), 0);
}
