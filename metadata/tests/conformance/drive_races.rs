//! A drive is removed during operations that put it into a placement or keep it there: a PUT, a
//! part upload, a re-encode, a repair that moves a fragment, and a repair that finds its fragment
//! intact.
//!
//! Like the worker that scans for lost fragments, the remover scans the placements once, after all
//! transactions that were running at the removal have ended. In any order, every fragment placed on
//! the drive must end up with a debt, from the scan or from the later operation, unless that
//! operation was refused. PostgreSQL is interleaved by statement, and both databases by command
//! (`stage.rs`).

use std::sync::{Arc, Mutex};

use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::command::{CompleteUpload, PutObject, PutPart, ReportDebts};
use holdfast_metadata::model::{Debt, DebtKind, Upload};
use holdfast_metadata::placement::reencode::{
    BeginMove, BeginOutcome, SwitchOutcome, SwitchPlacement,
};
use holdfast_metadata::repair::{
    RepairedFragment, Reservation, ReserveTargets, SettleDebts, Settlement,
};
use holdfast_types::{BlobId, DriveId, FragmentId, FragmentIndex, Generation, Placement};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::invariants;
use super::reencode_races::number;
use super::stage::{Cue, Seeds, Stage, play_commands};
use super::world::{World, complete_of, region};

super::on_both! {
    commands_around_a_removal_come_in_any_order,
}

/// Number of seeds for statement interleaving in a normal run. A soak test can use more.
const SEEDS: u64 = 25;
/// Number of seeds for command interleaving. A quarter of them must suffice to catch the mutant
/// `removed-unowed`.
const COMMAND_SEEDS: u64 = 120;

const ACTORS: [&str; 6] = ["put", "part", "move", "mend", "find-well", "remove"];

/// Number of times the remover checks whether the transactions running at the removal have ended.
const POLLS: u32 = 3;

struct Scene {
    /// The drive that is removed.
    removed_drive: DriveId,
    put: PutObject,
    part: PutPart,
    upload: Upload,
    /// An intact blob that is on other drives so far.
    moving: BlobId,
    /// A blob on other drives, whose fragment 2 has a debt.
    mending: BlobId,
    /// A blob whose fragment 1 is on the drive, and has a debt although it is intact.
    found: BlobId,
    outcomes: Mutex<Outcomes>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Outcomes {
    /// Moves and repairs that were refused.
    refused: u32,
    /// Moves and repairs that succeeded.
    made: u32,
    /// Scans that ended before all other actors had finished.
    searched: u32,
    /// Fragments that have a debt in the end.
    owed: u32,
}

impl Scene {
    async fn new(world: &World, name: &str, removed_drive: DriveId) -> Self {
        let upload = world.upload("b", &format!("parts-{name}")).await;
        let mut part = world.part_of("b", &upload, 1, 100);
        part.blob.as_mut().unwrap().placement.drives[3] = Some(removed_drive);
        let mut put = world.put_of("b", &format!("put-{name}"), 100, "e");
        put.blob.as_mut().unwrap().placement.drives[0] = Some(removed_drive);
        let scene = Self {
            removed_drive,
            put,
            part,
            upload,
            moving: placed(world, &format!("moving-{name}"), None).await,
            mending: placed(world, &format!("mending-{name}"), None).await,
            found: placed(world, &format!("found-{name}"), Some((1, removed_drive))).await,
            outcomes: Mutex::default(),
        };
        let debts = vec![
            missing(scene.mending, 0, 2, world.drives[2]),
            missing(scene.found, 0, 1, removed_drive),
        ];
        let report = ReportDebts { debts };
        world.metadata.report_debts(report).await.unwrap();
        scene
    }

    fn note(&self, note: impl FnOnce(&mut Outcomes)) {
        note(&mut self.outcomes.lock().unwrap());
    }

    fn note_made(&self, is_made: bool) {
        self.note(|outcomes| match is_made {
            true => outcomes.made += 1,
            false => outcomes.refused += 1,
        });
    }
}

async fn placed(world: &World, key: &str, on: Option<(usize, DriveId)>) -> BlobId {
    let mut put = world.put_of("b", key, 100, "e");
    let blob = put.blob.as_mut().unwrap();
    if let Some((index, drive)) = on {
        blob.placement.drives[index] = Some(drive);
    }
    let id = blob.id;
    world.metadata.put_object(put).await.unwrap();
    id
}

fn missing(blob: BlobId, generation: u32, index: u8, drive: DriveId) -> Debt {
    Debt {
        fragment: FragmentId {
            blob,
            region: region(),
            generation: Generation(generation),
            index: FragmentIndex(index),
        },
        drive: Some(drive),
        kind: DebtKind::Missing,
    }
}

async fn act(actor: &str, drives: &[DriveId], metadata: &Metadata, scene: &Scene, cue: &Cue) {
    match actor {
        "put" => {
            cue.wait().await;
            metadata.put_object(scene.put.clone()).await.unwrap();
        }
        "part" => {
            cue.wait().await;
            let part = metadata.put_part(scene.part.clone()).await.unwrap();
            let complete: CompleteUpload = complete_of("b", &scene.upload, &[&part]);
            cue.wait().await;
            metadata.complete_upload(complete).await.unwrap();
        }
        "move" => reencode_blob(drives, metadata, scene, cue).await,
        "mend" => repair_fragment(drives[2], metadata, scene, cue).await,
        "find-well" => {
            let well = settle(scene.found, 1, scene.removed_drive, scene.removed_drive);
            cue.wait().await;
            let settled = metadata.settle_debts(well).await.unwrap();
            scene.note_made(settled == Settlement::Applied(vec![true]));
        }
        _ => remove(metadata, scene, cue).await,
    }
}

/// Runs a re-encode that puts one fragment on the drive.
async fn reencode_blob(drives: &[DriveId], metadata: &Metadata, scene: &Scene, cue: &Cue) {
    let to = [drives[0], scene.removed_drive, drives[4]];
    let begin = BeginMove {
        blob: scene.moving,
        region: region(),
        from: Generation(0),
        targets: (0..).map(FragmentIndex).zip(to).collect(),
    };
    cue.wait().await;
    let BeginOutcome::Generation(generation) = metadata.begin_move(begin).await.unwrap() else {
        return scene.note_made(false);
    };
    let switch = SwitchPlacement {
        blob: scene.moving,
        from: Generation(0),
        to: Placement {
            region: region(),
            generation,
            layout: "copies:3".parse().unwrap(),
            drives: to.into_iter().map(Some).collect(),
        },
        debts: Vec::new(),
        job: 1,
    };
    cue.wait().await;
    let switched = metadata.switch_placement(switch).await.unwrap();
    scene.note_made(switched == SwitchOutcome::Applied);
}

/// Runs a repair that rebuilds a fragment on the drive.
async fn repair_fragment(from: DriveId, metadata: &Metadata, scene: &Scene, cue: &Cue) {
    let reserve = ReserveTargets {
        blob: scene.mending,
        region: region(),
        generation: Generation(0),
        targets: vec![(FragmentIndex(2), scene.removed_drive)],
    };
    cue.wait().await;
    let reserved = metadata.reserve_targets(reserve).await.unwrap();
    if reserved != Reservation::Applied(vec![true]) {
        return scene.note_made(false);
    }
    cue.wait().await;
    let settle = settle(scene.mending, 2, from, scene.removed_drive);
    let settled = metadata.settle_debts(settle).await.unwrap();
    scene.note_made(settled == Settlement::Applied(vec![true]));
}

fn settle(blob: BlobId, index: u8, from: DriveId, to: DriveId) -> SettleDebts {
    SettleDebts {
        blob,
        region: region(),
        generation: Generation(0),
        settled: vec![RepairedFragment {
            index: FragmentIndex(index),
            from: Some(from),
            to,
        }],
    }
}

async fn remove(metadata: &Metadata, scene: &Scene, cue: &Cue) {
    let from = [DriveDuty::InUse];
    cue.wait().await;
    let removed = metadata.set_drive_duty(scene.removed_drive, &from, DriveDuty::Removed);
    assert!(removed.await.unwrap());
    let then = metadata.running().await.unwrap();
    for _ in 0..POLLS {
        cue.wait().await;
        if metadata.running().await.unwrap().are_later_than(then) {
            search(metadata, scene, cue).await;
            return scene.note(|outcomes| outcomes.searched += 1);
        }
    }
}

/// Records debts for all fragments that placements put on the drive.
async fn search(metadata: &Metadata, scene: &Scene, cue: &Cue) {
    cue.wait().await;
    let debts = wanted_there(metadata, scene).await;
    cue.wait().await;
    let report = ReportDebts { debts };
    metadata.report_debts(report).await.unwrap();
}

async fn wanted_there(metadata: &Metadata, scene: &Scene) -> Vec<Debt> {
    let page = metadata.placements_page(None, 10_000).await.unwrap();
    let mut wanted = Vec::new();
    for placed in page {
        let named = (0..).zip(&placed.placement.drives);
        let there = named.filter(|(_, drive)| **drive == Some(scene.removed_drive));
        wanted.extend(there.map(|(index, drive)| {
            let generation = placed.placement.generation.0;
            missing(placed.blob, generation, index, drive.unwrap())
        }));
    }
    wanted
}

async fn check(world: &World, scene: &Scene, seed: u64) {
    let has_searched = scene.outcomes.lock().unwrap().searched > 0;
    if !has_searched {
        // The worker would scan on its next poll.
        search(&world.metadata, scene, &Cue::none()).await;
    }
    let owed = world.metadata.debt_page(None, 10_000).await.unwrap();
    for Debt { fragment, .. } in wanted_there(&world.metadata, scene).await {
        let has_pending_copies = owed.iter().any(|owed| {
            owed.blob.blob == fragment.blob
                && owed.blob.placement.generation == fragment.generation
                && owed.owed.iter().any(|one| one.index == fragment.index)
        });
        assert!(
            has_pending_copies,
            "seed {seed}: fragment {fragment} is wanted on a drive that was removed, in silence",
        );
        scene.note(|outcomes| outcomes.owed += 1);
    }
    invariants::check(world).await;
}

/// Chooses a random subset of the actors, because fewer actors interleave more tightly.
fn cast(random: &mut StdRng) -> Vec<usize> {
    (0..ACTORS.len())
        .filter(|at| ACTORS[*at] == "remove" || random.random_bool(0.6))
        .collect()
}

#[derive(Debug, Default)]
struct Sums(Outcomes);

impl Sums {
    fn add(&mut self, scene: &Scene) {
        let one = *scene.outcomes.lock().unwrap();
        self.0.refused += one.refused;
        self.0.made += one.made;
        self.0.searched += one.searched;
        self.0.owed += one.owed;
    }

    fn all_happened(&self) -> bool {
        println!("{:?}", self.0);
        let Outcomes {
            refused,
            made,
            searched,
            owed,
        } = self.0;
        refused > 0 && made > 0 && searched > 0 && owed > 0
    }
}

#[test]
fn statements_around_a_removal_interleave_on_postgres() {
    super::world::on_postgres(|world: World| async move {
        world.bucket("b").await;
        let mut stage = Stage::new(&world, &ACTORS).await;
        let world = Arc::new(world);
        let mut sums = Sums::default();
        let mut seeds = Seeds::new(SEEDS);
        while let Some(seed) = seeds.next(sums.all_happened()) {
            let mut random = StdRng::seed_from_u64(seed);
            let removed_drive = DriveId::generate();
            for metadata in stage.handles() {
                number(metadata, removed_drive).await;
            }
            let scene = Arc::new(Scene::new(&world, &seed.to_string(), removed_drive).await);
            let act = |name, metadata: Metadata| {
                let (world, scene) = (Arc::clone(&world), Arc::clone(&scene));
                async move { act(name, &world.drives, &metadata, &scene, &Cue::none()).await }
            };
            let cast = cast(&mut random);
            stage.play(seed, &mut random, &cast, act).await;
            check(&world, &scene, seed).await;
            sums.add(&scene);
        }
    });
}

async fn commands_around_a_removal_come_in_any_order(world: World) {
    world.bucket("b").await;
    let world = Arc::new(world);
    let mut sums = Sums::default();
    let mut seeds = Seeds::new(COMMAND_SEEDS);
    while let Some(seed) = seeds.next(sums.all_happened()) {
        let mut random = StdRng::seed_from_u64(seed);
        let removed_drive = DriveId::generate();
        number(&world.metadata, removed_drive).await;
        let scene = Arc::new(Scene::new(&world, &seed.to_string(), removed_drive).await);
        let act = |name, cue: Cue| {
            let (world, scene) = (Arc::clone(&world), Arc::clone(&scene));
            async move { act(name, &world.drives, &world.metadata, &scene, &cue).await }
        };
        let cast: Vec<_> = cast(&mut random).into_iter().map(|at| ACTORS[at]).collect();
        play_commands(seed, &mut random, &cast, act, |_| {}).await;
        check(&world, &scene, seed).await;
        sums.add(&scene);
    }
}
