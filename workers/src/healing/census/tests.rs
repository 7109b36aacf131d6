//! Tests the *census*, which counts the blobs at risk, with real metadata and in-memory drives.

use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_types::FragmentIndex;

use super::*;
use crate::testing::World;
use holdfast_storage_node::memory::MemoryStore;

struct Counting {
    census: Census,
    result: watch::Receiver<Option<Risk>>,
}

impl Counting {
    fn new(world: &World) -> Self {
        let (census, result) = Census::new(
            world.metadata.clone(),
            Arc::new(world.store.clone()),
            Arc::clone(&world.clock) as Arc<dyn Clock>,
        );
        Self { census, result }
    }

    /// Runs a complete pass.
    async fn pass(&mut self) -> Risk {
        while self.census.work().await.unwrap() == Progress::Busy {}
        self.result.borrow().clone().unwrap()
    }
}

#[tokio::test]
async fn what_a_pulled_drive_takes_with_it_is_counted() {
    let world = World::new().await;
    let mut counting = Counting::new(&world);
    assert!(
        counting.result.borrow().is_none(),
        "not before the first pass has ended"
    );
    for key in ["a", "b", "c"] {
        world.put(key).await;
    }
    let whole = counting.pass().await;
    assert_eq!(
        (whole.blobs, whole.at_risk(), whole.fewest_spares()),
        (3, 0, None)
    );
    assert_eq!(whole.as_of_ms, world.clock.now_ms());
    assert!(!whole.is_outdated(&world.store.drives(), None));

    // Six fragments on six drives: each blob loses one with each drive.
    for (number, spares) in [(0, 1), (1, 0), (2, -1)] {
        world
            .store
            .set_state(world.drive(number), DriveState::Missing, "pulled");
        assert!(whole.is_outdated(&world.store.drives(), None));
        let risk = counting.pass().await;
        assert!(!risk.is_outdated(&world.store.drives(), None));
        assert_eq!(risk.at_risk_by_spares, BTreeMap::from([(spares, 3)]));
        assert_eq!(risk.unreadable(), if spares < 0 { 3 } else { 0 });
        assert_eq!(risk.fewest_spares(), Some(spares));
    }
    world
        .store
        .set_state(world.drive(0), DriveState::ReadOnly, "full");
    assert_eq!(
        counting.pass().await.fewest_spares(),
        Some(0),
        "read-only can be read"
    );
}

#[tokio::test]
async fn fragments_that_are_known_to_be_bad_do_not_count() {
    let world = World::new().await;
    let mut counting = Counting::new(&world);
    let mut blobs = Vec::new();
    for key in ["a", "b", "c"] {
        blobs.push(world.put(key).await);
    }
    let placed = world.metadata.placements_page(None, 10).await.unwrap();
    let bad = placed
        .iter()
        .find(|placed| placed.blob == blobs[1])
        .unwrap();
    let debts = [0, 3]
        .into_iter()
        .map(|index| Debt {
            fragment: bad.fragment_id(FragmentIndex(index)),
            drive: bad.placement.drives[usize::from(index)],
            kind: DebtKind::Corrupt,
        })
        .collect();
    world
        .metadata
        .report_debts(ReportDebts { debts })
        .await
        .unwrap();
    let risk = counting.pass().await;
    assert_eq!(risk.at_risk_by_spares, BTreeMap::from([(0, 1)]));
    assert_eq!(risk.blobs, 3);

    // One of the two bad fragments is also on a drive that fails. It is not counted twice.
    let drive = bad.placement.drives[0].unwrap();
    world.store.set_state(drive, DriveState::Faulty, "rotten");
    let risk = counting.pass().await;
    assert_eq!(risk.at_risk_by_spares, BTreeMap::from([(0, 1), (1, 2)]));
}

#[tokio::test]
async fn a_drive_that_goes_ends_the_wait() {
    let drives = holdfast_storage_node::memory::MemoryStore::with_drives(6, 1);
    let world = World::new().await;
    let (mut census, _result) = Census::new(
        world.metadata.clone(),
        Arc::new(drives.clone()),
        Arc::clone(&world.clock) as Arc<dyn Clock>,
    );
    census.last_drives = drives
        .drives()
        .into_iter()
        .map(|drive| (drive.id, drive.state))
        .collect();
    let id = drives.drives()[0].id;
    // Pause time only now, or the database's own timeouts would expire at once.
    tokio::time::pause();
    let early = tokio::time::timeout(Duration::from_secs(5), census.wait()).await;
    assert!(early.is_err(), "nothing has changed");
    drives.set_state(id, DriveState::Missing, "pulled");
    let woken = tokio::time::timeout(Duration::from_secs(2), census.wait()).await;
    assert!(woken.is_ok());
}

#[tokio::test]
async fn blobs_whose_placement_cannot_be_read_are_told_and_the_others_counted() {
    let world = World::new().await;
    let mut counting = Counting::new(&world);
    world.put("a").await;
    let hidden = world.put("b").await;
    world.put("c").await;
    world.set_layout(hidden, "?").await;
    let risk = counting.pass().await;
    assert_eq!((risk.blobs, risk.unknown, risk.at_risk()), (2, 1, 0));
    assert_eq!(
        counting.census.doing(),
        "2 blobs, 0 of them at risk; the placements of 1 more can't be read"
    );
}

#[tokio::test]
async fn a_write_that_missed_a_zone_is_counted_as_misplaced() {
    let template = MemoryStore::with_drives(1, 1).drives().remove(0);
    let drives = ["a1", "a2", "b1", "b2", "c1", "c2"]
        .into_iter()
        .flat_map(|node| {
            [0, 1].map(|_| Drive {
                id: DriveId::generate(),
                zone: node[..1].to_owned(),
                node: node.to_owned(),
                ..template.clone()
            })
        });
    let world = World::over(MemoryStore::new(drives.collect())).await;
    let set_zone_c = |state| {
        for drive in world.store.drives().iter().filter(|it| it.zone == "c") {
            world.store.set_state(drive.id, state, "");
        }
    };
    let mut counting = Counting::new(&world);
    world.put("before").await;
    let whole = counting.pass().await;
    assert_eq!(whole.misplaced, Misplaced::default());
    set_zone_c(DriveState::NotResponding);
    world.put("without c").await;
    set_zone_c(DriveState::Online);

    let risk = counting.pass().await;
    let late = Misplaced {
        blobs: 1,
        movable: 1,
    };
    assert_eq!((risk.blobs, risk.misplaced), (2, late));
}
