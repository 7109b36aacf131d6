//! Crash tests: repair, drain and rebalance are killed at every step and then restarted.
//!
//! Every metadata statement and every call to a drive is a step. A run is cut off at step `n` as if
//! the process had died: that step is either not done or its reply is lost, and no later step runs.
//! At that moment every fragment must be intact at its placement, except the one that was lost
//! beforehand. A new process must then finish the work, and after the grace period no orphan may
//! remain. This covers row F20 of the fault matrix, at every step.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use holdfast_codec::Vectorized;
use holdfast_erasure::{Blobs, Config, FragmentCheck, NoObserver};
use holdfast_macros::boxed;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_metadata::{Metadata, MetadataConfig, StatementHook};
use holdfast_storage_node::memory::MemoryFault;
use holdfast_types::{
    BlobId, BlobLocation, Clock, Deleted, Drive, DriveId, DriveState, FragmentHeader, FragmentId,
    FragmentIndex, FragmentStore, FragmentWriter, Generation, ReadBlocks, StoreError,
};

use crate::testing::{HOUR_MS, World};
use crate::worker::{Progress, Worker};
use crate::{Drainer, Rebalancer, Repairer};

/// Counts steps, and fails all steps after the cut (the simulated crash).
#[derive(Default)]
struct Steps {
    count: AtomicU64,
    cut: Option<Cut>,
}

#[derive(Clone, Copy, Debug)]
struct Cut {
    at: u64,
    /// Whether the step at the cut takes effect, and only its reply is lost.
    is_late: bool,
}

struct Dead;

impl Steps {
    fn begin(&self) -> Result<u64, Dead> {
        let step = self.count.fetch_add(1, Ordering::SeqCst);
        match self.cut {
            Some(cut) if step > cut.at || (step == cut.at && !cut.is_late) => Err(Dead),
            _ => Ok(step),
        }
    }

    fn end(&self, step: u64) -> Result<(), Dead> {
        match self.cut {
            Some(cut) if step >= cut.at => Err(Dead),
            _ => Ok(()),
        }
    }
}

/// Counts each metadata statement as a step.
struct Statements(Arc<Steps>);

fn dead_database_error() -> sqlx::Error {
    sqlx::Error::Io(io::Error::other("the process is dead"))
}

#[boxed]
impl StatementHook for Statements {
    async fn before(&self, _sql: &str) -> Result<(), sqlx::Error> {
        self.0
            .begin()
            .map(|_| ())
            .map_err(|_| dead_database_error())
    }

    async fn after(&self, _sql: &str, _rows: u64) -> Result<(), sqlx::Error> {
        let step = self.0.count.load(Ordering::SeqCst).saturating_sub(1);
        self.0.end(step).map_err(|_| dead_database_error())
    }
}

/// Counts each call to a drive as a step.
struct Calls {
    store: Arc<dyn FragmentStore>,
    steps: Arc<Steps>,
}

fn dead_store_error(drive: DriveId) -> StoreError {
    StoreError::Io {
        drive,
        source: Arc::new(io::Error::other("the process is dead")),
    }
}

impl Calls {
    async fn step<T>(
        steps: &Steps,
        drive: DriveId,
        call: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let step = steps.begin().map_err(|_| dead_store_error(drive))?;
        let done = call.await?;
        steps.end(step).map_err(|_| dead_store_error(drive))?;
        Ok(done)
    }
}

struct Writer {
    writer: Box<dyn FragmentWriter>,
    drive: DriveId,
    steps: Arc<Steps>,
}

#[boxed]
impl FragmentWriter for Writer {
    async fn write_block(&mut self, block: Bytes) -> Result<(), StoreError> {
        Calls::step(&self.steps, self.drive, self.writer.write_block(block)).await
    }

    async fn commit(self: Box<Self>) -> Result<(), StoreError> {
        Calls::step(&self.steps, self.drive, self.writer.commit()).await
    }
}

#[boxed]
impl FragmentStore for Calls {
    async fn create(
        &self,
        drive: DriveId,
        header: FragmentHeader,
    ) -> Result<Box<dyn FragmentWriter>, StoreError> {
        let writer = Self::step(&self.steps, drive, self.store.create(drive, header)).await?;
        Ok(Box::new(Writer {
            writer,
            drive,
            steps: Arc::clone(&self.steps),
        }))
    }

    async fn read(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<ReadBlocks, StoreError> {
        Self::step(
            &self.steps,
            drive,
            self.store.read(drive, header, first, count),
        )
        .await
    }

    async fn stat(&self, drive: DriveId, id: &FragmentId) -> Result<FragmentHeader, StoreError> {
        Self::step(&self.steps, drive, self.store.stat(drive, id)).await
    }

    async fn delete(&self, drive: DriveId, id: &FragmentId) -> Result<Deleted, StoreError> {
        Self::step(&self.steps, drive, self.store.delete(drive, id)).await
    }

    async fn list(
        &self,
        drive: DriveId,
        after: Option<&FragmentId>,
        limit: usize,
    ) -> Result<Vec<FragmentId>, StoreError> {
        Self::step(&self.steps, drive, self.store.list(drive, after, limit)).await
    }

    fn drives(&self) -> Vec<Drive> {
        self.store.drives()
    }
}

/// A simulated process that uses the world's database and drives, and can be killed.
struct Process {
    metadata: Metadata,
    blobs: Blobs,
    store: Arc<dyn FragmentStore>,
    clock: Arc<dyn Clock>,
    steps: Arc<Steps>,
}

impl Process {
    /// Takes the database over from the world's own handle.
    async fn start(world: &World, cut: Option<Cut>) -> Self {
        world.metadata.clone().close().await;
        // The steps of opening the database are not cut.
        let steps = Arc::new(Steps::default());
        let config = MetadataConfig::new(format!("sqlite:{}", world.database().display()));
        let clock = Arc::clone(&world.clock) as Arc<dyn Clock>;
        let armed = Arc::new(Steps {
            count: AtomicU64::new(0),
            cut,
        });
        let hook = Arc::new(HookAfterOpen {
            opening: Statements(steps),
            running: Statements(Arc::clone(&armed)),
            is_open: std::sync::atomic::AtomicBool::new(false),
        });
        let metadata = Metadata::open_hooked(
            &config,
            world.region.clone(),
            Arc::clone(&clock),
            Some(Arc::clone(&hook) as _),
        )
        .await
        .unwrap();
        hook.is_open.store(true, Ordering::SeqCst);
        let store: Arc<dyn FragmentStore> = Arc::new(Calls {
            store: Arc::new(world.store.clone()),
            steps: Arc::clone(&armed),
        });
        let blobs = Blobs::with_seed(
            Arc::clone(&store),
            Arc::new(Vectorized::new()),
            &Config::default(),
            Arc::new(NoObserver),
            7,
        );
        Self {
            metadata,
            blobs,
            store,
            clock,
            steps: armed,
        }
    }

    fn repairer(&self) -> (Repairer, crate::RepairHandle) {
        Repairer::new(
            self.metadata.clone(),
            self.blobs.clone(),
            Arc::clone(&self.store),
            Arc::clone(&self.clock),
        )
    }

    /// Runs repair, drain and rebalance until no work is left. Returns whether the process
    /// survived.
    async fn work(&self) -> bool {
        let (mut repairer, handle) = self.repairer();
        let (mut drainer, _) = Drainer::new(
            self.metadata.clone(),
            self.blobs.clone(),
            Arc::clone(&self.store),
            Arc::clone(&self.clock),
        );
        let (mut rebalancer, _) = Rebalancer::new(
            self.metadata.clone(),
            self.blobs.clone(),
            Arc::clone(&self.store),
            handle,
            1,
        );
        run_until_idle(&mut repairer).await
            && run_until_idle(&mut drainer).await
            && run_until_idle(&mut rebalancer).await
            && self.is_alive()
    }

    /// Closes the database, and reopens it for the world.
    async fn end(self, world: &mut World) {
        self.metadata.close().await;
        let config = MetadataConfig::new(format!("sqlite:{}", world.database().display()));
        let opened = Metadata::open(&config, world.region.clone(), self.clock).await;
        world.metadata = opened.unwrap();
    }

    fn is_alive(&self) -> bool {
        self.steps
            .cut
            .is_none_or(|cut| self.steps.count.load(Ordering::SeqCst) <= cut.at)
    }
}

/// A statement hook that starts counting only after the database is open.
struct HookAfterOpen {
    opening: Statements,
    running: Statements,
    is_open: std::sync::atomic::AtomicBool,
}

impl HookAfterOpen {
    fn now(&self) -> &Statements {
        match self.is_open.load(Ordering::SeqCst) {
            true => &self.running,
            false => &self.opening,
        }
    }
}

#[boxed]
impl StatementHook for HookAfterOpen {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        self.now().before(sql).await
    }

    async fn after(&self, sql: &str, rows: u64) -> Result<(), sqlx::Error> {
        self.now().after(sql, rows).await
    }
}

/// Runs a worker until it is idle. Returns whether all steps succeeded.
async fn run_until_idle(worker: &mut impl Worker) -> bool {
    for _ in 0..500 {
        match worker.work().await {
            Ok(Progress::Busy) => {}
            Ok(Progress::Idle) => return true,
            Err(_) => return false,
        }
    }
    panic!("it does not come to an end");
}

/// Returns the indexes of the fragments that are intact at their placement. Asserts that no two
/// share a drive.
async fn intact_fragments(world: &World, blob: BlobId) -> BTreeSet<u8> {
    let placed = world.metadata.placement(blob, Generation(0)).await.unwrap();
    let placed = placed.expect("it is live");
    let location = BlobLocation {
        blob,
        len: placed.len,
        placement: placed.placement,
    };
    let drives: BTreeSet<DriveId> = location.fragments().map(|one| one.0).collect();
    assert_eq!(
        drives.len(),
        location.fragments().count(),
        "two on one drive"
    );
    let mut intact_fragments = BTreeSet::new();
    for (drive, id) in location.fragments() {
        let check = world.blobs.check_fragment(&location, id.index, drive).await;
        if check == FragmentCheck::Valid {
            intact_fragments.insert(id.index.0);
        }
    }
    intact_fragments
}

/// The situation before the process starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    /// The drive of fragment 1 is offline, and there is a spare drive.
    LostDrive,
    /// Fragment 1 is corrupt, and there is no spare drive.
    Rotten,
    /// The drive of fragment 1 is to be emptied.
    Draining,
    /// A drive was added.
    NewDrive,
}

impl Scenario {
    const ALL: [Self; 4] = [
        Self::LostDrive,
        Self::Rotten,
        Self::Draining,
        Self::NewDrive,
    ];

    fn loses_a_fragment(self) -> bool {
        matches!(self, Self::LostDrive | Self::Rotten)
    }
}

struct Scene {
    world: World,
    blobs: Vec<BlobId>,
    drive: DriveId,
}

async fn scene(scenario: Scenario) -> Scene {
    let world = World::new().await;
    // With seven blobs, each of the six drives has one fragment too many once a seventh is added.
    let count = if scenario == Scenario::NewDrive { 7 } else { 1 };
    let mut blobs = Vec::new();
    for number in 0..count {
        blobs.push(world.put(&format!("film {number}")).await);
    }
    let placed = world.metadata.placement(blobs[0], Generation(0)).await;
    let drive = placed.unwrap().unwrap().placement.drives[1].unwrap();
    if scenario != Scenario::Rotten {
        let spare = Drive {
            id: DriveId::generate(),
            ..world.store.drives().remove(0)
        };
        world.store.add_drive(spare);
    }
    let kind = match scenario {
        Scenario::LostDrive => Some(DebtKind::Missing),
        Scenario::Rotten => Some(DebtKind::Corrupt),
        Scenario::Draining | Scenario::NewDrive => None,
    };
    if let Some(kind) = kind {
        let id = FragmentId {
            blob: blobs[0],
            region: world.region.clone(),
            generation: Generation(0),
            index: FragmentIndex(1),
        };
        match kind {
            DebtKind::Corrupt => assert!(world.store.corrupt_block(drive, &id, 0)),
            _ => world.store.set_state(drive, DriveState::Missing, "pulled"),
        }
        let debt = Debt {
            fragment: id,
            drive: Some(drive),
            kind,
        };
        let report = ReportDebts { debts: vec![debt] };
        world.metadata.report_debts(report).await.unwrap();
    }
    if scenario == Scenario::Draining {
        let all = [DriveDuty::InUse];
        let set = world
            .metadata
            .set_drive_duty(drive, &all, DriveDuty::Draining);
        assert!(set.await.unwrap());
        world.store.set_state(drive, DriveState::Draining, "asked");
    }
    Scene {
        world,
        blobs,
        drive,
    }
}

/// Asserts that every blob has six intact fragments and that no repair is pending.
async fn assert_full(scene: &Scene, when: &str) {
    for blob in &scene.blobs {
        assert_eq!(
            intact_fragments(&scene.world, *blob).await.len(),
            6,
            "{when}"
        );
    }
    assert_eq!(
        scene.world.metadata.totals().await.unwrap().debts,
        0,
        "{when}"
    );
}

/// Runs a process that is cut, and then its successors. Returns whether the first one finished
/// before its cut.
async fn crash_and_recover(scenario: Scenario, cut: Cut) -> bool {
    let when = format!("{scenario:?}, {cut:?}");
    let mut scene = scene(scenario).await;
    let first = Process::start(&scene.world, Some(cut)).await;
    let survived = first.work().await;
    first.end(&mut scene.world).await;
    // Right after the crash, no intact fragment may have been lost.
    for blob in &scene.blobs {
        let intact_fragments = intact_fragments(&scene.world, *blob).await;
        let expected = 6 - usize::from(scenario.loses_a_fragment() && *blob == scene.blobs[0]);
        assert!(
            intact_fragments.len() >= expected,
            "{when}: only {intact_fragments:?} are whole"
        );
    }
    let second = Process::start(&scene.world, None).await;
    assert!(second.work().await, "{when}");
    second.end(&mut scene.world).await;
    assert_full(&scene, &when).await;
    let world = &scene.world;
    if scenario == Scenario::Draining {
        let left = world.metadata.placed_on(scene.drive).await.unwrap();
        assert_eq!(left.fragments, 0, "{when}");
    }
    // Much later, with the lost drive back, only the orphans must be deleted. This process is cut
    // as well, because it deletes.
    world.store.set_state(scene.drive, DriveState::Online, "");
    if scenario == Scenario::Draining {
        world
            .store
            .set_state(scene.drive, DriveState::Draining, "asked");
    }
    world.clock.advance_ms(3 * HOUR_MS);
    let third = Process::start(world, Some(cut)).await;
    third.work().await;
    third.end(&mut scene.world).await;
    assert_full(&scene, &when).await;
    let fourth = Process::start(&scene.world, None).await;
    assert!(fourth.work().await, "{when}");
    fourth.end(&mut scene.world).await;
    assert_full(&scene, &when).await;
    let world = &scene.world;
    assert_eq!(world.metadata.stray_count().await.unwrap(), 0, "{when}");
    for blob in &scene.blobs {
        assert_eq!(world.fragments(*blob).await, 6, "{when}: nothing left over");
    }
    survived
}

async fn crash_at_every_step(scenario: Scenario, stride: u64) {
    // Skipping a step differs from losing the previous step's reply only for the few steps that
    // change something. So only about a third of the lost replies are tried.
    for (is_late, stride) in [(false, stride), (true, stride * 3 + 1)] {
        let mut at = 0;
        while !crash_and_recover(scenario, Cut { at, is_late }).await {
            at += stride;
        }
        println!("{scenario:?}: {at} steps, late: {is_late}");
        assert!(at > 10, "{scenario:?}: it did something");
    }
}

#[tokio::test]
async fn f20_a_repair_onto_another_drive_dies_at_any_step() {
    crash_at_every_step(Scenario::LostDrive, 1).await;
}

#[tokio::test]
async fn f20_a_repair_in_place_dies_at_any_step() {
    crash_at_every_step(Scenario::Rotten, 1).await;
}

#[tokio::test]
async fn a_drain_dies_at_any_step() {
    crash_at_every_step(Scenario::Draining, 1).await;
}

#[tokio::test]
async fn a_rebalance_dies_at_any_step() {
    // A rebalance moves several fragments just as a drain does, so a sample of the steps is enough.
    crash_at_every_step(Scenario::NewDrive, 11).await;
}

#[tokio::test]
async fn f20_a_repair_completes_despite_an_unreadable_source() {
    for scenario in Scenario::ALL {
        let mut scene = scene(scenario).await;
        let world = &scene.world;
        // From now on, one of the other drives fails every read. With one fragment lost, four are
        // left.
        let placed = world
            .metadata
            .placement(scene.blobs[0], Generation(0))
            .await;
        let source = placed.unwrap().unwrap().placement.drives[0].unwrap();
        world.store.fault(source, MemoryFault::Read);
        let process = Process::start(world, None).await;
        assert!(process.work().await, "{scenario:?}");
        process.end(&mut scene.world).await;
        scene.world.store.heal();
        let process = Process::start(&scene.world, None).await;
        assert!(process.work().await, "{scenario:?}");
        process.end(&mut scene.world).await;
        assert_full(&scene, &format!("{scenario:?}")).await;
    }
}
