//! Interleaves copy, delete, overwrite, complete and sweep of one shared blob. PostgreSQL is
//! interleaved by statement (`stage.rs`). SQLite's single writer serializes whole commands, so all
//! orders of commands are tried there.
//!
//! The sweeper's clock is far ahead, so only the locks protect the blob, and not the grace period.

use std::assert_matches;
use std::sync::{Arc, Mutex};

use holdfast_metadata::command::{CompleteUpload, SweepOutcome};
use holdfast_metadata::model::{Bucket, Garbage, Version, Versioning};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::BlobId;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use sqlx::{AssertSqlSafe, Connection as _};

use super::hooks::Watch;
use super::invariants;
use super::postgres_server;
use super::stage::{Seeds, Stage, is_ahead, permutations};
use super::world::{
    DatabaseLocation, HOUR_MS, START_MS, World, complete_of, copy_of, delete_of, region,
};

/// Number of seeds in a normal run. A soak test can use more.
const SEEDS: u64 = 150;

/// The commands, each with a handle of its own.
const ACTORS: [&str; 6] = [
    "copy",
    "delete",
    "overwrite",
    "complete",
    "sweep",
    "sweep-again",
];

/// One shared blob: the key `k` refers to it, it has a garbage row that is due, and an upload is
/// ready to replace `k`.
struct Scene {
    bucket: Bucket,
    key: String,
    source: Version,
    blob: BlobId,
    complete: CompleteUpload,
}

async fn scene(world: &World, name: &str) -> Scene {
    let bucket = world.metadata.bucket("b").await.unwrap();
    let key = format!("k-{name}");
    world.put("b", &key, 100, "e").await;
    let source = world.current(&bucket, &key).await.unwrap();
    let blob = world.slices(&source).await[0].blob.blob;
    let passing = format!("passing-{name}");
    world.copy(&source, "b", &passing).await.unwrap();
    world.delete("b", &passing).await;
    let upload = world.upload("b", &key).await;
    let part = world.part("b", &upload, 1, 50).await;
    let complete = complete_of("b", &upload, &[&part]);
    Scene {
        bucket,
        key,
        source,
        blob,
        complete,
    }
}

/// The results of a scene's commands.
#[derive(Debug, Default)]
struct Outcomes {
    copied: Option<bool>,
    swept: Vec<SweepOutcome>,
}

impl Outcomes {
    fn has_died(&self) -> bool {
        let is_dead = |swept: &SweepOutcome| matches!(swept, SweepOutcome::Dead(_));
        self.swept.iter().any(is_dead)
    }
}

/// Runs one command. It must succeed, unless it is a copy whose source is gone.
async fn act(
    actor: &str,
    world: &World,
    metadata: &Metadata,
    scene: &Scene,
    outcomes: &Mutex<Outcomes>,
) {
    match actor {
        "copy" => {
            let copy = copy_of(&scene.source, "b", &format!("copy-{}", scene.key));
            let copied = match metadata.copy_object(copy).await {
                Ok(_) => true,
                Err(MetadataError::SourceChanged) => false,
                Err(error) => panic!("copy: {error}"),
            };
            outcomes.lock().unwrap().copied = Some(copied);
        }
        "delete" => {
            metadata
                .delete_object(delete_of("b", &scene.key, None))
                .await
                .unwrap();
        }
        "overwrite" => {
            let put = world.put_of("b", &scene.key, 70, "new");
            metadata.put_object(put).await.unwrap();
        }
        "complete" => {
            metadata
                .complete_upload(scene.complete.clone())
                .await
                .unwrap();
        }
        _ => {
            let swept = metadata.begin_sweep(scene.blob, &region()).await.unwrap();
            outcomes.lock().unwrap().swept.push(swept);
        }
    }
}

/// Checks the conditions, beyond the invariants, that must hold after all commands have finished.
async fn check(world: &World, scene: &Scene, outcomes: Outcomes) {
    let died = outcomes.has_died();
    let copied = outcomes.copied.unwrap();
    assert!(
        !(died && copied),
        "the copy refers to a dead blob: {outcomes:?}"
    );
    let copy = world
        .current(&scene.bucket, &format!("copy-{}", scene.key))
        .await;
    assert_eq!(copy.is_ok(), copied);
    if let Ok(copy) = copy {
        let slices = world.slices(&copy).await;
        assert_eq!((slices[0].blob.blob, slices[0].len), (scene.blob, 100));
    }
    invariants::check(world).await;
}

/// Deletes everything and sweeps. Each blob must be collectable after any order of commands.
async fn drain(world: &World, scene: &Scene) {
    for key in [scene.key.clone(), format!("copy-{}", scene.key)] {
        world.delete("b", &key).await;
    }
    // An upload that was not completed still holds its part.
    let upload = &scene.complete.upload;
    match world
        .metadata
        .abort_upload(scene.bucket.id, scene.key.as_bytes(), *upload)
        .await
    {
        Ok(()) | Err(MetadataError::NoSuchUpload) => {}
        Err(error) => panic!("abort: {error}"),
    }
    world.clock.advance_ms(2 * HOUR_MS);
    loop {
        let due: Vec<Garbage> = world.metadata.due_garbage(None, 100).await.unwrap();
        if due.is_empty() {
            break;
        }
        for garbage in due {
            let swept = world
                .metadata
                .begin_sweep(garbage.blob, &region())
                .await
                .unwrap();
            assert_matches!(swept, SweepOutcome::Dead(_));
            world.metadata.finish_sweep(garbage).await.unwrap();
        }
    }
    assert!(
        world
            .metadata
            .placements_page(None, 10)
            .await
            .unwrap()
            .is_empty(),
        "a leak"
    );
    invariants::check(world).await;
}

#[test]
fn statements_of_a_shared_blob_interleave_on_postgres() {
    super::world::on_postgres(|world: World| interleave(world, SEEDS));
}

/// A sweep that saw the state from before its wait for a lock would delete bytes in use. Its
/// isolation level therefore must not depend on the server's default.
#[test]
fn the_default_isolation_of_a_database_changes_nothing() {
    for level in ["repeatable read", "serializable"] {
        super::world::on_postgres(|world: World| async move {
            let DatabaseLocation::Postgres(database) = &world.place else {
                return;
            };
            let sql =
                format!("ALTER DATABASE {database} SET default_transaction_isolation = '{level}'");
            let url = postgres_server::server().unwrap().url(database, "settings");
            let mut connection = sqlx::PgConnection::connect(&url).await.unwrap();
            let altered = sqlx::raw_sql(AssertSqlSafe(sql));
            altered.execute(&mut connection).await.unwrap();
            let watch = Arc::new(Watch::default());
            let watched = world.handle("watched", Some(watch.clone())).await;
            watched
                .set_versioning("b", Versioning::Enabled)
                .await
                .unwrap_err();
            let begins: Vec<String> = watch.statements();
            let begins: Vec<&str> = begins
                .iter()
                .filter(|sql| sql.starts_with("BEGIN"))
                .filter_map(|sql| sql.split(';').next())
                .collect();
            assert_eq!(begins, ["BEGIN ISOLATION LEVEL READ COMMITTED"]);
            interleave(world, SEEDS / 5).await;
        });
    }
}

async fn interleave(world: World, default_seeds: u64) {
    world.bucket("b").await;
    let mut stage = Stage::new(&world, &ACTORS).await;
    let world = Arc::new(world);
    let (mut died, mut copied) = (0, 0);
    let mut seeds = Seeds::new(default_seeds);
    while let Some(seed) = seeds.next(died > 0 && copied > 0 && stage.waits > 0) {
        let mut random = StdRng::seed_from_u64(seed);
        let scene = Arc::new(scene(&world, &seed.to_string()).await);
        let outcomes = Arc::new(Mutex::new(Outcomes::default()));
        let act = |name, metadata: Metadata| {
            let (world, scene) = (Arc::clone(&world), Arc::clone(&scene));
            let outcomes = Arc::clone(&outcomes);
            async move { act(name, &world, &metadata, &scene, &outcomes).await }
        };
        let cast = cast(&mut random);
        stage.play(seed, &mut random, &cast, act).await;
        let outcomes = std::mem::take(&mut *outcomes.lock().unwrap());
        died += u64::from(outcomes.has_died());
        copied += u64::from(outcomes.copied == Some(true));
        println!("seed {seed}: {outcomes:?}");
        check(&world, &scene, outcomes).await;
        drain(&world, &scene).await;
    }
    let (count, waited) = (seeds.count, stage.waits);
    println!("{count} seeds: {died} sweeps killed, {copied} copies won, {waited} lock waits");
}

/// Chooses a random subset of the commands, because fewer commands interleave more tightly.
fn cast(random: &mut StdRng) -> Vec<usize> {
    let always = |name: &str| matches!(name, "copy" | "sweep");
    (0..ACTORS.len())
        .filter(|at| always(ACTORS[*at]) || !random.random_bool(0.4))
        .collect()
}

#[test]
fn whole_commands_of_a_shared_blob_come_in_any_order_on_sqlite() {
    super::world::on_sqlite(|world: World| async move {
        world.bucket("b").await;
        let (mut died, mut copied) = (0, 0);
        for (number, order) in permutations(&ACTORS[..5]).into_iter().enumerate() {
            let scene = scene(&world, &number.to_string()).await;
            let outcomes = Mutex::new(Outcomes::default());
            let now = START_MS + number as u64 * 1000 * HOUR_MS;
            for actor in &order {
                let ahead = if is_ahead(actor) { 500 * HOUR_MS } else { 0 };
                world.clock.set_ms(now + ahead);
                act(actor, &world, &world.metadata, &scene, &outcomes).await;
            }
            world.clock.set_ms(now + 501 * HOUR_MS);
            let outcomes = outcomes.into_inner().unwrap();
            died += u64::from(outcomes.has_died());
            copied += u64::from(outcomes.copied == Some(true));
            check(&world, &scene, outcomes).await;
            drain(&world, &scene).await;
        }
        assert!(died > 0 && copied > 0, "{died} {copied}");
    });
}
