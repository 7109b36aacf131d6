//! After a clock jump, no time-based path deletes anything until the new time is confirmed.

use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::buckets::lifecycle::LifecycleOutcome;
use holdfast_metadata::cluster::clock_guard::ClockDoubt;
use holdfast_metadata::command::SweepOutcome;
use holdfast_metadata::events::{LogBounds, Webhook, WebhookDetail};
use holdfast_metadata::model::{
    Bypass, ChangeCursor, LockState, Retention, RetentionMode, VersionId,
};
use holdfast_metadata::repair::inventory::{ClassifyFragment, FoundFragment};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobId, DriveId, FragmentId, FragmentIndex, Generation, JumpingClock};

use super::lifecycle::{expires, set_rules, turn};
use super::object_lock::{DAY_MS, remove, retain};
use super::world::{HOUR_MS, START_MS, World, region};

super::on_both! {
    a_clock_that_jumps_deletes_nothing_until_it_is_confirmed,
    a_restart_at_another_time_deletes_nothing_until_the_system_vouches_for_it,
}

/// Reopens the metadata with a simulated machine clock instead of the manual clock.
async fn with_clock(mut world: World, now_ms: u64) -> (World, Arc<JumpingClock>) {
    world.metadata.clone().close().await;
    let clock = Arc::new(JumpingClock::new(now_ms));
    let config = world.place.config("jumping");
    let opened = Metadata::open(&config, region(), Arc::<JumpingClock>::clone(&clock)).await;
    world.metadata = opened.unwrap();
    (world, clock)
}

/// One item of each kind that is deleted by age.
struct Perishable {
    /// A deleted blob within its grace period.
    garbage: BlobId,
    /// A version locked in compliance mode for a month.
    locked: VersionId,
    /// A fragment of an unknown blob.
    stray: (DriveId, FragmentId),
}

async fn fill(world: &World) -> Perishable {
    let metadata = &world.metadata;
    world.bucket("rules").await;
    let mut both = expires(365);
    both.abort_upload_days = Some(30);
    set_rules(metadata, "rules", vec![both]).await;
    turn(metadata).await;
    world.put("rules", "expires", 10, "e").await;
    world.upload("rules", "aborted by a rule").await;

    world.bucket("plain").await;
    world.upload("plain", "abandoned").await;
    let put = world.put_of("plain", "deleted", 10, "e");
    let garbage = put.blob.as_ref().unwrap().id;
    metadata.put_object(put).await.unwrap();
    world.delete("plain", "deleted").await;

    let lockable = metadata.create_lockable_bucket("b", "standard", None).await;
    lockable.unwrap();
    let mut put = world.put_of("b", "locked", 10, "e");
    put.lock = LockState {
        retention: Some(Retention {
            mode: RetentionMode::Compliance,
            until_ms: START_MS + 30 * DAY_MS,
        }),
        legal_hold: None,
    };
    let locked = metadata.put_object(put).await.unwrap().version_id.unwrap();

    let fragment = FragmentId {
        blob: BlobId::generate(),
        region: region(),
        generation: Generation(0),
        index: FragmentIndex(0),
    };
    let stray = (world.drives[0], fragment);
    let note = ClassifyFragment {
        found: FoundFragment {
            drive: stray.0,
            fragment: stray.1.clone(),
        },
        seen_on: None,
        quarantine_ms: HOUR_MS,
    };
    metadata.record_found_fragment(note).await.unwrap();

    // This webhook retains the change log until it is trimmed by age.
    let webhook = Webhook {
        name: "away".to_owned(),
        number: 0,
        detail: WebhookDetail {
            url: "http://away.example/".to_owned(),
            allow_private: false,
            allow_loopback: false,
            allow_link_local: false,
            created_ms: 0,
            options: Default::default(),
        },
        secrets: None,
    };
    metadata.create_webhook(webhook).await.unwrap();
    world.put("plain", "told of", 10, "e").await;
    world.changes_with("told of").await;
    Perishable {
        garbage,
        locked,
        stray,
    }
}

/// Runs every path that deletes by time, and returns whether each deleted anything.
async fn decay(world: &World, things: &Perishable) -> Vec<(&'static str, bool)> {
    let metadata = &world.metadata;
    let lifecycle = turn(metadata).await;
    let bounds = LogBounds {
        age_ms: 7 * DAY_MS,
        rows: 1000,
    };
    let swept = metadata.begin_sweep(things.garbage, &region()).await;
    let unlocked = retain(world, "locked", &things.locked, None, Bypass::No).await;
    let removed = remove(world, "locked", &things.locked, Bypass::No).await;
    let is_done = |done: Result<(), MetadataError>| match done {
        Ok(()) => true,
        Err(MetadataError::Locked) => false,
        Err(error) => panic!("{error}"),
    };
    vec![
        ("expired", lifecycle.contains(&LifecycleOutcome::Expired)),
        (
            "aborted by a rule",
            lifecycle.contains(&LifecycleOutcome::UploadAborted),
        ),
        ("abandoned", metadata.expire_uploads(100).await.unwrap() > 0),
        (
            "outcomes forgotten",
            metadata.expire_outcomes(100).await.unwrap() > 0,
        ),
        ("swept", matches!(swept.unwrap(), SweepOutcome::Dead(_))),
        (
            "stray due",
            !metadata
                .due_strays(things.stray.0, None, 100)
                .await
                .unwrap()
                .is_empty(),
        ),
        (
            "changes cut",
            metadata.trim_changes(bounds, 100).await.unwrap().forced > 0,
        ),
        ("lock taken off", is_done(unlocked)),
        ("locked version removed", is_done(removed)),
    ]
}

fn all(decayed: &[(&'static str, bool)], expected: bool) {
    let others = decayed.iter().filter(|(_, done)| *done != expected);
    let others: Vec<&str> = others.map(|(what, _)| *what).collect();
    assert!(others.is_empty(), "not {expected}: {others:?}");
}

async fn a_clock_that_jumps_deletes_nothing_until_it_is_confirmed(world: World) {
    let (world, clock) = with_clock(world, START_MS).await;
    let metadata = &world.metadata;
    clock.set_synchronised(true);
    metadata.maintain_clock().await.unwrap();
    let things = fill(&world).await;
    let before = metadata.totals().await.unwrap();

    clock.set_ms(START_MS + 400 * DAY_MS);
    // A transaction detects the jump itself, even before `maintain_clock` runs.
    all(&decay(&world, &things).await, false);
    clock.pass_ms(60 * DAY_MS);
    all(&decay(&world, &things).await, false);
    let status = metadata.maintain_clock().await.unwrap();
    assert_eq!(status.doubt, Some(ClockDoubt::Jumped));
    assert_eq!(metadata.totals().await.unwrap(), before);
    let changes = metadata.changes(ChangeCursor::default(), 100).await;
    assert!(!changes.unwrap().is_empty());

    let status = metadata.confirm_clock().await.unwrap();
    assert_eq!(status.doubt, None);
    all(&decay(&world, &things).await, true);
}

async fn a_restart_at_another_time_deletes_nothing_until_the_system_vouches_for_it(world: World) {
    let (world, _) = with_clock(world, START_MS).await;
    world.metadata.maintain_clock().await.unwrap();
    let things = fill(&world).await;
    // The data that a backup needs is kept until the backup expires.
    let backup = world
        .metadata
        .begin_backup("/there", Duration::from_secs(3600));
    backup.await.unwrap();

    let (world, _) = with_clock(world, START_MS + 400 * DAY_MS).await;
    all(&decay(&world, &things).await, false);
    let status = world.metadata.maintain_clock().await.unwrap();
    assert_eq!(status.doubt, Some(ClockDoubt::Unsynchronised));

    // The clock was wrong, and is correct at the next start.
    let (world, _) = with_clock(world, START_MS + HOUR_MS / 2).await;
    all(&decay(&world, &things).await, false);
    assert_eq!(world.metadata.clock_status().doubt, None);

    // With a synchronised clock, a long downtime does not count as a jump.
    let (world, clock) = with_clock(world, START_MS + 400 * DAY_MS).await;
    clock.set_synchronised(true);
    let status = world.metadata.maintain_clock().await.unwrap();
    assert_eq!(status.doubt, None);
    all(&decay(&world, &things).await, true);
}
