//! Re-encoding: the walk visits every blob, a job has one worker at a time, and a switch succeeds
//! only if the old generation is unchanged. `reencode_races.rs` covers races with deletes, copies,
//! repairs and sweeps.

use std::assert_matches;

use holdfast_metadata::MetadataError;
use holdfast_metadata::command::{GARBAGE_GRACE, ReportDebts};
use holdfast_metadata::model::{Bucket, Debt, DebtKind};
use holdfast_metadata::placement::reencode::{
    BeginMove, BeginOutcome, Cursor, JobKind, JobProgress, JobState, SaveJob, SwitchOutcome,
    SwitchPlacement, VisitedBlob,
};
use holdfast_metadata::repair::inventory::{ClassifyFragment, FoundFragment, FragmentClass};
use holdfast_metadata::repair::{
    RepairedFragment, ReserveTargets, SettleDebts, Settlement, Stray, StrayDecision,
};
use holdfast_types::{BlobId, DriveId, FragmentId, FragmentIndex, Generation, Layout, Placement};
use uuid::Uuid;

use super::invariants;
use super::world::{World, complete_of, region};

super::on_both! {
    the_walk_meets_every_blob_whatever_the_page,
    versions_that_only_history_holds_are_walked_and_own_their_blobs,
    a_new_generation_takes_the_old_ones_place,
    what_changed_meanwhile_is_not_switched,
    no_attempt_gets_a_generation_twice,
    a_doomed_fragment_is_never_switched_to,
    what_is_owed_goes_over_to_the_new_generation,
    a_fragment_of_a_past_generation_is_noted_and_so_is_one_of_a_lost_future,
    a_bucket_has_one_job_at_a_time,
    a_job_is_one_workers_until_its_lease_ends,
}

const GRACE_MS: u64 = GARBAGE_GRACE.as_millis() as u64;

async fn walk(world: &World, bucket: &Bucket, prefix: &[u8], limit: usize) -> Vec<VisitedBlob> {
    let mut met: Vec<VisitedBlob> = Vec::new();
    loop {
        let after = met.last().map(|met| met.cursor.clone());
        let page = world
            .metadata
            .visited_blobs(bucket.id, prefix, after.as_ref(), limit)
            .await
            .unwrap();
        assert!(page.len() <= limit);
        if page.is_empty() {
            return met;
        }
        met.extend(page);
    }
}

/// Formats the visited blobs as `key:len`, in order. Parts of open uploads get a `+`.
fn shown(met: &[VisitedBlob]) -> Vec<String> {
    met.iter()
        .map(|met| {
            let key = String::from_utf8_lossy(&met.key);
            let open = match met.cursor {
                Cursor::Part { .. } => "+",
                Cursor::Version { .. } => "",
            };
            format!("{key}{open}:{}", met.blob.len)
        })
        .collect()
}

async fn versions_that_only_history_holds_are_walked_and_own_their_blobs(world: World) {
    let bucket = world.bucket("b").await;
    for (key, len) in [("a", 1), ("b", 2), ("c", 3)] {
        world.put("b", key, len, "old").await;
    }
    super::snapshots::take(&world.metadata, "b", "v1").await;
    world.put("b", "a", 4, "new").await;
    world.delete("b", "c").await;
    for limit in [1, 2, 100] {
        let met = walk(&world, &bucket, b"", limit).await;
        assert_eq!(shown(&met), ["a:4", "a:1", "b:2", "c:3"]);
    }
    // Otherwise a copy into a class with less parity would weaken the snapshot.
    let deleted = [walk(&world, &bucket, b"c", 1).await[0].blob.blob];
    let owners = world.metadata.blob_owners(&deleted).await.unwrap();
    assert_eq!(owners[0].known[0].key, b"c");
}

async fn the_walk_meets_every_blob_whatever_the_page(world: World) {
    let bucket = world.versioned_bucket("b").await;
    world.bucket("other").await;
    world.put("other", "x", 999, "e").await;
    for len in [1, 2, 3] {
        world.put("b", "a/old", len, "e").await;
    }
    world.put("b", "a/empty", 0, "e").await;
    world.delete("b", "a/empty").await;
    let upload = world.upload("b", "a/parts").await;
    let mut parts = Vec::new();
    for number in 1..=4 {
        let len = 10 + u64::from(number);
        parts.push(world.part("b", &upload, number, len).await);
    }
    let parts: Vec<_> = parts.iter().collect();
    world
        .metadata
        .complete_upload(complete_of("b", &upload, &parts))
        .await
        .unwrap();
    world.put("b", "b", 5, "e").await;
    let source = world.current(&bucket, "b").await.unwrap();
    world.copy(&source, "b", "c").await.unwrap();
    let open = world.upload("b", "a/open").await;
    world.part("b", &open, 7, 70).await;
    world.part("b", &open, 8, 80).await;

    let all = [
        "a/open+:70",
        "a/open+:80",
        "a/old:3",
        "a/old:2",
        "a/old:1",
        "a/parts:11",
        "a/parts:12",
        "a/parts:13",
        "a/parts:14",
        "b:5",
        "c:5",
    ];
    for limit in 1..=12 {
        let met = walk(&world, &bucket, b"", limit).await;
        assert_eq!(shown(&met), all, "pages of {limit}");
        assert_eq!(met[9].blob.blob, met[10].blob.blob, "a copy shares");
        let met = walk(&world, &bucket, b"a/", limit).await;
        assert_eq!(shown(&met), all[..9], "pages of {limit}");
    }
    assert_eq!(shown(&walk(&world, &bucket, b"a/open", 1).await), all[..2]);
    assert!(walk(&world, &bucket, b"d", 3).await.is_empty());
    assert!(walk(&world, &bucket, &[0xFF; 3], 3).await.is_empty());
}

fn layout(text: &str) -> Layout {
    text.parse().unwrap()
}

async fn blob_of(world: &World, key: &str) -> BlobId {
    let put = world.put_of("b", key, 100, "e");
    let blob = put.blob.clone().unwrap().id;
    world.metadata.put_object(put).await.unwrap();
    blob
}

async fn begin(world: &World, blob: BlobId, from: u32, drives: &[DriveId]) -> BeginOutcome {
    let targets = (0..).map(FragmentIndex).zip(drives.iter().copied());
    let begin = BeginMove {
        blob,
        region: region(),
        from: Generation(from),
        targets: targets.collect(),
    };
    world.metadata.begin_move(begin).await.unwrap()
}

fn switch_of(blob: BlobId, from: u32, to: u32, kept: &str, drives: &[DriveId]) -> SwitchPlacement {
    SwitchPlacement {
        blob,
        from: Generation(from),
        to: Placement {
            region: region(),
            generation: Generation(to),
            layout: layout(kept),
            drives: drives.iter().copied().map(Some).collect(),
        },
        debts: Vec::new(),
        job: 7,
    }
}

async fn switch(world: &World, switch: SwitchPlacement) -> SwitchOutcome {
    world.metadata.switch_placement(switch).await.unwrap()
}

async fn placement(world: &World, blob: BlobId) -> Placement {
    let page = world.metadata.placements_page(None, 100).await.unwrap();
    let mut placed: Vec<_> = page.into_iter().filter(|p| p.blob == blob).collect();
    assert_eq!(placed.len(), 1, "one placement a region");
    placed.remove(0).placement
}

fn stray(blob: BlobId, generation: u32, index: u8, drive: DriveId) -> Stray {
    Stray {
        fragment: FragmentId {
            blob,
            region: region(),
            generation: Generation(generation),
            index: FragmentIndex(index),
        },
        drive,
    }
}

async fn check_one_stray(world: &World, stray: &Stray) -> StrayDecision {
    world.metadata.check_stray(stray.clone()).await.unwrap()
}

async fn a_new_generation_takes_the_old_ones_place(world: World) {
    let bucket = world.bucket("b").await;
    let blob = blob_of(&world, "k").await;
    let before = world.current(&bucket, "k").await.unwrap();
    let to = [world.drives[5], world.drives[0], DriveId::generate()];
    assert_eq!(
        begin(&world, blob, 0, &to).await,
        BeginOutcome::Generation(Generation(1))
    );
    let made = switch(&world, switch_of(blob, 0, 1, "copies:3", &to)).await;
    assert_eq!(made, SwitchOutcome::Applied);

    let now = placement(&world, blob).await;
    assert_eq!(
        (now.generation, now.layout),
        (Generation(1), layout("copies:3"))
    );
    assert_eq!(now.drives, to.map(Some));
    assert_eq!(
        world.current(&bucket, "k").await.unwrap(),
        before,
        "same version"
    );
    assert_eq!(world.slices(&before).await[0].blob.placement, now);
    let met = walk(&world, &bucket, b"", 10).await;
    assert_eq!(met[0].made_by, 7, "the job does not move it again");

    // The old fragments are kept for readers that may still use them.
    assert_eq!(world.metadata.stray_count().await.unwrap(), 6);
    let old = stray(blob, 0, 5, world.drives[5]);
    assert_eq!(check_one_stray(&world, &old).await, StrayDecision::Kept);
    world.clock.advance_ms(GRACE_MS);
    for (index, drive) in (0..).zip(world.drives.clone()) {
        let due = world.metadata.due_strays(drive, None, 10).await.unwrap();
        assert_eq!(due, [stray(blob, 0, index, drive)]);
        assert_eq!(
            check_one_stray(&world, &due[0]).await,
            StrayDecision::Doomed
        );
        let gone = vec![due[0].fragment.clone()];
        world.metadata.forget_strays(drive, gone).await.unwrap();
    }
    assert_eq!(world.metadata.stray_count().await.unwrap(), 0);
    assert_eq!(placement(&world, blob).await, now);
    invariants::check(&world).await;
}

async fn what_changed_meanwhile_is_not_switched(world: World) {
    world.bucket("b").await;
    let blob = blob_of(&world, "k").await;
    let (one, two) = (&world.drives[..3], &world.drives[3..]);
    let first = begin(&world, blob, 0, one).await;
    let second = begin(&world, blob, 0, two).await;
    assert_eq!(first, BeginOutcome::Generation(Generation(1)));
    assert_eq!(second, BeginOutcome::Generation(Generation(2)));
    let made = switch(&world, switch_of(blob, 0, 2, "copies:3", two)).await;
    assert_eq!(made, SwitchOutcome::Applied);
    let late = switch(&world, switch_of(blob, 0, 1, "copies:3", one)).await;
    assert_eq!(late, SwitchOutcome::Not);
    let again = switch(&world, switch_of(blob, 0, 2, "copies:3", two)).await;
    assert_eq!(again, SwitchOutcome::Not, "it is done");
    assert_eq!(begin(&world, blob, 0, one).await, BeginOutcome::Gone);
    assert_eq!(
        placement(&world, blob).await.drives,
        [two[0], two[1], two[2]].map(Some)
    );

    world.delete("b", "k").await;
    world.clock.advance_ms(GRACE_MS);
    world.metadata.begin_sweep(blob, &region()).await.unwrap();
    assert_eq!(
        begin(&world, blob, 2, one).await,
        BeginOutcome::Gone,
        "it is dead"
    );
    // Every fragment that was written or reserved is a stray: 6 old ones and 3 from the first
    // attempt.
    assert_eq!(world.metadata.stray_count().await.unwrap(), 9);
}

async fn no_attempt_gets_a_generation_twice(world: World) {
    world.bucket("b").await;
    let blob = blob_of(&world, "k").await;
    let to = world.drives[..3].to_vec();
    for generation in 1..=3 {
        let begun = begin(&world, blob, 0, &to).await;
        assert_eq!(begun, BeginOutcome::Generation(Generation(generation)));
    }
    let made = switch(&world, switch_of(blob, 0, 3, "copies:3", &to)).await;
    assert_eq!(made, SwitchOutcome::Applied);
    let begun = begin(&world, blob, 3, &to).await;
    assert_eq!(begun, BeginOutcome::Generation(Generation(4)));
    world
        .metadata
        .abandon_move(blob, Generation(4))
        .await
        .unwrap();
    let begun = begin(&world, blob, 3, &to).await;
    assert_eq!(begun, BeginOutcome::Generation(Generation(5)));
}

async fn a_doomed_fragment_is_never_switched_to(world: World) {
    world.bucket("b").await;
    let blob = blob_of(&world, "k").await;
    let to = world.drives[..3].to_vec();
    begin(&world, blob, 0, &to).await;
    // The move takes so long that its reservations expire.
    world.clock.advance_ms(GRACE_MS);
    let one = stray(blob, 1, 1, to[1]);
    assert_eq!(check_one_stray(&world, &one).await, StrayDecision::Doomed);
    let late = switch(&world, switch_of(blob, 0, 1, "copies:3", &to)).await;
    assert_eq!(late, SwitchOutcome::Not);
    assert_eq!(placement(&world, blob).await.generation, Generation(0));
    assert_eq!(
        world.metadata.stray_count().await.unwrap(),
        3,
        "what a refused switch had taken back is recorded still"
    );
}

async fn what_is_owed_goes_over_to_the_new_generation(world: World) {
    world.bucket("b").await;
    let mut put = world.put_of("b", "k", 100, "e");
    let blob = put.blob.as_mut().unwrap();
    let id = blob.id;
    blob.placement.drives[4] = None;
    blob.debts = vec![(FragmentIndex(4), Some(world.drives[4]))];
    world.metadata.put_object(put).await.unwrap();

    let to = world.drives[..3].to_vec();
    begin(&world, id, 0, &to).await;
    let mut switch_to = switch_of(id, 0, 1, "copies:3", &to);
    switch_to.to.drives[1] = None;
    switch_to.debts = vec![(FragmentIndex(1), Some(to[1]))];
    assert_eq!(switch(&world, switch_to).await, SwitchOutcome::Applied);

    let owed = world.metadata.debt_page(None, 100).await.unwrap();
    assert_eq!(owed.len(), 1);
    assert_eq!(owed[0].blob.placement.generation, Generation(1));
    assert_eq!(
        owed[0].owed.len(),
        1,
        "the old debt is gone with its generation"
    );
    assert_eq!(owed[0].owed[0].index, FragmentIndex(1));
    assert_eq!(owed[0].owed[0].intended_drive_id, Some(to[1]));
    // Both late writes may still arrive. The old generation's fragment is a stray, and the new
    // generation's has a debt.
    world.clock.advance_ms(2 * GRACE_MS);
    let late = stray(id, 0, 4, world.drives[4]);
    let owed = stray(id, 1, 1, to[1]);
    assert_eq!(check_one_stray(&world, &owed).await, StrayDecision::Kept);
    assert_eq!(
        check_one_stray(&world, &late).await,
        StrayDecision::Kept,
        "the old generation stays until the new one is whole"
    );
    let target = (FragmentIndex(1), world.drives[5]);
    let reserve = ReserveTargets {
        blob: id,
        region: region(),
        generation: Generation(1),
        targets: vec![target],
    };
    world.metadata.reserve_targets(reserve).await.unwrap();
    let settle = SettleDebts {
        blob: id,
        region: region(),
        generation: Generation(1),
        settled: vec![RepairedFragment {
            index: target.0,
            from: None,
            to: target.1,
        }],
    };
    let settled = world.metadata.settle_debts(settle).await.unwrap();
    assert_eq!(settled, Settlement::Applied(vec![true]));
    assert_eq!(check_one_stray(&world, &late).await, StrayDecision::Doomed);
}

/// A restored backup has no record of the generations that came after it.
async fn a_fragment_of_a_past_generation_is_noted_and_so_is_one_of_a_lost_future(world: World) {
    world.bucket("b").await;
    let blob = blob_of(&world, "k").await;
    let to = world.drives[..3].to_vec();
    let find = |generation: u32, index: u8, drive: DriveId| {
        let found = FoundFragment {
            drive,
            fragment: FragmentId {
                blob,
                region: region(),
                generation: Generation(generation),
                index: FragmentIndex(index),
            },
        };
        world.metadata.record_found_fragment(ClassifyFragment {
            found,
            seen_on: None,
            quarantine_ms: 1000,
        })
    };
    let elsewhere = world.drives[5];
    assert_eq!(
        begin(&world, blob, 0, &to).await,
        BeginOutcome::Generation(Generation(1))
    );
    let under_way = find(1, 0, to[0]).await.unwrap();
    assert_eq!(under_way, FragmentClass::Known, "the attempt has noted it");
    let made = switch(&world, switch_of(blob, 0, 1, "copies:3", &to)).await;
    assert_eq!(made, SwitchOutcome::Applied);
    assert_eq!(find(1, 0, to[0]).await.unwrap(), FragmentClass::Placed);
    assert_eq!(
        find(0, 4, elsewhere).await.unwrap(),
        FragmentClass::NewStray
    );
    assert_eq!(find(0, 4, elsewhere).await.unwrap(), FragmentClass::Known);

    for index in 0..3 {
        let found = find(7, index, elsewhere).await.unwrap();
        assert_eq!(found, FragmentClass::NewStray, "{index}");
    }
    assert_eq!(find(7, 0, elsewhere).await.unwrap(), FragmentClass::Known);
    // That generation is never reused. Its fragment is deleted only while the current generation is
    // complete.
    world.clock.advance_ms(2 * GRACE_MS);
    let lost = stray(blob, 7, 0, elsewhere);
    let debt = Debt {
        fragment: FragmentId {
            blob,
            region: region(),
            generation: Generation(1),
            index: FragmentIndex(0),
        },
        drive: Some(to[0]),
        kind: DebtKind::Missing,
    };
    let report = ReportDebts { debts: vec![debt] };
    world.metadata.report_debts(report).await.unwrap();
    assert_eq!(check_one_stray(&world, &lost).await, StrayDecision::Kept);
    let settle = SettleDebts {
        blob,
        region: region(),
        generation: Generation(1),
        settled: vec![RepairedFragment {
            index: FragmentIndex(0),
            from: Some(to[0]),
            to: to[0],
        }],
    };
    world.metadata.settle_debts(settle).await.unwrap();
    assert_eq!(check_one_stray(&world, &lost).await, StrayDecision::Doomed);
    let next = begin(&world, blob, 1, &world.drives[3..6]).await;
    assert_eq!(next, BeginOutcome::Generation(Generation(8)));
}

async fn a_bucket_has_one_job_at_a_time(world: World) {
    let bucket = world.bucket("b").await;
    let start = |kind| world.metadata.start_reencode("b", b"logs/", kind);
    let tell = |state| world.metadata.set_reencode_state("b", state);
    let none = tell(JobState::Paused).await;
    assert_matches!(none, Err(MetadataError::NotFound(_)));
    let first = start(JobKind::DryRun).await.unwrap();
    assert_eq!(
        (
            first.bucket,
            first.bucket_name.as_str(),
            first.prefix.as_slice()
        ),
        (bucket.id, "b", &b"logs/"[..])
    );
    assert_eq!(
        (first.kind, first.state),
        (JobKind::DryRun, JobState::Running)
    );
    let second = start(JobKind::Reencode).await;
    assert_matches!(second, Err(MetadataError::Exists(_)));
    assert_eq!(
        tell(JobState::Paused).await.unwrap().state,
        JobState::Paused
    );
    assert!(start(JobKind::Reencode).await.is_err(), "paused is open");
    assert_eq!(
        tell(JobState::Running).await.unwrap().state,
        JobState::Running
    );
    let ended = tell(JobState::Cancelled).await.unwrap();
    assert_eq!(ended.state, JobState::Cancelled);
    assert!(ended.ended_ms.is_some());
    let again = tell(JobState::Running).await;
    assert_matches!(again, Err(MetadataError::NotFound(_)));

    let second = start(JobKind::Reencode).await.unwrap();
    assert!(second.number > first.number);
    let all = world.metadata.reencodes(10).await.unwrap();
    assert_eq!(
        all,
        std::slice::from_ref(&second),
        "the ended one is forgotten"
    );
    assert_eq!(
        world.metadata.reencode_of(bucket.id).await.unwrap(),
        Some(second)
    );
    world.metadata.delete_bucket("b").await.unwrap();
    assert!(world.metadata.reencodes(10).await.unwrap().is_empty());
    let nowhere = world
        .metadata
        .start_reencode("b", b"", JobKind::Reencode)
        .await;
    assert_matches!(nowhere, Err(MetadataError::NoSuchBucket));
}

async fn a_job_is_one_workers_until_its_lease_ends(world: World) {
    world.bucket("b").await;
    let (one, two) = (Uuid::now_v7(), Uuid::now_v7());
    let take = |holder| world.metadata.claim_reencode(holder, 1000);
    assert_eq!(take(one).await.unwrap(), None);
    let job = world
        .metadata
        .start_reencode("b", b"", JobKind::Reencode)
        .await
        .unwrap();
    assert_eq!(take(one).await.unwrap().unwrap().number, job.number);
    assert_eq!(take(two).await.unwrap(), None);
    assert_eq!(
        take(one).await.unwrap().unwrap().number,
        job.number,
        "its own"
    );

    let mut progress = JobProgress::default();
    progress.moved.add(50);
    progress.cursor = Some(Cursor::Version {
        key: b"k\x00\xff".to_vec(),
        sequence: 3,
        start: 0,
    });
    let save = |holder, progress: &JobProgress, done| {
        world.metadata.save_reencode(SaveJob {
            number: job.number,
            holder,
            progress: progress.clone(),
            done,
            lease_ms: 1000,
        })
    };
    let state = save(one, &progress, false).await.unwrap();
    assert_eq!(state, Some(JobState::Running));
    world.clock.advance_ms(999);
    assert_eq!(take(two).await.unwrap(), None, "saving keeps it");
    world.clock.advance_ms(1);
    let taken = take(two).await.unwrap().unwrap();
    assert_eq!(taken.progress, progress, "it goes on from what was saved");
    let late = save(one, &JobProgress::default(), true).await.unwrap();
    assert_eq!(late, None, "the first one's lease is over");

    let tell = |state| world.metadata.set_reencode_state("b", state);
    tell(JobState::Paused).await.unwrap();
    let state = save(two, &progress, false).await.unwrap();
    assert_eq!(state, Some(JobState::Paused));
    assert_eq!(
        take(two).await.unwrap(),
        None,
        "nobody works at a paused one"
    );
    tell(JobState::Running).await.unwrap();
    assert!(take(two).await.unwrap().is_some());
    tell(JobState::Cancelled).await.unwrap();
    let state = save(two, &progress, true).await.unwrap();
    assert_eq!(state, Some(JobState::Cancelled), "the last step is over");
    assert_eq!(take(two).await.unwrap(), None);
}
